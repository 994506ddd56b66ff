//! Applies records to a share group, both new ones and those replayed from the log, and counts the
//! memory that they take.
//!
//! Invariant: no record stops the replay. A compacted log may hold tombstones for unknown keys, and
//! a member's records in any order.

use super::states::StatePartitionMetadata;
use super::{CurrentAssignment, MemberMetadata, ShareGroup, ShareGroupData, ShareGroupMember};
use crate::group::assignor::Partitions;
use crate::group::membership::{GroupMember, GroupProtocol, ReconciliationProgress};
use crate::group::records::{GroupRecord, ModernGroupKind, read_partitions};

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

impl GroupProtocol for ShareGroupData {
    const KIND: ModernGroupKind = ModernGroupKind::Share;
    type Member = ShareGroupMember;
    type Target = Partitions;

    fn index(&mut self, _: &str, member: &ShareGroupMember) {
        self.subscribers.add(&member.metadata.topics);
    }

    fn unindex(&mut self, _: &str, member: &ShareGroupMember) {
        self.subscribers.remove(&member.metadata.topics);
    }

    fn target_bytes(_: &str, target: &Partitions) -> usize {
        partitions_bytes(target)
    }
}

impl GroupMember for ShareGroupMember {
    fn new(_: &str) -> ShareGroupMember {
        ShareGroupMember::default()
    }

    fn progress(&self) -> ReconciliationProgress {
        let CurrentAssignment { epoch, previous_epoch, .. } = self.current;
        ReconciliationProgress { epoch, previous_epoch, is_stable: true, revoke_within_ms: None }
    }

    fn bytes(&self, id: &str) -> usize {
        let MemberMetadata { rack_id, client_id, client_host, topics } = &self.metadata;
        let texts = [client_id, client_host].into_iter().chain(rack_id).map(String::len);
        let topics = topics.iter().map(|name| 2 * (ENTRY_BYTES + name.len()));
        let assigned = partitions_bytes(&self.current.assigned);
        NODES_BYTES + 4 * id.len() + texts.chain(topics).sum::<usize>() + assigned
    }
}

impl ShareGroup {
    /// Applies one record of this group, except for the tombstone that removes the group.
    pub fn replay(&mut self, record: GroupRecord) {
        match record {
            GroupRecord::ShareGroupMetadata { value: Some(value), .. } => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
            }
            GroupRecord::ShareGroupMemberMetadata { key, value: Some(value) } => {
                let metadata = MemberMetadata {
                    rack_id: value.rack_id,
                    client_id: value.client_id,
                    client_host: value.client_host,
                    topics: value.subscribed_topic_names.into_iter().collect(),
                };
                self.change_member(&key.member_id, |member| member.metadata = metadata);
            }
            GroupRecord::ShareGroupMemberMetadata { key, value: None } => {
                self.remove_member(&key.member_id);
            }
            GroupRecord::ShareGroupCurrentMemberAssignment { key, value: Some(value) } => {
                let current = CurrentAssignment {
                    epoch: value.member_epoch,
                    previous_epoch: value.previous_member_epoch,
                    assigned: read_partitions(&value.assigned_partitions),
                };
                self.change_member(&key.member_id, |member| member.current = current);
            }
            GroupRecord::ShareGroupCurrentMemberAssignment { key, value: None }
                if self.members.contains_key(&key.member_id) =>
            {
                let current = CurrentAssignment { epoch: -1, ..CurrentAssignment::default() };
                self.change_member(&key.member_id, |member| member.current = current);
            }
            GroupRecord::ShareGroupTargetAssignmentMetadata { value, .. } => {
                let value = value.map(|it| (it.assignment_epoch, it.assignment_timestamp));
                (self.target_epoch, self.target_ms) = value.unwrap_or((-1, 0));
            }
            GroupRecord::ShareGroupTargetAssignmentMember { key, value } => {
                let target = value.map(|it| read_partitions(&it.topic_partitions));
                self.put_target(&key.member_id, target);
            }
            GroupRecord::ShareGroupStatePartitionMetadata { value, .. } => {
                let states = value.map(StatePartitionMetadata::read).unwrap_or_default();
                self.bytes = self.bytes - self.own.states.bytes() + states.bytes();
                self.own.states = states;
            }
            _ => {}
        }
    }
}
