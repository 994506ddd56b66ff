//! A `read_committed` consumer that keeps reading while brokers and clients are killed.
//!
//! Its output is compared with that of consumers that read after the kills. It must not have seen
//! any record that was aborted later, and it must not have missed any record.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{Read, Seek, SeekFrom};
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use ringlog_testkit::process::Subprocess;

/// A run without progress for this long is hung: twice a JVM client's default timeout, plus the
/// restart of a JVM broker.
const PROGRESS_WAIT_MAX: Duration = Duration::from_secs(150);
const POLL_INTERVAL: Duration = Duration::from_millis(20);
/// How long to keep reading after the last expected record, to catch surplus records.
const SURPLUS_WAIT: Duration = Duration::from_secs(2);

/// The consumer process, and how much of its output has been counted.
pub struct Follower {
    client: Subprocess,
    bytes: u64,
    lines: u64,
}

impl Follower {
    /// Counts a client's lines from the beginning.
    pub fn new(client: Subprocess) -> Self {
        Self { client, bytes: 0, lines: 0 }
    }

    /// The file to which the consumer prints its records.
    pub fn output(&self) -> &std::path::Path {
        self.client.output()
    }

    /// The number of records that the consumer has read so far.
    pub fn lines(&mut self) -> Result<u64, Failure> {
        self.client.check_alive()?;
        let mut file = File::open(self.client.output())?;
        file.seek(SeekFrom::Start(self.bytes))?;
        let mut text = Vec::new();
        self.bytes += file.read_to_end(&mut text)? as u64;
        self.lines += text.iter().filter(|byte| **byte == b'\n').count() as u64;
        Ok(self.lines)
    }

    /// Waits until the consumer has read `lines` records, and fails if it stops making progress.
    /// Calls `meanwhile` repeatedly, so that the caller can supervise the other processes.
    pub fn await_lines(
        &mut self,
        lines: u64,
        mut meanwhile: impl FnMut() -> Result<(), Failure>,
    ) -> Result<(), Failure> {
        let mut last = self.lines()?;
        let mut since = Instant::now();
        while last < lines {
            meanwhile()?;
            sleep(POLL_INTERVAL);
            let now = self.lines()?;
            if now > last {
                last = now;
                since = Instant::now();
            }
            if since.elapsed() > PROGRESS_WAIT_MAX {
                let wait = PROGRESS_WAIT_MAX.as_secs();
                return Err(format!("nothing new for {wait} s: {last} of {lines} records").into());
            }
        }
        Ok(())
    }

    /// Stops the consumer and returns its output.
    pub fn finish(self) -> Result<String, Failure> {
        sleep(SURPLUS_WAIT);
        let output = self.client.output().to_path_buf();
        self.client.kill()?;
        let text = std::fs::read_to_string(output)?;
        // Drop a last line that the kill cut short. All expected records were complete before.
        let whole = text.rfind('\n').map_or(0, |end| end + 1);
        Ok(text[..whole].to_string())
    }
}

/// Whether readers saw the same records at the same offsets.
pub fn is_alike(one: &str, other: &str) -> bool {
    let set = |text: &'_ str| text.lines().map(String::from).collect::<BTreeSet<_>>();
    one.lines().count() == other.lines().count() && set(one) == set(other)
}

/// Parses a reader's output into pairs of key and value. A line with too few fields is an error.
pub fn values(text: &str) -> Result<Vec<(&str, &str)>, Failure> {
    let pair = |line: &'_ str| -> Option<(usize, usize)> {
        let mut tabs = line.match_indices('\t').map(|(at, _)| at).skip(1);
        Some((tabs.next()?, tabs.next()?))
    };
    text.lines()
        .map(|line| {
            let (first, second) = pair(line).ok_or_else(|| format!("malformed line: {line:?}"))?;
            Ok((&line[first + 1..second], &line[second + 1..]))
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use super::{is_alike, values};

    #[test]
    fn readers_agree_in_any_order_and_not_when_one_repeats() {
        assert!(is_alike("0\t1\tk\tv\n1\t0\tk\tw\n", "1\t0\tk\tw\n0\t1\tk\tv\n"));
        assert!(!is_alike("0\t1\tk\tv\n0\t1\tk\tv\n", "0\t1\tk\tv\n"));
        assert!(!is_alike("0\t1\tk\tv\n", "0\t2\tk\tv\n"));
    }

    #[test]
    fn keys_and_values() {
        assert_eq!(values("0\t1\tk\tv w\n3\t9\t\tx\n").unwrap(), [("k", "v w"), ("", "x")]);
        assert!(values("0\t1\tk\n").is_err());
    }
}
