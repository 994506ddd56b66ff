//! The short tables with which a comparison's report begins. Each sets one configuration against
//! the first, in the main figures, the p99.9, the CPU time and every figure in which it is worse.

use serde::Serialize;

use super::metrics::{BROKER_CPU, ComparisonVerdict, METRICS, P999, TableCell, cell, main_metrics};
use super::results::{BenchmarkCase, ComparisonResults, ResultRow, title};
use crate::report::table;

#[derive(Serialize)]
pub struct VerdictTable {
    /// The case, the two configurations, and the headings of the ratio and the verdict.
    header: [String; 5],
    lines: Vec<VerdictLine>,
}

#[derive(Serialize)]
struct VerdictLine {
    /// The figure, both medians, their ratio, and the verdict in words.
    cells: [String; 5],
    /// The interval of the ratio. It is empty with too few rounds.
    interval: String,
    verdict: ComparisonVerdict,
}

fn words(verdict: ComparisonVerdict) -> &'static str {
    match verdict {
        ComparisonVerdict::Better => "better",
        ComparisonVerdict::Worse => "worse",
        ComparisonVerdict::Level => "level",
        ComparisonVerdict::Undecided => "undecided",
        ComparisonVerdict::Unjudged | ComparisonVerdict::Withheld => "not judged",
    }
}

fn table_of(case: &BenchmarkCase, row: &ResultRow) -> VerdictTable {
    let first = &case.rows[0];
    let mut lines = Vec::new();
    for metric in &METRICS {
        let TableCell { median, ratio, interval, verdict, .. } = cell(case, row, metric);
        let mut main = main_metrics(case).iter().chain([&P999, &BROKER_CPU]);
        let is_shown =
            main.any(|main| main.name == metric.name) || verdict == ComparisonVerdict::Worse;
        if !is_shown || ratio.is_empty() {
            continue;
        }
        let base = cell(case, first, metric).median;
        let cells = [metric.heading(), base, median, ratio, words(verdict).into()];
        lines.push(VerdictLine { cells, interval, verdict });
    }
    let title = title(&case.workload, case.rate);
    let subject = format!("{} is", row.label);
    let header = [title, first.label.clone(), row.label.clone(), "ratio".into(), subject];
    VerdictTable { header, lines }
}

/// The tables of a case. A configuration that has failed has none.
pub fn tables(case: &BenchmarkCase) -> Vec<VerdictTable> {
    let tables = case.rows.iter().skip(1).map(|row| table_of(case, row));
    tables.filter(|table| !table.lines.is_empty()).collect()
}

/// The tables of all cases, as Markdown.
pub fn text(results: &ComparisonResults) -> String {
    let mut text = String::new();
    for VerdictTable { header, lines } in results.cases.iter().flat_map(tables) {
        let mut table = table(header);
        for VerdictLine { mut cells, interval, .. } in lines {
            if !interval.is_empty() {
                cells[3] += &format!(" ({interval})");
            }
            table.add_row(cells);
        }
        text += &format!("{table}\n\n");
    }
    text
}
