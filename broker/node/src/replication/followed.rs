//! The replicas that follow one leader. Both transports apply the leader's answers through this
//! file (`broker/KRAFT.md` D1, D2).

use std::fmt::Display;
use std::time::{Duration, Instant};

use ringlog_metadata::cluster::throttle;
use ringlog_metadata::cluster::throttle::ThrottleSide;
use ringlog_metadata::{TopicPartition, names};
use ringlog_net::link::backoff;
use ringlog_partition::replica::schedule::FollowerFetchSchedule;
use ringlog_partition::replica::{FetchPosition, FollowerError, Partition};
use ringlog_partition::slab::LogKey;
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, ReceiveChunk};
use ringlog_storage::epochs::EpochEnd;
use ringlog_storage::{AppendError, BLOCK_BYTES};
use ringlog_store::{LogChunk, LogMemory, LogMoveStep, LogState, PoolMemory};
use ringlog_wire::batch::BatchHeader;
use rustc_hash::FxHashMap;

use crate::context::{Context, work};
use crate::message::event::ShardEvent;

/// After this many consecutive failures (about 3 seconds), a partition's error is logged. Fewer
/// failures are normal while metadata propagates.
const FAILURES_LOGGED: u32 = 10;

/// Records are received directly into a chunk if at least this many of their bytes have not arrived
/// yet. Fewer bytes are cheaper to copy than to receive separately.
const DIRECT_RECEIVE_BYTES_MIN: usize = 32 << 10;

/// How long a batch is not asked for again if it was too large for the memory.
const OVERSIZED_PAUSE: Duration = Duration::from_secs(10);

const BLOCKS_PER_CHUNK: i32 = (CHUNK_BYTES_MAX as u64 / BLOCK_BYTES) as i32;

/// A partition's records, in a receive buffer or in a chunk of their own.
pub enum ReplicatedRecords<'a> {
    Received(&'a [u8]),
    Pooled(ReceiveChunk),
}

impl ReplicatedRecords<'_> {
    pub fn bytes(&self) -> &[u8] {
        match self {
            ReplicatedRecords::Received(bytes) => bytes,
            ReplicatedRecords::Pooled(receive_chunk) => receive_chunk,
        }
    }
}

/// This shard's replicas that follow one leader.
pub struct FollowedPartitions {
    /// The leader's node id.
    pub leader: i32,
    pub schedule: FollowerFetchSchedule,
    refusals: FxHashMap<TopicPartition, RefusedAppend>,
}

/// The leader has records after `position`, which this broker could not store.
struct RefusedAppend {
    position: FetchPosition,
    why: &'static str,
    /// The earliest time to ask for them again.
    retry_at: Instant,
}

/// What to ask the leader about a partition.
pub enum FollowerRequest {
    /// The records after this position.
    Records(FetchPosition),
    /// Only its log start offset, because the records after this position cannot be stored now.
    /// DeleteRecords can so still free a full disk.
    LogStart(FetchPosition),
}

/// The most bytes of records that may be on their way from one leader.
pub fn window_bytes(cx: &Context<'_>) -> i32 {
    let wanted = cx.shared.cluster.settings.fetch_bytes_max;
    wanted.min(cx.shared.config.window_bytes_max()) as i32
}

/// The most bytes to receive for one partition at a time. With Kafka's default limit, the records
/// then fit into one chunk, wherever the log ends.
pub fn partition_bytes_max(cx: &Context<'_>) -> i32 {
    let wanted = cx.shared.cluster.settings.partition_bytes_max;
    wanted - wanted / BLOCKS_PER_CHUNK
}

/// The bytes per second at which this replica may catch up, if it is throttled.
pub fn throttled_rate(cx: &Context<'_>, topic_partition: TopicPartition) -> Option<i64> {
    let Some(PartitionLocation::Follower(log_key)) = cx.metadata.location(topic_partition) else {
        return None;
    };
    let replica = &cx.logs.get(log_key).filter(|it| it.partition().is_catching_up())?.partition();
    let node_id = cx.shared.config.node_id;
    let topic = &replica.topic.name;
    throttle::rate(
        &cx.metadata.image,
        ThrottleSide::Follower,
        node_id,
        topic,
        replica.index,
        node_id,
    )
}

impl FollowedPartitions {
    pub fn new(leader: i32) -> FollowedPartitions {
        FollowedPartitions {
            leader,
            schedule: FollowerFetchSchedule::default(),
            refusals: FxHashMap::default(),
        }
    }

    /// The open replica of a partition with the key of its log, if it follows this leader.
    pub fn replica<'a>(
        &self,
        cx: &'a Context<'_>,
        topic_partition: TopicPartition,
    ) -> Option<(LogKey, &'a Partition<LogMemory>)> {
        let Some(PartitionLocation::Follower(log_key)) = cx.metadata.location(topic_partition)
        else {
            return None;
        };
        // A log that changes its shard must catch up with its own appends first.
        let replica = cx.logs.get(log_key)?;
        let partition = replica.partition();
        let stays = replica.state() != LogState::Moving(LogMoveStep::ChangingShard);
        (stays && partition.followed() == Some(self.leader)).then_some((log_key, partition))
    }

    /// Changes a replica that follows this leader, and marks its log for the next commit.
    pub fn update<R>(
        &self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        change: impl FnOnce(&mut Partition<LogMemory>) -> R,
    ) -> Option<R> {
        let (log_key, _) = self.replica(cx, topic_partition)?;
        cx.logs.touch(log_key);
        Some(change(cx.logs.get_mut(log_key)?.partition_mut()))
    }

    /// Whether the leader's records after `position` may be appended to a partition now.
    pub fn is_at(
        &self,
        cx: &Context<'_>,
        topic_partition: TopicPartition,
        position: FetchPosition,
    ) -> bool {
        self.replica(cx, topic_partition).is_some_and(|(_, partition)| partition.is_at(position))
            && !cx.metadata.stopping
            && !self.schedule.is_delayed(topic_partition)
    }

    /// What to ask about a partition now, or `None` to leave the partition out.
    pub fn question(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
    ) -> Option<FollowerRequest> {
        let Some((log_key, partition)) = self.replica(cx, topic_partition) else {
            self.refusals.remove(&topic_partition);
            self.schedule.clear_failures(topic_partition);
            return None;
        };
        if self.schedule.is_delayed(topic_partition) {
            return None;
        }
        let throttle = &cx.shared.cluster.follower_throttle;
        let is_throttled = throttled_rate(cx, topic_partition)
            .is_some_and(|rate| throttle.is_exceeded(cx.reactor.steady_ms(), rate));
        let Some(end) = partition.next_fetch().filter(|_| !is_throttled) else {
            self.delay(cx, topic_partition, backoff(2));
            return None;
        };
        // The leader has to learn of a new position, such as a new log start offset.
        if let Some(refusal) = self.refusals.get(&topic_partition)
            && refusal.position == end
            && (cx.reactor.now() < refusal.retry_at || charge_disk(cx, log_key, 0).is_err())
        {
            return Some(FollowerRequest::LogStart(end));
        }
        self.refusals.remove(&topic_partition);
        Some(FollowerRequest::Records(self.schedule.position(topic_partition, end)))
    }

    /// Whether the question about a partition is [`FollowerRequest::LogStart`].
    pub fn wants_log_start(&self, topic_partition: TopicPartition) -> bool {
        self.refusals.contains_key(&topic_partition)
    }

    /// Takes the answer to [`FollowerRequest::LogStart`], which is `None` after an error.
    pub fn found_log_start(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        log_start: Option<i64>,
    ) {
        let Some(&RefusedAppend { position, why, .. }) = self.refusals.get(&topic_partition) else {
            return;
        };
        if let Some(log_start) = log_start
            && self.is_at(cx, topic_partition, position)
        {
            self.update(cx, topic_partition, |it| it.leader_starts_at(position, log_start));
        }
        self.fail(cx, topic_partition, &why);
    }

    fn refuse(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        refusal: RefusedAppend,
    ) {
        self.fail(cx, topic_partition, &refusal.why);
        self.refusals.insert(topic_partition, refusal);
    }

    fn delay(&mut self, cx: &Context<'_>, topic_partition: TopicPartition, pause: Duration) {
        self.schedule.delay(topic_partition, cx.reactor.now() + pause);
    }

    /// Leaves a partition out for a while, and logs `why` if its failures last.
    pub fn fail(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        why: &dyn Display,
    ) {
        let failures = self.schedule.count_failure(topic_partition);
        if failures == FAILURES_LOGGED && cx.log_limiter.allow() {
            let topic = cx.metadata.image.topic(topic_partition.topic).map(|it| &*it.name);
            let leader = self.leader;
            tracing::warn!(
                topic,
                partition = topic_partition.index,
                leader,
                %why,
                "cannot replicate a partition from its leader: retrying"
            );
        }
        self.delay(cx, topic_partition, backoff(failures - 1));
    }

    /// Counts and logs damaged records from the leader, which are requested again after a pause.
    pub fn refuse_damaged(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        why: &dyn Display,
    ) {
        cx.counters.replication.damaged_transfers += 1;
        let failures = self.schedule.count_failure(topic_partition);
        if [1, FAILURES_LOGGED].contains(&failures) && cx.log_limiter.allow() {
            tracing::warn!(
                topic = cx.metadata.image.topic(topic_partition.topic).map(|it| &*it.name),
                partition = topic_partition.index,
                leader = self.leader,
                %why,
                "records from a leader arrived damaged: asking again. Check the network and the \
                 memory of both brokers"
            );
        }
        self.delay(cx, topic_partition, backoff(failures - 1));
    }

    /// Has a log truncated that diverges from the leader's. The partition is added again
    /// afterwards.
    pub fn diverged(
        &self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        epoch: i32,
        end_offset: i64,
    ) {
        self.update(cx, topic_partition, |it| it.truncate_diverged(EpochEnd { epoch, end_offset }));
    }

    /// Memory that can receive `bytes` of a partition's records and then become a chunk of its log.
    /// It is filled with the records that have `arrived`. Returns `None` if a copy is cheaper.
    pub fn receive_chunk(
        &self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        bytes: usize,
        arrived: &[u8],
    ) -> Option<ReceiveChunk> {
        let start = self.replica(cx, topic_partition)?.1.log.last_block_bytes();
        let end = start + bytes;
        if bytes < arrived.len() + DIRECT_RECEIVE_BYTES_MIN
            || end > CHUNK_BYTES_MAX
            || !cx.store().reclaim_for_records(end)
        {
            return None;
        }
        let mut receive_chunk = cx.reactor.pool().receive_chunk(start..end)?;
        receive_chunk.fill(arrived);
        Some(receive_chunk)
    }

    /// Appends the leader's records after `position`. Returns where the log ends afterwards, or
    /// `None` if some records were refused. The partition is then delayed or truncated.
    pub fn append(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        position: FetchPosition,
        records: ReplicatedRecords<'_>,
    ) -> Option<FetchPosition> {
        let (log_key, _) = self.replica(cx, topic_partition)?;
        if let Err(why) = charge_disk(cx, log_key, records.bytes().len() as u64) {
            self.refuse(
                cx,
                topic_partition,
                RefusedAppend { position, why, retry_at: cx.reactor.now() },
            );
            return None;
        }
        let exceeds_memory = records.bytes().len() > cx.shared.config.pool_capacity() / 2;
        let error = match append(cx, log_key, position, records) {
            Ok(end) => {
                self.schedule.clear_failures(topic_partition);
                return Some(end);
            }
            Err(error) => error,
        };
        if let FollowerError::StartsAt(base_offset) = error {
            self.schedule.restarts_in_batch(topic_partition, base_offset, position.offset);
        }
        match error {
            _ if self.update(cx, topic_partition, |it| it.truncate_for(&error)) == Some(true) => {}
            FollowerError::Append(AppendError::NoMemory) if exceeds_memory => {
                let why = "a batch is too large for this shard's memory: raise --memory";
                let retry_at = cx.reactor.now() + OVERSIZED_PAUSE;
                self.refuse(cx, topic_partition, RefusedAppend { position, why, retry_at });
            }
            FollowerError::Append(AppendError::NoMemory) => {
                self.delay(cx, topic_partition, backoff(0))
            }
            FollowerError::Corrupt(why) => self.refuse_damaged(cx, topic_partition, &why),
            _ => self.fail(cx, topic_partition, &error),
        }
        None
    }
}

/// Charges `bytes` to the disk of a log, or says why that disk takes no records.
pub fn charge_disk(cx: &mut Context<'_>, log_key: LogKey, bytes: u64) -> Result<(), &'static str> {
    let (replica, account) = cx.logs.for_append(log_key).expect("the replica is open");
    let topic_partition = replica.topic_partition();
    let log_dir = &cx.shared.dirs.open[replica.dir()];
    if log_dir.is_down() {
        return Err("the disk hangs or fails");
    }
    // As on a leader, the coordinators write until the disk is really full.
    if !names::is_internal(&replica.partition().topic.name) {
        if !account.admit(&log_dir.space, bytes) {
            cx.emit(ShardEvent::NoSpaceToFollow(topic_partition));
            return Err("the disk is nearly full");
        }
        // An append that fails may still have taken some of the batches.
        account.appended(bytes);
    }
    Ok(())
}

fn append(
    cx: &mut Context<'_>,
    log_key: LogKey,
    position: FetchPosition,
    records: ReplicatedRecords<'_>,
) -> Result<FetchPosition, FollowerError> {
    let bytes = records.bytes().len();
    let wall_time = cx.reactor.wall_time();
    cx.store().reclaim_for_records(bytes);
    cx.logs.touch(log_key);
    let replica = cx.logs.get_mut(log_key).ok_or(FollowerError::Stale)?;
    let topic_partition = replica.topic_partition();
    let partition = replica.partition_mut();
    let adoptable = match &records {
        ReplicatedRecords::Pooled(receive_chunk) => {
            partition.adoptable(wall_time, position, receive_chunk, receive_chunk.start())
        }
        ReplicatedRecords::Received(_) => None,
    };
    match (records, adoptable) {
        (ReplicatedRecords::Pooled(mut receive_chunk), Some(headers)) => {
            receive_chunk.truncate(headers.iter().map(BatchHeader::size).sum());
            partition.log.adopt_as_follower(wall_time, &headers, |before| {
                LogChunk::adopt(receive_chunk, before, &[])
            });
        }
        (records, _) => {
            let memory = &mut PoolMemory(cx.reactor.pool());
            partition.append_as_follower(wall_time, memory, position, records.bytes())?;
        }
    }
    let end = partition.position();
    cx.counters.replication.bytes_in += bytes as u64;
    // The connection to the leader belongs to this shard, so its work moves with the partition.
    cx.logs.add_work(log_key, work::of_append(bytes, 0) + work::of_transfer(bytes as u64, false));
    if let Some(rate) = throttled_rate(cx, topic_partition) {
        cx.shared.cluster.follower_throttle.record(cx.reactor.steady_ms(), bytes, rate);
    }
    Ok(end)
}
