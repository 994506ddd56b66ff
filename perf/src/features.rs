//! `cargo perf features`: times each feature at two sizes, beside Apache Kafka.
//!
//! The cases are data, in the format that [`scenario`] describes. This module decides which broker
//! runs a scenario when. [`run`] takes one broker through one scenario, and [`report`] prints rows.
//!
//! Invariants: only one measured broker runs at a time, and Kafka is paused while Ringlog has its
//! turn. Each run gets a new Ringlog, so that no run finds memory that an earlier one has freed.
//! Kafka stays up to keep its compiled code.

mod broker;
mod client;
mod command;
mod connection;
mod cpu;
mod http;
mod meter;
mod probe;
mod report;
mod request;
mod response;
mod run;
mod scenario;
mod template;
mod tree;

use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Instant;

use ringlog_loadgen::compare::create_folder;
use ringlog_loadgen::interrupt;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::{LOAD_CPU, pin_to};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use self::broker::{Broker, Programs};
use self::report::{Pass, Report, Size};
use self::run::Run;
use self::scenario::Scenario;

/// The seed moves a size by up to this share, so that no code can be tuned for one size.
const SIZE_SPREAD: f64 = 0.25;
/// The steps that each new broker runs first.
const FIRST_STEPS: &str = include_str!("features/first_steps.toml");

/// The arguments of `cargo perf features`.
#[derive(clap::Args)]
pub struct FeaturesArguments {
    /// Names of files in perf/features, without .toml, or paths of other files [default: all]
    scenarios: Vec<String>,
    /// The seed from which the sizes are drawn
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Multiply all sizes by this factor, such as 0.1 for a quick check
    #[arg(long, default_value_t = 1.0)]
    scale: f64,
    /// How often Kafka runs a scenario at its usual size before it is measured
    #[arg(long, default_value_t = 2)]
    warm_ups: u32,
    /// How often the brokers take turns. The table shows the median and the worst ratio
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Measure only Ringlog
    #[arg(long)]
    no_kafka: bool,
    /// Leave out the pass that measures the latency of a producer beside each case
    #[arg(long)]
    no_probe: bool,
    /// Folder with a prebuilt `ringlog` [default: build it]
    #[arg(long)]
    binaries: Option<PathBuf>,
    /// Folder for data directories [default: target/perf]
    #[arg(long)]
    work: Option<PathBuf>,
    /// A new folder for README.md and results.json [default: only print the table]
    #[arg(long)]
    output: Option<PathBuf>,
}

impl FeaturesArguments {
    /// Runs the scenarios and prints the table. The exit code is 1 if a scenario has failed.
    pub fn run(&self) -> Result<ExitCode, Failure> {
        let workspace = Workspace::find(self.work.clone(), self.binaries.clone())?;
        let scenarios = scenario::load(&workspace.root().join("perf/features"), &self.scenarios)?;
        let output = self.output.as_deref().map(|path| create_folder(Some(path))).transpose()?;
        workspace.build(&["ringlog"])?;
        let machine = Machine::read(&workspace)?;
        let kafka = if self.no_kafka { Kafka::absent() } else { Kafka::fetch(&workspace)? };
        let folder = TemporaryFolder::new(workspace.work(), "features")?;
        let programs = Programs::new(workspace.binaries().join("ringlog"), kafka, folder.path())?;
        pin_to(LOAD_CPU)?;
        allow_many_connections()?;
        interrupt::watch()?;

        let mut bench = Bench {
            arguments: self,
            programs: &programs,
            first_steps: Scenario::parse("first steps", FIRST_STEPS)?,
            report: Report::new(machine, self.seed),
        };
        let mut shared_kafka = None;
        for scenario in scenarios.iter().take_while(|_| !interrupt::was_asked()) {
            let started = Instant::now();
            let mut own_kafka = None;
            let kafka = if scenario.needs_own_kafka() { &mut own_kafka } else { &mut shared_kafka };
            bench.measure(scenario, kafka);
            eprintln!("{} took {:.0} s", scenario.name, started.elapsed().as_secs_f64());
        }

        let report = bench.report;
        print!("{}", report.markdown());
        if let Some(output) = output {
            report.store(&output)?;
        }
        let is_complete = !report.has_failures() && !interrupt::was_asked();
        Ok(if is_complete { ExitCode::SUCCESS } else { ExitCode::FAILURE })
    }
}

/// Each member of a classic group needs a connection, and the usual soft limit is 1,024 files.
fn allow_many_connections() -> Result<(), Failure> {
    let maximum = getrlimit(Resource::Nofile).maximum;
    Ok(setrlimit(Resource::Nofile, Rlimit { current: maximum, maximum })?)
}

/// The usual size of a scenario. It does not depend on which other scenarios are selected.
fn usual_size(scenario: &Scenario, seed: u64, scale: f64) -> i64 {
    let mut random = fastrand::Rng::with_seed(seed);
    for byte in scenario.name.bytes() {
        random = fastrand::Rng::with_seed(random.u64(..) ^ u64::from(byte));
    }
    let deviation = SIZE_SPREAD * (2.0 * random.f64() - 1.0);
    let size = f64::from(scenario.size) * scale * (1.0 + deviation);
    (size.round() as i64).max(1)
}

/// What all scenarios of one invocation share.
struct Bench<'a> {
    arguments: &'a FeaturesArguments,
    programs: &'a Programs,
    first_steps: Scenario,
    report: Report,
}

impl<'a> Bench<'a> {
    /// Adds the rows of a scenario to the report. If Ringlog fails, Kafka still gets its turn.
    fn measure(&mut self, scenario: &Scenario, kafka: &mut Option<Broker<'a>>) {
        let n = usual_size(scenario, self.arguments.seed, self.arguments.scale);
        self.report.add_rows(scenario, n);
        for round in 0..self.arguments.rounds {
            let mut failures = Vec::new();
            if let Err(failure) = self.ringlog_turn(scenario, n) {
                failures.push(format!("{} on Ringlog: {failure}", scenario.name));
            }
            if scenario.kafka && !self.arguments.no_kafka {
                let is_warm = round > 0 || scenario.restarts();
                let warm_ups = if is_warm { 0 } else { self.arguments.warm_ups };
                if let Err(failure) = self.kafka_turn(scenario, n, warm_ups, kafka) {
                    failures.push(format!("{} on Kafka: {failure}", scenario.name));
                }
            }
            if !failures.is_empty() {
                self.report.add_failures(failures);
                return;
            }
        }
    }

    fn ringlog_turn(&mut self, scenario: &Scenario, n: i64) -> Result<(), Failure> {
        let mut passes = vec![Pass::Ringlog(Size::Usual), Pass::Ringlog(Size::Large)];
        if !self.arguments.no_probe {
            passes.push(Pass::Probe);
        }
        for pass in passes {
            let mut run = Run::new(self.programs, scenario, pass, n)?;
            let mut ringlog = run.start_ringlog()?;
            self.prepare(&mut ringlog)?;
            run.all_steps(&mut ringlog, &mut self.report)?;
            ringlog.check_health()?;
        }
        Ok(())
    }

    /// Starts or resumes the Kafka in `slot`, and pauses it afterwards.
    fn kafka_turn(
        &mut self,
        scenario: &Scenario,
        n: i64,
        warm_ups: u32,
        slot: &mut Option<Broker<'a>>,
    ) -> Result<(), Failure> {
        let mut kafka = match slot.take() {
            Some(kafka) => kafka,
            None => {
                let mut kafka = Broker::kafka(self.programs, &scenario.settings)?;
                self.prepare(&mut kafka)?;
                kafka
            }
        };
        kafka.resume()?;
        let mut passes = vec![Pass::WarmUp; warm_ups as usize];
        passes.extend([Pass::Kafka(Size::Usual), Pass::Kafka(Size::Large)]);
        // After a failure, this Kafka is dropped. What the scenario has left would slow the others.
        for pass in passes {
            kafka.start_if_stopped()?;
            Run::new(self.programs, scenario, pass, n)?.all_steps(&mut kafka, &mut self.report)?;
        }
        kafka.pause()?;
        *slot = Some(kafka);
        Ok(())
    }

    fn prepare(&mut self, broker: &mut Broker<'a>) -> Result<(), Failure> {
        Run::new(self.programs, &self.first_steps, Pass::WarmUp, 1)?
            .all_steps(broker, &mut self.report)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_seed_moves_the_size_by_at_most_a_quarter() {
        let scenario = Scenario::parse("groups", "size = 2000\nstep = []").unwrap();
        let sizes: Vec<i64> = (0..200).map(|seed| usual_size(&scenario, seed, 1.0)).collect();
        assert!(sizes.iter().all(|size| (1500..=2500).contains(size)));
        assert!(sizes.iter().any(|size| *size < 1600) && sizes.iter().any(|size| *size > 2400));
        assert_eq!(usual_size(&scenario, 7, 1.0), sizes[7]);
        assert_eq!(usual_size(&scenario, 7, 0.0), 1);
    }
}
