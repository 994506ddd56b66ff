//! Tells the load generator what is emulated, and when the emulation was slower than its model.
//!
//! The lines are `setting NAME=VALUE`, `mount FOLDER` and `late UNIX_SECONDS MILLISECONDS`.

use std::fs::File;
use std::io::{self, Write};
use std::sync::Mutex;
use std::time::{Duration, SystemTime};

use rustix::fs::{MemfdFlags, memfd_create};

use super::{milliseconds, path_of};

/// Lateness up to this is not logged.
const TOLERANCE: Duration = Duration::from_millis(50);

/// A text file in memory, so that a stalled disk cannot delay the report of its stall.
pub struct EmulationLog {
    file: File,
    /// The end of the last logged span, as a time since 1970.
    logged_until: Mutex<Duration>,
}

impl EmulationLog {
    /// Creates an empty log.
    pub fn create() -> io::Result<Self> {
        let file = memfd_create("emulation-log", MemfdFlags::CLOEXEC)?.into();
        Ok(Self { file, logged_until: Mutex::default() })
    }

    /// The file's path, which is valid while this process lives.
    pub fn path(&self) -> String {
        path_of(&self.file)
    }

    /// Appends a line with a single write.
    pub fn append(&self, line: &str) {
        (&self.file).write_all(format!("{line}\n").as_bytes()).expect("memory for the log");
    }

    /// Logs lateness that ends now, without the part that earlier lines cover.
    pub fn report_lateness(&self, lateness: Duration) {
        if lateness > TOLERANCE {
            self.report_span(SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default(), lateness);
        }
    }

    fn report_span(&self, end: Duration, lateness: Duration) {
        let mut logged_until = self.logged_until.lock().unwrap();
        let lateness = lateness.min(end.saturating_sub(*logged_until));
        if lateness > TOLERANCE {
            *logged_until = end;
            self.append(&format!("late {:.6} {:.3}", end.as_secs_f64(), milliseconds(lateness)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn spans_are_long_and_do_not_overlap() {
        let log = EmulationLog::create().unwrap();
        for (end, lateness) in [(1000, 50), (2000, 300), (1999, 300), (2001, 300), (2100, 400)] {
            log.report_span(Duration::from_millis(end), Duration::from_millis(lateness));
        }
        let text = std::fs::read_to_string(log.path()).unwrap();
        assert_eq!(text, "late 2.000000 300.000\nlate 2.100000 100.000\n");
    }
}
