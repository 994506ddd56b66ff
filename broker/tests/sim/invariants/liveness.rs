//! Once the faults are over, all operations work again within a bounded time, and the node stops
//! cleanly. This check also reads all of the node's data, for the other invariants to verify.
//!
//! The node is restarted only after disk errors, because a failed flush or a failed metadata log
//! stays failed by design, and so does a log directory that could not be opened.
//! Partitions must recover from all other disk errors without a restart,
//! and everything must recover from a full disk.

use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};

use crate::clients::consumer::{Consumer, list_offset};
use crate::clients::producer::{Producer, VERSION_BY_ID};
use crate::clients::transactional::Transactional;
use crate::clients::{
    Client, Failure, Outcome, PLAIN_GROUP, STABLE_TOPIC, TRANSACTIONAL_IDS, admin, offsets, table,
};
use crate::history::Partition;
use crate::node::Node;

/// The time limit for each step, which is several transaction timeouts.
const SPAN_MAX: Duration = Duration::from_secs(30);
const RETRY_PAUSE: Duration = Duration::from_secs(1);

pub async fn check(node: &Rc<Node>) {
    while node.history.borrow().running_clients > 0 {
        sim::sleep(RETRY_PAUSE).await;
    }
    let client = &mut Client::new(node.clone());
    client.timeout = SPAN_MAX;
    if node.broker.had_disk_errors() && node.had_disk_faults.get() {
        let needs_restart =
            node.had_flush_faults.get() || node.disks > 1 && node.had_errors_at_start.get();
        if !needs_restart {
            eventually(client, "producing without a restart", produce_everywhere).await;
        }
        node.stop().await;
        node.start().await;
    }
    check_service(client).await;
    node.stop().await;
}

/// The checks that apply to both a single node and a cluster.
pub async fn check_service(client: &mut Client) {
    client.timeout = SPAN_MAX;
    eventually(client, "creating topics", admin::create_missing).await;
    // No producer finishes the open transactions, so this read succeeds only once they time out.
    read_everything(client).await;
    eventually(client, "creating a topic again", admin::recreate).await;
    eventually(client, "getting a producer id", Producer::idempotent).await;
    eventually(client, "producing", produce_everywhere).await;
    eventually(client, "committing an offset", offsets::commit).await;
    eventually(client, "a long poll", long_poll).await;
    eventually(client, "compaction", is_compacted).await;
    if !client.history().may_have_lost(sim::elapsed()) {
        for id in TRANSACTIONAL_IDS {
            let commit = async |client: &mut Client| {
                Transactional::new(id).transact(client, Some(true)).await
            };
            eventually(client, "a transaction", commit).await;
        }
    }
    client.history().final_reads_from = sim::elapsed();
    read_everything(client).await;
    super::queue::drain(client).await;
}

/// Repeats `attempt` until it succeeds. `what` describes it.
pub async fn eventually<T>(
    client: &mut Client,
    what: &str,
    mut attempt: impl AsyncFnMut(&mut Client) -> Outcome<T>,
) -> T {
    let deadline = sim::elapsed() + SPAN_MAX;
    loop {
        match attempt(client).await {
            Ok(done) => return done,
            Err(why) => assert!(sim::elapsed() < deadline, "liveness: {what} fails: {why:?}"),
        }
        client.forget_routes();
        sim::sleep(RETRY_PAUSE).await;
    }
}

/// Succeeds if only the latest update of each key and the few newest ones are left.
async fn is_compacted(client: &mut Client) -> Outcome {
    if table::update_and_scan(client).await? <= table::KEYS + 3 {
        Ok(())
    } else {
        Err(Failure::Code(ErrorCode::RequestTimedOut))
    }
}

/// All partitions that the clients use.
pub async fn partitions(client: &mut Client) -> Outcome<Vec<Partition>> {
    client.forget_routes();
    Ok(client.leaders().await?.keys().copied().collect())
}

/// Writes a batch to each partition.
pub async fn produce_everywhere(client: &mut Client) -> Outcome {
    let mut producer = Producer::default();
    for partition in partitions(client).await? {
        producer.add_batch(client, partition, None);
    }
    producer.flush(client, VERSION_BY_ID, None).await
}

/// Checks that a fetch waiting at the log end returns when a record arrives, before its timeout.
async fn long_poll(client: &mut Client) -> Outcome {
    let partition = client.pick_partition(&[STABLE_TOPIC]).await?;
    let mut consumer = Consumer::new(false);
    let end = list_offset(client, partition, LATEST).await?;
    consumer.positions.insert(partition, end);
    consumer.fetch(client, &[partition], 0).await?;
    let mut other = Client::new(client.target.clone());
    sim::spawn(async move {
        sim::sleep(RETRY_PAUSE).await;
        eventually(&mut other, "producing", produce_everywhere).await;
    });
    let sent = sim::elapsed();
    let wait = SPAN_MAX / 2;
    consumer.fetch(client, &[partition], wait.as_millis() as i32).await?;
    assert!(sim::elapsed() < sent + wait, "liveness: a record does not wake a waiting fetch");
    sim::sleep(3 * RETRY_PAUSE).await;
    Ok(())
}

async fn read_everything(client: &mut Client) {
    read_records(client).await;
    for group in TRANSACTIONAL_IDS.into_iter().chain([PLAIN_GROUP]) {
        let fetch = async |client: &mut Client| {
            offsets::fetch(client, group, offsets::VERSION_BY_NAME).await
        };
        eventually(client, "fetching stable offsets", fetch).await;
    }
}

/// Reads each partition from its start to its end. No transaction may hang, even after a loss.
pub async fn read_records(client: &mut Client) {
    let partitions = eventually(client, "metadata", partitions).await;
    for &partition in &partitions {
        let mut consumer = Consumer::new(true);
        let read = async |client: &mut Client| {
            // A DeleteTopics request that has timed out may take effect after its client has ended.
            let is_listed = client.leaders().await?.contains_key(&partition);
            if !is_listed && partition.topic.starts_with("churn") {
                return Ok(());
            }
            read_to_end(client, &mut consumer, partition).await
        };
        eventually(client, &format!("reading {partition:?} to its end"), read).await;
    }
    client.history().final_partitions = partitions.into_iter().collect();
}

async fn read_to_end(client: &mut Client, consumer: &mut Consumer, of: Partition) -> Outcome {
    let start = list_offset(client, of, EARLIEST).await?;
    let end = list_offset(client, of, LATEST).await?;
    loop {
        let before = *consumer.positions.entry(of).or_insert(start);
        // Records in a bucket arrive only for a fetch that waits.
        consumer.fetch(client, &[of], if before < end { 500 } else { 0 }).await?;
        match consumer.positions[&of] {
            position if position >= end => return Ok(()),
            position if position == before => {
                return Err(Failure::Code(ErrorCode::OffsetNotAvailable));
            }
            _ => {}
        }
    }
}
