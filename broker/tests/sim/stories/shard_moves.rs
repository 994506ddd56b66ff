//! Partitions move between the shards of a broker while they are in use.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_config::ReplicationMode;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::fetch::FetchRequest;
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::end_offset;

use super::health::{assert_logged, broker_snapshot, tell_with_log};
use super::records::{ALL, of_producer, record};
use super::{POLL, Setup, Story, WAIT_MAX, bucket, seconds, tell, tell_with_own};
use crate::clients::requests::{fetch_request, produce_request};
use crate::tier::bucket::Mishap;

const CLUSTER: Setup = Setup { shards: 3, ..Setup::DEFAULT };
const ALONE: Setup = Setup { brokers: 1, ..CLUSTER };

impl Story {
    /// Asks for a topic's first partition to be on `shard`. Returns whether it is there already.
    async fn ask_for_shard(&self, id: i32, topic: &str, shard: i32) -> bool {
        let request = requests::move_to_shard(topic, 0, shard);
        let response = self.call(id, &alter_replica_log_dirs::API, 2, &request).await;
        let response: AlterReplicaLogDirsResponse = response.expect("the broker answers");
        let code = response.results[0].partitions[0].error_code;
        assert!(matches!(code, ErrorCode::None | ErrorCode::ReassignmentInProgress), "{code}");
        code.is_none()
    }

    async fn move_to_shard(&self, id: i32, topic: &str, shard: i32) {
        let began = sim::elapsed();
        while !self.ask_for_shard(id, topic, shard).await {
            assert!(sim::elapsed() < began + WAIT_MAX, "{topic} stays on its shard");
            sim::sleep(POLL).await;
        }
    }

    /// The moves of a broker that have succeeded, and those that were given up.
    async fn shard_moves(&self, id: i32) -> [u64; 2] {
        let shards = broker_snapshot(self, id).await.snapshots;
        let counters = || shards.iter().map(|it| it.metrics.as_ref().expect("all figures").balance);
        [counters().map(|it| it.moves).sum(), counters().map(|it| it.moves_failed).sum()]
    }
}

/// Sends `count` records without idempotence, five at a time. Returns the longest wait for five.
async fn send_in_order(story: &Story, name: usize, count: usize) -> Duration {
    let mut producer = story.connect(1);
    let mut longest = Duration::ZERO;
    for first in (0..count).step_by(5) {
        let began = sim::elapsed();
        for number in first..first + 5 {
            let batch = record(None, Some(&format!("{name}:{number}")));
            producer.send(&produce::API, 11, &produce_request("orders", &[0], ALL, &batch));
            sim::sleep(Duration::from_micros(sim::random().range(0..200))).await;
        }
        for _ in 0..5 {
            let response: ProduceResponse = producer.receive(&produce::API, 11).await.unwrap();
            assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::None);
        }
        longest = longest.max(sim::elapsed() - began);
    }
    longest
}

/// Reads up to the offset `end`. No fetch may fail, or wait although there are records.
async fn read_to(story: &Story, end: i64) {
    let mut consumer = story.connect(1);
    let mut offset = 0;
    while offset < end {
        let request = FetchRequest {
            max_wait_ms: 30_000,
            min_bytes: 1,
            ..fetch_request(&["orders"], offset)
        };
        let began = sim::elapsed();
        let data = consumer.fetch(&request).await;
        assert_eq!(data.error_code, ErrorCode::None);
        assert!(sim::elapsed() < began + seconds(2), "the fetch was not woken");
        offset = end_offset(data.records.as_deref().into_iter()).expect("there are records");
        assert!(consumer.list_offset("orders", 0, -1).await.unwrap() >= offset);
    }
}

#[test]
fn clients_and_followers_see_only_short_pauses() {
    const CLIENTS: usize = 4;
    const RECORDS: usize = 500;
    for mode in [ReplicationMode::Push, ReplicationMode::Fetch] {
        tell_with_own(CLUSTER, async move |story| {
            for id in 1..=3 {
                story.stop(id).await;
                story.broker(id).flags.borrow_mut().replication = Some(mode);
                story.start(id).await;
            }
            story.create_topic("orders", 1, &[1, 2, 3], &[("min.insync.replicas", "3")]).await;
            story.produce("orders", "first").await;
            let before = story.partitions("orders");
            let running = Rc::new(Cell::new(2 * CLIENTS));
            for name in 0..2 * CLIENTS {
                let (story, running) = (story.clone(), Rc::clone(&running));
                sim::spawn(async move {
                    if name >= CLIENTS {
                        read_to(&story, (1 + CLIENTS * RECORDS) as i64).await;
                    } else {
                        // A follower's shard adds a partition only when its last fetch has ended.
                        let limit = if mode == ReplicationMode::Push { 100 } else { 1100 };
                        let longest = send_in_order(&story, name, RECORDS).await;
                        assert!(longest.as_millis() < limit, "{longest:?}");
                    }
                    running.set(running.get() - 1);
                });
            }
            while running.get() > 0 {
                let mut random = sim::random();
                let id = random.pick(&[1, 1, 1, 2, 3]);
                story.ask_for_shard(id, "orders", random.pick(&[0, 1, 2])).await;
                // A stream needs 10 ms to start again, and a consumer 20 ms.
                sim::sleep(Duration::from_millis(random.pick(&[0, 15, 25]))).await;
            }
            let moves = [story.shard_moves(1).await, story.shard_moves(2).await];
            assert!(matches!(moves, [[(5..), 0], [(1..), 0]]), "{moves:?}");
            assert_eq!(
                story.partitions("orders"),
                before,
                "the leader, its epoch and its ISR stay"
            );
            let found = story.consume("orders", 1).await;
            for name in 0..CLIENTS {
                let own = found.iter().filter_map(|it| it.strip_prefix(&format!("{name}:")));
                assert!(own.eq((0..RECORDS).map(|number| number.to_string())), "{found:?}");
            }
        });
    }
}

#[test]
fn a_replay_does_not_bring_back_what_another_shard_has_truncated() {
    tell(CLUSTER, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "first").await;
        story.move_to_shard(1, "orders", 0).await;
        let isolate = |span| {
            let ip = |id| story.broker(id).machine.ip();
            [2, 3].map(|other| sim::partition(ip(1), ip(other), seconds(span)))
        };
        // The first truncation stays on shard 0, whose journal then is in a later era.
        for shard in [0, 1] {
            story.wait_for_isr("orders", &[1, 2, 3]).await;
            story.elect("orders", 1).await;
            sim::sleep(seconds(1)).await;
            isolate(1);
            story.try_produce(1, "orders", &[0], 1, &record(None, Some("lost"))).await;
            story.move_to_shard(1, "orders", shard).await;
            assert_eq!(story.stored(1, "orders-0"), ["first", "lost"]);
            story.elect("orders", 2).await;
            sim::sleep(seconds(2)).await;
        }
        assert!(sim::elapsed() < seconds(10), "the old journal may have dropped the record");
        story.kill(1);
        isolate(100);
        story.start(1).await;
        assert_eq!(story.stored(1, "orders-0"), ["first"]);
    });
}

#[test]
fn a_batch_does_not_overtake_one_that_the_old_shard_has_refused() {
    tell(CLUSTER, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[("min.insync.replicas", "2")]).await;
        story.produce("orders", "first").await;
        story.move_to_shard(1, "orders", 0).await;
        let send = async |sequence| {
            let batch = of_producer(sequence, false, None, &sequence.to_string());
            story.try_produce(1, "orders", &[0], ALL, &batch).await[0]
        };
        story.stop(2).await;
        story.wait_for_isr("orders", &[1]).await;
        assert_eq!(send(0).await, ErrorCode::NotEnoughReplicas);
        story.start(2).await;
        story.wait_for_isr("orders", &[1, 2]).await;
        story.move_to_shard(1, "orders", 1).await;
        assert_ne!(send(1).await, ErrorCode::None);
        assert_eq!([send(0).await, send(1).await], [ErrorCode::None; 2]);
    });
}

#[test]
fn a_move_is_given_up_if_the_disk_stands_still_and_a_deletion_waits_for_that() {
    tell_with_log(ALONE, async |story, log| {
        story.create_topic("orders", 1, &[1], &[("ringlog.durability", "synced")]).await;
        story.produce("orders", "first").await;
        story.move_to_shard(1, "orders", 1).await;
        let [moves, _] = story.shard_moves(1).await;
        story.broker(1).machine.disk(0).stall_device(seconds(3));
        let sender = story.clone();
        sim::spawn(async move {
            sender.try_produce(1, "orders", &[0], 1, &record(None, Some("second"))).await;
        });
        sim::sleep(POLL).await;
        assert!(!story.ask_for_shard(1, "orders", 2).await);
        story.connect(1).delete_topic(story.topic_id("orders")).await;
        // With the model's controllers, the answer comes before the broker has applied the change.
        sim::sleep(seconds(2)).await;
        assert_eq!(story.shard_moves(1).await, [moves, 1]);
        assert_logged(&log.take(), &["stays on its shard", "its disk is too slow"]);
        story.create_topic("orders", 1, &[1], &[]).await;
        story.produce("orders", "anew").await;
        assert_eq!(story.consume("orders", 0).await, ["anew"]);
    });
}

#[test]
fn a_stop_at_any_moment_of_a_move_is_clean_and_the_shard_is_remembered() {
    tell_with_own(ALONE, async |story| {
        story.create_topic("orders", 1, &[1], &[]).await;
        let mut written = Vec::new();
        for (round, shard) in (0..9).zip((0..3).cycle()) {
            written.push(round.to_string());
            story.produce("orders", &round.to_string()).await;
            story.ask_for_shard(1, "orders", (shard + 1) % 3).await;
            sim::sleep(Duration::from_micros(100 * round)).await;
            story.stop(1).await;
            assert_eq!(*story.broker(1).exit_error.borrow(), None);
            story.start(1).await;
            story.move_to_shard(1, "orders", shard).await;
            if round % 2 == 0 {
                story.stop(1).await;
            } else {
                sim::sleep(seconds(2)).await;
                story.kill(1);
            }
            story.start(1).await;
            assert!(story.ask_for_shard(1, "orders", shard).await, "it is on another shard");
        }
        assert_eq!(story.consume("orders", 0).await, written);
    });
}

#[test]
fn a_move_does_not_restart_the_timer_of_flush_ms() {
    tell(ALONE, async |story| {
        story.create_topic("orders", 1, &[1], &[("flush.ms", "4000")]).await;
        let flushes = async || {
            let mut sum = 0;
            for shard in 0..ALONE.shards {
                let name =
                    format!(r#"ringlog_disk_operations_total{{shard="{shard}",op="flush"}}"#);
                sum += story.metric(1, &name).await;
            }
            sum
        };
        story.produce("orders", "first").await;
        let due = sim::elapsed() + seconds(4);
        for shard in [0, 1, 2] {
            sim::sleep(seconds(1)).await;
            story.move_to_shard(1, "orders", shard).await;
        }
        let before = flushes().await;
        sim::sleep(due + seconds(1) / 2 - sim::elapsed()).await;
        assert!(flushes().await > before);
    });
}

#[test]
fn uploads_go_on_while_their_partition_moves() {
    let setup = Setup { shards: 3, ..bucket::ONE };
    tell_with_own(setup, async |story| {
        story.create_tiered(&[1], &[bucket::FREE_AT_ONCE]).await;
        // The answers are slow, so they arrive at shards that the log has left.
        story.bucket().disturb(seconds(1000), |_, _| Some(Mishap::SlowResponse));
        let values = ["a", "b", "c", "d", "e", "f"];
        story.append(&values).await;
        let began = sim::elapsed();
        let mut shard = 0;
        while story.local_start(1) < 5 {
            assert!(sim::elapsed() < began + seconds(600), "the uploads have stopped");
            shard = (shard + sim::random().pick(&[1, 2])) % 3;
            story.move_to_shard(1, bucket::TOPIC, shard).await;
            sim::sleep(Duration::from_millis(sim::random().pick(&[0, 1, 100, 1100]))).await;
        }
        let [moves, failed] = story.shard_moves(1).await;
        assert!(moves >= 10 && failed == 0, "{moves} moves, and {failed} were given up");
        assert_eq!(story.consume(bucket::TOPIC, 0).await, values);
    });
}
