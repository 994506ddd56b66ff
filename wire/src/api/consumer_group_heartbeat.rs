//! ConsumerGroupHeartbeat · key 68 · v0–1 (KIP-848)
//!
//! v1: subscription by regular expression; the client makes its own member id (KIP-1082).

use super::Api;
use crate::error::ErrorCode;
use crate::message::{messages, nullable_struct};
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 68,
    name: "ConsumerGroupHeartbeat",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

/// The member epoch with which a member joins the group.
pub const EPOCH_JOIN: i32 = 0;
/// The member epoch with which a member leaves the group permanently.
pub const EPOCH_LEAVE: i32 = -1;
/// The member epoch with which a static member leaves the group temporarily.
pub const EPOCH_LEAVE_STATIC: i32 = -2;

messages! {
    /// Joins a group, keeps a member alive, reports changes, or leaves the group. A null field
    /// means that the value is unchanged.
    ConsumerGroupHeartbeatRequest, flexible 0 {
        /// The group id.
        group_id: String => 0+;
        /// The member id. From v1 on, the client generates it.
        member_id: String => 0+;
        /// The member epoch, or `EPOCH_JOIN`, `EPOCH_LEAVE` or `EPOCH_LEAVE_STATIC`.
        member_epoch: i32 => 0+;
        /// The `group.instance.id` of a static member, or null.
        instance_id: Option<String> => 0+, null 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// Milliseconds that the member may take to revoke partitions, or -1 if unchanged.
        rebalance_timeout_ms: i32 => 0+, default -1;
        /// The topics that the member subscribes to by name, or null.
        subscribed_topic_names: Option<Vec<String>> => 0+, null 0+;
        /// The regular expression that the member subscribes to, or null. "" unsubscribes.
        subscribed_topic_regex: Option<String> => 1+, null 1+;
        /// The server-side assignor that the member prefers, or null.
        server_assignor: Option<String> => 0+, null 0+;
        /// The partitions that the member owns, or null.
        topic_partitions: Option<Vec<TopicPartitions>> => 0+, null 0+;
    }

    /// Partitions of a topic.
    TopicPartitions, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }

    /// The member's epoch and assignment.
    ConsumerGroupHeartbeatResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error code of the whole request.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The member id, or null.
        member_id: Option<String> => 0+, null 0+;
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// After how many milliseconds the next heartbeat is due.
        heartbeat_interval_ms: i32 => 0+;
        /// The partitions that the member should own, or null if unchanged.
        assignment: Option<Assignment> => 0+, null 0+;
    }

    /// The partitions that a member should own.
    Assignment, flexible 0 {
        /// One entry for each topic.
        topic_partitions: Vec<TopicPartitions> => 0+;
    }
}

nullable_struct!(Assignment);
