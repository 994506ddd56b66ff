//! `cargo perf tables`: makes the documents' tables from the stored reports.
//!
//! A document has each table between the lines `<!-- table: NAME -->` and `<!-- end -->`. A test
//! fails if one is out of date.

use std::fs;
use std::path::Path;

use ringlog_loadgen::compare::citation::{self, Figure};
use ringlog_testkit::Failure;
use ringlog_testkit::table::{median, significant};

const ROOT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
/// Each document, and its path to the reports.
const DOCUMENTS: [(&str, &str); 2] = [
    ("README.md", "perf/results"),
    ("broker/docs/reference/performance.md", "../../../perf/results"),
];
const BEGIN: &str = "<!-- table: ";
const END: &str = "<!-- end -->";
/// How many of the worst and of the best features the table has.
const FEATURES_SHOWN: [usize; 2] = [6, 4];

/// A row of the results: its report, its workload, its figure, and its name in words.
type ResultRow = (&'static str, &'static str, Figure, &'static str);

const STEADY: &str = "`keyed` at 40,000 messages a second";
/// The README repeats the first [`HEADLINES`] of them.
const RESULTS: [ResultRow; 12] = [
    ("full-load", "keyed", Figure::Written, "`keyed` at full load"),
    ("steady", "keyed", Figure::P99, STEADY),
    ("full-load", "replay", Figure::Read, "`replay`: consumers on the same machine"),
    ("full-load", "perf/workloads/keyed-3-groups.toml", Figure::Read, "`keyed` with 3 groups"),
    ("steady", "keyed", Figure::P999, STEADY),
    ("full-load", "single", Figure::Written, "`single`: no lingering"),
    ("full-load", "wide", Figure::Written, "`wide`: 1,000 busy partitions"),
    ("full-load", "zstd", Figure::Written, "`zstd`: compressed batches"),
    ("full-load", "perf/workloads/sticky-8-groups.toml", Figure::Read, "`sticky` with 8 groups"),
    ("full-load", "perf/workloads/replay-9g.toml", Figure::Read, "`replay` of 9 GiB"),
    ("tuned", "keyed", Figure::Written, "`keyed` on a host that is tuned for Kafka"),
    ("tuned", "keyed", Figure::DiskBytes, "`keyed` on a host that is tuned for Kafka"),
];
const HEADLINES: usize = 4;

/// Brings the tables of all documents up to date.
pub fn write() -> Result<(), Failure> {
    for (document, reports) in DOCUMENTS {
        let path = Path::new(ROOT).join(document);
        fs::write(&path, with_tables(&fs::read_to_string(&path)?, reports)?)?;
    }
    Ok(())
}

/// Replaces the tables in a document's `text`. Their links lead to the folder `reports`.
fn with_tables(text: &str, reports: &str) -> Result<String, Failure> {
    let mut parts = text.split(BEGIN);
    let mut renewed = parts.next().unwrap_or_default().to_string();
    for part in parts {
        let (name, rest) = part.split_once(" -->").ok_or("a table's name has no end")?;
        let (_, rest) = rest.split_once(END).ok_or("a table has no end")?;
        let table = match name {
            "headlines" => results(&RESULTS[..HEADLINES], reports)?,
            "results" => results(&RESULTS, reports)?,
            "features" => features()?,
            "limits" => String::from_iter(table_of("limits")?.iter().map(|cells| line(cells))),
            _ => return Err(format!("there is no table {name}").into()),
        };
        renewed += &format!("{BEGIN}{name} -->\n\n{table}\n{END}{rest}");
    }
    Ok(renewed)
}

fn line(cells: &[impl AsRef<str>]) -> String {
    format!("| {} |\n", Vec::from_iter(cells.iter().map(AsRef::as_ref)).join(" | "))
}

fn head(names: &[&str]) -> String {
    format!("{}|{}\n", line(names), "--|".repeat(names.len()))
}

fn results(rows: &[ResultRow], reports: &str) -> Result<String, Failure> {
    let names = ["load", "figure", "Kafka", "Ringlog", "ratio", "worst round", "CPU time, ratio"];
    let mut table = head(&names);
    for &(report, workload, figure, name) in rows {
        let folder = Path::new(ROOT).join("perf/results").join(report);
        let medians = |sides: &[Vec<f64>; 2]| sides.each_ref().map(|it| median(it).unwrap_or(0.0));
        let rounds = citation::rounds(&folder, workload, figure)?;
        let [kafka, ringlog] = medians(&rounds);
        let [kafka_cpu, ringlog_cpu] = medians(&citation::rounds(&folder, workload, Figure::Cpu)?);
        let (unit, worse): (_, fn(f64, f64) -> f64) = match figure {
            Figure::Written => ("MB/s written", f64::min),
            Figure::Read => ("MB/s read", f64::min),
            Figure::P99 => ("p99, ms", f64::max),
            Figure::P999 => ("p99.9, ms", f64::max),
            Figure::Cpu => ("µs for each message", f64::max),
            Figure::DiskBytes => ("disk bytes per record byte", f64::max),
        };
        let ratios = rounds[1].iter().zip(&rounds[0]).map(|(ringlog, kafka)| ringlog / kafka);
        let worst = ratios.reduce(worse).unwrap_or(0.0);
        let mut cells = vec![format!("[{name}]({reports}/{report})"), unit.into()];
        cells.extend([kafka, ringlog].map(significant));
        cells.extend([ringlog / kafka, worst, ringlog_cpu / kafka_cpu].map(ratio));
        table += &line(&cells);
    }
    Ok(table)
}

fn ratio(value: f64) -> String {
    if value < 0.1 { format!("{value:.3}") } else { format!("{value:.2}") }
}

/// The cells of the table in a report's README.md, including its two first lines.
fn table_of(report: &str) -> Result<Vec<Vec<String>>, Failure> {
    let text = fs::read_to_string(format!("{ROOT}/perf/results/{report}/README.md"))?;
    let lines = text.lines().filter_map(|line| line.strip_prefix('|')?.strip_suffix('|'));
    Ok(lines.map(|line| line.split('|').map(|cell| cell.trim().into()).collect()).collect())
}

/// A summary of the features, and their worst and best rows. The report is sorted like that.
fn features() -> Result<String, Failure> {
    let table = table_of("features")?;
    let ([names, _], rows) = table.split_first_chunk().ok_or("the features have no table")?;
    let cell = |row: &[String], name: &str| -> String {
        let found = names.iter().zip(row).find(|(heading, _)| *heading == name);
        found.map(|(_, cell)| cell.clone()).unwrap_or_default()
    };
    let bare = |row: &[String], name| cell(row, name).trim_matches(['*', '!', ' ']).to_string();
    let misses = |columns: &[&str]| {
        rows.iter().filter(|row| columns.iter().any(|it| cell(row, it).ends_with('!'))).count()
    };
    let compared = Vec::from_iter(rows.iter().filter(|row| !cell(row, "ratio").is_empty()));
    let ratios = compared.iter().map(|row| bare(row, "ratio").parse());
    let ratios = ratios.collect::<Result<Vec<f64>, _>>()?;
    let mut text = format!(
        "{} of the {} cases also run on Kafka. Ringlog needs at most half of Kafka's CPU time in \
         {} of them, and more than Kafka in {}. The median ratio is {}.\nIn {} cases, ten times \
         the size costs over 12 times the time or the memory. During {} of the cases, a producer \
         on the same shard has a p99 above 20 ms.\n\n",
        compared.len(),
        rows.len(),
        compared.len() - misses(&["ratio"]),
        ratios.iter().filter(|ratio| **ratio > 1.0).count(),
        ratio(median(&ratios).ok_or("no feature was compared with Kafka")?),
        misses(&["CPU growth", "memory growth", "command growth"]),
        misses(&["probe p99"]),
    );
    text += &head(&["case", "n", "Kafka, ms", "Ringlog, ms", "ratio"]);
    let [worst, best] = FEATURES_SHOWN;
    let best = &compared[compared.len().saturating_sub(best)..];
    for row in compared.iter().take(worst).chain(best) {
        text += &line(&["case", "n", "Kafka's CPU", "CPU", "ratio"].map(|name| bare(row, name)));
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_documents_have_the_figures_of_the_stored_reports() {
        for (document, reports) in DOCUMENTS {
            let text = fs::read_to_string(Path::new(ROOT).join(document)).unwrap();
            assert!(text.contains(BEGIN), "{document} has no table");
            assert!(with_tables(&text, reports).unwrap() == text, "run `cargo perf tables`");
        }
    }
}
