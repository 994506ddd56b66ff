//! The free list: pieces dropped on any thread wait here until their pool reclaims them.
//!
//! The list is a lock-free stack in a side table, with one link per *unit* (the smallest piece
//! size). Any thread may push, and the pool takes the whole stack at once. No single entry is ever
//! popped, so there is no ABA problem.
//!
//! Invariant: a unit is pushed only by the thread that drops the last reference to the piece that
//! starts there, so a unit is in the list at most once.

#[cfg(ringlog_loom)]
use loom::sync::atomic::{AtomicU32, Ordering};
#[cfg(not(ringlog_loom))]
use std::sync::atomic::{AtomicU32, Ordering};

/// Marks the end of the list.
const NONE: u32 = u32::MAX;

/// Units on their way back to the pool.
#[derive(Debug)]
pub struct FreeList {
    head: AtomicU32,
    links: Box<[AtomicU32]>,
}

impl FreeList {
    /// An empty list for units `0..units`.
    pub fn new(units: u32) -> FreeList {
        assert!(units < NONE, "a unit has a number");
        let links = (0..units).map(|_| AtomicU32::new(NONE)).collect();
        FreeList { head: AtomicU32::new(NONE), links }
    }

    /// Gives a unit back.
    pub fn push(&self, unit: u32) {
        let mut head = self.head.load(Ordering::Relaxed);
        loop {
            self.links[unit as usize].store(head, Ordering::Relaxed);
            // Release: whoever takes the list sees the link, and every use of the piece is over.
            match self.head.compare_exchange_weak(head, unit, Ordering::Release, Ordering::Relaxed)
            {
                Ok(_) => return,
                Err(now) => head = now,
            }
        }
    }

    /// Takes everything that was given back, last first.
    pub fn take_all(&self, mut each: impl FnMut(u32)) {
        if self.head.load(Ordering::Relaxed) == NONE {
            return;
        }
        let mut unit = self.head.swap(NONE, Ordering::Acquire);
        while unit != NONE {
            let next = self.links[unit as usize].load(Ordering::Relaxed);
            each(unit);
            unit = next;
        }
    }
}

#[cfg(all(test, ringlog_loom))]
mod loom_tests {
    use super::FreeList;
    use std::collections::BTreeSet;

    #[test]
    fn nothing_is_lost_or_doubled() {
        loom::model(|| {
            let list = loom::sync::Arc::new(FreeList::new(3));
            let other = list.clone();
            let thread = loom::thread::spawn(move || {
                other.push(0);
                other.push(2);
            });
            list.push(1);
            let mut seen = Vec::new();
            list.take_all(|unit| seen.push(unit));
            thread.join().unwrap();
            list.take_all(|unit| seen.push(unit));
            assert_eq!(seen.len(), 3);
            assert_eq!(seen.into_iter().collect::<BTreeSet<_>>().len(), 3);
        });
    }
}
