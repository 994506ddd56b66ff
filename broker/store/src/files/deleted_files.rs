//! The queue of files that were renamed to `.deleted` and wait for `file.delete.delay.ms`.
//! `retention.rs` removes them. It is not stored: opening a log removes what a stop has left.

use std::collections::BTreeSet;
use std::path::PathBuf;

/// A time on the steady clock that has always been reached.
const DUE_NOW: i64 = 0;

/// The deleted files of one shard in one log directory.
#[derive(Debug, Default)]
pub struct DeletedFiles {
    /// Groups of files by the time at which they are due.
    queue: BTreeSet<(i64, Vec<PathBuf>)>,
    is_hurried: bool,
    is_removing: bool,
}

impl DeletedFiles {
    /// Schedules `paths`, relative to the data directory, for removal at `due_ms` on the steady
    /// clock. A file that is already gone by then is not an error.
    pub fn schedule(&mut self, paths: Vec<PathBuf>, due_ms: i64) {
        if !paths.is_empty() {
            self.queue.insert((due_ms, paths));
        }
    }

    /// Space is short: makes all queued files due, and asks for a retention check.
    pub fn hurry(&mut self) {
        let waiting = self.queue.split_off(&(DUE_NOW + 1, Vec::new()));
        self.queue.extend(waiting.into_iter().map(|(_, paths)| (DUE_NOW, paths)));
        self.is_hurried = true;
    }

    /// Whether [`DeletedFiles::hurry`] was called since the last time.
    pub fn take_hurry(&mut self) -> bool {
        std::mem::take(&mut self.is_hurried)
    }

    /// Whether a job is removing files.
    pub fn is_removing(&self) -> bool {
        self.is_removing
    }

    /// A job that removes files has begun, or has ended.
    pub fn set_removing(&mut self, is_running: bool) {
        self.is_removing = is_running;
    }

    /// Whether files still hold space that will become free.
    pub fn hold_space(&self) -> bool {
        self.is_removing || !self.queue.is_empty()
    }

    /// When the next files are due, on the steady clock, milliseconds.
    pub fn next_due_ms(&self) -> Option<i64> {
        self.queue.first().map(|(due_ms, _)| *due_ms)
    }

    /// The next files, if they are due.
    pub fn take_due(&mut self, now_ms: i64) -> Option<Vec<PathBuf>> {
        if self.next_due_ms()? > now_ms {
            return None;
        }
        self.queue.pop_first().map(|(_, paths)| paths)
    }
}
