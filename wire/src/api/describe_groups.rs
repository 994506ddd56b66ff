//! DescribeGroups · key 15 · v0–6
//!
//! v1: throttle time.  v2: the broker responds before it throttles.  v3: authorized operations. v4:
//! static members.  v5: flexible.  v6: GROUP_ID_NOT_FOUND, and error messages (KIP-1043).

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 15, name: "DescribeGroups", min: 0, max: 6, advertised_min: 0, flexible_from: 5 };

messages! {
    /// Asks about groups.
    DescribeGroupsRequest, flexible 5 {
        /// The ids of the groups.
        groups: Vec<String> => 0+;
        /// Whether the response must list the client's authorized operations.
        include_authorized_operations: bool => 3+;
    }

    /// The response to a DescribeGroups request.
    DescribeGroupsResponse, flexible 5 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// One entry for each group.
        groups: Vec<DescribedGroup> => 0+;
    }

    /// A group.
    DescribedGroup, flexible 5 {
        /// The group's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 6+, null 6+;
        /// The group id.
        group_id: String => 0+;
        /// The name of the group's state, or empty.
        group_state: CompactString => 0+;
        /// The group's protocol type, such as "consumer", or empty.
        protocol_type: CompactString => 0+;
        /// The chosen protocol's name, or empty.
        protocol_data: CompactString => 0+;
        /// The group's members.
        members: Vec<DescribedGroupMember> => 0+;
        /// The client's authorized operations as a bit set, or `i32::MIN` if not requested.
        authorized_operations: i32 => 3+, default i32::MIN;
    }

    /// A member.
    DescribedGroupMember, flexible 5 {
        /// The member id.
        member_id: String => 0+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 4+ ignorable, null 4+;
        /// The member's client id.
        client_id: CompactString => 0+;
        /// The address that the member connects from.
        client_host: CompactString => 0+;
        /// The member's metadata for the chosen protocol.
        member_metadata: Vec<u8> => 0+;
        /// The member's serialized assignment.
        member_assignment: Vec<u8> => 0+;
    }
}
