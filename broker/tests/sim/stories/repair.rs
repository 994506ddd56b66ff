//! Damaged segments are repaired from other replicas.

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;

use super::health::{assert_logged, assert_problems, tell_with_log};
use super::{Setup, Story, seconds, tell};
use crate::clients::requests::fetch_request;
use crate::cluster::replicas::read_log;

const RECORDS: usize = 60;
const SEGMENT: &str = "orders-0/00000000000000000000.log";

fn values() -> Vec<String> {
    (0..RECORDS).map(|number| format!("{number:01000}")).collect()
}

/// Writes the records to `orders`, and flips one bit in the batch at the given offset on each
/// broker that has one. The brokers are restarted, so that they have nothing in memory.
async fn write_and_damage(story: &Story, damaged: [Option<i64>; 3]) {
    story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
    for value in values() {
        story.produce("orders", &value).await;
    }
    for (id, offset) in (1..).zip(damaged) {
        story.stop(id).await;
        let log = read_log(story.broker(id), "orders-0", 0);
        let before = offset.map(|offset| log.range(..offset).map(|(_, it)| it.1.len()).sum());
        if let Some(at) = before.map(|before: usize| before + 500) {
            story.broker(id).in_data_dir(|data| {
                let byte = data.read_file(SEGMENT).expect("it is there")[at];
                data.write_at(SEGMENT, at as u64, &[byte ^ 4]).expect("no fault strikes");
                data.sync_file(SEGMENT).expect("no fault strikes");
            });
        }
        story.start(id).await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
    }
    story.elect("orders", 1).await;
    sim::sleep(seconds(1)).await;
}

/// The error code and the bytes of records that broker 1 returns for `offset`.
async fn fetch_at(story: &Story, fetch_offset: i64) -> (ErrorCode, usize) {
    let data = story.connect(1).fetch(&fetch_request(&["orders"], fetch_offset)).await;
    (data.error_code, data.records.as_ref().map_or(0, Vec::len))
}

#[test]
fn three_replicas_with_three_flipped_bits_end_up_equal() {
    tell_with_log(Setup::DEFAULT, async |story, log| {
        write_and_damage(&story, [Some(30), Some(10), Some(31)]).await;
        assert!((1..=3).all(|id| story.stored(id, "orders-0").len() == RECORDS - 1));
        assert_eq!(fetch_at(&story, 30).await.0, ErrorCode::None, "the reader waits");
        assert!(story.consume("orders", 0).await == values());

        let is_whole = |id| story.stored(id, "orders-0") == values();
        story.wait_until("all replicas are whole", || (1..=3).all(is_whole)).await;
        let segment =
            |id| story.broker(id).in_data_dir(|data| data.read_file(SEGMENT).expect("read"));
        assert!(segment(1) == segment(2) && segment(1) == segment(3));
        assert_logged(&log.take(), &["repaired a damaged segment", SEGMENT]);
        sim::sleep(seconds(20)).await;
        for id in 1..=3 {
            assert_eq!(story.metric(id, "ringlog_repairs_total").await, 1);
            assert_problems(&story, id, &[]).await;
        }
        story.produce("orders", "last").await;
    });
}

#[test]
fn a_new_replica_is_copied_from_a_damaged_leader() {
    tell(Setup::DEFAULT, async |story| {
        write_and_damage(&story, [Some(30), None, None]).await;
        story.broker(3).wipe();
        story.start(3).await;
        story.wait_until("broker 3 is whole", || story.stored(3, "orders-0") == values()).await;
        assert!(story.stored(1, "orders-0") == values());
    });
}

#[test]
#[ignore = "takes seconds"]
fn nothing_is_given_up_until_a_replica_has_the_good_bytes() {
    tell_with_log(Setup::DEFAULT, async |story, log| {
        write_and_damage(&story, [Some(30), Some(30), None]).await;
        story.stop(3).await;
        let segment = || story.broker(1).in_data_dir(|data| data.read_file(SEGMENT).expect("read"));
        let damaged = segment();
        let end = sim::elapsed() + seconds(35);
        while sim::elapsed() < end {
            fetch_at(&story, 30).await;
            sim::sleep(seconds(1)).await;
        }
        assert_eq!(fetch_at(&story, 30).await, (ErrorCode::CorruptMessage, 0));
        assert!(segment() == damaged);
        assert_logged(&log.take(), &["cannot repair", "no other replica"]);
        assert_problems(
            &story,
            1,
            &["could not be repaired from another replica (1 in all: orders-0)"],
        )
        .await;

        story.start(3).await;
        let is_whole = |id| story.stored(id, "orders-0") == values();
        story.wait_until("all replicas are whole", || (1..=3).all(is_whole)).await;
        assert!(story.consume("orders", 0).await == values());
        assert_problems(&story, 1, &[]).await;
    });
}
