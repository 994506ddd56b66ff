//! Presents a comparison: as Markdown, which is also printed, and as one HTML file that needs no
//! network. This file decides all figures and verdicts, and `page.js` only draws them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use hdrhistogram::Histogram;
use serde::Serialize;
use serde_json::{Value, json};

use super::caveats::{Caveats, Kind, share};
use super::histograms::{self, COLOURS, STEPS_PER_DECADE, escape};
use super::plan::broker_name;
use super::results::{self, Case, Results, Round, Row, milliseconds, title};
use super::spread::{DIFFERENCE_MIN, ROUNDS_MIN};
use crate::error::Error;
use crate::report::grouped;

/// The percentile curve ends at 99.999 %.
const PERCENTILE_STEPS: u32 = 60;
/// The settings that the tables show even if all configurations agree on them.
const MAIN_SETTINGS: [&str; 7] = [
    "version",
    "nodes",
    "replication-factor",
    "TLS",
    "broker CPUs",
    "io-backend",
    "ringlog.durability",
];

/// A column of the table.
struct Figure {
    name: &'static str,
    unit: &'static str,
    /// It is `None` for a figure that is only shown, and not judged.
    kind: Option<Kind>,
    of: fn(&Round) -> Option<f64>,
}

impl Figure {
    fn heading(&self) -> String {
        format!("{}, {}", self.name, self.unit)
    }
}

const fn latency(name: &'static str, kind: Kind, of: fn(&Round) -> Option<f64>) -> Figure {
    Figure { name, unit: "ms", kind: Some(kind), of }
}

const RATE: Figure =
    Figure { name: "rate", unit: "msg/s", kind: Some(Kind::Rate), of: |round| Some(round.rate()) };
const VOLUME: Figure = Figure {
    name: "volume",
    unit: "MB/s",
    kind: None,
    of: |round| Some(round.sum(|report| report.work.megabytes_per_second)),
};
const P99: Figure = latency("p99", Kind::Tail, |round| round.percentile(round.tag(), 0.99));
const P999: Figure = latency("p99.9", Kind::Tail, |round| round.percentile(round.tag(), 0.999));
/// It counts messages, because their bytes depend on compression and on the size of the batches.
const BROKER_CPU: Figure = Figure {
    name: "broker CPU",
    unit: "µs/msg",
    kind: Some(Kind::Cpu),
    of: |round| {
        let messages = round.sum(|it| it.work.messages as f64 / it.counts.seconds);
        Some(1e6 * round.per_second(|report| report.usage.broker_cpu_seconds)? / messages)
    },
};
const DISK_WRITES: Figure = Figure {
    name: "disk",
    unit: "writes/s",
    kind: None,
    of: |round| round.per_second(|report| report.usage.disk_writes),
};

const FIGURES: [Figure; 12] = [
    RATE,
    VOLUME,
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
enum Verdict {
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

/// A number with about three significant digits.
fn number(value: f64) -> String {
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
fn figures(results: &Results) -> Vec<&'static Figure> {
    let is_known =
        |figure: &&Figure| results.rows().any(|(_, row)| row.spread(figure.of).is_some());
    FIGURES.iter().filter(is_known).collect()
}

/// A setting with its value in each row of a case.
#[derive(Serialize)]
struct Setting<'a> {
    name: &'a str,
    values: Vec<&'a str>,
    differs: bool,
    /// Whether it is shown without being asked for.
    prominent: bool,
}

/// What the runs of a case really had. The settings that differ come first.
fn settings(case: &Case) -> Vec<Setting<'_>> {
    let rounds = case.rows.iter().filter_map(|row| row.rounds.first());
    let known = rounds.filter(|round| round.failure.is_none()).map(|round| &round.settings);
    let names: BTreeSet<&String> = known.clone().flat_map(|it| it.0.keys()).collect();
    let mut settings = Vec::new();
    for name in names {
        let values = case.rows.iter().map(|row| row.setting(name).unwrap_or("–")).collect();
        let differs = BTreeSet::from_iter(known.clone().filter_map(|it| it.get(name))).len() > 1;
        let is_partial = known.clone().any(|it| it.get(name).is_none());
        let prominent = differs || is_partial || MAIN_SETTINGS.contains(&name.as_str());
        settings.push(Setting { name, values, differs, prominent });
    }
    settings.sort_by_key(|setting| !setting.differs);
    settings
}

/// The title of the page, which says what was compared.
pub fn heading(varied: &[(String, String)], results: &Results) -> String {
    let part = |(key, values): &(String, String)| match key.as_str() {
        "broker" => values.split(',').map(broker_name).collect::<Vec<_>>().join(" vs "),
        _ => format!("{key} {}", values.replace(',', " vs ")),
    };
    let mut workloads: Vec<&str> = results.cases.iter().map(|case| &*case.workload).collect();
    workloads.dedup();
    let load = match (&results.cases[..], &workloads[..]) {
        ([case], _) => title(&case.workload, case.rate),
        (cases, [workload]) => format!("{workload} at {} rates", cases.len()),
        _ => workloads.join(", "),
    };
    match (varied, &results.labels()[..]) {
        ([], [] | [_]) => load,
        ([], labels) => format!("{}: {load}", labels.join(" vs ")),
        _ => format!("{}: {load}", varied.iter().map(part).collect::<Vec<_>>().join(", and ")),
    }
}

/// A paragraph that compares a row with its case's first.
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
    let withheld = list((Verdict::Withheld, "There is no verdict on the difference"));
    let found = match lists.into_iter().flatten().collect::<Vec<_>>().join(", and ") {
        _ if row.rounds.len().min(first.rounds.len()) < ROUNDS_MIN => {
            format!("cannot be judged with fewer than {ROUNDS_MIN} rounds")
        }
        found if found.is_empty() && withheld.is_some() => {
            "cannot be called better or worse".into()
        }
        found if found.is_empty() => {
            "shows no difference in rate, latency or CPU time beyond the rounds' spread".into()
        }
        found => format!("is {found}"),
    };
    let mut sentences =
        vec![format!("In {title}, compared with {}, {label} {found}.", first.label)];
    let doubts = list((Verdict::Uncertain, "More rounds may confirm a difference"));
    sentences.extend(doubts.into_iter().chain(withheld).map(|it| it + "."));
    sentences.extend(Caveats::of(case.rate, [first, row]).sentences);
    let change = |Setting { name, .. }| {
        let from = first.setting(name)?;
        row.setting(name).filter(|to| *to != from).map(|to| format!("{name} ({from} → {to})"))
    };
    let changes: Vec<_> = settings(case).into_iter().filter_map(change).collect();
    if !changes.is_empty() {
        sentences.push(format!("The runs differed in {}.", changes.join(", ")));
    }
    Some(sentences.join(" "))
}

fn conclusions(results: &Results) -> Vec<String> {
    results.rows().filter_map(|(case, row)| conclusion(case, row)).collect()
}

/// Each warning once, with the rows that it is about.
fn warnings(results: &Results) -> Vec<String> {
    let all: BTreeSet<&String> = results.rows().flat_map(|(_, row)| &row.warnings).collect();
    let name = |(case, row): (&Case, &Row)| match results.cases.len() {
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
    let machines: String = machines.collect::<BTreeSet<_>>().into_iter().collect();
    format!("{machines}The command was: {}", results.commands.join(" && "))
}

/// The command line of this process, as the page shows it.
pub fn command() -> String {
    let words = without_folders(std::env::args_os().skip(1).map(|it| it.display().to_string()));
    format!("ringlog-loadgen {}", words.join(" "))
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

/// The figures in which a case's first row is level with `row` or better. A difference within the
/// rounds' spread counts as level.
fn level_or_better(case: &Case, row: &Row) -> Vec<&'static str> {
    let holds = |figure: &Figure| {
        let Some((first, own)) = case.rows[0].spread(figure.of).zip(row.spread(figure.of)) else {
            return false;
        };
        let lead = match figure.kind {
            Some(Kind::Rate) => own.median() / first.median(),
            _ => first.median() / own.median(),
        };
        lead <= 1.0 + DIFFERENCE_MIN || cell(case, row, figure).verdict == Verdict::Noise
    };
    let judged = FIGURES.iter().filter(|figure| figure.kind.is_some() && holds(figure));
    judged.map(|figure| figure.name).chain(holds(&DISK_WRITES).then_some("disk writes")).collect()
}

/// The ratio of a row's rate to the first row's, with the reasons not to take it at face value.
fn qualified_ratio(case: &Case, row: &Row) -> String {
    let mut parts = vec![cell(case, row, &RATE).ratio];
    for side in [&case.rows[0], row] {
        if share(side, |it| it.are_consumers_behind) > 0.0 {
            parts.push(format!("the consumers of {} fell behind", side.label));
        }
        if share(side, |it| it.is_generator_saturated) > 0.5 {
            parts.push(format!("the generator may have limited {}", side.label));
        }
    }
    parts.join("; ")
}

/// One table with a line for each case, if there are exactly two configurations and none failed.
pub fn overview(results: &Results) -> Option<String> {
    let [first_label, second_label] = results.labels()[..] else { return None };
    if results.has_failures() {
        return None;
    }
    let figures = [VOLUME, P99, P999, BROKER_CPU, DISK_WRITES];
    let mut table = comfy_table::Table::new();
    table.load_preset(comfy_table::presets::ASCII_MARKDOWN);
    let headings =
        figures.iter().map(Figure::heading).chain([format!("{first_label} is level or better in")]);
    table.set_header(["workload".into(), "rate".into()].into_iter().chain(headings));
    for case in &results.cases {
        let [first, second] = &case.rows[..] else { continue };
        if first.label != first_label {
            return None;
        }
        let mut line = vec![title(&case.workload, case.rate), qualified_ratio(case, second)];
        for figure in &figures {
            line.push([first, second].map(|row| cell(case, row, figure).median).join(" → "));
        }
        line.push(level_or_better(case, second).join(", "));
        table.add_row(line);
    }
    Some(format!("Each arrow leads from {first_label} to {second_label}.\n\n{table}\n\n"))
}

/// The tables, the conclusions and the warnings, as Markdown. Each case has its own table, with a
/// column for each configuration, because that fits into a terminal.
pub fn text(results: &Results) -> String {
    let mut text = String::new();
    for case in &results.cases {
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
        for Setting { name, values, .. } in settings(case).into_iter().filter(|it| it.prominent) {
            table.add_row([name].into_iter().chain(values));
        }
        text += &format!("\n{table}\n");
    }
    text += "\nEach figure is the median of the rounds, with their range. Volume is after \
             compression.\n";
    if results.cases.iter().any(|case| case.rate == 0) {
        text += "At full load, each latency belongs to a different rate.\n";
    }
    text += "\n";
    text.extend(conclusions(results).iter().map(|conclusion| format!("- {conclusion}\n")));
    text.extend(warnings(results).iter().map(|warning| format!("- Warning: {warning}\n")));
    text
}

/// The histogram and the percentile curve of one kind of latency.
fn distribution(latencies: &Histogram<u64>) -> Value {
    let quantile = |step| 1.0 - 0.1_f64.powf(f64::from(step) / f64::from(STEPS_PER_DECADE));
    // A percentile beyond the last sample would only repeat the maximum, and look like a flat tail.
    let is_known = |quantile: f64| (1.0 - quantile) * latencies.len() as f64 >= 1.0;
    let quantiles = (0..=PERCENTILE_STEPS).map(quantile);
    let curve = quantiles.map(|it| is_known(it).then(|| milliseconds(latencies, it)));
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

/// Writes the page and the files beside it into `folder`, and returns the path of the page.
pub fn write(heading: &str, results: &Results, folder: &Path) -> Result<PathBuf, Error> {
    let figures = figures(results);
    let case_data = |case: &Case| {
        let rows: Vec<_> = case.rows.iter().map(|row| row_data(case, row, &figures)).collect();
        json!({
            "title": title(&case.workload, case.rate),
            "workload": case.workload,
            "rate": case.rate,
            "rows": rows,
            "settings": settings(case),
        })
    };
    let data = json!({
        "stepsPerDecade": STEPS_PER_DECADE,
        "labels": results.labels(),
        "colours": COLOURS,
        "columns": figures.iter().map(|figure| [figure.name, figure.unit]).collect::<Vec<_>>(),
        "cases": results.cases.iter().map(case_data).collect::<Vec<_>>(),
        "conclusions": conclusions(results),
        "warnings": warnings(results),
        "origin": origin(results),
    });
    let page = format!(
        "{}<style>{}</style>\n<script type=\"module\">\n{}\n\
         {{\nconst results = {};\n{}}}\n</script>\n",
        include_str!("page.html").replace("{heading}", &escape(heading)),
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
        "# {}\n\n{}![Latency histograms](latency.svg)\n{}\n{}\n",
        escape(heading),
        overview(results).unwrap_or_default(),
        text(results),
        origin(results),
    );
    write(results::FILE, json!(results).to_string())?;
    write("latency.svg", histograms::svg(results))?;
    write("README.md", readme)?;
    write("index.html", page)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::measure::hdr_log::{Interval, Logged};
    use crate::measure::meter::{MILLISECOND, histogram};
    use crate::report::Report;

    /// Compares `b` with `a`. Before the `change`, it is `speed` times as good in every figure.
    #[track_caller]
    fn check(speed: f64, change: fn(&mut Report), expected: &str) {
        let log = |speed: f64| {
            let mut report = Report { has_producers: true, ..Report::default() };
            report.settings.set("producers", 1);
            report.settings.set("replication-factor", 1);
            report.counts.seconds = 1.0;
            report.usage.broker_cpu_seconds = Some(1.0);
            report.work.messages_per_second = 1000.0 * speed;
            report.work.messages = report.work.messages_per_second as u64;
            report.work.bytes = 100 * report.work.messages;
            let mut latencies = histogram();
            latencies.record((100.0 / speed) as u64 * MILLISECOND).unwrap();
            Logged {
                report,
                intervals: vec![Interval { tag: "produce".into(), second: 0, latencies }],
            }
        };
        let mut results = Results::default();
        for _ in 0..ROUNDS_MIN {
            let mut changed = log(speed);
            change(&mut changed.report);
            let rate = changed.report.rate;
            results.row("w", rate, "a").add(Round::merge(&[log(1.0)]));
            results.row("w", rate, "b").add(Round::merge(&[changed]));
        }
        let text = conclusions(&results).concat() + &overview(&results).unwrap();
        assert!(text.contains(expected), "{expected:?} is missing in: {text}");
    }

    #[test]
    fn the_same_cpu_time_for_the_same_messages_is_no_difference() {
        check(1.0, |it| it.work.bytes /= 3, "b shows no difference");
        check(1.0, |it| it.usage.broker_cpu_seconds = Some(2.0), "worse in broker CPU (× 2.00).");
    }

    #[test]
    fn the_overview_shows_what_speaks_against_the_second_side() {
        check(1.0, |_| {}, "| rate, p50, p99, p99.9, broker CPU |");
        check(2.0, |it| it.usage.broker_cpu_seconds = Some(3.0), "| broker CPU  ");
        check(2.0, |it| it.are_consumers_behind = true, "× 2.00; the consumers of b fell behind");
    }

    #[test]
    fn a_figure_that_flatters_one_side_gets_no_verdict() {
        check(0.5, |it| it.is_rate_missed = true, "b is worse in rate (× 0.50). There is no");
        check(2.0, |it| it.rate = 1000, "b is better in p50");
        check(2.0, |it| it.are_consumers_behind = true, "b cannot be called better or worse");
        check(0.5, |it| it.is_generator_saturated = true, "b is worse in broker CPU");
        check(2.0, |it| it.is_generator_saturated = true, "b is better in rate (× 2.00), p50");
        check(2.0, |it| it.work.messages_per_second = 1000.0, "b is better in broker CPU");
        check(2.0, |it| it.settings.set("message-bytes", 1), "b is better in p50");
        check(2.0, |it| it.settings.0.clear(), "The settings of one side are unknown");
        check(2.0, |it| it.settings.set("acks", 0), "b is better in rate (× 2.00), broker CPU");
    }
}
