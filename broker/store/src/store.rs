//! The state of a shard's store, and all that can be done with it without I/O.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_dirs::log_dirs::LogDirs;
use ringlog_dirs::space::SpaceAccount;
use ringlog_ids::DirIndex;
use ringlog_metadata::TopicPartition;
use ringlog_metrics::spare_memory::SpareMemoryCounters;
use ringlog_partition::slab::LogKey;
use ringlog_storage::journal::JournalFences;

use crate::context::{Context, StoreHost, StoreSettings};
use crate::disk::journal::Journals;
use crate::disk::reader::DiskReader;
use crate::disk::space_monitor::SpaceMonitor;
use crate::disk::state::DiskState;
use crate::disk::writer::DiskWriter;
use crate::files::deleted_files::DeletedFiles;
use crate::files::read_cache::SegmentKey;
use crate::io::{DiskWorkers, StoreIo};
use crate::log_sets::LogSet;
use crate::message::StoreMessage;
use crate::prefetch::{self, Appends};
use crate::replica::LocalReplica;
use crate::table::OpenLogs;

/// The open logs of one shard. `M` is the type of the shard's messages.
pub struct LogStore<M> {
    logs: OpenLogs,
    disk: DiskState<M>,
    workers: DiskWorkers,
    dirs: Arc<LogDirs>,
    settings: StoreSettings,
}

/// What has become of the reads that needed memory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ReadDemand {
    /// None has had to wait.
    #[default]
    Met,
    /// Some have had to wait, and some have begun.
    Delayed,
    /// None has begun.
    Starved,
}

impl<M: StoreMessage> LogStore<M> {
    /// A store without logs and without journals.
    pub fn new(dirs: Arc<LogDirs>, settings: StoreSettings) -> LogStore<M> {
        let count = dirs.open.len();
        let workers = DiskWorkers {
            journals: Journals::new(count),
            writer: DiskWriter::default(),
            reader: DiskReader::default(),
            spaces: DirIndex::all(count).map(SpaceMonitor::new).collect(),
        };
        let disk = DiskState::new(&dirs.open);
        LogStore { logs: OpenLogs::new(count), disk, workers, dirs, settings }
    }

    /// The methods that need the shard's ring or its memory.
    #[inline(always)]
    pub fn io<'a>(&'a mut self, host: StoreHost<'a, M>) -> StoreIo<'a, M> {
        let cx = Context {
            logs: &mut self.logs,
            disk: &mut self.disk,
            dirs: &self.dirs,
            settings: &self.settings,
            reactor: host.reactor,
            account: host.account,
            turn: host.turn,
            descriptors: host.descriptors,
            downloads: host.downloads,
            events: host.events,
            counters: host.counters,
            log_limiter: host.log_limiter,
            is_stopping: host.is_stopping,
        };
        StoreIo::new(cx, &mut self.workers)
    }

    /// Asserts the invariants of all that has changed since the last call, and returns whether
    /// there was anything. This visits every log, so it is for the simulators.
    pub fn check_invariants(&self) -> bool {
        let has_changed = self.logs.check_changed();
        if has_changed {
            self.logs.check_sums();
            self.disk.check_invariants(&self.logs);
            self.workers.journals.check_invariants(&self.logs);
        }
        has_changed
    }
}

/// Finding logs.
impl<M> LogStore<M> {
    /// The log `log_key`, unless it has left or is being removed. This is the one for requests.
    #[inline]
    pub fn live(&self, log_key: LogKey) -> Option<&LocalReplica> {
        self.logs.live(log_key)
    }

    /// Like [`LogStore::live`], for a change.
    #[inline]
    pub fn live_mut(&mut self, log_key: LogKey) -> Option<&mut LocalReplica> {
        self.logs.get_mut(log_key).filter(|replica| !replica.state.is_removing())
    }

    /// The log `log_key`, also while it is being removed.
    #[inline]
    pub fn get(&self, log_key: LogKey) -> Option<&LocalReplica> {
        self.logs.get(log_key)
    }

    /// Like [`LogStore::get`], for a change.
    #[inline]
    pub fn get_mut(&mut self, log_key: LogKey) -> Option<&mut LocalReplica> {
        self.logs.get_mut(log_key)
    }

    /// A log that is to get records, with the account of its disk's free space.
    #[inline]
    pub fn for_append(
        &mut self,
        log_key: LogKey,
    ) -> Option<(&mut LocalReplica, &mut SpaceAccount)> {
        let replica = self.logs.get_mut(log_key)?;
        let space = &mut self.disk.dirs[replica.dir].space;
        Some((replica, space))
    }

    /// The directory of the log `log_key`. For a log that has left, any directory will do.
    pub fn dir_of(&self, log_key: LogKey) -> DirIndex {
        self.logs.dir_of(log_key)
    }

    /// The keys of all logs. A shard may have 50,000, so periodic work uses [`LogStore::in_set`].
    pub fn keys(&self) -> impl Iterator<Item = LogKey> + '_ {
        self.logs.keys()
    }

    /// The number of logs.
    pub fn count(&self) -> usize {
        self.logs.len()
    }

    /// The logs that are in a set now, in the order of their keys.
    pub fn in_set(&mut self, set: LogSet) -> Vec<LogKey> {
        self.logs.in_set(set)
    }

    /// The logs that were in a set a moment ago, and are not being removed.
    pub fn reviewed_in(&self, set: LogSet) -> impl Iterator<Item = &LocalReplica> {
        self.logs.reviewed_in(set)
    }

    /// Whether a segment was deleted or compacted, or its log has left the table.
    pub fn is_retired(&self, segment: SegmentKey) -> bool {
        self.logs.is_retired(segment)
    }

    /// For a loop over many logs: prefetches those that come `next` into the CPU cache.
    pub fn prefetch_ahead<'a>(&self, next: impl Iterator<Item = &'a LogKey>) {
        self.logs.prefetch_ahead(next);
    }

    /// Prefetches all that these appends will touch.
    pub fn prefetch_for(&self, appends: &Appends<'_>) {
        prefetch::for_appends(&self.logs, appends);
    }
}

/// The logs that have changed in this turn.
impl<M> LogStore<M> {
    /// Marks a log for the commit at the end of the turn.
    #[inline]
    pub fn touch(&mut self, log_key: LogKey) {
        self.logs.touch(log_key);
    }

    /// Whether any log is marked.
    pub fn has_touched(&self) -> bool {
        !self.logs.dirty().is_empty()
    }

    /// Takes the next marked log, which the caller then commits.
    #[inline]
    pub fn next_touched(&mut self) -> Option<LogKey> {
        self.logs.next_dirty()
    }

    /// At the end of a turn: keeps the next look at a [`LogSet`] short.
    pub fn end_turn(&mut self) {
        self.logs.review_backlog();
    }

    /// When the store has a delayed write or read to start, even if nothing completes.
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        self.workers.journals.deadline(now).into_iter().chain(self.disk.deadline(now)).min()
    }

    /// Whether a segment waits for a file descriptor. Nothing signals when one is free.
    pub fn has_waiting_segments(&self) -> bool {
        self.workers.writer.has_waiting_segments()
    }

    /// Whether no log has anything to commit, in a queue or in flight.
    pub fn is_idle(&self) -> bool {
        let has_work = |log_key| self.get(log_key).is_some_and(LocalReplica::has_disk_work);
        !self.has_touched() && !self.keys().any(has_work)
    }
}

/// The files in each log directory.
impl<M> LogStore<M> {
    /// What keeps a replay of the journals in `dir` from writing into the wrong log.
    pub fn fences(&mut self, dir: DirIndex) -> &mut JournalFences {
        &mut self.disk.dirs[dir].fences
    }

    /// Whether acknowledged records of a closed log are only in a journal of `dir`.
    pub fn is_stranded(&self, dir: DirIndex, partition: TopicPartition) -> bool {
        self.disk.dirs[dir].fences.stranded.contains_key(&partition)
    }

    /// The files in `dir` that wait for their removal.
    pub fn deleted_files(&mut self, dir: DirIndex) -> &mut DeletedFiles {
        &mut self.disk.dirs[dir].deleted_files
    }

    /// When the next removal of files may begin in any directory, on the steady clock.
    pub fn next_removal_ms(&self) -> Option<i64> {
        let files = self.disk.dirs.iter().map(|dir| &dir.deleted_files);
        files.filter(|files| !files.is_removing()).filter_map(DeletedFiles::next_due_ms).min()
    }

    /// Closes a log's handles for reading, because its files were replaced.
    pub fn close_readers(&mut self, log_key: LogKey) {
        self.disk.handles.close_readers(log_key);
    }

    /// Keeps file descriptors in reserve for this many connections that the shard has made.
    pub fn spare_descriptors(&mut self, connections: usize) {
        self.disk.handles.peer_connections = connections;
    }

    /// How long a background job that `took` so long has to leave the core to the writes in `dir`.
    pub fn cpu_pause(&self, dir: DirIndex, now: Instant, took: Duration) -> Duration {
        self.disk.dirs[dir].scheduler.cpu_pause(now, took)
    }

    /// Whether the disk of `dir` has completed a write or a flush since the last call.
    pub fn take_proof_of_life(&mut self, dir: DirIndex) -> bool {
        std::mem::take(&mut self.disk.dirs[dir].has_written)
    }
}

/// What the logs take of the shard's time and memory.
impl<M> LogStore<M> {
    /// Counts estimated nanoseconds of work for a log.
    #[inline]
    pub fn add_work(&mut self, log_key: LogKey, work: u64) {
        self.logs.add_work(log_key, work);
    }

    /// The logs that have had work since [`LogStore::take_work`].
    pub fn working(&self) -> &[LogKey] {
        self.logs.working()
    }

    /// The logs that have had work since the last call, each with that work.
    pub fn take_work(&mut self) -> Vec<(LogKey, u64)> {
        self.logs.take_work()
    }

    /// Brings a log's part of [`LogStore::producers_count`] up to date.
    pub fn count_producers(&mut self, log_key: LogKey) {
        self.logs.count_producers(log_key);
    }

    /// The number of producers that all logs know.
    pub fn producers_count(&self) -> usize {
        self.logs.producers_count
    }

    /// The bytes of all indexes, including that of the records in spare memory.
    pub fn index_bytes(&self) -> usize {
        self.logs.index_bytes + self.disk.read_cache.spare_heap_bytes()
    }

    /// The bytes of chunks that cannot be evicted until they are written.
    pub fn held_bytes(&self) -> u64 {
        self.logs.held_bytes
    }

    /// The bytes of the cache of records that were read from the disk.
    pub fn read_cache_bytes(&self) -> usize {
        self.disk.read_cache.memory_bytes()
    }

    /// The most bytes that the caches may now keep in spare memory.
    pub fn spare_bytes_max(&self) -> usize {
        self.disk.read_cache.spare_bytes_max
    }

    /// What spare memory has served and lost.
    pub fn spare_counters(&self) -> SpareMemoryCounters {
        self.disk.read_cache.spare_counters
    }

    /// How the reads have fared since the last call.
    pub fn take_read_demand(&mut self) -> ReadDemand {
        let has_begun = std::mem::take(&mut self.disk.has_begun_reads);
        match std::mem::take(&mut self.disk.has_delayed_reads) {
            false => ReadDemand::Met,
            true if has_begun => ReadDemand::Delayed,
            true => ReadDemand::Starved,
        }
    }

    /// The bytes of the fullest journal that cannot be reused yet.
    pub fn journal_bytes(&self) -> u64 {
        self.workers.journals.used_bytes()
    }

    /// Whether a log directory should have a journal, but has none that can be written.
    pub fn lacks_journal(&self) -> bool {
        self.settings.has_journal && !self.workers.journals.is_sound()
    }
}
