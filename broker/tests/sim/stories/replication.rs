//! Replication with realistic partition counts and network latencies, and with failing followers.

use std::cell::Cell;
use std::rc::Rc;
use std::time::Duration;

use ringlog_shard::sim::{self, DiskFault};

use super::records::{ALL, record};
use super::{Setup, Story, seconds, tell};
use crate::cluster::replicas::rot_log;

const DISTANT: Setup = Setup { round_trip: Duration::from_millis(80), ..Setup::DEFAULT };
/// Longer than any story.
const FOREVER: Duration = seconds(3600);

/// Keeps writing to a topic with acks=all. The returned cell holds the highest latency so far.
fn keep_producing(story: &Story, topic: &'static str) -> Rc<Cell<Duration>> {
    let story = story.clone();
    let longest = Rc::new(Cell::new(Duration::ZERO));
    let noted = longest.clone();
    sim::spawn(async move {
        loop {
            let took = story.produce(topic, "steady").await;
            noted.set(noted.get().max(took));
            sim::sleep(Duration::from_millis(10)).await;
        }
    });
    longest
}

/// Creates a topic that broker 1 leads, and waits until it takes writes.
async fn ready_topic(story: &Story, name: &str, partitions: i32) {
    story.create_topic(name, partitions, &[1, 2, 3], &[]).await;
    story.produce(name, "first").await;
}

#[test]
#[ignore = "slow"]
fn a_large_new_topic_does_not_stall_other_topics_across_80_ms() {
    tell(DISTANT, async |story| {
        ready_topic(&story, "orders", 1).await;
        let longest = keep_producing(&story, "orders");
        // With slow disks, the followers take several seconds to create the new partitions.
        for id in [2, 3] {
            story
                .broker(id)
                .machine
                .set_speed(Duration::from_millis(10), Duration::from_micros(20));
        }
        ready_topic(&story, "large", 1500).await;
        sim::sleep(seconds(2)).await;
        assert!(longest.get() < seconds(1), "a write took {:?}", longest.get());
    });
}

#[test]
#[ignore = "slow"]
fn a_busy_leader_is_followed_while_topics_keep_coming() {
    tell(Setup::DEFAULT, async |story| {
        ready_topic(&story, "orders", 1).await;
        // Each turn of the leader's shards begins about 40 ms late.
        story.broker(1).machine.set_speed(Duration::from_micros(200), Duration::from_millis(40));
        let longest = keep_producing(&story, "orders");
        for index in 0..300 {
            story.create_topic(&format!("topic-{index}"), 1, &[1, 2, 3], &[]).await;
            sim::sleep(Duration::from_millis(40)).await;
        }
        sim::sleep(seconds(5)).await;
        assert!(longest.get() < seconds(8), "a write took {:?}", longest.get());
        assert_eq!(story.partitions("orders")[0].partition_epoch, 0, "the ISR has not changed");
    });
}

#[test]
fn a_new_leader_does_not_wait_for_the_fetches_that_it_holds() {
    tell(Setup::DEFAULT, async |story| {
        // The followers have idle fetches waiting on broker 2, on every shard.
        story.create_topic("idle", 8, &[2, 1, 3], &[]).await;
        ready_topic(&story, "orders", 1).await;
        for round in 0..5 {
            sim::sleep(seconds(3) + Duration::from_millis(100) * round).await;
            story.elect("orders", 2).await;
            sim::sleep(Duration::from_millis(10)).await;
            let took = story.produce("orders", "after the election").await;
            assert!(took < Duration::from_millis(200), "the first write took {took:?}");
            story.elect("orders", 1).await;
        }
    });
}

#[test]
fn the_time_without_writes_does_not_count_as_lag() {
    let settings = &["replica.lag.time.max.ms=4000", "broker.session.timeout.ms=9000"];
    tell(Setup { settings, ..Setup::DEFAULT }, async |story| {
        ready_topic(&story, "orders", 1).await;
        sim::sleep(seconds(6)).await;
        story.broker(3).machine.pause(seconds(2));
        assert!(story.produce("orders", "after a quiet time").await > seconds(3) / 2);
        assert_eq!(story.partitions("orders")[0].partition_epoch, 0, "the ISR has not changed");
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_follower_whose_disk_fails_leaves_the_isr_within_seconds() {
    for fault in [DiskFault::Write, DiskFault::NoSpace] {
        tell(Setup::DEFAULT, async move |story| {
            ready_topic(&story, "orders", 4).await;
            story.broker(3).machine.fail_disk(fault, 100, FOREVER);
            let took = story.produce("orders", "while it fails").await;
            assert!(took < seconds(8), "{fault:?}: acks=all took {took:?}");
            story.wait_for_isr("orders", &[1, 2]).await;

            story.broker(3).machine.fail_disk(fault, 0, Duration::ZERO);
            story.wait_for_isr("orders", &[1, 2, 3]).await;
            sim::sleep(seconds(10)).await;
            story.elect("orders", 3).await;
            assert_eq!(story.leader("orders"), 3, "the repaired replica can lead");
            assert_eq!(story.consume("orders", 0).await, ["first", "while it fails"]);
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_follower_whose_disk_is_nearly_full_leaves_the_isr_within_seconds() {
    tell(Setup::DEFAULT, async |story| {
        ready_topic(&story, "orders", 1).await;
        story.broker(3).machine.fill_disk(10 << 20, seconds(60));
        sim::sleep(seconds(15)).await;
        let took = story.produce("orders", "while it is full").await;
        assert!(took < seconds(8), "acks=all took {took:?}");
        assert_eq!(story.partitions("orders")[0].isr, [1, 2]);
        story.wait_for_isr("orders", &[1, 2, 3]).await;
    });
}

/// A failed write makes the leader reopen its log, which has lost a committed record meanwhile.
#[test]
fn a_leader_whose_reopened_log_lacks_records_gives_way() {
    tell(Setup::DEFAULT, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "first").await;
        rot_log(story.broker(1), "orders-0");
        // The log is reopened before the leader can hand the partition over.
        story.cut_off_controllers(seconds(5));
        story.broker(1).machine.fail_disk(DiskFault::Write, 100, Duration::from_millis(200));
        story.try_produce(1, "orders", &[0], 1, &record(None, Some("fails"))).await;
        sim::sleep(seconds(15)).await;
        story.produce("orders", "second").await;
        assert_eq!(story.consume("orders", 0).await[0], "first");
    });
}

#[test]
fn an_eligible_replica_leads_when_its_disk_works_again() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.produce("orders", "first").await;
        story.broker(2).machine.fail_disk(DiskFault::Write, 100, seconds(30));
        story.try_produce(1, "orders", &[0], 1, &record(None, Some("second"))).await;
        story.wait_for_isr("orders", &[1]).await;
        story.kill(1);
        story.wait_until("broker 2 leads", || story.leader("orders") == 2).await;
    });
}

#[test]
#[ignore = "slow"]
fn a_leaders_work_is_proportional_to_the_partitions_of_a_request() {
    const PARTITIONS: i32 = 900;
    const READS: &str = "ringlog_replication_partition_reads_total";
    tell(Setup::DEFAULT, async |story| {
        ready_topic(&story, "wide", PARTITIONS).await;
        sim::sleep(seconds(3)).await;
        let before = story.metric(1, READS).await;
        let all: Vec<i32> = (0..PARTITIONS).collect();
        let codes = story.try_produce(1, "wide", &all, ALL, &record(None, Some("second"))).await;
        assert!(codes.iter().all(|code| code.is_none()));
        sim::sleep(seconds(1)).await;
        let reads = (story.metric(1, READS).await - before) / PARTITIONS as u64;
        assert!(reads < 40, "the two followers' fetches read each partition {reads} times");
    });
}

#[test]
#[ignore = "slow"]
fn truncating_many_logs_takes_few_flushes_and_little_time() {
    const PARTITIONS: i32 = 500;
    tell(Setup::DEFAULT, async |story| {
        ready_topic(&story, "wide", PARTITIONS).await;
        // Broker 3 gets a record in each partition that broker 2, the next leader, does not get.
        sim::partition(story.broker(1).machine.ip(), story.broker(2).machine.ip(), FOREVER);
        let all: Vec<i32> = (0..PARTITIONS).collect();
        story.try_produce(1, "wide", &all, 1, &record(None, Some("only on 1 and 3"))).await;
        sim::sleep(seconds(1)).await;
        assert_eq!(story.stored(3, "wide-499"), ["first", "only on 1 and 3"]);
        story.kill(1);
        let follower = story.broker(3).machine;
        follower.set_speed(Duration::from_millis(5), Duration::from_micros(20));
        story.wait_until("broker 2 leads", || story.leader("wide") == 2).await;

        let before = follower.flushes();
        let took = story.produce("wide", "after the election").await;
        let flushes = (follower.flushes() - before) as f64 / f64::from(PARTITIONS);
        assert!(flushes < 4.0, "{flushes} flushes for each log");
        assert!(took < seconds(2), "acks=all took {took:?}");
        story.wait_for_isr("wide", &[2, 3]).await;

        // The truncation is durable, although no recovery point was written for it.
        story.broker(3).crash(sim::Crash::PowerLoss);
        assert!(!story.stored(3, "wide-499").contains(&"only on 1 and 3".into()));
        story.start(3).await;
        story.wait_for_isr("wide", &[2, 3]).await;
        assert_eq!(story.stored(3, "wide-499"), ["first", "after the election"]);
    });
}

#[test]
fn a_follower_copies_a_batch_that_is_larger_than_segment_bytes() {
    tell(Setup::DEFAULT, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[("max.message.bytes", "2000000")]).await;
        story.produce("orders", "first").await;
        story.stop(3).await;
        let large = "x".repeat(1_500_000);
        story.produce("orders", &large).await;
        story.produce("orders", "last").await;
        let smaller = [("segment.bytes", "1048576"), ("max.message.bytes", "1000")];
        story.configure_topic("orders", &smaller).await;
        story.start(3).await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        story.elect("orders", 3).await;
        assert!(story.consume("orders", 0).await == ["first", &large, "last"]);
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_follower_with_a_full_disk_downloads_nothing_and_still_deletes_records() {
    for transport in [None, Some(ringlog_config::ReplicationMode::Fetch)] {
        tell(Setup { shards: 1, ..Setup::DEFAULT }, async move |story| {
            story.stop(3).await;
            story.broker(3).flags.borrow_mut().replication = transport;
            story.start(3).await;
            story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
            story.produce("orders", "first").await;
            story.produce("orders", "second").await;
            story.broker(3).machine.fill_disk(10 << 20, seconds(30));
            story.wait_for_isr("orders", &[1, 2]).await;
            for value in ["third", "fourth"] {
                story.produce("orders", value).await;
            }
            // The first offset lies within the follower's log, and the second beyond its end.
            for log_start in [1, 3] {
                assert_eq!(story.connect(1).delete_records("orders", 0, log_start).await, Ok(()));
                sim::sleep(seconds(1)).await;
                let sent = async || {
                    story
                        .metric(1, "kafka_server_brokertopicmetrics_replicationbytesout_total")
                        .await
                };
                let before = sent().await;
                sim::sleep(seconds(4)).await;
                assert_eq!(sent().await, before, "{transport:?}");
            }
            story.wait_for_isr("orders", &[1, 2, 3]).await;
            assert_eq!(story.stored(3, "orders-0"), ["fourth"]);
        });
    }
}
