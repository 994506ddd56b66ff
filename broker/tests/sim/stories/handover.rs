//! A broker that cannot write hands its partitions to brokers that can.

use std::collections::BTreeSet;
use std::time::Duration;

use ringlog_console::health::health;
use ringlog_shard::sim::{self, DiskFault, Machine};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorRequest, FindCoordinatorResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

use super::health::{assert_problems, broker_snapshot};
use super::records::record;
use super::{Setup, Story, seconds, tell};
use crate::clients::Connection;

type Strike = fn(Machine, Duration);

/// The ways in which a broker becomes unable to write, each with words from its `/health`.
pub const FAULTS: [(Strike, &str); 4] = [
    (Machine::stall_disk, "writes do not complete"),
    (Machine::stall_last_shard, "writes do not complete"),
    (|machine, span| machine.fill_disk(10 << 20, span), "disk full"),
    (|machine, span| machine.fail_disk(DiskFault::NoSpace, 100, span), "disk full"),
];

async fn create(story: &Story, topic: &str, replicas: &[i32]) {
    story.create_topic(topic, 4, replicas, &[]).await;
    story.produce(topic, "first").await;
}

#[test]
#[ignore = "slow"]
fn a_broker_that_cannot_write_leaves_once_and_returns_by_itself() {
    for (strike, reason) in FAULTS {
        tell(Setup::DEFAULT, async move |story| {
            create(&story, "led", &[1, 2, 3]).await;
            create(&story, "followed", &[2, 1, 3]).await;
            create(&story, "alone", &[1]).await;
            strike(story.broker(1).machine, seconds(25));
            sim::sleep(seconds(8)).await;
            assert_eq!(story.leader("led"), 2, "{reason}");
            assert!(story.produce("followed", "second").await < seconds(1));
            let response = health(&broker_snapshot(&story, 1).await).line();
            assert!(response.contains(reason), "{response}");

            let idle = story.partitions("led");
            sim::sleep(seconds(15)).await;
            assert_eq!(story.partitions("led"), idle);
            assert!(idle.iter().all(|it| it.isr == [2, 3]));

            story.wait_for_isr("led", &[1, 2, 3]).await;
            story.wait_for_isr("followed", &[1, 2, 3]).await;
            story.elect("followed", 1).await;
            sim::sleep(seconds(1)).await;
            assert_eq!(story.leader("followed"), 1);
            assert_eq!(story.consume("followed", 0).await, ["first", "second"]);
            assert!(story.partitions("alone").iter().all(|it| it.partition_epoch == 0));
            assert_problems(&story, 1, &[]).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn nothing_moves_when_no_broker_can_write() {
    for (strike, reason) in FAULTS {
        tell(Setup::DEFAULT, async move |story| {
            create(&story, "orders", &[1, 2, 3]).await;
            let before = story.partitions("orders");
            for (id, span) in [(1, 15), (2, 13), (3, 12)] {
                strike(story.broker(id).machine, seconds(span));
            }
            story.produce("orders", "second").await;
            sim::sleep(seconds(25)).await;
            assert_eq!(story.partitions("orders"), before, "{reason}");
        });
    }
}

#[test]
fn an_idle_broker_whose_only_disk_fails_is_fenced_until_the_disk_works() {
    for fault in [DiskFault::Read, DiskFault::Write] {
        tell(Setup::DEFAULT, async move |story| {
            create(&story, "quiet", &[1, 2, 3]).await;
            create(&story, "alone", &[1]).await;
            story.broker(1).machine.fail_disk(fault, 100, seconds(15));
            sim::sleep(seconds(6)).await;
            assert_eq!(story.leader("quiet"), 2, "{fault:?}");
            assert_eq!(story.consume("quiet", 0).await, ["first"]);
            assert!(!story.serves(1), "new topics avoid it");
            let response = health(&broker_snapshot(&story, 1).await).line();
            assert!(response.contains("disk answers with errors"), "{response}");

            story.wait_for_isr("quiet", &[1, 2, 3]).await;
            story.produce("alone", "second").await;
            assert_eq!(story.consume("alone", 0).await, ["first", "second"]);
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn copying_replicas_onto_a_slow_disk_costs_no_leadership() {
    tell(Setup::DEFAULT, async |story| {
        create(&story, "led", &[1, 2, 3]).await;
        story.create_topic("copied", 40, &[2, 1], &[("flush.messages", "1")]).await;
        story.produce("copied", "first").await;
        let before = story.partitions("led");
        story.broker(1).machine.disk(0).slow_down(seconds(1) / 4, seconds(25));
        assert!(story.produce("copied", &"x".repeat(300_000)).await > seconds(10));
        assert_eq!(story.partitions("led"), before);
    });
}

#[test]
fn nothing_moves_when_all_disks_fail() {
    tell(Setup::DEFAULT, async |story| {
        create(&story, "orders", &[1, 2, 3]).await;
        let before = story.partitions("orders");
        for id in 1..=3 {
            story.broker(id).machine.fail_disk(DiskFault::Write, 100, seconds(10));
        }
        story.produce("orders", "second").await;
        sim::sleep(seconds(10)).await;
        assert_eq!(story.partitions("orders"), before);
    });
}

#[test]
#[ignore = "takes seconds"]
fn two_stalled_disks_of_three_leave_only_the_isrs_that_can_do_without_them() {
    // With several disks, the brokers as a whole stay fit.
    for disks in [1, 3] {
        tell(Setup { disks, ..Setup::DEFAULT }, async move |story| {
            for (topic, min_isr) in [("strict", "2"), ("lax", "1")] {
                story.create_topic(topic, 1, &[1, 2, 3], &[("min.insync.replicas", min_isr)]).await;
                story.produce(topic, "first").await;
                for id in (1..=2).filter(|_| disks > 1) {
                    story.move_to(id, topic, 0).await;
                }
            }
            sim::sleep(seconds(2)).await;
            let before = story.partitions("strict");
            for id in 1..=2 {
                story.broker(id).machine.stall_disk(seconds(10));
            }
            assert!(story.wait_for_isr("lax", &[3]).await < seconds(9));
            assert!(story.produce("strict", "second").await < seconds(7));
            story.wait_for_isr("lax", &[1, 2, 3]).await;
            assert_eq!(story.partitions("strict"), before);
        });
    }
}

#[test]
fn a_leader_whose_stall_lasts_hands_over_for_its_consumers() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[("min.insync.replicas", "2")]).await;
        story.produce("orders", "first").await;
        sim::sleep(seconds(1)).await;
        story.broker(1).machine.stall_disk(seconds(600));
        let took = story.wait_for_isr("orders", &[2]).await;
        assert!((seconds(30)..seconds(40)).contains(&took), "{took:?}");
        assert_eq!(story.consume("orders", 0).await, ["first"]);
    });
}

#[test]
fn a_shard_beside_a_stuck_one_stops_leading_although_it_gets_no_metadata() {
    tell(Setup::DEFAULT, async |story| {
        create(&story, "orders", &[1, 2, 3]).await;
        story.broker(1).machine.stall_last_shard(seconds(30));
        // All later metadata waits until the stuck shard has applied this change.
        story.create_topic("other", 1, &[2], &[]).await;
        sim::sleep(seconds(10)).await;
        // The connections on the working shard get an answer, whichever shard has the partition.
        let (responses, codes) = std::sync::mpsc::channel();
        for attempt in 0..40 {
            let story = story.clone();
            let responses = responses.clone();
            sim::spawn(async move {
                let batch = record(None, Some("lost"));
                let codes = story.try_produce(1, "orders", &[attempt % 4], 1, &batch).await;
                responses.send((attempt % 4, codes[0])).expect("the story waits");
            });
        }
        sim::sleep(seconds(2)).await;
        let mut codes: Vec<_> = codes.try_iter().collect();
        codes.sort_by_key(|(index, _)| *index);
        codes.dedup();
        assert_eq!(codes, [0, 1, 2, 3].map(|index| (index, ErrorCode::NotLeaderOrFollower)));
        assert!(!story.serves(1), "clients are not sent to it any more");

        story.wait_for_isr("orders", &[1, 2, 3]).await;
        story.elect("orders", 1).await;
        sim::sleep(seconds(1)).await;
        for attempt in 0..16 {
            let batch = record(None, Some("second"));
            let codes = story.try_produce(1, "orders", &[attempt % 4], -1, &batch).await;
            assert_eq!(codes, [ErrorCode::None]);
        }
    });
}

#[test]
fn a_shard_beside_a_stuck_one_sends_clients_to_the_new_leaders_and_coordinators() {
    tell(Setup::DEFAULT, async |story| {
        create(&story, "orders", &[1, 2, 3]).await;
        let coordinator_keys = (0..20).map(|number| format!("group-{number}")).collect();
        let find = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
        let coordinators = async |connection: &mut Connection, find: &FindCoordinatorRequest| {
            let found = connection.call(&find_coordinator::API, 4, find).await;
            found.map(|it: FindCoordinatorResponse| {
                BTreeSet::from_iter(it.coordinators.iter().map(|it| it.node_id))
            })
        };
        while !coordinators(&mut story.connect(1), &find).await.unwrap().contains(&1) {
            sim::sleep(seconds(1)).await;
        }
        story.broker(1).machine.stall_last_shard(seconds(600));
        story.create_topic("other", 1, &[2], &[]).await;
        sim::sleep(seconds(10)).await;
        // Only the connections on the working shard get an answer.
        let (responses, named) = std::sync::mpsc::channel();
        for _ in 0..20 {
            let mut connection = story.connect(1);
            let (find, responses) = (find.clone(), responses.clone());
            sim::spawn(async move {
                let all = MetadataRequest { topics: None, ..Default::default() };
                let told: MetadataResponse =
                    connection.call(&metadata::API, 12, &all).await.unwrap();
                let mut ids = coordinators(&mut connection, &find).await.unwrap();
                let partitions = told.topics.iter().flat_map(|it| &it.partitions);
                ids.extend(partitions.map(|it| it.leader_id));
                ids.extend(told.brokers.iter().map(|it| it.node_id).chain([told.controller_id]));
                responses.send(ids).expect("the story waits");
            });
        }
        sim::sleep(seconds(2)).await;
        assert_eq!(BTreeSet::from_iter(named.try_iter().flatten()), [2, 3].into());
    });
}

#[test]
fn a_full_broker_serves_reads_again_when_its_successor_dies() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        create(&story, "orders", &[1, 2]).await;
        story.broker(1).machine.fill_disk(10 << 20, seconds(600));
        story.wait_for_isr("orders", &[2]).await;
        story.kill(2);
        story.wait_for_isr("orders", &[1]).await;
        assert_eq!(story.consume("orders", 0).await, ["first"]);
    });
}
