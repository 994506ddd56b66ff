//! DeleteGroups · key 42 · v0–3
//!
//! v1: the broker responds before it throttles.  v2: flexible.  v3: error messages.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 42, name: "DeleteGroups", min: 0, max: 3, advertised_min: 0, flexible_from: 2 };

messages! {
    /// Deletes groups.
    DeleteGroupsRequest, flexible 2 {
        /// The ids of the groups.
        groups_names: Vec<String> => 0+;
    }

    /// The response to a DeleteGroups request.
    DeleteGroupsResponse, flexible 2 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each group.
        results: Vec<DeletableGroupResult> => 0+;
    }

    /// The result for one group.
    DeletableGroupResult, flexible 2 {
        /// The group id.
        group_id: String => 0+;
        /// The group's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 3+ ignorable, null 3+;
    }
}
