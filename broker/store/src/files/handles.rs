//! Open segment files are a bounded cache, so that a shard serves more partitions than it has file
//! descriptors, and no consumer can use them up.
//!
//! Read handles are closed oldest first, and at the latest after [`READ_HANDLE_TTL`]. Write handles
//! stay open until another log needs a descriptor. Then an idle log closes its handle.
//!
//! Invariant: a lack of descriptors delays a log's operation and never fails it, unless the broker
//! is stopping.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_net::connections::{ConnectionQuotas, spare_descriptors};
use ringlog_partition::slab::LogKey;
use ringlog_shard::fs::File;
use ringlog_storage::FileId;

use crate::files::read_cache::SegmentKey;
use crate::files::segment_file::{Lease, SegmentFile};

/// Descriptors that a log may need: two to write while it rolls, and one to read.
const PER_LOG: usize = 3;
/// A read handle is closed this long after it was opened; opening it again costs microseconds.
const READ_HANDLE_TTL: Duration = Duration::from_secs(10);

/// File system work of a log for a helper thread. It can be repeated.
pub type FileJob = Box<dyn Fn() -> io::Result<Option<SegmentFile>> + Send>;

/// The open segment files of one shard.
#[derive(Default)]
pub struct FileHandles {
    /// Descriptors that the shard has reserved.
    reserved: usize,
    /// The part of `reserved` that is for files.
    budget: usize,
    /// How many connections the shard has made to other brokers. They need descriptors too.
    pub peer_connections: usize,
    /// Its clones count the descriptors that are open for writing, or being opened.
    pub writing: Lease,

    reading: BTreeMap<SegmentKey, File>,
    /// When each read handle was opened, oldest first. Some may be closed already.
    opened: VecDeque<(Instant, SegmentKey)>,
}

impl FileHandles {
    /// Whether another segment may be opened for writing.
    pub fn has_capacity(&self) -> bool {
        // Writers get 2 of each log's descriptors. The count includes `self.writing` itself, which
        // stands for the segment that is about to be opened.
        Arc::strong_count(&self.writing) <= (self.budget / PER_LOG * 2).max(2)
    }

    /// Keeps a handle for reading; the oldest makes room for it.
    pub fn keep_reader(&mut self, now: Instant, segment: SegmentKey, file: File) {
        while self.opened.len() >= self.budget / PER_LOG && !self.opened.is_empty() {
            self.close_oldest_reader();
        }
        if self.reading.insert(segment, file).is_none() {
            self.opened.push_back((now, segment));
        }
    }

    /// Closes the read handles of a log: deleted files take space until then.
    pub fn close_readers(&mut self, log_key: LogKey) {
        let of_log = SegmentKey { log_key, file: FileId(0) }..=SegmentKey {
            log_key,
            file: FileId(u32::MAX),
        };
        self.reading.extract_if(of_log, |_, _| true).for_each(drop);
    }

    /// An open handle for reading that segment, if there is one.
    pub fn reader(&self, segment: SegmentKey) -> Option<&File> {
        self.reading.get(&segment)
    }

    /// Reserves descriptors for a shard that has `logs` logs and is one of `shards`. Call it again
    /// when a file is to be opened, because the reserve follows the files that are in use.
    pub fn reserve(&mut self, connections: &ConnectionQuotas, shards: usize, logs: usize) {
        // Each log can always have one file open for writing. What the logs only might need is left
        // to the connections, which would otherwise be refused while most descriptors are free.
        let writers = (Arc::strong_count(&self.writing) - 1).max(logs);
        let in_use = (writers * PER_LOG).div_ceil(2).max(self.reading.len() * PER_LOG);
        let for_logs = in_use.min(logs * PER_LOG);
        let wanted = for_logs + spare_descriptors(shards) + self.peer_connections;
        if wanted != self.reserved {
            self.reserved = connections.reserve_descriptors(self.reserved, wanted, shards);
        }
        self.budget = self.reserved.saturating_sub(self.peer_connections);
    }

    /// Closes old read handles, or all of them if descriptors have run out.
    pub fn expire_readers(&mut self, now: Instant, have_run_out: bool) {
        let life = if have_run_out { Duration::ZERO } else { READ_HANDLE_TTL };
        while self.opened.front().is_some_and(|(at, _)| *at + life <= now) {
            self.close_oldest_reader();
        }
    }

    fn close_oldest_reader(&mut self) {
        if let Some((_, segment)) = self.opened.pop_front() {
            self.reading.remove(&segment);
        }
    }
}
