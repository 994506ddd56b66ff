//! The open logs of a shard, and the cache of their written chunks.
//!
//! Written chunks stay cached in their logs until `Context::make_room` needs the memory. The oldest
//! chunk of all logs is evicted first.
//!
//! Invariant: after its commit, every log that has a written chunk is in the eviction queue.

use std::collections::BTreeMap;
use std::time::Instant;

use ringlog_metadata::TopicPartition;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_partition::replica::Partition;
use ringlog_partition::slab::{Key, Slab};
use ringlog_storage::FileId;

use crate::disk::segment_file::{RateWindow, SegmentFile};
use crate::logs::deleted_files::DeletedFiles;
use crate::memory::LogMemory;
use crate::metrics::TopicCounters;

/// A partition and the handles of its open segments.
pub struct Hosted {
    /// The partition.
    pub partition: Partition<LogMemory>,
    /// The partition's topic id and index.
    pub of: TopicPartition,
    pub files: Vec<(FileId, SegmentFile)>,
    /// Whether the log is marked for the commit at the end of the turn.
    listed: bool,
    /// The log's key in the eviction queue, if it is queued.
    eviction_key: Option<u64>,
    /// When the log was last read from the disk.
    pub read_at: Option<Instant>,
    /// Whether its commit is queued in the disk scheduler.
    pub waits_to_write: bool,
    /// It leaves the table when nothing is in flight. Its directory goes too, unless it leaves
    /// because its topic has become tiered.
    pub deleted: bool,
    /// Whether recovery has found records missing, and the partition has had no leader since.
    pub is_damaged: bool,
    /// When the log failed, in steady-clock milliseconds.
    pub failed_ms: Option<i64>,
    /// The leader epoch at the time of the failure.
    pub failed_epoch: i32,
    /// The partition epoch of the metadata last applied.
    pub partition_epoch: i32,
    /// The traffic counters since the log was opened.
    pub counts: TopicCounters,
    /// The log's current write rate.
    pub write_rate: RateWindow,
    /// The number of producers in the log's producer state at the last count.
    pub producers_counted: usize,
    /// The recovery point last reported to shard 0.
    pub reported_recovery_point: i64,
    /// The log start offset last reported to shard 0.
    pub reported_log_start: i64,
    /// The high watermark last reported to shard 0.
    pub reported_high_watermark: i64,
}

impl Hosted {
    pub fn new(of: TopicPartition, partition: Partition<LogMemory>) -> Hosted {
        Hosted {
            partition,
            of,
            files: Vec::new(),
            listed: false,
            eviction_key: None,
            read_at: None,
            waits_to_write: false,
            deleted: false,
            is_damaged: false,
            failed_ms: None,
            failed_epoch: 0,
            partition_epoch: -1,
            counts: TopicCounters::default(),
            write_rate: RateWindow::default(),
            producers_counted: 0,
            reported_recovery_point: 0,
            reported_log_start: 0,
            reported_high_watermark: 0,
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
            implied_start: log.implied_start_offset(),
            cleaner_offset: log.cleaner_offset(),
        };
        (self.reported_recovery_point, self.reported_log_start) = (end.flushed, end.log_start);
        self.reported_high_watermark = end.high_watermark;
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
    /// Files of deleted segments that wait for their removal.
    pub deleted_files: DeletedFiles,
    /// The sum of [`Hosted::producers_counted`].
    pub producers_count: usize,
    /// The bytes that indexes took at the last tick, plus those loaded since.
    pub index_bytes: usize,
    /// The eviction queue: logs by the serial number of their oldest chunk.
    by_age: BTreeMap<u64, Key>,
}

impl Logs {
    pub fn get(&self, slot: Key) -> Option<&Hosted> {
        self.slots.get(slot)
    }

    pub fn get_mut(&mut self, slot: Key) -> Option<&mut Hosted> {
        self.slots.get_mut(slot)
    }

    /// Whether a segment was deleted or compacted, or its log has left the slot.
    pub fn is_retired(&self, (slot, file): (Key, FileId)) -> bool {
        self.get(slot).is_none_or(|hosted| hosted.partition.log.is_retired(file))
    }

    pub fn keys(&self) -> impl Iterator<Item = Key> + '_ {
        self.slots.keys()
    }

    pub fn len(&self) -> usize {
        self.slots.len()
    }

    pub fn insert(&mut self, hosted: Hosted) -> Key {
        self.slots.insert(hosted)
    }

    pub fn remove(&mut self, slot: Key) -> Option<Hosted> {
        let hosted = self.slots.remove(slot)?;
        self.producers_count -= hosted.producers_counted;
        if let Some(key) = hosted.eviction_key {
            self.by_age.remove(&key);
        }
        Some(hosted)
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
        self.queue_for_eviction(slot);
        Some(slot)
    }

    /// Whether any log is marked.
    pub fn has_dirty(&self) -> bool {
        !self.dirty.is_empty()
    }

    fn queue_for_eviction(&mut self, slot: Key) {
        if let Some(hosted) = self.slots.get_mut(slot)
            && hosted.eviction_key.is_none()
            && let Some(oldest) = hosted.partition.log.oldest_chunk()
        {
            hosted.eviction_key = Some(oldest.serial());
            self.by_age.insert(oldest.serial(), slot);
        }
    }

    /// The serial number of the chunk that is next in the eviction queue.
    pub fn oldest_serial(&self) -> Option<u64> {
        self.by_age.first_key_value().map(|(serial, _)| *serial)
    }

    /// Evicts the oldest written chunk of all logs; returns false if there is none.
    pub fn evict_oldest(&mut self) -> bool {
        while let Some((key, slot)) = self.by_age.pop_first() {
            let hosted = self.slots.get_mut(slot).expect("a removed log leaves the queue");
            hosted.eviction_key = None;
            let log = &mut hosted.partition.log;
            if log.oldest_chunk().is_none_or(|oldest| oldest.serial() != key) {
                // The chunk was dropped together with its segment.
                self.queue_for_eviction(slot);
            } else if log.evict(1) > 0 {
                self.queue_for_eviction(slot);
                return true;
            }
            // A log whose oldest chunk is not written yet is queued again when that write ends.
        }
        false
    }
}
