//! What the group coordinators write to `__consumer_offsets`; see [`super::coordinator`] for the
//! framing.
//!
//! The keys and values of share groups are in [`super::share_group`], and those of streams groups
//! in [`super::streams_group`].

use super::coordinator::coordinator_records;
pub use super::share_group::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupStatePartitionMetadataValue, ShareGroupTargetAssignmentMemberKey,
    ShareGroupTargetAssignmentMemberValue, ShareGroupTargetAssignmentMetadataKey,
    ShareGroupTargetAssignmentMetadataValue,
};
pub use super::streams_group::{
    StreamsGroupCurrentMemberAssignmentKey, StreamsGroupCurrentMemberAssignmentValue,
    StreamsGroupMemberMetadataKey, StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey,
    StreamsGroupMetadataValue, StreamsGroupTargetAssignmentMemberKey,
    StreamsGroupTargetAssignmentMemberValue, StreamsGroupTargetAssignmentMetadataKey,
    StreamsGroupTargetAssignmentMetadataValue, StreamsGroupTopologyKey, StreamsGroupTopologyValue,
};
use crate::message::{messages, nullable_struct};
use crate::uuid::Uuid;

/// The `expire_timestamp` of an offset to which the broker's retention applies.
pub const NO_EXPIRE_TIMESTAMP: i64 = -1;

/// The `state` of a member that owns its whole target assignment.
pub const MEMBER_STABLE: i8 = 0;
/// The `state` of a member that must still revoke partitions.
pub const MEMBER_UNREVOKED_PARTITIONS: i8 = 1;
/// The `state` of a member that waits for partitions that other members still own.
pub const MEMBER_UNRELEASED_PARTITIONS: i8 = 2;

coordinator_records! {
    /// One record of `__consumer_offsets`.
    GroupRecord {
        /// A committed offset (old form; read only).
        0 LegacyOffsetCommit(OffsetCommitKey, OffsetCommitValue) 0-0, written |_| 0;
        /// A committed offset.
        1 OffsetCommit(OffsetCommitKey, OffsetCommitValue) 0-4, written |value| {
            if value.expire_timestamp == NO_EXPIRE_TIMESTAMP { 4 } else { 1 }
        };
        /// A classic group's generation.
        2 GroupMetadata(GroupMetadataKey, GroupMetadataValue) 0-4, written |_| 3;
        /// A consumer group's epoch.
        3 ConsumerGroupMetadata(ConsumerGroupMetadataKey, ConsumerGroupMetadataValue) 0-0,
            written |_| 0;
        /// The topic metadata of a consumer group (old form; Kafka 4.3 writes only its tombstone).
        4 ConsumerGroupPartitionMetadata(
            ConsumerGroupPartitionMetadataKey,
            ConsumerGroupPartitionMetadataValue
        ) 0-0, written |_| 0;
        /// The subscription and client details of a consumer group's member.
        5 ConsumerGroupMemberMetadata(
            ConsumerGroupMemberMetadataKey,
            ConsumerGroupMemberMetadataValue
        ) 0-0, written |_| 0;
        /// The epoch of a consumer group's target assignment.
        6 ConsumerGroupTargetAssignmentMetadata(
            ConsumerGroupTargetAssignmentMetadataKey,
            ConsumerGroupTargetAssignmentMetadataValue
        ) 0-0, written |_| 0;
        /// The target assignment of a consumer group's member.
        7 ConsumerGroupTargetAssignmentMember(
            ConsumerGroupTargetAssignmentMemberKey,
            ConsumerGroupTargetAssignmentMemberValue
        ) 0-0, written |_| 0;
        /// The current assignment of a consumer group's member.
        8 ConsumerGroupCurrentMemberAssignment(
            ConsumerGroupCurrentMemberAssignmentKey,
            ConsumerGroupCurrentMemberAssignmentValue
        ) 0-0, written |_| 0;
        /// The subscription and client details of a share group's member.
        10 ShareGroupMemberMetadata(ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue) 0-0,
            written |_| 0;
        /// A share group's epoch.
        11 ShareGroupMetadata(ShareGroupMetadataKey, ShareGroupMetadataValue) 0-0, written |_| 0;
        /// The epoch of a share group's target assignment.
        12 ShareGroupTargetAssignmentMetadata(
            ShareGroupTargetAssignmentMetadataKey,
            ShareGroupTargetAssignmentMetadataValue
        ) 0-0, written |_| 0;
        /// The target assignment of a share group's member.
        13 ShareGroupTargetAssignmentMember(
            ShareGroupTargetAssignmentMemberKey,
            ShareGroupTargetAssignmentMemberValue
        ) 0-0, written |_| 0;
        /// The current assignment of a share group's member.
        14 ShareGroupCurrentMemberAssignment(
            ShareGroupCurrentMemberAssignmentKey,
            ShareGroupCurrentMemberAssignmentValue
        ) 0-0, written |_| 0;
        /// The partitions for which a share group has state at the share coordinator.
        15 ShareGroupStatePartitionMetadata(
            ShareGroupStatePartitionMetadataKey,
            ShareGroupStatePartitionMetadataValue
        ) 0-0, written |_| 0;
        /// The topics that a consumer group's regular expression matches.
        16 ConsumerGroupRegularExpression(
            ConsumerGroupRegularExpressionKey,
            ConsumerGroupRegularExpressionValue
        ) 0-0, written |_| 0;
        /// A streams group's epoch.
        17 StreamsGroupMetadata(StreamsGroupMetadataKey, StreamsGroupMetadataValue) 0-0,
            written |_| 0;
        /// The client details of a streams group's member.
        19 StreamsGroupMemberMetadata(
            StreamsGroupMemberMetadataKey,
            StreamsGroupMemberMetadataValue
        ) 0-0, written |_| 0;
        /// The epoch of a streams group's target assignment.
        20 StreamsGroupTargetAssignmentMetadata(
            StreamsGroupTargetAssignmentMetadataKey,
            StreamsGroupTargetAssignmentMetadataValue
        ) 0-0, written |_| 0;
        /// The target assignment of a streams group's member.
        21 StreamsGroupTargetAssignmentMember(
            StreamsGroupTargetAssignmentMemberKey,
            StreamsGroupTargetAssignmentMemberValue
        ) 0-0, written |_| 0;
        /// The current assignment of a streams group's member.
        22 StreamsGroupCurrentMemberAssignment(
            StreamsGroupCurrentMemberAssignmentKey,
            StreamsGroupCurrentMemberAssignmentValue
        ) 0-0, written |_| 0;
        /// A streams group's topology.
        23 StreamsGroupTopology(StreamsGroupTopologyKey, StreamsGroupTopologyValue) 0-0,
            written |_| 0;
    }
}

messages! {
    /// Identifies a committed offset by group, topic and partition.
    OffsetCommitKey, flexible 32767 {
        /// The group id.
        group: String => 0+;
        /// The topic's name.
        topic: String => 0+;
        /// The partition index.
        partition: i32 => 0+;
    }

    /// A committed offset. v1: expiry time.  v2: no expiry time.  v3: leader epoch. v4: flexible,
    /// topic id.
    OffsetCommitValue, flexible 4 {
        /// The offset of the next record to read.
        offset: i64 => 0+;
        /// The leader epoch of the last record read, or -1.
        leader_epoch: i32 => 3+ ignorable, default -1;
        /// The string that the client stored with the offset.
        metadata: String => 0+;
        /// When the offset was committed, in milliseconds since 1970.
        commit_timestamp: i64 => 0+;
        /// When the offset expires, in milliseconds since 1970, or [`NO_EXPIRE_TIMESTAMP`]. A
        /// record with an expiry time is written in version 1, which has neither leader epoch nor
        /// topic id.
        expire_timestamp: i64 => 1-1 ignorable, default -1;
        /// The topic's id, or zero if it was not recorded.
        topic_id: Uuid => 4+ ignorable, tag 0;
    }

    /// Identifies a classic group.
    GroupMetadataKey, flexible 32767 {
        /// The group id.
        group: String => 0+;
    }

    /// A classic group's generation. Version 1 adds the rebalance timeout, 2 the timestamp, and 3
    /// static members. Version 4 uses the flexible encoding, but Kafka 4.3 still writes version 3.
    GroupMetadataValue, flexible 4 {
        /// The group's protocol type, such as "consumer", or empty if it has none.
        protocol_type: String => 0+;
        /// The generation's number.
        generation: i32 => 0+;
        /// The chosen protocol, or null.
        protocol: Option<String> => 0+, null 0+;
        /// The member id of the group's leader, or null.
        leader: Option<String> => 0+, null 0+;
        /// When the group's state last changed, in milliseconds since 1970, or -1.
        current_state_timestamp: i64 => 2+ ignorable, default -1;
        /// The members.
        members: Vec<MemberMetadata> => 0+;
    }

    /// A classic group's member.
    MemberMetadata, flexible 4 {
        /// The member id.
        member_id: String => 0+;
        /// The `group.instance.id` of a static member, or null.
        group_instance_id: Option<String> => 3+ ignorable, null 3+;
        /// The member's client id.
        client_id: String => 0+;
        /// The address that the member connects from.
        client_host: String => 0+;
        /// Milliseconds that a rebalance waits for the member to rejoin, or -1.
        rebalance_timeout: i32 => 1+ ignorable, default -1;
        /// Milliseconds without a heartbeat after which the member is removed.
        session_timeout: i32 => 0+;
        /// The member's metadata for the chosen protocol.
        subscription: Vec<u8> => 0+;
        /// The member's serialized assignment.
        assignment: Vec<u8> => 0+;
    }

    /// Identifies a consumer group.
    ConsumerGroupMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// A consumer group's epoch.
    ConsumerGroupMetadataValue, flexible 0 {
        /// The group epoch.
        epoch: i32 => 0+;
        /// The hash of the metadata of all subscribed topics, or 0 if there are none.
        metadata_hash: i64 => 0+, tag 0;
    }

    /// Identifies a consumer group.
    ConsumerGroupPartitionMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// The topics that a consumer group knows.
    ConsumerGroupPartitionMetadataValue, flexible 0 {
        /// The topics.
        topics: Vec<TopicMetadata> => 0+;
    }

    /// A topic that a consumer group knows.
    TopicMetadata, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The topic's name.
        topic_name: String => 0+;
        /// The topic's number of partitions.
        num_partitions: i32 => 0+;
        /// The racks of each of the topic's partitions.
        partition_metadata: Vec<PartitionMetadata> => 0+;
    }

    /// The racks of one partition.
    PartitionMetadata, flexible 0 {
        /// The partition index.
        partition: i32 => 0+;
        /// The racks of the partition's replicas.
        racks: Vec<String> => 0+;
    }

    /// Identifies a member of a consumer group.
    ConsumerGroupMemberMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The subscription and client details of a consumer group's member.
    ConsumerGroupMemberMetadataValue, flexible 0 {
        /// The `group.instance.id` of a static member, or null.
        instance_id: Option<String> => 0+, null 0+;
        /// The member's rack, or null.
        rack_id: Option<String> => 0+, null 0+;
        /// The member's client id.
        client_id: String => 0+;
        /// The address that the member connects from.
        client_host: String => 0+;
        /// The topics that the member subscribes to by name.
        subscribed_topic_names: Vec<String> => 0+;
        /// The regular expression that the member subscribes to, or null.
        subscribed_topic_regex: Option<String> => 0+, null 0+;
        /// Milliseconds that the member may take to revoke partitions, or -1.
        rebalance_timeout_ms: i32 => 0+, default -1;
        /// The server-side assignor that the member prefers, or null.
        server_assignor: Option<String> => 0+, null 0+;
        /// The member's classic-protocol metadata, or null if it uses the consumer protocol.
        classic_member_metadata: Option<ClassicMemberMetadata> => 0+, null 0+, tag 0;
    }

    /// The JoinGroup metadata of a consumer group's member that uses the classic protocol.
    ClassicMemberMetadata, flexible 0 {
        /// Milliseconds without a heartbeat after which the member is removed.
        session_timeout_ms: i32 => 0+;
        /// The protocols that the member supports, in order of preference.
        supported_protocols: Vec<ClassicProtocol> => 0+;
    }

    /// A protocol that a classic member supports.
    ClassicProtocol, flexible 0 {
        /// The protocol's name.
        name: String => 0+;
        /// The member's metadata for this protocol.
        metadata: Vec<u8> => 0+;
    }

    /// Identifies a consumer group.
    ConsumerGroupTargetAssignmentMetadataKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
    }

    /// The epoch of a consumer group's target assignment.
    ConsumerGroupTargetAssignmentMetadataValue, flexible 0 {
        /// The group epoch for which the target assignment was computed.
        assignment_epoch: i32 => 0+;
        /// When the assignment was computed, in milliseconds since 1970, or 0 if unknown.
        assignment_timestamp: i64 => 0+ ignorable, tag 0;
    }

    /// Identifies a member of a consumer group.
    ConsumerGroupTargetAssignmentMemberKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The target assignment of a consumer group's member.
    ConsumerGroupTargetAssignmentMemberValue, flexible 0 {
        /// The partitions that the member should own, by topic.
        topic_partitions: Vec<TopicPartition> => 0+;
    }

    /// Partitions of a topic that a member is to own.
    TopicPartition, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The partition indexes.
        partitions: Vec<i32> => 0+;
    }

    /// Identifies a member of a consumer group.
    ConsumerGroupCurrentMemberAssignmentKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The member id.
        member_id: String => 0+;
    }

    /// The current assignment of a consumer group's member.
    ConsumerGroupCurrentMemberAssignmentValue, flexible 0 {
        /// The member epoch.
        member_epoch: i32 => 0+;
        /// The previous member epoch. The member may not have received the new epoch yet.
        previous_member_epoch: i32 => 0+;
        /// `MEMBER_STABLE`, `MEMBER_UNREVOKED_PARTITIONS` or `MEMBER_UNRELEASED_PARTITIONS`.
        state: i8 => 0+;
        /// The partitions that are assigned to the member.
        assigned_partitions: Vec<TopicPartitions> => 0+;
        /// The partitions that the member must still revoke.
        partitions_pending_revocation: Vec<TopicPartitions> => 0+;
    }

    /// Partitions of a topic that a member owns.
    TopicPartitions, flexible 0 {
        /// The topic's id.
        topic_id: Uuid => 0+;
        /// The partition indexes.
        partitions: Vec<i32> => 0+;
        /// For each partition, the member epoch at which it was assigned. May be null.
        assignment_epochs: Option<Vec<i32>> => 0+, null 0+, tag 0;
    }

    /// Identifies a regular expression of a consumer group.
    ConsumerGroupRegularExpressionKey, flexible 32767 {
        /// The group id.
        group_id: String => 0+;
        /// The expression.
        regular_expression: String => 0+;
    }

    /// The topics that a regular expression matches.
    ConsumerGroupRegularExpressionValue, flexible 0 {
        /// The names of the matching topics.
        topics: Vec<String> => 0+;
        /// The version of the topic metadata against which the expression was matched.
        version: i64 => 0+;
        /// When the expression was matched, in milliseconds since 1970.
        timestamp: i64 => 0+;
    }
}

nullable_struct!(ClassicMemberMetadata, tagged: true);
