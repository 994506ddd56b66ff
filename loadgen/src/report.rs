//! The result of a run, as text and as one JSON object.

use std::collections::BTreeMap;
use std::fmt;

use hdrhistogram::Histogram;
use serde::{Deserialize, Serialize};

use crate::error::Error;
use crate::machine::HostInfo;
use crate::measure::meter::TrafficMeter;
use crate::measure::settings::ReportedSettings;
use crate::measure::usage::ResourceUsage;
use crate::verify::checker::VerificationResult;

/// How a command has ended. The numbers are its exit codes, and 2 stands for wrong options.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RunStatus {
    /// All went well.
    Success = 0,
    /// A run or a check has failed.
    Failed = 1,
    /// The rate was missed, a search has found no rate, or a comparison has no verdict.
    Missed = 3,
    /// `--fail-if-worse` has found a regression.
    Worse = 4,
}

/// What a command has found.
pub struct RunSummary {
    /// What the program prints.
    pub text: String,
    /// What it exits with.
    pub status: RunStatus,
}

/// Percentiles of one kind of latency, in microseconds.
#[derive(Clone, Copy, Debug, Deserialize, Serialize)]
#[allow(missing_docs, reason = "the fields name their percentiles")]
pub struct LatencyPercentiles {
    /// The number of samples.
    pub count: u64,
    pub p50_us: f64,
    pub p90_us: f64,
    pub p99_us: f64,
    pub p999_us: f64,
    pub p9999_us: f64,
    pub max_us: f64,
}

impl LatencyPercentiles {
    /// The percentiles of a histogram of nanoseconds, unless it is empty.
    pub fn of(histogram: &Histogram<u64>) -> Option<LatencyPercentiles> {
        let at = |quantile| histogram.value_at_quantile(quantile) as f64 / 1e3;
        let [p50_us, p90_us, p99_us, p999_us, p9999_us, max_us] =
            [0.5, 0.9, 0.99, 0.999, 0.9999, 1.0].map(at);
        let count = histogram.len();
        (count > 0).then_some(LatencyPercentiles {
            count,
            p50_us,
            p90_us,
            p99_us,
            p999_us,
            p9999_us,
            max_us,
        })
    }
}

impl fmt::Display for LatencyPercentiles {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = [self.p50_us, self.p90_us, self.p99_us, self.p999_us, self.p9999_us, self.max_us];
        let [p50, p90, p99, p999, p9999, max] = all.map(time);
        write!(f, "p50 {p50}  p90 {p90}  p99 {p99}  p99.9 {p999}  p99.99 {p9999}  max {max}")
    }
}

/// What the producers or the consumers did after the warm-up.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct TrafficSummary {
    /// The messages that were acknowledged, or read.
    pub messages: u64,
    /// The number of their batches.
    pub batches: u64,
    /// The number of their requests.
    pub requests: u64,
    /// The bytes of their batches, after compression.
    pub bytes: u64,
    /// The seconds until they had ended.
    pub duration: f64,
    /// The messages divided by the duration.
    pub messages_per_second: f64,
    /// The millions of bytes divided by the duration.
    pub megabytes_per_second: f64,
    /// The latency of acknowledgements, or of fetches.
    pub latency: Option<LatencyPercentiles>,
}

impl TrafficSummary {
    pub(crate) fn of(
        &TrafficMeter { messages, batches, requests, bytes, ref latencies }: &TrafficMeter,
        seconds: f64,
    ) -> TrafficSummary {
        let rate = |count: u64| if seconds > 0.0 { count as f64 / seconds } else { 0.0 };
        let messages_per_second = rate(messages);
        let megabytes_per_second = rate(bytes) / 1e6;
        let latency = LatencyPercentiles::of(latencies);
        TrafficSummary {
            messages,
            batches,
            requests,
            bytes,
            duration: seconds,
            messages_per_second,
            megabytes_per_second,
            latency,
        }
    }

    fn line(&self, verb: &str) -> String {
        format!(
            "{} messages {verb} in {:.2} s: {} msg/s, {:.1} MB/s, {:.1} batches of {:.1} \
             messages in a request",
            grouped(self.messages),
            self.duration,
            grouped(self.messages_per_second as u64),
            self.megabytes_per_second,
            self.batches as f64 / self.requests.max(1) as f64,
            self.messages as f64 / self.batches.max(1) as f64,
        )
    }
}

/// What the workers count over the whole run, including the warm-up.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RunCounts {
    /// The time from the end of the warm-up until the last response.
    pub seconds: f64,
    /// The seconds from the start until the last producer had ended.
    #[serde(skip)]
    pub(crate) produced_after: f64,
    /// The messages that were due and not acknowledged when `--duration` ended.
    pub overdue: u64,
    /// The messages that were due and never sent.
    pub unsent: u64,
    /// The messages that were sent and never acknowledged. Without producers, it counts fetches.
    pub unanswered: u64,
    /// The acknowledged messages for which a group was not waited for, once for each group.
    pub unread: u64,
    /// The offsets that the groups had yet to read when the producers ended, added up.
    #[serde(skip)]
    pub(crate) lag: u64,
    /// The seconds from the start until each group had reached the end of each partition once.
    #[serde(skip)]
    pub(crate) caught_up_after: f64,
    /// How long the busiest worker has had a CPU or waited for one, after the warm-up and without
    /// its polling for work.
    #[serde(default)]
    pub busiest_worker_seconds: f64,
    /// The successful commits of offsets.
    pub offset_commits: u64,
    /// The connections that were opened after the start.
    pub reconnections: u64,
    /// The batches that were sent again.
    pub retries: u64,
    /// The fewest requests that any producer had answered after the warm-up.
    pub served_least: Option<u64>,
    /// The most requests that any producer had answered after the warm-up.
    pub served_most: Option<u64>,
    /// The errors that were retried, by their names.
    pub errors: BTreeMap<String, u64>,
    /// What `--verify` found.
    pub verification: Option<VerificationResult>,
    /// Why the run failed, if it did.
    pub failure: Option<String>,
}

impl RunCounts {
    /// Adds the counts of another worker.
    pub(crate) fn plus(mut self, other: RunCounts) -> RunCounts {
        for (name, count) in other.errors {
            *self.errors.entry(name).or_default() += count;
        }
        if let Some(verdict) = other.verification {
            self.verification.get_or_insert_default().add(verdict);
        }
        RunCounts {
            seconds: self.seconds.max(other.seconds),
            produced_after: self.produced_after.max(other.produced_after),
            overdue: self.overdue + other.overdue,
            unsent: self.unsent + other.unsent,
            unanswered: self.unanswered + other.unanswered,
            unread: self.unread + other.unread,
            lag: self.lag + other.lag,
            caught_up_after: self.caught_up_after.max(other.caught_up_after),
            busiest_worker_seconds: self.busiest_worker_seconds.max(other.busiest_worker_seconds),
            offset_commits: self.offset_commits + other.offset_commits,
            reconnections: self.reconnections + other.reconnections,
            retries: self.retries + other.retries,
            served_least: self.served_least.into_iter().chain(other.served_least).min(),
            served_most: self.served_most.max(other.served_most),
            failure: self.failure.or(other.failure),
            ..self
        }
    }
}

/// The result of one run.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
pub struct RunReport {
    /// The name of the workload, without a folder or an extension.
    pub workload: String,
    /// The topics and clients, in words.
    pub setup: String,
    /// What the run really had. Only a run with `--hdr-log` asks the brokers for that.
    #[serde(default)]
    pub settings: ReportedSettings,
    /// The messages per second that were asked for, or 0 for full load.
    pub rate: u64,
    /// The end of the warm-up, in seconds since the Unix epoch.
    pub began: f64,
    /// The work of the producers. Without producers, it is that of the consumers.
    #[serde(flatten)]
    pub work: TrafficSummary,
    /// The messages of `work`, including those of the warm-up.
    pub messages_total: u64,
    /// Whether the run had producers.
    pub has_producers: bool,
    /// The work of the consumers, if there were producers too.
    pub fetch: Option<TrafficSummary>,
    /// The time from when a message was due until a group had read it.
    pub end_to_end_latency: Option<LatencyPercentiles>,
    /// How many messages a group was behind when the producers ended, on average.
    pub consumer_lag: Option<u64>,
    /// The time that transactions took to commit.
    pub commit_latency: Option<LatencyPercentiles>,
    /// The part of the latencies in which the generator itself was late.
    pub own_delay: Option<LatencyPercentiles>,
    /// The seconds that the groups took to catch up with `--backlog`, if they did.
    pub caught_up_seconds: Option<f64>,
    /// The further counts.
    #[serde(flatten)]
    pub counts: RunCounts,
    /// The use of CPU and disk after the warm-up.
    #[serde(flatten)]
    pub usage: ResourceUsage,
    /// The bytes that the disks wrote for each byte of records, with all replicas and up to the
    /// final flush. It needs `--sync-disks`.
    pub write_amplification: Option<f64>,
    /// The messages per second that the consumers and the disks could have followed. It is the rate
    /// of `work` unless one of them was behind.
    pub sustained_rate: Option<f64>,
    /// Whether the broker has not kept up with the rate.
    pub is_rate_missed: bool,
    /// Whether the generator was so busy that it may have limited the rate.
    #[serde(default)]
    pub is_generator_saturated: bool,
    /// Whether the consumers have not kept up with the producers.
    #[serde(default)]
    pub are_consumers_behind: bool,
    /// Whether the disks needed more time for the run's data than the run took.
    #[serde(default)]
    pub are_disks_behind: bool,
    /// The sum of the delays that an [emulation](crate::measure::emulation) has reported.
    #[serde(default)]
    pub emulation_delay_seconds: f64,
    /// Whether those were so long that they may show in the latencies or in the rate.
    #[serde(default)]
    pub is_emulation_late: bool,
    /// Whether Ctrl-C ended the run early.
    pub stopped: bool,
    /// The reasons to doubt the figures. Each is a sentence that is the same in all runs.
    pub warnings: Vec<String>,
    /// The machine of the load generator.
    pub host: HostInfo,
    /// The version of the load generator.
    pub version: String,
}

impl RunReport {
    /// Whether the run came to its end, and all that was checked was right.
    pub fn is_success(&self) -> bool {
        self.counts.failure.is_none()
            && self.counts.verification.iter().all(VerificationResult::is_clean)
    }

    /// Why the run was no success.
    pub fn failure(&self) -> Option<String> {
        let reason = || self.counts.failure.clone().unwrap_or("--verify failed".into());
        (!self.is_success()).then(reason)
    }

    /// Turns a [failure](RunReport::failure) into an error.
    pub(crate) fn into_result(self) -> Result<RunReport, Error> {
        self.failure().map_or(Ok(self), |failure| Err(Error::Broker(failure)))
    }

    /// The latency of acknowledgements or that from producer to consumer, whichever has the higher
    /// p99. A latency goal is about this one.
    pub fn longest_latency(&self) -> Option<LatencyPercentiles> {
        let both = self.work.latency.into_iter().chain(self.end_to_end_latency);
        both.max_by(|one, other| one.p99_us.total_cmp(&other.p99_us))
    }

    /// The messages per second that could last. Logs of version 0.3 only have the producers' rate.
    pub fn sustained_rate(&self) -> f64 {
        self.sustained_rate.unwrap_or(self.work.messages_per_second)
    }

    /// One JSON object on one line.
    pub fn json(&self) -> String {
        serde_json::to_string(self).expect("a report holds nothing that JSON cannot")
    }

    /// The report for people.
    pub fn text(&self) -> String {
        let RunReport { work, counts, usage, .. } = self;
        let [name, verb, latency] = if self.has_producers {
            ["produce", "acknowledged", "ack"]
        } else {
            ["consume", "read", "fetch"]
        };
        let seconds = counts.seconds;
        let mut lines = vec![self.setup.clone(), format!("{name}: {}", work.line(verb))];
        lines.extend(work.latency.map(|it| format!("{latency} latency: {it}")));
        lines.extend(self.commit_latency.map(|it| format!("{} commits: {it}", grouped(it.count))));
        lines.extend(self.fetch.iter().map(|it| format!("consume: {}", it.line("read"))));
        lines.extend(self.end_to_end_latency.map(|it| format!("end-to-end latency: {it}")));
        lines.extend(
            self.consumer_lag.map(|it| format!("lag at the end: {} messages", grouped(it))),
        );
        lines.extend(self.caught_up_seconds.map(|it| format!("caught up after {it:.1} s")));
        if work.bytes > 0 {
            let cpu = |whose: &str, used: f64| {
                let per_gb = used / work.bytes as f64 * 1e9;
                let micros = used / work.messages as f64 * 1e6;
                let percent = used / seconds * 100.0;
                format!(
                    "{whose} CPU: {percent:.0} % of a core, {micros:.2} µs/msg, {per_gb:.2} s/GB"
                )
            };
            lines.push(cpu("own", usage.own_cpu_seconds));
            lines.extend(usage.broker_cpu_seconds.map(|used| cpu("broker", used)));
            lines.extend(usage.disk_writes.zip(usage.disk_bytes).map(|(writes, bytes)| {
                format!("disk: {:.0} writes/s, {:.1} MB/s", writes / seconds, bytes / seconds / 1e6)
            }));
        }
        if let Some(bytes) = self.write_amplification {
            lines.push(format!("disk bytes for each byte of records: {bytes:.2}"));
        }
        if let Some(rate) = self.sustained_rate.filter(|it| *it < work.messages_per_second) {
            lines.push(format!("sustained rate: {} msg/s", grouped(rate as u64)));
        }
        let troubles = [
            ("batches sent again", counts.retries),
            ("never sent", counts.unsent),
            ("never answered", counts.unanswered),
            ("never read", counts.unread),
        ];
        let errors = counts.errors.iter().map(|(name, count)| (name.as_str(), *count));
        let troubles = errors.chain(troubles).filter(|trouble| trouble.1 > 0);
        lines.extend(troubles.map(|(name, count)| format!("{name}: {}", grouped(count))));
        lines.extend(self.warnings.iter().map(|warning| format!("warning: {warning}")));
        lines.extend(counts.verification.as_ref().map(VerificationResult::lines));
        lines.extend(counts.failure.iter().map(|failure| format!("failed: {failure}")));
        lines.join("\n")
    }
}

/// An empty Markdown table with this header.
pub(crate) fn table(header: impl IntoIterator<Item = impl ToString>) -> comfy_table::Table {
    let mut table = comfy_table::Table::new();
    table.load_style(comfy_table::presets::ASCII_MARKDOWN).set_header(header);
    table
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

    #[test]
    fn numbers_read_well() {
        assert_eq!([grouped(0), grouped(999), grouped(1_000)], ["0", "999", "1,000"]);
        assert_eq!(
            [time(12.4), time(1_500.0), time(15_000.0), time(2.5e6)],
            ["12 µs", "1.50 ms", "15.0 ms", "2.50 s"]
        );
    }
}
