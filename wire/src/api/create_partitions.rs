//! CreatePartitions · key 37 · v0–3
//!
//! v2: flexible.  v3: THROTTLING_QUOTA_EXCEEDED.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 37, name: "CreatePartitions", min: 0, max: 3, advertised_min: 0, flexible_from: 2 };

messages! {
    /// Asks for more partitions.
    CreatePartitionsRequest, flexible 2 {
        /// The topics that get more partitions.
        topics: Vec<CreatePartitionsTopic> => 0+;
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+;
        /// Whether to only validate the request, without making any change.
        validate_only: bool => 0+;
    }

    /// A topic that gets more partitions.
    CreatePartitionsTopic, flexible 2 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's new total number of partitions.
        count: i32 => 0+;
        /// The replicas of each new partition. With null, the broker chooses them.
        assignments: Option<Vec<CreatePartitionsAssignment>> => 0+, null 0+;
    }

    /// The replicas of one new partition.
    CreatePartitionsAssignment, flexible 2 {
        /// The broker ids of the replicas.
        broker_ids: Vec<i32> => 0+;
    }

    /// The response to a CreatePartitions request.
    CreatePartitionsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each topic.
        results: Vec<CreatePartitionsTopicResult> => 0+;
    }

    /// The result for one topic.
    CreatePartitionsTopicResult, flexible 2 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
    }
}
