//! JoinGroup · key 11 · v0–9
//!
//! v1: rebalance timeout.  v2: throttle time.  v3: the broker responds before it throttles. v4:
//! MEMBER_ID_REQUIRED, a member id before the first join.  v5: static members (KIP-345). v6:
//! flexible.  v7: the response has the protocol type, and a nullable protocol name. v8: a reason
//! for joining.  v9: a leader can skip the assignment (KIP-814).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 11, name: "JoinGroup", min: 0, max: 9, advertised_min: 0, flexible_from: 6 };

messages! {
    /// Joins a classic group, or rejoins it for the next generation.
    JoinGroupRequest, flexible 6 {
        /// The group id.
        group_id: String => 0+;
        /// After how many milliseconds without a heartbeat the member is dead.
        session_timeout_ms: i32 => 0+;
        /// Milliseconds that a rebalance waits for the member to rejoin. -1 means the session
        /// timeout.
        rebalance_timeout_ms: i32 => 1+ ignorable, default -1;
        /// The member id, or empty at the first join.
        member_id: String => 0+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 5+, null 5+;
        /// The group's protocol type, such as "consumer" or "connect".
        protocol_type: String => 0+;
        /// The protocols that the member supports, in order of preference.
        protocols: Vec<JoinGroupRequestProtocol> => 0+;
        /// Why the member joins, in words.
        reason: Option<String> => 8+ ignorable, null 8+;
    }

    /// A protocol that a member supports.
    JoinGroupRequestProtocol, flexible 6 {
        /// The protocol's name.
        name: String => 0+;
        /// The member's metadata for this protocol, which is passed on to the group's leader.
        metadata: Vec<u8> => 0+;
    }

    /// The response to a JoinGroup request.
    JoinGroupResponse, flexible 6 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 2+ ignorable;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The generation that the member has joined.
        generation_id: i32 => 0+, default -1;
        /// The group's protocol type, such as "consumer".
        protocol_type: Option<String> => 7+ ignorable, null 7+;
        /// The protocol that was chosen.
        protocol_name: Option<String> => 0+, null 7+, default Some(String::new());
        /// The member id of the group's leader, which computes the assignment.
        leader: String => 0+;
        /// Whether the leader must keep the existing assignment instead of computing a new one.
        skip_assignment: bool => 9+;
        /// The member id.
        member_id: String => 0+;
        /// All members, for the leader only.
        members: Vec<JoinGroupResponseMember> => 0+;
    }

    /// A member, as the leader sees it.
    JoinGroupResponseMember, flexible 6 {
        /// The member id.
        member_id: String => 0+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 5+ ignorable, null 5+;
        /// The member's metadata for the chosen protocol.
        metadata: Vec<u8> => 0+;
    }
}
