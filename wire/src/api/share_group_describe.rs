//! ShareGroupDescribe · key 77 · v1 (KIP-932)

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

pub use super::consumer_group_describe::{Assignment, TopicPartitions};

/// The API's key and versions.
pub const API: Api = Api {
    key: 77,
    name: "ShareGroupDescribe",
    min: 1,
    max: 1,
    advertised_min: 1,
    flexible_from: 0,
};

messages! {
    /// Asks for the state and the members of share groups.
    ShareGroupDescribeRequest, flexible 0 {
        /// The ids of the groups.
        group_ids: Vec<String> => 0+;
        /// Whether the response should say what the client may do with each group.
        include_authorized_operations: bool => 0+;
    }

    /// The descriptions, in the order of the request.
    ShareGroupDescribeResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each group.
        groups: Vec<DescribedGroup> => 0+;
    }

    /// A share group.
    DescribedGroup, flexible 0 {
        /// The error code.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The group id.
        group_id: String => 0+;
        /// The name of the group's state, such as "Stable".
        group_state: String => 0+;
        /// The group epoch.
        group_epoch: i32 => 0+;
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32 => 0+;
        /// The name of the assignor.
        assignor_name: String => 0+;
        /// The members.
        members: Vec<Member> => 0+;
        /// One bit for each operation that the client may perform, or `i32::MIN` if it did not ask.
        authorized_operations: i32 => 0+, default i32::MIN;
    }

    /// A member of a share group.
    Member, flexible 0 {
        /// The member id.
        member_id: String => 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// The member's client id.
        client_id: String => 0+;
        /// The address that the member connects from.
        client_host: String => 0+;
        /// The topics that the member subscribes to.
        subscribed_topic_names: Vec<String> => 0+;
        /// What is assigned to the member now.
        assignment: Assignment => 0+;
    }
}
