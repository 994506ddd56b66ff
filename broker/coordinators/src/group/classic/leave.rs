//! LeaveGroup and Heartbeat (rules 70, 71 of `wire/PROTOCOL.md`).

use ringlog_wire::ErrorCode;
use ringlog_wire::api::heartbeat::HeartbeatRequest;
use ringlog_wire::api::leave_group::{LeaveGroupResponse, MemberIdentity, MemberResponse};

use super::{ClassicContext, ClassicGroup, ClassicGroupState};

impl ClassicGroup {
    /// Handles a Heartbeat.
    pub fn heartbeat(
        &mut self,
        context: &mut ClassicContext,
        request: &HeartbeatRequest,
    ) -> ErrorCode {
        let instance_id = request.group_instance_id.as_deref();
        if let Err(error) = self.check_member(&request.member_id, instance_id) {
            return error;
        }
        if request.generation_id != self.generation {
            return ErrorCode::IllegalGeneration;
        }
        self.restart_session(context, &request.member_id);
        match self.state {
            ClassicGroupState::Empty => ErrorCode::UnknownMemberId,
            ClassicGroupState::PreparingRebalance => ErrorCode::RebalanceInProgress,
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => ErrorCode::None,
        }
    }

    /// Handles a LeaveGroup, which names members by member id or instance id.
    pub fn leave(
        &mut self,
        context: &mut ClassicContext,
        who: Vec<MemberIdentity>,
    ) -> LeaveGroupResponse {
        let mut members = Vec::with_capacity(who.len());
        for MemberIdentity { member_id, group_instance_id, .. } in who {
            let instance_id = group_instance_id.as_deref();
            let found = self.who_leaves(&member_id, instance_id);
            let error_code = match found {
                Ok(id) => {
                    self.remove(context, &id, ErrorCode::UnknownMemberId);
                    ErrorCode::None
                }
                Err(error) => error,
            };
            members.push(MemberResponse { member_id, group_instance_id, error_code });
        }
        if members.iter().any(|member| member.error_code.is_none()) {
            match self.state {
                ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                    self.prepare_rebalance(context)
                }
                ClassicGroupState::PreparingRebalance => self.complete_if_all_joined(context),
                ClassicGroupState::Empty => {}
            }
        }
        LeaveGroupResponse { members, ..Default::default() }
    }

    fn who_leaves(&self, id: &str, instance_id: Option<&str>) -> Result<String, ErrorCode> {
        if id.is_empty() {
            let owner = instance_id.and_then(|instance_id| self.instances.get(instance_id));
            return owner.map(|id| id.to_string()).ok_or(ErrorCode::UnknownMemberId);
        }
        if !self.is_pending(id) {
            self.check_member(id, instance_id)?;
        }
        Ok(id.to_owned())
    }
}
