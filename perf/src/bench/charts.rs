//! Chooses the charts for a workload's results.

use ringlog_testkit::table::{Spread, significant};
use serde_json::Value;

use super::figures::{self, Better};
use super::plot::{self, Marks, Plot, Ratio, Scale, Series};
use super::results::{Results, Row};
use super::spec::{Kind, Workload};

/// The percentiles to plot if a report has no full percentile curve.
const FEW: [(f64, &str); 5] =
    [(50.0, "p50_us"), (90.0, "p90_us"), (99.0, "p99_us"), (99.9, "p999_us"), (99.99, "p9999_us")];
/// The tolerance for comparing two percentiles for equality.
const SAME: f64 = 1e-9;

/// A chart, and the suffix of its file name.
pub struct Chart {
    /// For example `latency` or `throughput`.
    pub kind: String,
    /// The content of the file.
    pub svg: String,
}

/// All charts of a workload.
pub fn charts(results: &Results, workload: &Workload) -> Vec<Chart> {
    let mut charts = Vec::new();
    for (part, name) in
        [("", "latency"), ("/fetch", "fetch latency"), ("/end_to_end", "end-to-end latency")]
    {
        push(&mut charts, name, &percentiles(results, workload, part, name));
    }
    push(&mut charts, "end-to-end latency", &end_to_end(results, workload));
    push(&mut charts, "throughput", &sweep(results, workload));
    charts
}

/// The name of the figure that is the main result of a closed-loop workload.
pub fn main_figure(results: &Results, workload: &Workload) -> &'static str {
    let has = |figure: &&&str| {
        workload.brokers.iter().any(|b| results.spread(&workload.name, b, figure).is_some())
    };
    let figures = ["knee_messages_per_second", "messages_per_second", "megabytes_per_second"];
    if workload.command == super::spec::Command::Consume {
        return "megabytes_per_second";
    }
    let all = [&figures[..], &["mean_us", "start_ms"]].concat();
    let found = all.iter().find(has).copied();
    found.unwrap_or("messages_per_second")
}

/// A broker's colour index, which is the same in all charts. Kafka has 1 and the ceiling 2. The
/// other brokers get the remaining indexes in the order of the experiment.
fn colour_of(results: &Results, broker: &str) -> usize {
    let kind_of = |name: &str| results.head.experiment.broker(name).ok().map(|b| b.kind);
    let is_ringlog = |kind: Kind| matches!(kind, Kind::Ringlog | Kind::Address);
    match kind_of(broker) {
        Some(Kind::Kafka) => 1,
        Some(Kind::Ceiling) => 2,
        _ => {
            let brokers = results.head.experiment.brokers.iter();
            let mut ours = brokers.filter(|known| is_ringlog(known.kind));
            let place = ours.position(|known| known.name == broker).unwrap_or_default();
            if place == 0 { 0 } else { place + 2 }
        }
    }
}

fn push(charts: &mut Vec<Chart>, kind: &str, plot: &Plot) {
    if let Some(svg) = plot.svg() {
        charts.push(Chart { kind: kind.replace(' ', "-"), svg });
    }
}

fn measured<'a>(
    results: &'a Results,
    workload: &'a Workload,
    broker: &'a str,
) -> impl Iterator<Item = &'a Row> {
    results.rows_of(&workload.name, broker).filter(|row| row.round > 0)
}

/// Plots latency by percentile. A line shows the median of the rounds, and a band their range.
fn percentiles(results: &Results, workload: &Workload, part: &str, name: &str) -> Plot {
    let at = format!("{part}/latency");
    curves(results, workload, name, &|row| curve(row.report.pointer(&at)))
}

/// End-to-end latency by percentile, for reports in the older format.
fn end_to_end(results: &Results, workload: &Workload) -> Plot {
    let at = "/end_to_end_latency";
    curves(results, workload, "end-to-end latency", &|row| curve(row.report.pointer(at)))
}

/// Plots one line per broker. `of` extracts the curve from the row of one round.
fn curves(
    results: &Results,
    workload: &Workload,
    name: &str,
    of: &dyn Fn(&Row) -> Vec<(f64, f64)>,
) -> Plot {
    let mut all = Vec::new();
    for broker in &workload.brokers {
        let rounds = measured(results, workload, broker).map(of);
        let rounds: Vec<_> = rounds.filter(|curve| curve.len() > 1).collect();
        all.extend(merged(&rounds, results.title_of(broker), colour_of(results, broker)));
    }
    Plot {
        title: format!("{} · {name}", workload.title),
        x_label: "percentile".into(),
        y_label: "latency".into(),
        x: Scale::Percentile,
        y: Scale::Millis,
        series: all,
    }
}

/// Percentiles and milliseconds of a `latency` object.
fn curve(latency: Option<&Value>) -> Vec<(f64, f64)> {
    let Some(latency) = latency else { return Vec::new() };
    let number = |value: Option<&Value>| value.and_then(Value::as_f64);
    let pairs = latency.get("percentiles").and_then(Value::as_array);
    let points = pairs
        .into_iter()
        .flatten()
        .filter_map(|pair| Some((number(pair.get(0))?, number(pair.get(1))? / 1e3)));
    let mut points: Vec<(f64, f64)> = points.collect();
    if points.is_empty() {
        let known = |(x, name): &(f64, &str)| Some((*x, number(latency.get(name))? / 1e3));
        points = FEW.iter().filter_map(known).collect();
    }
    // N samples say nothing about a tail that is smaller than 1/N.
    let last = 100.0 - 100.0 / number(latency.get("count")).unwrap_or(f64::MAX);
    points.retain(|(x, y)| (0.0..100.0).contains(x) && *x <= last + SAME && *y > 0.0);
    points.sort_by(|a, b| a.0.total_cmp(&b.0));
    points
}

/// Merges the rounds' curves into one line. A percentile that any round lacks is left out.
fn merged(rounds: &[Vec<(f64, f64)>], name: String, colour: usize) -> Option<Series> {
    let mut points = Vec::new();
    let mut range = Vec::new();
    for &(x, _) in rounds.first()? {
        let at_x = |round: &Vec<(f64, f64)>| {
            round.iter().find(|point| (point.0 - x).abs() < SAME).map(|point| point.1)
        };
        let values: Option<Vec<f64>> = rounds.iter().map(at_x).collect();
        if let Some(spread) = values.and_then(Spread::of) {
            points.push((x, spread.median));
            range.push((spread.low, spread.high));
        }
    }
    let marks = if points.len() <= FEW.len() { Marks::Dots } else { Marks::Line };
    let dash = colour;
    (points.len() > 1).then_some(Series { name, colour, dash, points, range, marks })
}

/// Plots latency against throughput for the steps of a sweep, from the round with the median knee.
fn sweep(results: &Results, workload: &Workload) -> Plot {
    let mut all = Vec::new();
    for broker in &workload.brokers {
        let Some(row) = middle(measured(results, workload, broker), "knee_messages_per_second")
        else {
            continue;
        };
        let steps = row.report.get("steps").and_then(Value::as_array);
        let steps: Vec<&Value> = steps.into_iter().flatten().collect();
        for (index, (name, field)) in
            [("p50", "p50_us"), ("p99", "p99_us"), ("p99.9", "p999_us")].into_iter().enumerate()
        {
            let mut points: Vec<(f64, f64)> =
                steps.iter().filter_map(|step| step_point(step, field)).collect();
            points.sort_by(|a, b| a.0.total_cmp(&b.0));
            let name = format!("{} {name}", results.title_of(broker));
            let (colour, range) = (colour_of(results, broker), Vec::new());
            all.push(Series { name, colour, dash: index, points, range, marks: Marks::Dots });
        }
    }
    all.retain(|series| series.points.len() > 1);
    Plot {
        title: format!("{} · latency against throughput", workload.title),
        x_label: "messages a second".into(),
        y_label: "latency".into(),
        x: Scale::Log,
        y: Scale::Millis,
        series: all,
    }
}

/// Achieved rate and latency in milliseconds of a step.
fn step_point(step: &Value, field: &str) -> Option<(f64, f64)> {
    let number = |value: Option<&Value>| value.and_then(Value::as_f64).filter(|v| *v > 0.0);
    let rate = number(step.get("messages_per_second")).or(number(step.get("rate")))?;
    let nested = step.get("latency").and_then(|latency| latency.get(field));
    let latency = number(nested).or(number(step.get(field)))?;
    Some((rate, latency / 1e3))
}

/// The row whose figure is the median of all.
fn middle<'a>(rows: impl Iterator<Item = &'a Row>, figure: &str) -> Option<&'a Row> {
    let mut rows: Vec<&Row> = rows.collect();
    let value = |row: &Row| row.figures.get(figure).copied().unwrap_or_default();
    rows.sort_by(|a, b| value(a).total_cmp(&value(b)));
    rows.get(rows.len().saturating_sub(1) / 2).copied()
}

/// One chart that compares the main figure of every workload between two brokers.
pub fn overview(results: &Results, ours: &str, theirs: &str) -> Option<String> {
    let rows = results.workloads().filter_map(|workload| compared(results, workload, ours, theirs));
    let rows: Vec<Ratio> = rows.collect();
    let title = format!("{} against {}", results.title_of(ours), results.title_of(theirs));
    plot::ratios(&title, &rows)
}

/// One row of the overview; `None` unless both brokers were measured.
fn compared(results: &Results, workload: &Workload, ours: &str, theirs: &str) -> Option<Ratio> {
    let name = if workload.is_open_loop() { "p99_us" } else { main_figure(results, workload) };
    let figure = figures::find(name)?;
    let median = |broker| Some(results.spread(&workload.name, broker, name)?.median * figure.scale);
    let (mine, base) = (median(ours)?, median(theirs)?);
    let times_better = |mine: f64, base: f64| match figure.better {
        _ if mine == base => 1.0,
        Better::Lower => base / mine,
        _ => mine / base,
    };
    let median = times_better(mine, base);
    let values = |broker| results.values(&workload.name, broker, name);
    let rounds = values(ours).into_iter().zip(values(theirs)).map(|(a, b)| times_better(a, b));
    let spread = Spread { median, ..Spread::of(rounds.chain([median]))? };
    let unit = match name {
        "p99_us" => "ms at p99",
        "mean_us" => "ms on average",
        "start_ms" => "ms to start",
        "knee_messages_per_second" => "messages/s within the latency bound",
        _ => figure.title,
    };
    let amount = |value: f64| if value == 0.0 { "0".to_string() } else { significant(value) };
    let detail = format!("{} against {} {unit}", amount(mine), amount(base));
    Some(Ratio { name: workload.title.clone(), detail, spread, verdict: verdict(median) })
}

/// Describes a ratio in words, such as "2.00 × worse". The factor is omitted if it is infinite.
fn verdict(times_better: f64) -> String {
    let (factor, word) =
        if times_better < 1.0 { (1.0 / times_better, "worse") } else { (times_better, "better") };
    if factor.is_infinite() {
        return word.into();
    }
    match significant(factor).as_str() {
        "1.00" => "the same".into(),
        factor => format!("{factor} × {word}"),
    }
}

#[cfg(test)]
#[path = "charts_test.rs"]
mod charts_test;
