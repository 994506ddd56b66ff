//! The sets of logs that periodic work has to look at. With 50,000 logs, each walk over all of them
//! would hold up the shard for milliseconds.
//!
//! Invariant: whether a log is in a set depends only on the log itself, and not on the time. So
//! [`Logs::review`](super::logs::Logs::review) keeps the sets right by looking at the changed logs.

use crate::context::logs::Hosted;

/// A reason for periodic work to look at a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogSet {
    /// The log has failed.
    Failed,
    /// The log has records that cannot be acknowledged yet.
    NotDurable,
    /// The checkpoint files lack the log's recovery point or its start offset.
    Unreported,
    /// The replica has followers, or is not the leader.
    Replicated,
    /// The topic is compacted.
    Compacted,
    /// The log has an open transaction.
    InTransaction,
}

impl LogSet {
    /// All sets, in the order of their numbers.
    pub const ALL: [LogSet; 6] = [
        LogSet::Failed,
        LogSet::NotDurable,
        LogSet::Unreported,
        LogSet::Replicated,
        LogSet::Compacted,
        LogSet::InTransaction,
    ];

    /// Whether a log belongs in this set.
    pub fn includes(self, hosted: &Hosted) -> bool {
        let partition = &hosted.partition;
        let log = &partition.log;
        match self {
            LogSet::Failed => log.is_failed(),
            LogSet::NotDurable => log.durable_offset() < log.end_offset(),
            LogSet::Unreported => hosted.has_unreported_offsets() || hosted.has_unsaved_start(),
            LogSet::Replicated => !partition.is_leader() || !partition.followers().is_empty(),
            LogSet::Compacted => log.config().cleanup.compact,
            LogSet::InTransaction => log.producers().first_unstable_offset().is_some(),
        }
    }
}
