//! The handles of an open segment, and the choice between direct and buffered writes.
//!
//! Direct writes cost least per byte, but each waits for the disk, and small ones rewrite the log's
//! last block every time. Buffered writes complete in memory (`written` only promises to survive
//! the process), but cost more per byte and stall once write-back cannot keep up. So with `--io
//! auto` a write is buffered if it is small and the write rate is low, both for its log and for all
//! such logs of the shard. Wider [`Limits`] apply while the volume's latency estimate is high.
//! `perf/DECISIONS.md` has the figures.
//!
//! The shard makes small buffered writes inline while they are fast, because on ext4 io_uring would
//! wake a worker thread for each.
//!
//! One file may get both direct and buffered writes. This is safe because the kernel writes back a
//! range's cached pages before a direct read or write of that range, and two writes in flight never
//! share a block (see [`ringlog_storage::DiskOp`]).

use std::io;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use ringlog_config::Io;
use ringlog_shard::fs::{self, DataDir, File, OpenMode};
use ringlog_storage::{DiskKind, DiskOp, Durability};

use crate::memory::LogWrite;

/// The limits below which writes are buffered.
#[derive(Clone, Copy, Debug)]
struct Limits {
    /// The most bytes that a log may write at once.
    write_bytes: usize,
    /// The most bytes per [`WINDOW`], for one log and for all low-rate logs together.
    window_bytes: u64,
}

/// The normal limits: 64 MB/s.
const LIMITS: Limits = Limits { write_bytes: 64 << 10, window_bytes: 3_200_000 };
/// The limits while the disk is slow: 120 MB/s. They spend more CPU to keep tail latency low.
const LIMITS_OF_SLOW_DISK: Limits = Limits { write_bytes: 256 << 10, window_bytes: 6_000_000 };
/// The time window over which write rates are measured.
const WINDOW: Duration = Duration::from_millis(50);
/// A volume counts as slow above this latency estimate. It is longer than a seek, so a healthy disk
/// stays below it.
const SLOW_WRITE: Duration = Duration::from_millis(10);

/// Bytes that a log may have dirty in the page cache before write-back starts. With more, a flush
/// would delay the writes behind it, and a failing disk would be noticed late.
const WRITE_BACK_BYTES: u64 = 1 << 20;
/// The dirty bytes that all logs of a shard may have together before write-back starts.
const WRITE_BACK_ALL_BYTES: u64 = 64 << 20;
/// An inline write that takes longer suspends inline writes for a while.
const INLINE_WRITE_MAX: Duration = Duration::from_millis(1);
/// After a slow inline write, writes go through io_uring for 100 times that write's duration. So
/// slow inline writes take at most 1 % of the shard's time.
const INLINE_BACKOFF: u32 = 100;

/// A count of file descriptors that are regarded as open until this value is dropped.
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
    /// The primary handle, used for all other operations.
    pub main: File,
    /// A second handle for buffered writes, if the primary one is direct.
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
        // If a page is larger than a block, writes to two different blocks could share a page.
        let wanted = io == Io::Auto && main.is_direct() && fs::pages_are_blocks();
        // If the second handle cannot be opened (too many open files), all writes are direct.
        let cached = wanted.then(|| data.open_buffered(path, OpenMode::Write).ok()).flatten();
        Ok(SegmentFile { main, cached, write_back: WriteBack::default(), _lease: lease })
    }

    /// Whether writes may have gone through the page cache.
    pub fn is_buffered(&self) -> bool {
        self.cached.is_some() || !self.main.is_direct()
    }

    /// The path that a write actually takes, given the handles that are open.
    pub fn way(&self, wanted: WritePath) -> WritePath {
        if self.cached.is_some() { wanted } else { WritePath::Main }
    }

    /// The handle for writes through the page cache, if that is the way and there is one.
    pub fn cached(&self, way: WritePath) -> Option<&File> {
        self.cached.as_ref().filter(|_| way != WritePath::Main)
    }

    /// Notes a write made while write-back is suspended, so that it is written back later.
    pub fn leave_cached(&mut self, way: WritePath) {
        self.write_back.has_more |= way != WritePath::Main;
    }

    /// The range to write back after a write at `at`. The threshold depends on the number of logs.
    pub fn take_write_back(&mut self, way: WritePath, at: u64, logs: usize) -> Option<Range<u64>> {
        self.cached.as_ref()?;
        let step = WRITE_BACK_BYTES.min(WRITE_BACK_ALL_BYTES / logs.max(1) as u64);
        self.write_back.next(way, at, step)
    }
}

/// The progress of write-back for one file's dirty pages.
#[derive(Clone, Copy, Debug, Default)]
struct WriteBack {
    /// Everything before this position has reached the disk.
    confirmed: u64,
    /// Write-back has been started for everything before this position.
    asked: u64,
    /// Whether there are buffered writes after `asked`.
    has_more: bool,
}

impl WriteBack {
    /// The next range to write back. It includes the previous one, to collect its errors. When
    /// writes become direct, the remainder is written back at once so that failures surface early.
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

/// Whether a write is direct or goes through the page cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WritePath {
    /// Through the segment's primary handle, which is direct if the configuration allows it.
    Main,
    /// Through the page cache.
    Cached,
    /// Buffered, and may be made inline because the log has no write or flush in flight.
    CachedNow,
}

impl WritePath {
    /// Chooses the path for a log's next operations, given how many it already has in flight.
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
        let is_small = ops.iter().map(bytes).sum::<usize>() <= rates.limits().write_bytes;
        // With `Synced`, a flush follows each write, so a buffered write would wait for the disk
        // twice.
        if !is_small || rates.is_fast(log, now) || durability == Durability::Synced {
            return WritePath::Main;
        }
        if in_flight == 0 { WritePath::CachedNow } else { WritePath::Cached }
    }
}

/// Decides whether a shard makes buffered writes inline or leaves them to io_uring's workers.
/// Inline writes become slow when the file system's journal is full or the system has too many
/// dirty pages.
#[derive(Debug, Default)]
pub struct InlineWrites {
    not_before: Option<Instant>,
}

impl InlineWrites {
    /// Whether the shard may wait for a write.
    pub fn is_allowed(&self, now: Instant) -> bool {
        self.not_before.is_none_or(|at| now >= at)
    }

    /// Records that an inline write blocked the shard for `took`.
    pub fn waited(&mut self, now: Instant, took: Duration) {
        if took > INLINE_WRITE_MAX {
            self.not_before = Some(now + took * INLINE_BACKOFF);
        }
    }
}

/// The write rates that decide between direct and buffered writes.
#[derive(Debug, Default)]
pub struct WriteRates {
    /// The combined rate of the low-rate logs. Fast logs write directly anyway and are not counted.
    slow_logs: RateWindow,
    is_disk_slow: bool,
}

impl WriteRates {
    /// Records of `bytes` were appended to the log that `log` counts for.
    pub fn appended(&mut self, log: &mut RateWindow, bytes: usize, now: Instant) {
        let limit = self.limits().window_bytes;
        log.add(bytes, limit, now);
        if !log.fast {
            self.slow_logs.add(bytes, limit, now);
        }
    }

    /// Takes the volume's current latency estimate. A slow disk counts as slow until the estimate
    /// falls to half the threshold, so that a disk near the threshold does not flip back and forth.
    pub fn set_latency(&mut self, latency: Duration) {
        self.is_disk_slow = latency > if self.is_disk_slow { SLOW_WRITE / 2 } else { SLOW_WRITE };
    }

    fn limits(&self) -> Limits {
        if self.is_disk_slow { LIMITS_OF_SLOW_DISK } else { LIMITS }
    }

    /// Whether the rate of this log, or of all low-rate logs, is too high for buffered writes.
    pub fn is_fast(&mut self, log: &mut RateWindow, now: Instant) -> bool {
        let limit = self.limits().window_bytes;
        log.is_fast(limit, now) || self.slow_logs.is_fast(limit, now)
    }
}

/// Counts bytes per [`WINDOW`]. The rate is high from the moment the limit is exceeded until a
/// whole window stays below it.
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
        inline.waited(base, INLINE_WRITE_MAX);
        assert!(inline.is_allowed(base));
        inline.waited(base, Duration::from_millis(20));
        assert!(!inline.is_allowed(at(base, 1999)));
        assert!(inline.is_allowed(at(base, 2000)));
    }

    #[test]
    fn a_slow_disk_leaves_more_to_the_page_cache() {
        let base = Instant::now();
        let (mut rates, mut log) = (WriteRates::default(), RateWindow::default());
        rates.set_latency(SLOW_WRITE);
        rates.appended(&mut log, 5_000_000, base);
        assert!(rates.is_fast(&mut log, base), "a write of a quick disk");
        rates.set_latency(2 * SLOW_WRITE);
        assert!(!rates.is_fast(&mut log, at(base, 60)), "as much is slow for a slow disk");
        rates.set_latency(SLOW_WRITE);
        rates.appended(&mut log, 5_000_000, at(base, 99_999));
        assert!(!rates.is_fast(&mut log, at(base, 99_999)));
        rates.set_latency(Duration::ZERO);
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
