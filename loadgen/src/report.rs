//! The results of a run, as text and as one JSON object.

use std::collections::BTreeMap;
use std::fmt::Write;

use hdrhistogram::Histogram;
use serde::Serialize;

use crate::checker::Verdict;
use crate::machine::{Build, Host};
use crate::meter::{self, Count, Meter, Second};

/// The points of the percentile curve per decade, such as from 99 % to 99.9 %.
const POINTS_PER_DECADE: i32 = 12;
/// The number of decades in the percentile curve, which ends at 99.999 %.
const DECADES: i32 = 5;

/// Percentiles of one kind of latency, in microseconds.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Latency {
    /// The number of samples.
    pub count: u64,
    /// Their mean.
    pub mean_us: f64,
    /// The median.
    pub p50_us: f64,
    /// The 90th percentile.
    pub p90_us: f64,
    /// The 99th percentile.
    pub p99_us: f64,
    /// The 99.9th percentile.
    pub p999_us: f64,
    /// The 99.99th percentile.
    pub p9999_us: f64,
    /// The maximum.
    pub max_us: f64,
    /// The percentile curve, as (percentile, latency) pairs from 0 to 99.999. The points are evenly
    /// spaced on a logarithmic scale of `100 - percentile`.
    pub percentiles: Vec<(f64, f64)>,
    /// All samples, in nanoseconds.
    #[serde(skip)]
    pub histogram: Option<Histogram<u64>>,
}

impl Latency {
    /// The percentiles of a histogram of nanoseconds.
    pub fn of(histogram: &Histogram<u64>) -> Latency {
        let at = |quantile: f64| histogram.value_at_quantile(quantile) as f64 / 1e3;
        Latency {
            count: histogram.len(),
            mean_us: (histogram.mean() / 10.0).round() / 100.0,
            p50_us: at(0.5),
            p90_us: at(0.9),
            p99_us: at(0.99),
            p999_us: at(0.999),
            p9999_us: at(0.9999),
            max_us: histogram.max() as f64 / 1e3,
            percentiles: (0..=DECADES * POINTS_PER_DECADE)
                .map(|place| 1.0 - 10_f64.powf(-f64::from(place) / f64::from(POINTS_PER_DECADE)))
                .map(|quantile| ((quantile * 1e7).round() / 1e5, at(quantile)))
                .collect(),
            histogram: Some(histogram.clone()),
        }
    }

    /// The percentiles of the samples of both.
    fn plus(self, other: Latency) -> Latency {
        let mut all = meter::histogram();
        for samples in self.histogram.iter().chain(&other.histogram) {
            all.add(samples).expect("all have the same bounds");
        }
        Latency::of(&all)
    }

    /// The percentiles in one line.
    pub fn line(&self, name: &str) -> String {
        let Latency { p50_us, p90_us, p99_us, p999_us, p9999_us, max_us, .. } = self;
        format!(
            "{name}: p50 {}  p90 {}  p99 {}  p99.9 {}  p99.99 {}  max {}",
            time(*p50_us),
            time(*p90_us),
            time(*p99_us),
            time(*p999_us),
            time(*p9999_us),
            time(*max_us)
        )
    }
}

/// The results of one kind of work in a mixed run.
#[derive(Clone, Debug, Serialize)]
pub struct Side {
    /// Messages answered while measuring.
    pub messages: u64,
    /// Requests answered while measuring. For end-to-end results, the batches that arrived.
    pub requests: u64,
    /// Bytes of their record batches.
    pub bytes: u64,
    /// Seconds measured.
    pub seconds: f64,
    /// Messages a second.
    pub messages_per_second: f64,
    /// Millions of bytes of record batches a second.
    pub megabytes_per_second: f64,
    /// The latencies, or `None` if nothing was answered.
    pub latency: Option<Latency>,
    /// What happened in each second that was measured.
    pub series: Vec<Second>,
}

impl Side {
    /// What a meter has counted in the seconds that have ended.
    pub fn of(meter: &Meter) -> Side {
        let seconds = meter.seconds();
        let Count { messages, requests, bytes } = meter.measured;
        Side {
            messages,
            requests,
            bytes,
            seconds,
            messages_per_second: per_second(messages, seconds),
            megabytes_per_second: per_second(bytes, seconds) / 1e6,
            latency: meter.latency(),
            series: Vec::new(),
        }
    }

    fn plus(self, other: Side) -> Side {
        let (messages, bytes) = (self.messages + other.messages, self.bytes + other.bytes);
        let seconds = self.seconds.max(other.seconds);
        Side {
            messages,
            requests: self.requests + other.requests,
            bytes,
            seconds,
            messages_per_second: per_second(messages, seconds),
            megabytes_per_second: per_second(bytes, seconds) / 1e6,
            latency: combined(self.latency, other.latency, Latency::plus),
            ..self
        }
    }

    fn lines(&self, name: &str) -> String {
        let mut text = format!(
            "{name}: {} messages in {:.2} s: {} msg/s, {:.1} MB/s",
            grouped(self.messages),
            self.seconds,
            grouped(self.messages_per_second as u64),
            self.megabytes_per_second
        );
        if let Some(latency) = &self.latency {
            let _ = write!(text, "\n{}", latency.line(&format!("{name} latency")));
        }
        text
    }
}

/// The statistics of transaction commits.
#[derive(Clone, Debug, Serialize)]
pub struct Commits {
    /// Transactions committed while measuring.
    pub committed: u64,
    /// The time from sending EndTxn to its successful response.
    pub latency: Option<Latency>,
}

/// The result of one run.
#[derive(Clone, Debug, Serialize)]
pub struct Report<Options> {
    /// `produce`, `consume`, `end-to-end` or `mix`.
    pub workload: &'static str,
    /// The run's id, as stamps and the log of acknowledgements carry it.
    pub run: String,
    /// Messages acknowledged (or read) while measuring.
    pub messages: u64,
    /// Requests answered while measuring.
    pub requests: u64,
    /// Bytes of their record batches.
    pub bytes: u64,
    /// Seconds measured.
    pub seconds: f64,
    /// Messages a second.
    pub messages_per_second: f64,
    /// Millions of bytes of record batches a second.
    pub megabytes_per_second: f64,
    /// The time from sending a request (with `--rate`, from its intended send time) to the
    /// response. It is `None` if nothing was measured.
    pub latency: Option<Latency>,
    /// From the send to the arrival at the consumer.
    pub end_to_end_latency: Option<Latency>,
    /// What happened in each second that was measured.
    pub series: Vec<Second>,
    /// Messages acknowledged (or read) in all, the warm-up included.
    pub messages_total: u64,
    /// CPU seconds of all workers while measuring.
    pub cpu_seconds: f64,
    /// Connections made again after one was lost.
    pub reconnections: u64,
    /// Requests sent again.
    pub retries: u64,
    /// The fewest requests that any producer connection began while measuring.
    pub served_least: Option<u64>,
    /// The most requests that any producer connection began while measuring.
    pub served_most: Option<u64>,
    /// Requests that were due but never sent, because the broker did not keep up. With
    /// `--linger-ms`, this counts messages.
    pub unsent: u64,
    /// Requests that were still unanswered at the end. Their waiting times count as latencies.
    pub unanswered: u64,
    /// Errors in answers, by Kafka's name, and lost connections.
    pub errors: BTreeMap<String, u64>,
    /// What checking found.
    pub verification: Option<Verdict>,
    /// Transaction statistics, if the producers are transactional.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transactions: Option<Commits>,
    /// The producers' results in a mixed run; equal to the top-level figures.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub produce: Option<Side>,
    /// The combined results of the tail consumers in a mixed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub fetch: Option<Side>,
    /// The latency from the producer to each consumer in a mixed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub end_to_end: Option<Side>,
    /// The results of the catch-up consumers in a mixed run.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub catch_up: Option<Side>,
    /// Versions of the APIs that were used.
    pub versions: BTreeMap<&'static str, i16>,
    /// Whether Ctrl-C ended the run early.
    pub stopped: bool,
    /// Why the run failed, when it did.
    pub failure: Option<String>,
    /// The machine that ran the load generator.
    pub host: Host,
    /// The version of the load generator.
    pub loadgen: Build,
    /// The options of the run.
    pub options: Options,
}

impl<Options: Serialize> Report<Options> {
    /// Whether the run did what it was asked to, and all that was checked was right.
    pub fn is_success(&self) -> bool {
        self.failure.is_none() && self.verification.as_ref().is_none_or(Verdict::is_clean)
    }

    /// Adds the report of another worker of the same run. The series are left to the collector.
    pub fn plus(self, other: Self) -> Self {
        let mut errors = self.errors;
        for (name, count) in other.errors {
            *errors.entry(name).or_default() += count;
        }
        let (messages, bytes) = (self.messages + other.messages, self.bytes + other.bytes);
        let seconds = self.seconds.max(other.seconds);
        let latencies = |one, other| combined(one, other, Latency::plus);
        Report {
            messages,
            requests: self.requests + other.requests,
            bytes,
            seconds,
            messages_per_second: per_second(messages, seconds),
            megabytes_per_second: per_second(bytes, seconds) / 1e6,
            latency: latencies(self.latency, other.latency),
            end_to_end_latency: latencies(self.end_to_end_latency, other.end_to_end_latency),
            messages_total: self.messages_total + other.messages_total,
            cpu_seconds: self.cpu_seconds + other.cpu_seconds,
            reconnections: self.reconnections + other.reconnections,
            retries: self.retries + other.retries,
            served_least: combined(self.served_least, other.served_least, u64::min),
            served_most: self.served_most.max(other.served_most),
            unsent: self.unsent + other.unsent,
            unanswered: self.unanswered + other.unanswered,
            errors,
            verification: combined(self.verification, other.verification, |mut sum, verdict| {
                sum.add(verdict);
                sum
            }),
            transactions: combined(self.transactions, other.transactions, |one, other| Commits {
                committed: one.committed + other.committed,
                latency: latencies(one.latency, other.latency),
            }),
            produce: combined(self.produce, other.produce, Side::plus),
            fetch: combined(self.fetch, other.fetch, Side::plus),
            end_to_end: combined(self.end_to_end, other.end_to_end, Side::plus),
            catch_up: combined(self.catch_up, other.catch_up, Side::plus),
            stopped: self.stopped || other.stopped,
            failure: self.failure.or(other.failure),
            ..self
        }
    }

    /// One JSON object on one line.
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("a report holds nothing that JSON cannot")
    }

    /// The report for people.
    pub fn text(&self) -> String {
        let verb = if self.workload == "consume" { "read" } else { "acknowledged" };
        let mut text = format!(
            "{}: {} messages {verb} in {:.2} s: {} msg/s, {:.1} MB/s, {} requests",
            self.workload,
            grouped(self.messages),
            self.seconds,
            grouped(self.messages_per_second as u64),
            self.megabytes_per_second,
            grouped(self.requests)
        );
        if self.bytes > 0 {
            let per_gb = self.cpu_seconds / (self.bytes as f64 / 1e9);
            let _ = write!(text, "\nown CPU: {:.2} s, {per_gb:.3} s/GB", self.cpu_seconds);
        }
        if let Some(latency) = &self.latency {
            let name = if self.workload == "consume" { "fetch latency" } else { "ack latency" };
            let _ = write!(text, "\n{}", latency.line(name));
        }
        if let Some(latency) = &self.end_to_end_latency {
            let _ = write!(text, "\n{}", latency.line("end-to-end latency"));
        }
        if let Some(Commits { committed, latency }) = &self.transactions {
            let _ = write!(text, "\ntransactions committed: {}", grouped(*committed));
            if let Some(latency) = latency {
                let _ = write!(text, "\n{}", latency.line("commit latency"));
            }
        }
        let sides = [("fetch", &self.fetch), ("catch-up", &self.catch_up)];
        for (name, side) in sides.iter().filter_map(|(name, side)| Some((name, side.as_ref()?))) {
            let _ = write!(text, "\n{}", side.lines(name));
        }
        if self.reconnections + self.retries > 0 || !self.errors.is_empty() {
            let _ = write!(
                text,
                "\nreconnections {}, requests sent again {}",
                self.reconnections, self.retries
            );
            for (name, count) in &self.errors {
                let _ = write!(text, "\n  {name}: {count}");
            }
        }
        if self.unsent > 0 {
            let _ = write!(
                text,
                "\nthe rate was not reached: {} scheduled sends were never started",
                grouped(self.unsent)
            );
        }
        if self.unanswered > 0 {
            let _ = write!(
                text,
                "\nstill unanswered at the end: {} requests; their waiting times count as \
                 latencies",
                grouped(self.unanswered)
            );
        }
        if let Some(verdict) = &self.verification {
            let _ = write!(text, "\n{}", verdict.lines());
        }
        if self.stopped {
            text += "\nstopped early";
        }
        if let Some(failure) = &self.failure {
            let _ = write!(text, "\nfailed: {failure}");
        }
        text
    }
}

/// A count divided by the seconds in which it was counted, or 0 if no time has passed.
pub fn per_second(count: u64, seconds: f64) -> f64 {
    if seconds > 0.0 { count as f64 / seconds } else { 0.0 }
}

/// `plus` of both values if there are two, and otherwise the one that there is.
fn combined<T>(one: Option<T>, other: Option<T>, plus: impl FnMut(T, T) -> T) -> Option<T> {
    one.into_iter().chain(other).reduce(plus)
}

/// A time with a unit that fits it.
pub fn time(micros: f64) -> String {
    match micros {
        m if m < 1e3 => format!("{m:.0} µs"),
        m if m < 1e4 => format!("{:.2} ms", m / 1e3),
        m if m < 1e6 => format!("{:.1} ms", m / 1e3),
        m => format!("{:.2} s", m / 1e6),
    }
}

/// Formats a count with commas between thousands.
pub fn grouped(count: u64) -> String {
    let digits = count.to_string();
    let mut text = String::with_capacity(digits.len() * 4 / 3);
    for (place, digit) in digits.chars().enumerate() {
        if place > 0 && (digits.len() - place).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::meter::histogram;

    fn report() -> Report<Vec<u8>> {
        let mut latencies = histogram();
        for micros in 1..=10_000_u64 {
            latencies.record(micros * 1_000).unwrap();
        }
        Report {
            workload: "produce",
            run: "ab".into(),
            messages: 1_234_567,
            requests: 1_000,
            bytes: 250_000_000,
            seconds: 2.0,
            messages_per_second: 617_283.5,
            megabytes_per_second: 125.0,
            latency: Some(Latency::of(&latencies)),
            end_to_end_latency: None,
            series: vec![Second { t: 1.0, messages: 617_283, ..Second::default() }],
            messages_total: 2_000_000,
            cpu_seconds: 0.05,
            reconnections: 1,
            retries: 3,
            served_least: Some(10),
            served_most: Some(12),
            unsent: 0,
            unanswered: 0,
            errors: BTreeMap::from([("NOT_LEADER_OR_FOLLOWER".to_owned(), 3)]),
            verification: None,
            transactions: None,
            produce: None,
            fetch: None,
            end_to_end: None,
            catch_up: None,
            versions: BTreeMap::from([("Produce", 13)]),
            stopped: false,
            failure: None,
            host: Host::here(),
            loadgen: crate::machine::BUILD,
            options: Vec::new(),
        }
    }

    #[test]
    fn text_says_it_all() {
        let expected = "\
produce: 1,234,567 messages acknowledged in 2.00 s: 617,283 msg/s, 125.0 MB/s, 1,000 requests
own CPU: 0.05 s, 0.200 s/GB
ack latency: p50 5.00 ms  p90 9.00 ms  p99 9.90 ms  p99.9 9.99 ms  p99.99 10.0 ms  max 10.0 ms
reconnections 1, requests sent again 3
  NOT_LEADER_OR_FOLLOWER: 3";
        assert_eq!(report().text(), expected);
    }

    #[test]
    fn json_has_the_figures_and_success_is_the_absence_of_failure() {
        let mut report = report();
        let json: serde_json::Value = serde_json::from_str(&report.json()).unwrap();
        assert_eq!(json["messages"], 1_234_567);
        assert_eq!(json["errors"]["NOT_LEADER_OR_FOLLOWER"], 3);
        assert!((json["latency"]["p50_us"].as_f64().unwrap() - 5_000.0).abs() < 50.0);
        assert_eq!(json["series"][0]["messages"], 617_283);
        assert_eq!(json["host"]["cores"], Host::here().cores);
        assert_eq!(json["loadgen"]["version"], env!("CARGO_PKG_VERSION"));
        assert!(report.is_success());
        report.verification = Some(Verdict { verified: 5, lost: 1, ..Verdict::default() });
        assert!(!report.is_success());
        report.verification = None;
        report.failure = Some("no answer".into());
        assert!(!report.is_success());
    }

    #[test]
    fn the_curve_rises_from_the_smallest_to_the_last_but_one_in_a_hundred_thousand() {
        let latency = report().latency.unwrap();
        let curve = latency.percentiles;
        assert_eq!(curve.len(), 61);
        assert_eq!((curve[0].0, curve[12].0, curve[24].0, curve[60].0), (0.0, 90.0, 99.0, 99.999));
        assert_eq!((curve[12].1, curve[24].1), (latency.p90_us, latency.p99_us));
        assert!(curve[0].1 < 2.0 && curve[60].1 == latency.max_us, "{curve:?}");
        assert!(curve.is_sorted_by(|one, next| one.0 < next.0 && one.1 <= next.1));
    }

    #[test]
    fn numbers_read_well() {
        assert_eq!([grouped(0), grouped(999), grouped(1_000)], ["0", "999", "1,000"]);
        assert_eq!(
            [time(12.4), time(1_500.0), time(15_000.0), time(2.5e6)],
            ["12 µs", "1.50 ms", "15.0 ms", "2.50 s"]
        );
    }
}
