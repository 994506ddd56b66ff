//! Writes one journal. The records of all logs that wait form a *group*, which is acknowledged as a
//! whole. The shard writes the cached journal itself, because io_uring would wake a thread for each
//! buffered write. The flushed journal has one group on the ring while the next one accumulates. So
//! has the cached journal of one of several disks, because a hanging disk would stop the shard.

use std::io;
use std::time::{Duration, Instant};

use ringlog_dirs::log_dirs::LogDirs;
use ringlog_dirs::scheduler::Class;
use ringlog_ids::DirIndex;
use ringlog_metrics::DiskKindOf;
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::CHUNK_BYTES_MAX;
use ringlog_shard::fs::File;
use ringlog_storage::journal::{
    ENTRY_HEADER_BYTES, Entry, FRAME_HEADER_BYTES, FrameBuilder, FrameHeader, Kind, Name,
};
use ringlog_storage::{BLOCK_BYTES, Extent, LogConfig};

use super::room::Room;
use crate::context::Context;
use crate::context::disk::DiskWork;
use crate::context::logs::Hosted;
use crate::memory::pool::piece_sizes;

/// The size of the largest frame. It stays in the CPU's cache between its copy, its checksum and
/// its write.
const FRAME_BYTES_MAX: usize = 256 << 10;
/// How long a journal is left out after it had no room or no memory for a group. It is also the
/// time between two searches for failed logs.
const SHORTAGE_PAUSE: Duration = Duration::from_millis(10);
/// How long the cached journal is left out after a failed write.
const ERROR_PAUSE: Duration = Duration::from_secs(1);

/// Why a group was not journaled.
enum Setback {
    Shortage,
    Error(io::Error),
}

/// The records that are being written.
#[derive(Default)]
struct Group {
    extents: Vec<(LogKey, Extent)>,
    /// The failed logs whose records are copied again, each with the number of its first new pin.
    carried: Vec<(LogKey, u64)>,
    /// How many operations are on the ring.
    in_flight: usize,
    setback: Option<Setback>,
}

/// One journal of a shard.
pub struct Journal {
    name: Name,
    file: File,
    /// Whether the journal is written through the ring.
    is_on_ring: bool,
    pub room: Room,
    frame: FrameBuilder,
    /// A buffer for one log's extents; only its capacity is kept.
    extents: Vec<Extent>,
    /// The logs that wait for the next group.
    waiting: Vec<LogKey>,
    group: Group,
    /// Whether the journal may be written in this turn.
    is_usable: bool,
    /// Whether the last group has met a disk error.
    pub has_failed: bool,
    closed_until: Option<Instant>,
    /// When the last group was written, and its bytes.
    last_write: Option<(Instant, u64)>,
    /// The size of the file.
    file_bytes: u64,
    next_search: Option<Instant>,
}

impl Journal {
    pub fn new(dirs: &LogDirs, dir: DirIndex, name: Name, file: File) -> Journal {
        Journal {
            name,
            file,
            is_on_ring: name.kind == Kind::Flushed || dirs.are_several(),
            room: Room::new(dir, name.kind, dirs.open[dir].journal_bytes),
            frame: FrameBuilder::default(),
            extents: Vec::new(),
            waiting: Vec::new(),
            group: Group::default(),
            is_usable: false,
            has_failed: false,
            closed_until: None,
            last_write: None,
            file_bytes: 0,
            next_search: None,
        }
    }

    /// Frees room, and decides whether the journal may be written in this turn. A journal that is
    /// not `is_wanted` has all of its logs written.
    pub fn prepare(&mut self, cx: &mut Context<'_>, is_wanted: bool) {
        let room = &mut self.room;
        let now = Some(cx.core.now());
        room.release(cx.logs);
        let half_a_lap_ago = room.head.saturating_sub(room.size / 2);
        room.demand(cx.logs, if is_wanted { half_a_lap_ago } else { u64::MAX }, usize::MAX);
        // After an error, a flush may succeed although the file has lost data.
        let is_ruined = self.has_failed && self.name.kind == Kind::Flushed;
        self.is_usable = is_wanted && !is_ruined && self.closed_until <= now;
        if self.is_usable && room.tail() < half_a_lap_ago && self.next_search <= now {
            self.carry_failed_logs(cx);
        }
    }

    /// Whether the journal accepts this many new bytes of one log.
    fn is_open_for(&self, bytes: u64, config: &LogConfig) -> bool {
        // The disk sees each byte of the flushed journal twice, which a large write is not worth.
        let bytes_max = match self.name.kind {
            Kind::Cached => self.room.size / 16,
            Kind::Flushed => config.gather_bytes,
        };
        self.is_usable && self.room.spare() > self.room.size / 64 && bytes <= bytes_max
    }

    /// If a failed log holds the oldest pin, queues all failed logs for a new copy of their
    /// records. If they have too many, the journal fills up and the other logs do without it.
    fn carry_failed_logs(&mut self, cx: &mut Context<'_>) {
        let dir = self.room.dir;
        let failed =
            |slot| cx.logs.get(slot).filter(|it| it.dir == dir && it.partition.log.is_failed());
        if self.room.oldest().and_then(failed).is_none() || !self.group.carried.is_empty() {
            return;
        }
        self.next_search = Some(cx.core.now() + SHORTAGE_PAUSE);
        let bytes =
            |slot| failed(slot).map_or(0, |it| it.partition.log.dependent_bytes(self.name.kind));
        if cx.logs.keys().map(bytes).sum::<u64>() <= self.room.free() / 2 {
            for slot in cx.logs.keys().filter(|slot| bytes(*slot) > 0).collect::<Vec<_>>() {
                self.enqueue(slot, cx.logs.get_mut(slot).expect("it is listed"));
            }
        }
    }

    /// Whether the journal takes care of a log's records. If so, they join the next group.
    pub fn accepts(&mut self, slot: LogKey, hosted: &mut Hosted) -> bool {
        let log = &hosted.partition.log;
        match log.journal_backlog(self.name.kind) {
            Some(0) => true,
            Some(bytes) if self.is_open_for(bytes, log.config()) => {
                self.enqueue(slot, hosted);
                true
            }
            _ => false,
        }
    }

    fn enqueue(&mut self, slot: LogKey, hosted: &mut Hosted) {
        if !std::mem::replace(&mut hosted.journals[self.name.kind as usize].is_waiting, true) {
            self.waiting.push(slot);
        }
    }

    /// When [`Journal::write`] has something to do.
    pub fn deadline(&self, cx: &Context<'_>) -> Option<Instant> {
        let delayed = |(at, bytes)| at + self.room.delay(cx.logs, bytes);
        let has_work = !self.waiting.is_empty() && self.group.in_flight == 0;
        has_work.then(|| self.last_write.map_or(cx.core.now(), delayed))
    }

    /// Writes the next group, if there is one and its time has come. Returns whether it did.
    pub fn write(&mut self, cx: &mut Context<'_>) -> bool {
        let now = cx.core.now();
        let head = self.room.head;
        if self.deadline(cx).is_none_or(|at| at > now) {
            return false;
        }
        let mut waiting = std::mem::take(&mut self.waiting);
        for (index, slot) in waiting.iter().enumerate() {
            cx.logs.prefetch_ahead(waiting[index..].iter());
            self.add_log(cx, *slot);
        }
        waiting.clear();
        self.waiting = waiting;
        self.end_frame(cx);
        self.last_write = Some((now, self.room.head - head));
        self.room.pace(cx.logs, self.room.head - head);
        cx.disk.dirs[self.room.dir].scheduler.note_write(now);
        if self.group.in_flight == 0 {
            self.end_group(cx);
        }
        true
    }

    fn add_log(&mut self, cx: &mut Context<'_>, slot: LogKey) {
        let Some(hosted) = cx.logs.get_mut(slot) else { return };
        let kind = self.name.kind;
        let log = &mut hosted.partition.log;
        let usage = &mut hosted.journals[kind as usize];
        usage.is_waiting = false;
        let may_add =
            || log.journal_backlog(kind).is_some_and(|it| self.is_open_for(it, log.config()));
        if !self.is_usable || !(log.is_failed() || may_add()) {
            // The log is offered again, and then writes its records itself.
            return cx.logs.touch(slot);
        }
        if usage.last_pin.is_none() {
            cx.disk.dirs[self.room.dir].fences.note_entries(hosted.of);
        }
        if log.is_failed() {
            usage.last_pin = None;
            self.group.carried.push((slot, self.room.next_pin()));
        }
        let mut extents = std::mem::take(&mut self.extents);
        log.unjournaled(kind, &mut extents);
        for extent in &extents {
            self.room.pin(slot, usage, extent);
        }
        for extent in extents.drain(..) {
            self.add_extent(cx, slot, &extent);
            self.group.extents.push((slot, extent));
        }
        self.extents = extents;
    }

    fn add_extent(&mut self, cx: &mut Context<'_>, slot: LogKey, extent: &Extent) {
        let Extent { file, base_offset, end_offset, .. } = *extent;
        let mut left = extent.positions.clone();
        while !left.is_empty() && self.group.setback.is_none() {
            let room = FRAME_BYTES_MAX.saturating_sub(self.frame.size() + ENTRY_HEADER_BYTES);
            if room == 0 {
                self.end_frame(cx);
                continue;
            }
            let hosted = cx.logs.get(slot).expect("no log leaves while a group is built");
            let slice = hosted.partition.log.slice_at(file, left.start);
            let bytes = &slice[..slice.len().min(room).min((left.end - left.start) as usize)];
            let topic = hosted.of.topic;
            let partition = hosted.of.index;
            let position = left.start as u32;
            self.frame.push(&Entry { topic, partition, base_offset, end_offset, position, bytes });
            left.start += bytes.len() as u64;
        }
    }

    fn end_frame(&mut self, cx: &mut Context<'_>) {
        if self.frame.size() > FRAME_HEADER_BYTES {
            self.group.setback = self.write_frame(cx).err();
            self.frame.clear();
        }
    }

    /// Writes the frame, or submits its write. The last frame of a lap reaches past the journal's
    /// size, and the next lap leaves as many bytes unused at the start of the file.
    fn write_frame(&mut self, cx: &mut Context<'_>) -> Result<(), Setback> {
        let Name { salt, kind, .. } = self.name;
        let size = self.frame.size();
        let at = self.room.head % self.room.size;
        let mut end = at + size as u64;
        // Only the last frame of a group is not full. Zeros behind it overlap no write in flight.
        let is_last = size + ENTRY_HEADER_BYTES < FRAME_BYTES_MAX;
        let may_pad = is_last || kind == Kind::Flushed || !self.is_on_ring;
        if may_pad && end > at.next_multiple_of(BLOCK_BYTES) {
            // The kernel would have to read a page that is not cached and is only partly written.
            end = end.next_multiple_of(BLOCK_BYTES);
        }
        let room = if self.group.carried.is_empty() { self.room.spare() } else { self.room.free() };
        if end - at > room {
            return Err(Setback::Shortage);
        }
        if kind == Kind::Flushed && end > self.file_bytes {
            // A flush is slower when the file has grown, so it grows by the largest possible write.
            if is_last {
                end = (at + CHUNK_BYTES_MAX as u64).min(self.room.size).max(end);
            }
            self.file_bytes = end;
        }
        let sequence = self.room.head;
        let needed_from = self.room.tail();
        let header =
            FrameHeader { sequence, needed_from, era: cx.disk.dirs[self.room.dir].fences.era };
        let bytes = self.frame.finish(salt, header, (end - at) as usize - size);
        if !self.is_on_ring {
            let begun = cx.counters.disk_begun(DiskKindOf::Journal, cx.core.read_clock());
            let result = self.file.write_at(at, bytes);
            cx.counters.disk_ended(
                begun,
                cx.core.read_clock(),
                result.is_ok().then_some(size as u64),
            );
            result.map_err(Setback::Error)?;
        } else {
            cx.make_room(bytes.len());
            let chunk = piece_sizes(bytes.len()).next().and_then(|it| cx.core.pool().take(it));
            let mut chunk = chunk.ok_or(Setback::Shortage)?;
            chunk.append(bytes);
            let token = self.begin_operation(cx, DiskKindOf::Journal);
            cx.core.write(&self.file, at, chunk.into(), token);
        }
        self.room.head += kind.span(size);
        Ok(())
    }

    fn begin_operation(&mut self, cx: &mut Context<'_>, kind: DiskKindOf) -> u64 {
        self.group.in_flight += 1;
        let begun = cx.counters.disk_begun(kind, cx.core.read_clock());
        let ticket = cx.disk.dirs[self.room.dir].scheduler.begin(cx.core.now(), Class::Commit, 0);
        cx.disk.in_flight.insert(DiskWork::Journal(self.name.kind, begun, ticket)).to_u64()
    }

    /// An operation of the group has ended. In the flushed journal, a flush follows the last write.
    pub fn disk_done(&mut self, cx: &mut Context<'_>, kind: DiskKindOf, result: io::Result<()>) {
        self.group.in_flight -= 1;
        if let Err(error) = result {
            self.group.setback = Some(Setback::Error(error));
        }
        if self.group.in_flight > 0 {
            return;
        }
        let is_complete = kind == DiskKindOf::Flush || self.name.kind == Kind::Cached;
        if is_complete || self.group.setback.is_some() {
            return self.end_group(cx);
        }
        let token = self.begin_operation(cx, DiskKindOf::Flush);
        cx.core.sync(&self.file, token);
    }

    /// Tells the group's logs that the journal has their records. After a setback the journal
    /// closes, so that the logs write these records themselves.
    fn end_group(&mut self, cx: &mut Context<'_>) {
        let kind = self.name.kind;
        let setback = self.group.setback.take();
        for (slot, extent) in self.group.extents.drain(..) {
            if let (None, Some(hosted)) = (&setback, cx.logs.get_mut(slot)) {
                hosted.partition.log.journaled(kind, &extent);
                self.has_failed = false;
            }
            cx.logs.touch(slot);
        }
        for (slot, first_pin) in self.group.carried.drain(..) {
            if let (None, Some(hosted)) = (&setback, cx.logs.get_mut(slot)) {
                hosted.journals[kind as usize].first_pin = first_pin;
            }
        }
        let pause = match setback {
            None => return,
            Some(Setback::Shortage) => SHORTAGE_PAUSE,
            Some(Setback::Error(error)) => {
                if !std::mem::replace(&mut self.has_failed, true) {
                    let what =
                        "a journal cannot be written, so producers are slower: check the disk";
                    let dir = &cx.shared.dirs.open[self.room.dir].path;
                    let shard = self.name.shard;
                    tracing::error!(dir, shard, kind = kind.name(), %error, "{what}");
                }
                ERROR_PAUSE
            }
        };
        self.is_usable = false;
        self.closed_until = Some(cx.core.now() + pause);
    }
}
