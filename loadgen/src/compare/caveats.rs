//! The reasons for which a difference between two rows does not mean what it seems to.

use self::MetricKind::{Consuming, Cpu, Disk, Median, Rate, Tail};
use super::results::{BenchmarkRound, ResultRow};
use crate::report::RunReport;

/// Queues count as different if one is longer by this factor.
const QUEUE_RATIO_MAX: f64 = 1.25;
/// The kernel reports CPU time in steps of 10 ms, which are 5 % of this many seconds.
const CPU_SECONDS_MIN: f64 = 0.2;
/// With fewer bytes of records, a disk's count mostly shows other writes.
const RECORD_BYTES_MIN: u64 = 100_000_000;

/// The kinds of figures that get a verdict.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum MetricKind {
    Rate,
    Median,
    /// The high percentiles of the main latency.
    Tail,
    /// How long messages take to reach the consumers.
    Consuming,
    Cpu,
    /// The bytes that the disks write.
    Disk,
}

impl MetricKind {
    /// Two figures are level if their ratio is known to lie within this factor of 1.
    pub fn level_max(self) -> f64 {
        match self {
            Rate | Median | Cpu | Disk => 1.1,
            Tail | Consuming => 1.25,
        }
    }
}

/// What the reader of a verdict has to know.
#[derive(Default)]
pub struct Caveats {
    pub sentences: Vec<String>,
    /// The figures that get no verdict.
    pub withheld: Vec<MetricKind>,
    /// The figures that get no verdict until further rounds have outweighed the disturbed ones.
    pub postponed: Vec<MetricKind>,
}

impl Caveats {
    /// The caveats for two rows of a case with this `rate`.
    pub fn of(rate: u64, rows: [&ResultRow; 2]) -> Caveats {
        let mut caveats = Caveats::default();
        caveats.check_runs(rate, rows);
        caveats.check_settings(rate, rows);
        if rate == 0 {
            caveats.check_disks_seen(rows);
        }
        caveats
    }

    /// The caveats for the highest rates of two configurations, which had these rows at full load.
    pub fn of_search(rows: [&ResultRow; 2]) -> Caveats {
        let mut caveats = Caveats::default();
        // Each run of a search has some rate.
        caveats.check_settings(1, rows);
        caveats.check_disks_seen(rows);
        caveats
    }

    fn check_disks_seen(&mut self, rows: [&ResultRow; 2]) {
        let is_unseen = |it: &RunReport| it.has_producers && it.usage.disk_bytes.is_none();
        if (share(rows[0], is_unseen) > 0.0) != (share(rows[1], is_unseen) > 0.0) {
            self.add(&[Rate], "Only one side's disks were seen, so a cache may flatter the other.");
        }
    }

    fn add(&mut self, withheld: &[MetricKind], sentence: impl Into<String>) {
        self.withheld.extend(withheld);
        self.sentences.push(sentence.into());
    }

    /// Adds a caveat if most rounds were `disturbed`, which is a share from 0 to 1.
    /// If some rounds were spared, the cause may be a passing neighbour, so more rounds can help.
    fn add_noise(&mut self, disturbed: f64, kinds: &[MetricKind], sentence: String) {
        if disturbed == 1.0 {
            self.add(kinds, sentence);
        } else if disturbed > 0.5 {
            self.postponed.extend(kinds);
            self.sentences.push(sentence);
        }
    }

    fn check_runs(&mut self, rate: u64, mut rows: [&ResultRow; 2]) {
        for row @ ResultRow { label, .. } in rows {
            if share(row, |it| it.is_rate_missed) > 0.0 {
                self.add(
                    &[Median, Tail, Consuming, Cpu],
                    format!("The rate was too high for {label}."),
                );
            }
            if share(row, |it| it.are_consumers_behind) > 0.0 {
                let why = format!("The consumers of {label} fell behind, which spared it work.");
                self.add(&[Rate, Median, Tail, Cpu], why);
            }
            if share(row, |it| it.are_disks_behind) > 0.0 {
                // To take a burst into the cache is a merit, but it is not a highest rate.
                let withheld = if rate == 0 { &[Rate, Median, Tail][..] } else { &[] };
                self.add(
                    withheld,
                    format!("The disks of {label} could not bear its rate for long."),
                );
            }
            let why = format!("The emulation has delayed {label}.");
            self.add_noise(share(row, |it| it.is_emulation_late), &[Rate, Tail, Consuming], why);
        }
        // A generator that holds back the winner makes a difference smaller, but not wrong.
        rows.sort_by(|one, other| {
            median(one, BenchmarkRound::rate).total_cmp(&median(other, BenchmarkRound::rate))
        });
        let [slower, _] = rows;
        let why = format!("The generator may have been the limit of {}.", slower.label);
        let saturated = share(slower, |it| it.is_generator_saturated);
        self.add_noise(saturated, &[Rate, Median, Tail, Consuming], why);
        let p99 = |round: &BenchmarkRound| round.percentile(round.tag(), 0.99).unwrap_or(0.0);
        rows.sort_by(|one, other| median(one, p99).total_cmp(&median(other, p99)));
        let [_, later] = rows;
        let why = format!("The generator caused much of the p99 of {}.", later.label);
        self.add_noise(share(later, RunReport::is_generator_late), &[Tail, Consuming], why);
        let [one, other] = rows.map(|row| median(row, |round| round.in_flight));
        if rate == 0 && one.max(other) > QUEUE_RATIO_MAX * one.min(other) {
            let why = "One side had more messages in flight, so compare latency at a --rate.";
            self.add(&[Median, Tail, Consuming], why);
        }
        let is_short =
            |it: &RunReport| it.write_amplification.is_some() && it.work.bytes < RECORD_BYTES_MIN;
        if rows.iter().any(|row| share(row, is_short) > 0.0) {
            self.add(&[Disk], "The runs wrote too little to judge the disks' bytes.");
        }
        let is_idle =
            |it: &RunReport| it.usage.broker_cpu_seconds.is_some_and(|it| it < CPU_SECONDS_MIN);
        if rows.iter().all(|row| share(row, is_idle) > 0.5) {
            self.add(&[Cpu], "The brokers used too little CPU time to measure.");
        }
    }

    fn check_settings(&mut self, rate: u64, rows: [&ResultRow; 2]) {
        if rows.iter().any(|row| row.setting("producers").is_none()) {
            return self.add(&[], "The settings of one side are unknown, so they may differ.");
        }
        let differs = |name| rows[0].setting(name) != rows[1].setting(name);
        let is = |name, value| rows.map(|row| row.setting(name) == Some(value));
        let only_one = |name, value| matches!(is(name, value), [true, false] | [false, true]);
        let is_replicated = is("replication-factor", "1").contains(&false);
        if only_one("producers", "0") {
            self.add(&[Rate, Median, Tail, Cpu], "One side writes, and the other only reads.");
        }
        if differs("message-bytes") {
            self.add(&[Rate, Cpu], "Figures for each message favour the smaller messages.");
        }
        let has_backlog = rows[0].setting("backlog").is_some_and(|bytes| bytes != "0");
        if has_backlog && differs("compression") && is("repeat", "false").contains(&true) {
            self.add(&[Consuming, Cpu], "A compressed backlog of the same size has more messages.");
        }
        if rows.iter().any(|row| row.ever_had("acks", "0")) {
            self.add(&[Median, Tail], "With acks=0, there is no acknowledgement to wait for.");
        } else if differs("acks") && !is_replicated {
            self.add(&[], "With one replica, acks=all has no follower to wait for.");
        }
        if rate == 0 && is_replicated && differs("acks") {
            self.add(&[Cpu], "Without acks=all, followers may leave their work for after the run.");
        }
        if differs("transactional") {
            self.add(&[], "An acknowledgement does not include the commit of its transaction.");
        }
        if rate > 0 && differs("batch-messages") {
            self.add(&[Median, Tail, Consuming], "batch-messages omits the time to fill a batch.");
        }
        if rate == 0 && differs("linger-ms") {
            self.add(&[], "At full load, batches fill without lingering, so give a --rate.");
        }
        if differs("keys") && rows[0].setting("batch-messages").is_some() {
            self.add(&[], "Keys make batches smaller, but these had a fixed size.");
        }
        if rate == 0 && rows.iter().any(|row| row.setting("batch-messages").is_some()) {
            self.add(&[], "Batches of a fixed size do not reach a broker's highest rate.");
        }
        if differs("io") && rows.iter().any(|row| row.ever_had("io", "buffered")) {
            self.add(&[Cpu], "The CPU time of io=buffered lacks the kernel's write-back.");
        }
    }
}

/// The share of a row's rounds in which any load machine has reported something.
pub fn share(row: &ResultRow, has_it: fn(&RunReport) -> bool) -> f64 {
    let rounds = row.rounds.iter().filter(|round| round.reports.iter().any(has_it));
    rounds.count() as f64 / row.rounds.len().max(1) as f64
}

fn median(row: &ResultRow, metric: fn(&BenchmarkRound) -> f64) -> f64 {
    row.spread(|round| Some(metric(round))).map_or(0.0, |spread| spread.median())
}
