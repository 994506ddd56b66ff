//! StreamsGroupDescribe · key 89 · v0 (KIP-1071)

use super::Api;
use crate::error::ErrorCode;
use crate::message::{messages, nullable_struct};

pub use super::streams_group_heartbeat::{Endpoint, KeyValue, TaskIds, TaskOffset, TopicInfo};

/// The API's key and versions.
pub const API: Api = Api {
    key: 89,
    name: "StreamsGroupDescribe",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Asks for the state, the topology and the members of streams groups.
    StreamsGroupDescribeRequest, flexible 0 {
        /// The ids of the groups.
        group_ids: Vec<String> => 0+;
        /// Whether the response should say what the client may do with each group.
        include_authorized_operations: bool => 0+;
    }

    /// The descriptions, in the order of the request.
    StreamsGroupDescribeResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each group.
        groups: Vec<DescribedGroup> => 0+;
    }

    /// A streams group.
    DescribedGroup, flexible 0 {
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The group id.
        group_id: String => 0+;
        /// The name of the group's state, such as "Stable".
        group_state: String => 0+;
        /// The group epoch.
        group_epoch: i32 => 0+;
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32 => 0+;
        /// The group's topology, or null after an error.
        topology: Option<Topology> => 0+, null 0+;
        /// The members.
        members: Vec<Member> => 0+;
        /// One bit for each operation that the client may perform, or `i32::MIN` if it did not ask.
        authorized_operations: i32 => 0+, default i32::MIN;
    }

    /// A topology as the coordinator has resolved it against the cluster's topics.
    Topology, flexible 0 {
        /// The topology epoch, which the application raises when its topology changes.
        epoch: i32 => 0+;
        /// The subtopologies, or null while topics are missing or wrongly partitioned.
        subtopologies: Option<Vec<Subtopology>> => 0+, null 0+;
    }

    /// A subtopology whose numbers of partitions are known.
    Subtopology, flexible 0 {
        /// The subtopology's id, which is unique in its topology.
        subtopology_id: String => 0+;
        /// The application's input topics that the subtopology reads.
        source_topics: Vec<String> => 0+;
        /// The internal topics through which the subtopology feeds others.
        repartition_sink_topics: Vec<String> => 0+;
        /// The internal topics that back the subtopology's state stores.
        state_changelog_topics: Vec<TopicInfo> => 0+;
        /// The internal topics through which other subtopologies feed this one.
        repartition_source_topics: Vec<TopicInfo> => 0+;
    }

    /// A member of a streams group.
    Member, flexible 0 {
        /// The member id.
        member_id: String => 0+;
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// The `group.instance.id` of a static member, or null.
        instance_id: Option<String> => 0+, null 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The member's client id.
        client_id: String => 0+;
        /// The address that the member connects from.
        client_host: String => 0+;
        /// The epoch of the member's topology.
        topology_epoch: i32 => 0+;
        /// The id of the member's process. Each thread of a process is a member.
        process_id: String => 0+;
        /// Where the member answers interactive queries.
        user_endpoint: Option<Endpoint> => 0+, null 0+;
        /// The tags that describe where the member runs.
        client_tags: Vec<KeyValue> => 0+;
        /// For each task, the sum of the changelog offsets that the member has restored.
        task_offsets: Vec<TaskOffset> => 0+;
        /// For each task, the sum of the end offsets of its changelogs.
        task_end_offsets: Vec<TaskOffset> => 0+;
        /// What is assigned to the member now.
        assignment: Assignment => 0+;
        /// What the member is to own once the group is stable.
        target_assignment: Assignment => 0+;
        /// Whether the member uses the classic protocol.
        is_classic: bool => 0+;
    }

    /// The tasks of a member.
    Assignment, flexible 0 {
        /// The tasks that process records.
        active_tasks: Vec<TaskIds> => 0+;
        /// The tasks that keep a copy of another member's state.
        standby_tasks: Vec<TaskIds> => 0+;
        /// The tasks that build up state before they become active.
        warmup_tasks: Vec<TaskIds> => 0+;
    }
}

nullable_struct!(Topology);
