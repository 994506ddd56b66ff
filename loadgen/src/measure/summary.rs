//! Sums up a run in its report, with the reasons to doubt its figures.

use super::collector::IntervalCollector;
use super::disk::DiskCost;
use super::settings::ReportedSettings;
use super::usage::ResourceUsage;
use crate::machine::{self, HostInfo};
use crate::options::{Acks, RunOptions};
use crate::report::{LatencyPercentiles, RunCounts, RunReport, TrafficSummary};
use crate::worker::SharedRunState;

/// A rate counts as missed if more than this fraction of the messages was overdue at the end.
const OVERDUE_MAX: f64 = 0.05;
/// Consumers count as behind if they lack this fraction of the messages when the producers end.
const LAG_MAX: f64 = 0.03;
/// Disks count as behind if they need this many seconds more than the run. Any flush takes a while.
pub const DISK_LAG_SECONDS_MAX: f64 = 1.0;
/// The generator may be the limit if one of its workers is busy for this fraction of the time.
const OWN_CPU_MAX: f64 = 0.9;
/// At a fixed rate, the generator's own delay matters from this fraction of the p99 on.
const OWN_DELAY_MAX: f64 = 0.25;
/// A machine counts as busy if others take more than this fraction of its CPU time.
const OTHER_CPU_MAX: f64 = 0.1;
/// By default, Linux writes dirty pages back after 30 to 35 s.
const WRITE_BACK_SECONDS: f64 = 35.0;
/// Both Kafka and Ringlog save their recovery points every 60 s.
const CHECKPOINT_SECONDS: f64 = 65.0;

/// The warning about [`OTHER_CPU_MAX`].
pub const BUSY_MACHINE: &str =
    "The machine was busy: other programs or its host took over 10 % of the CPU time.";

impl RunReport {
    pub(crate) fn new(
        shared: &SharedRunState<'_>,
        seen: &IntervalCollector<'_>,
        counts: RunCounts,
        usage: ResourceUsage,
        disk_cost: Option<DiskCost>,
    ) -> RunReport {
        let options = shared.options;
        let IntervalCollector { measured, warm_up, .. } = seen;
        let (meter, before, seconds) = if options.has_producers() {
            (&measured.produce, &warm_up.produce, counts.produced_after - options.warmup)
        } else {
            (&measured.fetch, &warm_up.fetch, counts.seconds)
        };
        let rate = options.producing.rate;
        let elapsed = options.warmup + counts.seconds;
        let messages_total = meter.messages + before.messages;
        // With `--messages`, a slow broker makes the run longer instead.
        let overdue = match options.seconds() {
            Some(_) => counts.overdue as f64,
            None => rate as f64 * counts.produced_after - messages_total as f64,
        };
        let lingering = rate as f64 * options.producing.linger_ms / 1e3;
        let is_late = overdue - lingering > OVERDUE_MAX * messages_total as f64;
        let has_caught_up = options.consuming.backlog > 0 && counts.caught_up_after <= elapsed;
        let is_rate_missed = rate > 0 && (is_late || counts.unsent > 0);
        let is_busy = seconds > 1.0 && counts.busiest_worker_seconds > OWN_CPU_MAX * seconds;
        let record_bytes = (measured.produce.bytes + warm_up.produce.bytes) as f64;
        let amplification = disk_cost.map(|cost| cost.written_bytes / record_bytes);
        let disk_seconds = disk_cost.map_or(0.0, |cost| cost.seconds);
        let mut report = RunReport {
            workload: workload_name(options),
            setup: setup(shared),
            settings: ReportedSettings::default(),
            rate,
            began: shared.start().1.as_secs_f64() + options.warmup,
            work: TrafficSummary::of(meter, seconds.max(0.0)),
            messages_total,
            has_producers: options.has_producers(),
            fetch: shared
                .arrivals
                .as_ref()
                .map(|_| TrafficSummary::of(&measured.fetch, counts.seconds)),
            end_to_end_latency: LatencyPercentiles::of(&measured.end_to_end.latencies),
            consumer_lag: shared
                .arrivals
                .as_ref()
                .map(|_| counts.lag / options.consuming.groups as u64),
            commit_latency: LatencyPercentiles::of(&measured.commit.latencies),
            own_delay: LatencyPercentiles::of(&measured.own_delay.latencies),
            caught_up_seconds: has_caught_up.then_some(counts.caught_up_after),
            is_rate_missed,
            is_generator_saturated: is_busy && (rate == 0 || is_rate_missed),
            are_consumers_behind: false,
            are_disks_behind: disk_seconds > elapsed + DISK_LAG_SECONDS_MAX,
            emulation_delay_seconds: 0.0,
            is_emulation_late: false,
            write_amplification: amplification.filter(|it| it.is_finite()),
            sustained_rate: None,
            counts,
            usage,
            stopped: crate::interrupt::was_asked(),
            warnings: Vec::new(),
            host: HostInfo::here(),
            version: machine::VERSION.into(),
        };
        if let Some(window) = seen.missed_window() {
            report.work.latency = LatencyPercentiles::of(&window.produce.latencies);
            report.end_to_end_latency = LatencyPercentiles::of(&window.end_to_end.latencies);
            report.own_delay = LatencyPercentiles::of(&window.own_delay.latencies);
        }
        report.are_consumers_behind =
            report.has_slow_consumers(f64::from(options.consuming.max_wait_ms) / 1e3);
        // The generator measures its own delay only for producers.
        let end_to_end = report.end_to_end_latency.zip(options.search.p99_goal);
        let are_consumers_late = end_to_end.is_some_and(|(it, goal_ms)| it.p99_us > goal_ms * 1e3);
        report.is_generator_saturated |=
            is_busy && (report.are_consumers_behind || are_consumers_late);
        report.sustained_rate = Some(report.slowest_rate(options.consuming.groups, disk_seconds));
        report.warnings = report.doubts(options);
        let expected = options.messages.filter(|_| !options.has_producers()).unwrap_or(0);
        let unchecked = report.counts.unread + expected.saturating_sub(messages_total);
        if unchecked > 0 && options.verify && !shared.must_stop() {
            let failure = format!("{unchecked} messages were not read in time to be verified");
            report.counts.failure.get_or_insert(failure);
        }
        report
    }

    /// The lowest rate among the producers, the `groups`, and disks that needed `disk_seconds`.
    fn slowest_rate(&self, groups: usize, disk_seconds: f64) -> f64 {
        let mut rate = self.work.messages_per_second;
        if self.are_consumers_behind
            && let Some(fetch) = &self.fetch
        {
            rate = rate.min(fetch.messages_per_second / groups as f64);
        }
        if self.are_disks_behind {
            rate = rate.min(self.messages_total as f64 / disk_seconds);
        }
        rate
    }

    /// Whether the consumers were slower than the producers. A broker may hold each fetch back for
    /// `wait_seconds`.
    fn has_slow_consumers(&self, wait_seconds: f64) -> bool {
        let RunReport { work, counts, .. } = self;
        let Some(lag) = self.consumer_lag else { return false };
        // Without producers, even a large lag is gone quickly, so the time alone would hide it.
        let lag_max = work.messages_per_second * wait_seconds.max(LAG_MAX * work.duration);
        // The last messages may wait for a whole fetch, and so may the fetch after them.
        let seconds_max = (1.0 + OVERDUE_MAX) * work.duration + 2.0 * wait_seconds;
        lag as f64 > lag_max || counts.seconds > seconds_max || counts.unread > 0
    }

    /// Whether the generator's own delay is a large part of the p99.
    pub(crate) fn is_generator_late(&self) -> bool {
        let delays = self.own_delay.zip(self.longest_latency());
        delays.is_some_and(|(own, all)| own.p99_us > OWN_DELAY_MAX * all.p99_us)
    }

    fn doubts(&self, options: &RunOptions) -> Vec<String> {
        let RunReport { counts, usage, .. } = self;
        let other_cpu = usage.other_cpu_seconds / counts.seconds / self.host.cpus as f64;
        let doubts = [
            (self.is_rate_missed, "The rate was missed, so latency grows with the run's length."),
            (
                counts.unsent + counts.unanswered + counts.unread > 0,
                "Some messages never arrived. They count only with their waiting time so far.",
            ),
            (
                self.is_generator_saturated,
                "A worker of the generator was busy or waited for a CPU over 90 % of the time, so \
                 it may have been the limit.",
            ),
            (
                self.is_generator_late(),
                "The generator itself was late by over a quarter of the p99. Give it more CPUs.",
            ),
            (other_cpu > OTHER_CPU_MAX && counts.seconds > 1.0, BUSY_MACHINE),
            (
                self.has_producers && options.warmup + counts.seconds < WRITE_BACK_SECONDS,
                "The run was too short to see a flush. Linux flushes its page cache after 30 s.",
            ),
            (
                self.rate > 0 && options.warmup + counts.seconds < CHECKPOINT_SECONDS,
                "The run was too short to include what a broker does once a minute, which can \
                 raise the p99.",
            ),
            (
                options.consuming.backlog > 0 && self.caught_up_seconds.is_none(),
                "The consumers did not catch up with the backlog.",
            ),
            (
                options.producing.acks == Acks::None,
                "With acks=0, a message counts as acknowledged once it is in the socket's buffer.",
            ),
            (self.are_consumers_behind, "The consumers did not keep up with the producers."),
            (self.are_disks_behind, "Unwritten data piled up, so this rate could not last."),
            (
                options.sync_disks && self.has_producers && usage.disk_bytes.is_none(),
                "The brokers' disks were not seen, so a cache may hide a rate that cannot last. \
                 Choose a --duration in which a run writes more than their memory.",
            ),
            (
                counts.retries > 0 || !counts.errors.is_empty(),
                "Some requests failed and were sent again.",
            ),
            (self.stopped, "The run was stopped early."),
        ];
        doubts.iter().filter(|doubt| doubt.0).map(|doubt| doubt.1.into()).collect()
    }
}

fn workload_name(options: &RunOptions) -> String {
    let stem = options.workload.as_ref().and_then(|it| std::path::Path::new(it).file_stem());
    stem.map_or("custom".into(), |stem| stem.to_string_lossy().into())
}

fn setup(SharedRunState { options, cluster, .. }: &SharedRunState<'_>) -> String {
    let sets = if options.topics.per_topic { cluster.topics.len() } else { 1 };
    let counts = [
        (cluster.view().addresses.advertised().len(), "broker"),
        (cluster.topics.len(), "topic"),
        (cluster.partitions(), "partition"),
        (cluster.topics[0].replicas, "replica"),
        (sets * options.producing.producers, "producer"),
        (sets * options.consuming.groups, "group"),
        (sets * options.consuming.groups * options.consuming.consumers, "consumer"),
        (options.workers(), "worker"),
    ];
    let parts = counts
        .into_iter()
        .filter(|it| it.0 > 0)
        .map(|it| ringlog_client::counted(it.0, it.1, &format!("{}s", it.1)));
    parts.chain(options.has_tls().then(|| "clients with TLS".into())).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consumers_that_catch_up_only_after_the_producers_have_ended_were_behind() {
        let is_behind = |lag, seconds| {
            let work = TrafficSummary {
                duration: 40.0,
                messages_per_second: 1000.0,
                ..TrafficSummary::default()
            };
            let counts = RunCounts { seconds, ..RunCounts::default() };
            RunReport { work, counts, consumer_lag: Some(lag), ..RunReport::default() }
                .has_slow_consumers(0.5)
        };
        assert!(!is_behind(400, 40.5));
        assert!(is_behind(4000, 40.5));
        assert!(is_behind(400, 45.0));
    }
}
