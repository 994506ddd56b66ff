//! `cargo perf`: builds Ringlog, starts Apache Kafka, and lets `ringlog-loadgen compare` measure
//! both on one core each. `cargo perf emulate` adds a cloud volume and a network with delay.
//! `cargo perf features` times everything besides the data path.

#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. A benchmark needs real ones.
#![allow(clippy::disallowed_methods)]

mod emulation;
mod features;
mod tables;

use std::path::{Path, PathBuf};
use std::process::{Command, ExitCode};

use clap::Parser;
use ringlog_loadgen::compare::create_folder;
use ringlog_loadgen::compare::tls::TlsSetup;
use ringlog_loadgen::options::parse_seconds;
use ringlog_loadgen::report::RunStatus;
use ringlog_loadgen::{interrupt, workload};
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::process::{LOAD_CPU, SERVER_CPU};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, free_ports};

/// The shortest warm-up of one Kafka node, in seconds. After 60 s, its rate still rises.
const PREWARM_NODE: f64 = 120.0;
/// The same for a cluster, whose JVMs all compile their code on the one core.
const PREWARM_CLUSTER: f64 = 600.0;
/// A Kafka that has run one workload has compiled most of what the next one needs. So the shortest
/// warm-up for each further workload is only this share.
const PREWARM_SHARE_LATER: f64 = 0.25;

/// Kafka stays up to keep its compiled code. These settings keep it off the disk while Ringlog has
/// its turn: it removes a deleted topic at once, and its idle controller writes nothing.
const KAFKA_SETTINGS: [&str; 2] =
    ["log.segment.delete.delay.ms=100", "metadata.max.idle.interval.ms=0"];

/// Compares Ringlog with Apache Kafka. It needs Java and Maven.
#[derive(Parser)]
#[command(name = "cargo perf", args_conflicts_with_subcommands = true)]
struct Arguments {
    #[command(subcommand)]
    subcommand: Option<Subcommand>,
    /// Folder for data directories [default: target/perf]
    #[arg(long)]
    work: Option<PathBuf>,
    /// Folder with prebuilt `ringlog` and `ringlog-loadgen` [default: build them]
    #[arg(long)]
    binaries: Option<PathBuf>,
    /// A new folder for the report [default: ringlog-compare-1, -2 and so on]
    #[arg(long)]
    output: Option<PathBuf>,
    /// Kafka runs the first workload for at least this long before it is measured, and each further
    /// one for a quarter of that. It goes on until it has stopped getting faster [default: 2m, and
    /// 10m for a cluster]
    #[arg(long, value_name = "TIME", value_parser = parse_seconds)]
    prewarm: Option<f64>,
    /// Compare clusters of this many nodes, with a replica on each. The nodes share one core
    /// [default: the workload's replication factor, or 1]
    #[arg(long, value_parser = clap::value_parser!(i16).range(1..=5))]
    nodes: Option<i16>,
    /// Search for the highest rate with this p99, in each workload that writes and has no rate
    #[arg(long, value_name = "MILLISECONDS", default_value = "100ms")]
    p99_goal: String,
    /// Only run at full load, or at the rates that the further options give
    #[arg(long, conflicts_with = "p99_goal")]
    no_search: bool,
    /// The workloads
    #[arg(default_values = ["keyed", "sticky"])]
    workloads: Vec<String>,
    /// Further options of `ringlog-loadgen compare`
    #[arg(last = true)]
    options: Vec<String>,
}

#[derive(clap::Subcommand)]
enum Subcommand {
    /// Runs a command with an emulated cloud volume or network delay. It needs root
    Emulate(emulation::EmulateArguments),
    /// Times each API, command and route at two sizes, beside Kafka
    Features(features::FeaturesArguments),
    /// Makes the tables of the README and the performance page from the reports in perf/results
    Tables,
}

/// Workloads that follow each other and need the same cluster. Each part has its own Kafka, so
/// that no idle cluster takes time from the core.
struct Part<'a> {
    nodes: i16,
    has_tls: bool,
    workloads: Vec<Workload<'a>>,
}

struct Workload<'a> {
    name: &'a str,
    is_searched: bool,
    /// Whether its Kafka has run nothing before.
    is_first: bool,
}

fn parts(arguments: &Arguments) -> Result<Vec<Part<'_>>, Failure> {
    let mut parts: Vec<Part<'_>> = Vec::new();
    for name in &arguments.workloads {
        let options = workload::resolve(&[], std::slice::from_ref(name))?;
        let nodes = arguments.nodes.or(options.topics.replication_factor).unwrap_or(1);
        let has_tls = options.tls == Some(true);
        let is_searched =
            !arguments.no_search && options.has_producers() && options.producing.rate == 0;
        let workload = Workload { name, is_searched, is_first: true };
        match parts.last_mut() {
            Some(last) if last.nodes == nodes && last.has_tls == has_tls => {
                last.workloads.push(Workload { is_first: false, ..workload })
            }
            _ => parts.push(Part { nodes, has_tls, workloads: vec![workload] }),
        }
    }
    Ok(parts)
}

/// Adds a part to the report in `output`. Returns the worst status of its comparisons.
fn measure(
    arguments: &Arguments,
    workspace: &Workspace,
    part: &Part<'_>,
    output: &Path,
) -> Result<RunStatus, Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "perf")?;
    let tls = part.has_tls.then(|| TlsSetup::create(folder.path())).transpose()?;
    let mut settings = KAFKA_SETTINGS.to_vec();
    settings.extend(tls.iter().flat_map(|tls| &tls.node_settings).map(String::as_str));
    let ports: Vec<u16> = (0..part.nodes).map(|_| free_ports(2).port()).collect();
    let kafka =
        Kafka::fetch(workspace)?.start_cluster(folder.path(), &ports, SERVER_CPU, &settings)?;

    let mut worst = RunStatus::Success;
    for workload in part.workloads.iter().take_while(|_| !interrupt::was_asked()) {
        let mut command = Command::new(workspace.binaries().join("ringlog-loadgen"));
        command.args(["compare", workload.name, "--data-dir"]).arg(folder.path());
        command.arg("--output").arg(output);
        if output.read_dir()?.next().is_some() {
            command.arg("--extend");
        }
        match &tls {
            Some(tls) => command.env("RINGLOG_COMMAND_CONFIG", &tls.client_file),
            None => command.env_remove("RINGLOG_COMMAND_CONFIG"),
        };
        command.arg(format!("--vary=broker=Kafka@{},Ringlog@ringlog", kafka[0].address));
        let status = command.args(options_of(arguments, part, workload)).status()?;
        if status.code() == Some(RunStatus::Missed as i32) {
            // A missing rate or verdict is no reason to leave out the other workloads.
            worst = RunStatus::Missed;
        } else if !status.success() {
            return Ok(RunStatus::Failed);
        }
    }
    Ok(worst)
}

/// The options of `compare` that say how a workload is measured.
fn options_of(arguments: &Arguments, part: &Part<'_>, workload: &Workload<'_>) -> Vec<String> {
    let prewarm = if part.nodes == 1 { PREWARM_NODE } else { PREWARM_CLUSTER };
    let share = if workload.is_first { 1.0 } else { PREWARM_SHARE_LATER };
    let mut options = vec![
        format!("--broker-cpus={SERVER_CPU}"),
        format!("--load-cpus={LOAD_CPU}"),
        format!("--prewarm={}", share * arguments.prewarm.unwrap_or(prewarm)),
    ];
    if let Some(nodes) = arguments.nodes {
        options.extend([format!("--nodes={nodes}"), format!("--with=replication-factor={nodes}")]);
    }
    if workload.is_searched {
        options.push(format!("--p99-goal={}", arguments.p99_goal));
    }
    options.extend_from_slice(&arguments.options);
    options
}

fn compare(arguments: &Arguments) -> Result<ExitCode, Failure> {
    let parts = parts(arguments)?;
    let workspace = Workspace::find(arguments.work.clone(), arguments.binaries.clone())?;
    workspace.build(&["ringlog", "ringlog-loadgen"])?;
    let output = create_folder(arguments.output.as_deref())?;
    // After Ctrl-C, this process waits for the page and then deletes Kafka's data.
    interrupt::watch()?;
    let mut code = ExitCode::SUCCESS;
    for part in parts.iter().take_while(|_| !interrupt::was_asked()) {
        match measure(arguments, &workspace, part, &output)? {
            RunStatus::Success => {}
            RunStatus::Missed => code = ExitCode::from(RunStatus::Missed as u8),
            RunStatus::Failed | RunStatus::Worse => return Ok(ExitCode::FAILURE),
        }
    }
    Ok(code)
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let result = match &arguments.subcommand {
        Some(Subcommand::Emulate(arguments)) => arguments.run(),
        Some(Subcommand::Features(arguments)) => arguments.run(),
        Some(Subcommand::Tables) => tables::write().map(|()| ExitCode::SUCCESS),
        None => compare(&arguments),
    };
    result.unwrap_or_else(|failure| {
        eprintln!("perf: {failure}");
        ExitCode::FAILURE
    })
}
