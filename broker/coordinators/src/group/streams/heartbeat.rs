//! StreamsGroupHeartbeat: a member joins, stays alive, reports its tasks, or leaves.

use std::borrow::Cow;

use ringlog_wire::api::streams_group_heartbeat::{
    EPOCH_JOIN, EPOCH_LEAVE, STATUS_ASSIGNMENT_DELAYED, STATUS_SHUTDOWN_APPLICATION,
    STATUS_STALE_TOPOLOGY, Status, StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};
use ringlog_wire::records::group::GroupRecord;

use super::creation::InternalTopicCreation;
use super::member::{self, Member};
use super::reconcile::ReconciliationInput;
use super::target::UpdatedTopology;
use super::tasks::OwnedTasks;
use super::topology::ConfiguredTopology;
use super::{
    AssignmentBackoff, StreamsEffects, StreamsGroup, StreamsGroupContext, StreamsGroupData,
    StreamsHeartbeat, check, records,
};
use crate::group::any::AnyGroup;
use crate::group::membership::GroupProtocol;
use crate::group::{GroupError, rules};
use crate::memory::AllocationPurpose;

/// Milliseconds until an assignment that has exceeded a limit is computed again.
const RETRY_MS: i64 = 1_000;

/// The result of a heartbeat, computed but not yet applied to the group.
#[derive(Default)]
struct HeartbeatDecision {
    records: Vec<GroupRecord>,
    /// The bytes of memory that the records add to the group, and those that they free.
    added: usize,
    freed: usize,
    /// How the topology fits the topics, if that was worked out anew.
    configured: Option<ConfiguredTopology>,
    /// Why the target assignment has to wait.
    delay: Option<String>,
    /// Whether the member's epoch, state or tasks change.
    reconciled: bool,
    /// Whether the tasks that are assigned to the member change.
    assignment_changed: bool,
}

impl StreamsGroup {
    /// Handles a heartbeat that has passed [`check::request`]. `effects` may already have records,
    /// which share the step's batch. It is changed only if the heartbeat is accepted.
    pub(super) fn heartbeat(
        &mut self,
        at: &StreamsGroupContext<'_>,
        call: &StreamsHeartbeat,
        effects: &mut StreamsEffects,
    ) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
        let request = &call.request;
        let id = call.request.member_id.as_str();
        if request.member_epoch == EPOCH_LEAVE {
            return self.leave(at, request, effects);
        }
        let decided = self.decide_within_limits(at, call, &effects.records)?;

        self.own.delayed_until_ms = self.delay_end_ms(at);
        for record in &decided.records {
            self.replay(record);
        }
        effects.records = decided.records;
        self.own.configured = decided.configured.or(self.own.configured.take());
        self.compared_version = Some(at.topics.version());
        self.renew_session(at.now_ms, id, at.settings.session_timeout_ms);
        if decided.reconciled {
            self.expect_revocation(at.now_ms, id);
        }
        self.note_shutdown(request);
        let status = Some(self.statuses(at, call, decided.delay, effects));
        Ok(StreamsGroupHeartbeatResponse {
            status,
            ..self.response(at, request, decided.assignment_changed)
        })
    }

    /// Decides a step that fits into the memory and into one batch. If new tasks do not fit, the
    /// members keep their sessions and their old tasks, and the assignment is tried again later.
    fn decide_within_limits(
        &mut self,
        at: &StreamsGroupContext<'_>,
        call: &StreamsHeartbeat,
        records: &[GroupRecord],
    ) -> Result<HeartbeatDecision, GroupError> {
        self.own.backoff.take_if(|backoff| backoff.until_ms <= at.now_ms);
        let attempt = |group: &StreamsGroup| {
            let step = group.decide(at, call, records.to_vec())?;
            Ok((group.check_limits(at, &step), step))
        };
        match attempt(self)? {
            (Err(limit), _) if self.own.backoff.is_none() => {
                self.own.backoff = Some(AssignmentBackoff {
                    until_ms: at.now_ms + RETRY_MS,
                    reason: limit.message,
                });
                let step = attempt(self).and_then(|(fits, step)| fits.map(|()| step));
                // A refused member must not keep tasks from the others.
                step.inspect_err(|_| self.own.backoff = None)
            }
            (fits, step) => fits.map(|()| step),
        }
    }

    /// Fails with COORDINATOR_NOT_AVAILABLE if the step does not fit into the memory, and as
    /// [`rules::check_batch`] does.
    fn check_limits(
        &self,
        at: &StreamsGroupContext<'_>,
        step: &HeartbeatDecision,
    ) -> Result<(), GroupError> {
        let base = if at.claim == AllocationPurpose::New { self.bytes() } else { 0 };
        if at.meter.admit(&self.id, at.claim, (base + step.added).saturating_sub(step.freed)) {
            rules::check_batch(&step.records, at.batch_bytes_max)
        } else {
            Err(rules::no_memory())
        }
    }

    /// The member that a heartbeat comes from, or `None` if it is new.
    fn admit(
        &self,
        at: &StreamsGroupContext<'_>,
        request: &StreamsGroupHeartbeatRequest,
    ) -> Result<Option<&Member>, GroupError> {
        if request.member_epoch == EPOCH_JOIN {
            self.check_capacity(&request.member_id, at.settings.max_size)?;
        }
        self.sender(&request.member_id, request.member_epoch, |Member { current, .. }| {
            OwnedTasks::of(request)
                .is_some_and(|it| it.iter().all(|it| current.assigned.contains(it)))
        })
    }

    /// Computes the records of a heartbeat: member, topology, group epoch, target and current
    /// assignment. They follow `records`.
    fn decide(
        &self,
        at: &StreamsGroupContext<'_>,
        call: &StreamsHeartbeat,
        records: Vec<GroupRecord>,
    ) -> Result<HeartbeatDecision, GroupError> {
        let request = &call.request;
        let member_id = call.request.member_id.as_str();
        let known = self.admit(at, request)?;
        let new = Member::default();
        let before = known.unwrap_or(&new);
        let layout = self.layout(at, request)?;
        let owned = OwnedTasks::of(request);
        if let (Some(owned), Some(counts)) = (owned, layout.configured.tasks()) {
            check::tasks_exist(owned, &before.current, counts)?;
        }
        let mut step = HeartbeatDecision { records, ..HeartbeatDecision::default() };
        let metadata = member::updated(&before.metadata, call);
        let member_changed = known.is_none() || metadata != before.metadata;
        if member_changed {
            step.added += member::metadata_bytes(member_id, &metadata);
            step.freed += known.map_or(0, |it| member::metadata_bytes(member_id, &it.metadata));
            step.records.push(records::member(&self.id, member_id, Some(metadata.clone())));
        }
        let group_epoch = self.write_epoch(at, &layout, member_changed, &mut step);
        // The assignor does not run for a member that cannot be accepted anyway.
        self.check_limits(at, &step)?;

        step.delay = self.delay(at, group_epoch);
        let process_id = &*metadata.process_id;
        let mut epoch = self.target_epoch;
        let mut own = None;
        if step.delay.is_none() && epoch < group_epoch {
            let mut targets = self.changed_targets(at, &layout.configured, member_id, process_id);
            for (id, target) in &targets {
                step.added += StreamsGroupData::target_bytes(id, target);
                step.freed +=
                    self.target.get(id).map_or(0, |old| StreamsGroupData::target_bytes(id, old));
                step.records.push(records::target(&self.id, id, Some(target)));
            }
            step.records.push(records::target_epoch(&self.id, Some((group_epoch, at.now_ms))));
            epoch = group_epoch;
            own = targets.remove(member_id);
        }
        let target = own.as_ref().unwrap_or_else(|| self.target_of(member_id));
        let has_moved = process_id != before.metadata.process_id;
        let may_grow = self.own.backoff.is_none();
        let goal = ReconciliationInput {
            group: self,
            member_id,
            process_id,
            has_moved,
            may_grow,
            epoch,
            target,
            owned,
        };
        if let Some(next) = goal.reconcile(&before.current)? {
            step.added += next.bytes();
            step.freed += before.current.bytes();
            step.reconciled = true;
            step.assignment_changed = next.assigned != before.current.assigned;
            step.records.push(records::current(&self.id, member_id, Some(&next)));
        }
        if let Cow::Owned(configured) = layout.configured {
            step.configured = Some(configured);
        }
        Ok(step)
    }

    /// Adds the records of a new topology and of a new group epoch. Returns the group's epoch.
    fn write_epoch(
        &self,
        at: &StreamsGroupContext<'_>,
        layout: &UpdatedTopology<'_>,
        member_changed: bool,
        step: &mut HeartbeatDecision,
    ) -> i32 {
        if let Cow::Owned(topology) = &layout.topology {
            step.added += topology.bytes();
            step.records.push(records::topology(&self.id, Some(topology.record().clone())));
        }
        let Some(next) = self.next_metadata(at, layout, member_changed) else { return self.epoch };
        let epoch = next.epoch;
        step.records.push(records::group(&self.id, Some(next)));
        epoch
    }

    /// The response to an accepted heartbeat, without its statuses.
    fn response(
        &self,
        at: &StreamsGroupContext<'_>,
        request: &StreamsGroupHeartbeatRequest,
        assignment_changed: bool,
    ) -> StreamsGroupHeartbeatResponse {
        let current = &self.members[&request.member_id].current;
        // A client reports its tasks after a failed request. If they are not those that are
        // assigned, it may have missed the response that had the change.
        let is_behind = OwnedTasks::of(request).is_some_and(|owned| {
            owned.iter().count() != current.assigned.iter().count()
                || owned.iter().any(|task| !current.assigned.contains(task))
        });
        let sends_assignment =
            request.member_epoch == EPOCH_JOIN || assignment_changed || is_behind;
        let [active_tasks, standby_tasks, warmup_tasks] =
            if sends_assignment { current.assigned.lists().map(Some) } else { [None, None, None] };
        let endpoint_information_epoch = self.endpoints_epoch();
        let knows_endpoints = request.endpoint_information_epoch == endpoint_information_epoch;
        StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: current.epoch,
            heartbeat_interval_ms: at.settings.heartbeat_interval_ms,
            active_tasks,
            standby_tasks,
            warmup_tasks,
            endpoint_information_epoch,
            partitions_by_user_endpoint: (!knows_endpoints).then(|| self.endpoints(at.topics)),
            ..Default::default()
        }
    }

    /// The statuses of an accepted heartbeat. This also starts the creation of missing topics.
    fn statuses(
        &mut self,
        at: &StreamsGroupContext<'_>,
        call: &StreamsHeartbeat,
        delay: Option<String>,
        effects: &mut StreamsEffects,
    ) -> Vec<Status> {
        let mut all = Vec::new();
        let mut add = |status_code, status_detail| all.push(Status { status_code, status_detail });
        let known = self.members[&call.request.member_id].metadata.topology_epoch;
        if let Some(epoch) =
            self.own.topology.as_ref().map(|it| it.epoch()).filter(|it| known < *it)
        {
            let detail = format!(
                "The member's topology epoch {known} is behind the group's topology epoch {epoch}."
            );
            add(STATUS_STALE_TOPOLOGY, detail);
        }
        if let Some(detail) = delay {
            add(STATUS_ASSIGNMENT_DELAYED, detail);
        }
        match &self.own.configured {
            Some(ConfiguredTopology::Waiting(waiting)) => {
                let failure = self.own.creation.proceed(at.now_ms, call, &waiting.create, effects);
                add(waiting.status_code, waiting.detail.clone() + &failure);
            }
            _ => self.own.creation = InternalTopicCreation::default(),
        }
        if let Some(id) = &self.own.shutdown_by {
            let detail = format!(
                "Streams group member {id} encountered a fatal error and requested a shutdown for \
                 the entire application."
            );
            add(STATUS_SHUTDOWN_APPLICATION, detail);
        }
        all
    }

    /// Remembers the first request to shut the application down, until the group is empty.
    fn note_shutdown(&mut self, request: &StreamsGroupHeartbeatRequest) {
        if request.shutdown_application
            && self.own.shutdown_by.is_none()
            && !self.members.is_empty()
        {
            self.own.shutdown_by = Some(request.member_id.clone());
        }
    }

    fn leave(
        &mut self,
        at: &StreamsGroupContext<'_>,
        request: &StreamsGroupHeartbeatRequest,
        effects: &mut StreamsEffects,
    ) -> Result<StreamsGroupHeartbeatResponse, GroupError> {
        self.member(&request.member_id)?;
        effects.records = self.fence(at, [&request.member_id])?;
        self.note_shutdown(request);
        Ok(StreamsGroupHeartbeatResponse {
            member_id: request.member_id.clone(),
            member_epoch: request.member_epoch,
            status: Some(Vec::new()),
            ..Default::default()
        })
    }
}
