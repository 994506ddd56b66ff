//! Writes the log's lines on a thread of its own, so that a stuck log stops no other thread.
//!
//! Standard error can be a file on the volume that has just frozen, or a pipe that nobody reads.
//! The threads that have to react to such a fault log it first.
//!
//! Invariants: a line has been written when its call returns, unless the output is stuck. So a
//! crash loses no line. No line is dropped, and the lines keep their order.

use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// The output counts as stuck if a line has waited this long.
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// With this many bytes of unwritten lines, the threads wait for a stuck output after all.
const BACKLOG_BYTES_MAX: u64 = 4 << 20;

/// Hands lines to the thread that writes them. Each `write` has to be one whole line.
#[derive(Clone)]
pub struct LogWriter(Arc<SharedLines>);

#[derive(Default)]
struct SharedLines {
    lines: Mutex<PendingLines>,
    line_added: Condvar,
    line_written: Condvar,
}

#[derive(Default)]
struct PendingLines {
    waiting: Vec<Vec<u8>>,
    /// The bytes of all lines since the start.
    added_bytes: u64,
    /// The bytes of those that have been written, or could not be.
    written_bytes: u64,
    /// Nobody waits for the output until it has caught up.
    is_stuck: bool,
}

impl LogWriter {
    /// Starts the thread, which lasts as long as the process. It inherits the caller's cores.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn start(output: impl Write + Send + 'static) -> io::Result<LogWriter> {
        let shared = Arc::<SharedLines>::default();
        let writer = LogWriter(Arc::clone(&shared));
        thread::Builder::new().name("ringlog-log".into()).spawn(move || shared.write_to(output))?;
        Ok(writer)
    }

    /// Waits until all lines have been written, even if the output is stuck.
    pub fn drain(&self) {
        let is_behind = |lines: &mut PendingLines| lines.written_bytes < lines.added_bytes;
        drop(self.0.line_written.wait_while(self.0.lock(), is_behind));
    }
}

impl SharedLines {
    fn lock(&self) -> MutexGuard<'_, PendingLines> {
        self.lines.lock().expect("a panic ends the process")
    }

    fn write_to(&self, mut output: impl Write) {
        loop {
            let found = self.line_added.wait_while(self.lock(), |lines| lines.waiting.is_empty());
            let taken = std::mem::take(&mut found.expect("a panic ends the process").waiting);
            for line in taken {
                // There is no place where a failure could be reported.
                let _ = output.write_all(&line);
                let mut lines = self.lock();
                lines.written_bytes += line.len() as u64;
                lines.is_stuck &= lines.written_bytes < lines.added_bytes;
                self.line_written.notify_all();
            }
        }
    }
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let SharedLines { line_added, line_written, .. } = &*self.0;
        let is_full =
            |lines: &mut PendingLines| lines.added_bytes - lines.written_bytes >= BACKLOG_BYTES_MAX;
        let mut lines =
            line_written.wait_while(self.0.lock(), is_full).expect("a panic ends the process");
        lines.waiting.push(line.to_vec());
        lines.added_bytes += line.len() as u64;
        line_added.notify_one();

        let end = lines.added_bytes;
        let is_awaited = |lines: &mut PendingLines| lines.written_bytes < end && !lines.is_stuck;
        let (mut lines, wait) = line_written
            .wait_timeout_while(lines, STUCK_AFTER, is_awaited)
            .expect("a panic ends the process");
        lines.is_stuck |= wait.timed_out();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read;

    use super::*;

    #[test]
    fn a_stuck_output_stops_nobody_and_later_gets_all_lines_in_order() {
        let (mut reader, pipe) = io::pipe().unwrap();
        let mut log = LogWriter::start(pipe).unwrap();
        // Nobody reads the pipe yet, and these are more than it holds.
        let lines = Vec::from_iter((0..2000).map(|number| format!("{number:999}\n")));
        for line in &lines {
            log.write_all(line.as_bytes()).unwrap();
        }
        assert!(log.0.lock().is_stuck);

        let mut found = vec![0; lines.concat().len()];
        reader.read_exact(&mut found).unwrap();
        assert_eq!(found, lines.concat().as_bytes());
        log.drain();
        assert!(!log.0.lock().is_stuck);
    }
}
