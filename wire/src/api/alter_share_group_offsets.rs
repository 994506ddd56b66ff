//! AlterShareGroupOffsets · key 91 · v0 (KIP-932)

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 91,
    name: "AlterShareGroupOffsets",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Sets the start offsets of a share group that has no members.
    AlterShareGroupOffsetsRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<AlterShareGroupOffsetsRequestTopic> => 0+;
    }

    /// The new start offsets in a topic.
    AlterShareGroupOffsetsRequestTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<AlterShareGroupOffsetsRequestPartition> => 0+;
    }

    /// The new start offset in a partition.
    AlterShareGroupOffsetsRequestPartition, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The offset from which the group is to read.
        start_offset: i64 => 0+;
    }

    /// The result for each partition.
    AlterShareGroupOffsetsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// One entry for each topic.
        responses: Vec<AlterShareGroupOffsetsResponseTopic> => 0+;
    }

    /// The results for a topic.
    AlterShareGroupOffsetsResponseTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<AlterShareGroupOffsetsResponsePartition> => 0+;
    }

    /// The result for a partition.
    AlterShareGroupOffsetsResponsePartition, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
    }
}
