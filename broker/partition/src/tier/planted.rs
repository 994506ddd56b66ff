//! Bugs that are planted on purpose in the rules of tiered storage, to show that the simulation of
//! whole clusters (`broker/tests/sim/tier`) finds such bugs.
//!
//! A replica learns of one through [`Surroundings::planted`](super::replica::Surroundings), which
//! is always `None` outside a simulation.

/// One planted bug. The numbers differ from those of the broker's other planted bugs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TierBug {
    /// Rule T1: the manifest is written without a condition.
    PutWithoutCondition = 1000,
    /// Rule T1: a leader claims a manifest that a later leader has claimed.
    IgnoreLaterEpoch,
    /// Rule T2: a failed put of a segment's object counts as done.
    IgnoreFailedPart,
    /// Rule T2: expired objects are deleted before the manifest has the new log start offset.
    DeleteBeforeManifest,
    /// A put of the manifest that has failed counts as not applied, so its segment is deleted.
    BelieveFailedPut,
    /// Rule T3: a replica deletes local segments that the manifest does not have.
    FreeUnlisted,
    /// Rule T4: a leader serves although its gate is closed.
    IgnoreGate,
    /// Rule T4: a log agrees with a manifest if it is long enough, whatever its leader epochs are.
    IgnoreEpochs,
    /// Rule T4: a transaction whose marker is lost gets the opposite outcome.
    InvertLostMarker,
    /// Rule T6: a leader sweeps only at its claim, and misses the puts that arrive later.
    SweepOnce,
    /// Rule T6: a leader deletes the objects of a later leader.
    SweepLaterEpochs,
    /// A segment is uploaded while one of its transactions is open.
    UploadUnstable,
    /// A new leader takes its first local offset for the log start offset (KAFKA-15351).
    StartFromDisk,
    /// `retention.bytes` counts the bytes that are in both tiers twice (KAFKA-20732).
    CountBytesTwice,
}

impl TierBug {
    /// All of them.
    pub const ALL: &[TierBug] = &[
        TierBug::PutWithoutCondition,
        TierBug::IgnoreLaterEpoch,
        TierBug::IgnoreFailedPart,
        TierBug::DeleteBeforeManifest,
        TierBug::BelieveFailedPut,
        TierBug::FreeUnlisted,
        TierBug::IgnoreGate,
        TierBug::IgnoreEpochs,
        TierBug::InvertLostMarker,
        TierBug::SweepOnce,
        TierBug::SweepLaterEpochs,
        TierBug::UploadUnstable,
        TierBug::StartFromDisk,
        TierBug::CountBytesTwice,
    ];
}
