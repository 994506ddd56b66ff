//! ConsumerGroupDescribe · key 69 · v0–1 (KIP-848)
//!
//! v1: which protocol the member speaks.

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;
use crate::uuid::Uuid;

/// The API's key and versions.
pub const API: Api = Api {
    key: 69,
    name: "ConsumerGroupDescribe",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: 0,
};

/// The `member_type` of a member that uses the classic protocol.
pub const MEMBER_CLASSIC: i8 = 0;
/// The `member_type` of a member that uses the consumer protocol.
pub const MEMBER_CONSUMER: i8 = 1;

messages! {
    /// Asks about groups of the new consumer protocol.
    ConsumerGroupDescribeRequest, flexible 0 {
        /// The ids of the groups.
        group_ids: Vec<String> => 0+;
        /// Whether the response must list the client's authorized operations.
        include_authorized_operations: bool => 0+;
    }

    /// The response to a ConsumerGroupDescribe request.
    ConsumerGroupDescribeResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// One entry for each group.
        groups: Vec<DescribedGroup> => 0+;
    }

    /// A group.
    DescribedGroup, flexible 0 {
        /// The group's error.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+;
        /// The group id.
        group_id: String => 0+;
        /// The name of the group's state, or empty.
        group_state: String => 0+;
        /// The group epoch.
        group_epoch: i32 => 0+;
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32 => 0+;
        /// The assignor in force.
        assignor_name: String => 0+;
        /// The group's members.
        members: Vec<Member> => 0+;
        /// The client's authorized operations as a bit set, or `i32::MIN` if not requested.
        authorized_operations: i32 => 0+, default i32::MIN;
    }

    /// A member.
    Member, flexible 0 {
        /// The member id.
        member_id: CompactString => 0+;
        /// The `group.instance.id` of a static member, or null.
        instance_id: Option<String> => 0+, null 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// The member's client id.
        client_id: CompactString => 0+;
        /// The address that the member connects from.
        client_host: CompactString => 0+;
        /// The topics that the member subscribes to by name.
        subscribed_topic_names: Vec<CompactString> => 0+;
        /// The regular expression that the member subscribes to, or null.
        subscribed_topic_regex: Option<String> => 0+, null 0+;
        /// The partitions that the member owns now.
        assignment: Assignment => 0+;
        /// The partitions that the member should own.
        target_assignment: Assignment => 0+;
        /// `MEMBER_CLASSIC`, `MEMBER_CONSUMER`, or -1 for unknown.
        member_type: i8 => 1+ ignorable, default -1;
    }

    /// A set of partitions that is assigned to a member.
    Assignment, flexible 0 {
        /// One entry for each topic.
        topic_partitions: Vec<TopicPartitions> => 0+;
    }

    /// Partitions of a topic.
    TopicPartitions, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's name.
        topic_name: CompactString => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }
}
