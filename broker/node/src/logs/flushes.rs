//! Implements `flush.ms`: a log is flushed that long after its first unflushed append.
//!
//! Each log has its own [deadline](ringlog_store::LocalReplica::flush_due_ms), which
//! goes with it to another shard. This file keeps only an index of the deadlines.

use std::collections::BTreeSet;

use ringlog_partition::slab::LogKey;

use crate::context::{Context, LogStore};

/// The logs of one shard by their deadlines, in milliseconds of the steady clock. The entry of a
/// log that has left stays until it is due.
#[derive(Debug, Default)]
pub struct FlushTimers(BTreeSet<(i64, LogKey)>);

impl FlushTimers {
    /// Starts the log's timer if it needs one, or shortens it if `flush.ms` was lowered.
    pub fn after_commit(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &replica.partition().log;
        let Some(flush_ms) = log.config().flush.ms else { return };
        let due_ms = cx.reactor.steady_ms().saturating_add(flush_ms);
        let deadline = replica.flush_due_ms();
        if log.unflushed_messages() == 0 || deadline.is_some_and(|running| running <= due_ms) {
            return;
        }
        replica.set_flush_due_ms(Some(due_ms));
        if let Some(later_ms) = deadline {
            self.0.remove(&(later_ms, log_key));
        }
        self.0.insert((due_ms, log_key));
    }

    /// Goes on with the timer of a log that has come from another shard.
    pub fn adopt(&mut self, logs: &LogStore, log_key: LogKey) {
        if let Some(due_ms) = logs.get(log_key).and_then(|log| log.flush_due_ms()) {
            self.0.insert((due_ms, log_key));
        }
    }

    /// When [`FlushTimers::step`] has something to do.
    pub fn next_due_ms(&self) -> Option<i64> {
        self.0.first().map(|(due_ms, _)| *due_ms)
    }

    /// Requests the flushes that are due.
    pub fn step(&mut self, cx: &mut Context<'_>) {
        while self.next_due_ms().is_some_and(|due_ms| due_ms <= cx.reactor.steady_ms())
            && let Some((_, log_key)) = self.0.pop_first()
        {
            if let Some(replica) = cx.logs.get_mut(log_key) {
                replica.set_flush_due_ms(None);
                replica.partition_mut().log.flush();
                cx.logs.touch(log_key);
            }
        }
    }
}
