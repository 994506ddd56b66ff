//! The latency histograms of a comparison, and an SVG image for places that run no scripts, such as
//! a README. The image shows the p99 against the rate, and the histograms. It has no background,
//! and its colours suit light and dark pages.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use hdrhistogram::Histogram;

use super::metrics::number;
use super::plan::CONFIGURATIONS_MAX;
use super::results::{BenchmarkCase, ComparisonResults, LatencyCurve, ResultRow, title};

/// The bars of a histogram, and the points of a percentile curve, for each factor of 10.
pub const STEPS_PER_DECADE: i32 = 12;
/// The colour of each configuration.
pub const COLOURS: [&str; CONFIGURATIONS_MAX] = [
    "#2f7ed8", "#e8710a", "#1e9e6a", "#c43d8b", "#8a63d2", "#b59a00", "#17a5b8", "#d93636",
    "#7a8794", "#6b9e1f", "#a5673f", "#4b56d2",
];
const GREY: &str = "#78818c";

const COLUMNS: usize = 2;
// Sizes in pixels. A chart is a plot with its title and the labels of its axes.
const LINE_HEIGHT: usize = 22;
const CHART_WIDTH: usize = 450;
const CHART_HEIGHT: usize = 225;
const PLOT_LEFT: usize = 55;
const PLOT_WIDTH: f64 = 365.0;
const PLOT_HEIGHT: f64 = 160.0;

/// The share of the samples in each bar that has any. Bar 0 is at 1 ms.
pub type Bars = BTreeMap<i32, f64>;

/// Sorts latencies into bars on a logarithmic scale.
pub fn bars(latencies: &Histogram<u64>) -> Bars {
    let mut bars = Bars::new();
    for sample in latencies.iter_recorded() {
        let milliseconds = sample.value_iterated_to().max(1) as f64 / 1e6;
        let step = milliseconds.log10() * f64::from(STEPS_PER_DECADE);
        let share = sample.count_at_value() as f64 / latencies.len() as f64;
        *bars.entry(step.round() as i32).or_default() += share;
    }
    bars
}

/// The histograms of one case.
struct HistogramChart {
    title: String,
    series: Vec<HistogramSeries>,
}

/// The histogram of one configuration.
struct HistogramSeries {
    colour: &'static str,
    bars: Bars,
}

impl HistogramChart {
    /// Takes the case's main latency, or returns `None` if no round has ended.
    fn of(case: &BenchmarkCase, labels: &[&str]) -> Option<HistogramChart> {
        let tag = case.rows.iter().find_map(|row| row.rounds.first())?.tag();
        let series_of = |row: &ResultRow| {
            let index = labels.iter().position(|label| *label == row.label)?;
            Some(HistogramSeries { colour: colour(index), bars: bars(row.latencies().get(tag)?) })
        };
        Some(HistogramChart {
            title: format!("{}: {tag} latency", title(&case.workload, case.rate)),
            series: case.rows.iter().filter_map(series_of).collect(),
        })
    }

    /// Draws the bars in `steps`, `width` pixels wide. The origin is the plot's top left corner.
    fn draw(&self, steps: RangeInclusive<i32>, width: f64) -> String {
        let shares = self.series.iter().flat_map(|series| series.bars.values().copied());
        let percent_max = (shares.fold(0.1, f64::max) * 10.0).ceil() * 10.0;
        let bar_width = width / steps.clone().count() as f64;
        let left_of = |step: i32| f64::from(step - steps.start()) * bar_width;
        let top_of = |percent: f64| PLOT_HEIGHT * (1.0 - percent / percent_max);

        let decades = steps.clone().filter(|step| step % STEPS_PER_DECADE == 0);
        let mut svg = frame(
            &self.title,
            width,
            decades.map(|it| (left_of(it) + bar_width / 2.0, decade_name(it / STEPS_PER_DECADE))),
            [0.0, percent_max / 2.0, percent_max].map(|it| (top_of(it), format!("{it} %"))),
        );
        for HistogramSeries { colour, bars } in &self.series {
            svg += &format!("<g fill='{colour}' fill-opacity='0.65'>\n");
            for (step, share) in bars {
                let x = left_of(*step);
                // The rare latencies of the tail matter most, so each bar is at least a pixel high.
                let y = top_of(share * 100.0).min(PLOT_HEIGHT - 1.0);
                let height = PLOT_HEIGHT - y;
                svg += &format!(
                    "<rect x='{x:.1}' y='{y:.1}' width='{bar_width:.1}' height='{height:.1}'/>\n"
                );
            }
            svg += "</g>\n";
        }
        svg
    }
}

/// The title and the grid of a plot. Each line of the grid has a position in pixels and a label.
fn frame(
    title: &str,
    width: f64,
    columns: impl IntoIterator<Item = (f64, String)>,
    rows: impl IntoIterator<Item = (f64, String)>,
) -> String {
    let mut svg = format!("<text y='-12' font-weight='600'>{}</text>\n", escape(title));
    let mut grid = String::new();
    for (y, label) in rows {
        grid += &format!("M0 {y:.1}H{width}");
        svg += &format!("<text x='-6' y='{:.1}' text-anchor='end'>{label}</text>\n", y + 4.0);
    }
    for (x, label) in columns {
        let y = PLOT_HEIGHT + 18.0;
        grid += &format!("M{x:.1} 0V{PLOT_HEIGHT}");
        svg += &format!("<text x='{x:.1}' y='{y}' text-anchor='middle'>{label}</text>\n");
    }
    svg + &format!("<path d='{grid}' stroke='{GREY}' stroke-opacity='0.25'/>\n")
}

/// Draws the p99 on a logarithmic axis against the rate, or returns `None` without points. The
/// `curves` are in the order of the colours, and the plot is `width` pixels wide.
fn draw_curves(
    workload: &str,
    curves: &[LatencyCurve<'_>],
    goal_ms: Option<f64>,
    width: f64,
) -> Option<String> {
    let points = curves.iter().flat_map(|curve| &curve.points);
    let rate_max = points.clone().map(|(rate, _)| *rate).max()? as f64;
    let power_of = |p99_ms: f64| p99_ms.max(1e-3).log10();
    let p99s = points.map(|(_, p99_ms)| *p99_ms).chain(goal_ms);
    let decades = p99s.map(|p99_ms| power_of(p99_ms).floor() as i32);
    let (lowest, highest) = (decades.clone().min()?, decades.max()? + 1);
    let power = 10_f64.powf((rate_max / 5.0).log10().floor());
    let step =
        [1.0, 2.0, 5.0, 10.0].map(|it| it * power).into_iter().find(|it| it * 5.0 >= rate_max)?;
    let steps = (rate_max / step).ceil();
    let left_of = |rate: f64| width * rate / (steps * step);
    let top_of =
        |power: f64| PLOT_HEIGHT * (f64::from(highest) - power) / f64::from(highest - lowest);

    let rates = (0..=steps as u32).map(|it| f64::from(it) * step);
    let mut svg = frame(
        &format!("{workload}: p99 against messages a second"),
        width,
        rates.map(|rate| (left_of(rate), number(rate))),
        (lowest..=highest).map(|decade| (top_of(decade.into()), decade_name(decade))),
    );
    if let Some(goal_ms) = goal_ms {
        let y = top_of(power_of(goal_ms));
        svg += &format!("<path d='M0 {y:.1}H{width}' stroke='{GREY}' stroke-dasharray='6 4'/>\n");
        svg += &format!("<text x='{width}' y='{:.1}' text-anchor='end'>the goal</text>\n", y - 5.0);
    }
    for (index, curve) in curves.iter().enumerate() {
        let colour = colour(index);
        let mut line = String::new();
        for (rate, p99_ms) in &curve.points {
            let (x, y) = (left_of(*rate as f64), top_of(power_of(*p99_ms)));
            line += &format!("{x:.1},{y:.1} ");
            svg += &format!("<circle cx='{x:.1}' cy='{y:.1}' r='3' fill='{colour}'/>\n");
        }
        svg += &format!(
            "<polyline points='{line}' fill='none' stroke='{colour}' stroke-width='2'/>\n"
        );
    }
    Some(svg)
}

/// An image with a legend, the curves of each workload, and the histograms of each case. All
/// histograms have the same latency axis.
pub fn svg(results: &ComparisonResults) -> String {
    let labels = results.labels();
    let histograms: Vec<_> =
        results.pictured_cases().filter_map(|case| HistogramChart::of(case, &labels)).collect();
    let steps = whole_decades(&histograms);
    let mut curves = Vec::new();
    for workload in results.workloads() {
        curves.push((workload, results.p99_curves(workload)));
    }
    curves.retain(|(_, curves)| !curves.is_empty());
    // The first chart takes the columns that would otherwise stay empty in the last row.
    let count = curves.len() + histograms.len();
    let spare = if count > COLUMNS { count.next_multiple_of(COLUMNS) - count } else { 0 };
    let first_width = PLOT_WIDTH + (spare * CHART_WIDTH) as f64;
    let mut charts = Vec::new();
    let next_width = |charts: &[String]| if charts.is_empty() { first_width } else { PLOT_WIDTH };
    for (workload, curves) in &curves {
        let width = next_width(&charts);
        charts.extend(draw_curves(workload, curves, results.p99_goal(workload), width));
    }
    for histogram in &histograms {
        charts.push(histogram.draw(steps.clone(), next_width(&charts)));
    }
    let charts_top = (labels.len() + 2) * LINE_HEIGHT;
    let width = charts.len().clamp(1, COLUMNS) * CHART_WIDTH;
    let height = charts_top + charts.len().div_ceil(COLUMNS) * CHART_HEIGHT - LINE_HEIGHT;

    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='{width}' height='{height}' \
         viewBox='0 0 {width} {height}' font-family='sans-serif' font-size='13' fill='{GREY}'>\n"
    );
    for (index, label) in labels.iter().enumerate() {
        let y = (index + 1) * LINE_HEIGHT;
        let colour = colour(index);
        let label = escape(label);
        svg += &format!("<text x='{PLOT_LEFT}' y='{y}' fill='{colour}'>■ {label}</text>\n");
    }
    for (index, chart) in charts.iter().enumerate() {
        let place = if index == 0 { 0 } else { index + spare };
        let x = PLOT_LEFT + place % COLUMNS * CHART_WIDTH;
        let y = charts_top + place / COLUMNS * CHART_HEIGHT;
        svg += &format!("<g transform='translate({x} {y})'>\n{chart}</g>\n");
    }
    svg + "</svg>\n"
}

/// The steps of all bars, extended to a power of 10 on each side.
fn whole_decades(charts: &[HistogramChart]) -> RangeInclusive<i32> {
    let steps = charts.iter().flat_map(|chart| &chart.series).flat_map(|series| series.bars.keys());
    let decades = steps.map(|step| step.div_euclid(STEPS_PER_DECADE));
    let first = decades.clone().min().unwrap_or(0);
    let last = decades.max().unwrap_or(0);
    first * STEPS_PER_DECADE..=(last + 1) * STEPS_PER_DECADE
}

/// The label for 10 to the power of `decade` milliseconds.
fn decade_name(decade: i32) -> String {
    match decade {
        ..0 => format!("{} µs", 10_f64.powi(decade + 3)),
        0..3 => format!("{} ms", 10_f64.powi(decade)),
        3.. => format!("{} s", 10_f64.powi(decade - 3)),
    }
}

fn colour(index: usize) -> &'static str {
    COLOURS[index % COLOURS.len()]
}

/// Makes a text safe between the tags of SVG and HTML.
pub fn escape(text: &str) -> String {
    text.replace('&', "&amp;").replace('<', "&lt;").replace('>', "&gt;")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::meter::histogram;

    #[test]
    fn a_bar_stands_at_its_latency_and_is_as_high_as_its_share() {
        let mut latencies = histogram();
        latencies.record_n(100_000, 3).unwrap();
        latencies.record(10_000_000).unwrap();
        let bars = bars(&latencies);
        assert_eq!(bars, Bars::from([(-12, 0.75), (12, 0.25)]));

        let chart = HistogramChart {
            title: String::new(),
            series: vec![HistogramSeries { colour: GREY, bars }],
        };
        let svg = chart.draw(-36..=36, PLOT_WIDTH);
        for expected in [
            ">80 %<",
            "x='122.5' y='178' text-anchor='middle'>100 µs<",
            "<rect x='120.0' y='10.0' width='5.0' height='150.0'/>",
            "x='242.5' y='178' text-anchor='middle'>10 ms<",
            "<rect x='240.0' y='110.0' width='5.0' height='50.0'/>",
        ] {
            assert!(svg.contains(expected), "{expected} is not in {svg}");
        }
    }

    #[test]
    fn a_point_of_a_curve_stands_at_its_rate_and_its_p99() {
        let curve = LatencyCurve { label: "a", points: vec![(20_000, 1.0), (70_000, 10.0)] };
        let svg = draw_curves("w", &[curve], Some(10.0), PLOT_WIDTH).unwrap();
        assert!(svg.contains("<path d='M0 80.0H365' stroke='#78818c' stroke-dasharray"), "{svg}");
        for expected in [">80,000<", ">100 ms<", "points='91.2,160.0 319.4,80.0 '"] {
            assert!(svg.contains(expected), "{expected} is not in {svg}");
        }
    }
}
