//! Applies records to a consumer group, both new ones and those replayed from the log.
//!
//! Invariant: no record stops the replay. A truncated or compacted log may hold tombstones for
//! unknown keys; they are ignored, as in Kafka.

use std::sync::Arc;

use ringlog_wire::records::group::GroupRecord;

use super::member::{ConsumerGroupMember, ENTRY_BYTES, pairs, texts};
use super::{ConsumerGroup, ConsumerGroupData, ResolvedRegex};
use crate::group::assignor::Partitions;
use crate::group::membership::{GroupMember, GroupProtocol};
use crate::group::records::{ModernGroupKind, read_partitions};
use crate::memory::release_if_empty;

impl ConsumerGroup {
    /// Applies one record. The caller handles the tombstone that ends the group.
    pub fn replay(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::ConsumerGroupMetadata { value: Some(value), .. } => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            GroupRecord::ConsumerGroupPartitionMetadata { value, .. } => {
                self.own.has_partition_metadata = value.is_some();
            }
            GroupRecord::ConsumerGroupMemberMetadata { key, value } => match value {
                Some(value) => self.change_member(&key.member_id, |it| it.apply_metadata(value)),
                None => self.remove_member(&key.member_id),
            },
            GroupRecord::ConsumerGroupTargetAssignmentMetadata { value, .. } => {
                let value = value.as_ref().map(|it| (it.assignment_epoch, it.assignment_timestamp));
                (self.target_epoch, self.target_ms) = value.unwrap_or((-1, 0));
            }
            GroupRecord::ConsumerGroupTargetAssignmentMember { key, value } => {
                let target = value.as_ref().map(|it| read_partitions(&it.topic_partitions));
                self.put_target(&key.member_id, target);
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment { key, value: Some(value) } => {
                self.change_member(&key.member_id, |member| member.apply_assignment(value));
            }
            GroupRecord::ConsumerGroupCurrentMemberAssignment { key, value: None }
                if self.members.contains_key(&key.member_id) =>
            {
                self.change_member(&key.member_id, ConsumerGroupMember::clear_assignment);
            }
            GroupRecord::ConsumerGroupRegularExpression { key, value } => {
                let resolved = value.as_ref().map(|value| ResolvedRegex {
                    topics: value.topics.iter().cloned().collect(),
                    version: value.version,
                    timestamp: value.timestamp,
                });
                self.put_resolved(&key.regular_expression, resolved);
            }
            _ => {}
        }
    }

    fn put_resolved(&mut self, regex: &str, resolved: Option<ResolvedRegex>) {
        if let Some(old) = self.own.resolved.remove(regex) {
            self.bytes -= resolved_bytes(regex, &old);
            self.own.topics.remove(&old.topics);
            release_if_empty(&mut self.own.resolved);
        }
        if let Some(resolved) = resolved {
            self.bytes += resolved_bytes(regex, &resolved);
            self.own.topics.add(&resolved.topics);
            self.own.resolved.insert(regex.to_string(), resolved);
        }
    }
}

fn resolved_bytes(regex: &str, resolved: &ResolvedRegex) -> usize {
    regex.len() + ENTRY_BYTES + 2 * texts(&resolved.topics)
}

impl GroupProtocol for ConsumerGroupData {
    const KIND: ModernGroupKind = ModernGroupKind::Consumer;
    type Member = ConsumerGroupMember;
    type Target = Partitions;

    fn index(&mut self, _: &str, member: &ConsumerGroupMember) {
        self.topics.add(&member.topics);
        self.regexes.add(member.regex());
        self.assignors.add(&member.assignor);
        if let Some(instance) = &member.instance_id {
            self.static_members.insert(instance.clone(), member.id.clone());
        }
        if let Some(classic) = &member.classic {
            self.classic_members += 1;
            self.classic_protocols.add(classic.supported_protocols.iter().map(|it| &it.name));
        }
        let id: Arc<str> = member.id.as_str().into();
        for (topic, partition) in pairs(&member.assigned).chain(pairs(&member.revoking)) {
            self.owners.entry(topic).or_default().insert(partition, id.clone());
        }
    }

    fn unindex(&mut self, _: &str, member: &ConsumerGroupMember) {
        self.topics.remove(&member.topics);
        self.regexes.remove(member.regex());
        self.assignors.remove(&member.assignor);
        if let Some(instance) = &member.instance_id
            && self.static_members.get(instance) == Some(&member.id)
        {
            self.static_members.remove(instance);
        }
        if let Some(classic) = &member.classic {
            self.classic_members -= 1;
            self.classic_protocols.remove(classic.supported_protocols.iter().map(|it| &it.name));
        }
        for (topic, partition) in pairs(&member.assigned).chain(pairs(&member.revoking)) {
            let Some(owners) = self.owners.get_mut(&topic) else { continue };
            if owners.get(&partition).is_some_and(|id| **id == *member.id) {
                owners.remove(&partition);
            }
            if owners.is_empty() {
                self.owners.remove(&topic);
            }
        }
        release_if_empty(&mut self.owners);
        release_if_empty(&mut self.static_members);
    }

    fn target_bytes(member: &str, target: &Partitions) -> usize {
        let partitions: usize =
            target.values().map(|of_topic| 8 * of_topic.len() + ENTRY_BYTES).sum();
        member.len() + ENTRY_BYTES + partitions
    }
}
