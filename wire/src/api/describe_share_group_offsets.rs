//! DescribeShareGroupOffsets · key 90 · v0–1 (KIP-932)
//!
//! v1: the lag of each partition (KIP-1226).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 90,
    name: "DescribeShareGroupOffsets",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks for the start offsets of share groups.
    DescribeShareGroupOffsetsRequest, flexible 0 {
        /// One entry for each group.
        groups: Vec<DescribeShareGroupOffsetsRequestGroup> => 0+;
    }

    /// A group, and the partitions to describe.
    DescribeShareGroupOffsetsRequestGroup, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// The topics, or null for all that the group has state for.
        topics: Option<Vec<DescribeShareGroupOffsetsRequestTopic>> => 0+, null 0+;
    }

    /// Partitions of a topic.
    DescribeShareGroupOffsetsRequestTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }

    /// The start offsets of the groups.
    DescribeShareGroupOffsetsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each group.
        groups: Vec<DescribeShareGroupOffsetsResponseGroup> => 0+;
    }

    /// The results for a group.
    DescribeShareGroupOffsetsResponseGroup, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<DescribeShareGroupOffsetsResponseTopic> => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
    }

    /// The results for a topic.
    DescribeShareGroupOffsetsResponseTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<DescribeShareGroupOffsetsResponsePartition> => 0+;
    }

    /// The progress of a group in a partition.
    DescribeShareGroupOffsetsResponsePartition, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The offset below which all records are done, or -1 if there is none yet.
        start_offset: i64 => 0+;
        /// The leader epoch of the partition.
        leader_epoch: i32 => 0+;
        /// How many records the group has not finished, or -1 if that is unknown.
        lag: i64 => 1+ ignorable, default -1;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
    }
}
