//! Decides a ShareGroupHeartbeat: a member joins, stays alive, changes its subscription, or leaves.

use std::collections::BTreeSet;

use ringlog_metadata::TopicPartition;
use ringlog_metadata::group_config::ShareSettings;
use ringlog_wire::api::share_group_heartbeat::{
    Assignment, EPOCH_JOIN, EPOCH_LEAVE, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
    TopicPartitions,
};

use super::assignor::{self, Assignable, Subscriber};
use super::replay::partitions_bytes;
use super::states::StatePartitionMetadata;
use super::{CurrentAssignment, MemberMetadata, ShareGroup, ShareGroupMember, records};
use crate::TopicsView;
use crate::group::assignor::Partitions;
use crate::group::membership::GroupMember;
use crate::group::{ClientInfo, EventContext, GroupError, GroupRecord, rules};
use crate::share::state::{NO_START_OFFSET, StateRequest};

/// A change to a group that is decided, but not yet applied.
#[derive(Default)]
pub(super) struct ShareGroupChange {
    pub records: Vec<GroupRecord>,
    /// By how many bytes the group's memory grows.
    pub growth: isize,
    /// The requests to the share coordinator that follow the records.
    pub requests: Vec<(TopicPartition, StateRequest)>,
}

impl ShareGroupChange {
    fn resize(&mut self, before: usize, after: usize) {
        self.growth += after as isize - before as isize;
    }

    /// Adds the record that replaces the group's states, if they differ.
    pub fn set_states(&mut self, group: &ShareGroup, states: &StatePartitionMetadata) {
        if *states != group.own.states {
            self.resize(group.own.states.bytes(), states.bytes());
            self.records.push(records::states(&group.id, Some(states)));
        }
    }
}

/// Checks that a heartbeat is well formed, before its group is looked up.
pub(super) fn check(request: &ShareGroupHeartbeatRequest) -> Result<(), GroupError> {
    rules::not_blank(Some(&request.member_id), "MemberId")?;
    rules::not_long(Some(&request.member_id), "MemberId")?;
    rules::not_blank(Some(&request.group_id), "GroupId")?;
    rules::not_blank(request.rack_id.as_deref(), "RackId")?;
    match request.member_epoch {
        EPOCH_JOIN if request.subscribed_topic_names.as_ref().is_none_or(Vec::is_empty) => {
            Err(rules::invalid("SubscribedTopicNames must be set in first request."))
        }
        epoch if epoch < EPOCH_LEAVE => Err(rules::invalid("MemberEpoch is invalid.")),
        _ => Ok(()),
    }
}

impl ShareGroup {
    /// Decides the heartbeat of a member that joins or stays.
    pub(super) fn stay(
        &self,
        context: EventContext<'_>,
        settings: &ShareSettings,
        client: &ClientInfo,
        request: &ShareGroupHeartbeatRequest,
    ) -> Result<(ShareGroupChange, ShareGroupHeartbeatResponse), GroupError> {
        let id = request.member_id.as_str();
        let new = ShareGroupMember::default();
        self.check_capacity(id, settings.max_size)?;
        let known = self.sender(id, request.member_epoch, |_| true)?;
        if known.is_none() {
            self.check_no_operator()?;
        }
        let before = known.unwrap_or(&new);
        let named = request.subscribed_topic_names.as_ref();
        let metadata = MemberMetadata {
            rack_id: request.rack_id.clone().or_else(|| before.metadata.rack_id.clone()),
            client_id: client.id.clone(),
            client_host: client.host.clone(),
            topics: named
                .map_or_else(|| before.metadata.topics.clone(), |it| it.iter().cloned().collect()),
        };
        let mut change = ShareGroupChange::default();
        if metadata != before.metadata {
            change.records.push(records::metadata(&self.id, id, Some(&metadata)));
        }
        let (epoch, missing) =
            self.update_epoch(context, &before.metadata.topics, &metadata.topics, &mut change);
        let is_fresh = self.is_target_fresh(context.now_ms, settings.assignment_interval_ms);
        let computed = (self.target_epoch < epoch && !is_fresh)
            .then(|| self.update_target(context, epoch, id, &metadata.topics, &mut change));
        let (target_epoch, target) = match &computed {
            Some(target) => (epoch, Some(target)),
            None => (self.target_epoch, self.target.get(id)),
        };
        let mut current = before.current.clone();
        if current.epoch != target_epoch || epoch != self.epoch {
            current = current.reconciled(target_epoch, target, &metadata.topics, context.topics);
        }
        if current != before.current {
            change.records.push(records::current(&self.id, id, Some(&current)));
        }
        if !missing.is_empty() {
            // All records of an added partition are newer than the subscription (KAFKA-20742).
            let start =
                |topic| if self.own.states.has_started(topic) { 0 } else { NO_START_OFFSET };
            let offsets = missing.into_iter().map(|partition| (partition, start(partition.topic)));
            self.initialize(context.topics, epoch, offsets, &mut change)?;
        }

        // A member that sends its previous epoch has missed a response.
        let sends_assignment = named.is_some()
            || request.member_epoch != before.current.epoch
            || current.assigned != before.current.assigned;
        if sends_assignment {
            rules::may_see_all(client.rights.as_deref(), &metadata.topics)?;
        }
        let response = ShareGroupHeartbeatResponse {
            member_id: Some(id.to_owned()),
            member_epoch: current.epoch,
            heartbeat_interval_ms: settings.heartbeat_interval_ms,
            assignment: sends_assignment.then(|| assignment(&current.assigned)),
            ..Default::default()
        };
        change.resize(
            known.map_or(0, |it| it.bytes(id)),
            ShareGroupMember { metadata, current }.bytes(id),
        );
        Ok((change, response))
    }

    /// Starts a new group epoch if the member's subscription, the topics or their states call for
    /// one. Returns the group epoch, and the partitions to initialize now.
    fn update_epoch(
        &self,
        context: EventContext<'_>,
        before: &BTreeSet<String>,
        after: &BTreeSet<String>,
        change: &mut ShareGroupChange,
    ) -> (i32, Vec<TopicPartition>) {
        let is_retry_due = self.own.retry_ms.is_some_and(|at_ms| at_ms <= context.now_ms);
        if before == after && self.is_compared(context.topics) && !is_retry_due {
            return (self.epoch, Vec::new());
        }
        let mut names = self.topics_without(&[before]);
        names.extend(after.iter().map(String::as_str));
        let hash = self.hash(&names, context.topics);
        let mut missing = Vec::new();
        if self.own.in_flight.is_none() && (self.own.retry_ms.is_none() || is_retry_due) {
            missing.extend(names.iter().flat_map(|name| partitions_of(name, context.topics)));
            missing.retain(|partition| !self.own.states.is_initialized(*partition));
        }
        let bumps = before != after
            || hash != self.metadata_hash
            || self.is_unfinished(&missing)
            || (self.target_epoch >= self.epoch && self.has_unassigned(&names, context.topics));
        if !bumps {
            return (self.epoch, missing);
        }
        change.records.push(records::epoch(&self.id, Some((self.next_epoch(), hash))));
        (self.next_epoch(), missing)
    }

    /// The subscribed topics without those that only these subscriptions of members have.
    fn topics_without(&self, gone: &[&BTreeSet<String>]) -> BTreeSet<&str> {
        let leaving = |name: &str| gone.iter().filter(|topics| topics.contains(name)).count();
        let subscribers = &self.own.subscribers;
        subscribers.names().filter(|name| leaving(name) < subscribers.of(name)).collect()
    }

    fn hash(&self, names: &BTreeSet<&str>, view: &dyn TopicsView) -> i64 {
        self.topics_hash(&self.own.subscribers, names.iter().copied(), view)
    }

    fn assignable<'a>(&self, names: &BTreeSet<&'a str>, view: &dyn TopicsView) -> Assignable<'a> {
        let has_state = |it: &TopicPartition| self.own.states.is_initialized(*it);
        let topics = names.iter().map(|name| (*name, partitions_of(name, view).filter(has_state)));
        let topics = topics.map(|(name, partitions)| (name, Vec::from_iter(partitions)));
        topics.filter(|(_, partitions)| !partitions.is_empty()).collect()
    }

    /// Whether the target assignment lacks a partition of these topics that has a state.
    fn has_unassigned(&self, names: &BTreeSet<&str>, view: &dyn TopicsView) -> bool {
        let topics = self.target.values().flatten();
        let assigned: BTreeSet<TopicPartition> = topics
            .flat_map(|(&topic, indexes)| {
                indexes.iter().map(move |&index| TopicPartition { topic, index })
            })
            .collect();
        self.assignable(names, view).values().flatten().any(|it| !assigned.contains(it))
    }

    /// Computes the target assignment of `epoch`, in which the member `id` subscribes to `topics`.
    /// Returns that member's target.
    fn update_target(
        &self,
        context: EventContext<'_>,
        epoch: i32,
        id: &str,
        topics: &BTreeSet<String>,
        change: &mut ShareGroupChange,
    ) -> Partitions {
        let others = self.members.iter().filter(|(other, _)| *other != id);
        let others = others.map(|(other, member)| (other.as_str(), &member.metadata.topics));
        let (ids, members): (Vec<&str>, Vec<Subscriber<'_>>) = (others.chain([(id, topics)]))
            .map(|(id, topics)| (id, Subscriber { topics, previous: self.target.get(id) }))
            .unzip();
        let names = self.own.subscribers.names().chain(topics.iter().map(String::as_str)).collect();
        let mut targets = assignor::assign(&self.assignable(&names, context.topics), &members);
        for ((id, member), target) in ids.into_iter().zip(members).zip(&targets) {
            if member.previous != Some(target) {
                change
                    .resize(member.previous.map_or(0, partitions_bytes), partitions_bytes(target));
                change.records.push(records::target(&self.id, id, Some(target)));
            }
        }
        change.records.push(records::target_epoch(&self.id, Some((epoch, context.now_ms))));
        targets.pop().expect("the member comes last")
    }

    /// The records that remove these members, with one new group epoch.
    pub(super) fn remove(&self, ids: &[&str], view: &dyn TopicsView) -> Vec<GroupRecord> {
        let gone: Vec<_> = ids.iter().map(|id| &self.members[*id].metadata.topics).collect();
        let hash = self.hash(&self.topics_without(&gone), view);
        let tombstones = ids.iter().flat_map(|id| records::remove_member(&self.id, id));
        tombstones.chain([records::epoch(&self.id, Some((self.next_epoch(), hash)))]).collect()
    }
}

impl CurrentAssignment {
    /// Moves to the target. An old target may have topics that the member no longer subscribes to.
    fn reconciled(
        self,
        epoch: i32,
        target: Option<&Partitions>,
        topics: &BTreeSet<String>,
        view: &dyn TopicsView,
    ) -> CurrentAssignment {
        let mut assigned = target.cloned().unwrap_or_default();
        assigned.retain(|id, _| view.with_id(*id).is_some_and(|(name, _)| topics.contains(name)));
        let previous_epoch = if epoch == self.epoch { self.previous_epoch } else { self.epoch };
        CurrentAssignment { epoch, previous_epoch, assigned }
    }
}

/// All partitions of the topic `name`, if it exists.
fn partitions_of(
    name: &str,
    view: &dyn TopicsView,
) -> impl Iterator<Item = TopicPartition> + use<> {
    view.named(name)
        .into_iter()
        .flat_map(|(topic, count)| (0..count).map(move |index| TopicPartition { topic, index }))
}

fn assignment(partitions: &Partitions) -> Assignment {
    let topics = partitions.iter().map(|(id, indexes)| TopicPartitions {
        topic_id: *id,
        partitions: indexes.iter().copied().collect(),
    });
    Assignment { topic_partitions: topics.collect() }
}
