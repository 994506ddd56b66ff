//! DeleteShareGroupOffsets · key 92 · v0 (KIP-932)

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 92,
    name: "DeleteShareGroupOffsets",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Deletes the state that a share group without members has for some topics.
    DeleteShareGroupOffsetsRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// One entry for each topic.
        topics: Vec<DeleteShareGroupOffsetsRequestTopic> => 0+;
    }

    /// A topic whose state is to be deleted.
    DeleteShareGroupOffsetsRequestTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
    }

    /// The result for each topic.
    DeleteShareGroupOffsetsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// One entry for each topic.
        responses: Vec<DeleteShareGroupOffsetsResponseTopic> => 0+;
    }

    /// The result for a topic.
    DeleteShareGroupOffsetsResponseTopic, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
    }
}
