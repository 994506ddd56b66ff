//! The simulation's only source of randomness (SplitMix64).

use std::ops::Range;

use super::{Micros, with};

/// A stream of pseudo-random numbers.
#[derive(Debug)]
pub struct Random(u64);

/// A new stream, seeded from the running simulation.
pub fn random() -> Random {
    Random(with(|world| world.random.bits()))
}

/// The items in a random order.
pub fn shuffled<T>(mut items: Vec<T>) -> Vec<T> {
    let mut random = random();
    for last in (1..items.len()).rev() {
        items.swap(last, random.index(last + 1));
    }
    items
}

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random(seed)
    }

    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ self.0 >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number of `range`, which must not be empty.
    pub fn range(&mut self, range: Range<u64>) -> u64 {
        range.start + self.bits() % (range.end - range.start)
    }

    /// An index below `len`, which must not be 0.
    pub fn index(&mut self, len: usize) -> usize {
        self.range(0..len as u64) as usize
    }

    /// True in `percent` of 100 cases.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.range(0..100) < percent
    }

    /// One of `items`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())].clone()
    }

    /// Fills `bytes`; fallible only to look like the kernel's source.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) -> std::io::Result<()> {
        bytes.fill_with(|| self.bits() as u8);
        Ok(())
    }

    /// A latency around `typical`, with a long tail.
    pub(super) fn latency(&mut self, typical: Micros) -> Micros {
        let factor = if self.percent(2) { 30 } else { 2 };
        self.range(1..typical * factor + 2)
    }
}
