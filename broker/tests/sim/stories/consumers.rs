//! Consumers that pause, reconnect, or have metadata that differs from the broker's.

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::{list_offsets, offset_for_leader_epoch};
use ringlog_wire::message::Message;

use super::bucket::{FREE_AT_ONCE, ONE, TOPIC};
use super::{POLL, Setup, Story, seconds, tell};
use crate::clients::Connection;
use crate::clients::requests::fetch_request;

const LIVE: &str = "live";
const THREE_SHARDS: Setup = Setup { brokers: 1, shards: 3, ..Setup::DEFAULT };

async fn create_live(story: &Story) {
    story.create_topic(LIVE, 1, &[1], &[("min.insync.replicas", "1")]).await;
    story.produce(LIVE, "new").await;
}

/// A fetch that waits for records.
fn request(topics: &[&str], fetch_offset: i64) -> FetchRequest {
    FetchRequest { min_bytes: 1, max_wait_ms: 2000, ..fetch_request(topics, fetch_offset) }
}

/// Sends a fetch on a new connection, which any shard may accept.
async fn send(story: &Story, request: &FetchRequest) -> Connection {
    let mut client = story.connect(1);
    client.timeout = seconds(1);
    client.send(&fetch::API, 12, request);
    sim::sleep(POLL).await;
    client
}

async fn receive(client: &mut Connection) -> FetchResponse {
    client.receive(&fetch::API, 12).await.unwrap()
}

/// The topics that have records in a response, which must have no errors.
fn with_records(response: FetchResponse) -> Vec<String> {
    assert_eq!(response.errors(), []);
    let topics = response.responses.into_iter();
    let topics = topics.filter(|it| it.partitions[0].records != Some(Vec::new()));
    topics.map(|it| it.topic).collect()
}

#[test]
#[ignore = "takes seconds"]
fn a_slow_consumer_gets_records_from_the_bucket_beside_new_ones() {
    tell(Setup { shards: 2, ..ONE }, async |story| {
        create_live(&story).await;
        story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
        story.append(&["first", "second"]).await;
        story.wait_until("a record leaves the disk", || story.local_start(1) > 0).await;
        let mut client = story.connect(1);
        let both = request(&[LIVE, TOPIC], 0);
        client.timeout = seconds(3);
        let mut fetch_after = async |pause| {
            sim::sleep(pause).await;
            with_records(client.call(&fetch::API, 12, &both).await.unwrap())
        };
        for _ in 0..2 {
            assert_eq!(fetch_after(seconds(35)).await, [LIVE, TOPIC]);
        }

        // No fetch waits for so slow a bucket. The index and then the chunk wait in the cache.
        story.bucket().latency.set(seconds(5));
        assert_eq!(fetch_after(seconds(60)).await, [LIVE]);
        let began = sim::elapsed();
        assert_eq!(fetch_after(POLL).await, [LIVE]);
        assert!(sim::elapsed() < began + 2 * POLL, "a quick consumer is not held back");
        fetch_after(seconds(60)).await;
        assert_eq!(fetch_after(seconds(60)).await, [LIVE, TOPIC]);
    });
}

#[test]
fn a_fetch_session_continues_and_ends_on_any_shard() {
    tell(THREE_SHARDS, async |story| {
        create_live(&story).await;
        let call = async |request| receive(&mut send(&story, &request).await).await;
        for end in 1..10 {
            let first = FetchRequest { session_epoch: 0, ..request(&[LIVE], 0) };
            let session_id = call(first).await.session_id;
            let next = |session_epoch, topics: &[&str], offset| FetchRequest {
                session_id,
                session_epoch,
                ..request(topics, offset)
            };
            let mut earlier = send(&story, &next(1, &[LIVE], end)).await;
            let mut later = send(&story, &next(2, &[], 0)).await;
            assert!(with_records(receive(&mut earlier).await).is_empty());
            story.produce(LIVE, "new").await;
            let woken = receive(&mut later).await;
            assert_eq!((woken.session_id, with_records(woken)), (session_id, vec![LIVE.into()]));

            assert_eq!(call(next(9, &[], 0)).await.error_code, ErrorCode::InvalidFetchSessionEpoch);
            assert_eq!(with_records(call(next(3, &[], 0)).await), [LIVE]);
            assert_eq!(call(next(-1, &[LIVE], 0)).await.session_id, 0);
            assert_eq!(call(next(4, &[], 0)).await.error_code, ErrorCode::FetchSessionIdNotFound);
        }
    });
}

#[test]
fn a_fetch_by_name_of_a_deleted_topic_gets_an_error_that_old_clients_know() {
    tell(THREE_SHARDS, async |story| {
        for _ in 0..6 {
            create_live(&story).await;
            let mut waiting = send(&story, &request(&[LIVE], 1)).await;
            story.connect(1).delete_topic(story.topic_id(LIVE)).await;
            let code = receive(&mut waiting).await.errors()[0];
            let known = [ErrorCode::UnknownTopicOrPartition, ErrorCode::NotLeaderOrFollower];
            assert!(known.contains(&code), "{code}");
        }
    });
}

#[test]
fn a_follower_checks_the_leader_epoch_before_it_says_that_it_does_not_lead() {
    use ErrorCode::{FencedLeaderEpoch, NotLeaderOrFollower, UnknownLeaderEpoch};
    tell(Setup::DEFAULT, async |story| {
        story.create_topic(LIVE, 1, &[1, 2, 3], &[]).await;
        story.elect(LIVE, 2).await;
        story.produce(LIVE, "new").await;
        let epoch_end = async |current_leader_epoch| {
            use offset_for_leader_epoch::*;
            let asked = OffsetForLeaderPartition { current_leader_epoch, ..Default::default() };
            let topics = vec![OffsetForLeaderTopic { topic: LIVE.into(), partitions: vec![asked] }];
            let request = OffsetForLeaderEpochRequest { topics, ..Default::default() };
            story.call::<OffsetForLeaderEpochResponse>(3, &API, 4, &request).await.unwrap().errors()
        };
        let offset = async |current_leader_epoch| {
            use list_offsets::*;
            let asked = ListOffsetsPartition { current_leader_epoch, ..Default::default() };
            let topics = vec![ListOffsetsTopic { name: LIVE.into(), partitions: vec![asked] }];
            let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
            story.call::<ListOffsetsResponse>(3, &API, 7, &request).await.unwrap().errors()
        };
        let codes =
            [NotLeaderOrFollower, FencedLeaderEpoch, NotLeaderOrFollower, UnknownLeaderEpoch];
        for (epoch, code) in (-1..).zip(codes) {
            assert_eq!([epoch_end(epoch).await, offset(epoch).await], [[code]; 2], "epoch {epoch}");
        }
    });
}

#[test]
fn a_follower_looks_up_offsets_only_for_the_debugging_replica() {
    use list_offsets::*;
    tell(Setup { brokers: 2, ..Setup::DEFAULT }, async |story| {
        story.create_topic(LIVE, 1, &[1, 2], &[]).await;
        story.produce(LIVE, "first").await;
        sim::sleep(seconds(1)).await;
        let between = sim::wall_ms();
        story.produce(LIVE, "second").await;
        sim::sleep(seconds(2)).await;
        let lookups =
            [(EARLIEST, 0), (EARLIEST_LOCAL, 0), (between, 1), (MAX_TIMESTAMP, 1), (LATEST, 2)];
        for (timestamp, offset) in lookups {
            let ask = async |replica_id| {
                let request = ringlog_client::requests::list_offsets(LIVE, [(0, timestamp)]);
                let request = ListOffsetsRequest { replica_id, ..request };
                let response: ListOffsetsResponse = story.call(2, &API, 8, &request).await.unwrap();
                response.topics[0].partitions[0].clone()
            };
            assert_eq!(ask(DEBUGGING_REPLICA).await.offset, offset, "{timestamp}");
            assert_eq!(ask(-1).await.error_code, ErrorCode::NotLeaderOrFollower);
        }
    });
}
