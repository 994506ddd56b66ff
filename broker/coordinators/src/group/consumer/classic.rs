//! Classic-protocol members of a consumer group, as during a rolling upgrade. They join and sync
//! without waiting for each other, and the broker computes their assignments.

use std::collections::BTreeSet;

use ringlog_wire::api::consumer_group_heartbeat::TopicPartitions;
use ringlog_wire::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::api::join_group::{JoinGroupRequest, JoinGroupResponse};
use ringlog_wire::api::leave_group::{MemberIdentity, MemberResponse};
use ringlog_wire::api::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ringlog_wire::consumer_protocol::{self, ConsumerProtocolSubscription, PROTOCOL_TYPE};
use ringlog_wire::records::group::{ClassicMemberMetadata, ClassicProtocol};
use ringlog_wire::{ErrorCode, Uuid};

use super::heartbeat::MemberUpdate;
use super::member::{ConsumerGroupMember, MemberState};
use super::step::ConsumerGroupContext;
use super::{ClientInfo, ConsumerGroup, GroupError, GroupOutcome, MigrationPolicy, migrate};
use crate::group::deadlines::MemberTimerKind;
use crate::group::membership::GroupMember;
use crate::group::rules;

/// From this JoinGroup version on, a dynamic member must obtain its id before it can join.
const MEMBER_ID_REQUIRED_VERSION: i16 = 4;

/// A classic member's parsed JoinGroup.
struct ClassicJoin<'a> {
    request: &'a JoinGroupRequest,
    client: &'a ClientInfo,
    subscription: ConsumerProtocolSubscription,
    owned: Vec<TopicPartitions>,
    rebalance_timeout_ms: i32,
}

impl ConsumerGroup {
    /// Handles a JoinGroup for a group that has members. (An empty group is instead deleted with
    /// its tombstones and replaced by a classic group.) Fails with
    /// INCONSISTENT_GROUP_PROTOCOL, GROUP_MAX_SIZE_REACHED, UNKNOWN_MEMBER_ID or
    /// FENCED_INSTANCE_ID.
    pub fn classic_join(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        client: &ClientInfo,
        version: i16,
        request: &JoinGroupRequest,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> Result<GroupOutcome<JoinGroupResponse>, GroupError> {
        self.check_join(at, request)?;
        let is_new = request.member_id.is_empty();
        let id = if is_new { ids().to_string() } else { request.member_id.clone() };
        let instance_id = request.group_instance_id.as_deref();
        self.check_size(&id, instance_id, at.config)?;
        self.check_protocols(&id, request)?;
        if is_new && instance_id.is_none() && version >= MEMBER_ID_REQUIRED_VERSION {
            return Ok(GroupOutcome::only(JoinGroupResponse {
                error_code: ErrorCode::MemberIdRequired,
                member_id: id,
                ..JoinGroupResponse::default()
            }));
        }
        let mut records = Vec::new();
        let before = match instance_id {
            None => self.members.get(&id).cloned().unwrap_or_else(|| ConsumerGroupMember::new(&id)),
            Some(instance) if is_new => {
                self.joining_static_member(&id, instance, true, &mut records)?
            }
            Some(instance) => self.identify(&id, Some(instance))?.clone(),
        };
        let replaced = instance_id.and_then(|instance| self.static_member(instance));
        let downgrades = replaced.is_some_and(|member| self.becomes_classic_with(at, member));
        let join = read_join(at, client, request)?;
        let after = joined(&before, &join);
        let owned = Some(join.owned.as_slice());
        let update = MemberUpdate { client, before, after, owned, records, regex_bumps: true };
        if downgrades {
            return self.join_and_downgrade(at, update);
        }
        let decided = self.decide(at, update)?;
        rules::check_batch(&decided.records, at.config.batch_bytes_max)?;
        let (records, member) = self.apply_step(at, decided);
        self.expect_classic(at.now_ms, &member, &join);
        Ok(GroupOutcome { records, response: join_response(&member), downgrade: None })
    }

    fn check_join(
        &self,
        at: &ConsumerGroupContext<'_>,
        request: &JoinGroupRequest,
    ) -> Result<(), GroupError> {
        if at.config.migration_policy != MigrationPolicy::Disabled {
            return Ok(());
        }
        let message = format!(
            "Cannot join the consumer group {} with the classic protocol because the group \
             migration is disabled.",
            request.group_id
        );
        Err(GroupError::new(ErrorCode::InconsistentGroupProtocol, message))
    }

    fn check_protocols(&self, id: &str, request: &JoinGroupRequest) -> Result<(), GroupError> {
        let of_all = |name: &str| self.own.classic_protocols.of(name) == self.own.classic_members;
        let supported = request.protocol_type == PROTOCOL_TYPE
            && request.protocols.iter().any(|protocol| of_all(&protocol.name));
        if supported {
            return Ok(());
        }
        let message = format!("Member {id}'s protocols are not supported.");
        Err(GroupError::new(ErrorCode::InconsistentGroupProtocol, message))
    }

    fn expect_classic(
        &mut self,
        now_ms: i64,
        member: &ConsumerGroupMember,
        join: &ClassicJoin<'_>,
    ) {
        let sync_ms = i64::from(join.rebalance_timeout_ms);
        self.deadlines.cancel(&member.id, MemberTimerKind::Join);
        self.deadlines.cancel(&member.id, MemberTimerKind::Rebalance { epoch: 0 });
        self.expect_session(now_ms, member);
        self.deadlines.set(&member.id, MemberTimerKind::Sync, now_ms + sync_ms);
    }

    /// Downgrades the group because its last consumer-protocol member, a static member, rejoins
    /// with the classic protocol.
    fn join_and_downgrade(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        update: MemberUpdate<'_>,
    ) -> Result<GroupOutcome<JoinGroupResponse>, GroupError> {
        let subscribed = self.subscribe(at, &update)?;
        let mut records = subscribed.records;
        let mut member = update.after;
        let rebalance = self.target_epoch < subscribed.epoch;
        if !rebalance {
            let target = self.target_of(&member);
            let changed = subscribed.changed;
            let next =
                self.reconcile(at, &member, self.target_epoch, &target, changed, update.owned)?;
            if next != member {
                records.push(super::records::assignment(&self.id, &next.id, Some(&next)));
            }
            member = next;
        }
        let instance = member.instance_id.as_deref().expect("only static members are replaced");
        let replaced = self.static_member(instance).expect("there is one to replace");
        let tombstones = self.tombstones_with_replaced(Some((&replaced.id, &member.id)));
        records.extend(tombstones);
        rules::check_batch(&records, at.config.batch_bytes_max)?;
        let Some(mut downgrade) = self.downgraded(at, &BTreeSet::new(), Some(&member), &records)
        else {
            let message = format!("Cannot downgrade the classic group {}.", self.id);
            return Err(GroupError::new(ErrorCode::GroupIdNotFound, message));
        };
        downgrade.rebalance = rebalance;
        let response = join_response(&member);
        Ok(GroupOutcome { records, response, downgrade: Some(downgrade) })
    }

    /// Handles a SyncGroup, with which a member fetches its assignment. Fails with
    /// UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID, ILLEGAL_GENERATION, INCONSISTENT_GROUP_PROTOCOL or
    /// REBALANCE_IN_PROGRESS.
    pub fn classic_sync(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        request: &SyncGroupRequest,
    ) -> Result<SyncGroupResponse, GroupError> {
        let member =
            self.classic_member(&request.member_id, request.group_instance_id.as_deref())?.clone();
        check_generation(&member, request.generation_id)?;
        check_same_protocol(&member, request)?;
        let is_behind = self.target_epoch > member.epoch;
        if is_behind && member.state != MemberState::UnrevokedPartitions {
            self.expect_join(at.now_ms, &member);
            let message = format!(
                "A new rebalance is triggered in group {} and member {} should rejoin to catch up.",
                self.id, member.id
            );
            return Err(GroupError::new(ErrorCode::RebalanceInProgress, message));
        }
        let metadata = first_protocol(&member).map_or(&[][..], |protocol| &protocol.metadata);
        let version = consumer_protocol::read_version(metadata).unwrap_or(0);
        let held = migrate::without_epochs(&member.assigned);
        let assignment = migrate::assignment_bytes(&held, version, at.topics);
        self.deadlines.cancel(&member.id, MemberTimerKind::Sync);
        self.expect_session(at.now_ms, &member);
        Ok(SyncGroupResponse {
            protocol_type: request.protocol_type.clone(),
            protocol_name: request.protocol_name.clone(),
            assignment,
            ..SyncGroupResponse::default()
        })
    }

    /// Handles a classic Heartbeat. REBALANCE_IN_PROGRESS in the response asks the member to
    /// rejoin. Fails with UNKNOWN_MEMBER_ID, FENCED_INSTANCE_ID or ILLEGAL_GENERATION.
    pub fn classic_heartbeat(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        request: &HeartbeatRequest,
    ) -> Result<HeartbeatResponse, GroupError> {
        let member =
            self.classic_member(&request.member_id, request.group_instance_id.as_deref())?.clone();
        check_generation(&member, request.generation_id)?;
        self.expect_session(at.now_ms, &member);
        // Without a consumer-protocol member, no heartbeat computes the new target, so a rejoin
        // must trigger it once the assignment interval allows.
        let is_behind = member.epoch < self.target_epoch
            || (member.epoch < self.epoch
                && !self.is_target_fresh(at.now_ms, at.config.assignment_interval_ms));
        let must_join = is_behind
            || member.state == MemberState::UnrevokedPartitions
            || (member.state == MemberState::UnreleasedPartitions && !self.is_waiting(&member));
        let mut response = HeartbeatResponse::default();
        if must_join {
            response.error_code = ErrorCode::RebalanceInProgress;
            self.expect_join(at.now_ms, &member);
        }
        Ok(response)
    }

    /// Handles a LeaveGroup, which can name several members (only 1 up to version 2).
    pub fn classic_leave(
        &mut self,
        at: &ConsumerGroupContext<'_>,
        identities: &[MemberIdentity],
    ) -> Result<GroupOutcome<Vec<MemberResponse>>, GroupError> {
        let mut leaving = BTreeSet::new();
        let mut members = Vec::new();
        for identity in identities {
            let found = self.leaving_member(identity).map(|member| member.id.clone());
            members.push(MemberResponse {
                member_id: identity.member_id.clone(),
                group_instance_id: identity.group_instance_id.clone(),
                error_code: found.as_ref().err().map_or(ErrorCode::None, |refusal| refusal.code),
            });
            leaving.extend(found);
        }
        let fenced = self.fence(at, &leaving)?;
        Ok(GroupOutcome { records: fenced.records, response: members, downgrade: fenced.downgrade })
    }

    fn leaving_member(
        &self,
        identity: &MemberIdentity,
    ) -> Result<&ConsumerGroupMember, GroupError> {
        let instance = identity.group_instance_id.as_deref();
        match instance.and_then(|instance| self.static_member(instance)) {
            // An operator removes a static member by its instance id alone.
            Some(member) if identity.member_id.is_empty() => Ok(member),
            _ => self.identify(&identity.member_id, instance),
        }
    }

    fn classic_member(
        &self,
        id: &str,
        instance: Option<&str>,
    ) -> Result<&ConsumerGroupMember, GroupError> {
        let member = self.identify(id, instance)?;
        if member.is_classic() {
            return Ok(member);
        }
        let message = format!("Member {} does not use the classic protocol.", member.id);
        Err(GroupError::new(ErrorCode::UnknownMemberId, message))
    }

    fn expect_join(&mut self, now_ms: i64, member: &ConsumerGroupMember) {
        let at_ms = now_ms + i64::from(member.rebalance_timeout_ms);
        self.deadlines.set_if_absent(&member.id, MemberTimerKind::Join, at_ms);
    }

    fn expect_session(&mut self, now_ms: i64, member: &ConsumerGroupMember) {
        let classic = member.classic.as_ref().expect("a member of the classic protocol");
        self.renew_session(now_ms, &member.id, classic.session_timeout_ms);
    }

    /// Whether another member still owns a partition that the target assigns to `member`.
    fn is_waiting(&self, member: &ConsumerGroupMember) -> bool {
        let target = self.target.get(&member.id).into_iter().flatten();
        target.flat_map(|(topic, of)| of.iter().map(move |p| (*topic, *p))).any(
            |(topic, partition)| {
                let has = member.assigned.get(&topic).is_some_and(|of| of.contains_key(&partition));
                !has && self.owner(topic, partition).is_some()
            },
        )
    }
}

fn read_join<'a>(
    at: &ConsumerGroupContext<'_>,
    client: &'a ClientInfo,
    request: &'a JoinGroupRequest,
) -> Result<ClassicJoin<'a>, GroupError> {
    let metadata = request.protocols.first().map_or(&[][..], |protocol| &protocol.metadata);
    let subscription = ConsumerProtocolSubscription::from_bytes(metadata).map_err(|_| {
        GroupError::new(
            ErrorCode::InconsistentGroupProtocol,
            "Malformed embedded consumer protocol in subscription deserialization.",
        )
    })?;
    let owned = subscription.owned_partitions.iter().filter_map(|topic| {
        let (topic_id, _) = at.topics.named(&topic.topic)?;
        Some(TopicPartitions { topic_id, partitions: topic.partitions.clone() })
    });
    let owned = owned.collect();
    // Version 0 has no rebalance timeout, so the session timeout is used instead.
    let rebalance_timeout_ms = match request.rebalance_timeout_ms {
        -1 => request.session_timeout_ms,
        timeout_ms => timeout_ms,
    };
    Ok(ClassicJoin { request, client, subscription, owned, rebalance_timeout_ms })
}

fn joined(before: &ConsumerGroupMember, join: &ClassicJoin<'_>) -> ConsumerGroupMember {
    let mut member = before.clone();
    member.instance_id = join.request.group_instance_id.clone().or(member.instance_id);
    let rack_id = join.subscription.rack_id.clone().filter(|rack| !rack.is_empty());
    member.rack_id = rack_id.or(member.rack_id);
    member.rebalance_timeout_ms = join.rebalance_timeout_ms;
    // An assignment would tell the member that a topic exists, and how many partitions it has.
    let may_see = |name: &&String| rules::may_see(join.client.rights.as_deref(), name);
    member.topics = join.subscription.topics.iter().filter(may_see).cloned().collect();
    member.regex = Some(String::new());
    member.client_id = join.client.id.clone();
    member.client_host = join.client.host.clone();
    let protocols = join.request.protocols.iter().map(|protocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
    });
    member.classic = Some(ClassicMemberMetadata {
        session_timeout_ms: join.request.session_timeout_ms,
        supported_protocols: protocols.collect(),
    });
    member
}

fn first_protocol(member: &ConsumerGroupMember) -> Option<&ClassicProtocol> {
    member.classic.as_ref()?.supported_protocols.first()
}

fn join_response(member: &ConsumerGroupMember) -> JoinGroupResponse {
    JoinGroupResponse {
        member_id: member.id.clone(),
        generation_id: member.epoch,
        protocol_type: Some(PROTOCOL_TYPE.to_string()),
        protocol_name: first_protocol(member).map(|protocol| protocol.name.clone()),
        ..JoinGroupResponse::default()
    }
}

fn check_generation(member: &ConsumerGroupMember, generation: i32) -> Result<(), GroupError> {
    if member.epoch == generation {
        return Ok(());
    }
    let message = format!(
        "The request generation id {generation} is not equal to the member epoch {} of member {}.",
        member.epoch, member.id
    );
    Err(GroupError::new(ErrorCode::IllegalGeneration, message))
}

fn check_same_protocol(
    member: &ConsumerGroupMember,
    request: &SyncGroupRequest,
) -> Result<(), GroupError> {
    let id = &member.id;
    let name = first_protocol(member).map_or("", |protocol| &protocol.name);
    let message = match (&request.protocol_type, &request.protocol_name) {
        (Some(received), _) if received != PROTOCOL_TYPE => format!(
            "The protocol type {received} from member {id} request is not equal to the group \
             protocol type {PROTOCOL_TYPE}."
        ),
        (_, Some(received)) if received != name => format!(
            "The protocol name {received} from member {id} request is not equal to the protocol \
             name {name} returned in the join response."
        ),
        _ => return Ok(()),
    };
    Err(GroupError::new(ErrorCode::InconsistentGroupProtocol, message))
}
