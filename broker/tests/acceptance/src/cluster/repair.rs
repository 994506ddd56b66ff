//! Flips one bit in each Ringlog replica of a partition, at different places. A librdkafka consumer
//! must then read every message without an error, and the replicas must become equal.

use std::fs::OpenOptions;
use std::os::unix::fs::FileExt;

use ringlog_testkit::metrics::Page;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use super::harness::{Cluster, Kind, Options, Topology, words};
use super::replicas;
use crate::promises::Promises;

const MESSAGES: u64 = 100_000;
const SEGMENT: &str = "rot-0/00000000000000000000.log";

/// Runs the experiment. Broker 1 must be a Ringlog.
pub fn run(
    workspace: &Workspace,
    topology: &Topology,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "repair";
    let mut cluster = Cluster::start(workspace, topology, Options::default())?;
    cluster.probe()?;
    cluster.create_topic("rot", "--replica-assignment 1:2:3")?;
    let load =
        format!("--topic rot --acks all --batch-messages 100 --warmup 0 --messages {MESSAGES}");
    let written = cluster.loadgen.run("produce", cluster.address(1), &words(&load))?.messages_total;
    let mut ringlogs = cluster.ids();
    ringlogs.retain(|id| cluster.kind(*id) == Kind::Ringlog);
    for &id in &ringlogs {
        // The restart empties the broker's cache.
        cluster.stop_broker(id)?;
        let file =
            OpenOptions::new().read(true).write(true).open(cluster.data(id).join(SEGMENT))?;
        // The place lies inside a batch's records, because all batches have the same size.
        let mut length = [0; 4];
        let mut byte = [0];
        file.read_exact_at(&mut length, 8)?;
        let at = (12 + u64::from(u32::from_be_bytes(length))) * 200 * u64::from(id) + 1000;
        file.read_exact_at(&mut byte, at)?;
        file.write_all_at(&[byte[0] ^ 1], at)?;
        cluster.start_broker(id, Kind::Ringlog)?;
        cluster.await_full_isrs()?;
    }
    cluster.elect_preferred()?;
    let consume = format!("-C -b {} -t rot -e -q -X check.crcs=true -f %o\\n", cluster.bootstrap());
    let offsets = process::run("kcat", words(&consume))?;
    let in_order = offsets.lines().zip(0u64..).filter(|(line, at)| *line == at.to_string());
    promises.exactly("messages read in order", in_order.count() as u64, written);
    replicas::compare(&mut cluster, replicas::Until::LogEnd, promises)?;
    for id in ringlogs {
        cluster.wait_until(&format!("broker {id} counts one repair"), |cluster| {
            let page = Page::scrape(cluster.http_address(id))?;
            let is_counted = page.get("ringlog_repairs_total", &[]) == Some(1.0);
            super::harness::require(is_counted, "it does not")
        })?;
    }
    replicas::finish(cluster, promises)
}
