//! The open logs of a shard, and the cache of their written chunks.
//!
//! Invariant: the cache has its share of the shard's memory, and gives way to whatever else needs
//! it.

use std::time::{Duration, Instant};

use ringlog_machines::datadir::PartitionEnd;
use ringlog_machines::partition::{Partition, TopicPartition};
use ringlog_machines::slab::{Key, Slab};
use ringlog_shard::buf::{CHUNK_BYTES_MAX, Pool};
use ringlog_storage::FileId;

use crate::metrics::TopicCounters;
use crate::node::disk::segment_file::{RateWindow, SegmentFile};
use crate::node::logs::deleted_files::DeletedFiles;
use crate::node::memory::LogMemory;
use crate::node::message::ShardCore;

/// The part of a shard's memory that chunks may fill which are written already: one in this many.
const TAIL_CACHE_SHARE: usize = 4;
/// The cache's maximum size: a tenth of a second of a shard at full speed, enough for tail
/// consumers. Lagging consumers read from the disk.
const TAIL_CACHE_BYTES_MAX: usize = 128 << 20;
/// Least bytes given up at a time when the cache is over its share.
const EVICT_BYTES_MIN: usize = 1 << 20;

/// The backoff after an eviction pass that freed nothing.
const EVICT_BACKOFF: Duration = Duration::from_millis(1);

/// A partition and the handles of its open segments.
pub struct Hosted {
    /// The partition.
    pub partition: Partition<LogMemory>,
    /// Which one it is.
    pub of: TopicPartition,
    pub files: Vec<(FileId, SegmentFile)>,
    /// Whether it is marked for the commit at the end of the turn.
    listed: bool,
    /// Whether it is queued in the write throttle.
    pub waits_to_write: bool,
    /// Its topic was deleted: its directory goes when nothing is in flight.
    pub deleted: bool,
    /// When it failed, on the shard's clock, milliseconds.
    pub failed_ms: Option<i64>,
    /// In which epoch it was led then.
    pub failed_epoch: i32,
    /// Whether a request for a new leader epoch is in flight.
    pub awaits_epoch: bool,
    /// What went through it since it was opened.
    pub counts: TopicCounters,
    /// The log's current write rate.
    pub write_rate: RateWindow,
    /// Producers that its log knew when they were last counted.
    pub producers_counted: usize,
    /// The recovery point that shard 0 was last told.
    pub reported_recovery_point: i64,
    /// The log start offset last reported to shard 0.
    pub reported_log_start: i64,
}

impl Hosted {
    pub fn new(of: TopicPartition, partition: Partition<LogMemory>) -> Hosted {
        Hosted {
            partition,
            of,
            files: Vec::new(),
            listed: false,
            waits_to_write: false,
            deleted: false,
            failed_ms: None,
            failed_epoch: 0,
            awaits_epoch: false,
            counts: TopicCounters::default(),
            write_rate: RateWindow::default(),
            producers_counted: 0,
            reported_recovery_point: 0,
            reported_log_start: 0,
        }
    }

    /// The partition's offsets for the checkpoint files. The caller sends them to shard 0.
    pub fn report_offsets(&mut self) -> (TopicPartition, PartitionEnd) {
        let log = &self.partition.log;
        let end = PartitionEnd {
            topic: self.partition.topic.name.to_string(),
            partition: self.of.index,
            high_watermark: self.partition.high_watermark(),
            flushed: log.recovery_point(),
            log_start: log.log_start_offset(),
            first_segment: log.first_segment_offset(),
        };
        (self.reported_recovery_point, self.reported_log_start) = (end.flushed, end.log_start);
        (self.of, end)
    }

    pub fn file(&self, id: FileId) -> Option<&SegmentFile> {
        self.files.iter().find(|(other, _)| *other == id).map(|(_, file)| file)
    }

    pub fn file_mut(&mut self, id: FileId) -> Option<&mut SegmentFile> {
        self.files.iter_mut().find(|(other, _)| *other == id).map(|(_, file)| file)
    }
}

/// The table of open logs. A log's key in it is called its slot.
#[derive(Default)]
pub struct Logs {
    slots: Slab<Hosted>,
    /// Logs with something to write or to acknowledge at the end of the turn.
    dirty: Vec<Key>,
    /// The slot of the metadata log, on the controller's shard.
    pub metadata: Option<Key>,
    /// Files of deleted segments that wait for their removal.
    pub deleted_files: DeletedFiles,
    /// The sum of [`Hosted::producers_counted`].
    pub producers_count: usize,
    /// A walk over all logs freed nothing: none is made before this.
    evict_after: Option<Instant>,
    /// Whose cached chunks are given up next.
    evict_from: usize,
}

impl Logs {
    pub fn get(&self, slot: Key) -> Option<&Hosted> {
        self.slots.get(slot)
    }

    pub fn get_mut(&mut self, slot: Key) -> Option<&mut Hosted> {
        self.slots.get_mut(slot)
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> + '_ {
        self.slots.keys()
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn is_empty(&self) -> bool {
        self.slots.is_empty()
    }

    pub fn insert(&mut self, hosted: Hosted) -> Key {
        self.slots.insert(hosted)
    }

    pub fn remove(&mut self, slot: Key) -> Option<Hosted> {
        self.slots.remove(slot).inspect(|hosted| self.producers_count -= hosted.producers_counted)
    }

    /// Marks a log for the commit at the end of the turn.
    pub fn touch(&mut self, slot: Key) {
        if let Some(hosted) = self.slots.get_mut(slot)
            && !hosted.listed
        {
            hosted.listed = true;
            self.dirty.push(slot);
        }
    }

    /// Takes the next marked log.
    pub fn next_dirty(&mut self) -> Option<Key> {
        let slot = self.dirty.pop()?;
        if let Some(hosted) = self.slots.get_mut(slot) {
            hosted.listed = false;
        }
        Some(slot)
    }

    /// Whether any log is marked.
    pub fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    /// Keeps the cache within its share: memory that was used before is warm, and the system has
    /// given it already; fresh memory costs page faults (a third of a produce profile before this).
    pub fn trim_cache(&mut self, core: &mut ShardCore, landings: usize) {
        // What is still being received is no cache.
        let landing_bytes = landings * CHUNK_BYTES_MAX;
        let allowed = cache_bytes_max(core.pool()) + landing_bytes;
        let used = core.pool().used_bytes();
        if used > allowed {
            self.evict(core, (used - allowed).max(EVICT_BYTES_MIN));
        }
    }

    /// Gives up about `bytes` of cached chunks, in turn from every log.
    pub fn evict(&mut self, core: &mut ShardCore, bytes: usize) {
        if self.evict_after.is_some_and(|at| core.now() < at) {
            return;
        }
        let share = (core.pool().budget_bytes() / 16).min(bytes);
        let mut missing = bytes as u64;
        let slots: Vec<Key> = self.slots.keys().collect();
        let from = self.evict_from % slots.len().max(1);
        for slot in slots[from..].iter().chain(&slots[..from]) {
            let Some(hosted) = self.slots.get_mut(*slot) else { continue };
            let fair = missing.min(share as u64);
            missing = missing.saturating_sub(hosted.partition.log.evict(fair));
            self.evict_from = self.evict_from.wrapping_add(1);
            if missing == 0 {
                break;
            }
        }
        let nothing = missing == bytes as u64;
        self.evict_after = nothing.then(|| core.now() + EVICT_BACKOFF);
    }
}

/// Bytes that cached chunks may take, of a shard with this pool.
pub fn cache_bytes_max(pool: &Pool) -> usize {
    (pool.budget_bytes() / TAIL_CACHE_SHARE).min(TAIL_CACHE_BYTES_MAX)
}
