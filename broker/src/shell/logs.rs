//! The logs of one shard, run on its ring: what each log asks of the disk is submitted at the
//! turn's end, what has ended is told to it, and whoever waited for that is answered.
//!
//! Invariants: every operation that a log hands out is answered exactly once; a log that failed is
//! left alone until all its operations have ended, then opened anew and checked; other logs never
//! notice.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlog_machines::partition::{Advanced, Partition, SessionWatcher, Waiter, WaitsFor, Watcher};
use ringlog_machines::slab::Key;
use ringlog_machines::topics::Place;
use ringlog_shard::fs::{self, DataDir};
use ringlog_storage::{DiskDone, DiskError, DiskErrorKind, DiskKind, DiskOp, FileId, RecoveryHint};
use ringlog_wire::error::ErrorCode;

use super::files::{disk_error, none_ahead};
use super::handles::{FileJob, Lease};
use super::hold_ups::take_no_space;
use super::segment_file::{Inflow, SegmentFile, Way};
use super::{ControlAnswer, ControlAsk, DiskWork, Part, Seat, ShardCore, Shell};
use crate::api::PendingControl;
use crate::api::asks::{Answer, Answered};
use crate::config::Io;
use crate::memory::{LogMemory, LogWrite};
use crate::message::{Message, Produced, TopicPartition};
use crate::metrics::{DiskKindOf, TopicCounters};
use crate::offline::Cause;

/// A partition and the handles of its open segments.
pub struct Hosted {
    /// The partition.
    pub partition: Partition<LogMemory>,
    /// Which one it is.
    pub of: TopicPartition,
    pub(super) files: Vec<(FileId, SegmentFile)>,
    /// Whether it stands in the list of logs to look at.
    listed: bool,
    /// Whether it stands in line for the disk.
    pub(super) waits_to_write: bool,
    /// Its topic was deleted: its directory goes when nothing is in flight.
    pub(crate) doomed: bool,
    /// When it failed, on the shard's clock, milliseconds.
    failed_ms: Option<i64>,
    /// In which epoch it was led then.
    failed_epoch: i32,
    /// The controller is being asked for the next.
    awaits_epoch: bool,
    /// What went through it since it was opened.
    pub(crate) counts: TopicCounters,
    /// What comes in these milliseconds.
    pub(crate) inflow: Inflow,
    /// Producers that its log knew when they were last counted.
    pub(super) producers_counted: usize,
    /// The recovery point that shard 0 was last told.
    pub(super) told_recovery_point: i64,
    /// And the log start.
    pub(super) told_log_start: i64,
}

/// How long a failed log rests before it is opened anew.
const REOPEN_AFTER_MS: i64 = 1000;

impl Hosted {
    pub(super) fn new(of: TopicPartition, partition: Partition<LogMemory>) -> Hosted {
        Hosted {
            partition,
            of,
            files: Vec::new(),
            listed: false,
            waits_to_write: false,
            doomed: false,
            failed_ms: None,
            failed_epoch: 0,
            awaits_epoch: false,
            counts: TopicCounters::default(),
            inflow: Inflow::default(),
            producers_counted: 0,
            told_recovery_point: 0,
            told_log_start: 0,
        }
    }

    pub(super) fn file(&self, id: FileId) -> Option<&SegmentFile> {
        self.files.iter().find(|(other, _)| *other == id).map(|(_, file)| file)
    }

    fn file_mut(&mut self, id: FileId) -> Option<&mut SegmentFile> {
        self.files.iter_mut().find(|(other, _)| *other == id).map(|(_, file)| file)
    }
}

impl Shell {
    /// The log under `slot` has something to write or to tell.
    pub(crate) fn touch(&mut self, slot: Key) {
        if let Some(hosted) = self.logs.get_mut(slot)
            && !hosted.listed
        {
            hosted.listed = true;
            self.dirty.push(slot);
        }
    }

    /// Looks at every touched log, and lets those write whose turn it is.
    pub(super) fn commit(&mut self, core: &mut ShardCore) {
        loop {
            if let Some(slot) = self.dirty.pop() {
                self.commit_log(core, slot);
            } else if let Some(slot) = self.write_turns.next(core.now()) {
                self.submit(core, slot);
            } else {
                break;
            }
        }
        self.begin_hold_ups(core);
    }

    /// Answers those whom the log's progress serves, submits what it asks of the disk.
    fn commit_log(&mut self, core: &mut ShardCore, slot: Key) {
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        hosted.listed = false;
        let mut advanced = std::mem::take(&mut self.advanced);
        hosted.partition.advance(&mut advanced);
        self.tell(core, slot, &mut advanced);
        self.advanced = advanced;
        self.coordinator_progress(core, slot);
        if !self.waits_to_write(core, slot) {
            self.submit(core, slot);
        }
        self.count_producers(slot);
        self.note_encoding(slot);
        self.after_commit(core, slot);
    }

    /// Tells waiters and watchers what [`Partition::advance`] found.
    pub(crate) fn tell(&mut self, core: &mut ShardCore, slot: Key, advanced: &mut Advanced) {
        let is_controller = self.seat.as_ref().is_some_and(|seat| seat.slot() == slot);
        if is_controller {
            advanced.acknowledged.clear();
            advanced.ended.clear();
            return self.controller_progress(core);
        }
        for (marker, _) in advanced.ended.drain(..) {
            self.coordinator_marked(core, slot, &marker);
        }
        // Readers first: who has been told that a record is there finds it, on any connection.
        for Watcher { shard, request } in advanced.woken.drain(..) {
            match shard == self.shard {
                true => self.wake_fetch(core, request),
                false => self.post(core, shard, Message::Wake { request }),
            }
        }
        for SessionWatcher { shard, session, place } in advanced.moved.drain(..) {
            match shard == self.shard {
                true => self.session_moved(core, session, &[place]),
                false => {
                    let places = vec![place];
                    self.post(core, shard, Message::Moved { session, places });
                }
            }
        }
        let log_start = match self.logs.get(slot) {
            Some(hosted) => hosted.partition.log.log_start_offset(),
            None => -1,
        };
        for (waiter, error) in advanced.acknowledged.drain(..) {
            let Waiter { what, shard, request, entry, base_offset, log_append_time } = waiter;
            if what == WaitsFor::Marker {
                let result = if error.is_none() { Ok(Answer::Written) } else { Err(error) };
                self.answered(core, request, vec![Answered { entry, result }]);
                continue;
            }
            let result = match error.is_none() {
                true => Produced {
                    entry,
                    error,
                    refusal: None,
                    base_offset,
                    log_append_time,
                    log_start,
                },
                false => Produced::failed(entry, error, None),
            };
            match shard == self.shard {
                true => self.produced(core, request, [result]),
                false => {
                    self.post(core, shard, Message::Produced { request, results: vec![result] })
                }
            }
        }
    }

    /// Submits what the log asks of the disk.
    fn submit(&mut self, core: &mut ShardCore, slot: Key) {
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        hosted.waits_to_write = false;
        let log = &mut hosted.partition.log;
        let in_flight = log.ops_in_flight();
        let mut ops = std::mem::take(&mut self.ops);
        log.take_ops(&mut ops);
        let durability = log.config().durability;
        let way = match self.shared.config.io {
            Io::Auto => {
                let paces = (&mut self.pace, &mut hosted.inflow);
                Way::of(&ops, in_flight, durability, paces, core.now())
            }
            Io::Direct | Io::Buffered => Way::Main,
        };
        for op in ops.drain(..) {
            let may_open = || self.handles.waiting.is_empty() && self.handles.has_room();
            if matches!(op.kind, DiskKind::Create { .. }) && !may_open() {
                self.handles.waiting.push_back((slot, op));
                continue;
            }
            match self.part(&op.kind, durability) {
                Part::HoldUp => self.hold_up(slot, op),
                part @ Part::Write if way == Way::Main && self.disk_is_held_up() => {
                    self.submit_op(core, slot, op, Way::Cached, part, false);
                }
                part => self.submit_op(core, slot, op, way, part, in_flight == 0),
            }
        }
        self.ops = ops;
    }

    /// Submits one operation of a log.
    pub(super) fn submit_op(
        &mut self,
        core: &mut ShardCore,
        slot: Key,
        mut op: DiskOp<LogWrite>,
        way: Way,
        part: Part,
        was_at_rest: bool,
    ) {
        let file = self.logs.get(slot).and_then(|hosted| hosted.file(op.file));
        let way = file.map_or(way, |file| file.way(way));
        if let Some(result) = self.write_now(core, slot, &op, way) {
            return self.log_done(slot, op.id, result);
        }
        if self.disk_is_held_up() && !take_no_space(&mut op.kind) {
            return self.log_done(slot, op.id, Ok(0));
        }
        let part = if part == Part::Write && way != Way::Main { Part::None } else { part };
        self.part_begun(part);
        let begun = self.counters.disk_begun(kind_of(&op.kind, way), core.now());
        let has_turn = was_at_rest && begun.kind == DiskKindOf::Write;
        if has_turn {
            self.write_turns.begun();
        }
        let work = DiskWork::Log { slot, id: op.id, file: op.file, begun, has_turn, part };
        let token = self.disk_works.insert(work).to_u64();
        self.start_op(core, slot, op, way, token);
    }

    /// Has the ring or a helper thread do it. Its end bears the token.
    fn start_op(
        &mut self,
        core: &mut ShardCore,
        slot: Key,
        op: DiskOp<LogWrite>,
        way: Way,
        token: u64,
    ) {
        let logs = self.logs.len();
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        let file = hosted.file_mut(op.file);
        match (op.kind, file) {
            (DiskKind::Write { at, data }, Some(file)) => {
                core.write(file.cached(way).unwrap_or(&file.main), at, data.0, token);
                self.written(core, slot, op.file, at, way);
            }
            (DiskKind::Sync { entry: false }, Some(file)) => core.sync(&file.main, token),
            (DiskKind::Sync { entry: true }, Some(file)) => {
                let (file, data) = (file.main.clone(), self.shared.data.clone());
                let dir = hosted.partition.log.dir().to_path_buf();
                let flush = move || file.sync_data().and_then(|()| data.sync_dir(&dir));
                run_apart(core, token, Box::new(move || flush().map(|()| None)));
            }
            (DiskKind::Allocate { from, to }, Some(file)) if self.shared.allocates => {
                core.allocate(&file.main, from, to, token);
            }
            (DiskKind::Allocate { from, to }, Some(file)) => {
                // A file system without fallocate gets its sizes set instead.
                let file = file.main.clone();
                run_apart(core, token, Box::new(move || file.allocate(from, to).map(|()| None)));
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
                run_apart(core, token, Box::new(move || file.set_size(size).map(|()| None)));
            }
            (kind, _) => {
                match kind {
                    DiskKind::Close => hosted.files.retain(|(other, _)| *other != op.file),
                    DiskKind::Retire { .. } => self.handles.close_readers(slot),
                    _ => {}
                }
                let dir = hosted.partition.log.dir().to_path_buf();
                let data = self.shared.data.clone();
                let opens = matches!(kind, DiskKind::Create { .. });
                let lease = opens.then(|| self.handles.lease(self.shared.config.io, logs));
                let job = move || run_blocking(&data, &dir, lease.clone(), &kind);
                run_apart(core, token, Box::new(job));
            }
        }
    }

    /// Writes through the page cache without the ring, if that is the way and the shard can wait.
    fn write_now(
        &mut self,
        core: &mut ShardCore,
        slot: Key,
        op: &DiskOp<LogWrite>,
        way: Way,
    ) -> Option<io::Result<u32>> {
        let DiskKind::Write { at, data } = &op.kind else { return None };
        let file = self.logs.get(slot)?.file(op.file)?.cached(way)?;
        if way != Way::CachedNow || !self.patience.is_there(core.now()) {
            return None;
        }
        let begun = self.counters.disk_begun(DiskKindOf::WriteCached, core.now());
        let (result, took) = core.write_now(file, *at, &data.0);
        let (now, result) = (core.now() + took, result.map(|()| data.0.len() as u32));
        self.patience.waited(now, took);
        self.counters.disk_ended(begun, now, result.as_ref().ok().copied().map(u64::from));
        self.written(core, slot, op.file, *at, way);
        Some(result)
    }

    /// After a write was begun: readers hold back, and the kernel writes back when it is time.
    fn written(&mut self, core: &mut ShardCore, slot: Key, id: FileId, at: u64, way: Way) {
        self.read_turns.written(core.now());
        let (logs, is_held_up) = (self.logs.len(), self.disk_is_held_up());
        let Some(file) = self.logs.get_mut(slot).and_then(|hosted| hosted.file_mut(id)) else {
            return;
        };
        if is_held_up {
            return file.leave_cached(way);
        }
        if let Some(range) = file.take_write_back(way, at, logs) {
            let token = self.disk_works.insert(DiskWork::WriteBack { slot, file: id }).to_u64();
            core.write_back(&file.main, range, token);
        }
    }

    /// What a log asked of the disk has ended.
    pub(super) fn log_done(&mut self, slot: Key, id: u64, result: io::Result<u32>) {
        let result = result.map(|_| ()).map_err(|error| disk_error(&error));
        self.log_settled(slot, DiskDone { id, result });
    }

    /// An operation on a helper thread has ended.
    pub(super) fn blocking_done(
        &mut self,
        core: &mut ShardCore,
        token: u64,
        job: FileJob,
        result: Result<Option<SegmentFile>, DiskError>,
    ) {
        let may_retry = matches!(result, Err(error) if error.kind == DiskErrorKind::NoDescriptors);
        if may_retry
            && !self.stopping
            && let Some(DiskWork::Log { part, .. }) = self.disk_works.get_mut(Key::from_u64(token))
        {
            let part = std::mem::replace(part, Part::None);
            self.part_ended(part);
            if self.outages.is_news(Cause::NoDescriptors, core.now()) {
                tracing::error!("{}", Cause::NoDescriptors.advice());
            }
            return self.handles.retries.push((token, job));
        }
        let work = self.disk_works.remove(Key::from_u64(token));
        let Some(DiskWork::Log { slot, id, file: segment, begun, part, .. }) = work else {
            return tracing::error!(token, "a blocking operation ended that nobody began");
        };
        self.part_ended(part);
        self.count_disk_end(core, begun, result.as_ref().ok().map(|_| 0));
        if let (Ok(Some(file)), Some(hosted)) = (&result, self.logs.get_mut(slot)) {
            hosted.files.push((segment, file.clone()));
        }
        self.log_settled(slot, DiskDone { id, result: result.map(|_| ()) });
    }

    /// The kernel has begun to write back, or says that it cannot.
    pub(super) fn write_back_done(&mut self, slot: Key, file: FileId, result: io::Result<u32>) {
        if let Err(error) = result
            && fs::is_lost_write(&error)
            && let Some(hosted) = self.logs.get_mut(slot)
        {
            hosted.partition.log.write_back_failed(file, disk_error(&error));
            self.touch(slot);
        }
    }

    fn log_settled(&mut self, slot: Key, done: DiskDone) {
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        let log = &mut hosted.partition.log;
        let error = done.result.err();
        log.done(done);
        if let (Some(error), false) = (error, log.is_failed())
            && error.kind != DiskErrorKind::NotFound
            && self.lines.allow()
        {
            let dir = log.dir().display();
            tracing::warn!(partition = %dir, %error, "no recovery point: it is tried again");
        }
        self.touch(slot);
    }

    /// What to do with a log beside its work: say that it failed, remove it.
    fn after_commit(&mut self, core: &mut ShardCore, slot: Key) {
        let now_ms = core.steady_ms();
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        let quiet = hosted.partition.log.ops_in_flight() == 0;
        if quiet && hosted.partition.log.is_failed() {
            hosted.files.clear();
        }
        if let (Some(&failure), None) = (hosted.partition.log.failure(), hosted.failed_ms) {
            hosted.failed_ms = Some(now_ms);
            let of = hosted.of;
            let known = self.image.partition(of.topic, of.index);
            hosted.failed_epoch = known.map_or(0, |partition| partition.leader_epoch);
            self.went_offline(core, of, Cause::of_failure(&failure), &failure);
            self.lose_coordinator(core, slot);
        }
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        if hosted.doomed && quiet {
            self.remove_log(core, slot);
        }
    }

    /// Whether a failed log has lost what readers may have seen (`durability=memory`) and is still
    /// led in the epoch in which they saw it. What comes in its place would bear the same offsets:
    /// the controller is asked for another epoch first.
    fn must_lead_again(&mut self, core: &mut ShardCore, slot: Key) -> bool {
        let Some(hosted) = self.logs.get(slot) else { return false };
        let (partition, of) = (&hosted.partition, hosted.of);
        let has_lost = partition.log.written_offset() < partition.high_watermark();
        if !has_lost || self.leader_epoch(of.topic, of.index) > hosted.failed_epoch {
            return false;
        }
        // The controller writes to the same disk, and stops for good if it finds it full.
        if !hosted.awaits_epoch && self.has_space() {
            self.set_awaits_epoch(slot, true);
            let key = self.controls.insert(PendingControl::LeadAgain(slot));
            self.ask_controller(core, key, ControlAsk::LeadAgain(of), 0);
        }
        true
    }

    fn set_awaits_epoch(&mut self, slot: Key, awaits: bool) {
        if let Some(hosted) = self.logs.get_mut(slot) {
            hosted.awaits_epoch = awaits;
        }
    }

    /// The controller has begun another epoch, or cannot.
    pub(crate) fn led_again(&mut self, slot: Key, answer: ControlAnswer) {
        self.set_awaits_epoch(slot, false);
        if let (Err(code), Some(hosted)) = (answer, self.logs.get(slot))
            && self.lines.allow()
        {
            let dir = hosted.partition.log.dir().display();
            tracing::error!(
                partition = %dir,
                ?code,
                "records that were read are lost, and the log stays closed until the controller \
                 begins another epoch; if it has failed, restart the broker"
            );
        }
    }

    /// Opens logs anew that failed a while ago, once nothing of theirs is in flight.
    pub(super) fn reopen_failed_logs(&mut self, core: &mut ShardCore) {
        let before = core.steady_ms() - REOPEN_AFTER_MS;
        let controller = self.seat.as_ref().map(Seat::slot);
        let due = |hosted: &Hosted| {
            hosted.failed_ms.is_some_and(|at| at <= before)
                && hosted.partition.log.ops_in_flight() == 0
                && !hosted.doomed
                // A flush that failed is not tried again as if it could succeed: the kernel may
                // have dropped what it could not write. Only a new process looks again.
                && !hosted.partition.log.failure().is_some_and(|failure| failure.is_flush())
        };
        let slots: Vec<Key> = self.logs.keys().collect();
        for slot in slots {
            // The metadata log is not reopened under a running controller: its memory and the disk
            // could differ.
            if Some(slot) == controller || !self.logs.get(slot).is_some_and(due) {
                continue;
            }
            if self.must_lead_again(core, slot) {
                continue;
            }
            let Some(mut hosted) = self.logs.remove(slot) else { continue };
            self.producers.uncount(hosted.producers_counted);
            let mut advanced = Advanced::default();
            hosted.partition.fail(ErrorCode::KafkaStorageError, &mut advanced);
            self.counters.apart.entry(hosted.of.topic).or_default().add(&hosted.counts);
            self.tell(core, slot, &mut advanced);
            self.set_place(hosted.of, Place::Opening);
            let log = &hosted.partition.log;
            let hint = RecoveryHint {
                clean: false,
                recovery_point: log.recovery_point(),
                log_start: log.log_start_offset(),
            };
            self.open_log(core, hosted.of, hint, false);
        }
        self.open_failed_again(core, before);
    }

    /// Whether a log waits for time to pass.
    pub(super) fn logs_need_tick(&self) -> bool {
        // Recovery points move with time as long as there are logs; a tick costs microseconds.
        let any = !self.logs.is_empty() || !self.opening.is_empty();
        any && !self.stopping
    }

    /// Where this partition is, from now on.
    pub(crate) fn set_place(&mut self, of: TopicPartition, place: Place) {
        if let Some(topic) = self.topics.with_id_mut(of.topic)
            && let Ok(index) = usize::try_from(of.index)
            && let Some(entry) = topic.places.get_mut(index)
        {
            *entry = place;
        }
    }
}

fn kind_of(kind: &DiskKind<LogWrite>, way: Way) -> DiskKindOf {
    match kind {
        DiskKind::Write { .. } if way != Way::Main => DiskKindOf::WriteCached,
        DiskKind::Write { .. } => DiskKindOf::Write,
        DiskKind::Sync { .. } => DiskKindOf::Flush,
        _ => DiskKindOf::Other,
    }
}

/// Has a helper thread do what the ring has no operation for. The order is free: a log asks only
/// for operations at once that may end in any order (its simulator ends them so).
pub(super) fn run_apart(core: &mut ShardCore, token: u64, job: FileJob) {
    core.blocking_unordered(Box::new(move || {
        let result = job().map_err(|error| disk_error(&error));
        Message::DiskDone { token, job, result }
    }));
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
                none_ahead(file.main.allocate(now, *size))?;
            }
            if *durable {
                data.sync_dir(dir)?;
            }
            Ok(Some(file))
        }
        DiskKind::Replace { path: name, bytes } => data.replace(path(name), bytes).map(|()| None),
        DiskKind::Remove { path: name } => remove_if_there(data, &path(name)).map(|()| None),
        DiskKind::Retire { paths } => {
            for name in paths {
                remove_if_there(data, &path(name))?;
            }
            data.sync_dir(dir).map(|()| None)
        }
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
