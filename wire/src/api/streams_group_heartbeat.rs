//! StreamsGroupHeartbeat · key 88 · v0 (KIP-1071)

use super::Api;
use crate::error::ErrorCode;
use crate::message::{messages, nullable_struct};

pub use super::consumer_group_heartbeat::{EPOCH_JOIN, EPOCH_LEAVE, EPOCH_LEAVE_STATIC};

/// The API's key and versions.
pub const API: Api = Api {
    key: 88,
    name: "StreamsGroupHeartbeat",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

/// The status of a member whose topology epoch is older than the group's.
pub const STATUS_STALE_TOPOLOGY: i8 = 0;
/// The status of a group that lacks an input topic.
pub const STATUS_MISSING_SOURCE_TOPICS: i8 = 1;
/// The status of a group in which a topic has the wrong number of partitions.
pub const STATUS_INCORRECTLY_PARTITIONED_TOPICS: i8 = 2;
/// The status of a group whose internal topics do not all exist yet.
pub const STATUS_MISSING_INTERNAL_TOPICS: i8 = 3;
/// The status of a group in which a member has asked all members to shut down.
pub const STATUS_SHUTDOWN_APPLICATION: i8 = 4;
/// The status of a group whose next assignment the coordinator has put off.
pub const STATUS_ASSIGNMENT_DELAYED: i8 = 5;

messages! {
    /// Joins a streams group, keeps a member alive, reports the tasks that it owns, or leaves the
    /// group. A null field means that the value is unchanged.
    StreamsGroupHeartbeatRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
        /// The member epoch, or `EPOCH_JOIN`, `EPOCH_LEAVE` or `EPOCH_LEAVE_STATIC`.
        member_epoch: i32 => 0+;
        /// The version of the table of endpoints that the member has, or now receives.
        endpoint_information_epoch: i32 => 0+;
        /// The `group.instance.id` of a static member, or null.
        instance_id: Option<String> => 0+, null 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// Milliseconds that the member may take to revoke tasks, or -1.
        rebalance_timeout_ms: i32 => 0+, default -1;
        /// The application's topology. It is sent only to join the group.
        topology: Option<Topology> => 0+, null 0+;
        /// The tasks that process records.
        active_tasks: Option<Vec<TaskIds>> => 0+, null 0+;
        /// The tasks that keep a copy of another member's state.
        standby_tasks: Option<Vec<TaskIds>> => 0+, null 0+;
        /// The tasks that build up state before they become active.
        warmup_tasks: Option<Vec<TaskIds>> => 0+, null 0+;
        /// The id of the member's process. Each thread of a process is a member.
        process_id: Option<String> => 0+, null 0+;
        /// Where the member answers interactive queries.
        user_endpoint: Option<Endpoint> => 0+, null 0+;
        /// The tags that describe where the member runs.
        client_tags: Option<Vec<KeyValue>> => 0+, null 0+;
        /// For each task, the sum of the changelog offsets that the member has restored.
        task_offsets: Option<Vec<TaskOffset>> => 0+, null 0+;
        /// For each task, the sum of the end offsets of its changelogs.
        task_end_offsets: Option<Vec<TaskOffset>> => 0+, null 0+;
        /// Whether the member asks all members to shut down.
        shutdown_application: bool => 0+;
    }

    /// What the coordinator has to know of an application's topology.
    Topology, flexible 0 {
        /// The topology epoch, which the application raises when its topology changes.
        epoch: i32 => 0+;
        /// The subtopologies.
        subtopologies: Vec<Subtopology> => 0+;
    }

    /// A part of a topology that has one task for each partition of its input.
    Subtopology, flexible 0 {
        /// The subtopology's id, which is unique in its topology.
        subtopology_id: String => 0+;
        /// The application's input topics that the subtopology reads.
        source_topics: Vec<String> => 0+;
        /// Regular expressions that match further input topics.
        source_topic_regex: Vec<String> => 0+;
        /// The internal topics that back the subtopology's state stores.
        state_changelog_topics: Vec<TopicInfo> => 0+;
        /// The internal topics through which the subtopology feeds others.
        repartition_sink_topics: Vec<String> => 0+;
        /// The internal topics through which other subtopologies feed this one.
        repartition_source_topics: Vec<TopicInfo> => 0+;
        /// Sets of topics that must have equal numbers of partitions.
        copartition_groups: Vec<CopartitionGroup> => 0+;
    }

    /// Topics that are joined, and so must be partitioned alike.
    CopartitionGroup, flexible 0 {
        /// Indexes into the subtopology's `source_topics`.
        source_topics: Vec<i16> => 0+;
        /// Indexes into the subtopology's `source_topic_regex`.
        source_topic_regex: Vec<i16> => 0+;
        /// Indexes into the subtopology's `repartition_source_topics`.
        repartition_source_topics: Vec<i16> => 0+;
    }

    /// An internal topic, which the coordinator creates.
    TopicInfo, flexible 0 {
        /// The topic's name.
        name: String => 0+;
        /// The number of partitions, or 0 if the coordinator derives it.
        partitions: i32 => 0+;
        /// The replication factor, or 0 for the broker's default.
        replication_factor: i16 => 0+;
        /// The topic's settings.
        topic_configs: Vec<KeyValue> => 0+;
    }

    /// A setting or a tag.
    KeyValue, flexible 0 {
        /// The name.
        key: String => 0+;
        /// The value.
        value: String => 0+;
    }

    /// The address at which an application answers interactive queries.
    Endpoint, flexible 0 {
        /// The host name or address.
        host: String => 0+;
        /// The port.
        port: u16 => 0+;
    }

    /// A position in the changelogs of a task.
    TaskOffset, flexible 0 {
        /// The subtopology's id, which is unique in its topology.
        subtopology_id: String => 0+;
        /// The partition index.
        partition: i32 => 0+;
        /// The sum of offsets.
        offset: i64 => 0+;
    }

    /// Tasks of one subtopology.
    TaskIds, flexible 0 {
        /// The subtopology's id, which is unique in its topology.
        subtopology_id: String => 0+;
        /// The partition index of each task.
        partitions: Vec<i32> => 0+;
    }

    /// The member's epoch and the tasks that it should own. Null tasks are unchanged.
    StreamsGroupHeartbeatResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The member id.
        member_id: String => 0+;
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// After how many milliseconds the next heartbeat is due.
        heartbeat_interval_ms: i32 => 0+;
        /// By how many records a warm-up task may lag and still count as caught up.
        acceptable_recovery_lag: i32 => 0+;
        /// After how many milliseconds the member should report its task offsets again.
        task_offset_interval_ms: i32 => 0+;
        /// The conditions that hold for the group or the member.
        status: Option<Vec<Status>> => 0+, null 0+;
        /// The tasks that process records.
        active_tasks: Option<Vec<TaskIds>> => 0+, null 0+;
        /// The tasks that keep a copy of another member's state.
        standby_tasks: Option<Vec<TaskIds>> => 0+, null 0+;
        /// The tasks that build up state before they become active.
        warmup_tasks: Option<Vec<TaskIds>> => 0+, null 0+;
        /// The version of the table of endpoints that the member has, or now receives.
        endpoint_information_epoch: i32 => 0+;
        /// Which endpoint has the state of which partitions, or null if unchanged.
        partitions_by_user_endpoint: Option<Vec<EndpointToPartitions>> => 0+, null 0+;
    }

    /// A condition that the application should know of.
    Status, flexible 0 {
        /// One of the `STATUS_*` codes.
        status_code: i8 => 0+;
        /// The explanation for the application's log.
        status_detail: String => 0+;
    }

    /// The partitions whose state an endpoint can query.
    EndpointToPartitions, flexible 0 {
        /// Where the member answers interactive queries.
        user_endpoint: Endpoint => 0+;
        /// The input partitions of the endpoint's active tasks.
        active_partitions: Vec<TopicPartition> => 0+;
        /// The input partitions of the endpoint's standby tasks.
        standby_partitions: Vec<TopicPartition> => 0+;
    }

    /// Partitions of a topic.
    TopicPartition, flexible 0 {
        /// The topic's name.
        topic: String => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }
}

nullable_struct!(Topology);
nullable_struct!(Endpoint);
