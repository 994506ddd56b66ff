//! A member of a streams group: one stream thread of one process.

use std::collections::BTreeMap;

use ringlog_wire::api::streams_group_heartbeat::{EPOCH_JOIN, KeyValue};
use ringlog_wire::records::group::{
    StreamsGroupCurrentMemberAssignmentValue, StreamsGroupMemberMetadataValue,
};
use ringlog_wire::records::streams_group::{MEMBER_STABLE, MEMBER_UNREVOKED_TASKS};

use super::StreamsHeartbeat;
use super::tasks::{HeldTasks, Task};
use crate::group::membership::{GroupMember, ReconciliationProgress};

/// The memory in bytes of a member and its entries in the group's tables, without texts and tasks.
const MEMBER_BYTES: usize = 1_024;
/// How many copies of a member id the group's tables hold.
const ID_COPIES: usize = 6;
/// The memory overhead in bytes of a client tag, excluding its texts.
const TAG_BYTES: usize = 96;

/// A member, as its two records store it.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::group) struct Member {
    pub metadata: StreamsGroupMemberMetadataValue,
    pub(super) current: CurrentAssignment,
}

impl GroupMember for Member {
    fn new(_: &str) -> Member {
        Member::default()
    }

    fn progress(&self) -> ReconciliationProgress {
        let CurrentAssignment { epoch, previous_epoch, state, .. } = self.current;
        let revoke_within_ms =
            (state == MEMBER_UNREVOKED_TASKS).then_some(self.metadata.rebalance_timeout_ms);
        ReconciliationProgress {
            epoch,
            previous_epoch,
            is_stable: state == MEMBER_STABLE,
            revoke_within_ms,
        }
    }

    fn bytes(&self, id: &str) -> usize {
        metadata_bytes(id, &self.metadata) + self.current.bytes()
    }
}

/// A member's epoch and tasks.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct CurrentAssignment {
    pub epoch: i32,
    /// A heartbeat with this epoch is accepted too, because a response may have been lost.
    pub previous_epoch: i32,
    /// One of the `MEMBER_*` states, or a state that a later Kafka version has written.
    pub state: i8,
    pub assigned: HeldTasks,
    /// The tasks that the member has been told to give up.
    pub revoking: HeldTasks,
}

impl Default for CurrentAssignment {
    fn default() -> CurrentAssignment {
        CurrentAssignment {
            epoch: EPOCH_JOIN,
            previous_epoch: EPOCH_JOIN,
            state: MEMBER_STABLE,
            assigned: HeldTasks::default(),
            revoking: HeldTasks::default(),
        }
    }
}

impl CurrentAssignment {
    pub fn from_record(value: &StreamsGroupCurrentMemberAssignmentValue) -> CurrentAssignment {
        let assigned = [&value.active_tasks, &value.standby_tasks, &value.warmup_tasks];
        let revoking = [
            &value.active_tasks_pending_revocation,
            &value.standby_tasks_pending_revocation,
            &value.warmup_tasks_pending_revocation,
        ];
        CurrentAssignment {
            epoch: value.member_epoch,
            previous_epoch: value.previous_member_epoch,
            state: value.state,
            assigned: HeldTasks::from_record(assigned.map(Vec::as_slice), value.member_epoch),
            revoking: HeldTasks::from_record(revoking.map(Vec::as_slice), value.member_epoch),
        }
    }

    pub fn record(&self) -> StreamsGroupCurrentMemberAssignmentValue {
        let [active_tasks, standby_tasks, warmup_tasks] = self.assigned.record();
        let [active, standby, warmup] = self.revoking.record();
        StreamsGroupCurrentMemberAssignmentValue {
            member_epoch: self.epoch,
            previous_member_epoch: self.previous_epoch,
            state: self.state,
            active_tasks,
            standby_tasks,
            warmup_tasks,
            active_tasks_pending_revocation: active,
            standby_tasks_pending_revocation: standby,
            warmup_tasks_pending_revocation: warmup,
        }
    }

    /// The epoch at which the task was assigned, if it is assigned or pending revocation.
    pub fn held_since(&self, task: Task<'_>) -> Option<i32> {
        self.assigned.since(task).or_else(|| self.revoking.since(task))
    }

    /// The tasks that are assigned or pending revocation.
    pub fn held(&self) -> impl Iterator<Item = Task<'_>> {
        self.assigned.iter().chain(self.revoking.iter()).map(|(task, _)| task)
    }

    /// The approximate memory use of the tasks, in bytes.
    pub fn bytes(&self) -> usize {
        self.assigned.bytes(&HeldTasks::default()) + self.revoking.bytes(&self.assigned)
    }
}

/// The approximate memory use of a member without its tasks, in bytes.
pub(super) fn metadata_bytes(id: &str, metadata: &StreamsGroupMemberMetadataValue) -> usize {
    let optional = [&metadata.instance_id, &metadata.rack_id].into_iter().flatten();
    let host = metadata.user_endpoint.iter().map(|endpoint| &endpoint.host);
    let texts = [&metadata.client_id, &metadata.client_host, &metadata.process_id];
    let texts: usize = texts.into_iter().chain(optional).chain(host).map(String::len).sum();
    let tags = metadata.client_tags.iter().map(|tag| TAG_BYTES + tag.key.len() + tag.value.len());
    MEMBER_BYTES + ID_COPIES * id.len() + texts + tags.sum::<usize>()
}

/// A member's metadata after its heartbeat. A null field means that nothing has changed.
pub(super) fn updated(
    before: &StreamsGroupMemberMetadataValue,
    StreamsHeartbeat { client, request, .. }: &StreamsHeartbeat,
) -> StreamsGroupMemberMetadataValue {
    let mut after = before.clone();
    after.client_id.clone_from(&client.id);
    after.client_host.clone_from(&client.host);
    after.rack_id = request.rack_id.clone().or(after.rack_id);
    after.user_endpoint = request.user_endpoint.clone().or(after.user_endpoint);
    after.process_id = request.process_id.clone().unwrap_or(after.process_id);
    if request.rebalance_timeout_ms != -1 {
        after.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(topology) = &request.topology {
        after.topology_epoch = topology.epoch;
    }
    if let Some(tags) = &request.client_tags {
        // An Apache coordinator cannot load a record that has a key twice.
        let by_key: BTreeMap<&str, &KeyValue> = tags.iter().map(|it| (&*it.key, it)).collect();
        after.client_tags = by_key.into_values().cloned().collect();
    }
    after
}
