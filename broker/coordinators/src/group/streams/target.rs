//! Fits the topology to the topics, starts group epochs, and computes the target assignment.

use std::borrow::Cow;
use std::collections::BTreeMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_heartbeat::{KeyValue, StreamsGroupHeartbeatRequest};
use ringlog_wire::records::group::StreamsGroupMetadataValue;

use super::assignor::{self, MemberSpec, TaskAssignment, Tasks};
use super::tasks::{NO_TARGET, Target};
use super::topology::{ConfiguredTopology, Topology};
use super::{AssignmentBackoff, StreamsGroup, StreamsGroupContext};
use crate::group::GroupError;
use crate::group::rules::invalid;

/// The name under which the group's record stores the number of standby replicas.
const STANDBY_REPLICAS: &str = "num.standby.replicas";

/// The group's topology after a step. What is owned is new.
pub(super) struct UpdatedTopology<'a> {
    pub topology: Cow<'a, Topology>,
    pub configured: Cow<'a, ConfiguredTopology>,
    /// The hash of the topology's topics.
    pub hash: i64,
}

impl StreamsGroup {
    /// The topology and how it fits the current topics. The first member sets the topology. As in
    /// Kafka 4.3, it cannot be changed, so a member that brings another gets INVALID_REQUEST,
    /// unless the epoch of its topology is older.
    pub(super) fn layout(
        &self,
        at: &StreamsGroupContext<'_>,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<UpdatedTopology<'_>, GroupError> {
        let topology =
            match (&self.own.topology, request.topology.as_ref().map(Topology::from_request)) {
                (Some(own), Some(sent)) if sent.epoch() >= own.epoch() && sent != *own => {
                    return Err(invalid("Topology updates are not supported yet."));
                }
                (Some(own), _) => Cow::Borrowed(own),
                (None, Some(sent)) => Cow::Owned(sent),
                (None, None) => {
                    let message = "The group has no topology. The member must rejoin.";
                    return Err(GroupError::new(ErrorCode::FencedMemberEpoch, message));
                }
            };
        let hash = if self.is_compared(at.topics) {
            self.metadata_hash
        } else {
            topology.metadata_hash(at.topics)
        };
        let configured = match &self.own.configured {
            Some(known) if hash == self.metadata_hash => Cow::Borrowed(known),
            _ => Cow::Owned(topology.configure(at.topics)?),
        };
        Ok(UpdatedTopology { topology, configured, hash })
    }

    /// The record of the next group epoch, if the member or anything else that the assignment
    /// depends on has changed.
    pub(super) fn next_metadata(
        &self,
        at: &StreamsGroupContext<'_>,
        layout: &UpdatedTopology<'_>,
        member_changed: bool,
    ) -> Option<StreamsGroupMetadataValue> {
        let is_ready = layout.configured.tasks().is_some();
        let value = at.settings.num_standby_replicas.to_string();
        let now = StreamsGroupMetadataValue {
            epoch: self.epoch,
            metadata_hash: layout.hash,
            validated_topology_epoch: if is_ready { layout.topology.epoch() } else { -1 },
            last_assignment_configs: Some(vec![KeyValue { key: STANDBY_REPLICAS.into(), value }]),
        };
        (member_changed || now != self.metadata())
            .then_some(StreamsGroupMetadataValue { epoch: self.next_epoch(), ..now })
    }

    /// The end of the initial rebalance delay, which the first member of an empty group starts.
    pub(super) fn delay_end_ms(&self, at: &StreamsGroupContext<'_>) -> Option<i64> {
        if self.members.is_empty() && self.own.delayed_until_ms <= Some(at.now_ms) {
            Some(at.now_ms + i64::from(at.settings.initial_rebalance_delay_ms))
        } else {
            self.own.delayed_until_ms
        }
    }

    /// Why the target for `group_epoch` is not computed yet, as the status tells the member.
    pub(super) fn delay(&self, at: &StreamsGroupContext<'_>, group_epoch: i32) -> Option<String> {
        let interval_ms = at.settings.assignment_interval_ms;
        if let Some(AssignmentBackoff { reason, .. }) = &self.own.backoff {
            Some(format!("Assignment delayed. {reason}"))
        } else if Some(at.now_ms) < self.delay_end_ms(at) {
            Some("Assignment delayed due to the configured initial rebalance delay.".into())
        } else if self.target_epoch < group_epoch && self.is_target_fresh(at.now_ms, interval_ms) {
            Some("Assignment delayed due to the configured assignment interval.".into())
        } else {
            None
        }
    }

    /// Runs the assignor, and returns the targets that change. The heartbeat's sender, given by its
    /// member id and process id, may be new. Nobody gets a task while topics are missing.
    pub(super) fn changed_targets(
        &self,
        at: &StreamsGroupContext<'_>,
        configured: &ConfiguredTopology,
        sender: &str,
        process_id: &str,
    ) -> BTreeMap<String, Target> {
        let mut processes: BTreeMap<&str, &str> =
            self.members.iter().map(|(id, it)| (&**id, &*it.metadata.process_id)).collect();
        processes.insert(sender, process_id);
        let specs = processes.iter().map(|(id, process_id)| {
            let [active, standby, _] = &self.target_of(id).0;
            MemberSpec { process_id, active, standby }
        });
        let standbys = at.settings.num_standby_replicas;
        let assignments = match configured.tasks() {
            Some(counts) => assignor::assign(counts, &specs.collect::<Vec<_>>(), standbys),
            None => vec![TaskAssignment::default(); processes.len()],
        };
        let targets =
            assignments.into_iter().map(|it| Target([it.active, it.standby, Tasks::new()]));
        (processes.keys().zip(targets))
            .filter(|(id, target)| self.target.get(**id) != Some(target))
            .map(|(id, target)| (id.to_string(), target))
            .collect()
    }

    pub(super) fn target_of(&self, member_id: &str) -> &Target {
        self.target.get(member_id).unwrap_or(&NO_TARGET)
    }
}
