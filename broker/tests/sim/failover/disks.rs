//! Nodes whose disk holds both partitions and the metadata log, and stops taking writes.

use std::time::Duration;

use ringlog_shard::sim::{self, Crash, DiskFault};

use super::{Story, tell};
use crate::quorum::Nodes;
use crate::stories::handover::FAULTS;
use crate::stories::seconds;

#[test]
#[ignore = "slow"]
fn writes_go_on_within_ten_seconds_when_a_node_cannot_write() {
    for (strike, reason) in FAULTS {
        for is_active in [false, true] {
            tell(Duration::ZERO, async move |story| {
                let (victim, via) = story.victim(is_active).await;
                strike(story.node(victim).machine, seconds(20));
                sim::sleep(seconds(2)).await;
                let took = story.write_everywhere(via).await;
                assert!(took < seconds(6), "{reason}: {took:?}");
                sim::sleep(seconds(30)).await;
                let metadata = Nodes::metadata(&mut story.client(), story.node(victim)).await;
                for it in &metadata.unwrap().topics[0].partitions {
                    assert!(it.isr_nodes.len() == 3 && it.offline_replicas.is_empty(), "{it:?}");
                }
            });
        }
    }
}

#[test]
fn an_idle_node_whose_disk_fails_is_fenced_even_if_it_is_the_active_controller() {
    for is_active in [false, true] {
        tell(Duration::ZERO, async move |story| {
            let (victim, via) = story.victim(is_active).await;
            story.node(victim).machine.fail_disk(DiskFault::Write, 100, seconds(600));
            sim::sleep(seconds(10)).await;
            let metadata = Nodes::metadata(&mut story.client(), story.node(via)).await.unwrap();
            assert_eq!(metadata.brokers.len(), 2);
            assert!(story.write_everywhere(via).await < seconds(1));
        });
    }
}

async fn delete_topic(story: &Story, via: i32) {
    let metadata = Nodes::metadata(&mut story.client(), story.node(via)).await.unwrap();
    story.connect(via).delete_topic(metadata.topics[0].topic_id).await;
}

#[test]
fn controllers_without_inodes_elect_a_leader_and_delete_a_topic() {
    tell(Duration::ZERO, async |story| {
        let (victim, via) = story.victim(true).await;
        for node in &story.cluster.nodes {
            node.machine.fail_disk(DiskFault::NoInodes, 100, seconds(600));
        }
        story.node(victim).crash(Crash::Kill);
        sim::sleep(seconds(5)).await;
        delete_topic(&story, via).await;
        story.start(victim);
        // A broker that cannot rewrite its checkpoint files would stop after 30 seconds.
        sim::sleep(seconds(40)).await;
        assert!(story.cluster.nodes.iter().all(|node| node.is_up()));
    });
}

#[test]
fn controllers_go_on_by_themselves_when_there_is_space_again() {
    tell(Duration::ZERO, async |story| {
        let (victim, via) = story.victim(true).await;
        for node in &story.cluster.nodes {
            node.machine.fail_disk(DiskFault::NoSpace, 100, seconds(5));
        }
        story.node(victim).crash(Crash::Kill);
        sim::sleep(seconds(15)).await;
        delete_topic(&story, via).await;
    });
}
