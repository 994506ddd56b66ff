//! DeleteTopics · key 20 · v1–6
//!
//! v4: flexible.  v5: error messages; THROTTLING_QUOTA_EXCEEDED.  v6: topics by name or by id.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 20, name: "DeleteTopics", min: 1, max: 6, advertised_min: 1, flexible_from: 4 };

messages! {
    /// Asks for topics to be deleted.
    DeleteTopicsRequest, flexible 4 {
        /// The topics, from v6 on.
        topics: Vec<DeleteTopicState> => 6+;
        /// The topics' names, up to v5.
        topic_names: Vec<String> => 0-5 ignorable;
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+;
    }

    /// A topic to delete, by name or by id.
    DeleteTopicState, flexible 4 {
        /// The topic's name, or null if the topic is identified by id.
        name: Option<String> => 6+, null 6+;
        /// The topic's id, or zero if the topic is identified by name.
        topic_id: Uuid => 6+;
    }

    /// The response to a DeleteTopics request.
    DeleteTopicsResponse, flexible 4 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// One entry for each topic.
        responses: Vec<DeletableTopicResult> => 0+;
    }

    /// The result for one topic.
    DeletableTopicResult, flexible 4 {
        /// The topic's name, or null if the request gave an unknown id.
        name: Option<String> => 0+, null 6+, default Some(String::new());
        /// The topic's id.
        topic_id: Uuid => 6+ ignorable;
        /// The topic's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 5+ ignorable, null 5+;
    }
}
