//! Converts a classic group to and from a consumer group.

use std::sync::Arc;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::join_group::JoinGroupRequestProtocol;
use ringlog_wire::records::group::ClassicProtocol;

use super::{ClassicContext, ClassicGroup, ClassicGroupMember, ClassicGroupState};
use crate::group::consumer::{ClassicMember, ClassicSnapshot};

impl ClassicGroup {
    /// A snapshot of the group, from which a consumer group can be built.
    pub fn snapshot(&self) -> ClassicSnapshot {
        let tell = |member: &ClassicGroupMember| ClassicMember {
            member_id: member.id.to_string(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.session_timeout_ms,
            protocols: member.protocols.iter().cloned().map(told).collect(),
            assignment: member.assignment.clone(),
        };
        ClassicSnapshot {
            group_id: self.id.to_string(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            members: self.members().map(tell).collect(),
        }
    }

    /// Prepares for replacement by another group: cancels timers and tells waiting members to
    /// rejoin.
    pub fn retire(&self, context: &mut ClassicContext) {
        for member in self.members() {
            if let Some(ticket) = member.join {
                context.join_error(ticket, &member.id, ErrorCode::RebalanceInProgress);
            }
            if let Some(ticket) = member.sync {
                context.sync_error(ticket, ErrorCode::RebalanceInProgress);
            }
        }
        self.end(context.timers);
    }

    /// Builds the stable classic group that replaces a downgraded consumer group.
    pub fn downgraded(id: Arc<str>, group: ClassicSnapshot, now_ms: i64) -> ClassicGroup {
        let ClassicSnapshot { generation, protocol_type, protocol_name, members, .. } = group;
        assert!(!members.is_empty(), "somebody is left");
        let kind = protocol_type.unwrap_or_default();
        let mut classic = ClassicGroup::new(id, Some(now_ms));
        for member in members {
            let member = ClassicGroupMember {
                id: Arc::from(member.member_id),
                instance_id: member.instance_id,
                client_id: member.client_id,
                client_host: member.client_host,
                rebalance_timeout_ms: member.rebalance_timeout_ms,
                session_timeout_ms: member.session_timeout_ms,
                protocols: member.protocols.into_iter().map(known).collect(),
                assignment: member.assignment,
                is_new: false,
                join: None,
                sync: None,
            };
            classic.add(member, &kind);
        }
        classic.state = ClassicGroupState::Stable;
        classic.protocol_name = protocol_name;
        classic.generation = generation;
        classic.update_subscriptions();
        classic
    }

    /// Starts the group after a downgrade: restarts sessions, and rebalances if necessary.
    pub fn start_after_downgrade(&mut self, context: &mut ClassicContext, rebalance: bool) {
        let ids: Vec<_> = self.members.keys().cloned().collect();
        for id in &ids {
            self.restart_session(context, id);
        }
        if rebalance {
            self.prepare_rebalance(context);
        }
    }
}

fn told(JoinGroupRequestProtocol { name, metadata }: JoinGroupRequestProtocol) -> ClassicProtocol {
    ClassicProtocol { name, metadata }
}

fn known(ClassicProtocol { name, metadata }: ClassicProtocol) -> JoinGroupRequestProtocol {
    JoinGroupRequestProtocol { name, metadata }
}
