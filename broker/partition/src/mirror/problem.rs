//! Why a mirror's partition copies nothing. `/health` and `ringlog mirror status` show these texts.

use ringlog_metadata::mirror::Divergence;
use ringlog_wire::ErrorCode;

/// What to do about a copy that its source does not continue.
const KEEP_OR_COPY_AGAIN: &str = "Nothing was deleted here. Keep this copy with `ringlog mirror \
                                  failover`, or delete the topic here to copy it again";
/// What to do about records that cannot be copied.
const SKIP: &str = "`ringlog mirror skip-lost` drops the partition's older records here, and goes \
                    on after the gap";

/// Why a partition copies nothing. Unless it has diverged, the leader tries again by itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MirrorProblem {
    /// The source, or the partition's leader there, does not answer.
    #[error("The source cannot be reached: {0}")]
    Unreachable(String),
    /// The source answers with an error that has no other variant.
    #[error("The source answers {}", .0.name())]
    Refused(ErrorCode),
    /// This broker cannot store the records now.
    #[error("The records cannot be stored: {0}")]
    NotStored(String),
    /// This broker cannot use the file with the mirror's TLS and login.
    #[error("This broker cannot use the file of --source-config: {0}")]
    UnusableLogin(String),
    /// The login lacks a right.
    #[error("The mirror's login lacks the right Read on the source's topic")]
    NoRight,
    /// The source has no such topic or partition.
    #[error("The source no longer has the partition. {KEEP_OR_COPY_AGAIN}")]
    Deleted,
    /// The source's topic has another id.
    #[error("The source's topic was deleted and created again. {KEEP_OR_COPY_AGAIN}")]
    Recreated,
    /// The source's address leads to another cluster.
    #[error(
        "Another cluster answers at the source's address. If the source has moved, give its \
         address to `ringlog mirror alter --source`"
    )]
    OtherCluster,
    /// The source's high watermark lies before the copy's end.
    #[error(
        "The source ends before the copy does. Check its in-sync replicas. {KEEP_OR_COPY_AGAIN}"
    )]
    Behind,
    /// The source lacks the copy's last records, or has others at their offsets.
    #[error("The source has lost records that the copy has. {KEEP_OR_COPY_AGAIN}")]
    Truncated,
    /// The source has deleted records before they were copied.
    #[error("The source has deleted records before they were copied. {SKIP}")]
    Expired,
    /// The next records are older than Kafka 0.11.
    #[error("The source's next records have the message format 0 or 1. {SKIP}")]
    OldFormat,
    /// The source has compacted records that the copy lacks, and has had time to drop markers.
    #[error(
        "The copy was behind for longer than delete.retention.ms, so the source may have dropped \
         the marker of a transaction that is open in the copy. Delete the topic here to copy it \
         again"
    )]
    MissedMarkers,
    /// A comparison has found other records in the source.
    #[error("The source has other records than the copy. {KEEP_OR_COPY_AGAIN}")]
    OtherRecords,
    /// A batch is damaged, or breaks a limit that protects this broker.
    #[error("The source has sent a batch that is not copied, because {0}")]
    BadBatch(&'static str),
}

impl MirrorProblem {
    /// Whether the problem is usual for a moment, as during an election or a restart.
    pub fn is_transient(&self) -> bool {
        use MirrorProblem::{Behind, Deleted, NotStored, Refused, Unreachable};
        // A broker that is just starting does not know its topics yet.
        matches!(self, Unreachable(_) | Refused(_) | NotStored(_) | Behind | Deleted)
    }

    /// How the source's history differs from the copy's, if this problem shows that it does.
    pub fn divergence(&self) -> Option<Divergence> {
        match self {
            MirrorProblem::Truncated => Some(Divergence::Truncated),
            MirrorProblem::Recreated => Some(Divergence::Recreated),
            MirrorProblem::MissedMarkers => Some(Divergence::Markers),
            MirrorProblem::OtherRecords => Some(Divergence::Records),
            _ => None,
        }
    }

    /// The problem of a partition that has diverged.
    pub fn of_divergence(divergence: Divergence) -> MirrorProblem {
        match divergence {
            Divergence::Truncated => MirrorProblem::Truncated,
            Divergence::Recreated => MirrorProblem::Recreated,
            Divergence::Markers => MirrorProblem::MissedMarkers,
            Divergence::Records => MirrorProblem::OtherRecords,
        }
    }

    /// The problem that an error code of Fetch, ListOffsets or Metadata stands for.
    pub fn of_code(code: ErrorCode) -> MirrorProblem {
        match code {
            ErrorCode::TopicAuthorizationFailed => MirrorProblem::NoRight,
            ErrorCode::UnknownTopicOrPartition | ErrorCode::UnknownTopicId => {
                MirrorProblem::Deleted
            }
            code => MirrorProblem::Refused(code),
        }
    }
}
