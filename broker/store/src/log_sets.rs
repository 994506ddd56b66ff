//! The sets of logs that periodic work has to look at. With 50,000 logs, each walk over all of them
//! would hold up the shard for milliseconds.
//!
//! Invariant: whether a log is in a set depends only on the log itself, and not on the time. So
//! [`OpenLogs::review`](crate::table::OpenLogs::review) keeps the sets right by looking at the
//! changed logs.

use crate::replica::LocalReplica;

/// A reason for periodic work to look at a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSet {
    /// The log has failed.
    Failed,
    /// The log has records that cannot be acknowledged yet.
    NotDurable,
    /// The checkpoint files lack the log's recovery point or its start offset.
    Unreported,
    /// The partition has other replicas, and the checkpoint file lacks its high watermark. An only
    /// replica is in no hurry, because all that it has is committed.
    UnreportedHighWatermark,
    /// The leader waits for a follower, or for a change of its ISR.
    AwaitingFollowers,
    /// The leader has a follower that is not in sync.
    UnderReplicated,
    /// The topic is compacted.
    Compacted,
    /// The log has an open transaction.
    InTransaction,
    /// The replica uses tiered storage.
    Tiered,
    /// The replica leads in an epoch that is older than its log.
    OutdatedLeader,
}

impl LogSet {
    /// All sets, in the order of their numbers.
    pub(crate) const ALL: [LogSet; 10] = [
        LogSet::Failed,
        LogSet::NotDurable,
        LogSet::Unreported,
        LogSet::UnreportedHighWatermark,
        LogSet::AwaitingFollowers,
        LogSet::UnderReplicated,
        LogSet::Compacted,
        LogSet::InTransaction,
        LogSet::Tiered,
        LogSet::OutdatedLeader,
    ];

    /// Whether a log belongs in this set.
    fn includes(self, replica: &LocalReplica) -> bool {
        let partition = &replica.partition;
        let log = &partition.log;
        match self {
            LogSet::Failed => log.is_failed(),
            LogSet::NotDurable => log.durable_offset() < log.end_offset(),
            LogSet::Unreported => replica.has_unreported_offsets() || replica.has_unsaved_start(),
            LogSet::UnreportedHighWatermark => {
                let is_replicated = !partition.is_leader() || !partition.followers().is_empty();
                is_replicated && replica.has_unreported_high_watermark()
            }
            LogSet::AwaitingFollowers => partition.needs_follower_check(),
            LogSet::UnderReplicated => partition.followers().iter().any(|it| !it.is_in_sync),
            LogSet::Compacted => log.config().cleanup.compact,
            LogSet::InTransaction => log.producers().first_unstable_offset().is_some(),
            LogSet::Tiered => partition.tier.is_some(),
            LogSet::OutdatedLeader => partition.leads_in_outdated_epoch(),
        }
    }
}

/// What the last review has found in a log.
#[derive(Clone, Copy, Default)]
pub(crate) struct CachedLogSummary {
    pub is_in_set: [bool; LogSet::ALL.len()],
    pub index_bytes: usize,
    pub unwritten_bytes: u64,
}

impl CachedLogSummary {
    pub fn of(replica: &LocalReplica) -> CachedLogSummary {
        let log = &replica.partition.log;
        CachedLogSummary {
            is_in_set: LogSet::ALL.map(|set| set.includes(replica)),
            index_bytes: if replica.state.is_removing() { 0 } else { log.index_bytes() },
            unwritten_bytes: log.unwritten_bytes(),
        }
    }
}
