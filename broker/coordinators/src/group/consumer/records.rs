//! The records that a consumer group writes, exactly those of Kafka 4.3. `None` gives a tombstone.

use ringlog_wire::records::group::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupMemberMetadataKey,
    ConsumerGroupMetadataKey, ConsumerGroupMetadataValue, ConsumerGroupPartitionMetadataKey,
    ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue,
    GroupRecord,
};

use super::member::ConsumerGroupMember;
use super::{ConsumerGroup, ResolvedRegex};
use crate::group::assignor::Partitions;
use crate::group::records::stored_partitions;

pub(super) fn group_epoch(group: &str, value: Option<(i32, i64)>) -> GroupRecord {
    let key = ConsumerGroupMetadataKey { group_id: group.to_string() };
    let value =
        value.map(|(epoch, metadata_hash)| ConsumerGroupMetadataValue { epoch, metadata_hash });
    GroupRecord::ConsumerGroupMetadata { key, value }
}

/// The tombstone of the partition metadata record, which the topic hash replaced in Kafka 4.1.
pub(super) fn partition_metadata_tombstone(group: &str) -> GroupRecord {
    let key = ConsumerGroupPartitionMetadataKey { group_id: group.to_string() };
    GroupRecord::ConsumerGroupPartitionMetadata { key, value: None }
}

pub(super) fn member_metadata(
    group: &str,
    member: &str,
    value: Option<&ConsumerGroupMember>,
) -> GroupRecord {
    let group_id = group.to_string();
    let member_id = member.to_string();
    let key = ConsumerGroupMemberMetadataKey { group_id, member_id };
    let value = value.map(ConsumerGroupMember::metadata_value);
    GroupRecord::ConsumerGroupMemberMetadata { key, value }
}

pub(super) fn target_epoch(group: &str, value: Option<(i32, i64)>) -> GroupRecord {
    let key = ConsumerGroupTargetAssignmentMetadataKey { group_id: group.to_string() };
    let value = value.map(|(assignment_epoch, assignment_timestamp)| {
        ConsumerGroupTargetAssignmentMetadataValue { assignment_epoch, assignment_timestamp }
    });
    GroupRecord::ConsumerGroupTargetAssignmentMetadata { key, value }
}

pub(super) fn target(group: &str, member: &str, value: Option<&Partitions>) -> GroupRecord {
    let group_id = group.to_string();
    let member_id = member.to_string();
    let key = ConsumerGroupTargetAssignmentMemberKey { group_id, member_id };
    let value = value.map(|it| ConsumerGroupTargetAssignmentMemberValue {
        topic_partitions: stored_partitions(it),
    });
    GroupRecord::ConsumerGroupTargetAssignmentMember { key, value }
}

pub(super) fn assignment(
    group: &str,
    member: &str,
    value: Option<&ConsumerGroupMember>,
) -> GroupRecord {
    let group_id = group.to_string();
    let member_id = member.to_string();
    let key = ConsumerGroupCurrentMemberAssignmentKey { group_id, member_id };
    let value = value.map(ConsumerGroupMember::assignment_value);
    GroupRecord::ConsumerGroupCurrentMemberAssignment { key, value }
}

pub(super) fn regex(group: &str, regex: &str, value: Option<&ResolvedRegex>) -> GroupRecord {
    let group_id = group.to_string();
    let regular_expression = regex.to_string();
    let key = ConsumerGroupRegularExpressionKey { group_id, regular_expression };
    let value = value.map(|resolved| ConsumerGroupRegularExpressionValue {
        topics: resolved.topics.iter().cloned().collect(),
        version: resolved.version,
        timestamp: resolved.timestamp,
    });
    GroupRecord::ConsumerGroupRegularExpression { key, value }
}

/// The tombstones that remove a member.
pub(super) fn remove_member(group: &str, id: &str) -> [GroupRecord; 3] {
    [assignment(group, id, None), target(group, id, None), member_metadata(group, id, None)]
}

impl ConsumerGroup {
    /// The tombstones that delete the group. `replaced` holds an old member id and the new id that
    /// replaces it in records that are not applied yet.
    pub(super) fn tombstones_with_replaced(
        &self,
        replaced: Option<(&str, &str)>,
    ) -> Vec<GroupRecord> {
        let members = || {
            self.members.keys().map(|id| match replaced {
                Some((old, new)) if old == id => new,
                _ => id.as_str(),
            })
        };
        let mut records = Vec::new();
        records.extend(members().map(|member| assignment(&self.id, member, None)));
        records.extend(members().map(|member| target(&self.id, member, None)));
        records.push(target_epoch(&self.id, None));
        records.extend(members().map(|member| member_metadata(&self.id, member, None)));
        records.extend(self.own.resolved.keys().map(|it| regex(&self.id, it, None)));
        records.push(partition_metadata_tombstone(&self.id));
        records.push(group_epoch(&self.id, None));
        records
    }
}
