//! What a pool shares with its pieces, which may be on any thread, and with its pre-faulting
//! thread.

use std::sync::{Mutex, MutexGuard, PoisonError};

use super::CHUNK_BYTES_MAX;
use super::region::MemoryRegion;
use super::returns::FreeList;
use super::spliced::SpliceMarks;

/// It lives until the pool and all pieces are dropped.
#[derive(Debug)]
pub(super) struct SharedPoolState {
    pub(super) region: MemoryRegion,
    pub(super) returns: FreeList,
    pub(super) marks: SpliceMarks,
    /// The megabytes that have no pages, and that neither the pool nor its pre-faulting thread has
    /// claimed. The next one is last.
    unclaimed: Mutex<Vec<u32>>,
}

impl SharedPoolState {
    /// The state for a new `region`, whose smallest pieces are this many `units`.
    pub(super) fn new(region: MemoryRegion, units: u32) -> SharedPoolState {
        let megabytes = (region.bytes() / CHUNK_BYTES_MAX) as u32;
        SharedPoolState {
            returns: FreeList::new(units),
            marks: SpliceMarks::new(region.bytes()),
            unclaimed: Mutex::new((0..megabytes).rev().collect()),
            region,
        }
    }

    /// Claims a megabyte that has no pages, unless `limit` megabytes are claimed already.
    pub(super) fn claim_below(&self, limit: usize) -> Option<u32> {
        let mut unclaimed = self.unclaimed();
        let claimed = self.region.bytes() / CHUNK_BYTES_MAX - unclaimed.len();
        unclaimed.pop_if(|_| claimed < limit)
    }

    /// Takes back both megabytes of a huge page that has gone to the system.
    pub(super) fn unclaim(&self, page: &[u32]) {
        let mut unclaimed = self.unclaimed();
        // The rest of a page that is half claimed stays next. Until it is claimed, the other half
        // can be neither replaced nor discarded.
        let has_half = match unclaimed[..] {
            [] => false,
            [_] => true,
            [.., before, last] => before != last ^ 1,
        };
        let at = unclaimed.len() - usize::from(has_half);
        unclaimed.splice(at..at, page.iter().copied());
    }

    fn unclaimed(&self) -> MutexGuard<'_, Vec<u32>> {
        self.unclaimed.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
