//! The keys and values of streams groups in `__consumer_offsets` (KIP-1071). They are variants of
//! [`super::GroupRecord`]. Structs that are laid out as in StreamsGroupHeartbeat are shared with
//! it.

use crate::message::messages;

pub use crate::api::streams_group_heartbeat::{
    CopartitionGroup, Endpoint, KeyValue, Subtopology, TaskIds, TopicInfo,
};

/// The `state` of a member that owns its whole target assignment. The numbers of the states differ
/// from those of consumer groups.
pub const MEMBER_STABLE: i8 = 1;
/// The `state` of a member that must still revoke tasks.
pub const MEMBER_UNREVOKED_TASKS: i8 = 2;
/// The `state` of a member that waits for tasks that other members still own.
pub const MEMBER_UNRELEASED_TASKS: i8 = 3;

messages! {
    /// Identifies a streams group.
    StreamsGroupMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// A streams group's epoch.
    StreamsGroupMetadataValue, flexible 0 {
        /// The group epoch.
        epoch: i32 => 0+;
        /// The hash of the metadata of all topics that the group uses.
        metadata_hash: i64 => 0+;
        /// The last topology epoch for which all topics were found in order, or -1.
        validated_topology_epoch: i32 => 0+, tag 0, default -1;
        /// The settings with which the last assignment was computed. May be null or empty.
        last_assignment_configs: Option<Vec<KeyValue>> => 0+, null 0+, tag 1;
    }

    /// Identifies a member of a streams group.
    StreamsGroupMemberMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The client details of a streams group's member.
    StreamsGroupMemberMetadataValue, flexible 0 {
        /// The `group.instance.id` of a static member, or null.
        instance_id: Option<String> => 0+, null 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The member's client id.
        client_id: String => 0+;
        /// The address that the member connects from.
        client_host: String => 0+;
        /// Milliseconds that the member may take to revoke tasks, or -1.
        rebalance_timeout_ms: i32 => 0+, default -1;
        /// The epoch of the member's topology.
        topology_epoch: i32 => 0+;
        /// The id of the member's process. Each thread of a process is a member.
        process_id: String => 0+;
        /// Where the member answers interactive queries.
        user_endpoint: Option<Endpoint> => 0+, null 0+;
        /// The tags that describe where the member runs.
        client_tags: Vec<KeyValue> => 0+;
    }

    /// Identifies a streams group.
    StreamsGroupTargetAssignmentMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// The epoch of a streams group's target assignment.
    StreamsGroupTargetAssignmentMetadataValue, flexible 0 {
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32 => 0+;
        /// When the assignment was computed, in milliseconds since 1970, or 0 if unknown.
        assignment_timestamp: i64 => 0+, tag 0;
    }

    /// Identifies a member of a streams group.
    StreamsGroupTargetAssignmentMemberKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The target assignment of a streams group's member.
    StreamsGroupTargetAssignmentMemberValue, flexible 0 {
        /// The tasks that process records.
        active_tasks: Vec<TaskIds> => 0+;
        /// The tasks that keep a copy of another member's state.
        standby_tasks: Vec<TaskIds> => 0+;
        /// The tasks that build up state before they become active.
        warmup_tasks: Vec<TaskIds> => 0+;
    }

    /// Identifies a member of a streams group.
    StreamsGroupCurrentMemberAssignmentKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The current assignment of a streams group's member.
    StreamsGroupCurrentMemberAssignmentValue, flexible 0 {
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// The previous member epoch. The member may not have received the new epoch yet.
        previous_member_epoch: i32 => 0+;
        /// One of this module's `MEMBER_*` states.
        state: i8 => 0+;
        /// The tasks that process records.
        active_tasks: Vec<OwnedTaskIds> => 0+;
        /// The tasks that keep a copy of another member's state.
        standby_tasks: Vec<OwnedTaskIds> => 0+;
        /// The tasks that build up state before they become active.
        warmup_tasks: Vec<OwnedTaskIds> => 0+;
        /// The active tasks that the member must still revoke.
        active_tasks_pending_revocation: Vec<OwnedTaskIds> => 0+;
        /// The standby tasks that the member must still revoke.
        standby_tasks_pending_revocation: Vec<OwnedTaskIds> => 0+;
        /// The warm-up tasks that the member must still revoke.
        warmup_tasks_pending_revocation: Vec<OwnedTaskIds> => 0+;
    }

    /// Tasks of one subtopology that a member owns.
    OwnedTaskIds, flexible 0 {
        /// The subtopology's id, which is unique in its topology.
        subtopology_id: String => 0+;
        /// The partition index of each task.
        partitions: Vec<i32> => 0+;
        /// For each active task, the member epoch at which it was assigned. May be null or empty.
        assignment_epochs: Option<Vec<i32>> => 0+, null 0+, tag 0;
    }

    /// Identifies a streams group.
    StreamsGroupTopologyKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// A streams group's topology.
    StreamsGroupTopologyValue, flexible 0 {
        /// The topology epoch.
        epoch: i32 => 0+;
        /// The subtopologies.
        subtopologies: Vec<Subtopology> => 0+;
    }
}
