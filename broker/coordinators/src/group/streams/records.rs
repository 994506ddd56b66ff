//! The records that a streams group writes, exactly those of Kafka 4.3. `None` gives a tombstone.

use std::collections::BTreeSet;

use ringlog_wire::records::group::{
    GroupRecord, StreamsGroupCurrentMemberAssignmentKey, StreamsGroupMemberMetadataKey,
    StreamsGroupMemberMetadataValue, StreamsGroupMetadataKey, StreamsGroupMetadataValue,
    StreamsGroupTargetAssignmentMemberKey, StreamsGroupTargetAssignmentMemberValue,
    StreamsGroupTargetAssignmentMetadataKey, StreamsGroupTargetAssignmentMetadataValue,
    StreamsGroupTopologyKey, StreamsGroupTopologyValue,
};

use super::StreamsGroup;
use super::member::CurrentAssignment;
use super::tasks::Target;

pub(super) fn group(group: &str, value: Option<StreamsGroupMetadataValue>) -> GroupRecord {
    let key = StreamsGroupMetadataKey { group_id: group.into() };
    GroupRecord::StreamsGroupMetadata { key, value }
}

pub(super) fn topology(group: &str, value: Option<StreamsGroupTopologyValue>) -> GroupRecord {
    let key = StreamsGroupTopologyKey { group_id: group.into() };
    GroupRecord::StreamsGroupTopology { key, value }
}

pub(super) fn member(
    group: &str,
    member: &str,
    value: Option<StreamsGroupMemberMetadataValue>,
) -> GroupRecord {
    let key = StreamsGroupMemberMetadataKey { group_id: group.into(), member_id: member.into() };
    GroupRecord::StreamsGroupMemberMetadata { key, value }
}

/// The record of the target's epoch and of the time at which it was computed.
pub(super) fn target_epoch(group: &str, value: Option<(i32, i64)>) -> GroupRecord {
    let key = StreamsGroupTargetAssignmentMetadataKey { group_id: group.into() };
    let value = value.map(|(assignment_epoch, assignment_timestamp)| {
        StreamsGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
    });
    GroupRecord::StreamsGroupTargetAssignmentMetadata { key, value }
}

pub(super) fn target(group: &str, member: &str, target: Option<&Target>) -> GroupRecord {
    let group_id = group.into();
    let member_id = member.into();
    let key = StreamsGroupTargetAssignmentMemberKey { group_id, member_id };
    let value = target.map(Target::lists).map(|[active_tasks, standby_tasks, warmup_tasks]| {
        StreamsGroupTargetAssignmentMemberValue { active_tasks, standby_tasks, warmup_tasks }
    });
    GroupRecord::StreamsGroupTargetAssignmentMember { key, value }
}

pub(super) fn current(
    group: &str,
    member: &str,
    current: Option<&CurrentAssignment>,
) -> GroupRecord {
    let group_id = group.into();
    let member_id = member.into();
    let key = StreamsGroupCurrentMemberAssignmentKey { group_id, member_id };
    GroupRecord::StreamsGroupCurrentMemberAssignment {
        key,
        value: current.map(CurrentAssignment::record),
    }
}

/// The tombstones that remove a member. An Apache coordinator loads them only in this order.
pub(super) fn remove_member(group: &str, id: &str) -> [GroupRecord; 3] {
    [current(group, id, None), target(group, id, None), member(group, id, None)]
}

/// The tombstones that delete a group. The group's own comes last, so that a deletion that takes
/// two batches leaves nothing behind.
pub(super) fn remove_group(of: &StreamsGroup) -> Vec<GroupRecord> {
    let ids: BTreeSet<&String> = of.members.keys().chain(of.target.keys()).collect();
    let own = [target_epoch(&of.id, None), topology(&of.id, None), group(&of.id, None)];
    ids.into_iter().flat_map(|id| remove_member(&of.id, id)).chain(own).collect()
}
