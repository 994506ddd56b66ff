//! Replicas whose logs lack what the bucket has: leaders that reconcile (rule T4 of
//! `ringlog_partition::tier`), and followers that skip ahead (rule T5).

use ringlog_partition::tier::bucket::BucketRequest;
use ringlog_shard::sim::{self, Crash};
use ringlog_wire::ErrorCode;

use super::bucket::{FREE_AT_ONCE, THREE, TOPIC};
use super::records::{ALL, of_producer, record};
use super::{POLL, Setup, Story, seconds, tell};
use crate::tier::bucket::Mishap;

const TWO: Setup = Setup { brokers: 2, ..THREE };

/// Stops broker 1, starts broker 2, and elects it although it is out of sync.
async fn fail_over_uncleanly(story: &Story) {
    story.stop(1).await;
    story.start(2).await;
    story.elect_uncleanly(TOPIC, 2).await;
}

/// Lets broker 1 follow and then lead again, and asserts that it serves `expected` too.
async fn assert_after_return(story: &Story, expected: &[&str]) {
    story.start(1).await;
    story.wait_for_isr(TOPIC, &[1, 2]).await;
    story.elect(TOPIC, 1).await;
    assert_eq!(story.consume_committed(0).await, expected);
}

#[test]
fn an_unclean_leader_waits_for_the_bucket_and_continues_after_its_records() {
    tell(TWO, async |story| {
        story.create_tiered(&[1, 2], &[]).await;
        story.append(&["a"]).await;
        story.stop(2).await;
        story.append(&["b", "c", "lost"]).await;
        story.wait_for_upload(3).await;
        story.cut_off_bucket();
        fail_over_uncleanly(&story).await;
        sim::sleep(seconds(20)).await;
        let codes = story.try_produce(2, TOPIC, &[0], 1, &record(None, Some("early"))).await;
        assert_eq!(codes, [ErrorCode::NotLeaderOrFollower]);

        story.bucket().heal();
        story.append(&["d", "e"]).await;
        story.wait_for_upload(4).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d", "e"]);
        assert_after_return(&story, &["a", "b", "c", "d", "e"]).await;
    });
}

#[test]
fn an_unclean_leader_with_other_records_gives_them_up_for_those_in_the_bucket() {
    tell(TWO, async |story| {
        story.create_tiered(&[2, 1], &[]).await;
        story.append(&["a"]).await;
        sim::partition(story.broker(1).machine.ip(), story.broker(2).machine.ip(), seconds(60));
        for _ in 0..4 {
            story.try_produce(2, TOPIC, &[0], 1, &record(None, Some("diverged"))).await;
        }
        story.kill(2);
        story.wait_for_isr(TOPIC, &[1]).await;
        story.append(&["b", "c", "lost"]).await;
        story.wait_for_upload(3).await;
        fail_over_uncleanly(&story).await;
        story.append(&["d"]).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "c", "d"]);
        assert_after_return(&story, &["a", "b", "c", "d"]).await;
    });
}

#[test]
fn an_unclean_leader_ends_an_open_transaction_as_the_bucket_says() {
    for (commits, has_record) in [(true, true), (true, false), (false, true), (false, false)] {
        tell(TWO, async move |story| {
            story.create_tiered(&[1, 2], &[]).await;
            story.append(&["a"]).await;
            if !has_record {
                story.stop(2).await;
            }
            story.produce_batch(TOPIC, &of_producer(0, true, None, "b")).await;
            story.stop(2).await;
            sim::sleep(POLL).await;
            story.end_transaction(TOPIC, commits).await;
            // The marker is in the active segment, so only broker 1 has it.
            story.wait_for_upload(2).await;
            fail_over_uncleanly(&story).await;
            story.append(&["c", "d"]).await;
            story.wait_for_upload(4).await;
            let expected: &[_] = if commits { &["a", "b", "c", "d"] } else { &["a", "c", "d"] };
            assert_eq!(story.consume_committed(0).await, expected);
            assert_after_return(&story, expected).await;
        });
    }
}

#[test]
#[ignore = "slow"]
fn a_crash_at_any_step_of_continuing_after_the_bucket_loses_no_record_and_no_producer() {
    // Ringlog's controller would otherwise wait for broker 1 after each crash of broker 2.
    let controller_settings = &["unclean.leader.election.enable=true"];
    tell(Setup { controller_settings, ..TWO }, async |story| {
        story.create_tiered(&[1, 2], &[]).await;
        story.append(&["a", "b"]).await;
        story.stop(2).await;
        let behind = story.broker(2).copy_files();
        let repeated = of_producer(0, false, None, "c");
        story.produce_batch(TOPIC, &repeated).await;
        sim::sleep(POLL).await;
        story.append(&["lost"]).await;
        story.wait_for_upload(3).await;
        fail_over_uncleanly(&story).await;
        let machine = story.broker(2).machine;
        for operations in 0.. {
            story.stop(2).await;
            story.broker(2).restore_files(&behind);
            // The broker reads the producers just before it replaces its log.
            let process = machine.crashes();
            let how = [Crash::Kill, Crash::PowerLoss][operations % 2];
            story.bucket().disturb(seconds(600), move |_, request| {
                if matches!(request, BucketRequest::Get { key, .. } if key.ends_with("/producers"))
                {
                    machine.crash_after(operations as u64, how);
                }
                None
            });
            story.launch(2);
            let is_serving = || story.local_start(2) == 3;
            story
                .wait_until("it crashes or serves", || machine.crashes() > process || is_serving())
                .await;
            story.bucket().heal();
            machine.cancel_crash();
            let has_crashed = machine.crashes() > process;
            if has_crashed {
                story.start(2).await;
            }
            story.produce_batch(TOPIC, &repeated).await;
            assert_eq!(
                story.consume_committed(0).await,
                ["a", "b", "c"],
                "after {operations} steps"
            );
            if !has_crashed {
                return assert!(operations > 10, "the crashes have hit the replacement");
            }
        }
    });
}

#[test]
fn a_new_replica_copies_only_the_tail_and_knows_the_producers_before_it() {
    tell(TWO, async |story| {
        story.create_tiered(&[1, 2], &[]).await;
        story.append(&["a"]).await;
        story.broker(2).wipe();
        story.wait_for_isr(TOPIC, &[1]).await;
        let repeated = of_producer(0, false, None, "b");
        story.produce_batch(TOPIC, &repeated).await;
        sim::sleep(POLL).await;
        story.append(&["tail"]).await;
        story.wait_for_upload(2).await;
        // With the leader out of reach for a while, the bucket is quicker.
        sim::partition(story.broker(1).machine.ip(), story.broker(2).machine.ip(), seconds(8));
        story.start(2).await;
        story.wait_for_isr(TOPIC, &[1, 2]).await;
        assert_eq!(story.stored(2, "orders-0"), ["tail"]);

        story.elect(TOPIC, 2).await;
        story.produce_batch(TOPIC, &repeated).await;
        assert_eq!(story.consume_committed(0).await, ["a", "b", "tail"]);
    });
}

#[test]
fn a_follower_that_cannot_reach_the_bucket_gets_its_records_through_the_leader() {
    tell(TWO, async |story| {
        story.create_tiered(&[1, 2], &[FREE_AT_ONCE]).await;
        story.append(&["a"]).await;
        story.stop(2).await;
        story.append(&["b", "c"]).await;
        story.wait_for_local_start(&[1], 3).await;
        let machine = story.broker(2).machine;

        story
            .bucket()
            .disturb(seconds(600), move |from, _| (from == machine).then_some(Mishap::Refused));
        story.start(2).await;
        story.wait_for_isr(TOPIC, &[1, 2]).await;
        assert!(story.stored(2, "orders-0").ends_with(&["b".into(), "c".into()]));
        let codes = story.try_produce(1, TOPIC, &[0], ALL, &record(None, Some("d"))).await;
        assert_eq!(codes, [ErrorCode::None]);
    });
}

#[test]
fn a_follower_that_has_missed_only_a_little_keeps_its_segments() {
    tell(TWO, async |story| {
        story.create_tiered(&[1, 2], &[]).await;
        story.append(&["a", "b", "c"]).await;
        story.stop(2).await;
        story.append(&["d", "e"]).await;
        story.wait_for_upload(4).await;
        sim::partition(story.broker(1).machine.ip(), story.broker(2).machine.ip(), seconds(20));
        story.start(2).await;
        story.wait_for_isr(TOPIC, &[1, 2]).await;
        assert_eq!(story.stored(2, "orders-0"), ["a", "b", "c", "d", "e"]);
    });
}
