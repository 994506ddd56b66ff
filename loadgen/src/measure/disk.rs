//! What a run costs the disks of brokers on this machine, including what it leaves unwritten.
//!
//! A page cache can take more than its disk for minutes. It also holds half a minute of records
//! when the disk keeps up easily. So the amount of unwritten data does not tell whether a rate can
//! last. Instead, the file system is flushed after the run, and the time that the disk has needed
//! for everything is compared with the length of the run.

use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::thread::sleep;
use std::time::{Duration, Instant};

use rustix::fs::{major, minor, syncfs};

/// A disk at its limit is busy for at least this fraction of the time. It is not all the time,
/// because a throttled volume makes up for the moments in which its queue is empty.
const BUSY_AT_LIMIT: f64 = 0.9;
/// For the same reason, such a volume can move this many seconds' worth of bytes at once.
const CREDIT_SECONDS: f64 = 0.1;
/// A disk still writes a backlog if it is at its limit for this time.
const BACKLOG_SAMPLE: Duration = Duration::from_millis(500);
/// The wait for a backlog ends after a minute, because another program may keep the disk busy.
const BACKLOG_SAMPLES_MAX: usize = 120;
/// A broker gets this long to discard its copies of a backlog, which a flush would write too.
const DISCARD_TIME: Duration = Duration::from_secs(2);

/// The device of a file system.
#[derive(Clone)]
pub struct BlockDevice {
    /// The device's number.
    pub device: u64,
    /// A directory in the file system.
    pub directory: PathBuf,
}

/// The kernel's counters of a block device (`Documentation/block/stat.rst`).
#[derive(Clone, Copy)]
pub struct DiskCounters {
    read_at: Instant,
    pub writes: f64,
    pub written_bytes: f64,
    /// The bytes that were read or written.
    bytes: f64,
    /// The time with at least one operation in flight.
    busy_seconds: f64,
}

/// What a run has cost the disks, from its start until everything was written.
#[derive(Clone, Copy)]
pub struct DiskCost {
    pub written_bytes: f64,
    /// How long the busiest disk would need for its part, if it never had to wait for work.
    pub seconds: f64,
}

impl BlockDevice {
    /// The disk that holds `directory`, if that exists.
    pub fn of(directory: &Path) -> Option<BlockDevice> {
        Some(BlockDevice {
            device: fs::metadata(directory).ok()?.dev(),
            directory: directory.into(),
        })
    }

    fn in_sysfs(&self) -> PathBuf {
        format!("/sys/dev/block/{}:{}", major(self.device), minor(self.device)).into()
    }

    /// A name such as `nvme0n1p2`. A file system without a block device has only a number.
    pub fn name(&self) -> String {
        let path = self.in_sysfs().canonicalize().unwrap_or_else(|_| self.in_sysfs());
        path.file_name().unwrap_or_default().display().to_string()
    }

    /// Reads the counters, unless the file system has no block device.
    pub fn counters(&self) -> Option<DiskCounters> {
        let text = fs::read_to_string(self.in_sysfs().join("stat")).ok()?;
        let field = |position| text.split_whitespace().nth(position)?.parse::<f64>().ok();
        Some(DiskCounters {
            read_at: Instant::now(),
            writes: field(4)?,
            written_bytes: field(6)? * 512.0,
            bytes: (field(2)? + field(6)?) * 512.0,
            busy_seconds: field(9)? / 1e3,
        })
    }

    /// Writes the file system's page cache back, and then reads the counters.
    pub fn flush(&self) -> Option<DiskCounters> {
        syncfs(File::open(&self.directory).ok()?).ok()?;
        self.counters()
    }

    /// Flushes the file system, and returns the cost since the flush that has returned `start`.
    pub fn cost_since(&self, start: DiskCounters) -> Option<DiskCost> {
        let end = self.counters()?;
        let settled = self.await_backlog(end)?;
        Some(DiskCost::of([start, end], [settled, self.flush()?]))
    }

    /// Waits while the disk stays busy after the `end` of a run, and returns its counters. No flush
    /// reaches the records that a broker with direct I/O still has in its own memory.
    fn await_backlog(&self, end: DiskCounters) -> Option<DiskCounters> {
        let mut last = end;
        for busy_samples in 0..BACKLOG_SAMPLES_MAX {
            sleep(BACKLOG_SAMPLE);
            let before = std::mem::replace(&mut last, self.counters()?);
            let busy_seconds = last.busy_seconds - before.busy_seconds;
            if busy_seconds < BUSY_AT_LIMIT * BACKLOG_SAMPLE.as_secs_f64() {
                if busy_samples > 0 {
                    sleep(DISCARD_TIME);
                }
                break;
            }
        }
        self.counters()
    }
}

impl DiskCost {
    /// Both the busy time and the time at the best speed that was seen are upper bounds. The first
    /// is too high after a stream of small writes, and the second after a short flush.
    fn of([start, end]: [DiskCounters; 2], [settled, flushed]: [DiskCounters; 2]) -> DiskCost {
        let speed = |from: DiskCounters, to: DiskCounters| {
            (to.bytes - from.bytes) / ((to.read_at - from.read_at).as_secs_f64() + CREDIT_SECONDS)
        };
        let best_speed = speed(start, end).max(speed(end, settled)).max(speed(settled, flushed));
        let at_best_speed = (flushed.bytes - start.bytes) / best_speed;
        DiskCost {
            written_bytes: flushed.written_bytes - start.written_bytes,
            seconds: at_best_speed.min((flushed.busy_seconds - start.busy_seconds) / BUSY_AT_LIMIT),
        }
    }

    /// Adds the cost of a disk that has worked at the same time.
    pub fn plus(self, other: DiskCost) -> DiskCost {
        DiskCost {
            written_bytes: self.written_bytes + other.written_bytes,
            seconds: self.seconds.max(other.seconds),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn only_a_disk_that_got_more_than_it_can_write_needs_longer_than_the_run() {
        let start = Instant::now();
        let counters = |[seconds, bytes, busy_seconds]: [f64; 3]| DiskCounters {
            read_at: start + Duration::from_secs_f64(seconds),
            writes: 0.0,
            written_bytes: bytes,
            bytes,
            busy_seconds,
        };
        // The disk writes 100 bytes in a second, and the run lasts 40 s.
        for (story, end, flushed, expected) in [
            ("a cache holds half the capacity", [40.0, 500.0, 5.0], [55.0, 2000.0, 20.0], 20.0),
            ("a cache hides an overload", [40.0, 2500.0, 25.0], [75.0, 6000.0, 60.0], 60.0),
            ("small writes keep it busy", [40.0, 800.0, 40.0], [44.0, 1210.0, 44.0], 12.0),
            ("a slow flush of little data", [40.0, 40.0, 1.0], [42.0, 42.0, 3.0], 3.0),
            ("its queue is empty at times", [40.0, 4000.0, 37.0], [44.0, 4400.0, 41.0], 44.0),
            ("a short flush uses credit", [40.0, 4000.0, 40.0], [42.0, 4210.0, 42.0], 42.0),
            ("nothing is written", [40.0, 0.0, 0.0], [40.0, 0.0, 0.0], 0.0),
        ] {
            let run = [[0.0; 3], end].map(counters);
            let cost = DiskCost::of(run, [end, flushed].map(counters));
            assert_eq!(cost.seconds.round(), expected, "{story}");
            let cost = DiskCost::of(run, [flushed, flushed].map(counters));
            assert_eq!(cost.seconds.round(), expected, "{story}, and the broker writes the rest");
        }
    }
}
