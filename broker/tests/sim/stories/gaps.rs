//! Segments that are missing from a log, or cut short, are fetched from other replicas.

use ringlog_shard::fs::DataDir;
use ringlog_shard::sim;
use ringlog_wire::api::fetch::FetchRequest;

use super::health::{assert_logged, assert_problems, tell_with_log};
use super::records::of_producer;
use super::{Setup, Story, seconds, tell};
use crate::clients::requests::fetch_request;

const SETUP: Setup =
    Setup { settings: &["transaction.partition.verification.enable=false"], ..Setup::DEFAULT };
const ALL: [&str; 6] = ["a", "b", "c", "aborted", "d", "e"];
const MIDDLE: &str = "orders-0/00000000000000000002";
const EPOCHS: &str = "orders-0/leader-epoch-checkpoint";

type Damage = fn(&DataDir);

fn remove_log(data: &DataDir) {
    data.remove(format!("{MIDDLE}.log")).expect("it is there");
}

fn empty_log(data: &DataDir) {
    data.truncate(format!("{MIDDLE}.log"), 0).expect("it is there");
}

fn cut_within_batch(data: &DataDir) {
    data.truncate(format!("{MIDDLE}.log"), 65).expect("it is there");
}

fn remove_first_segment(data: &DataDir) {
    for suffix in ["log", "index", "timeindex"] {
        data.remove(format!("orders-0/00000000000000000000.{suffix}")).expect("it is there");
    }
}

fn remove_all_files(data: &DataDir) {
    for suffix in ["log", "index", "timeindex", "txnindex", "snapshot"] {
        data.remove(format!("{MIDDLE}.{suffix}")).expect("it is there");
    }
}

/// Writes segments that begin at offsets 0, 2, 5 and 6, and damages the second on the `victims`.
async fn write_and_damage(story: &Story, replicas: &[i32], victims: &[i32], damage: Damage) {
    story.create_topic("orders", 1, replicas, &[("segment.ms", "1000")]).await;
    for value in ALL {
        if value == "aborted" {
            story.produce_batch("orders", &of_producer(0, true, None, value)).await;
            story.end_transaction("orders", false).await;
        } else {
            sim::sleep(seconds(if value == "b" { 0 } else { 2 })).await;
            story.produce("orders", value).await;
        }
    }
    for &id in victims {
        story.stop(id).await;
        story.broker(id).in_data_dir(damage);
        story.start(id).await;
        story.wait_for_isr("orders", replicas).await;
    }
    story.elect("orders", 1).await;
    sim::sleep(seconds(1)).await;
}

/// The first offsets of the aborted transactions of which broker 1 tells a reader at offset 3.
async fn aborted(story: &Story) -> Vec<i64> {
    let request = FetchRequest { isolation_level: 1, ..fetch_request(&["orders"], 3) };
    let aborted = story.connect(1).fetch(&request).await.aborted_transactions;
    aborted.iter().flatten().map(|it| it.first_offset).collect()
}

#[test]
#[ignore = "slow"]
fn a_consumer_gets_the_records_of_a_missing_or_empty_segment() {
    for damage in [remove_log, empty_log, remove_all_files, cut_within_batch, remove_first_segment]
    {
        tell(SETUP, async move |story| {
            write_and_damage(&story, &[1, 2, 3], &[1, 3], damage).await;
            assert_eq!(story.consume("orders", 0).await, ALL);
            assert_eq!(aborted(&story).await, [3]);
            story.kill(1);
            story.start(1).await;
            story.wait_for_isr("orders", &[1, 2, 3]).await;
            assert_eq!(aborted(&story).await, [3]);
            for id in 1..=3 {
                assert_eq!(story.stored(id, "orders-0"), ALL);
            }
            assert_problems(&story, 1, &[]).await;
        });
    }
}

#[test]
fn a_follower_that_finds_traces_of_a_lost_segment_needs_no_reader() {
    for damage in [remove_log, empty_log, remove_first_segment] {
        tell(SETUP, async move |story| {
            write_and_damage(&story, &[1, 2, 3], &[2], damage).await;
            story.wait_until("broker 2 is whole", || story.stored(2, "orders-0") == ALL).await;
        });
    }
}

#[test]
fn a_consumer_waits_for_a_stopped_replica_that_may_have_the_segment() {
    tell(SETUP, async |story| {
        write_and_damage(&story, &[1, 2, 3], &[1, 2], remove_all_files).await;
        story.stop(3).await;
        let later = story.clone();
        sim::spawn(async move {
            sim::sleep(seconds(10)).await;
            assert_problems(&later, 1, &["could not be repaired"]).await;
            later.launch(3);
        });
        assert_eq!(story.consume("orders", 0).await, ALL);
    });
}

#[test]
fn offsets_that_no_replica_has_are_skipped_with_an_error_in_the_log() {
    for replicas in [&[1][..], &[1, 2, 3]] {
        tell_with_log(SETUP, async move |story, log| {
            write_and_damage(&story, replicas, replicas, remove_all_files).await;
            assert_eq!(story.consume("orders", 0).await, ["a", "b", "d", "e"]);
            assert_logged(&log.take(), &["ERROR", "no replica has", "2..5"]);
        });
    }
}

#[test]
fn a_gap_is_filled_before_it_reaches_the_bucket() {
    tell(super::bucket::THREE, async |story| {
        write_and_damage(&story, &[1, 2, 3], &[1], remove_all_files).await;
        let tiered = [("remote.storage.enable", "true"), super::bucket::FREE_AT_ONCE];
        story.configure_topic("orders", &tiered).await;
        let is_freed = |id| story.stored(id, "orders-0").len() <= 1;
        story.wait_until("only the bucket has the records", || (1..=3).all(is_freed)).await;
        assert_eq!(story.consume("orders", 0).await, ALL);
    });
}

#[test]
fn a_leader_that_returns_without_its_first_segment_does_not_delete_the_other_copies() {
    tell(SETUP, async |story| {
        write_and_damage(&story, &[1, 2, 3], &[], remove_first_segment).await;
        for id in [3, 2] {
            story.stop(id).await;
        }
        story.kill(1);
        story.broker(1).in_data_dir(remove_first_segment);
        for id in 1..=3 {
            story.start(id).await;
        }
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        assert_eq!(story.consume("orders", 0).await, ALL);
        let is_whole = |id| story.stored(id, "orders-0") == ALL;
        story.wait_until("all replicas are whole", || (1..=3).all(is_whole)).await;
    });
}

#[test]
fn a_log_without_its_first_segment_and_its_epochs_stays_offline_until_the_operator_decides() {
    tell_with_log(SETUP, async |story, log| {
        write_and_damage(&story, &[1, 2, 3], &[], remove_first_segment).await;
        for id in [3, 2, 1] {
            story.stop(id).await;
        }
        story.broker(1).in_data_dir(remove_first_segment);
        // As after a crash that follows a roll, no saved recovery point is past the lost segment.
        for name in [EPOCHS, "recovery-point-offset-checkpoint"] {
            story.broker(1).in_data_dir(|data| data.remove(name)).expect("it is there");
        }
        for id in 1..=3 {
            story.start(id).await;
        }
        sim::sleep(seconds(30)).await;
        for id in 2..=3 {
            assert_eq!(story.stored(id, "orders-0"), ALL);
        }
        assert_logged(&log.take(), &["ERROR", "segments before offset 2 may be lost"]);

        story.stop(1).await;
        story.broker(1).in_data_dir(|data| data.replace(EPOCHS, b"")).expect("a sound disk");
        story.start(1).await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        assert_eq!(story.consume("orders", 2).await, ALL[2..]);
    });
}

#[test]
fn a_lost_segment_of_a_compacted_topic_is_reported() {
    tell_with_log(SETUP, async |story, log| {
        write_and_damage(&story, &[1], &[], remove_log).await;
        let compacted = [("cleanup.policy", "compact"), ("min.compaction.lag.ms", "3600000")];
        story.configure_topic("orders", &compacted).await;
        story.stop(1).await;
        story.broker(1).in_data_dir(remove_log);
        story.start(1).await;
        assert_logged(&log.take(), &["ERROR", "compacted log are missing", "[2]"]);
    });
}

#[test]
fn a_leader_whose_epochs_still_name_expired_segments_adopts_the_start_of_its_followers() {
    tell(SETUP, async |story| {
        write_and_damage(&story, &[1, 2, 3], &[], remove_first_segment).await;
        for id in [3, 2, 1] {
            story.stop(id).await;
            story.broker(id).in_data_dir(remove_first_segment);
        }
        for id in [2, 3] {
            // Retention lets epoch 0 begin at offset 2.
            let trim = |data: &DataDir| data.replace(EPOCHS, b"0\n1\n0 2\n");
            story.broker(id).in_data_dir(trim).expect("a sound disk");
        }
        for id in 1..=3 {
            story.start(id).await;
        }
        let first = |data: &DataDir| data.read_file("orders-0/00000000000000000000.log");
        story
            .wait_until("the empty segment is gone", || story.broker(1).in_data_dir(first).is_err())
            .await;
        assert_eq!(story.consume("orders", 2).await, ALL[2..]);
        assert_problems(&story, 1, &[]).await;
    });
}

#[test]
fn a_lost_first_segment_is_also_noticed_when_the_log_opens_late() {
    tell(SETUP, async |story| {
        write_and_damage(&story, &[1, 2, 3], &[], remove_first_segment).await;
        story.stop(2).await;
        // The log cannot be opened while a directory has the name of this file.
        let file = EPOCHS;
        let aside = "orders-0/aside";
        story.broker(2).in_data_dir(|data| {
            remove_first_segment(data);
            data.rename(file, aside).and_then(|()| data.create_dir(file)).expect("a sound disk");
        });
        story.start(2).await;
        story.broker(2).in_data_dir(|data| {
            data.rename(file, "orders-0/empty")
                .and_then(|()| data.rename(aside, file))
                .expect("a sound disk");
        });
        story.wait_until("broker 2 is whole", || story.stored(2, "orders-0") == ALL).await;
    });
}
