//! The records that a share group writes, exactly those of Kafka 4.3.

use ringlog_wire::records::share_group::{
    ShareGroupCurrentMemberAssignmentKey, ShareGroupCurrentMemberAssignmentValue,
    ShareGroupMemberMetadataKey, ShareGroupMemberMetadataValue, ShareGroupMetadataKey,
    ShareGroupMetadataValue, ShareGroupStatePartitionMetadataKey,
    ShareGroupTargetAssignmentMemberKey, ShareGroupTargetAssignmentMemberValue,
    ShareGroupTargetAssignmentMetadataKey, ShareGroupTargetAssignmentMetadataValue,
};

use super::states::StatePartitionMetadata;
use super::{CurrentAssignment, MemberMetadata, ShareGroup};
use crate::group::assignor::Partitions;
use crate::group::consumer::MemberState;
use crate::group::records::{GroupRecord, stored_partitions};

// In each of these functions, `None` makes a tombstone.

/// The group epoch and the metadata hash.
pub(super) fn epoch(group: &str, value: Option<(i32, i64)>) -> GroupRecord {
    let key = ShareGroupMetadataKey { group_id: group.to_owned() };
    let value =
        value.map(|(epoch, metadata_hash)| ShareGroupMetadataValue { epoch, metadata_hash });
    GroupRecord::ShareGroupMetadata { key, value }
}

pub(super) fn metadata(group: &str, member: &str, value: Option<&MemberMetadata>) -> GroupRecord {
    let key = ShareGroupMemberMetadataKey { group_id: group.into(), member_id: member.into() };
    let value = value.map(|it| ShareGroupMemberMetadataValue {
        rack_id: it.rack_id.clone(),
        client_id: it.client_id.clone(),
        client_host: it.client_host.clone(),
        subscribed_topic_names: it.topics.iter().cloned().collect(),
    });
    GroupRecord::ShareGroupMemberMetadata { key, value }
}

/// The epoch of the target assignment, and the time at which it was computed.
pub(super) fn target_epoch(group: &str, value: Option<(i32, i64)>) -> GroupRecord {
    let key = ShareGroupTargetAssignmentMetadataKey { group_id: group.to_owned() };
    let value = value.map(|(assignment_epoch, assignment_timestamp)| {
        ShareGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
    });
    GroupRecord::ShareGroupTargetAssignmentMetadata { key, value }
}

pub(super) fn target(group: &str, member: &str, value: Option<&Partitions>) -> GroupRecord {
    let group_id = group.to_owned();
    let member_id = member.to_owned();
    let key = ShareGroupTargetAssignmentMemberKey { group_id, member_id };
    let value = value.map(|it| ShareGroupTargetAssignmentMemberValue {
        topic_partitions: stored_partitions(it),
    });
    GroupRecord::ShareGroupTargetAssignmentMember { key, value }
}

pub(super) fn current(group: &str, member: &str, value: Option<&CurrentAssignment>) -> GroupRecord {
    let group_id = group.to_owned();
    let member_id = member.to_owned();
    let key = ShareGroupCurrentMemberAssignmentKey { group_id, member_id };
    let value = value.map(|it| ShareGroupCurrentMemberAssignmentValue {
        member_epoch: it.epoch,
        previous_member_epoch: it.previous_epoch,
        state: MemberState::Stable.number(),
        assigned_partitions: stored_partitions(&it.assigned),
    });
    GroupRecord::ShareGroupCurrentMemberAssignment { key, value }
}

pub(super) fn states(group: &str, value: Option<&StatePartitionMetadata>) -> GroupRecord {
    let key = ShareGroupStatePartitionMetadataKey { group_id: group.to_owned() };
    GroupRecord::ShareGroupStatePartitionMetadata {
        key,
        value: value.map(StatePartitionMetadata::stored),
    }
}

/// The tombstones that remove a member. Apache Kafka cannot load them in another order.
pub(super) fn remove_member(group: &str, member: &str) -> [GroupRecord; 3] {
    [current(group, member, None), target(group, member, None), metadata(group, member, None)]
}

/// The tombstones that remove an empty group. Apache Kafka cannot load them in another order.
pub(super) fn remove_group(group: &ShareGroup) -> Vec<GroupRecord> {
    let id = &*group.id;
    let targets = group.target.keys().map(|member| target(id, member, None));
    targets.chain([target_epoch(id, None), states(id, None), epoch(id, None)]).collect()
}
