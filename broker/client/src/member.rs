//! A member of a consumer group. It speaks the classic protocol with the assignor `range`, which is
//! the default of Kafka's consumers, so it can share a group with them.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::heartbeat::{self, HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::api::join_group::{
    self, JoinGroupRequest, JoinGroupRequestProtocol, JoinGroupResponse, JoinGroupResponseMember,
};
use ringlog_wire::api::leave_group::{self, LeaveGroupRequest, LeaveGroupResponse, MemberIdentity};
use ringlog_wire::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestPartition, OffsetCommitRequestTopic,
    OffsetCommitResponse,
};
use ringlog_wire::api::sync_group::{
    self, SyncGroupRequest, SyncGroupRequestAssignment, SyncGroupResponse,
};
use ringlog_wire::consumer_protocol::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, PROTOCOL_TYPE, TopicPartition,
};
use ringlog_wire::message::Message;

use crate::error::{Error, Result, only};
use crate::group::check_group;
use crate::handle::{Admin, by_topic, name_of};
use crate::reset::OFFSET_COMMIT;

const ASSIGNOR: &str = "range";
/// How long the group keeps a member that sends nothing. This is Kafka's `session.timeout.ms`.
const SESSION_TIMEOUT_MS: i32 = 45_000;

/// The indexes of some partitions, by topic.
pub type Assignment = BTreeMap<String, Vec<i32>>;
/// An offset for each of some partitions, by topic and index.
pub type PartitionOffsets = BTreeMap<(String, i32), i64>;

/// Whether a member may keep its assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Membership {
    /// It may.
    Stable,
    /// The group rebalances, or has gone on without this member. The member must join again.
    Outdated,
}

/// One member of a group. Its owner must send a heartbeat every few seconds.
pub struct GroupMember {
    group: String,
    /// Empty until the coordinator has given one.
    id: String,
    generation: i32,
}

impl GroupMember {
    /// A member that has not joined yet.
    pub fn new(group: &str) -> GroupMember {
        GroupMember { group: group.into(), id: String::new(), generation: -1 }
    }

    /// Takes part in one rebalance, and returns this member's partitions of the `topics`. Returns
    /// `None` if the member has to join once more.
    ///
    /// # Errors
    /// The user lacks Read on the group, or the other members use another assignor.
    pub fn join(&mut self, admin: &mut Admin, topics: Vec<String>) -> Result<Option<Assignment>> {
        let metadata = ConsumerProtocolSubscription { topics, ..Default::default() }.to_bytes(0);
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: SESSION_TIMEOUT_MS,
            rebalance_timeout_ms: SESSION_TIMEOUT_MS,
            member_id: self.id.clone(),
            protocol_type: PROTOCOL_TYPE.into(),
            protocols: vec![JoinGroupRequestProtocol { name: ASSIGNOR.into(), metadata }],
            ..Default::default()
        };
        // The first group of a cluster has no coordinator until the offsets topic is ready.
        admin.retrying(|admin| admin.coordinator(&self.group))?;
        let joined: JoinGroupResponse = self.call(admin, &join_group::API, &request)?;
        if joined.error_code == ErrorCode::MemberIdRequired {
            self.id = joined.member_id;
            return Ok(None);
        }
        if self.judge(joined.error_code)? == Membership::Outdated {
            return Ok(None);
        }
        self.id = joined.member_id;
        self.generation = joined.generation_id;
        let request = SyncGroupRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
            protocol_type: Some(PROTOCOL_TYPE.into()),
            protocol_name: Some(ASSIGNOR.into()),
            // Only the leader is told the members.
            assignments: assign(admin, &joined.members)?,
        };
        let synced: SyncGroupResponse = self.call(admin, &sync_group::API, &request)?;
        if self.judge(synced.error_code)? == Membership::Outdated {
            return Ok(None);
        }
        // A member that the leader has left out gets no bytes.
        let own = ConsumerProtocolAssignment::from_bytes(&synced.assignment).unwrap_or_default();
        let topics = own.assigned_partitions.into_iter();
        Ok(Some(topics.map(|topic| (topic.topic, topic.partitions)).collect()))
    }

    /// Tells the coordinator that this member is alive.
    ///
    /// # Errors
    /// The coordinator cannot be reached, or refuses the user.
    pub fn heartbeat(&mut self, admin: &mut Admin) -> Result<Membership> {
        let request = HeartbeatRequest {
            group_id: self.group.clone(),
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: None,
        };
        let response: HeartbeatResponse = self.call(admin, &heartbeat::API, &request)?;
        self.judge(response.error_code)
    }

    /// The offsets that the group has committed.
    ///
    /// # Errors
    /// As for [`GroupMember::heartbeat`].
    pub fn committed(&self, admin: &mut Admin) -> Result<PartitionOffsets> {
        let coordinator = admin.coordinator(&self.group)?;
        let found = admin.commits(coordinator, std::slice::from_ref(&self.group))?;
        Ok(only(found.into_values().collect())??.offsets)
    }

    /// Commits offsets. The commit of an outdated member has no effect.
    ///
    /// # Errors
    /// As for [`GroupMember::heartbeat`].
    pub fn commit(&mut self, admin: &mut Admin, offsets: &PartitionOffsets) -> Result<Membership> {
        let mut partitions = Vec::new();
        for ((topic, index), offset) in offsets {
            let partition = OffsetCommitRequestPartition {
                partition_index: *index,
                committed_offset: *offset,
                ..Default::default()
            };
            partitions.push((topic, partition));
        }
        let mut request = OffsetCommitRequest {
            group_id: self.group.clone(),
            generation_id_or_member_epoch: self.generation,
            member_id: self.id.clone(),
            ..Default::default()
        };
        for (name, partitions) in by_topic(partitions) {
            request.topics.push(OffsetCommitRequestTopic {
                name,
                partitions,
                ..Default::default()
            });
        }
        admin.retrying(|admin| {
            let response: OffsetCommitResponse = self.call(admin, &OFFSET_COMMIT, &request)?;
            let partitions = response.topics.iter().flat_map(|topic| &topic.partitions);
            let mut codes = partitions.map(|partition| partition.error_code);
            self.judge(codes.find(|code| !code.is_none()).unwrap_or(ErrorCode::None))
        })
    }

    /// Leaves the group, so that it need not wait for this member's session to end.
    ///
    /// # Errors
    /// The coordinator cannot be reached.
    pub fn leave(self, admin: &mut Admin) -> Result<()> {
        if self.id.is_empty() {
            return Ok(());
        }
        let members = vec![MemberIdentity { member_id: self.id.clone(), ..Default::default() }];
        let request =
            LeaveGroupRequest { group_id: self.group.clone(), members, ..Default::default() };
        let response: LeaveGroupResponse = self.call(admin, &leave_group::API, &request)?;
        check_group(&self.group, response.error_code, &None)
    }

    fn call<Q: Message, R: Message>(&self, admin: &mut Admin, api: &Api, request: &Q) -> Result<R> {
        let coordinator = admin.coordinator(&self.group)?;
        admin.call_at(coordinator, api, request)
    }

    fn judge(&mut self, code: ErrorCode) -> Result<Membership> {
        match code {
            ErrorCode::None => Ok(Membership::Stable),
            ErrorCode::RebalanceInProgress | ErrorCode::IllegalGeneration => {
                Ok(Membership::Outdated)
            }
            ErrorCode::UnknownMemberId => {
                self.id.clear();
                Ok(Membership::Outdated)
            }
            _ => Err(Error::of_code(code, None).about(format_args!("group {}", self.group))),
        }
    }
}

/// Gives each subscriber of a topic an equal range of its partitions.
fn assign(
    admin: &mut Admin,
    members: &[JoinGroupResponseMember],
) -> Result<Vec<SyncGroupRequestAssignment>> {
    let mut subscribers = BTreeMap::<String, BTreeSet<&str>>::new();
    for member in members {
        // A member whose subscription is malformed gets nothing.
        let subscription = ConsumerProtocolSubscription::from_bytes(&member.metadata);
        for topic in subscription.unwrap_or_default().topics {
            subscribers.entry(topic).or_default().insert(&member.member_id);
        }
    }
    let mut assigned = BTreeMap::<&str, Vec<TopicPartition>>::new();
    for topic in admin.metadata(Some(&Vec::from_iter(subscribers.keys().cloned())))? {
        let Some(ids) = subscribers.get(name_of(&topic)) else { continue };
        let count = topic.partitions.len();
        for (place, id) in ids.iter().enumerate() {
            let range = count * place / ids.len()..count * (place + 1) / ids.len();
            let partitions = range.map(|index| index as i32).collect();
            let topic = name_of(&topic).into();
            assigned.entry(id).or_default().push(TopicPartition { topic, partitions });
        }
    }
    let mut assignments = Vec::new();
    for member in members {
        let assigned_partitions = assigned.remove(member.member_id.as_str()).unwrap_or_default();
        let assignment = ConsumerProtocolAssignment { assigned_partitions, user_data: None };
        let member_id = member.member_id.clone();
        assignments
            .push(SyncGroupRequestAssignment { member_id, assignment: assignment.to_bytes(0) });
    }
    Ok(assignments)
}
