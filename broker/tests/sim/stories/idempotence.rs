//! An idempotent producer keeps its epoch when the broker refuses some of its batches in flight.

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;

use super::health::assert_problems;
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
