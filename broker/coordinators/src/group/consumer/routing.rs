//! Routes heartbeats and describe requests to consumer groups, and converts groups between the
//! classic and the consumer type.
//!
//! Invariants:
//! - A consumer group applies its own records before it returns them.
//! - The earliest deadline of each consumer group is registered in the partition's timers.
//! - A heartbeat creates or converts a group only if it is accepted; a rejected one changes
//!   nothing.

use std::sync::Arc;

use ringlog_wire::Uuid;
use ringlog_wire::api::consumer_group_describe::DescribedGroup;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatResponse, EPOCH_JOIN, EPOCH_LEAVE,
};

use super::kind::NODES_BYTES;
use super::member::texts;
use super::{
    ConsumerGroup, ConsumerGroupContext, ConsumerGroupMember, DowngradedGroup, GroupError,
    GroupOutcome,
};
use crate::group::any::AnyGroup;
use crate::group::any::ClientInfo;
use crate::group::classic::ClassicGroup;
use crate::group::event::GroupOutput;
use crate::group::kind::Group;
use crate::group::records::{self, ModernGroupKind};
use crate::group::rules;
use crate::group::{ConsumerHeartbeat, EventContext, GroupCoordinator};

/// The memory use of a new group with one member in bytes, excluding its subscription.
const NEW_MEMBER_BYTES: usize = NODES_BYTES + 2_048;
/// How many copies of a subscription the group's tables hold.
const COPIES: usize = 4;

impl ConsumerHeartbeat {
    /// The approximate memory in bytes of one stored copy of the request's subscription.
    fn subscription_bytes(&self) -> usize {
        let it = &self.request;
        let others =
            [&it.instance_id, &it.rack_id, &it.subscribed_topic_regex, &it.server_assignor];
        texts(it.subscribed_topic_names.iter().flatten().chain(others.into_iter().flatten()))
    }
}

/// The approximate size of a member's stored subscription.
fn known_bytes(member: &ConsumerGroupMember) -> usize {
    let others = [&member.instance_id, &member.rack_id, &member.regex, &member.assignor];
    texts(member.topics.iter().chain(others.into_iter().flatten()))
}

/// The response to a heartbeat that is refused.
pub(in crate::group) fn refused(error: GroupError) -> ConsumerGroupHeartbeatResponse {
    let error_code = error.code;
    let error_message = Some(error.message);
    ConsumerGroupHeartbeatResponse { error_code, error_message, ..Default::default() }
}

impl GroupCoordinator {
    pub(in crate::group) fn consumer_heartbeat(
        &mut self,
        context: EventContext<'_>,
        call: &ConsumerHeartbeat,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut GroupOutput,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let ConsumerHeartbeat { client, version, request } = call;
        ConsumerGroup::check_heartbeat(*version, request, &self.config.consumer)?;
        let id = &request.group_id;
        if !self.has_memory_for_heartbeat(call) {
            return Err(rules::no_memory());
        }
        let joins = request.member_epoch == EPOCH_JOIN;
        match self.groups.get(id.as_str()) {
            Some(Group::Consumer(_)) => self.on_consumer(context, id, out, |group, at| {
                group.heartbeat(at, client, request, ids)
            }),
            Some(Group::Classic(_)) | None if joins => {
                self.begin_consumers(context, call, ids, out)
            }
            _ => Err(self.no_group_for_heartbeat(
                ModernGroupKind::Consumer,
                id,
                request.member_epoch,
            )),
        }
    }

    /// Whether the heartbeat fits into the memory.
    fn has_memory_for_heartbeat(&self, call: &ConsumerHeartbeat) -> bool {
        let request = &call.request;
        if request.member_epoch <= EPOCH_LEAVE {
            return true;
        }
        let group = self.groups.get(request.group_id.as_str());
        let known = group.and_then(|group| match group {
            Group::Consumer(group) => group.members.get(&request.member_id),
            _ => None,
        });
        let subscription = COPIES * call.subscription_bytes();
        match known.map(|member| COPIES * known_bytes(member)) {
            Some(before) => self.admit(&request.group_id, subscription.saturating_sub(before)),
            None => {
                let ClientInfo { id, host, .. } = &call.client;
                let names = request.group_id.len() + request.member_id.len();
                let bytes = NEW_MEMBER_BYTES + subscription + 8 * names + id.len() + host.len();
                self.admit(&request.group_id, bytes)
            }
        }
    }

    /// Handles a join when no consumer group has this id: creates one, replaces an empty classic
    /// group, or upgrades a classic group that has members.
    fn begin_consumers(
        &mut self,
        context: EventContext<'_>,
        call: &ConsumerHeartbeat,
        ids: &mut dyn FnMut() -> Uuid,
        out: &mut GroupOutput,
    ) -> Result<ConsumerGroupHeartbeatResponse, GroupError> {
        let ConsumerHeartbeat { client, request, .. } = call;
        let id = request.group_id.as_str();
        let config = &self.config.consumer.for_group(id, context.topics);
        let at = ConsumerGroupContext { now_ms: context.now_ms, topics: context.topics, config };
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
        let response = group.heartbeat(&at, client, request, ids)?;
        assert!(response.downgrade.is_none(), "who joins makes no classic group");
        assert!(!response.records.is_empty(), "who joins is written");
        records.extend(response.records);
        rules::check_batch(&records, self.config.batch_bytes_max)?;
        // An upgrade unpacks the subscriptions of all members.
        if let Some(old) = self.groups.get(id)
            && !self.admit(id, group.bytes().saturating_sub(old.any().bytes()))
        {
            return Err(rules::no_memory());
        }
        self.install(context.now_ms, group.id.clone(), Group::Consumer(Box::new(group)), out);
        self.append(records, out);
        Ok(response.response)
    }

    /// Runs a step on an existing consumer group, collects its records, and updates the memory
    /// count.
    pub(in crate::group) fn on_consumer<R>(
        &mut self,
        context: EventContext<'_>,
        id: &str,
        out: &mut GroupOutput,
        what: impl FnOnce(
            &mut ConsumerGroup,
            &ConsumerGroupContext<'_>,
        ) -> Result<GroupOutcome<R>, GroupError>,
    ) -> Result<R, GroupError> {
        let GroupCoordinator { config, groups, timers, .. } = self;
        let Some(Group::Consumer(group)) = groups.get_mut(id) else {
            unreachable!("it was looked up")
        };
        let config = &config.consumer.for_group(id, context.topics);
        let at = ConsumerGroupContext { now_ms: context.now_ms, topics: context.topics, config };
        let bytes = group.bytes();
        let response = what(group, &at);
        self.meter.resize(id, bytes, group.bytes());
        // A refused request can also set a timer.
        timers.follow(&group.id, group.next_deadline_ms());
        let GroupOutcome { records, response, downgrade } = response?;
        self.append(records, out);
        if let Some(downgrade) = downgrade {
            self.downgrade(context.now_ms, id.into(), downgrade, out);
        }
        Ok(response)
    }

    /// Replaces a consumer group with a classic group. `out` already has the old group's
    /// tombstones.
    fn downgrade(
        &mut self,
        now_ms: i64,
        id: Arc<str>,
        downgrade: DowngradedGroup,
        out: &mut GroupOutput,
    ) {
        self.remove_group(&id);
        let DowngradedGroup { group, rebalance } = downgrade;
        let group = ClassicGroup::downgraded(id.clone(), group, now_ms);
        out.records.push(records::group(&id, Some(group.written())));
        self.position += 1;
        self.insert(id.clone(), Group::Classic(Box::new(group)));
        self.on_classic(now_ms, &id, out, |group, context| {
            group.start_after_downgrade(context, rebalance)
        });
    }

    /// Describes one group for ConsumerGroupDescribe.
    pub(in crate::group) fn describe_consumers(
        &self,
        context: EventContext<'_>,
        group_id: String,
    ) -> DescribedGroup {
        if let Some(Group::Consumer(group)) = self.groups.get(group_id.as_str())
            && !group_id.is_empty()
        {
            let EventContext { now_ms, topics } = context;
            return group.describe(&ConsumerGroupContext {
                now_ms,
                topics,
                config: &self.config.consumer,
            });
        }
        let (error_code, error_message) = self.no_description(ModernGroupKind::Consumer, &group_id);
        DescribedGroup { group_id, error_code, error_message, ..Default::default() }
    }
}
