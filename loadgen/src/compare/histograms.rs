//! The latency histograms of a comparison, and an SVG image of them for places that run no scripts,
//! such as a README. The image has no background, and its colours suit light and dark pages.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use hdrhistogram::Histogram;

use super::plan::CONFIGURATIONS_MAX;
use super::results::{BenchmarkCase, ComparisonResults, ResultRow, title};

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
const CHART_WIDTH: usize = 440;
const CHART_HEIGHT: usize = 165;
const PLOT_LEFT: usize = 50;
const PLOT_WIDTH: f64 = 365.0;
const PLOT_HEIGHT: f64 = 100.0;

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

    /// Draws the bars in `steps`. The origin is the plot's top left corner.
    fn draw(&self, steps: RangeInclusive<i32>) -> String {
        let shares = self.series.iter().flat_map(|series| series.bars.values().copied());
        let percent_max = (shares.fold(0.1, f64::max) * 10.0).ceil() * 10.0;
        let bar_width = PLOT_WIDTH / steps.clone().count() as f64;
        let left_of = |step: i32| f64::from(step - steps.start()) * bar_width;
        let top_of = |percent: f64| PLOT_HEIGHT * (1.0 - percent / percent_max);

        let mut svg = format!("<text y='-12' font-weight='600'>{}</text>\n", escape(&self.title));
        let mut grid = String::new();
        for percent in [0.0, percent_max / 2.0, percent_max] {
            let y = top_of(percent);
            grid += &format!("M0 {y}H{PLOT_WIDTH}");
            svg += &format!("<text x='-6' y='{}' text-anchor='end'>{percent} %</text>\n", y + 4.0);
        }
        for step in steps.clone().filter(|step| step % STEPS_PER_DECADE == 0) {
            let x = left_of(step) + bar_width / 2.0;
            let y = PLOT_HEIGHT + 18.0;
            let time = decade_name(step / STEPS_PER_DECADE);
            grid += &format!("M{x:.1} 0V{PLOT_HEIGHT}");
            svg += &format!("<text x='{x:.1}' y='{y}' text-anchor='middle'>{time}</text>\n");
        }
        svg += &format!("<path d='{grid}' stroke='{GREY}' stroke-opacity='0.25'/>\n");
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

/// An image with a legend, and a chart for each case. All charts have the same latency axis.
pub fn svg(results: &ComparisonResults) -> String {
    let labels = results.labels();
    let charts: Vec<_> =
        results.pictured_cases().filter_map(|case| HistogramChart::of(case, &labels)).collect();
    let steps = whole_decades(&charts);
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
        let x = PLOT_LEFT + index % COLUMNS * CHART_WIDTH;
        let y = charts_top + index / COLUMNS * CHART_HEIGHT;
        svg += &format!("<g transform='translate({x} {y})'>\n{}</g>\n", chart.draw(steps.clone()));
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
        let svg = chart.draw(-36..=36);
        for expected in [
            ">80 %<",
            "x='122.5' y='118' text-anchor='middle'>100 µs<",
            "<rect x='120.0' y='6.2' width='5.0' height='93.8'/>",
            "x='242.5' y='118' text-anchor='middle'>10 ms<",
            "<rect x='240.0' y='68.8' width='5.0' height='31.2'/>",
        ] {
            assert!(svg.contains(expected), "{expected} is not in {svg}");
        }
    }
}
