//! Measures processes and threads through `/proc`.

use std::fs;
use std::path::PathBuf;
use std::time::Duration;

use crate::Failure;

/// Linux reports process times to user space in hundredths of a second on every architecture.
const TICKS_PER_SECOND: f64 = 100.0;

/// The folder of a process or of a thread in `/proc`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Task(PathBuf);

impl Task {
    /// The process with this id.
    pub fn of(id: u32) -> Self {
        Self(format!("/proc/{id}").into())
    }

    /// This process.
    pub fn own() -> Self {
        Self::of(std::process::id())
    }

    /// The text of a file such as `stat`. It is empty if the task has ended.
    pub fn read(&self, file: &str) -> String {
        fs::read_to_string(self.0.join(file)).unwrap_or_default()
    }

    /// The number that follows `key` at the start of a line of `file`.
    pub fn number(&self, file: &str, key: &str) -> Result<u64, Failure> {
        let number = number_after(&self.read(file), key);
        number.ok_or_else(|| format!("{}/{file} has no {key}", self.0.display()).into())
    }

    /// The live threads of a process.
    pub fn threads(&self) -> Result<Vec<Task>, Failure> {
        Ok(fs::read_dir(self.0.join("task"))?.flatten().map(|it| Task(it.path())).collect())
    }

    /// User plus system time of the process so far, all threads, kernel workers included.
    pub fn cpu_time(&self) -> Result<Duration, Failure> {
        let ticks = ticks_of(&self.read("stat")).ok_or("/proc/PID/stat is unreadable")?;
        Ok(Duration::from_secs_f64(ticks as f64 / TICKS_PER_SECOND))
    }

    /// The CPU time of one thread, at the scheduler's nanosecond resolution.
    pub fn thread_time(&self) -> Result<Duration, Failure> {
        self.number("schedstat", "").map(Duration::from_nanos)
    }

    /// The precise CPU time of the live threads, for short intervals in which no thread exits.
    pub fn running_time(&self) -> Result<Duration, Failure> {
        Ok(self.threads()?.iter().flat_map(Task::thread_time).sum())
    }

    /// Resident memory now.
    pub fn resident_bytes(&self) -> Result<u64, Failure> {
        Ok(self.number("status", "VmRSS:")? << 10)
    }

    /// The most resident memory so far.
    pub fn peak_bytes(&self) -> Result<u64, Failure> {
        Ok(self.number("status", "VmHWM:")? << 10)
    }

    /// Like [`Task::peak_bytes`], without the pages of the program's file. How many of those are
    /// resident depends on how the file came into the page cache, by tens of megabytes.
    pub fn peak_data_bytes(&self) -> Result<u64, Failure> {
        let of_files = self.number("status", "RssFile:")? << 10;
        Ok(self.peak_bytes()?.saturating_sub(of_files))
    }

    /// How many file descriptors are open now.
    pub fn descriptors(&self) -> Result<usize, Failure> {
        Ok(fs::read_dir(self.0.join("fd"))?.count())
    }

    /// Bytes returned by `read` system calls so far. Reads through io_uring do not count.
    pub fn bytes_read(&self) -> Result<u64, Failure> {
        self.number("io", "rchar:")
    }
}

/// The number that follows `key` at the start of a line.
pub fn number_after(text: &str, key: &str) -> Option<u64> {
    text.lines().find_map(|line| line.strip_prefix(key))?.split_whitespace().next()?.parse().ok()
}

/// The sum of utime and stime, fields 14 and 15. Skips the command name, which may contain spaces.
fn ticks_of(stat: &str) -> Option<u64> {
    let (_, rest) = stat.rsplit_once(") ")?;
    let mut fields = rest.split(' ').skip(11);
    let user: u64 = fields.next()?.parse().ok()?;
    let system: u64 = fields.next()?.parse().ok()?;
    Some(user + system)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_times_behind_a_hostile_name() {
        let stat = "7 (a) b) S 1 7 7 0 -1 4194304 9 0 0 0 250 50 0 0 20 0 3 0 100 1 2";
        assert_eq!(ticks_of(stat), Some(300));
        assert_eq!(ticks_of("7 (a"), None);
    }
}
