//! Directories and throttles.

use std::collections::BTreeMap;

use ringlog_ids::DirIndex;
use ringlog_wire::records::{ConfigRecord, PartitionRecord, TopicRecord};

use super::*;
use crate::TopicPartition;
use crate::cluster::directories::{DIRECTORY_LOST, DirAssignmentTracker};
use crate::cluster::throttle::{self, ReplicationThrottle, ThrottleSide};
use crate::image::{RESOURCE_BROKER, RESOURCE_TOPIC};
use crate::topic_config::ConfigSources;

const FIRST: TopicPartition = TopicPartition { topic: Uuid([7; 16]), index: 0 };

fn topic() -> MetadataRecord {
    TopicRecord { name: "t".into(), topic_id: FIRST.topic }.into()
}

fn sources_of(image: &MetadataImage) -> ConfigSources<'_> {
    static STATICS: BTreeMap<String, String> = BTreeMap::new();
    ConfigSources { image, statics: &STATICS, node_id: NODE }
}

fn leading(directory: Uuid, isr: &[i32]) -> MetadataImage {
    led_by(NODE, directory, isr)
}

fn led_by(leader: i32, directory: Uuid, isr: &[i32]) -> MetadataImage {
    let partition = PartitionRecord {
        partition_id: 0,
        topic_id: FIRST.topic,
        replicas: vec![NODE, 5],
        directories: vec![directory, Uuid([5; 16])],
        isr: isr.to_vec(),
        leader,
        leader_epoch: 0,
        partition_epoch: 0,
        ..Default::default()
    };
    image_of(&[topic(), partition.into()])
}

#[test]
fn a_replaced_disk_and_a_lasting_failure_are_reported() {
    let mut directories = DirAssignmentTracker::new(NODE, vec![DIRECTORY], false);
    directories.watch(FIRST);
    let mut reported = |now_ms, image: &MetadataImage, is_offline| {
        directories
            .missing(now_ms, sources_of(image), |_| is_offline, |_| Some(DirIndex::FIRST))
            .first()
            .map(|it| it.id)
    };
    let recorded = leading(DIRECTORY, &[NODE, 5]);
    assert_eq!(reported(0, &leading(Uuid([9; 16]), &[NODE, 5]), false), Some(DIRECTORY));
    assert_eq!(reported(0, &recorded, true), None, "the log may be reopened");
    assert_eq!(reported(5000, &leading(DIRECTORY, &[NODE]), true), None, "nobody could take over");
    assert_eq!(reported(5000, &recorded, true), Some(DIRECTORY_LOST));
    assert_eq!(reported(6000, &leading(DIRECTORY_LOST, &[5]), false), Some(DIRECTORY));
    assert_eq!(reported(7000, &recorded, false), None);
}

#[test]
fn a_failed_follower_is_reported_while_it_is_in_sync() {
    let mut directories = DirAssignmentTracker::new(NODE, vec![DIRECTORY], false);
    directories.watch(FIRST);
    let mut reported = |now_ms, image: &MetadataImage, is_offline| {
        directories
            .missing(now_ms, sources_of(image), |_| is_offline, |_| Some(DirIndex::FIRST))
            .first()
            .map(|it| it.id)
    };
    assert_eq!(reported(0, &led_by(5, DIRECTORY, &[5, NODE]), true), None);
    assert_eq!(reported(5000, &led_by(5, DIRECTORY, &[5, NODE]), true), Some(DIRECTORY_LOST));
    assert_eq!(reported(6000, &led_by(5, DIRECTORY_LOST, &[5]), true), None);
    assert_eq!(reported(7000, &led_by(-1, DIRECTORY_LOST, &[]), false), Some(DIRECTORY));
    assert_eq!(
        reported(8000, &led_by(-1, DIRECTORY, &[]), false),
        Some(DIRECTORY),
        "to be elected"
    );
    assert_eq!(reported(9000, &leading(DIRECTORY, &[NODE]), false), None);
}

#[test]
fn a_tiered_replica_is_reported_at_once_if_another_one_is_eligible() {
    for (isr, elr, expected) in [
        (vec![5], vec![], Some(DIRECTORY_LOST)),
        (vec![NODE], vec![5], Some(DIRECTORY_LOST)),
        (vec![NODE], vec![], None),
    ] {
        let mut image = leading(DIRECTORY, &isr);
        image.set_config(RESOURCE_TOPIC, "t", "remote.storage.enable", Some("true"));
        let topic =
            std::sync::Arc::make_mut(image.topics.get_mut(&FIRST.topic).expect("it is there"));
        topic.partitions.get_mut(&0).expect("it is there").elr = elr;
        let mut directories = DirAssignmentTracker::new(NODE, vec![DIRECTORY], false);
        directories.watch(FIRST);
        assert_eq!(
            directories
                .missing(0, sources_of(&image), |_| true, |_| Some(DirIndex::FIRST))
                .first()
                .map(|it| it.id),
            expected
        );
    }
}

#[test]
fn a_throttle_applies_to_the_listed_replicas_and_side() {
    let config = |resource_type, resource: &str, name: &str, value: &str| {
        let name = format!("leader.replication.throttled.{name}");
        ConfigRecord {
            resource_type,
            resource_name: resource.into(),
            name,
            value: Some(value.into()),
        }
        .into()
    };
    let image = image_of(&[
        topic(),
        config(RESOURCE_TOPIC, "t", "replicas", "1:5, 0:4"),
        config(RESOURCE_BROKER, "4", "rate", "1000"),
    ]);
    assert_eq!(throttle::rate(&image, ThrottleSide::Leader, NODE, "t", 0, NODE), Some(1000));
    assert_eq!(throttle::rate(&image, ThrottleSide::Leader, NODE, "t", 1, NODE), None);
    assert_eq!(throttle::rate(&image, ThrottleSide::Follower, NODE, "t", 0, NODE), None);
}

#[test]
fn a_throttle_saves_up_one_second_and_never_blocks_for_long() {
    let throttle = ReplicationThrottle::default();
    let bytes_per_second = 1000;
    throttle.record(60_000, 3000, bytes_per_second);
    assert!(
        throttle.is_exceeded(61_999, bytes_per_second)
            && !throttle.is_exceeded(62_000, bytes_per_second)
    );
    throttle.record(62_000, 1 << 30, 0);
    assert!(throttle.is_exceeded(70_000, 0) && !throttle.is_exceeded(75_000, 0));
    assert!(!throttle.is_exceeded(63_000, bytes_per_second), "the rate was raised");
    throttle.record(63_000, 1000, bytes_per_second);
    assert!(!throttle.is_exceeded(64_000, bytes_per_second));
}
