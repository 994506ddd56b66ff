//! Acknowledged records that are only in a journal meet crashes, damage and failing disks.

use std::time::Duration;

use ringlog_shard::sim::{self, Crash, DiskFault};
use ringlog_storage::checkpoint::clean_shutdown::CLEAN_SHUTDOWN;
use ringlog_storage::journal::{DIR, LIST};

use super::health::{assert_logged, assert_problems, tell_with_log};
use super::records::record;
use super::{Setup, Story, seconds, tell, tell_with_own};

const ALONE: Setup = Setup { brokers: 1, shards: 1, ..Setup::DEFAULT };
const SEGMENT: &str = "orders-0/00000000000000000000.log";
const VALUES: [&str; 3] = ["first", "second", "third"];
const SEGMENT_FLUSHES: &str = r#"ringlog_disk_operations_total{shard="0",op="flush"}"#;
const JOURNALED: &str = r#"ringlog_disk_bytes_total{shard="0",op="journal"}"#;

fn find(bytes: &[u8], value: &str) -> Option<usize> {
    memchr::memmem::find(bytes, value.as_bytes())
}

/// Writes [`VALUES`] to `orders`, so that the last two are not in their segment.
async fn write_behind(story: &Story, durability: &str) {
    story.stop(1).await;
    story.broker(1).flags.borrow_mut().journal_size = Some("64K".into());
    story.start(1).await;
    story.create_topic("other", 1, &[1], &[]).await;
    story.create_topic("orders", 1, &[1], &[("ringlog.durability", durability)]).await;
    let is_in_segment = |value| find(&story.broker(1).copy_files()[SEGMENT], value).is_some();
    story.produce("orders", VALUES[0]).await;
    story.produce("other", "tick").await;
    // The next tick, which writes the segments, is then a second away.
    let other = SEGMENT.replace("orders", "other");
    story
        .wait_until("a tick", || find(&story.broker(1).copy_files()[&other], "tick").is_some())
        .await;
    for value in &VALUES[1..] {
        story.produce("orders", value).await;
        assert!(!is_in_segment(value));
    }
}

async fn start_and_consume(story: &Story) -> Vec<String> {
    story.start(1).await;
    story.wait_until("there is a leader", || story.leader("orders") == 1).await;
    story.consume("orders", 0).await
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_step_of_the_replay_loses_nothing() {
    for (durability, crash) in [("written", Crash::Kill), ("synced", Crash::PowerLoss)] {
        tell(ALONE, async move |story| {
            write_behind(&story, durability).await;
            let broker = story.broker(1);
            broker.crash(crash);
            let files = broker.copy_files();
            let journal = files.keys().find(|path| path.starts_with(DIR)).expect("it has one");
            for operations in 1.. {
                broker.restore_files(&files);
                let process = broker.machine.crashes();
                broker.machine.crash_after(operations, crash);
                story.launch(1);
                story.wait_until("the crash", || broker.machine.crashes() > process).await;
                let is_through = !broker.copy_files().contains_key(journal);
                assert_eq!(start_and_consume(&story).await, VALUES, "step {operations}");
                story.stop(1).await;
                if is_through {
                    break;
                }
            }
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn deleted_records_leave_a_quiet_journal_and_the_others_survive_a_crash() {
    const SETTINGS: &[&str] = &[
        "log.retention.check.interval.ms=1000",
        "log.segment.delete.delay.ms=0",
        "log.roll.ms=1000",
    ];
    for (way, durability, crash) in [
        ("DeleteTopics", "written", Crash::Kill),
        ("DeleteTopics", "synced", Crash::PowerLoss),
        ("DeleteRecords", "written", Crash::Kill),
        ("retention", "synced", Crash::PowerLoss),
        ("compaction", "written", Crash::Kill),
    ] {
        tell_with_own(Setup { settings: SETTINGS, ..ALONE }, async move |story| {
            let durability = ("ringlog.durability", durability);
            let cleanup = match way {
                "retention" => ("retention.ms", "5000"),
                "compaction" => ("cleanup.policy", "compact"),
                _ => ("retention.ms", "-1"),
            };
            story.create_topic("orders", 1, &[1], &[durability, ("segment.ms", "600000")]).await;
            story.create_topic("doomed", 1, &[1], &[durability, cleanup]).await;
            for value in ["first", "secret", "third"] {
                story.produce_batch("doomed", &record(Some("key"), Some(value))).await;
            }
            let has_secret = |dir: &str| {
                let mut files = story.broker(1).copy_files().into_iter();
                files.any(|(path, bytes)| path.starts_with(dir) && find(&bytes, "secret").is_some())
            };
            assert!(has_secret(DIR), "{way}");
            sim::sleep(seconds(2)).await;
            story.produce_batch("doomed", &record(Some("key"), Some("rolls"))).await;
            match way {
                "DeleteTopics" => story.connect(1).delete_topic(story.topic_id("doomed")).await,
                "DeleteRecords" => story.connect(1).delete_records("doomed", 0, 3).await.unwrap(),
                _ => {}
            }
            let values: Vec<_> = (0..270).map(|number| number.to_string()).collect();
            for value in &values {
                sim::sleep(seconds(1) / 3).await;
                story.produce("orders", value).await;
            }
            // This comes before the crash, because the simulated disk can undo a truncation of any
            // age in a power loss. A real file system commits it within seconds.
            assert!(!has_secret(DIR) && !has_secret("doomed"), "{way}");
            story.broker(1).crash(crash);
            assert_eq!(start_and_consume(&story).await, values);
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_damaged_or_missing_journal_is_reported() {
    tell_with_log(ALONE, async |story, log| {
        write_behind(&story, "written").await;
        story.kill(1);
        let broker = story.broker(1);
        let mut files = story.broker(1).copy_files();
        broker.in_data_dir(|data| data.remove_dir_all(DIR)).expect("it is there");
        broker.run().await;
        assert!(broker.exit_error.borrow().as_ref().is_some_and(|why| why.contains(LIST)));

        for bytes in files.values_mut() {
            if let Some(at) = find(bytes, "second") {
                bytes[at] ^= 1;
            }
        }
        broker.restore_files(&files);
        assert_eq!(start_and_consume(&story).await, ["first"]);
        assert_logged(&log.take(), &["ERROR", "a journal is damaged"]);
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_failed_write_of_acknowledged_records_is_made_up_for() {
    for (durability, fault) in [("written", DiskFault::NoSpace), ("synced", DiskFault::Write)] {
        tell_with_log(ALONE, async move |story, log| {
            write_behind(&story, durability).await;
            story.broker(1).machine.fail_disk(fault, 100, seconds(4));
            sim::sleep(seconds(12)).await;
            assert_logged(&log.take(), &["ERROR", "orders-0", "a write of segment"]);
            assert_eq!(story.consume("orders", 0).await, VALUES);
            assert_problems(&story, 1, &[]).await;
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_log_that_has_failed_for_good_keeps_its_records_and_lets_others_use_the_journal() {
    tell(ALONE, async |story| {
        write_behind(&story, "written").await;
        let broker = story.broker(1);
        let before = story.broker(1).copy_files();
        // The segment's write fails, and then the flush of its rescue.
        for (fault, span_ms) in [(DiskFault::Write, 1500), (DiskFault::Flush, 2500)] {
            broker.machine.fail_disk(fault, 100, Duration::from_millis(span_ms));
            sim::sleep(Duration::from_millis(span_ms)).await;
        }
        assert_problems(&story, 1, &["a flush failed"]).await;
        for _ in 0..200 {
            story.produce("other", &"x".repeat(1000)).await;
        }
        assert!(story.metric(1, JOURNALED).await > 200_000, "three laps");
        // The journal must not be erased now.
        story.connect(1).delete_topic(story.topic_id("other")).await;
        sim::sleep(seconds(125)).await;
        story.stop(1).await;
        broker.in_data_dir(|data| data.replace(SEGMENT, &before[SEGMENT])).expect("a sound disk");
        assert_eq!(start_and_consume(&story).await, VALUES);
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_segment_that_the_replay_cannot_write_stops_only_its_partition() {
    tell(ALONE, async |story| {
        write_behind(&story, "written").await;
        story.kill(1);
        let broker = story.broker(1);
        broker.in_data_dir(|it| it.rename(SEGMENT, "aside").and(it.create_dir(SEGMENT))).unwrap();
        story.start(1).await;
        story.produce("other", "meanwhile").await;
        assert_problems(&story, 1, &["records wait in the journal", "A journal cannot"]).await;
        story.stop(1).await;
        story.start(1).await;
        broker
            .in_data_dir(|it| it.remove_dir_all(SEGMENT).and(it.rename("aside", SEGMENT)))
            .unwrap();
        assert_eq!(story.consume("orders", 0).await, VALUES, "without a restart");
        story.kill(1);
        assert_eq!(start_and_consume(&story).await, VALUES);
        assert_eq!(story.consume("other", 0).await, ["tick", "meanwhile"]);
    });
}

#[test]
fn the_replay_does_not_bring_truncated_records_back() {
    tell(Setup { shards: 1, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "first").await;
        let isolate = |span| {
            let ip = |id| story.broker(id).machine.ip();
            [2, 3].map(|other| sim::partition(ip(1), ip(other), seconds(span)))
        };
        isolate(3);
        story.try_produce(1, "orders", &[0], 1, &record(None, Some("lost"))).await;
        assert_eq!(story.stored(1, "orders-0"), ["first", "lost"]);
        story.elect("orders", 2).await;
        sim::sleep(seconds(8)).await;
        story.kill(1);
        isolate(100);
        story.start(1).await;
        assert_eq!(story.stored(1, "orders-0"), ["first"]);
    });
}

#[test]
fn a_stalled_device_holds_up_acknowledgements_only_without_a_journal() {
    for (size, waits) in [(None, false), (Some("0"), true)] {
        tell(ALONE, async move |story| {
            story.stop(1).await;
            story.broker(1).flags.borrow_mut().journal_size = size.map(String::from);
            story.start(1).await;
            story.create_topic("orders", 1, &[1], &[]).await;
            story.produce("orders", "first").await;
            story.broker(1).machine.disk(0).stall_device(seconds(2));
            assert_eq!(story.produce("orders", &"x".repeat(500_000)).await > seconds(1), waits);
        });
    }
}

#[test]
fn a_stalled_write_to_the_journal_blocks_its_shard_unless_there_are_several_disks() {
    for disks in [1, 2] {
        tell(Setup { disks, ..ALONE }, async move |story| {
            story.create_topic("orders", 1, &[1], &[]).await;
            story.produce("orders", "first").await;
            for disk in 0..disks {
                story.broker(1).machine.disk(disk).stall(seconds(2));
            }
            let (report, delays) = std::sync::mpsc::channel();
            let mut bystander = story.connect(1);
            sim::spawn(async move {
                sim::sleep(Duration::from_millis(500)).await;
                let began = sim::elapsed();
                bystander.list_offset("orders", 0, -1).await.expect("it needs no disk");
                report.send(sim::elapsed() - began).expect("the story waits");
            });
            assert!(story.produce("orders", "second").await >= seconds(2));
            sim::sleep(seconds(1)).await;
            assert_eq!(delays.try_recv().expect("it was answered") > seconds(1), disks == 1);
            assert_eq!(story.consume("orders", 0).await, ["first", "second"]);
        });
    }
}

#[test]
fn slow_partitions_cost_few_flushes_and_survive_a_kill() {
    const PARTITIONS: u64 = 300;
    tell(ALONE, async |story| {
        story.create_topic("orders", PARTITIONS as _, &[1], &[]).await;
        story.produce("orders", VALUES[0]).await;
        let before = story.metric(1, SEGMENT_FLUSHES).await;
        for value in &VALUES[1..] {
            sim::sleep(seconds(60)).await;
            story.produce("orders", value).await;
        }
        let flushes = story.metric(1, SEGMENT_FLUSHES).await - before;
        assert!((1..PARTITIONS / 4).contains(&flushes), "{flushes} flushes");
        story.kill(1);
        assert_eq!(start_and_consume(&story).await, VALUES);
    });
}

#[test]
fn the_flushes_of_a_recovery_and_of_a_stop_do_not_grow_with_the_partitions() {
    const PARTITIONS: u64 = 300;
    tell(ALONE, async |story| {
        let machine = story.broker(1).machine;
        story.create_topic("orders", PARTITIONS as _, &[1], &[]).await;
        story.produce("orders", VALUES[0]).await;
        let before = machine.flushes();
        story.kill(1);
        story.start(1).await;
        // The journal is gone, so the recovery must have made its records durable.
        story.broker(1).crash(Crash::PowerLoss);
        story.start(1).await;
        story.produce("orders", VALUES[1]).await;
        story.stop(1).await;
        let flushes = machine.flushes() - before;
        assert!(flushes < PARTITIONS / 2, "{flushes} flushes");
        story.broker(1).crash(Crash::PowerLoss);
        for index in 0..PARTITIONS {
            assert_eq!(story.stored(1, &format!("orders-{index}")), VALUES[..2]);
        }
    });
}

/// The bytes in the files of the cached journals.
fn cached_journal_bytes(story: &Story) -> usize {
    let files = story.broker(1).copy_files();
    files.iter().filter(|(path, _)| path.ends_with(".cached")).map(|(_, bytes)| bytes.len()).sum()
}

/// Writes so much to both topics that emptying the journal is worthwhile, and returns the values.
/// A simulated kill lets its write complete, so one segment alone would never lack its records.
async fn write_burst(story: &Story, round: u64) -> Vec<String> {
    let values = Vec::from_iter((0..4).map(|number| format!("{round}.{number:0>9000}")));
    for value in &values {
        story.produce("orders", value).await;
        story.produce("other", value).await;
    }
    values
}

#[test]
#[ignore = "takes seconds"]
fn a_kill_while_the_cached_journal_is_emptied_loses_nothing() {
    for is_stop in [true, false] {
        tell_with_log(ALONE, async move |story, log| {
            let broker = story.broker(1);
            story.create_topic("orders", 1, &[1], &[]).await;
            story.create_topic("other", 1, &[1], &[]).await;
            let mut values = Vec::new();
            let mut was_emptied_early = false;
            for operations in 1.. {
                values.extend(write_burst(&story, operations).await);
                if is_stop {
                    broker.machine.crash_after(operations, Crash::Kill);
                    story.stop(1).await;
                } else {
                    story.kill(1);
                    let process = broker.machine.crashes();
                    broker.machine.crash_after(operations, Crash::Kill);
                    story.launch(1);
                    story.wait_until("the crash", || broker.machine.crashes() > process).await;
                }
                let is_through = !broker.copy_files().contains_key(LIST);
                was_emptied_early |= !is_through && cached_journal_bytes(&story) == 0;
                assert_eq!(start_and_consume(&story).await, values, "step {operations}");
                assert_eq!(story.consume("other", 0).await, values, "step {operations}");
                if is_through {
                    break;
                }
            }
            assert!(was_emptied_early, "the flush of the volume has written the journal");
            assert!(!log.take().iter().any(|line| line.contains("damaged")));
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_power_cut_at_any_step_of_a_stop_loses_nothing() {
    tell(ALONE, async |story| {
        let broker = story.broker(1);
        let settings = [("ringlog.durability", "synced"), ("index.interval.bytes", "1")];
        story.create_topic("orders", 1, &[1], &settings).await;
        let mut values = Vec::new();
        for operations in 1.. {
            for value in VALUES {
                story.produce("orders", value).await;
                values.push(value);
            }
            broker.machine.crash_after(operations, Crash::PowerLoss);
            story.stop(1).await;
            let is_through = broker.copy_files().contains_key(CLEAN_SHUTDOWN);
            assert_eq!(start_and_consume(&story).await, values, "step {operations}");
            if is_through {
                break;
            }
        }
    });
}
