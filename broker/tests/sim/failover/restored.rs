//! Nodes that return with an old copy of their data directory, and crashes of all nodes.

use ringlog_client::requests;
use ringlog_wire::api::delete_records::{self, DeleteRecordsResponse};
use ringlog_wire::api::list_offsets::{self, EARLIEST, LATEST, ListOffsetsResponse};

use super::*;
use crate::stories::files::Files;

impl Story {
    /// Starts a node, and lets it run for 5 seconds.
    async fn start_and_wait(&self, id: i32) {
        self.start(id);
        sim::sleep(seconds(5)).await;
    }

    async fn create(&self, name: &str, num_partitions: i32, replication_factor: i16) {
        let mut request = requests::create_topic(name, num_partitions, replication_factor, []);
        request.timeout_ms = 5000;
        let port = self.node(1).address.port();
        let created: CreateTopicsResponse =
            self.client().call(port, &create_topics::API, 7, &request).await.unwrap();
        assert_eq!(created.topics[0].error_code, ErrorCode::None);
    }

    /// The ports of the leaders of the partitions of `t`, according to node 2.
    async fn leader_ports(&self) -> Vec<u16> {
        let metadata = Nodes::metadata(&mut self.client(), self.node(2)).await.expect("it runs");
        let topic = metadata.topics.iter().find(|it| it.name.as_deref() == Some("t"));
        let partitions = topic.expect("the topic exists").partitions.iter();
        partitions.map(|it| self.node(it.leader_id).address.port()).collect()
    }

    /// The [`EARLIEST`] or [`LATEST`] offset of each partition of `t`.
    async fn offsets(&self, timestamp: i64) -> Vec<i64> {
        let mut offsets = Vec::new();
        for (partition_index, port) in (0..).zip(self.leader_ports().await) {
            let request = requests::list_offsets("t", [(partition_index, timestamp)]);
            let response: ListOffsetsResponse =
                self.client().call(port, &list_offsets::API, 7, &request).await.unwrap();
            offsets.push(response.topics[0].partitions[0].offset);
        }
        offsets
    }

    /// Runs node 1 for a while as a single node, on which it may create a large `topic`.
    async fn run_alone(&self, topic: Option<&str>) {
        let voters = self.node(1).flags.borrow_mut().voters.take();
        self.start_and_wait(1).await;
        if let Some(name) = topic {
            self.create(name, 60, 1).await;
            sim::sleep(seconds(2)).await;
        }
        self.node(1).stop().await;
        self.node(1).flags.borrow_mut().voters = voters;
    }

    /// Begins anew with a single node, grows it to three nodes, and writes to `t`. Then it restores
    /// node 1 from a copy of the single node.
    async fn grow_and_restore(&self) {
        self.cluster.nodes.iter().for_each(Broker::wipe);
        self.run_alone(None).await;
        let backup = self.node(1).copy_files();
        (1..=3).for_each(|id| self.start(id));
        self.cluster.heal().await;
        self.create("t", 3, 3).await;
        self.write_everywhere(1).await;
        self.node(1).stop().await;
        self.write_everywhere(2).await;
        self.restore(1, &backup);
    }

    fn restore(&self, id: i32, backup: &Files) {
        self.node(id).wipe();
        self.node(id).restore_files(backup);
    }

    #[track_caller]
    fn assert_has_exited(&self, id: i32, advice: &str) {
        let error = self.node(id).exit_error.borrow().clone().unwrap_or_default();
        assert!(error.contains(advice), "node {id} says {error:?}");
    }
}

#[test]
#[ignore = "slow: .ci/run runs it"]
fn a_voter_from_before_the_growth_is_refused_and_disturbs_nobody() {
    for runs_alone in [1, 0, 3] {
        tell(Duration::ZERO, async move |story| {
            story.grow_and_restore().await;
            let (controller, ends) = (story.controller(2).await, story.offsets(LATEST).await);
            for _ in 0..runs_alone {
                story.run_alone(None).await;
            }
            for _ in 0..2 {
                story.start(1);
                for _ in 0..500 {
                    assert!(!story.node(1).is_up(), "node 1 serves clients");
                    sim::sleep(POLL).await;
                }
                story.assert_has_exited(1, "an old copy");
            }
            story.node(1).wipe();
            story.start(1);
            story.cluster.heal().await;
            assert_eq!(story.controller(2).await, controller);
            assert_eq!(story.offsets(LATEST).await, ends);
        });
    }
}

/// The restored node has the higher epoch and the longer log, and a snapshot hides where the logs
/// have parted.
#[test]
fn a_majority_that_starts_beside_a_running_restored_voter_keeps_its_records() {
    tell(Duration::ZERO, async |story| {
        story.grow_and_restore().await;
        let ends = story.offsets(LATEST).await;
        sim::sleep(seconds(2)).await;
        [2, 3].into_iter().for_each(|id| story.node(id).crash(Crash::Kill));
        let snapshots = "metadata.log.max.record.bytes.between.snapshots=500";
        story.node(1).flags.borrow_mut().set.push(snapshots.into());
        for topic in [None, None, Some("a"), Some("b")] {
            story.run_alone(topic).await;
        }
        story.start_and_wait(1).await;
        story.start(2);
        story.start_and_wait(3).await;
        story.assert_has_exited(1, "an old copy");
        // The node remembers that, even if nobody tells it again.
        for id in [2, 3] {
            sim::partition(story.node(1).machine.ip(), story.node(id).machine.ip(), seconds(5));
        }
        story.start_and_wait(1).await;
        story.assert_has_exited(1, "an old copy");
        story.node(1).wipe();
        story.start(1);
        story.cluster.heal().await;
        assert_eq!(story.offsets(LATEST).await, ends);
    });
}

#[test]
fn a_voter_keeps_what_a_restored_majority_has_lost_however_often_it_restarts() {
    tell(Duration::ZERO, async |story| {
        let backups = [1, 2].map(|id| (id, story.node(id).copy_files()));
        story.create("u", 3, 3).await;
        sim::sleep(seconds(3)).await;
        story.node(3).crash(Crash::PowerLoss);
        for (id, backup) in &backups {
            story.restore(*id, backup);
            story.start(*id);
        }
        sim::sleep(seconds(5)).await;
        for _ in 0..2 {
            story.start_and_wait(3).await;
            assert!(story.node(3).copy_files().keys().all(|path| !path.contains("-stray")));
            story.assert_has_exited(3, "which was committed");
        }
    });
}

#[test]
fn a_broker_that_a_restored_controller_has_never_known_keeps_its_replicas() {
    tell(Duration::ZERO, async |story| {
        story.grow_and_restore().await;
        story.node(2).crash(Crash::Kill);
        // Node 3 becomes a mere broker, which has no metadata log.
        let mut files = story.node(3).copy_files();
        files.retain(|path, _| path.starts_with("t-") || path == "meta.properties");
        story.restore(3, &files);
        {
            let mut flags = story.node(3).flags.borrow_mut();
            (flags.voters, flags.join) =
                (None, Some(format!("{}:9093", story.node(1).machine.ip())));
            flags.set.push("log.retention.ms=-1".into());
        }
        story.start_and_wait(1).await;
        story.start_and_wait(3).await;
        assert!(story.node(3).copy_files().keys().all(|path| !path.contains("-stray")));
        story.assert_has_exited(3, "know neither");
    });
}

#[test]
fn intact_replicas_do_not_truncate_to_a_restored_one_that_returns_last() {
    tell(Duration::ZERO, async |story| {
        story.node(3).stop().await;
        let backup = story.node(3).copy_files();
        story.start(3);
        story.cluster.heal().await;
        story.write_everywhere(1).await;
        let ends = story.offsets(LATEST).await;
        story.cluster.nodes.iter().for_each(|node| node.crash(Crash::Kill));
        story.restore(3, &backup);
        story.start(1);
        story.start_and_wait(2).await;
        story.start_and_wait(3).await;
        story.cluster.heal().await;
        assert_eq!(story.offsets(LATEST).await, ends);
    });
}

#[test]
fn deleted_records_stay_deleted_after_a_crash_of_all_nodes() {
    tell(Duration::ZERO, async |story| {
        story.write_everywhere(1).await;
        for (partition_index, port) in (0..).zip(story.leader_ports().await) {
            let request = requests::delete_records("t", [(partition_index, 1)], 5000);
            let response: DeleteRecordsResponse =
                story.client().call(port, &delete_records::API, 2, &request).await.unwrap();
            assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::None);
        }
        story.cluster.nodes.iter().for_each(|node| node.crash(Crash::Kill));
        (1..=3).for_each(|id| story.start(id));
        sim::sleep(seconds(5)).await;
        story.cluster.heal().await;
        assert_eq!(story.offsets(EARLIEST).await, [1; 3]);
    });
}
