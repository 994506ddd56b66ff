//! Decides which records go into a journal, when and where they are written, and when their logs
//! have to store them in their segments.
//!
//! A journal only saves time. Whenever it cannot take a log's records, the log writes them at once,
//! and the acknowledgements wait for that write. [`BypassReason`] has all reasons for this.
//!
//! In each turn, the owner calls [`JournalPolicy::begin_turn`], and then [`JournalPolicy::route`]
//! for every log that has changed. The records of all logs that wait form a *group*, which is
//! written in frames and acknowledged as a whole. The next group accumulates meanwhile. A group has
//! a *setback* if there is no room or no memory for it, or if the disk fails. Its logs then bypass
//! the journal.
//!
//! ```text
//!       begin_group            seal_group            last write done
//! Idle ────────────▶ Building ───────────▶ Writing ─────────────────▶ Flushing
//!  ▲                    │ nothing in flight   │ cached, or a setback      │ flush done
//!  └────────────────────┴─────────────────────┴───────────────────────────┘
//! ```
//!
//! A journal is a bridge, and no reservoir. When producers are faster than the disk, the logs keep
//! their [backlog](Log::has_backlog) in the page cache of their segments. If that lasts, the
//! busy logs bypass the journal. They also do when producers are faster than the shard; see
//! [`gathering`].
//!
//! Invariants:
//! - At most one group is under way.
//! - A log learns that its records are journaled only if every operation of the group succeeded.
//! - No frame overwrites an entry that a log still needs (see [`space`]).

mod early_writes;
mod gathering;
mod limits;
mod logs;
mod rotation;
mod route;
mod space;
#[cfg(test)]
mod tests;

use std::time::Instant;

use self::early_writes::EarlyWrites;
use self::gathering::Gathering;
use self::limits::{
    BRIDGED_SPAN, BUSY_FILES_ROOM, EMPTYING_AGE, ERASURE_AGE, ERASURE_STEP, ERROR_PAUSE,
    GROUP_TIME_MAX, GROWTH_BYTES, LOGS_PER_TICK, OVERDUE, QUIET_BUSY_FILES_ROOM, QUIET_LOGS_MAX,
    SHORTAGE_PAUSE, SMALL_WRITE, STRIDE,
};
pub use self::limits::{FRAME_BYTES_MAX, WORTHWHILE_BYTES};
pub use self::logs::{JournalUsage, LogMut, LogTable};
use self::rotation::FileRotation;
pub use self::rotation::{FileJob, JournalFileAction};
pub use self::route::{BypassReason, JournalConditions, JournalWriteMode, WriteRoute};
use self::space::JournalSpace;
use super::{ENTRY_HEADER_BYTES, FrameHeader, JournalFences, JournalKind};
use crate::{BLOCK_BYTES, Log, SegmentExtent};

/// Where and how the owner has to write a frame.
pub struct FramePlacement {
    /// The position in the journal's active file.
    pub at: u64,
    /// The frame's header.
    pub header: FrameHeader,
    /// How many zeros follow the frame in the same write.
    pub padding: usize,
}

/// What follows when an operation of a group has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[must_use]
pub enum JournalGroupProgress {
    /// Other writes are still in flight.
    Wait,
    /// The owner has to flush the journal, and then call [`JournalPolicy::operation_done`] again.
    Flush,
    /// The group has ended, and its logs were woken.
    Ended,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum GroupCommitPhase {
    Idle,
    Building,
    Writing,
    Flushing,
}

/// The group that is under way, or else the last one.
struct GroupCommit<Key> {
    begun_at: Option<Instant>,
    /// The group's [`FrameHeader::needed_from`].
    needed_from: u64,
    /// The room that the group's frames take.
    bytes: u64,
    extents: Vec<(Key, SegmentExtent)>,
    /// The failed logs whose records are copied again, each with the number of its first new pin.
    carried: Vec<(Key, u64)>,
    writes_in_flight: usize,
    /// Present if the group cannot be journaled.
    setback: Option<BypassReason>,
}

/// The time after a setback, in which the journal takes no records.
#[derive(Clone, Copy)]
struct JournalPause {
    until: Instant,
    reason: BypassReason,
}

/// A time in which the volume has been behind, with breaks of less than [`BRIDGED_SPAN`].
#[derive(Clone, Copy)]
struct VolumeSlowness {
    since: Instant,
    last: Instant,
}

/// The decisions for one journal of a shard.
pub struct JournalPolicy<T: LogTable> {
    dir: T::Dir,
    kind: JournalKind,
    /// The mode of the group that is under way, or else of the next one.
    mode: JournalWriteMode,
    space: JournalSpace<T>,
    rotation: FileRotation,
    /// Present if Linux would write back a journal that uses its whole size.
    early_writes: Option<EarlyWrites>,
    /// Present for a cached journal. Without a flushed one, each log would need its own flush.
    gathering: Option<Gathering<T>>,
    /// Whether a frame has to release a file, even if there are no records.
    wants_frame: bool,
    slowness: Option<VolumeSlowness>,
    /// Whether the volume is behind, and has been for longer than a journal should bridge.
    is_overloaded: bool,
    /// The logs that wait for the next group.
    waiting: Vec<T::Key>,
    phase: GroupCommitPhase,
    group: GroupCommit<T::Key>,
    /// Why the journal takes no records in this turn.
    closed: Option<BypassReason>,
    pause: Option<JournalPause>,
    has_failed: bool,
    next_search: Option<Instant>,
}

impl<T: LogTable> JournalPolicy<T> {
    /// The policy for an empty journal of `size` bytes, whose first file is open. Linux writes a
    /// cached journal back if it has more than `dirty_bytes_max` in the page cache.
    pub fn new(dir: T::Dir, kind: JournalKind, size: u64, dirty_bytes_max: u64) -> Self {
        assert!(size > 0, "a journal has room");
        let size = size.next_multiple_of(BLOCK_BYTES);
        let early_writes = match kind {
            JournalKind::Cached => EarlyWrites::new(size, dirty_bytes_max),
            JournalKind::Flushed => None,
        };
        let working_size = early_writes.as_ref().map_or(size, |early| early.working_size);
        JournalPolicy {
            dir,
            kind,
            mode: JournalWriteMode::Submitted,
            space: JournalSpace::new(kind, size),
            rotation: FileRotation::new(kind, working_size),
            early_writes,
            gathering: (kind == JournalKind::Cached).then(Gathering::new),
            wants_frame: false,
            slowness: None,
            is_overloaded: false,
            waiting: Vec::new(),
            phase: GroupCommitPhase::Idle,
            group: GroupCommit {
                begun_at: None,
                needed_from: 0,
                bytes: 0,
                extents: Vec::new(),
                carried: Vec::new(),
                writes_in_flight: 0,
                setback: None,
            },
            closed: Some(BypassReason::NoJournal),
            pause: None,
            has_failed: false,
            next_search: None,
        }
    }

    /// How the owner has to write the frames.
    #[inline]
    pub fn mode(&self) -> JournalWriteMode {
        self.mode
    }

    /// Whether the logs write early, to keep the journal below Linux's limit of dirty pages.
    pub fn has_early_writes(&self) -> bool {
        self.early_writes.is_some()
    }

    /// Whether the acknowledgements of busy logs wait for their segments, so that the volume slows
    /// their producers down.
    pub fn is_gathering(&self) -> bool {
        self.gathering.as_ref().is_some_and(Gathering::is_on)
    }

    /// Up to how many bytes the next [`JournalPolicy::begin_turn`] needs to know the waiting input.
    #[inline]
    pub fn input_bytes_wanted(&self, now: Instant) -> u64 {
        self.gathering.as_ref().and_then(|gathering| gathering.input_bytes_wanted(now)).unwrap_or(0)
    }

    /// When the owner has to begin a turn even if nothing happens.
    #[inline]
    pub fn deadline(&self, now: Instant) -> Option<Instant> {
        if self.is_group_due() { Some(now) } else { self.gathering.as_ref()?.deadline() }
    }

    /// The bytes that cannot be reused yet.
    pub fn used_bytes(&self) -> u64 {
        self.space.used()
    }

    /// Whether the journal's last write, or the last job on its files, has met a disk error.
    pub fn has_failed(&self) -> bool {
        self.has_failed || self.rotation.has_failed
    }

    /// Asserts all invariants of the journal, between two turns. This visits every log, so it is
    /// for the simulators.
    ///
    /// # Panics
    /// If an invariant is broken, which is a bug.
    pub fn check_invariants(&self, logs: &T) {
        self.space.check_invariants();
        self.rotation.check_invariants(self.space.tail());
        let is_writing = self.phase == GroupCommitPhase::Writing;
        assert_eq!(is_writing, self.group.writes_in_flight > 0, "a group waits for its writes");
        if self.phase == GroupCommitPhase::Idle {
            assert!(self.group.extents.is_empty(), "the logs of a group learn how it has ended");
        }
        let mut waiting = 0;
        for (log, usage) in logs.keys_in(self.dir).filter_map(|key| logs.log(key, self.kind)) {
            self.space.check_pinned(log, usage);
            if let Some(gathering) = &self.gathering {
                gathering.check_log(&usage.pace);
            }
            waiting += usize::from(usage.is_waiting);
        }
        let is_open = |key: &&T::Key| logs.log(**key, self.kind).is_some();
        assert_eq!(waiting, self.waiting.iter().filter(is_open).count(), "waiting logs are queued");
    }

    /// Frees room, has logs store their overdue records, and decides whether the journal takes
    /// records in this turn.
    #[inline]
    pub fn begin_turn(&mut self, now: Instant, logs: &mut T, conditions: &JournalConditions) {
        let drain = conditions.reason_to_drain(self.space.size);
        let overdue = self.space.head().saturating_sub(OVERDUE.of(self.space.size));
        self.space.release(logs);
        self.space.demand(logs, if drain.is_some() { u64::MAX } else { overdue }, usize::MAX);
        if let Some(early_writes) = &mut self.early_writes {
            early_writes.demand(now, &mut self.space, logs, conditions);
        }
        let stop = conditions.is_stopping.then_some(BypassReason::Stopping);
        let is_late = self.kind == JournalKind::Cached
            && self.phase == GroupCommitPhase::Writing
            && self.group.begun_at.is_some_and(|at| at + GROUP_TIME_MAX < now);
        if is_late && self.closed != Some(BypassReason::JournalSlow) {
            for key in self.group.extents.iter().map(|(key, _)| key).chain(&self.waiting) {
                logs.wake(*key);
            }
        }
        let slow = is_late.then_some(BypassReason::JournalSlow);
        self.closed = slow.or(stop).or(drain).or_else(|| self.lasting_setback(now));
        if self.closed.is_none()
            && self.space.tail() < overdue
            && self.next_search.is_none_or(|at| at <= now)
        {
            self.carry_failed_logs(now, logs);
        }
        if let Some(gathering) = &mut self.gathering {
            // A journal that fills up has other logs, whose producers the volume does not slow
            // down.
            let has_room = self.space.spare() > BUSY_FILES_ROOM.of(self.space.size);
            gathering.begin_turn(now, logs, conditions, self.closed.is_none() && has_room);
        }
        self.slowness.take_if(|slowness| slowness.last + BRIDGED_SPAN < now);
        if conditions.is_volume_behind {
            self.slowness.get_or_insert(VolumeSlowness { since: now, last: now }).last = now;
        }
        self.is_overloaded = conditions.is_volume_behind
            && self.slowness.is_some_and(|slowness| slowness.since + BRIDGED_SPAN <= now);
        if self.phase == GroupCommitPhase::Idle {
            self.mode = conditions.write_mode(self.kind);
        }
        // A stranded log has no pin, so a frame would declare its records to be stored.
        self.wants_frame &= !conditions.has_stranded_logs && !conditions.is_stopping;
        if self.wants_frame && self.has_failed {
            match self.kind {
                // On a full disk, the frame needs the space that it would release. If it fails
                // again, a crash leads only to a false alarm in the log.
                JournalKind::Cached => self.rotation.release(self.space.tail()),
                // The failed write has left a gap, which no frame may declare to be needed.
                JournalKind::Flushed => self.wants_frame = self.space.used() == 0,
            }
        }
    }

    #[inline]
    fn lasting_setback(&self, now: Instant) -> Option<BypassReason> {
        // After an error, a flush may succeed although the file has lost data.
        if self.has_failed && self.kind == JournalKind::Flushed {
            return Some(BypassReason::JournalFailed);
        }
        self.pause.filter(|pause| now < pause.until).map(|pause| pause.reason)
    }

    /// If a failed log holds the oldest pin, queues all failed logs for a new copy of their
    /// records. If they have too many, the journal fills up and the other logs do without it.
    fn carry_failed_logs(&mut self, now: Instant, logs: &mut T) {
        let kind = self.kind;
        let failed = |key| logs.log(key, kind).map(|(log, _)| log).filter(|log| log.is_failed());
        if self.space.oldest().and_then(failed).is_none() || !self.group.carried.is_empty() {
            return;
        }
        self.next_search = Some(now + SHORTAGE_PAUSE);
        let bytes = |key| failed(key).map_or(0, |log| log.dependent_bytes(kind));
        // The other half is for headers, padding and the other logs of the group.
        if logs.keys_in(self.dir).map(bytes).sum::<u64>() <= self.space.free() / 2 {
            let keys: Vec<_> = logs.keys_in(self.dir).filter(|key| bytes(*key) > 0).collect();
            for key in keys {
                self.enqueue(key, logs.log_mut(key, kind).expect("it is listed").usage);
            }
        }
    }

    /// Once a second, before [`JournalPolicy::begin_turn`]: has the logs of a quiet shard complete
    /// their segments, and all logs store the records of old files.
    pub fn tick(&mut self, now: Instant, logs: &mut T) {
        let pins = self.space.waiting_pins();
        if pins <= QUIET_LOGS_MAX {
            self.space.demand(logs, u64::MAX, LOGS_PER_TICK);
        }
        let (age, count) = match self.kind {
            JournalKind::Cached if self.space.used() >= pins * WORTHWHILE_BYTES => {
                (EMPTYING_AGE, pins)
            }
            _ => (ERASURE_AGE, ERASURE_STEP.of(pins) + 1),
        };
        self.space.demand(logs, self.rotation.end_of_files_older_than(now, age), count as usize);
        self.wants_frame = self.rotation.awaits_release(self.space.tail());
        self.rotation.tick();
        if let Some(early_writes) = &mut self.early_writes {
            self.rotation.resize(early_writes.review(self.space.used(), self.space.size));
        }
    }

    /// Returns whether the owner has to write the next frames to the file that it has opened last.
    #[inline]
    pub fn rotate(&mut self, now: Instant) -> bool {
        self.phase == GroupCommitPhase::Idle && self.rotation.rotate(now, self.space.head())
    }

    /// The next job on the journal's files. The owner reports it to
    /// [`JournalPolicy::file_job_done`].
    #[inline]
    pub fn next_file_job(&mut self, now: Instant) -> Option<FileJob> {
        self.rotation.next_job(now, self.space.head())
    }

    /// A job has ended. One that has failed is repeated after the next tick.
    pub fn file_job_done(&mut self, job: FileJob, has_succeeded: bool) {
        self.rotation.job_done(job, has_succeeded);
    }

    /// Decides where a log's new records go. Those for the journal join its next group. The owner
    /// passes the decision on to [`Log::write_behind`].
    #[inline]
    pub fn route(
        &mut self,
        key: T::Key,
        log: &Log<T::Memory>,
        usage: &mut JournalUsage,
        is_awaited: bool,
    ) -> WriteRoute {
        if !is_awaited {
            return WriteRoute::Segment(BypassReason::NotAwaited);
        }
        if log.is_failed() {
            return WriteRoute::Segment(BypassReason::LogFailed);
        }
        let bytes = log.unjournaled_bytes(self.kind);
        // Even a closed journal protects the records that it has.
        if bytes == Ok(0) {
            return WriteRoute::Journal;
        }
        if let Some(gathering) = &mut self.gathering
            && gathering.takes(key, log, &mut usage.pace)
        {
            return WriteRoute::Gathering;
        }
        match bytes.and_then(|bytes| self.admit(bytes, log)) {
            Ok(()) => {
                self.enqueue(key, usage);
                WriteRoute::Journal
            }
            Err(reason) => WriteRoute::Segment(reason),
        }
    }

    /// Checks that the journal can take this many new bytes of one log.
    #[inline]
    fn admit(&self, bytes: u64, log: &Log<T::Memory>) -> Result<(), BypassReason> {
        let bytes_max = match self.kind {
            // The disk sees each byte of this journal twice, which a large write is not worth.
            JournalKind::Flushed => log.config().gather_bytes,
            // The log writes through the page cache anyway. If the kernel slows that down, a busy
            // log's producers must wait now, and not later for all that the journal has taken.
            JournalKind::Cached if self.is_overloaded && !log.is_file_busy() => SMALL_WRITE
                .of(log.config().gather_bytes)
                .saturating_sub(log.dependent_bytes(self.kind)),
            JournalKind::Cached => STRIDE.of(self.space.size),
        };
        if let Some(reason) = self.closed {
            Err(reason)
        } else if self.spare() <= bytes + self.room_for_others(log) {
            Err(BypassReason::JournalFull)
        } else if bytes > bytes_max {
            Err(BypassReason::LargeWrite)
        } else {
            Ok(())
        }
    }

    /// The room that `log` has to leave to logs which need it more.
    ///
    /// A log whose direct write is caught in a stall cannot use the page cache, and its records
    /// keep the journal from being reused. The journal then fills up, and is that log's only way.
    #[inline]
    fn room_for_others(&self, log: &Log<T::Memory>) -> u64 {
        if self.kind == JournalKind::Flushed || self.slowness.is_none() {
            0
        } else if !log.is_file_busy() {
            BUSY_FILES_ROOM.of(self.space.size)
        } else if log.dependent_bytes(self.kind) >= log.config().gather_bytes {
            QUIET_BUSY_FILES_ROOM.of(self.space.size)
        } else {
            0
        }
    }

    /// The bytes that new records may take. No file outgrows the journal if no other can be opened.
    #[inline]
    fn spare(&self) -> u64 {
        let position = self.rotation.position(self.space.head());
        self.space.spare().min(self.space.size.saturating_sub(position))
    }

    #[inline]
    fn enqueue(&mut self, key: T::Key, usage: &mut JournalUsage) {
        if !usage.is_waiting {
            usage.is_waiting = true;
            self.waiting.push(key);
        }
    }

    /// Whether a group can begin: it has something to write, and the group before it has ended.
    #[inline]
    pub fn is_group_due(&self) -> bool {
        self.phase == GroupCommitPhase::Idle && (self.wants_frame || !self.waiting.is_empty())
    }

    /// Whether the owner has to write a frame for the group even if it has no entries.
    #[inline]
    pub fn wants_frame(&self) -> bool {
        self.wants_frame
    }

    /// Begins the next group if it is due, and returns whether it did. The owner then calls
    /// [`JournalPolicy::add_log`] for each of [`JournalPolicy::waiting`], and at last
    /// [`JournalPolicy::seal_group`].
    #[inline]
    pub fn begin_group(&mut self, now: Instant) -> bool {
        let is_due = self.is_group_due();
        if is_due {
            self.phase = GroupCommitPhase::Building;
            self.group.begun_at = Some(now);
            self.group.needed_from = self.space.tail();
            self.group.bytes = 0;
        }
        is_due
    }

    /// The logs of the next group, or of the group that is being built.
    #[inline]
    pub fn waiting(&self) -> &[T::Key] {
        &self.waiting
    }

    /// Adds a waiting log to the group, and puts the extents into `out` that the owner has to copy
    /// into frames. A log that the journal can no longer take is woken, and so gets another route.
    #[inline]
    pub fn add_log(
        &mut self,
        logs: &mut T,
        fences: &mut JournalFences,
        key: T::Key,
        out: &mut Vec<SegmentExtent>,
    ) {
        assert_eq!(self.phase, GroupCommitPhase::Building);
        assert!(out.is_empty(), "the extents of the previous log were taken");
        let Some(LogMut { topic_partition, log, usage }) = logs.log_mut(key, self.kind) else {
            return;
        };
        assert!(usage.is_waiting, "a log joins a group once");
        usage.is_waiting = false;
        let is_admitted = if log.is_failed() {
            self.closed.is_none()
        } else {
            log.unjournaled_bytes(self.kind).and_then(|it| self.admit(it, log)).is_ok()
        };
        if !is_admitted {
            return logs.wake(key);
        }
        if usage.last_pin.is_none() {
            fences.note_entries(*topic_partition);
        }
        if log.is_failed() {
            usage.last_pin = None;
            self.group.carried.push((key, self.space.next_pin()));
        }
        log.unjournaled(self.kind, out);
        for extent in out {
            self.space.pin(key, usage, extent);
            self.group.extents.push((key, extent.clone()));
        }
    }

    /// Whether the group has had a setback, so that the owner must write no further frame.
    #[inline]
    pub fn has_setback(&self) -> bool {
        self.group.setback.is_some()
    }

    /// Finds the place for a frame of `size` bytes. If there is none, the group has a setback.
    #[inline]
    pub fn place_frame(&mut self, fences: &JournalFences, size: usize) -> Option<FramePlacement> {
        assert_eq!(self.phase, GroupCommitPhase::Building);
        assert!(!self.has_setback(), "no frame follows a missing one");
        assert!(size <= FRAME_BYTES_MAX);
        self.wants_frame = false;
        let at = self.rotation.position(self.space.head());
        let mut end = at + size as u64;
        // Only the last frame of a group is not full. Zeros behind it overlap no write in flight.
        let is_last = size + ENTRY_HEADER_BYTES < FRAME_BYTES_MAX;
        let may_pad =
            is_last || self.kind == JournalKind::Flushed || self.mode == JournalWriteMode::Blocking;
        if may_pad && end > at.next_multiple_of(BLOCK_BYTES) {
            // The kernel would have to read a page that is not cached and is only partly written.
            end = end.next_multiple_of(BLOCK_BYTES);
        }
        let frees_space = self.group.extents.is_empty() || !self.group.carried.is_empty();
        let space = if frees_space { self.space.free() } else { self.spare() };
        if end - at > space {
            self.group.setback = Some(BypassReason::JournalFull);
            return None;
        }
        if self.kind == JournalKind::Flushed && is_last && end > self.rotation.active_size() {
            let growth = GROWTH_BYTES.min(self.space.size / super::FILES as u64);
            end = end.max(at + growth.next_multiple_of(BLOCK_BYTES));
        }
        self.rotation.note_write(end);
        let header = FrameHeader {
            sequence: self.space.head(),
            needed_from: self.group.needed_from,
            era: fences.era(),
        };
        Some(FramePlacement { at, header, padding: (end - at) as usize - size })
    }

    /// The owner has written or submitted the frame of `size` bytes that was placed last.
    #[inline]
    pub fn frame_issued(&mut self, size: usize) {
        assert_eq!(self.phase, GroupCommitPhase::Building);
        let span = self.kind.span(size);
        self.space.advance(span);
        self.group.bytes += span;
        if self.mode == JournalWriteMode::Submitted {
            self.group.writes_in_flight += 1;
        }
    }

    /// The owner has found no memory for the frame that was placed last.
    pub fn frame_lacks_memory(&mut self) {
        assert_eq!(self.phase, GroupCommitPhase::Building);
        self.group.setback = Some(BypassReason::NoMemory);
    }

    /// A write or the flush has failed. Returns whether the journal has worked until now. A
    /// submitted operation also needs its [`JournalPolicy::operation_done`].
    pub fn operation_failed(&mut self) -> bool {
        assert_ne!(self.phase, GroupCommitPhase::Idle);
        let earlier = self.group.setback.replace(BypassReason::JournalFailed);
        !self.has_failed && earlier != Some(BypassReason::JournalFailed)
    }

    /// The group has all its frames. It ends here, unless writes are in flight.
    #[inline]
    pub fn seal_group(&mut self, now: Instant, logs: &mut T) {
        assert_eq!(self.phase, GroupCommitPhase::Building);
        self.waiting.clear();
        if !self.group.extents.is_empty() {
            self.rotation.note_records(now);
        }
        if self.group.writes_in_flight == 0 {
            self.end_group(now, logs);
        } else {
            self.phase = GroupCommitPhase::Writing;
        }
    }

    /// A submitted write or the flush has ended.
    pub fn operation_done(&mut self, now: Instant, logs: &mut T) -> JournalGroupProgress {
        match self.phase {
            GroupCommitPhase::Idle | GroupCommitPhase::Building => {
                panic!("only a sealed group has completions")
            }
            GroupCommitPhase::Writing => {
                self.group.writes_in_flight -= 1;
                if self.group.writes_in_flight > 0 {
                    return JournalGroupProgress::Wait;
                }
                if self.kind == JournalKind::Flushed && !self.has_setback() {
                    self.phase = GroupCommitPhase::Flushing;
                    return JournalGroupProgress::Flush;
                }
            }
            GroupCommitPhase::Flushing => {}
        }
        self.end_group(now, logs);
        JournalGroupProgress::Ended
    }

    fn end_group(&mut self, now: Instant, logs: &mut T) {
        assert_eq!(self.group.writes_in_flight, 0);
        self.phase = GroupCommitPhase::Idle;
        match self.group.setback.take() {
            None => self.confirm_group(logs),
            Some(reason) => self.abandon_group(now, logs, reason),
        }
    }

    /// Tells the group's logs that the journal has their records.
    fn confirm_group(&mut self, logs: &mut T) {
        if self.group.bytes > 0 {
            self.rotation.release(self.group.needed_from);
            self.has_failed &= self.kind == JournalKind::Flushed;
        }
        for (key, extent) in self.group.extents.drain(..) {
            if let Some(LogMut { log, .. }) = logs.log_mut(key, self.kind) {
                log.journaled(self.kind, &extent);
            }
            logs.wake(key);
        }
        for (key, first_pin) in self.group.carried.drain(..) {
            if let Some(LogMut { usage, .. }) = logs.log_mut(key, self.kind) {
                usage.first_pin = first_pin;
            }
        }
    }

    /// Closes the journal for a while, so that the group's logs write their records themselves.
    fn abandon_group(&mut self, now: Instant, logs: &mut T, reason: BypassReason) {
        for (key, _) in self.group.extents.drain(..) {
            logs.wake(key);
        }
        self.group.carried.clear();
        self.wants_frame = false;
        let is_error = reason == BypassReason::JournalFailed;
        let until = now + if is_error { ERROR_PAUSE } else { SHORTAGE_PAUSE };
        self.has_failed |= is_error;
        self.closed = Some(reason);
        self.pause = Some(JournalPause { until, reason });
    }
}
