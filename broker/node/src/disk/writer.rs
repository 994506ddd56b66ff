//! Submits the disk operations of logs (writes, flushes, new files), and reports the results back
//! to the logs.
//!
//! Records go to the device with direct I/O, and logs take turns in the scheduler's queue. If the
//! volume cannot take them in time, they go into the page cache instead, and their log uses its
//! turns for the write-back. Linux bounds that backlog by blocking the threads that write it. The
//! logs of all shards wait for those threads in one line, so an overload slows them evenly.
//!
//! Invariant: every operation that a log hands out is completed exactly once. The log regards an
//! operation that is queued here as in flight.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering::Relaxed;

use ringlog_config::IoMode;
use ringlog_dirs::blocking::{disk_error, ignore_no_space, mark_deleted};
use ringlog_dirs::log_dirs::FileGrowth;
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
use crate::context::disk::{DiskWork, LogOp, QueuedIo};
use crate::context::logs::LocalReplica;
use crate::context::shared::ProcessState;
use crate::context::turn_budget::TurnTask;
use crate::disk::space_monitor::may_preallocate;
use crate::files::handles::FileJob;
use crate::files::segment_file::{Lease, SegmentFile, open_segment};
use crate::memory::pool::LogWrite;
use crate::message::JobCompletion;

/// The write path of one shard.
#[derive(Default)]
pub struct DiskWriter {
    /// A buffer for one log's operations; only its capacity is kept.
    ops: Vec<DiskOp<LogWrite>>,
    /// Requests to open a segment that wait for a descriptor, oldest first.
    opens: VecDeque<(LogKey, DiskOp<LogWrite>)>,
    /// The logs whose write handles are the next candidates for eviction.
    candidates: Vec<LogKey>,
    /// Jobs that failed for lack of descriptors, with their directories, queues and tokens.
    /// The next tick retries them.
    retries: Vec<(DirIndex, JobQueue, u64, FileJob)>,
    /// Followers whose checkpoint has failed, and that fetch no more until one succeeds.
    checkpoint_retries: Vec<LogKey>,
}

impl DiskWriter {
    /// Submits a log's pending disk operations, at once or through the scheduler's queue.
    pub fn commit(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        self.make_way(cx, log_key);
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &replica.partition.log;
        let class = write_class(cx.shared, replica);
        if class != IoClass::Commit || !log.has_writes() {
            // The wait in the queue can take seconds, so only the writes wait.
            self.submit(cx, log_key, None, 0);
        } else if log.awaits_file() || log.ops_in_flight() > 0 {
            // Producers wait for a new segment's file, and for a busy log that has no journal.
            self.submit(cx, log_key, None, u64::MAX);
            return;
        }
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &replica.partition.log;
        // A stop flushes the whole volume, which is faster than our write-back.
        if log.has_writes()
            && !(cx.metadata.stopping && log.has_backlog())
            && !std::mem::replace(&mut replica.waits_to_write[class as usize], true)
        {
            let request = QueuedIo::Commit(log_key, class);
            cx.disk.dirs[replica.dir].scheduler.push(cx.reactor.now(), class, request);
        }
    }

    /// Keeps a log's records from waiting in the scheduler's queue, if somebody waits for them or
    /// the volume is behind. They go to the device if that is free, and else into the page cache.
    fn make_way(&mut self, cx: &mut Context<'_>, log_key: LogKey) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        if !replica.partition.log.has_due_records() || !may_buffer(cx.shared, replica) {
            return;
        }
        let now = cx.reactor.now();
        let scheduler = &mut cx.disk.dirs[replica.dir].scheduler;
        let log = &mut replica.partition.log;
        let is_awaited = !log.is_write_behind() || log.has_promised_flush();
        if scheduler.is_behind(now) {
            log.buffer_writes();
        } else if is_awaited && !log.has_backlog() && scheduler.is_free(now, IoClass::Behind) {
            let bytes = cx.log_dir(log_key).condition.load.portion_bytes();
            self.submit(cx, log_key, Some(IoClass::Behind), bytes);
        } else if is_awaited {
            log.buffer_writes();
        }
    }

    /// Submits the operations of a log that has waited in the scheduler's queue.
    pub fn start_commit(&mut self, cx: &mut Context<'_>, log_key: LogKey, class: IoClass) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        replica.waits_to_write[class as usize] = false;
        // On ext4, even the submission of a direct write can block while the volume stands still.
        if cx.disk.dirs[replica.dir].scheduler.is_behind(cx.reactor.now())
            && may_buffer(cx.shared, replica)
        {
            replica.partition.log.buffer_writes();
        }
        let write_bytes = match class {
            IoClass::Commit => u64::MAX,
            _ => cx.shared.dirs.open[replica.dir].condition.load.portion_bytes(),
        };
        if self.submit(cx, log_key, Some(class), write_bytes) && class != IoClass::Commit {
            // The log may have more than its portion.
            self.commit(cx, log_key);
        }
    }

    /// Submits a log's pending disk operations with about `write_bytes` of records, and returns
    /// whether there were any. The writes count against the `queue` that the log comes from.
    fn submit(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        queue: Option<IoClass>,
        write_bytes: u64,
    ) -> bool {
        let Some(replica) = cx.logs.get_mut(log_key) else { return false };
        // A busy log would never be quiet enough to be moved.
        if replica.has_stored_for_move() && !cx.metadata.stopping {
            return false;
        }
        // A deleted log leaves once it is quiet, and need not write its backlog first.
        if replica.state.is_removing() && replica.partition.log.ops_in_flight() > 0 {
            return false;
        }
        let mut ops = std::mem::take(&mut self.ops);
        replica.partition.log.take_ops_within(write_bytes, &mut ops);
        let has_ops = !ops.is_empty();
        for op in ops.drain(..) {
            let may_open = || self.opens.is_empty() && cx.disk.handles.has_capacity();
            match op.kind {
                DiskOpKind::Create { .. } if !may_open() => self.opens.push_back((log_key, op)),
                _ => self.submit_op(cx, log_key, op, queue),
            }
        }
        self.ops = ops;
        has_ops
    }

    /// Submits one operation of a log.
    fn submit_op(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        mut op: DiskOp<LogWrite>,
        queue: Option<IoClass>,
    ) {
        let dir = cx.logs.dir_of(log_key);
        let growth = cx.log_dir(log_key).growth;
        let preallocates = growth != FileGrowth::ByWrites && may_preallocate(cx, log_key, &op);
        if !preallocates {
            match &mut op.kind {
                DiskOpKind::Create { size, .. } => *size = 0,
                DiskOpKind::Allocate { .. } => return self.log_done(cx, log_key, op.id, Ok(0)),
                _ => {}
            }
        }
        let now = cx.reactor.read_clock();
        let begun = cx.counters.disk_begun(kind_of(&op.kind), now);
        // Only writes count in the scheduler. Its `begin` explains the units.
        let bytes = bytes_of(&op.kind);
        let charge = match queue {
            _ if !matches!(op.kind, DiskOpKind::Write { .. } | DiskOpKind::WriteBack { .. }) => {
                None
            }
            Some(class @ (IoClass::Behind | IoClass::CatchUp)) => Some((class, bytes as usize)),
            _ => Some((IoClass::Commit, usize::from(queue.is_some()))),
        };
        let scheduler = &mut cx.disk.dirs[dir].scheduler;
        let ticket = charge.map(|(class, units)| scheduler.begin(now, class, units));
        let work = DiskWork::Log(LogOp { log_key, id: op.id, file: op.file, begun, bytes, ticket });
        let token = cx.disk.in_flight.insert(work).to_u64();
        self.start_op(cx, log_key, op, token);
    }

    /// Starts an operation on the ring or a helper thread; its completion carries the token.
    fn start_op(
        &mut self,
        cx: &mut Context<'_>,
        log_key: LogKey,
        op: DiskOp<LogWrite>,
        token: u64,
    ) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let dir_index = replica.dir;
        let log_dir = &cx.shared.dirs.open[replica.dir];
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
                    DiskOpKind::Retire { .. } => cx.disk.handles.close_readers(log_key),
                    _ => {}
                }
                let dir = replica.partition.log.dir().to_path_buf();
                let data = log_dir.data.clone();
                let opens = matches!(kind, DiskOpKind::Create { .. });
                let lease = opens.then(|| (cx.shared.config.io, cx.disk.handles.writing.clone()));
                let job = move || run_blocking(&data, &dir, lease.clone(), &kind);
                // Acknowledgements wait for a new segment. When many logs roll at once, the other
                // helpers are all flushing their indexes.
                let queue = if opens { JobQueue::Urgent } else { JobQueue::Unordered };
                spawn_job_on(cx, dir_index, queue, token, Box::new(job));
            }
        }
    }

    /// An operation on the ring has ended.
    pub fn ring_done(&mut self, cx: &mut Context<'_>, op: LogOp, result: io::Result<u32>) {
        let LogOp { log_key, id, begun, ticket, .. } = op;
        note_end(cx, begun, ticket, result.as_ref().ok().copied().map(u64::from));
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
        cx: &mut Context<'_>,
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
        cx: &mut Context<'_>,
        dir: DirIndex,
        queue: JobQueue,
        token: u64,
        job: FileJob,
        result: Result<Option<SegmentFile>, DiskError>,
    ) {
        let error = result.as_ref().err().map(|error| error.kind);
        if error == Some(DiskErrorKind::NoDescriptors) && !cx.metadata.stopping {
            cx.refused(
                ExhaustedResource::Descriptors,
                ResponsibleParty::Broker,
                &"the files of its partitions",
            );
            self.retries.push((dir, queue, token, job));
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

    fn log_settled(&mut self, cx: &mut Context<'_>, log_key: LogKey, done: DiskOpCompletion) {
        let Some(replica) = cx.logs.get_mut(log_key) else { return };
        let log = &mut replica.partition.log;
        let error = done.result.err();
        log.done(done);
        if error.is_some() && log.awaits_checkpoint() {
            self.checkpoint_retries.push(log_key);
        }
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

    /// Opens the segments that wait for a descriptor, taking handles from idle logs as needed.
    pub fn open_waiting_segments(&mut self, cx: &mut Context<'_>) {
        while !self.opens.is_empty() {
            if cx.disk.handles.has_capacity() {
                let (log_key, op) = self.opens.pop_front().expect("the queue is not empty");
                self.submit_op(cx, log_key, op, None);
            } else if cx.turn.try_spend(TurnTask::HandleEvictions) {
                self.evict_write_handle(cx);
            } else {
                return;
            }
        }
    }

    fn evict_write_handle(&mut self, cx: &mut Context<'_>) {
        if self.candidates.is_empty() {
            let is_open =
                |log_key: &LogKey| cx.logs.get(*log_key).is_some_and(|it| !it.files.is_empty());
            self.candidates = cx.logs.keys().filter(is_open).collect();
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
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        for (state, dir) in cx.disk.dirs.iter_mut().zip(&cx.shared.dirs.open) {
            if state.scheduler.tick() && !cx.shared.status.lock().cpu_limit.is_throttled {
                tracing::warn!("{}", saturation_warning(&dir.path));
            }
            let mut backlog_bytes = 0;
            for request in state.scheduler.queued(IoClass::Behind) {
                if let QueuedIo::Commit(log_key, _) = *request
                    && let Some(replica) = cx.logs.get(log_key)
                {
                    backlog_bytes += replica.partition.log.backlog_bytes();
                    cx.logs.touch(log_key);
                }
            }
            let before = std::mem::replace(&mut state.backlog_bytes, backlog_bytes);
            dir.condition.backlog_bytes.fetch_add(backlog_bytes.wrapping_sub(before), Relaxed);
        }
        cx.reserve_descriptors(cx.logs.len());
        cx.disk.handles.expire_readers(cx.reactor.now(), !self.retries.is_empty());
        for (dir, queue, token, job) in self.retries.drain(..) {
            spawn_job_on(cx, dir, queue, token, job);
        }
        for log_key in self.checkpoint_retries.drain(..) {
            if let Some(replica) = cx.logs.get_mut(log_key) {
                replica.partition.log.checkpoint();
                cx.logs.touch(log_key);
            }
        }
    }
}

/// Whether a log may write through the page cache. With `synced` or without a journal, the operator
/// has asked for acknowledgements that wait for the disk.
fn may_buffer(shared: &ProcessState, replica: &LocalReplica) -> bool {
    replica.partition.log.journal_kind() == JournalKind::Cached
        && shared.config.journal_size > 0
        && !replica.state.is_removing()
        && !is_catching_up(replica)
}

/// Whether only the replica itself waits for its next writes.
fn is_catching_up(replica: &LocalReplica) -> bool {
    replica.is_far_behind() && !replica.is_leaving() && !replica.partition.log.needs_journal()
}

/// The class of a log's next writes to the device.
fn write_class(shared: &ProcessState, replica: &LocalReplica) -> IoClass {
    if may_buffer(shared, replica)
        || replica.partition.log.is_write_behind()
        || replica.state.is_removing()
    {
        IoClass::Behind
    } else if replica.is_far_behind() && !replica.is_leaving() {
        IoClass::CatchUp
    } else {
        IoClass::Commit
    }
}

/// Tells the metrics and the scheduler that an operation has ended. It has failed if there are no
/// `bytes`.
pub fn note_end(
    cx: &mut Context<'_>,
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
        DiskOpKind::BufferedWrite { parts, .. } => parts.iter().map(|it| it.0.len() as u64).sum(),
        DiskOpKind::WriteBack { range } => range.end - range.start,
        _ => 0,
    }
}

/// Runs an operation that io_uring lacks on a helper thread. Order does not matter: the operations
/// that a log issues together may complete in any order, which the log's simulator tests.
fn spawn_job(cx: &mut Context<'_>, dir: DirIndex, token: u64, job: FileJob) {
    spawn_job_on(cx, dir, JobQueue::Unordered, token, job);
}

fn spawn_job_on(cx: &mut Context<'_>, dir: DirIndex, queue: JobQueue, token: u64, job: FileJob) {
    cx.spawn(dir, queue, move || {
        let result = job().map_err(|error| disk_error(&error));
        JobCompletion::LogOp { dir, queue, token, job, result }
    });
}

/// Runs on a helper thread. `lease` says how a segment is opened.
fn run_blocking(
    data: &DataDir,
    dir: &Path,
    lease: Option<(IoMode, Lease)>,
    kind: &DiskOpKind<LogWrite>,
) -> io::Result<Option<SegmentFile>> {
    let path = |name: &PathBuf| dir.join(name);
    match kind {
        DiskOpKind::Create { path: name, size, durable, ordered } => {
            if *ordered {
                data.sync_dir(dir)?;
            }
            let (io, lease) = lease.expect("a segment is opened with a lease");
            let file = open_segment(data, &path(name), io, FileOpenMode::Create)?;
            let current_size = file.size()?;
            if current_size < *size {
                ignore_no_space(file.allocate(current_size, *size))?;
            }
            if *durable {
                data.sync_dir(dir)?;
            }
            Ok(Some(SegmentFile { handle: file, _lease: lease }))
        }
        DiskOpKind::Replace { path: name, bytes } => data.replace(path(name), bytes).map(|()| None),
        DiskOpKind::Remove { path: name } => remove_if_there(data, &path(name)).map(|()| None),
        DiskOpKind::Retire { paths } => mark_deleted(data, dir, paths).map(|()| None),
        DiskOpKind::Close => Ok(None),
        DiskOpKind::Write { .. }
        | DiskOpKind::BufferedWrite { .. }
        | DiskOpKind::WriteBack { .. }
        | DiskOpKind::Sync { .. }
        | DiskOpKind::Allocate { .. }
        | DiskOpKind::Truncate { .. } => unreachable!("these work on an open segment"),
    }
}

fn remove_if_there(data: &DataDir, path: &Path) -> io::Result<()> {
    match data.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
