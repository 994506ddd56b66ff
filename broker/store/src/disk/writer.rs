//! Submits the disk operations of logs (writes, flushes, new files), and reports the results back
//! to the logs.
//!
//! To *commit* a log is to submit the operations that it wants now.
//!
//! Records go to the device with direct I/O, and logs take turns in the scheduler's queue. If the
//! volume cannot take the records in time, they go into the page cache instead. They are then the
//! log's *backlog*, and the log uses its turns for their write-back. Linux bounds the backlog by
//! blocking the helper threads that write it. The logs of all shards wait for those threads in one
//! line, so an overload slows them evenly. [`super::next_write`] chooses between these ways.
//!
//! ```text
//! commit ──► the scheduler's queue ──► start_commit
//!   │                                      │
//!   └───────────────► submit ◄─────────────┘
//!                       ├──► the ring ─────────► ring_done ──────┐
//!                       └──► a helper thread ──► blocking_done ──┴──► the log, and its next commit
//! ```
//!
//! Invariant: every operation that a log hands out is completed exactly once. The log regards an
//! operation that is queued here as in flight.

use std::collections::VecDeque;
use std::io;
use std::path::Path;
use std::sync::atomic::Ordering::Relaxed;

use ringlog_budgets::turn::TurnTask;
use ringlog_config::IoMode;
use ringlog_dirs::blocking::{disk_error, ignore_no_space, run_file_step};
use ringlog_dirs::log_dirs::{FileGrowth, LogDir};
use ringlog_dirs::scheduler::{IoClass, IoTicket};
use ringlog_ids::DirIndex;
use ringlog_metrics::log_dirs::saturation_warning;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::{DiskOpCategory, StartedDiskOp};
use ringlog_partition::slab::{DiskWorkKey, LogKey};
use ringlog_shard::JobQueue;
use ringlog_shard::buf::WriteRange;
use ringlog_shard::fs::{DataDir, FileOpenMode};
use ringlog_storage::journal::JournalKind;
use ringlog_storage::{DiskError, DiskErrorKind, DiskOp, DiskOpCompletion, DiskOpKind};

use crate::context::Context;
use crate::disk::next_write::{NextWrite, PageCacheReason, WriteFacts};
use crate::disk::space_monitor::may_preallocate;
use crate::disk::state::{DiskWork, LogOp, QueuedIo};
use crate::files::handles::FileJob;
use crate::files::segment_file::{Lease, SegmentFile, open_segment};
use crate::message::{StoreJob, StoreMessage};
use crate::pool::LogWrite;
use crate::replica::LocalReplica;

/// The write path of one shard.
#[derive(Default)]
pub struct DiskWriter {
    /// A buffer for one log's operations; only its capacity is kept.
    ops: Vec<DiskOp<LogWrite>>,
    /// Requests to open a segment that wait for a descriptor, oldest first.
    opens: VecDeque<(LogKey, DiskOp<LogWrite>)>,
    /// The logs whose write handles are the next candidates for eviction.
    candidates: Vec<LogKey>,
    /// Jobs that failed for lack of descriptors. The next tick retries them.
    retries: Vec<FailedJob>,
    /// Logs that repeat a failed write at the next tick, such as followers that wait for it.
    checkpoint_retries: Vec<LogKey>,
}

/// A job for a helper thread that is to be repeated.
struct FailedJob {
    dir: DirIndex,
    queue: JobQueue,
    /// The key of its operation among those in flight.
    token: u64,
    job: FileJob,
}

/// Which of a log's writes to the device are submitted. This does not limit its other operations.
#[derive(Clone, Copy)]
enum WriteAllowance {
    /// None, because they wait for the log's turn.
    Nothing,
    /// All, without a turn.
    Unqueued,
    /// Those of one turn in this class of the scheduler.
    Turn(IoClass),
}

impl WriteAllowance {
    /// About how many bytes a log in the directory `dir` may write.
    fn bytes(self, dir: &LogDir) -> u64 {
        match self {
            WriteAllowance::Nothing => 0,
            // Producers wait for the last byte too.
            WriteAllowance::Unqueued | WriteAllowance::Turn(IoClass::Commit) => u64::MAX,
            // A portion keeps the volume's queue short, and lets the other logs have their turns.
            WriteAllowance::Turn(_) => dir.condition.load.portion_bytes(),
        }
    }

    /// The class and the units with which a write of `bytes` counts in the scheduler. Commits are
    /// limited by their number, and other writes by their bytes.
    fn charge(self, bytes: u64) -> (IoClass, usize) {
        match self {
            WriteAllowance::Nothing | WriteAllowance::Unqueued => (IoClass::Commit, 0),
            WriteAllowance::Turn(IoClass::Commit) => (IoClass::Commit, 1),
            WriteAllowance::Turn(class) => (class, bytes as usize),
        }
    }
}

impl DiskWriter {
    /// Submits a log's pending disk operations, at once or through the scheduler's queue.
    pub fn commit(&mut self, cx: &mut Context<'_, impl StoreMessage>, log_key: LogKey) {
        let Some(replica) = cx.logs.get(log_key) else { return };
        let log = &replica.partition.log;
        // After most commits, the journal has the records, and the log collects more of them.
        let has_nothing_to_write = !log.has_due_records() && !log.has_writes();
        let next_write = if has_nothing_to_write {
            NextWrite::Queue
        } else {
            write_facts(cx, replica).next_write()
        };
        match next_write {
            NextWrite::Queue => _ = self.submit(cx, log_key, WriteAllowance::Nothing),
            NextWrite::GroupCommit => {}
            NextWrite::Direct => {
                // What the log cannot write yet waits for an operation in flight, not for a turn.
                self.submit(cx, log_key, WriteAllowance::Unqueued);
                return;
            }
            NextWrite::DirectIfFree => {
                // Asking claims a place in the volume's queue, so the answer is not a mere fact.
                let scheduler = &mut cx.disk.dirs[replica.dir].scheduler;
                if scheduler.is_free(cx.reactor.now(), IoClass::Behind) {
                    self.submit(cx, log_key, WriteAllowance::Turn(IoClass::Behind));
                } else {
                    use_page_cache(cx, log_key);
                }
                self.submit(cx, log_key, WriteAllowance::Nothing);
            }
            NextWrite::PageCache(_) => {
                use_page_cache(cx, log_key);
                self.submit(cx, log_key, WriteAllowance::Nothing);
            }
        }
        queue_for_turn(cx, log_key);
    }

    /// Submits the operations of a log whose turn in the scheduler's `class` has come.
    pub fn start_commit(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        class: IoClass,
    ) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        replica.waits_to_write[class as usize] = false;
        // The volume may have fallen behind while the log waited. On ext4, even the submission of a
        // direct write can block while the volume stands still.
        let replica = cx.logs.get(log_key).expect("the log was just changed");
        let next_write = write_facts(cx, replica).next_write();
        if next_write == NextWrite::PageCache(PageCacheReason::VolumeIsBehind) {
            use_page_cache(cx, log_key);
        }
        let has_submitted = self.submit(cx, log_key, WriteAllowance::Turn(class));
        if has_submitted && class != IoClass::Commit {
            // The log may have more than its portion, and then needs another turn.
            self.commit(cx, log_key);
        }
    }

    /// Submits a log's pending disk operations, and returns whether there were any.
    fn submit(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        allowance: WriteAllowance,
    ) -> bool {
        let Some(replica) = cx.logs.get_mut(log_key) else { return false };
        // A log that kept starting operations would never be quiet enough to be moved.
        if replica.has_stored_for_move() && !cx.is_stopping {
            return false;
        }
        // A log that is being removed leaves once it is quiet, and need not write its backlog.
        if replica.state.is_removing() && replica.partition.log.ops_in_flight() > 0 {
            return false;
        }
        let write_bytes = allowance.bytes(&cx.dirs.open[replica.dir]);
        let mut ops = std::mem::take(&mut self.ops);
        replica.partition.log.take_ops_within(write_bytes, &mut ops);
        let has_ops = !ops.is_empty();
        for op in ops.drain(..) {
            // Segments get their descriptors in the order in which they have asked.
            let waits_for_descriptor = matches!(op.kind, DiskOpKind::Create { .. })
                && (!self.opens.is_empty() || !cx.disk.handles.has_capacity());
            if waits_for_descriptor {
                self.opens.push_back((log_key, op));
            } else {
                self.submit_op(cx, log_key, op, allowance);
            }
        }
        self.ops = ops;
        has_ops
    }

    /// Registers one operation of a log with the metrics and the scheduler, and starts it.
    fn submit_op(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        mut op: DiskOp<LogWrite>,
        allowance: WriteAllowance,
    ) {
        let dir = cx.logs.dir_of(log_key);
        let growth = cx.log_dir(log_key).growth;
        // Preallocation only saves time. If it is left out, the log is told that it has succeeded.
        // On a volume that is behind, it can lock the file against writes for seconds.
        let preallocates = growth != FileGrowth::ByWrites
            && !writes_past_volume(cx, log_key)
            && may_preallocate(cx, log_key, &op);
        if !preallocates {
            match &mut op.kind {
                DiskOpKind::Create { size, .. } => *size = 0,
                DiskOpKind::Allocate { .. } => return self.log_done(cx, log_key, op.id, Ok(0)),
                _ => {}
            }
        }
        let now = cx.reactor.read_clock();
        let begun = cx.counters.disk_begun(kind_of(&op.kind), now);
        let bytes = bytes_of(&op.kind);
        // The scheduler guards the device, so a write into the page cache does not count there.
        let is_for_device =
            matches!(op.kind, DiskOpKind::Write { .. } | DiskOpKind::WriteBack { .. });
        let ticket = is_for_device.then(|| {
            let (class, units) = allowance.charge(bytes);
            cx.disk.dirs[dir].scheduler.begin(now, class, units)
        });
        let work = DiskWork::Log(LogOp { log_key, id: op.id, file: op.file, begun, bytes, ticket });
        let token = cx.disk.in_flight.insert(work).to_u64();
        self.start_op(cx, log_key, op, token);
    }

    /// Starts an operation on the ring or a helper thread; its completion carries the token.
    fn start_op(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        op: DiskOp<LogWrite>,
        token: u64,
    ) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let dir_index = replica.dir;
        let log_dir = &cx.dirs.open[replica.dir];
        match (op.kind, replica.file(op.file)) {
            (DiskOpKind::Write { at, data }, Some(file)) => {
                cx.reactor.write(file, at, data.0, token);
                cx.disk.dirs[dir_index].scheduler.note_write(cx.reactor.now());
            }
            (DiskOpKind::BufferedWrite { path, at, parts }, _) => {
                let path = replica.partition.log.dir().join(path);
                let data = log_dir.data.clone();
                let parts: Vec<_> = parts.into_iter().map(|part| part.0).collect();
                let job = move || {
                    let file = data.open_buffered(&path, FileOpenMode::Write)?;
                    WriteRange::write_all(&parts, &file, at).map(|()| None)
                };
                spawn_job_on(cx, dir_index, JobQueue::PageCache, token, Box::new(job));
            }
            (DiskOpKind::WriteBack { range }, Some(file)) => {
                let file = file.clone();
                let job = move || file.write_back(range.clone()).map(|()| None);
                spawn_job_on(cx, dir_index, JobQueue::WriteBack, token, Box::new(job));
            }
            (DiskOpKind::Sync { entry: false }, Some(file)) => cx.reactor.sync(file, token),
            (DiskOpKind::Sync { entry: true }, Some(file)) => {
                let file = file.clone();
                let data = log_dir.data.clone();
                let dir = replica.partition.log.dir().to_path_buf();
                let flush = move || file.sync_data().and_then(|()| data.sync_dir(&dir));
                spawn_job(cx, dir_index, token, Box::new(move || flush().map(|()| None)));
            }
            (DiskOpKind::Allocate { from, to }, Some(file))
                if log_dir.growth == FileGrowth::Allocated =>
            {
                cx.reactor.allocate(file, from, to, token);
            }
            (DiskOpKind::Allocate { from, to }, Some(file)) => {
                // A file system without fallocate gets its sizes set instead.
                let file = file.clone();
                let job = move || file.allocate(from, to).map(|()| None);
                spawn_job(cx, dir_index, token, Box::new(job));
            }
            (
                DiskOpKind::Write { .. }
                | DiskOpKind::WriteBack { .. }
                | DiskOpKind::Sync { .. }
                | DiskOpKind::Allocate { .. }
                | DiskOpKind::Truncate { .. },
                None,
            ) => {
                panic!("the log asks for work on a segment that is not open");
            }
            (DiskOpKind::Truncate { size }, Some(file)) => {
                let file = file.clone();
                let job = move || file.set_size(size).map(|()| None);
                spawn_job(cx, dir_index, token, Box::new(job));
            }
            (kind, _) => {
                match kind {
                    DiskOpKind::Close => replica.files.retain(|(other, _)| *other != op.file),
                    _ if kind.deletes_segments() => cx.disk.handles.close_readers(log_key),
                    _ => {}
                }
                let dir = replica.partition.log.dir().to_path_buf();
                let data = log_dir.data.clone();
                let opens = matches!(kind, DiskOpKind::Create { .. });
                let lease = opens.then(|| (cx.settings.io, cx.disk.handles.writing.clone()));
                let job = move || run_blocking(&data, &dir, lease.clone(), &kind);
                // Acknowledgements wait for a new segment. When many logs roll at once, the other
                // helpers are all flushing their indexes.
                let queue = if opens { JobQueue::Urgent } else { JobQueue::Unordered };
                spawn_job_on(cx, dir_index, queue, token, Box::new(job));
            }
        }
    }

    /// An operation on the ring has ended.
    pub fn ring_done(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        op: LogOp,
        result: io::Result<u32>,
    ) {
        let LogOp { log_key, id, begun, ticket, .. } = op;
        note_end(cx, begun, ticket, result.as_ref().ok().copied().map(u64::from));
        // The watchdog takes a completed flush or direct write as proof that the device works.
        if result.is_ok()
            && let Some(replica) = cx.logs.get(log_key)
        {
            let is_direct = replica.file(op.file).is_some_and(|file| file.is_direct());
            cx.disk.dirs[replica.dir].has_written |= begun.kind == DiskOpCategory::Flush
                || (begun.kind == DiskOpCategory::Write && is_direct);
        }
        // Only a write can find the disk full; preallocation is best effort.
        let is_preallocation = begun.kind == DiskOpCategory::Other;
        self.log_done(
            cx,
            log_key,
            id,
            if is_preallocation { ignore_no_space(result) } else { result },
        );
    }

    fn log_done(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        id: u64,
        result: io::Result<u32>,
    ) {
        let result = result.map(|_| ()).map_err(|error| disk_error(&error));
        self.log_settled(cx, log_key, DiskOpCompletion { id, result });
    }

    /// An operation on a helper thread has ended.
    pub fn blocking_done(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        dir: DirIndex,
        queue: JobQueue,
        token: u64,
        job: FileJob,
        result: Result<Option<SegmentFile>, DiskError>,
    ) {
        let error = result.as_ref().err().map(|error| error.kind);
        if error == Some(DiskErrorKind::NoDescriptors) && !cx.is_stopping {
            cx.counters.refusals.note(
                cx.reactor.steady_ms(),
                ExhaustedResource::Descriptors,
                ResponsibleParty::Broker,
                &"the files of its partitions",
            );
            self.retries.push(FailedJob { dir, queue, token, job });
            return;
        }
        let work = cx.disk.in_flight.remove(DiskWorkKey::from_u64(token));
        let Some(DiskWork::Log(LogOp { log_key, id, file: segment, begun, bytes, ticket })) = work
        else {
            return tracing::error!(
                token,
                "internal error: an unknown blocking operation completed"
            );
        };
        note_end(cx, begun, ticket, result.is_ok().then_some(bytes));
        cx.disk.dirs[dir].has_written |= result.is_ok()
            && matches!(begun.kind, DiskOpCategory::Flush | DiskOpCategory::WriteBack);
        let result = result.map(|file| {
            if let (Some(file), Some(replica)) = (file, cx.logs.get_mut(log_key)) {
                replica.files.push((segment, file));
            }
        });
        self.log_settled(cx, log_key, DiskOpCompletion { id, result });
    }

    fn log_settled(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        log_key: LogKey,
        done: DiskOpCompletion,
    ) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &mut replica.partition.log;
        let error = done.result.err();
        log.done(done);
        if error.is_some() && log.needs_retry() {
            self.checkpoint_retries.push(log_key);
        }
        // The log fails after an error that concerns its records. It survives one in a checkpoint,
        // which is only repeated, so nobody else reports that error.
        if let Some(error) = error
            && !log.is_failed()
            && error.kind != DiskErrorKind::NotFound
            && cx.log_limiter.allow()
        {
            let dir = log.dir().display();
            tracing::warn!(
                partition = %dir,
                %error,
                "the recovery point cannot be advanced: retrying"
            );
        }
        cx.logs.touch(log_key);
    }

    /// Opens the segments that wait for a descriptor, taking handles from other logs as needed.
    pub fn open_waiting_segments(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        while !self.opens.is_empty() {
            cx.reserve_descriptors();
            if cx.disk.handles.has_capacity() {
                let (log_key, op) = self.opens.pop_front().expect("the queue is not empty");
                self.submit_op(cx, log_key, op, WriteAllowance::Nothing);
            } else if cx.turn.try_spend(TurnTask::HandleEvictions) {
                self.evict_write_handle(cx);
            } else {
                return;
            }
        }
    }

    fn evict_write_handle(&mut self, cx: &mut Context<'_, impl StoreMessage>) {
        if self.candidates.is_empty() {
            self.candidates.extend(cx.logs.keys().filter(|log_key| {
                cx.logs.get(*log_key).is_some_and(|replica| !replica.files.is_empty())
            }));
        }
        let Some(log_key) = self.candidates.pop() else { return };
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &mut replica.partition.log;
        // Only an open handle is sure to learn that the kernel's write-back has failed.
        let is_buffered = replica.files.iter().any(|(_, file)| !file.handle.is_direct());
        if is_buffered && log.flushed_offset() < log.written_offset() {
            log.checkpoint();
            cx.logs.touch(log_key);
        } else if let Some(id) = log.release_file() {
            replica.files.retain(|(other, _)| *other != id);
        }
    }

    /// Whether a segment waits for a descriptor; nothing signals when one is free.
    pub fn has_waiting_segments(&self) -> bool {
        !self.opens.is_empty()
    }

    /// Once a tick: reports a volume that is the limit, lets the logs that wait for it free their
    /// memory, and repeats what found no descriptor.
    pub fn tick(&mut self, cx: &mut Context<'_, impl StoreMessage>, is_cpu_throttled: bool) {
        for (state, dir) in cx.disk.dirs.iter_mut().zip(&cx.dirs.open) {
            if state.scheduler.tick() && !is_cpu_throttled {
                tracing::warn!("{}", saturation_warning(&dir.path));
            }
            // A log that waits in the queue gets no commit, so it would not notice that the volume
            // has fallen behind. The commit frees memory by moving records to the page cache.
            let mut backlog_bytes = 0;
            for request in state.scheduler.queued(IoClass::Behind) {
                if let QueuedIo::Commit(log_key, _) = *request
                    && let Some(replica) = cx.logs.get(log_key)
                {
                    backlog_bytes += replica.partition.log.backlog_bytes();
                    cx.logs.touch(log_key);
                }
            }
            // All shards add their changes to one sum. A fall wraps around, and so subtracts.
            let before = std::mem::replace(&mut state.backlog_bytes, backlog_bytes);
            dir.condition.backlog_bytes.fetch_add(backlog_bytes.wrapping_sub(before), Relaxed);
        }
        cx.reserve_descriptors();
        cx.disk.handles.expire_readers(cx.reactor.now(), !self.retries.is_empty());
        for FailedJob { dir, queue, token, job } in self.retries.drain(..) {
            spawn_job_on(cx, dir, queue, token, job);
        }
        for log_key in self.checkpoint_retries.drain(..) {
            if let Some(replica) = cx.logs.get_mut(log_key) {
                replica.partition.log.retry();
                cx.logs.touch(log_key);
            }
        }
    }
}

fn write_facts(cx: &Context<'_, impl StoreMessage>, replica: &LocalReplica) -> WriteFacts {
    let log = &replica.partition.log;
    let has_journal = cx.settings.has_journal;
    WriteFacts {
        has_due_records: log.has_due_records(),
        has_writes: log.has_writes(),
        has_backlog: log.has_backlog(),
        is_busy: log.awaits_file() || log.ops_in_flight() > 0,
        is_journaled: log.is_write_behind(),
        has_promised_flush: log.has_promised_flush(),
        needs_journal: log.needs_journal(),
        is_catching_up: replica.is_far_behind() && !replica.is_leaving(),
        is_removing: replica.state.is_removing(),
        is_page_cache_allowed: has_journal && log.journal_kind() == JournalKind::Cached,
        is_volume_behind: cx.disk.dirs[replica.dir].scheduler.is_behind(cx.reactor.now()),
    }
}

/// Whether the log's records go into the page cache, because the volume is behind.
fn writes_past_volume(cx: &Context<'_, impl StoreMessage>, log_key: LogKey) -> bool {
    cx.logs.get(log_key).is_some_and(|replica| write_facts(cx, replica).avoids_volume())
}

/// Has the log's next operations put its due records into the page cache.
fn use_page_cache(cx: &mut Context<'_, impl StoreMessage>, log_key: LogKey) {
    if let Some(replica) = cx.logs.get_mut(log_key) {
        replica.partition.log.buffer_writes();
    }
}

/// Puts a log that still has writes for the device into the scheduler's queue, unless it is there.
fn queue_for_turn(cx: &mut Context<'_, impl StoreMessage>, log_key: LogKey) {
    let Some(replica) = cx.logs.get(log_key) else { return };
    let log = &replica.partition.log;
    // A stop flushes the whole volume, which is faster than our write-back.
    if !log.has_writes() || cx.is_stopping && log.has_backlog() {
        return;
    }
    let class = write_facts(cx, replica).class();
    let replica = cx.logs.get_mut(log_key).expect("the log was just looked at");
    if !replica.waits_to_write[class as usize] {
        replica.waits_to_write[class as usize] = true;
        let request = QueuedIo::Commit(log_key, class);
        cx.disk.dirs[replica.dir].scheduler.push(cx.reactor.now(), class, request);
    }
}

/// Tells the metrics and the scheduler that an operation has ended. It has failed if there are no
/// `bytes`.
pub fn note_end(
    cx: &mut Context<'_, impl StoreMessage>,
    begun: StartedDiskOp,
    ticket: Option<IoTicket>,
    bytes: Option<u64>,
) {
    cx.counters.disk_ended(begun, cx.reactor.now(), bytes);
    if let Some(ticket) = ticket {
        cx.end_ticket(ticket, bytes.unwrap_or(0));
    }
}

fn kind_of(kind: &DiskOpKind<LogWrite>) -> DiskOpCategory {
    match kind {
        DiskOpKind::Write { .. } => DiskOpCategory::Write,
        DiskOpKind::BufferedWrite { .. } => DiskOpCategory::BufferedWrite,
        DiskOpKind::WriteBack { .. } => DiskOpCategory::WriteBack,
        DiskOpKind::Sync { .. } => DiskOpCategory::Flush,
        _ => DiskOpCategory::Other,
    }
}

fn bytes_of(kind: &DiskOpKind<LogWrite>) -> u64 {
    match kind {
        DiskOpKind::Write { data, .. } => data.0.len() as u64,
        DiskOpKind::BufferedWrite { parts, .. } => {
            parts.iter().map(|part| part.0.len() as u64).sum()
        }
        DiskOpKind::WriteBack { range } => range.end - range.start,
        _ => 0,
    }
}

/// Runs an operation that io_uring lacks on a helper thread. Order does not matter: the operations
/// that a log issues together may complete in any order, which the log's simulator tests.
fn spawn_job(cx: &mut Context<'_, impl StoreMessage>, dir: DirIndex, token: u64, job: FileJob) {
    spawn_job_on(cx, dir, JobQueue::Unordered, token, job);
}

fn spawn_job_on(
    cx: &mut Context<'_, impl StoreMessage>,
    dir: DirIndex,
    queue: JobQueue,
    token: u64,
    job: FileJob,
) {
    cx.spawn(dir, queue, move || {
        let result = job().map_err(|error| disk_error(&error));
        StoreJob::LogOp { dir, queue, token, job, result }
    });
}

/// Runs on a helper thread. `lease` has the I/O mode and the descriptor's lease, if `kind` opens a
/// segment.
fn run_blocking(
    data: &DataDir,
    dir: &Path,
    lease: Option<(IoMode, Lease)>,
    kind: &DiskOpKind<LogWrite>,
) -> io::Result<Option<SegmentFile>> {
    match kind {
        DiskOpKind::Create { path: name, size, durable, ordered } => {
            if *ordered {
                data.sync_dir(dir)?;
            }
            let (io, lease) = lease.expect("a segment is opened with a lease");
            let file = open_segment(data, &dir.join(name), io, FileOpenMode::Create)?;
            let current_size = file.size()?;
            if current_size < *size {
                ignore_no_space(file.allocate(current_size, *size))?;
            }
            if *durable {
                data.sync_dir(dir)?;
            }
            Ok(Some(SegmentFile { handle: file, _lease: lease }))
        }
        DiskOpKind::Files(steps) => {
            steps.iter().try_for_each(|step| run_file_step(data, dir, step))?;
            Ok(None)
        }
        DiskOpKind::Close => Ok(None),
        DiskOpKind::Write { .. }
        | DiskOpKind::BufferedWrite { .. }
        | DiskOpKind::WriteBack { .. }
        | DiskOpKind::Sync { .. }
        | DiskOpKind::Allocate { .. }
        | DiskOpKind::Truncate { .. } => unreachable!("these work on an open segment"),
    }
}
