//! FindCoordinator · key 10 · v0–6
//!
//! v1: transactions; throttle time; error messages.  v3: flexible.  v4: many keys at once
//! (KIP-699).  v5: TRANSACTION_ABORTABLE.  v6: share groups (KIP-932).

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 10, name: "FindCoordinator", min: 0, max: 6, advertised_min: 0, flexible_from: 3 };

/// The `key_type` of a group id.
pub const KEY_GROUP: i8 = 0;
/// The `key_type` of a transactional id.
pub const KEY_TRANSACTION: i8 = 1;
/// The `key_type` of a share group's partition.
pub const KEY_SHARE: i8 = 2;

messages! {
    /// Asks which brokers coordinate groups or transactional ids.
    FindCoordinatorRequest, flexible 3 {
        /// The group or transactional id.
        key: String => 0-3;
        /// The type of the keys: 0 groups, 1 transactional ids, 2 share partitions.
        key_type: i8 => 1+;
        /// The group ids or transactional ids to look up.
        coordinator_keys: Vec<String> => 4+;
    }

    /// The coordinators of the requested keys.
    FindCoordinatorResponse, flexible 3 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// Why no coordinator was found, if none was.
        error_code: ErrorCode => 0-3;
        /// The error message, if any.
        error_message: Option<String> => 1-3 ignorable, null 1+, default Some(String::new());
        /// The coordinator's node id.
        node_id: i32 => 0-3;
        /// The node's host name or address.
        host: String => 0-3;
        /// The node's port.
        port: i32 => 0-3;
        /// One entry for each key.
        coordinators: Vec<Coordinator> => 4+;
    }

    /// The coordinator of one key.
    Coordinator, flexible 3 {
        /// The key from the request.
        key: String => 4+;
        /// The coordinator's node id, or -1.
        node_id: i32 => 4+;
        /// The node's host name or address.
        host: String => 4+;
        /// The coordinator's port, or -1.
        port: i32 => 4+;
        /// Why no coordinator was found, if none was.
        error_code: ErrorCode => 4+;
        /// The error message, if any.
        error_message: Option<String> => 4+ ignorable, null 4+, default Some(String::new());
    }
}
