//! Keeps a cached journal small on a host that allows few dirty pages.
//!
//! Hosts that were tuned for Kafka often have a small `vm.dirty_background_bytes`. Linux writes
//! back whatever exceeds it, so the disk would get each record twice. The logs therefore store
//! their records before the journal needs the room, and the journal overwrites a few pages.
//!
//! These writes are smaller than the usual ones, so their rate is limited, and they yield to a busy
//! volume. The journal then grows into the rest of its size, and no producer waits.

use std::time::{Duration, Instant};

use super::limits::{
    DIRTY_MARGIN, EARLY_WRITES_PER_SECOND, EARLY_WRITES_PER_TURN, OUTGROWN_TICKS, OVERDUE,
    WORKING_BYTES_MIN,
};
use super::space::JournalSpace;
use super::{JournalConditions, LogTable};

/// The early writes for one journal.
pub struct EarlyWrites {
    /// The most bytes that the journal should keep dirty.
    pub working_size: u64,
    /// The writes so far have used up the allowed rate until this time.
    used_until: Option<Instant>,
    /// Rises with each tick that finds the journal above its working size. Falls otherwise.
    excess_ticks: u8,
}

impl EarlyWrites {
    /// For a journal of `size` bytes, which Linux writes back beyond `dirty_bytes_max`. Returns
    /// `None` if the journal stays below that anyway.
    pub fn new(size: u64, dirty_bytes_max: u64) -> Option<EarlyWrites> {
        let working_size = dirty_bytes_max - DIRTY_MARGIN.of(dirty_bytes_max);
        let working_size = working_size.max(WORKING_BYTES_MIN);
        (working_size < size).then_some(EarlyWrites {
            working_size,
            used_until: None,
            excess_ticks: 0,
        })
    }

    /// Once a second, with the bytes that a journal of `size` has `used`: returns the working size
    /// for its files. In a journal that has outgrown it, small files would overflow and get new
    /// pages each time, although Linux writes them back anyway.
    pub fn review(&mut self, used: u64, size: u64) -> u64 {
        self.excess_ticks = if used > self.working_size {
            // One tick more keeps a single low reading from shrinking the files.
            (self.excess_ticks + 1).min(OUTGROWN_TICKS + 1)
        } else {
            self.excess_ticks.saturating_sub(1)
        };
        if self.excess_ticks >= OUTGROWN_TICKS { size } else { self.working_size }
    }

    /// Has the logs with the oldest records store them, as far as the rate and the volume allow.
    #[inline]
    pub fn demand<T: LogTable>(
        &mut self,
        now: Instant,
        space: &mut JournalSpace<T>,
        logs: &mut T,
        conditions: &JournalConditions,
    ) {
        let is_volume_busy = conditions.has_queued_writes || conditions.is_volume_behind;
        let distance = OVERDUE.of(self.working_size);
        if space.used() <= distance || is_volume_busy {
            return;
        }
        let interval = Duration::from_secs(conditions.shards) / EARLY_WRITES_PER_SECOND;
        // A token bucket: time without early writes is saved up for those of one turn.
        let saved_max = interval * EARLY_WRITES_PER_TURN;
        let saved = self.used_until.map_or(saved_max, |until| saved_max.min(now - until));
        let allowed = (saved.as_nanos() / interval.as_nanos()) as usize;
        let demanded = space.demand(logs, space.head() - distance, allowed);
        self.used_until = Some(now - (saved - interval * demanded as u32));
    }
}
