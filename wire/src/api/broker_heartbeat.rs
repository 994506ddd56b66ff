//! BrokerHeartbeat · key 63 · v0–1
//!
//! Broker to controller (KIP-631).  v1: failed directories.  Left out: v2, cordoned directories.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// Key and versions.
pub const API: Api =
    Api { key: 63, name: "BrokerHeartbeat", min: 0, max: 1, advertised_min: 0, flexible_from: 0 };

messages! {
    /// Keeps a broker's session alive.
    BrokerHeartbeatRequest, flexible 0 {
        /// The broker that asks.
        broker_id: i32 => 0+;
        /// The epoch of its registration.
        broker_epoch: i64 => 0+, default -1;
        /// The last metadata record that it has applied.
        current_metadata_offset: i64 => 0+;
        /// Whether it wants no leadership.
        want_fence: bool => 0+;
        /// Whether it wants to stop.
        want_shut_down: bool => 0+;
        /// Its failed log directories.
        offline_log_dirs: Vec<Uuid> => 1+, tag 0;
    }

    /// The broker's state at the controller.
    BrokerHeartbeatResponse, flexible 0 {
        /// For how long the sender is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error of the whole request.
        error_code: ErrorCode => 0+;
        /// Whether it has applied its own registration.
        is_caught_up: bool => 0+;
        /// Whether it is fenced.
        is_fenced: bool => 0+, default true;
        /// Whether it may stop now.
        should_shut_down: bool => 0+;
    }
}
