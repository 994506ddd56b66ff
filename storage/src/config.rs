//! The settings of a log. A setting that Kafka also has is documented under Kafka's name.

use crate::ops::BLOCK_BYTES;

/// When a batch counts as durable. The variants are ordered from weakest to strongest.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Default)]
pub enum Durability {
    /// The batch is durable once its write has completed, so it survives a process crash.
    #[default]
    Written,
    /// The batch is durable once it is also flushed, so it survives a power loss.
    Synced,
}

/// `cleanup.policy`. With neither flag, records stay until DeleteRecords removes them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CleanupPolicy {
    /// Old segments are deleted by [`RetentionConfig`].
    pub delete: bool,
    /// Only the latest record of each key is kept, so offsets may have gaps.
    pub compact: bool,
}

/// How much of a log is kept when its [`CleanupPolicy`] deletes. `None` is no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RetentionConfig {
    /// `retention.ms`: a segment expires when its largest timestamp is older than this.
    pub ms: Option<i64>,
    /// `retention.bytes`: a segment expires when the log has at least this size without it.
    pub bytes: Option<u64>,
    /// `file.delete.delay.ms`: how long a file renamed to `.deleted` stays, under any policy.
    pub file_delete_delay_ms: i64,
}

/// The settings of a log whose older records are in a bucket (`remote.storage.enable`, KIP-405).
/// Its [`RetentionConfig`] then covers both tiers.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TieringConfig {
    /// `local.retention.ms`, or `None` for no limit.
    pub local_ms: Option<i64>,
    /// `local.retention.bytes`, or `None` for no limit.
    pub local_bytes: Option<u64>,
    /// `remote.log.copy.disable`: the bucket keeps what it has, and gets nothing new.
    pub is_paused: bool,
}

/// When and how far a log is cleaned if its [`CleanupPolicy`] compacts. A round is one pass of the
/// cleaner over the log.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct CompactionConfig {
    /// `min.cleanable.dirty.ratio`: a round is due when more than this share of the bytes is dirty.
    pub dirty_ratio_min: f64,
    /// `min.compaction.lag.ms`: segments with younger records are left alone.
    pub lag_ms_min: i64,
    /// `max.compaction.lag.ms`: older records roll their segment and make a round due (KIP-354).
    pub lag_ms_max: i64,
    /// `delete.retention.ms`: how long a tombstone stays after the first round that saw it.
    pub delete_retention_ms: i64,
}

impl Default for CompactionConfig {
    fn default() -> CompactionConfig {
        CompactionConfig {
            dirty_ratio_min: 0.5,
            lag_ms_min: 0,
            lag_ms_max: i64::MAX,
            delete_retention_ms: 24 * 3600 * 1000,
        }
    }
}

/// Flushes in addition to those that the [`Durability`] needs. `None` disables a setting.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FlushPolicy {
    /// `flush.messages`: the batch that brings the unflushed records to this count is acknowledged
    /// only after a flush.
    pub messages: Option<i64>,
    /// `flush.ms`: how long after an append the log's owner calls [`crate::Log::flush`].
    pub ms: Option<i64>,
}

/// Settings of one log.
#[derive(Clone, Debug)]
pub struct LogConfig {
    /// `segment.bytes`: the log rolls before a segment would grow past it.
    pub segment_bytes: u64,
    /// `segment.ms`: the log rolls when a batch is this much younger than the segment's first.
    pub segment_ms: i64,
    /// `segment.jitter.ms`: each segment rolls up to this much earlier than `segment.ms` says.
    pub segment_jitter_ms: i64,
    /// `index.interval.bytes`: bytes between two index entries.
    pub index_interval_bytes: u64,
    /// `segment.index.bytes`: the log rolls when an index would grow past it.
    pub segment_index_bytes: u64,
    /// The largest step, in bytes, by which a segment's file is preallocated ahead of the writer.
    /// Up to this limit, each step doubles the file.
    pub allocate_bytes: u64,
    /// The size in bytes of a segment's first preallocation.
    pub allocate_first_bytes: u64,
    /// Recovery writes no checkpoint for an intact log of which it has scanned fewer bytes than
    /// this. Reading them again after another crash is faster than the checkpoint's flushes.
    pub rescan_bytes: u64,
    /// When a batch counts as durable.
    pub durability: Durability,
    /// The maximum number of writes in flight for one segment. A journal multiplies it by 4.
    pub inflight_writes_max: usize,
    /// The maximum size of one write, in bytes.
    pub write_bytes_max: u64,
    /// Behind a journal, and while writes are in flight, a write starts only when this many bytes
    /// have accumulated.
    pub gather_bytes: u64,
    /// How many producers of a snapshot are encoded at a time. The default takes about 100 µs.
    pub snapshot_slice: usize,
    /// With `synced` durability, no further write starts while this many bytes wait for their
    /// flush. A flush is faster without concurrent writes.
    pub flush_alone_bytes: u64,
    /// `producer.id.expiration.ms`.
    pub producer_expiration_ms: i64,
    /// The maximum number of producers whose state one log keeps.
    pub producers_max: usize,
    /// `cleanup.policy`.
    pub cleanup: CleanupPolicy,
    /// The limits of age and size.
    pub retention: RetentionConfig,
    /// Present if the topic uses tiered storage.
    pub tiering: Option<TieringConfig>,
    /// The settings of compaction.
    pub compaction: CompactionConfig,
    /// `flush.messages` and `flush.ms`.
    pub flush: FlushPolicy,
}

/// `segment.bytes`, Kafka's default.
pub const SEGMENT_BYTES_DEFAULT: u64 = 1 << 30;
/// The largest `segment.bytes`: positions in an index are signed 32-bit numbers.
pub const SEGMENT_BYTES_MAX: u64 = i32::MAX as u64;
/// The smallest `segment.bytes`. The preallocation arithmetic needs at least one block.
pub const SEGMENT_BYTES_MIN: u64 = BLOCK_BYTES;

impl Default for LogConfig {
    fn default() -> LogConfig {
        LogConfig {
            segment_bytes: SEGMENT_BYTES_DEFAULT,
            segment_ms: 7 * 24 * 3600 * 1000,
            segment_jitter_ms: 0,
            index_interval_bytes: 4096,
            segment_index_bytes: 10 << 20,
            allocate_bytes: 64 << 20,
            allocate_first_bytes: 64 << 10,
            rescan_bytes: 256 << 10,
            durability: Durability::Written,
            inflight_writes_max: 4,
            write_bytes_max: 1 << 20,
            gather_bytes: 256 << 10,
            snapshot_slice: 1024,
            flush_alone_bytes: 64 << 10,
            producer_expiration_ms: 24 * 3600 * 1000,
            producers_max: 100_000,
            cleanup: CleanupPolicy { delete: true, compact: false },
            retention: RetentionConfig::default(),
            tiering: None,
            compaction: CompactionConfig::default(),
            flush: FlushPolicy::default(),
        }
    }
}

impl LogConfig {
    /// Merges `new` settings into those of an open log. Only the fields listed here can change
    /// while the log is open. The others keep their values.
    pub(crate) fn taking(&self, new: LogConfig) -> LogConfig {
        LogConfig {
            segment_bytes: new.segment_bytes,
            segment_ms: new.segment_ms,
            index_interval_bytes: new.index_interval_bytes,
            segment_index_bytes: new.segment_index_bytes,
            durability: new.durability,
            producer_expiration_ms: new.producer_expiration_ms,
            segment_jitter_ms: new.segment_jitter_ms,
            cleanup: new.cleanup,
            retention: new.retention,
            tiering: new.tiering,
            compaction: new.compaction,
            flush: new.flush,
            ..self.clone()
        }
    }

    /// Panics on settings that cannot work. Settings from a user must be validated before this.
    pub(crate) fn assert_valid(&self) {
        assert!(self.segment_bytes >= SEGMENT_BYTES_MIN, "segment.bytes is too small");
        assert!(self.segment_bytes <= SEGMENT_BYTES_MAX, "segment.bytes is too large");
        assert!(self.allocate_bytes >= BLOCK_BYTES, "allocate_bytes is too small");
        assert!(self.allocate_bytes.is_multiple_of(BLOCK_BYTES), "allocation is in blocks");
        assert!(self.allocate_first_bytes >= BLOCK_BYTES, "allocate_first_bytes is too small");
        assert!(self.allocate_first_bytes.is_multiple_of(BLOCK_BYTES), "allocation is in blocks");
        assert!(self.write_bytes_max >= BLOCK_BYTES, "write_bytes_max is too small");
        assert!(self.write_bytes_max.is_multiple_of(BLOCK_BYTES), "writes are in blocks");
        assert!(self.gather_bytes >= BLOCK_BYTES, "gather_bytes is too small");
        assert!(self.gather_bytes.is_multiple_of(BLOCK_BYTES), "writes are in blocks");
        assert!(self.inflight_writes_max >= 2, "a tail rewrite needs a place of its own");
        assert!(self.segment_index_bytes >= 64, "an index holds a few entries at least");
    }
}
