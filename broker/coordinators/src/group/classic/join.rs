//! JoinGroup (rule 68 of `wire/PROTOCOL.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_wire::api::join_group::{
    JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::member::protocols_bytes;
use super::{ClassicContext, ClassicGroup, ClassicGroupMember, ClassicGroupState};
use super::{pending_bytes, subscription};
use crate::RequestTicket;
use crate::group::any::ClientInfo;
use crate::group::config::{GroupConfig, MEMBER_ID_BYTES_MAX};
use crate::group::timers::GroupTimer;

/// From this JoinGroup version on, a new dynamic member first gets its id with MEMBER_ID_REQUIRED,
/// and must join again with that id.
const VERSION_MEMBER_ID_REQUIRED: i16 = 4;

/// A JoinGroup request being processed.
pub(crate) struct JoiningMember {
    pub to: RequestTicket,
    pub client: ClientInfo,
    pub version: i16,
    pub request: JoinGroupRequest,
}

impl JoiningMember {
    /// Normalizes the request as Kafka does. Version 0 uses the session timeout as the rebalance
    /// timeout, and duplicate protocols are dropped.
    pub fn new(
        to: RequestTicket,
        client: ClientInfo,
        version: i16,
        mut request: JoinGroupRequest,
    ) -> JoiningMember {
        if version == 0 {
            request.rebalance_timeout_ms = request.session_timeout_ms;
        }
        let mut seen = BTreeSet::new();
        request.protocols.retain(|protocol| seen.insert(protocol.name.clone()));
        JoiningMember { to, client, version, request }
    }

    /// The number of topics that the preferred protocol subscribes to, if it is a consumer's.
    pub fn topic_count(&self) -> usize {
        let first = self.request.protocols.first();
        first.and_then(|it| subscription::topics(&it.metadata)).map_or(0, |topics| topics.len())
    }

    /// The approximate memory that the new member will use, in bytes.
    pub fn bytes(&self) -> usize {
        protocols_bytes(&self.request.protocols)
            + self.client.id.len()
            + self.request.group_instance_id.as_ref().map_or(0, String::len)
    }
}

/// Builds a member id from `prefix` and a UUID, as Kafka does. A long prefix is truncated to keep
/// the id valid.
fn member_id(prefix: &str, id: Uuid) -> Arc<str> {
    const PREFIX_BYTES_MAX: usize = MEMBER_ID_BYTES_MAX / 2;
    let prefix = ringlog_wire::text::prefix(prefix, PREFIX_BYTES_MAX);
    format!("{prefix}-{}", uuid::Uuid::from_bytes(id.0)).into()
}

/// Counts one more supporter of each protocol.
fn add_support(supported: &mut BTreeMap<String, usize>, protocols: &[JoinGroupRequestProtocol]) {
    for JoinGroupRequestProtocol { name, .. } in protocols {
        match supported.get_mut(name) {
            Some(count) => *count += 1,
            None => {
                supported.insert(name.clone(), 1);
            }
        }
    }
}

/// Counts one supporter less for each protocol, and forgets a protocol that has none left.
fn remove_support(supported: &mut BTreeMap<String, usize>, protocols: &[JoinGroupRequestProtocol]) {
    for JoinGroupRequestProtocol { name, .. } in protocols {
        match supported.get_mut(name) {
            Some(count) if *count > 1 => *count -= 1,
            _ => {
                supported.remove(name);
            }
        }
    }
}

impl ClassicGroup {
    /// Handles a JoinGroup from a new or returning member.
    pub fn join(
        &mut self,
        context: &mut ClassicContext,
        join: JoiningMember,
        ids: &mut dyn FnMut() -> Uuid,
    ) {
        let id = join.request.member_id.clone();
        if !self.has_capacity_for(&id, context.config) {
            self.remove(context, &id, ErrorCode::GroupMaxSizeReached);
            return context.join_error(join.to, "", ErrorCode::GroupMaxSizeReached);
        }
        if !self.supports(&join.request.protocol_type, &join.request.protocols) {
            return context.join_error(join.to, &id, ErrorCode::InconsistentGroupProtocol);
        }
        if !id.is_empty() {
            return self.join_known(context, join);
        }
        match join.request.group_instance_id.clone() {
            Some(instance_id) => {
                let new_id = member_id(&instance_id, ids());
                match self.instances.get(&instance_id).cloned() {
                    Some(old_id) => self.replace_static(context, join, old_id, new_id),
                    None => self.add_and_rebalance(context, join, new_id),
                }
            }
            None => {
                let new_id = member_id(&join.client.id, ids());
                if join.version < VERSION_MEMBER_ID_REQUIRED {
                    return self.add_and_rebalance(context, join, new_id);
                }
                let due_ms = context.now_ms + i64::from(join.request.session_timeout_ms.max(1));
                context.timers.set(GroupTimer::Member(self.id.clone(), new_id.clone()), due_ms);
                context.join_error(join.to, &new_id, ErrorCode::MemberIdRequired);
                let bytes = pending_bytes(&new_id);
                if self.pending_joins.insert(new_id) {
                    self.collections_bytes += bytes;
                }
            }
        }
    }

    /// Whether the group has room for this member. During a rebalance only members that have
    /// rejoined count, so an oversized group rejects the last ones.
    fn has_capacity_for(&self, id: &str, config: &GroupConfig) -> bool {
        let member = self.members.get(id);
        match self.state {
            ClassicGroupState::Empty => true,
            ClassicGroupState::PreparingRebalance => {
                member.is_some_and(|member| member.join.is_some())
                    || self.joining < config.members_max
            }
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                member.is_some() || self.members.len() < config.members_max
            }
        }
    }

    /// Whether one of these protocols is supported by all members.
    fn supports(&self, protocol_type: &str, protocols: &[JoinGroupRequestProtocol]) -> bool {
        if self.state == ClassicGroupState::Empty {
            return !protocol_type.is_empty() && !protocols.is_empty();
        }
        let common =
            |name: &str| self.supported.get(name).copied().unwrap_or(0) == self.members.len();
        self.protocol_type.as_deref() == Some(protocol_type)
            && protocols.iter().any(|protocol| common(&protocol.name))
    }

    /// Handles a JoinGroup that carries a member id.
    fn join_known(&mut self, context: &mut ClassicContext, join: JoiningMember) {
        let request = &join.request;
        if let Some(id) = self.pending_joins.get(&*request.member_id).cloned() {
            if request.group_instance_id.is_some() {
                // Only dynamic members are given an id before they join.
                let error = ErrorCode::UnknownServerError;
                return context.join_error(join.to, &request.member_id, error);
            }
            return self.add_and_rebalance(context, join, id);
        }
        let instance_id = request.group_instance_id.as_deref();
        if let Err(error_code) = self.check_member(&request.member_id, instance_id) {
            let member_id = request.member_id.clone();
            let error = JoinGroupResponse {
                member_id,
                error_code,
                protocol_name: None,
                ..Default::default()
            };
            return context.join_response(join.to, error);
        }
        let same = self.members[&*request.member_id].protocols == request.protocols;
        match self.state {
            ClassicGroupState::PreparingRebalance => self.update_and_rebalance(context, join),
            ClassicGroupState::CompletingRebalance if same => {
                // The member is retrying because its response was lost.
                let response = self.generation_for(&request.member_id);
                context.join_response(join.to, response);
            }
            ClassicGroupState::Stable if same && !self.is_leader(&request.member_id) => {
                let response = self.generation_for(&request.member_id);
                context.join_response(join.to, response);
            }
            // A leader rejoins to request a rebalance, because the input of its assignment changed.
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.update_and_rebalance(context, join)
            }
            ClassicGroupState::Empty => {
                context.join_error(join.to, &request.member_id, ErrorCode::UnknownMemberId);
            }
        }
    }

    /// The JoinGroup response for the current generation; the leader's lists all members.
    pub(super) fn generation_for(&self, id: &str) -> JoinGroupResponse {
        JoinGroupResponse {
            member_id: id.to_owned(),
            generation_id: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.leader.as_deref().unwrap_or_default().to_owned(),
            members: if self.is_leader(id) { self.members_for_leader() } else { Vec::new() },
            ..Default::default()
        }
    }

    pub(super) fn members_for_leader(&self) -> Vec<JoinGroupResponseMember> {
        let protocol = self.protocol_name.as_deref().unwrap_or_default();
        let describe = |member: &ClassicGroupMember| JoinGroupResponseMember {
            member_id: member.id.to_string(),
            group_instance_id: member.instance_id.clone(),
            metadata: member.metadata(protocol).to_vec(),
        };
        self.members().map(describe).collect()
    }

    /// Adds a member and starts a rebalance.
    fn add_and_rebalance(
        &mut self,
        context: &mut ClassicContext,
        join: JoiningMember,
        id: Arc<str>,
    ) {
        let JoiningMember { to, client, request, .. } = join;
        if self.state == ClassicGroupState::PreparingRebalance && self.from_empty {
            self.newcomers = true;
        }
        let member = ClassicGroupMember {
            id: id.clone(),
            instance_id: request.group_instance_id,
            client_id: client.id,
            client_host: client.host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols,
            assignment: Vec::new(),
            is_new: true,
            join: Some(to),
            sync: None,
        };
        self.add(member, &request.protocol_type);
        // A new member cannot send heartbeats yet, so only this timeout detects its failure. A
        // member that is alive will retry.
        let due_ms = context.now_ms + GroupConfig::NEW_MEMBER_TIMEOUT_MS;
        context.timers.set(GroupTimer::Member(self.id.clone(), id), due_ms);
        self.rebalance_or_complete(context);
    }

    fn update_and_rebalance(&mut self, context: &mut ClassicContext, join: JoiningMember) {
        let JoiningMember { to, request, .. } = join;
        let id = request.member_id.clone();
        self.update(context, &id, request, to);
        self.rebalance_or_complete(context);
    }

    /// Adds a member to the group and its indexes, without starting a rebalance.
    pub(super) fn add(&mut self, member: ClassicGroupMember, protocol_type: &str) {
        if self.members.is_empty() {
            self.protocol_type = Some(protocol_type.to_owned());
        }
        if self.leader.is_none() {
            self.leader = Some(member.id.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), member.id.clone());
        }
        self.joining += usize::from(member.join.is_some());
        add_support(&mut self.supported, &member.protocols);
        if self.pending_joins.remove(&member.id) {
            self.collections_bytes -= pending_bytes(&member.id);
        }
        self.collections_bytes += member.bytes();
        let before = self.members.insert(member.id.clone(), member);
        assert!(before.is_none(), "a member comes in once");
    }

    /// Updates a rejoining member. Its earlier JoinGroup, if still pending, gets a retriable error;
    /// Kafka drops it, but here every request is answered.
    pub(super) fn update(
        &mut self,
        context: &mut ClassicContext,
        id: &str,
        request: JoinGroupRequest,
        to: RequestTicket,
    ) {
        let Some(member) = self.members.get_mut(id) else { unreachable!("only members update") };
        let old_ticket = member.join.replace(to);
        let old_protocols = std::mem::replace(&mut member.protocols, request.protocols);
        self.collections_bytes += protocols_bytes(&member.protocols);
        self.collections_bytes -= protocols_bytes(&old_protocols);
        member.rebalance_timeout_ms = request.rebalance_timeout_ms;
        member.session_timeout_ms = request.session_timeout_ms;
        remove_support(&mut self.supported, &old_protocols);
        add_support(&mut self.supported, &member.protocols);
        match old_ticket {
            Some(ticket) => context.join_error(ticket, id, ErrorCode::RebalanceInProgress),
            None => self.joining += 1,
        }
    }

    /// Removes a member or a pending member id, and fails its pending requests with `error`.
    pub(super) fn remove(&mut self, context: &mut ClassicContext, id: &str, error: ErrorCode) {
        if let Some(pending) = self.pending_joins.take(id) {
            self.collections_bytes -= pending_bytes(&pending);
            context.timers.cancel(GroupTimer::Member(self.id.clone(), pending));
        }
        self.pending_syncs.remove(id);
        let Some(member) = self.members.remove(id) else { return };
        self.collections_bytes -= member.bytes();
        context.timers.cancel(GroupTimer::Member(self.id.clone(), member.id));
        remove_support(&mut self.supported, &member.protocols);
        if let Some(instance_id) = &member.instance_id {
            self.instances.remove(instance_id);
        }
        if self.is_leader(id) {
            self.leader = self.members.keys().next().cloned();
        }
        if let Some(ticket) = member.join {
            self.joining -= 1;
            context.join_error(ticket, "", error);
        }
        if let Some(ticket) = member.sync {
            context.sync_error(ticket, error);
        }
    }
}
