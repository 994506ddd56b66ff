//! The benchmarks. An experiment file defines brokers and workloads. This module runs them in
//! alternating order, saves the results and writes the reports.
//!
//! | command | what it does |
//! |--|--|
//! | `run NAME…` | runs the named files as one experiment |
//! | `first` | `run first`: compares Ringlog with Apache Kafka and the bare server (`ceiling`) |
//! | `quick` | gives a rough result for this machine in about 3 minutes |
//! | `report FOLDER` | regenerates the reports from saved results |
//! | `compare --vary KEY=A,B` | runs each configuration, and compares their latencies on one page |
//! | `compare LOG…` | makes the same page from logs of `ringlog-loadgen --hdr-log` |
//! | `compare FOLDER FOLDER` | shows what changed between two results |

pub mod beside;
pub mod changes;
pub mod charts;
pub mod clients;
pub mod counters;
pub mod disk;
pub mod figures;
pub mod fleet;
pub mod latencies;
pub mod page;
pub mod plot;
pub mod progress;
pub mod report;
pub mod results;
pub mod runner;
pub mod spec;
pub mod stats;
pub mod vary;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use clients::{Clients, Pace};
use fleet::Fleet;
use page::Page;
use results::{Head, Results};
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::machine::{Machine, WithoutAutogroups};
use ringlog_testkit::place::Place;
use ringlog_testkit::results_folder::{results_folder, unused_folder};
use ringlog_testkit::{Failure, kafka, process};
use runner::{RunPolicy, Runner};
use spec::{Experiment, Kind};

/// The programs that every experiment needs. `ringlog` creates and deletes topics on any broker.
const PROGRAMS: [&str; 2] = ["ringlog-loadgen", "ringlog"];

const QUICK: &str = "quick";
const WINDOWS_MAX: u32 = 30;
const WINDOW: Pace = Pace { warmup: 1.0, seconds: 3.0 };
const QUICK_WINDOWS_MAX: u32 = 3;
const QUICK_WINDOW: Pace = Pace { warmup: 1.0, seconds: 2.0 };
const QUICK_ROUNDS: u32 = 2;
const QUICK_WARMUP: f64 = 1.0;
const QUICK_SECONDS: f64 = 1.5;
/// This long after the build, `cargo perf quick` starts no optional runs.
const QUICK_TIME_MAX: Duration = Duration::from_secs(155);
/// The length of Apache Kafka's single warm-up run in `cargo perf quick`, for its JIT compiler.
const KAFKA_WARM: Duration = Duration::from_secs(60);

/// The options that all benchmark commands share.
#[derive(clap::Args, Clone, Debug, Default)]
pub struct Options {
    /// Run two short rounds as a smoke test; the numbers are too imprecise to quote
    #[arg(long)]
    pub quick: bool,
    /// Number of rounds [default: from the experiment file]
    #[arg(long, visible_alias = "runs")]
    pub rounds: Option<u32>,
    /// Seconds measured in each run [default: from the experiment file]
    #[arg(long)]
    pub seconds: Option<f64>,
    /// Seconds of warm-up in each run [default: from the experiment file]
    #[arg(long)]
    pub warmup: Option<f64>,
    /// Only these workloads
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    pub only: Vec<String>,
    /// Only these brokers
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    pub brokers: Vec<String>,
    /// Leave Apache Kafka out
    #[arg(long)]
    pub without_kafka: bool,
    /// Do not count system calls
    #[arg(long)]
    pub without_syscalls: bool,
    /// Swap the cores of the brokers and the load. Use this if disk interrupts go to the load's
    /// core, where the brokers' writes would slow the load down (see /proc/interrupts)
    #[arg(long)]
    pub swap_cores: bool,
    /// Use another build of a broker, such as ringlog=/tmp/other/ringlog; may be repeated
    #[arg(long, value_name = "BROKER=PROGRAM")]
    pub program: Vec<String>,
    /// Where the results go [default: target/perf/results/NAME]
    #[arg(long, value_name = "FOLDER")]
    pub into: Option<PathBuf>,
    /// Print the experiment without running it
    #[arg(long)]
    pub list: bool,
}

/// `cargo perf run`.
#[derive(clap::Args)]
pub struct RunArguments {
    /// Files, or names of files in perf/experiments
    #[arg(required = true)]
    experiments: Vec<String>,
    #[command(flatten)]
    options: Options,
}

/// `cargo perf compare`.
#[derive(clap::Args)]
pub struct CompareArguments {
    /// Instead of --vary: logs of `ringlog-loadgen --hdr-log`, each as FILE or LABEL=FILE; or two
    /// folders of results, to see what changed between them
    #[arg(value_name = "LOG", required_unless_present = "vary", conflicts_with = "vary")]
    inputs: Vec<String>,
    #[command(flatten)]
    variation: vary::Variation,
    /// How often each configuration runs [default: 3]
    #[arg(long)]
    rounds: Option<u32>,
    /// Seconds measured in each run [default: 5]
    #[arg(long)]
    seconds: Option<f64>,
    /// Seconds of warm-up in each run [default: 1]
    #[arg(long)]
    warmup: Option<f64>,
    /// Where the page and its data go [default: a new folder in target/perf]
    #[arg(long, value_name = "FOLDER")]
    into: Option<PathBuf>,
    /// For two folders of results: also show the figures that did not change
    #[arg(long)]
    all: bool,
}

/// `cargo perf report`.
#[derive(clap::Args)]
pub struct ReportArguments {
    /// A folder of results
    folder: PathBuf,
}

/// Runs some files as one experiment.
pub fn run(place: &Place, arguments: &RunArguments) -> Result<(), Failure> {
    let experiment = match &arguments.experiments[..] {
        [single] => Experiment::read(place.root(), single)?,
        several => all_of(place, "run", "Several experiments.", several)?,
    };
    carry_out(place, experiment, &arguments.options)
}

/// Runs one file.
pub fn run_named(place: &Place, name: &str, options: &Options) -> Result<(), Failure> {
    carry_out(place, Experiment::read(place.root(), name)?, options)
}

/// Compares configurations, histogram logs, or two folders of results.
pub fn run_compare(place: &Place, arguments: &CompareArguments) -> Result<(), Failure> {
    let CompareArguments { ref inputs, rounds, seconds, warmup, .. } = *arguments;
    let folder_of = |name: &String| {
        let known = place.root().join("perf/results").join(name);
        [name.into(), known].into_iter().find(|path: &PathBuf| path.is_dir())
    };
    if let [Some(before), Some(after)] = &inputs.iter().map(folder_of).collect::<Vec<_>>()[..] {
        return changes::print(&Results::read(before)?, &Results::read(after)?, arguments.all);
    }
    let folder = match &arguments.into {
        Some(folder) => folder.clone(),
        None => unused_folder(place.work(), "compare")?,
    };
    let page = if inputs.is_empty() {
        let into = Some(folder.clone());
        let options =
            Options { rounds, seconds, warmup, into, without_syscalls: true, ..Options::default() };
        let experiment = narrowed(arguments.variation.experiment()?, &options)?;
        let measured = measure(place, experiment, &options, true)?;
        measured.outcome?;
        Page::of_results(&folder, &measured.results)?
    } else {
        Page::of_logs(inputs)?
    };
    let path = page.write(&folder)?;
    println!("\n{}\nThe pictures are in {}", page.summary(), path.display());
    Ok(())
}

/// Runs `cargo perf quick`: a rough measurement that takes about 3 minutes.
pub fn run_quick(place: &Place, options: &Options) -> Result<(), Failure> {
    let mut options = Options { quick: true, without_syscalls: true, ..options.clone() };
    if !options.without_kafka {
        let fetch = || {
            let java = process::run("java", ["-version"]);
            java.and_then(|_| Kafka::fetch(place)).map(drop).map_err(|failure| failure.to_string())
        };
        // Download Kafka during the build: the download needs the network, the build the CPU.
        let (fetched, built) = std::thread::scope(|scope| {
            let fetching = scope.spawn(fetch);
            let built = place.build(&PROGRAMS);
            (fetching.join().expect("the download does not panic"), built)
        });
        built?;
        if let Err(failure) = fetched {
            eprintln!("skipping Apache Kafka, which needs Java and Maven: {failure}");
            options.without_kafka = true;
        }
    }
    run_named(place, QUICK, &options)?;
    eprintln!("The runs were short. For a more precise result, run `cargo perf first`.");
    Ok(())
}

/// Regenerates the reports of a results folder.
pub fn run_report(arguments: &ReportArguments) -> Result<(), Failure> {
    let results = Results::read(&arguments.folder)?;
    report::write(&arguments.folder, &results)?;
    println!("{}", arguments.folder.join("README.md").display());
    Ok(())
}

fn all_of(place: &Place, name: &str, about: &str, names: &[String]) -> Result<Experiment, Failure> {
    let parts = names.iter().map(|name| Experiment::read(place.root(), name));
    Experiment::merged(name, about, parts.collect::<Result<_, _>>()?)
}

/// Applies the command line options to an experiment: filters, overrides and `--quick`.
fn narrowed(mut experiment: Experiment, options: &Options) -> Result<Experiment, Failure> {
    for name in &options.brokers {
        experiment.broker(name)?;
    }
    if let Some(name) = options
        .only
        .iter()
        .find(|name| !experiment.workloads.iter().any(|workload| workload.name == **name))
    {
        return Err(format!("no workload is called {name}").into());
    }
    let is_asked =
        |asked: &[String], name: &str| asked.is_empty() || asked.iter().any(|n| n == name);
    experiment.keep(
        |name| is_asked(&options.only, name),
        |broker| {
            let is_wanted = is_asked(&options.brokers, &broker.name);
            is_wanted && !(options.without_kafka && broker.kind == Kind::Kafka)
        },
    );
    for text in &options.program {
        let (name, program) = text.split_once('=').ok_or("expected --program BROKER=PROGRAM")?;
        let found = experiment.brokers.iter_mut().find(|broker| broker.name == name);
        let broker = found.ok_or_else(|| format!("no broker is called {name}"))?;
        broker.program = Some(PathBuf::from(program).canonicalize()?);
    }
    if options.swap_cores {
        for broker in &mut experiment.brokers {
            let is_pinned = |cpus: &Option<String>| cpus.as_ref().is_some_and(|it| !it.is_empty());
            if is_pinned(&broker.cpus) && is_pinned(&broker.load_cpus) {
                std::mem::swap(&mut broker.cpus, &mut broker.load_cpus);
            }
        }
    }
    // The quick experiment is already short, so it is not shortened further.
    let is_quick = options.quick && experiment.name != QUICK;
    for workload in &mut experiment.workloads {
        let quick = |value: f64, quick: f64| if is_quick { value.min(quick) } else { value };
        workload.seconds = options.seconds.unwrap_or(quick(workload.seconds, QUICK_SECONDS));
        workload.warmup = options.warmup.unwrap_or(quick(workload.warmup, QUICK_WARMUP));
        let rounds = if is_quick { workload.rounds.min(QUICK_ROUNDS) } else { workload.rounds };
        workload.rounds = options.rounds.unwrap_or(rounds).max(1);
    }
    Ok(experiment)
}

/// Runs an experiment, saves its rows, and writes and prints its reports.
fn carry_out(place: &Place, experiment: Experiment, options: &Options) -> Result<(), Failure> {
    let experiment = narrowed(experiment, options)?;
    if options.list {
        println!("{}", toml::to_string(&experiment)?);
        return Ok(());
    }
    let Measured { folder, results, outcome } = measure(place, experiment, options, false)?;
    if results.rows.is_empty() {
        return outcome;
    }
    report::write(&folder, &results)?;
    report::headline(&results).into_iter().for_each(|line| println!("{line}"));
    println!("\n{}\n{}", report::summary(&results), folder.join("README.md").display());
    outcome
}

/// An experiment that has run.
struct Measured {
    folder: PathBuf,
    results: Results,
    /// The workloads that failed. The results have the rows of the others.
    outcome: Result<(), Failure>,
}

/// Builds the programs, runs an experiment and saves its rows. With `keeps_logs`, it also saves an
/// HdrHistogram log of each run.
fn measure(
    place: &Place,
    experiment: Experiment,
    options: &Options,
    keeps_logs: bool,
) -> Result<Measured, Failure> {
    if experiment.workloads.is_empty() {
        return Err("nothing is left to run".into());
    }
    if let Some(folder) = &options.into {
        results::check_unused(folder)?;
    }
    let machine = Machine::read(place)?;
    let has = |kind: Kind| experiment.brokers.iter().any(|broker| broker.kind == kind);
    let mut programs = PROGRAMS.to_vec();
    if has(Kind::Ceiling) {
        programs.push("ceiling");
    }
    place.build(&programs)?;
    let kafka = if has(Kind::Kafka) { Kafka::fetch(place)? } else { Kafka::absent() };
    let folder = match &options.into {
        Some(folder) => folder.clone(),
        None => results_folder(place, &experiment.name)?,
    };
    let head = Head {
        machine,
        command: std::env::args().skip(1).fold("perf".into(), |text, word| text + " " + &word),
        kafka: has(Kind::Kafka).then(|| kafka::VERSION.to_string()),
        commands: BTreeMap::new(),
        failures: Vec::new(),
        experiment,
    };
    let is_short = options.quick && head.experiment.name == QUICK;
    let run_policy = RunPolicy {
        first_window: is_short.then_some(Pace { warmup: KAFKA_WARM.as_secs_f64(), ..QUICK_WINDOW }),
        windows_max: if options.quick { QUICK_WINDOWS_MAX } else { WINDOWS_MAX },
        window: if options.quick { QUICK_WINDOW } else { WINDOW },
        counts_syscalls: !options.without_syscalls,
        keeps_logs,
        time_max: is_short.then_some(QUICK_TIME_MAX),
    };
    let _fair = WithoutAutogroups::begin();
    let fleet = Fleet::new(place, &kafka)?;
    let clients = Clients { place };
    let results = Results { head, rows: Vec::new() };
    let mut runner = Runner::new(fleet, clients, run_policy, &folder, results);
    let outcome = runner.run();
    let results = runner.results;
    Ok(Measured { folder, results, outcome })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_quick_run_is_shorter_and_options_go_first() {
        let text = "brokers = ['ringlog', 'kafka']\nrounds = 9\n\
                    [[workload]]\nname = 'a'\ncommand = 'produce'\n\
                    [[workload]]\nname = 'b'\ncommand = 'produce'\nbrokers = ['kafka']\n";
        let experiment = || Experiment::parse("trial", text).unwrap();
        let quick = Options { quick: true, ..Options::default() };
        let short = narrowed(experiment(), &quick).unwrap();
        assert_eq!((short.workloads[0].rounds, short.workloads[0].seconds), (2, 1.5));
        let own = Options { rounds: Some(4), seconds: Some(0.5), ..quick };
        let own = narrowed(experiment(), &own).unwrap();
        assert_eq!((own.workloads[0].rounds, own.workloads[0].seconds), (4, 0.5));
        let swapped = Options { swap_cores: true, ..Options::default() };
        let swapped = narrowed(experiment(), &swapped).unwrap();
        let cores = (&swapped.brokers[0].cpus, &swapped.brokers[0].load_cpus);
        assert_eq!(cores, (&Some("1".to_string()), &Some("0".to_string())));
        let alone = Options { without_kafka: true, ..Options::default() };
        let alone = narrowed(experiment(), &alone).unwrap();
        assert_eq!((alone.workloads.len(), alone.brokers.len()), (1, 1));
        for wrong in [
            Options { only: vec!["c".into()], ..Options::default() },
            Options { brokers: vec!["c".into()], ..Options::default() },
            Options { program: vec!["ringlog".into()], ..Options::default() },
        ] {
            assert!(narrowed(experiment(), &wrong).is_err());
        }
    }
}
