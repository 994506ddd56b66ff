//! The cache of records that are no longer in their log's chunks.
//!
//! An entry is a *run*: the consecutive batches that one disk read has found and verified. A run
//! stays in its read buffer, so a hit needs no copy, no checksum, no index and no open file.
//!
//! Runs and written chunks share the pool, and the least recently used of them is evicted first.
//! There is one exception, as in the 2Q algorithm. When the runs that only one reader has used take
//! more than [`SCAN_SHARE`], they are evicted before anything else. So a long scan recycles its own
//! memory.
//!
//! What is evicted from the pool moves to *spare memory*, which Linux takes back when it needs it.
//! The batches of an evicted chunk become a run there. Spare memory gives up the runs that only one
//! reader has used before all others, and the newest of them first. So a scan that does not fit
//! displaces nothing, and the part of it that fits is still there for the next scan. Memory comes
//! back only in whole pages, so the runs that share a page go together.
//!
//! Invariants:
//! - A run is found only through its [`SegmentKey`], and only for a read that the log has planned.
//!   A log gets a new key when it is truncated or reopened, and a compacted segment gets a new
//!   [`FileId`]. So no plan leads to an outdated run, even before that run is freed.
//! - No run lies within another. So only the last run that starts at or before an offset can be the
//!   one to serve it.

mod run;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

use ringlog_metrics::spare_memory::SpareMemoryCounters;
use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::{BufferPool, PoolPage, Slice};
use ringlog_storage::{FileId, WrittenBatches};
use ringlog_wire::batch::parts_in;

pub use self::run::{CachedBatchesEnd, RunSlices};
use self::run::{Run, RunMemory, Selection, select};

/// When memory is needed, runs that only one reader has used may keep 1/4 of the pool. Consumers of
/// the same records share their disk reads as long as they are less than this far apart.
const SCAN_SHARE: usize = 4;
/// Read-ahead stops while runs that no reader has finished take 1/8 of the pool. This must be less
/// than [`SCAN_SHARE`], or runs would be evicted before their readers come back for them.
const AHEAD_SHARE: usize = 8;
/// About the heap that a run takes, in bytes: its entries here and in the pool, in half-full trees.
const RUN_HEAP_BYTES: usize = 512;
/// The most segments and runs that a tick looks at. Freeing a run can take a system call of 10 µs.
const SWEPT_MAX: usize = 1024;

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

/// Runs by the time of their last use.
#[derive(Debug, Default)]
struct EvictionQueue {
    by_age: BTreeSet<(u64, SegmentOffset)>,
    pool_bytes: usize,
}

/// The runs in one kind of memory.
#[derive(Debug, Default)]
struct EvictionQueues {
    used_once: EvictionQueue,
    reused: EvictionQueue,
}

/// The runs of one shard.
#[derive(Debug, Default)]
pub struct ReadCache {
    /// The runs, by the first offset that they can serve.
    runs: BTreeMap<SegmentOffset, Run>,
    in_pool: EvictionQueues,
    spare: EvictionQueues,
    /// The runs that have bytes in each page of spare memory.
    by_page: BTreeMap<PoolPage, Vec<SegmentOffset>>,
    /// [`ReadCache::free_segments`] goes on behind this run.
    swept: Option<SegmentOffset>,
    /// The pool's memory in the runs whose last batch has not been served yet.
    unread_bytes: usize,
    /// The most spare memory that the runs may take, in bytes.
    pub spare_bytes_max: usize,
    /// What spare memory has served and lost.
    pub spare_counters: SpareMemoryCounters,
}

impl ReadCache {
    /// The bytes of the pool's budget that the cache holds.
    pub fn memory_bytes(&self) -> usize {
        self.in_pool.used_once.pool_bytes + self.in_pool.reused.pool_bytes
    }

    /// The part of [`ReadCache::memory_bytes`] that one reader has used and finished.
    pub fn scanned_bytes(&self) -> usize {
        self.in_pool.used_once.pool_bytes.saturating_sub(self.unread_bytes)
    }

    /// The heap that describes the runs in spare memory, in bytes. The pool's budget does not limit
    /// their number.
    pub fn spare_heap_bytes(&self) -> usize {
        (self.spare.used_once.by_age.len() + self.spare.reused.by_age.len()) * RUN_HEAP_BYTES
    }

    /// Whether more may be read than a fetch asks for, in a pool of `budget` bytes.
    pub fn may_read_ahead(&self, budget: usize) -> bool {
        self.unread_bytes < budget / AHEAD_SHARE
    }

    /// The key of the run that can serve this offset.
    pub fn find(&self, at: SegmentOffset) -> Option<SegmentOffset> {
        self.last_run(at).filter(|(_, run)| at.offset < run.end.offset).map(|(key, _)| *key)
    }

    /// Whether a run in spare memory can serve this offset.
    pub fn is_in_spare_memory(&self, at: SegmentOffset) -> bool {
        self.find(at).is_some_and(|key| matches!(self.runs[&key].memory, RunMemory::Spare(_)))
    }

    /// The end of the run that a read from this offset would continue.
    pub fn continued(&self, at: SegmentOffset) -> Option<CachedBatchesEnd> {
        self.last_run(at).map(|(_, run)| run.end).filter(|end| end.offset == at.offset)
    }

    fn last_run(&self, at: SegmentOffset) -> Option<(&SegmentOffset, &Run)> {
        self.runs.range(at.segment.at(i64::MIN)..=at).next_back()
    }

    /// Keeps the verified `batches` that a read from `start` has found. Afterwards
    /// [`ReadCache::read`] finds them.
    pub fn insert(
        &mut self,
        pool: &mut BufferPool,
        start: SegmentOffset,
        batches: RunSlices<Slice>,
        end: CachedBatchesEnd,
    ) {
        let memory = RunMemory::Pool(batches);
        let served = start.offset;
        self.add(pool, start, Run { memory, end, served, is_reused: false, used_at: pool.clock() });
    }

    /// Keeps `batches` in spare memory, whose chunk is about to be evicted.
    pub fn insert_written(
        &mut self,
        pool: &mut BufferPool,
        log_key: LogKey,
        batches: WrittenBatches<Slice>,
    ) {
        let WrittenBatches { file, offsets, end_position, slices } = batches;
        let end = CachedBatchesEnd { offset: offsets.end, position: end_position };
        let memory = RunMemory::Pool(slices.into_iter().collect());
        let run = Run { memory, end, served: end.offset, is_reused: true, used_at: pool.clock() };
        self.add_spare(pool, SegmentKey { log_key, file }.at(offsets.start), run);
    }

    /// Moves a run that is not in the cache into spare memory, or drops it.
    fn add_spare(&mut self, pool: &mut BufferPool, start: SegmentOffset, run: Run) {
        let parked_before = pool.parked_bytes();
        if self.spare_bytes_max > 0
            && let Some(run) = run.into_spare(pool)
        {
            self.add(pool, start, run);
            self.limit_spare(pool, parked_before);
        }
    }

    fn add(&mut self, pool: &mut BufferPool, start: SegmentOffset, run: Run) {
        let end = run.end.offset;
        if self.last_run(start).is_some_and(|(_, earlier)| earlier.end.offset >= end) {
            return run.free(pool);
        }
        while let Some((&key, within)) = self.runs.range(start..start.segment.at(end)).next()
            && within.end.offset <= end
        {
            self.remove(pool, key);
        }
        run.spare_pages().for_each(|page| self.by_page.entry(page).or_default().push(start));
        self.put(start, run);
    }

    /// Reads batches below `upto`, starting with the batch that holds the offset `start`. They
    /// total at most `bytes_max`, but the first batch may have any size.
    pub fn read(
        &mut self,
        pool: &mut BufferPool,
        start: SegmentOffset,
        upto: i64,
        bytes_max: usize,
    ) -> Option<CacheHit> {
        let mut slices = Vec::new();
        let mut next = start.offset;
        let mut ahead = next;
        let mut left = bytes_max;
        while next == ahead
            && let Some(key) = self.find(start.segment.at(next))
        {
            let Some(all) = self.runs[&key].slices(pool) else {
                self.spare_counters.misses += 1;
                self.remove(pool, key);
                break;
            };
            let offsets = key.offset..self.runs[&key].end.offset;
            let selection = select(&all, offsets, next..upto, left, slices.is_empty());
            if selection.next == next {
                // The next batch is too large, or lies beyond `upto`.
                if slices.is_empty() {
                    slices.push(all[0].slice(0..0));
                }
                break;
            }
            ahead = self.note_use(key, next, &selection, pool.clock());
            next = selection.next;
            left = left.saturating_sub(selection.range.len());
            slices.extend(parts_in(&all, selection.range).map(|(slice, part)| slice.slice(part)));
        }
        (!slices.is_empty()).then_some(CacheHit { slices, ahead, next })
    }

    /// Notes that a run has served a read that began at `from`. Returns the run's end offset.
    fn note_use(&mut self, key: SegmentOffset, from: i64, served: &Selection, now: u64) -> i64 {
        let mut run = self.take(key);
        if let RunMemory::Spare(_) = run.memory {
            self.spare_counters.served_bytes += served.range.len() as u64;
        }
        run.is_reused |= from < run.served;
        run.served = run.served.max(served.next);
        run.used_at = now;
        let end = run.end.offset;
        self.put(key, run);
        end
    }

    /// Evicts a run from the pool. Returns false if there is no run, or if the written chunk with
    /// the serial number `rival` should be evicted instead.
    pub fn evict(&mut self, pool: &mut BufferPool, rival: Option<u64>) -> bool {
        let EvictionQueues { used_once, reused } = &self.in_pool;
        let victim = if used_once.pool_bytes > pool.budget_bytes() / SCAN_SHARE {
            used_once.by_age.first()
        } else {
            let oldest = used_once.by_age.first().into_iter().chain(reused.by_age.first()).min();
            oldest.filter(|(used_at, _)| rival.is_none_or(|serial| *used_at < serial))
        };
        let Some(&(_, key)) = victim else { return false };
        self.leave_pool(pool, key);
        true
    }

    /// Evicts the oldest run from the pool that only one reader has used, if there is one.
    pub fn evict_scanned(&mut self, pool: &mut BufferPool) -> bool {
        let Some(&(_, key)) = self.in_pool.used_once.by_age.first() else { return false };
        self.leave_pool(pool, key);
        true
    }

    fn leave_pool(&mut self, pool: &mut BufferPool, key: SegmentOffset) {
        let run = self.take(key);
        self.add_spare(pool, key, run);
    }

    /// Gives up one page of spare memory: that of the run whose turn it is. Returns false if there
    /// is none.
    pub fn evict_spare(&mut self, pool: &mut BufferPool) -> bool {
        let victim = self.spare.used_once.by_age.last().or(self.spare.reused.by_age.first());
        let page = victim.and_then(|(_, key)| self.runs[key].spare_pages().next());
        page.map(|page| self.evict_page(pool, page)).is_some()
    }

    /// Gives up the runs of one page that Linux cannot take. Returns false if there is none.
    pub fn evict_stranded(&mut self, pool: &mut BufferPool) -> bool {
        pool.stranded_page().map(|page| self.evict_page(pool, page)).is_some()
    }

    fn evict_page(&mut self, pool: &mut BufferPool, page: PoolPage) {
        assert!(self.by_page.contains_key(&page), "only runs have parked slices");
        while let Some(&key) = self.by_page.get(&page).and_then(|keys| keys.last()) {
            self.remove(pool, key);
        }
    }

    /// Gives up runs until spare memory is within its limit, or has at most `kept_bytes`.
    /// Gigabytes would take long, so the shard follows a lower limit in steps.
    pub fn limit_spare(&mut self, pool: &mut BufferPool, kept_bytes: usize) {
        let kept = self.spare_bytes_max.max(kept_bytes);
        while pool.parked_bytes() > kept && self.evict_spare(pool) {}
    }

    /// Frees the runs of the segments that `is_gone` selects. It goes on where the last call has
    /// ended, and takes [`SWEPT_MAX`] steps.
    pub fn free_segments(&mut self, pool: &mut BufferPool, is_gone: impl Fn(SegmentKey) -> bool) {
        for _ in 0..SWEPT_MAX {
            let after = self.swept.take().map_or(Bound::Unbounded, Bound::Excluded);
            let Some((&key, _)) = self.runs.range((after, Bound::Unbounded)).next() else { return };
            if is_gone(key.segment) {
                self.remove(pool, key);
                self.swept = Some(key);
            } else {
                self.swept = Some(key.segment.at(i64::MAX));
            }
        }
    }

    /// Takes a run out for good.
    fn remove(&mut self, pool: &mut BufferPool, key: SegmentOffset) {
        let run = self.take(key);
        for page in run.spare_pages() {
            let keys = self.by_page.get_mut(&page).expect("the run is listed");
            keys.swap_remove(keys.iter().position(|other| *other == key).expect("it is listed"));
            if keys.is_empty() {
                self.by_page.remove(&page);
            }
        }
        run.free(pool);
    }

    fn queue_of(&mut self, run: &Run) -> &mut EvictionQueue {
        let queues = match run.memory {
            RunMemory::Pool(_) => &mut self.in_pool,
            RunMemory::Spare(_) => &mut self.spare,
        };
        if run.is_reused { &mut queues.reused } else { &mut queues.used_once }
    }

    fn put(&mut self, key: SegmentOffset, run: Run) {
        self.unread_bytes += run.unread_bytes();
        let queue = self.queue_of(&run);
        queue.pool_bytes += run.pool_bytes();
        queue.by_age.insert((run.used_at, key));
        assert!(self.runs.insert(key, run).is_none(), "no run lies within another");
    }

    fn take(&mut self, key: SegmentOffset) -> Run {
        let run = self.runs.remove(&key).expect("the run was just found");
        self.unread_bytes -= run.unread_bytes();
        let queue = self.queue_of(&run);
        queue.pool_bytes -= run.pool_bytes();
        queue.by_age.remove(&(run.used_at, key));
        run
    }
}
