//! Writes the report of a folder of results: a `README.md`, and the charts that it shows.

use std::fmt::Write;
use std::fs;
use std::path::Path;

use ringlog_testkit::table::{Spread, Table, significant};
use ringlog_testkit::{Failure, process};

use super::figures::FIGURES;
use super::results::Results;
use super::spec::{OURS, Workload};
use super::{charts, plot};

/// The broker that the overview compares Ringlog with.
const THEIRS: &str = "kafka";

/// Writes `README.md` and its charts into `folder`.
pub fn write(folder: &Path, results: &Results) -> Result<(), Failure> {
    fs::create_dir_all(folder)?;
    let mut text = introduction(results);
    if let Some(svg) = charts::overview(results, OURS, THEIRS) {
        process::write_file(&folder.join("overview.svg"), svg.as_bytes())?;
        text.push_str("\n![overview](overview.svg)\n");
    }
    let mut section = "";
    for workload in results.workloads() {
        if workload.section != section {
            section = &workload.section;
            write!(text, "\n## {section}\n")?;
        }
        write!(text, "\n### {}\n\n{}", workload.title, table(results, workload).text())?;
        for chart in charts::charts(results, workload) {
            let name = format!("{}-{}.svg", file_name(&workload.name), chart.kind);
            process::write_file(&folder.join(&name), chart.svg.as_bytes())?;
            write!(text, "\n![{} {}]({name})\n", workload.title, chart.kind)?;
        }
    }
    text.push_str("\n## Commands\n\n");
    for (name, command) in &results.head.commands {
        writeln!(text, "- {name}: `{command}`")?;
    }
    process::write_file(&folder.join("README.md"), text.as_bytes())
}

/// Replaces the characters that are unsafe in file names and URLs.
pub fn file_name(name: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || matches!(c, '-' | '.' | '_');
    name.chars().map(|c| if is_plain(c) { c } else { '-' }).collect()
}

/// The report's headline: Ringlog's messages per second and p99.9, compared with Apache Kafka's.
pub fn headline(results: &Results) -> Option<String> {
    let at_work = |workload: &&Workload| {
        !workload.is_open_loop() && results.spread(&workload.name, OURS, "p999_us").is_some()
    };
    let workload = results.workloads().find(at_work)?;
    let of = |broker: &str| {
        let figure = |name| Some(results.spread(&workload.name, broker, name)?.median);
        let (rate, p999) = (figure("messages_per_second")?, figure("p999_us")?);
        let text = format!(
            "{} messages/s at p99.9 {} ms",
            plot::short(round(rate)),
            significant(p999 / 1e3)
        );
        Some((rate, text))
    };
    let (ours, our_text) = of(OURS)?;
    let end = match of(THEIRS) {
        Some((theirs, text)) if theirs > 0.0 => format!(
            ", against {}'s {text}: {} times as many",
            results.title_of(THEIRS),
            significant(ours / theirs)
        ),
        _ => " (without Apache Kafka to compare it with)".to_string(),
    };
    Some(format!("Ringlog: {our_text}{end} ({}).", workload.title))
}

/// Rounds to 3 significant digits.
fn round(value: f64) -> f64 {
    let unit = 10f64.powf((value.max(1.0).log10()).floor() - 2.0);
    (value / unit).round() * unit
}

/// The table of a workload, with a row per figure and a column per broker. Further columns give the
/// ratio of the first broker to each of the others.
fn table(results: &Results, workload: &Workload) -> Table {
    let brokers: Vec<&String> = workload.brokers.iter().collect();
    let mut names = vec![String::new()];
    names.extend(brokers.iter().map(|broker| results.title_of(broker)));
    names.extend(brokers.iter().skip(1).map(|broker| format!("÷ {}", results.title_of(broker))));
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let mut table = Table::new(&names);
    for figure in &FIGURES {
        let spread = |broker: &str| results.spread(&workload.name, broker, figure.name);
        let has_none = |spread: Spread| figure.is_of_faults() && spread.high == 0.0;
        if brokers.iter().all(|broker| spread(broker).is_none_or(has_none)) {
            continue;
        }
        let mut cells = vec![figure.title.to_string()];
        for broker in &brokers {
            let cell = spread(broker).map(|spread| spread.scaled(figure.scale).text());
            cells.push(cell.unwrap_or_default());
        }
        for other in 1..brokers.len() {
            let at = |broker: usize| (workload.name.as_str(), brokers[broker].as_str());
            let ratio = results.ratio(figure.name, at(0), at(other));
            cells.push(ratio.map(significant).unwrap_or_default());
        }
        table.push(cells);
    }
    table
}

/// How runs were made, in one paragraph.
fn run_policy(results: &Results) -> String {
    let mut rounds: Vec<u32> = results.workloads().map(|one| results.rounds(one)).collect();
    rounds.sort_unstable();
    rounds.dedup();
    let rounds: Vec<String> = rounds.iter().map(ToString::to_string).collect();
    let warmed = match results.workloads().any(|workload| workload.kafka_warmup > 0) {
        true => "for a fixed time before each workload (`kafka-warmup` in `experiment.json`)",
        false => "until its rate stopped rising",
    };
    let kafka = results.head.kafka.as_ref().map_or(String::new(), |version| {
        format!(
            " Apache Kafka {version}: its guide's JVM settings as far as the machine goes, \
             defaults (it acknowledges from the page cache), one process warmed up {warmed}."
        )
    });
    let failures = &results.head.failures;
    let failures = match failures.is_empty() {
        true => String::new(),
        false => format!(" Some ended early or failed: {}.", failures.join("; ")),
    };
    format!(
        "Medians of {} alternating runs (smallest to largest). The broker and the load are pinned \
         to cores of their own unless its name says otherwise; loopback, one disk.{kafka} System \
         calls are counted in a run of their own, because counting slows them.{failures}",
        rounds.join(" or ")
    )
}

/// The tables, for a terminal.
pub fn summary(results: &Results) -> String {
    let mut text = String::new();
    for workload in results.workloads() {
        let _ = write!(text, "{}\n{}\n", workload.title, table(results, workload).text());
    }
    text
}

/// The beginning of the report: the headline, the machine, and how the runs were made.
fn introduction(results: &Results) -> String {
    let head = &results.head;
    let mut text = format!("# {}\n\n", head.experiment.name);
    if let Some(line) = headline(results) {
        let _ = write!(text, "{line}\n\n");
    }
    let _ = write!(
        text,
        "{}\n\n{}\n\n{}\n\n`{}` · rows in `rows.jsonl`\n",
        head.experiment.about,
        head.machine.line(),
        run_policy(results),
        head.command
    );
    text
}

#[cfg(test)]
#[path = "report_test.rs"]
mod report_test;
