//! Open segment files are a bounded cache, so that a shard serves more partitions than it has file
//! descriptors, and no consumer can use them up.
//!
//! Handles for reading are closed oldest first, and after [`READ_HANDLE_LIFE`] in any case. Handles
//! for writing stay open until another log waits for one; then an idle log gives up its own.
//!
//! Invariant: a lack of descriptors delays a log's operation and never fails it, unless the broker
//! is stopping.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ringlog_machines::slab::Key;
use ringlog_shard::fs::File;
use ringlog_storage::{DiskOp, FileId};

use super::segment_file::{SegmentFile, Way};
use super::{Part, ShardCore, Shell};
use crate::config::Io;
use crate::memory::LogWrite;

/// Descriptors that a log may need: two to write (direct and buffered) and one to read.
const PER_LOG: usize = 3;
/// A shard reserves descriptors for this many more logs than it has: for segments that roll, and
/// for several readers of one log.
const SPARE_LOGS: usize = 32;
/// A shard with more logs opens no second handle for buffered writes.
const BUFFERED_LOGS_MAX: usize = 1024;
/// A read handle is closed this long after it was opened; opening it again costs microseconds.
const READ_HANDLE_LIFE: Duration = Duration::from_secs(10);
/// Logs that are asked for their handle in one turn: bounds the turn while none is idle.
const EVICTIONS_PER_TURN: usize = 64;

/// File system work of a log for a helper thread. It can be repeated.
pub type FileJob = Box<dyn Fn() -> io::Result<Option<SegmentFile>> + Send>;

/// Descriptors that count as open until this is dropped.
#[derive(Debug)]
pub struct Lease {
    count: usize,
    open: Arc<AtomicUsize>,
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.open.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// The open segment files of one shard.
#[derive(Default)]
pub(super) struct Handles {
    /// Descriptors that the shard has reserved.
    budget: usize,
    /// Descriptors that are open for writing, or being opened.
    writing: Arc<AtomicUsize>,
    /// Requests to open a segment for writing that wait for the budget, oldest first.
    pub waiting: VecDeque<(Key, DiskOp<LogWrite>)>,
    /// Logs that are asked for their handle next.
    candidates: Vec<Key>,
    reading: BTreeMap<(Key, FileId), File>,
    /// When each read handle was opened, oldest first. Some may be closed already.
    opened: VecDeque<(Instant, (Key, FileId))>,
    /// Jobs that found no descriptor, by token: they are repeated at the next tick.
    pub retries: Vec<(u64, FileJob)>,
}

impl Handles {
    /// Whether another segment may be opened for writing.
    pub fn has_room(&self) -> bool {
        self.writing.load(Ordering::Relaxed) < (self.budget / PER_LOG * 2).max(2)
    }

    /// How to open a segment for writing on a shard of so many logs, and the descriptors for it.
    pub fn lease(&self, io: Io, logs: usize) -> (Io, Arc<Lease>) {
        let is_scarce = logs > BUFFERED_LOGS_MAX.min(self.budget / PER_LOG);
        let io = if io == Io::Auto && is_scarce { Io::Direct } else { io };
        let count = if io == Io::Auto { 2 } else { 1 };
        self.writing.fetch_add(count, Ordering::Relaxed);
        (io, Arc::new(Lease { count, open: Arc::clone(&self.writing) }))
    }

    /// Keeps a handle for reading; the oldest makes room for it.
    pub fn keep_reader(&mut self, now: Instant, segment: (Key, FileId), file: File) {
        while self.opened.len() >= self.budget / PER_LOG && self.close_oldest_reader() {}
        if self.reading.insert(segment, file).is_none() {
            self.opened.push_back((now, segment));
        }
    }

    /// Closes the read handles of a log: deleted files take space until then.
    pub fn close_readers(&mut self, slot: Key) {
        let of_log = (slot, FileId(0))..=(slot, FileId(u32::MAX));
        self.reading.extract_if(of_log, |_, _| true).for_each(drop);
    }

    fn close_oldest_reader(&mut self) -> bool {
        self.opened.pop_front().map(|(_, segment)| self.reading.remove(&segment)).is_some()
    }
}

impl Shell {
    /// A handle to read that segment with, if one is open.
    pub(super) fn read_handle(&self, slot: Key, id: FileId) -> Option<File> {
        let writing = self.logs.get(slot)?.file(id).map(|file| &file.main);
        writing.or(self.handles.reading.get(&(slot, id))).cloned()
    }

    /// Reserves descriptors for as many logs as the shard has now.
    pub(super) fn reserve_descriptors(&mut self) {
        let wanted = (self.logs.len() + SPARE_LOGS) * PER_LOG;
        let (held, shards) = (self.handles.budget, self.shared.config.shards);
        if wanted != held {
            self.handles.budget = self.shared.connections.reserve_descriptors(held, wanted, shards);
        }
    }

    /// Once a tick: closes old read handles, and repeats what found no descriptor.
    pub(super) fn tend_handles(&mut self, core: &mut ShardCore) {
        self.reserve_descriptors();
        let handles = &mut self.handles;
        let life = if handles.retries.is_empty() { READ_HANDLE_LIFE } else { Duration::ZERO };
        while handles.opened.front().is_some_and(|(at, _)| *at + life <= core.now()) {
            handles.close_oldest_reader();
        }
        for (token, job) in handles.retries.drain(..) {
            super::logs::run_apart(core, token, job);
        }
    }

    /// Opens the segments that wait, as far as idle logs give up their handles.
    pub(super) fn open_waiting_segments(&mut self, core: &mut ShardCore) {
        let mut evictions = 0..EVICTIONS_PER_TURN;
        while !self.handles.waiting.is_empty() {
            if self.handles.has_room() {
                let (slot, op) = self.handles.waiting.pop_front().expect("one waits");
                self.submit_op(core, slot, op, Way::Main, Part::None, false);
            } else if evictions.next().is_some() {
                self.evict_write_handle();
            } else {
                return;
            }
        }
    }

    fn evict_write_handle(&mut self) {
        if self.handles.candidates.is_empty() {
            let is_open = |slot: &Key| self.logs.get(*slot).is_some_and(|it| !it.files.is_empty());
            self.handles.candidates = self.logs.keys().filter(is_open).collect();
        }
        let Some(slot) = self.handles.candidates.pop() else { return };
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        let log = &mut hosted.partition.log;
        // Only an open handle is sure to learn that the kernel's write-back has failed.
        let is_buffered = hosted.files.iter().any(|(_, file)| file.is_buffered());
        if is_buffered && log.flushed_offset() < log.written_offset() {
            log.checkpoint();
            self.touch(slot);
        } else if let Some(id) = log.release_file() {
            hosted.files.retain(|(other, _)| *other != id);
        }
    }
}
