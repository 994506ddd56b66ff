//! Bugs that are planted on purpose between the state machines, to show that the simulation of
//! whole nodes (`broker/tests/sim`) finds such bugs.
//!
//! Invariant: only a simulation can switch one on. In a build without the shard crate's `sim`
//! feature, which only tests turn on, [`Bug::is_planted`] is the constant `false`.
//!
//! A bug that would reshape the production code is a patch in `tests/sim/planted` instead.

use ringlog_partition::tier::planted::TierBug;

/// The bug in the rules of tiered storage with which the simulation on this thread runs, if any.
#[inline(always)]
pub(crate) fn in_tier() -> Option<TierBug> {
    TierBug::ALL.iter().copied().find(|bug| ringlog_shard::is_planted(*bug as u32))
}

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
    /// The controller commits records that are written, but not flushed.
    PublishEarly,
    /// A deleted topic's name is used again while the checkpoint files still have its log start.
    KeepDeletedCheckpoints,
    /// DeleteRecords is answered before the log start offset is checkpointed.
    AnswerDeletionEarly,
    /// A log that has lost records which were read is opened again in the same leader epoch.
    ReopenInSameEpoch,
    /// A coordinator answers and sends markers before its decision is durable.
    DecideEarly,
    /// A marker that a partition refused counts as written.
    IgnoreMarkerError,
    /// A group's coordinator takes an abort marker for a commit.
    CommitAbortedOffsets,
    /// A share partition loads only its start offset.
    ForgetShareBatches,
    /// Break 1: a fetch session drops the follower's last epoch, so no divergence is found.
    SessionForgetsEpoch,
    /// Break 2: metadata of a version that is newer than Ringlog's controllers write is skipped.
    SkipNewMetadata,
    /// Break 3: a follower's fetch acknowledges records that it has not written yet.
    FetchAheadOfDisk,
    /// Break 5: a follower keeps the first offset that has diverged.
    TruncateOneLate,
    /// Break 6: the heartbeats of a running broker lag behind the metadata.
    ReportOldMetadata,
    /// Break 8: a marker that another broker has not answered counts as written.
    LoseRemoteMarker,
    /// Break 9: a new coordinator loads only what it knew to be committed as a follower.
    LoadToHighWatermark,
    /// Break 10: a forwarded request lacks its client's principal.
    ForwardWithoutPrincipal,
    /// A follower confirms records on a peer link before it has written them.
    ConfirmUnwritten,
    /// A leader whose write has failed gives the offsets that it has pushed to new records.
    ReuseOffsets,
    /// A stream starts without the follower's last epoch, so no divergence is found.
    StreamForgetsEpoch,
    /// A follower outside the ISR confirms its offset only when that offset moves.
    NeverConfirmAgain,
    /// The streams of a link that has broken do not start again.
    ForgetStreams,
}

impl Bug {
    /// Those that need a cluster: above all the likeliest breaks in `broker/KRAFT.md` G.
    pub const OF_CLUSTERS: &[Bug] = &[
        Bug::SessionForgetsEpoch,
        Bug::SkipNewMetadata,
        Bug::FetchAheadOfDisk,
        Bug::TruncateOneLate,
        Bug::ReportOldMetadata,
        Bug::LoseRemoteMarker,
        Bug::LoadToHighWatermark,
        Bug::ForwardWithoutPrincipal,
        Bug::ConfirmUnwritten,
        Bug::ReuseOffsets,
        Bug::StreamForgetsEpoch,
        Bug::NeverConfirmAgain,
        Bug::ForgetStreams,
    ];

    /// Those that a single node shows.
    pub const OF_NODES: &[Bug] = &[
        Bug::AcknowledgeEarly,
        Bug::IgnoreDiskError,
        Bug::DropRemoteWake,
        Bug::IgnoreAbortedIndex,
        Bug::PublishEarly,
        Bug::KeepDeletedCheckpoints,
        Bug::AnswerDeletionEarly,
        Bug::ReopenInSameEpoch,
        Bug::DecideEarly,
        Bug::IgnoreMarkerError,
        Bug::CommitAbortedOffsets,
        Bug::ForgetShareBatches,
    ];

    /// Whether the simulation on this thread runs with this bug.
    #[inline(always)]
    pub(crate) fn is_planted(self) -> bool {
        ringlog_shard::is_planted(self as u32)
    }

    /// Returns `right`, or `wrong` if this bug is planted.
    #[inline(always)]
    pub(crate) fn corrupt<T>(self, right: T, wrong: T) -> T {
        if self.is_planted() { wrong } else { right }
    }
}
