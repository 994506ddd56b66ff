//! Implements `flush.ms`: a log is flushed that long after its first unflushed append.

use std::collections::BTreeSet;

use ringlog_partition::slab::LogKey;
use rustc_hash::FxHashMap;

use crate::context::Context;

/// The timers of one shard, at most one for each log. Times are steady milliseconds.
#[derive(Debug, Default)]
pub struct FlushTimers {
    by_time: BTreeSet<(i64, LogKey)>,
    by_log: FxHashMap<LogKey, i64>,
}

impl FlushTimers {
    /// Starts the log's timer if it needs one, or shortens it if `flush.ms` was lowered.
    pub fn after_commit(&mut self, cx: &Context<'_>, log_key: LogKey) {
        let Some(log) = cx.logs.get(log_key).map(|replica| &replica.partition.log) else { return };
        let Some(ms) = log.config().flush.ms else { return };
        let due_ms = cx.reactor.steady_ms().saturating_add(ms);
        if log.unflushed_messages() > 0 && self.by_log.get(&log_key).is_none_or(|at| due_ms < *at) {
            if let Some(later) = self.by_log.insert(log_key, due_ms) {
                self.by_time.remove(&(later, log_key));
            }
            self.by_time.insert((due_ms, log_key));
        }
    }

    /// When [`FlushTimers::step`] has something to do.
    pub fn next_due_ms(&self) -> Option<i64> {
        self.by_time.first().map(|(due_ms, _)| *due_ms)
    }

    /// Requests the flushes that are due.
    pub fn step(&mut self, cx: &mut Context<'_>) {
        while self.next_due_ms().is_some_and(|due_ms| due_ms <= cx.reactor.steady_ms())
            && let Some((_, log_key)) = self.by_time.pop_first()
        {
            self.by_log.remove(&log_key);
            if let Some(replica) = cx.logs.get_mut(log_key) {
                replica.partition.log.flush();
                cx.logs.touch(log_key);
            }
        }
    }
}
