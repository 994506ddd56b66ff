//! AlterPartitionReassignments · key 45 · v0–1
//!
//! v1: a change of the number of replicas can be forbidden.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 45,
    name: "AlterPartitionReassignments",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Starts or cancels reassignments of partitions.
    AlterPartitionReassignmentsRequest, flexible 0 {
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+, default 60_000;
        /// Whether a partition may get more or fewer replicas than it has.
        allow_replication_factor_change: bool => 1+, default true;
        /// One entry for each topic.
        topics: Vec<ReassignableTopic> => 0+;
    }

    /// A topic.
    ReassignableTopic, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// One entry for each partition.
        partitions: Vec<ReassignablePartition> => 0+;
    }

    /// A partition.
    ReassignablePartition, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The broker ids of the new replicas. Null cancels the reassignment in progress.
        replicas: Option<Vec<i32>> => 0+, null 0+;
    }

    /// The response to an AlterPartitionReassignments request.
    AlterPartitionReassignmentsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The request's `allow_replication_factor_change`.
        allow_replication_factor_change: bool => 1+ ignorable, default true;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// One entry for each topic.
        responses: Vec<ReassignableTopicResponse> => 0+;
    }

    /// The result for one topic.
    ReassignableTopicResponse, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// One entry for each partition.
        partitions: Vec<ReassignablePartitionResponse> => 0+;
    }

    /// The result for one partition.
    ReassignablePartitionResponse, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// Why the reassignment was refused, if it was.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
    }
}
