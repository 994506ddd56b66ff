//! Presents a comparison: as Markdown, which is also printed, and as one HTML file that needs no
//! network. This file decides all figures and verdicts, and `page.js` only draws them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::{Value, json};

use super::histograms::{self, COLOURS, STEPS_PER_DECADE};
use super::results::{Case, Results, Round, Row, milliseconds, title};
use super::spread::ROUNDS_MIN;
use crate::error::Error;
use crate::report::grouped;

/// The percentile curve ends at 99.999 %.
const PERCENTILE_STEPS: u32 = 60;

/// A column of the table.
struct Figure {
    name: &'static str,
    unit: &'static str,
    /// Whether more is better. It is `None` for a figure that is only shown, and not judged.
    more_is_better: Option<bool>,
    of: fn(&Round) -> Option<f64>,
}

impl Figure {
    fn heading(&self) -> String {
        format!("{}, {}", self.name, self.unit)
    }
}

const fn latency(name: &'static str, of: fn(&Round) -> Option<f64>) -> Figure {
    Figure { name, unit: "ms", more_is_better: Some(false), of }
}

const RATE: Figure = Figure {
    name: "rate",
    unit: "msg/s",
    more_is_better: Some(true),
    of: |round| Some(round.sum(|report| report.work.messages_per_second)),
};
const VOLUME: Figure = Figure {
    name: "volume",
    unit: "MB/s",
    more_is_better: None,
    of: |round| Some(round.sum(|report| report.work.megabytes_per_second)),
};
const P99: Figure = latency("p99", |round| round.percentile(round.tag(), 0.99));
const P999: Figure = latency("p99.9", |round| round.percentile(round.tag(), 0.999));
const BROKER_CPU: Figure = Figure {
    name: "broker CPU",
    unit: "s/GB",
    more_is_better: Some(false),
    of: |round| {
        let gigabytes = round.sum(|it| it.work.bytes as f64 / 1e9 / it.counts.seconds);
        Some(round.per_second(|report| report.usage.broker_cpu_seconds)? / gigabytes)
    },
};
const DISK_WRITES: Figure = Figure {
    name: "disk",
    unit: "writes/s",
    more_is_better: None,
    of: |round| round.per_second(|report| report.usage.disk_writes),
};

const FIGURES: [Figure; 11] = [
    RATE,
    VOLUME,
    latency("p50", |round| round.percentile(round.tag(), 0.5)),
    P99,
    P999,
    latency("end-to-end p99", |round| round.percentile("end-to-end", 0.99)),
    latency("end-to-end p99.9", |round| round.percentile("end-to-end", 0.999)),
    Figure {
        name: "catching up",
        unit: "s",
        more_is_better: Some(false),
        of: |it| {
            it.reports.iter().filter(|it| it.has_producers).find_map(|it| it.caught_up_seconds)
        },
    },
    BROKER_CPU,
    DISK_WRITES,
    Figure {
        name: "disk",
        unit: "MB/s",
        more_is_better: None,
        of: |round| Some(round.per_second(|report| report.usage.disk_bytes)? / 1e6),
    },
];

/// How a figure compares with that of its case's first row.
#[derive(Clone, Copy, Default, PartialEq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Verdict {
    #[default]
    Unjudged,
    Noise,
    /// The ranges are apart, but the rounds are too few to rule out chance.
    Uncertain,
    Better,
    Worse,
}

#[derive(Default, Serialize)]
struct Cell {
    median: String,
    /// The lowest and the highest round. It is empty if they look the same.
    range: String,
    /// The median divided by the first row's.
    ratio: String,
    verdict: Verdict,
}

fn cell(case: &Case, row: &Row, figure: &Figure) -> Cell {
    let Some(own) = row.spread(figure.of) else { return Cell::default() };
    let [median, low, high] = [own.median(), own.low(), own.high()].map(number);
    let range = if low == high { String::new() } else { format!("{low}–{high}") };
    let first = Some(&case.rows[0]).filter(|it| it.label != row.label && it.failure.is_none());
    let base = first.filter(|_| row.failure.is_none()).and_then(|it| it.spread(figure.of));
    let Some((base, more_is_better)) = base.zip(figure.more_is_better) else {
        return Cell { median, range, ..Cell::default() };
    };
    let ratio = own.median() / base.median();
    let verdict = match own.differs_from(&base) {
        None => Verdict::Unjudged,
        Some(false) if own.is_apart_from(&base) => Verdict::Uncertain,
        Some(false) => Verdict::Noise,
        Some(true) if (ratio > 1.0) == more_is_better => Verdict::Better,
        Some(true) => Verdict::Worse,
    };
    Cell { median, range, ratio: format!("× {}", number(ratio)), verdict }
}

/// A number with about three significant digits.
fn number(value: f64) -> String {
    match value {
        0.0 => "0".into(),
        ..0.1 => format!("{value:.3}"),
        ..10.0 => format!("{value:.2}"),
        ..100.0 => format!("{value:.1}"),
        ..1e4 => grouped(value.round() as u64),
        ..1e6 => format!("{}k", number(value / 1e3)),
        _ => format!("{:.2}M", value / 1e6),
    }
}

/// The figures that any run has.
fn figures(results: &Results) -> Vec<&'static Figure> {
    let is_known =
        |figure: &&Figure| results.rows().any(|(_, row)| row.spread(figure.of).is_some());
    FIGURES.iter().filter(is_known).collect()
}

/// One sentence that compares a row with its case's first.
fn conclusion(case: &Case, row: &Row) -> Option<String> {
    let title = title(&case.workload, case.rate);
    let label = &row.label;
    let first = &case.rows[0];
    if let Some(failure) = &row.failure {
        return Some(format!("In {title}, {label} failed: {failure}"));
    } else if *label == first.label || first.failure.is_some() {
        return None;
    }
    let list = |(verdict, word)| {
        let cells = FIGURES.iter().map(|figure| (figure.name, cell(case, row, figure)));
        let cells = cells.filter(|(_, cell)| cell.verdict == verdict);
        let names: Vec<_> = cells.map(|(name, cell)| format!("{name} ({})", cell.ratio)).collect();
        (!names.is_empty()).then(|| format!("{word} in {}", names.join(", ")))
    };
    let lists = [(Verdict::Better, "better"), (Verdict::Worse, "worse")].map(list);
    let found = match lists.into_iter().flatten().collect::<Vec<_>>().join(", and ") {
        _ if row.rounds.len().min(first.rounds.len()) < ROUNDS_MIN => {
            format!("cannot be judged with fewer than {ROUNDS_MIN} rounds")
        }
        found if found.is_empty() => {
            "shows no difference in rate, latency or CPU time beyond the rounds' spread".into()
        }
        found => format!("is {found}"),
    };
    let doubts = list((Verdict::Uncertain, " More rounds may confirm a difference"));
    let doubts = doubts.map_or(String::new(), |it| it + ".");
    Some(format!("In {title}, compared with {}, {label} {found}.{doubts}", first.label))
}

fn conclusions(results: &Results) -> Vec<String> {
    results.rows().filter_map(|(case, row)| conclusion(case, row)).collect()
}

/// Each warning once, with the rows that it is about.
fn warnings(results: &Results) -> Vec<String> {
    let all: BTreeSet<&String> = results.rows().flat_map(|(_, row)| &row.warnings).collect();
    let name = |(case, row): (&Case, &Row)| match results.0.len() {
        1 => row.label.clone(),
        _ => format!("{} in {}", row.label, title(&case.workload, case.rate)),
    };
    let with_rows = |warning: &String| {
        let rows = results.rows().filter(|(_, row)| row.warnings.contains(warning));
        match rows.map(name).collect::<Vec<_>>() {
            rows if rows.len() == results.rows().count() => warning.clone(),
            rows => format!("{warning} This concerns {}.", rows.join("; ")),
        }
    };
    all.into_iter().map(with_rows).collect()
}

/// Where and with what the figures were measured.
fn origin(results: &Results) -> String {
    let reports = results.rows().flat_map(|(_, row)| &row.rounds).flat_map(|round| &round.reports);
    let machines = reports.map(|report| {
        let crate::machine::Host { kernel, cpu, cpus } = &report.host;
        let version = &report.version;
        format!("ringlog-loadgen {version} ran on {cpus} CPUs ({cpu}) with Linux {kernel}. ")
    });
    let words = without_folders(std::env::args_os().skip(1).map(|it| it.display().to_string()));
    let machines: String = machines.collect::<BTreeSet<_>>().into_iter().collect();
    format!("{machines}The command was: ringlog-loadgen {}", words.join(" "))
}

/// Leaves out the options that name folders, which mean nothing on another machine.
fn without_folders(mut words: impl Iterator<Item = String>) -> Vec<String> {
    let is_folder = |option: &str| matches!(option, "--data-dir" | "--output");
    let mut kept = Vec::new();
    while let Some(word) = words.next() {
        if is_folder(&word) {
            words.next();
        } else if !word.split_once('=').is_some_and(|(option, _)| is_folder(option)) {
            kept.push(word);
        }
    }
    kept
}

/// One table with a line for each case, if there are exactly two configurations and none failed.
fn overview(results: &Results) -> Option<String> {
    let [first_label, second_label] = results.labels()[..] else { return None };
    if results.has_failures() {
        return None;
    }
    let figures = [VOLUME, P99, P999, BROKER_CPU, DISK_WRITES];
    let mut table = comfy_table::Table::new();
    table.load_preset(comfy_table::presets::ASCII_MARKDOWN);
    let headings = figures.iter().map(Figure::heading);
    table.set_header(["workload".into(), "rate".into()].into_iter().chain(headings));
    for case in &results.0 {
        let [first, second] = &case.rows[..] else { continue };
        if first.label != first_label {
            return None;
        }
        let mut line = vec![title(&case.workload, case.rate), cell(case, second, &RATE).ratio];
        for figure in &figures {
            line.push([first, second].map(|row| cell(case, row, figure).median).join(" → "));
        }
        table.add_row(line);
    }
    Some(format!("Each arrow leads from {first_label} to {second_label}.\n\n{table}\n\n"))
}

/// The tables, the conclusions and the warnings, as Markdown. Each case has its own table, with a
/// column for each configuration, because that fits into a terminal.
pub fn text(results: &Results) -> String {
    let mut text = String::new();
    for case in &results.0 {
        let mut table = comfy_table::Table::new();
        table.load_preset(comfy_table::presets::ASCII_MARKDOWN);
        let labels = case.rows.iter().map(|row| row.label.clone());
        table.set_header([title(&case.workload, case.rate)].into_iter().chain(labels));
        for figure in
            FIGURES.iter().filter(|it| case.rows.iter().any(|row| row.spread(it.of).is_some()))
        {
            let cells = case.rows.iter().map(|row| match cell(case, row, figure) {
                Cell { median, range, .. } if range.is_empty() => median,
                Cell { median, range, .. } => format!("{median} ({range})"),
            });
            table.add_row([figure.heading()].into_iter().chain(cells));
        }
        text += &format!("\n{table}\n");
    }
    text += "\nEach cell has the median of the rounds, and their range.\n\n";
    text.extend(conclusions(results).iter().map(|conclusion| format!("- {conclusion}\n")));
    text.extend(warnings(results).iter().map(|warning| format!("- Warning: {warning}\n")));
    text
}

/// The histogram and the percentile curve of one kind of latency.
fn distribution(latencies: &Histogram<u64>) -> Value {
    let quantile = |step| 1.0 - 0.1_f64.powf(f64::from(step) / f64::from(STEPS_PER_DECADE));
    let curve = (0..=PERCENTILE_STEPS).map(|step| milliseconds(latencies, quantile(step)));
    json!({ "bars": histograms::bars(latencies), "curve": curve.collect::<Vec<_>>() })
}

fn row_data(case: &Case, row: &Row, figures: &[&Figure]) -> Value {
    let merged = row.latencies();
    let median = |quantile| Some(row.spread(|it| it.percentile(it.tag(), quantile))?.median());
    json!({
        "label": row.label,
        "setup": row.rounds.first().map(|round| &round.reports[0].setup),
        "failed": row.failure.is_some(),
        "cells": figures.iter().map(|figure| cell(case, row, figure)).collect::<Vec<_>>(),
        "latencies": merged.iter().map(|it| (it.0, distribution(it.1))).collect::<BTreeMap<_, _>>(),
        "timelines": row.rounds.iter().map(|round| &round.timeline).collect::<Vec<_>>(),
        "p50": median(0.5),
        "p99": median(0.99),
    })
}

/// Writes `latency.svg`, `README.md` and `index.html` into `folder`, and returns the last path.
pub fn write(results: &Results, folder: &Path) -> Result<PathBuf, Error> {
    let figures = figures(results);
    let case_data = |case: &Case| {
        let rows: Vec<_> = case.rows.iter().map(|row| row_data(case, row, &figures)).collect();
        let title = title(&case.workload, case.rate);
        json!({ "title": title, "workload": case.workload, "rate": case.rate, "rows": rows })
    };
    let data = json!({
        "stepsPerDecade": STEPS_PER_DECADE,
        "labels": results.labels(),
        "colours": COLOURS,
        "columns": figures.iter().map(|figure| [figure.name, figure.unit]).collect::<Vec<_>>(),
        "cases": results.0.iter().map(case_data).collect::<Vec<_>>(),
        "conclusions": conclusions(results),
        "warnings": warnings(results),
        "origin": origin(results),
    });
    let page = format!(
        "{}<style>{}</style>\n<script type=\"module\">\n{}\n\
         {{\nconst results = {};\n{}}}\n</script>\n",
        include_str!("page.html"),
        include_str!("../../../broker/console/web/vendor/uPlot.min.css"),
        include_str!("../../../broker/console/web/vendor/uPlot.esm.js"),
        // A label must not be able to end the script.
        data.to_string().replace('<', "\\u003c"),
        include_str!("page.js"),
    );
    let write = |name, content: String| {
        // A full disk must not destroy the version from before.
        let unfinished = folder.join("unfinished");
        let path = folder.join(name);
        let written =
            std::fs::write(&unfinished, content).and_then(|()| std::fs::rename(unfinished, &path));
        written
            .map_err(|error| Error::io(format!("write {}", path.display()), error))
            .map(|()| path)
    };
    let readme = format!(
        "# Comparison\n\n{}![Latency histograms](latency.svg)\n{}\n{}\n",
        overview(results).unwrap_or_default(),
        text(results),
        origin(results),
    );
    write("latency.svg", histograms::svg(results))?;
    write("README.md", readme)?;
    write("index.html", page)
}
