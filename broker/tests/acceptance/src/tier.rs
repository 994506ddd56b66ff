//! `cargo acceptance tier`: tiered storage with real processes and a real S3 server.
//!
//! The parts `volume`, `catch-up` and `replica` share one large partition, which is written once.
//! Every other part has a cluster and a bucket of its own.

mod catch_up;
mod large;
mod oracle;
mod replica;
mod restore;
mod stream;

use large::{Large, Sizes};
use ringlog_testkit::Failure;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;

use crate::clients::install;
use crate::cluster::{chaos, sandbox};
use crate::promises::Promises;
use crate::s3;

/// The options of `cargo acceptance tier`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Use small sizes
    #[arg(long)]
    quick: bool,
    /// Parts to run. All but oracle and restore need root
    #[arg(long, value_delimiter = ',')]
    #[arg(default_value = "volume,catch-up,replica,oracle,restore,chaos")]
    parts: Vec<Part>,
    /// The size of the large partition. The part replica needs twice as much free disk space
    /// [default: 5000; quick: 400]
    #[arg(long, value_parser = clap::value_parser!(u64).range(100..))]
    megabytes: Option<u64>,
    /// The size of its broker's file system [default: 500; quick: 128]
    #[arg(long, value_parser = clap::value_parser!(u64).range(100..))]
    disk_megabytes: Option<u64>,
    /// What the part catch-up adds to each request to the bucket
    #[arg(long, default_value_t = 30)]
    delay_ms: u64,
    /// Pairs of measurements in the part catch-up [default: 5; quick: 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pairs: Option<u32>,
    /// The length of each of those measurements [default: 8; quick: 3]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    seconds: Option<u32>,
    /// How long the part chaos injects faults [default: 30; quick: 2]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=600))]
    minutes: Option<u64>,
    /// Seed for the faults of the part chaos
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Read a partition back that is ten times as large as the broker's disk
    Volume,
    /// A consumer's rate from a distant bucket, and a producer's latency beside it
    CatchUp,
    /// How soon a new replica is in sync, with and without tiering
    Replica,
    /// Compare the answers with those of Apache Kafka's tiered storage
    Oracle,
    /// Delete all data directories, restore the cluster, and continue a consumer group
    Restore,
    /// The faults of `cargo acceptance cluster chaos --tiered`, which include killing the S3 server
    Chaos,
}

/// Runs the parts. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let has = |part| arguments.parts.contains(&part);
    let is_large = has(Part::Volume) || has(Part::CatchUp) || has(Part::Replica);
    // The sandbox has no network, so everything is downloaded first.
    s3::install(workspace)?;
    install::programs(workspace, &Kafka::fetch(workspace)?, &[install::KAFKA_CLI.into()])?;
    if has(Part::Oracle) {
        Kafka::fetch_test_plugin(workspace)?;
    }
    if has(Part::Chaos) {
        install::exactly_once(workspace, install::Python::CLUSTER)?;
    }
    if is_large || has(Part::Chaos) {
        sandbox::enter(Vec::new())?;
    }
    let machine = Machine::read(workspace)?;
    let mut promises = Promises::default();
    let outcome = run_parts(workspace, arguments, is_large, &mut promises);
    outcome.map_err(|failure| format!("{}: {failure}", promises.part))?;
    promises.report(workspace, &machine, "tier")
}

fn run_parts(
    workspace: &Workspace,
    arguments: &Arguments,
    is_large: bool,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let has = |part| arguments.parts.contains(&part);
    let or = |quick: u32, full: u32| if arguments.quick { quick } else { full };
    let begin = |promises: &mut Promises, name| {
        println!("{name}:");
        promises.part = name;
    };
    if is_large {
        begin(promises, "volume");
        let sizes = Sizes {
            partition_bytes: arguments.megabytes.unwrap_or(or(400, 5000).into()) * 1_000_000,
            disk_bytes: arguments.disk_megabytes.unwrap_or(or(128, 500).into()) * 1_000_000,
        };
        let mut large = Large::write_tiered(workspace, sizes, promises)?;
        if has(Part::Volume) {
            large.read_back(promises)?;
        }
        if has(Part::CatchUp) {
            begin(promises, "catch-up");
            let plan = catch_up::Plan {
                delay_ms: arguments.delay_ms,
                is_full_run: !arguments.quick,
                pairs: arguments.pairs.unwrap_or(or(1, 5)),
                seconds: arguments.seconds.unwrap_or(or(3, 8)),
            };
            catch_up::run(&mut large, plan, promises)?;
        }
        if has(Part::Replica) {
            begin(promises, "replica");
            replica::run(large, promises)?;
        }
    }
    if has(Part::Oracle) {
        begin(promises, "oracle");
        oracle::run(workspace, promises)?;
    }
    if has(Part::Restore) {
        begin(promises, "restore");
        restore::run(workspace, promises)?;
    }
    if has(Part::Chaos) {
        begin(promises, "chaos");
        let minutes = arguments.minutes.unwrap_or(or(2, 30).into());
        chaos::run(workspace, &chaos::Arguments::tiered(minutes, arguments.seed), promises)?;
    }
    Ok(())
}
