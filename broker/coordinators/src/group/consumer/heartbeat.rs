//! ConsumerGroupHeartbeat: a member joins, stays alive, changes its subscription, or leaves.

use std::collections::BTreeMap;

use ringlog_metadata::access::RightsSnapshot;
use ringlog_wire::Uuid;
use ringlog_wire::api::consumer_group_heartbeat::{
    Assignment, ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, EPOCH_JOIN,
    EPOCH_LEAVE, EPOCH_LEAVE_STATIC, TopicPartitions,
};
use ringlog_wire::records::group::GroupRecord;

use super::member::ConsumerGroupMember;
use super::reconcile::ReconciliationInput;
use super::resolving::RegexResolution;
use super::step::ConsumerGroupContext;
use super::target::MemberChange;
use super::{ClientInfo, ConsumerGroup, GroupError, GroupOutcome, check, records};
use crate::group::assignor::Partitions;
use crate::group::deadlines::MemberTimerKind;
use crate::group::membership::GroupMember;
use crate::group::rules;

/// The result of a heartbeat or join, computed but not yet applied to the group.
pub(super) struct HeartbeatDecision {
    pub records: Vec<GroupRecord>,
    /// The member's state after the step.
    pub member: ConsumerGroupMember,
    /// Whether the member's assignment changed.
    pub assignment_changed: bool,
    /// Whether `records` contains a new current assignment for the member.
    pub reconciled: bool,
    pub resolve: Option<RegexResolution>,
}

/// A requested change to a member, with the partitions that it reports as owned.
pub(super) struct MemberUpdate<'a> {
    pub client: &'a ClientInfo,
    pub before: ConsumerGroupMember,
    pub after: ConsumerGroupMember,
    pub owned: Option<&'a [TopicPartitions]>,
    /// Records that must precede the update's own.
    pub records: Vec<GroupRecord>,
    /// Whether any change of the regular expression starts a new group epoch, even if the
    /// expression is not resolved yet.
    pub regex_bumps: bool,
}

/// The result of applying a member's subscription, which is the first part of a step.
pub(super) struct SubscriptionUpdate {
    pub records: Vec<GroupRecord>,
    /// The group's epoch after the step.
    pub epoch: i32,
    /// Whether the member's subscription changed.
    pub changed: bool,
    pub resolve: Option<RegexResolution>,
}

impl ConsumerGroup {
    /// Handles a heartbeat that has passed [`ConsumerGroup::check_heartbeat`]. `ids` generates
    /// member ids for version 0.
    pub fn heartbeat(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        client: &ClientInfo,
        request: &ConsumerGroupHeartbeatRequest,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Result<GroupOutcome<ConsumerGroupHeartbeatResponse>, GroupError> {
        if matches!(request.member_epoch, EPOCH_LEAVE | EPOCH_LEAVE_STATIC) {
            return self.leave(at, request);
        }
        let joins = request.member_epoch == EPOCH_JOIN;
        self.check_size(&request.member_id, request.instance_id.as_deref(), at.config)?;
        let id = match request.member_id.as_str() {
            "" => ids().to_string(),
            id => id.to_string(),
        };
        let mut records = Vec::new();
        let owned = request.topic_partitions.as_deref();
        let before = match request.instance_id.as_deref() {
            Some(instance) if joins => {
                self.joining_static_member(&id, instance, false, &mut records)?
            }
            instance => {
                if instance.is_some() {
                    self.identify(&id, instance)?;
                }
                let lists_only_own =
                    |it: &ConsumerGroupMember| check::lists_only(owned, &it.assigned);
                let known = self.sender(&id, request.member_epoch, lists_only_own)?;
                known.cloned().unwrap_or_else(|| ConsumerGroupMember::new(&id))
            }
        };
        let after = updated(&before, client, request);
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
        self.renew_session(at.now_ms, &member.id, at.config.session_timeout_ms);
        self.deadlines.cancel(&member.id, MemberTimerKind::Join);
        self.deadlines.cancel(&member.id, MemberTimerKind::Sync);
        Ok(GroupOutcome { records, response, downgrade: None })
    }

    /// Computes the records of an update: subscription, group epoch, target and current assignment.
    pub(super) fn decide(
        &self,
        at: &ConsumerGroupContext<'_>,
        update: MemberUpdate<'_>,
    ) -> Result<HeartbeatDecision, GroupError> {
        let MemberUpdate { before, after, owned, .. } = &update;
        let change = MemberChange { before, after };
        let SubscriptionUpdate { mut records, epoch, changed, resolve } =
            self.subscribe(at, &update)?;
        let (target_epoch, target) = self.update_target(at, epoch, change, &mut records);
        let member = self.reconcile(at, after, target_epoch, &target, changed, *owned)?;
        let reconciled = member != *after;
        if reconciled {
            records.push(records::assignment(&self.id, &member.id, Some(&member)));
        }
        let assignment_changed = before.assigned != member.assigned;
        Ok(HeartbeatDecision { records, member, assignment_changed, reconciled, resolve })
    }

    /// Computes the records for a changed subscription and for the new group epoch.
    pub(super) fn subscribe(
        &self,
        at: &ConsumerGroupContext<'_>,
        update: &MemberUpdate<'_>,
    ) -> Result<SubscriptionUpdate, GroupError> {
        let change = MemberChange { before: &update.before, after: &update.after };
        let mut records = update.records.clone();
        if update.before != update.after {
            records.push(records::member_metadata(&self.id, &update.after.id, Some(&update.after)));
        }
        let names_changed = update.before.topics != update.after.topics;
        let regex = self.change_regex(at, update.client, change, &mut records)?;
        let regex_bumps = if update.regex_bumps { regex.changed } else { regex.resolved };
        let epoch = self.bump_epoch(at, change, names_changed || regex_bumps, &mut records);
        let changed = names_changed || regex.changed;
        Ok(SubscriptionUpdate { records, epoch, changed, resolve: regex.resolve })
    }

    pub(super) fn reconcile(
        &self,
        at: &ConsumerGroupContext<'_>,
        member: &ConsumerGroupMember,
        target_epoch: i32,
        target: &Partitions,
        subscription_changed: bool,
        owned: Option<&[TopicPartitions]>,
    ) -> Result<ConsumerGroupMember, GroupError> {
        if !subscription_changed && member.is_reconciled_to(target_epoch) {
            return Ok(member.clone());
        }
        let goal = ReconciliationInput {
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
        at: &ConsumerGroupContext<'_>,
        decided: HeartbeatDecision,
    ) -> (Vec<GroupRecord>, ConsumerGroupMember) {
        let HeartbeatDecision { records, member, reconciled, resolve, .. } = decided;
        self.apply(&records);
        self.compared_version = Some(at.topics.version());
        self.own.resolving = self.own.resolving.take().or(resolve);
        if reconciled && !member.is_classic() {
            self.expect_revocation(at.now_ms, &member.id);
        }
        (records, member)
    }

    pub(super) fn apply(&mut self, records: &[GroupRecord]) {
        for record in records {
            self.replay(record);
        }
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
    ) -> Result<ConsumerGroupMember, GroupError> {
        let Some(existing) = self.static_member(instance_id) else {
            return Ok(self
                .members
                .get(id)
                .cloned()
                .unwrap_or_else(|| ConsumerGroupMember::new(id)));
        };
        if !classic && !existing.is_classic() {
            check::instance_released(existing, id, instance_id)?;
        }
        let mut member = existing.clone();
        member.id = id.to_string();
        member.epoch = 0;
        member.previous_epoch = 0;
        records.extend(records::remove_member(&self.id, &existing.id));
        records.push(records::member_metadata(&self.id, &member.id, Some(&member)));
        let target = self.target.get(&existing.id).cloned().unwrap_or_default();
        records.push(records::target(&self.id, id, Some(&target)));
        records.push(records::assignment(&self.id, &member.id, Some(&member)));
        Ok(member)
    }

    fn leave(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        request: &ConsumerGroupHeartbeatRequest,
    ) -> Result<GroupOutcome<ConsumerGroupHeartbeatResponse>, GroupError> {
        let member = self.identify(&request.member_id, request.instance_id.as_deref())?;
        let response = ConsumerGroupHeartbeatResponse {
            member_id: Some(request.member_id.clone()),
            member_epoch: request.member_epoch,
            ..ConsumerGroupHeartbeatResponse::default()
        };
        if request.instance_id.is_some() && request.member_epoch == EPOCH_LEAVE_STATIC {
            let away = after_static_leave(member);
            let records = vec![records::assignment(&self.id, &away.id, Some(&away))];
            self.apply(&records);
            return Ok(GroupOutcome { records, response, downgrade: None });
        }
        let gone = [member.id.clone()].into();
        let fenced = self.fence(at, &gone)?;
        Ok(GroupOutcome { records: fenced.records, response, downgrade: fenced.downgrade })
    }
}

/// The state of a static member after it leaves temporarily. The member keeps its assigned
/// partitions, and releases the partitions that were pending revocation.
fn after_static_leave(member: &ConsumerGroupMember) -> ConsumerGroupMember {
    let mut gone = member.clone();
    gone.epoch = EPOCH_LEAVE_STATIC;
    gone.revoking.clear();
    for epoch in gone.assigned.values_mut().flat_map(|of_topic| of_topic.values_mut()) {
        *epoch = 0;
    }
    gone
}

fn updated(
    before: &ConsumerGroupMember,
    client: &ClientInfo,
    request: &ConsumerGroupHeartbeatRequest,
) -> ConsumerGroupMember {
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
fn assignment(
    at: &ConsumerGroupContext<'_>,
    member: &ConsumerGroupMember,
    rights: Option<&RightsSnapshot>,
) -> Assignment {
    let is_visible =
        |id| at.topics.with_id(id).is_some_and(|(name, _)| rules::may_see(rights, name));
    let shown = member.assigned.iter().filter(|(id, _)| rights.is_none() || is_visible(**id));
    let of_topic = |(topic, of): (&Uuid, &BTreeMap<i32, i32>)| TopicPartitions {
        topic_id: *topic,
        partitions: of.keys().copied().collect(),
    };
    Assignment { topic_partitions: shown.map(of_topic).collect() }
}
