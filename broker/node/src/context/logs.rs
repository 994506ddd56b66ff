//! The open logs of a shard, and the cache of their written chunks.
//!
//! Written chunks stay cached in their logs until `Context::reclaim_memory` needs the memory. The
//! oldest chunk of all logs is evicted first.
//!
//! Invariant: after its commit, every log that has a written chunk is in the eviction queue.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};

use ringlog_ids::DirIndex;
use ringlog_metadata::TopicPartition;
use ringlog_metrics::TopicCounters;
use ringlog_partition::datadir::PartitionEnd;
use ringlog_partition::replica::Partition;
use ringlog_partition::slab::{LogKey, Slab};
use ringlog_shard::buf::prefetch;
use ringlog_shard::fs::File;
use ringlog_storage::journal::{JournalKind, JournalUsage, LogMut, LogTable};
use ringlog_storage::{FileId, Log, PrefetchStage};

use crate::context::log_sets::LogSet;
use crate::context::log_state::{LogMoveStep, LogState};
use crate::files::read_cache::SegmentKey;
use crate::files::segment_file::SegmentFile;
use crate::memory::pool::LogMemory;
use crate::message::handover::{PortableReplica, PortableState};

/// A review of this many logs takes about a millisecond, so no more are left to the next tick.
const UNREVIEWED_MAX: usize = 2048;

/// The offsets of a log that the checkpoint files have, or will get.
#[derive(Default)]
pub struct CheckpointedOffsets {
    pub recovery_point: i64,
    pub log_start: i64,
    pub high_watermark: i64,
}

/// What [`OpenLogs::review`] has last found in a log.
#[derive(Clone, Copy, Default)]
struct CachedLogSummary {
    is_in_set: [bool; LogSet::ALL.len()],
    index_bytes: usize,
    unwritten_bytes: u64,
}

impl CachedLogSummary {
    fn of(replica: &LocalReplica) -> CachedLogSummary {
        let log = &replica.partition.log;
        CachedLogSummary {
            is_in_set: LogSet::ALL.map(|set| set.includes(replica)),
            index_bytes: if replica.state.is_removing() { 0 } else { log.index_bytes() },
            unwritten_bytes: log.unwritten_bytes(),
        }
    }
}

/// A partition and the handles of its open segments.
pub struct LocalReplica {
    /// The partition.
    pub partition: Partition<LogMemory>,
    /// The partition's topic id and index.
    pub topic_partition: TopicPartition,
    /// The log directory.
    pub dir: DirIndex,
    pub files: Vec<(FileId, SegmentFile)>,
    /// Whether the log serves, moves, has failed or is being removed.
    pub state: LogState,
    /// What the log takes along to another shard. The fields below stay behind.
    pub portable: PortableState,
    /// Whether the log is marked for the commit at the end of the turn.
    is_dirty: bool,
    /// Whether the log waits for the next [`OpenLogs::review`].
    is_changed: bool,
    /// Whether [`OpenLogs::check_changed`] has seen the log since its last change.
    is_checked: Cell<bool>,
    reviewed: CachedLogSummary,
    /// The log's key in the eviction queue, if it is queued.
    eviction_key: Option<u64>,
    /// Whether the log is queued in the disk scheduler, for each of the three classes of writes.
    pub waits_to_write: [bool; 3],
    /// The partition epoch of the metadata last applied.
    pub partition_epoch: i32,
    /// The traffic counters since the log came to this shard.
    pub counts: TopicCounters,
    /// The log's [work](super::work) since [`OpenLogs::take_work`].
    work: u64,
    /// The log's place in each kind of journal.
    pub journals: [JournalUsage; 2],
    /// The log's part of [`OpenLogs::held_bytes`].
    shard_held_bytes: u64,
    /// The log's part of [`LogDirTotals::held_bytes`], which is 0 if the log has failed.
    dir_held_bytes: u64,
    /// The number of producers in the log's producer state at the last count.
    pub producers_counted: usize,
    /// The offsets that were last reported to shard 0.
    pub reported: CheckpointedOffsets,
}

impl LocalReplica {
    /// A serving replica that has no open segment, and is in no table yet.
    pub fn new(
        topic_partition: TopicPartition,
        dir: DirIndex,
        partition: Partition<LogMemory>,
        portable: PortableState,
    ) -> LocalReplica {
        LocalReplica {
            partition,
            topic_partition,
            dir,
            files: Vec::new(),
            state: LogState::Serving,
            portable,
            is_dirty: false,
            is_changed: true,
            is_checked: Cell::new(false),
            reviewed: CachedLogSummary::default(),
            eviction_key: None,
            waits_to_write: [false; 3],
            partition_epoch: -1,
            counts: TopicCounters::default(),
            work: 0,
            journals: Default::default(),
            shard_held_bytes: 0,
            dir_held_bytes: 0,
            producers_counted: 0,
            reported: CheckpointedOffsets::default(),
        }
    }

    /// Takes a replica apart for its move to another shard. It has left its table, and its
    /// segments have all its records.
    pub fn into_portable(self) -> PortableReplica {
        // Do not write `..` here. Whoever adds a field has to say why it can stay behind, or else
        // has to put it into `PortableState`.
        let LocalReplica {
            partition,
            topic_partition,
            dir,
            files,
            portable,
            // The move has ended when the new shard has the log.
            state: _,
            // These are the log's entries in this shard's table, queues and journals.
            is_dirty: _,
            is_changed: _,
            is_checked: _,
            reviewed: _,
            eviction_key: _,
            waits_to_write: _,
            journals: _,
            // These are the log's parts of this shard's sums. The new shard counts anew.
            shard_held_bytes: _,
            dir_held_bytes: _,
            producers_counted: _,
            work: _,
            // This shard has added them to its own counters, which must not fall.
            counts: _,
            // The new shard reads the epoch in its metadata, and reports the offsets once more.
            partition_epoch: _,
            reported: _,
        } = self;
        let files = files.into_iter().map(|(id, file)| (id, file.handle)).collect();
        PortableReplica { partition, topic_partition, dir, files, portable }
    }

    /// The partition's offsets for the checkpoint files. The caller sends them to shard 0.
    pub fn report_offsets(&mut self) -> (TopicPartition, PartitionEnd) {
        let log = &self.partition.log;
        let end = PartitionEnd {
            topic: self.partition.topic.name.to_string(),
            partition: self.topic_partition.index,
            high_watermark: self.partition.high_watermark(),
            flushed: log.recovery_point(),
            log_start: log.log_start_offset(),
            implied_start: log.implied_start_offset(),
            cleaner_offset: log.cleaner_offset(),
        };
        self.reported.recovery_point = end.flushed;
        self.reported.log_start = end.log_start;
        self.reported.high_watermark = end.high_watermark;
        (self.topic_partition, end)
    }

    /// Whether the recovery point or the log start offset has moved since the last report.
    pub fn has_unreported_offsets(&self) -> bool {
        let log = &self.partition.log;
        self.reported.recovery_point != log.recovery_point()
            || self.reported.log_start != log.log_start_offset()
    }

    /// Whether this replica waits for its log start offset to reach the checkpoint file.
    pub fn has_unsaved_start(&self) -> bool {
        let partition = &self.partition;
        (partition.is_leader() || partition.followed().is_some())
            && partition.saved_log_start < partition.requested_log_start()
    }

    /// Whether a switching log has stored all that its move needs. Closing a log writes the rest,
    /// but another shard cannot take over any chunk.
    pub fn has_stored_for_move(&self) -> bool {
        let log = &self.partition.log;
        let LogState::Moving(step) = self.state else { return false };
        match step {
            LogMoveStep::Settling => false,
            LogMoveStep::Switching => !log.needs_journal(),
            LogMoveStep::ChangingShard => !log.needs_journal() && log.held_bytes() == 0,
        }
    }

    /// Whether the log leaves the table as soon as its segments have all records.
    pub fn is_leaving(&self) -> bool {
        self.state.is_removing()
            || self.state.is_switching()
            || self.partition.requested_truncation().is_some()
    }

    /// Whether this replica copies records for which no producer waits: those that its leader has
    /// acknowledged without it, or the backlog of a mirror's source.
    pub fn is_far_behind(&self) -> bool {
        let partition = &self.partition;
        partition.is_catching_up() && partition.follower_lag() > 0 || partition.is_behind_source()
    }

    /// Asserts the replica's invariants, and that the table has missed none of its changes.
    fn check_invariants(&self) {
        let log = &self.partition.log;
        self.partition.check_invariants();
        assert!(log.is_failed() || !self.state.has_failed(), "a log does not recover in place");
        if !self.is_dirty {
            // While the flushed journal copies records that are already written, their chunks
            // cannot be evicted. They are counted only when the journal's flush wakes the log.
            let awaits_flush = log.durable_offset() < log.written_offset();
            let is_counted = self.shard_held_bytes == log.held_bytes();
            assert!(is_counted || awaits_flush, "the chunks that cannot be evicted are counted");
            let is_queued = self.eviction_key.is_some();
            assert!(is_queued || log.clean_bytes() == 0, "written chunks can be evicted");
        }
    }

    pub fn file(&self, id: FileId) -> Option<&File> {
        self.files.iter().find(|(other, _)| *other == id).map(|(_, file)| &file.handle)
    }
}

/// Sums over the logs of one directory that have not failed.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDirTotals {
    /// The bytes of chunks that cannot be evicted until they are written.
    pub held_bytes: u64,
    /// The bytes that the segments lacked at the last [`OpenLogs::review`].
    pub unwritten_bytes: u64,
}

/// The table of open logs.
#[derive(Default)]
pub struct OpenLogs {
    replicas: Slab<LogKey, LocalReplica>,
    /// Logs with something to write or to acknowledge at the end of the turn.
    dirty: Vec<LogKey>,
    /// The logs that were added, or borrowed for a change, since the last [`OpenLogs::review`].
    changed: Vec<LogKey>,
    /// The logs that have had work since [`OpenLogs::take_work`].
    working: Vec<LogKey>,
    sets: [BTreeSet<LogKey>; LogSet::ALL.len()],
    /// The sum of [`LocalReplica::producers_counted`].
    pub producers_count: usize,
    /// The bytes that indexes took at the last [`OpenLogs::review`].
    pub index_bytes: usize,
    /// The bytes of chunks that cannot be evicted until they are written.
    pub held_bytes: u64,
    /// The sums for each log directory.
    pub by_dir: Vec<LogDirTotals>,
    /// The eviction queue: logs by the serial number of their oldest chunk.
    by_age: BTreeMap<u64, LogKey>,
}

impl OpenLogs {
    /// An empty table for this many log directories.
    pub fn new(dirs: usize) -> OpenLogs {
        OpenLogs { by_dir: vec![LogDirTotals::default(); dirs], ..OpenLogs::default() }
    }

    /// Asserts the invariants of the replicas that have changed since the last call. Returns
    /// whether there were any. This visits every log, so it is for the simulators.
    pub fn check_changed(&self) -> bool {
        let mut has_changed = false;
        for replica in self.replicas.values() {
            if !replica.is_checked.replace(true) {
                replica.check_invariants();
                has_changed = true;
            }
        }
        has_changed
    }

    /// Asserts that the sums, for which the memory account is charged, are those of the logs.
    pub fn check_sums(&self) {
        let mut by_dir = vec![LogDirTotals::default(); self.by_dir.len()];
        let mut held_bytes = 0;
        let mut index_bytes = 0;
        let mut producers_count = 0;
        for replica in self.replicas.values() {
            held_bytes += replica.shard_held_bytes;
            index_bytes += replica.reviewed.index_bytes;
            producers_count += replica.producers_counted;
            let sums = &mut by_dir[replica.dir];
            sums.held_bytes += replica.dir_held_bytes;
            sums.unwritten_bytes += replica.reviewed.unwritten_bytes;
        }
        assert_eq!(self.held_bytes, held_bytes);
        assert_eq!(self.index_bytes, index_bytes);
        assert_eq!(self.producers_count, producers_count);
        assert_eq!(self.by_dir, by_dir);
    }

    /// The directory of the log `log_key`. For a log that has left, any directory will do.
    pub fn dir_of(&self, log_key: LogKey) -> DirIndex {
        self.get(log_key).map_or(DirIndex::FIRST, |replica| replica.dir)
    }

    pub fn get(&self, log_key: LogKey) -> Option<&LocalReplica> {
        self.replicas.get(log_key)
    }

    /// The log `log_key`, unless it has left or is being removed.
    #[inline]
    pub fn live(&self, log_key: LogKey) -> Option<&LocalReplica> {
        self.get(log_key).filter(|replica| !replica.state.is_removing())
    }

    /// Like [`OpenLogs::live`], for a change.
    #[inline]
    pub fn live_mut(&mut self, log_key: LogKey) -> Option<&mut LocalReplica> {
        self.get_mut(log_key).filter(|replica| !replica.state.is_removing())
    }

    pub fn get_mut(&mut self, log_key: LogKey) -> Option<&mut LocalReplica> {
        let replica = self.replicas.get_mut(log_key)?;
        replica.is_checked.set(false);
        if !replica.is_changed {
            replica.is_changed = true;
            self.changed.push(log_key);
        }
        Some(replica)
    }

    /// Brings the [sets](LogSet), and the sums of index bytes and unwritten bytes, up to date.
    pub fn review(&mut self) {
        while let Some(log_key) = self.changed.pop() {
            self.prefetch_ahead(self.changed.iter().rev());
            if let Some(reviewed) = self.get(log_key).map(CachedLogSummary::of) {
                self.note_review(log_key, reviewed);
            }
        }
    }

    /// Once a turn: reviews the changed logs if there are many.
    pub fn review_backlog(&mut self) {
        if self.changed.len() > UNREVIEWED_MAX {
            self.review();
        }
    }

    fn note_review(&mut self, log_key: LogKey, new: CachedLogSummary) {
        let Some(replica) = self.replicas.get_mut(log_key) else { return };
        replica.is_changed = false;
        let old = std::mem::replace(&mut replica.reviewed, new);
        let sums = &mut self.by_dir[replica.dir];
        sums.unwritten_bytes = sums.unwritten_bytes + new.unwritten_bytes - old.unwritten_bytes;
        self.index_bytes = self.index_bytes + new.index_bytes - old.index_bytes;
        for (number, set) in self.sets.iter_mut().enumerate() {
            match (old.is_in_set[number], new.is_in_set[number]) {
                (false, true) => _ = set.insert(log_key),
                (true, false) => _ = set.remove(&log_key),
                (false, false) | (true, true) => {}
            }
        }
    }

    /// The logs that were in a set at the last review, and are not being removed.
    pub fn reviewed_in(&self, set: LogSet) -> impl Iterator<Item = &LocalReplica> {
        self.sets[set as usize].iter().filter_map(|log_key| self.live(*log_key))
    }

    /// The logs that are in a set now, in the order of their keys.
    pub fn in_set(&mut self, set: LogSet) -> Vec<LogKey> {
        self.review();
        self.sets[set as usize].iter().copied().collect()
    }

    /// Whether a segment was deleted or compacted, or its log has left the table.
    pub fn is_retired(&self, SegmentKey { log_key, file }: SegmentKey) -> bool {
        self.get(log_key).is_none_or(|replica| replica.partition.log.is_retired(file))
    }

    pub fn keys(&self) -> impl Iterator<Item = LogKey> + '_ {
        self.replicas.keys()
    }

    pub fn len(&self) -> usize {
        self.replicas.len()
    }

    pub fn insert(&mut self, replica: LocalReplica) -> LogKey {
        let log_key = self.replicas.insert(replica);
        self.changed.push(log_key);
        log_key
    }

    pub fn remove(&mut self, log_key: LogKey) -> Option<LocalReplica> {
        self.note_review(log_key, CachedLogSummary::default());
        let replica = self.replicas.remove(log_key)?;
        let sums = &mut self.by_dir[replica.dir];
        self.held_bytes -= replica.shard_held_bytes;
        sums.held_bytes -= replica.dir_held_bytes;
        self.producers_count -= replica.producers_counted;
        if let Some(key) = replica.eviction_key {
            self.by_age.remove(&key);
        }
        Some(replica)
    }

    /// For a loop over many logs: prefetches those that come `next` into the CPU cache. Each step
    /// follows a pointer that an earlier call has loaded: the table entry is loaded 6 logs ahead,
    /// the active segment 4 logs ahead, and its tail 2 logs ahead.
    pub fn prefetch_ahead<'a>(&self, next: impl Iterator<Item = &'a LogKey>) {
        let mut ahead = next.step_by(2).skip(1).map(|log_key| self.get(*log_key));
        for step in [PrefetchStage::Tail, PrefetchStage::Segment] {
            if let Some(replica) = ahead.next().flatten() {
                replica.partition.log.prefetch(step);
            }
        }
        if let Some(replica) = ahead.next().flatten() {
            prefetch(replica);
        }
    }

    /// Counts [work](super::work) for a log.
    #[inline]
    pub fn add_work(&mut self, log_key: LogKey, work: u64) {
        if let Some(replica) = self.replicas.get_mut(log_key) {
            if replica.work == 0 && work > 0 {
                self.working.push(log_key);
            }
            replica.work += work;
        }
    }

    /// The logs that have had work since the last call, each with that work.
    pub fn take_work(&mut self) -> Vec<(LogKey, u64)> {
        let take = |key| Some((key, std::mem::take(&mut self.replicas.get_mut(key)?.work)));
        self.working.drain(..).filter_map(take).collect()
    }

    /// Marks a log for the commit at the end of the turn.
    pub fn touch(&mut self, log_key: LogKey) {
        if let Some(replica) = self.replicas.get_mut(log_key)
            && !replica.is_dirty
        {
            replica.is_dirty = true;
            self.dirty.push(log_key);
        }
    }

    /// Takes the next marked log, updates its part of the sums, and queues it for eviction.
    pub fn next_dirty(&mut self) -> Option<LogKey> {
        self.prefetch_ahead(self.dirty.iter().rev());
        let log_key = self.dirty.pop()?;
        if let Some(replica) = self.replicas.get_mut(log_key) {
            replica.is_dirty = false;
            let recount = |sum: &mut u64, part: &mut u64, now: u64| {
                *sum = *sum + now - *part;
                *part = now;
            };
            let log = &replica.partition.log;
            let sums = &mut self.by_dir[replica.dir];
            let held = log.held_bytes();
            let held_in_dir = if log.is_failed() { 0 } else { held };
            recount(&mut self.held_bytes, &mut replica.shard_held_bytes, held);
            recount(&mut sums.held_bytes, &mut replica.dir_held_bytes, held_in_dir);
        }
        self.queue_for_eviction(log_key);
        Some(log_key)
    }

    /// The logs that are marked.
    pub fn dirty(&self) -> &[LogKey] {
        &self.dirty
    }

    fn queue_for_eviction(&mut self, log_key: LogKey) {
        if let Some(replica) = self.replicas.get_mut(log_key)
            && replica.eviction_key.is_none()
            && let Some(oldest) = replica.partition.log.oldest_chunk()
        {
            replica.eviction_key = Some(oldest.serial());
            self.by_age.insert(oldest.serial(), log_key);
        }
    }

    /// The serial number of the chunk that is next in the eviction queue.
    pub fn oldest_serial(&self) -> Option<u64> {
        self.by_age.first_key_value().map(|(serial, _)| *serial)
    }

    /// Evicts the oldest written chunk of all logs; returns false if there is none.
    pub fn evict_oldest(&mut self) -> bool {
        while let Some((key, log_key)) = self.by_age.pop_first() {
            let replica = self.replicas.get_mut(log_key).expect("a removed log leaves the queue");
            replica.eviction_key = None;
            let log = &mut replica.partition.log;
            if log.oldest_chunk().is_none_or(|oldest| oldest.serial() != key) {
                // The chunk was dropped together with its segment.
                self.queue_for_eviction(log_key);
            } else if log.evict(1) > 0 {
                self.queue_for_eviction(log_key);
                return true;
            }
            // A log whose oldest chunk is not written yet is queued again when that write ends.
        }
        false
    }
}

impl LogTable for OpenLogs {
    type Key = LogKey;
    type Dir = DirIndex;
    type Memory = LogMemory;

    #[inline]
    fn log(&self, log_key: LogKey, kind: JournalKind) -> Option<(&Log<LogMemory>, &JournalUsage)> {
        self.get(log_key).map(|replica| (&replica.partition.log, &replica.journals[kind as usize]))
    }

    #[inline]
    fn log_mut(&mut self, log_key: LogKey, kind: JournalKind) -> Option<LogMut<'_, LogMemory>> {
        let LocalReplica { topic_partition, partition, journals, .. } = self.get_mut(log_key)?;
        Some(LogMut {
            topic_partition,
            log: &mut partition.log,
            usage: &mut journals[kind as usize],
        })
    }

    fn keys_in(&self, dir: DirIndex) -> impl Iterator<Item = LogKey> {
        self.keys().filter(move |log_key| self.dir_of(*log_key) == dir)
    }

    #[inline]
    fn wake(&mut self, log_key: LogKey) {
        self.touch(log_key);
    }
}
