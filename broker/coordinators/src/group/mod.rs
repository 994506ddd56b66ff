//! The group coordinator of one partition of `__consumer_offsets`: groups and committed offsets.
//!
//! ```text
//!  replay (records, markers) ─► loaded ─► step, timer ─► Output: records, then commands
//!                                              ▲                     │ records in the log?
//!                                              └─── the runtime ◄────┘ then commands
//! ```
//!
//! * [`classic`], [`consumer`]: the state machines of one group; [`kind`]: a group of any kind.
//! * [`membership`]: what consumer, share and streams groups have in common.
//! * [`share`]: share groups, with their requests.
//! * [`members`]: routes the requests of the classic protocol to their group.
//! * [`streams`]: streams groups, with their requests.
//! * [`offsets`], [`commit`], [`fetch`], [`expire`]: offsets, from commit to expiration.
//! * [`admin`]: lists, descriptions, deletions.
//!
//! Invariants:
//! - The coordinator has no clock, I/O or random source. The caller passes in the time and new ids.
//! - A change applies in memory at once, but its response is sent only when its records are
//!   durable. If the append fails, the caller discards the state and replays the log.
//! - Replaying the log reproduces the state, except for rebalances in progress and pending member
//!   ids, which Kafka does not store either.
//! - Every request (`RequestTicket`) is answered exactly once.
//! - Memory is bounded by the shard's [`CoordinatorMemory`]; a member has at most one pending
//!   JoinGroup and one pending SyncGroup.

mod admin;
mod any;
pub mod assignor;
mod backup;
mod classic;
mod commit;
mod config;
pub mod consumer;
mod counts;
mod deadlines;
mod event;
mod expire;
mod fetch;
mod hash;
mod kind;
mod members;
mod membership;
mod offsets;
mod records;
mod rules;
pub mod share;
mod small_map;
pub mod streams;
mod summary;
mod timers;

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

pub use any::ClientInfo;
pub use backup::OffsetsCursor;
use classic::{ClassicContext, ClassicGroup, JoiningMember};
pub use config::GroupConfig;
pub use event::{
    ClassicHeartbeat, CommitOffsets, CommittedOffsets, ConsumerDescribe, ConsumerHeartbeat,
    DeleteGroup, DeleteOffsets, DeletedTopic, DescribeGroup, FetchCommittedOffsets, GroupCommand,
    GroupEvent, GroupFilters, GroupOutput, GroupResponse, JoinGroup, LeaveGroup, ListGroups,
    OffsetReset, SyncGroup, TxnCommit,
};
use kind::Group;
use membership::ModernGroup;
use offsets::{CommittedOffset, OffsetStore};
pub use records::GroupRecord;
use records::ModernGroupKind;
use ringlog_metadata::internal_topics;
use ringlog_wire::api::heartbeat::HeartbeatResponse;
use ringlog_wire::{ErrorCode, Uuid};
pub use rules::GroupError;
pub use summary::{GroupSummary, TopicOffsets};
use timers::{GroupTimer, GroupTimers};

use crate::memory::{AllocationPurpose, CoordinatorMemory, MemoryMeter};
use crate::{RequestTicket, TopicsView};

/// The most timers that one call of [`GroupCoordinator::timer`] handles. The rest stay due for the
/// next call.
const TIMERS_PER_CALL: usize = 1_000;

/// The time of an event, and the topics at that time.
#[derive(Clone, Copy)]
struct EventContext<'a> {
    now_ms: i64,
    topics: &'a dyn TopicsView,
}

/// All groups and committed offsets of one partition.
#[derive(Debug)]
pub struct GroupCoordinator {
    config: GroupConfig,
    groups: BTreeMap<Arc<str>, Group>,
    /// The ids of the share groups, which know topics without having offsets in them.
    share_groups: BTreeSet<Arc<str>>,
    /// Counts the groups and their offsets.
    meter: MemoryMeter,
    offsets: OffsetStore,
    timers: GroupTimers,
    sweep: expire::ExpirationSweep,
    /// Whether offsets stay beyond [`GroupConfig::offsets_retention_ms`].
    is_expiration_suspended: bool,
    /// The log position of the last applied record.
    position: i64,
}

impl GroupCoordinator {
    /// Creates a coordinator without groups, ready to replay its log.
    pub fn new(config: GroupConfig, memory: &CoordinatorMemory) -> GroupCoordinator {
        GroupCoordinator {
            config,
            groups: BTreeMap::new(),
            share_groups: BTreeSet::new(),
            meter: MemoryMeter::new(internal_topics::CoordinatorKind::Groups, memory),
            offsets: OffsetStore::default(),
            timers: GroupTimers::default(),
            sweep: expire::ExpirationSweep::default(),
            is_expiration_suspended: false,
            position: -1,
        }
    }

    /// Replays the log's next record. `producer` is set if its batch is transactional.
    pub fn replay(&mut self, record: GroupRecord, producer: Option<(i64, i16)>, offset: i64) {
        assert!(offset > self.position, "a log is read in its order");
        self.position = offset;
        self.apply(record, producer.map(|(producer_id, _)| producer_id));
    }

    /// Replays the log's next transaction marker.
    pub fn replay_marker(&mut self, producer_id: i64, committed: bool, offset: i64) {
        assert!(offset > self.position, "a log is read in its order");
        self.position = offset;
        self.offsets.end_transaction(producer_id, committed, &mut self.meter);
    }

    /// Ends the replay and starts the timers.
    pub fn loaded(&mut self, now_ms: i64, topics: &dyn TopicsView) -> GroupOutput {
        let mut out = GroupOutput::default();
        let GroupCoordinator { config, groups, timers, .. } = self;
        for (id, group) in groups {
            let before = group.any().bytes();
            match group {
                Group::Classic(group) => {
                    group.loaded(&mut ClassicContext { now_ms, config, timers, out: &mut out });
                }
                Group::Streams(group) => {
                    group.loaded(now_ms, topics.streams_settings(id).session_timeout_ms);
                }
                Group::Consumer(group) => {
                    group.loaded(now_ms, config.consumer.for_group(id, topics).session_timeout_ms);
                }
                Group::Share(group) => {
                    group.loaded(now_ms, topics.share_settings(id).session_timeout_ms);
                }
            }
            timers.follow(id, group.next_deadline_ms());
            self.meter.resize(id, before, group.any().bytes());
        }
        self.position += out.records.len() as i64;
        self.meter.loaded();
        self.schedule_sweep(now_ms);
        out
    }

    /// Handles one event.
    pub fn step(
        &mut self,
        now_ms: i64,
        event: GroupEvent,
        topics: &dyn TopicsView,
        ids: &mut dyn FnMut() -> Uuid,
    ) -> GroupOutput {
        let mut out = GroupOutput::default();
        let context = EventContext { now_ms, topics };
        match event {
            GroupEvent::JoinGroup(to, JoinGroup { client, version, request }) => {
                self.join(context, JoiningMember::new(to, client, version, request), ids, &mut out);
            }
            GroupEvent::Sync(to, SyncGroup { request }) => {
                self.sync(context, to, request, &mut out)
            }
            GroupEvent::ClassicHeartbeat(to, ClassicHeartbeat { request }) => {
                let error_code = self.heartbeat(context, &request, &mut out);
                let response = HeartbeatResponse { error_code, ..Default::default() };
                out.respond(to, GroupResponse::ClassicHeartbeat(response));
            }
            GroupEvent::LeaveGroup(to, LeaveGroup { version, request }) => {
                let response = self.leave(context, version, request, &mut out);
                out.respond(to, GroupResponse::LeaveGroup(response));
            }
            GroupEvent::ConsumerHeartbeat(to, call) => {
                let response = self.consumer_heartbeat(context, &call, ids, &mut out);
                let response = response.unwrap_or_else(consumer::refused);
                out.respond(to, GroupResponse::ConsumerHeartbeat(response));
            }
            GroupEvent::ConsumerDescribe(to, ConsumerDescribe { group_id }) => {
                let response = self.describe_consumers(context, group_id);
                out.respond(to, GroupResponse::ConsumerDescribe(response));
            }
            GroupEvent::Streams(event) => self.streams_step(context, event, &mut out),
            GroupEvent::CommitOffsets(to, CommitOffsets { version, request }) => {
                self.commit(now_ms, to, version, request, topics, &mut out);
            }
            GroupEvent::TxnCommit(to, TxnCommit { version, request }) => {
                self.txn_commit(now_ms, to, version, request, topics, &mut out);
            }
            GroupEvent::FetchCommittedOffsets(
                to,
                FetchCommittedOffsets { version, require_stable, group },
            ) => {
                let response = self.fetch(version, require_stable, group, topics);
                out.respond(to, GroupResponse::FetchCommittedOffsets(response));
            }
            GroupEvent::ListGroups(to, ListGroups { filters }) => {
                out.respond(to, GroupResponse::ListGroups(self.list(&filters)))
            }
            GroupEvent::DescribeGroup(to, DescribeGroup { version, group_id }) => {
                out.respond(to, GroupResponse::DescribeGroup(self.describe(version, group_id)));
            }
            GroupEvent::DeleteGroup(to, DeleteGroup { group_id }) => {
                self.delete_any(context, to, group_id, &mut out)
            }
            GroupEvent::DeleteOffsets(to, DeleteOffsets { request }) => {
                let response = self.delete_offsets(request, topics, &mut out);
                out.respond(to, GroupResponse::DeleteOffsets(response));
            }
            GroupEvent::EndTransaction { producer_id, committed, .. } => {
                self.position += 1;
                self.offsets.end_transaction(producer_id, committed, &mut self.meter);
            }
            GroupEvent::TopicsDeleted(deleted) => self.topics_deleted(now_ms, deleted),
            GroupEvent::ConfirmLeadership => self.decide(vec![records::no_op()], &mut out),
            GroupEvent::Share(event) => self.share_step(context, event, &mut out),
        }
        out
    }

    /// Handles a bounded number of expired timers.
    pub fn timer(&mut self, now_ms: i64, topics: &dyn TopicsView) -> GroupOutput {
        let mut out = GroupOutput::default();
        let mut bytes = 0;
        let mut counted = 0;
        for _ in 0..TIMERS_PER_CALL {
            // Half a batch is left for what one timer may write.
            bytes += out.records[counted..].iter().map(records::bytes).sum::<usize>();
            counted = out.records.len();
            if bytes > self.config.batch_bytes_max / 2 {
                break;
            }
            let Some(timer) = self.timers.pop(now_ms) else { break };
            match timer {
                GroupTimer::Sweep => {
                    self.sweep(EventContext { now_ms, topics }, &mut out);
                    // A sweep can fill a whole batch.
                    break;
                }
                GroupTimer::Join(id) => {
                    self.on_classic(now_ms, &id, &mut out, ClassicGroup::join_due)
                }
                GroupTimer::Sync(id) => {
                    self.on_classic(now_ms, &id, &mut out, ClassicGroup::sync_due)
                }
                GroupTimer::Member(id, member) => {
                    let due = |group: &mut ClassicGroup, context: &mut ClassicContext| {
                        group.member_due(context, &member);
                    };
                    self.on_classic(now_ms, &id, &mut out, due);
                }
                GroupTimer::Group(id) if !out.records.is_empty() => {
                    // This timer may need a whole batch, so defer it to the next call.
                    self.timers.set(GroupTimer::Group(id), now_ms);
                    break;
                }
                GroupTimer::Group(id) => {
                    if self.group_due(EventContext { now_ms, topics }, &id, &mut out) {
                        break;
                    }
                }
            }
        }
        out
    }

    /// Handles [`GroupTimer::Group`]. Returns true if the step may have been slow.
    fn group_due(&mut self, context: EventContext<'_>, id: &str, out: &mut GroupOutput) -> bool {
        let group = self.groups.get(id);
        let is_slow = matches!(group, Some(Group::Consumer(group)) if group.is_resolving());
        match group {
            Some(Group::Consumer(_)) => {
                _ = self.on_consumer(context, id, out, |it, at| Ok(it.timer(at)))
            }
            Some(Group::Streams(_)) => self.streams_due(context, id, out),
            Some(Group::Share(_)) => self.share_due(context, id, out),
            Some(Group::Classic(_)) | None => {}
        }
        is_slow
    }

    /// When [`GroupCoordinator::timer`] is to be called next.
    pub fn next_deadline_ms(&self) -> Option<i64> {
        self.timers.next_ms()
    }

    /// Drops all groups and returns their pending requests, which the caller must answer.
    pub fn unload(&mut self) -> Vec<RequestTicket> {
        let groups = std::mem::take(&mut self.groups);
        self.share_groups.clear();
        self.offsets = OffsetStore::default();
        self.meter.clear();
        let timers = &mut self.timers;
        groups
            .into_iter()
            .flat_map(|(id, group)| match group {
                Group::Classic(group) => group.end(timers),
                group => {
                    timers.cancel(GroupTimer::Group(id));
                    // Apart from an operator's request to a share group, nothing waits in these.
                    let Group::Share(group) = group else { return Vec::new() };
                    Vec::from_iter(group.waiting())
                }
            })
            .collect()
    }

    /// About how many bytes groups and offsets take in memory.
    pub fn bytes(&self) -> usize {
        self.meter.bytes()
    }

    /// The claim of a request that adds to the members of group `id`.
    fn claim(&self, id: &str) -> AllocationPurpose {
        self.groups.get(id).map_or(AllocationPurpose::New, |group| {
            AllocationPurpose::Existing(group.any().bytes())
        })
    }

    /// Whether the members of group `id` may take `bytes` more.
    fn admit(&self, id: &str, bytes: usize) -> bool {
        // Weighing the group takes time, and most requests add nothing.
        bytes == 0 || self.meter.admit(id, self.claim(id), bytes)
    }

    /// Follows the largest batch that the offsets topic takes, which operators raise for large
    /// groups. A value below the smallest `segment.bytes`, 1 MiB, has no effect.
    pub fn limit_batches(&mut self, bytes_max: usize) {
        self.config.batch_bytes_max = bytes_max.max(1 << 20);
        self.config.consumer.batch_bytes_max = self.config.batch_bytes_max;
    }

    /// Suspends or resumes the expiration of offsets by the broker's retention.
    pub fn suspend_expiration(&mut self, is_suspended: bool) {
        self.is_expiration_suspended = is_suspended;
    }

    /// Applies new records to the state and adds them to the output.
    fn decide(&mut self, records: Vec<GroupRecord>, out: &mut GroupOutput) {
        let producer_id = out.transactional.map(|(producer_id, _)| producer_id);
        for record in &records {
            self.position += 1;
            self.apply(record.clone(), producer_id);
        }
        out.records.extend(records);
    }

    fn apply(&mut self, record: GroupRecord, producer_id: Option<i64>) {
        match record {
            GroupRecord::OffsetCommit { key, value: Some(value) }
            | GroupRecord::LegacyOffsetCommit { key, value: Some(value) } => {
                let group = self.group_of_commit(&key.group);
                let value = CommittedOffset::read(self.position, value);
                self.offsets.commit(
                    &group,
                    &key.topic,
                    key.partition,
                    value,
                    producer_id,
                    &mut self.meter,
                );
            }
            GroupRecord::OffsetCommit { key, value: None }
            | GroupRecord::LegacyOffsetCommit { key, value: None } => {
                self.offsets.forget(&key.group, &key.topic, key.partition, &mut self.meter);
            }
            GroupRecord::GroupMetadata { key, value: Some(value) } => {
                // The offsets share the group's copy of its id.
                let known = self.groups.get_key_value(key.group.as_str());
                let id = known.map_or_else(|| key.group.into(), |(id, _)| id.clone());
                self.remove_group(&id);
                self.insert(id.clone(), Group::Classic(Box::new(ClassicGroup::read(id, value))));
            }
            GroupRecord::GroupMetadata { key, value: None } => self.remove_group(&key.group),
            record => self.apply_membership(record),
        }
    }

    /// Applies a record of a consumer, share or streams group. A value creates the group if
    /// necessary, replacing any other group with this id. A tombstone for an unknown group is
    /// ignored.
    fn apply_membership(&mut self, record: GroupRecord) {
        let Some((kind, id, has_value)) = records::group_of(&record) else { return };
        if self.groups.get(id).is_none_or(|group| group.any().kind() != kind.name()) {
            if !has_value {
                return;
            }
            self.remove_group(id);
            let group = match kind {
                ModernGroupKind::Consumer => Group::Consumer(Box::new(ModernGroup::new(id))),
                ModernGroupKind::Share => Group::Share(Box::new(ModernGroup::new(id))),
                ModernGroupKind::Streams => Group::Streams(Box::new(ModernGroup::new(id))),
            };
            self.insert(id.into(), group);
        }
        if let GroupRecord::ConsumerGroupMetadata { value: None, .. }
        | GroupRecord::ShareGroupMetadata { value: None, .. }
        | GroupRecord::StreamsGroupMetadata { value: None, .. } = record
        {
            return self.remove_group(id);
        }
        let id = id.to_owned();
        let group = self.groups.get_mut(id.as_str()).expect("the group was created");
        let before = group.any().bytes();
        match group {
            Group::Consumer(group) => group.replay(&record),
            Group::Share(group) => group.replay(record),
            Group::Streams(group) => group.replay(&record),
            Group::Classic(_) => unreachable!("the kind was compared"),
        }
        self.meter.resize(&id, before, group.any().bytes());
    }

    /// Adds records to the output that their group has applied already.
    fn append(&mut self, records: Vec<GroupRecord>, out: &mut GroupOutput) {
        self.position += records.len() as i64;
        out.records.extend(records);
    }

    /// The GROUP_ID_NOT_FOUND for an id that has no group of this kind.
    fn no_group(&self, kind: ModernGroupKind, id: &str) -> GroupError {
        rules::not_found(if self.groups.contains_key(id) {
            format!("Group {id} is not a {} group.", kind.name())
        } else {
            format!("Group {id} not found.")
        })
    }

    /// Like [`GroupCoordinator::no_group`], for a heartbeat with this member epoch.
    fn no_group_for_heartbeat(&self, kind: ModernGroupKind, id: &str, epoch: i32) -> GroupError {
        if epoch < 0 || self.groups.contains_key(id) {
            self.no_group(kind, id)
        } else {
            rules::not_found(format!("{kind:?} group {id} not found."))
        }
    }

    /// Like [`GroupCoordinator::no_group`], as the error code and the message of a description.
    fn no_description(&self, kind: ModernGroupKind, id: &str) -> (ErrorCode, Option<String>) {
        let GroupError { code, message } = self.no_group(kind, id);
        if id.is_empty() { (ErrorCode::InvalidGroupId, None) } else { (code, Some(message)) }
    }

    /// Adds a new consumer or streams group. If it replaces a classic group, the waiting members of
    /// that group are told to rejoin.
    fn install(&mut self, now_ms: i64, id: Arc<str>, group: Group, out: &mut GroupOutput) {
        let GroupCoordinator { config, groups, timers, .. } = self;
        if let Some(old) = groups.remove(&id) {
            let Group::Classic(old) = old else { unreachable!("only a classic group is replaced") };
            self.meter.remove(&id, old.bytes());
            old.retire(&mut ClassicContext { now_ms, config, timers, out });
        }
        timers.follow(&id, group.next_deadline_ms());
        self.insert(id, group);
    }

    /// The id of the group that a commit is for. A missing group is created, only to store offsets.
    fn group_of_commit(&mut self, id: &str) -> Arc<str> {
        if let Some((id, _)) = self.groups.get_key_value(id) {
            return id.clone();
        }
        let id: Arc<str> = id.into();
        let group = ClassicGroup::new(id.clone(), None);
        self.insert(id.clone(), Group::Classic(Box::new(group)));
        id
    }

    fn insert(&mut self, id: Arc<str>, group: Group) {
        self.meter.insert(&id, group.any().bytes());
        if let Group::Share(_) = group {
            self.share_groups.insert(id.clone());
        }
        let before = self.groups.insert(id, group);
        assert!(before.is_none(), "a group is there once");
    }

    /// Removes a group, but not its offsets. The group must have no pending requests.
    fn remove_group(&mut self, id: &str) {
        let Some(group) = self.groups.remove(id) else { return };
        self.share_groups.remove(id);
        self.meter.remove(id, group.any().bytes());
        let waiting = match &group {
            Group::Classic(group) => group.end(&mut self.timers),
            _ => {
                self.timers.cancel(GroupTimer::Group(id.into()));
                Vec::new()
            }
        };
        assert!(waiting.is_empty(), "who waits in a group keeps it");
    }

    /// Runs a step on a classic group, if it exists, and updates the memory count.
    fn on_classic(
        &mut self,
        now_ms: i64,
        id: &str,
        out: &mut GroupOutput,
        what: impl FnOnce(&mut ClassicGroup, &mut ClassicContext),
    ) {
        let GroupCoordinator { config, groups, timers, .. } = self;
        let Some(Group::Classic(group)) = groups.get_mut(id) else { return };
        let bytes = group.bytes();
        let records = out.records.len();
        what(group, &mut ClassicContext { now_ms, config, timers, out });
        group.shrink();
        self.meter.resize(id, bytes, group.bytes());
        self.position += (out.records.len() - records) as i64;
    }
}
