//! Bugs that are planted on purpose between the state machines, to show that the simulation of
//! whole nodes (`broker/tests/sim`) finds such bugs.
//!
//! Invariant: only a simulation can switch one on. In a build without the shard crate's `sim`
//! feature, which only tests turn on, [`Bug::is_planted`] is the constant `false`.

/// One planted bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bug {
    /// A produce is acknowledged when the batch before its own is durable.
    AcknowledgeEarly,
    /// A failed write or flush is reported to its log as done.
    IgnoreDiskError,
    /// A waiting fetch is not woken by records on another shard.
    DropRemoteWake,
    /// Aborted transactions that had to be read from an index file are left out of a fetch.
    IgnoreAbortedIndex,
    /// The controller publishes and answers when its records are written, not yet flushed.
    PublishEarly,
    /// The metadata log is deleted up to a snapshot that was never flushed.
    SkipSnapshotFlush,
    /// A deleted topic's name is used again while the checkpoint files still have its log start.
    KeepDeletedCheckpoints,
    /// DeleteRecords is answered before the log start offset is checkpointed.
    AnswerDeletionEarly,
    /// A directory that a deleted topic left behind keeps its successor's log from opening.
    KeepLeftoverDirectory,
    /// A log that has lost records which were read is opened again in the same leader epoch.
    ReopenInSameEpoch,
    /// A coordinator answers and sends markers before its decision is durable.
    DecideEarly,
    /// A marker that a partition refused counts as written.
    IgnoreMarkerError,
    /// A group's coordinator takes an abort marker for a commit.
    CommitAbortedOffsets,
}

impl Bug {
    /// All of them.
    pub const ALL: &[Bug] = &[
        Bug::AcknowledgeEarly,
        Bug::IgnoreDiskError,
        Bug::DropRemoteWake,
        Bug::IgnoreAbortedIndex,
        Bug::PublishEarly,
        Bug::SkipSnapshotFlush,
        Bug::KeepDeletedCheckpoints,
        Bug::AnswerDeletionEarly,
        Bug::KeepLeftoverDirectory,
        Bug::ReopenInSameEpoch,
        Bug::DecideEarly,
        Bug::IgnoreMarkerError,
        Bug::CommitAbortedOffsets,
    ];

    /// Whether the simulation on this thread runs with this bug.
    #[inline(always)]
    pub(crate) fn is_planted(self) -> bool {
        ringlog_shard::is_planted(self as u32)
    }
}
