//! Submits the disk operations of logs (writes, flushes, new files), and reports the results back
//! to the logs.
//!
//! Invariant: every operation that a log hands out is completed exactly once. The log regards an
//! operation that is queued here as in flight.
//!
//! The metadata log cannot be reopened, so it writes only into space that it has allocated. On a
//! full disk its jobs draw on the reserve, and wait if that is not enough.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlog_config::Io;
use ringlog_partition::slab::Key;
use ringlog_shard::fs::{self, DataDir};
use ringlog_storage::{DiskDone, DiskError, DiskErrorKind, DiskKind, DiskOp, Durability, FileId};

use super::state::LogOp;
use crate::context::Context;
use crate::disk::blocking::{disk_error, ignore_no_space, mark_deleted};
use crate::disk::handles::FileJob;
use crate::disk::scheduler::Class;
use crate::disk::segment_file::{InlineWrites, Lease, SegmentFile, WritePath};
use crate::disk::space_monitor::may_preallocate;
use crate::disk::state::{DiskWork, Queued};
use crate::event::Event;
use crate::memory::LogWrite;
use crate::message::Completion;
use crate::metrics::DiskKindOf;
use crate::shared::Growth;

/// The most attempts per turn to take a write handle from a log. It bounds the turn's length when
/// no log is idle.
const EVICTIONS_PER_TURN: usize = 64;

/// The write path of one shard.
#[derive(Default)]
pub struct DiskWriter {
    inline: InlineWrites,
    /// A buffer for one log's operations; only its capacity is kept.
    ops: Vec<DiskOp<LogWrite>>,
    /// Requests to open a segment that wait for a descriptor, oldest first.
    opens: VecDeque<(Key, DiskOp<LogWrite>)>,
    /// The logs whose write handles are the next candidates for eviction.
    candidates: Vec<Key>,
    /// Jobs that failed for lack of descriptors or disk space, with their tokens. The next tick
    /// retries them.
    retries: Vec<(u64, FileJob)>,
    /// Followers whose checkpoint has failed, and that fetch no more until one succeeds.
    checkpoint_retries: Vec<Key>,
}

impl DiskWriter {
    /// Submits a log's pending disk operations, at once or through the scheduler's queue.
    pub fn commit(&mut self, cx: &mut Context<'_>, slot: Key) {
        let Some(hosted) = cx.logs.get_mut(slot).filter(|it| !it.waits_to_write) else { return };
        let (log, now, io) = (&hosted.partition.log, cx.core.now(), cx.shared.config.io);
        let is_awaited = log.config().durability != Durability::Memory || cx.world.stopping;
        let is_free = cx.disk.scheduler.is_free(now, Class::Commit);
        if log.ops_in_flight() > 0 || (is_awaited && is_free) {
            return self.submit(cx, slot);
        }
        let is_fast = cx.disk.rates.is_fast(&mut hosted.write_rate, now);
        let class = if !is_awaited && !is_fast {
            Class::Deferred
        } else if !is_free && (io == Io::Direct || (io == Io::Auto && is_fast)) {
            Class::Commit
        } else {
            return self.submit(cx, slot);
        };
        hosted.waits_to_write = true;
        cx.disk.scheduler.push(now, class, Queued::Commit(slot));
    }

    /// Submits a log's pending disk operations.
    pub fn submit(&mut self, cx: &mut Context<'_>, slot: Key) {
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        hosted.waits_to_write = false;
        let log = &mut hosted.partition.log;
        let in_flight = log.ops_in_flight();
        let mut ops = std::mem::take(&mut self.ops);
        log.take_ops(&mut ops);
        let durability = log.config().durability;
        let way = match cx.shared.config.io {
            Io::Auto => {
                cx.disk.rates.set_latency(cx.shared.volume_load.latency(cx.core.now()));
                let paces = (&mut cx.disk.rates, &mut hosted.write_rate);
                WritePath::of(&ops, in_flight, durability, paces, cx.core.now())
            }
            Io::Direct | Io::Buffered => WritePath::Main,
        };
        for op in ops.drain(..) {
            let may_open = || self.opens.is_empty() && cx.disk.handles.has_room();
            if matches!(op.kind, DiskKind::Create { .. }) && !may_open() {
                self.opens.push_back((slot, op));
                continue;
            }
            match class_of(&op.kind, cx.shared.config.io, durability) {
                Some(Class::Flush) => {
                    cx.shared.volume_load.enter(Class::Flush);
                    cx.disk.scheduler.push(cx.core.now(), Class::Flush, Queued::Flush(slot, op));
                }
                class @ Some(Class::Commit)
                    if way == WritePath::Main && cx.shared.volume_load.is_flushing() =>
                {
                    self.submit_op(cx, slot, op, WritePath::Cached, class, false);
                }
                class => self.submit_op(cx, slot, op, way, class, in_flight == 0),
            }
        }
        self.ops = ops;
    }

    /// Submits one operation of a log.
    fn submit_op(
        &mut self,
        cx: &mut Context<'_>,
        slot: Key,
        mut op: DiskOp<LogWrite>,
        way: WritePath,
        class: Option<Class>,
        was_idle: bool,
    ) {
        let file = cx.logs.get(slot).and_then(|hosted| hosted.file(op.file));
        let way = file.map_or(way, |file| file.way(way));
        if let Some(result) = self.write_now(cx, slot, &op, way) {
            return self.log_done(cx, slot, op.id, result);
        }
        let preallocates = cx.shared.growth != Growth::ByWrites
            && !cx.shared.volume_load.is_flushing()
            && may_preallocate(cx, slot, &op);
        if !preallocates && !skip_preallocation(&mut op.kind) {
            return self.log_done(cx, slot, op.id, Ok(0));
        }
        let class = class.filter(|_| way == WritePath::Main);
        if class == Some(Class::Commit) {
            cx.shared.volume_load.enter(Class::Commit);
        }
        let begun = cx.counters.disk_begun(kind_of(&op.kind, way), cx.core.now());
        let ticket = (begun.kind == DiskKindOf::Write)
            .then(|| cx.disk.scheduler.begin(begun.at, Class::Commit, usize::from(was_idle)));
        let work = DiskWork::Log(LogOp { slot, id: op.id, file: op.file, begun, ticket, class });
        let token = cx.disk.in_flight.insert(work).to_u64();
        self.start_op(cx, slot, op, way, token);
    }

    /// Starts an operation on the ring or a helper thread; its completion carries the token.
    fn start_op(
        &mut self,
        cx: &mut Context<'_>,
        slot: Key,
        op: DiskOp<LogWrite>,
        way: WritePath,
        token: u64,
    ) {
        let logs = cx.logs.len();
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let file = hosted.file_mut(op.file);
        match (op.kind, file) {
            (DiskKind::Write { at, data }, Some(file)) => {
                cx.core.write(file.cached(way).unwrap_or(&file.main), at, data.0, token);
                self.written(cx, slot, op.file, at, way);
            }
            (DiskKind::Sync { entry: false }, Some(file)) => cx.core.sync(&file.main, token),
            (DiskKind::Sync { entry: true }, Some(file)) => {
                let (file, data) = (file.main.clone(), cx.shared.data.clone());
                let dir = hosted.partition.log.dir().to_path_buf();
                let flush = move || file.sync_data().and_then(|()| data.sync_dir(&dir));
                spawn_job(cx, token, Box::new(move || flush().map(|()| None)));
            }
            (DiskKind::Allocate { from, to }, Some(file))
                if cx.shared.growth == Growth::Allocated =>
            {
                cx.core.allocate(&file.main, from, to, token);
            }
            (DiskKind::Allocate { from, to }, Some(file)) => {
                // A file system without fallocate gets its sizes set instead.
                let file = file.main.clone();
                spawn_job(cx, token, Box::new(move || file.allocate(from, to).map(|()| None)));
            }
            (
                DiskKind::Write { .. }
                | DiskKind::Sync { .. }
                | DiskKind::Allocate { .. }
                | DiskKind::Truncate { .. },
                None,
            ) => {
                panic!("the log asks for work on a segment that is not open");
            }
            (DiskKind::Truncate { size }, Some(file)) => {
                let file = file.main.clone();
                spawn_job(cx, token, Box::new(move || file.set_size(size).map(|()| None)));
            }
            (kind, _) => {
                match kind {
                    DiskKind::Close => hosted.files.retain(|(other, _)| *other != op.file),
                    DiskKind::Retire { .. } => cx.disk.handles.close_readers(slot),
                    _ => {}
                }
                let dir = hosted.partition.log.dir().to_path_buf();
                let data = cx.shared.data.clone();
                let opens = matches!(kind, DiskKind::Create { .. });
                let lease = opens.then(|| cx.disk.handles.lease(cx.shared.config.io, logs));
                let job = move || run_blocking(&data, &dir, lease.clone(), &kind);
                spawn_job(cx, token, Box::new(job));
            }
        }
    }

    /// Makes a buffered write inline, without io_uring, if `way` and the recent write times allow
    /// it.
    fn write_now(
        &mut self,
        cx: &mut Context<'_>,
        slot: Key,
        op: &DiskOp<LogWrite>,
        way: WritePath,
    ) -> Option<io::Result<u32>> {
        let DiskKind::Write { at, data } = &op.kind else { return None };
        let file = cx.logs.get(slot)?.file(op.file)?.cached(way)?;
        if way != WritePath::CachedNow || !self.inline.is_allowed(cx.core.now()) {
            return None;
        }
        let begun = cx.counters.disk_begun(DiskKindOf::WriteCached, cx.core.now());
        let (result, took) = cx.core.write_now(file, *at, &data.0);
        let (now, result) = (cx.core.now() + took, result.map(|()| data.0.len() as u32));
        self.inline.waited(now, took);
        cx.counters.disk_ended(begun, now, result.as_ref().ok().copied().map(u64::from));
        self.written(cx, slot, op.file, *at, way);
        Some(result)
    }

    /// Called after a write has started. Tells the scheduler to throttle reads, and starts
    /// write-back when it is due.
    fn written(&mut self, cx: &mut Context<'_>, slot: Key, id: FileId, at: u64, way: WritePath) {
        cx.disk.scheduler.note_write(cx.core.now());
        let (logs, is_flushing) = (cx.logs.len(), cx.shared.volume_load.is_flushing());
        let Some(file) = cx.logs.get_mut(slot).and_then(|hosted| hosted.file_mut(id)) else {
            return;
        };
        if is_flushing {
            return file.leave_cached(way);
        }
        if let Some(range) = file.take_write_back(way, at, logs) {
            let token = cx.disk.in_flight.insert(DiskWork::WriteBack { slot, file: id }).to_u64();
            cx.core.write_back(&file.main, range, token);
        }
    }

    /// An operation on the ring has ended.
    pub fn ring_done(&mut self, cx: &mut Context<'_>, op: LogOp, result: io::Result<u32>) {
        let LogOp { slot, id, begun, ticket, class, .. } = op;
        let (now, bytes) = (cx.core.now(), result.as_ref().ok().copied());
        cx.shared.volume_load.leave(class);
        cx.counters.disk_ended(begun, now, bytes.map(u64::from));
        if let Some(ticket) = ticket {
            cx.disk.scheduler.end(now, &cx.shared.volume_load, ticket, bytes.map_or(0, u64::from));
        }
        // Only a write can find the disk full; preallocation is best effort.
        let is_preallocation = begun.kind == DiskKindOf::Other;
        self.log_done(
            cx,
            slot,
            id,
            if is_preallocation { ignore_no_space(result) } else { result },
        );
    }

    fn log_done(&mut self, cx: &mut Context<'_>, slot: Key, id: u64, result: io::Result<u32>) {
        let result = result.map(|_| ()).map_err(|error| disk_error(&error));
        self.log_settled(cx, slot, DiskDone { id, result });
    }

    /// An operation on a helper thread has ended.
    pub fn blocking_done(
        &mut self,
        cx: &mut Context<'_>,
        token: u64,
        job: FileJob,
        result: Result<Option<SegmentFile>, DiskError>,
    ) {
        let error = result.as_ref().err().map(|error| error.kind);
        if error == Some(DiskErrorKind::NoDescriptors)
            && !cx.world.stopping
            && let Some(DiskWork::Log(LogOp { class, .. })) =
                cx.disk.in_flight.get_mut(Key::from_u64(token))
        {
            cx.shared.volume_load.leave(class.take());
            cx.emit(Event::OutOfDescriptors);
            return self.retries.push((token, job));
        }
        let work = cx.disk.in_flight.remove(Key::from_u64(token));
        let Some(DiskWork::Log(LogOp { slot, id, file: segment, begun, class, .. })) = work else {
            return tracing::error!(
                token,
                "internal error: an unknown blocking operation completed"
            );
        };
        cx.shared.volume_load.leave(class);
        cx.counters.disk_ended(begun, cx.core.now(), result.as_ref().ok().map(|_| 0));
        if let (Ok(Some(file)), Some(hosted)) = (&result, cx.logs.get_mut(slot)) {
            hosted.files.push((segment, file.clone()));
        }
        self.log_settled(cx, slot, DiskDone { id, result: result.map(|_| ()) });
    }

    /// The kernel has begun to write back, or says that it cannot.
    pub fn write_back_done(
        &mut self,
        cx: &mut Context<'_>,
        slot: Key,
        file: FileId,
        result: io::Result<u32>,
    ) {
        if let Err(error) = result
            && fs::is_lost_write(&error)
            && let Some(hosted) = cx.logs.get_mut(slot)
        {
            hosted.partition.log.write_back_failed(file, disk_error(&error));
            cx.logs.touch(slot);
        }
    }

    fn log_settled(&mut self, cx: &mut Context<'_>, slot: Key, done: DiskDone) {
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let log = &mut hosted.partition.log;
        let error = done.result.err();
        log.done(done);
        if error.is_some() && log.awaits_checkpoint() {
            self.checkpoint_retries.push(slot);
        }
        if let (Some(error), false) = (error, log.is_failed())
            && error.kind != DiskErrorKind::NotFound
            && cx.lines.allow()
        {
            let dir = log.dir().display();
            tracing::warn!(
                partition = %dir,
                %error,
                "the recovery point cannot be advanced: retrying"
            );
        }
        cx.logs.touch(slot);
    }

    /// Opens the segments that wait for a descriptor, taking handles from idle logs as needed.
    pub fn open_waiting_segments(&mut self, cx: &mut Context<'_>) {
        let mut evictions = 0..EVICTIONS_PER_TURN;
        while !self.opens.is_empty() {
            if cx.disk.handles.has_room() {
                let (slot, op) = self.opens.pop_front().expect("one waits");
                self.submit_op(cx, slot, op, WritePath::Main, None, false);
            } else if evictions.next().is_some() {
                self.evict_write_handle(cx);
            } else {
                return;
            }
        }
    }

    fn evict_write_handle(&mut self, cx: &mut Context<'_>) {
        if self.candidates.is_empty() {
            let is_open = |slot: &Key| cx.logs.get(*slot).is_some_and(|it| !it.files.is_empty());
            self.candidates = cx.logs.keys().filter(is_open).collect();
        }
        let Some(slot) = self.candidates.pop() else { return };
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let log = &mut hosted.partition.log;
        // Only an open handle is sure to learn that the kernel's write-back has failed.
        let is_buffered = hosted.files.iter().any(|(_, file)| file.is_buffered());
        if is_buffered && log.flushed_offset() < log.written_offset() {
            log.checkpoint();
            cx.logs.touch(slot);
        } else if let Some(id) = log.release_file() {
            hosted.files.retain(|(other, _)| *other != id);
        }
    }

    /// Whether a segment waits for a descriptor; nothing signals when one is free.
    pub fn has_waiting_segments(&self) -> bool {
        !self.opens.is_empty()
    }

    /// Starts a flush that has waited in the scheduler.
    pub fn start_flush(&mut self, cx: &mut Context<'_>, slot: Key, op: DiskOp<LogWrite>) {
        self.submit_op(cx, slot, op, WritePath::Main, Some(Class::Flush), false);
    }

    /// Once a tick: repeats what found no descriptor.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        cx.disk.handles.reserve(cx.shared, cx.logs.len());
        cx.disk.handles.expire_readers(cx.core.now(), !self.retries.is_empty());
        for (token, job) in self.retries.drain(..) {
            spawn_job(cx, token, job);
        }
        for slot in self.checkpoint_retries.drain(..) {
            if let Some(hosted) = cx.logs.get_mut(slot) {
                hosted.partition.log.checkpoint();
                cx.logs.touch(slot);
            }
        }
    }
}

/// The class under which `VolumeLoad` counts an operation, so that flushes and direct writes do not
/// overlap. This requires that writes can fall back to the page cache, and it does not help
/// producers that wait for flushes.
fn class_of(kind: &DiskKind<LogWrite>, io: Io, durability: Durability) -> Option<Class> {
    match kind {
        _ if io != Io::Auto || durability == Durability::Synced => None,
        DiskKind::Write { .. } => Some(Class::Commit),
        DiskKind::Sync { .. }
        | DiskKind::Truncate { .. }
        | DiskKind::Replace { .. }
        | DiskKind::Retire { .. } => Some(Class::Flush),
        DiskKind::Create { .. }
        | DiskKind::Allocate { .. }
        | DiskKind::Close
        | DiskKind::Remove { .. } => None,
    }
}

/// Removes the preallocation from an operation; returns whether any work remains.
fn skip_preallocation(kind: &mut DiskKind<LogWrite>) -> bool {
    if let DiskKind::Create { size, .. } = kind {
        *size = 0;
    }
    !matches!(kind, DiskKind::Allocate { .. })
}

fn kind_of(kind: &DiskKind<LogWrite>, way: WritePath) -> DiskKindOf {
    match kind {
        DiskKind::Write { .. } if way != WritePath::Main => DiskKindOf::WriteCached,
        DiskKind::Write { .. } => DiskKindOf::Write,
        DiskKind::Sync { .. } => DiskKindOf::Flush,
        _ => DiskKindOf::Other,
    }
}

/// Runs an operation that io_uring lacks on a helper thread. Order does not matter: the operations
/// that a log issues together may complete in any order, which the log's simulator tests.
fn spawn_job(cx: &mut Context<'_>, token: u64, job: FileJob) {
    cx.spawn_unordered(move || {
        let result = job().map_err(|error| disk_error(&error));
        Completion::LogOp { token, job, result }
    });
}

/// Runs on a helper thread. `lease` says how a segment is opened.
fn run_blocking(
    data: &DataDir,
    dir: &Path,
    lease: Option<(Io, Arc<Lease>)>,
    kind: &DiskKind<LogWrite>,
) -> io::Result<Option<SegmentFile>> {
    let path = |name: &PathBuf| dir.join(name);
    match kind {
        DiskKind::Create { path: name, size, durable } => {
            let (io, lease) = lease.expect("a segment is opened with a lease");
            let file = SegmentFile::create(data, &path(name), io, lease)?;
            let now = file.main.size()?;
            if now < *size {
                ignore_no_space(file.main.allocate(now, *size))?;
            }
            if *durable {
                data.sync_dir(dir)?;
            }
            Ok(Some(file))
        }
        DiskKind::Replace { path: name, bytes } => data.replace(path(name), bytes).map(|()| None),
        DiskKind::Remove { path: name } => remove_if_there(data, &path(name)).map(|()| None),
        DiskKind::Retire { paths } => mark_deleted(data, dir, paths).map(|()| None),
        DiskKind::Close => Ok(None),
        DiskKind::Write { .. }
        | DiskKind::Sync { .. }
        | DiskKind::Allocate { .. }
        | DiskKind::Truncate { .. } => unreachable!("these have the segment's own handle"),
    }
}

fn remove_if_there(data: &DataDir, path: &Path) -> io::Result<()> {
    match data.remove(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}
