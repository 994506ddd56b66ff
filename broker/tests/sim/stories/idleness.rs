//! `connections.max.idle.ms` counts from the last bytes in either direction.

use ringlog_shard::sim::{self, Stream};
use ringlog_wire::api::fetch::{self, FetchRequest};
use ringlog_wire::client::encode_request;
use ringlog_wire::message::Message;

use super::{Setup, seconds, tell_with_own};
use crate::clients::requests::fetch_request;

const SETUP: Setup =
    Setup { brokers: 1, shards: 1, settings: &["connections.max.idle.ms=5000"], ..Setup::DEFAULT };

#[test]
fn a_connection_is_not_idle_just_after_a_long_fetch() {
    tell_with_own(SETUP, async |story| {
        story.create_topic("orders", 1, &[1], &[]).await;
        story.produce("orders", "first").await;
        let long =
            FetchRequest { max_wait_ms: 8000, min_bytes: 1, ..fetch_request(&["orders"], 1) };
        let mut connection = story.connect(1);
        connection.fetch(&long).await;
        sim::sleep(seconds(3)).await;
        assert_eq!(connection.fetch(&long).await.high_watermark, 1);
    });
}

#[test]
fn a_connection_with_unsent_responses_is_idle_only_if_its_client_reads_nothing() {
    tell_with_own(SETUP, async |story| {
        story.create_topic("orders", 1, &[1], &[]).await;
        story.produce("orders", &"x".repeat(100_000)).await;
        sim::set_network(seconds(1) / 10_000, 64 << 10);
        let request = fetch_request(&["orders"], 0);
        let frame = encode_request(&fetch::API, 12, 1, None, |out| request.write(12, out));
        let stream = Stream::connect(story.broker(1).address);
        stream.send(frame.repeat(30));
        for _ in 0..20 {
            sim::sleep(seconds(1)).await;
            stream.receive(seconds(1)).await.expect("a slow reader stays connected");
        }
        let closed = r#"ringlog_connections_idle_closed_total{networkprocessor="0"}"#;
        assert_eq!(story.metric(1, closed).await, 0);
        sim::sleep(seconds(8)).await;
        assert_eq!(story.metric(1, closed).await, 1);
    });
}
