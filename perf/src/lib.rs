//! `cargo perf`: experiments that run brokers as processes and look at them from outside.
//!
//! | command | what it does |
//! |--|--|
//! | `run`, `first`, `matrix`, `quick` | experiments from files, with Apache Kafka |
//! | `report`, `compare` | their results once more, and what changed between two |
//! | `crash` | `kill -9` at random moments under producers; nothing acknowledged may miss |
//! | `hostile` | clients that mean harm, or too much, with well-behaved ones beside them |
//! | `exactly-once` | transactions, Kafka Streams and Kafka Connect on a broker that is killed |
//! | `equality` | compaction and retention leave what Apache Kafka's leave |
//! | `compaction` | ten million updates are compacted, and a producer's latency is measured |
//! | `documents` | the commands of the README and of the getting-started page work |
//! | `soak` | an hour at half load: memory, descriptors and latency must not drift |
//! | `record` | a proxy that keeps clients' frames as seeds for the fuzz targets |
//! | `clients` | foreign clients and Kafka's own file checker against each way of running Ringlog |
//! | `cluster` | Ringlog and Apache brokers in one KRaft cluster: clients, migration, faults |
//!
//! Everything here is a client: no Ringlog code is linked in but the load generator and `wire`.

#![forbid(unsafe_code)]
// An experiment lives in real time, on real files and sockets: it is the world that the product's
// state machines take as arguments.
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
    clients, cluster, compaction, crash, documents, equality, exactly_once, hostile, soak,
};
pub use failure::Failure;

/// Experiments with Ringlog and its peers.
#[derive(Parser)]
#[command(name = "perf", version)]
struct Arguments {
    /// Folder for data directories [default: target/perf]
    #[arg(long, global = true)]
    work: Option<PathBuf>,
    /// Folder with `ringlog` and its companions, to be used as they are [default: build them]
    #[arg(long, global = true)]
    binaries: Option<PathBuf>,
    #[command(subcommand)]
    experiment: Experiment,
}

#[derive(Subcommand)]
enum Experiment {
    /// Experiments from files in perf/experiments
    Run(bench::RunArguments),
    /// Ringlog, Apache Kafka and the ceiling of this machine in one table
    First(bench::Options),
    /// Every option of the broker, in slices
    Matrix(bench::MatrixArguments),
    /// Within three minutes: how many messages a second, at which p99.9, against Apache Kafka
    Quick(bench::Options),
    /// Make the reports of a folder of results once more
    Report(bench::ReportArguments),
    /// What changed between two folders of results, and whether it is more than noise
    Compare(bench::compare::Arguments),
    /// Kill the broker at random moments under producers; nothing acknowledged may miss
    Crash(crash::Arguments),
    /// Foreign clients and Kafka's file checker against each way of running Ringlog
    Clients(clients::Arguments),
    /// Ringlog and Apache brokers in one cluster, under Apache Kafka's controllers
    #[command(subcommand)]
    Cluster(cluster::Experiment),
    /// Clients that mean harm, or simply too much, with well-behaved ones beside them
    Hostile(hostile::Arguments),
    /// Transactions, Kafka Streams and Kafka Connect on a broker that is killed; rebalance times
    ExactlyOnce(exactly_once::Arguments),
    /// The same histories, compacted and expired by Ringlog and by Apache Kafka, must be equal
    Equality(equality::Arguments),
    /// Run the commands of the README and of the getting-started page, and check their output
    Documents,
    /// Compact ten million updates, and measure a producer's latency meanwhile
    Compaction(compaction::Arguments),
    /// Half load with retention and compaction: memory, descriptors and latency must not drift
    Soak(soak::Arguments),
    /// Keep what clients and a broker say to each other, as seeds for the fuzz targets
    Record(record::Arguments),
}

/// `cargo perf` itself, from its arguments to its exit status.
pub fn main() -> ExitCode {
    let arguments = Arguments::parse();
    let is_quick = matches!(arguments.experiment, Experiment::Quick(_));
    let place = place::Place::find(arguments.work, arguments.binaries, is_quick);
    let outcome = place.and_then(|place| match arguments.experiment {
        Experiment::Run(arguments) => bench::run(&place, &arguments),
        Experiment::First(options) => bench::run_named(&place, "first", &options),
        Experiment::Matrix(arguments) => bench::run_matrix(&place, &arguments),
        Experiment::Quick(options) => bench::run_quick(&place, &options),
        Experiment::Report(arguments) => bench::run_report(&arguments),
        Experiment::Compare(arguments) => bench::compare::run(&place, &arguments),
        Experiment::Crash(arguments) => crash::run(&place, &arguments),
        Experiment::Clients(arguments) => clients::run(&place, &arguments),
        Experiment::Cluster(experiment) => cluster::run(&place, &experiment),
        Experiment::Hostile(arguments) => hostile::run(&place, &arguments),
        Experiment::ExactlyOnce(arguments) => exactly_once::run(&place, &arguments),
        Experiment::Equality(arguments) => equality::run(&place, &arguments),
        Experiment::Compaction(arguments) => compaction::run(&place, &arguments),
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
