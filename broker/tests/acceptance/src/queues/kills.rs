//! Kills brokers and workers in turn, while the workers empty a queue on three Ringlog nodes.
//!
//! A part of the jobs is written for each kill, which comes while the workers do that part.

use std::time::Instant;

use fastrand::Rng;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, now_ms};

use super::Arguments;
use super::workers::{self, Workers};
use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology};
use crate::cluster::replicas;
use crate::promises::Promises;

/// The controller misses a killed broker soon, so that many kills fit into a few minutes.
const SESSION: [&str; 2] = ["broker.session.timeout.ms=3000", "broker.heartbeat.interval.ms=500"];
/// A worker holds its jobs for most of the time, so that a kill finds some in flight.
const WORK_MS: u32 = 40;

/// Runs the part.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let jobs = arguments.jobs.unwrap_or(arguments.size(60_000, 1_000_000));
    let kills = arguments.kills.unwrap_or(arguments.size(6, 50));
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let settings = [&workers::SETTINGS[..], &SESSION].concat();
    let mut cluster =
        Cluster::start(workspace, &topology, Options { settings, ..Options::default() })?;
    cluster.probe()?;
    let mut workers = Workers::start(&cluster, WORK_MS)?;
    let mut random = Rng::with_seed(arguments.seed);
    let began = Instant::now();
    for kill in 1..=kills {
        let share = (jobs - workers.ledger.written()) / (kills + 1 - kill);
        workers.fill(&cluster, share)?;
        workers.await_jobs(&mut cluster, random.u32(share / 4..=share * 3 / 4))?;
        let victim = if kill % 2 == 1 {
            workers.replace_one(&cluster)?;
            "a worker".into()
        } else {
            let id = random.u8(1..=3);
            let killed = now_ms();
            cluster.kill_broker(id)?;
            cluster.start_broker(id, Kind::Ringlog)?;
            // Without this, one broker would soon lead everything, and most kills would miss it.
            cluster.elect_preferred()?;
            workers.outage_since(killed);
            format!("broker {id}")
        };
        let done = workers.ledger.done;
        let seconds = began.elapsed().as_secs();
        println!("  kill {kill} hit {victim}, at {done} jobs; {seconds} s have passed");
    }
    promises.note("kills", format!("{} of brokers, {} of workers", kills / 2, kills.div_ceil(2)));
    workers.finish(&mut cluster, promises)?;
    replicas::finish(cluster, promises)
}
