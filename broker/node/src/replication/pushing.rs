//! Runs the [`ReplicaPusher`] of a shard: it applies followers' reports to the partitions that this
//! shard leads, reads the records to push, and hands them to the shards that have the connections.

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::throttle;
use ringlog_metadata::cluster::throttle::{ReplicationThrottle, ThrottleSide};
use ringlog_partition::replica::pusher::{LinkId, PushAction, ReplicaPusher};
use ringlog_partition::replica::{Partition, read_error};
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::Slice;
use ringlog_storage::{LogCursor, ReadPlan};
use ringlog_store::{ColdRead, LogMemory, ReadPurpose, within_a_read};
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::BatchRun;
use ringlog_wire::link::{LeaderPush, ReportEntry, StreamAction, StreamId};
use rustc_hash::FxHashMap;

use super::links::ReplicationLinks;
use super::receiving::keepalive_interval;
use super::upkeep;
use crate::context::{Context, work};
use crate::message::event::ShardEvent;
use crate::message::{BusMessage, ForwardedReport, LinkMessage};
use crate::tier::reads;
use crate::tier::reads::{RemoteReadObstacle, RemoteReadResult};

/// How long a stream waits after it was throttled, found no memory for a disk read, or found its
/// records missing in the cache of the bucket.
const RETRY_PAUSE: Duration = Duration::from_millis(20);

/// How often a shard looks whether other shards have left room in a catch-up window.
const CATCH_UP_POLL: Duration = Duration::from_millis(4);

/// The most disk reads for pushes that a shard has open. The windows do not limit them, because a
/// follower can abandon a stream during its read.
const DISK_READS_MAX: usize = 256;

/// The streams of the partitions that this shard leads.
#[derive(Default)]
pub struct PushSender {
    pusher: ReplicaPusher,
    /// The pushes that [`PushSender::push`] has yet to pass on.
    unsent: Vec<(LinkId, LeaderPush, Vec<Slice>)>,
    /// The pushes for the links of other shards, each of which gets them in one message.
    for_bus: FxHashMap<LinkId, Vec<(LeaderPush, Vec<Slice>)>>,
    /// The streams that get another turn at `retry_at`.
    paused: BTreeSet<(TopicPartition, LinkId)>,
    retry_at: Option<Instant>,
    /// When to look at the catch-up windows again, if streams wait for them.
    poll_at: Option<Instant>,
    /// When the streams send the news that no records have taken along.
    news_at: Option<Instant>,
    disk_reads: usize,
}

/// The throttle for what a leader sends to the follower `id`, with its bytes per second, if one
/// applies.
pub fn leader_throttle<'a>(
    cx: &Context<'a>,
    partition: &Partition<LogMemory>,
    id: i32,
) -> Option<(&'a ReplicationThrottle, i64)> {
    if partition.is_in_sync(id) {
        return None;
    }
    let node_id = cx.shared.config.node_id;
    let rate = throttle::rate(
        &cx.metadata.image,
        ThrottleSide::Leader,
        node_id,
        &partition.topic.name,
        partition.index,
        id,
    )?;
    Some((&cx.shared.cluster.leader_throttle, rate))
}

/// The key of a partition's open log, or the error that a Fetch request would get.
fn log_key_of(
    metadata: &MetadataCache,
    topic_partition: TopicPartition,
) -> Result<LogKey, ErrorCode> {
    match metadata.location(topic_partition) {
        Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
            Ok(log_key)
        }
        Some(PartitionLocation::Failed) => Err(ErrorCode::KafkaStorageError),
        Some(_) => Err(ErrorCode::NotLeaderOrFollower),
        None => Err(ErrorCode::UnknownTopicId),
    }
}

/// Plans the read for a push from the open log `log_key`, or from the bucket's part of that log.
/// Also returns the offset at which the plan begins.
fn plan_read(
    cx: &mut Context<'_>,
    log_key: LogKey,
    offsets: Range<i64>,
    bytes_max: usize,
    cursor: Option<LogCursor>,
) -> (i64, Result<ReadPlan<Slice>, ErrorCode>) {
    let log = &cx.logs.get(log_key).expect("the log is open").partition().log;
    if let Some(slices) = cursor.and_then(|cursor| log.read_since(cursor, bytes_max)) {
        let bytes = slices.iter().map(|slice| slice.len()).sum();
        return (offsets.start, Ok(ReadPlan::Memory { slices, bytes }));
    }
    let plan = match reads::read(cx, log_key, offsets.clone(), bytes_max, true) {
        Ok(RemoteReadResult::Local(from)) => {
            let log = &cx.logs.get(log_key).expect("the log is open").partition().log;
            let plan = log.read(from, offsets.end, bytes_max, true);
            return (from, plan.map(within_a_read).map_err(read_error));
        }
        Ok(RemoteReadResult::Records(slices, _)) => {
            let bytes = slices.iter().map(|slice| slice.len()).sum();
            cx.counters.tier_reads.served_bytes += bytes as u64;
            Ok(ReadPlan::Memory { slices, bytes })
        }
        Err(RemoteReadObstacle::Loading | RemoteReadObstacle::Unavailable) => Ok(ReadPlan::Empty),
        Err(RemoteReadObstacle::Refused(code)) => Err(code),
    };
    (offsets.start, plan)
}

impl PushSender {
    /// Applies the part of a follower's report that concerns this shard.
    pub fn report(&mut self, cx: &mut Context<'_>, link: LinkId, report: ForwardedReport) {
        self.pusher.open(link, report.terms, report.shared);
        let log_keys: Vec<_> = report
            .entries
            .iter()
            .map(|entry| log_key_of(cx.metadata, entry.stream.into()))
            .collect();
        for (index, ReportEntry { stream, action }) in report.entries.into_iter().enumerate() {
            cx.logs.prefetch_ahead(log_keys[index..].iter().map_while(|it| it.as_ref().ok()));
            let log_key = log_keys[index];
            if let Ok(log_key) = log_key {
                cx.logs.touch(log_key);
            }
            if let (StreamAction::Verify, Ok(log_key)) = (action, log_key) {
                cx.emit(ShardEvent::Verify(log_key));
            }
            let replica = log_key.and_then(|log_key| {
                let local_replica = cx.logs.live_mut(log_key);
                Ok((log_key, local_replica.ok_or(ErrorCode::NotLeaderOrFollower)?.partition_mut()))
            });
            let broker = cx.metadata.image.brokers.get(&report.terms.node_id);
            let entry = ReportEntry { stream, action };
            if let Some(push) =
                self.pusher.apply(cx.reactor.steady_ms(), link, entry, replica, broker)
            {
                if let (
                    LeaderPush::Diverged { .. },
                    StreamAction::Start { last_epoch, .. },
                    Ok(log_key),
                ) = (push, action, log_key)
                {
                    upkeep::check_divergence(cx, log_key, report.terms.node_id, last_epoch);
                }
                self.queue(link, push, Vec::new());
            }
        }
    }

    /// A link has been closed.
    pub fn link_closed(&mut self, link: LinkId) {
        self.pusher.close(link);
    }

    /// A partition has left for another shard, where its followers have to start their streams.
    pub fn partition_left(&mut self, topic_partition: TopicPartition) {
        for (link, refusal) in self.pusher.end_streams(topic_partition) {
            self.queue(link, refusal, Vec::new());
        }
    }

    /// A partition's log or metadata may have changed. Its streams have their turns at once, while
    /// the log is in the CPU's cache.
    pub fn partition_changed(
        &mut self,
        cx: &mut Context<'_>,
        links: &mut ReplicationLinks,
        topic_partition: TopicPartition,
    ) {
        self.pusher.partition_changed(topic_partition);
        if self.pusher.has_turns() {
            self.push(cx, links);
        }
    }

    /// Whether [`PushSender::flush`] has something to do.
    pub fn has_work(&self) -> bool {
        self.pusher.has_turns() || !self.unsent.is_empty() || !self.for_bus.is_empty()
    }

    /// When [`PushSender::timer`] has something to do.
    pub fn deadline(&self) -> Option<Instant> {
        [self.retry_at, self.poll_at, self.news_at].into_iter().flatten().min()
    }

    /// Gives a turn to the streams that have waited long enough.
    pub fn timer(&mut self, cx: &Context<'_>) {
        let now = cx.reactor.now();
        if self.poll_at.is_some_and(|at| at <= now) {
            self.poll_at =
                self.pusher.wake_admitted(cx.reactor.steady_ms()).then(|| now + CATCH_UP_POLL);
        }
        if self.news_at.take_if(|at| *at <= now).is_some() {
            self.pusher.send_quiet_news();
        }
        if self.retry_at.take_if(|at| *at <= now).is_some() {
            for (topic_partition, link) in std::mem::take(&mut self.paused) {
                self.pusher.wake(topic_partition, link);
            }
        }
    }

    /// After the last log of a commit: pushes what is left, and gives other shards their pushes.
    pub fn flush(&mut self, cx: &mut Context<'_>, links: &mut ReplicationLinks) {
        self.push(cx, links);
        for (link, pushes) in std::mem::take(&mut self.for_bus) {
            cx.post(link.shard, BusMessage::Link(link, LinkMessage::Pushes(pushes)));
        }
    }

    /// Pushes as much as the windows allow.
    fn push(&mut self, cx: &mut Context<'_>, links: &mut ReplicationLinks) {
        let is_urgent = cx.shared.cluster.settings.selects_by_rack;
        while let Some((link, stream, log_key, follower)) = self.pusher.next_turn() {
            if cx.metadata.stopping {
                continue;
            }
            let partition = cx.logs.live(log_key).map(|it| it.partition());
            let now_ms = cx.reactor.steady_ms();
            let step = self.pusher.step(now_ms, link, stream, partition, is_urgent);
            match step {
                PushAction::Send(push) => self.queue(link, push, Vec::new()),
                PushAction::Poll => {
                    cx.counters.replication.catch_up_waits += 1;
                    self.poll_at.get_or_insert(cx.reactor.now() + CATCH_UP_POLL);
                }
                PushAction::Wait | PushAction::Read { .. } => {}
            }
            let PushAction::Read { from, upto, bytes_max, cursor } = step else { continue };
            let partition = partition.expect("only an open log is read");
            let throttle = leader_throttle(cx, partition, follower);
            let (from, plan) = match throttle {
                Some((it, rate)) if it.is_exceeded(now_ms, rate) => (from, Ok(ReadPlan::Empty)),
                _ => plan_read(cx, log_key, from..upto, bytes_max, cursor),
            };
            cx.counters.replication.partition_reads += 1;
            cx.logs.add_work(log_key, work::OF_READ);
            if let Some((throttle, rate)) = throttle {
                match &plan {
                    Ok(ReadPlan::Memory { bytes, .. }) => throttle.record(now_ms, *bytes, rate),
                    Ok(ReadPlan::Disk(it)) => {
                        throttle.record(now_ms, it.bytes.min(bytes_max), rate)
                    }
                    Ok(ReadPlan::Index(_)) => throttle.record(now_ms, bytes_max, rate),
                    _ => {}
                }
            }
            let slices = match plan {
                Ok(ReadPlan::Memory { slices, .. }) => Ok(slices),
                Ok(ReadPlan::Empty) => Ok(Vec::new()),
                Ok(_) if self.disk_reads >= DISK_READS_MAX => Ok(Vec::new()),
                Ok(plan) => {
                    self.disk_reads += 1;
                    let purpose =
                        ReadPurpose::Push { link, stream, log_key, from, upto, bytes_max };
                    cx.emit(ShardEvent::Read(ColdRead { log_key, purpose, plan }));
                    continue;
                }
                Err(code) => Err(code),
            };
            self.send_records(cx, link, stream, log_key, slices);
        }
        if self.news_at.is_none() && self.pusher.has_quiet_news() {
            // All shards choose the same times, so a follower wakes only once for their news.
            let interval_ms = keepalive_interval(cx).as_millis() as u64;
            let wait_ms = interval_ms - cx.reactor.steady_ms() as u64 % interval_ms;
            self.news_at = Some(cx.reactor.now() + Duration::from_millis(wait_ms));
        }
        for (link, push, records) in self.unsent.drain(..) {
            if link.shard == cx.metadata.shard {
                links.push(cx, link, push, records);
            } else {
                self.for_bus.entry(link).or_default().push((push, records));
            }
        }
    }

    /// A disk read for a stream has ended.
    pub fn read_done(
        &mut self,
        cx: &mut Context<'_>,
        link: LinkId,
        stream: StreamId,
        log_key: LogKey,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        self.disk_reads -= 1;
        self.send_records(cx, link, stream, log_key, slices);
    }

    /// Pushes the records that were read. No slices mean that the stream has to try again later.
    fn send_records(
        &mut self,
        cx: &mut Context<'_>,
        link: LinkId,
        stream: StreamId,
        log_key: LogKey,
        slices: Result<Vec<Slice>, ErrorCode>,
    ) {
        let read = slices.as_ref().map_err(|code| *code);
        let read = read.map(|slices| BatchRun::of(slices.iter().map(|slice| &slice[..])));
        let partition = cx.logs.live_mut(log_key).map(|it| it.partition_mut());
        match self.pusher.read_done(cx.reactor.steady_ms(), link, stream, partition, read) {
            Some(push @ LeaderPush::Records { bytes, .. }) => {
                cx.counters.replication.bytes_out += u64::from(bytes);
                cx.counters.replication.bytes_pushed += u64::from(bytes);
                self.queue(link, push, slices.unwrap_or_default());
            }
            Some(refusal) => self.queue(link, refusal, Vec::new()),
            None => {
                self.paused.insert((stream.into(), link));
                self.retry_at.get_or_insert(cx.reactor.now() + RETRY_PAUSE);
            }
        }
    }

    fn queue(&mut self, link: LinkId, push: LeaderPush, slices: Vec<Slice>) {
        self.unsent.push((link, push, slices));
    }
}
