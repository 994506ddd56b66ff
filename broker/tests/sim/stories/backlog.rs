//! Producers are faster than the volume, so their records wait in the page cache.

use std::cell::RefCell;
use std::rc::Rc;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim::{self, Crash, DiskFault};
use ringlog_wire::api::delete_records;
use ringlog_wire::api::produce::{self, ProduceResponse};

use super::health::{assert_logged, assert_problems, tell_with_log};
use super::records::record;
use super::{Setup, Story, seconds, tell};

const ALONE: Setup = Setup { brokers: 1, shards: 1, ..Setup::DEFAULT };
const VALUE_BYTES: usize = 200_000;

/// Restarts the broker with a journal that holds only a few values, and creates `orders`.
async fn begin(story: &Story, partitions: i32) {
    story.stop(1).await;
    story.broker(1).flags.borrow_mut().journal_size = Some("4M".into());
    story.start(1).await;
    story.create_topic("orders", partitions as _, &[1], &[]).await;
    story.produce("orders", "first").await;
}

/// Writes 20 values in each second to a volume that takes at most 5 writes in that time. Returns
/// the longest wait, and all values of the topic.
async fn burst(story: &Story, count: usize) -> (Duration, Vec<String>) {
    story.broker(1).machine.disk(0).slow_down(seconds(1) / 5, seconds(600));
    let mut values = vec!["first".to_string()];
    let mut longest = Duration::ZERO;
    for number in 0..count {
        values.push(format!("{number}{}", "x".repeat(VALUE_BYTES)));
        longest = longest.max(story.produce("orders", &values[number + 1]).await);
        sim::sleep(seconds(1) / 20).await;
    }
    (longest, values)
}

fn end_slowness(story: &Story) {
    story.broker(1).machine.disk(0).slow_down(Duration::ZERO, Duration::ZERO);
}

async fn bytes_by(story: &Story, operation: &str) -> u64 {
    story.metric(1, &format!(r#"ringlog_disk_bytes_total{{shard="0",op="{operation}"}}"#)).await
}

#[test]
fn a_burst_beyond_the_journal_is_taken_at_once_and_survives_a_kill_or_a_stop() {
    for is_killed in [true, false] {
        tell_with_log(ALONE, async move |story, log| {
            begin(&story, 1).await;
            let (longest, values) = burst(&story, 140).await;
            assert!(longest < seconds(1), "{longest:?}");
            assert!(bytes_by(&story, "buffered_write").await > 20 << 20);
            assert_problems(&story, 1, &[]).await;
            assert_logged(&log.take(), &["WARN", "is at its limit"]);
            end_slowness(&story);
            if is_killed {
                story.kill(1);
            } else {
                story.stop(1).await;
                story.broker(1).crash(Crash::PowerLoss);
            }
            story.start(1).await;
            assert!(story.consume("orders", 0).await == values);
        });
    }
}

#[test]
fn direct_writes_resume_when_the_backlog_is_written_back_once() {
    tell(ALONE, async |story| {
        begin(&story, 1).await;
        burst(&story, 40).await;
        end_slowness(&story);
        sim::sleep(seconds(3)).await;
        let buffered = bytes_by(&story, "buffered_write").await;
        let written_back = bytes_by(&story, "write_back").await;
        assert!(buffered > 4 << 20 && written_back.abs_diff(buffered) < buffered / 20);
        let direct = bytes_by(&story, "write").await;
        story.produce("orders", &"x".repeat(VALUE_BYTES)).await;
        sim::sleep(seconds(2)).await;
        assert!(bytes_by(&story, "write").await >= direct + VALUE_BYTES as u64);
        assert_eq!(bytes_by(&story, "buffered_write").await, buffered);
    });
}

#[test]
fn a_failed_write_back_stops_the_partition_leaves_no_hole_and_is_reported() {
    tell_with_log(ALONE, async |story, log| {
        begin(&story, 1).await;
        story.create_topic("idle", 1, &[1], &[]).await;
        let (_, values) = burst(&story, 40).await;
        story.broker(1).machine.fail_disk(DiskFault::Flush, 100, seconds(1));
        sim::sleep(seconds(2)).await;
        end_slowness(&story);
        sim::sleep(seconds(10)).await;
        assert_problems(&story, 1, &["a flush failed"]).await;
        story.stop(1).await;
        story.start(1).await;
        let found = story.consume("orders", 0).await;
        assert!(found.len() < values.len() && values.starts_with(&found));
        let lost = format!("offsets={}..{}", found.len(), values.len());
        assert_logged(&log.take(), &["committed records are missing", &lost]);
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_lasting_overload_slows_the_producers_of_all_shards_evenly() {
    const PRODUCERS: usize = 7;
    tell(Setup { shards: 2, ..ALONE }, async |story| {
        begin(&story, PRODUCERS as i32).await;
        story.create_topic("quiet", 1, &[1], &[]).await;
        story.produce("quiet", "first").await;
        story.broker(1).machine.disk(0).slow_down(seconds(1) / 10, seconds(600));
        let responses = Rc::new(RefCell::new([0; PRODUCERS]));
        let until = sim::elapsed() + seconds(30);
        for index in 0..PRODUCERS {
            let mut connection = story.connect(1);
            let responses = responses.clone();
            let batch = record(None, Some(&"x".repeat(VALUE_BYTES)));
            let request = requests::produce("orders", [(index as i32, batch)], -1, 30_000);
            sim::spawn(async move {
                while sim::elapsed() < until {
                    let response = connection.call(&produce::API, 11, &request).await;
                    let response: ProduceResponse = response.expect("the broker answers");
                    assert!(response.responses[0].partition_responses[0].error_code.is_none());
                    responses.borrow_mut()[index] += 1;
                }
            });
        }
        sim::sleep(seconds(10)).await;
        *responses.borrow_mut() = [0; PRODUCERS];
        while sim::elapsed() < until {
            assert!(story.produce("quiet", "tick").await < seconds(1) / 10);
            sim::sleep(seconds(1)).await;
        }
        let responses = *responses.borrow();
        let mean = responses.iter().sum::<usize>() / PRODUCERS;
        assert!((5..100).contains(&mean), "the volume is the limit: {responses:?}");
        assert!(responses.iter().all(|it| 2 * it >= mean), "{responses:?}");
        end_slowness(&story);
        story.wait_until("the last responses", || sim::elapsed() > until + seconds(10)).await;
    });
}

#[test]
fn a_volume_that_stands_still_holds_up_no_producer() {
    tell(ALONE, async |story| {
        begin(&story, 4).await;
        story.broker(1).machine.disk(0).stall_device(seconds(5));
        for _ in 0..40 {
            assert!(story.produce("orders", &"x".repeat(1000)).await < seconds(1) / 20);
            sim::sleep(seconds(1) / 10).await;
        }
    });
}

#[test]
fn a_file_system_that_freezes_behind_a_stalled_volume_does_not_block_the_shard() {
    tell(ALONE, async |story| {
        begin(&story, 1).await;
        let disk = story.broker(1).machine.disk(0);
        disk.stall_device(seconds(5));
        story.produce("orders", "second").await;
        sim::sleep(seconds(2)).await;
        disk.stall(seconds(3));
        let request = requests::produce("orders", [(0, record(None, Some("third")))], -1, 30_000);
        let mut producer = story.connect(1);
        producer.send(&produce::API, 11, &request);
        sim::sleep(seconds(1) / 2).await;
        let began = sim::elapsed();
        assert_eq!(story.consume("orders", 0).await, ["first", "second"]);
        assert!(sim::elapsed() - began < seconds(1) / 10);
    });
}

#[test]
fn a_backlog_is_read_at_once_while_the_checkpoint_files_wait_for_the_volume() {
    tell(ALONE, async |story| {
        story.broker(1).flags.borrow_mut().memory = Some("32M".into());
        begin(&story, 1).await;
        story.create_topic("trimmed", 1, &[1], &[]).await;
        story.produce("trimmed", "old").await;
        let (_, values) = burst(&story, 400).await;
        story.broker(1).machine.disk(0).stall_device(seconds(12));
        // This request has the checkpoint files written and flushed.
        let mut admin = story.connect(1);
        admin.send(&delete_records::API, 2, &requests::delete_records("trimmed", [(0, 1)], 30_000));
        sim::sleep(seconds(1)).await;
        // These values have not been written back, and are more than the shard's cache holds.
        let began = sim::elapsed();
        assert!(story.consume("orders", 270).await == values[270..]);
        assert!(sim::elapsed() - began < seconds(2), "the stall lasts for 11 s more");
        end_slowness(&story);
    });
}
