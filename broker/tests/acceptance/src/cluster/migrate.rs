//! Three Apache brokers under load are replaced by Ringlogs, one at a time, and back: first by
//! reassignment, then one of them in place, on its own directory.

use ringlog_testkit::Failure;
use ringlog_testkit::workspace::Workspace;

use super::harness::{Cluster, Kind, Options, Topology};
use super::replicas::{self, Until};
use super::workload::{ClientErrors, PROTOCOLS, Workload};
use crate::promises::Promises;

const APACHE_IDS: [u8; 3] = [1, 2, 3];
const RINGLOG_IDS: [u8; 3] = [4, 5, 6];
const SWAPPED_ID: u8 = 2;

/// Runs the experiment.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "reassignment";
    let mut cluster =
        Cluster::start(workspace, &Topology::of(&[Kind::Kafka; 3]), Options::default())?;
    let mut workload = Workload::start(&mut cluster, PROTOCOLS)?;
    for (from, to, kind) in
        [(APACHE_IDS, RINGLOG_IDS, Kind::Ringlog), (RINGLOG_IDS, APACHE_IDS, Kind::Kafka)]
    {
        for (old, new) in from.into_iter().zip(to) {
            cluster.start_broker(new, kind)?;
            cluster.reassign(|it| {
                it.replicas.iter_mut().filter(|id| **id == old).for_each(|id| *id = new)
            })?;
            // A broker that leads nothing is fenced at once on shutdown, so let clients move first.
            workload.await_progress(&mut cluster)?;
            let stop = cluster.stop_broker(old)?;
            workload.await_progress(&mut cluster)?;
            promises.note(
                &format!("broker {old} replaced by {kind:?} {new}"),
                format!("stopped in {stop:.1?}"),
            );
            replicas::compare(&mut cluster, Until::HighWatermark, promises)?;
        }
    }
    promises.part = "in place";
    for kind in [Kind::Ringlog, Kind::Kafka] {
        cluster.stop_broker(SWAPPED_ID)?;
        let start = cluster.start_broker(SWAPPED_ID, kind)?;
        // Let the new broker lead every partition, using the producer and group state it inherited.
        for _ in APACHE_IDS {
            cluster.reassign(|it| it.replicas.rotate_left(1))?;
            workload.await_progress(&mut cluster)?;
        }
        promises.note(
            &format!("broker {SWAPPED_ID} becomes {kind:?}"),
            format!("serves after {start:.1?}"),
        );
        replicas::compare(&mut cluster, Until::HighWatermark, promises)?;
    }
    promises.part = "end";
    promises.note(
        "longest stall of writes",
        format!("{} ms", workload.history.longest_stall_ms(0..u64::MAX)),
    );
    workload.finish(&mut cluster, ClientErrors::Forbidden, promises)?;
    replicas::finish(cluster, promises)
}
