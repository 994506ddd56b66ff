//! The cache of records that were read from the disk.
//!
//! An entry is a *run*: the consecutive batches that one disk read has found and verified. A run
//! stays in its read buffer, so a hit needs no copy, no checksum, no index and no open file.
//!
//! Runs and written chunks share the pool, and the least recently used of them is evicted first.
//! There is one exception, as in the 2Q algorithm. When the runs that only one reader has used take
//! more than [`SCAN_SHARE`], they are evicted before anything else. So a long scan recycles its own
//! memory.
//!
//! Invariants:
//! - A run is found only through its [`SegmentKey`], and only for a read that the log has planned.
//!   A log gets a new key when it is truncated or reopened, and a compacted segment gets a new
//!   [`FileId`]. So no plan leads to an outdated run, even before that run is freed.
//! - No run lies within another. So only the last run that starts at or before an offset can be the
//!   one to serve it.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::{Bound, Range};

use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::Slice;
use ringlog_storage::FileId;
use ringlog_wire::batch::BatchHeader;

/// When memory is needed, runs that only one reader has used may keep 1/4 of the pool. Consumers of
/// the same records share their disk reads as long as they are less than this far apart.
const SCAN_SHARE: usize = 4;
/// Read-ahead stops while runs that no reader has finished take 1/8 of the pool. This must be less
/// than [`SCAN_SHARE`], or runs would be evicted before their readers come back for them.
const AHEAD_SHARE: usize = 8;

/// A segment of an open log: the log's key and the segment's file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentKey {
    /// The segment's log.
    pub log_key: LogKey,
    /// Its file.
    pub file: FileId,
}

impl SegmentKey {
    pub(crate) fn at(self, offset: i64) -> SegmentOffset {
        SegmentOffset { segment: self, offset }
    }
}

/// An offset in a segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SegmentOffset {
    pub segment: SegmentKey,
    pub offset: i64,
}

/// The place in a segment's file where a run ends and the next batch begins.
#[derive(Clone, Copy, Debug)]
pub struct CachedBatchesEnd {
    /// The offset after the run's last batch.
    pub offset: i64,
    /// The position after that batch.
    pub position: u64,
}

/// The batches that the cache has for a read.
#[derive(Debug)]
pub struct CacheHit {
    /// Whole batches. The only slice is empty if the first batch lies beyond the read's end offset.
    pub slices: Vec<Slice>,
    /// The offset after the last run that was used, where a sequential reader will need more.
    pub ahead: i64,
    /// The offset after the last batch in `slices`.
    pub next: i64,
}

#[derive(Debug)]
struct CachedBatches {
    batches: Slice,
    end: CachedBatchesEnd,
    /// The capacity of the read buffer.
    memory_bytes: usize,
    /// The offset after the last batch that was served.
    served: i64,
    /// Whether some batch was served twice. Small fetches of one consumer do not count as reuse.
    is_reused: bool,
    /// The pool's clock at the last use.
    used_at: u64,
}

impl CachedBatches {
    /// The range of the batches from offset `from` on that lie below `upto` and fit `bytes_max`,
    /// and the offset after them. With `min_one`, the first batch may have any size.
    fn select(&self, from: i64, upto: i64, bytes_max: usize, min_one: bool) -> (Range<usize>, i64) {
        let mut range = 0..0;
        let mut next = from;
        while range.end < self.batches.len() {
            let header = BatchHeader::parse(&self.batches[range.end..]).expect("it was verified");
            let fits = range.len() + header.size() <= bytes_max || (min_one && range.is_empty());
            if header.last_offset() < from {
                range.start += header.size();
            } else if header.last_offset() < upto && fits {
                next = header.next_offset();
            } else {
                break;
            }
            range.end += header.size();
        }
        (range, next)
    }

    /// The run's part of [`ReadCache::unread_bytes`].
    fn unread_bytes(&self) -> usize {
        if self.served < self.end.offset { self.memory_bytes } else { 0 }
    }
}

/// Runs in the order of their eviction.
#[derive(Debug, Default)]
struct EvictionQueue {
    by_age: BTreeSet<(u64, SegmentOffset)>,
    memory_bytes: usize,
}

/// The runs of one shard. Every `now` is
/// [`BufferPool::clock`](ringlog_shard::buf::BufferPool::clock).
#[derive(Debug, Default)]
pub struct ReadCache {
    /// The runs, by the first offset that they can serve.
    runs: BTreeMap<SegmentOffset, CachedBatches>,
    used_once: EvictionQueue,
    reused: EvictionQueue,
    /// The memory of the runs whose last batch has not been served yet.
    unread_bytes: usize,
}

impl ReadCache {
    /// The bytes of the pool that the cache holds.
    pub fn memory_bytes(&self) -> usize {
        self.used_once.memory_bytes + self.reused.memory_bytes
    }

    /// Whether more may be read than a fetch asks for, in a pool of `budget` bytes.
    pub fn may_read_ahead(&self, budget: usize) -> bool {
        self.unread_bytes < budget / AHEAD_SHARE
    }

    /// The key of the run that can serve this offset.
    pub fn find(&self, at: SegmentOffset) -> Option<SegmentOffset> {
        self.last_run(at).filter(|(_, run)| at.offset < run.end.offset).map(|(key, _)| *key)
    }

    /// The end of the run that a read from this offset would continue.
    pub fn continued(&self, at: SegmentOffset) -> Option<CachedBatchesEnd> {
        self.last_run(at).map(|(_, run)| run.end).filter(|end| end.offset == at.offset)
    }

    fn last_run(&self, at: SegmentOffset) -> Option<(&SegmentOffset, &CachedBatches)> {
        self.runs.range(at.segment.at(i64::MIN)..=at).next_back()
    }

    /// Keeps the verified `batches` that a read from `start` has found. They lie in a buffer of
    /// `memory_bytes`. Afterwards [`ReadCache::read`] finds them.
    pub fn insert(
        &mut self,
        start: SegmentOffset,
        batches: Slice,
        end: CachedBatchesEnd,
        memory_bytes: usize,
        now: u64,
    ) {
        if self.last_run(start).is_some_and(|(_, run)| run.end.offset >= end.offset) {
            return;
        }
        while let Some((&key, run)) = self.runs.range(start..start.segment.at(end.offset)).next()
            && run.end.offset <= end.offset
        {
            self.take(key);
        }
        let run = CachedBatches {
            batches,
            end,
            memory_bytes,
            served: start.offset,
            is_reused: false,
            used_at: now,
        };
        self.put(start, run);
    }

    /// Reads batches below `upto`, starting with the batch that holds the offset `from`. They total
    /// at most `bytes_max`, but the first batch may have any size.
    pub fn read(
        &mut self,
        start: SegmentOffset,
        upto: i64,
        bytes_max: usize,
        now: u64,
    ) -> Option<CacheHit> {
        let segment = start.segment;
        let mut from = start.offset;
        let mut hit = CacheHit { slices: Vec::new(), ahead: from, next: from };
        let mut left = bytes_max;
        while let Some(key) = self.find(segment.at(from)) {
            let is_first = hit.slices.is_empty();
            let (range, next) = self.runs[&key].select(from, upto, left, is_first);
            if range.is_empty() && !is_first {
                break;
            }
            let mut run = self.take(key);
            left = left.saturating_sub(range.len());
            hit.slices.push(run.batches.slice(range));
            hit.ahead = run.end.offset;
            hit.next = next;
            run.is_reused |= from < run.served;
            run.served = run.served.max(next);
            run.used_at = now;
            self.put(key, run);
            if next < hit.ahead {
                break;
            }
            from = next;
        }
        (!hit.slices.is_empty()).then_some(hit)
    }

    /// Evicts a run from a pool of `budget` bytes. Returns false if there is no run, or if the
    /// written chunk with the serial number `rival` should be evicted instead.
    pub fn evict(&mut self, budget: usize, rival: Option<u64>) -> bool {
        let once = self.used_once.by_age.first();
        let reused = self.reused.by_age.first();
        let victim = if self.used_once.memory_bytes > budget / SCAN_SHARE {
            once
        } else {
            let oldest = once.into_iter().chain(reused).min();
            oldest.filter(|(used_at, _)| rival.is_none_or(|serial| *used_at < serial))
        };
        victim.copied().map(|(_, key)| self.take(key)).is_some()
    }

    /// Frees the runs of the segments that `is_gone` selects.
    pub fn free_segments(&mut self, is_gone: impl Fn(SegmentKey) -> bool) {
        let mut after = Bound::Unbounded;
        while let Some((&key, _)) = self.runs.range((after, Bound::Unbounded)).next() {
            if is_gone(key.segment) {
                drop(self.take(key))
            } else {
                after = Bound::Excluded(key.segment.at(i64::MAX));
            }
        }
    }

    fn queue_of(&mut self, run: &CachedBatches) -> &mut EvictionQueue {
        if run.is_reused { &mut self.reused } else { &mut self.used_once }
    }

    fn put(&mut self, key: SegmentOffset, run: CachedBatches) {
        self.unread_bytes += run.unread_bytes();
        let queue = self.queue_of(&run);
        queue.memory_bytes += run.memory_bytes;
        queue.by_age.insert((run.used_at, key));
        assert!(self.runs.insert(key, run).is_none(), "no run lies within another");
    }

    fn take(&mut self, key: SegmentOffset) -> CachedBatches {
        let run = self.runs.remove(&key).expect("the run was just found");
        self.unread_bytes -= run.unread_bytes();
        let queue = self.queue_of(&run);
        queue.memory_bytes -= run.memory_bytes;
        queue.by_age.remove(&(run.used_at, key));
        run
    }
}
