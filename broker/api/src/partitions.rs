//! The operations that API handlers can request from a partition, and their results.

use ringlog_metadata::{Isolation, TopicPartition};
use ringlog_partition::datadir::homes::Extent;
use ringlog_partition::topics::Place;
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::transaction::Marker;
use ringlog_wire::api::describe_producers::ProducerState;
use ringlog_wire::error::ErrorCode;

/// An operation on a partition.
#[allow(missing_docs, reason = "each variant says what its fields are for")]
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionRequest {
    /// Finds where leader epoch `epoch` ends. `current_epoch` is the client's current leader epoch,
    /// or -1.
    EpochEnd { current_epoch: i32, epoch: i32 },
    /// Deletes all records before this offset on all live replicas. -1 means the high watermark.
    DeleteRecords { before: i64, timeout_ms: i32 },
    /// The partition's idempotent producers.
    Producers,
    /// The total size of the partition's segments.
    Size,
    /// Writes a marker that ends a producer's transaction. `version` is the transaction version.
    WriteMarker { marker: Marker, version: i8, source: MarkerSource },
}

/// Who asks for a marker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MarkerSource {
    /// A coordinator on this broker.
    OwnCoordinator,
    /// A coordinator on another broker.
    OtherCoordinator,
    /// Anyone else. The leader asks the coordinators before it ends a transaction.
    Operator,
}

/// A list of operations. Each has its partition and that partition's location, or the error from
/// looking the partition up.
pub type PartitionRequests = Vec<Result<(TopicPartition, Place, PartitionRequest), ErrorCode>>;

/// The result of an operation. The variant corresponds to the operation.
#[derive(Clone, Debug)]
pub enum Answer {
    /// The result of [`PartitionRequest::EpochEnd`], or `None` if no such epoch is known.
    EpochEnd(Option<EpochEnd>),
    /// The result of [`PartitionRequest::DeleteRecords`]: the new log start offset.
    LowWatermark(i64),
    /// The result of [`PartitionRequest::Producers`], in ascending order of producer id.
    Producers(Vec<ProducerState>),
    /// The result of [`PartitionRequest::Size`].
    Size(Extent),
    /// The result of [`PartitionRequest::WriteMarker`]: the marker is replicated.
    Written,
}

/// All results, in the order of the operations.
pub type Answers = Vec<Result<Answer, ErrorCode>>;

/// What ListOffsets asks of one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetLookup {
    /// The partition's position in the request.
    pub entry: u32,
    /// The partition.
    pub of: TopicPartition,
    /// The client's current leader epoch, or -1 if it sent none.
    pub leader_epoch: i32,
    /// A time in milliseconds, or one of Kafka's special values below 0.
    pub timestamp: i64,
    /// The isolation level, which limits the offsets that may be returned.
    pub isolation: Isolation,
    /// Whether a follower answers too. Its latest offset is the end of its log, with the epoch of
    /// its last record.
    pub is_for_any_replica: bool,
    /// How long the client lets its request wait, if it says so (KIP-1075).
    pub timeout: Option<std::time::Duration>,
}

/// The ListOffsets result for one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetFound {
    /// The partition's position in the request.
    pub entry: u32,
    /// The error code, or `ErrorCode::None` on success.
    pub error: ErrorCode,
    /// The offset, -1 = none.
    pub offset: i64,
    /// Its record's time, -1 = none.
    pub timestamp: i64,
    /// The leader epoch of that offset, -1 = none.
    pub leader_epoch: i32,
}

/// The result of a lookup as (offset, timestamp, leader epoch), or `None` if no record matches.
pub type Found = Option<(i64, i64, i32)>;

impl OffsetFound {
    /// An error instead of an offset.
    pub fn error(lookup: &OffsetLookup, error: ErrorCode) -> OffsetFound {
        OffsetFound { entry: lookup.entry, error, offset: -1, timestamp: -1, leader_epoch: -1 }
    }

    /// The result of a lookup.
    pub fn of(lookup: &OffsetLookup, found: Found) -> OffsetFound {
        let (offset, timestamp, leader_epoch) = found.unwrap_or((-1, -1, -1));
        OffsetFound { entry: lookup.entry, error: ErrorCode::None, offset, timestamp, leader_epoch }
    }
}
