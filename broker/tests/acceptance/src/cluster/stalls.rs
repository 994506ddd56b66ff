//! Measures how long producers with acks=all stall in a cluster of realistic size: with thousands
//! of partitions, after a leader dies, after an election under load, and when a disk fails.
//!
//! The times depend on the machine, so they are only reported. The same situations are checked
//! against limits in simulated time, in `broker/tests/sim/stories/replication.rs`.

use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::load::Running;
use ringlog_testkit::process::Signal;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use super::harness::{Cluster, Options, Partition, Topology, comma_separated, require, words};
use super::{replicas, tools};
use crate::connection::Connection;
use crate::promises::Promises;

/// Longer than a leader holds an idle follower's fetch (`replica.fetch.wait.max.ms`).
const FETCH_IS_ANSWERED: Duration = Duration::from_millis(700);
/// Kafka's default. Without it, a Ringlog controller fences a broker after 2 s, which is less than
/// [`dead_leader`] pauses the next leader.
const SESSION_TIMEOUT: &str = "broker.session.timeout.ms=9000";

/// The options of `cargo acceptance cluster stalls`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    topology: Topology,
    /// Partitions of the leader that dies
    #[arg(long, default_value_t = 5000)]
    partitions: i32,
}

/// Runs the experiment. Needs root, and a file system with `chattr +i`.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "stalls";
    let options = Options { settings: vec![SESSION_TIMEOUT], ..Options::default() };
    let mut cluster = Cluster::start(workspace, &arguments.topology, options)?;
    cluster.probe()?;
    election_under_load(&mut cluster, promises)?;
    failed_follower(&mut cluster, promises)?;
    let all = create(&mut cluster, "wide", arguments.partitions)?;
    for count in [500, 2000] {
        wide_request(&cluster, &all[..count.min(all.len())], promises)?;
    }
    dead_leader(&mut cluster, &all, promises)?;
    replicas::finish(cluster, promises)
}

/// Creates a topic whose partitions all have the replicas 1, 2 and 3, in this order, and writes to
/// each partition once. Returns the partitions' indexes.
fn create(cluster: &mut Cluster<'_>, topic: &str, partitions: i32) -> Result<Vec<i32>, Failure> {
    let assignment = comma_separated((0..partitions).map(|_| "1:2:3"));
    cluster.create_topic(topic, &format!("--replica-assignment {assignment}"))?;
    let all: Vec<i32> = (0..partitions).collect();
    write_everywhere(cluster, 1, topic, &all)?;
    Ok(all)
}

/// Writes one record to each partition with acks=all, retrying failures. Returns the time taken.
fn write_everywhere(
    cluster: &mut Cluster<'_>,
    leader: u8,
    topic: &str,
    partitions: &[i32],
) -> Result<Duration, Failure> {
    let mut connection = Connection::open(cluster.address(leader))?;
    let mut left = partitions.to_vec();
    cluster.wait_until("acks=all works everywhere", |_| {
        left = connection.write_to_each(topic, &left, -1)?;
        require(left.is_empty(), format!("{} partitions fail", left.len()))
    })
}

fn wide_request(
    cluster: &Cluster<'_>,
    partitions: &[i32],
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut connection = Connection::open(cluster.address(1))?;
    sleep(FETCH_IS_ANSWERED);
    let before = cluster.server(1).task().cpu_time()?;
    let failed = connection.write_to_each("wide", partitions, -1)?;
    require(failed.is_empty(), "a write has failed")?;
    sleep(FETCH_IS_ANSWERED);
    let cpu = cluster.server(1).task().cpu_time()? - before;
    let what = format!("leader's CPU for one request to {} partitions", partitions.len());
    promises.note(&what, format!("{cpu:.2?}"));
    Ok(())
}

/// Kills the leader while broker 3 is one record ahead of the next leader, broker 2, everywhere.
fn dead_leader(
    cluster: &mut Cluster<'_>,
    partitions: &[i32],
    promises: &mut Promises,
) -> Result<(), Failure> {
    cluster.server(2).signal(Signal::STOP)?;
    sleep(FETCH_IS_ANSWERED);
    Connection::open(cluster.address(1))?.write_to_each("wide", partitions, 1)?;
    sleep(2 * FETCH_IS_ANSWERED);
    let kind = cluster.kind(1);
    cluster.kill_broker(1)?;
    cluster.server(2).signal(Signal::CONT)?;
    let is_wide = |it: &&Partition| it.topic == "wide";
    cluster.wait_until("broker 2 leads", |cluster| {
        let all = cluster.partitions_at(2)?;
        require(all.iter().filter(is_wide).all(|it| it.leader == Some(2)), "it does not")
    })?;
    let time = write_everywhere(cluster, 2, "wide", partitions)?;
    promises.note("acks=all everywhere, from the election of a follower", format!("{time:.1?}"));
    let shrunk = cluster.partitions_at(2)?.iter().filter(|it| it.isr.len() < 2).count();
    promises.note("partitions whose healthy follower has left the ISR", shrunk.to_string());
    cluster.start_broker(1, kind).map(drop)
}

/// Moves the leadership of 600 partitions while the leader has records that no follower has yet.
fn election_under_load(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let all = create(cluster, "loaded", 600)?;
    let mut targets = cluster.await_full_isrs()?;
    targets.retain(|it| it.topic == "loaded");
    for it in &mut targets {
        it.replicas = vec![2, 1, 3];
    }
    cluster.reassignment("--execute", &targets)?;
    let load = "--topic loaded --acks 1 --batch-messages 10 --partitions-per-request 600 \
                --producers 1 --inflight 2 --rate 200000 --duration 120";
    let mut command = cluster.loadgen.command("produce", cluster.address(1), &words(load));
    let load = Running::start(&mut command)?;
    sleep(Duration::from_secs(3));
    let began = Instant::now();
    cluster.tool(tools::ELECTION, "--election-type PREFERRED --all-topic-partitions")?;
    write_everywhere(cluster, 2, "loaded", &all)?;
    let time = began.elapsed();
    promises.note("preferred election of 600 partitions under load", format!("{time:.1?}"));
    // The load generator may have given up during the election.
    let _ = load.stop();
    Ok(())
}

fn failed_follower(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    let all = create(cluster, "failing", 1)?;
    let segment = cluster.data(3).join("failing-0/00000000000000000000.log");
    let chattr = |flag: &str| process::run("chattr", [flag.as_ref(), segment.as_os_str()]);
    chattr("+i")?;
    let time = write_everywhere(cluster, 1, "failing", &all).and_then(|_| {
        // The follower's journal takes the first record. Its segment fails within a second.
        std::thread::sleep(Duration::from_secs(2));
        write_everywhere(cluster, 1, "failing", &all)
    });
    chattr("-i")?;
    promises.note("acks=all beside a follower whose disk fails", format!("{:.1?}", time?));
    cluster.await_full_isrs().map(drop)
}
