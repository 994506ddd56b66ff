//! Chunks that are written already and stay in memory for readers at the tail.
//!
//! Invariant: the cache has its share of the shard's memory, and gives way to whatever else needs
//! it.

use std::time::{Duration, Instant};

use ringlog_machines::slab::Key;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, Pool};

use super::{ShardCore, Shell};

/// The part of a shard's memory that chunks may fill which are written already: one in this many.
const TAIL_CACHE_SHARE: usize = 4;
/// And no more than this: a tenth of a second of a shard at full speed, for consumers at the tail.
/// Those further behind read from the disk.
const TAIL_CACHE_BYTES_MAX: usize = 128 << 20;
/// Least bytes given up at a time when the cache is over its share.
const EVICT_BYTES_MIN: usize = 1 << 20;

/// After a walk over all logs that freed nothing.
const EVICT_REST: Duration = Duration::from_millis(1);

/// See the module's head.
#[derive(Debug, Default)]
pub(crate) struct Cache {
    /// A walk over all logs freed nothing: none is made before this.
    evict_after: Option<Instant>,
    /// Whose cached chunks are given up next.
    evict_from: usize,
}

impl Shell {
    /// Makes at least `bytes` of chunk memory free, giving up cached chunks, oldest partitions
    /// first. Says whether there is enough now.
    pub(crate) fn make_room(&mut self, core: &mut ShardCore, bytes: usize) -> bool {
        if core.pool().free_bytes() >= bytes {
            return true;
        }
        self.ahead.give_up();
        let free = core.pool().free_bytes();
        if free >= bytes {
            return true;
        }
        // Free more than is asked for, so that the next requests need not come here.
        let some = core.pool().budget_bytes() / 16;
        self.evict(core, (bytes - free).max(some));
        core.pool().free_bytes() >= bytes
    }

    /// Keeps the cache within its share: memory that was used before is warm, and the system has
    /// given it already; fresh memory costs page faults (a third of a produce profile before this).
    pub(super) fn trim_cache(&mut self, core: &mut ShardCore) {
        // What is still being received is no cache.
        let landing_bytes = self.input.landings * CHUNK_BYTES_MAX;
        let allowed = bytes_max(core.pool()) + landing_bytes;
        let used = core.pool().used_bytes();
        if used > allowed {
            self.evict(core, (used - allowed).max(EVICT_BYTES_MIN));
        }
    }

    /// Gives up about `bytes` of cached chunks, in turn from every log.
    fn evict(&mut self, core: &mut ShardCore, bytes: usize) {
        if self.cache.evict_after.is_some_and(|at| core.now() < at) {
            return;
        }
        let share = (core.pool().budget_bytes() / 16).min(bytes);
        let mut missing = bytes as u64;
        let slots: Vec<Key> = self.logs.keys().collect();
        let from = self.cache.evict_from % slots.len().max(1);
        for slot in slots[from..].iter().chain(&slots[..from]) {
            let Some(hosted) = self.logs.get_mut(*slot) else { continue };
            let fair = missing.min(share as u64);
            missing = missing.saturating_sub(hosted.partition.log.evict(fair));
            self.cache.evict_from = self.cache.evict_from.wrapping_add(1);
            if missing == 0 {
                break;
            }
        }
        let nothing = missing == bytes as u64;
        self.cache.evict_after = nothing.then(|| core.now() + EVICT_REST);
    }
}

/// Bytes that cached chunks may take, of a shard with this pool.
pub(super) fn bytes_max(pool: &Pool) -> usize {
    (pool.budget_bytes() / TAIL_CACHE_SHARE).min(TAIL_CACHE_BYTES_MAX)
}
