//! The handles of an open segment, and which way a log's writes go: past the page cache or
//! through it.
//!
//! A direct write costs least per byte, but each waits for the disk, and a log of small records
//! rewrites its last block with every one of them. A write through the page cache is answered from
//! memory (all that `written` promises is to outlive the process), but costs more per byte, and
//! once the kernel writes back as fast as a shard writes, both wait for each other. So with
//! `--io auto` writes go through the page cache while they are small and little comes to their log
//! and to all such logs of the shard, by wider [`Limits`] while the disk keeps direct writes
//! waiting; every other write goes past it.
//! `perf/DECISIONS.md` has the figures.
//!
//! A small write is a copy in memory, and the shard makes it itself as long as that is quick: a
//! file system that will not promise not to wait (ext4) has the ring wake a worker for each.
//!
//! Both ways may meet in one file: before a direct read or write of a range the kernel writes back
//! what it has cached of it, and two writes in flight never share a block (see
//! [`ringlog_storage::DiskOp`]).

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ringlog_shard::fs::{self, DataDir, File, OpenMode};
use ringlog_storage::{DiskKind, DiskOp, Durability};

use crate::config::Io;
use crate::node::memory::LogWrite;

/// What goes through the page cache.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// Of what a log writes at a time; bytes.
    write_bytes: usize,
    /// Of what a log takes in a [`WINDOW`], and of what all that take less do together.
    window_bytes: u64,
}

/// 64 MB/s.
const LIMITS: Limits = Limits { write_bytes: 64 << 10, window_bytes: 3_200_000 };
/// 120 MB/s, while the disk is one that keeps writes waiting: more CPU for a flat tail.
const LIMITS_OF_SLOW_DISK: Limits = Limits { write_bytes: 256 << 10, window_bytes: 6_000_000 };
/// How long a shard's bytes are counted before the count is looked at.
const WINDOW: Duration = Duration::from_millis(50);
/// A direct write that takes longer marks the disk as slow.
const SLOW_WRITE: Duration = Duration::from_millis(10);
/// The disk counts as slow for this many times as long as that write took: such waits take 0.1 %
/// of the time at most.
const SLOWNESS: u32 = 1000;

/// What a log may write through the page cache before the kernel is told to begin writing back: a
/// flush that finds more holds up the writes behind it, and a disk that fails is noticed late.
const WRITE_BACK_BYTES: u64 = 1 << 20;
/// The same for all logs of a shard together.
const WRITE_BACK_ALL_BYTES: u64 = 64 << 20;
/// A shard does not wait for a write through the page cache again soon after one that took longer.
const PROMPT_WRITE: Duration = Duration::from_millis(1);
/// After a slow inline write, writes go through the ring for this many times as long: such waits
/// take 1 % of the time at most.
const INLINE_BACKOFF: u32 = 100;

/// Descriptors that count as open until this is dropped.
#[derive(Debug)]
pub struct Lease {
    count: usize,
    open: Arc<AtomicUsize>,
}

impl Lease {
    /// Adds `count` descriptors to `open`.
    pub fn new(open: &Arc<AtomicUsize>, count: usize) -> Lease {
        open.fetch_add(count, Ordering::Relaxed);
        Lease { count, open: Arc::clone(open) }
    }
}

impl Drop for Lease {
    fn drop(&mut self) {
        self.open.fetch_sub(self.count, Ordering::Relaxed);
    }
}

/// An open segment.
#[derive(Clone, Debug)]
pub struct SegmentFile {
    /// For everything.
    pub main: File,
    /// For writes through the page cache, where the other is direct and these are wanted.
    cached: Option<File>,
    write_back: WriteBack,
    _lease: Arc<Lease>,
}

impl SegmentFile {
    /// Opens the file, or makes it, for a log to write.
    pub fn create(
        data: &DataDir,
        path: &Path,
        io: Io,
        lease: Arc<Lease>,
    ) -> io::Result<SegmentFile> {
        let main = open_segment(data, path, io, OpenMode::Create)?;
        // Where a page is more than a block, writes of two blocks could meet in one.
        let wanted = io == Io::Auto && main.is_direct() && fs::pages_are_blocks();
        // Without it (too many open files) all writes are direct.
        let cached = wanted.then(|| data.open_buffered(path, OpenMode::Write).ok()).flatten();
        Ok(SegmentFile { main, cached, write_back: WriteBack::default(), _lease: lease })
    }

    /// Whether writes may have gone through the page cache.
    pub fn is_buffered(&self) -> bool {
        self.cached.is_some() || !self.main.is_direct()
    }

    /// The way that a write goes which is meant to go that way.
    pub fn way(&self, wanted: WritePath) -> WritePath {
        if self.cached.is_some() { wanted } else { WritePath::Main }
    }

    /// The handle for writes through the page cache, if that is the way and there is one.
    pub fn cached(&self, way: WritePath) -> Option<&File> {
        self.cached.as_ref().filter(|_| way != WritePath::Main)
    }

    /// A write went that way while the kernel shall not write back: it is asked to later.
    pub fn leave_cached(&mut self, way: WritePath) {
        self.write_back.has_more |= way != WritePath::Main;
    }

    /// What the kernel shall write back now that a write at `at` went that way, on a shard of so
    /// many logs.
    pub fn take_write_back(&mut self, way: WritePath, at: u64, logs: usize) -> Option<Range<u64>> {
        self.cached.as_ref()?;
        let step = WRITE_BACK_BYTES.min(WRITE_BACK_ALL_BYTES / logs.max(1) as u64);
        self.write_back.next(way, at, step)
    }
}

/// How far the kernel was asked to write back what a file has in the page cache.
#[derive(Clone, Copy, Debug, Default)]
struct WriteBack {
    /// Everything before it has reached the disk.
    confirmed: u64,
    /// Everything before it is on its way there.
    asked: u64,
    /// Something behind that went through the page cache.
    has_more: bool,
}

impl WriteBack {
    /// Each step is asked for once more with the next one, to learn how it went. Once writes go
    /// past the cache, what is left there follows at once: no failure is learned of a minute later.
    fn next(&mut self, way: WritePath, at: u64, step: u64) -> Option<Range<u64>> {
        let is_cached = way != WritePath::Main;
        let to = if is_cached || self.has_more { at.max(self.asked) } else { self.asked };
        let is_due = if is_cached { to - self.asked >= step } else { to > self.confirmed };
        self.has_more = is_cached;
        if !is_due {
            return None;
        }
        let range = self.confirmed..to;
        (self.confirmed, self.asked) = (self.asked, to);
        Some(range)
    }
}

/// Opens a segment as the configuration says.
pub fn open_segment(data: &DataDir, path: &Path, io: Io, mode: OpenMode) -> io::Result<File> {
    match io {
        Io::Auto | Io::Direct => data.open_direct(path, mode),
        Io::Buffered => data.open_buffered(path, mode),
    }
}

/// Which way writes go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePath {
    /// As the segment was opened: past the page cache where there is a choice.
    Main,
    /// Through the page cache.
    Cached,
    /// The same, and the shard may wait for it: no write or flush of the log is in its way.
    CachedNow,
}

impl WritePath {
    /// The way of all that a log asks for at once, when it had `in_flight` operations before.
    pub fn of(
        ops: &[DiskOp<LogWrite>],
        in_flight: usize,
        durability: Durability,
        (rates, log): (&mut WriteRates, &mut RateWindow),
        now: Instant,
    ) -> WritePath {
        let bytes = |op: &DiskOp<LogWrite>| match &op.kind {
            DiskKind::Write { data, .. } => data.0.len(),
            _ => 0,
        };
        let is_small = ops.iter().map(bytes).sum::<usize>() <= rates.limits(now).write_bytes;
        // A flush follows each write of a synced log: it would wait for the disk twice.
        if !is_small || rates.is_fast(log, now) || durability == Durability::Synced {
            return WritePath::Main;
        }
        if in_flight == 0 { WritePath::CachedNow } else { WritePath::Cached }
    }
}

/// Whether a shard writes to the page cache itself or leaves it to the ring's workers. Writes get
/// slow when the file system's journal is full or too much of the system's memory waits for the
/// disk.
#[derive(Debug, Default)]
pub struct InlineWrites {
    not_before: Option<Instant>,
}

impl InlineWrites {
    /// Whether the shard may wait for a write.
    pub fn is_allowed(&self, now: Instant) -> bool {
        self.not_before.is_none_or(|at| now >= at)
    }

    /// A write kept the shard for so long.
    pub fn waited(&mut self, now: Instant, took: Duration) {
        if took > PROMPT_WRITE {
            self.not_before = Some(now + took * INLINE_BACKOFF);
        }
    }
}

/// How much a shard's logs take, as far as the way of their writes depends on it.
#[derive(Debug, Default)]
pub struct WriteRates {
    /// What the slow ones among them take together: a fast one goes past the page cache anyway, and
    /// does not take the others with it.
    slow_logs: RateWindow,
    disk_is_slow_until: Option<Instant>,
}

impl WriteRates {
    /// Records of `bytes` were appended to the log that `log` counts for.
    pub fn appended(&mut self, log: &mut RateWindow, bytes: usize, now: Instant) {
        let limit = self.limits(now).window_bytes;
        log.add(bytes, limit, now);
        if !log.fast {
            self.slow_logs.add(bytes, limit, now);
        }
    }

    /// A write past the page cache took so long.
    pub fn disk_took(&mut self, took: Duration, now: Instant) {
        if took > SLOW_WRITE {
            let until = now + took * SLOWNESS;
            self.disk_is_slow_until = self.disk_is_slow_until.max(Some(until));
        }
    }

    /// Whether the disk has kept a write waiting lately.
    fn disk_is_slow(&self, now: Instant) -> bool {
        self.disk_is_slow_until.is_some_and(|until| now < until)
    }

    fn limits(&self, now: Instant) -> Limits {
        if self.disk_is_slow(now) { LIMITS_OF_SLOW_DISK } else { LIMITS }
    }

    /// Whether too much comes for the page cache, to that log or to all slow ones.
    pub fn is_fast(&mut self, log: &mut RateWindow, now: Instant) -> bool {
        let limit = self.limits(now).window_bytes;
        log.is_fast(limit, now) || self.slow_logs.is_fast(limit, now)
    }
}

/// The bytes of a [`WINDOW`], and whether they are many: from the moment at which they are until a
/// window in which they are not.
#[derive(Debug, Default)]
pub struct RateWindow {
    since: Option<Instant>,
    bytes: u64,
    fast: bool,
}

impl RateWindow {
    fn add(&mut self, bytes: usize, limit: u64, now: Instant) {
        self.roll(limit, now);
        self.bytes += bytes as u64;
        self.fast |= self.bytes > limit;
    }

    fn is_fast(&mut self, limit: u64, now: Instant) -> bool {
        self.roll(limit, now);
        self.fast
    }

    fn roll(&mut self, limit: u64, now: Instant) {
        let since = *self.since.get_or_insert(now);
        let passed = now.saturating_duration_since(since);
        if passed >= WINDOW {
            self.fast = self.bytes > limit && passed < 2 * WINDOW;
            (self.since, self.bytes) = (Some(now), 0);
        }
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "a test has a clock")]
mod tests {
    use super::*;

    fn at(base: Instant, ms: u64) -> Instant {
        base + Duration::from_millis(ms)
    }

    #[test]
    fn a_shard_is_fast_from_the_byte_that_makes_it_so_until_a_slow_window() {
        let base = Instant::now();
        let (mut rates, mut log) = (WriteRates::default(), RateWindow::default());
        assert!(!rates.is_fast(&mut log, base), "nothing came");
        rates.appended(&mut log, 3_200_000, at(base, 10));
        assert!(!rates.is_fast(&mut log, at(base, 10)), "just the limit");
        rates.appended(&mut log, 1, at(base, 20));
        assert!(rates.is_fast(&mut log, at(base, 20)), "above the limit at once");
        assert!(
            rates.is_fast(&mut log, at(base, 55)),
            "the next window begins as the last one was"
        );
        rates.appended(&mut log, 1_000_000, at(base, 70));
        assert!(!rates.is_fast(&mut log, at(base, 110)), "a window in which little came");
    }

    #[test]
    fn what_was_cached_is_written_back_in_steps_and_at_once_before_direct_writes() {
        let mut write_back = WriteBack::default();
        let mut next = |way, at| write_back.next(way, at, 100);
        assert_eq!(next(WritePath::CachedNow, 0), None);
        assert_eq!(next(WritePath::Cached, 99), None);
        assert_eq!(next(WritePath::Cached, 100), Some(0..100));
        assert_eq!(next(WritePath::Cached, 199), None);
        assert_eq!(
            next(WritePath::Cached, 200),
            Some(0..200),
            "how the first step went is learned"
        );
        assert_eq!(next(WritePath::Cached, 250), None);
        assert_eq!(next(WritePath::Main, 260), Some(100..260), "the rest");
        assert_eq!(next(WritePath::Main, 900), Some(200..260), "and how that went");
        assert_eq!(next(WritePath::Main, 1900), None);
        assert_eq!(next(WritePath::Cached, 2000), Some(260..2000));
    }

    #[test]
    fn a_direct_write_over_all_that_was_cached_leaves_nothing_to_write_back() {
        let mut write_back = WriteBack::default();
        assert_eq!(write_back.next(WritePath::CachedNow, 0, 100), None);
        assert_eq!(write_back.next(WritePath::Main, 0, 100), None);
        assert_eq!(write_back.next(WritePath::Main, 100, 100), None);
    }

    #[test]
    fn a_slow_write_is_not_waited_for_again_soon() {
        let base = Instant::now();
        let mut inline = InlineWrites::default();
        inline.waited(base, PROMPT_WRITE);
        assert!(inline.is_allowed(base));
        inline.waited(base, Duration::from_millis(20));
        assert!(!inline.is_allowed(at(base, 1999)));
        assert!(inline.is_allowed(at(base, 2000)));
    }

    #[test]
    fn a_slow_disk_leaves_more_to_the_page_cache() {
        let base = Instant::now();
        let (mut rates, mut log) = (WriteRates::default(), RateWindow::default());
        rates.disk_took(SLOW_WRITE, base);
        rates.appended(&mut log, 5_000_000, base);
        assert!(rates.is_fast(&mut log, base), "a write of a quick disk");
        rates.disk_took(Duration::from_millis(100), base);
        rates.disk_took(Duration::from_millis(20), base);
        assert!(!rates.is_fast(&mut log, at(base, 60)), "as much is slow for a slow disk");
        rates.appended(&mut log, 5_000_000, at(base, 99_999));
        assert!(!rates.is_fast(&mut log, at(base, 99_999)));
        rates.appended(&mut log, 5_000_000, at(base, 100_100));
        assert!(rates.is_fast(&mut log, at(base, 100_100)), "no longer");
    }

    #[test]
    fn a_fast_log_leaves_the_page_cache_to_the_slow_ones() {
        let base = Instant::now();
        let mut rates = WriteRates::default();
        let [mut greedy, mut modest, mut other] = [(); 3].map(|()| RateWindow::default());
        rates.appended(&mut greedy, 4_000_000, base);
        assert!(rates.is_fast(&mut greedy, base));
        assert!(!rates.is_fast(&mut modest, base));
        rates.appended(&mut modest, 2_000_000, base);
        assert!(!rates.is_fast(&mut modest, base));
        rates.appended(&mut other, 2_000_000, base);
        assert!(rates.is_fast(&mut modest, base), "many slow logs are much together");
    }

    #[test]
    fn a_pause_ends_it() {
        let base = Instant::now();
        let (mut rates, mut log) = (WriteRates::default(), RateWindow::default());
        rates.appended(&mut log, 10_000_000, base);
        assert!(rates.is_fast(&mut log, at(base, 40)));
        assert!(
            !rates.is_fast(&mut log, at(base, 1000)),
            "what came a second ago says nothing of now"
        );
    }
}
