//! An idempotent producer keeps its epoch when the broker refuses some of its batches in flight.

use ringlog_client::requests;
use ringlog_console::health;
use ringlog_partition::refused::REFUSALS_MAX;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::{BatchBuilder, BatchOptions};

use super::health::{assert_problems, broker_snapshot};
use super::records::{ALL, of_producer};
use super::{Setup, Story, seconds, tell_with_own};

const ALONE: Setup = Setup { brokers: 1, ..Setup::DEFAULT };
const PAIR: Setup = Setup { brokers: 2, ..Setup::DEFAULT };
const TOPIC: &str = "orders";

/// Creates the topic, which needs all its replicas, and writes the batch with sequence number 0.
async fn begin(story: &Story, replicas: &[i32]) {
    let all = replicas.len().to_string();
    story.create_topic(TOPIC, 1, replicas, &[("min.insync.replicas", &all)]).await;
    story.produce_batch(TOPIC, &of_producer(0, false, None, "order")).await;
}

async fn send(story: &Story, broker: i32, sequence: i32) -> ErrorCode {
    let batch = of_producer(sequence, false, None, "order");
    story.try_produce(broker, TOPIC, &[0], ALL, &batch).await[0]
}

/// Batch 1 was refused with `code`, and the reason has passed since.
async fn assert_later_batches_get(story: &Story, broker: i32, code: ErrorCode) {
    assert_eq!(send(story, broker, 2).await, code);
    assert_eq!(send(story, broker, 3).await, code);
    // A producer that has given batch 1 up must learn of the gap.
    assert_eq!(send(story, broker, 2).await, ErrorCode::OutOfOrderSequenceNumber);
    for sequence in 1..=4 {
        assert_eq!(send(story, broker, sequence).await, ErrorCode::None);
    }
}

#[test]
fn batches_behind_one_that_lacked_replicas_are_retriable() {
    tell_with_own(PAIR, async |story| {
        begin(&story, &[1, 2]).await;
        story.stop(2).await;
        story.wait_for_isr(TOPIC, &[1]).await;
        sim::sleep(seconds(1)).await;
        assert_eq!(send(&story, 1, 1).await, ErrorCode::NotEnoughReplicas);
        story.start(2).await;
        story.wait_for_isr(TOPIC, &[1, 2]).await;
        sim::sleep(seconds(1)).await;
        assert_later_batches_get(&story, 1, ErrorCode::NotEnoughReplicas).await;
    });
}

#[test]
fn batches_behind_one_that_came_before_the_election_are_retriable() {
    tell_with_own(PAIR, async |story| {
        begin(&story, &[1, 2]).await;
        assert_eq!(send(&story, 2, 1).await, ErrorCode::NotLeaderOrFollower);
        story.elect(TOPIC, 2).await;
        sim::sleep(seconds(1)).await;
        assert_later_batches_get(&story, 2, ErrorCode::NotLeaderOrFollower).await;
    });
}

/// Lets a disk that is full for a moment refuse batch 1.
async fn meet_full_disk(story: &Story) {
    begin(story, &[1]).await;
    story.broker(1).machine.fill_disk(1_000_000, seconds(4));
    sim::sleep(seconds(3)).await;
    assert_eq!(send(story, 1, 1).await, ErrorCode::KafkaStorageError);
    sim::sleep(seconds(5)).await;
}

#[test]
fn batches_behind_one_that_met_a_full_disk_are_retriable() {
    tell_with_own(ALONE, async |story| {
        meet_full_disk(&story).await;
        assert_later_batches_get(&story, 1, ErrorCode::KafkaStorageError).await;
    });
}

#[test]
fn a_producer_that_never_fills_its_gap_does_not_make_the_broker_unhealthy() {
    tell_with_own(ALONE, async |story| {
        meet_full_disk(&story).await;
        for sequence in 2..30 {
            assert_ne!(send(&story, 1, sequence).await, ErrorCode::None);
            sim::sleep(seconds(1)).await;
        }
        assert_problems(&story, 1, &[]).await;
        assert_eq!(send(&story, 1, 30).await, ErrorCode::OutOfOrderSequenceNumber);
    });
}

/// Sends broker 2 more batches than it can remember, each with another producer id.
async fn flood(story: &Story, topic: &str, code: ErrorCode) {
    let batch_of = |producer_id| {
        let mut batch = BatchBuilder::new(BatchOptions { producer_id, ..Default::default() });
        batch.push(0, None, None, &[]);
        batch.finish()
    };
    for ids in Vec::from_iter(0..=REFUSALS_MAX as i64).chunks(10_000) {
        let request = requests::produce(topic, ids.iter().map(|id| (0, batch_of(*id))), ALL, 1000);
        let response: ProduceResponse = story.call(2, &produce::API, 11, &request).await.unwrap();
        assert!(response.responses[0].partition_responses.iter().all(|it| it.error_code == code));
    }
}

async fn assert_overflow_is_reported(story: &Story, whom: &str) {
    sim::sleep(seconds(2)).await;
    let health = health::health(&broker_snapshot(story, 2).await);
    let warning = format!("room to remember refused batches for {whom}");
    assert!(health.is_good && health.body.to_string().contains(&warning), "{health:?}");
}

#[test]
#[ignore = "takes seconds"]
fn a_flood_of_refusals_is_reported_and_leaves_other_topics_in_order() {
    tell_with_own(Setup { shards: 1, ..PAIR }, async |story| {
        story.create_topic("flooded", 1, &[1, 2], &[]).await;
        story.create_topic(TOPIC, 1, &[1, 2], &[]).await;
        sim::sleep(seconds(1)).await;
        flood(&story, "flooded", ErrorCode::NotLeaderOrFollower).await;
        assert_eq!(send(&story, 2, 1).await, ErrorCode::NotLeaderOrFollower);
        flood(&story, "flooded", ErrorCode::NotLeaderOrFollower).await;
        story.elect(TOPIC, 2).await;
        assert_overflow_is_reported(&story, "the producers of flooded").await;
        assert_later_batches_get(&story, 2, ErrorCode::NotLeaderOrFollower).await;

        flood(&story, "missing", ErrorCode::UnknownTopicOrPartition).await;
        assert_overflow_is_reported(&story, "User:ANONYMOUS").await;
    });
}
