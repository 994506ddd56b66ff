//! A copy of a shard's metrics and health.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use ringlog_ids::DirIndex;
use ringlog_metadata::cluster::availability::UnavailablePartitions;
use ringlog_partition::replica::TopicName;
use ringlog_partition::tier::replica::TierProblem;
use ringlog_shard::ReactorStats;
use ringlog_wire::api::describe_log_dirs::ShardLoad;
use ringlog_wire::error::ErrorCode;

use super::{Histogram, TopicCounters};
use crate::counters::{
    ApiCounters, CleanupCounters, ClosedConnectionCounts, DiskCounters, TrafficCounters,
};
use crate::outcomes::FailingRequests;
use crate::refusals::RefusalMetrics;
use crate::status::ProcessStatus;

/// How long to wait for the shards' snapshots. A healthy shard reads its messages in every turn.
pub const SNAPSHOT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long collected metrics and health data are reused for further requests.
pub const CACHE_TIME: Duration = Duration::from_millis(100);

/// How much a snapshot contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricsDetail {
    /// Only the shard's health.
    Health,
    /// All metrics, with per-partition metrics for a limited number of partitions.
    All {
        /// The most partitions of this shard that get their own metrics.
        partitions_max: usize,
    },
}

/// A share of the shard's memory, with its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// The purpose of this memory, used as a metric label.
    pub name: &'static str,
    /// Bytes in use.
    pub used: u64,
    /// The limit, in bytes.
    pub budget: u64,
}

/// The counters of one topic on one shard.
#[derive(Clone, Debug)]
pub struct TopicMetrics {
    /// The topic's name and id.
    pub name: Arc<TopicName>,
    /// The topic's traffic counters.
    pub counters: TopicCounters,
}

/// The metrics of one partition's log.
#[derive(Clone, Debug)]
pub struct PartitionMetrics {
    /// Its topic.
    pub topic: Arc<TopicName>,
    /// Its number.
    pub index: i32,
    /// The offset of the next record.
    pub end_offset: i64,
    /// The offset below which the records are committed.
    pub high_watermark: i64,
    /// The first offset.
    pub start_offset: i64,
    /// Bytes of all batches.
    pub size_bytes: u64,
    /// The number of segments.
    pub segments: usize,
    /// The partition's replicas, if this broker leads it.
    pub replicas: Option<ReplicaCounts>,
}

/// The replicas of a partition, as its leader sees them.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicaCounts {
    /// All replicas.
    pub all: usize,
    /// Those that are in sync, including the leader.
    pub in_sync: usize,
    /// How many must be in sync for `acks=all`.
    pub needed: usize,
}

/// The connections of one listener, since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct ListenerMetrics {
    /// Connections that were accepted.
    pub opened: u64,
    /// Connections that have ended.
    pub closed: u64,
}

/// The connections of one shard.
#[derive(Clone, Debug, Default)]
pub struct ConnectionMetrics {
    /// Each listener's name, with its counts.
    pub by_listener: Vec<(String, ListenerMetrics)>,
    /// The number of open connections for each name and version of a client's software.
    pub by_software: BTreeMap<(String, String), usize>,
}

/// The fetches of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct FetchMetrics {
    /// The fetch sessions (KIP-227).
    pub sessions: u64,
    /// The sessions that were evicted for others, since the start.
    pub evictions: u64,
    /// The Fetch requests of followers, since the start.
    pub of_followers: u64,
}

/// The connections that a shard does not read.
#[derive(Clone, Debug)]
pub struct StalledConnections {
    /// Connections that are held back by backpressure.
    pub stalled: usize,
    /// Connections that are held back by a quota.
    pub throttled: usize,
    /// All throttling since the start, by kind of quota.
    pub by_quota: Vec<crate::counters::ThrottleCounters>,
}

/// All figures of a shard.
#[derive(Clone, Debug)]
pub struct ShardMetrics {
    /// The statistics of the shard's loop.
    pub reactor: ReactorStats,
    /// The copies of requests.
    pub copied: crate::counters::CopiedBytes,
    /// The balancing of the shards.
    pub balance: crate::counters::BalanceCounters,
    /// The request counters, indexed by API key.
    pub apis: Box<[ApiCounters]>,
    /// Errors that were answered, by API key and code.
    pub errors: HashMap<(i16, ErrorCode), u64>,
    /// The disk counters, by kind of operation.
    pub disk: Vec<DiskCounters>,
    /// The connections by listener and by software.
    pub connections: ConnectionMetrics,
    /// The fetch sessions, and the fetches of followers.
    pub fetches: FetchMetrics,
    /// Connections that have ended.
    pub connections_closed: ClosedConnectionCounts,
    /// Refused connections, by [`crate::DisconnectReason`].
    pub connections_refused: Vec<u64>,
    /// Connections whose next request waits.
    pub held_back: StalledConnections,
    /// Requests that wait for their answer.
    pub requests_waiting: usize,
    /// Messages for other shards that found their lane full.
    pub messages_held: usize,
    /// The shard's memory use, by purpose.
    pub memory: Vec<MemoryUse>,
    /// Counts of log failures and corrupt reads.
    pub faults: crate::counters::LogFaults,
    /// The replication metrics.
    pub replication: crate::replication::ReplicationMetrics,
    /// The metrics of tiered replicas.
    pub tier: crate::tier::TierMetrics,
    /// What retention and compaction have done since the start.
    pub cleanup: CleanupCounters,
    /// Idempotent producers that were forgotten for lack of memory, since the start.
    pub producers_evicted: u64,
    /// The share coordinators and the calls to them, since the start.
    pub share_state: crate::share_state::ShareStateCounters,
    /// The reads from the bucket, since the start.
    pub tier_reads: crate::tier_reads::TierReadCounters,
    /// The reads from spare memory.
    pub spare_memory: crate::spare_memory::SpareMemoryCounters,
    /// The metrics of share partitions.
    pub shares: crate::shares::ShareMetrics,
    /// Replicas on this shard whose logs are open and usable, whether they lead or follow.
    pub partitions_online: usize,
    /// Partitions of this shard that cannot be used.
    pub partitions_offline: usize,
    /// The counters of each topic.
    pub topics: Vec<TopicMetrics>,
    /// The counters of topics that were deleted or never existed.
    pub gone: TopicCounters,
    /// The metrics of individual partitions, up to the requested number.
    pub partitions: Vec<PartitionMetrics>,
}

/// The state of one log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDirMetrics {
    /// Its absolute path.
    pub path: String,
    /// Why it is offline, if it is, and what the operator can do.
    pub problem: Option<String>,
    /// The number of its replicas.
    pub replicas: usize,
    /// Whether its volume works, but is the limit for its producers.
    pub is_saturated: bool,
    /// The bytes in the page cache that wait for its volume.
    pub backlog_bytes: u64,
    /// How many bytes its volume may have in flight.
    pub window_bytes: u64,
    /// The space of its volume. All of it is 0 if the directory could not be opened.
    pub space: SpaceMetrics,
}

/// The free space of a log directory's volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceMetrics {
    /// Producers are refused.
    pub is_full: bool,
    /// Free bytes at the last measurement.
    pub free_bytes: u64,
    /// The size of the volume, or 0 if that is unknown.
    pub total_bytes: u64,
    /// Bytes that producers may still add.
    pub available_bytes: u64,
    /// The size of the reserve file.
    pub reserve_bytes: u64,
}

impl SpaceMetrics {
    /// Whether producers may fill less than another 10 % of the volume.
    pub fn is_low(&self) -> bool {
        self.available_bytes < self.total_bytes / 10
    }
}

/// The size of one replica.
#[derive(Clone, Debug)]
pub struct ReplicaSize {
    /// The index of its log directory.
    pub dir: DirIndex,
    /// Its topic.
    pub topic: Arc<TopicName>,
    /// Bytes of all batches.
    pub bytes: u64,
}

/// The few sums of one shard from which the console draws its charts. Unlike a [`ShardSnapshot`],
/// they cost the same for any number of partitions.
#[derive(Clone, Debug, Default)]
pub struct ShardTotals {
    /// The shard's index.
    pub shard: usize,
    /// The traffic since the start.
    pub traffic: TrafficCounters,
    /// The latencies of Produce requests, of Fetch requests and of disk writes.
    pub latencies: [Histogram; 3],
    /// Processor time that the shard's thread has used.
    pub cpu: Duration,
    /// What the shard has done in its last measurement.
    pub load: ShardLoad,
    /// The number of connections.
    pub connections: usize,
    /// Bytes of the shard's memory that are in use, mostly as a cache.
    pub memory_used: u64,
    /// The limit of that memory, in bytes.
    pub memory_budget: u64,
}

/// What the coordinators of a shard have done in its last measurement.
#[derive(Clone, Debug, Default)]
pub struct CoordinatorsLoad {
    /// Their part of [`ShardLoad::work`], in microseconds per second.
    pub work: i64,
    /// The group that has committed most of the offsets, if there is such a group.
    pub busiest_group: Option<String>,
}

/// The state of one shard at one moment.
#[derive(Clone, Debug, Default)]
pub struct ShardSnapshot {
    /// The shard's index.
    pub shard: usize,
    /// Whether the shard is stopping.
    pub stopping: bool,
    /// The controller has fenced this broker, or has not unfenced it since it started.
    pub is_fenced: bool,
    /// The broker is in a controlled shutdown and hands its partitions over.
    pub is_leaving: bool,
    /// The operator has put the broker into maintenance.
    pub is_in_maintenance: bool,
    /// Logs that are being opened.
    pub logs_opening: usize,
    /// Logs that have failed or could not be opened.
    pub logs_failed: usize,
    /// The offline logs whose flush failed; only a restart may reopen them.
    pub logs_lost: usize,
    /// Logs that can be used, or will be in a moment.
    pub logs_open: usize,
    /// The partitions that take no writes, each with the cause and its directory name.
    pub offline: Vec<(crate::offline::OfflineCause, String)>,
    /// The directories of the logs with damage that could not be repaired.
    pub unrepaired: Vec<String>,
    /// The directories of the logs that this shard leads in an older epoch than they end in.
    pub outdated_leaders: Vec<String>,
    /// The tiered replicas whose work keeps failing, each with the cause and its directory name.
    pub stalled_tiers: Vec<(TierProblem, String)>,
    /// How many share partitions cannot reach their share coordinator.
    pub stalled_shares: usize,
    /// A share group whose dead letters keep failing, with the reason.
    pub stuck_letters: Option<(String, String)>,
    /// Why the topics of coordinators that clients wait for cannot be created.
    pub missing_topics: Vec<String>,
    /// The warning that the coordinators are near their limit of memory.
    pub coordinator_warning: Option<String>,
    /// The warning that the shard has too many replicas for its memory.
    pub partitions_warning: Option<String>,
    /// Says that compaction does not keep up with the writes.
    pub compaction_warning: Option<String>,
    /// The warning about a follower whose lag keeps growing, if one is due.
    pub lag_warning: Option<String>,
    /// Whether the shard should have journals, and cannot write them.
    pub lacks_journal: bool,
    /// What the shard has done in its last measurement.
    pub load: ShardLoad,
    /// The coordinators' part of that measurement.
    pub coordinators_load: CoordinatorsLoad,
    /// What the requests of clients wait for.
    pub waits: Vec<crate::waits::WaitingRequests>,
    /// The partitions that lack replicas. Only shard 0 looks for them.
    pub unavailable: UnavailablePartitions,
    /// Where the broker's configuration falls short of its cluster's. All shards say the same.
    pub configuration_problems: Vec<String>,
    /// The log directories. Every shard reports the same values.
    pub log_dirs: Vec<LogDirMetrics>,
    /// The keys of the objects in the bucket that readers or listings have found missing or
    /// damaged.
    pub damaged_objects: Vec<String>,
    /// Rights that were refused to clients, since the start.
    pub refusals: u64,
    /// What was refused for lack of a resource.
    pub shortages: Vec<RefusalMetrics>,
    /// The requests of all shards that keep failing. Only shard 0 reports them.
    pub failing: Vec<FailingRequests>,
    /// The limits on connections that are nearly reached. Only shard 0 reports them.
    pub connection_warnings: Vec<String>,
    /// The partitions with a transaction that should have ended, each with its first offset.
    pub hanging_transactions: Vec<String>,
    /// A partition in which a hanging transaction was settled in the last 10 minutes.
    pub recently_settled: Option<String>,
    /// The same for a transaction that was aborted because its outcome was unknown.
    pub recently_forgotten: Option<String>,
    /// The replicas in the log directories whose space [is low](SpaceMetrics::is_low).
    pub on_low_space: Vec<ReplicaSize>,
    /// The full metrics, if they were requested.
    pub metrics: Option<Box<ShardMetrics>>,
}

/// What the shards and the controller have refused for lack of a resource.
pub fn shortages<'a>(
    snapshots: &'a [ShardSnapshot],
    status: &'a ProcessStatus,
) -> impl Iterator<Item = &'a RefusalMetrics> {
    let of_controller = status.controller.iter().flat_map(|it| &it.shortages);
    snapshots.iter().flat_map(|shard| &shard.shortages).chain(of_controller)
}
