//! The partitions of one mirror that this shard leads. This file runs each [`PartitionCopier`] on
//! its log.
//!
//! A partition is *routed* while it has a fetcher. Every problem takes the route away, and only a
//! later Metadata response gives a new one. So the source's topic id is checked after each error.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use ringlog_client_core::Leader;
use ringlog_ids::WallTime;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::mirror::{MirrorTopic, PartitionReport};
use ringlog_partition::mirror::{CopyTarget, CopyTime, MirrorProblem, PartitionCopier, Question};
use ringlog_partition::replica::{Partition, read_error};
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::Slice;
use ringlog_storage::{ReadError, ReadPlan};
use ringlog_store::{
    ColdRead, LogMemory, LogMoveStep, LogState, PoolMemory, ReadPurpose, within_a_read,
};
use ringlog_wire::api::fetch::PartitionDataView;
use ringlog_wire::batch::BatchHeader;
use ringlog_wire::{ErrorCode, Uuid};

use crate::context::{Context, LogStore, work};
use crate::message::event::ShardEvent;
use crate::replication::charge_disk;

/// The pause after a problem that is likely to pass, and after one that the operator knows of.
const SHORT_PAUSE: Duration = Duration::from_millis(200);
const LONG_PAUSE: Duration = Duration::from_secs(3);

/// Identifies a fetcher: the id of the source's broker, and a number.
pub type FetcherId = (i32, usize);

/// Where a partition's records come from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Route {
    pub fetcher: FetcherId,
    /// The leader epoch in the source, or -1 if the source names none.
    pub leader_epoch: i32,
}

impl Route {
    /// The leader in the source.
    pub fn leader(self) -> Leader {
        Leader { id: self.fetcher.0, epoch: self.leader_epoch }
    }
}

/// A topic of which this shard leads partitions.
pub struct CopiedTopic {
    pub name: String,
    pub state: MirrorTopic,
    /// The id of the source's topic, or zero if the source has no topic ids.
    pub source_id: Uuid,
}

pub struct CopiedPartition {
    log_key: LogKey,
    leader_epoch: i32,
    copier: PartitionCopier,
    pub route: Option<Route>,
    /// A Metadata request that is sent before this time gives the partition no route.
    pub retry_at: Instant,
    /// Whether the disk is being asked for the log's last batch.
    is_reading: bool,
    /// The problem that was last written to the broker's log.
    logged: Option<std::mem::Discriminant<MirrorProblem>>,
}

#[derive(Default)]
pub struct CopiedPartitions {
    /// By the ids of this cluster's topics.
    pub topics: BTreeMap<Uuid, CopiedTopic>,
    pub partitions: BTreeMap<TopicPartition, CopiedPartition>,
    /// The topics in a phase that copies. Each turn asks whether there is one.
    copying: BTreeSet<Uuid>,
    /// The topics whose source has no id. Each fetch asks whether there is one.
    without_source_id: BTreeSet<Uuid>,
    /// The topics with partitions that wait for a route, each with the earliest time for one.
    waiting: BTreeMap<Uuid, Instant>,
    /// The earliest of those times.
    retry_at: Option<Instant>,
    /// The partitions that have lost their route since their fetchers were last told.
    pub unrouted: Vec<(FetcherId, TopicPartition)>,
}

fn copy_time(cx: &Context<'_>) -> CopyTime {
    CopyTime { steady_ms: cx.reactor.steady_ms(), wall: cx.reactor.wall_time() }
}

impl CopiedPartition {
    /// The partition, unless the leadership for which this was made has ended.
    fn leader<'a>(&self, logs: &'a LogStore) -> Option<&'a Partition<LogMemory>> {
        let partition = logs.live(self.log_key)?.partition();
        let is_same = partition.is_leader() && partition.leader_epoch == self.leader_epoch;
        (is_same && partition.rules.is_read_only).then_some(partition)
    }

    /// Whether the log may be changed. One that changes its shard must first store what it has.
    fn may_change(&self, cx: &Context<'_>) -> bool {
        let changing_shard = LogState::Moving(LogMoveStep::ChangingShard);
        self.leader(cx.logs).is_some()
            && cx.logs.get(self.log_key).is_some_and(|replica| replica.state() != changing_shard)
            && !cx.metadata.stopping
    }

    /// Runs `step` on the log if that may be changed, and marks the log for the next commit.
    fn change<R>(
        &mut self,
        cx: &mut Context<'_>,
        topic: &MirrorTopic,
        step: impl FnOnce(
            &mut PartitionCopier,
            &mut CopyTarget<'_, LogMemory>,
            &mut PoolMemory<'_>,
        ) -> R,
    ) -> Option<R> {
        if !self.may_change(cx) {
            return None;
        }
        let now = copy_time(cx);
        cx.logs.touch(self.log_key);
        let partition = cx.logs.get_mut(self.log_key)?.partition_mut();
        let target = &mut CopyTarget { partition, topic, now };
        Some(step(&mut self.copier, target, &mut PoolMemory(cx.reactor.pool())))
    }
}

impl CopiedPartitions {
    /// Adds the leader `log_key`, or replaces the state of its earlier leadership.
    pub fn add(&mut self, cx: &Context<'_>, log_key: LogKey, state: MirrorTopic) {
        let replica = cx.logs.get(log_key).expect("it was just elected");
        let partition = replica.partition();
        let source_id =
            state.source_id.as_ref().and_then(|id| id.parse().ok()).unwrap_or(Uuid::ZERO);
        let topic = CopiedTopic { name: partition.topic.name.to_string(), state, source_id };
        self.topics.insert(replica.topic_partition().topic, topic);
        self.index_topic(replica.topic_partition().topic);
        self.unroute(replica.topic_partition(), cx.reactor.now());
        let copied = CopiedPartition {
            log_key,
            leader_epoch: partition.leader_epoch,
            copier: PartitionCopier::new(partition),
            route: None,
            retry_at: cx.reactor.now(),
            is_reading: false,
            logged: None,
        };
        self.partitions.insert(replica.topic_partition(), copied);
    }

    /// Gives a partition a route. Whatever has ended its last one has made it doubt the source.
    pub fn route(&mut self, topic_partition: TopicPartition, route: Route) {
        if let Some(copied) = self.partitions.get_mut(&topic_partition) {
            copied.route = Some(route);
        }
    }

    /// Takes the `state` of a topic whose settings have changed. It is `None` if the topic or its
    /// mirror was deleted. This visits no other topic, because a mirror changes them one by one.
    pub fn reconfigure_topic(&mut self, cx: &Context<'_>, id: Uuid, state: Option<MirrorTopic>) {
        self.drop_ended(cx.logs, id);
        let (Some(topic), Some(new)) = (self.topics.get_mut(&id), state) else { return };
        let mut changed = Vec::new();
        for (topic_partition, _) in self.partitions.range(partitions_of(id)) {
            let index = topic_partition.index;
            if topic.state.phase.copies() != new.phase.copies()
                || topic.state.divergence(index) != new.divergence(index)
            {
                changed.push(*topic_partition);
            }
        }
        topic.state = new;
        self.index_topic(id);
        for topic_partition in changed {
            self.interrupt(cx, topic_partition);
        }
    }

    /// Takes a partition's route away, because the mirror or the state of its topic has changed.
    pub fn interrupt(&mut self, cx: &Context<'_>, topic_partition: TopicPartition) {
        if let Some(copied) = self.partitions.get_mut(&topic_partition)
            && let Some(partition) = copied.leader(cx.logs)
        {
            copied.copier.detach(partition);
            copied.copier.reconfigure(partition, &self.topics[&topic_partition.topic].state);
        }
        self.unroute(topic_partition, cx.reactor.now());
    }

    /// Whether a partition needs its source.
    pub fn is_copying(&self, topic_partition: TopicPartition) -> bool {
        let topic = &self.topics[&topic_partition.topic].state;
        let copier = &self.partitions[&topic_partition].copier;
        topic.phase.copies() && copier.divergence(topic, topic_partition.index).is_none()
    }

    /// Takes a partition away from its fetcher, until `retry_at` at least.
    pub fn unroute(&mut self, topic_partition: TopicPartition, retry_at: Instant) {
        let of_topic = self.waiting.entry(topic_partition.topic).or_insert(retry_at);
        *of_topic = retry_at.min(*of_topic);
        self.retry_at = Some(self.retry_at.map_or(retry_at, |at| at.min(retry_at)));
        let Some(copied) = self.partitions.get_mut(&topic_partition) else { return };
        copied.retry_at = retry_at;
        if let Some(route) = copied.route.take() {
            self.unrouted.push((route.fetcher, topic_partition));
        }
    }

    /// Updates the sets of topics after the topic `id` was added, changed or removed.
    fn index_topic(&mut self, id: Uuid) {
        let topic = self.topics.get(&id);
        for (set, belongs) in [
            (&mut self.copying, topic.is_some_and(|it| it.state.phase.copies())),
            (&mut self.without_source_id, topic.is_some_and(|it| it.source_id.is_zero())),
        ] {
            if belongs {
                set.insert(id)
            } else {
                set.remove(&id)
            };
        }
    }

    /// Whether any topic is in a phase that copies.
    pub fn has_copying_topic(&self) -> bool {
        !self.copying.is_empty()
    }

    /// Whether the source has an id for each topic.
    pub fn has_source_ids(&self) -> bool {
        self.without_source_id.is_empty()
    }

    /// The earliest time at which a partition without a route may get one.
    pub fn retry_at(&self) -> Option<Instant> {
        self.retry_at
    }

    /// The topics with partitions that wait for a route.
    pub fn waiting_topics(&self) -> BTreeSet<Uuid> {
        self.waiting.keys().copied().collect()
    }

    /// Ends the wait of these topics, and returns their partitions. Each that is to wait on must be
    /// [unrouted](CopiedPartitions::unroute) again.
    pub fn end_wait(&mut self, topics: &BTreeSet<Uuid>) -> Vec<TopicPartition> {
        self.waiting.retain(|id, _| !topics.contains(id));
        self.retry_at = self.waiting.values().min().copied();
        let partitions = topics.iter().flat_map(|id| self.partitions.range(partitions_of(*id)));
        partitions.map(|(topic_partition, _)| *topic_partition).collect()
    }

    /// Notes a problem, and has the partition tried again later.
    pub fn fail(
        &mut self,
        cx: &Context<'_>,
        topic_partition: TopicPartition,
        problem: MirrorProblem,
    ) {
        let Some(copied) = self.partitions.get_mut(&topic_partition) else { return };
        let steady_ms = cx.reactor.steady_ms();
        if let Some(partition) = copied.leader(cx.logs) {
            copied.copier.failed(partition, steady_ms, problem);
        }
        let topic = &self.topics[&topic_partition.topic].state;
        let is_known = copied.copier.problem(topic, topic_partition.index, steady_ms).is_some();
        let pause = if is_known { LONG_PAUSE } else { SHORT_PAUSE };
        self.unroute(topic_partition, cx.reactor.now() + pause);
    }

    /// What to ask the source about a partition. This never returns [`Question::OwnBatch`], but
    /// reads that batch.
    pub fn question(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        names_topic_id: bool,
    ) -> Question {
        let Some(copied) = self.partitions.get_mut(&topic_partition) else { return Question::Wait };
        if !copied.may_change(cx) || copied.is_reading {
            return Question::Wait;
        }
        let log_key = copied.log_key;
        let partition = copied.leader(cx.logs).expect("it may be changed");
        let from = match copied.copier.question(partition, cx.reactor.steady_ms(), names_topic_id) {
            Question::OwnBatch(offset) => offset,
            question => return question,
        };
        match partition.log.read(from, from + 1, 1, true) {
            Ok(ReadPlan::Memory { slices, .. }) => {
                copied.copier.own_batch(partition, BatchHeader::parse_slices(&slices).ok())
            }
            // Retention has deleted the batch meanwhile.
            Ok(ReadPlan::Empty) | Err(ReadError::OutOfRange { .. }) => {
                copied.copier.own_batch(partition, None)
            }
            Ok(plan) => {
                copied.is_reading = true;
                let purpose = ReadPurpose::LastBatch { log_key, from, upto: from + 1 };
                cx.emit(ShardEvent::Read(ColdRead { log_key, purpose, plan: within_a_read(plan) }));
            }
            Err(error) => self.fail(cx, topic_partition, unreadable(read_error(error))),
        }
        Question::Wait
    }

    /// Takes the last batch of the log `log_key` from the disk. No slices mean that there was no
    /// memory for them, and the next question reads again.
    pub fn read_done(
        &mut self,
        cx: &Context<'_>,
        log_key: LogKey,
        slices: &Result<Vec<Slice>, ErrorCode>,
    ) {
        let Some(replica) = cx.logs.get(log_key) else { return };
        let copied = self.partitions.get_mut(&replica.topic_partition());
        let Some(copied) = copied.filter(|copied| copied.log_key == log_key && copied.is_reading)
        else {
            return;
        };
        copied.is_reading = false;
        match slices {
            Ok(slices) if slices.is_empty() => {}
            Ok(slices) => {
                copied.copier.own_batch(replica.partition(), BatchHeader::parse_slices(slices).ok())
            }
            Err(code) => self.fail(cx, replica.topic_partition(), unreadable(*code)),
        }
    }

    /// Applies the source's answer to a fetch at the offset and the time in `asked`. Returns where
    /// the log ends if it has grown.
    pub fn fetched(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        asked: (i64, WallTime),
        answer: &PartitionDataView<'_>,
    ) -> Option<i64> {
        let copied = self.partitions.get_mut(&topic_partition)?;
        let topic = &self.topics[&topic_partition.topic].state;
        let log_key = copied.log_key;
        let end_before = copied.leader(cx.logs)?.log.end_offset();
        let bytes = answer.records.len();
        if bytes > 0 {
            if let Err(why) = charge_disk(cx, log_key, bytes as u64) {
                self.fail(cx, topic_partition, MirrorProblem::NotStored(why.into()));
                return None;
            }
            cx.store().reclaim_for_records(bytes);
            cx.logs.add_work(
                log_key,
                work::of_append(bytes, 0) + work::of_transfer(bytes as u64, false),
            );
        }
        let result = copied.change(cx, topic, |copier, target, memory| {
            copier.fetched(target, memory, asked, answer)
        })?;
        if let Err(problem) = result {
            self.fail(cx, topic_partition, problem);
        }
        let replica = cx.logs.get_mut(log_key)?;
        let end = replica.partition().log.end_offset();
        if end == end_before {
            return None;
        }
        replica.counts_mut().appended((end - end_before).min(bytes as i64) as u64, bytes);
        Some(end)
    }

    /// Applies the source's answer to [`Question::LogStart`].
    pub fn found_start(
        &mut self,
        cx: &Context<'_>,
        topic_partition: TopicPartition,
        start: Result<i64, MirrorProblem>,
    ) {
        let Some(copied) = self.partitions.get_mut(&topic_partition) else { return };
        let Some(partition) = copied.leader(cx.logs) else { return };
        if let Err(problem) = start.and_then(|start| copied.copier.found_start(partition, start)) {
            self.fail(cx, topic_partition, problem);
        }
    }

    /// Notes that a fetch which was sent at `asked_at` has had no further news of a partition.
    pub fn confirm(
        &mut self,
        cx: &Context<'_>,
        topic_partition: TopicPartition,
        asked_at: WallTime,
    ) {
        if let Some(copied) = self.partitions.get_mut(&topic_partition)
            && let Some(partition) = copied.leader(cx.logs)
        {
            copied.copier.confirmed(partition, cx.reactor.steady_ms(), asked_at);
        }
    }

    /// Notes that the source has had room for a partition's next batch, and has sent none.
    pub fn found_nothing(&mut self, cx: &Context<'_>, topic_partition: TopicPartition) {
        if let Some(copied) = self.partitions.get_mut(&topic_partition)
            && let Some(partition) = copied.leader(cx.logs)
        {
            copied.copier.found_nothing(partition, cx.reactor.steady_ms());
        }
    }

    /// Whether a partition's records below `offset` are committed, or no longer this leader's.
    pub fn has_committed(
        &self,
        logs: &LogStore,
        topic_partition: TopicPartition,
        offset: i64,
    ) -> bool {
        let partition =
            self.partitions.get(&topic_partition).and_then(|copied| copied.leader(logs));
        partition.is_none_or(|partition| partition.high_watermark() >= offset)
    }

    /// Drops the partitions that this shard no longer copies, and reports on the others.
    pub fn tick(&mut self, cx: &mut Context<'_>, reports: &mut Vec<PartitionReport>) {
        for id in Vec::from_iter(self.topics.keys().copied()) {
            self.drop_ended(cx.logs, id);
        }
        for (topic_partition, copied) in &mut self.partitions {
            let topic = &self.topics[&topic_partition.topic];
            let partition = copied.leader(cx.logs).expect("the others were dropped");
            if copied.copier.needs_maintenance(partition, &topic.state) {
                cx.store().reclaim_for_records(0);
                let aborted = copied.change(cx, &topic.state, |copier, target, memory| {
                    copier.maintain(target, memory)
                });
                log_aborted(topic, topic_partition.index, &aborted.unwrap_or_default());
            }
            let partition = copied.leader(cx.logs).expect("the others were dropped");
            reports.push(copied.copier.report(partition, &topic.state, copy_time(cx)));

            let steady_ms = cx.reactor.steady_ms();
            let problem = copied.copier.problem(&topic.state, topic_partition.index, steady_ms);
            let kind = problem.as_ref().map(std::mem::discriminant);
            if std::mem::replace(&mut copied.logged, kind) != kind && cx.log_limiter.allow() {
                let mirror = &topic.state.mirror;
                let partition = format!("{}-{}", topic.name, topic_partition.index);
                match problem.as_ref().map(ToString::to_string) {
                    Some(why) => {
                        tracing::error!(mirror, partition, why, "a mirror's partition has stopped")
                    }
                    None => tracing::info!(mirror, partition, "a mirror's partition goes on"),
                }
            }
        }
    }

    /// Drops the partitions of a topic that this shard no longer leads, or that were promoted or
    /// deleted.
    fn drop_ended(&mut self, logs: &LogStore, id: Uuid) {
        let has_ended = |_: &_, copied: &mut CopiedPartition| copied.leader(logs).is_none();
        for (topic_partition, copied) in self.partitions.extract_if(partitions_of(id), has_ended) {
            self.unrouted.extend(copied.route.map(|route| (route.fetcher, topic_partition)));
        }
        if self.partitions.range(partitions_of(id)).next().is_none() {
            self.topics.remove(&id);
            self.index_topic(id);
            self.waiting.remove(&id);
        }
    }
}

/// All partitions that a topic can have.
fn partitions_of(topic: Uuid) -> RangeInclusive<TopicPartition> {
    TopicPartition { topic, index: 0 }..=TopicPartition { topic, index: i32::MAX }
}

fn unreadable(code: ErrorCode) -> MirrorProblem {
    MirrorProblem::NotStored(format!("the copy's last batch cannot be read ({})", code.name()))
}

/// Names the transactions that a failover has aborted. The source may have committed them.
fn log_aborted(topic: &CopiedTopic, index: i32, aborted: &[(i64, i64)]) {
    if !aborted.is_empty() {
        tracing::warn!(
            mirror = topic.state.mirror,
            partition = format!("{}-{index}", topic.name),
            producers_and_first_offsets = ?aborted,
            "aborting the source's open transactions. If the source has committed one of them, \
             other partitions may have their part of it"
        );
    }
}
