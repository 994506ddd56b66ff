//! Counts what a produce request costs when its partitions belong to other shards.

use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::metrics::Page;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use super::Broker;
use crate::cluster::harness::words;
use crate::connection::Connection;
use crate::promises::Promises;

const TOPIC: &str = "crossing";
const PARTITIONS: i32 = 64;
/// A batch has this many messages of 1,000 bytes, so a request to all partitions has about 1 MB.
const BATCH_MESSAGES: u32 = 15;
/// How many batches each measurement writes.
const BATCHES: u32 = 16_384;
/// A count may exceed its limit by this factor. The shards' reports to each other can only be
/// estimated, and a request that arrives in two pieces is partly copied.
const TOLERANCE: f64 = 1.05;
/// The time in which the metrics become up to date.
const METRICS_DELAY: Duration = Duration::from_millis(200);

/// The broker's counters at one moment.
struct Counters {
    at: Instant,
    page: Page,
}

impl Counters {
    fn read(broker: &Broker) -> Result<Counters, Failure> {
        sleep(METRICS_DELAY);
        Ok(Counters { page: broker.metrics()?, at: Instant::now() })
    }

    fn seconds_since(&self, earlier: &Counters) -> f64 {
        (self.at - earlier.at).as_secs_f64()
    }

    fn messages_since(&self, earlier: &Counters) -> f64 {
        self.growth(earlier, |page| page.sum("ringlog_shard_bus_messages_total", &[]))
    }

    fn growth(&self, earlier: &Counters, count: impl Fn(&Page) -> f64) -> f64 {
        count(&self.page) - count(&earlier.page)
    }
}

/// Measures requests to 1, 16 and 64 partitions, with each number of shards.
pub fn count(
    workspace: &Workspace,
    shards: &[u16],
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "crossing";
    for &shards in shards {
        let folder = TemporaryFolder::new(workspace.work(), "crossing")?;
        let broker =
            Broker::start(workspace, folder.path(), shards, &[folder.path().join("data")])?;
        Connection::open(broker.server.address)?.create(TOPIC, PARTITIONS, "")?;
        // This opens all logs, and gives them their first memory.
        produce(&broker, PARTITIONS as u16, 1024)?;
        let before = Counters::read(&broker)?;
        sleep(Duration::from_secs(2));
        let after = Counters::read(&broker)?;
        let reports_per_second = after.messages_since(&before) / after.seconds_since(&before);
        for partitions in [1, 16, 64] {
            let (messages, copies) = measure(&broker, partitions, reports_per_second)?;
            let request = format!("{shards} shards, {partitions} of {PARTITIONS} partitions");
            let limit = 2.0 * f64::from(partitions.min(shards - 1)) * TOLERANCE;
            promises.at_most(&format!("{request}: bus messages"), messages, limit, "");
            promises.at_most(&format!("{request}: copies of each byte"), copies, TOLERANCE, "");
        }
        broker.server.stop()?;
    }
    Ok(())
}

/// Returns the bus messages for each request, and the copies of each byte apart from the journal's.
fn measure(
    broker: &Broker,
    partitions: u16,
    reports_per_second: f64,
) -> Result<(f64, f64), Failure> {
    let before = Counters::read(broker)?;
    produce(broker, partitions, BATCHES)?;
    let after = Counters::read(broker)?;
    let requests = after.growth(&before, |page| {
        page.sum("kafka_network_requestmetrics_requests_total", &[("request", "Produce")])
    });
    let bytes = after.growth(&before, |page| {
        page.sum("kafka_server_brokertopicmetrics_bytesin_total", &[("topic", TOPIC)])
    });
    let copied = after.growth(&before, |page| page.sum("ringlog_shard_copied_bytes_total", &[]));
    let reports = reports_per_second * after.seconds_since(&before);
    Ok(((after.messages_since(&before) - reports) / requests, copied / bytes))
}

/// Sends one request at a time, because the requests of one turn would share their messages.
fn produce(broker: &Broker, partitions_per_request: u16, batches: u32) -> Result<(), Failure> {
    let line = format!(
        "--topic {TOPIC} --producers 1 --inflight 1 --message-bytes 1000 --messages {} \
         --batch-messages {BATCH_MESSAGES} --partitions-per-request {partitions_per_request}",
        batches * BATCH_MESSAGES
    );
    broker.loadgen.run("produce", broker.server.address, &words(&line)).map(drop)
}
