//! Quotas, on a broker with 2 shards. A test that needs a client to stay throttled gives it a
//! throttle time of hours, and releases it by changing the quota.

use std::time::{Duration, Instant};

use ringlog_client::{BootstrapServers, BrokerClient, requests};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::api_versions::{ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::api::create_topics::CreateTopicsResponse;
use ringlog_wire::api::fetch::{FetchRequest, FetchResponse};
use ringlog_wire::api::produce::ProduceResponse;
use ringlog_wire::api::{self, Api};
use ringlog_wire::message::Message;

use crate::common::cli::Cli;
use crate::common::client::{Topic, fetch_request, produce_request};
use crate::common::exposition::scrape_fresh;
use crate::common::records::{batch_of_size, read};
use crate::common::{Broker, Client, Options, eventually};

const HOUR_MS: i32 = 3_600_000;

fn start(set: &[&'static str]) -> (Broker, Topic) {
    let options = Options { set: set.to_vec(), http: "127.0.0.1:0", ..Options::two_shards() };
    let broker = Broker::start_with(options);
    let topic = broker.client().create("t", 2);
    (broker, topic)
}

/// Runs `ringlog quota` with the words of `line`. Returns its output or its error message.
fn try_quota(broker: &Broker, line: &str) -> anyhow::Result<String> {
    Cli::of(broker).attempt(&format!("quota {line}"))
}

#[track_caller]
fn quota(broker: &Broker, line: &str) -> String {
    try_quota(broker, line).expect(line)
}

fn call_as<R: Message>(
    client: &mut Client,
    id: &str,
    api: &Api,
    version: i16,
    request: &impl Message,
) -> R {
    let sent = client.send_as(id, api, version, request);
    client.receive(api, version, sent)
}

/// Produces a batch of `bytes`, and returns the throttle time.
fn produce(client: &mut Client, id: &str, topic: &Topic, bytes: usize) -> i32 {
    let request = produce_request(-1, topic, 0, batch_of_size(bytes));
    let response: ProduceResponse = call_as(client, id, &api::produce::API, 10, &request);
    assert_eq!(response.errors(), []);
    response.throttle_time_ms
}

fn fetch(client: &mut Client, request: &FetchRequest) -> FetchResponse {
    client.call(&api::fetch::API, 12, request)
}

/// The offsets of the records in a response's first partition.
fn offsets(response: &FetchResponse) -> Vec<i64> {
    let records = response.responses[0].partitions[0].records.as_deref().unwrap_or_default();
    read(records).iter().map(|record| record.offset).collect()
}

fn end_offset(broker: &Broker, topic: &Topic) -> i64 {
    broker.client().offset_as(7, topic, 0, -1).offset
}

#[test]
fn rule_77_a_producer_is_answered_at_once_and_then_not_read() {
    let (broker, topic) = start(&[]);
    let mut client = broker.client();
    assert_eq!(produce(&mut client, "slow", &topic, 400_000), 0);
    quota(&broker, "set --client slow producer_byte_rate=10000");
    let throttle_ms = produce(&mut client, "slow", &topic, 400_000);
    assert!((30_000..30_100).contains(&throttle_ms), "{throttle_ms}");
    assert_eq!(produce(&mut broker.client(), "other", &topic, 400_000), 0);

    quota(&broker, "set --client slow producer_byte_rate=30000");
    let begun = Instant::now();
    let throttle_ms = produce(&mut client, "slow", &topic, 315_000);
    assert!((500..600).contains(&throttle_ms), "{throttle_ms}");
    produce(&mut client, "another id", &topic, 100);
    assert!(begun.elapsed() >= Duration::from_millis(500));
    let page = scrape_fresh(&broker);
    let labels = [("quota", "producer_byte_rate")];
    assert_eq!(page.get("ringlog_throttled_total", &labels), Some(2.0));
    assert!(page.sum("ringlog_throttled_seconds_total", &labels) >= 30.5);
}

#[test]
fn buffered_requests_without_acks_wait_until_the_quota_is_removed() {
    let (broker, topic) = start(&[]);
    quota(&broker, "set --user ANONYMOUS producer_byte_rate=1");
    let mut client = broker.client();
    let request = produce_request(0, &topic, 0, batch_of_size(5000));
    let write = |out: &mut Vec<u8>| request.write(10, out);
    let frame = ringlog_wire::client::encode_request(&api::produce::API, 10, 0, None, write);
    std::io::Write::write_all(&mut client.stream, &frame.repeat(3)).expect("the broker reads");
    eventually("the first append", || (end_offset(&broker, &topic) > 0).then_some(()));
    quota(&broker, "set --user somebody-else producer_byte_rate=1");
    assert_eq!(scrape_fresh(&broker).get("ringlog_connections_throttled", &[]), Some(1.0));
    assert_eq!(end_offset(&broker, &topic), 1);
    quota(&broker, "delete --user ANONYMOUS");
    assert_eq!(client.append(&topic, 0, batch_of_size(100)), 3);
}

#[test]
fn a_client_that_cannot_wait_out_its_pause_names_the_quota_and_sends_nothing() {
    let (broker, topic) = start(&[]);
    quota(&broker, "set --client slow producer_byte_rate=1");
    let bootstrap = BootstrapServers::new(&Cli::of(&broker).0).with_client_id("slow");
    let mut client =
        BrokerClient::connect(&bootstrap.with_timeout(Duration::from_secs(15))).unwrap();
    let request = produce_request(-1, &topic, 0, batch_of_size(5000));
    let _: ProduceResponse = client.call(&api::produce::API, &request).unwrap();
    let error = client.call::<_, ProduceResponse>(&api::produce::API, &request).unwrap_err();
    assert!(error.to_string().ends_with(" s; raise the quota, or the timeout"), "{error}");
    assert_eq!(end_offset(&broker, &topic), 1);
}

#[test]
fn a_users_quota_is_shared_by_all_shards_and_client_ids_and_survives_a_restart() {
    let (broker, topic) = start(&[]);
    quota(&broker, "set --user-defaults producer_byte_rate=1");
    let broker = broker.restart();
    // With 16 connections, both shards almost certainly get some.
    for count in 1..=16 {
        let id = format!("ringlog-{count}-replica");
        let throttle_ms = produce(&mut broker.client(), &id, &topic, 3600);
        assert!(throttle_ms > count * HOUR_MS - HOUR_MS / 2, "{count}: {throttle_ms}");
    }
}

#[test]
fn rule_50_a_throttled_fetch_is_empty_and_keeps_its_session() {
    let (broker, topic) = start(&[]);
    let mut client = broker.client();
    (0..3).for_each(|_| _ = client.append(&topic, 0, batch_of_size(10_000)));
    quota(&broker, "set --client test consumer_byte_rate=1");
    let first = FetchRequest { session_epoch: 0, ..fetch_request(&topic, &[(0, 0)]) };
    let first = fetch(&mut client, &first);
    assert_eq!((offsets(&first), first.throttle_time_ms), (vec![0], 0));
    let session_id = first.session_id;
    let next = FetchRequest { session_id, session_epoch: 1, ..fetch_request(&topic, &[(0, 1)]) };
    let empty = fetch(&mut client, &next);
    assert_eq!((empty.errors(), empty.session_id, empty.responses), (vec![], session_id, vec![]));
    assert!(empty.throttle_time_ms > HOUR_MS);
    for id in ["test", "ringlog-1-repair", "ringlog-2-repair"] {
        quota(&broker, &format!("set --client {id} consumer_byte_rate=1"));
        let again = |_| -> FetchResponse {
            let request = fetch_request(&topic, &[(0, 0)]);
            call_as(&mut broker.client(), id, &api::fetch::API, 12, &request)
        };
        let [_, second] = [0, 1].map(again);
        assert!(second.throttle_time_ms > HOUR_MS && second.responses.is_empty(), "{id}");
    }
    quota(&broker, "delete --client test consumer_byte_rate");
    let unchanged = FetchRequest { session_epoch: 2, topics: Vec::new(), ..next };
    assert_eq!(offsets(&fetch(&mut client, &unchanged)), [1, 2]);
}

#[test]
fn rule_78_a_fetch_gets_at_most_one_window_of_its_quota() {
    let (broker, topic) = start(&["quota.window.num=3", "quota.window.size.seconds=2"]);
    let mut client = broker.client();
    (0..9).for_each(|_| _ = client.append(&topic, 0, batch_of_size(10_000)));
    quota(&broker, "set --client-defaults consumer_byte_rate=9000");
    let request = FetchRequest {
        min_bytes: 1 << 20,
        max_wait_ms: crate::common::LONG_MS,
        ..fetch_request(&topic, &[(0, 0)])
    };
    assert_eq!(offsets(&fetch(&mut client, &request)), [0, 1, 2], "4 s are 36,000 bytes");
}

#[test]
fn request_time_throttles_clients_but_not_followers() {
    let (broker, topic) = start(&["quota.window.size.seconds=3600"]);
    quota(&broker, "set --client test request_percentage=0.000000000001");
    let response: ApiVersionsResponse =
        broker.client().call(&api::api_versions::API, 3, &ApiVersionsRequest::default());
    assert_eq!(response.throttle_time_ms, HOUR_MS, "at most one sample");
    let request = fetch_request(&topic, &[(0, 0)]);
    assert!(fetch(&mut broker.client(), &request).throttle_time_ms > HOUR_MS / 2);
    let mut follower = broker.client();
    let request = FetchRequest { replica_id: 2, ..request };
    for _ in 0..2 {
        assert_eq!(fetch(&mut follower, &request).throttle_time_ms, 0);
    }
}

#[test]
fn mutations_are_refused_in_new_versions_and_throttled_in_old_ones() {
    let (broker, _) = start(&[]);
    quota(&broker, "set --client test controller_mutation_rate=0.0001");
    let create = |name: &str, version| {
        let request = requests::create_topic(name, 1, 1, []);
        let mut client = broker.client();
        let response: CreateTopicsResponse =
            client.call(&api::create_topics::API, version, &request);
        (response.errors(), response.throttle_time_ms / HOUR_MS, client)
    };
    let results = [create("a", 6), create("b", 6), create("b", 5)];
    let found = results.each_ref().map(|(errors, hours, _)| (&errors[..], *hours));
    assert_eq!(found, [(&[][..], 0), (&[ErrorCode::ThrottlingQuotaExceeded][..], 2), (&[][..], 5)]);
    assert_eq!(scrape_fresh(&broker).get("ringlog_connections_throttled", &[]), Some(2.0));
}

/// Whether the broker serves a new connection.
fn is_served(broker: &Broker) -> bool {
    let write = |out: &mut Vec<u8>| ApiVersionsRequest::default().write(0, out);
    let frame = ringlog_wire::client::encode_request(&api::api_versions::API, 0, 0, None, write);
    let mut client = broker.client();
    std::io::Write::write_all(&mut client.stream, &frame).is_ok() && !client.is_closed()
}

#[test]
fn an_address_over_its_connection_rate_is_disconnected() {
    let (broker, topic) = start(&["quota.window.num=4"]);
    let mut open = broker.client();
    open.append(&topic, 0, batch_of_size(100));
    quota(&broker, "set --ip 127.0.0.1 connection_creation_rate=1");
    let begun = Instant::now();
    let mut served = 0;
    eventually("a refusal", || {
        (!is_served(&broker)).then_some(()).or_else(|| {
            served += 1;
            None
        })
    });
    assert!((3..=4 + begun.elapsed().as_secs()).contains(&served), "{served}");
    open.append(&topic, 0, batch_of_size(100));
    let labels = [("reason", "connection_creation_rate")];
    assert_eq!(scrape_fresh(&broker).get("ringlog_connections_refused_total", &labels), Some(1.0));
    eventually("a new connection", || is_served(&broker).then_some(()));
}

#[test]
fn connections_wait_for_the_rate_of_the_broker_or_the_listener() {
    for setting in [
        "max.connection.creation.rate=10",
        "listener.name.plaintext.max.connection.creation.rate=10",
    ] {
        let (broker, _) = start(&["quota.window.num=1", setting]);
        let begun = Instant::now();
        assert!((0..6).all(|_| is_served(&broker)));
        assert!(begun.elapsed() >= Duration::from_millis(500), "{setting}");
    }
}

#[test]
fn quotas_are_looked_after_from_the_command_line() {
    let (broker, _) = start(&[]);
    let set = quota(&broker, "set --user alice --client-defaults request_percentage=12.5");
    assert_eq!(set, "set request_percentage=12.5 for user alice with client-id (default)\n");
    quota(&broker, "set --user alice producer_byte_rate=1000 consumer_byte_rate=2000");
    quota(&broker, "set --ip 10.0.0.1 connection_creation_rate=5");
    let rows = |line| -> Vec<String> {
        let words = |row: &str| row.split_whitespace().collect::<Vec<_>>().join(" ");
        quota(&broker, line).lines().skip(1).map(words).collect()
    };
    assert_eq!((rows("list").len(), rows("list --user alice").len()), (4, 3));
    assert_eq!(rows("list --client-defaults"), ["alice (default) - request_percentage 12.5"]);
    assert_eq!(quota(&broker, "delete --user alice").lines().count(), 2);
    assert_eq!(rows("list").len(), 2);
    for (line, words) in [
        ("set producer_byte_rate=1", "say whose quotas"),
        ("set --user a producer_byte_rate", "expected a quota and a number"),
        ("set --user a producer_byte_rate=0", "greater than 0. (INVALID_REQUEST)"),
        ("set --user a --ip ::1 connection_creation_rate=1", "INVALID_REQUEST"),
        ("delete --user alice", "user alice has no quotas"),
        ("delete --ip 10.0.0.1 rate", "has no quota rate"),
    ] {
        let message = try_quota(&broker, line).expect_err(line).to_string();
        assert!(message.contains(words), "{line}: {message}");
    }
}
