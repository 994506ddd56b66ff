//! Reads and writes a results folder. It holds `experiment.json`, one line per run in `rows.jsonl`,
//! and the reports generated from these two files.

use std::collections::BTreeMap;
use std::fs::{self, OpenOptions};
use std::io::Write;
use std::path::{Path, PathBuf};

use ringlog_testkit::machine::Machine;
use ringlog_testkit::table::Spread;
use ringlog_testkit::{Failure, process};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use super::figures::{self, Figure, Figures};
use super::spec::{Experiment, Workload};

const HEAD_FILE: &str = "experiment.json";
const ROWS_FILE: &str = "rows.jsonl";

/// One run of one workload on one broker.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Row {
    /// The workload's name.
    pub workload: String,
    /// The broker's name.
    pub broker: String,
    /// Measured rounds start at 1. Round 0 only counts system calls, because counting slows it.
    pub round: u32,
    /// The measured figures.
    pub figures: Figures,
    /// The client's own report; null where it has none.
    #[serde(default)]
    pub report: Value,
}

/// The description of an experiment's run, stored in `experiment.json`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Head {
    /// The machine, commit and date.
    pub machine: Machine,
    /// The command line of `perf`.
    pub command: String,
    /// The version of Apache Kafka, where it took part.
    pub kafka: Option<String>,
    /// How each broker and each client was started, by `BROKER` and `BROKER · WORKLOAD`.
    pub commands: BTreeMap<String, String>,
    /// Workloads that ended before their last round, each with the reason.
    #[serde(default)]
    pub failures: Vec<String>,
    /// The experiment's definition.
    pub experiment: Experiment,
}

/// An experiment and its rows.
#[derive(Clone, Debug)]
pub struct Results {
    /// The description of the run.
    pub head: Head,
    /// In the order in which they were measured.
    pub rows: Vec<Row>,
}

impl Results {
    /// Reads a results folder.
    ///
    /// # Errors
    /// Fails if a file is missing or cannot be parsed.
    pub fn read(folder: &Path) -> Result<Self, Failure> {
        let read = |name: &str| {
            let path = folder.join(name);
            fs::read_to_string(&path).map_err(|error| format!("{}: {error}", path.display()))
        };
        let in_folder = |error: serde_json::Error| format!("{}: {error}", folder.display());
        let mut head = serde_json::from_str(&read(HEAD_FILE)?).map_err(in_folder)?;
        remove_retired_keys(&mut head);
        let head = serde_json::from_value(head).map_err(in_folder)?;
        let text = read(ROWS_FILE)?;
        let rows = text.lines().map(serde_json::from_str).collect::<Result<_, _>>();
        Ok(Self { head, rows: rows.map_err(in_folder)? })
    }

    /// Writes `experiment.json`.
    pub fn write_head(&self, folder: &Path) -> Result<(), Failure> {
        fs::create_dir_all(folder)?;
        let text = serde_json::to_string_pretty(&self.head)?;
        process::write_file(&folder.join(HEAD_FILE), text.as_bytes())
    }

    /// Adds a row and appends it to `rows.jsonl` at once, so that it survives a later failure.
    pub fn push(&mut self, folder: &Path, row: Row) -> Result<(), Failure> {
        let path = folder.join(ROWS_FILE);
        let mut file = OpenOptions::new().create(true).append(true).open(path)?;
        writeln!(file, "{}", serde_json::to_string(&row)?)?;
        self.rows.push(row);
        Ok(())
    }

    /// The rows of a workload on a broker, in the order of rounds.
    pub fn rows_of(&self, workload: &str, broker: &str) -> impl Iterator<Item = &Row> {
        self.rows.iter().filter(move |row| row.workload == workload && row.broker == broker)
    }

    /// A figure's values, one per round that has the figure. A missing fault count is taken as 0.
    pub fn values(&self, workload: &str, broker: &str, figure: &str) -> Vec<f64> {
        let is_of_faults = figures::find(figure).is_some_and(Figure::is_of_faults);
        let value = |row: &Row| match row.figures.get(figure) {
            None if is_of_faults && row.round > 0 => Some(0.0),
            found => found.copied(),
        };
        self.rows_of(workload, broker).filter_map(value).collect()
    }

    /// A figure's median and range over the rounds.
    pub fn spread(&self, workload: &str, broker: &str, figure: &str) -> Option<Spread> {
        Spread::of(self.values(workload, broker, figure))
    }

    /// The ratio of medians.
    pub fn ratio(
        &self,
        figure: &str,
        (workload, broker): (&str, &str),
        (base_workload, base_broker): (&str, &str),
    ) -> Option<f64> {
        let ours = self.spread(workload, broker, figure)?.median;
        let theirs = self.spread(base_workload, base_broker, figure)?.median;
        (theirs > 0.0).then_some(ours / theirs)
    }

    /// How many rounds of a workload were measured.
    pub fn rounds(&self, workload: &Workload) -> u32 {
        let rows = self.rows.iter().filter(|row| row.workload == workload.name);
        rows.map(|row| row.round).max().unwrap_or(0)
    }

    /// The workloads that have at least one row.
    pub fn workloads(&self) -> impl Iterator<Item = &Workload> {
        let is_measured = |w: &&Workload| self.rows.iter().any(|row| row.workload == w.name);
        self.head.experiment.workloads.iter().filter(is_measured)
    }

    /// A broker's title in reports.
    pub fn title_of(&self, broker: &str) -> String {
        let found = self.head.experiment.broker(broker).ok();
        let title = found.map_or(broker, |broker| broker.title.as_str());
        match (&self.head.kafka, title) {
            (Some(version), "Apache Kafka") => format!("{title} {version}"),
            _ => title.to_string(),
        }
    }
}

/// Removes the keys that earlier versions wrote into every workload, so that their results can
/// still be compared with new ones.
fn remove_retired_keys(head: &mut Value) {
    let workloads = head.pointer_mut("/experiment/workloads").and_then(Value::as_array_mut);
    for workload in workloads.into_iter().flatten().filter_map(Value::as_object_mut) {
        workload.retain(|key, _| !matches!(key.as_str(), "stall-ms" | "disk"));
        if let Some(Value::Object(work)) = workload.get_mut("beside-disk") {
            work.retain(|key, _| !matches!(key.as_str(), "operation" | "rate"));
        }
    }
}

/// The HdrHistogram log of a broker's run, in an experiment with one workload that keeps such logs.
pub fn log_of(folder: &Path, broker: &str, round: u32) -> PathBuf {
    folder.join(format!("{broker}.{round}.hlog"))
}

/// Fails if a folder already has rows, so that the rows of two experiments are never mixed.
pub fn check_unused(folder: &Path) -> Result<(), Failure> {
    match folder.join(ROWS_FILE).exists() {
        true => Err(format!("{} has results already", folder.display()).into()),
        false => Ok(()),
    }
}

#[cfg(test)]
pub mod tests {
    use ringlog_testkit::TemporaryFolder;

    use super::*;

    /// Builds results for the first workload in `text`, from each broker's values of one figure.
    pub fn results(text: &str, figure: &str, values: &[(&str, &[f64])]) -> Results {
        let mut results = nothing_of(text);
        let workload = results.head.experiment.workloads[0].name.clone();
        for (broker, values) in values {
            push(&mut results, (&workload, broker), figure, values);
        }
        results
    }

    /// An experiment that has not run yet.
    pub fn nothing_of(text: &str) -> Results {
        let experiment = Experiment::parse("trial", text).unwrap();
        let machine = Machine {
            cpu: "a CPU".into(),
            cores: 2,
            kernel: "6.18".into(),
            memory_gib: 24,
            commit: "0123456789".into(),
            date: "2026-11-21".into(),
        };
        let (command, commands) = ("perf run trial".into(), BTreeMap::new());
        let kafka = Some("4.3.1".into());
        let failures = Vec::new();
        let head = Head { machine, command, kafka, commands, failures, experiment };
        Results { head, rows: Vec::new() }
    }

    /// Adds one row per value, for the workload and broker in `at`.
    pub fn push(results: &mut Results, at: (&str, &str), figure: &str, values: &[f64]) {
        results.rows.extend((1..).zip(values).map(|(round, value)| Row {
            workload: at.0.to_string(),
            broker: at.1.to_string(),
            round,
            figures: Figures::from([(figure.to_string(), *value)]),
            report: Value::Null,
        }));
    }

    pub const TWO: &str = "brokers = ['ringlog', 'kafka']\n\
                           [[workload]]\nname = 'work'\ncommand = 'produce'\n";

    #[test]
    fn what_is_written_is_read() {
        let folder = TemporaryFolder::empty();
        let values: [(&str, &[f64]); 2] = [("ringlog", &[30.0, 10.0, 20.0]), ("kafka", &[4.0])];
        let made = results(TWO, "messages_per_second", &values);
        let mut written = Results { rows: Vec::new(), ..made.clone() };
        written.write_head(folder.path()).unwrap();
        for row in &made.rows {
            written.push(folder.path(), row.clone()).unwrap();
        }
        let read = Results::read(folder.path()).unwrap();
        assert_eq!(read.rows, made.rows);
        assert_eq!(read.head.experiment, made.head.experiment);
        let (ours, theirs) = (("work", "ringlog"), ("work", "kafka"));
        assert_eq!(read.ratio("messages_per_second", ours, theirs), Some(5.0));
        assert_eq!(read.ratio("p50_us", ours, theirs), None);
        assert_eq!(read.title_of("kafka"), "Apache Kafka 4.3.1");
        assert_eq!(read.workloads().count(), 1);
    }

    #[test]
    fn the_results_in_the_repository_can_be_read() {
        let folders = fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/results")).unwrap();
        let folders = folders.map(|entry| entry.unwrap().path());
        let benchmarks: Vec<_> = folders.filter(|folder| folder.join(HEAD_FILE).exists()).collect();
        assert!(!benchmarks.is_empty());
        for folder in benchmarks {
            assert!(Results::read(&folder).unwrap().workloads().count() > 0, "{folder:?}");
        }
    }

    #[test]
    fn one_round_with_errors_is_no_median_of_errors() {
        let mut made = results(TWO, "messages_per_second", &[("kafka", &[1.0, 2.0, 3.0])]);
        made.rows[1].figures.insert("errors".into(), 7.0);
        made.rows.push(Row { round: 0, figures: Figures::new(), ..made.rows[0].clone() });
        assert_eq!(made.values("work", "kafka", "errors"), [0.0, 7.0, 0.0]);
        assert!(made.values("work", "kafka", "p99_us").is_empty());
    }

    #[test]
    fn a_folder_that_is_none_of_ours_is_refused() {
        let folder = TemporaryFolder::empty();
        let text = Results::read(folder.path()).err().unwrap().to_string();
        assert!(text.contains("experiment.json"), "{text}");
        fs::write(folder.path().join("experiment.json"), "{}").unwrap();
        fs::write(folder.path().join("rows.jsonl"), "").unwrap();
        assert!(Results::read(folder.path()).is_err());
    }
}
