//! The open logs of a shard, and the cache of their written chunks.
//!
//! Written chunks stay cached in their logs until `Context::reclaim_memory` needs the memory. The
//! oldest chunk of all logs is evicted first.
//!
//! Invariant: after its commit, every log that has a written chunk is in the eviction queue.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_ids::DirIndex;
use ringlog_partition::slab::{LogKey, Slab};
use ringlog_shard::buf::prefetch;
use ringlog_storage::journal::{JournalKind, JournalUsage, LogMut, LogTable};
use ringlog_storage::{Log, PrefetchStage};

use crate::files::read_cache::SegmentKey;
use crate::log_sets::{CachedLogSummary, LogSet};
use crate::pool::LogMemory;
use crate::replica::LocalReplica;

/// A review of this many logs takes about a millisecond, so no more are left to the next tick.
const UNREVIEWED_MAX: usize = 2048;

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

    #[inline]
    pub fn get(&self, log_key: LogKey) -> Option<&LocalReplica> {
        self.replicas.get(log_key)
    }

    /// The log `log_key`, unless it has left or is being removed.
    #[inline]
    pub fn live(&self, log_key: LogKey) -> Option<&LocalReplica> {
        self.get(log_key).filter(|replica| !replica.state.is_removing())
    }

    #[inline]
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

    pub fn count_producers(&mut self, log_key: LogKey) {
        let Some(replica) = self.get_mut(log_key) else { return };
        let count = replica.partition.log.producers().count();
        let before = std::mem::replace(&mut replica.producers_counted, count);
        self.producers_count = self.producers_count + count - before;
    }

    /// Counts estimated nanoseconds of work for a log.
    #[inline]
    pub fn add_work(&mut self, log_key: LogKey, work: u64) {
        if let Some(replica) = self.replicas.get_mut(log_key) {
            if replica.work == 0 && work > 0 {
                self.working.push(log_key);
            }
            replica.work += work;
        }
    }

    /// The logs that have had work since [`OpenLogs::take_work`].
    pub fn working(&self) -> &[LogKey] {
        &self.working
    }

    /// The logs that have had work since the last call, each with that work.
    pub fn take_work(&mut self) -> Vec<(LogKey, u64)> {
        let take = |key| Some((key, std::mem::take(&mut self.replicas.get_mut(key)?.work)));
        self.working.drain(..).filter_map(take).collect()
    }

    /// Marks a log for the commit at the end of the turn.
    #[inline]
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

    /// Evicts the oldest written chunk of all logs; returns false if there is none. Before it
    /// tries that with a log, it calls `before`.
    pub fn evict_oldest(&mut self, mut before: impl FnMut(LogKey, &Log<LogMemory>)) -> bool {
        while let Some((key, log_key)) = self.by_age.pop_first() {
            let replica = self.replicas.get_mut(log_key).expect("a removed log leaves the queue");
            replica.eviction_key = None;
            let log = &mut replica.partition.log;
            if log.oldest_chunk().is_none_or(|oldest| oldest.serial() != key) {
                // The chunk was dropped together with its segment.
                self.queue_for_eviction(log_key);
                continue;
            }
            before(log_key, log);
            if log.evict(1) > 0 {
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
