//! A copy of a shard's metrics and health.

use std::collections::HashMap;
use std::sync::Arc;

use ringlog_machines::cluster::availability::Unavailable;
use ringlog_machines::partition::TopicName;
use ringlog_shard::CoreStats;
use ringlog_wire::error::ErrorCode;

use super::TopicCounters;
use super::counters::{ApiCounters, CleanupCounters, Closed, DiskCounters};

/// How much is wanted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Whether it is well.
    Health,
    /// All figures, of at most so many partitions one by one.
    All {
        /// Partitions of this shard that are told one by one.
        partitions_max: usize,
    },
}

/// A share of the shard's memory, with its limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct MemoryUse {
    /// What it is for.
    pub name: &'static str,
    /// Bytes in use.
    pub used: u64,
    /// Bytes that it may come to.
    pub budget: u64,
}

/// What one topic of one shard has counted.
#[derive(Clone, Debug)]
pub struct TopicFigures {
    /// Its names.
    pub name: Arc<TopicName>,
    /// What went through it.
    pub counters: TopicCounters,
}

/// One partition's log.
#[derive(Clone, Debug)]
pub struct PartitionFigures {
    /// Its topic.
    pub topic: Arc<TopicName>,
    /// Its number.
    pub index: i32,
    /// The offset of the next record.
    pub end_offset: i64,
    /// The first offset.
    pub start_offset: i64,
    /// Bytes of all batches.
    pub size_bytes: u64,
    /// Segments.
    pub segments: usize,
}

/// All figures of a shard.
#[derive(Clone, Debug)]
pub struct Figures {
    /// The loop's.
    pub core: CoreStats,
    /// By API key.
    pub apis: Box<[ApiCounters]>,
    /// Errors that were answered, by API key and code.
    pub errors: HashMap<(i16, ErrorCode), u64>,
    /// By kind.
    pub disk: Vec<DiskCounters>,
    /// Connections that were taken in.
    pub connections_opened: u64,
    /// Connections that have ended.
    pub connections_closed: Closed,
    /// By [`super::Refused`].
    pub connections_refused: Vec<u64>,
    /// Connections whose next request waits.
    pub connections_stalled: usize,
    /// Requests that wait for their answer.
    pub requests_waiting: usize,
    /// Messages for other shards that found their lane full.
    pub messages_held: usize,
    /// The shard's memory by name.
    pub memory: Vec<MemoryUse>,
    /// What has gone wrong with logs.
    pub faults: super::counters::LogFaults,
    /// Leaders and followers.
    pub replication: super::replication::ReplicationFigures,
    /// What retention and compaction have done since the start.
    pub cleanup: CleanupCounters,
    /// Idempotent producers that were forgotten for lack of memory, since the start.
    pub producers_evicted: u64,
    /// Partitions that are led here and can be used.
    pub partitions_online: usize,
    /// Partitions of this shard that cannot be used.
    pub partitions_offline: usize,
    /// By topic.
    pub topics: Vec<TopicFigures>,
    /// What went through topics that are gone or never were.
    pub gone: TopicCounters,
    /// The first partitions by topic and number, as many as were wanted.
    pub partitions: Vec<PartitionFigures>,
}

/// The controller's shard adds this.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ControllerFigures {
    /// The broker is registered, and topics can change.
    pub is_serving: bool,
    /// The metadata log failed.
    pub is_failed: bool,
    /// Topics of the cluster.
    pub topics: usize,
    /// Partitions of the cluster.
    pub partitions: usize,
    /// The size of the newest metadata snapshot.
    pub snapshot_bytes: u64,
}

/// The free space of the data volume.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct SpaceFigures {
    /// Producers are refused.
    pub is_full: bool,
    /// Free bytes at the last measurement.
    pub free_bytes: u64,
    /// Bytes that producers may still add.
    pub available_bytes: u64,
    /// The size of the reserve file.
    pub reserve_bytes: u64,
}

/// The state of one shard at one moment.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// Whose.
    pub shard: usize,
    /// It is about to stop.
    pub stopping: bool,
    /// The controller has fenced this broker, or has not unfenced it since it started.
    pub is_fenced: bool,
    /// The broker is in a controlled shutdown and hands its partitions over.
    pub is_leaving: bool,
    /// Logs that are being opened.
    pub logs_opening: usize,
    /// Logs that the disk refuses.
    pub logs_failed: usize,
    /// The offline logs whose flush failed; only a restart may reopen them.
    pub logs_lost: usize,
    /// Logs that can be used, or will be in a moment.
    pub logs_open: usize,
    /// Partitions that take no writes: why, and the names of their directories.
    pub offline: Vec<(crate::offline::Cause, String)>,
    /// The partitions that lack replicas. Only shard 0 looks for them.
    pub unavailable: Unavailable,
    /// Where the broker's configuration falls short of its cluster's. All shards say the same.
    pub configuration_problems: Vec<String>,
    /// The same for all shards.
    pub space: SpaceFigures,
    /// On shard 0.
    pub controller: Option<ControllerFigures>,
    /// If they were asked for.
    pub figures: Option<Box<Figures>>,
}
