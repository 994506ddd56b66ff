//! All that a shard can have its store do with the disk and with the pool's memory.

use std::io;

use ringlog_dirs::scheduler::IoClass;
use ringlog_ids::DirIndex;
use ringlog_partition::slab::{DiskWorkKey, LogKey};
use ringlog_shard::JobQueue;
use ringlog_shard::buf::{CHUNK_BYTES_MAX, ReadBuf};
use ringlog_shard::fs::File;
use ringlog_storage::OpenBatch;
use ringlog_storage::journal::{JournalKind, JournalName};

use crate::caches;
use crate::context::Context;
use crate::disk::journal::Journals;
use crate::disk::reader::DiskReader;
use crate::disk::space_monitor::SpaceMonitor;
use crate::disk::state::{DiskWork, QueuedIo};
use crate::disk::writer::{DiskWriter, note_end};
use crate::files::read::{ColdRead, ReadPurpose};
use crate::message::{CompletedJob, StoreJob, StoreMessage};
use crate::replica::{LocalReplica, PortableLog};

/// Bytes of memory that a request may need beyond its own size: a new chunk of the largest size for
/// each of a few partitions.
pub const MEMORY_RESERVE: usize = 4 << 20;

/// The parts of a store that begin disk operations.
pub(crate) struct DiskWorkers {
    pub journals: Journals,
    pub writer: DiskWriter,
    pub reader: DiskReader,
    /// One for each log directory.
    pub spaces: Vec<SpaceMonitor>,
}

/// A [`LogStore`](crate::LogStore) together with what its shard has lent it.
pub struct StoreIo<'a, M: StoreMessage> {
    cx: Context<'a, M>,
    workers: &'a mut DiskWorkers,
}

/// Logs come and go.
impl<'a, M: StoreMessage> StoreIo<'a, M> {
    #[inline(always)]
    pub(crate) fn new(cx: Context<'a, M>, workers: &'a mut DiskWorkers) -> StoreIo<'a, M> {
        StoreIo { cx, workers }
    }

    /// At the start: reserves the file descriptors for this many logs, before connections take
    /// them, and begins to use empty journals.
    pub fn start(&mut self, logs: usize, journals: Vec<(DirIndex, JournalName, File)>) {
        let cx = &mut self.cx;
        cx.disk.handles.reserve(cx.descriptors, cx.settings.shards, logs);
        for (dir, name, file) in journals {
            self.workers.journals.open(cx.dirs, dir, name, file);
        }
    }

    /// Adds an open log.
    pub fn insert(&mut self, replica: LocalReplica) -> LogKey {
        let log_key = self.cx.logs.insert(replica);
        self.cx.reserve_descriptors();
        log_key
    }

    /// Takes a log out, which has no operation in flight.
    pub fn remove(&mut self, log_key: LogKey) -> Option<LocalReplica> {
        let replica = self.cx.logs.remove(log_key)?;
        self.cx.disk.handles.close_readers(log_key);
        Some(replica)
    }

    /// Packs a log that was [removed](StoreIo::remove) for another shard. It must have
    /// [stored](LocalReplica::has_stored_for_move) its records.
    pub fn pack(&mut self, replica: LocalReplica) -> PortableLog {
        let dirs = self.cx.disk.dirs.iter_mut();
        let fences = dirs.map(|dir| dir.fences.hand_over(replica.topic_partition)).collect();
        replica.into_portable(fences)
    }

    /// Adds a log that another shard has [packed](StoreIo::pack).
    pub fn take_over(&mut self, log: PortableLog) -> LogKey {
        let (replica, fences) = log.unpack(&self.cx.disk.handles.writing);
        for (state, fences) in self.cx.disk.dirs.iter_mut().zip(fences) {
            state.fences.take_over(fences);
        }
        self.insert(replica)
    }

    /// At the stop of an [idle](crate::LogStore::is_idle) store: takes all logs out.
    pub fn stop(&mut self) -> Vec<LocalReplica> {
        for dir in &mut self.cx.disk.dirs {
            dir.scheduler.leave_volume();
        }
        let log_keys = Vec::from_iter(self.cx.logs.keys());
        log_keys.into_iter().filter_map(|log_key| self.cx.logs.remove(log_key)).collect()
    }
}

/// The group commit at the end of a turn.
impl<M: StoreMessage> StoreIo<'_, M> {
    /// Journals the new records of all touched logs, so that their commits can acknowledge them.
    pub fn begin_commit(&mut self) {
        self.workers.journals.begin_commit(&mut self.cx);
    }

    /// Submits the disk operations that a log wants now, at once or through the scheduler's queue.
    #[inline]
    pub fn commit(&mut self, log_key: LogKey) {
        // The writer needs to know whether a journal takes the records.
        self.workers.journals.offer(&mut self.cx, log_key);
        self.workers.writer.commit(&mut self.cx, log_key);
    }

    /// Journals what the commits have appended. Returns whether anything was written, which touches
    /// those logs again.
    pub fn write_journals(&mut self) -> bool {
        self.workers.journals.write(&mut self.cx)
    }

    /// Starts the next request that a scheduler has chosen, and returns whether there was one. A
    /// read is dropped unless it still `is_wanted`.
    pub fn start_queued(&mut self, is_wanted: impl FnOnce(&ReadPurpose) -> bool) -> bool {
        let cx = &mut self.cx;
        let Some((dir, request)) = cx.disk.pop_queued(cx.reactor.now()) else { return false };
        match request {
            QueuedIo::Commit(log_key, class) => {
                self.workers.writer.start_commit(cx, log_key, class);
            }
            QueuedIo::Read(read) if is_wanted(&read.purpose) => {
                self.workers.reader.resume(cx, read);
            }
            QueuedIo::Read(_) => {}
            QueuedIo::Background(bytes, job) => {
                let scheduler = &mut cx.disk.dirs[dir].scheduler;
                let ticket = scheduler.begin(cx.reactor.now(), IoClass::Background, 1);
                let job = Box::new(move || job(CompletedJob(StoreJob::Background(ticket, bytes))));
                cx.reactor.blocking_on_disk(cx.dirs.open[dir].disk, JobQueue::Background, job);
            }
        }
        true
    }

    /// Opens the segments that wait for a descriptor, taking handles from other logs as needed.
    pub fn open_waiting_segments(&mut self) {
        self.workers.writer.open_waiting_segments(&mut self.cx);
    }

    /// Queues a short blocking `job` with the lowest disk and CPU priority. `bytes` estimates how
    /// much it reads and writes in `dir`. The job's message must carry the [`CompletedJob`] back.
    /// Jobs run in order, and those that have not started when the shard stops are dropped.
    pub fn run_background(
        &mut self,
        dir: DirIndex,
        bytes: u64,
        job: impl FnOnce(CompletedJob) -> M + Send + 'static,
    ) {
        let job = QueuedIo::Background(bytes, Box::new(job));
        self.cx.disk.dirs[dir].scheduler.push(self.cx.reactor.now(), IoClass::Background, job);
    }
}

/// Reads of records that are no longer in memory. Each ends with one
/// [`StoreEvent`](crate::StoreEvent).
impl<M: StoreMessage> StoreIo<'_, M> {
    /// Begins a read.
    pub fn read(&mut self, read: ColdRead) {
        self.workers.reader.start_read(&mut self.cx, read);
    }

    /// Continues a read behind a [gap](crate::StoreEvent::Gap), at offset `next`.
    pub fn skip_to(&mut self, read: ColdRead, next: i64) {
        self.workers.reader.skip_to(&mut self.cx, read, next);
    }

    /// Takes the next step of a search by time in a log.
    pub fn search(&mut self, read: ColdRead) {
        self.workers.reader.search(&mut self.cx, read);
    }

    /// Takes that step in a compressed batch.
    pub fn search_batch(&mut self, read: ColdRead, batch: OpenBatch) {
        self.workers.reader.search_batch(&mut self.cx, read, batch);
    }

    /// The next search that has waited to decompress a batch, if it may now.
    pub fn next_search(&mut self) -> Option<ColdRead> {
        self.workers.reader.next_search()
    }
}

/// Completions and periodic work.
impl<M: StoreMessage> StoreIo<'_, M> {
    /// An operation on the ring has ended.
    pub fn disk_done(&mut self, token: u64, result: io::Result<u32>, buffer: Option<ReadBuf>) {
        let StoreIo { cx, workers } = self;
        let bytes = result.as_ref().ok().copied().map(u64::from);
        match cx.disk.in_flight.remove(DiskWorkKey::from_u64(token)) {
            Some(DiskWork::Log(op)) => workers.writer.ring_done(cx, op, result),
            Some(DiskWork::Journal(kind, begun, ticket)) => {
                note_end(cx, begun, Some(ticket), bytes);
                cx.disk.dirs[ticket.dir].has_written |=
                    result.is_ok() && kind == JournalKind::Flushed;
                workers.journals.disk_done(cx, ticket.dir, kind, result.map(drop));
            }
            Some(DiskWork::Read { by, ticket, begun }) => {
                note_end(cx, begun, Some(ticket), bytes);
                let buffer = result.map(|_| buffer.expect("a read on the ring has a buffer"));
                workers.reader.read_done(cx, by, buffer);
            }
            None => tracing::error!(token, "internal error: an unknown disk operation completed"),
        }
    }

    /// A job on a helper thread has ended.
    pub fn job_done(&mut self, job: CompletedJob) {
        let StoreIo { cx, workers } = self;
        match job.0 {
            StoreJob::LogOp { dir, queue, token, job, result } => {
                workers.writer.blocking_done(cx, dir, queue, token, job, result);
            }
            StoreJob::Read(read, queue, result) => {
                workers.reader.blocking_read_done(cx, read, queue, result);
            }
            StoreJob::JournalFile(dir, kind, job, result) => {
                workers.journals.file_job_done(cx, dir, kind, job, result);
            }
            StoreJob::JournalWritten(token, bytes) => self.disk_done(token, bytes, None),
            StoreJob::SpaceMeasured(dir) => workers.spaces[dir].measured(),
            StoreJob::Background(ticket, bytes) => cx.end_ticket(ticket, bytes),
        }
    }

    /// Once a second. While the node `is_cpu_throttled`, a slow volume is not to blame.
    pub fn tick(&mut self, is_cpu_throttled: bool) {
        let StoreIo { cx, workers } = self;
        for space in &mut workers.spaces {
            space.tick(cx);
        }
        workers.writer.tick(cx, is_cpu_throttled);
        workers.journals.tick(cx);
        caches::limit_indexes(cx);
        cx.disk.read_cache.free_segments(cx.reactor.pool(), |segment| cx.logs.is_retired(segment));
    }

    /// At the end of a turn: measures the free space early if this shard has used much of it.
    pub fn watch_space(&mut self) {
        for space in &mut self.workers.spaces {
            space.poll(&mut self.cx);
        }
    }
}

/// The pool's memory. The caches fill its budget, so every allocation has to make room first.
impl<M: StoreMessage> StoreIo<'_, M> {
    /// Frees `bytes` of the pool's budget by evicting cached records. Says whether enough is free
    /// now. Work that must not wait, such as a transaction marker, ignores the result and overdraws
    /// the budget.
    #[inline]
    pub fn reclaim_memory(&mut self, bytes: usize) -> bool {
        self.cx.reclaim_memory(bytes)
    }

    /// Frees memory for a request with `bytes` of records. Returns whether the request may begin.
    ///
    /// A large request needs no more free memory than one of a megabyte, and overdraws the budget
    /// with the rest. So it gets through any shard, and small requests cannot starve it.
    pub fn reclaim_for_records(&mut self, bytes: usize) -> bool {
        let wanted = bytes + MEMORY_RESERVE;
        caches::avoid_page_faults(&mut self.cx, wanted);
        let has_capacity = self.cx.reclaim_memory(wanted) || {
            let pool = self.cx.reactor.pool();
            pool.free_bytes() >= (CHUNK_BYTES_MAX + MEMORY_RESERVE).min(pool.budget_bytes() / 2)
        };
        has_capacity && !self.has_backlogged_dir()
    }

    /// Makes room for a read of `bytes`, and says whether it may begin.
    pub fn reclaim_for_read(&mut self, bytes: usize) -> bool {
        caches::may_read(&mut self.cx, bytes)
    }

    /// Evicts one chunk from the caches. Says whether they had one.
    pub fn evict(&mut self) -> bool {
        caches::evict(&mut self.cx)
    }

    /// Lets the caches keep `bytes_max` in spare memory, and gives up at most about `step_bytes` of
    /// what exceeds that. Says whether there is more to give up.
    pub fn limit_spare_memory(&mut self, bytes_max: usize, step_bytes: usize) -> bool {
        let pool = self.cx.reactor.pool();
        let runs = &mut self.cx.disk.read_cache;
        runs.spare_bytes_max = bytes_max;
        runs.limit_spare(pool, pool.parked_bytes().saturating_sub(step_bytes));
        pool.parked_bytes() > bytes_max
    }

    /// Whether producers have to wait for one of several disks. Otherwise a disk that hangs would
    /// keep all memory. Once that disk is down, its records are refused, and the others go on.
    fn has_backlogged_dir(&mut self) -> bool {
        let cx = &mut self.cx;
        cx.dirs.are_several() && {
            let limit = cx.memory_per_dir() / 4 * 3;
            let mut dirs = cx.logs.by_dir.iter().zip(&cx.dirs.open);
            dirs.any(|(sums, dir)| sums.held_bytes > limit && !dir.is_down())
        }
    }
}
