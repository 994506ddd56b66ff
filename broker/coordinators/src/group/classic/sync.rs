//! SyncGroup: distributes the leader's assignment (rule 69 of `wire/PROTOCOL.md`).

use std::collections::HashMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::sync_group::{SyncGroupRequest, SyncGroupResponse};

use super::{ClassicContext, ClassicGroup, ClassicGroupState};
use crate::RequestTicket;
use crate::group::records;
use crate::group::timers::GroupTimer;
use crate::memory::RefusalReason;

impl ClassicGroup {
    /// The most bytes that a SyncGroup adds to the group.
    pub fn growth_by(&self, request: &SyncGroupRequest) -> usize {
        if self.state != ClassicGroupState::CompletingRebalance
            || !self.is_leader(&request.member_id)
        {
            return 0;
        }
        let after: usize = request.assignments.iter().map(|part| part.assignment.len()).sum();
        after.saturating_sub(self.members().map(|member| member.assignment.len()).sum())
    }

    /// Handles a SyncGroup. The leader's request carries all assignments, which are refused unless
    /// the memory `has_capacity` for them. Returns any other reason for which they are refused.
    pub fn sync(
        &mut self,
        context: &mut ClassicContext,
        to: RequestTicket,
        request: SyncGroupRequest,
        has_capacity: bool,
    ) -> Option<RefusalReason> {
        if let Err(error) = self.check_sync(&request) {
            context.sync_error(to, error);
            return None;
        }
        let id = request.member_id.as_str();
        match self.state {
            ClassicGroupState::Empty => context.sync_error(to, ErrorCode::UnknownMemberId),
            ClassicGroupState::PreparingRebalance => {
                context.sync_error(to, ErrorCode::RebalanceInProgress)
            }
            ClassicGroupState::CompletingRebalance => {
                let Some(member) = self.members.get_mut(id) else { unreachable!("checked") };
                if let Some(ticket) = member.sync.replace(to) {
                    context.sync_error(ticket, ErrorCode::RebalanceInProgress);
                }
                self.synced(context, id);
                if self.is_leader(id) {
                    return self.assign(context, request, has_capacity);
                }
            }
            ClassicGroupState::Stable => {
                self.synced(context, id);
                context.sync_response(to, self.part_of(id));
            }
        }
        None
    }

    fn check_sync(&self, request: &SyncGroupRequest) -> Result<(), ErrorCode> {
        self.check_member(&request.member_id, request.group_instance_id.as_deref())?;
        if request.generation_id != self.generation {
            return Err(ErrorCode::IllegalGeneration);
        }
        let differs =
            |offered: &Option<String>, is: &Option<String>| offered.is_some() && offered != is;
        if differs(&request.protocol_type, &self.protocol_type)
            || differs(&request.protocol_name, &self.protocol_name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn synced(&mut self, context: &mut ClassicContext, id: &str) {
        self.pending_syncs.remove(id);
        if self.pending_syncs.is_empty() {
            context.timers.cancel(GroupTimer::Sync(self.id.clone()));
        }
    }

    fn part_of(&self, id: &str) -> SyncGroupResponse {
        SyncGroupResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: self.members.get(id).map(|m| m.assignment.clone()).unwrap_or_default(),
            ..Default::default()
        }
    }

    /// Stores the leader's assignment, writes the group to the log and makes the group stable.
    fn assign(
        &mut self,
        context: &mut ClassicContext,
        request: SyncGroupRequest,
        has_capacity: bool,
    ) -> Option<RefusalReason> {
        let parts = request.assignments.into_iter();
        self.set_assignments(parts.map(|part| (part.member_id, part.assignment)).collect());
        let before = self.state;
        let before_ms = self.state_since_ms;
        self.enter(ClassicGroupState::Stable, context.now_ms);
        let record = records::group(&self.id, Some(self.written()));
        let fits = records::fit(std::slice::from_ref(&record), context.config.batch_bytes_max);
        if fits && has_capacity {
            context.out.records.push(record);
            self.respond_to_syncs(context, ErrorCode::None);
            return None;
        }
        // As after a failed write in Kafka, all members get an error and rejoin.
        self.state = before;
        self.state_since_ms = before_ms;
        self.set_assignments(HashMap::new());
        let error =
            if fits { ErrorCode::CoordinatorNotAvailable } else { ErrorCode::UnknownServerError };
        self.respond_to_syncs(context, error);
        self.prepare_rebalance(context);
        (!fits).then_some(RefusalReason::BatchTooLarge)
    }

    /// Answers every pending SyncGroup with the member's assignment or with `error`, and restarts
    /// those members' session timers.
    pub(super) fn respond_to_syncs(&mut self, context: &mut ClassicContext, error: ErrorCode) {
        let waiting = self.members.values_mut();
        let waiting = waiting.filter_map(|m| m.sync.take().map(|ticket| (m.id.clone(), ticket)));
        let waiting: Vec<_> = waiting.collect();
        for (id, ticket) in waiting {
            match error {
                ErrorCode::None => context.sync_response(ticket, self.part_of(&id)),
                error => context.sync_error(ticket, error),
            }
            self.restart_session(context, &id);
        }
    }
}
