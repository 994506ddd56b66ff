//! The keys and values of share groups in `__consumer_offsets` (KIP-932). They are variants of
//! [`super::GroupRecord`].

use crate::message::messages;
use crate::uuid::Uuid;

pub use super::group::TopicPartition;

messages! {
    /// Identifies a member of a share group.
    ShareGroupMemberMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The subscription and client details of a share group's member.
    ShareGroupMemberMetadataValue, flexible 0 {
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The member's client id.
        client_id: String => 0+;
        /// The address that the member connects from.
        client_host: String => 0+;
        /// The topics that the member subscribes to.
        subscribed_topic_names: Vec<String> => 0+;
    }

    /// Identifies a share group.
    ShareGroupMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// A share group's epoch.
    ShareGroupMetadataValue, flexible 0 {
        /// The group epoch.
        epoch: i32 => 0+;
        /// The hash of the metadata of all topics that the group uses.
        metadata_hash: i64 => 0+;
    }

    /// Identifies a share group.
    ShareGroupTargetAssignmentMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// The epoch of a share group's target assignment.
    ShareGroupTargetAssignmentMetadataValue, flexible 0 {
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32 => 0+;
        /// When the assignment was computed, in milliseconds since 1970, or 0 if unknown.
        assignment_timestamp: i64 => 0+, tag 0;
    }

    /// Identifies a member of a share group.
    ShareGroupTargetAssignmentMemberKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The target assignment of a share group's member.
    ShareGroupTargetAssignmentMemberValue, flexible 0 {
        /// The partitions, by topic.
        topic_partitions: Vec<TopicPartition> => 0+;
    }

    /// Identifies a member of a share group.
    ShareGroupCurrentMemberAssignmentKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The current assignment of a share group's member.
    ShareGroupCurrentMemberAssignmentValue, flexible 0 {
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// The previous member epoch. The member may not have received the new epoch yet.
        previous_member_epoch: i32 => 0+;
        /// Always [`super::group::MEMBER_STABLE`], because nothing has to be revoked.
        state: i8 => 0+;
        /// The partitions that are assigned to the member.
        assigned_partitions: Vec<TopicPartition> => 0+;
    }

    /// Identifies a share group.
    ShareGroupStatePartitionMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// The partitions for which a share group has state at the share coordinator.
    ShareGroupStatePartitionMetadataValue, flexible 0 {
        /// The partitions whose state the share coordinator has been asked to create.
        initializing_topics: Vec<TopicPartitionsInfo> => 0+;
        /// The partitions whose state exists.
        initialized_topics: Vec<TopicPartitionsInfo> => 0+;
        /// The topics whose state the share coordinator has been asked to delete.
        deleting_topics: Vec<TopicInfo> => 0+;
    }

    /// Partitions of a topic.
    TopicPartitionsInfo, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's partitions.
        partitions: Vec<i32> => 0+;
    }

    /// A topic.
    TopicInfo, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's name.
        topic_name: String => 0+;
    }
}
