//! DeleteRecords · key 21 · v0–2
//!
//! v2: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 21, name: "DeleteRecords", min: 0, max: 2, advertised_min: 0, flexible_from: 2 };

/// The `offset` that deletes all records below the high watermark.
pub const HIGH_WATERMARK: i64 = -1;

messages! {
    /// Asks to delete the oldest records.
    DeleteRecordsRequest, flexible 2 {
        /// One entry for each topic.
        topics: Vec<DeleteRecordsTopic> => 0+;
        /// How long the answer may take, milliseconds.
        timeout_ms: i32 => 0+;
    }

    /// A topic to delete records from.
    DeleteRecordsTopic, flexible 2 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<DeleteRecordsPartition> => 0+;
    }

    /// A partition to delete records from.
    DeleteRecordsPartition, flexible 2 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The first offset that stays, or [`HIGH_WATERMARK`].
        offset: i64 => 0+;
    }

    /// The response to a DeleteRecords request.
    DeleteRecordsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each topic.
        topics: Vec<DeleteRecordsTopicResult> => 0+;
    }

    /// The result for one topic.
    DeleteRecordsTopicResult, flexible 2 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<DeleteRecordsPartitionResult> => 0+;
    }

    /// The result for one partition.
    DeleteRecordsPartitionResult, flexible 2 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The smallest log start offset among the partition's replicas, or -1.
        low_watermark: i64 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
    }
}
