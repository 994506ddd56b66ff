//! Applies records to a streams group, both new ones and those replayed from the log.
//!
//! Invariant: no record stops the replay. In a compacted log a member's records come in any order,
//! and tombstones may have unknown keys.

use std::sync::Arc;

use ringlog_wire::records::group::GroupRecord;

use super::member::{CurrentAssignment, Member};
use super::tasks::Target;
use super::topology::Topology;
use super::{StreamsGroup, StreamsGroupData, endpoints};
use crate::group::membership::GroupProtocol;
use crate::group::records::ModernGroupKind;

/// The memory in bytes of a member's entry in the target, without its id and its tasks.
const TARGET_BYTES: usize = 192;

impl StreamsGroup {
    /// Applies one record. The caller handles the tombstone that ends the group.
    pub fn replay(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::StreamsGroupMetadata { value: Some(value), .. } => {
                self.epoch = value.epoch;
                self.metadata_hash = value.metadata_hash;
                self.own.validated_topology_epoch =
                    Some(value.validated_topology_epoch).filter(|epoch| *epoch != -1);
                self.own.assignment_configs.clone_from(&value.last_assignment_configs);
            }
            GroupRecord::StreamsGroupTopology { value, .. } => {
                self.own.topology = value.clone().map(Topology::from_record);
                self.own.configured = None;
                self.compared_version = None;
            }
            GroupRecord::StreamsGroupMemberMetadata { key, value: Some(value) } => {
                self.change_member(&key.member_id, |member| member.metadata = value.clone());
            }
            GroupRecord::StreamsGroupMemberMetadata { key, value: None } => {
                self.remove_member(&key.member_id);
                self.own.shutdown_by.take_if(|_| self.members.is_empty());
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment { key, value }
                if value.is_some() || self.members.contains_key(&key.member_id) =>
            {
                let current =
                    value.as_ref().map(CurrentAssignment::from_record).unwrap_or_default();
                self.change_member(&key.member_id, |member| member.current = current);
            }
            GroupRecord::StreamsGroupTargetAssignmentMetadata { value, .. } => {
                let value = value.as_ref().map(|it| (it.assignment_epoch, it.assignment_timestamp));
                // Members take the target's epoch, and an epoch below 1 means joining or leaving.
                (self.target_epoch, self.target_ms) = value.filter(|it| it.0 > 0).unwrap_or((1, 0));
            }
            GroupRecord::StreamsGroupTargetAssignmentMember { key, value } => {
                let target = value.as_ref().map(|it| {
                    Target::from_lists([&it.active_tasks, &it.standby_tasks, &it.warmup_tasks])
                });
                self.put_target(&key.member_id, target);
            }
            _ => {}
        }
    }
}

impl GroupProtocol for StreamsGroupData {
    const KIND: ModernGroupKind = ModernGroupKind::Streams;
    type Member = Member;
    type Target = Target;

    fn index(&mut self, id: &str, member: &Member) {
        let shared_id = Arc::from(id);
        for task in member.current.held() {
            self.holders.insert(task, &shared_id);
        }
        self.endpoints_hash = self.endpoints_hash.wrapping_add(endpoints::hash(member));
    }

    fn unindex(&mut self, id: &str, member: &Member) {
        let shared_id = Arc::from(id);
        for task in member.current.held() {
            self.holders.remove(task, &shared_id);
        }
        self.endpoints_hash = self.endpoints_hash.wrapping_sub(endpoints::hash(member));
    }

    fn target_bytes(id: &str, target: &Target) -> usize {
        TARGET_BYTES + id.len() + target.bytes()
    }
}
