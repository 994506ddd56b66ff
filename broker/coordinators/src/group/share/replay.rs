//! Applies records to a share group, both new ones and those replayed from the log, and counts the
//! memory that they take.
//!
//! Invariant: no record stops the replay. A compacted log may hold tombstones for unknown keys, and
//! a member's records in any order.

use super::states::States;
use super::{Current, Member, Metadata, ShareGroup};
use crate::group::assignor::Partitions;
use crate::group::records::{GroupRecord, read_partitions};

/// The memory in bytes of the first nodes of a group's or a member's maps.
pub(super) const NODES_BYTES: usize = 2_048;
/// The memory overhead in bytes of a map entry or a string, excluding its contents.
const ENTRY_BYTES: usize = 64;

/// The memory in bytes of a topic's name and of `partitions` indexes in a set.
pub(super) fn topic_bytes(name: &str, partitions: usize) -> usize {
    2 * ENTRY_BYTES + name.len() + 12 * partitions
}

pub(super) fn partitions_bytes(partitions: &Partitions) -> usize {
    partitions.values().map(|indexes| topic_bytes("", indexes.len())).sum()
}

impl Member {
    /// The approximate memory use in bytes, including the copies in the group's indexes.
    pub(super) fn bytes(&self, id: &str) -> usize {
        let Metadata { rack_id, client_id, client_host, topics } = &self.metadata;
        let texts = [client_id, client_host].into_iter().chain(rack_id).map(String::len);
        let topics = topics.iter().map(|name| 2 * (ENTRY_BYTES + name.len()));
        let assigned = partitions_bytes(&self.current.assigned);
        NODES_BYTES + 4 * id.len() + texts.chain(topics).sum::<usize>() + assigned
    }
}

impl ShareGroup {
    /// Applies one record of this group, except for the tombstone that removes the group.
    pub(super) fn replay(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::ShareGroupMetadata { value: Some(value), .. } => {
                (self.epoch, self.metadata_hash) = (value.epoch, value.metadata_hash);
            }
            GroupRecord::ShareGroupMemberMetadata { key, value: Some(value) } => {
                let metadata = Metadata {
                    rack_id: value.rack_id,
                    client_id: value.client_id,
                    client_host: value.client_host,
                    topics: value.subscribed_topic_names.into_iter().collect(),
                };
                let member = self.take_member(&key.member_id).unwrap_or_default();
                self.put_member(key.member_id, Member { metadata, ..member });
            }
            GroupRecord::ShareGroupMemberMetadata { key, value: None } => {
                self.take_member(&key.member_id);
                self.deadlines.cancel_all(&key.member_id);
            }
            GroupRecord::ShareGroupCurrentMemberAssignment { key, value: Some(value) } => {
                let current = Current {
                    epoch: value.member_epoch,
                    previous_epoch: value.previous_member_epoch,
                    assigned: read_partitions(&value.assigned_partitions),
                };
                let member = self.take_member(&key.member_id).unwrap_or_default();
                self.put_member(key.member_id, Member { current, ..member });
            }
            GroupRecord::ShareGroupCurrentMemberAssignment { key, value: None } => {
                if let Some(member) = self.take_member(&key.member_id) {
                    let current = Current { epoch: -1, ..Current::default() };
                    self.put_member(key.member_id, Member { current, ..member });
                }
            }
            GroupRecord::ShareGroupTargetAssignmentMetadata { value, .. } => {
                let value = value.map(|it| (it.assignment_epoch, it.assignment_timestamp));
                (self.target_epoch, self.target_ms) = value.unwrap_or((-1, 0));
            }
            GroupRecord::ShareGroupTargetAssignmentMember { key, value } => {
                let old = self.target.remove(&key.member_id);
                self.bytes -= old.as_ref().map_or(0, partitions_bytes);
                if let Some(value) = value {
                    let target = read_partitions(&value.topic_partitions);
                    self.bytes += partitions_bytes(&target);
                    self.target.insert(key.member_id, target);
                }
            }
            GroupRecord::ShareGroupStatePartitionMetadata { value, .. } => {
                let states = value.map(States::read).unwrap_or_default();
                self.bytes = self.bytes - self.states.bytes() + states.bytes();
                self.states = states;
            }
            _ => {}
        }
    }

    fn take_member(&mut self, id: &str) -> Option<Member> {
        let member = self.members.remove(id)?;
        self.bytes -= member.bytes(id);
        for topic in &member.metadata.topics {
            let count = self.subscribers.get_mut(topic).expect("every subscriber was counted");
            *count -= 1;
            if *count == 0 {
                self.subscribers.remove(topic);
            }
        }
        Some(member)
    }

    fn put_member(&mut self, id: String, member: Member) {
        self.bytes += member.bytes(&id);
        for topic in &member.metadata.topics {
            *self.subscribers.entry(topic.clone()).or_default() += 1;
        }
        self.members.insert(id, member);
    }
}
