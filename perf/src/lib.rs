//! `cargo perf`: experiments that run brokers as processes and observe them from outside.
//!
//! | command | what it does |
//! |--|--|
//! | `run`, `first`, `quick` | run benchmarks from files, compared with Apache Kafka |
//! | `compare` | compares the latencies of configurations on one page, or two results |
//! | `report` | regenerates the reports of a folder of results |
//! | `crash` | kills the broker at random moments; no acknowledged record may be lost |
//! | `hostile` | runs malicious and overloading clients alongside well-behaved ones |
//! | `exactly-once` | runs transactions, Kafka Streams and Kafka Connect while killing the broker |
//! | `equality` | checks that compaction and retention give the same logs as in Apache Kafka |
//! | `commands` | checks that Ringlog's commands give the same facts as Kafka's tools |
//! | `compaction` | compacts 10 million updates and measures a producer's latency |
//! | `documents` | runs the commands of the README and of the getting-started page |
//! | `soak` | runs for an hour at half load; memory, descriptors and latency must not drift |
//! | `record` | runs a proxy that saves clients' frames as seeds for the fuzz targets |
//! | `clients` | runs third-party clients and `kafka-dump-log` against each Ringlog configuration |
//! | `cluster` | runs Ringlog and Apache brokers in one KRaft cluster: clients, migration, faults |
//! | `tier` | runs tiered storage against a real S3 server, and compares it with Apache Kafka's |
//! | `queues` | runs share groups and streams groups with real clients, beside Apache Kafka |
//!
//! This crate is only a client. The only Ringlog code that it calls is `loadgen` and `wire`.

#![forbid(unsafe_code)]
// This lint keeps clocks and I/O out of the broker's state machines. Experiments need real time,
// files and sockets.
#![allow(clippy::disallowed_methods)]

mod acceptance;
mod bench;
mod failure;
mod kafka;
mod load;
mod machine;
mod place;
mod process;
mod record;
mod results_folder;
mod table;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use acceptance::{
    clients, cluster, commands, compaction, crash, documents, equality, exactly_once, hostile,
    queues, soak, tier,
};
pub use failure::Failure;

/// Benchmarks and acceptance tests for Ringlog.
#[derive(Parser)]
#[command(name = "perf", version)]
struct Arguments {
    /// Folder for data directories [default: target/perf]
    #[arg(long, global = true)]
    work: Option<PathBuf>,
    /// Folder with prebuilt `ringlog` and helper programs [default: build them]
    #[arg(long, global = true)]
    binaries: Option<PathBuf>,
    #[command(subcommand)]
    experiment: Experiment,
}

#[derive(Subcommand)]
enum Experiment {
    /// Run experiments from files in perf/experiments
    Run(bench::RunArguments),
    /// Compare Ringlog, Apache Kafka and a bare server that shows this machine's limit
    First(bench::Options),
    /// Compare throughput and p99.9 latency with Apache Kafka, in about three minutes
    Quick(bench::Options),
    /// Regenerate the reports of a folder of results
    Report(bench::ReportArguments),
    /// Compare the latencies of configurations (--vary) or of histogram logs on one page
    Compare(bench::CompareArguments),
    /// Kill the broker at random moments under load; no acknowledged record may be lost
    Crash(crash::Arguments),
    /// Run third-party clients and kafka-dump-log against each Ringlog configuration
    Clients(clients::Arguments),
    /// Ringlog and Apache brokers in one cluster, under Apache Kafka's controllers
    #[command(subcommand)]
    Cluster(cluster::Experiment),
    /// Tiered storage with a real S3 server: a small disk, faults, a restore, Kafka's answers
    Tier(tier::Arguments),
    /// Share groups and streams groups: Kafka's answers, a mixed cluster, kills and speed
    Queues(queues::Arguments),
    /// Run malicious and overloading clients alongside well-behaved ones
    Hostile(hostile::Arguments),
    /// Kill the broker under transactions, Kafka Streams and Kafka Connect; measure rebalances
    ExactlyOnce(exactly_once::Arguments),
    /// Check that compaction and retention give the same logs in Ringlog and Apache Kafka
    Equality(equality::Arguments),
    /// Run the commands of the README and of the getting-started page, and check their output
    Documents,
    /// Check that Ringlog's commands give the same facts as Kafka's tools, on both brokers
    Commands,
    /// Compact ten million updates, and measure a producer's latency meanwhile
    Compaction(compaction::Arguments),
    /// Half load with retention and compaction: memory, descriptors and latency must not drift
    Soak(soak::Arguments),
    /// Record the frames between clients and a broker, as seeds for the fuzz targets
    Record(record::Arguments),
}

/// The entry point of `cargo perf`: parses the arguments and runs the experiment.
pub fn main() -> ExitCode {
    ringlog_loadgen::abort_on_panic();
    let arguments = Arguments::parse();
    let is_quick = matches!(arguments.experiment, Experiment::Quick(_));
    let place = place::Place::find(arguments.work, arguments.binaries, is_quick);
    let outcome = place.and_then(|place| match arguments.experiment {
        Experiment::Run(arguments) => bench::run(&place, &arguments),
        Experiment::First(options) => bench::run_named(&place, "first", &options),
        Experiment::Quick(options) => bench::run_quick(&place, &options),
        Experiment::Report(arguments) => bench::run_report(&arguments),
        Experiment::Compare(arguments) => bench::run_compare(&place, &arguments),
        Experiment::Crash(arguments) => crash::run(&place, &arguments),
        Experiment::Clients(arguments) => clients::run(&place, &arguments),
        Experiment::Cluster(experiment) => cluster::run(&place, &experiment),
        Experiment::Tier(arguments) => tier::run(&place, &arguments),
        Experiment::Queues(arguments) => queues::run(&place, &arguments),
        Experiment::Hostile(arguments) => hostile::run(&place, &arguments),
        Experiment::ExactlyOnce(arguments) => exactly_once::run(&place, &arguments),
        Experiment::Equality(arguments) => equality::run(&place, &arguments),
        Experiment::Compaction(arguments) => compaction::run(&place, &arguments),
        Experiment::Commands => commands::run(&place),
        Experiment::Documents => documents::run(&place),
        Experiment::Soak(arguments) => soak::run(&place, &arguments),
        Experiment::Record(arguments) => record::run(&arguments),
    });
    match outcome {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("perf: {failure}");
            ExitCode::FAILURE
        }
    }
}
