//! `cargo perf`: builds Ringlog, starts Apache Kafka, and lets `ringlog-loadgen compare` measure
//! both on one core each. Without arguments, it measures the table of the README.

#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. A benchmark needs real ones.
#![allow(clippy::disallowed_methods)]

use std::path::PathBuf;
use std::process::{Command, ExitCode};

use clap::Parser;
use ringlog_loadgen::options::parse_seconds;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::place::Place;
use ringlog_testkit::process::{LOAD_CPU, SERVER_CPU};
use ringlog_testkit::{Failure, TemporaryFolder, free_ports};

/// The workloads of the README's table.
const WORKLOADS: [&str; 8] = ["sticky", "keyed", "wide", "single", "lz4", "zstd", "bulk", "fanout"];

/// Kafka stays up to keep its compiled code. These settings keep it off the disk while Ringlog has
/// its turn: it removes a deleted topic at once, and its idle controller writes nothing.
const KAFKA_SETTINGS: [&str; 2] =
    ["log.segment.delete.delay.ms=100", "metadata.max.idle.interval.ms=0"];

/// Compares Ringlog with Apache Kafka. It needs Java and Maven.
#[derive(Parser)]
#[command(name = "cargo perf")]
struct Arguments {
    /// Folder for data directories [default: target/perf]
    #[arg(long)]
    work: Option<PathBuf>,
    /// Folder with prebuilt `ringlog` and `ringlog-loadgen` [default: build them]
    #[arg(long)]
    binaries: Option<PathBuf>,
    /// How long Kafka runs each workload before it is measured
    #[arg(long, default_value_t = 60.0, value_name = "TIME", value_parser = parse_seconds)]
    prewarm: f64,
    /// Compare clusters of this many nodes, with a replica on each. The nodes share one core
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=5))]
    nodes: u8,
    /// The workloads
    #[arg(default_values = WORKLOADS)]
    workloads: Vec<String>,
    /// Further options of `ringlog-loadgen compare`
    #[arg(last = true)]
    options: Vec<String>,
}

fn compare(arguments: Arguments) -> Result<ExitCode, Failure> {
    let place = Place::find(arguments.work, arguments.binaries)?;
    place.build(&["ringlog", "ringlog-loadgen"])?;
    let jars = Kafka::fetch(&place)?;
    let folder = TemporaryFolder::new(place.work(), "perf")?;
    // After Ctrl-C, this process waits for the page and then deletes Kafka's data.
    ringlog_loadgen::interrupt::watch()?;
    let ports: Vec<u16> = (0..arguments.nodes).map(|_| free_ports(2).port()).collect();
    let kafka = jars.start_cluster(folder.path(), &ports, SERVER_CPU, &KAFKA_SETTINGS)?;
    let mut command = Command::new(place.binaries().join("ringlog-loadgen"));
    command.arg("compare").args(arguments.workloads).arg("--data-dir").arg(folder.path());
    command.arg(format!("--vary=broker=Kafka@{},Ringlog@ringlog", kafka[0].address));
    if let nodes @ 2.. = arguments.nodes {
        command.args([format!("--nodes={nodes}"), format!("--with=replication-factor={nodes}")]);
    }
    command.args([format!("--broker-cpus={SERVER_CPU}"), format!("--load-cpus={LOAD_CPU}")]);
    command.arg(format!("--prewarm={}", arguments.prewarm)).args(arguments.options);
    Ok(if command.status()?.success() { ExitCode::SUCCESS } else { ExitCode::FAILURE })
}

fn main() -> ExitCode {
    compare(Arguments::parse()).unwrap_or_else(|failure| {
        eprintln!("perf: {failure}");
        ExitCode::FAILURE
    })
}
