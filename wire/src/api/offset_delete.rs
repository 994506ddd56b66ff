//! OffsetDelete · key 47 · v0, never flexible

use super::{Api, NEVER_FLEXIBLE};
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 47,
    name: "OffsetDelete",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: NEVER_FLEXIBLE,
};

messages! {
    /// Deletes committed offsets of a group.
    OffsetDeleteRequest, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<OffsetDeleteRequestTopic> => 0+;
    }

    /// A topic.
    OffsetDeleteRequestTopic, flexible 32767 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<OffsetDeleteRequestPartition> => 0+;
    }

    /// A partition.
    OffsetDeleteRequestPartition, flexible 32767 {
        /// The partition index.
        partition_index: i32 => 0+;
    }

    /// The response to an OffsetDelete request.
    OffsetDeleteResponse, flexible 32767 {
        /// The group's error.
        error_code: ErrorCode => 0+;
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+ ignorable;
        /// One entry for each topic.
        topics: Vec<OffsetDeleteResponseTopic> => 0+;
    }

    /// The result for one topic.
    OffsetDeleteResponseTopic, flexible 32767 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<OffsetDeleteResponsePartition> => 0+;
    }

    /// The result for one partition.
    OffsetDeleteResponsePartition, flexible 32767 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The partition's error.
        error_code: ErrorCode => 0+;
    }
}
