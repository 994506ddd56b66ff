//! LeaveGroup · key 13 · v0–5
//!
//! v1: throttle time.  v2: the broker responds before it throttles. v3: several members at once, by
//! member id or instance id (KIP-345).  v4: flexible. v5: a reason for leaving.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 13, name: "LeaveGroup", min: 0, max: 5, advertised_min: 0, flexible_from: 4 };

messages! {
    /// Removes members from a group.
    LeaveGroupRequest, flexible 4 {
        /// The group id.
        group_id: String => 0+;
        /// The id of the member that leaves, up to v2.
        member_id: String => 0-2;
        /// The members that leave, from v3 on.
        members: Vec<MemberIdentity> => 3+;
    }

    /// A member that leaves.
    MemberIdentity, flexible 4 {
        /// The member id, or empty if only the instance id is known.
        member_id: String => 3+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 3+, null 3+;
        /// A description of why the member leaves.
        reason: Option<String> => 5+ ignorable, null 5+;
    }

    /// The response to a LeaveGroup request.
    LeaveGroupResponse, flexible 4 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The error code of the whole request. Before v3 it also carries the member's error.
        error_code: ErrorCode => 0+;
        /// One result for each member.
        members: Vec<MemberResponse> => 3+;
    }

    /// The result for one member.
    MemberResponse, flexible 4 {
        /// The member id.
        member_id: String => 3+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 3+, null 3+, default Some(String::new());
        /// The member's error.
        error_code: ErrorCode => 3+;
    }
}
