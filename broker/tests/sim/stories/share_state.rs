//! Brokers call share coordinators that run on other brokers, while those move or fail.

use std::cell::Cell;
use std::rc::Rc;

use ringlog_api::share_state::{Initialize, ShareStateApi, Summary, Write};
use ringlog_client::requests;
use ringlog_coordinators::share::state::{StateRequest, StoredState};
use ringlog_metadata::internal_topics::OFFSETS_TOPIC;
use ringlog_metadata::names::SHARE_STATE_TOPIC;
use ringlog_shard::sim::{self, Crash};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::{
    alter_share_group_offsets, delete_records, delete_share_group_offsets,
    describe_share_group_offsets, share_acknowledge, share_fetch,
};
use ringlog_wire::message::Message;

use super::{Setup, Story, seconds, tell};

const JOBS: &str = "jobs";
const PARTITIONS: i32 = 3;

/// Broker 1 leads the jobs and the groups. `state_replicas` have the share coordinators.
async fn prepare(story: &Story, state_replicas: &[i32]) {
    story.create_topic(JOBS, PARTITIONS, &[1, 2, 3], &[]).await;
    story.create_topic(OFFSETS_TOPIC, 2, &[1, 2, 3], &[]).await;
    if !state_replicas.is_empty() {
        story
            .create_topic(SHARE_STATE_TOPIC, 4, state_replicas, &[("min.insync.replicas", "1")])
            .await;
    }
    sim::sleep(seconds(2)).await;
}

fn checked<R: Message>(response: R) -> Result<R, ErrorCode> {
    response.errors().first().map_or(Ok(response), |code| Err(*code))
}

/// Sets the start offset of each partition to `base` plus its index.
async fn reset(story: &Story, group: &str, base: i64) -> Result<(), ErrorCode> {
    use alter_share_group_offsets::*;
    let partitions =
        (0..PARTITIONS).map(|partition_index| AlterShareGroupOffsetsRequestPartition {
            partition_index,
            start_offset: base + i64::from(partition_index),
        });
    let topic_name = JOBS.into();
    let partitions = partitions.collect();
    let topics = vec![AlterShareGroupOffsetsRequestTopic { topic_name, partitions }];
    let request = AlterShareGroupOffsetsRequest { group_id: group.into(), topics };
    let response = story.call::<AlterShareGroupOffsetsResponse>(1, &API, 0, &request).await;
    checked(response.expect("a response")).map(drop)
}

async fn start_offsets(story: &Story, group: &str) -> Result<Vec<i64>, ErrorCode> {
    use describe_share_group_offsets::*;
    let topic_name = JOBS.into();
    let partitions = (0..PARTITIONS).collect();
    let topics = Some(vec![DescribeShareGroupOffsetsRequestTopic { topic_name, partitions }]);
    let groups = vec![DescribeShareGroupOffsetsRequestGroup { group_id: group.into(), topics }];
    let request = DescribeShareGroupOffsetsRequest { groups };
    let response = story.call::<DescribeShareGroupOffsetsResponse>(1, &API, 0, &request).await;
    let response = checked(response.expect("a response"))?;
    Ok(response.groups[0].topics[0].partitions.iter().map(|it| it.start_offset).collect())
}

async fn delete_offsets(story: &Story, group: &str) {
    use delete_share_group_offsets::*;
    let topics = vec![DeleteShareGroupOffsetsRequestTopic { topic_name: JOBS.into() }];
    let request = DeleteShareGroupOffsetsRequest { group_id: group.into(), topics };
    let response = story.call::<DeleteShareGroupOffsetsResponse>(1, &API, 0, &request).await;
    assert_eq!(response.expect("a response").errors(), []);
}

/// Acquires the available records of the first partition, and accepts only the last one. Returns
/// their offsets and delivery counts.
async fn work(story: &Story, group: &str) -> Vec<(i64, i16)> {
    use share_fetch::*;
    let mut client = story.connect(story.leader(JOBS));
    client.timeout = seconds(30);
    let topic_id = story.topic_id(JOBS);
    let topics = |acknowledgement_batches| {
        let partitions = vec![FetchPartition { partition_index: 0, acknowledgement_batches }];
        vec![FetchTopic { topic_id, partitions }]
    };
    let group_id = Some(group.to_string());
    let member_id = Some("m".to_string());
    let fetch = ShareFetchRequest {
        group_id: group_id.clone(),
        member_id: member_id.clone(),
        max_wait_ms: 20_000,
        min_bytes: 1,
        max_records: 100,
        topics: topics(Vec::new()),
        ..Default::default()
    };
    let response: ShareFetchResponse = client.call(&API, 2, &fetch).await.unwrap();
    let partitions = checked(response).unwrap().responses.into_iter().flat_map(|it| it.partitions);
    let acquired = partitions.flat_map(|it| it.acquired_records);
    let jobs = Vec::from_iter(acquired.flat_map(|it| {
        (it.first_offset..=it.last_offset).map(move |offset| (offset, it.delivery_count))
    }));
    let batches = jobs.iter().map(|job @ &(offset, _)| AcknowledgementBatch {
        first_offset: offset,
        last_offset: offset,
        acknowledge_types: vec![if Some(job) == jobs.last() { ACK_ACCEPT } else { ACK_RELEASE }],
    });
    let close = share_acknowledge::ShareAcknowledgeRequest {
        group_id,
        member_id,
        share_session_epoch: SESSION_CLOSE,
        topics: topics(batches.collect()),
        ..Default::default()
    };
    let response: share_acknowledge::ShareAcknowledgeResponse =
        client.call(&share_acknowledge::API, 2, &close).await.unwrap();
    assert_eq!(response.errors(), []);
    jobs
}

/// Gives the group `g` three jobs. Broker 1 deletes two of them, but broker 2 does not hear of that
/// for 35 seconds.
async fn delete_jobs_in_part(story: &Story) {
    use delete_records::*;
    prepare(story, &[3]).await;
    assert_eq!(reset(story, "g", 0).await, Ok(()));
    for _ in 0..3 {
        story.produce(JOBS, "job").await;
    }
    sim::partition(story.broker(1).machine.ip(), story.broker(2).machine.ip(), seconds(35));
    let request = requests::delete_records(JOBS, [(0, 2)], 100);
    let response = story.call::<DeleteRecordsResponse>(1, &API, API.max, &request).await;
    assert_eq!(response.unwrap().errors(), [ErrorCode::RequestTimedOut]);
}

#[test]
fn a_group_gets_the_jobs_whose_deletion_a_new_leader_has_undone() {
    tell(Setup::DEFAULT, async |story| {
        delete_jobs_in_part(&story).await;
        assert_eq!(work(&story, "g").await, []);
        story.kill(1);
        story.wait_until("broker 2 leads", || story.leader(JOBS) == 2).await;
        sim::sleep(seconds(2)).await;
        assert_eq!(work(&story, "g").await, [(0, 1), (1, 1), (2, 1)]);
    });
}

#[test]
fn a_waiting_group_skips_deleted_jobs_when_the_last_replica_has_deleted_them() {
    tell(Setup::DEFAULT, async |story| {
        delete_jobs_in_part(&story).await;
        sim::sleep(seconds(30)).await;
        assert_eq!(work(&story, "g").await, [(2, 1)]);
    });
}

#[test]
fn a_new_leader_below_min_isr_serves_a_group_that_lags_behind_the_log_start() {
    tell(Setup::DEFAULT, async |story| {
        delete_jobs_in_part(&story).await;
        sim::sleep(seconds(40)).await;
        story.kill(1);
        story.kill(2);
        story.wait_until("broker 3 leads", || story.leader(JOBS) == 3).await;
        sim::sleep(seconds(2)).await;
        assert_eq!(work(&story, "g").await, [(2, 1)]);
    });
}

#[test]
fn the_first_call_creates_the_state_topic() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story, &[]).await;
        assert_eq!(reset(&story, "g", 5).await, Ok(()));
        let partitions = story.partitions(SHARE_STATE_TOPIC);
        assert_eq!((partitions.len(), partitions[0].replicas.len()), (50, 3));
        assert_eq!(start_offsets(&story, "g").await, Ok(vec![5, 6, 7]));
    });
}

#[test]
#[ignore = "slow"]
fn the_calls_of_many_groups_follow_a_share_coordinator_that_moves() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story, &[2, 3, 1]).await;
        let running = Rc::new(Cell::new(9));
        for number in 0..running.get() {
            let story = story.clone();
            let running = running.clone();
            sim::spawn(async move {
                let group = format!("g{number}");
                for base in (0..20).map(|round| 1000 * number + 10 * round) {
                    assert_eq!(reset(&story, &group, base).await, Ok(()));
                    let expected = vec![base, base + 1, base + 2];
                    assert_eq!(start_offsets(&story, &group).await, Ok(expected));
                    sim::sleep(seconds(1) / 10).await;
                }
                delete_offsets(&story, &group).await;
                assert_eq!(start_offsets(&story, &group).await, Ok(vec![-1; 3]));
                running.set(running.get() - 1);
            });
        }
        for leader in [3, 1, 2, 3, 2] {
            sim::sleep(seconds(1) / 3).await;
            if leader == 3 {
                // Broker 1 hears of this move late, so some of its calls reach the old coordinator.
                story.cut_off(story.broker(1), seconds(1) / 5);
            }
            story.elect(SHARE_STATE_TOPIC, leader).await;
        }
        story.stop(2).await;
        story.wait_until("all groups are done", || running.get() == 0).await;
        assert!(story.metric(1, "ringlog_share_state_retries_total").await > 0);
        assert_eq!(story.metric(1, "ringlog_share_state_unavailable_total").await, 0);
    });
}

#[test]
fn a_call_fails_in_bounded_time_while_the_share_coordinator_is_dead_or_silent() {
    for crash in [Crash::Kill, Crash::PowerLoss] {
        tell(Setup::DEFAULT, async move |story| {
            prepare(&story, &[3]).await;
            assert_eq!(reset(&story, "g", 0).await, Ok(()));
            story.broker(3).crash(crash);
            let began = sim::elapsed();
            // As in Kafka, a state that cannot be read is described as absent.
            assert_eq!(start_offsets(&story, "g").await, Ok(vec![-1; 3]));
            assert!((seconds(9)..seconds(19)).contains(&(sim::elapsed() - began)));
            assert_eq!(story.metric(1, "ringlog_share_state_unavailable_total").await, 3);
            story.start(3).await;
            assert_eq!(reset(&story, "g", 5).await, Ok(()));
        });
    }
}

#[test]
fn a_call_is_not_retried_after_its_group_coordinator_has_moved() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story, &[3]).await;
        assert_eq!(reset(&story, "g", 10).await, Ok(()));
        story.stop(3).await;
        let caller = story.clone();
        sim::spawn(async move {
            assert_eq!(reset(&caller, "g", 20).await, Err(ErrorCode::NotCoordinator));
        });
        sim::sleep(seconds(1)).await;
        story.elect(OFFSETS_TOPIC, 2).await;
        sim::sleep(seconds(2)).await;
        let retries = story.metric(1, "ringlog_share_state_retries_total").await;
        sim::sleep(seconds(2)).await;
        assert!(retries > 0);
        assert_eq!(story.metric(1, "ringlog_share_state_retries_total").await, retries);
    });
}

#[test]
fn acknowledgements_outlive_the_leader_and_the_share_coordinator() {
    tell(Setup::DEFAULT, async |story| {
        prepare(&story, &[2, 3]).await;
        assert_eq!(reset(&story, "g", 0).await, Ok(()));
        for value in ["a", "b", "c"] {
            story.produce(JOBS, value).await;
        }
        assert_eq!(work(&story, "g").await, [(0, 1), (1, 1), (2, 1)]);
        story.kill(2);
        story.wait_for_isr(SHARE_STATE_TOPIC, &[3]).await;
        story.elect(JOBS, 3).await;
        sim::sleep(seconds(1)).await;
        assert_eq!(work(&story, "g").await, [(0, 2), (1, 2)]);
        story.elect(JOBS, 1).await;
        sim::sleep(seconds(1)).await;
        assert_eq!(work(&story, "g").await, [(0, 3)]);
    });
}

async fn ask_directly<A: ShareStateApi>(story: &Story, request: StateRequest) -> StoredState {
    let request = A::of("g", vec![(story.topic_id(JOBS), 0, request)]);
    let response = story.call(3, A::API, 0, &request).await;
    A::results(response.expect("a response")).remove(0).2.expect("a result")
}

/// A power loss may take the last writes of a log that has no other replica, but never all of them.
#[test]
#[ignore = "takes seconds"]
fn a_power_loss_after_pruning_leaves_a_state() {
    let settings = &[
        "share.coordinator.snapshot.update.records.per.snapshot=0",
        "share.coordinator.state.topic.prune.interval.ms=500",
    ];
    tell(Setup { settings, ..Setup::DEFAULT }, async |story| {
        prepare(&story, &[3]).await;
        let initialize = StateRequest::Initialize { state_epoch: 0, start_offset: 0 };
        ask_directly::<Initialize>(&story, initialize).await;
        for start_offset in 1..6 {
            let write = StateRequest::Write(StoredState { start_offset, ..Default::default() });
            ask_directly::<Write>(&story, write).await;
            sim::sleep(seconds(3)).await;
            assert!(story.metric(3, "ringlog_share_state_pruned_records_total").await > 0);
            story.broker(3).crash(Crash::PowerLoss);
            story.start(3).await;
            sim::sleep(seconds(5)).await;
            let summary = ask_directly::<Summary>(&story, StateRequest::Summary).await;
            assert_eq!(summary.start_offset, start_offset);
        }
    });
}
