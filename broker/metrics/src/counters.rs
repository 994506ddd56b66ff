//! A shard's counters, which only ever increase.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use ringlog_metadata::TopicPartition;
use ringlog_metadata::broker_config::CREATION_RATE;
use ringlog_metadata::quota::{QuotaType, ThrottleTime};
use ringlog_wire::Uuid;
use ringlog_wire::error::ErrorCode;
use rustc_hash::FxHashMap;

use crate::Histogram;
use crate::activity::Traffic;
use crate::refusals::RefusalCounters;

/// The size of the per-API counter table. Requests with a higher API key are not counted.
pub const API_KEYS_MAX: usize = 96;
/// The size of the per-version counter table. Requests with a higher version are not counted.
pub const VERSIONS_MAX: usize = 24;

/// The traffic counters of one topic or one partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TopicCounters {
    /// Records that were appended.
    pub messages_in: u64,
    /// Bytes of batches that were appended, as they came.
    pub bytes_in: u64,
    /// Bytes of batches that were sent to consumers.
    pub bytes_out: u64,
    /// Produce requests, counted once for each partition.
    pub produce_requests: u64,
    /// The produce requests that failed.
    pub produce_failed: u64,
    /// Fetch requests, counted once for each partition.
    pub fetch_requests: u64,
    /// The fetch requests that failed.
    pub fetch_failed: u64,
}

impl TopicCounters {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: &TopicCounters) {
        self.messages_in += other.messages_in;
        self.bytes_in += other.bytes_in;
        self.bytes_out += other.bytes_out;
        self.produce_requests += other.produce_requests;
        self.produce_failed += other.produce_failed;
        self.fetch_requests += other.fetch_requests;
        self.fetch_failed += other.fetch_failed;
    }

    /// One batch was appended.
    pub fn appended(&mut self, records: u64, bytes: usize) {
        self.produce_requests += 1;
        self.messages_in += records;
        self.bytes_in += bytes as u64;
    }

    /// One batch was refused.
    pub fn refused(&mut self) {
        self.produce_requests += 1;
        self.produce_failed += 1;
    }
}

/// The traffic of all topics of one shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct TrafficCounters {
    /// Records that were appended.
    pub messages_in: u64,
    /// Bytes of batches that were appended, as they came.
    pub bytes_in: u64,
    /// Bytes of batches that were sent to consumers.
    pub bytes_out: u64,
}

/// The bytes of requests that a shard has copied, apart from the journal's copies.
#[derive(Clone, Copy, Debug, Default)]
pub struct CopiedBytes {
    /// Bytes that were copied because their request was incomplete, or had to wait.
    pub to_buffer: u64,
    /// Bytes that were copied for another shard, because their buffer could not be lent.
    pub for_bus: u64,
    /// Bytes of produced batches that were copied into their logs.
    pub to_log: u64,
}

/// The counters of one API.
#[derive(Clone, Debug, Default)]
pub struct ApiCounters {
    /// Requests by version.
    pub requests: [u64; VERSIONS_MAX],
    /// The time from the arrival of a whole request until its response is handed to the kernel.
    pub latency: Histogram,
}

/// The kinds of disk operation that the metrics distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DiskOpCategory {
    /// A write to a segment. It is direct unless the broker is configured for buffered I/O.
    Write,
    /// A write to a segment's page cache, because the volume could not take it in time.
    BufferedWrite,
    /// Such bytes are written from the page cache to the volume.
    WriteBack,
    /// A write to a journal.
    Journal,
    /// Records are read.
    Read,
    /// Data is flushed.
    Flush,
    /// Creating, extending, truncating or removing a file.
    Other,
}

impl DiskOpCategory {
    /// All kinds, in the order of the counter arrays.
    pub const ALL: [DiskOpCategory; 7] = [
        DiskOpCategory::Write,
        DiskOpCategory::BufferedWrite,
        DiskOpCategory::WriteBack,
        DiskOpCategory::Journal,
        DiskOpCategory::Read,
        DiskOpCategory::Flush,
        DiskOpCategory::Other,
    ];

    /// The value of the metric label.
    pub fn name(self) -> &'static str {
        match self {
            DiskOpCategory::Write => "write",
            DiskOpCategory::BufferedWrite => "buffered_write",
            DiskOpCategory::WriteBack => "write_back",
            DiskOpCategory::Journal => "journal",
            DiskOpCategory::Read => "read",
            DiskOpCategory::Flush => "flush",
            DiskOpCategory::Other => "other",
        }
    }
}

/// A disk operation in flight.
#[derive(Clone, Copy, Debug)]
pub struct StartedDiskOp {
    /// The kind of operation.
    pub kind: DiskOpCategory,
    /// When the operation was submitted.
    pub at: Instant,
}

/// The counters for one kind of disk operation.
#[derive(Clone, Debug, Default)]
pub struct DiskCounters {
    /// Operations that were submitted.
    pub begun: u64,
    /// Operations that failed.
    pub failed: u64,
    /// The bytes of the operations that succeeded.
    pub bytes: u64,
    /// The time from submission to completion. Its count is the number of completed operations.
    pub latency: Histogram,
}

/// Why a connection was turned away or ended by the broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DisconnectReason {
    /// `max.connections` is reached.
    Connections,
    /// `max.connections.per.ip` is reached.
    Address,
    /// Too many connections wait for `max.connection.creation.rate`.
    Rate,
    /// The quota `connection_creation_rate` of the address is exceeded.
    AddressRate,
    /// The broker is about to stop.
    Stopping,
    /// The client broke the protocol or a limit.
    Protocol,
    /// A produce with acks = 0 has failed, which only a close can tell its client.
    UnackedFailed,
}

impl DisconnectReason {
    /// All reasons, in the order of the counter array.
    pub const ALL: [DisconnectReason; 7] = [
        DisconnectReason::Connections,
        DisconnectReason::Address,
        DisconnectReason::Rate,
        DisconnectReason::AddressRate,
        DisconnectReason::Stopping,
        DisconnectReason::Protocol,
        DisconnectReason::UnackedFailed,
    ];

    /// The value of the metric label.
    pub fn name(self) -> &'static str {
        match self {
            DisconnectReason::Connections => "max.connections",
            DisconnectReason::Address => "max.connections.per.ip",
            DisconnectReason::Rate => CREATION_RATE,
            DisconnectReason::AddressRate => QuotaType::Connections.name(),
            DisconnectReason::Stopping => "stopping",
            DisconnectReason::Protocol => "protocol",
            DisconnectReason::UnackedFailed => "acks_0_failed",
        }
    }
}

/// Connections that have ended.
#[derive(Clone, Copy, Debug, Default)]
pub struct ClosedConnectionCounts {
    /// All closed connections, whatever the reason.
    pub all: u64,
    /// Connections closed for exceeding `connections.max.idle.ms`.
    pub idle: u64,
}

/// The throttling for one kind of quota.
#[derive(Clone, Copy, Debug, Default)]
pub struct ThrottleCounters {
    /// Requests or new connections that were throttled.
    pub count: u64,
    /// The sum of their throttle times, in milliseconds.
    pub ms: u64,
}

/// All counters of one shard.
#[derive(Debug)]
pub struct ShardCounters {
    /// The request counters, indexed by API key.
    pub apis: Box<[ApiCounters]>,
    /// Errors that were answered, by API key and code. Bounded by APIs times codes.
    pub errors: HashMap<(i16, ErrorCode), u64>,
    /// The disk counters, indexed by [`DiskOpCategory`].
    pub disk: [DiskCounters; DiskOpCategory::ALL.len()],
    /// Connections that have ended.
    pub connections_closed: ClosedConnectionCounts,
    /// Refused connections, indexed by [`DisconnectReason`].
    pub connections_refused: [u64; DisconnectReason::ALL.len()],
    /// What was refused for lack of a resource.
    pub refusals: RefusalCounters,
    /// Throttling, indexed by [`QuotaType`].
    pub throttled: [ThrottleCounters; QuotaType::ALL.len()],
    /// The longest disk operation since this was last taken.
    pub slowest_disk_operation: Option<(Duration, DiskOpCategory)>,
    /// Counts of log failures and corrupt reads.
    pub faults: LogFaults,
    /// The replication metrics.
    pub replication: crate::replication::ReplicationMetrics,
    /// The metrics of tiered replicas.
    pub tier: crate::tier::TierMetrics,
    /// The share coordinators, and the calls to them.
    pub share_state: crate::share_state::ShareStateCounters,
    /// What retention and compaction have done.
    pub cleanup: CleanupCounters,
    /// Idempotent producers that were forgotten for lack of memory.
    pub producers_evicted: u64,
    /// The reads from the bucket.
    pub tier_reads: crate::tier_reads::TierReadCounters,
    /// Per-topic counts that belong to none of this shard's open partitions. An entry is removed
    /// when its topic is deleted, so the number of topics bounds the map.
    pub apart: HashMap<Uuid, TopicCounters>,
    /// The counts of topics that were deleted or never existed.
    pub gone: TopicCounters,
    /// The sums over all topics, which can be read without visiting each partition.
    pub traffic: TrafficCounters,
    /// What this shard's requests have read from each partition, and their errors, since the last
    /// measurement took them. The leaders' logs count what was appended.
    pub partition_traffic: FxHashMap<TopicPartition, Traffic>,
    /// The copies of requests.
    pub copied: CopiedBytes,
    /// The balancing of the shards.
    pub balance: BalanceCounters,
}

/// One shard's part in the balancing of the shards.
#[derive(Clone, Copy, Debug, Default)]
pub struct BalanceCounters {
    /// The estimated CPU time of its partitions and connections, in microseconds. It grows at the
    /// end of each measurement.
    pub work_micros: u64,
    /// The partitions that it has taken over from other shards.
    pub moves: u64,
    /// The moves of its partitions that were given up.
    pub moves_failed: u64,
}

/// Retention and compaction on one shard.
#[derive(Clone, Copy, Debug, Default)]
pub struct CleanupCounters {
    /// What retention has deleted.
    pub expired: ringlog_storage::ExpiredSegments,
    /// Rounds of compaction that were completed.
    pub rounds: u64,
    /// Rounds that ended in an error.
    pub rounds_failed: u64,
    /// Rounds that kept all tombstones and markers, because a replica was not in sync.
    pub rounds_keeping_tombstones: u64,
    /// The cleaner's reads and writes.
    pub traffic: ringlog_storage::cleaner::CleanerTraffic,
    /// Partitions that are not compacted because a file is corrupt.
    pub uncleanable: u64,
    /// The dirty share of the dirtiest log that was due when the cleaner last looked.
    pub dirty_percent: u64,
    /// The bytes of compacted logs that are not compacted yet.
    pub dirty_bytes: u64,
    /// Whether those bytes keep rising, although the cleaner is never idle.
    pub is_falling_behind: bool,
}

/// What has gone wrong with a shard's logs since the start.
#[derive(Clone, Copy, Debug, Default)]
pub struct LogFaults {
    /// Logs that failed, or could not be opened.
    pub failures: u64,
    /// Reads that found a damaged segment.
    pub corrupt_reads: u64,
    /// Moves between log directories that were given up after an error.
    pub moves_failed: u64,
    /// Hanging transactions that a leader has ended.
    pub transactions_settled: u64,
    /// Those of them whose outcome no coordinator knew.
    pub transactions_forgotten: u64,
}

impl Default for ShardCounters {
    fn default() -> ShardCounters {
        ShardCounters {
            apis: vec![ApiCounters::default(); API_KEYS_MAX].into(),
            errors: HashMap::new(),
            disk: Default::default(),
            connections_closed: ClosedConnectionCounts::default(),
            connections_refused: [0; DisconnectReason::ALL.len()],
            refusals: RefusalCounters::default(),
            throttled: Default::default(),
            slowest_disk_operation: None,
            faults: LogFaults::default(),
            replication: Default::default(),
            tier: Default::default(),
            share_state: Default::default(),
            cleanup: CleanupCounters::default(),
            producers_evicted: 0,
            tier_reads: Default::default(),
            apart: HashMap::new(),
            gone: TopicCounters::default(),
            traffic: TrafficCounters::default(),
            partition_traffic: FxHashMap::default(),
            copied: CopiedBytes::default(),
            balance: BalanceCounters::default(),
        }
    }
}

impl ShardCounters {
    /// A request was read.
    pub fn request(&mut self, key: i16, version: i16) {
        let api = usize::try_from(key).ok().and_then(|key| self.apis.get_mut(key));
        let version = usize::try_from(version).ok();
        if let Some(count) = api.zip(version).and_then(|(api, at)| api.requests.get_mut(at)) {
            *count += 1;
        }
    }

    /// A request was answered, `after` it was read.
    pub fn answered(&mut self, key: i16, after: Duration) {
        if let Some(api) = usize::try_from(key).ok().and_then(|key| self.apis.get_mut(key)) {
            api.latency.record(after);
        }
    }

    /// An error was answered.
    pub fn error(&mut self, key: i16, code: ErrorCode) {
        *self.errors.entry((key, code)).or_default() += 1;
    }

    /// A connection was turned away.
    pub fn refused(&mut self, why: DisconnectReason) {
        self.connections_refused[why as usize] += 1;
    }

    /// A request or a new connection was throttled.
    pub fn throttled(&mut self, throttle: ThrottleTime) {
        let throttled = &mut self.throttled[throttle.quota as usize];
        throttled.count += 1;
        throttled.ms += u64::from(throttle.ms.unsigned_abs());
    }

    /// A disk operation is handed out.
    pub fn disk_begun(&mut self, kind: DiskOpCategory, at: Instant) -> StartedDiskOp {
        self.disk[kind as usize].begun += 1;
        StartedDiskOp { kind, at }
    }

    /// Records the end of a disk operation. `bytes` is `None` if the operation failed.
    pub fn disk_ended(&mut self, begun: StartedDiskOp, now: Instant, bytes: Option<u64>) {
        let counters = &mut self.disk[begun.kind as usize];
        let took = now.saturating_duration_since(begun.at);
        counters.latency.record(took);
        // Linux blocks a buffered write on purpose, and the volume's own warning covers that.
        if begun.kind != DiskOpCategory::BufferedWrite
            && self.slowest_disk_operation.is_none_or(|(slowest, _)| took > slowest)
        {
            self.slowest_disk_operation = Some((took, begun.kind));
        }
        match bytes {
            Some(bytes) => counters.bytes += bytes,
            None => counters.failed += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_api_and_version_has_its_place() {
        for api in ringlog_wire::api::API_LIST {
            assert!((api.key as usize) < API_KEYS_MAX, "{}", api.name);
            assert!((api.max as usize) < VERSIONS_MAX, "{}", api.name);
        }
        let mut counters = ShardCounters::default();
        for (key, version) in [(-1, 0), (0, -1), (i16::MAX, 3), (3, i16::MAX)] {
            counters.request(key, version);
            counters.answered(key, Duration::ZERO);
        }
        counters.request(3, 12);
        assert_eq!(counters.apis[3].requests[12], 1);
        assert_eq!(counters.apis.iter().flat_map(|api| &api.requests).sum::<u64>(), 1);
    }

    #[test]
    fn tables_are_in_the_order_of_their_kinds() {
        for (at, kind) in DiskOpCategory::ALL.into_iter().enumerate() {
            assert_eq!(kind as usize, at);
        }
        for (at, why) in DisconnectReason::ALL.into_iter().enumerate() {
            assert_eq!(why as usize, at);
        }
    }
}
