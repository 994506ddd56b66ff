//! Moves the log start offset of a share coordinator's log.
//!
//! Invariant: records are pruned only after the snapshots that replace them are replicated, and
//! flushed on this broker. The log start offset is flushed to its checkpoint file, so a power loss
//! could otherwise take a share partition's new snapshot as well as its old one.

use ringlog_partition::replica::PartitionProgress;
use ringlog_partition::slab::LogKey;

use super::Coordinators;
use crate::context::{Context, LogStore};
use crate::message::event::ShardEvent;

/// A new log start offset that waits for a flush.
#[derive(Clone, Copy)]
pub(super) struct PendingLogStart {
    before: i64,
    /// The offset that the flush has to reach.
    flush_end: i64,
}

impl Coordinators {
    /// Flushes the log, so that the records below `before` can be pruned.
    pub(super) fn begin_pruning(&mut self, logs: &mut LogStore, log_key: LogKey, before: i64) {
        if let Some(coordinator) = self.by_log.get_mut(&log_key)
            && let Some(replica) = logs.get_mut(log_key)
            && replica.partition().log.log_start_offset() < before
        {
            let log = &mut replica.partition_mut().log;
            log.flush();
            // An earlier pruning keeps its place, or slow flushes would put both off for ever.
            coordinator
                .pruning
                .get_or_insert(PendingLogStart { before, flush_end: log.end_offset() });
            logs.touch(log_key);
        }
    }

    /// Prunes the log if the flush has ended. A failure leaves that to the next round.
    pub(super) fn finish_pruning(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        if let Some(coordinator) = self.by_log.get_mut(&log_key)
            && let Some(PendingLogStart { before, flush_end }) = coordinator.pruning
            && let Some(replica) = cx.logs.get_mut(log_key)
            && flush_end <= replica.partition().log.flushed_offset()
        {
            coordinator.pruning = None;
            let mut advanced = PartitionProgress::default();
            let old_start = replica.partition().log.log_start_offset();
            if let Ok(start) = replica.partition_mut().delete_records(before, &mut advanced) {
                cx.counters.share_state.pruned_records += start.abs_diff(old_start);
                cx.emit(ShardEvent::Advanced(log_key, advanced));
                cx.logs.touch(log_key);
            }
        }
    }
}
