//! Requests while replicas or controllers are unavailable. The broker returns the committed state
//! where that is safe, and otherwise a retriable error within a bounded time.

use std::fmt::Debug;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_metadata::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::{
    Api, alter_configs, alter_partition_reassignments, alter_replica_log_dirs, create_partitions,
    create_topics, delete_records, delete_topics, describe_groups, describe_quorum,
    describe_transactions, elect_leaders, find_coordinator, heartbeat, incremental_alter_configs,
    init_producer_id, list_groups, list_partition_reassignments, list_transactions, metadata,
    offset_commit, offset_fetch, update_features, write_txn_markers,
};
use ringlog_wire::message::Message;

use super::{LONG_SESSIONS, Setup, Story, seconds, tell};
use crate::cluster::replicas::read_log;

/// Group or transactional ids that map to coordinator partition 0, with replicas on brokers 1 and
/// 2.
const OLD: &str = "b";
const NEW: &str = "d";
/// A group or transactional id that maps to partition 1, with replicas on brokers 1 and 3.
const UNAFFECTED: &str = "a";

/// Creates `orders` and the coordinators' topics, all with broker 1 as the leader.
async fn prepare(story: &Story) {
    story.create_topic("orders", 1, &[1, 2], &[]).await;
    for name in [OFFSETS_TOPIC, TRANSACTIONS_TOPIC] {
        story.create_assigned(name, &[&[1, 2], &[1, 3]], &[]).await;
    }
    sim::sleep(seconds(2)).await;
}

/// Sends a request in its newest version. Returns the response, which has to come within `limit`.
async fn ask<R: Message + Debug>(
    story: &Story,
    broker: i32,
    limit: Duration,
    api: &Api,
    request: impl Message + Debug,
) -> R {
    let began = sim::elapsed();
    let response = story.call(broker, api, api.max, &request).await;
    let took = sim::elapsed() - began;
    assert!(took <= limit, "{} takes {took:?}", api.name);
    response.unwrap_or_else(|_| panic!("{} gets no response", api.name))
}

/// The first error anywhere in a response.
fn error_of(response: &impl Message) -> ErrorCode {
    response.errors().into_iter().find(|it| !it.is_none()).unwrap_or(ErrorCode::None)
}

async fn commit(story: &Story, group: &str, committed_offset: i64) -> ErrorCode {
    use offset_commit::*;
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topic_id = story.topic_id("orders");
    let topics = vec![OffsetCommitRequestTopic { topic_id, partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: group.into(), topics, ..Default::default() };
    error_of(&ask::<OffsetCommitResponse>(story, 1, seconds(7), &API, request).await)
}

async fn fetch_offset(story: &Story, broker: i32, group: &str) -> Result<i64, ErrorCode> {
    fetch_with(story, broker, requests::offset_fetch(group)).await
}

/// Asks as a consumer does that wants to go on from the offset.
async fn fetch_stable_offset(story: &Story, broker: i32, group: &str) -> Result<i64, ErrorCode> {
    let mut request = requests::offset_fetch(group);
    request.require_stable = true;
    fetch_with(story, broker, request).await
}

async fn fetch_with(
    story: &Story,
    broker: i32,
    request: offset_fetch::OffsetFetchRequest,
) -> Result<i64, ErrorCode> {
    use offset_fetch::*;
    let response: OffsetFetchResponse = ask(story, broker, seconds(1), &API, request).await;
    match error_of(&response) {
        ErrorCode::None => Ok(response.groups[0].topics[0].partitions[0].committed_offset),
        code => Err(code),
    }
}

async fn groups(story: &Story, broker: i32, limit: Duration) -> Vec<String> {
    use list_groups::*;
    let response: ListGroupsResponse =
        ask(story, broker, limit, &API, ListGroupsRequest::default()).await;
    assert_eq!(response.error_code, ErrorCode::None);
    response.groups.into_iter().map(|group| group.group_id.into()).collect()
}

async fn describe_group(story: &Story, group: &str) -> ErrorCode {
    use describe_groups::*;
    let request = DescribeGroupsRequest { groups: vec![group.into()], ..Default::default() };
    error_of(&ask::<DescribeGroupsResponse>(story, 1, seconds(1), &API, request).await)
}

async fn send_heartbeat(story: &Story, group: &str) -> ErrorCode {
    use heartbeat::*;
    let request = HeartbeatRequest { group_id: group.into(), ..Default::default() };
    ask::<HeartbeatResponse>(story, 1, seconds(1), &API, request).await.error_code
}

async fn init_producer(story: &Story, broker: i32, limit: Duration, id: Option<&str>) -> ErrorCode {
    use init_producer_id::*;
    let request = requests::init_producer_id(id, 60_000);
    ask::<InitProducerIdResponse>(story, broker, limit, &API, request).await.error_code
}

async fn transactions(story: &Story) -> Vec<String> {
    use list_transactions::*;
    let request = ListTransactionsRequest::default();
    let response: ListTransactionsResponse = ask(story, 1, seconds(1), &API, request).await;
    assert_eq!(response.error_code, ErrorCode::None);
    response.transaction_states.into_iter().map(|it| it.transactional_id.into()).collect()
}

async fn producer_epoch(story: &Story, id: &str) -> Result<i16, ErrorCode> {
    use describe_transactions::*;
    let request = DescribeTransactionsRequest { transactional_ids: vec![id.into()] };
    let response: DescribeTransactionsResponse = ask(story, 1, seconds(1), &API, request).await;
    match error_of(&response) {
        ErrorCode::None => Ok(response.transaction_states[0].producer_epoch),
        code => Err(code),
    }
}

#[test]
fn groups_below_min_isr_are_served_as_far_as_they_are_committed() {
    tell(Setup { controller_settings: LONG_SESSIONS, ..Setup::DEFAULT }, async |story| {
        prepare(&story).await;
        for group in [OLD, UNAFFECTED] {
            assert_eq!(commit(&story, group, 1).await, ErrorCode::None);
        }
        story.kill_unnoticed(2);
        let other = story.clone();
        sim::spawn(async move { _ = commit(&other, NEW, 2).await });
        assert_eq!(commit(&story, OLD, 2).await, ErrorCode::CoordinatorNotAvailable);
        story.wait_for_isr("orders", &[1]).await;
        sim::sleep(seconds(2)).await;

        assert_eq!(groups(&story, 1, seconds(1)).await, [OLD, UNAFFECTED]);
        assert_eq!(fetch_offset(&story, 1, OLD).await, Ok(1));
        assert_eq!(fetch_stable_offset(&story, 1, OLD).await, Ok(1));
        assert_eq!(fetch_stable_offset(&story, 1, UNAFFECTED).await, Ok(1));
        assert_eq!(describe_group(&story, OLD).await, ErrorCode::None);
        assert_eq!(describe_group(&story, NEW).await, ErrorCode::GroupIdNotFound);
        assert_eq!(send_heartbeat(&story, OLD).await, ErrorCode::None);
        assert_eq!(commit(&story, OLD, 3).await, ErrorCode::CoordinatorNotAvailable);
        assert_eq!(commit(&story, UNAFFECTED, 3).await, ErrorCode::None);

        story.start(2).await;
        sim::sleep(seconds(3)).await;
        assert_eq!(groups(&story, 1, seconds(1)).await, [OLD, NEW, UNAFFECTED]);
        assert_eq!(fetch_offset(&story, 1, OLD).await, Ok(2));
        assert_eq!(commit(&story, OLD, 4).await, ErrorCode::None);
    });
}

#[test]
fn transactions_below_min_isr_are_served_as_far_as_they_are_committed() {
    tell(Setup { controller_settings: LONG_SESSIONS, ..Setup::DEFAULT }, async |story| {
        prepare(&story).await;
        for id in [OLD, UNAFFECTED] {
            assert_eq!(init_producer(&story, 1, seconds(1), Some(id)).await, ErrorCode::None);
        }
        story.kill_unnoticed(2);
        let unavailable = ErrorCode::CoordinatorNotAvailable;
        assert_eq!(init_producer(&story, 1, seconds(11), Some(OLD)).await, unavailable);
        assert_eq!(init_producer(&story, 1, seconds(1), Some(NEW)).await, unavailable);

        assert_eq!(transactions(&story).await, [OLD, UNAFFECTED]);
        assert_eq!(producer_epoch(&story, OLD).await, Ok(0));
        assert_eq!(init_producer(&story, 1, seconds(1), Some(UNAFFECTED)).await, ErrorCode::None);

        story.start(2).await;
        sim::sleep(seconds(3)).await;
        assert_eq!(producer_epoch(&story, OLD).await, Ok(1));
    });
}

#[test]
fn a_new_leader_that_cannot_tell_what_is_committed_returns_no_offset() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story).await;
        assert_eq!(commit(&story, OLD, 1).await, ErrorCode::None);
        sim::sleep(seconds(2)).await;
        // Broker 2 replicates the next commit, but never learns whether it was acknowledged.
        let ip = |id| story.broker(id).machine.ip();
        sim::cut(ip(2), ip(1), seconds(20));
        commit(&story, OLD, 2).await;
        story.kill(1);
        story.wait_until("broker 2 leads", || story.leader(OFFSETS_TOPIC) == 2).await;
        sim::sleep(seconds(2)).await;

        assert_eq!(fetch_offset(&story, 2, OLD).await, Err(ErrorCode::CoordinatorNotAvailable));
        assert_eq!(groups(&story, 2, seconds(1)).await, [OLD]);

        story.start(1).await;
        sim::sleep(seconds(20)).await;
        assert_eq!(fetch_offset(&story, 2, OLD).await, Ok(2));
    });
}

#[test]
fn the_stable_offsets_of_a_group_without_transactions_need_no_write() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story).await;
        assert_eq!(commit(&story, OLD, 1).await, ErrorCode::None);
        story.kill_unnoticed(2);
        assert_eq!(fetch_stable_offset(&story, 1, OLD).await, Ok(1));
        story.wait_for_isr("orders", &[1]).await;
        sim::sleep(seconds(2)).await;
        assert_eq!(fetch_stable_offset(&story, 1, OLD).await, Ok(1));
    });
}

/// If the load repeats its read at once, the shard never ends its turn, and this test hangs.
#[test]
fn a_load_waits_if_the_high_watermark_lies_in_a_gap_of_the_compacted_log() {
    tell(super::compaction::SETUP, async |story| {
        prepare(&story).await;
        story.configure_topic(OFFSETS_TOPIC, &super::compaction::TOPIC_SETTINGS).await;
        for (offset, group) in (0..).zip([NEW, OLD, OLD, OLD, OLD, OLD, OLD]) {
            assert_eq!(commit(&story, group, offset).await, ErrorCode::None);
            sim::sleep(seconds(2)).await;
        }
        let log = || read_log(story.broker(1), &format!("{OFFSETS_TOPIC}-0"), 0);
        story.wait_until("the log has a gap", || log().into_keys().eq([0, 5, 6])).await;
        story.stop(2).await;
        story.stop(1).await;
        // A crash can leave such an old checkpoint. Below min.insync.replicas it stays in force.
        let old = format!("0\n1\n{OFFSETS_TOPIC} 0 3\n");
        story
            .broker(1)
            .in_data_dir(|data| data.replace("replication-offset-checkpoint", old.as_bytes()))
            .expect("no fault strikes");
        story.start(1).await;
        sim::sleep(seconds(10)).await;
        assert!(fetch_offset(&story, 1, OLD).await.is_err());

        story.start(2).await;
        sim::sleep(seconds(20)).await;
        assert_eq!(fetch_offset(&story, 1, OLD).await, Ok(6));
    });
}

#[test]
fn coordinators_time_out_when_no_controller_takes_a_dead_follower_from_the_isr() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story).await;
        assert_eq!(commit(&story, OLD, 1).await, ErrorCode::None);
        assert_eq!(init_producer(&story, 1, seconds(1), Some(OLD)).await, ErrorCode::None);
        story.cut_off_controllers(seconds(300));
        story.kill(2);

        let other = story.clone();
        sim::spawn(async move { _ = commit(&other, NEW, 2).await });
        sim::sleep(seconds(1)).await;
        assert_eq!(
            groups(&story, 1, seconds(6)).await,
            [OLD],
            "the list was queued behind the commit"
        );
        assert_eq!(fetch_offset(&story, 1, OLD).await, Ok(1));
        let unavailable = ErrorCode::CoordinatorNotAvailable;
        assert_eq!(send_heartbeat(&story, OLD).await, unavailable);
        assert_eq!(init_producer(&story, 1, seconds(17), Some(OLD)).await, unavailable);
        assert_eq!(transactions(&story).await, [OLD]);
        assert_eq!(producer_epoch(&story, OLD).await, Ok(0));
    });
}

#[test]
fn markers_and_deletions_time_out_when_a_dead_follower_stays_in_the_isr() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story).await;
        story.produce("orders", "first").await;
        story.cut_off_controllers(seconds(300));
        story.kill(2);
        {
            use write_txn_markers::*;
            let topic =
                WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0] };
            let markers = vec![WritableTxnMarker { topics: vec![topic], ..Default::default() }];
            let response: WriteTxnMarkersResponse =
                ask(&story, 1, seconds(22), &API, WriteTxnMarkersRequest { markers }).await;
            assert_eq!(error_of(&response), ErrorCode::RequestTimedOut);
        }
        use delete_records::*;
        let request = requests::delete_records("orders", [(0, 1)], 3000);
        let response: DeleteRecordsResponse = ask(&story, 1, seconds(5), &API, request).await;
        assert_eq!(error_of(&response), ErrorCode::RequestTimedOut);
    });
}

#[test]
fn clients_that_need_a_new_topic_or_a_producer_id_are_told_to_retry_without_a_controller() {
    tell(Setup::DEFAULT, async |story| {
        story.cut_off_controllers(seconds(20));
        let request = requests::metadata(&["new"], true);
        let found: metadata::MetadataResponse =
            ask(&story, 1, seconds(1), &metadata::API, request).await;
        assert_eq!(error_of(&found), ErrorCode::UnknownTopicOrPartition);

        use find_coordinator::*;
        let coordinator_keys = vec![OLD.into()];
        let request = FindCoordinatorRequest { coordinator_keys, ..Default::default() };
        let found: FindCoordinatorResponse = ask(&story, 1, seconds(1), &API, request).await;
        assert_eq!(error_of(&found), ErrorCode::CoordinatorNotAvailable);

        let code = init_producer(&story, 1, seconds(5), None).await;
        assert_eq!(code, ErrorCode::CoordinatorLoadInProgress);
        sim::sleep(seconds(30)).await;
        assert_eq!(init_producer(&story, 1, seconds(1), None).await, ErrorCode::None);
    });
}

/// Sends a request that the broker forwards to the controller. Asserts that the broker reports
/// within `limit` seconds that it cannot reach a controller.
async fn assert_refused<R: Message + Debug>(
    story: &Story,
    limit: u64,
    api: &Api,
    request: impl Message + Debug,
) {
    let response: R = ask(story, 1, seconds(limit), api, request).await;
    assert_eq!(error_of(&response), ErrorCode::RequestTimedOut, "{response:?}");
    let text = format!("{response:?}");
    assert!(text.contains("cannot reach an active controller"), "{text}");
}

fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

#[test]
fn changes_of_topics_and_settings_fail_with_a_reason_without_a_controller() {
    tell(Setup::DEFAULT, async |story| {
        story.cut_off_controllers(seconds(600));
        sim::sleep(seconds(10)).await;
        {
            use create_topics::*;
            let request =
                CreateTopicsRequest { topics: one(), timeout_ms: 8000, ..Default::default() };
            assert_refused::<CreateTopicsResponse>(&story, 10, &API, request).await;
        }
        {
            use create_partitions::*;
            let request = CreatePartitionsRequest { topics: one(), ..Default::default() };
            assert_refused::<CreatePartitionsResponse>(&story, 7, &API, request).await;
        }
        {
            use delete_topics::*;
            let request = DeleteTopicsRequest { topics: one(), ..Default::default() };
            assert_refused::<DeleteTopicsResponse>(&story, 7, &API, request).await;
        }
        {
            use alter_configs::*;
            let request = AlterConfigsRequest { resources: one(), ..Default::default() };
            assert_refused::<AlterConfigsResponse>(&story, 27, &API, request).await;
        }
        {
            use incremental_alter_configs::*;
            let request = IncrementalAlterConfigsRequest { resources: one(), ..Default::default() };
            assert_refused::<IncrementalAlterConfigsResponse>(&story, 27, &API, request).await;
        }
    });
}

#[test]
fn other_forwarded_requests_fail_with_a_reason_without_a_controller() {
    tell(Setup::DEFAULT, async |story| {
        story.cut_off_controllers(seconds(600));
        sim::sleep(seconds(10)).await;
        {
            use alter_partition_reassignments::*;
            let request = AlterPartitionReassignmentsRequest::default();
            assert_refused::<AlterPartitionReassignmentsResponse>(&story, 27, &API, request).await;
        }
        {
            use list_partition_reassignments::*;
            let request = ListPartitionReassignmentsRequest::default();
            assert_refused::<ListPartitionReassignmentsResponse>(&story, 27, &API, request).await;
        }
        {
            use update_features::*;
            let request = UpdateFeaturesRequest::default();
            assert_refused::<UpdateFeaturesResponse>(&story, 27, &API, request).await;
        }
        {
            use describe_quorum::*;
            let request = DescribeQuorumRequest::default();
            assert_refused::<DescribeQuorumResponse>(&story, 27, &API, request).await;
        }
        let asked = elect_leaders::TopicPartitions { topic: "orders".into(), partitions: vec![0] };
        {
            use elect_leaders::*;
            let request =
                ElectLeadersRequest { topic_partitions: Some(vec![asked]), ..Default::default() };
            assert_refused::<ElectLeadersResponse>(&story, 27, &API, request).await;
        }
    });
}

#[test]
fn a_forwarded_request_outlasts_a_short_outage_of_the_controllers() {
    tell(Setup::DEFAULT, async |story| {
        use create_topics::*;
        story.cut_off_controllers(seconds(6));
        sim::sleep(seconds(4)).await;
        let request = requests::create_topic("new", 1, 3, []);
        let response: CreateTopicsResponse = ask(&story, 1, seconds(10), &API, request).await;
        assert_eq!(error_of(&response), ErrorCode::None);
    });
}

#[test]
fn only_a_broker_that_has_the_replica_confirms_its_directory() {
    tell(Setup::DEFAULT, async |story| {
        use alter_replica_log_dirs::*;
        prepare(&story).await;
        for (broker, code) in [(2, ErrorCode::None), (3, ErrorCode::ReplicaNotAvailable)] {
            let topics =
                vec![AlterReplicaLogDirTopic { name: "orders".into(), partitions: vec![0] }];
            let dirs = vec![AlterReplicaLogDir { path: "/data".into(), topics }];
            let response: AlterReplicaLogDirsResponse = ask(
                &story,
                broker,
                seconds(1),
                &API,
                AlterReplicaLogDirsRequest { dirs, shard: -1 },
            )
            .await;
            assert_eq!(error_of(&response), code, "broker {broker}");
        }
    });
}

/// Fills 40 coordinators' logs with one group each, and restarts the only broker on slow disks.
/// Returns the groups while they load. The last one has the longest log.
async fn restart_with_long_logs(story: &Story) -> Vec<String> {
    story.create_topic("orders", 1, &[1], &[]).await;
    story.create_topic(OFFSETS_TOPIC, 40, &[1], &[]).await;
    sim::sleep(seconds(2)).await;
    // Consecutive last letters give consecutive partitions.
    let names = Vec::from_iter(('A'..).take(40).map(|last| format!("{last:x>20000}")));
    for group in names.iter().cycle().take(20 * names.len()).chain(names.last()) {
        assert_eq!(commit(story, group, 7).await, ErrorCode::None);
    }
    story.stop(1).await;
    story.broker(1).machine.set_speed(Duration::from_millis(100), Duration::from_micros(20));
    story.start(1).await;
    names
}

async fn count_loaded(story: &Story, groups: &[String]) -> usize {
    let mut count = 0;
    for group in groups {
        count += usize::from(fetch_offset(story, 1, group).await == Ok(7));
    }
    count
}

#[test]
#[ignore = "takes seconds"]
fn the_coordinator_that_a_client_waits_for_is_loaded_first() {
    tell(Setup { brokers: 1, shards: 1, ..Setup::DEFAULT }, async |story| {
        let groups = restart_with_long_logs(&story).await;
        let deadline = sim::elapsed() + seconds(60);
        while fetch_offset(&story, 1, &groups[39]).await != Ok(7) {
            assert!(sim::elapsed() < deadline);
            sim::sleep(Duration::from_millis(20)).await;
        }
        let loaded = count_loaded(&story, &groups).await;
        assert!(loaded < 20, "{loaded}");
        sim::sleep(seconds(30)).await;
        assert_eq!(count_loaded(&story, &groups).await, 40);
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_hung_disk_does_not_stop_the_loads_from_another_disk() {
    tell(Setup { brokers: 1, shards: 1, disks: 2, ..Setup::DEFAULT }, async |story| {
        let groups = restart_with_long_logs(&story).await;
        story.broker(1).machine.disk(1).stall(seconds(25));
        sim::sleep(seconds(20)).await;
        let loaded = count_loaded(&story, &groups).await;
        assert!((20..40).contains(&loaded), "{loaded}");
    });
}
