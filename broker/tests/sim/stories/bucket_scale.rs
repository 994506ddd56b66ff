//! Many tiered partitions on one shard, with a distant bucket. The shard limits its requests, so
//! the partitions have to take turns.

use std::time::Duration;

use ringlog_partition::tier::layout;
use ringlog_partition::tier::layout::ObjectKeys;
use ringlog_shard::sim;

use super::bucket::{FREE_AT_ONCE, ONE, TOPIC};
use super::records::record;
use super::{Story, seconds, tell};

const WIDE: &str = "wide";
/// A request and its answer each travel this long.
const DISTANT: Duration = Duration::from_millis(200);

/// Creates the topic [`WIDE`], and waits until each partition has a record and a manifest. Returns
/// the keys of the partitions.
async fn create_wide(story: &Story, partitions: i32) -> Vec<ObjectKeys> {
    let settings = [("remote.storage.enable", "true"), ("min.insync.replicas", "1")];
    story.create_topic(WIDE, partitions, &[1], &settings).await;
    story.produce(WIDE, "a").await;
    let all =
        Vec::from_iter((0..partitions).map(|index| ObjectKeys::new(story.topic_id(WIDE), index)));
    let exists = |keys: &ObjectKeys| story.bucket().objects.borrow().contains_key(&keys.manifest());
    story.wait_until("all manifests exist", || all.iter().all(exists)).await;
    all
}

/// Adds the objects of `count` segments that no manifest names.
fn plant_orphans(story: &Story, keys: &ObjectKeys, count: u64) {
    let orphans = (0..count).map(|number| (keys.part(&layout::new_name(0, 0, number), 0), vec![1]));
    story.bucket().objects.borrow_mut().extend(orphans);
}

fn count_objects(story: &Story, all: &[ObjectKeys]) -> usize {
    all.iter().map(|keys| story.bucket().keys(&keys.prefix()).len()).sum()
}

#[test]
#[ignore = "slow"]
fn long_deletions_in_many_partitions_do_not_hold_up_an_upload() {
    tell(ONE, async |story| {
        let all = create_wide(&story, 40).await;
        story.stop(1).await;
        for keys in &all {
            plant_orphans(&story, keys, 100);
        }
        let near = story.bucket().latency.replace(DISTANT);
        story.start(1).await;
        story.wait_until("the deletions have begun", || count_objects(&story, &all) < 3900).await;

        story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
        story.produce(TOPIC, "a").await;
        story.wait_for_local_start(&[1], 1).await;
        assert!(count_objects(&story, &all) > 2000, "the upload has waited for the deletions");

        story.bucket().latency.set(near);
        story.wait_until("only manifests are left", || count_objects(&story, &all) == 40).await;
    });
}

#[test]
#[ignore = "slow"]
fn the_disk_is_freed_while_hundreds_of_deletions_wait() {
    tell(ONE, async |story| {
        let all = create_wide(&story, 400).await;
        story.stop(1).await;
        for keys in &all {
            plant_orphans(&story, keys, 10);
        }
        story.bucket().latency.set(DISTANT);
        story.start(1).await;
        sim::sleep(seconds(40)).await;

        story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
        story.produce(TOPIC, "a").await;
        story.wait_for_upload(1).await;
        let before = count_objects(&story, &all);
        story.wait_for_local_start(&[1], 1).await;
        let deleted = before - count_objects(&story, &all);
        assert!((1..all.len()).contains(&deleted), "{deleted} deletions came first");
    });
}

#[test]
#[ignore = "slow"]
fn after_a_crash_no_leader_skips_its_comparison_with_a_bucket_that_answers() {
    tell(ONE, async |story| {
        let indexes = Vec::from_iter(0..400);
        let batch = record(None, Some("b"));
        create_wide(&story, indexes.len() as i32).await;
        story.kill(1);
        story.bucket().latency.set(DISTANT / 2);
        story.start(1).await;
        let topic = story.topic_id(WIDE);
        let epoch = story.partitions(WIDE)[0].leader_epoch;
        let claim =
            |index| story.bucket().audit.borrow().partitions[&(topic, index)].manifest.leader_epoch;
        for _ in 0..10 {
            sim::sleep(seconds(1)).await;
            let codes = story.try_produce(1, WIDE, &indexes, 1, &batch).await;
            for (&index, _) in indexes.iter().zip(codes).filter(|(_, code)| code.is_none()) {
                assert_eq!(claim(index), epoch, "partition {index} serves before its claim");
            }
        }
        story.produce(WIDE, "c").await;
    });
}

#[test]
fn the_segments_of_an_untiered_topic_are_deleted_in_parallel() {
    tell(ONE, async |story| {
        let all = create_wide(&story, 1).await;
        sim::sleep(seconds(1)).await;
        plant_orphans(&story, &all[0], 200);
        story.bucket().latency.set(DISTANT);
        let off = [("remote.storage.enable", "false"), ("remote.log.delete.on.disable", "true")];
        story.configure_topic(WIDE, &off).await;
        let is_done = || count_objects(&story, &all) == 1;
        let took = story.wait_until("only the manifest is left", is_done).await;
        assert!(took < seconds(20), "it takes {took:?}, and one request at a time would take 80 s");
    });
}
