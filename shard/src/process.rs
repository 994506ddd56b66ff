//! Figures of the process and of its machine, read from `/proc` on demand and never on a shard's
//! thread.

use std::fs;

use crate::seam::simulated;

/// Figures of the whole process. What could not be read is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub struct ProcessStats {
    /// Resident memory, bytes.
    pub resident_bytes: Option<u64>,
    /// Virtual memory, bytes.
    pub virtual_bytes: Option<u64>,
    /// Processor time of all threads, seconds.
    pub cpu_seconds: Option<f64>,
    /// Threads.
    pub threads: Option<u64>,
    /// Open file descriptors.
    pub open_files: Option<u64>,
    /// The soft limit of open file descriptors.
    pub open_files_max: Option<u64>,
    /// The bytes that the process has caused to be read from disks.
    pub disk_read_bytes: Option<u64>,
    /// The bytes that it has caused to be written to disks.
    pub disk_written_bytes: Option<u64>,
}

/// Reads the current statistics of this process.
pub fn stats() -> ProcessStats {
    let stat = fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let limits = fs::read_to_string("/proc/self/limits").unwrap_or_default();
    let io = fs::read_to_string("/proc/self/io").unwrap_or_default();
    let page_bytes = rustix::param::page_size() as u64;
    let ticks = rustix::param::clock_ticks_per_second().max(1) as f64;
    let cpu_ticks = field(&stat, 14).zip(field(&stat, 15)).map(|(user, system)| user + system);
    ProcessStats {
        resident_bytes: field(&stat, 24).map(|pages| pages * page_bytes),
        virtual_bytes: field(&stat, 23),
        cpu_seconds: cpu_ticks.map(|count| count as f64 / ticks),
        threads: field(&stat, 20),
        open_files: fs::read_dir("/proc/self/fd").ok().map(|found| found.count() as u64),
        open_files_max: number_after(&limits, "Max open files"),
        disk_read_bytes: number_after(&io, "read_bytes:"),
        disk_written_bytes: number_after(&io, "write_bytes:"),
    }
}

/// The bytes that Linux could give to programs without swapping. They include its page cache, and
/// the [parked](crate::buf::ParkedSlice) pages of this process.
pub fn available_memory_bytes() -> Option<u64> {
    let meminfo = fs::read_to_string("/proc/meminfo").ok()?;
    number_after(&meminfo, "MemAvailable:").map(|kib| kib << 10)
}

/// A thread of this process.
#[derive(Clone, Copy, Debug)]
pub struct ThreadInfo(rustix::thread::Pid);

impl ThreadInfo {
    /// The calling thread.
    pub fn current() -> ThreadInfo {
        ThreadInfo(rustix::thread::gettid())
    }

    /// Whether the thread is in the kernel's state "disk sleep".
    pub fn waits_for_disk(self) -> bool {
        simulated!(false);
        let status = fs::read_to_string(format!("/proc/self/task/{}/status", self.0.as_raw_pid()));
        status.is_ok_and(|text| text.contains("State:\tD"))
    }
}

/// Field `number` of `/proc/…/stat`, counted from 1 as in the manual page. Field 2 is a name in
/// parentheses that may contain any character, so counting starts after its closing parenthesis.
fn field(stat: &str, number: usize) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(')')?;
    rest.split_ascii_whitespace().nth(number.checked_sub(3)?)?.parse().ok()
}

/// The number behind `name`, in the first line that begins with it.
pub(crate) fn number_after(text: &str, name: &str) -> Option<u64> {
    let line = text.lines().find_map(|line| line.strip_prefix(name))?;
    line.split_ascii_whitespace().next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fields_are_counted_behind_a_name_that_may_hold_anything() {
        let stat = "7 (a) b (c) S 1 2 3";
        assert_eq!((field(stat, 4), field(stat, 6), field(stat, 7)), (Some(1), Some(3), None));
        assert_eq!(field("", 4), None);
    }

    #[test]
    fn this_process_has_figures() {
        let stats = stats();
        assert!(stats.resident_bytes.is_some_and(|bytes| bytes > 4096), "{stats:?}");
        assert!(stats.open_files.is_some_and(|count| count >= 3), "{stats:?}");
        assert!(stats.threads.is_some_and(|count| count >= 1), "{stats:?}");
        assert!(stats.cpu_seconds.is_some() && stats.open_files_max.is_some(), "{stats:?}");
    }
}
