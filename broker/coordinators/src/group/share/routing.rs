//! Routes requests and timers to share groups, and applies what the groups decide.

use std::collections::BTreeSet;

use ringlog_wire::api::delete_groups::DeletableGroupResult;
use ringlog_wire::api::share_group_describe::DescribedGroup;
use ringlog_wire::api::share_group_heartbeat::{
    EPOCH_JOIN, EPOCH_LEAVE, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::heartbeat::{self, ShareGroupChange};
use super::{
    AlterOffsets, DeleteOffsets, DescribeShareGroup, ListInitializedPartitions, ShareGroup,
    ShareGroupEvent, ShareGroupResponse, ShareHeartbeat, ShareStateCall, StateCallPurpose,
    StateResults,
};
use crate::RequestTicket;
use crate::group::any::AnyGroup;
use crate::group::kind::Group;
use crate::group::records::ModernGroupKind;
use crate::group::rules;
use crate::group::{
    self, ClientInfo, EventContext, GroupCommand, GroupCoordinator, GroupError, GroupOutput,
    GroupRecord,
};

impl GroupCoordinator {
    /// Handles an event for a share group.
    pub(in crate::group) fn share_step(
        &mut self,
        context: EventContext<'_>,
        event: ShareGroupEvent,
        out: &mut GroupOutput,
    ) {
        let (to, response) = match event {
            ShareGroupEvent::Heartbeat(to, ShareHeartbeat { client, request }) => {
                let refused = |error: GroupError| ShareGroupHeartbeatResponse {
                    error_code: error.code,
                    error_message: Some(error.message),
                    ..Default::default()
                };
                let response = self.share_heartbeat(context, &client, &request, out);
                (to, ShareGroupResponse::Heartbeat(response.unwrap_or_else(refused)))
            }
            ShareGroupEvent::Describe(to, DescribeShareGroup { group_id }) => {
                (to, ShareGroupResponse::Describe(self.describe_share_group(context, group_id)))
            }
            ShareGroupEvent::Initialized(to, ListInitializedPartitions { group_id }) => {
                let partitions =
                    self.share_group(&group_id).map(|it| it.partitions(context.topics));
                (to, ShareGroupResponse::Initialized(partitions.unwrap_or_default()))
            }
            ShareGroupEvent::AlterOffsets(to, AlterOffsets { group_id, offsets }) => {
                let new = ShareGroup::new(&group_id);
                let change = (self.share_group_or(&new))
                    .and_then(|group| group.alter_offsets(context.topics, offsets));
                return self.operate(&group_id, StateCallPurpose::AlterOffsets(to), change, out);
            }
            ShareGroupEvent::DeleteOffsets(to, DeleteOffsets { group_id, topics }) => {
                let change = (self.share_group(&group_id)).and_then(|group| {
                    group.delete_states(context.topics, BTreeSet::from_iter(topics))
                });
                return self.operate(&group_id, StateCallPurpose::DeleteOffsets(to), change, out);
            }
            ShareGroupEvent::StateAnswered { group_id, results } => {
                let Some(Group::Share(group)) = self.groups.get_mut(&group_id) else { return };
                let Some((purpose, records)) = group.end_call(context, &results) else { return };
                self.decide(records, out);
                return self.respond_to_operator(&group_id, purpose, Ok(results), out);
            }
        };
        out.respond(to, group::GroupResponse::Share(response));
    }

    fn share_group(&self, id: &str) -> Result<&ShareGroup, GroupError> {
        match self.groups.get(id) {
            Some(Group::Share(group)) => Ok(group),
            _ => Err(self.no_group(ModernGroupKind::Share, id)),
        }
    }

    /// The share group with the id of `new`, or `new` if no group has that id.
    fn share_group_or<'a>(&'a self, new: &'a ShareGroup) -> Result<&'a ShareGroup, GroupError> {
        if self.groups.contains_key(&new.id) { self.share_group(&new.id) } else { Ok(new) }
    }

    fn share_heartbeat(
        &mut self,
        context: EventContext<'_>,
        client: &ClientInfo,
        request: &ShareGroupHeartbeatRequest,
        out: &mut GroupOutput,
    ) -> Result<ShareGroupHeartbeatResponse, GroupError> {
        heartbeat::check(request)?;
        let id = request.group_id.as_str();
        let member = request.member_id.as_str();
        if request.member_epoch == EPOCH_LEAVE {
            self.share_group(id)?.member(member)?;
            self.remove_share_members(context, id, &[member], out);
            let member_id = Some(member.to_owned());
            let member_epoch = EPOCH_LEAVE;
            return Ok(ShareGroupHeartbeatResponse {
                member_id,
                member_epoch,
                ..Default::default()
            });
        }
        if request.member_epoch != EPOCH_JOIN && !self.groups.contains_key(id) {
            return Err(self.no_group_for_heartbeat(
                ModernGroupKind::Share,
                id,
                request.member_epoch,
            ));
        }
        let new = ShareGroup::new(id);
        let settings = context.topics.share_settings(id);
        let group = self.share_group_or(&new)?;
        let (change, response) = group.stay(context, &settings, client, request)?;
        self.change_share_group(id, StateCallPurpose::Subscription, change, out)?;
        let Some(Group::Share(group)) = self.groups.get_mut(id) else {
            unreachable!("a group with a member has records")
        };
        group.compared_version = Some(context.topics.version());
        group.own.retry_ms.take_if(|at_ms| *at_ms <= context.now_ms);
        group.renew_session(context.now_ms, member, settings.session_timeout_ms);
        self.timers.follow(&group.id, group.deadlines.next_ms());
        Ok(response)
    }

    /// Applies a change and sends its requests, if it fits into a batch and into the memory.
    /// The first records of a group create it.
    fn change_share_group(
        &mut self,
        id: &str,
        purpose: StateCallPurpose,
        ShareGroupChange { records, growth, requests }: ShareGroupChange,
        out: &mut GroupOutput,
    ) -> Result<(), GroupError> {
        let base = if self.groups.contains_key(id) { 0 } else { ShareGroup::new(id).bytes() };
        if growth > 0 && !self.admit(id, base + growth.unsigned_abs()) {
            return Err(rules::no_memory());
        }
        rules::check_batch(&records, self.config.batch_bytes_max)?;
        if let Some(states @ GroupRecord::ShareGroupStatePartitionMetadata { .. }) = records.last()
            && growth > 0
        {
            // The record of the results cannot be refused, and it may name each topic twice.
            rules::check_batch(std::slice::from_ref(states), self.config.batch_bytes_max / 2)?;
        }
        self.decide(records, out);
        if let Some(Group::Share(group)) = self.groups.get_mut(id).filter(|_| !requests.is_empty())
        {
            assert!(
                group.own.in_flight.replace(purpose).is_none(),
                "a group has one call in flight"
            );
            out.commands.push(GroupCommand::CallState(ShareStateCall {
                group: group.id.clone(),
                requests,
            }));
        }
        Ok(())
    }

    fn remove_share_members(
        &mut self,
        context: EventContext<'_>,
        id: &str,
        ids: &[&str],
        out: &mut GroupOutput,
    ) {
        if let Some(group) = self.share_group(id).ok().filter(|_| !ids.is_empty()) {
            self.decide(group.remove(ids, context.topics), out);
        }
        if let Some(Group::Share(group)) = self.groups.get(id) {
            self.timers.follow(&group.id, group.deadlines.next_ms());
        }
    }

    /// Removes the members of a share group whose sessions have expired.
    pub(in crate::group) fn share_due(
        &mut self,
        context: EventContext<'_>,
        id: &str,
        out: &mut GroupOutput,
    ) {
        let Some(Group::Share(group)) = self.groups.get_mut(id) else { return };
        let due = group.expired(context.now_ms, self.config.batch_bytes_max);
        let ids: Vec<&str> = due.keys().map(String::as_str).collect();
        self.remove_share_members(context, id, &ids, out);
    }

    fn describe_share_group(&self, context: EventContext<'_>, group_id: String) -> DescribedGroup {
        if let Some(Group::Share(group)) = self.groups.get(group_id.as_str())
            && !group_id.is_empty()
        {
            return group.describe(context.topics);
        }
        let (error_code, error_message) = self.no_description(ModernGroupKind::Share, &group_id);
        DescribedGroup { group_id, error_code, error_message, ..Default::default() }
    }

    /// Handles DeleteGroups for a share group. Its states are deleted first.
    pub(in crate::group) fn delete_share_group(
        &mut self,
        context: EventContext<'_>,
        to: RequestTicket,
        id: &str,
        out: &mut GroupOutput,
    ) {
        let group = self.share_group(id);
        let change =
            group.and_then(|it| it.delete_states(context.topics, it.own.states.topics().collect()));
        self.operate(id, StateCallPurpose::DeleteGroup(to), change, out);
    }

    /// Begins an operator's change. The operator is answered now, unless requests are sent.
    fn operate(
        &mut self,
        id: &str,
        purpose: StateCallPurpose,
        change: Result<ShareGroupChange, GroupError>,
        out: &mut GroupOutput,
    ) {
        let waits = change.as_ref().is_ok_and(|change| !change.requests.is_empty());
        let begun = change.and_then(|it| self.change_share_group(id, purpose, it, out));
        if begun.is_err() || !waits {
            self.respond_to_operator(id, purpose, begun.map(|()| StateResults::new()), out);
        }
    }

    fn respond_to_operator(
        &mut self,
        id: &str,
        purpose: StateCallPurpose,
        results: Result<StateResults, GroupError>,
        out: &mut GroupOutput,
    ) {
        match purpose {
            StateCallPurpose::Subscription => {}
            StateCallPurpose::AlterOffsets(to) | StateCallPurpose::DeleteOffsets(to) => {
                out.respond(to, group::GroupResponse::Share(ShareGroupResponse::Offsets(results)));
            }
            StateCallPurpose::DeleteGroup(to) => {
                let failure = match results {
                    Ok(results) => results.into_values().find_map(Result::err).map(|it| it.code),
                    Err(error) => Some(error.code),
                };
                let group_id = id.to_owned();
                let result = match failure {
                    Some(error_code) => {
                        DeletableGroupResult { group_id, error_code, error_message: None }
                    }
                    None => self.delete(group_id, out),
                };
                out.respond(to, group::GroupResponse::DeleteGroup(result));
            }
        }
    }
}
