//! Presents a comparison: as Markdown, which is also printed, and as one HTML file that needs no
//! network. All figures and verdicts are decided in Rust, and `page.js` only draws them.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use serde::Serialize;
use serde_json::{Value, json};

use super::caveats::Caveats;
use super::histograms::{self, COLOURS, STEPS_PER_DECADE, escape};
use super::metrics::{ComparisonVerdict, METRICS, MetricColumn, TableCell, cell, metrics};
use super::plan::broker_name;
use super::results::{self, BenchmarkCase, ComparisonResults, ResultRow, SearchRow, title};
use super::spread::{CERTAINTY, ROUNDS_MIN};
use super::{highest_rates, verdicts};
use crate::error::Error;
use crate::measure::settings::OR;
use crate::report::table;

/// The percentile curve ends at 99.999 %.
const PERCENTILE_STEPS: u32 = 60;
/// The settings that the tables show even if all configurations agree on them.
const MAIN_SETTINGS: [&str; 12] = [
    "emulated volume",
    "emulated network delay",
    "version",
    "nodes",
    "replication-factor",
    "TLS",
    "broker CPUs",
    "io-backend",
    "ringlog.durability",
    "vm.dirty_background_bytes",
    "vm.dirty_expire_centisecs",
    "net.ipv4.tcp_congestion_control",
];

/// A setting with its value in each row of a case.
#[derive(Serialize)]
struct ComparedSetting<'a> {
    name: &'a str,
    values: Vec<&'a str>,
    differs: bool,
    /// Whether it is shown without being asked for.
    prominent: bool,
}

/// What the runs of a case really had. The settings that differ come first.
fn settings(case: &BenchmarkCase) -> Vec<ComparedSetting<'_>> {
    let known = case.rows.iter().map(|row| &row.settings).filter(|it| !it.0.is_empty());
    let names: BTreeSet<&String> = known.clone().flat_map(|it| it.0.keys()).collect();
    let mut settings = Vec::new();
    for name in names {
        let values = case.rows.iter().map(|row| row.setting(name).unwrap_or("–")).collect();
        let differs = BTreeSet::from_iter(known.clone().filter_map(|it| it.get(name))).len() > 1;
        let is_partial = known.clone().any(|it| it.get(name).is_none_or(|it| it.contains(OR)));
        let prominent = differs || is_partial || MAIN_SETTINGS.contains(&name.as_str());
        settings.push(ComparedSetting { name, values, differs, prominent });
    }
    settings.sort_by_key(|setting| !setting.differs);
    settings
}

/// The title of the page, which says what was compared.
pub fn heading(varied: &[(&str, &str)], results: &ComparisonResults) -> String {
    let part = |(key, values): &(&str, &str)| match *key {
        "broker" => values.split(',').map(broker_name).collect::<Vec<_>>().join(" vs "),
        _ => format!("{key} {}", values.replace(',', " vs ")),
    };
    let workloads = results.workloads();
    // What the last command has varied need not be true of the runs that it has extended.
    let varied = if results.commands.len() > 1 { &[] } else { varied };
    let load = match (&results.cases[..], &workloads[..]) {
        _ if !results.searches.is_empty() => workloads.join(", "),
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

fn failure(case: &BenchmarkCase, row: &ResultRow) -> Option<String> {
    let why = row.failure.as_ref()?;
    Some(format!("In {}, {} failed: {why}", title(&case.workload, case.rate), row.label))
}

/// The sentences that compare a row with its case's first. The first of them is the verdict.
fn conclusion(case: &BenchmarkCase, row: &ResultRow) -> Option<Vec<String>> {
    let title = title(&case.workload, case.rate);
    let label = &row.label;
    let first = &case.rows[0];
    if let Some(failure) = failure(case, row) {
        return Some(vec![failure]);
    } else if *label == first.label || first.failure.is_some() {
        return None;
    }
    let list = |(verdict, word)| {
        let cells = METRICS.iter().map(|metric| (metric.name, cell(case, row, metric)));
        let cells = cells.filter(|(_, cell)| cell.verdict == verdict);
        let named =
            |(name, cell): (_, TableCell)| format!("{name} ({})", cell.ratio_with_interval());
        let names: Vec<_> = cells.map(named).collect();
        (!names.is_empty()).then(|| format!("{word} in {}", names.join(", ")))
    };
    let lists = [
        (ComparisonVerdict::Better, "better"),
        (ComparisonVerdict::Worse, "worse"),
        (ComparisonVerdict::Level, "level"),
    ];
    let found = match lists.into_iter().filter_map(list).collect::<Vec<_>>().join(", and ") {
        _ if row.rounds.len().min(first.rounds.len()) < ROUNDS_MIN => {
            format!("cannot be judged with fewer than {ROUNDS_MIN} rounds")
        }
        found if found.is_empty() => "cannot be called better, worse or level".into(),
        found => format!("is {found}"),
    };
    let mut sentences =
        vec![format!("In {title}, compared with {}, {label} {found}.", first.label)];
    let open = [
        (ComparisonVerdict::Undecided, "More rounds are needed to judge the difference"),
        (ComparisonVerdict::Withheld, "There is no verdict on the difference"),
    ];
    sentences.extend(open.into_iter().filter_map(list).map(|it| it + "."));
    sentences.extend(Caveats::of(case.rate, [first, row]).sentences);
    Some(sentences)
}

/// Names the settings in which a row differs from its case's first.
fn differences(case: &BenchmarkCase, row: &ResultRow) -> Option<String> {
    let change = |ComparedSetting { name, .. }| {
        let from = case.rows[0].setting(name)?;
        row.setting(name).filter(|to| *to != from).map(|to| format!("{name} ({from} → {to})"))
    };
    let changes: Vec<_> = settings(case).into_iter().filter_map(change).collect();
    (!changes.is_empty()).then(|| format!("The runs differed in {}.", changes.join(", ")))
}

fn conclusions(results: &ComparisonResults) -> Vec<String> {
    let whole = |(case, row): (&BenchmarkCase, &ResultRow)| {
        if case.rows.len() == 1 && row.failure.is_none() && results.labels().len() > 1 {
            let title = title(&case.workload, case.rate);
            return Some(format!("Only {} has run {title}, so nothing is compared.", row.label));
        }
        let mut sentences = conclusion(case, row)?;
        sentences.extend(differences(case, row));
        Some(sentences.join(" "))
    };
    results.rows().filter_map(whole).collect()
}

/// Each warning once, with the rows and searches that it is about.
fn warnings(results: &ComparisonResults) -> Vec<String> {
    let mut sources = Vec::new();
    for (case, row) in results.rows() {
        let name = match results.cases.len() + results.searches.len() {
            1 => row.label.clone(),
            _ => format!("{} in {}", row.label, title(&case.workload, case.rate)),
        };
        sources.push((name, &row.warnings));
    }
    for SearchRow { workload, label, search } in &results.searches {
        sources.push((format!("{label} in the search of {workload}"), &search.warnings));
    }
    let all: BTreeSet<&String> = sources.iter().flat_map(|(_, warnings)| *warnings).collect();
    let with_names = |warning: &String| {
        let concerned = sources.iter().filter(|(_, warnings)| warnings.contains(warning));
        match concerned.map(|(name, _)| name.as_str()).collect::<Vec<_>>() {
            names if names.len() == sources.len() => warning.clone(),
            names => format!("{warning} This concerns {}.", names.join("; ")),
        }
    };
    all.into_iter().map(with_names).collect()
}

/// Where and with what the figures were measured.
fn origin(results: &ComparisonResults) -> String {
    let reports = results.rows().flat_map(|(_, row)| &row.rounds).flat_map(|round| &round.reports);
    let machines = reports.map(|report| {
        let crate::machine::HostInfo { kernel, cpu, cpus } = &report.host;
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

/// The tables, the conclusions and the warnings, as Markdown. Each case has its own table, with a
/// column for each configuration, because that fits into a terminal.
pub fn text(results: &ComparisonResults) -> String {
    let mut text = highest_rates::details(results);
    for case in &results.cases {
        let labels = case.rows.iter().map(|row| row.label.clone());
        let mut table = table([title(&case.workload, case.rate)].into_iter().chain(labels));
        for metric in
            METRICS.iter().filter(|it| case.rows.iter().any(|row| row.spread(it.of).is_some()))
        {
            let cells = case.rows.iter().map(|row| match cell(case, row, metric) {
                TableCell { median, range, .. } if range.is_empty() => median,
                TableCell { median, range, .. } => format!("{median} ({range})"),
            });
            table.add_row([metric.heading()].into_iter().chain(cells));
        }
        for ComparedSetting { name, values, .. } in
            settings(case).into_iter().filter(|it| it.prominent)
        {
            table.add_row([name].into_iter().chain(values));
        }
        text += &format!("\n{table}\n");
    }
    text += "\nEach figure is the median of the rounds, with their range. Volume is after \
             compression.\nA ratio is that of the medians, and comes with its interval.\n";
    text += &format!("{CERTAINTY}\n");
    if results.cases.iter().any(|case| case.rate == 0) {
        text += "At full load, each latency belongs to a different rate.\n";
    }
    text += "\n";
    text.extend(conclusions(results).iter().map(|conclusion| format!("- {conclusion}\n")));
    text.extend(warnings(results).iter().map(|warning| format!("- Warning: {warning}\n")));
    text
}

/// The percentile curve of one kind of latency. Like the tables, it has the median of the rounds.
fn percentile_curve(row: &ResultRow, tag: &str) -> Vec<Option<f64>> {
    let mut curve = Vec::new();
    for step in 0..=PERCENTILE_STEPS {
        let quantile = 1.0 - 0.1_f64.powf(f64::from(step) / f64::from(STEPS_PER_DECADE));
        let spread = row.spread(|round| {
            // A percentile beyond the last sample would repeat the maximum, and look like a flat
            // tail.
            let is_known = (1.0 - quantile) * round.latencies.get(tag)?.len() as f64 >= 1.0;
            round.percentile(tag, quantile).filter(|_| is_known)
        });
        curve.push(spread.map(|spread| spread.median()));
    }
    curve
}

fn row_data(case: &BenchmarkCase, row: &ResultRow, metrics: &[&MetricColumn]) -> Value {
    let mut latencies = BTreeMap::new();
    for (tag, merged) in row.latencies() {
        let bars = histograms::bars(&merged);
        latencies.insert(tag, json!({ "bars": bars, "curve": percentile_curve(row, tag) }));
    }
    json!({
        "label": row.label,
        "setup": row.setup(),
        "failed": row.failure.is_some(),
        "cells": metrics.iter().map(|metric| cell(case, row, metric)).collect::<Vec<_>>(),
        "latencies": latencies,
        "timelines": row.rounds.iter().map(|round| &round.timeline).collect::<Vec<_>>(),
    })
}

/// What the top of the page shows of a workload: its verdicts, and its p99 against the rate.
fn workload_data(results: &ComparisonResults, workload: &str) -> Value {
    let mut sentences = Vec::new();
    let mut highest = Vec::new();
    for row in results.searches.iter().filter(|row| row.workload == workload) {
        sentences.push(highest_rates::conclusion(results, row));
        highest.push(json!({
            "label": row.label,
            "goal": row.search.goal_ms,
            "withGoal": highest_rates::with_goal(&row.search),
            "withoutGoal": highest_rates::without_goal(results, row),
        }));
    }
    for (case, row) in results.rows().filter(|(case, _)| case.workload == workload) {
        sentences.extend(failure(case, row));
    }
    let pictured = results.pictured_cases().filter(|case| case.workload == workload);
    json!({
        "name": workload,
        "sentences": sentences,
        "highest": highest,
        "curves": results.p99_curves(workload),
        "pictured": pictured.map(|case| title(workload, case.rate)).collect::<Vec<_>>(),
    })
}

/// Writes the page and the files beside it into `folder`, and returns the path of the page.
pub fn write(results: &ComparisonResults, folder: &Path) -> Result<PathBuf, Error> {
    let heading = &results.heading;
    let metrics = metrics(results);
    let case_data = |case: &BenchmarkCase| {
        let rows: Vec<_> = case.rows.iter().map(|row| row_data(case, row, &metrics)).collect();
        json!({
            "title": title(&case.workload, case.rate),
            "workload": case.workload,
            "isAtFullLoad": case.rate == 0,
            "verdicts": verdicts::tables(case),
            "rows": rows,
            "settings": settings(case),
        })
    };
    let workloads = results.workloads().into_iter().map(|it| workload_data(results, it));
    let data = json!({
        "workloads": workloads.collect::<Vec<_>>(),
        "searches": highest_rates::details(results).trim(),
        "certainty": CERTAINTY,
        "stepsPerDecade": STEPS_PER_DECADE,
        "labels": results.labels(),
        "colours": COLOURS,
        "columns": metrics.iter().map(|metric| [metric.name, metric.unit]).collect::<Vec<_>>(),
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
        "# {}\n\n{}{}![Latencies](latency.svg)\n{}\n{}\n",
        escape(heading),
        highest_rates::overview(results),
        verdicts::text(results),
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
    use crate::compare::metrics::{P99, is_judged, is_undecided, number};
    use crate::compare::results::BenchmarkRound;
    use crate::measure::conditions::SecondConditions;
    use crate::measure::hdr_log::{HistogramInterval, LoggedHistograms};
    use crate::measure::meter::{MILLISECOND, histogram};
    use crate::report::RunReport;

    /// The log of a run whose figures are all `speed` times as good as the usual ones.
    fn log(speed: f64) -> LoggedHistograms {
        let mut report = RunReport { has_producers: true, ..RunReport::default() };
        report.settings.set("producers", 1);
        report.settings.set("replication-factor", 1);
        report.counts.seconds = 1.0;
        report.usage.broker_cpu_seconds = Some(1.0);
        report.work.messages_per_second = 1000.0 * speed;
        report.work.messages = report.work.messages_per_second as u64;
        report.work.bytes = 100 * report.work.messages;
        let mut latencies = histogram();
        latencies.record((100.0 / speed) as u64 * MILLISECOND).unwrap();
        LoggedHistograms {
            report,
            intervals: vec![HistogramInterval { tag: "produce".into(), second: 0, latencies }],
            conditions: Vec::new(),
        }
    }

    /// Compares `b` with `a`. Before the `change`, it is `speed` times as good in every figure.
    #[track_caller]
    fn check(speed: f64, change: fn(&mut RunReport), expected: &str) {
        let mut results = ComparisonResults::default();
        for _ in 0..ROUNDS_MIN {
            let mut changed = log(speed);
            change(&mut changed.report);
            let rate = changed.report.rate;
            results.row("w", rate, "a").add(BenchmarkRound::merge(&[log(1.0)]));
            results.row("w", rate, "b").add(BenchmarkRound::merge(&[changed]));
        }
        let mut text = conclusions(&results).concat() + &verdicts::text(&results);
        // All rounds are the same, so each interval is only its ratio.
        for ratio in ["0.50", "1.00", "2.00"] {
            text = text.replace(&format!(", {ratio} to {ratio}"), "");
        }
        let text = text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(text.contains(expected), "{expected:?} is missing in: {text}");
    }

    /// Five equal rounds of `a` and of `b` with consumers, apart from a change to one round of `b`.
    fn with_one_changed(round: usize, change: fn(&mut LoggedHistograms)) -> ComparisonResults {
        let mut results = ComparisonResults::default();
        for (number, label) in (0..5).flat_map(|number| [(number, "a"), (number, "b")]) {
            let mut log = log(1.0);
            log.report.rate = 1000;
            let latencies = log.intervals[0].latencies.clone();
            log.intervals.push(HistogramInterval {
                tag: "end-to-end".into(),
                second: 0,
                latencies,
            });
            if (number, label) == (round, "b") {
                change(&mut log);
            }
            results.row("w", log.report.rate, label).add(BenchmarkRound::merge(&[log]));
        }
        results
    }

    #[test]
    fn load_machines_add_up_their_errors_and_lag_but_see_the_same_brokers() {
        let second = |errors, lag, broker_cores| SecondConditions { errors, lag, broker_cores };
        let logs = [second(Some(1), None, Some(0.5)), second(Some(2), Some(7), Some(0.5))];
        let logs = logs.map(|second| {
            let mut log = LoggedHistograms { conditions: vec![second], ..log(1.0) };
            log.report.work.duration = 1.0;
            log
        });
        let merged = BenchmarkRound::merge(&logs).timeline[0].conditions;
        assert_eq!(merged, second(Some(3), Some(7), Some(0.5)));
    }

    #[test]
    fn one_bad_round_is_no_success() {
        let is_judged = |change| is_judged(&with_one_changed(2, change).cases[0]);
        assert!(is_judged(|_| {}));
        assert!(!is_judged(|it| it.intervals.truncate(1)));
        assert!(!is_judged(|it| it.report.are_disks_behind = true));
    }

    #[test]
    fn disturbed_rounds_call_for_more_rounds_unless_all_were_disturbed() {
        for (rounds, disturbed, expected) in [
            (5, 2, ComparisonVerdict::Worse),
            (5, 3, ComparisonVerdict::Undecided),
            (6, 3, ComparisonVerdict::Worse),
            (5, 5, ComparisonVerdict::Withheld),
        ] {
            let mut results = ComparisonResults::default();
            for round in 0..rounds {
                let mut slow = log(0.5);
                slow.report.is_generator_saturated = round < disturbed;
                results.row("w", 1000, "a").add(BenchmarkRound::merge(&[log(1.0)]));
                results.row("w", 1000, "b").add(BenchmarkRound::merge(&[slow]));
            }
            let case = &results.cases[0];
            assert_eq!(
                cell(case, &case.rows[1], &P99).verdict,
                expected,
                "{disturbed} of {rounds}"
            );
            assert_eq!(is_undecided(case), expected == ComparisonVerdict::Undecided);
        }
    }

    #[test]
    fn an_interrupted_round_does_not_count_beside_others() {
        for round in [0, 4] {
            let results = with_one_changed(round, |it| {
                it.report.stopped = true;
                it.report.warnings.push("The run was stopped.".into());
            });
            assert_eq!(results.cases[0].rows[1].rounds.len(), 4);
            assert!(warnings(&results).is_empty());
        }
    }

    #[test]
    fn a_rate_that_only_one_side_has_run_is_named() {
        let results = with_one_changed(4, |it| it.report.rate = 2000);
        assert_eq!(
            conclusions(&results)[1],
            "Only b has run w at 2,000/s, so nothing is compared."
        );
    }

    #[test]
    fn the_same_cpu_time_for_the_same_messages_is_no_difference() {
        check(1.0, |it| it.work.bytes /= 3, "b is level in rate (× 1.00), p50");
        check(
            1.0,
            |it| it.usage.broker_cpu_seconds = Some(2.0),
            "worse in broker CPU (× 2.00), and",
        );
    }

    #[test]
    fn the_verdicts_have_the_main_figure_and_what_speaks_against_the_second_side() {
        check(2.0, |_| {}, "| rate, msg/s | 1,000 | 2,000 | × 2.00 (2.00 to 2.00) | better |");
        check(0.5, |it| it.rate = 1000, "| p50, ms | 100 | 200 | × 2.00 (2.00 to 2.00) | worse |");
        check(2.0, |it| it.are_consumers_behind = true, "(2.00 to 2.00) | not judged |");
    }

    #[test]
    fn the_table_and_both_curves_have_one_value_of_the_p99() {
        let mut results = ComparisonResults::default();
        for (rate, speed) in
            [1000, 2000].into_iter().flat_map(|rate| [(rate, 1.0), (rate, 0.5), (rate, 0.01)])
        {
            let mut log = log(speed);
            let sample = log.intervals[0].latencies.max();
            log.intervals[0].latencies.record_n(sample, 999).unwrap();
            results.row("w", rate, "a").add(BenchmarkRound::merge(&[log]));
        }
        let case = &results.cases[0];
        let in_percentiles =
            percentile_curve(&case.rows[0], "produce")[2 * STEPS_PER_DECADE as usize];
        let against_rate = results.p99_curves("w")[0].points[0].1;
        assert_eq!(cell(case, &case.rows[0], &P99).median, "200");
        assert_eq!([in_percentiles.unwrap(), against_rate].map(number), ["200", "200"]);
    }

    #[test]
    fn a_figure_that_flatters_one_side_gets_no_verdict() {
        check(0.5, |it| it.is_rate_missed = true, "b is worse in rate (× 0.50). There is no");
        check(2.0, |it| it.rate = 1000, "b is better in p50");
        check(
            2.0,
            |it| it.are_consumers_behind = true,
            "b cannot be called better, worse or level",
        );
        check(0.5, |it| it.is_generator_saturated = true, "b is worse in broker CPU");
        check(2.0, |it| it.is_generator_saturated = true, "b is better in rate (× 2.00), p50");
        check(2.0, |it| it.work.messages_per_second = 1000.0, "b is better in broker CPU");
        check(2.0, |it| it.settings.set("message-bytes", 1), "b is better in p50");
        check(2.0, |it| it.are_disks_behind = true, "b is better in broker CPU");
        check(0.5, |it| it.is_emulation_late = true, "b is worse in p50 (× 2.00), broker CPU");
        check(2.0, |it| it.settings.0.clear(), "The settings of one side are unknown");
        check(2.0, |it| it.settings.set("acks", 0), "b is better in rate (× 2.00), broker CPU");
    }
}
