//! Rate-limits log lines, so that neither a hostile client nor many shards can fill the disk.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use ringlog_ids::ShardId;

use crate::offline::OfflineCause;

/// The most log lines about client errors that a shard writes per tick (1 second).
const LINES_PER_TICK_MAX: u32 = 20;
/// For this many milliseconds, one shard's line about a [`CommonProblem`] stands for all shards.
const COMMON_LINE_MS: i64 = 10_000;

/// A problem of the whole node, which each shard meets by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommonProblem {
    /// A disk operation has taken long.
    SlowDisk,
    /// Partitions have stopped taking writes.
    Outage(OfflineCause),
    /// The connection to the leader with this node id has failed.
    UnreachableLeader(i32),
    /// Tiered storage makes no progress.
    StalledTier,
}

/// Lets only one shard log a [`CommonProblem`].
#[derive(Debug, Default)]
pub struct CommonLogLines(Mutex<BTreeMap<CommonProblem, (ShardId, i64)>>);

impl CommonLogLines {
    /// Whether `shard` may log the problem now, because no other shard has lately done so.
    pub fn allow(&self, now_ms: i64, shard: ShardId, problem: CommonProblem) -> bool {
        let mut lines = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        lines.retain(|_, (_, logged_ms)| now_ms < *logged_ms + COMMON_LINE_MS);
        lines.entry(problem).or_insert((shard, now_ms)).0 == shard
    }
}

/// Rate-limits log lines and counts the suppressed ones.
#[derive(Debug, Default)]
pub struct LogLimiter {
    written: u32,
    suppressed: u64,
}

impl LogLimiter {
    /// Whether one more line may be written now.
    pub fn allow(&mut self) -> bool {
        if self.written < LINES_PER_TICK_MAX {
            self.written += 1;
            return true;
        }
        self.suppressed += 1;
        false
    }

    /// Begins a new tick, and says how many lines the last one withheld.
    pub fn report(&mut self) {
        if self.suppressed > 0 {
            tracing::warn!(
                suppressed = self.suppressed,
                "log lines were suppressed by the rate limit"
            );
        }
        *self = LogLimiter::default();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_shard_at_a_time_logs_a_common_problem() {
        let lines = CommonLogLines::default();
        let allow = |now_ms, shard, leader| {
            lines.allow(now_ms, ShardId(shard), CommonProblem::UnreachableLeader(leader))
        };
        assert_eq!([allow(0, 3, 1), allow(1, 4, 1), allow(2, 4, 2)], [true, false, true]);
        assert_eq!([allow(9000, 3, 1), allow(COMMON_LINE_MS, 4, 1)], [true, true]);
    }
}
