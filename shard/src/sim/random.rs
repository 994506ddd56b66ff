//! The simulation's only source of randomness.

use std::ops::Range;

use super::{Micros, with};

/// A stream of pseudo-random numbers.
#[derive(Debug)]
pub struct Random(fastrand::Rng);

/// A new stream, seeded from the running simulation.
pub fn random() -> Random {
    Random::new(with(|world| world.random.bits()))
}

/// The items in a random order.
pub fn shuffled<T>(mut items: Vec<T>) -> Vec<T> {
    random().0.shuffle(&mut items);
    items
}

impl Random {
    pub(super) fn new(seed: u64) -> Random {
        Random(fastrand::Rng::with_seed(seed))
    }

    /// 64 random bits.
    pub fn bits(&mut self) -> u64 {
        self.0.u64(..)
    }

    /// A number in `range`, which must not be empty.
    pub fn range(&mut self, range: Range<u64>) -> u64 {
        self.0.u64(range)
    }

    /// An index below `len`, which must not be 0.
    pub fn index(&mut self, len: usize) -> usize {
        self.range(0..len as u64) as usize
    }

    /// Returns true with a probability of `percent` %.
    pub fn percent(&mut self, percent: u64) -> bool {
        self.range(0..100) < percent
    }

    /// One of `items`, which must not be empty.
    pub fn pick<T: Clone>(&mut self, items: &[T]) -> T {
        items[self.index(items.len())].clone()
    }

    /// Fills `bytes`. It never fails, but has the same signature as the kernel's random source.
    pub(crate) fn fill(&mut self, bytes: &mut [u8]) -> std::io::Result<()> {
        self.0.fill(bytes);
        Ok(())
    }

    /// A latency around `typical`, with a long tail.
    pub(super) fn latency(&mut self, typical: Micros) -> Micros {
        let factor = if self.percent(2) { 30 } else { 2 };
        self.range(1..typical * factor + 2)
    }
}
