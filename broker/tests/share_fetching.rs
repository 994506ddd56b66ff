//! ShareFetch and ShareAcknowledge through the wire (KIP-932). The tests create the state of their
//! share partitions directly, as a group coordinator would.

use std::collections::BTreeSet;
use std::ops::Range;

use ringlog_client::requests;
use ringlog_wire::ErrorCode::{self, *};
use ringlog_wire::api::find_coordinator::{self, FindCoordinatorResponse};
use ringlog_wire::api::initialize_share_group_state::{
    self as initialize, InitializeShareGroupStateRequest, InitializeShareGroupStateResponse,
    InitializeStateData,
};
use ringlog_wire::api::share_acknowledge::{
    self, ShareAcknowledgeRequest, ShareAcknowledgeResponse,
};
use ringlog_wire::api::share_fetch::{
    self, ACK_ACCEPT, ACK_REJECT, ACK_RELEASE, ACK_RENEW, ACQUIRE_RECORD_LIMIT,
    AcknowledgementBatch, FetchPartition, FetchTopic, SESSION_CLOSE, ShareFetchRequest,
    ShareFetchResponse,
};
use ringlog_wire::message::Message;

use crate::common::client::{Client, Topic};
use crate::common::exposition::scrape_fresh;
use crate::common::records::{self, batch_at};
use crate::common::{Broker, LONG_MS, Options, eventually, now_ms};
use crate::transactional_log::{End, Producer, produce, transactional};

pub const GROUP: &str = "workers";
/// The resource type of a group's settings.
const GROUP_RESOURCE: i8 = 32;

/// An acquired record, as (partition, offset, delivery count).
pub type Job = (i32, i64, i16);

/// Sets the start offset of the group in these partitions. -1 leaves it to the first fetch.
pub fn initialize(client: &mut Client, topic: &Topic, partitions: i32, epoch: i32, start: i64) {
    let partitions = (0..partitions).map(|partition| initialize::PartitionData {
        partition,
        state_epoch: epoch,
        start_offset: start,
    });
    let topics = vec![InitializeStateData { topic_id: topic.id, partitions: partitions.collect() }];
    let request = InitializeShareGroupStateRequest { group_id: GROUP.into(), topics };
    let find = requests::find_coordinator(2, &format!("{GROUP}:{}:0", topic.id));
    eventually("the share coordinator", || {
        client.call::<_, FindCoordinatorResponse>(&find_coordinator::API, 6, &find);
        let response: InitializeShareGroupStateResponse =
            client.call(&initialize::API, 0, &request);
        response.errors().is_empty().then_some(())
    });
}

/// A member with a connection and a session of its own.
pub struct Worker {
    client: Client,
    name: &'static str,
    topic: Topic,
    partitions: i32,
    epoch: i32,
}

impl Worker {
    pub fn new(broker: &Broker, name: &'static str, topic: &Topic, partitions: i32) -> Worker {
        Worker::over(broker.client(), name, topic, partitions)
    }

    pub fn over(client: Client, name: &'static str, topic: &Topic, partitions: i32) -> Worker {
        Worker { client, name, topic: topic.clone(), partitions, epoch: 0 }
    }

    fn topics(&self, partitions: Vec<FetchPartition>) -> Vec<FetchTopic> {
        vec![FetchTopic { topic_id: self.topic.id, partitions }]
    }

    /// The session's next request. It waits for exactly `records` records.
    fn request(&mut self, records: i32) -> ShareFetchRequest {
        let all = (0..self.partitions).map(|index| acks(index, &[]));
        self.epoch += 1;
        ShareFetchRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch - 1,
            max_wait_ms: LONG_MS,
            min_bytes: i32::MAX,
            max_records: records,
            share_acquire_mode: ACQUIRE_RECORD_LIMIT,
            topics: if self.epoch == 1 { self.topics(all.collect()) } else { Vec::new() },
            ..ShareFetchRequest::default()
        }
    }

    fn call(&mut self, change: impl FnOnce(&mut ShareFetchRequest)) -> ShareFetchResponse {
        let mut request = self.request(500);
        change(&mut request);
        self.client.call(&share_fetch::API, 2, &request)
    }

    /// Fetches until it has this many records.
    pub fn take(&mut self, count: usize) -> Vec<Job> {
        let mut all = Vec::new();
        while all.len() < count {
            let missing = (count - all.len()) as i32;
            all.extend(jobs(&self.call(|it| {
                it.max_records = missing;
                it.min_bytes = 1;
            })));
        }
        all
    }

    /// What a fetch gets that waits only briefly.
    pub fn glance(&mut self) -> Vec<Job> {
        jobs(&self.call(|it| it.max_wait_ms = 100))
    }

    pub fn acknowledge(&mut self, batches: &[(Range<i64>, &[i8])]) -> ErrorCode {
        let request = ShareAcknowledgeRequest {
            group_id: Some(GROUP.into()),
            member_id: Some(self.name.into()),
            share_session_epoch: self.epoch,
            is_renew_ack: true,
            topics: self.topics(vec![acks(0, batches)]),
        };
        self.epoch += 1;
        let response: ShareAcknowledgeResponse =
            self.client.call(&share_acknowledge::API, 2, &request);
        assert_eq!(response.error_code, None);
        response.responses[0].partitions[0].error_code
    }
}

fn acks(partition_index: i32, batches: &[(Range<i64>, &[i8])]) -> FetchPartition {
    let batches = batches.iter().map(|(offsets, types)| AcknowledgementBatch {
        first_offset: offsets.start,
        last_offset: offsets.end - 1,
        acknowledge_types: types.to_vec(),
    });
    FetchPartition { partition_index, acknowledgement_batches: batches.collect() }
}

/// The acquired records of a response, each of which must be among its batches exactly once.
fn jobs(response: &ShareFetchResponse) -> Vec<Job> {
    assert_eq!(response.errors(), []);
    let mut jobs = Vec::new();
    for data in response.responses.iter().flat_map(|topic| &topic.partitions) {
        let sent: Vec<_> = records::read(&data.records).iter().map(|it| it.offset).collect();
        assert!(sent.is_sorted_by(|a, b| a < b));
        for range in &data.acquired_records {
            for offset in range.first_offset..=range.last_offset {
                assert!(sent.binary_search(&offset).is_ok(), "offset {offset} has no record");
                jobs.push((data.partition_index, offset, range.delivery_count));
            }
        }
    }
    jobs
}

/// These offsets of partition 0, at this delivery.
pub fn delivery(count: i16, offsets: impl IntoIterator<Item = i64>) -> Vec<Job> {
    offsets.into_iter().map(|offset| (0, offset, count)).collect()
}

fn batch(records: usize) -> Vec<u8> {
    batch_at(now_ms(), &vec![&b"job"[..]; records])
}

/// A broker with two shards, and a queue that starts at offset 0 and has these group settings.
pub fn start(partitions: i32, settings: &[&str]) -> (Broker, Client, Topic) {
    let set = vec![
        "share.coordinator.state.topic.num.partitions=2",
        "group.share.min.record.lock.duration.ms=1000",
        "group.share.max.size=5",
        "group.share.max.share.sessions=5",
        "transaction.partition.verification.enable=false",
    ];
    let broker = Broker::start_with(Options { set, http: "127.0.0.1:0", ..Options::two_shards() });
    let mut client = broker.client();
    let topic = client.create("jobs", partitions);
    crate::configs::set(&mut client, GROUP_RESOURCE, GROUP, settings);
    initialize(&mut client, &topic, partitions, 1, 0);
    (broker, client, topic)
}

#[test]
fn verdicts_and_delivery_counts_outlive_a_restart() {
    let (broker, mut client, topic) = start(1, &[]);
    client.append(&topic, 0, batch(6));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    let mut bob = Worker::new(&broker, "bob", &topic, 1);
    assert_eq!(ann.take(5), delivery(1, 0..5));
    assert_eq!(bob.take(1), delivery(1, [5]));
    assert_eq!(bob.acknowledge(&[(4..6, &[ACK_ACCEPT])]), InvalidRecordState);
    assert_eq!(bob.acknowledge(&[(5..7, &[ACK_ACCEPT])]), InvalidRequest);
    let verdicts = [ACK_ACCEPT, ACK_RELEASE, ACK_REJECT, ACK_ACCEPT, ACK_RENEW];
    assert_eq!(ann.acknowledge(&[(0..5, &verdicts)]), None);
    assert_eq!(ann.acknowledge(&[(3..4, &[ACK_RELEASE])]), InvalidRecordState);
    assert_eq!(bob.take(1), delivery(2, [1]));
    assert_eq!(bob.acknowledge(&[(1..2, &[ACK_RELEASE]), (5..6, &[ACK_ACCEPT])]), None);
    assert_eq!(ann.acknowledge(&[(4..5, &[ACK_RELEASE])]), None);
    let page = scrape_fresh(&broker);
    let count = |event| page.sum("ringlog_share_records_total", &[("event", event)]);
    assert_eq!(["acquired", "accepted", "released", "rejected"].map(count), [7.0, 3.0, 3.0, 1.0]);

    let broker = broker.restart();
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    assert_eq!(ann.take(2), [(0, 1, 3), (0, 4, 2)]);
    assert_eq!(ann.glance(), []);
}

#[test]
fn a_record_is_given_up_at_the_delivery_limit_when_its_locks_run_out() {
    let (broker, mut client, topic) =
        start(1, &["share.record.lock.duration.ms=1000", "share.delivery.count.limit=2"]);
    client.append(&topic, 0, batch(2));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    assert_eq!(ann.take(2), delivery(1, 0..2));
    assert_eq!(ann.take(2), delivery(2, 0..2));
    eventually("the last lock runs out", || {
        let exhausted = [("event", "exhausted")];
        (scrape_fresh(&broker).sum("ringlog_share_records_total", &exhausted) == 2.0).then_some(())
    });
    client.append(&topic, 0, batch(1));
    assert_eq!(ann.take(1), delivery(1, [2]));
}

#[test]
fn the_end_of_a_session_or_of_its_connection_releases_the_records() {
    let (broker, mut client, topic) = start(1, &[]);
    client.append(&topic, 0, batch(3));
    let [mut ann, mut bob, mut cat] =
        ["ann", "bob", "cat"].map(|it| Worker::new(&broker, it, &topic, 1));
    assert_eq!(ann.take(3), delivery(1, 0..3));
    let topics = ann.topics(vec![acks(0, &[(0..1, &[ACK_ACCEPT])])]);
    assert_eq!(
        jobs(&ann.call(|it| (it.share_session_epoch, it.topics) = (SESSION_CLOSE, topics))),
        []
    );
    assert_eq!(ann.call(|_| {}).error_code, ShareSessionNotFound);
    assert_eq!(bob.take(2), delivery(2, 1..3));
    drop(bob);
    assert_eq!(cat.take(2), delivery(3, 1..3));
}

#[test]
fn a_session_works_on_every_connection_and_checks_its_requests() {
    let (broker, mut client, topic) = start(1, &[]);
    client.append(&topic, 0, batch(8));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    let mut connections = Vec::new();
    for offset in 0..8 {
        assert_eq!(ann.take(1), delivery(1, [offset]));
        connections.push(std::mem::replace(&mut ann.client, broker.client()));
    }
    for (offsets, types) in [(3..3, &[ACK_ACCEPT][..]), (0..3, &[1, 1]), (0..1, &[]), (0..1, &[9])]
    {
        assert_eq!(ann.acknowledge(&[(offsets, types)]), InvalidRequest);
    }
    assert_eq!(ann.acknowledge(&[(4..5, &[ACK_ACCEPT]), (0..1, &[ACK_ACCEPT])]), InvalidRequest);
    assert_eq!(ann.call(|it| it.share_session_epoch = 99).error_code, InvalidShareSessionEpoch);
    assert_eq!(ann.call(|it| it.is_renew_ack = true).error_code, InvalidRequest);
    assert_eq!(ann.call(|it| it.member_id = Some(String::new())).error_code, InvalidRequest);

    let mut others = ["b", "c", "d", "e", "f"].map(|name| Worker::new(&broker, name, &topic, 2));
    let responses = others.each_mut().map(|it| it.call(|it| it.max_wait_ms = 0).errors());
    assert_eq!(responses[3..], [[UnknownTopicOrPartition], [ShareSessionLimitReached]]);
}

#[test]
fn waiting_workers_take_turns_on_all_shards() {
    let (broker, mut client, topic) = start(4, &[]);
    let mut workers = ["a", "b", "c", "d"].map(|name| Worker::new(&broker, name, &topic, 4));
    let waiting = workers.each_mut().map(|worker| {
        let request = worker.request(10);
        worker.client.send(&share_fetch::API, 2, &request)
    });
    for _ in 0..5 {
        client.append_to_all(&topic, 0..4, &batch(2));
    }
    let mut all = BTreeSet::new();
    for (worker, id) in workers.iter_mut().zip(waiting) {
        let jobs = jobs(&worker.client.receive(&share_fetch::API, 2, id));
        assert_eq!(jobs.len(), 10);
        all.extend(jobs);
    }
    assert_eq!(all.len(), 40);
}

#[test]
fn only_so_many_records_are_in_flight_and_a_batch_is_finished() {
    let (broker, mut client, topic) = start(1, &["share.partition.max.record.locks=100"]);
    (0..10).for_each(|_| _ = client.append(&topic, 0, batch(40)));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    let whole_batches = |records, bytes| {
        move |it: &mut ShareFetchRequest| {
            it.share_acquire_mode = 0;
            it.min_bytes = 1;
            it.max_records = records;
            it.max_bytes = bytes;
        }
    };
    assert_eq!(jobs(&ann.call(whole_batches(500, 1))), delivery(1, 0..40));
    assert_eq!(jobs(&ann.call(whole_batches(500, 1 << 20))), delivery(1, 40..120));
    assert_eq!(ann.acknowledge(&[(1..120, &[ACK_ACCEPT])]), None);
    assert_eq!(ann.glance(), [], "the first record holds the others back");
    assert_eq!(ann.acknowledge(&[(0..1, &[ACK_ACCEPT])]), None);
    assert_eq!(jobs(&ann.call(whole_batches(1, 1 << 20))), delivery(1, 120..160));
}

#[test]
fn aborted_deleted_and_old_records_are_skipped_also_on_the_disk() {
    let (broker, mut client, topic) = start(1, &["share.isolation.level=read_committed"]);
    client.append(&topic, 0, batch(3));
    for (id, end) in [(7, End::abort as fn(_) -> _), (8, End::commit)] {
        let producer = Producer { id, epoch: 0 };
        produce(&mut client, &topic, 0, transactional(producer, 0, &[b"a", b"b"])).unwrap();
        end(producer).write(&mut client, &topic, &[0]);
    }
    client.append(&topic, 0, batch(1));
    produce(&mut client, &topic, 0, transactional(Producer { id: 9, epoch: 0 }, 0, &[b"open"]))
        .unwrap();
    crate::deleting::delete(&mut client, &topic, 0, 2);

    let broker = broker.restart();
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    assert_eq!(ann.take(4), delivery(1, [2, 6, 7, 9]));
    // The share partition still has these records from its read of the disk.
    crate::deleting::delete(&mut broker.client(), &topic, 0, 7);
    assert_eq!(ann.acknowledge(&[(2..3, &[ACK_RELEASE]), (6..8, &[ACK_RELEASE])]), None);
    assert_eq!(ann.take(1), delivery(2, [7]));
    assert_eq!(ann.glance(), []);
}

#[test]
fn a_backlog_on_the_disk_is_read_from_many_partitions() {
    let (broker, mut client, topic) = start(40, &[]);
    client.append_to_all(&topic, 0..40, &batch(5));
    let broker = broker.restart();
    let mut ann = Worker::new(&broker, "ann", &topic, 40);
    let mut all = BTreeSet::from_iter(ann.take(100));
    all.extend(jobs(&ann.call(|it| it.max_records = 100)));
    assert_eq!(all.len(), 200);
}

#[test]
fn a_new_session_finds_a_reset_offset_and_a_new_group_keeps_its_first() {
    let (broker, mut client, topic) = start(1, &[]);
    client.append(&topic, 0, batch(3));
    let mut ann = Worker::new(&broker, "ann", &topic, 1);
    ann.take(3);
    assert_eq!(ann.acknowledge(&[(0..3, &[ACK_ACCEPT])]), None);
    initialize(&mut client, &topic, 1, 2, 1);
    let mut bob = Worker::new(&broker, "bob", &topic, 1);
    assert_eq!(bob.take(2), delivery(1, 1..3));

    // The reset fences the locks that exist, and leaves the start to `share.auto.offset.reset`.
    initialize(&mut client, &topic, 1, 3, -1);
    assert_eq!(bob.acknowledge(&[(1..3, &[ACK_ACCEPT])]), NotLeaderOrFollower);
    let first = eventually("a record after the latest offset", || {
        client.append(&topic, 0, batch(1));
        bob.glance().first().copied()
    });
    assert!(first.1 >= 3);
    let broker = broker.restart();
    assert_eq!(Worker::new(&broker, "cat", &topic, 1).take(1)[0].1, first.1);
}

#[test]
fn a_client_that_fills_the_memory_for_sessions_is_refused_and_others_are_served() {
    let set = vec!["share.coordinator.state.topic.num.partitions=1"];
    let broker = Broker::start_with(Options { memory: "32M", set, ..Options::default() });
    let mut client = broker.client();
    let topic = client.create("jobs", 1);
    initialize(&mut client, &topic, 1, 1, 0);
    client.append(&topic, 0, batch(1));
    let unknown = Topic { id: ringlog_wire::Uuid([7; 16]), ..topic.clone() };
    let mut members = 0..;
    let mut opens = |client: &mut Client, partitions| {
        let mut request = Worker::new(&broker, "", &unknown, partitions).request(1);
        request.member_id = members.next().map(|number| number.to_string());
        request.max_wait_ms = 0;
        let response: ShareFetchResponse = client.call(&share_fetch::API, 2, &request);
        assert!([None, ShareSessionLimitReached].contains(&response.error_code));
        response.error_code.is_none()
    };
    for partitions in [10_000, 1000, 100, 1] {
        assert!((0..20).any(|_| !opens(&mut client, partitions)), "{partitions}");
    }
    let other = crate::acls::connect([127, 0, 0, 2].into(), broker.address());
    assert_eq!(Worker::over(other, "ann", &topic, 1).take(1), delivery(1, [0]));
    drop(client);
    eventually("the memory to be free", || opens(&mut broker.client(), 10_000).then_some(()));
}
