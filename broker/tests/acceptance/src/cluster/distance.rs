//! The rate of one partition between two distant brokers.

use std::iter::repeat_n;
use std::time::Duration;

use ringlog_testkit::Failure;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::load::Report;
use ringlog_testkit::workspace::Workspace;

use super::cable::PeerNetwork;
use super::harness::{Cluster, Kind, Options, Quorum, Resources, Topology, comma_separated, words};
use super::{replicas, sandbox};
use crate::promises::Promises;

/// With this window, a shard needs only [`MEMORY_MIB_PER_SHARD`].
const SETTINGS: [&str; 2] = ["min.insync.replicas=1", "replica.fetch.response.max.bytes=4194304"];
const MEMORY_MIB_PER_SHARD: u32 = 64;

/// Runs the experiment. Needs root and iproute2.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    Kafka::fetch(workspace)?;
    sandbox::enter(Vec::new())?;
    one_partition(workspace, promises)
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
    let network = PeerNetwork { delay: Duration::from_millis(30), bottleneck: None };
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
