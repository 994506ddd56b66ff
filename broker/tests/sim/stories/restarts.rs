//! What a restarted broker may claim about its data (KIP-966).

use ringlog_config::ReplicationMode;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;

use super::{Setup, seconds, tell};
use crate::clients::Failure;

#[test]
fn a_broker_whose_files_were_rolled_back_is_not_elected() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.produce("orders", "before the copy").await;
        let copy = story.broker(2).copy_files();
        story.produce("orders", "after the copy").await;
        story.kill(2);
        story.stop(1).await;
        story.broker(2).restore_files(&copy);

        story.start(2).await;
        sim::sleep(seconds(20)).await;
        assert_eq!(story.leader("orders"), -1, "the partition waits for broker 1");

        story.start(1).await;
        story.wait_for_isr("orders", &[1, 2]).await;
        assert_eq!(story.consume("orders", 0).await, ["before the copy", "after the copy"]);
        assert_eq!(story.stored(2, "orders-0"), ["before the copy", "after the copy"]);
    });
}

#[test]
fn a_copy_from_an_earlier_clean_stop_does_not_count_as_clean() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.produce("orders", "before the copy").await;
        story.stop(2).await;
        let copy = story.broker(2).copy_files();
        story.start(2).await;
        story.produce("orders", "after the copy").await;
        story.stop(2).await;
        story.stop(1).await;
        story.broker(2).restore_files(&copy);

        story.start(2).await;
        sim::sleep(seconds(20)).await;
        assert_eq!(story.leader("orders"), -1, "the partition waits for broker 1");
    });
}

#[test]
fn a_broker_that_stopped_cleanly_leads_again_without_the_others() {
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.produce("orders", "kept").await;
        story.stop(2).await;
        story.kill(1);
        story.start(2).await;
        story.wait_until("broker 2 leads", || story.leader("orders") == 2).await;
    });
}

#[test]
fn a_killed_broker_catches_up_and_can_lead_again() {
    tell(Setup::DEFAULT, async |story| {
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "before").await;
        story.kill(1);
        story.produce("orders", "meanwhile").await;
        story.start(1).await;
        story.wait_for_isr("orders", &[1, 2, 3]).await;
        story.elect("orders", 1).await;
        story.produce("orders", "after").await;
        assert_eq!(story.consume("orders", 0).await, ["before", "meanwhile", "after"]);
    });
}

#[test]
fn a_deletion_waits_for_a_stopped_replica_only_if_that_replica_could_be_elected() {
    tell(Setup::DEFAULT, async |story| {
        let delete = async |offset| story.connect(1).delete_records("orders", 0, offset).await;
        story.create_topic("orders", 1, &[1, 2, 3], &[]).await;
        story.produce("orders", "first").await;
        story.produce("orders", "second").await;
        story.stop(3).await;
        assert_eq!(delete(1).await, Ok(()));
        story.stop(2).await;
        assert_eq!(delete(2).await, Err(Failure::Code(ErrorCode::RequestTimedOut)));
        story.broker(3).flags.borrow_mut().replication = Some(ReplicationMode::Fetch);
        story.start(3).await;
        assert_eq!(delete(2).await, Ok(()));
    });
}
