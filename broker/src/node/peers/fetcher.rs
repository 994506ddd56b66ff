//! Copies the partitions that one broker leads into this shard's logs (`broker/KRAFT.md` D1, D2).
//!
//! The fetcher repeats a cycle: fetch, append, and wait until the records are durable. The next
//! fetch acknowledges those records to the leader. A partition with an error leaves the session for
//! a while, and the other partitions continue.
//!
//! A new partition joins the session with the next fetch. The fetch in flight is never given up for
//! it: with a distant or busy leader, no fetch would ever complete while partitions keep coming.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use ringlog_machines::cluster::by_topic;
use ringlog_machines::cluster::follower_session::FollowerSession;
use ringlog_machines::cluster::throttle::{self, Side};
use ringlog_machines::metadata::names;
use ringlog_machines::partition::{FetchPosition, FollowerError, Partition, TopicPartition};
use ringlog_machines::slab::Key;
use ringlog_machines::topics::Place;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, Landing};
use ringlog_shard::{CloseReason, ConnId};
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::{AppendError, BLOCK_BYTES, Truncation};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{
    self, ArrivingResponse, FetchRequest, PartitionDataView, ResponseView,
};
use ringlog_wire::api::list_offsets::{
    self, EARLIEST, LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse,
    ListOffsetsTopic,
};
use ringlog_wire::batch::BatchHeader;

use super::link::{Link, backoff};
use crate::node::cluster::handle::Cluster;
use crate::node::context::Context;
use crate::node::event::Event;
use crate::node::memory::{LogChunk, LogMemory, PoolMemory};
use crate::planted::Bug;

/// How long the next fetch waits for the previous fetch's writes. Partitions that are still writing
/// are then left out of the fetch.
const WRITE_WAIT_MAX: Duration = Duration::from_millis(500);

/// After this many consecutive failures (about 3 seconds), a partition's error is logged. Fewer
/// failures are normal while metadata propagates.
const FAILURES_LOGGED: u32 = 10;

/// A fetch response may use at most 1/16 of a shard's memory.
const MEMORY_SHARE: u64 = 16;

/// Records are received directly into a chunk if at least this many of their bytes have not arrived
/// yet. Fewer bytes are cheaper to copy than to receive separately.
const LANDING_BYTES_MIN: usize = 32 << 10;

const BLOCKS_PER_CHUNK: i32 = (CHUNK_BYTES_MAX as u64 / BLOCK_BYTES) as i32;

/// The fetcher for one leader.
pub struct Fetcher {
    pub link: Link,
    leader: i32,
    session: FollowerSession,
    /// Partitions whose position may differ from the session's.
    changed: BTreeSet<TopicPartition>,
    /// Partitions that are left out until `resume_at`.
    delayed: BTreeSet<TopicPartition>,
    resume_at: Option<Instant>,
    /// Failures in a row, by partition.
    failures: BTreeMap<TopicPartition, u32>,
    /// Partitions that got OFFSET_OUT_OF_RANGE, each with its fetch position and the offset to look
    /// up on the leader (earliest or latest).
    lookups: BTreeMap<TopicPartition, (FetchPosition, i64)>,
    /// Empty logs whose first batch begins below the leader's log start offset, each with (that
    /// batch's base offset, offset to fetch).
    starts_in_batch: BTreeMap<TopicPartition, (i64, i64)>,
    /// The partitions whose writes the next fetch waits for, until `writes_until`.
    writing: Vec<TopicPartition>,
    writes_until: Option<Instant>,
    arriving: ArrivingResponse,
    /// The partition whose records are being received into a chunk.
    landing_for: Option<TopicPartition>,
}

/// The open replica of a partition, if it follows `leader`.
fn following<'a>(
    cx: &'a Context<'_>,
    of: TopicPartition,
    leader: i32,
) -> Option<(Key, &'a Partition<LogMemory>)> {
    let Some(Place::Follower(slot)) = cx.world.place(of) else { return None };
    let partition = &cx.logs.get(slot)?.partition;
    (partition.followed() == Some(leader)).then_some((slot, partition))
}

/// The position at which the replica can fetch next, or `None` if it cannot fetch now.
fn next_fetch(partition: &Partition<LogMemory>) -> Option<FetchPosition> {
    partition
        .next_fetch()
        .or_else(|| Bug::FetchAheadOfDisk.is_planted().then(|| partition.position()))
}

/// The bytes per second at which this replica may catch up, if it is throttled.
fn throttled_rate(cx: &Context<'_>, of: TopicPartition) -> Option<i64> {
    let (image, node_id) = (&cx.world.image, cx.shared.config.node_id);
    let topic = image.topic(of.topic)?;
    topic.partitions.get(&of.index).filter(|partition| !partition.isr.contains(&node_id))?;
    throttle::rate(image, Side::Follower, node_id, &topic.name, of.index)
}

impl Fetcher {
    pub fn new(link: Link, leader: i32) -> Fetcher {
        Fetcher {
            link,
            leader,
            session: FollowerSession::default(),
            changed: BTreeSet::new(),
            delayed: BTreeSet::new(),
            resume_at: None,
            failures: BTreeMap::new(),
            lookups: BTreeMap::new(),
            starts_in_batch: BTreeMap::new(),
            writing: Vec::new(),
            writes_until: None,
            arriving: ArrivingResponse::default(),
            landing_for: None,
        }
    }

    /// A partition follows this leader in a new epoch, or with a reopened log.
    pub fn add(&mut self, of: TopicPartition) {
        self.delayed.remove(&of);
        self.failures.remove(&of);
        self.changed.insert(of);
    }

    /// The times at which [`Fetcher::poll`] has something to do, besides the link's.
    pub fn deadlines(&self) -> [Option<Instant>; 2] {
        [self.resume_at, self.writes_until]
    }

    /// Sends the next request, if it is time for one.
    pub fn poll(&mut self, cx: &mut Context<'_>, cluster: &Cluster) {
        let now = cx.core.now();
        if self.resume_at.take_if(|at| *at <= now).is_some() {
            self.changed.append(&mut self.delayed);
        }
        let broker_epoch = cluster.broker_epoch().filter(|_| !cx.world.stopping);
        let has_work = !self.changed.is_empty() || !self.session.is_empty();
        let is_ready =
            self.link.poll(cx.core, &cluster.resolver, has_work && broker_epoch.is_some());
        let Some(broker_epoch) = broker_epoch.filter(|_| is_ready) else { return };
        if !self.lookups.is_empty() {
            return self.send_lookups(cx, cluster);
        }
        let is_written = |of: &mut TopicPartition| {
            following(cx, *of, self.leader).is_none_or(|(_, it)| next_fetch(it).is_some())
        };
        while self.writing.pop_if(is_written).is_some() {}
        if self.writing.is_empty() || self.writes_until.is_none_or(|until| until <= now) {
            self.send_fetch(cx, cluster, broker_epoch);
        }
    }

    fn send_fetch(&mut self, cx: &mut Context<'_>, cluster: &Cluster, broker_epoch: i64) {
        let changed = std::mem::take(&mut self.changed).into_iter();
        let changes = changed.map(|of| (of, self.position(cx, cluster, of))).collect();
        let (config, settings, now) = (&cx.shared.config, &cluster.settings, cx.core.now());
        let resumes_in = self.resume_at.map_or(Duration::MAX, |at| at - now);
        let version = self.link.version(&fetch::API).unwrap_or_default();
        let request = FetchRequest {
            max_wait_ms: settings.fetch_wait.min(resumes_in).as_micros().div_ceil(1000) as i32,
            min_bytes: 1,
            max_bytes: settings.fetch_bytes_max.min(config.memory_per_shard / MEMORY_SHARE) as i32,
            ..FetchRequest::of_replica(version, config.node_id, broker_epoch)
        };
        // With Kafka's default limit, a partition's records then fit into one chunk, wherever its
        // log ends.
        let partition_bytes =
            settings.partition_bytes_max - settings.partition_bytes_max / BLOCKS_PER_CHUNK;
        let request = self.session.request(request, changes, partition_bytes);
        self.writing.clear();
        self.writes_until = None;
        if self.session.is_empty() {
            return self.reset_session();
        }
        self.arriving = ArrivingResponse::default();
        self.link.send(cx.core, &fetch::API, settings.socket_timeout, |_| request);
    }

    /// The position at which to fetch a partition now, or `None` to leave the partition out.
    fn position(
        &mut self,
        cx: &Context<'_>,
        cluster: &Cluster,
        of: TopicPartition,
    ) -> Option<FetchPosition> {
        let Some((_, partition)) = following(cx, of, self.leader) else {
            self.failures.remove(&of);
            return None;
        };
        if self.delayed.contains(&of) {
            return None;
        }
        let is_throttled = throttled_rate(cx, of)
            .is_some_and(|rate| cluster.follower_throttle.is_exceeded(cx.core.steady_ms(), rate));
        let Some(position) = next_fetch(partition).filter(|_| !is_throttled) else {
            self.delay(cx, of, backoff(2));
            return None;
        };
        match self.starts_in_batch.remove(&of) {
            Some((base, offset)) if base == position.offset => {
                Some(FetchPosition { offset, ..position })
            }
            _ => Some(position),
        }
    }

    fn delay(&mut self, cx: &Context<'_>, of: TopicPartition, pause: Duration) {
        let until = cx.core.now() + pause;
        self.resume_at = Some(self.resume_at.map_or(until, |at| at.min(until)));
        self.delayed.insert(of);
    }

    fn fail(&mut self, cx: &mut Context<'_>, of: TopicPartition, why: &dyn std::fmt::Display) {
        let failures = self.failures.entry(of).or_default();
        *failures = failures.saturating_add(1);
        if *failures == FAILURES_LOGGED && cx.lines.allow() {
            let (topic, leader) = (cx.world.image.topic(of.topic).map(|it| &*it.name), self.leader);
            tracing::warn!(
                topic,
                partition = of.index,
                leader,
                %why,
                "cannot replicate a partition from its leader: retrying"
            );
        }
        let pause = backoff(*failures - 1);
        self.delay(cx, of, pause);
    }

    fn reset_session(&mut self) {
        self.changed.extend(self.session.reset());
    }

    /// Takes bytes from the leader.
    pub fn received(&mut self, cx: &mut Context<'_>, bytes: &[u8]) {
        let Some(response) = self.link.received(cx.core, bytes) else {
            self.landing_for = self.land(cx);
            return;
        };
        if response.api.key == list_offsets::API.key {
            let found = self.link.decode(cx.core, &response).unwrap_or_default();
            return self.looked_up(cx, &found);
        }
        match ResponseView::parse(response.version, response.body()) {
            Ok(view) if view.error_code().is_none() => {
                self.session.answered(view.session_id());
                for topic in view.topics() {
                    for data in topic.partitions() {
                        self.fetched(
                            cx,
                            TopicPartition { topic: topic.topic_id, index: data.index },
                            &data,
                        );
                    }
                }
                self.writes_until = Some(cx.core.now() + WRITE_WAIT_MAX);
            }
            Ok(_) => {
                self.reset_session();
                self.link.pause(cx.core.now() + backoff(0));
            }
            Err(error) => self.link.abort(cx.core, Some(format!("malformed response: {error}"))),
        }
        self.link.recycle(response);
    }

    /// If many bytes of a partition's records are still to arrive, arranges to receive them
    /// directly into a chunk.
    fn land(&mut self, cx: &mut Context<'_>) -> Option<TopicPartition> {
        let (conn, arrived) = self.link.arriving(&fetch::API)?;
        let records = self.arriving.advance(arrived)?;
        let of = TopicPartition { topic: records.topic_id, index: records.index };
        let start = following(cx, of, self.leader)?.1.log.last_block_bytes();
        let end = start + records.range.len();
        if records.range.end < arrived.len() + LANDING_BYTES_MIN
            || end > CHUNK_BYTES_MAX
            || !cx.make_room_for_records(end)
        {
            return None;
        }
        let mut landing = cx.core.pool().landing(start..end)?;
        landing.fill(&arrived[records.range.start..]);
        self.arriving.cut(arrived, &records);
        cx.core.land(conn, landing);
        Some(of)
    }

    /// Handles records that were received directly into a chunk. They are written while the rest of
    /// the response arrives. The leader's offsets are applied when the response is complete.
    pub fn landed(&mut self, cx: &mut Context<'_>, conn: ConnId, landing: Landing) {
        if landing.missing() > 0 {
            return cx.core.land(conn, landing);
        }
        if let Some(of) = self.landing_for.take()
            && let Some((slot, position)) = self.awaiting(cx, of)
        {
            self.append(cx, (of, slot), position, Records::Landed(landing));
        }
    }

    /// The slot and fetch position of a partition, if the position is unchanged since the last
    /// request.
    fn awaiting(&self, cx: &Context<'_>, of: TopicPartition) -> Option<(Key, FetchPosition)> {
        let ((slot, partition), position) =
            (following(cx, of, self.leader)?, self.session.position(of)?);
        (partition.is_at(position) && !cx.world.stopping && !self.delayed.contains(&of))
            .then_some((slot, position))
    }

    /// Applies the leader's answer for one partition.
    fn fetched(&mut self, cx: &mut Context<'_>, of: TopicPartition, data: &PartitionDataView<'_>) {
        let Some(sent) = self.session.position(of) else { return };
        self.changed.insert(of);
        let diverging = data.diverging_epoch.filter(|(epoch, end)| *epoch >= 0 && *end >= 0);
        if data.error_code.is_none()
            && diverging.is_none()
            && let Some((slot, _)) = following(cx, of, self.leader)
            && let Some(hosted) = cx.logs.get_mut(slot)
        {
            hosted.partition.leader_answered(sent, data.high_watermark, data.log_start_offset);
            cx.logs.touch(slot);
        }
        let Some((slot, position)) = self.awaiting(cx, of) else { return };
        match (data.error_code, diverging.zip(cx.logs.get(slot))) {
            (ErrorCode::None, Some(((epoch, end_offset), hosted))) => {
                let end_offset =
                    Bug::TruncateOneLate.corrupt(end_offset, end_offset.saturating_add(1));
                let truncation =
                    hosted.partition.log.truncation_for(EpochEnd { epoch, end_offset });
                truncate(cx, slot, truncation);
            }
            (ErrorCode::None, _) if data.records.is_empty() => drop(self.failures.remove(&of)),
            (ErrorCode::None, _) => {
                self.append(cx, (of, slot), position, Records::Received(data.records))
            }
            (ErrorCode::OffsetOutOfRange, _) => drop(self.lookups.insert(of, (position, EARLIEST))),
            (code, _) => self.fail(cx, of, &code),
        }
    }

    fn append(
        &mut self,
        cx: &mut Context<'_>,
        (of, slot): (TopicPartition, Key),
        position: FetchPosition,
        records: Records<'_>,
    ) {
        // As on a leader, the coordinators write until the disk is really full.
        let is_internal =
            cx.logs.get(slot).is_some_and(|it| names::is_internal(&it.partition.topic.name));
        if !is_internal && !cx.disk.space.admit(&cx.shared.space, records.bytes().len() as u64) {
            cx.emit(Event::NoSpaceToFollow(of));
            return self.fail(cx, of, &"the disk is nearly full");
        }
        let exceeds_memory = records.bytes().len() > cx.core.pool().budget_bytes() / 2;
        self.writing.push(of);
        match append(cx, slot, position, records) {
            Ok(()) => drop(self.failures.remove(&of)),
            Err(FollowerError::StartsAt(base)) => {
                self.starts_in_batch.insert(of, (base, position.offset.max(base)));
                truncate(cx, slot, Truncation::RestartAt(base));
            }
            // An empty segment cannot index a batch after such a wide offset gap. Truncation
            // removes the segment together with the last batch, which is fetched again.
            Err(FollowerError::Append(AppendError::UnexpectedOffset { expected, found }))
                if found > expected =>
            {
                truncate(cx, slot, Truncation::To(expected - 1))
            }
            Err(FollowerError::Append(AppendError::NoMemory)) if exceeds_memory => {
                self.fail(cx, of, &"a batch is too large for this shard's memory: raise --memory")
            }
            Err(FollowerError::Append(AppendError::NoMemory)) => self.delay(cx, of, backoff(0)),
            Err(error) => self.fail(cx, of, &error),
        }
    }

    fn send_lookups(&mut self, cx: &mut Context<'_>, cluster: &Cluster) {
        let partitions = self.lookups.iter().map(|(of, &(position, timestamp))| {
            let current_leader_epoch = position.leader_epoch;
            (
                *of,
                ListOffsetsPartition { partition_index: of.index, current_leader_epoch, timestamp },
            )
        });
        let topics = by_topic(partitions, |id, partitions| {
            let name = cx.world.image.topic(id).map(|it| it.name.to_string()).unwrap_or_default();
            ListOffsetsTopic { name, partitions }
        });
        let replica_id = cx.shared.config.node_id;
        let request = ListOffsetsRequest { replica_id, topics, ..ListOffsetsRequest::default() };
        self.link.send(cx.core, &list_offsets::API, cluster.settings.socket_timeout, |_| request);
    }

    /// Handles the leader's ListOffsets response. A log that ends before the leader's log start
    /// restarts at that offset. A log that ends after the leader's log, and has no epoch to locate
    /// the divergence, is truncated to the leader's end.
    fn looked_up(&mut self, cx: &mut Context<'_>, response: &ListOffsetsResponse) {
        for (of, (position, end)) in std::mem::take(&mut self.lookups) {
            let replica = following(cx, of, self.leader).filter(|(_, it)| it.is_at(position));
            let Some((slot, partition)) = replica else { continue };
            let topic = response.topics.iter().filter(|it| it.name == *partition.topic.name);
            let found =
                topic.flat_map(|it| &it.partitions).find(|it| it.partition_index == of.index);
            match (end, found.filter(|it| it.error_code.is_none()).map(|it| it.offset)) {
                (EARLIEST, Some(start)) if start > position.offset => {
                    truncate(cx, slot, Truncation::RestartAt(start));
                }
                (EARLIEST, Some(_)) => drop(self.lookups.insert(of, (position, LATEST))),
                (LATEST, Some(end @ 0..)) if end < position.offset => {
                    truncate(cx, slot, Truncation::To(end));
                }
                _ => self.fail(cx, of, &ErrorCode::OffsetOutOfRange),
            }
        }
    }

    /// The connection has ended.
    pub fn closed(&mut self, cx: &mut Context<'_>, why: CloseReason) {
        if let Some(why) = self.link.closed(cx.core.now(), why)
            && self.link.failures() == 1
            && !self.session.is_empty()
        {
            tracing::warn!(leader = self.leader, why, "cannot fetch from a leader: retrying");
        }
        self.reset_session();
    }
}

/// A partition's records, in the response or in a chunk of their own.
enum Records<'a> {
    Received(&'a [u8]),
    Landed(Landing),
}

impl Records<'_> {
    fn bytes(&self) -> &[u8] {
        match self {
            Records::Received(bytes) => bytes,
            Records::Landed(landing) => landing,
        }
    }
}

fn append(
    cx: &mut Context<'_>,
    slot: Key,
    position: FetchPosition,
    records: Records<'_>,
) -> Result<(), FollowerError> {
    let (bytes, now_ms) = (records.bytes().len(), cx.core.wall_ms());
    cx.make_room_for_records(bytes);
    cx.logs.touch(slot);
    let hosted = cx.logs.get_mut(slot).ok_or(FollowerError::Stale)?;
    let (of, partition) = (hosted.of, &mut hosted.partition);
    let adoptable = match &records {
        Records::Landed(landing) => partition.adoptable(now_ms, position, landing, landing.start()),
        Records::Received(_) => None,
    };
    match (records, adoptable) {
        (Records::Landed(mut landing), Some(headers)) => {
            landing.truncate(headers.iter().map(BatchHeader::size).sum());
            partition.log.adopt_as_follower(now_ms, &headers, |before| {
                LogChunk::landed(landing, before, &[])
            });
        }
        (records, _) => {
            let memory = &mut PoolMemory(cx.core.pool());
            partition.append_as_follower(now_ms, memory, position, records.bytes())?;
        }
    }
    cx.disk.rates.appended(&mut hosted.write_rate, bytes, cx.core.now());
    cx.counters.replication.bytes_in += bytes as u64;
    if let Some(rate) = throttled_rate(cx, of) {
        cx.shared.cluster.follower_throttle.record(cx.core.steady_ms(), bytes, rate);
    }
    Ok(())
}

/// Requests a truncation of the log in `slot`. The partition rejoins a fetcher afterwards.
fn truncate(cx: &mut Context<'_>, slot: Key, truncation: Truncation) {
    if let Some(hosted) = cx.logs.get_mut(slot) {
        hosted.partition.request_truncation(truncation);
    }
    cx.logs.touch(slot);
}
