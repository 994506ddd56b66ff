//! WriteTxnMarkers · key 27 · v1–2
//!
//! v1: flexible.  v2: the transaction's version (KIP-1228).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 27, name: "WriteTxnMarkers", min: 1, max: 2, advertised_min: 1, flexible_from: 1 };

/// The [`WritableTxnMarker::sender`] of Ringlog's coordinators.
pub const SENDER_COORDINATOR: i8 = 1;
/// The [`WritableTxnMarker::sender`] of Ringlog's commands and console.
pub const SENDER_OPERATOR: i8 = 2;

messages! {
    /// Asks partition leaders to write the markers that end transactions.
    WriteTxnMarkersRequest, flexible 1 {
        /// One entry for each transaction.
        markers: Vec<WritableTxnMarker> => 0+;
    }

    /// The commit or abort marker of one transaction.
    WritableTxnMarker, flexible 1 {
        /// The producer id.
        producer_id: i64 => 0+;
        /// The producer epoch.
        producer_epoch: i16 => 0+;
        /// True for a commit, false for an abort.
        transaction_result: bool => 0+;
        /// The topics that the transaction wrote to.
        topics: Vec<WritableTxnMarkerTopic> => 0+;
        /// The epoch of the transactions' coordinator.
        coordinator_epoch: i32 => 0+;
        /// The transaction version. From 2 on, a marker's epoch is higher than its transaction's.
        transaction_version: i8 => 2+ ignorable;
        /// Ringlog's own field, which Kafka ignores: one of the `SENDER_*` constants, or 0.
        sender: i8 => 1+ ignorable, tag 10042;
    }

    /// A topic that the transaction has written to.
    WritableTxnMarkerTopic, flexible 1 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partition_indexes: Vec<i32> => 0+;
    }

    /// The response to a WriteTxnMarkers request.
    WriteTxnMarkersResponse, flexible 1 {
        /// One result for each transaction.
        markers: Vec<WritableTxnMarkerResult> => 0+;
    }

    /// The result for one transaction's markers.
    WritableTxnMarkerResult, flexible 1 {
        /// The producer id.
        producer_id: i64 => 0+;
        /// One entry for each topic.
        topics: Vec<WritableTxnMarkerTopicResult> => 0+;
    }

    /// The result of writing a marker to one topic.
    WritableTxnMarkerTopicResult, flexible 1 {
        /// The topic's name.
        name: String => 0+;
        /// One entry for each partition.
        partitions: Vec<WritableTxnMarkerPartitionResult> => 0+;
    }

    /// The result of writing a marker to one partition.
    WritableTxnMarkerPartitionResult, flexible 1 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// Ringlog's own field: a hash of the position of the transaction that the marker has
        /// ended, or 0.
        fingerprint: i64 => 1+ ignorable, tag 10042;
    }
}
