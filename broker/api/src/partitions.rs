//! The operations that API handlers can request from a partition, and their results.

use std::marker::PhantomData;

use ringlog_coordinators::txn::settle::Fingerprint;
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_partition::datadir::assignments::LogExtent;
use ringlog_partition::topics::PartitionLocation;
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::api::describe_log_dirs::ReplicaGrowth;
use ringlog_wire::api::describe_producers::ProducerState;
use ringlog_wire::error::ErrorCode;

/// An operation on a partition that names the type of its result.
pub trait PartitionOperation: 'static {
    /// What the partition answers.
    type Response;

    /// The operation in the form in which it travels to its partition.
    fn untyped(self) -> PartitionRequest;

    /// Takes the result out of the answer to an operation of this type.
    ///
    /// # Panics
    /// If the answer belongs to another type of operation.
    fn response(outcome: PartitionResponse) -> Self::Response;
}

/// Pairs each operation with its result, and defines the enums in which both cross shards.
macro_rules! operations {
    ($($operation:ident => $response:ty,)+) => {
        /// Any operation on a partition.
        #[allow(missing_docs, reason = "an operation is described at its type")]
        #[derive(Clone, Copy, Debug)]
        pub enum PartitionRequest {
            $($operation($operation),)+
        }

        /// The result of the [`PartitionRequest`] of the same name.
        #[allow(missing_docs, reason = "a result is described at its operation")]
        #[derive(Clone, Debug)]
        pub enum PartitionResponse {
            $($operation($response),)+
        }

        $(impl PartitionOperation for $operation {
            type Response = $response;

            fn untyped(self) -> PartitionRequest {
                PartitionRequest::$operation(self)
            }

            fn response(outcome: PartitionResponse) -> $response {
                let PartitionResponse::$operation(response) = outcome else {
                    panic!("a partition has answered with the result of another operation")
                };
                response
            }
        })+
    };
}

operations! {
    FindEpochEnd => Option<EpochEnd>,
    DeleteRecords => i64,
    ListProducers => Vec<ProducerState>,
    MeasureSize => (LogExtent, ReplicaGrowth),
    WriteMarker => Option<Fingerprint>,
}

/// Finds where a leader epoch ends. The result is `None` if no such epoch is known.
#[derive(Clone, Copy, Debug)]
pub struct FindEpochEnd {
    /// The client's current leader epoch, or -1.
    pub current_epoch: i32,
    /// The epoch whose end is wanted.
    pub epoch: i32,
}

/// Deletes the oldest records on all live replicas. The result is the new log start offset.
#[derive(Clone, Copy, Debug)]
pub struct DeleteRecords {
    /// The first offset to keep. -1 means the high watermark.
    pub before: i64,
    /// How long to wait for the followers.
    pub timeout_ms: i32,
}

/// Lists the partition's idempotent producers, in ascending order of producer id.
#[derive(Clone, Copy, Debug)]
pub struct ListProducers;

/// Finds the total size of the partition's segments, and how it will change.
#[derive(Clone, Copy, Debug)]
pub struct MeasureSize;

/// Ends a producer's transaction. The result arrives when the marker is replicated.
#[derive(Clone, Copy, Debug)]
pub struct WriteMarker {
    /// The marker.
    pub marker: TxnMarker,
    /// The transaction version.
    pub version: i8,
    /// Who asks for the marker.
    pub source: MarkerSource,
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
pub type PartitionRequests =
    Vec<Result<(TopicPartition, PartitionLocation, PartitionRequest), ErrorCode>>;

/// All results, in the order of the operations.
pub type PartitionResponses = Vec<Result<PartitionResponse, ErrorCode>>;

/// The results of operations of type `Q`, in the order of the operations.
pub type Results<Q> = Vec<Result<<Q as PartitionOperation>::Response, ErrorCode>>;

/// The operations that a handler sends to partitions. All have the type `Q`.
pub struct PartitionOperationList<Q> {
    pub(crate) untyped: PartitionRequests,
    operation: PhantomData<Q>,
}

impl<Q: PartitionOperation> PartitionOperationList<Q> {
    pub(crate) fn new() -> PartitionOperationList<Q> {
        PartitionOperationList { untyped: Vec::new(), operation: PhantomData }
    }

    /// Adds an operation. If looking its partition up has failed, that error becomes its result.
    pub(crate) fn push(
        &mut self,
        placed: Result<(TopicPartition, PartitionLocation), ErrorCode>,
        operation: Q,
    ) {
        self.untyped.push(
            placed.map(|(topic_partition, location)| {
                (topic_partition, location, operation.untyped())
            }),
        );
    }
}

/// What ListOffsets asks of one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetLookup {
    /// The partition's position in the request.
    pub entry: u32,
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The client's current leader epoch, or -1 if it sent none.
    pub leader_epoch: i32,
    /// A time in milliseconds, or one of Kafka's special values below 0.
    pub timestamp: i64,
    /// The isolation level, which limits the offsets that may be returned.
    pub isolation: IsolationLevel,
    /// Whether a follower answers too. Its latest offset is the end of its log, with the epoch of
    /// its last record.
    pub is_for_any_replica: bool,
    /// How long the client lets its request wait, if it says so (KIP-1075).
    pub timeout: Option<std::time::Duration>,
}

/// The ListOffsets result for one partition.
#[derive(Clone, Copy, Debug)]
pub struct OffsetLookupResult {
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

impl OffsetLookupResult {
    /// An error instead of an offset.
    pub fn error(lookup: &OffsetLookup, error: ErrorCode) -> OffsetLookupResult {
        OffsetLookupResult {
            entry: lookup.entry,
            error,
            offset: -1,
            timestamp: -1,
            leader_epoch: -1,
        }
    }

    /// The result of a lookup.
    pub fn of(lookup: &OffsetLookup, found: Found) -> OffsetLookupResult {
        let (offset, timestamp, leader_epoch) = found.unwrap_or((-1, -1, -1));
        OffsetLookupResult {
            entry: lookup.entry,
            error: ErrorCode::None,
            offset,
            timestamp,
            leader_epoch,
        }
    }
}
