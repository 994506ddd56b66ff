//! Metadata · key 3 · v0–13
//!
//! v1: null means all topics; controller, rack, internal topics.  v2: cluster id. v3: throttle
//! time.  v4: automatic creation may be declined.  v5: offline replicas. v7: leader epoch.  v8:
//! authorized operations.  v9: flexible.  v10: topic ids. v11: no cluster operations.  v12: topics
//! asked for by id.  v13: a top-level error code.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api =
    Api { key: 3, name: "Metadata", min: 0, max: 13, advertised_min: 0, flexible_from: 9 };

/// The value of an authorized-operations field that the request did not ask for.
pub const OPERATIONS_UNKNOWN: i32 = i32::MIN;

messages! {
    /// Asks for the brokers, and for the partitions and leaders of topics.
    MetadataRequest, flexible 9 {
        /// The topics to describe. Null means all topics, and so does an empty list in v0.
        topics: Option<Vec<MetadataRequestTopic>> => 0+, null 1+, default Some(Vec::new());
        /// Whether the broker may create the requested topics that do not exist.
        allow_auto_topic_creation: bool => 4+, default true;
        /// Whether to return the client's authorized operations on the cluster.
        include_cluster_authorized_operations: bool => 8-10;
        /// Whether to return the client's authorized operations on the topics.
        include_topic_authorized_operations: bool => 8+;
    }

    /// A topic asked for, by name or by id.
    MetadataRequestTopic, flexible 9 {
        /// The topic's id, or zero if the topic is identified by name.
        topic_id: Uuid => 10+ ignorable;
        /// The topic's name, or null if the topic is identified by id.
        name: Option<String> => 0+, null 10+, default Some(String::new());
    }

    /// The brokers, and the leader and replicas of each partition.
    MetadataResponse, flexible 9 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 3+ ignorable;
        /// All live brokers.
        brokers: Vec<MetadataResponseBroker> => 0+;
        /// The cluster's id.
        cluster_id: Option<String> => 2+ ignorable, null 2+;
        /// The id of the node to which clients send requests for the controller.
        controller_id: i32 => 1+ ignorable, default -1;
        /// One entry for each topic.
        topics: Vec<MetadataResponseTopic> => 0+;
        /// The client's authorized operations on the cluster, as a bit set.
        cluster_authorized_operations: i32 => 8-10, default OPERATIONS_UNKNOWN;
        /// The error code of the whole request.
        error_code: ErrorCode => 13+ ignorable;
        /// Ringlog's own field, which only its tools get: whether the broker reaches no active
        /// controller, so that the response may be out of date.
        lacks_controller: bool => 9+ ignorable, tag 10001;
    }

    /// A broker.
    MetadataResponseBroker, flexible 9 {
        /// The node id.
        node_id: i32 => 0+;
        /// The node's host name or address.
        host: String => 0+;
        /// The node's port.
        port: i32 => 0+;
        /// The broker's rack, or null.
        rack: Option<String> => 1+ ignorable, null 1+;
    }

    /// A topic.
    MetadataResponseTopic, flexible 9 {
        /// The topic's error.
        error_code: ErrorCode => 0+;
        /// The topic's name, or null if the request gave an unknown id.
        name: Option<String> => 0+, null 12+, default Some(String::new());
        /// The topic's id.
        topic_id: Uuid => 10+ ignorable;
        /// True for the coordinators' own topics.
        is_internal: bool => 1+ ignorable;
        /// The topic's partitions.
        partitions: Vec<MetadataResponsePartition> => 0+;
        /// The client's authorized operations on the topic, as a bit set.
        topic_authorized_operations: i32 => 8+, default OPERATIONS_UNKNOWN;
    }

    /// A partition.
    MetadataResponsePartition, flexible 9 {
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The partition index.
        partition_index: i32 => 0+;
        /// The broker id of the partition's leader, or -1.
        leader_id: i32 => 0+;
        /// The leader's epoch.
        leader_epoch: i32 => 7+ ignorable, default -1;
        /// The ids of the brokers that have a replica of the partition.
        replica_nodes: Vec<i32> => 0+;
        /// The in-sync replicas.
        isr_nodes: Vec<i32> => 0+;
        /// The replicas that are offline.
        offline_replicas: Vec<i32> => 5+ ignorable;
    }
}
