//! `cargo acceptance large-machine`: checks one broker with many shards or several disks.
//!
//! The suite does not need such a machine. Its shards share the cores, so it counts their messages
//! and copies and does not time them. Its disks are loop devices, so those parts need root.

mod balance;
mod crossing;
mod disks;
mod full_shards;
mod many_partitions;
mod slow_partitions;

use std::net::SocketAddr;
use std::path::Path;
use std::time::Duration;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::load::Loadgen;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::process::Server;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, eventually, free_ports, http};

use crate::broker::{Kind, Setup};
use crate::cluster::harness::{comma_separated, require, words};
use crate::cluster::sandbox;
use crate::promises::Promises;

/// The options of `cargo acceptance large-machine`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Parts to run. All but crossing, many-partitions, skew and pair need root
    #[arg(long, value_delimiter = ',')]
    #[arg(default_value = "crossing,throttled-disks,frozen-disk,slow-partitions,many-partitions,\
        skew,pair,slow-core,busy-coordinator,common-quota,full-volume")]
    parts: Vec<Part>,
    /// The numbers of shards in the part crossing. Each shard may take 64 MiB of memory
    #[arg(long, value_delimiter = ',', default_value = "2,8,32,64")]
    #[arg(value_parser = clap::value_parser!(u16).range(2..))]
    shards: Vec<u16>,
    /// The number of topics in the part many-partitions. Each has 5,000 partitions
    #[arg(long, default_value_t = 10, value_parser = clap::value_parser!(u16).range(1..))]
    topics: u16,
    /// The numbers of shards in the part skew
    #[arg(long, value_delimiter = ',', default_value = "8,32")]
    skew_shards: Vec<u16>,
    /// For how many minutes the part skew goes on after the shards are balanced
    #[arg(long, default_value_t = 10)]
    rest_minutes: u64,
}

#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Part {
    /// Count the bus messages and the copies that a produce request costs
    Crossing,
    /// Write to one disk and to two disks that are each limited to the same rate
    ThrottledDisks,
    /// Write to three disks while one of them is frozen
    FrozenDisk,
    /// Count the disk operations for 1,000 slow partitions, beside Apache Kafka
    SlowPartitions,
    /// Time the stop and the recovery of one shard with 50,000 slow partitions
    ManyPartitions,
    /// Let the broker balance the workload skewed, and watch whether it then comes to rest
    Skew,
    /// Let the broker separate two busy zstd partitions that begin on the same shard
    Pair,
    /// Give one of four shards a third of the others' speed
    SlowCore,
    /// Fill one of four shards with the offset commits of one group
    BusyCoordinator,
    /// Count the moves of eight shards that share a CPU quota which is too small
    CommonQuota,
    /// Count the moves on a volume that is too slow
    FullVolume,
}

/// Runs the parts. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    if arguments.parts.contains(&Part::SlowPartitions) {
        Kafka::fetch(workspace)?;
    }
    let with_root =
        [Part::ThrottledDisks, Part::FrozenDisk, Part::SlowPartitions, Part::FullVolume];
    if arguments.parts.iter().any(|part| with_root.contains(part)) {
        sandbox::enter(Vec::new())?;
    }
    let machine = Machine::read(workspace)?;
    let mut promises = Promises::default();
    for part in &arguments.parts {
        let outcome = match part {
            Part::Crossing => crossing::count(workspace, &arguments.shards, &mut promises),
            Part::ThrottledDisks => disks::throttle(workspace, &mut promises),
            Part::SlowPartitions => slow_partitions::count(workspace, &mut promises),
            Part::ManyPartitions => {
                many_partitions::measure(workspace, arguments.topics, &mut promises)
            }
            Part::Skew => arguments.skew_shards.iter().try_for_each(|shards| {
                let rest = Duration::from_secs(60 * arguments.rest_minutes);
                balance::spread(workspace, *shards, rest, &mut promises)
            }),
            Part::Pair => balance::separate(workspace, &mut promises),
            Part::SlowCore => full_shards::slow_core(workspace, &mut promises),
            Part::BusyCoordinator => full_shards::busy_coordinator(workspace, &mut promises),
            Part::CommonQuota => full_shards::common_quota(workspace, &mut promises),
            Part::FullVolume => full_shards::full_volume(workspace, &mut promises),
            Part::FrozenDisk => disks::freeze(workspace, &mut promises),
        };
        outcome.map_err(|failure| format!("{}: {failure}", promises.part))?;
    }
    promises.report(workspace, &machine, "large-machine")
}

/// A running broker whose shards are not pinned to cores.
struct Broker {
    server: Server,
    http: SocketAddr,
    loadgen: Loadgen,
}

impl Broker {
    /// Starts a broker and waits until it is ready. Its log file goes into `folder`.
    fn start(
        workspace: &Workspace,
        folder: &Path,
        shards: u16,
        log_dirs: &[impl AsRef<Path>],
    ) -> Result<Broker, Failure> {
        Broker::start_with(workspace, folder, shards, log_dirs, &[])
    }

    /// Like [`Broker::start`], with these further `settings`.
    fn start_with(
        workspace: &Workspace,
        folder: &Path,
        shards: u16,
        log_dirs: &[impl AsRef<Path>],
        settings: &[&str],
    ) -> Result<Broker, Failure> {
        let http = free_ports(1);
        let mebibytes = (64 * u32::from(shards)).max(512);
        let flags = format!("--cpus none --memory {mebibytes}M --http-listen {http}");
        let log_dirs = comma_separated(log_dirs.iter().map(|it| it.as_ref().display()));
        let log_dirs = format!("log.dirs={log_dirs}");
        let setup = Setup {
            settings: &[&[&*log_dirs], settings].concat(),
            arguments: &words(&flags),
            ..Setup::new(workspace, Kind::Ringlog { shards }, folder)
        };
        let server = setup.start()?;
        eventually(|| require(http::get(http, "/ready")?.0 == 200, "the broker is not ready"))?;
        Ok(Broker { server, http, loadgen: Loadgen::new(workspace.binaries(), None) })
    }

    fn metrics(&self) -> Result<Page, Failure> {
        // On a slow machine, a shard may miss the HTTP thread's deadline.
        eventually(|| Page::scrape(self.http))
    }
}
