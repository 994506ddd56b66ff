//! Applies records to a streams group, both new ones and those replayed from the log.
//!
//! Invariant: no record stops the replay. In a compacted log a member's records come in any order,
//! and tombstones may have unknown keys.

use std::sync::Arc;

use ringlog_wire::records::group::GroupRecord;

use super::member::{self, Current, Member};
use super::tasks::Target;
use super::topology::Topology;
use super::{StreamsGroup, endpoints};

/// The memory in bytes of a member's entry in the target, without its id and its tasks.
const TARGET_BYTES: usize = 192;

impl StreamsGroup {
    /// Applies one record. The caller handles the tombstone that ends the group.
    pub(super) fn replay(&mut self, record: &GroupRecord) {
        match record {
            GroupRecord::StreamsGroupMetadata { value: Some(value), .. } => {
                self.metadata = value.clone();
            }
            GroupRecord::StreamsGroupTopology { value, .. } => {
                self.topology = value.clone().map(Topology::from_record);
                (self.configured, self.compared_version) = (None, None);
            }
            GroupRecord::StreamsGroupMemberMetadata { key, value: Some(value) } => {
                let member = self.take_member(&key.member_id).unwrap_or_default();
                self.put_member(&key.member_id, Member { metadata: value.clone(), ..member });
            }
            GroupRecord::StreamsGroupMemberMetadata { key, value: None } => {
                self.take_member(&key.member_id);
                self.deadlines.cancel_all(&key.member_id);
                self.shutdown_by.take_if(|_| self.members.is_empty());
            }
            GroupRecord::StreamsGroupCurrentMemberAssignment { key, value } => {
                let known = self.take_member(&key.member_id);
                if known.is_some() || value.is_some() {
                    let current = value.as_ref().map(Current::from_record).unwrap_or_default();
                    self.put_member(
                        &key.member_id,
                        Member { current, ..known.unwrap_or_default() },
                    );
                }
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

    fn take_member(&mut self, id: &str) -> Option<Member> {
        let (member, shared_id) = (self.members.remove(id)?, Arc::from(id));
        member.current.held().for_each(|task| self.holders.remove(task, &shared_id));
        self.endpoints_hash = self.endpoints_hash.wrapping_sub(endpoints::hash(&member));
        self.bytes -= member_bytes(id, &member);
        Some(member)
    }

    fn put_member(&mut self, id: &str, member: Member) {
        let shared_id = Arc::from(id);
        member.current.held().for_each(|task| self.holders.insert(task, &shared_id));
        self.endpoints_hash = self.endpoints_hash.wrapping_add(endpoints::hash(&member));
        self.bytes += member_bytes(id, &member);
        self.members.insert(id.to_owned(), member);
    }

    fn put_target(&mut self, id: &str, target: Option<Target>) {
        self.bytes -= self.target.remove(id).map_or(0, |old| target_bytes(id, &old));
        if let Some(target) = target {
            self.bytes += target_bytes(id, &target);
            self.target.insert(id.to_owned(), target);
        }
    }
}

fn member_bytes(id: &str, member: &Member) -> usize {
    member::metadata_bytes(id, &member.metadata) + member.current.bytes()
}

/// The approximate memory use of a member's target, in bytes.
pub(super) fn target_bytes(id: &str, target: &Target) -> usize {
    TARGET_BYTES + id.len() + target.bytes()
}
