//! The first copy of 100 partitions over a link of 50 MB/s with a round trip of 80 ms.

use std::sync::atomic::AtomicU32;
use std::time::Duration;

use ringlog_testkit::Failure;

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

/// Kafka's default send buffer of 100 KB limits each connection on a long link.
const SOURCES: [(&str, &[&str]); 2] =
    [("Kafka's defaults", &[]), ("socket.send.buffer.bytes=-1", &["socket.send.buffer.bytes=-1"])];

pub fn run(tools: &Tools<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "link";
    let options = Options {
        settings: vec!["default.replication.factor=1", "min.insync.replicas=1"],
        is_sandboxed: true,
        resources: Some(Resources { memory_mib: 1024, shards: 1 }),
        // Only the packets to the broker are delayed.
        peer_network: Some(PeerNetwork { delay: ROUND_TRIP, bottleneck: Some(&LINK) }),
        ..Options::default()
    };
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog]) };
    let cluster = Cluster::start(tools.workspace, &topology, options)?;
    cluster.sandbox().add_controller(FIRST_CONTROLLER)?;
    let ip = sandbox::host(FIRST_CONTROLLER).into();
    let target = cluster.bootstrap();
    for (name, settings) in SOURCES {
        let plan = SourcePlan { ip, is_measured: true, settings, ..SourcePlan::SINGLE };
        let source = Source::start(tools, plan)?;
        let backlog = Backlog::write(tools, &source, "far", "--partitions 100 --messages 800000")?;
        tools.ringlog(&target, &format!("mirror create old --topics far {}", source.flags()?))?;
        let rate = backlog.watch_copy(cluster.any_address(), &[])?.megabytes_per_second;
        let percent = 100.0 * rate * 1e6 / f64::from(LINK.bytes_per_second);
        let what = format!("use of the link, with {name}");
        promises.of_speed(|promises| promises.at_least(&what, percent, 90.0, "%"));
        tools.ringlog(&target, "mirror delete old --delete-topics --yes")?;
    }
    Ok(())
}
