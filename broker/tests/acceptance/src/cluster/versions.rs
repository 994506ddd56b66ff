//! A cluster of the oldest metadata version is upgraded step by step under load. At each step,
//! every broker leads and follows every partition, and a Ringlog is restarted.

use ringlog_testkit::Failure;
use ringlog_testkit::workspace::Workspace;

use super::harness::{Cluster, Kind, Options, Topology};
use super::replicas::{self, Until};
use super::tools;
use super::workload::{ClientErrors, Workload};
use crate::promises::Promises;

/// Metadata version 7, with transaction version 0.
const OLDEST_RELEASE: &str = "3.3-IV3";
const UPGRADES: [&str; 12] = [
    "metadata.version=19",
    "metadata.version=21",
    "metadata.version=25",
    "transaction.version=1",
    "metadata.version=27",
    "transaction.version=2",
    "eligible.leader.replicas.version=1",
    "metadata.version=30",
    "share.version=1",
    "streams.version=1",
    "metadata.version=33",
    "share.version=2",
];

/// Runs the experiment.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "metadata.version=7";
    let topology = Topology::of(&[Kind::Ringlog, Kind::Ringlog, Kind::Kafka]);
    let options = Options { release: Some(OLDEST_RELEASE), ..Options::default() };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    let mut workload = Workload::start(&mut cluster, &["classic"])?;
    exercise(&mut cluster, &mut workload, promises)?;
    for upgrade in UPGRADES {
        promises.part = upgrade;
        print!("{}", cluster.tool(tools::FEATURES, &format!("upgrade --feature {upgrade}"))?);
        exercise(&mut cluster, &mut workload, promises)?;
    }
    promises.part = "end";
    workload.finish(&mut cluster, ClientErrors::Forbidden, promises)?;
    replicas::finish(cluster, promises)
}

fn exercise(
    cluster: &mut Cluster<'_>,
    workload: &mut Workload,
    promises: &mut Promises,
) -> Result<(), Failure> {
    // Broker 2 is never restarted: it learns of every upgrade while it runs.
    let restart = cluster.stop_broker(1)? + cluster.start_broker(1, Kind::Ringlog)?;
    promises.note("stop and start of a Ringlog", format!("{restart:.1?}"));
    for _ in cluster.ids() {
        cluster.reassign(|it| it.replicas.rotate_left(1))?;
        workload.await_progress(cluster)?;
    }
    replicas::compare(cluster, Until::HighWatermark, promises)
}
