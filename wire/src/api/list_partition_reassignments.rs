//! ListPartitionReassignments · key 46 · v0

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 46,
    name: "ListPartitionReassignments",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Lists the reassignments that are in progress.
    ListPartitionReassignmentsRequest, flexible 0 {
        /// The most milliseconds that the broker may wait before it responds.
        timeout_ms: i32 => 0+, default 60_000;
        /// The topics to list; null means all.
        topics: Option<Vec<ListPartitionReassignmentsTopics>> => 0+, null 0+;
        /// Ringlog's own field, which Kafka ignores: whether the response should have `plan`.
        include_plan: bool => 0+ ignorable, tag 10002;
    }

    /// Partitions of a topic.
    ListPartitionReassignmentsTopics, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The partition indexes.
        partition_indexes: Vec<i32> => 0+;
    }

    /// The reassignments that are in progress.
    ListPartitionReassignmentsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// One entry for each topic.
        topics: Vec<OngoingTopicReassignment> => 0+;
        /// Ringlog's own field: the controller's plan, if the request asks for it.
        plan: PlanStatus => 0+ ignorable, tag 10002, default PlanStatus::default();
    }

    /// How far a Ringlog controller has come with its plan for moving replicas.
    PlanStatus, flexible 0 {
        /// Whether the controller can carry out plans, for which all brokers must be Ringlogs.
        takes_plans: bool => 0+;
        /// What the plan is for, or null if there is none.
        task: Option<String> => 0+, null 0+;
        /// How many partitions are being moved.
        moving_partitions: i32 => 0+;
        /// What those moves still have to copy.
        bytes_left: i64 => 0+;
        /// The throttle of each broker, or 0.
        bytes_per_second: i64 => 0+;
        /// A warning, if the plan makes no progress.
        problem: Option<String> => 0+, null 0+;
        /// The last task that this controller has done to its end.
        completed: Option<String> => 0+, null 0+;
    }

    /// A topic with partitions that are being reassigned.
    OngoingTopicReassignment, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// One entry for each partition.
        partitions: Vec<OngoingPartitionReassignment> => 0+;
    }

    /// A partition that is being reassigned.
    OngoingPartitionReassignment, flexible 0 {
        /// The partition index.
        partition_index: i32 => 0+;
        /// The broker ids of the current replicas.
        replicas: Vec<i32> => 0+;
        /// The replicas being added.
        adding_replicas: Vec<i32> => 0+;
        /// The replicas being removed.
        removing_replicas: Vec<i32> => 0+;
    }
}
