//! Which jobs a share group's member gets, and when.

use ringlog_metadata::internal_topics::OFFSETS_TOPIC;
use ringlog_metadata::names::SHARE_STATE_TOPIC;
use ringlog_shard::sim;
use ringlog_wire::api::share_acknowledge::{
    self, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use ringlog_wire::api::share_fetch::{
    self, ACQUIRE_RECORD_LIMIT, FetchPartition, FetchTopic, ShareFetchRequest, ShareFetchResponse,
};
use ringlog_wire::api::share_group_heartbeat::{
    self, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};
use ringlog_wire::message::Message;
use ringlog_wire::{ErrorCode, Uuid};

use super::bucket::{FREE_AT_ONCE, ONE, TOPIC};
use super::{Setup, Story, seconds, tell};
use crate::clients::Connection;

const GROUP: &str = "workers";
const JOBS: &str = "jobs";
const SETUP: Setup = Setup { shards: 2, ..ONE };

/// Offsets that a member has acquired.
#[derive(Debug)]
struct Jobs {
    topic: Uuid,
    partition: i32,
    first: i64,
    last: i64,
}

/// A member with a share session at broker 1.
struct Worker {
    client: Connection,
    next: ShareFetchRequest,
}

impl Worker {
    /// Joins the group, and waits until the partitions of `topics` have their states.
    async fn join(story: &Story, topics: &[&str]) -> Worker {
        sim::sleep(seconds(2)).await;
        let request = ShareGroupHeartbeatRequest {
            group_id: GROUP.into(),
            member_id: "m".into(),
            subscribed_topic_names: Some(topics.iter().map(|it| it.to_string()).collect()),
            ..Default::default()
        };
        let response: ShareGroupHeartbeatResponse =
            story.call(1, &share_group_heartbeat::API, 1, &request).await.unwrap();
        assert_eq!(response.errors(), []);
        sim::sleep(seconds(2)).await;
        let topics = topics.iter().map(|name| FetchTopic {
            topic_id: story.topic_id(name),
            partitions: (0..story.partitions(name).len() as i32)
                .map(|partition_index| FetchPartition { partition_index, ..Default::default() })
                .collect(),
        });
        let next = ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some("m".into()),
            max_wait_ms: 500,
            min_bytes: 1,
            max_records: 1,
            topics: topics.collect(),
            ..Default::default()
        };
        Worker { client: story.connect(1), next }
    }

    async fn fetch(&mut self) -> Vec<Jobs> {
        let response: ShareFetchResponse =
            self.client.call(&share_fetch::API, 2, &self.next).await.unwrap();
        self.next.share_session_epoch += 1;
        assert_eq!(response.errors(), []);
        let mut jobs = Vec::new();
        for topic in &response.responses {
            for data in &topic.partitions {
                jobs.extend(data.acquired_records.iter().map(|it| Jobs {
                    topic: topic.topic_id,
                    partition: data.partition_index,
                    first: it.first_offset,
                    last: it.last_offset,
                }));
            }
        }
        jobs
    }

    async fn ranges(&mut self) -> Vec<(i64, i64)> {
        self.fetch().await.iter().map(|it| (it.first, it.last)).collect()
    }

    /// Uses an epoch of the session for a ShareAcknowledge, as `commitSync()` does.
    async fn commit(&mut self) {
        let request = ShareAcknowledgeRequest {
            group_id: self.next.group_id.clone(),
            member_id: self.next.member_id.clone(),
            share_session_epoch: self.next.share_session_epoch,
            ..Default::default()
        };
        let response: ShareAcknowledgeResponse =
            self.client.call(&share_acknowledge::API, 2, &request).await.unwrap();
        self.next.share_session_epoch += 1;
        assert_eq!(response.errors(), []);
    }
}

async fn create_topics(story: &Story, partitions: i32) {
    for (name, count) in [(JOBS, partitions), (OFFSETS_TOPIC, 1), (SHARE_STATE_TOPIC, 1)] {
        story.create_topic(name, count, &[1], &[("min.insync.replicas", "1")]).await;
    }
}

/// A member for which `jobs` batches of one record wait in each partition.
async fn with_backlog(story: &Story, partitions: i32, jobs: usize) -> Worker {
    create_topics(story, partitions).await;
    let mut worker = Worker::join(story, &[JOBS]).await;
    assert_eq!(worker.ranges().await, []);
    for _ in 0..jobs {
        story.produce(JOBS, "job").await;
    }
    worker
}

#[test]
fn a_group_on_latest_gets_the_first_jobs_of_an_added_partition() {
    tell(SETUP, async |story| {
        with_backlog(&story, 1, 0).await;
        story.add_partition(JOBS, vec![1]).await;
        story.produce(JOBS, "job").await;
        let mut worker = Worker::join(&story, &[JOBS]).await;
        assert_eq!([worker.ranges().await, worker.ranges().await], [[(0, 0)]; 2]);
    });
}

#[test]
fn full_partitions_take_turns_whatever_the_member_sends_between_its_fetches() {
    tell(SETUP, async |story| {
        let mut worker = with_backlog(&story, 2, 8).await;
        let mut counts = [0; 2];
        for _ in 0..8 {
            counts[worker.fetch().await[0].partition as usize] += 1;
            worker.commit().await;
        }
        assert_eq!(counts, [4, 4]);
    });
}

#[test]
fn the_batch_size_divides_the_acquired_records() {
    tell(SETUP, async |story| {
        let mut worker = with_backlog(&story, 1, 15).await;
        worker.next.max_records = 5;
        worker.next.batch_size = 1;
        assert_eq!(worker.ranges().await, [(0, 0), (1, 1), (2, 2), (3, 3), (4, 4)]);
        worker.next.batch_size = 2;
        assert_eq!(worker.ranges().await, [(5, 6), (7, 8), (9, 9)]);
        worker.next.share_acquire_mode = ACQUIRE_RECORD_LIMIT;
        assert_eq!(worker.ranges().await, [(10, 14)]);
    });
}

#[test]
fn a_fetch_that_waits_for_no_new_jobs_gets_those_that_exist() {
    for limits in [(0, 60_000), (1, 0)] {
        tell(SETUP, async move |story| {
            create_topics(&story, 1).await;
            let mut worker = Worker::join(&story, &[JOBS]).await;
            (worker.next.min_bytes, worker.next.max_wait_ms) = limits;
            let began = sim::elapsed();
            assert_eq!(worker.ranges().await, []);
            assert!(sim::elapsed() < began + seconds(1) / 4, "there is nothing to wait for");
            story.produce(JOBS, "job").await;

            // After a restart, the state has to be loaded, and the job is only on the disk.
            story.stop(1).await;
            story.start(1).await;
            let mut worker = Worker::join(&story, &[JOBS]).await;
            (worker.next.min_bytes, worker.next.max_wait_ms) = limits;
            assert_eq!(worker.ranges().await, [(0, 0)]);
        });
    }
}

#[test]
fn a_slow_member_gets_jobs_from_the_bucket_beside_new_ones() {
    tell(SETUP, async |story| {
        create_topics(&story, 1).await;
        story.create_tiered(&[1], &[FREE_AT_ONCE]).await;
        let mut worker = Worker::join(&story, &[JOBS, TOPIC]).await;
        assert_eq!(worker.ranges().await, []);
        story.append(&["first", "second"]).await;
        story.wait_until("a job leaves the disk", || story.local_start(1) > 0).await;
        let mut count_old = async || {
            let mut count = 0;
            for _ in 0..2 {
                story.produce(JOBS, "new").await;
                sim::sleep(seconds(35)).await;
                count += usize::from(worker.fetch().await[0].topic == story.topic_id(TOPIC));
            }
            count
        };
        assert_eq!(count_old().await, 1);
        story.cut_off_bucket();
        assert_eq!(count_old().await, 0, "each fetch still gets a new job");
    });
}

#[test]
fn a_refused_reset_names_the_topics_that_have_errors_of_their_own() {
    use ringlog_wire::api::alter_share_group_offsets::*;
    tell(SETUP, async |story| {
        with_backlog(&story, 1, 0).await;
        let topics = [JOBS, "missing"].map(|name| AlterShareGroupOffsetsRequestTopic {
            topic_name: name.into(),
            partitions: vec![Default::default()],
        });
        let request =
            AlterShareGroupOffsetsRequest { group_id: GROUP.into(), topics: topics.into() };
        let response: AlterShareGroupOffsetsResponse =
            story.call(1, &API, 0, &request).await.unwrap();
        let errors = [ErrorCode::NonEmptyGroup, ErrorCode::UnknownTopicOrPartition];
        assert_eq!((response.errors(), response.responses.len()), (errors.into(), 1));
    });
}
