//! Heartbeat · key 12 · v0–4
//!
//! v1: throttle time.  v2: the broker responds before it throttles.  v3: static members. v4:
//! flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 12, name: "Heartbeat", min: 0, max: 4, advertised_min: 0, flexible_from: 4 };

messages! {
    /// Keeps a classic group's member alive.
    HeartbeatRequest, flexible 4 {
        /// The group id.
        group_id: String => 0+;
        /// The group's generation that the member is in.
        generation_id: i32 => 0+;
        /// The member id.
        member_id: String => 0+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 3+, null 3+;
    }

    /// Tells the member whether its generation is still current.
    HeartbeatResponse, flexible 4 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 1+ ignorable;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
    }
}
