//! Nodes that return with an old copy of their data directory, and crashes of all nodes.

use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};

use super::*;
use crate::stories::files::Files;

impl Story {
    /// Starts a node, and lets it run for 5 seconds.
    async fn start_and_wait(&self, id: i32) {
        self.start(id);
        sim::sleep(seconds(5)).await;
    }

    /// The leaders of the partitions of `t`, according to node 2.
    async fn leaders(&self) -> Vec<i32> {
        let metadata = Nodes::metadata(&mut self.client(), self.node(2)).await.expect("it runs");
        let topic = metadata.topics.iter().find(|it| it.name.as_deref() == Some("t"));
        let partitions = topic.expect("the topic exists").partitions.iter();
        partitions.map(|it| it.leader_id).collect()
    }

    /// The [`EARLIEST`] or [`LATEST`] offset of each partition of `t`.
    async fn offsets(&self, timestamp: i64) -> Vec<i64> {
        let mut offsets = Vec::new();
        for (index, leader) in (0..).zip(self.leaders().await) {
            offsets.push(self.connect(leader).list_offset("t", index, timestamp).await.unwrap());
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
        for id in 1..=3 {
            self.start(id);
        }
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
#[ignore = "slow"]
fn a_voter_from_before_the_growth_is_refused_and_disturbs_nobody() {
    for runs_alone in [1, 0, 3] {
        tell(Duration::ZERO, async move |story| {
            story.grow_and_restore().await;
            let controller = story.controller(2).await;
            let ends = story.offsets(LATEST).await;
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
#[ignore = "takes seconds"]
fn a_majority_that_starts_beside_a_running_restored_voter_keeps_its_records() {
    tell(Duration::ZERO, async |story| {
        story.grow_and_restore().await;
        let ends = story.offsets(LATEST).await;
        sim::sleep(seconds(2)).await;
        for id in [2, 3] {
            story.node(id).crash(Crash::Kill);
        }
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
            flags.voters = None;
            flags.join = Some(format!("{}:9093", story.node(1).machine.ip()));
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
        for node in &story.cluster.nodes {
            node.crash(Crash::Kill);
        }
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
        for (index, leader) in (0..).zip(story.leaders().await) {
            assert_eq!(story.connect(leader).delete_records("t", index, 1).await, Ok(()));
        }
        for node in &story.cluster.nodes {
            node.crash(Crash::Kill);
        }
        for id in 1..=3 {
            story.start(id);
        }
        sim::sleep(seconds(5)).await;
        story.cluster.heal().await;
        assert_eq!(story.offsets(EARLIEST).await, [1; 3]);
    });
}

#[test]
fn two_nodes_with_torn_tails_go_on_without_a_third_that_has_been_away() {
    tell(Duration::ZERO, async |story| {
        story.node(3).stop().await;
        story.write_everywhere(1).await;
        for id in [1, 2] {
            story.node(id).crash(Crash::Kill);
            let mut files = story.node(id).copy_files();
            let journals = files.iter_mut().filter(|(path, _)| path.ends_with(".cached"));
            let last_bytes =
                journals.filter_map(|(_, bytes)| bytes.iter_mut().rfind(|it| **it != 0));
            assert!(last_bytes.map(std::mem::take).count() > 0, "no journal has records");
            story.node(id).restore_files(&files);
        }
        story.start(1);
        story.start(2);
        let took = story.write_everywhere(1).await;
        assert!(took < seconds(5), "{took:?}");
    });
}
