//! Routes heartbeats and describe requests to consumer groups, and converts groups between the
//! classic and the consumer type.
//!
//! Invariants:
//! - A consumer group applies its own records before it returns them. This module applies records
//!   only during replay and when it deletes a group.
//! - The earliest deadline of each consumer group is registered in the partition's timers.
//! - A heartbeat creates or converts a group only if it is accepted; a rejected one changes
//!   nothing.

use std::sync::Arc;

use ringlog_wire::api::consumer_group_describe::DescribedGroup;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, EPOCH_JOIN, EPOCH_LEAVE,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::{Answer, ConsumerGroup, Context, Downgrade, GroupError, Member};
use crate::group::any::AnyGroup;
use crate::group::any::Client;
use crate::group::classic::{ClassicGroup, Turn};
use crate::group::event::Output;
use crate::group::kind::Group;
use crate::group::records::{self, GroupRecord};
use crate::group::rules::{self, not_found};
use crate::group::{Groups, Now};

/// The minimum memory use of a new member in bytes, excluding its subscription.
const NEW_MEMBER_BYTES: usize = 2_048;
/// How many copies of a subscription the group's tables hold.
const COPIES: usize = 4;
/// The memory overhead in bytes of one string in a list, excluding its contents.
const TEXT_BYTES: usize = 64;

/// A ConsumerGroupHeartbeat, and who sent it.
pub(in crate::group) struct HeartbeatCall {
    pub client: Client,
    pub version: i16,
    pub request: ConsumerGroupHeartbeatRequest,
}

impl HeartbeatCall {
    /// The approximate memory in bytes of one stored copy of the request's subscription.
    fn subscription_bytes(&self) -> usize {
        let ConsumerGroupHeartbeatRequest {
            instance_id,
            rack_id,
            subscribed_topic_names,
            subscribed_topic_regex,
            server_assignor,
            ..
        } = &self.request;
        let topics = subscribed_topic_names.iter().flatten();
        let others = [instance_id, rack_id, subscribed_topic_regex, server_assignor];
        topics.chain(others.into_iter().flatten()).map(|text| text.len() + TEXT_BYTES).sum()
    }
}

/// The approximate size of a member's stored subscription.
fn known_bytes(member: &Member) -> usize {
    let others = [&member.instance_id, &member.rack_id, &member.regex, &member.assignor];
    let texts = member.topics.iter().chain(others.into_iter().flatten());
    texts.map(|text| text.len() + TEXT_BYTES).sum()
}

impl Groups {
    pub(in crate::group) fn consumer_heartbeat(
        &mut self,
        now: Now<'_>,
        call: &HeartbeatCall,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut Output,
    ) -> ConsumerGroupHeartbeatResponse {
        self.try_heartbeat(now, call, ids, out).unwrap_or_else(|refusal| {
            ConsumerGroupHeartbeatResponse {
                error_code: refusal.code,
                error_message: Some(refusal.message),
                ..Default::default()
            }
        })
    }

    fn try_heartbeat(
        &mut self,
        now: Now<'_>,
        call: &HeartbeatCall,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut Output,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let HeartbeatCall { client, version, request } = call;
        ConsumerGroup::check_heartbeat(*version, request, &self.config.consumer)?;
        let id = &request.group_id;
        if !self.has_room_for_heartbeat(call) {
            return Err(rules::no_memory());
        }
        let joins = request.member_epoch == EPOCH_JOIN;
        match self.groups.get(id.as_str()) {
            Some(Group::Consumer(_)) => Ok(self.on_consumer(now, id, out, |group, at| {
                group.heartbeat(at, client, *version, request, ids)
            })),
            Some(Group::Classic(_)) | None if joins => self.begin_consumers(now, call, ids, out),
            Some(_) => Err(not_found(format!("Group {id} is not a consumer group."))),
            None if request.member_epoch <= EPOCH_LEAVE => {
                Err(not_found(format!("Group {id} not found.")))
            }
            None => Err(not_found(format!("Consumer group {id} not found."))),
        }
    }

    /// Whether the heartbeat fits the memory limit; a quarter is reserved for existing members.
    fn has_room_for_heartbeat(&self, call: &HeartbeatCall) -> bool {
        let request = &call.request;
        if request.member_epoch <= EPOCH_LEAVE {
            return true;
        }
        let group = self.groups.get(request.group_id.as_str());
        let known = group.and_then(|group| match group {
            Group::Consumer(group) => group.members().get(&request.member_id),
            _ => None,
        });
        let subscription = COPIES * call.subscription_bytes();
        match known.map(|member| COPIES * known_bytes(member)) {
            Some(before) => {
                subscription <= before || subscription - before <= self.room(&request.group_id)
            }
            None => {
                let Client { id, host, .. } = &call.client;
                let names = request.group_id.len() + request.member_id.len();
                let bytes = NEW_MEMBER_BYTES + subscription + 8 * names + id.len() + host.len();
                bytes <= self.room_for_new(&request.group_id)
            }
        }
    }

    /// Handles a join when no consumer group has this id: creates one, replaces an empty classic
    /// group, or upgrades a classic group that has members.
    fn begin_consumers(
        &mut self,
        now: Now<'_>,
        call: &HeartbeatCall,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut Output,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let HeartbeatCall { client, version, request } = call;
        let id = request.group_id.as_str();
        let config = &self.config.consumer.for_group(id, now.topics);
        let at = Context { now_ms: now.now_ms, topics: now.topics, config };
        let (mut group, mut records) = match self.groups.get(id) {
            Some(Group::Classic(classic)) if !AnyGroup::is_empty(&**classic) => {
                let rights = client.rights.as_deref();
                let (group, begins) =
                    ConsumerGroup::from_classic(&at, rights, &classic.snapshot())?;
                let mut records = classic.tombstones();
                records.extend(begins);
                (group, records)
            }
            Some(group) => (ConsumerGroup::new(id), group.any().tombstones()),
            None => (ConsumerGroup::new(id), Vec::new()),
        };
        let answer = group.heartbeat(&at, client, *version, request, ids);
        if !answer.response.error_code.is_none() {
            return Ok(answer.response);
        }
        assert!(answer.downgrade.is_none(), "who joins makes no classic group");
        assert!(group.is_recorded(), "who joins is written");
        records.extend(answer.records);
        rules::check_batch(&records, self.config.batch_bytes_max)?;
        // An upgrade unpacks the subscriptions of all members.
        if self
            .groups
            .get(id)
            .is_some_and(|old| group.memory_bytes() > old.any().bytes() + self.room(id))
        {
            return Err(rules::no_memory());
        }
        self.retire(now.now_ms, id, out);
        let id: Arc<str> = id.into();
        self.timers.follow(&id, group.next_deadline_ms());
        self.insert(id, Group::Consumer(Box::new(group)));
        self.position += records.len() as i64;
        out.records.extend(records);
        Ok(answer.response)
    }

    /// Removes a classic group and tells its waiting members to rejoin.
    pub(in crate::group) fn retire(&mut self, now_ms: i64, id: &str, out: &mut Output) {
        let Some(group) = self.groups.remove(id) else { return };
        self.groups_bytes -= group.any().bytes();
        let Group::Classic(group) = group else { unreachable!("only classic groups make way") };
        let Groups { config, timers, .. } = self;
        group.retire(&mut Turn { now_ms, config, timers, out });
    }

    /// Runs a step on an existing consumer group, collects its records, and updates the memory
    /// count.
    pub(in crate::group) fn on_consumer<R>(
        &mut self,
        now: Now<'_>,
        id: &str,
        out: &mut Output,
        what: impl FnOnce(&mut ConsumerGroup, &Context<'_>) -> Answer<R>,
    ) -> R {
        let Groups { config, groups, timers, .. } = self;
        let key = groups.get_key_value(id).map(|(key, _)| key.clone());
        let (Some(key), Some(Group::Consumer(group))) = (key, groups.get_mut(id)) else {
            unreachable!("it was looked up")
        };
        let config = &config.consumer.for_group(id, now.topics);
        let at = Context { now_ms: now.now_ms, topics: now.topics, config };
        let bytes = group.memory_bytes();
        let Answer { records, response, downgrade } = what(group, &at);
        self.groups_bytes = self.groups_bytes - bytes + group.memory_bytes();
        timers.follow(&key, group.next_deadline_ms());
        self.position += records.len() as i64;
        out.records.extend(records);
        if let Some(downgrade) = downgrade {
            self.downgrade(now.now_ms, key, downgrade, out);
        }
        response
    }

    /// Replaces a consumer group with a classic group. `out` already has the old group's
    /// tombstones.
    fn downgrade(&mut self, now_ms: i64, id: Arc<str>, downgrade: Downgrade, out: &mut Output) {
        self.remove_group(&id);
        let Downgrade { group, rebalance } = downgrade;
        let group = ClassicGroup::downgraded(id.clone(), group, now_ms);
        out.records.push(records::group(&id, Some(group.written())));
        self.position += 1;
        self.insert(id.clone(), Group::Classic(Box::new(group)));
        self.on_classic(now_ms, &id, out, |group, turn| {
            group.start_after_downgrade(turn, rebalance)
        });
    }

    /// Handles a consumer group's timer. Returns true if the group was resolving regular
    /// expressions, which can be slow.
    pub(in crate::group) fn consumer_due(
        &mut self,
        now: Now<'_>,
        id: &str,
        out: &mut Output,
    ) -> bool {
        let Some(Group::Consumer(group)) = self.groups.get(id) else { return false };
        let resolves = group.is_resolving();
        self.on_consumer(now, id, out, |group, at| group.timer(at));
        resolves
    }

    /// Describes one group for ConsumerGroupDescribe.
    pub(in crate::group) fn describe_consumers(
        &self,
        now: Now<'_>,
        group_id: String,
    ) -> DescribedGroup {
        let refused = |error_code, message: String| {
            let group_id = group_id.clone();
            let error_message = Some(message).filter(|message| !message.is_empty());
            DescribedGroup { group_id, error_code, error_message, ..Default::default() }
        };
        if group_id.is_empty() {
            return refused(ErrorCode::InvalidGroupId, String::new());
        }
        let code = ErrorCode::GroupIdNotFound;
        match self.groups.get(group_id.as_str()) {
            Some(Group::Consumer(group)) => {
                let Now { now_ms, topics } = now;
                group.describe(&Context { now_ms, topics, config: &self.config.consumer })
            }
            Some(_) => refused(code, format!("Group {group_id} is not a consumer group.")),
            None => refused(code, format!("Group {group_id} not found.")),
        }
    }

    /// Replays a consumer group's record. A value creates the group if necessary, replacing any
    /// other group with this id. A tombstone for an unknown group is ignored.
    pub(in crate::group) fn apply_consumer(&mut self, record: &GroupRecord) {
        let Some((id, has_value)) = group_of(record) else { return };
        if !matches!(self.groups.get(id), Some(Group::Consumer(_))) {
            if !has_value {
                return;
            }
            self.remove_group(id);
            self.insert(id.into(), Group::Consumer(Box::new(ConsumerGroup::new(id))));
        }
        if matches!(record, GroupRecord::ConsumerGroupMetadata { value: None, .. }) {
            return self.remove_group(id);
        }
        let Some(Group::Consumer(group)) = self.groups.get_mut(id) else {
            unreachable!("it was put in")
        };
        let bytes = group.memory_bytes();
        group.replay(record);
        self.groups_bytes = self.groups_bytes - bytes + group.memory_bytes();
    }
}

/// The id of the consumer group that a record belongs to, and whether the record has a value.
fn group_of(record: &GroupRecord) -> Option<(&str, bool)> {
    let (id, has_value) = match record {
        GroupRecord::ConsumerGroupMetadata { key, value } => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupPartitionMetadata { key, value } => {
            (&key.group_id, value.is_some())
        }
        GroupRecord::ConsumerGroupMemberMetadata { key, value } => (&key.group_id, value.is_some()),
        GroupRecord::ConsumerGroupTargetAssignmentMetadata { key, value } => {
            (&key.group_id, value.is_some())
        }
        GroupRecord::ConsumerGroupTargetAssignmentMember { key, value } => {
            (&key.group_id, value.is_some())
        }
        GroupRecord::ConsumerGroupCurrentMemberAssignment { key, value } => {
            (&key.group_id, value.is_some())
        }
        GroupRecord::ConsumerGroupRegularExpression { key, value } => {
            (&key.group_id, value.is_some())
        }
        _ => return None,
    };
    Some((id, has_value))
}
