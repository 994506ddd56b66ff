//! Replicas of topics that use Apache Kafka's tiered storage.

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;

use super::files::Files;
use super::records::record;
use super::{Setup, Story, seconds, tell, tell_with_model};

const ENABLE: &str = "remote.storage.enable";
const DELETE_ON_DISABLE: &str = "remote.log.delete.on.disable";
const WHY: &str = "Ringlog's controller refuses to tier a topic whose brokers have no bucket";

fn files_of_orders(story: &Story, broker: i32) -> Files {
    let mut files = story.broker(broker).copy_files();
    files.retain(|path, _| path.starts_with("orders-0"));
    files
}

/// Leaves broker 1 stopped, with the directory of an Apache broker that has uploaded the first
/// segment of `orders` and deleted its local copy.
async fn tier_first_segment(story: &Story) {
    story
        .create_topic("orders", 1, &[1], &[("segment.ms", "1000"), ("min.insync.replicas", "1")])
        .await;
    story.produce("orders", "remote").await;
    sim::sleep(seconds(2)).await;
    story.produce("orders", "local").await;
    story.stop(1).await;
    let mut files = story.broker(1).copy_files();
    files.retain(|path, _| !path.starts_with("orders-0/00000000000000000000."));
    assert!(files.contains_key("orders-0/00000000000000000001.log"));
    story.broker(1).restore_files(&files);
}

async fn assert_offline_and_untouched(story: &Story) {
    let before = files_of_orders(story, 1);
    for _ in 0..2 {
        story.start(1).await;
        sim::sleep(seconds(5)).await;
        let codes = story.try_produce(1, "orders", &[0], 1, &record(None, Some("new"))).await;
        assert_eq!(codes, [ErrorCode::KafkaStorageError]);
        story.stop(1).await;
        assert_eq!(files_of_orders(story, 1), before);
        let root = story.broker(1).copy_files();
        assert_eq!(root["log-start-offset-checkpoint"], b"0\n0\n", "the log still starts at 0");
        assert!(root.contains_key(".kafka_cleanshutdown"), "the stop is clean");
    }
}

#[test]
fn a_tiered_replica_stays_offline_and_untouched() {
    tell_with_model(Setup { brokers: 1, ..Setup::DEFAULT }, WHY, async |story, _| {
        tier_first_segment(&story).await;
        story.configure_topic("orders", &[(ENABLE, "true")]).await;
        assert_offline_and_untouched(&story).await;
    });
}

#[test]
fn remote_segments_that_outlive_the_setting_keep_their_replica_offline() {
    tell(Setup { brokers: 1, ..Setup::DEFAULT }, async |story| {
        story.create_topic("__remote_log_metadata", 1, &[1], &[]).await;
        story.create_topic("never-tiered", 1, &[1], &[("min.insync.replicas", "1")]).await;
        story.produce("never-tiered", "served").await;
        tier_first_segment(&story).await;
        story.configure_topic("orders", &[(ENABLE, "false")]).await;
        assert_offline_and_untouched(&story).await;

        story.start(1).await;
        assert_eq!(story.consume("never-tiered", 0).await, ["served"]);
        story.configure_topic("orders", &[(DELETE_ON_DISABLE, "true")]).await;
        assert_eq!(story.consume("orders", 1).await, ["local"]);
    });
}

#[test]
#[ignore = "takes seconds"]
fn tiering_that_is_switched_on_closes_the_replicas_until_it_is_given_up() {
    const SETTINGS: &[&str] = &["log.retention.check.interval.ms=1000"];
    tell_with_model(Setup { settings: SETTINGS, ..Setup::DEFAULT }, WHY, async |story, _| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.create_topic("other", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "before").await;
        story.configure_topic("orders", &[(ENABLE, "true")]).await;
        sim::sleep(seconds(2)).await;
        let closed = [1, 2, 3].map(|id| files_of_orders(&story, id));

        story.configure_topic("orders", &[("retention.ms", "1")]).await;
        sim::sleep(seconds(60)).await;
        for id in [1, 2, 3] {
            let codes = story.try_produce(id, "orders", &[0], 1, &record(None, Some("x"))).await;
            assert_ne!(codes, [ErrorCode::None], "broker {id}");
        }
        story.produce("other", "other topics go on").await;
        story.stop(3).await;
        assert!(
            story.broker(3).copy_files().contains_key(".kafka_cleanshutdown"),
            "the stop is clean"
        );
        story.start(3).await;
        assert_eq!([1, 2, 3].map(|id| files_of_orders(&story, id)), closed);

        let give_up = [("retention.ms", "-1"), (ENABLE, "false"), (DELETE_ON_DISABLE, "true")];
        story.configure_topic("orders", &give_up).await;
        story.produce("orders", "after").await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        assert_eq!(story.consume("orders", 0).await, ["before", "after"]);
    });
}

#[test]
fn a_new_tiered_replica_gets_no_directory_and_leaves_the_isr() {
    tell_with_model(Setup::DEFAULT, WHY, async |story, _| {
        story.create_topic("orders", 1, &[1, 2, 3], &[(ENABLE, "true")]).await;
        let has_shrunk = || story.partitions("orders")[0].isr.len() < 2;
        let took = story.wait_until("the replicas give way", has_shrunk).await;
        assert!(took < seconds(15), "{took:?}");
        assert!([1, 2, 3].iter().all(|id| files_of_orders(&story, *id).is_empty()));
    });
}
