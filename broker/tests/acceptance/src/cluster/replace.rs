//! Three nodes that are brokers and controllers change their program under load, one at a time and
//! on their own directories, and then change back. So the quorum has every mix of Ringlog and
//! Apache voters on the way.

use ringlog_testkit::Failure;
use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::workspace::Workspace;

use super::harness::{Cluster, Kind, Options, Quorum, Topology, require};
use super::replicas::{self, Until};
use super::tools;
use super::workload::{ClientErrors, PROTOCOLS, Workload};
use crate::promises::Promises;

/// The options of `cargo acceptance cluster replace`.
#[derive(clap::Args)]
pub struct Arguments {
    /// The program that founds the cluster
    #[arg(long, default_value = "kafka")]
    first: Kind,
    /// Let the configuration name the voters (kraft.version 0)
    #[arg(long)]
    static_voters: bool,
    /// Run this older version of Apache Kafka, such as 3.9.2. It founds the cluster
    #[arg(long, value_name = "VERSION", conflicts_with = "first")]
    kafka: Option<String>,
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "replace";
    let first = arguments.first;
    let second = if first == Kind::Kafka { Kind::Ringlog } else { Kind::Kafka };
    let quorum = if arguments.static_voters { Quorum::CombinedStatic } else { Quorum::Combined };
    let topology = Topology { quorum, ..Topology::of(&[first; 3]) };
    let version = arguments.kafka.as_deref();
    let apache = version.map(|version| Kafka::fetch_version(workspace, version)).transpose()?;
    let mut cluster =
        Cluster::start(workspace, &topology, Options { apache, ..Options::default() })?;
    // By default, Kafka 3 has only the classic protocol of groups.
    let is_classic = version.is_some_and(|version| version.starts_with("3."));
    let protocols = if is_classic { &["classic"] } else { PROTOCOLS };
    let mut workload = Workload::start(&mut cluster, protocols)?;
    for (round, kind) in [second, first].into_iter().enumerate() {
        for id in cluster.ids() {
            cluster.stop_broker(id)?;
            let start = cluster.start_broker(id, kind)?;
            cluster.elect_preferred()?;
            let (active, epoch) = cluster.await_quorum()?;
            cluster.create_topic(&format!("after-{round}-{id}"), "--partitions 2")?;
            ask_controllers(&mut cluster)?;
            workload.await_progress(&mut cluster)?;
            let leader = format!("{:?} {active} leads epoch {epoch}", cluster.kind(active));
            println!("  node {id} is {kind:?} now, and {leader}");
            promises.note(
                &format!("node {id} becomes {kind:?}"),
                format!("serves after {start:.1?}; {leader}"),
            );
        }
        replicas::compare(&mut cluster, Until::HighWatermark, promises)?;
    }
    promises.part = "end";
    let stall_ms = workload.history.longest_stall_ms(0..u64::MAX);
    promises.note("longest stall of writes", format!("{stall_ms} ms"));
    workload.finish(&mut cluster, ClientErrors::Forbidden, promises)?;
    replicas::finish(cluster, promises)
}

/// Runs those of Kafka's tools that can talk to the controllers directly.
fn ask_controllers(cluster: &mut Cluster<'_>) -> Result<(), Failure> {
    for (class, command, arguments, word, count) in [
        (tools::QUORUM, "", "describe --replication", "Follower", 2),
        (tools::FEATURES, "", "describe", "metadata.version", 1),
        (tools::CLUSTER, "list-endpoints", "", "controller", 3),
    ] {
        let text = cluster.controller_tool(class, command, arguments)?;
        require(text.matches(word).count() == count, text)?;
    }
    Ok(())
}
