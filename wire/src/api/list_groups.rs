//! ListGroups · key 16 · v0–5
//!
//! v1: throttle time.  v2: the broker responds before it throttles.  v3: flexible. v4: states
//! (KIP-518).  v5: types (KIP-848).

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 16, name: "ListGroups", min: 0, max: 5, advertised_min: 0, flexible_from: 3 };

messages! {
    /// Lists the groups that a broker coordinates.
    ListGroupsRequest, flexible 3 {
        /// The states wanted; empty for all.
        states_filter: Vec<String> => 4+;
        /// The types wanted; empty for all.
        types_filter: Vec<String> => 5+;
    }

    /// The response to a ListGroups request.
    ListGroupsResponse, flexible 3 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The groups that this broker coordinates.
        groups: Vec<ListedGroup> => 0+;
    }

    /// A group.
    ListedGroup, flexible 3 {
        /// The group id.
        group_id: CompactString => 0+;
        /// The group's protocol type, such as "consumer", or empty if it has none.
        protocol_type: CompactString => 0+;
        /// The name of the group's state.
        group_state: CompactString => 4+ ignorable;
        /// The name of the group's type.
        group_type: CompactString => 5+ ignorable;
    }
}
