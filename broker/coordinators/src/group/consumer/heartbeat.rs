//! ConsumerGroupHeartbeat: a member joins, stays alive, changes its subscription, or leaves.

use std::collections::BTreeMap;

use ringlog_metadata::access::KeptRights;
use ringlog_wire::Uuid;
use ringlog_wire::api::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, EPOCH_JOIN,
    EPOCH_LEAVE, EPOCH_LEAVE_STATIC, TopicPartitions,
};
use ringlog_wire::records::group::GroupRecord;

use super::member::{LEAVE_GROUP_STATIC_EPOCH, Member, MemberState};
use super::reconcile::Goal;
use super::resolving::Resolving;
use super::step::Context;
use super::target::Change;
use super::{Answer, Client, ConsumerGroup, GroupError, check, records};
use crate::group::assignor::Partitions;
use crate::group::deadlines::TimerKind;
use crate::group::rules;

/// The result of a heartbeat or join, computed but not yet applied to the group.
pub(super) struct Decided {
    pub records: Vec<GroupRecord>,
    /// The member's state after the step.
    pub member: Member,
    /// Whether the member's assignment changed.
    pub assignment_changed: bool,
    /// Whether `records` contains a new current assignment for the member.
    pub reconciled: bool,
    pub resolve: Option<Resolving>,
}

/// A requested change to a member, with the partitions that it reports as owned.
pub(super) struct MemberUpdate<'a> {
    pub client: &'a Client,
    pub before: Member,
    pub after: Member,
    pub owned: Option<&'a [TopicPartitions]>,
    /// Records that must precede the update's own.
    pub records: Vec<GroupRecord>,
    /// Whether any change of the regular expression starts a new group epoch, even if the
    /// expression is not resolved yet.
    pub regex_bumps: bool,
}

/// The result of applying a member's subscription, which is the first part of a step.
pub(super) struct Subscribed {
    pub records: Vec<GroupRecord>,
    /// The group's epoch after the step.
    pub epoch: i32,
    /// Whether the member's subscription changed.
    pub changed: bool,
    pub resolve: Option<Resolving>,
}

impl ConsumerGroup {
    /// Handles a heartbeat. The caller must drop a newly created group that is not
    /// [`ConsumerGroup::is_recorded`] afterwards. `ids` generates member ids for version 0.
    pub fn heartbeat(
        &mut self,
        at: &Context<'_>,
        client: &Client,
        version: i16,
        request: &ConsumerGroupHeartbeatRequest,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Answer<ConsumerGroupHeartbeatResponse> {
        let answer =
            Self::check_heartbeat(version, request, at.config).and_then(|()| {
                match request.member_epoch {
                    EPOCH_LEAVE | EPOCH_LEAVE_STATIC => self.leave(at, request),
                    _ => self.stay(at, client, request, ids),
                }
            });
        answer.unwrap_or_else(|refusal| {
            Answer::only(ConsumerGroupHeartbeatResponse {
                error_code: refusal.code,
                error_message: Some(refusal.message),
                ..ConsumerGroupHeartbeatResponse::default()
            })
        })
    }

    fn stay(
        &mut self,
        at: &Context<'_>,
        client: &Client,
        request: &ConsumerGroupHeartbeatRequest,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Result<Answer<ConsumerGroupHeartbeatResponse>, GroupError> {
        let joins = request.member_epoch == EPOCH_JOIN;
        self.check_size(&request.member_id, request.instance_id.as_deref(), at.config)?;
        let id = match request.member_id.as_str() {
            "" => ids().to_string(),
            id => id.to_string(),
        };
        let mut records = Vec::new();
        let before = match &request.instance_id {
            None => self.dynamic_member(&id, request)?,
            Some(instance) => self.joining_or_static(&id, instance, request, &mut records)?,
        };
        let after = updated(&before, client, request);
        let owned = request.topic_partitions.as_deref();
        let update = MemberUpdate { client, before, after, owned, records, regex_bumps: false };
        let decided = self.decide(at, update)?;
        rules::check_batch(&decided.records, at.config.batch_bytes_max)?;

        let member = &decided.member;
        let is_full = request.rebalance_timeout_ms != -1
            && (request.subscribed_topic_names.is_some()
                || request.subscribed_topic_regex.is_some())
            && request.topic_partitions.is_some();
        // The rights can change at any time, so an assignment that depends on them is always sent.
        let rights = client.rights.as_deref();
        let always_sends = rights.is_some() && member.regex().is_some();
        let sends_assignment = joins || is_full || decided.assignment_changed || always_sends;
        // Other members get an assignment only once, so they would never learn what it leaves out.
        if sends_assignment && !always_sends {
            rules::may_see_all(rights, &member.topics)?;
        }
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(member.id.clone()),
            member_epoch: member.epoch,
            heartbeat_interval_ms: at.config.heartbeat_interval_ms,
            assignment: sends_assignment.then(|| assignment(at, member, rights)),
            ..ConsumerGroupHeartbeatResponse::default()
        };
        let (records, member) = self.apply_step(at, decided);
        let session_ms = i64::from(at.config.session_timeout_ms);
        self.timers.set(&member.id, TimerKind::Session, at.now_ms + session_ms);
        self.timers.cancel(&member.id, TimerKind::Join);
        self.timers.cancel(&member.id, TimerKind::Sync);
        Ok(Answer { records, response, downgrade: None })
    }

    /// Computes the records of an update: subscription, group epoch, target and current assignment.
    pub(super) fn decide(
        &self,
        at: &Context<'_>,
        update: MemberUpdate<'_>,
    ) -> Result<Decided, GroupError> {
        let MemberUpdate { before, after, owned, .. } = &update;
        let change = Change { before, after };
        let Subscribed { mut records, epoch, changed, resolve } = self.subscribe(at, &update)?;
        let (target_epoch, target) = self.update_target(at, epoch, change, &mut records);
        let member = self.reconcile(at, after, target_epoch, &target, changed, *owned)?;
        let reconciled = member != *after;
        if reconciled {
            records.push(records::assignment(&self.id, &member));
        }
        let assignment_changed = before.assigned != member.assigned;
        Ok(Decided { records, member, assignment_changed, reconciled, resolve })
    }

    /// Computes the records for a changed subscription and for the new group epoch.
    pub(super) fn subscribe(
        &self,
        at: &Context<'_>,
        update: &MemberUpdate<'_>,
    ) -> Result<Subscribed, GroupError> {
        let change = Change { before: &update.before, after: &update.after };
        let mut records = update.records.clone();
        if update.before != update.after {
            records.push(records::member_metadata(&self.id, &update.after));
        }
        let names_changed = update.before.topics != update.after.topics;
        let regex = self.change_regex(at, update.client, change, &mut records)?;
        let regex_bumps = if update.regex_bumps { regex.changed } else { regex.resolved };
        let epoch = self.bump_epoch(at, change, names_changed || regex_bumps, &mut records);
        let changed = names_changed || regex.changed;
        Ok(Subscribed { records, epoch, changed, resolve: regex.resolve })
    }

    pub(super) fn reconcile(
        &self,
        at: &Context<'_>,
        member: &Member,
        target_epoch: i32,
        target: &Partitions,
        subscription_changed: bool,
        owned: Option<&[TopicPartitions]>,
    ) -> Result<Member, GroupError> {
        if !subscription_changed && member.is_reconciled_to(target_epoch) {
            return Ok(member.clone());
        }
        let goal = Goal {
            epoch: target_epoch,
            target,
            subscribed: self.subscribed_topics(member, at.topics).into_keys().collect(),
            subscription_changed,
            owned,
            is_held: &|topic, partition| self.owner(topic, partition).is_some(),
        };
        goal.reconcile(member)
    }

    /// Applies a decided step and updates the rebalance timer. The caller sets the session timer.
    pub(super) fn apply_step(
        &mut self,
        at: &Context<'_>,
        decided: Decided,
    ) -> (Vec<GroupRecord>, Member) {
        let Decided { records, member, reconciled, resolve, .. } = decided;
        self.apply(&records);
        self.compared_version = Some(at.topics.version());
        self.resolving = self.resolving.take().or(resolve);
        if reconciled && !member.is_classic() {
            self.expect_rebalance(at.now_ms, &member);
        }
        (records, member)
    }

    /// Sets or cancels the member's deadline for revoking partitions.
    pub(super) fn expect_rebalance(&mut self, now_ms: i64, member: &Member) {
        let kind = TimerKind::Rebalance { epoch: member.epoch };
        if member.state == MemberState::UnrevokedPartitions {
            let timeout_ms = i64::from(member.rebalance_timeout_ms);
            self.timers.set(&member.id, kind, now_ms + timeout_ms);
        } else {
            self.timers.cancel(&member.id, kind);
        }
    }

    pub(super) fn apply(&mut self, records: &[GroupRecord]) {
        for record in records {
            self.replay(record);
        }
    }

    fn dynamic_member(
        &self,
        id: &str,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<Member, GroupError> {
        let member = match self.members.get(id) {
            Some(member) => member.clone(),
            None if request.member_epoch == EPOCH_JOIN => return Ok(Member::new(id)),
            None => return Err(self.member(id).expect_err("there is no such member")),
        };
        check::member_epoch(&member, request.member_epoch, request.topic_partitions.as_deref())?;
        Ok(member)
    }

    fn joining_or_static(
        &self,
        id: &str,
        instance_id: &str,
        request: &ConsumerGroupHeartbeatRequest,
        records: &mut Vec<GroupRecord>,
    ) -> Result<Member, GroupError> {
        if request.member_epoch == EPOCH_JOIN {
            return self.joining_static_member(id, instance_id, false, records);
        }
        let existing =
            self.static_member(instance_id).ok_or_else(|| check::unknown_instance(instance_id))?;
        check::instance_not_fenced(existing, id, instance_id)?;
        let owned = request.topic_partitions.as_deref();
        check::member_epoch(existing, request.member_epoch, owned)?;
        Ok(existing.clone())
    }

    /// Handles the join of a static member, which is either new or replaces a member that has left
    /// temporarily. If the old or the new member uses the classic protocol, the old member is
    /// replaced even though it has not left.
    pub(super) fn joining_static_member(
        &self,
        id: &str,
        instance_id: &str,
        classic: bool,
        records: &mut Vec<GroupRecord>,
    ) -> Result<Member, GroupError> {
        let Some(existing) = self.static_member(instance_id) else {
            return Ok(self.members.get(id).cloned().unwrap_or_else(|| Member::new(id)));
        };
        if !classic && !existing.is_classic() {
            check::instance_released(existing, id, instance_id)?;
        }
        let mut member = existing.clone();
        member.id = id.to_string();
        member.epoch = 0;
        member.previous_epoch = 0;
        records::remove_member(&self.id, &existing.id, records);
        records.push(records::member_metadata(&self.id, &member));
        let target = self.target.get(&existing.id).cloned().unwrap_or_default();
        records.push(records::target(&self.id, id, &target));
        records.push(records::assignment(&self.id, &member));
        Ok(member)
    }

    fn leave(
        &mut self,
        at: &Context<'_>,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<Answer<ConsumerGroupHeartbeatResponse>, GroupError> {
        let member = match request.instance_id.as_deref() {
            None => self.member(&request.member_id)?,
            Some(instance) => {
                let member = self
                    .static_member(instance)
                    .ok_or_else(|| check::unknown_instance(instance))?;
                check::instance_not_fenced(member, &request.member_id, instance)?;
                member
            }
        };
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        };
        if request.instance_id.is_some() && request.member_epoch == EPOCH_LEAVE_STATIC {
            let records = vec![records::assignment(&self.id, &after_static_leave(member))];
            self.apply(&records);
            return Ok(Answer { records, response, downgrade: None });
        }
        let gone = [member.id.clone()].into();
        let fenced = self.fence(at, &gone)?;
        Ok(Answer { records: fenced.records, response, downgrade: fenced.downgrade })
    }
}

/// The state of a static member after it leaves temporarily. The member keeps its assigned
/// partitions, and releases the partitions that were pending revocation.
fn after_static_leave(member: &Member) -> Member {
    let mut gone = member.clone();
    gone.epoch = LEAVE_GROUP_STATIC_EPOCH;
    gone.revoking.clear();
    for epoch in gone.assigned.values_mut().flat_map(|of_topic| of_topic.values_mut()) {
        *epoch = 0;
    }
    gone
}

fn updated(before: &Member, client: &Client, request: &ConsumerGroupHeartbeatRequest) -> Member {
    let mut member = before.clone();
    let or_before = |sent: &Option<String>, before: Option<String>| sent.clone().or(before);
    member.instance_id = or_before(&request.instance_id, member.instance_id);
    member.rack_id = or_before(&request.rack_id, member.rack_id);
    member.assignor = or_before(&request.server_assignor, member.assignor);
    member.regex = or_before(&request.subscribed_topic_regex, member.regex);
    if request.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
    }
    if let Some(topics) = &request.subscribed_topic_names {
        member.topics = topics.iter().cloned().collect();
    }
    member.client_id = client.id.clone();
    member.client_host = client.host.clone();
    member.classic = None;
    member
}

/// The member's assignment, without the topics that `rights` hide. Its regular expression may have
/// been resolved, or its group upgraded, with the rights of another member.
fn assignment(at: &Context<'_>, member: &Member, rights: Option<&KeptRights>) -> Assignment {
    let is_visible =
        |id| at.topics.with_id(id).is_some_and(|(name, _)| rules::may_see(rights, name));
    let shown = member.assigned.iter().filter(|(id, _)| rights.is_none() || is_visible(**id));
    let of_topic = |(topic, of): (&Uuid, &BTreeMap<i32, i32>)| TopicPartitions {
        topic_id: *topic,
        partitions: of.keys().copied().collect(),
    };
    Assignment { topic_partitions: shown.map(of_topic).collect() }
}
