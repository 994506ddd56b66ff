//! Writes the log's lines on a thread of its own, so that a stuck log stops no other thread.
//!
//! Standard error can be a file on the volume that has just frozen, or a pipe that nobody reads.
//! The threads that have to react to such a fault log it first.
//!
//! Invariants: a line has been written when its call returns, or the call of [`together`] around
//! it, unless the output is stuck. So a crash loses no line about what a client has learned. No
//! line is dropped, and the lines of a thread keep their order.

use std::cell::RefCell;
use std::io::{self, Write};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread;
use std::time::Duration;

/// The output counts as stuck if a line has waited this long.
const STUCK_AFTER: Duration = Duration::from_millis(500);
/// With this many bytes of unwritten lines, the threads wait for a stuck output after all.
const BACKLOG_BYTES_MAX: u64 = 4 << 20;
/// [`together`] hands its lines over early when they have this many bytes.
const HELD_BYTES_MAX: usize = 64 << 10;

thread_local! {
    /// Present while the thread is inside [`together`].
    static HELD: RefCell<Option<HeldLines>> = const { RefCell::new(None) };
}

/// The lines that wait for the end of [`together`]. They are written when this is dropped.
#[derive(Default)]
struct HeldLines {
    writer: Option<LogWriter>,
    bytes: Vec<u8>,
}

impl Drop for HeldLines {
    fn drop(&mut self) {
        if let Some(writer) = &self.writer {
            writer.hand_over(&self.bytes);
        }
    }
}

/// Runs `work`, and then writes the lines that it has logged. To wait for the log's thread takes
/// ten times as long as to format a line, and one request can have thousands of audit lines.
pub fn together<T>(work: impl FnOnce() -> T) -> T {
    /// Ends the collection, also if a contained panic unwinds through it.
    struct Collection;

    impl Drop for Collection {
        fn drop(&mut self) {
            HELD.take();
        }
    }

    HELD.with_borrow_mut(|held| _ = held.get_or_insert_default());
    let _collection = Collection;
    work()
}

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
    waiting: Vec<u8>,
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

    /// Passes whole lines to the thread, and waits for them unless the output is stuck.
    fn hand_over(&self, bytes: &[u8]) {
        let SharedLines { line_added, line_written, .. } = &*self.0;
        let is_full =
            |lines: &mut PendingLines| lines.added_bytes - lines.written_bytes >= BACKLOG_BYTES_MAX;
        let mut lines =
            line_written.wait_while(self.0.lock(), is_full).expect("a panic ends the process");
        lines.waiting.extend_from_slice(bytes);
        lines.added_bytes += bytes.len() as u64;
        let end = lines.added_bytes;
        drop(lines);
        line_added.notify_one();

        let is_awaited = |lines: &mut PendingLines| lines.written_bytes < end && !lines.is_stuck;
        let (mut lines, wait) = line_written
            .wait_timeout_while(self.0.lock(), STUCK_AFTER, is_awaited)
            .expect("a panic ends the process");
        lines.is_stuck |= wait.timed_out();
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
            // There is no place where a failure could be reported.
            let _ = output.write_all(&taken);
            let mut lines = self.lock();
            lines.written_bytes += taken.len() as u64;
            lines.is_stuck &= lines.written_bytes < lines.added_bytes;
            // A thread that is woken while the lock is held has to sleep once more.
            drop(lines);
            self.line_written.notify_all();
        }
    }
}

impl Write for LogWriter {
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        HELD.with_borrow_mut(|held| match held {
            None => self.hand_over(line),
            Some(held) => {
                held.writer.get_or_insert_with(|| self.clone());
                held.bytes.extend_from_slice(line);
                if held.bytes.len() >= HELD_BYTES_MAX {
                    self.hand_over(&std::mem::take(&mut held.bytes));
                }
            }
        });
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

    #[test]
    fn lines_that_are_logged_together_are_handed_over_in_bounded_pieces() {
        let (mut reader, pipe) = io::pipe().unwrap();
        let reading = thread::spawn(move || {
            let mut found = vec![0; 100 * 1000 + 4];
            reader.read_exact(&mut found).map(|()| found)
        });
        let mut log = LogWriter::start(pipe).unwrap();
        let lines = Vec::from_iter((0..100).map(|number| format!("{number:999}\n")));
        together(|| {
            for (count, line) in (1..).zip(&lines) {
                log.write_all(line.as_bytes()).unwrap();
                assert_eq!(log.0.lock().added_bytes, if count < 66 { 0 } else { 66_000 });
            }
        });
        assert_eq!(log.0.lock().added_bytes, 100_000);
        log.write_all(b"end\n").unwrap();
        assert_eq!(log.0.lock().added_bytes, 100_004);
        assert_eq!(reading.join().unwrap().unwrap(), (lines.concat() + "end\n").as_bytes());
    }
}
