//! A static member rejoins with a new member id (rule 71 of `wire/PROTOCOL.md`).

use std::sync::Arc;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::join_group::JoinGroupResponse;

use super::join::JoiningMember;
use super::{ClassicContext, ClassicGroup, ClassicGroupState};
use crate::group::records;
use crate::group::timers::GroupTimer;

/// From this JoinGroup version on, the response can tell a leader to skip the assignment.
const VERSION_SKIP_ASSIGNMENT: i16 = 9;

impl ClassicGroup {
    /// Replaces a static member with its new instance. A stable group does not rebalance, unless
    /// the selected protocol would change.
    pub(super) fn replace_static(
        &mut self,
        context: &mut ClassicContext,
        join: JoiningMember,
        old_id: Arc<str>,
        new_id: Arc<str>,
    ) {
        let leader_before = self.leader.clone();
        if self.state == ClassicGroupState::Stable
            && !self.replacement_fits(context, &join, &old_id, &new_id)
        {
            return context.join_error(join.to, "", ErrorCode::UnknownServerError);
        }
        self.rename(context, &old_id, &new_id);
        let JoiningMember { to, version, request, .. } = join;
        self.update(context, &new_id, request, to);
        // Kafka uses the previous instance's session timeout here, which may be shorter.
        self.restart_session(context, &new_id);
        match self.state {
            ClassicGroupState::Stable if self.protocol_name == Some(self.select_protocol()) => {
                context.out.records.push(records::group(&self.id, Some(self.written())));
                let response = self.same_generation(&new_id, leader_before, version);
                let Some(member) = self.members.get_mut(&new_id) else { unreachable!("renamed") };
                member.join = None;
                self.joining -= 1;
                context.join_response(to, response);
            }
            // A leader that is still assigning knows only the old id, so the new id would get no
            // assignment.
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                self.prepare_rebalance(context)
            }
            ClassicGroupState::PreparingRebalance => self.complete_if_all_joined(context),
            ClassicGroupState::Empty => unreachable!("an empty group has no static members"),
        }
    }

    /// Whether the group's record still fits into a batch with the member's new id and metadata.
    fn replacement_fits(
        &self,
        context: &ClassicContext,
        join: &JoiningMember,
        old: &str,
        new: &str,
    ) -> bool {
        let record = records::group(&self.id, Some(self.written()));
        let chosen = self.protocol_name.as_deref().unwrap_or_default();
        let protocols = &join.request.protocols;
        let offered = protocols.iter().find(|known| known.name == chosen);
        let growth = offered.map_or(0, |known| known.metadata.len()) + 2 * new.len();
        let shrink = self.member(old).map_or(0, |member| member.metadata(chosen).len());
        let bytes = (records::bytes(&record) + growth).saturating_sub(shrink);
        bytes + records::BATCH_OVERHEAD <= context.config.batch_bytes_max
    }

    /// Gives a member a new id. Requests pending under the old id get FENCED_INSTANCE_ID.
    fn rename(&mut self, context: &mut ClassicContext, old_id: &str, new_id: &Arc<str>) {
        let Some(mut member) = self.members.remove(old_id) else {
            unreachable!("a static name belongs to a member")
        };
        context.timers.cancel(GroupTimer::Member(self.id.clone(), member.id.clone()));
        if let Some(ticket) = member.join.take() {
            self.joining -= 1;
            let fenced = JoinGroupResponse {
                member_id: old_id.to_owned(),
                error_code: ErrorCode::FencedInstanceId,
                protocol_name: None,
                ..Default::default()
            };
            context.join_response(ticket, fenced);
        }
        if let Some(ticket) = member.sync.take() {
            context.sync_error(ticket, ErrorCode::FencedInstanceId);
        }
        if self.is_leader(old_id) {
            self.leader = Some(new_id.clone());
        }
        if self.pending_syncs.remove(old_id) {
            self.pending_syncs.insert(new_id.clone());
        }
        if let Some(instance_id) = &member.instance_id {
            self.instances.insert(instance_id.clone(), new_id.clone());
        }
        self.collections_bytes -= member.bytes();
        member.id = new_id.clone();
        member.is_new = false;
        self.collections_bytes += member.bytes();
        self.members.insert(new_id.clone(), member);
    }

    /// The response to a static member that rejoined without a rebalance. Before version 9 there is
    /// no `skip_assignment`, so a leader is shown its old id as leader and acts as a follower.
    fn same_generation(
        &self,
        id: &str,
        leader_before: Option<Arc<str>>,
        version: i16,
    ) -> JoinGroupResponse {
        let mut response = self.generation_for(id);
        if version >= VERSION_SKIP_ASSIGNMENT {
            response.skip_assignment = self.is_leader(id);
        } else {
            response.leader = leader_before.as_deref().unwrap_or_default().to_owned();
            response.members = Vec::new();
        }
        response
    }
}
