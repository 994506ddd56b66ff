//! Routes JoinGroup, SyncGroup, Heartbeat and LeaveGroup to their group.

use std::sync::Arc;

use ringlog_wire::api::heartbeat::HeartbeatRequest;
use ringlog_wire::api::join_group::JoinGroupResponse;
use ringlog_wire::api::leave_group::{
    LeaveGroupRequest, LeaveGroupResponse, MemberIdentity, MemberResponse,
};
use ringlog_wire::api::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ringlog_wire::{ErrorCode, Uuid};

use super::classic::{self, ClassicContext, ClassicGroup, JoiningMember};
use super::config::MEMBER_ID_BYTES_MAX;
use super::consumer::{ConsumerGroupMember, GroupOutcome};
use super::event::{GroupOutput, GroupResponse};
use super::kind::Group;
use super::{EventContext, GroupCoordinator, records};
use crate::RequestTicket;

/// Up to this LeaveGroup version, the request names 1 member and the response has no member list.
const LEAVE_VERSION_ONE_MEMBER: i16 = 2;
/// The memory use of a new group with one member in bytes, excluding the data in its request.
const NEW_MEMBER_BYTES: usize = 5_120;
/// The memory overhead in bytes of a topic that a member of a consumer group subscribes to.
const TOPIC_BYTES: usize = 256;

impl GroupCoordinator {
    pub(super) fn join(
        &mut self,
        at: EventContext<'_>,
        joining: JoiningMember,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut GroupOutput,
    ) {
        let group_id = joining.request.group_id.clone();
        let id = joining.request.member_id.clone();
        let refuse = |error_code| {
            let member_id = id.clone();
            GroupResponse::JoinGroup(JoinGroupResponse {
                member_id,
                error_code,
                ..Default::default()
            })
        };
        if group_id.is_empty() {
            return out.respond(joining.to, refuse(ErrorCode::InvalidGroupId));
        }
        let instance_bytes = joining.request.group_instance_id.as_ref().map_or(0, String::len);
        if id.len().max(instance_bytes) > MEMBER_ID_BYTES_MAX {
            return out.respond(joining.to, refuse(ErrorCode::InvalidRequest));
        }
        let sessions = self.config.session_timeout_ms_min..=self.config.session_timeout_ms_max;
        if !sessions.contains(&joining.request.session_timeout_ms) {
            return out.respond(joining.to, refuse(ErrorCode::InvalidSessionTimeout));
        }
        let group = self.groups.get(group_id.as_str());
        let is_consumer_group = matches!(group, Some(Group::Consumer(_)));
        // A classic group replaces an empty consumer or streams group.
        let is_replaced = matches!(group, Some(Group::Consumer(_) | Group::Streams(_)))
            && group.is_some_and(|group| group.any().is_empty());
        let exists = group.is_some() && !is_replaced;
        if exists && !is_consumer_group && !matches!(group, Some(Group::Classic(_))) {
            let error_code = ErrorCode::InconsistentGroupProtocol;
            let response = JoinGroupResponse { error_code, ..Default::default() };
            return out.respond(joining.to, GroupResponse::JoinGroup(response));
        }
        if !exists && !id.is_empty() {
            return out.respond(joining.to, refuse(ErrorCode::UnknownMemberId));
        }
        if !self.has_capacity_for(&group_id, &joining) {
            return out.respond(joining.to, refuse(ErrorCode::CoordinatorNotAvailable));
        }
        if is_consumer_group && exists {
            // A consumer group answers a classic-protocol member immediately.
            let JoiningMember { to, client, version, request } = joining;
            let joined = self.on_consumer(at, &group_id, out, |group, at| {
                group.classic_join(at, &client, version, &request, ids)
            });
            return out.respond(
                to,
                joined.map_or_else(|error| refuse(error.code), GroupResponse::JoinGroup),
            );
        }
        if is_replaced && let Some(group) = self.groups.get(group_id.as_str()) {
            let tombstones = group.any().tombstones();
            self.decide(tombstones, out);
        }
        if !exists {
            let group = ClassicGroup::new(Arc::from(group_id.as_str()), Some(at.now_ms));
            // Like Kafka, write a new group's record before its first member joins.
            out.records.push(records::group(&group_id, Some(group.written_new())));
            self.position += 1;
            self.insert(group.id.clone(), Group::Classic(Box::new(group)));
        }
        self.on_classic(at.now_ms, &group_id, out, |group, context| {
            group.join(context, joining, ids)
        });
    }

    /// Whether the join fits into the memory.
    fn has_capacity_for(&self, group_id: &str, joining: &JoiningMember) -> bool {
        let id = joining.request.member_id.as_str();
        let known = self.groups.get(group_id).and_then(|group| match group {
            Group::Classic(group) => {
                group.member(id).map(|member| classic::protocols_bytes(&member.protocols))
            }
            Group::Consumer(group) => group.members.get(id).map(ConsumerGroupMember::classic_bytes),
            _ => None,
        });
        let mut bytes = joining.bytes();
        // A consumer group also keeps the names in each member's subscription.
        if let Some(Group::Consumer(group)) = self.groups.get(group_id) {
            let before = group.members.get(id).map_or(0, |member| member.topics.len());
            bytes += TOPIC_BYTES * joining.topic_count().saturating_sub(before);
        }
        match known {
            Some(before) => self.admit(group_id, bytes.saturating_sub(before)),
            None => self.admit(group_id, bytes + NEW_MEMBER_BYTES + 3 * group_id.len()),
        }
    }

    pub(super) fn sync(
        &mut self,
        at: EventContext<'_>,
        to: RequestTicket,
        request: SyncGroupRequest,
        out: &mut GroupOutput,
    ) {
        let group_id = request.group_id.clone();
        let refuse = |error_code| {
            GroupResponse::Sync(SyncGroupResponse { error_code, ..Default::default() })
        };
        if group_id.is_empty() {
            return out.respond(to, refuse(ErrorCode::InvalidGroupId));
        }
        let growth = match self.groups.get(group_id.as_str()) {
            Some(Group::Classic(group)) => group.growth_by(&request),
            Some(Group::Consumer(_)) => {
                let synced = self.on_consumer(at, &group_id, out, |group, at| {
                    group.classic_sync(at, &request).map(GroupOutcome::only)
                });
                return out
                    .respond(to, synced.map_or_else(|it| refuse(it.code), GroupResponse::Sync));
            }
            _ => return out.respond(to, refuse(ErrorCode::UnknownMemberId)),
        };
        let has_capacity = self.admit(&group_id, growth);
        let mut refusal = None;
        self.on_classic(at.now_ms, &group_id, out, |group, context| {
            refusal = group.sync(context, to, request, has_capacity);
        });
        if let Some(reason) = refusal {
            self.meter.note_refusal(&group_id, reason);
        }
    }

    pub(super) fn heartbeat(
        &mut self,
        at: EventContext<'_>,
        request: &HeartbeatRequest,
        out: &mut GroupOutput,
    ) -> ErrorCode {
        if request.group_id.is_empty() {
            return ErrorCode::InvalidGroupId;
        }
        let GroupCoordinator { config, groups, timers, .. } = self;
        match groups.get_mut(request.group_id.as_str()) {
            Some(Group::Classic(group)) => group
                .heartbeat(&mut ClassicContext { now_ms: at.now_ms, config, timers, out }, request),
            Some(Group::Consumer(_)) => {
                let result = self.on_consumer(at, &request.group_id, out, |group, at| {
                    group.classic_heartbeat(at, request).map(GroupOutcome::only)
                });
                result.map_or_else(|error| error.code, |response| response.error_code)
            }
            _ => ErrorCode::UnknownMemberId,
        }
    }

    pub(super) fn leave(
        &mut self,
        at: EventContext<'_>,
        version: i16,
        request: LeaveGroupRequest,
        out: &mut GroupOutput,
    ) -> LeaveGroupResponse {
        let LeaveGroupRequest { group_id, member_id, members } = request;
        if group_id.is_empty() {
            let error_code = ErrorCode::InvalidGroupId;
            return LeaveGroupResponse { error_code, ..Default::default() };
        }
        let names_one_member = version <= LEAVE_VERSION_ONE_MEMBER;
        let members = if names_one_member {
            vec![MemberIdentity { member_id, ..Default::default() }]
        } else {
            members
        };
        let mut response = LeaveGroupResponse::default();
        match self.groups.get(group_id.as_str()) {
            Some(Group::Classic(_)) => {
                let leave = |group: &mut ClassicGroup, context: &mut ClassicContext| {
                    response = group.leave(context, members);
                };
                self.on_classic(at.now_ms, &group_id, out, leave);
            }
            Some(Group::Consumer(_)) => {
                match self.on_consumer(at, &group_id, out, |it, at| it.classic_leave(at, &members))
                {
                    Ok(results) => response.members = results,
                    Err(error) => response.error_code = error.code,
                }
            }
            _ => {
                let refuse = |who: MemberIdentity| MemberResponse {
                    member_id: who.member_id,
                    group_instance_id: who.group_instance_id,
                    error_code: ErrorCode::UnknownMemberId,
                };
                response.members = members.into_iter().map(refuse).collect();
            }
        }
        if names_one_member {
            let member = std::mem::take(&mut response.members).pop();
            let member_error = member.map_or(ErrorCode::None, |member| member.error_code);
            if response.error_code.is_none() {
                response.error_code = member_error;
            }
        }
        response
    }
}
