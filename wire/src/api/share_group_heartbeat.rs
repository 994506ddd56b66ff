//! ShareGroupHeartbeat · key 76 · v1 (KIP-932)

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

pub use super::consumer_group_heartbeat::{Assignment, EPOCH_JOIN, EPOCH_LEAVE, TopicPartitions};

/// The API's key and versions.
pub const API: Api = Api {
    key: 76,
    name: "ShareGroupHeartbeat",
    min: 1,
    max: 1,
    advertised_min: 1,
    flexible_from: 0,
};

messages! {
    /// Joins a share group, keeps a member alive, reports changes, or leaves the group. A null
    /// field means that the value is unchanged.
    ShareGroupHeartbeatRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
        /// The member epoch, or [`EPOCH_JOIN`] or [`EPOCH_LEAVE`].
        member_epoch: i32 => 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The topics that the member subscribes to.
        subscribed_topic_names: Option<Vec<String>> => 0+, null 0+;
    }

    /// The member's epoch and assignment.
    ShareGroupHeartbeatResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The member id.
        member_id: Option<String> => 0+, null 0+;
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// After how many milliseconds the next heartbeat is due.
        heartbeat_interval_ms: i32 => 0+;
        /// The partitions that the member should fetch from, or null if unchanged.
        assignment: Option<Assignment> => 0+, null 0+;
    }
}
