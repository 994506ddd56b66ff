//! `ringlog-loadgen`: generates load for any Kafka-compatible broker and verifies what it reads.
#![forbid(unsafe_code)]

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use clap::Parser;
use ringlog_loadgen::machine::VERSION;
use ringlog_loadgen::options::RunOptions;
use ringlog_loadgen::report::{RunStatus, RunSummary};
use ringlog_loadgen::workload::{self, BUILT_IN};
use ringlog_loadgen::{Error, compare, run, search};

/// Generates load for a Kafka-compatible broker, measures latency, and verifies what it reads.
///
/// The exit code is 1 if the run or a check failed, 2 if the options are invalid, 3 if the
/// broker did not keep up with --rate, a search found no rate or a comparison has no verdict,
/// and 4 if --fail-if-worse found a regression.
#[derive(Parser)]
#[command(name = "ringlog-loadgen", version = VERSION)]
enum Command {
    /// Run a workload, by default `sticky`
    Run(RunOptions),
    /// Write messages, as only the options describe them
    Produce(RunOptions),
    /// Read an existing topic. This sets --producers 0 --groups 1 --commit-ms 0
    Consume(RunOptions),
    /// Write and read at the same time. This sets --groups 1
    EndToEnd(RunOptions),
    /// Run several configurations in turns, and compare them on one page
    Compare(compare::CompareArguments),
    /// Make the page of a comparison again from its results.json
    Page {
        /// The folder of the comparison
        folder: PathBuf,
    },
    /// Measure this machine's disks and cores, run workloads with 1, 2, 4 and more shards, and
    /// show what limits each
    SelfTest(compare::self_test::SelfTestArguments),
    /// List the built-in workloads, or print the file of one
    Workloads {
        /// The workload to print
        #[arg(value_parser = BUILT_IN.iter().map(|it| it.0).collect::<Vec<_>>())]
        name: Option<String>,
    },
}

const CONSUME: &[&str] = &["--producers=0", "--groups=1", "--commit-ms=0"];

fn main() -> ExitCode {
    ringlog_loadgen::abort_on_panic();
    let mut words: Vec<_> = std::env::args_os().collect();
    if words.get(1).is_some_and(|it| it == "compare") {
        words = compare::with_run_options(words);
    }
    let result = match Command::parse_from(words) {
        Command::Run(RunOptions { workload: None, .. }) => measure(&["sticky"]),
        Command::Run(_) | Command::Produce(_) => measure(&[]),
        Command::Consume(_) => measure(CONSUME),
        Command::EndToEnd(_) => measure(&["--groups=1"]),
        Command::Compare(arguments) => compare::run(&arguments),
        Command::Page { folder } => compare::redraw(&folder),
        Command::SelfTest(arguments) => compare::self_test::run(arguments),
        Command::Workloads { name } => {
            Ok(RunSummary { text: workloads(name.as_deref()), status: RunStatus::Success })
        }
    };
    match result {
        Ok(summary) if writeln!(std::io::stdout(), "{}", summary.text.trim_end()).is_ok() => {
            ExitCode::from(summary.status as u8)
        }
        Ok(_) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("ringlog-loadgen: {error}");
            ExitCode::from(if matches!(error, Error::Usage(_)) { 2 } else { 1 })
        }
    }
}

/// Parses the options again on top of `defaults` and the workload, and makes the run or the search.
fn measure(defaults: &[&str]) -> Result<RunSummary, Error> {
    let words = std::env::args_os().skip(2).map(|word| word.into_string());
    let words = words.collect::<Result<Vec<_>, _>>();
    let words = words.map_err(|word| Error::Usage(format!("{word:?} is not UTF-8")))?;
    let options = workload::resolve(defaults, &words)?;
    if defaults == CONSUME && options.writes() {
        return Err(Error::Usage("this workload writes, so use `run` instead of `consume`".into()));
    }
    let is_built_in = options.workload.as_deref().is_some_and(workload::is_built_in);
    let shards = if is_built_in { run::count_shards(&options) } else { 0 };
    let is_search = options.search.p99_goal.is_some();
    let defaults = [defaults, if is_search { &search::DEFAULTS } else { &[] }].concat();
    let sized = workload::resolve_for(shards, &defaults, &words)?;
    let size =
        |it: &RunOptions| [it.topics.partitions, it.producing.producers, it.consuming.consumers];
    if size(&sized) != size(&options) && !options.json {
        let [partitions, producers, consumers] = size(&sized);
        eprintln!(
            "For {shards} shards, the workload has grown to --partitions {partitions} --producers \
             {producers} --consumers {consumers}. Give another broker the same."
        );
    }
    if let Some(space) = sized.disk_space().filter(|_| !options.json) {
        eprintln!("{space}");
    }
    if is_search {
        return search::command::run(&sized);
    }
    let report = run::run(&sized)?;
    let status = match (report.is_success(), report.is_rate_missed) {
        (false, _) => RunStatus::Failed,
        (true, true) => RunStatus::Missed,
        (true, false) => RunStatus::Success,
    };
    Ok(RunSummary { text: if options.json { report.json() } else { report.text() }, status })
}

fn workloads(name: Option<&str>) -> String {
    let line = |(name, text): &(&str, &str)| {
        format!("{name:<10}{}\n", text.lines().next().unwrap_or_default().trim_start_matches('#'))
    };
    match BUILT_IN.iter().find(|workload| Some(workload.0) == name) {
        Some((_, text)) => text.to_string(),
        None => BUILT_IN.iter().map(line).collect(),
    }
}
