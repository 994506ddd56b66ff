//! Writes and reads HdrHistogram's standard interval log, with one line per second for each kind of
//! latency. HistogramLogAnalyzer, hdr-plot and the HdrHistogram libraries can read it too. The last
//! two lines are comments, with the conditions of each second and with the run's report.
//!
//! ```text
//! #[Histogram log format version 1.3]
//! "StartTimestamp","Interval_Length","Interval_Max","Interval_Compressed_Histogram"
//! Tag=produce,0.000,1.000,12.345,HISTFAAA...        start s, length s, max ms, histogram of ns
//! #Seconds: [{"errors":0,"lag":12,"broker_cores":0.31},...]
//! #Report: {"workload":"sticky",...}
//! ```

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use base64::prelude::{BASE64_STANDARD, Engine};
use hdrhistogram::Histogram;
use hdrhistogram::serialization::interval_log::{IntervalLogIterator, LogEntry};
use hdrhistogram::serialization::{Deserializer, Serializer, V2DeflateSerializer};

use super::conditions::SecondConditions;
use crate::error::Error;
use crate::report::RunReport;

const HEAD: &str = "#[Histogram log format version 1.3]\n\
    \"StartTimestamp\",\"Interval_Length\",\"Interval_Max\",\"Interval_Compressed_Histogram\"\n";
const SECONDS_PREFIX: &str = "#Seconds: ";
const REPORT_PREFIX: &str = "#Report: ";

/// A histogram in HdrHistogram's compressed form, as Base64.
pub(crate) fn encode(latencies: &Histogram<u64>) -> String {
    let mut bytes = Vec::new();
    V2DeflateSerializer::new().serialize(latencies, &mut bytes).expect("no count reaches 2^63");
    BASE64_STANDARD.encode(bytes)
}

/// The reverse of [`encode`], or `None` if the text is damaged.
pub(crate) fn decode(text: &str) -> Option<Histogram<u64>> {
    Deserializer::new().deserialize(&mut &BASE64_STANDARD.decode(text).ok()?[..]).ok()
}

/// A log that is being written. The first failure is kept until the end, so that a full disk does
/// not disturb the run.
pub struct HdrLog {
    path: PathBuf,
    file: io::Result<File>,
}

impl HdrLog {
    /// Begins a new file.
    pub fn create(path: &Path) -> Result<HdrLog, Error> {
        let failed = |error| Error::io(format!("create {}", path.display()), error);
        let file = Ok(File::create(path).map_err(failed)?);
        let mut log = HdrLog { path: path.into(), file };
        log.append(HEAD);
        Ok(log)
    }

    /// Appends the `latencies` of one second. `tag` must not contain a comma or a space.
    pub fn write(&mut self, tag: &str, second: u64, latencies: &Histogram<u64>) {
        let max_ms = latencies.max() as f64 / 1e6;
        let text = encode(latencies);
        self.append(&format!("Tag={tag},{second}.000,1.000,{max_ms:.3},{text}\n"));
    }

    /// Appends the conditions of all seconds.
    pub fn write_conditions(&mut self, seconds: &[SecondConditions]) {
        self.append(&format!("{SECONDS_PREFIX}{}\n", serde_json::json!(seconds)));
    }

    /// Ends the log with the report, and returns the first failure.
    pub fn finish(mut self, report: &RunReport) -> Result<(), Error> {
        self.append(&format!("{REPORT_PREFIX}{}\n", report.json()));
        self.file
            .map(drop)
            .map_err(|error| Error::io(format!("write {}", self.path.display()), error))
    }

    fn append(&mut self, text: &str) {
        if let Ok(Err(error)) = self.file.as_mut().map(|file| file.write_all(text.as_bytes())) {
            self.file = Err(error);
        }
    }
}

/// One line of a log.
#[derive(Debug)]
pub struct HistogramInterval {
    /// The kind of latency: `produce`, `end-to-end` or `fetch`.
    pub tag: String,
    /// The second of the measurement, from 0.
    pub second: u64,
    /// The latencies, in nanoseconds.
    pub latencies: Histogram<u64>,
}

/// The content of a log.
#[derive(Debug)]
pub struct LoggedHistograms {
    /// The run's report.
    pub report: RunReport,
    /// The seconds, in order.
    pub intervals: Vec<HistogramInterval>,
    /// The conditions of each second. A log of version 0.6.0 has none.
    pub conditions: Vec<SecondConditions>,
}

/// Reads the log at `path`.
///
/// # Errors
/// The file cannot be read, or it is not a complete log of this program.
pub fn read(path: &Path) -> Result<LoggedHistograms, Error> {
    let failed = |error| Error::io(format!("read {}", path.display()), error);
    let text = std::fs::File::open(path).and_then(ringlog_wire::text::read).map_err(failed)?;
    // The parser knows neither empty lines nor the line ends of Windows.
    let lines = text.lines().map(str::trim_end).filter(|line| !line.is_empty());
    let text = String::from_iter(lines.flat_map(|line| [line, "\n"]));
    let report = text.lines().last().and_then(|line| line.strip_prefix(REPORT_PREFIX));
    let report = report.and_then(|json| serde_json::from_str(json).ok());
    let incomplete = || failed(io::Error::other("it is not a complete log of --hdr-log"));
    let conditions = text.lines().find_map(|line| line.strip_prefix(SECONDS_PREFIX));
    let mut logged = LoggedHistograms {
        report: report.ok_or_else(incomplete)?,
        intervals: Vec::new(),
        conditions: serde_json::from_str(conditions.unwrap_or("[]")).map_err(|_| incomplete())?,
    };
    for (entry, number) in IntervalLogIterator::new(text.as_bytes()).zip(1..) {
        let damaged = || failed(io::Error::other(format!("entry {number} is damaged")));
        let LogEntry::Interval(line) = entry.map_err(|_| damaged())? else { continue };
        logged.intervals.push(HistogramInterval {
            tag: line.tag().ok_or_else(damaged)?.as_str().into(),
            second: line.start_timestamp().as_secs(),
            latencies: decode(line.encoded_histogram()).ok_or_else(damaged)?,
        });
    }
    Ok(logged)
}
