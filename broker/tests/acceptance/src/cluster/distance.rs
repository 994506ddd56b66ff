//! Replication between two distant brokers: the rate of one partition, and what a returning broker
//! costs the producers of other topics.

use std::iter::repeat_n;
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::load::Report;
use ringlog_testkit::workspace::Workspace;

use super::cable::PeerNetwork;
use super::harness::{
    Cluster, Kind, Options, Quorum, Resources, Topology, comma_separated, require, words,
};
use super::{replicas, sandbox};
use crate::promises::Promises;

/// With this window, a shard needs only [`MEMORY_MIB_PER_SHARD`].
const SETTINGS: [&str; 2] = ["min.insync.replicas=1", "replica.fetch.response.max.bytes=4194304"];
const MEMORY_MIB_PER_SHARD: u32 = 64;

/// Runs the experiment. Needs root and iproute2.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    Kafka::fetch(workspace)?;
    sandbox::enter(Vec::new())?;
    one_partition(workspace, promises)?;
    catch_up(workspace, promises)
}

fn resources(shards: u8) -> Resources {
    Resources { memory_mib: MEMORY_MIB_PER_SHARD * u32::from(shards), shards }
}

/// Starts two brokers. Broker 1 leads the `topics`, which are given with their partitions.
fn start<'a>(
    workspace: &'a Workspace,
    shards: u8,
    network: PeerNetwork,
    topics: [(&str, usize); 2],
) -> Result<Cluster<'a>, Failure> {
    let options = Options {
        settings: SETTINGS.into(),
        is_sandboxed: true,
        resources: Some(resources(shards)),
        peer_network: Some(network),
        ..Options::default()
    };
    let topology = Topology { quorum: Quorum::Ringlog, ..Topology::of(&[Kind::Ringlog; 2]) };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    for (topic, partitions) in topics {
        let assignment = comma_separated(repeat_n("1:2", partitions));
        cluster.create_topic(topic, &format!("--replica-assignment {assignment}"))?;
    }
    Ok(cluster)
}

fn produce(cluster: &Cluster<'_>, load: &str) -> Result<Report, Failure> {
    cluster.loadgen.run("produce", cluster.address(1), &words(load))
}

/// The follower has one shard, so its link reaches the idle partitions on all shards of the leader.
fn one_partition(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "one partition, 60 ms";
    let network = PeerNetwork { delay: Duration::from_millis(30), bytes_per_second: None };
    let mut cluster = start(workspace, 1, network, [("busy", 1), ("idle", 64)])?;
    let mut rate_of_one = None;
    for shards in [1, 8, 32] {
        cluster.use_resources(resources(shards));
        cluster.stop_broker(1)?;
        cluster.start_broker(1, Kind::Ringlog)?;
        cluster.await_full_isrs()?;
        cluster.elect_preferred()?;
        let load = "--topic busy --acks all --producers 16 --inflight 5 --warmup 2 --duration 6";
        let rate = produce(&cluster, load)?.megabytes_per_second;
        let goal = 0.9 * *rate_of_one.get_or_insert(rate);
        promises.of_speed(|it| {
            it.at_least(&format!("rate with --shards {shards}"), rate, goal, "MB/s")
        });
    }
    replicas::finish(cluster, promises)
}

fn catch_up(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "catch-up, 5 MB/s and 30 ms";
    let network =
        PeerNetwork { delay: Duration::from_millis(15), bytes_per_second: Some(5_000_000) };
    let mut cluster = start(workspace, 4, network, [("quiet", 1), ("backlog", 16)])?;
    let quiet_p99_ms = |cluster: &Cluster<'_>, seconds: u32| -> Result<f64, Failure> {
        let load = format!(
            "--topic quiet --acks all --rate 100 --batch-messages 1 --producers 8 --inflight 5 \
             --warmup 0 --duration {seconds}"
        );
        Ok(produce(cluster, &load)?.latency.ok_or("there is no latency")?.p99_us / 1e3)
    };
    promises.note("p99 on an idle link", format!("{:.0} ms", quiet_p99_ms(&cluster, 5)?));

    cluster.stop_broker(2)?;
    let load = "--topic backlog --message-bytes 100 --rate 250000 --warmup 0 --duration 4";
    let megabytes = 4.0 * produce(&cluster, load)?.megabytes_per_second;
    cluster.start_broker(2, Kind::Ringlog)?;
    let began = Instant::now();
    cluster.wait_until("the quiet topic is in sync", |cluster| {
        let all = cluster.partitions_at(1)?;
        require(all.iter().any(|it| it.topic == "quiet" && it.isr.len() == 2), "it is not")
    })?;
    let p99_ms = quiet_p99_ms(&cluster, 15)?;
    cluster.await_full_isrs()?;
    let rate = megabytes / began.elapsed().as_secs_f64();
    promises.of_speed(|it| {
        it.at_most("p99 during the catch-up", p99_ms, 150.0, "ms");
        it.at_least("rate of the catch-up", rate, 4.0, "MB/s");
    });
    replicas::finish(cluster, promises)
}
