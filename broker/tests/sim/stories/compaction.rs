//! Compaction under heavy writes, and while a replica is away for longer than
//! `delete.retention.ms`.

use std::time::Duration;

use ringlog_console::health::findings;
use ringlog_shard::sim;

use super::health::{assert_logged, broker_snapshot, tell_with_log};
use super::records::{of_producer, record};
use super::{Setup, Story, seconds, tell};

pub const SETUP: Setup = Setup {
    settings: &[
        "log.cleaner.backoff.ms=1000",
        "log.cleaner.dedupe.buffer.size=65536",
        "transaction.partition.verification.enable=false",
    ],
    ..Setup::DEFAULT
};
pub const TOPIC_SETTINGS: [(&str, &str); 4] = [
    ("cleanup.policy", "compact"),
    ("delete.retention.ms", "1000"),
    ("segment.ms", "1000"),
    ("min.cleanable.dirty.ratio", "0.01"),
];

/// Creates the topic, and lets the brokers ask each other for their settings. A broker compacts
/// nothing until all others have answered.
async fn create_table(story: &Story) {
    story.create_topic("table", 1, &[1, 2, 3], &TOPIC_SETTINGS).await;
    sim::sleep(seconds(5)).await;
}

/// Writes a filler key for 20 s, so that segments roll and each cleaner runs many times.
async fn let_the_cleaners_work(story: &Story) {
    for _ in 0..10 {
        story.produce_batch("table", &record(Some("filler"), Some("value"))).await;
        sim::sleep(seconds(2)).await;
    }
}

/// The records of a replica, without those of [`let_the_cleaners_work`].
fn stored(story: &Story, id: i32) -> Vec<String> {
    story.stored(id, "table-0").into_iter().filter(|it| !it.starts_with("filler")).collect()
}

#[test]
fn a_deleted_record_does_not_come_back_with_a_replica_that_was_away() {
    tell(SETUP, async |story| {
        create_table(&story).await;
        story.produce_batch("table", &record(Some("key"), Some("old"))).await;
        story.stop(3).await;
        story.produce_batch("table", &record(Some("key"), None)).await;
        let_the_cleaners_work(&story).await;
        for id in [1, 2] {
            assert_eq!(
                stored(&story, id),
                ["key="],
                "broker {id} compacts, and keeps the tombstone"
            );
            assert!(story.metric(id, "ringlog_cleaner_rounds_keeping_tombstones_total").await > 0);
        }

        story.start(3).await;
        story.wait_for_isr("table", &[1, 2, 3]).await;
        story.elect("table", 3).await;
        let_the_cleaners_work(&story).await;
        for id in [1, 2, 3] {
            assert_eq!(stored(&story, id), [""; 0], "broker {id} has neither record nor tombstone");
        }
    });
}

#[test]
#[ignore = "takes seconds"]
fn an_aborted_record_does_not_come_back_with_a_replica_that_was_away() {
    let transactional = |sequence, value| of_producer(sequence, true, Some(value), value);
    tell(SETUP, async move |story| {
        create_table(&story).await;
        story.produce_batch("table", &transactional(0, "aborted")).await;
        story.stop(3).await;
        story.end_transaction("table", false).await;
        // Without the abort marker, this transaction's commit marker would commit both.
        story.produce_batch("table", &transactional(1, "committed")).await;
        story.end_transaction("table", true).await;
        let_the_cleaners_work(&story).await;
        assert_eq!(stored(&story, 1), ["committed=committed"], "the leader has compacted");

        story.start(3).await;
        story.wait_for_isr("table", &[1, 2, 3]).await;
        story.elect("table", 3).await;
        let_the_cleaners_work(&story).await;
        assert_eq!(stored(&story, 3), ["committed=committed"]);
    });
}

/// A new replica whose leader changes during the copy is in the same position.
#[test]
#[ignore = "takes seconds"]
fn a_deleted_record_does_not_come_back_with_a_restored_replica() {
    tell(SETUP, async |story| {
        create_table(&story).await;
        story.produce_batch("table", &record(Some("kept"), Some("old"))).await;
        story.produce_batch("table", &record(Some("key"), Some("old"))).await;
        let copy = story.broker(3).copy_files();
        story.produce_batch("table", &record(Some("key"), None)).await;
        let_the_cleaners_work(&story).await;
        for restarts_leader in [false, true] {
            story.stop(3).await;
            story.broker(3).restore_files(&copy);
            if restarts_leader {
                story.stop(2).await;
                story.start(2).await;
                story.wait_for_isr("table", &[1, 2]).await;
                story.elect("table", 2).await;
            }
            story.start(3).await;
            story.wait_for_isr("table", &[1, 2, 3]).await;
            assert_eq!(stored(&story, 3), ["kept=old"]);
        }
    });
}

/// With this disk and these steps, a cleaner that pauses reads much less than the producer writes.
#[test]
fn the_cleaner_keeps_up_with_a_producer_that_never_pauses() {
    let settings = &["log.cleaner.backoff.ms=1000", "log.cleaner.io.buffer.size=4096"];
    tell(Setup { brokers: 1, shards: 1, settings, ..Setup::DEFAULT }, async |story| {
        story.create_topic("table", 1, &[1], &TOPIC_SETTINGS).await;
        story.broker(1).machine.set_speed(Duration::from_millis(5), Duration::from_micros(20));
        let value = "v".repeat(3900);
        for _ in 0..400 {
            story.produce_batch("table", &record(Some("key"), Some(&value))).await;
            sim::sleep(Duration::from_millis(30)).await;
        }
        let left = story.consume("table", 0).await.len();
        assert!(left < 150, "{left} of 400 records are left");
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_cleaner_that_falls_behind_is_reported_until_it_has_caught_up() {
    let settings = &["log.cleaner.io.max.bytes.per.second=150"];
    let setup = Setup { brokers: 1, shards: 1, settings, ..Setup::DEFAULT };
    tell_with_log(setup, async |story, log| {
        story.create_topic("table", 1, &[1], &TOPIC_SETTINGS).await;
        let value = "v".repeat(1000);
        for _ in 0..32 {
            story.produce_batch("table", &record(Some("key"), Some(&value))).await;
            sim::sleep(seconds(5)).await;
        }
        let words = ["Compaction falls behind on shard 0", "table-0"];
        assert_logged(&findings(&broker_snapshot(&story, 1).await).warnings, &words);
        assert_logged(&log.take(), &words);
        assert_eq!(story.metric(1, "ringlog_cleaner_shards_falling_behind").await, 1);
        assert!(story.metric(1, "ringlog_cleaner_dirty_bytes").await > 10_000);

        sim::sleep(seconds(240)).await;
        assert_eq!(findings(&broker_snapshot(&story, 1).await).warnings, [""; 0]);
        assert_eq!(story.metric(1, "ringlog_cleaner_shards_falling_behind").await, 0);
        assert!(story.metric(1, "ringlog_cleaner_dirty_bytes").await < 2000);
    });
}
