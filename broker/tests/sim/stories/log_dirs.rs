//! Brokers with three disks: replicas move between them, and one disk hangs, fills or is absent.

use ringlog_client::requests;
use ringlog_shard::fs::DataDir;
use ringlog_shard::sim::{self, Crash, DiskFault};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_replica_log_dirs::{self, AlterReplicaLogDirsResponse};
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};

use super::health::{assert_logged, assert_problems, tell_with_log};
use super::records::record;
use super::{Setup, Story, seconds, tell, tell_with_own};
use crate::cluster::broker::log_dir;

const DISKS: usize = 3;
const CLUSTER: Setup = Setup { disks: DISKS, ..Setup::DEFAULT };
const ALONE: Setup = Setup { brokers: 1, ..CLUSTER };

impl Story {
    /// The directories of a topic's first partition on a broker, each with the number of its disk.
    fn directories(&self, id: i32, topic: &str) -> Vec<(usize, String)> {
        let on_disk = |disk| {
            let entries = DataDir::create(log_dir(disk)).and_then(|it| it.list("")).unwrap();
            entries.into_iter().map(move |entry| (disk, entry.name))
        };
        let all = || (0..DISKS).flat_map(on_disk).filter(|it| it.1.starts_with(topic)).collect();
        self.broker(id).machine.inspect(all)
    }

    fn is_only_on(&self, id: i32, topic: &str, disk: usize) -> bool {
        self.directories(id, topic) == [(disk, format!("{topic}-0"))]
    }

    async fn ask_to_move(&self, id: i32, topic: &str, disk: usize) -> ErrorCode {
        let request = requests::move_replica(topic, 0, &log_dir(disk));
        let response = self.call(id, &alter_replica_log_dirs::API, 2, &request).await;
        let response: AlterReplicaLogDirsResponse = response.expect("the broker answers");
        response.results[0].partitions[0].error_code
    }

    /// Moves a topic's first partition, and waits until nothing is left on the other disks.
    pub(super) async fn move_to(&self, id: i32, topic: &str, disk: usize) {
        assert_eq!(self.ask_to_move(id, topic, disk).await, ErrorCode::None);
        self.wait_until("the move has ended", || self.is_only_on(id, topic, disk)).await;
    }

    /// Creates a topic with a record, whose leader, broker 1, has it on this disk.
    async fn create_on(&self, topic: &str, replicas: &[i32], disk: usize) {
        self.create_topic(topic, 1, replicas, &[]).await;
        self.produce(topic, "first").await;
        self.move_to(1, topic, disk).await;
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_replica_is_described_at_every_step_of_its_move() {
    tell_with_own(ALONE, async |story| {
        story.create_on("orders", &[1], 0).await;
        assert_eq!(story.ask_to_move(1, "orders", 1).await, ErrorCode::None);
        let mut client = story.connect(1);
        while !story.is_only_on(1, "orders", 1) {
            let request = DescribeLogDirsRequest { topics: None, include_growth: false };
            let response: DescribeLogDirsResponse =
                client.call(&describe_log_dirs::API, 5, &request).await.unwrap();
            let topics = response.results.iter().flat_map(|dir| &dir.topics);
            let replicas = topics.flat_map(|topic| &topic.partitions);
            let logs = replicas.filter(|it| !it.is_future_key && it.partition_size > 0);
            assert_eq!(logs.count(), 1, "{response:?}");
        }
    });
}

#[test]
#[ignore = "takes seconds"]
fn leaders_and_followers_move_while_records_arrive() {
    tell(CLUSTER, async |story| {
        story.create_on("orders", &[1, 2, 3], 0).await;
        let mut written = vec!["first".to_string()];
        for (id, disk) in [(1, 1), (2, 2), (1, 2), (2, 1), (1, 0)] {
            let recorded = || story.partitions("orders")[0].directories[id as usize - 1];
            let before = recorded();
            let stays = story.is_only_on(id, "orders", disk);
            assert_eq!(story.ask_to_move(id, "orders", disk).await, ErrorCode::None);
            for _ in 0..100 {
                written.push(written.len().to_string());
                story.produce("orders", written.last().unwrap()).await;
                sim::sleep(seconds(3) / 100).await;
            }
            story.wait_until("the move has ended", || story.is_only_on(id, "orders", disk)).await;
            assert_eq!(recorded() == before, stays, "the controller knows the directory");
        }
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        for leader in [1, 2] {
            story.elect("orders", leader).await;
            written.push(format!("led by {leader}"));
            story.produce("orders", written.last().unwrap()).await;
            assert_eq!(story.consume("orders", 0).await, written);
        }
    });
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_step_of_a_move_leaves_one_complete_copy() {
    for (durability, crash) in [("written", Crash::Kill), ("synced", Crash::PowerLoss)] {
        tell(ALONE, async move |story| {
            story.create_topic("orders", 1, &[1], &[("ringlog.durability", durability)]).await;
            let machine = story.broker(1).machine;
            let mut written = Vec::new();
            for operations in 0.. {
                written.push(operations.to_string());
                story.produce("orders", written.last().unwrap()).await;
                story.move_to(1, "orders", 1).await;
                let process = machine.crashes();
                assert_eq!(story.ask_to_move(1, "orders", 2).await, ErrorCode::None);
                machine.crash_after(operations, crash);
                let has_crashed = || machine.crashes() > process;
                story
                    .wait_until("the end", || has_crashed() || story.is_only_on(1, "orders", 2))
                    .await;
                if !has_crashed() {
                    assert!(operations > 20, "a move has many steps");
                    return machine.cancel_crash();
                }
                story.start(1).await;
                story.wait_until("there is a leader", || story.leader("orders") == 1).await;
                assert_eq!(story.consume("orders", 0).await, written, "step {operations}");
            }
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_frozen_or_failing_disk_costs_only_its_own_leaderships() {
    for is_frozen in [true, false] {
        tell_with_log(CLUSTER, async move |story, log| {
            story.create_on("unlucky", &[1, 2, 3], 1).await;
            story.create_on("lucky", &[1, 2, 3], 2).await;
            let disk = story.broker(1).machine.disk(1);
            let until = sim::elapsed() + seconds(60);
            if is_frozen {
                disk.stall(seconds(60));
            } else {
                disk.fail(DiskFault::Write, 100, seconds(60));
            }
            let writer = story.clone();
            sim::spawn(async move { _ = writer.produce("unlucky", "second").await });
            while sim::elapsed() + seconds(10) < until {
                assert!(story.produce("lucky", "more").await < seconds(1));
                sim::sleep(seconds(1) / 5).await;
            }
            assert!(story.leader("lucky") == 1 && story.leader("unlucky") != 1);
            assert_logged(&log.take(), &["ERROR", "a log directory is offline", "/disk1"]);
            story.create_topic("new", 1, &[1], &[]).await;
            assert!(story.produce("new", "first").await < seconds(2));

            story.wait_for_isr("unlucky", &[1, 2, 3]).await;
            story.elect("unlucky", 1).await;
            story.produce("unlucky", "third").await;
            let mut found = story.consume("unlucky", 0).await;
            found.dedup();
            assert_eq!(found, ["first", "second", "third"]);
            sim::sleep(seconds(20)).await;
            assert_problems(&story, 1, &[]).await;
        });
    }
}

#[test]
fn a_full_disk_refuses_only_its_own_producers() {
    tell(ALONE, async |story| {
        story.create_on("unlucky", &[1], 1).await;
        story.create_on("lucky", &[1], 2).await;
        story.broker(1).machine.disk(1).fill(1 << 20, seconds(30));
        sim::sleep(seconds(5)).await;
        let codes = story.try_produce(1, "unlucky", &[0], 1, &record(None, Some("no"))).await;
        assert_eq!(codes, [ErrorCode::KafkaStorageError]);
        assert!(story.produce("lucky", "second").await < seconds(1));
        assert_problems(&story, 1, &["/disk1", "for the producers of unlucky"]).await;
        // A move is the way out.
        story.move_to(1, "unlucky", 0).await;
        assert!(story.produce("unlucky", "second").await < seconds(1));
        assert_eq!(story.consume("unlucky", 0).await, ["first", "second"]);
    });
}

#[test]
fn new_replicas_go_to_the_disks_in_proportion_to_their_room() {
    tell_with_own(ALONE, async |story| {
        // Each disk has 1,024 GiB, of which a tenth is to stay free.
        for (disk, space_gib) in [(0, 100), (1, 400), (2, 0)] {
            story.broker(1).machine.disk(disk).fill((102 + space_gib) << 30, seconds(60));
        }
        sim::sleep(seconds(2)).await;
        story.create_topic("orders", 20, &[1], &[]).await;
        story.produce("orders", "first").await;
        let count = |disk| story.directories(1, "orders").iter().filter(|it| it.0 == disk).count();
        assert_eq!([0, 1, 2].map(count), [4, 16, 0]);
    });
}

#[test]
fn a_replica_that_a_plan_adds_leaves_a_disk_that_runs_out_of_room() {
    use ringlog_metadata::cluster::balance::PLAN;
    use ringlog_metadata::image::RESOURCE_BROKER;
    use ringlog_wire::api::incremental_alter_configs::{API, IncrementalAlterConfigsResponse};
    tell_with_own(Setup { brokers: 2, ..CLUSTER }, async |story| {
        story.create_topic("orders", 1, &[2], &[]).await;
        let values = vec!["x".repeat(200_000); 20];
        for value in &values {
            story.produce("orders", value).await;
        }
        let plan = [(PLAN, Some("decommission 2 at 100000"))];
        let request = requests::alter_configs(RESOURCE_BROKER, &[""], plan);
        story.order::<IncrementalAlterConfigsResponse>(&API, request).await;
        story.wait_until("the copy begins", || story.is_only_on(1, "orders", 0)).await;
        // Each disk has 1,024 GiB.
        for (disk, free_gib) in [(0, 200), (2, 500)] {
            story.broker(1).machine.disk(disk).fill(free_gib << 30, seconds(120));
        }
        story.wait_for_isr("orders", &[1]).await;
        assert!(story.is_only_on(1, "orders", 1));
        assert_eq!(story.consume("orders", 0).await, values);
    });
}

#[test]
fn a_replica_that_returns_to_another_disk_is_not_taken_for_one_moved_by_hand() {
    tell_with_own(CLUSTER, async |story| {
        story.create_on("orders", &[1, 2, 3], 1).await;
        story.produce("orders", "second").await;
        story.reassign("orders", |replicas| replicas.retain(|id| *id != 1)).await;
        story.wait_until("the removal", || story.directories(1, "orders").is_empty()).await;
        // The broker remembers the directory for a replica that it does not have yet.
        assert_eq!(story.ask_to_move(1, "orders", 2).await, ErrorCode::ReplicaNotAvailable);
        story.reassign("orders", |replicas| replicas.push(1)).await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        assert!(story.is_only_on(1, "orders", 2));
        story.kill(1);
        story.start(1).await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        story.elect("orders", 1).await;
        assert_eq!(story.consume("orders", 0).await, ["first", "second"]);
    });
}

/// The broker may have moved the log and written to it before the controller heard of the move.
#[test]
fn the_metadata_chooses_between_two_logs_only_if_another_replica_is_in_sync() {
    for replicas in [&[1][..], &[1, 2]] {
        tell(CLUSTER, async move |story| {
            story.create_topic("orders", 1, replicas, &[("min.insync.replicas", "1")]).await;
            story.produce("orders", "first").await;
            story.move_to(1, "orders", 0).await;
            story.stop(1).await;
            let broker = story.broker(1);
            let files = story.broker(1).copy_files();
            broker.machine.inspect(|| {
                let other = DataDir::create(log_dir(2)).unwrap();
                other.create_dir("orders-0").unwrap();
                for (path, bytes) in files.iter().filter(|it| it.0.starts_with("orders-0/")) {
                    other.replace(path, bytes).unwrap();
                }
            });
            if replicas.len() > 1 {
                story.start(1).await;
                return assert!(story.directories(1, "orders")[1].1.ends_with("-stray"));
            }
            story.launch(1);
            story.wait_until("the start fails", || broker.exit_error.borrow().is_some()).await;
            let why = broker.exit_error.take().unwrap();
            assert!(why.contains("it is not clear which log counts"), "{why}");
        });
    }
}

#[test]
fn a_replica_is_not_created_anew_while_its_disk_is_not_mounted() {
    tell(ALONE, async |story| {
        story.create_on("unlucky", &[1], 1).await;
        story.create_on("lucky", &[1], 2).await;
        story.produce("unlucky", "only in the journal").await;
        story.kill(1);
        story.broker(1).unmount(1);
        story.start(1).await;
        story.produce("lucky", "second").await;
        let codes = story.try_produce(1, "unlucky", &[0], 1, &record(None, Some("no"))).await;
        assert_ne!(codes, [ErrorCode::None]);
        assert_eq!(story.directories(1, "unlucky"), []);
        assert_eq!(story.ask_to_move(1, "lucky", 1).await, ErrorCode::KafkaStorageError);
        story.stop(1).await;

        story.broker(1).machine.disk(1).set_mounted(true);
        story.start(1).await;
        story.wait_until("there is a leader", || story.leader("unlucky") == 1).await;
        assert_eq!(story.consume("unlucky", 0).await, ["first", "only in the journal"]);
        assert_eq!(story.consume("lucky", 0).await, ["first", "second"]);
    });
}
