//! `cargo acceptance cluster`: runs Ringlog and Apache brokers as processes in one KRaft cluster.
//! `--quorum` chooses whose controllers it has.
//!
//! Every experiment ends by waiting for full ISRs and comparing the `.log` bytes of all replicas.
//! Use `--brokers kafka,kafka,kafka` to validate an experiment itself against Apache Kafka.

mod admin;
mod bad_input;
mod bench;
pub(super) mod cable;
pub(super) mod chaos;
mod clients;
mod distance;
mod drain;
mod failover;
mod grow;
pub(super) mod harness;
mod history;
mod image;
mod late_marker;
mod log_dirs;
mod migrate;
mod monitoring;
pub(super) mod relay;
mod repair;
mod replace;
pub(super) mod replicas;
pub(super) mod sandbox;
mod saturation;
mod secured;
mod stalls;
mod takeover;
pub(super) mod tools;
mod upgrade;
mod versions;
pub(super) mod word_count;
mod workload;

use std::thread::sleep;
use std::time::Duration;

use harness::{Cluster, Options, Topology};
use ringlog_loadgen::interrupt;
use ringlog_testkit::Failure;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;

use crate::promises::Promises;

/// The subcommands.
#[derive(clap::Subcommand)]
pub enum Experiment {
    /// Start a cluster and leave it running until Ctrl-C
    Up(Topology),
    /// Client libraries, Kafka's tools, Kafka Streams, and coordinators that move
    Clients(clients::Arguments),
    /// Replace three Apache brokers by Ringlogs under load, and back
    Migrate,
    /// Replace three combined Apache nodes by Ringlogs under load, on their directories, and back
    Replace(replace::Arguments),
    /// Upgrade three nodes from an older Ringlog under load, one at a time, and roll them back
    Upgrade(upgrade::Arguments),
    /// Add a fourth node under load, and check that the cluster balances itself
    Grow,
    /// Empty one of three brokers with `ringlog cluster decommission`, and balance them again
    Drain(Topology),
    /// How soon writes go on after a leader is killed or paused
    Failover(failover::Arguments),
    /// Time, memory and CPU for creating many partitions, failing over and restarting
    Scale(failover::ScaleArguments),
    /// Compare the metadata that Apache Kafka's controller and Ringlog's make of the same requests
    Image,
    /// Check that busy cores and a busy disk fence no broker and cause no election
    Saturation(saturation::Arguments),
    /// Kills, pauses, network faults and slow disks under load (needs root, iproute2 and nftables)
    Chaos(chaos::Arguments),
    /// Hold up a transaction marker, which must not end the next transaction (needs root)
    LateMarker,
    /// Replication over a long link, with many shards (needs root)
    Distance,
    /// Rate, latency and CPU of three Ringlogs, against three Apache brokers or against Fetch
    Bench(bench::Arguments),
    /// Check the lag, the alerts and the dashboard with a real Prometheus (needs root)
    Monitoring(monitoring::Arguments),
    /// Flip a bit in each of three replicas; a consumer must read everything
    Repair(Topology),
    /// How long writes stall with thousands of partitions, and when a follower's disk fails
    Stalls(stalls::Arguments),
    /// Raise metadata.version and transaction.version under load
    Versions,
    /// Wrong ids, foreign directories, absent controllers, takeovers
    BadInput,
    /// Take over an Apache broker with three log directories, compare the tools, and hand it back
    LogDirs,
}

/// Runs an experiment. Returns an error if a check failed.
pub fn run(workspace: &Workspace, experiment: &Experiment) -> Result<(), Failure> {
    let mut promises = Promises::default();
    let (name, outcome) = match experiment {
        Experiment::Up(topology) => return up(workspace, topology),
        Experiment::Clients(it) => ("clients", clients::run(workspace, it, &mut promises)),
        Experiment::Migrate => ("migrate", migrate::run(workspace, &mut promises)),
        Experiment::Replace(it) => ("replace", replace::run(workspace, it, &mut promises)),
        Experiment::Upgrade(it) => ("upgrade", upgrade::run(workspace, it, &mut promises)),
        Experiment::Grow => ("grow", grow::run(workspace, &mut promises)),
        Experiment::Drain(it) => ("drain", drain::run(workspace, it, &mut promises)),
        Experiment::Failover(it) => ("failover", failover::run(workspace, it, &mut promises)),
        Experiment::Scale(it) => ("scale", failover::scale(workspace, it, &mut promises)),
        Experiment::Image => ("image", image::run(workspace, &mut promises)),
        Experiment::Saturation(it) => ("saturation", saturation::run(workspace, it, &mut promises)),
        Experiment::Chaos(it) => ("chaos", chaos::run(workspace, it, &mut promises)),
        Experiment::LateMarker => ("late-marker", late_marker::run(workspace, &mut promises)),
        Experiment::Distance => ("distance", distance::run(workspace, &mut promises)),
        Experiment::Bench(it) => (it.name(), bench::run(workspace, it, &mut promises)),
        Experiment::Monitoring(it) => ("monitoring", monitoring::run(workspace, it, &mut promises)),
        Experiment::Repair(it) => ("repair", repair::run(workspace, it, &mut promises)),
        Experiment::Stalls(it) => ("stalls", stalls::run(workspace, it, &mut promises)),
        Experiment::Versions => ("versions", versions::run(workspace, &mut promises)),
        Experiment::BadInput => ("bad-input", bad_input::run(workspace, &mut promises)),
        Experiment::LogDirs => ("log-dirs", log_dirs::run(workspace, &mut promises)),
    };
    outcome.map_err(|failure| format!("{}: {failure}", promises.part))?;
    promises.report(workspace, &Machine::read(workspace)?, &format!("cluster-{name}"))
}

fn up(workspace: &Workspace, topology: &Topology) -> Result<(), Failure> {
    let cluster = Cluster::start(workspace, topology, Options::default())?;
    println!("--bootstrap-server {}", cluster.bootstrap());
    println!("--join {}", cluster.controller_addresses());
    println!("logs and data, until Ctrl-C: {}", cluster.folder().display());
    interrupt::watch()?;
    while !interrupt::was_asked() {
        sleep(Duration::from_millis(100));
    }
    Ok(())
}
