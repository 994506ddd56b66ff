//! DescribeTopicPartitions · key 75 · v0: topics page by page (KIP-966).

use super::Api;
use super::metadata::OPERATIONS_UNKNOWN;
use crate::error::ErrorCode;
use crate::message::{messages, nullable_struct};
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 75,
    name: "DescribeTopicPartitions",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks for one page of topics and their partitions.
    DescribeTopicPartitionsRequest, flexible 0 {
        /// The topics to describe. An empty list means all topics.
        topics: Vec<TopicRequest> => 0+;
        /// The most partitions that the response may have.
        response_partition_limit: i32 => 0+, default 2000;
        /// The first partition to describe, or null to start at the beginning.
        cursor: Option<Cursor> => 0+, null 0+;
    }

    /// One topic of the request.
    TopicRequest, flexible 0 {
        /// The topic's name.
        name: String => 0+;
    }

    /// The first partition of a page.
    Cursor, flexible 0 {
        /// The topic's name.
        topic_name: String => 0+;
        /// The partition index.
        partition_index: i32 => 0+;
    }

    /// One page of topics and their partitions.
    DescribeTopicPartitionsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+ ignorable;
        /// The topics, ascending by name.
        topics: Vec<DescribeTopicPartitionsResponseTopic> => 0+;
        /// Where the next page begins, if there is one.
        next_cursor: Option<Cursor> => 0+, null 0+;
    }

    /// A topic, or a part of it.
    DescribeTopicPartitionsResponseTopic, flexible 0 {
        /// The topic's error.
        error_code: ErrorCode => 0+;
        /// The topic's name.
        name: Option<String> => 0+, null 0+, default Some(String::new());
        /// The topic's id.
        topic_id: Uuid => 0+ ignorable;
        /// True for the coordinators' own topics.
        is_internal: bool => 0+ ignorable;
        /// The topic's partitions on this page.
        partitions: Vec<DescribeTopicPartitionsResponsePartition> => 0+;
        /// The client's authorized operations on the topic, as a bit set.
        topic_authorized_operations: i32 => 0+, default OPERATIONS_UNKNOWN;
    }

    /// A partition.
    DescribeTopicPartitionsResponsePartition, flexible 0 {
        /// The partition's error.
        error_code: ErrorCode => 0+;
        /// The partition index.
        partition_index: i32 => 0+;
        /// The broker id of the partition's leader, or -1.
        leader_id: i32 => 0+;
        /// The leader's epoch.
        leader_epoch: i32 => 0+ ignorable, default -1;
        /// The ids of the brokers that have a replica of the partition.
        replica_nodes: Vec<i32> => 0+;
        /// The in-sync replicas.
        isr_nodes: Vec<i32> => 0+;
        /// Replicas outside the ISR that can become leader without data loss (KIP-966).
        eligible_leader_replicas: Option<Vec<i32>> => 0+, null 0+;
        /// The last known eligible leader replicas.
        last_known_elr: Option<Vec<i32>> => 0+, null 0+;
        /// The replicas that are offline.
        offline_replicas: Vec<i32> => 0+ ignorable;
    }
}

nullable_struct!(Cursor);
