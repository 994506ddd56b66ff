//! A running node loses and regains leadership through records in its metadata log. The other
//! replica, node [`OTHER`], exists only in the partitions' metadata and never fetches. The
//! controller takes it out of every ISR whenever the real broker stops or starts.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse, MetadataResponseTopic};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::records::PartitionChangeRecord;

use crate::common::client::{Client, Topic, fetch_request, produce_request};
use crate::common::records::batch;
use crate::common::{Broker, Options, eventually};
use crate::groups::{commit, committed, coordinator};

const OTHER: i32 = 77;
const OFFSETS: &str = "__consumer_offsets";
const NOT_LEADER: ErrorCode = ErrorCode::NotLeaderOrFollower;
/// The timestamp with which ListOffsets asks for the high watermark.
const LATEST: i64 = -1;

/// Starts a broker with 2 shards. Returns it, its node id, and a topic with 1 record per shard.
fn start() -> (Broker, i32, Topic) {
    // Use long timeouts, so that only the test ends a wait for the other replica.
    let set = vec![
        "offsets.topic.num.partitions=1",
        "offsets.commit.timeout.ms=600000",
        "replica.lag.time.max.ms=600000",
    ];
    let broker = Broker::start_with(Options { set, ..Options::two_shards() });
    let own = broker.config.node_id;
    let topic = broker.client().create("t", 2);
    broker.client().append_to_all(&topic, 0..2, &batch(&[b"first"]));
    (broker, own, topic)
}

fn describe(broker: &Broker, name: &str) -> MetadataResponseTopic {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let all: MetadataResponse = broker.client().call(&metadata::API, 12, &request);
    all.topics.into_iter().find(|topic| topic.name.as_deref() == Some(name)).expect("it exists")
}

/// Assigns these replicas to every partition of a topic, in a new epoch with `isr[0]` as leader.
fn assign(broker: &Broker, name: &str, replicas: &[i32], isr: &[i32]) {
    let topic = describe(broker, name);
    for (at, before) in topic.partitions.iter().enumerate() {
        broker.server().change_partition(PartitionChangeRecord {
            topic_id: topic.topic_id,
            partition_id: before.partition_index,
            leader: isr[0],
            isr: Some(isr.to_vec()),
            replicas: Some(replicas.to_vec()),
            ..Default::default()
        });
        eventually("a new epoch", || {
            (describe(broker, name).partitions[at].leader_epoch > before.leader_epoch).then_some(())
        });
    }
    // CreateTopics returns only after every shard has applied all earlier metadata changes.
    broker.client().create(&format!("after-{name}-{}", topic.partitions[0].leader_epoch), 1);
}

/// Asserts that both partitions return `NOT_LEADER`. One of them is not on the connection's shard.
fn assert_refuses(broker: &Broker, topic: &Topic) {
    let mut client = broker.client();
    for index in 0..2 {
        assert_eq!(client.produce(topic, index, batch(&[b"refused"])).error_code, NOT_LEADER);
        // From version 11 on, consumers may read from a follower (KIP-392).
        let fetch = fetch_request(topic, &[(index, 0)]);
        assert_eq!(client.fetch_as(10, &fetch).error_code, NOT_LEADER);
        assert_eq!(client.offset_as(7, topic, index, LATEST).error_code, NOT_LEADER);
        assert_eq!(client.delete_records(topic, index, 1).error_code, NOT_LEADER);
    }
}

#[test]
fn a_follower_refuses_clients_also_after_a_restart_until_it_is_elected() {
    let (broker, own, topic) = start();
    assign(&broker, "t", &[own, OTHER], &[OTHER, own]);
    assert_refuses(&broker, &topic);
    assign(&broker, "t", &[own, OTHER], &[OTHER]);
    let broker = broker.restart();
    assert_refuses(&broker, &topic);
    assign(&broker, "t", &[own, OTHER], &[own]);
    assert_eq!(broker.client().append(&topic, 0, batch(&[b"second"])), 1);
    assert_eq!(broker.client().fetch(&topic, 0, 0).high_watermark, 2);
}

#[test]
fn waiting_requests_are_answered_when_leadership_is_lost() {
    let (broker, own, topic) = start();
    assign(&broker, "t", &[own, OTHER], &[own, OTHER]);
    let mut producer = broker.client();
    let mut consumer = broker.client();
    let mut write = produce_request(-1, &topic, 0, batch(&[b"never replicated"]));
    write.timeout_ms = 60_000;
    let read = fetch_request(&topic, &[(0, 1)]);
    let read = FetchRequest { max_wait_ms: 60_000, min_bytes: 1, ..read };
    let read = consumer.send(&fetch::API, 12, &read);
    let write = producer.send(&produce::API, 10, &write);
    let segment = broker.dir().path().join("t-0/00000000000000000000.log");
    eventually("the write", || {
        std::fs::read(&segment).ok()?.windows(5).take(4096).position(|bytes| bytes == b"never")
    });
    assign(&broker, "t", &[own, OTHER], &[OTHER]);
    let written: ProduceResponse = producer.receive(&produce::API, 10, write);
    assert_eq!(written.responses[0].partition_responses[0].error_code, NOT_LEADER);
    let fetched: FetchResponse = consumer.receive(&fetch::API, 12, read);
    assert_eq!(fetched.responses[0].partitions[0].error_code, NOT_LEADER);
}

#[test]
fn a_restart_keeps_the_high_watermark() {
    let (broker, own, topic) = start();
    crate::configs::set(
        &mut broker.client(),
        crate::compaction::TOPIC,
        "t",
        &["min.insync.replicas=2"],
    );
    assign(&broker, "t", &[own, OTHER], &[own, OTHER]);
    let acks_1 = broker.client().produce_as(10, 1, &topic, 0, batch(&[b"only here"]));
    assert_eq!(acks_1.base_offset, 1);
    let broker = broker.restart();
    assert_eq!(broker.client().fetch(&topic, 0, 0).high_watermark, 1);
    let search = |time| broker.client().offset_as(7, &topic, 0, time).error_code;
    assert_eq!(search(0), ErrorCode::None, "found below a stale high watermark");
    assert_eq!([search(i64::MAX), search(LATEST)], [ErrorCode::OffsetNotAvailable; 2]);
    assign(&broker, "t", &[own], &[own]);
    assert_eq!(broker.client().fetch(&topic, 0, 0).high_watermark, 2);
}

#[test]
fn a_node_opens_only_its_own_replicas() {
    let (broker, own, topic) = start();
    assign(&broker, "t", &[OTHER], &[OTHER]);
    assert_refuses(&broker, &topic);
    let broker = broker.restart();
    assign(&broker, "t", &[OTHER], &[OTHER]);
    assert_refuses(&broker, &topic);
    assert!(!broker.dir().path().join("t-0").exists());
    assign(&broker, "t", &[OTHER, own], &[OTHER]);
    assert!(broker.dir().path().join("t-0").exists());
    assert_refuses(&broker, &topic);
    broker.client().delete("t");
    assert!(!broker.dir().path().join("t-0").exists());
}

/// Commits offset 7 on another thread, and returns once the commit is written to the log.
fn begin_commit(broker: &Broker, mut client: Client) -> std::thread::JoinHandle<ErrorCode> {
    let segment = broker.dir().path().join(format!("{OFFSETS}-0/00000000000000000000.log"));
    let before = std::fs::read(&segment).expect("a segment");
    let waiting = std::thread::spawn(move || commit(&mut client, "g", None, 7));
    eventually("the write", || std::fs::read(&segment).ok().filter(|now| *now != before));
    waiting
}

#[test]
fn a_coordinator_is_unloaded_and_loaded_with_leadership() {
    let (broker, own, _) = start();
    let mut client = coordinator(&broker, "g");
    eventually("a commit", || commit(&mut client, "g", None, 5).is_none().then_some(()));
    assign(&broker, OFFSETS, &[own, OTHER], &[OTHER]);
    assert_eq!(commit(&mut client, "g", None, 6), ErrorCode::NotCoordinator);
    assert_eq!(committed(&mut client, "g").2, ErrorCode::NotCoordinator);
    assign(&broker, OFFSETS, &[own, OTHER], &[own, OTHER]);
    assert_eq!(committed(&mut client, "g").0, 5);

    // A commit that waits for the other replica fails on a new epoch, even with the same leader.
    let waiting = begin_commit(&broker, client);
    assign(&broker, OFFSETS, &[own, OTHER], &[own]);
    assert_eq!(waiting.join().expect("an answer"), ErrorCode::NotCoordinator);
    assert_eq!(committed(&mut broker.client(), "g").0, 7);
}

#[test]
fn a_coordinator_with_too_few_replicas_keeps_nobody_waiting() {
    let (broker, own, _) = start();
    let mut client = coordinator(&broker, "g");
    eventually("a commit", || commit(&mut client, "g", None, 5).is_none().then_some(()));
    crate::configs::set(&mut client, crate::compaction::TOPIC, OFFSETS, &["min.insync.replicas=2"]);
    assign(&broker, OFFSETS, &[own, OTHER], &[own]);
    assert_eq!(committed(&mut client, "g").0, 5);
    assert_eq!(commit(&mut client, "g", None, 6), ErrorCode::CoordinatorNotAvailable);
    assert_eq!(committed(&mut client, "g").0, 5, "what writes nothing is still answered");

    assign(&broker, OFFSETS, &[own, OTHER], &[own, OTHER]);
    assert_eq!(committed(&mut client, "g").0, 5);
    let waiting = begin_commit(&broker, client);
    let topic_id = describe(&broker, OFFSETS).topic_id;
    broker.server().change_partition(PartitionChangeRecord {
        topic_id,
        partition_id: 0,
        isr: Some(vec![own]),
        ..Default::default()
    });
    assert_eq!(waiting.join().expect("an answer"), ErrorCode::CoordinatorNotAvailable);
}
