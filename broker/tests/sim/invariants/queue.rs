//! A share group gets only records that a producer has sent and that its isolation level shows. A
//! record is never delivered after a confirmed accept or reject, and after a confirmed release it
//! has a higher delivery count. When the faults are over, every readable record gets a verdict.
//!
//! As in Kafka, a leader that has been replaced and does not know it yet can still deliver from the
//! state in its memory.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_offsets::EARLIEST;
use ringlog_wire::api::share_acknowledge::{ACK_ACCEPT, ACK_REJECT, ACK_RELEASE};
use ringlog_wire::api::share_fetch::ShareFetchRequest;

use super::liveness::{eventually, produce_everywhere};
use crate::clients::consumer::list_offset;
use crate::clients::worker::{DELIVERIES_MAX, Worker};
use crate::clients::{Client, Failure, Outcome, STABLE_TOPIC};
use crate::history::{Delivery, History, Partition, Queue};

const ACCEPT: &[Option<i8>] = &[Some(ACK_ACCEPT)];
/// How much later than its producer a waiting share fetch may learn of a record. A share partition
/// also wakes its fetches once a second, which would hide a lost wake-up.
const WAKE_SPAN_MAX: Duration = Duration::from_millis(100);

pub fn check(history: &History) {
    let Some(queue) = &history.queue else { return };
    let mut by_record = BTreeMap::<_, Vec<&Delivery>>::new();
    for delivery in &queue.deliveries {
        let sent = &history.batches[delivery.batch];
        let at = delivery.span.end;
        assert!(
            (sent.partition, sent.header.crc) == (delivery.partition, delivery.crc),
            "queue: nobody sent {delivery:?}"
        );
        let is_committed =
            |id: usize| history.transactions[id].commit_requested.is_some_and(|it| it <= at);
        if !history.may_have_lost(at) {
            assert!(
                !queue.read_committed || sent.transaction.is_none_or(is_committed),
                "queue: the transaction of {delivery:?} is not committed"
            );
            let earlier = by_record.entry((delivery.partition, delivery.offset)).or_default();
            for it in earlier.iter() {
                check_repeat(history, queue, it, delivery);
            }
            earlier.push(delivery);
        }
    }
}

/// Checks a delivery against an earlier one of the same record.
fn check_repeat(history: &History, queue: &Queue, earlier: &Delivery, later: &Delivery) {
    assert_eq!(earlier.batch, later.batch, "queue: {earlier:?} has become {later:?}");
    let Some(confirmed) = earlier.confirmed.filter(|at| *at <= later.span.start) else { return };
    let may_be_stale = later.may_be_stale
        && later.port != earlier.port
        && later.span.start < history.final_reads_from
        && queue.first_fetches[&(later.partition, later.port)] < confirmed;
    assert!(
        may_be_stale || (earlier.verdict == Some(ACK_RELEASE) && later.count > earlier.count),
        "queue: {earlier:?} is followed by {later:?}"
    );
}

/// The records of the final reads that the group must get, and for which no worker has sent a final
/// verdict. A record that was delivered often may have reached the limit in responses that were
/// lost.
fn unfinished(history: &History) -> BTreeSet<(Partition, i64)> {
    let queue = history.queue.as_ref().expect("there is a queue");
    let mut all = BTreeSet::new();
    let reads = history.all_reads().filter(|(_, it)| it.span.start >= history.final_reads_from);
    for (partition, read) in reads.filter(|(of, _)| !history.topics[&of.topic_id].delete_requested)
    {
        let batches = read.batches.iter().filter(|batch| batch.id.is_some());
        for batch in batches.filter(|batch| !(batch.is_aborted && queue.read_committed)) {
            let offsets = batch.header.base_offset..batch.header.next_offset();
            all.extend(offsets.map(|offset| (*partition, offset)));
        }
    }
    for it in &queue.deliveries {
        if matches!(it.verdict, Some(ACK_ACCEPT | ACK_REJECT)) || it.count > DELIVERIES_MAX / 2 {
            all.remove(&(it.partition, it.offset));
        }
    }
    all
}

/// Lets one worker empty the queue, if the seed has one. Call it after the final reads. If data may
/// be lost, so may the group's state, and nothing is promised.
pub async fn drain(client: &mut Client) {
    if client.history().queue.is_none() || client.history().may_have_lost(Duration::MAX) {
        return;
    }
    client.timeout = Duration::from_secs(30);
    let worker = &mut Worker::new();
    let mut left = None;
    let deadline = sim::elapsed() + client.timeout;
    while left != Some(None) {
        assert!(sim::elapsed() < deadline, "queue: {left:?} is never delivered");
        if work(client, worker).await.is_err() {
            client.forget_routes();
        }
        left = Some(eventually(client, "listing offsets", first_unfinished).await);
        sim::sleep(Duration::from_millis(400)).await;
    }
    eventually(client, "waking a share fetch", async |it| long_poll(it, worker).await).await;
}

/// The first unfinished record that is still in its log.
async fn first_unfinished(client: &mut Client) -> Outcome<Option<(Partition, i64)>> {
    let mut all = unfinished(&client.history());
    while let Some(&(of, offset)) = all.first() {
        let start = list_offset(client, of, EARLIEST).await?;
        if offset >= start {
            break;
        }
        all.retain(|it| it.0 != of || it.1 >= start);
    }
    Ok(all.first().copied())
}

fn request(max_wait_ms: i32) -> ShareFetchRequest {
    ShareFetchRequest { max_wait_ms, min_bytes: 1, max_records: 500, ..Default::default() }
}

/// Accepts records until a round over all brokers has brought none.
async fn work(client: &mut Client, worker: &mut Worker) -> Outcome {
    loop {
        let before = client.history().queue().deliveries.len();
        let mut outcome = worker.heartbeat(client).await;
        for (port, partitions) in worker.assignment(client).await? {
            let fetched = worker.fetch(client, port, &partitions, ACCEPT, request(100)).await;
            outcome = outcome.and(fetched);
        }
        if client.history().queue().deliveries.len() == before {
            return outcome;
        }
    }
}

/// Succeeds if a share fetch that waits gets a new record at once.
async fn long_poll(client: &mut Client, worker: &mut Worker) -> Outcome {
    work(client, worker).await?;
    let of = client.pick_partition(&[STABLE_TOPIC]).await?;
    let assignment = worker.assignment(client).await?;
    let found = assignment.iter().find(|(_, partitions)| partitions.contains(&of));
    let (port, _) = found.ok_or(Failure::Code(ErrorCode::RebalanceInProgress))?;
    let first_batch = client.history().batches.len();
    let mut other = Client::new(client.target.clone());
    let pause = Duration::from_millis(client.random.range(200..1200));
    sim::spawn(async move {
        sim::sleep(pause).await;
        let _ = produce_everywhere(&mut other).await;
    });
    let before = client.history().queue().deliveries.len();
    let outcome = worker.fetch(client, *port, &[of], ACCEPT, request(3000)).await;
    sim::sleep(Duration::from_secs(1)).await;
    let mut history = client.history();
    let got = history.queue().deliveries.get(before).map(|it| (it.batch, it.span.end));
    let is_prompt = got.is_some_and(|(batch, at)| {
        let acknowledged = history.batches[batch].acknowledged.as_ref();
        batch >= first_batch && acknowledged.is_some_and(|(_, it)| at <= it.end + WAKE_SPAN_MAX)
    });
    outcome.and(is_prompt.then_some(()).ok_or(Failure::Code(ErrorCode::RequestTimedOut)))
}
