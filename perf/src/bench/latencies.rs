//! The latencies of one configuration, read from HdrHistogram logs, and the pictures that compare
//! several configurations.

use std::collections::BTreeMap;
use std::path::Path;

use hdrhistogram::Histogram;
use ringlog_loadgen::{hdr_log, meter};
use ringlog_testkit::Failure;

use super::plot::{Marks, Plot, Scale, Series};

const NANOS_PER_MILLI: f64 = 1e6;
/// The bars of a histogram per factor of 10 in latency. Each bar is 12 % wider than the last.
const BARS_PER_DECADE: f64 = 20.0;
/// The points of a percentile curve per decade, such as from 99 % to 99.9 %.
const POINTS_PER_DECADE: f64 = 24.0;
/// An interval that is shorter than this many seconds is the end of a run. It has too few samples
/// for a point in the picture over time.
const INTERVAL_SECONDS_MIN: f64 = 0.5;

/// One kind of latency of one configuration, from all of its runs.
#[derive(Clone, Debug)]
pub struct Latencies {
    /// All samples, in nanoseconds.
    pub all: Histogram<u64>,
    /// The p99 of each run, in milliseconds.
    pub p99_by_run: Vec<f64>,
    /// The end of each interval in seconds, and its p99 in milliseconds, run after run.
    over_time: Vec<(f64, f64)>,
    seconds: f64,
}

impl Default for Latencies {
    fn default() -> Self {
        Self {
            all: meter::histogram(),
            p99_by_run: Vec::new(),
            over_time: Vec::new(),
            seconds: 0.0,
        }
    }
}

/// A configuration's latencies by their kind, which is the tag in the log.
pub type ByKind = BTreeMap<String, Latencies>;

/// Adds the run in the log at `path` to `kinds`.
///
/// # Errors
/// The log cannot be read, has no samples, or has a latency above 1 hour.
pub fn add_run(kinds: &mut ByKind, path: &Path) -> Result<(), Failure> {
    let (mut run, mut fits) = (BTreeMap::<String, Histogram<u64>>::new(), true);
    hdr_log::read(path, |interval| {
        let kind = kinds.entry(interval.tag.into()).or_default();
        let seconds = interval.length.as_secs_f64();
        kind.seconds += seconds;
        if interval.latencies.is_empty() {
            return;
        }
        if seconds >= INTERVAL_SECONDS_MIN {
            kind.over_time.push((kind.seconds, millis_at(&interval.latencies, 0.99)));
        }
        let of_run = run.entry(interval.tag.into()).or_insert_with(meter::histogram);
        fits &= of_run.add(&interval.latencies).and(kind.all.add(&interval.latencies)).is_ok();
    })?;
    if run.is_empty() || !fits {
        let why = if fits { "has no latencies" } else { "has a latency of more than 1 hour" };
        return Err(format!("{} {why}", path.display()).into());
    }
    for (tag, samples) in run {
        kinds.entry(tag).or_default().p99_by_run.push(millis_at(&samples, 0.99));
    }
    kinds.retain(|_, kind| !kind.all.is_empty());
    Ok(())
}

/// The latency at a quantile from 0 to 1, in milliseconds.
pub fn millis_at(samples: &Histogram<u64>, quantile: f64) -> f64 {
    samples.value_at_quantile(quantile).max(1) as f64 / NANOS_PER_MILLI
}

impl Latencies {
    /// The outline of the histogram: milliseconds, and the percentage of the samples in each bar.
    fn bars(&self) -> Vec<(f64, f64)> {
        let mut counts = BTreeMap::<i32, u64>::new();
        for value in self.all.iter_recorded() {
            let millis = value.value_iterated_to().max(1) as f64 / NANOS_PER_MILLI;
            let bar = (millis.log10() * BARS_PER_DECADE).floor() as i32;
            *counts.entry(bar).or_default() += value.count_at_value();
        }
        let edge = |bar: i32| 10f64.powf(f64::from(bar) / BARS_PER_DECADE);
        let percent = |bar: i32| {
            counts.get(&bar).map_or(0.0, |count| *count as f64 * 100.0 / self.all.len() as f64)
        };
        let (Some(first), Some(last)) = (counts.keys().min(), counts.keys().max()) else {
            return Vec::new();
        };
        let step = |bar: i32| [(edge(bar), percent(bar - 1)), (edge(bar), percent(bar))];
        (*first..=last + 1).flat_map(step).collect()
    }

    /// Percentiles and their milliseconds. With N samples, the curve ends at the slowest of them,
    /// which stands for the last 1/N.
    fn curve(&self) -> Vec<(f64, f64)> {
        let decades = (self.all.len().max(1) as f64).log10();
        // The fastest sample is left out. It is far below the rest, and would flatten the curves.
        let steps = (1..(decades * POINTS_PER_DECADE).ceil() as u32).map(f64::from);
        let quantile = |decades: f64| 1.0 - 10f64.powf(-decades);
        let point = |quantile: f64| (quantile * 100.0, millis_at(&self.all, quantile));
        let slowest = (quantile(decades) * 100.0, millis_at(&self.all, 1.0));
        steps.map(|step| point(quantile(step / POINTS_PER_DECADE))).chain([slowest]).collect()
    }
}

/// The three pictures of one kind of latency, each with the end of its file name. Each line has the
/// number of its configuration, which selects the colour, and the configuration's label.
pub fn plots(what: &str, lines: &[(usize, &str, &Latencies)]) -> [(&'static str, Plot); 3] {
    let series = |marks: Marks, points: fn(&Latencies) -> Vec<(f64, f64)>| {
        let one = |&(number, label, latencies): &(usize, &str, &Latencies)| Series {
            name: label.into(),
            colour: number,
            dash: number,
            points: points(latencies),
            range: Vec::new(),
            marks,
        };
        lines.iter().map(one).collect()
    };
    let histogram = Plot {
        title: format!("{what}: histogram"),
        x_label: "latency (logarithmic)".into(),
        y_label: "share of the samples".into(),
        x: Scale::Millis,
        y: Scale::Linear(" %"),
        series: series(Marks::Area, Latencies::bars),
    };
    let percentiles = Plot {
        title: format!("{what}: percentiles"),
        x_label: "percentile (each curve ends at its slowest sample)".into(),
        y_label: "latency (logarithmic)".into(),
        x: Scale::Percentile,
        y: Scale::Millis,
        series: series(Marks::Line, Latencies::curve),
    };
    let over_time = Plot {
        title: format!("{what}: p99 of each second"),
        x_label: "measured time (the runs of a configuration follow each other)".into(),
        x: Scale::Linear(" s"),
        series: series(Marks::Dots, |latencies| latencies.over_time.clone()),
        ..percentiles.clone()
    };
    [("histogram", histogram), ("percentiles", percentiles), ("over-time", over_time)]
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(samples: &[(u64, u64)]) -> Latencies {
        let mut latencies = Latencies::default();
        samples.iter().for_each(|(nanos, count)| latencies.all.record_n(*nanos, *count).unwrap());
        latencies
    }

    #[test]
    fn the_bars_hold_all_samples_and_the_outline_begins_and_ends_at_zero() {
        let outline = of(&[(1_050_000, 75), (10_500_000, 25)]).bars();
        let tops: Vec<_> = outline.iter().skip(1).step_by(2).filter(|top| top.1 > 0.0).collect();
        assert_eq!(tops, [&(1.0, 75.0), &(10.0, 25.0)]);
        assert_eq!((outline[0].1, outline[outline.len() - 1].1), (0.0, 0.0));
    }

    #[test]
    fn a_percentile_curve_ends_where_its_samples_do() {
        for (count, percentile) in [(1, 0.0), (100, 99.0), (2_000, 99.95), (10_000_000, 99.99999)] {
            let curve = of(&[(1_000_000, count - 1), (80_000_000, 1)]).curve();
            let last = curve[curve.len() - 1];
            assert!((last.0 - percentile).abs() < 1e-9 && (last.1 - 80.0).abs() < 0.1, "{last:?}");
            assert!(curve.is_sorted_by(|a, b| a.0 <= b.0 && a.1 <= b.1), "{count}");
        }
    }
}
