//! SyncGroup · key 14 · v0–5
//!
//! v1: throttle time.  v2: the broker responds before it throttles.  v3: static members. v4:
//! flexible.  v5: protocol type and name, checked against the group's.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 14, name: "SyncGroup", min: 0, max: 5, advertised_min: 0, flexible_from: 4 };

messages! {
    /// Asks for the member's assignment. The leader's request carries the assignments of all
    /// members.
    SyncGroupRequest, flexible 4 {
        /// The group id.
        group_id: String => 0+;
        /// The group's generation that the member is in.
        generation_id: i32 => 0+;
        /// The member id.
        member_id: String => 0+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 3+, null 3+;
        /// The group's protocol type, such as "consumer", or null.
        protocol_type: Option<String> => 5+ ignorable, null 5+;
        /// The protocol that was chosen, or null.
        protocol_name: Option<String> => 5+ ignorable, null 5+;
        /// The assignments of all members. Only the leader sends them.
        assignments: Vec<SyncGroupRequestAssignment> => 0+;
    }

    /// One member's assignment, as the leader computed it.
    SyncGroupRequestAssignment, flexible 4 {
        /// The member id.
        member_id: String => 0+;
        /// The member's serialized assignment.
        assignment: Vec<u8> => 0+;
    }

    /// The member's assignment.
    SyncGroupResponse, flexible 4 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The group's protocol type, such as "consumer".
        protocol_type: Option<String> => 5+ ignorable, null 5+;
        /// The protocol that was chosen.
        protocol_name: Option<String> => 5+ ignorable, null 5+;
        /// The member's serialized assignment.
        assignment: Vec<u8> => 0+;
    }
}
