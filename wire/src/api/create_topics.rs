//! CreateTopics · key 19 · v2–7
//!
//! v4: -1 partitions or replicas selects the broker's default. v5: flexible; the response includes
//! partitions, replicas and configuration. v6: THROTTLING_QUOTA_EXCEEDED.  v7: topic ids.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 19, name: "CreateTopics", min: 2, max: 7, advertised_min: 2, flexible_from: 5 };

messages! {
    /// Creates topics.
    CreateTopicsRequest, flexible 5 {
        /// One entry for each topic.
        topics: Vec<CreatableTopic> => 0+;
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+, default 60_000;
        /// Whether to only validate the request, without making any change.
        validate_only: bool => 1+;
    }

    /// A topic to create.
    CreatableTopic, flexible 5 {
        /// The topic's name.
        name: String => 0+;
        /// The number of partitions. -1 uses the default or `assignments`.
        num_partitions: i32 => 0+;
        /// The number of replicas. -1 uses the default or `assignments`.
        replication_factor: i16 => 0+;
        /// The replicas of each partition. If this is empty, the broker chooses them.
        assignments: Vec<CreatableReplicaAssignment> => 0+;
        /// The topic's own settings.
        configs: Vec<CreatableTopicConfig> => 0+;
    }

    /// The replicas of one partition.
    CreatableReplicaAssignment, flexible 5 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The broker ids of the replicas.
        broker_ids: Vec<i32> => 0+;
    }

    /// One setting.
    CreatableTopicConfig, flexible 5 {
        /// The setting's name.
        name: String => 0+;
        /// The setting's value.
        value: Option<String> => 0+, null 0+, default Some(String::new());
    }

    /// The response to a CreateTopics request.
    CreateTopicsResponse, flexible 5 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 2+ ignorable;
        /// One entry for each topic.
        topics: Vec<CreatableTopicResult> => 0+;
    }

    /// The result for one topic.
    CreatableTopicResult, flexible 5 {
        /// The topic's name.
        name: String => 0+;
        /// The topic's id.
        topic_id: Uuid => 7+ ignorable;
        /// The topic's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 1+ ignorable, null 0+, default Some(String::new());
        /// Why `configs` is missing, if it is.
        topic_config_error_code: ErrorCode => 5+ ignorable, tag 0;
        /// The topic's number of partitions.
        num_partitions: i32 => 5+ ignorable, default -1;
        /// The topic's replication factor.
        replication_factor: i16 => 5+ ignorable, default -1;
        /// The topic's effective settings.
        configs: Option<Vec<CreatableTopicConfigs>> => 5+ ignorable, null 5+,
            default Some(Vec::new());
    }

    /// One setting in force.
    CreatableTopicConfigs, flexible 5 {
        /// The setting's name.
        name: String => 5+;
        /// The setting's value.
        value: Option<String> => 5+, null 5+, default Some(String::new());
        /// Whether the setting is read-only.
        read_only: bool => 5+;
        /// The source of the value: 1 topic, 2 dynamic broker, 4 static broker, 5 default.
        config_source: i8 => 5+ ignorable, default -1;
        /// Whether the value is secret, and therefore left out.
        is_sensitive: bool => 5+;
    }
}
