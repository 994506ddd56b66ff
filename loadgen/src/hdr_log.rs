//! Writes and reads HdrHistogram's standard interval log, with one line per second for each kind of
//! latency. HistogramLogAnalyzer, hdr-plot and the HdrHistogram libraries can read it too.
//!
//! ```text
//! #[Histogram log format version 1.3]
//! #[StartTime: 1763760000.000 (seconds since epoch)]
//! "StartTimestamp","Interval_Length","Interval_Max","Interval_Compressed_Histogram"
//! Tag=produce,0.000,1.000,12.345,HISTFAAA...        start s, length s, max ms, histogram of ns
//! ```

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use base64::prelude::{BASE64_STANDARD, Engine};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::interval_log::{
    IntervalLogIterator, IntervalLogWriterBuilder, LogEntry, Tag,
};
use hdrhistogram::serialization::{Deserializer, V2DeflateSerializer};

use crate::error::Error;
use crate::meter::WallClock;

const VERSION: &str = "[Histogram log format version 1.3]";
const LEGEND: &str =
    "\"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n";
/// Converts the histograms' nanoseconds to the milliseconds of the `Interval_Max` column.
const NANOS_PER_MILLI: f64 = 1e6;

/// A log that is being written. The first failure is kept until `finish`: a full disk does not
/// disturb the run.
pub struct HdrLog {
    path: PathBuf,
    file: File,
    start: Instant,
    serializer: V2DeflateSerializer,
    failure: Option<io::Error>,
}

impl std::fmt::Debug for HdrLog {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("HdrLog").field("path", &self.path).finish_non_exhaustive()
    }
}

impl HdrLog {
    /// Begins a new file; times count from now.
    pub fn create(path: &Path, clock: &WallClock) -> Result<HdrLog, Error> {
        let what = || format!("create {}", path.display());
        let file = File::create(path).map_err(|error| Error::io(what(), error))?;
        let start = Instant::now();
        let mut log = HdrLog {
            path: path.to_owned(),
            file,
            start,
            serializer: V2DeflateSerializer::new(),
            failure: None,
        };
        let mut head = Vec::new();
        let epoch = std::time::SystemTime::UNIX_EPOCH + Duration::from_nanos(clock.nanos(start));
        IntervalLogWriterBuilder::new()
            .add_comment(VERSION)
            .with_start_time(epoch)
            .begin_log_with(&mut head, &mut log.serializer)
            .map_err(|error| Error::io(what(), error))?;
        head.extend_from_slice(LEGEND.as_bytes());
        log.file.write_all(&head).map_err(|error| Error::io(what(), error))?;
        Ok(log)
    }

    /// Appends the histogram of the interval that starts at `began` and lasts `length`. `tag` must
    /// not contain a comma or a space.
    pub fn write(
        &mut self,
        tag: &'static str,
        histogram: &Histogram<u64>,
        began: Instant,
        length: Duration,
    ) {
        if self.failure.is_none()
            && let Err(error) = self.try_write(tag, histogram, began, length)
        {
            self.failure = Some(error);
        }
    }

    fn try_write(
        &mut self,
        tag: &'static str,
        histogram: &Histogram<u64>,
        began: Instant,
        length: Duration,
    ) -> io::Result<()> {
        let mut text = Vec::new();
        IntervalLogWriterBuilder::new()
            .with_max_value_divisor(NANOS_PER_MILLI)
            .begin_log_with(&mut text, &mut self.serializer)?
            .write_histogram(
                histogram,
                began.saturating_duration_since(self.start),
                length,
                Tag::new(tag),
            )
            .map_err(io::Error::other)?;
        // Skip the writer's leading comment about the divisor, which Java's writer does not emit.
        let line = text.iter().position(|byte| *byte == b'\n').map_or(0, |end| end + 1);
        self.file.write_all(&text[line..])
    }

    /// The first failure, if there was one.
    pub fn finish(&mut self) -> Result<(), Error> {
        let what = || format!("write {}", self.path.display());
        self.failure.take().map_or(Ok(()), |error| Err(Error::io(what(), error)))
    }
}

/// One line of a log.
#[derive(Debug)]
pub struct Interval<'a> {
    /// The kind of latency. It is empty if the line has no tag.
    pub tag: &'a str,
    /// How long the interval lasted.
    pub length: Duration,
    /// The latencies, in nanoseconds.
    pub latencies: Histogram<u64>,
}

/// Calls `take` for each interval of the log at `path`, in order.
///
/// # Errors
/// The file cannot be read, or it is not such a log.
pub fn read(path: &Path, mut take: impl FnMut(Interval<'_>)) -> Result<(), Error> {
    let what = || format!("read {}", path.display());
    let bytes = std::fs::read(path).map_err(|error| Error::io(what(), error))?;
    let mut deserializer = Deserializer::new();
    for (entry, number) in IntervalLogIterator::new(&bytes).zip(1..) {
        let damaged = || {
            let why = format!("entry {number} is not an interval of an HdrHistogram log");
            Error::io(what(), io::Error::other(why))
        };
        let LogEntry::Interval(line) = entry.map_err(|_| damaged())? else { continue };
        let raw = BASE64_STANDARD.decode(line.encoded_histogram()).map_err(|_| damaged())?;
        let latencies = deserializer.deserialize(&mut &raw[..]).map_err(|_| damaged())?;
        let tag = line.tag().map_or("", |tag| tag.as_str());
        take(Interval { tag, length: line.duration(), latencies });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meter::histogram;

    #[test]
    fn the_log_is_read_back_by_the_library() {
        let path = std::env::temp_dir().join(format!("ringlog-hdr-{}", std::process::id()));
        let mut log = HdrLog::create(&path, &WallClock::start()).unwrap();
        let mut latencies = histogram();
        latencies.record_n(2_000_000, 99).unwrap();
        latencies.record(50_000_000).unwrap();
        let began = log.start + Duration::from_secs(1);
        log.write("produce", &latencies, began, Duration::from_secs(1));
        log.write("end-to-end", &histogram(), began, Duration::from_millis(500));
        log.finish().unwrap();
        let bytes = std::fs::read(&path).unwrap();
        let mut read_back = Vec::new();
        read(&path, |interval| read_back.push(interval.latencies)).unwrap();
        std::fs::write(&path, [&bytes[..], b"Tag=produce,2.000,1.000,1.000,HISTFAAA\n"].concat())
            .unwrap();
        let damaged = read(&path, |_| ()).unwrap_err().to_string();
        assert!(damaged.contains("entry 4 is not an interval"), "{damaged}");
        std::fs::remove_file(&path).unwrap();
        assert!(bytes.starts_with(b"#[Histogram log format version 1.3]\n#[StartTime: "));
        let entries: Vec<LogEntry<'_>> =
            IntervalLogIterator::new(&bytes).map(|entry| entry.expect("it reads")).collect();
        let intervals: Vec<_> = entries
            .iter()
            .filter_map(|entry| match entry {
                LogEntry::Interval(interval) => Some(interval),
                _ => None,
            })
            .collect();
        let tags: Vec<&str> = intervals.iter().map(|one| one.tag().unwrap().as_str()).collect();
        assert_eq!(tags, ["produce", "end-to-end"]);
        assert_eq!(intervals[0].start_timestamp(), Duration::from_secs(1));
        assert_eq!(intervals[0].duration(), Duration::from_secs(1));
        assert!((intervals[0].max() - 50.0).abs() < 0.1, "milliseconds: {}", intervals[0].max());
        assert_eq!(read_back, [latencies, histogram()]);
    }

    #[test]
    fn a_file_that_cannot_be_made_is_named() {
        let error = HdrLog::create(Path::new("/nowhere/x"), &WallClock::start()).unwrap_err();
        assert!(error.to_string().contains("create /nowhere/x"), "{error}");
    }
}
