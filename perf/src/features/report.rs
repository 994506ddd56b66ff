//! Collects the measurements, and prints them with the worst row first.

use std::cmp::Ordering;
use std::fs;
use std::path::Path;

use ringlog_testkit::machine::Machine;
use ringlog_testkit::table::{Spread, Table, significant};
use ringlog_testkit::{Failure, kafka};
use serde::Serialize;

use super::meter::Measurement;
use super::scenario::Scenario;

/// The large run has this many times the usual size.
const LARGE_FACTOR: i64 = 10;
/// The goal for Ringlog's CPU time, as a share of Kafka's.
const RATIO_MAX: f64 = 0.5;
/// The goal for the cost of the large run, as a multiple of the usual run's.
const GROWTH_MAX: f64 = 12.0;
/// The goal for the probe's p99.
const P99_MS_MAX: f64 = 20.0;
/// A smaller CPU time is mostly noise, so a growth is computed as if it were this large.
const CPU_MS_MIN: f64 = 1.0;
/// The same for memory, which an allocator takes from the kernel in large pieces.
const MEMORY_MIB_MIN: f64 = 2.0;
const MIB: f64 = (1 << 20) as f64;

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Size {
    Usual,
    Large,
}

impl Size {
    pub fn factor(self) -> i64 {
        match self {
            Size::Usual => 1,
            Size::Large => LARGE_FACTOR,
        }
    }
}

/// The purpose of a run.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Pass {
    /// Nothing is measured.
    WarmUp,
    Ringlog(Size),
    Kafka(Size),
    /// Ringlog runs beside the probe, whose work would distort the CPU times.
    Probe,
}

impl Pass {
    pub fn size(self) -> Size {
        match self {
            Pass::WarmUp => Size::Usual,
            Pass::Ringlog(size) | Pass::Kafka(size) => size,
            Pass::Probe => Size::Large,
        }
    }
}

/// The measurements of one broker, one for each round.
#[derive(Default, Serialize)]
struct Rounds {
    usual: Vec<Measurement>,
    large: Vec<Measurement>,
}

/// Selects a figure of a measurement.
type Figure = fn(&Measurement) -> f64;

const CPU: Figure = |measurement| measurement.cpu_ms;
const COMMAND_CPU: Figure = |measurement| measurement.command_cpu_ms;
const MEMORY: Figure = |measurement| measurement.added_bytes as f64 / MIB;

fn median(measurements: &[Measurement], figure: Figure) -> Option<f64> {
    Spread::of(measurements.iter().map(figure)).map(|spread| spread.median)
}

impl Rounds {
    fn at(&mut self, size: Size) -> &mut Vec<Measurement> {
        match size {
            Size::Usual => &mut self.usual,
            Size::Large => &mut self.large,
        }
    }

    fn growth(&self, figure: Figure, floor: f64) -> Option<f64> {
        Some(median(&self.large, figure)?.max(floor) / median(&self.usual, figure)?.max(floor))
    }
}

/// One case.
#[derive(Default, Serialize)]
struct Row {
    scenario: String,
    case: String,
    #[serde(skip)]
    step: usize,
    /// The usual size.
    n: i64,
    is_kafka_cold: bool,
    ringlog: Rounds,
    kafka: Rounds,
    beside_probe: Vec<Measurement>,
}

impl Row {
    /// Ringlog's CPU time as a share of Kafka's at the large size, over the rounds.
    fn ratio(&self) -> Option<Spread> {
        let rounds = self.ringlog.large.iter().zip(&self.kafka.large);
        Spread::of(rounds.map(|(ringlog, kafka)| ringlog.cpu_ms / kafka.cpu_ms.max(CPU_MS_MIN)))
    }

    /// The growth of the broker's CPU time or of the command's, whichever is worse.
    fn worst_growth(&self) -> f64 {
        let growths = [CPU, COMMAND_CPU].map(|figure| self.ringlog.growth(figure, CPU_MS_MIN));
        growths.into_iter().flatten().fold(0.0, f64::max)
    }

    /// Sorts the rows with a ratio first, by that ratio, and then the others by their growth.
    fn worst_first(&self, other: &Row) -> Ordering {
        match (self.ratio(), other.ratio()) {
            (Some(own), Some(others)) => others.median.total_cmp(&own.median),
            (Some(_), None) => Ordering::Less,
            (None, Some(_)) => Ordering::Greater,
            (None, None) => other.worst_growth().total_cmp(&self.worst_growth()),
        }
    }

    /// The cells under [`COLUMNS`].
    fn cells(&self) -> Vec<String> {
        let ringlog = &self.ringlog;
        let mut kafka_cpu = number(median(&self.kafka.large, CPU));
        if self.is_kafka_cold && !kafka_cpu.is_empty() {
            kafka_cpu.push_str(" (cold)");
        }
        let mut ratio = judged(self.ratio().map(|ratio| ratio.median), RATIO_MAX);
        if let Some(spread) = self.ratio().filter(|spread| spread.high > spread.median) {
            ratio = format!("{ratio} (worst {})", significant(spread.high));
        }
        let command_cpu = median(&ringlog.large, COMMAND_CPU).filter(|time| *time > 0.0);
        let command_growth = command_cpu.and(ringlog.growth(COMMAND_CPU, CPU_MS_MIN));
        let latencies = self.beside_probe.iter().filter_map(|measurement| measurement.probe);
        let p99 = Spread::of(latencies.clone().map(|latency| latency.p99_ms));
        vec![
            self.scenario.clone(),
            self.case.clone(),
            self.n.to_string(),
            number(median(&ringlog.usual, CPU)),
            number(median(&ringlog.large, CPU)),
            kafka_cpu,
            ratio,
            judged(ringlog.growth(CPU, CPU_MS_MIN), GROWTH_MAX),
            number(median(&ringlog.large, MEMORY)),
            judged(ringlog.growth(MEMORY, MEMORY_MIB_MIN), GROWTH_MAX),
            number(command_cpu),
            judged(command_growth, GROWTH_MAX),
            number(median(&self.kafka.large, COMMAND_CPU).filter(|time| *time > 0.0)),
            judged(p99.map(|p99| p99.median), P99_MS_MAX),
            number(latencies.map(|latency| latency.max_ms).reduce(f64::max)),
        ]
    }
}

const COLUMNS: [&str; 15] = [
    "scenario",
    "case",
    "n",
    "CPU at n",
    "CPU",
    "Kafka's CPU",
    "ratio",
    "CPU growth",
    "memory",
    "memory growth",
    "command CPU",
    "command growth",
    "Kafka's command",
    "probe p99",
    "probe max",
];

fn number(value: Option<f64>) -> String {
    value.map(significant).unwrap_or_default()
}

/// A number, with a mark if it misses its goal.
fn judged(value: Option<f64>, goal: f64) -> String {
    match value {
        Some(value) if value > goal => format!("**{}** !", significant(value)),
        _ => number(value),
    }
}

/// The results of one invocation.
#[derive(Serialize)]
pub struct Report {
    machine: Machine,
    command: String,
    seed: u64,
    rows: Vec<Row>,
    failures: Vec<String>,
}

impl Report {
    pub fn new(machine: Machine, seed: u64) -> Self {
        let arguments: Vec<String> = std::env::args().skip(1).collect();
        let command = format!("cargo perf {}", arguments.join(" "));
        Self { machine, command, seed, rows: Vec::new(), failures: Vec::new() }
    }

    /// Adds an empty row for each case of the scenario that runs next.
    pub fn add_rows(&mut self, scenario: &Scenario, n: i64) {
        for (index, step) in scenario.steps.iter().enumerate() {
            let Some(case) = step.name.clone() else { continue };
            self.rows.push(Row {
                scenario: scenario.name.clone(),
                case,
                step: index,
                n,
                is_kafka_cold: scenario.restarts(),
                ..Row::default()
            });
        }
    }

    /// Adds a measurement of a step of the latest scenario, and shows it as progress.
    pub fn record(&mut self, step: usize, pass: Pass, measurement: Measurement) {
        let row = self.rows.iter_mut().rfind(|row| row.step == step).expect("a case has a row");
        let (broker, measurements) = match pass {
            Pass::Ringlog(size) => ("Ringlog", row.ringlog.at(size)),
            Pass::Kafka(size) => ("Kafka", row.kafka.at(size)),
            Pass::Probe => ("probe", &mut row.beside_probe),
            Pass::WarmUp => return,
        };
        measurements.push(measurement);
        let figure = match measurement.probe {
            Some(latency) => format!("p99 {:>8.1} ms", latency.p99_ms),
            None => format!("CPU {:>8.1} ms", measurement.cpu_ms),
        };
        let n = row.n * pass.size().factor();
        let wall = measurement.wall_ms;
        eprintln!("{broker:7} n={n:<6} {figure} in {wall:>6.0} ms  {}: {}", row.scenario, row.case);
    }

    pub fn add_failures(&mut self, failures: Vec<String>) {
        for failure in failures {
            eprintln!("FAILED: {failure}");
            self.failures.push(failure);
        }
    }

    pub fn has_failures(&self) -> bool {
        !self.failures.is_empty()
    }

    /// The table, what its columns mean, and the failures.
    pub fn markdown(&self) -> String {
        let mut rows: Vec<&Row> = self.rows.iter().collect();
        rows.retain(|row| !row.ringlog.usual.is_empty());
        rows.sort_by(|one, other| one.worst_first(other));
        let mut table = Table::new(&COLUMNS);
        for row in rows {
            table.push(row.cells());
        }
        let mut text = format!(
            "{}\n\
             Times are in ms. All columns but \"CPU at n\" are for {LARGE_FACTOR} times n, and a \
             growth compares the two sizes.\n\
             CPU is the broker's time, and the ratio compares it with that of Kafka {}. Memory is \
             how many MiB the case adds at its peak.\n\
             `!` marks a missed goal: a ratio above {RATIO_MAX}, a growth above {GROWTH_MAX}, or a \
             p99 above {P99_MS_MAX} ms.\n",
            table.text(),
            kafka::VERSION,
        );
        for failure in &self.failures {
            text.push_str(&format!("\nFailed:\n\n```text\n{}\n```\n", failure.trim_end()));
        }
        text
    }

    /// Writes `README.md` and `results.json`.
    pub fn store(&self, folder: &Path) -> Result<(), Failure> {
        let Self { machine, command, seed, .. } = self;
        let head =
            format!("# Features\n\n```sh\n{command}\n```\n\n{}; seed {seed}", machine.line());
        fs::write(folder.join("README.md"), format!("{head}\n\n{}", self.markdown()))?;
        Ok(fs::write(folder.join("results.json"), serde_json::to_string(self)? + "\n")?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn rounds(times: &[f64]) -> Vec<Measurement> {
        times.iter().map(|&cpu_ms| Measurement { cpu_ms, ..Measurement::default() }).collect()
    }

    fn row(case: &str, usual: &[f64], large: &[f64], kafka: &[f64]) -> Row {
        Row {
            case: case.into(),
            ringlog: Rounds { usual: rounds(usual), large: rounds(large) },
            kafka: Rounds { usual: Vec::new(), large: rounds(kafka) },
            ..Row::default()
        }
    }

    fn cell(row: &Row, column: &str) -> String {
        row.cells().remove(COLUMNS.iter().position(|name| *name == column).unwrap())
    }

    #[test]
    fn rows_are_sorted_by_their_ratio_and_then_by_their_growth() {
        let mut rows = [
            row("linear", &[10.0], &[100.0], &[]),
            row("fast", &[1.0], &[90.0], &[900.0]),
            row("quadratic", &[10.0], &[1000.0], &[]),
            row("slow", &[10.0], &[100.0], &[50.0]),
        ];
        rows.sort_by(Row::worst_first);
        assert_eq!(rows.map(|row| row.case), ["slow", "fast", "quadratic", "linear"]);
    }

    #[test]
    fn missed_goals_are_marked() {
        let missed = row("", &[2.0; 3], &[60.0, 90.0, 70.0], &[100.0; 3]);
        assert_eq!(cell(&missed, "ratio"), "**0.700** ! (worst 0.900)");
        assert_eq!(cell(&missed, "CPU growth"), "**35.0** !");
        let tiny = row("", &[0.1], &[5.0], &[10.0]);
        assert_eq!(cell(&tiny, "ratio"), "0.500");
        assert_eq!(cell(&tiny, "CPU growth"), "5.00");
    }
}
