//! `/health` and the latencies follow what clients get.

use std::time::Duration;

use ringlog_console::health::findings;
use ringlog_metrics::snapshot::ShardMetrics;
use ringlog_shard::sim::{self, DiskFault};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::api::produce::{self, ProduceRequest, ProduceResponse};

use super::health::{assert_problems, broker_snapshot};
use super::records::{ALL, of_producer, record};
use super::{Setup, Story, seconds, tell_with_own};
use crate::clients::requests::{fetch_request, produce_request};

const ALONE: Setup = Setup { brokers: 1, ..Setup::DEFAULT };
const PAIR: Setup = Setup { brokers: 2, shards: 1, ..Setup::DEFAULT };

/// Leaves one record of the topic `old` only on the disk of broker 1.
async fn write_old(story: &Story) {
    story.create_topic("old", 1, &[1], &[]).await;
    story.produce("old", "on the disk").await;
    story.stop(1).await;
    story.start(1).await;
    sim::sleep(seconds(1)).await;
}

fn long_poll(topic: &str, offset: i64, max_wait_ms: i32) -> FetchRequest {
    FetchRequest { max_wait_ms, min_bytes: 1, ..fetch_request(&[topic], offset) }
}

#[test]
fn reads_that_keep_failing_make_the_broker_unhealthy_until_they_work() {
    tell_with_own(ALONE, async |story| {
        write_old(&story).await;
        story.broker(1).machine.fail_disk(DiskFault::Read, 100, seconds(19));
        for _ in 0..18 {
            let read = story.connect(1).fetch(&fetch_request(&["old"], 0)).await;
            assert_eq!(read.error_code, ErrorCode::KafkaStorageError);
            sim::sleep(seconds(1)).await;
        }
        assert_problems(&story, 1, &["disk answers with errors", "Fetch gets KAFKA_STORAGE_ERROR"])
            .await;
        sim::sleep(seconds(10)).await;
        assert_problems(&story, 1, &[]).await;
    });
}

#[test]
fn writes_that_wait_for_a_follower_which_still_counts_as_in_sync_are_reported() {
    tell_with_own(PAIR, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.produce("orders", "first").await;
        sim::partition(story.broker(1).machine.ip(), story.broker(2).machine.ip(), seconds(60));
        let request = produce_request("orders", &[0], ALL, &record(None, Some("second")));
        let mut client = story.connect(1);
        client.send(&produce::API, 11, &request);
        sim::sleep(seconds(22)).await;
        assert_problems(&story, 1, &["Produce is more than 4 s late"]).await;
    });
}

#[test]
fn fetches_that_wait_for_the_disk_are_reported() {
    tell_with_own(ALONE, async |story| {
        write_old(&story).await;
        story.broker(1).machine.stall_disk(seconds(60));
        let mut client = story.connect(1);
        for _ in 0..3 {
            client.send(&fetch::API, 12, &long_poll("old", 0, 500));
        }
        sim::sleep(seconds(28)).await;
        let problems = findings(&broker_snapshot(&story, 1).await).problems.concat();
        assert!(problems.contains("Fetch is more than 4 s late"), "{problems}");
    });
}

#[test]
#[ignore = "takes seconds"]
fn a_clients_own_mistakes_leave_the_broker_healthy() {
    tell_with_own(Setup { round_trip: Duration::from_millis(300), ..PAIR }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.create_topic("quiet", 1, &[1], &[]).await;
        story.create_topic("elsewhere", 1, &[2], &[]).await;
        story.produce("orders", "first").await;
        let good = record(None, Some("value"));
        let mut damaged = good.clone();
        *damaged.last_mut().unwrap() ^= 1;
        let mut poller = story.connect(1);
        poller.send(&fetch::API, 12, &long_poll("quiet", 0, 60_000));
        poller.send(&produce::API, 11, &produce_request("orders", &[0], ALL, &good));
        let mut timeouts = 0;
        let end = sim::elapsed() + seconds(30);
        while sim::elapsed() < end {
            for (topic, batch, code) in [
                ("orders", &good, ErrorCode::RequestTimedOut),
                ("orders", &damaged, ErrorCode::CorruptMessage),
                ("unknown", &good, ErrorCode::UnknownTopicOrPartition),
                ("elsewhere", &good, ErrorCode::NotLeaderOrFollower),
            ] {
                let request =
                    ProduceRequest { timeout_ms: 1, ..produce_request(topic, &[0], ALL, batch) };
                let response: ProduceResponse =
                    story.call(1, &produce::API, 11, &request).await.unwrap();
                let found = response.responses[0].partition_responses[0].error_code;
                // The broker checks timeouts once a second, so a write may also succeed.
                assert!(found == code || (found.is_none() && code == ErrorCode::RequestTimedOut));
                timeouts += usize::from(found == ErrorCode::RequestTimedOut);
            }
            assert_problems(&story, 1, &[]).await;
        }
        assert!(timeouts >= 10, "{timeouts}");
    });
}

#[test]
fn a_transaction_that_outlives_every_timeout_is_reported_and_aborted() {
    let settings =
        &["transaction.partition.verification.enable=false", "transaction.max.timeout.ms=20000"];
    tell_with_own(Setup { settings, ..ALONE }, async |story| {
        story.create_topic("orders", 1, &[1], &[]).await;
        story.produce("orders", "first").await;
        story.produce_batch("orders", &of_producer(0, true, None, "open")).await;
        sim::sleep(seconds(35)).await;
        assert_problems(&story, 1, &[]).await;
        sim::sleep(seconds(20)).await;
        assert_problems(&story, 1, &["orders-0 at offset 1"]).await;
        sim::sleep(seconds(20)).await;
        assert_problems(&story, 1, &[]).await;
    });
}

#[test]
fn a_full_disk_names_its_largest_topic_and_the_refused_producers_to_kafka_clients() {
    tell_with_own(ALONE, async |story| {
        for (topic, partitions) in [("large", 4), ("small", 1)] {
            story.create_topic(topic, partitions, &[1], &[]).await;
            story.produce(topic, "value").await;
        }
        story.broker(1).machine.fill_disk(1 << 20, seconds(60));
        sim::sleep(seconds(3)).await;
        story.try_produce(1, "small", &[0], ALL, &record(None, None)).await;
        let request = DescribeLogDirsRequest::default();
        let DescribeLogDirsResponse { problems, warnings, .. } =
            story.call(1, &describe_log_dirs::API, 4, &request).await.unwrap();
        assert!(
            problems.concat().contains("disk space for the producers of small"),
            "{problems:?}"
        );
        assert!(warnings.concat().contains("Its largest topic is large"), "{warnings:?}");
    });
}

#[test]
fn refused_and_repeated_batches_take_no_disk_space() {
    tell_with_own(Setup { shards: 1, ..ALONE }, async |story| {
        let partitions = Vec::from_iter(0..20);
        story.create_topic("orders", 20, &[1], &[]).await;
        let batch = |sequence| of_producer(sequence, false, None, &"x".repeat(100_000));
        story.produce_batch("orders", &batch(0)).await;
        // By then the journal has given its space back.
        sim::sleep(seconds(30)).await;
        let margin = story.metric(1, "ringlog_disk_free_bytes").await
            - story.metric(1, "ringlog_disk_available_bytes").await;
        // This leaves room for half of a request.
        story.broker(1).machine.fill_disk(margin + 1_000_000, seconds(60));
        sim::sleep(seconds(3)).await;
        for (sequence, code) in [(5, ErrorCode::OutOfOrderSequenceNumber), (0, ErrorCode::None)] {
            let codes = story.try_produce(1, "orders", &partitions, ALL, &batch(sequence)).await;
            assert_eq!(codes, [code; 20]);
        }
        let codes = story.try_produce(1, "orders", &partitions, ALL, &batch(1)).await;
        assert_eq!([codes[0], codes[19]], [ErrorCode::None, ErrorCode::KafkaStorageError]);
    });
}

async fn metrics(story: &Story) -> Box<ShardMetrics> {
    broker_snapshot(story, 1).await.snapshots.remove(0).metrics.unwrap()
}

#[test]
fn latencies_include_the_wait_behind_earlier_requests() {
    tell_with_own(Setup { round_trip: Duration::from_millis(200), ..PAIR }, async |story| {
        story.create_topic("orders", 1, &[1, 2], &[]).await;
        story.produce("orders", "first").await;
        // The second request is held behind a fetch, and only its response behind a write.
        for api in [fetch::API, produce::API] {
            let before = metrics(&story).await;
            let mut client = story.connect(1);
            let began = sim::elapsed();
            if api == fetch::API {
                client.send(&api, 12, &long_poll("orders", 1, 700));
            } else {
                client.send(&api, 12, &produce_request("orders", &[0], ALL, &record(None, None)));
            }
            client.send(&metadata::API, 12, &MetadataRequest::default());
            if api == fetch::API {
                drop(client.receive::<FetchResponse>(&api, 12).await.unwrap());
            } else {
                drop(client.receive::<ProduceResponse>(&api, 12).await.unwrap());
            }
            client.receive::<MetadataResponse>(&metadata::API, 12).await.unwrap();
            let measured = (sim::elapsed() - began).as_secs_f64();
            let after = metrics(&story).await;
            for key in [api.key, metadata::API.key] {
                let sum = |it: &ShardMetrics| it.apis[key as usize].latency.sum_seconds();
                let exported = sum(&after) - sum(&before);
                assert!((0.9 * measured..=measured).contains(&exported), "{exported} {measured}");
            }
        }
    });
}
