//! The first copy of 100 partitions over a link of 50 MB/s with a round trip of 80 ms.

use std::sync::atomic::AtomicU32;
use std::time::Duration;

use ringlog_testkit::Failure;
use ringlog_testkit::load::Running;

use super::Tools;
use super::source::{Source, SourcePlan};
use super::speed::Backlog;
use crate::cluster::cable::{Bottleneck, PeerNetwork};
use crate::cluster::harness::{
    Cluster, FIRST_CONTROLLER, Kind, Options, Quorum, Resources, Topology,
};
use crate::cluster::sandbox;
use crate::promises::Promises;

const ROUND_TRIP: Duration = Duration::from_millis(80);
static LINK: Bottleneck =
    Bottleneck { bytes_per_second: 50_000_000, queue: ROUND_TRIP, detour_ms: AtomicU32::new(0) };

pub fn run(tools: &Tools<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "link";
    let options = Options {
        settings: vec!["default.replication.factor=1", "min.insync.replicas=1"],
        is_sandboxed: true,
        resources: Some(Resources { memory_mib: 1024, shards: 1 }),
        // Only the packets to the broker are delayed.
        peer_network: Some(PeerNetwork { delay: ROUND_TRIP, bottleneck: Some(&LINK) }),
        ..tools.target_options()?
    };
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog]) };
    let cluster = Cluster::start(tools.workspace, &topology, options)?;
    cluster.sandbox().add_controller(FIRST_CONTROLLER)?;
    let ip = sandbox::host(FIRST_CONTROLLER).into();
    // Kafka has its default send buffer of 100 KB, which limits each connection on a long link.
    let source = Source::start(tools, SourcePlan { ip, is_measured: true, ..SourcePlan::SINGLE })?;
    let backlog = Backlog::write(tools, &source, "far", "--partitions 100 --messages 5000000")?;
    // All of the copy counts, with its start. Megabytes are on their way at any later moment.
    let create = format!("mirror create old --topics far {}", source.flags()?);
    let _command = Running::start(&mut tools.ringlog_command(&cluster.bootstrap(), &create))?;
    let rate = backlog.watch_copy(cluster.any_address(), &[], 0)?.megabytes_per_second;
    let percent = 100.0 * rate * 1e6 / f64::from(LINK.bytes_per_second);
    promises.of_speed(|promises| promises.at_least("use of the link", percent, 90.0, "%"));
    Ok(())
}
