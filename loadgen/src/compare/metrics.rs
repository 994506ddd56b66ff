//! The figures of a comparison, and the verdict on each.

use serde::Serialize;

use super::caveats::{Caveats, MetricKind, share};
use super::results::{BenchmarkCase, BenchmarkRound, ComparisonResults, ResultRow};
use super::spread::{RatioFinding, RatioInterval};
use crate::report::{RunReport, grouped};

/// A column of the table.
pub struct MetricColumn {
    pub name: &'static str,
    pub unit: &'static str,
    /// It is `None` for a figure that is only shown, and not judged.
    pub kind: Option<MetricKind>,
    pub of: fn(&BenchmarkRound) -> Option<f64>,
}

impl MetricColumn {
    pub fn heading(&self) -> String {
        format!("{}, {}", self.name, self.unit)
    }
}

const fn latency(
    name: &'static str,
    kind: MetricKind,
    of: fn(&BenchmarkRound) -> Option<f64>,
) -> MetricColumn {
    MetricColumn { name, unit: "ms", kind: Some(kind), of }
}

pub const RATE: MetricColumn = MetricColumn {
    name: "rate",
    unit: "msg/s",
    kind: Some(MetricKind::Rate),
    of: |round| Some(round.rate()),
};
pub const VOLUME: MetricColumn = MetricColumn {
    name: "volume",
    unit: "MB/s",
    kind: None,
    of: |round| Some(round.sum(|report| report.work.megabytes_per_second)),
};
pub const P99: MetricColumn =
    latency("p99", MetricKind::Tail, |round| round.percentile(round.tag(), 0.99));
pub const P999: MetricColumn =
    latency("p99.9", MetricKind::Tail, |round| round.percentile(round.tag(), 0.999));
pub const END_TO_END_P99: MetricColumn =
    latency("end-to-end p99", MetricKind::Consuming, |round| round.percentile("end-to-end", 0.99));
/// It counts messages, because their bytes depend on compression and on the size of the batches.
pub const BROKER_CPU: MetricColumn = MetricColumn {
    name: "broker CPU",
    unit: "µs/msg",
    kind: Some(MetricKind::Cpu),
    of: |round| {
        let messages = round.sum(|it| it.work.messages as f64 / it.counts.seconds);
        Some(1e6 * round.per_second(|report| report.usage.broker_cpu_seconds)? / messages)
    },
};
/// The disks cannot tell the records of several load machines apart.
pub const WRITE_AMPLIFICATION: MetricColumn = MetricColumn {
    name: "disk bytes",
    unit: "per record byte",
    kind: Some(MetricKind::Disk),
    of: |round| match &round.reports[..] {
        [report] => report.write_amplification,
        _ => None,
    },
};
const DISK_WRITES: MetricColumn = MetricColumn {
    name: "disk during the load",
    unit: "writes/s",
    kind: None,
    of: |round| round.per_second(|report| report.usage.disk_writes),
};

pub const METRICS: [MetricColumn; 15] = [
    RATE,
    MetricColumn {
        name: "sustained",
        unit: "msg/s",
        kind: None,
        of: |round| Some(round.sustained_rate()),
    },
    VOLUME,
    MetricColumn {
        name: "batch",
        unit: "messages",
        kind: None,
        of: |round| {
            Some(round.sum(|it| it.work.messages as f64) / round.sum(|it| it.work.batches as f64))
        },
    },
    latency("p50", MetricKind::Median, |round| round.percentile(round.tag(), 0.5)),
    P99,
    P999,
    END_TO_END_P99,
    latency("end-to-end p99.9", MetricKind::Consuming, |round| {
        round.percentile("end-to-end", 0.999)
    }),
    MetricColumn {
        name: "lag at the end",
        unit: "messages",
        kind: None,
        of: |round| {
            let lags = round.reports.iter().filter_map(|report| report.consumer_lag);
            lags.max().map(|lag| lag as f64)
        },
    },
    MetricColumn {
        name: "catching up",
        unit: "s",
        kind: Some(MetricKind::Consuming),
        of: |it| {
            it.reports.iter().filter(|it| it.has_producers).find_map(|it| it.caught_up_seconds)
        },
    },
    BROKER_CPU,
    WRITE_AMPLIFICATION,
    DISK_WRITES,
    MetricColumn {
        name: "disk during the load",
        unit: "MB/s",
        kind: None,
        of: |round| Some(round.per_second(|report| report.usage.disk_bytes)? / 1e6),
    },
];

/// How a figure compares with that of its case's first row.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ComparisonVerdict {
    #[default]
    Unjudged,
    /// A verdict would mislead, for one of the [`Caveats`].
    Withheld,
    /// The ratio is known to be close to 1.
    Level,
    /// The rounds vary too much to tell, so more are needed.
    Undecided,
    Better,
    Worse,
}

#[derive(Default, Serialize)]
pub struct TableCell {
    pub median: String,
    /// The lowest and the highest round. It is empty if they look the same.
    pub range: String,
    /// The median, divided by the first row's.
    pub ratio: String,
    /// Where the true ratio lies. It is empty with too few rounds.
    pub interval: String,
    pub verdict: ComparisonVerdict,
}

impl TableCell {
    /// The ratio with its interval, for a sentence.
    pub fn ratio_with_interval(&self) -> String {
        match self.interval.as_str() {
            "" => self.ratio.clone(),
            interval => format!("{}, {interval}", self.ratio),
        }
    }
}

pub fn cell(case: &BenchmarkCase, row: &ResultRow, metric: &MetricColumn) -> TableCell {
    let Some(own) = row.spread(metric.of) else { return TableCell::default() };
    let [median, low, high] = [own.median(), own.low(), own.high()].map(number);
    let range = if low == high { String::new() } else { format!("{low}–{high}") };
    let first = Some(&case.rows[0]).filter(|it| it.label != row.label && it.failure.is_none());
    let base = first.filter(|_| row.failure.is_none()).and_then(|it| it.spread(metric.of));
    let Some((base, kind)) = base.zip(metric.kind) else {
        return TableCell { median, range, ..TableCell::default() };
    };
    let interval = own.interval_to(&base);
    let caveats = Caveats::of(case.rate, [&case.rows[0], row]);
    // The rounds that lack a figure are its worst, such as those that never caught up.
    let lacks_rounds = own.rounds() < row.rounds.len() || base.rounds() < case.rows[0].rounds.len();
    let rounds = case.rows[0].rounds.iter().chain(&row.rounds);
    let is_rate_missed = rounds.flat_map(|it| &it.reports).any(|it| it.is_rate_missed);
    let verdict = match interval.map(|it| it.finding(kind.level_max())) {
        // Only a broker that was behind at the end of the warm-up can exceed a fixed rate.
        _ if kind == MetricKind::Rate && case.rate > 0 && !is_rate_missed => {
            ComparisonVerdict::Unjudged
        }
        _ if lacks_rounds || caveats.withheld.contains(&kind) => ComparisonVerdict::Withheld,
        None => ComparisonVerdict::Unjudged,
        Some(_) if caveats.postponed.contains(&kind) => ComparisonVerdict::Undecided,
        Some(RatioFinding::Undecided) => ComparisonVerdict::Undecided,
        Some(RatioFinding::Level) => ComparisonVerdict::Level,
        Some(RatioFinding::Higher) if kind == MetricKind::Rate => ComparisonVerdict::Better,
        Some(RatioFinding::Lower) if kind == MetricKind::Rate => ComparisonVerdict::Worse,
        Some(RatioFinding::Higher) => ComparisonVerdict::Worse,
        Some(RatioFinding::Lower) => ComparisonVerdict::Better,
    };
    let ratio = format!("× {}", number(own.ratio_to(&base)));
    let bounds = |RatioInterval { low, high, .. }| format!("{} to {}", number(low), number(high));
    TableCell { median, range, ratio, interval: interval.map(bounds).unwrap_or_default(), verdict }
}

/// Whether the producers, the consumers or the disks could not keep up with a fixed rate.
fn is_behind(it: &RunReport) -> bool {
    it.rate > 0 && (it.is_rate_missed || it.are_consumers_behind || it.are_disks_behind)
}

/// Whether a row is worse than its case's first in any figure. A row that alone cannot keep up is
/// worse too, although that costs its figures their verdicts.
pub fn is_worse(case: &BenchmarkCase, row: &ResultRow) -> bool {
    share(row, is_behind) > 0.5 && share(&case.rows[0], is_behind) == 0.0
        || METRICS.iter().any(|metric| cell(case, row, metric).verdict == ComparisonVerdict::Worse)
}

/// The figures that a case is about: the rate at full load, and otherwise both kinds of p99.
pub fn main_metrics(case: &BenchmarkCase) -> &'static [MetricColumn] {
    if case.rate == 0 { &[RATE] } else { &[P99, END_TO_END_P99] }
}

/// Whether further rounds could give a main figure the verdict that it lacks.
pub fn is_undecided(case: &BenchmarkCase) -> bool {
    case.rows.iter().any(|row| {
        let mut verdicts = main_metrics(case).iter().map(|metric| cell(case, row, metric).verdict);
        verdicts.any(|verdict| verdict == ComparisonVerdict::Undecided)
    })
}

/// Whether a case has several rows, and each has a verdict on its [main figures](main_metrics). No
/// row may fall behind more often than the first.
pub fn is_judged(case: &BenchmarkCase) -> bool {
    use ComparisonVerdict::{Better, Level, Worse};
    let has_verdict = |row: &ResultRow| {
        let is_measured = |metric: &&MetricColumn| row.spread(metric.of).is_some();
        let mut measured = main_metrics(case).iter().filter(is_measured).peekable();
        measured.peek().is_some()
            && measured
                .all(|metric| [Level, Better, Worse].contains(&cell(case, row, metric).verdict))
            && share(row, is_behind) <= share(&case.rows[0], is_behind)
    };
    case.rows.len() > 1 && case.rows[1..].iter().all(has_verdict)
}

/// A number with about three significant digits.
pub fn number(value: f64) -> String {
    match value {
        0.0 => "0".into(),
        ..0.1 => format!("{value:.3}"),
        ..9.995 => format!("{value:.2}"),
        ..99.95 => format!("{value:.1}"),
        _ => {
            let unit = 10_f64.powf(value.log10().floor() - 2.0).max(1.0);
            grouped(((value / unit).round() * unit) as u64)
        }
    }
}

/// The figures that any run has.
pub fn metrics(results: &ComparisonResults) -> Vec<&'static MetricColumn> {
    let is_known =
        |metric: &&MetricColumn| results.rows().any(|(_, row)| row.spread(metric.of).is_some());
    METRICS.iter().filter(is_known).collect()
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_number_has_three_digits_and_no_prefix_that_could_clash_with_its_unit() {
        let numbers = [0.0123, 5.506, 99.96, 7684.0, 12_345.0, 3_761_806.0].map(super::number);
        assert_eq!(numbers, ["0.012", "5.51", "100", "7,680", "12,300", "3,760,000"]);
    }
}
