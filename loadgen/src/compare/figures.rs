//! The figures of a comparison, and the verdict on each.

use serde::Serialize;

use super::caveats::{Caveats, Kind, share};
use super::results::{Case, Results, Round, Row};
use crate::report::{Report, grouped};

/// A column of the table.
pub struct Figure {
    pub name: &'static str,
    pub unit: &'static str,
    /// It is `None` for a figure that is only shown, and not judged.
    pub kind: Option<Kind>,
    pub of: fn(&Round) -> Option<f64>,
}

impl Figure {
    pub fn heading(&self) -> String {
        format!("{}, {}", self.name, self.unit)
    }
}

const fn latency(name: &'static str, kind: Kind, of: fn(&Round) -> Option<f64>) -> Figure {
    Figure { name, unit: "ms", kind: Some(kind), of }
}

pub const RATE: Figure =
    Figure { name: "rate", unit: "msg/s", kind: Some(Kind::Rate), of: |round| Some(round.rate()) };
pub const VOLUME: Figure = Figure {
    name: "volume",
    unit: "MB/s",
    kind: None,
    of: |round| Some(round.sum(|report| report.work.megabytes_per_second)),
};
pub const P99: Figure = latency("p99", Kind::Tail, |round| round.percentile(round.tag(), 0.99));
pub const P999: Figure = latency("p99.9", Kind::Tail, |round| round.percentile(round.tag(), 0.999));
/// It counts messages, because their bytes depend on compression and on the size of the batches.
pub const BROKER_CPU: Figure = Figure {
    name: "broker CPU",
    unit: "µs/msg",
    kind: Some(Kind::Cpu),
    of: |round| {
        let messages = round.sum(|it| it.work.messages as f64 / it.counts.seconds);
        Some(1e6 * round.per_second(|report| report.usage.broker_cpu_seconds)? / messages)
    },
};
/// The disks cannot tell the records of several load machines apart.
pub const WRITE_AMPLIFICATION: Figure = Figure {
    name: "disk bytes",
    unit: "per record byte",
    kind: Some(Kind::Disk),
    of: |round| match &round.reports[..] {
        [report] => report.write_amplification,
        _ => None,
    },
};
const DISK_WRITES: Figure = Figure {
    name: "disk",
    unit: "writes/s",
    kind: None,
    of: |round| round.per_second(|report| report.usage.disk_writes),
};

pub const FIGURES: [Figure; 15] = [
    RATE,
    Figure {
        name: "sustained",
        unit: "msg/s",
        kind: None,
        of: |round| Some(round.sustained_rate()),
    },
    VOLUME,
    Figure {
        name: "batch",
        unit: "messages",
        kind: None,
        of: |round| {
            Some(round.sum(|it| it.work.messages as f64) / round.sum(|it| it.work.batches as f64))
        },
    },
    latency("p50", Kind::Median, |round| round.percentile(round.tag(), 0.5)),
    P99,
    P999,
    latency("end-to-end p99", Kind::Consuming, |round| round.percentile("end-to-end", 0.99)),
    latency("end-to-end p99.9", Kind::Consuming, |round| round.percentile("end-to-end", 0.999)),
    Figure {
        name: "lag at the end",
        unit: "messages",
        kind: None,
        of: |round| {
            let lags = round.reports.iter().filter_map(|report| report.consumer_lag);
            lags.max().map(|lag| lag as f64)
        },
    },
    Figure {
        name: "catching up",
        unit: "s",
        kind: Some(Kind::Consuming),
        of: |it| {
            it.reports.iter().filter(|it| it.has_producers).find_map(|it| it.caught_up_seconds)
        },
    },
    BROKER_CPU,
    WRITE_AMPLIFICATION,
    DISK_WRITES,
    Figure {
        name: "disk",
        unit: "MB/s",
        kind: None,
        of: |round| Some(round.per_second(|report| report.usage.disk_bytes)? / 1e6),
    },
];

/// How a figure compares with that of its case's first row.
#[derive(Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    #[default]
    Unjudged,
    /// A verdict would mislead, for one of the [`Caveats`].
    Withheld,
    Noise,
    /// The ranges are apart, but the rounds are too few to rule out chance.
    Uncertain,
    Better,
    Worse,
}

#[derive(Default, Serialize)]
pub struct Cell {
    pub median: String,
    /// The lowest and the highest round. It is empty if they look the same.
    pub range: String,
    /// The median divided by the first row's.
    pub ratio: String,
    pub verdict: Verdict,
}

pub fn cell(case: &Case, row: &Row, figure: &Figure) -> Cell {
    let Some(own) = row.spread(figure.of) else { return Cell::default() };
    let [median, low, high] = [own.median(), own.low(), own.high()].map(number);
    let range = if low == high { String::new() } else { format!("{low}–{high}") };
    let first = Some(&case.rows[0]).filter(|it| it.label != row.label && it.failure.is_none());
    let base = first.filter(|_| row.failure.is_none()).and_then(|it| it.spread(figure.of));
    let Some((base, kind)) = base.zip(figure.kind) else {
        return Cell { median, range, ..Cell::default() };
    };
    let ratio = own.median() / base.median();
    let caveats = Caveats::of(case.rate, [&case.rows[0], row]);
    // The rounds that lack a figure are its worst, such as those that never caught up.
    let lacks_rounds = own.rounds() < row.rounds.len() || base.rounds() < case.rows[0].rounds.len();
    let rounds = case.rows[0].rounds.iter().chain(&row.rounds);
    let is_rate_missed = rounds.flat_map(|it| &it.reports).any(|it| it.is_rate_missed);
    let verdict = match own.differs_from(&base) {
        // Only a broker that was behind at the end of the warm-up can exceed a fixed rate.
        _ if kind == Kind::Rate && case.rate > 0 && !is_rate_missed => Verdict::Unjudged,
        _ if lacks_rounds || caveats.withheld.contains(&kind) => Verdict::Withheld,
        None => Verdict::Unjudged,
        Some(false) if own.is_apart_from(&base) => Verdict::Uncertain,
        Some(false) => Verdict::Noise,
        Some(true) if (ratio > 1.0) == (kind == Kind::Rate) => Verdict::Better,
        Some(true) => Verdict::Worse,
    };
    Cell { median, range, ratio: format!("× {}", number(ratio)), verdict }
}

/// Whether a row is worse than its case's first in any figure. A row that alone cannot keep up is
/// worse too, although that costs its figures their verdicts.
pub fn is_worse(case: &Case, row: &Row) -> bool {
    let is_behind = |it: &Report| {
        it.rate > 0 && (it.is_rate_missed || it.are_consumers_behind || it.are_disks_behind)
    };
    share(row, is_behind) > 0.5 && share(&case.rows[0], is_behind) == 0.0
        || FIGURES.iter().any(|figure| cell(case, row, figure).verdict == Verdict::Worse)
}

/// Whether a case has several rows, and each has a clear verdict on what the case is about: the
/// rate at full load, and otherwise the p99.
pub fn is_judged(case: &Case) -> bool {
    let figure = if case.rate == 0 { &RATE } else { &P99 };
    let has_verdict = |row| match cell(case, row, figure).verdict {
        Verdict::Noise | Verdict::Better | Verdict::Worse => true,
        Verdict::Unjudged | Verdict::Withheld | Verdict::Uncertain => false,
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
        ..1e4 => grouped(value.round() as u64),
        ..1e6 => format!("{}k", number(value / 1e3)),
        _ => format!("{:.2}M", value / 1e6),
    }
}

/// The figures that any run has.
pub fn figures(results: &Results) -> Vec<&'static Figure> {
    let is_known =
        |figure: &&Figure| results.rows().any(|(_, row)| row.spread(figure.of).is_some());
    FIGURES.iter().filter(is_known).collect()
}
