//! Reports how far the start is with opening the logs, in the log and through `/health`.
//!
//! After a crash, one large log can take minutes. So the progress counts the bytes that are read as
//! well as the logs that are done. The disk that counts them also leaves out needless flushes.

use std::path::Path;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use ringlog_dirs::blocking::BlockingDisk;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::status::{OpeningProgress, SharedStatus};
use ringlog_shard::fs::DataDir;
use ringlog_shard::threads;
use ringlog_storage::{DirEntry, Disk, DiskError};

/// How many logs a start works on at a time. Each thread often waits for the disk.
pub(super) const DISK_THREADS: usize = 16;
/// How often a line about the progress is logged. A shorter start logs no such line.
const LINE_INTERVAL: Duration = Duration::from_secs(2);

/// The progress of all threads that open logs.
pub(super) struct LogLoadingProgress<'a> {
    status: &'a SharedStatus,
    clocks: Clocks,
    begun: Instant,
    next_line: Mutex<Instant>,
}

impl LogLoadingProgress<'_> {
    pub(super) fn new(status: &SharedStatus, clocks: Clocks) -> LogLoadingProgress<'_> {
        let begun = (clocks.now)();
        LogLoadingProgress { status, clocks, begun, next_line: Mutex::new(begun + LINE_INTERVAL) }
    }

    /// Calls `open` for each of `logs` on up to `threads` threads, and returns the results in any
    /// order. `is_clean` says whether the last stop was clean.
    pub(super) fn open_all<L: Send, R: Send>(
        &self,
        threads: usize,
        is_clean: bool,
        logs: Vec<(&DataDir, L)>,
        open: impl Fn(&mut OpeningDisk<'_>, L) -> R + Sync,
    ) -> Vec<R> {
        let count = logs.len();
        let is_recovery = !is_clean && !logs.is_empty();
        self.status.lock().opening.logs = count;
        if is_recovery {
            tracing::info!(logs = count, "no clean stop is recorded: recovering the logs");
        }
        let opened = threads::map(threads, logs, |(data, log)| {
            let mut disk = OpeningDisk::new(data.clone(), self);
            let opened = open(&mut disk, log);
            self.advance(|progress| progress.logs_done += 1);
            opened
        });
        if is_recovery {
            let read_mib = self.status.lock().opening.bytes_read >> 20;
            let elapsed_ms = ((self.clocks.now)() - self.begun).as_millis() as u64;
            tracing::info!(logs = count, read_mib, elapsed_ms, "the recovery has ended");
        }
        opened
    }

    /// Records progress, and logs it if a line is due.
    fn advance(&self, change: impl FnOnce(&mut OpeningProgress)) {
        let OpeningProgress { logs, logs_done, bytes_read } = {
            let mut status = self.status.lock();
            change(&mut status.opening);
            status.opening
        };
        let mut next_line = self.next_line.lock().unwrap_or_else(PoisonError::into_inner);
        let now = (self.clocks.now)();
        if *next_line <= now {
            *next_line = now + LINE_INTERVAL;
            let read_mib = bytes_read >> 20;
            let elapsed_s = (now - self.begun).as_secs();
            tracing::info!(logs_done, logs, read_mib, elapsed_s, "still opening the logs");
        }
    }
}

/// The disk through which one log is opened. It adds what is read to a [`LogLoadingProgress`].
pub(super) struct OpeningDisk<'a> {
    disk: BlockingDisk,
    progress: &'a LogLoadingProgress<'a>,
    /// Whether all files of the log and its directory are durable, so that a flush has nothing to
    /// do. Any change ends that.
    pub is_flushed: bool,
}

impl<'a> OpeningDisk<'a> {
    fn new(data: DataDir, progress: &'a LogLoadingProgress<'a>) -> Self {
        OpeningDisk { disk: BlockingDisk(data), progress, is_flushed: false }
    }

    fn for_reading(&mut self) -> &mut BlockingDisk {
        &mut self.disk
    }

    fn for_changing(&mut self) -> &mut BlockingDisk {
        self.is_flushed = false;
        &mut self.disk
    }
}

/// Implements methods of [`Disk`] by calling those of the inner disk, which `$access` returns.
macro_rules! delegate {
    ($access:ident: $($name:ident($($argument:ident: $type:ty),*) -> $result:ty;)*) => {$(
        fn $name(&mut self, $($argument: $type),*) -> Result<$result, DiskError> {
            self.$access().$name($($argument),*)
        }
    )*};
}

// A method that is left out would do what the trait does by default, which may be nothing.
#[deny(clippy::missing_trait_methods)]
impl Disk for OpeningDisk<'_> {
    fn read_at(&mut self, path: &Path, at: u64, into: &mut [u8]) -> Result<usize, DiskError> {
        let bytes = self.disk.read_at(path, at, into)?;
        self.progress.advance(|progress| progress.bytes_read += bytes as u64);
        Ok(bytes)
    }

    fn sync(&mut self, path: &Path) -> Result<(), DiskError> {
        if self.is_flushed { Ok(()) } else { self.disk.sync(path) }
    }

    fn sync_dir(&mut self, dir: &Path) -> Result<(), DiskError> {
        if self.is_flushed { Ok(()) } else { self.disk.sync_dir(dir) }
    }

    fn replace(&mut self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        // After a failed write, the page cache may show what the disk does not have.
        let is_there = self.is_flushed
            && self.disk.forget(path).is_ok()
            && self.disk.read_file(path).is_ok_and(|found| found == bytes);
        if is_there { Ok(()) } else { self.for_changing().replace(path, bytes) }
    }

    delegate! { for_reading:
        list(dir: &Path) -> Vec<DirEntry>;
        size(path: &Path) -> u64;
        read_file(path: &Path) -> Vec<u8>;
        forget(path: &Path) -> ();
        write_back(path: &Path) -> ();
    }

    delegate! { for_changing:
        write_at(path: &Path, at: u64, bytes: &[u8]) -> ();
        set_modified(path: &Path, modified_ms: i64) -> ();
        truncate(path: &Path, size: u64) -> ();
        rename(from: &Path, to: &Path) -> ();
        remove(path: &Path) -> ();
        create_dir(dir: &Path) -> ();
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;
    use std::sync::LazyLock;
    use std::sync::atomic::{AtomicU64, Ordering};

    use super::*;

    /// A clock that is one second later each time it is read.
    #[allow(clippy::disallowed_methods, reason = "any origin will do")]
    fn racing_clock() -> Instant {
        static ORIGIN: LazyLock<Instant> = LazyLock::new(Instant::now);
        static SECONDS: AtomicU64 = AtomicU64::new(0);
        *ORIGIN + Duration::from_secs(SECONDS.fetch_add(1, Ordering::Relaxed))
    }

    #[test]
    fn the_progress_within_one_large_log_is_reported() {
        let status = SharedStatus::default();
        let progress =
            LogLoadingProgress::new(&status, Clocks { wall_ms: || 0, now: racing_clock });
        let data = DataDir::create("/dev").unwrap();
        let mut disk = OpeningDisk::new(data, &progress);
        let (mut reader, writer) = std::io::pipe().unwrap();
        let lines = tracing_subscriber::fmt().with_ansi(false).with_writer(Mutex::new(writer));
        tracing::subscriber::with_default(lines.finish(), || {
            for _ in 0..5 {
                disk.read_at(Path::new("zero"), 0, &mut vec![0; 1 << 20]).unwrap();
            }
        });
        assert_eq!(status.lock().opening.bytes_read, 5 << 20);
        let mut log = String::new();
        reader.read_to_string(&mut log).unwrap();
        let metrics: Vec<_> = log.lines().filter_map(|it| it.split("logs=0 ").nth(1)).collect();
        assert_eq!(metrics, ["read_mib=2 elapsed_s=2", "read_mib=4 elapsed_s=4"]);
    }
}
