//! Both versions of the transaction protocol (KIP-890), tested with raw requests to a real broker.
//!
//! Numbered rules are those of `wire/PROTOCOL.md`.

use crate::common::cli::Cli;
use crate::common::client::{Topic, fetch_request, produce_request};
use crate::common::records::{build, values};
use crate::common::{Broker, Client, Options, eventually, now_ms};
use crate::disk::{Mount, fill_up};
use crate::groups::{COMPACT_SOON, await_compaction};
use ringlog_client::requests;
use ringlog_wire::api::add_offsets_to_txn::{
    self, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use ringlog_wire::api::add_partitions_to_txn::{
    self, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use ringlog_wire::api::end_txn::{self, EndTxnRequest, EndTxnResponse};
use ringlog_wire::api::fetch::{self, FetchRequest, FetchResponse};
use ringlog_wire::api::find_coordinator::{KEY_GROUP, KEY_TRANSACTION};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::api::offset_commit::{self, OffsetCommitResponse};
use ringlog_wire::api::offset_fetch::{self, OffsetFetchResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::api::txn_offset_commit::{
    self, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};
use ringlog_wire::api::update_features::{
    self, FeatureUpdateKey, UpdateFeaturesRequest, UpdateFeaturesResponse,
};
use ringlog_wire::batch::BatchOptions;
use ringlog_wire::error::ErrorCode;

const COMMITTED: i8 = 1;

/// A producer with its transactional id.
pub struct Producer {
    id: String,
    pub producer_id: i64,
    pub epoch: i16,
    sequence: i32,
}

fn coordinator(broker: &Broker, id: &str) -> Client {
    broker.client().coordinator(KEY_TRANSACTION, id)
}

pub fn init(broker: &Broker, id: &str) -> Producer {
    let request = requests::init_producer_id(Some(id), 60_000);
    let mut client = coordinator(broker, id);
    let told = eventually("a producer id", || {
        let told: InitProducerIdResponse = client.call(&init_producer_id::API, 4, &request);
        match told.error_code {
            // The broker names itself as the coordinator before it has opened the new log.
            ErrorCode::NotCoordinator => None,
            ErrorCode::CoordinatorLoadInProgress | ErrorCode::ConcurrentTransactions => None,
            _ => Some(told),
        }
    });
    assert_eq!(told.error_code, ErrorCode::None);
    let producer_id = told.producer_id;
    let epoch = told.producer_epoch;
    Producer { id: id.into(), producer_id, epoch, sequence: 0 }
}

impl Producer {
    fn add(&self, broker: &Broker, topic: &Topic, index: i32) -> ErrorCode {
        let request = AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: self.id.clone(),
            v3_and_below_producer_id: self.producer_id,
            v3_and_below_producer_epoch: self.epoch,
            v3_and_below_topics: vec![AddPartitionsToTxnTopic {
                name: topic.name.clone(),
                partitions: vec![index],
            }],
            ..AddPartitionsToTxnRequest::default()
        };
        let mut client = coordinator(broker, &self.id);
        eventually("an answer", || {
            let told: AddPartitionsToTxnResponse =
                client.call(&add_partitions_to_txn::API, 3, &request);
            let result = &told.results_by_topic_v3_and_below[0].results_by_partition[0];
            let code = result.partition_error_code;
            (code != ErrorCode::ConcurrentTransactions).then_some(code)
        })
    }

    pub fn produce(
        &mut self,
        broker: &Broker,
        version: i16,
        topic: &Topic,
        index: i32,
        value: &str,
    ) -> ErrorCode {
        let options = BatchOptions {
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            base_sequence: self.sequence,
            transactional: true,
            ..BatchOptions::default()
        };
        // Use the current time, as markers do. After old records, a marker would roll the segment.
        let records = build(options, now_ms(), &[value.as_bytes()]);
        let mut request = produce_request(-1, topic, index, records);
        request.transactional_id = Some(self.id.clone());
        let mut client = broker.client();
        let told: ProduceResponse = client.call(&produce::API, version, &request);
        let code = told.responses[0].partition_responses[0].error_code;
        self.sequence += i32::from(code.is_none());
        code
    }

    pub fn end(&mut self, broker: &Broker, version: i16, committed: bool) -> ErrorCode {
        let request = EndTxnRequest {
            transactional_id: self.id.clone(),
            producer_id: self.producer_id,
            producer_epoch: self.epoch,
            committed,
        };
        let mut client = coordinator(broker, &self.id);
        let told = eventually("a loaded coordinator", || {
            let told: EndTxnResponse = client.call(&end_txn::API, version, &request);
            (told.error_code != ErrorCode::CoordinatorLoadInProgress).then_some(told)
        });
        if version >= 5 && told.error_code.is_none() {
            assert_eq!((told.producer_id, told.producer_epoch), (self.producer_id, self.epoch + 1));
            self.epoch = told.producer_epoch;
            self.sequence = 0;
        }
        told.error_code
    }
}

/// Fetches with `read_committed`. Returns the values (including aborted ones), the last stable
/// offset and the number of aborted transactions.
fn committed(broker: &Broker, topic: &Topic, index: i32) -> (Vec<String>, i64, usize) {
    let mut client = broker.client();
    let ask = fetch_request(topic, &[(index, 0)]);
    let request = FetchRequest { isolation_level: COMMITTED, ..ask };
    let mut told: FetchResponse = client.call(&fetch::API, 12, &request);
    let told = told.responses.remove(0).partitions.remove(0);
    assert_eq!(told.error_code, ErrorCode::None);
    let records = told.records.unwrap_or_default();
    let aborted = told.aborted_transactions.expect("never null for readers of committed records");
    let seen = values(&records).into_iter().filter_map(|value| String::from_utf8(value).ok());
    let seen = seen.filter(|value| value.starts_with("v")).collect();
    (seen, told.last_stable_offset, aborted.len())
}

/// Waits until the last stable offset is `end`. Returns the values and the number of aborts.
pub fn settled(broker: &Broker, topic: &Topic, index: i32, end: i64) -> (Vec<String>, usize) {
    eventually("the last stable offset", || {
        let (values, stable, aborted) = committed(broker, topic, index);
        (stable == end).then_some((values, aborted))
    })
}

fn brokers() -> impl Iterator<Item = Broker> {
    [1, 2].into_iter().map(|shards| Broker::start_with(Options { shards, ..Options::default() }))
}

#[test]
fn rule_33_version_1_of_transactions_adds_partitions_first() {
    for broker in brokers() {
        let topic = broker.client().create("t", 3);
        let mut producer = init(&broker, "one");
        assert_eq!(producer.produce(&broker, 10, &topic, 0, "v0"), ErrorCode::InvalidTxnState);
        assert_eq!(producer.produce(&broker, 11, &topic, 0, "v0"), ErrorCode::TransactionAbortable);
        for index in 0..3 {
            assert_eq!(producer.add(&broker, &topic, index), ErrorCode::None);
        }
        for index in 0..3 {
            producer.sequence = 0;
            assert_eq!(producer.produce(&broker, 11, &topic, index, "v1"), ErrorCode::None);
            assert_eq!(committed(&broker, &topic, index), (vec![], 0, 0));
        }
        assert_eq!(producer.end(&broker, 4, true), ErrorCode::None);
        for index in 0..3 {
            assert_eq!(settled(&broker, &topic, index, 2), (vec!["v1".into()], 0));
        }
        // The producer begins a second transaction and aborts it.
        assert_eq!(producer.add(&broker, &topic, 1), ErrorCode::None);
        assert_eq!(producer.produce(&broker, 11, &topic, 1, "v2"), ErrorCode::None);
        assert_eq!(producer.end(&broker, 4, false), ErrorCode::None);
        assert_eq!(settled(&broker, &topic, 1, 4).1, 1, "the aborted one is told");
    }
}

#[test]
fn rule_34_version_2_of_transactions_adds_partitions_by_itself() {
    // This holds even when verification for transaction version 1 is disabled.
    let set = vec!["transaction.partition.verification.enable=false"];
    let unverified = Broker::start_with(Options { set, ..Options::default() });
    for broker in brokers().chain([unverified]) {
        let topic = broker.client().create("t", 2);
        let mut producer = init(&broker, "two");
        for round in 0..3 {
            for index in 0..2 {
                producer.sequence = 0;
                let code = producer.produce(&broker, 12, &topic, index, "v");
                assert_eq!(code, ErrorCode::None, "round {round}");
            }
            assert_eq!(producer.end(&broker, 5, round != 1), ErrorCode::None);
            for index in 0..2 {
                settled(&broker, &topic, index, 2 * (round + 1));
            }
        }
        // Aborting succeeds even if no transaction is open.
        assert_eq!(producer.end(&broker, 5, false), ErrorCode::None);
    }
}

#[test]
fn rule_32_a_newer_producer_fences_the_older_and_aborts_its_transaction() {
    for broker in brokers() {
        let topic = broker.client().create("t", 1);
        let mut zombie = init(&broker, "z");
        assert_eq!(zombie.produce(&broker, 12, &topic, 0, "v-lost"), ErrorCode::None);
        let mut successor = init(&broker, "z");
        assert!(successor.epoch > zombie.epoch && successor.producer_id == zombie.producer_id);
        assert_eq!(settled(&broker, &topic, 0, 2).1, 1);
        assert_eq!(zombie.produce(&broker, 12, &topic, 0, "v"), ErrorCode::InvalidProducerEpoch);
        assert_eq!(zombie.end(&broker, 4, true), ErrorCode::ProducerFenced);
        assert_eq!(successor.produce(&broker, 12, &topic, 0, "v-kept"), ErrorCode::None);
        assert_eq!(successor.end(&broker, 5, true), ErrorCode::None);
        let (seen, aborted) = settled(&broker, &topic, 0, 4);
        assert_eq!((seen, aborted), (vec!["v-lost".to_string(), "v-kept".to_string()], 1));
    }
}

#[test]
#[ignore = "needs root and a loop device"]
fn a_transaction_is_committed_on_a_full_disk() {
    let mount = Mount::new(256, &[]);
    let broker =
        Broker::start_on(crate::common::Dir::at(mount.at.join("data")), Options::default());
    let topic = broker.client().create("t", 1);
    let probe = broker.client().create("probe", 1);
    let mut producer = init(&broker, "full");
    assert_eq!(producer.produce(&broker, 12, &topic, 0, "v1"), ErrorCode::None);
    fill_up(&mount.at.join("filler"));
    eventually("producers to be refused", || {
        let response =
            broker.client().produce(&probe, 0, build(BatchOptions::default(), 0, &[b"v"]));
        response.error_message.filter(|why| why.contains("nearly full"))
    });
    assert_eq!(producer.end(&broker, 5, true), ErrorCode::None);
    assert_eq!(settled(&broker, &topic, 0, 2).0, ["v1"]);
}

#[test]
fn rule_76_a_transaction_outlives_a_restart() {
    let options = Options { shards: 2, ..Options::default() };
    let broker = Broker::start_with(options);
    let topic = broker.client().create("t", 1);
    let mut producer = init(&broker, "r");
    assert_eq!(producer.produce(&broker, 12, &topic, 0, "v1"), ErrorCode::None);
    let broker = broker.restart();
    assert_eq!(committed(&broker, &topic, 0), (vec![], 0, 0));
    // The partition knows that the transaction is open, so this does not wait for the coordinator.
    assert_eq!(producer.produce(&broker, 12, &topic, 0, "v2"), ErrorCode::None);
    assert_eq!(producer.end(&broker, 5, true), ErrorCode::None);
    let seen = settled(&broker, &topic, 0, 3);
    assert_eq!(seen, (vec!["v1".to_string(), "v2".to_string()], 0));
    let broker = broker.restart();
    assert_eq!(settled(&broker, &topic, 0, 3), seen);
}

/// Commits an offset of group `g` in the producer's transaction.
fn commit_offset(
    broker: &Broker,
    producer: &Producer,
    version: i16,
    topic: &Topic,
    offset: i64,
) -> ErrorCode {
    let loading = match version {
        // Clients before version 2 do not know COORDINATOR_LOAD_IN_PROGRESS.
        ..2 => ErrorCode::CoordinatorNotAvailable,
        _ => ErrorCode::CoordinatorLoadInProgress,
    };
    eventually("a loaded coordinator", || {
        let code = try_to_commit_offset(broker, producer, version, topic, offset);
        (code != loading).then_some(code)
    })
}

fn try_to_commit_offset(
    broker: &Broker,
    producer: &Producer,
    version: i16,
    topic: &Topic,
    offset: i64,
) -> ErrorCode {
    let request = TxnOffsetCommitRequest {
        transactional_id: producer.id.clone(),
        group_id: "g".into(),
        producer_id: producer.producer_id,
        producer_epoch: producer.epoch,
        topics: vec![TxnOffsetCommitRequestTopic {
            name: topic.name.clone(),
            partitions: vec![TxnOffsetCommitRequestPartition {
                partition_index: 0,
                committed_offset: offset,
                ..TxnOffsetCommitRequestPartition::default()
            }],
            ..TxnOffsetCommitRequestTopic::default()
        }],
        ..TxnOffsetCommitRequest::default()
    };
    let mut client = broker.client().coordinator(KEY_GROUP, "g");
    let told: TxnOffsetCommitResponse = client.call(&txn_offset_commit::API, version, &request);
    told.topics[0].partitions[0].error_code
}

/// Fetches the committed offset of group `g` with `require_stable`.
fn stable_offset(broker: &Broker, topic: &Topic) -> Result<i64, ErrorCode> {
    let mut request = requests::offset_fetch_of("g", &topic.name, 0);
    request.require_stable = true;
    let mut client = broker.client().coordinator(KEY_GROUP, "g");
    let told: OffsetFetchResponse = client.call(&offset_fetch::API, 8, &request);
    let group = &told.groups[0];
    let Some(topic) = group.topics.first() else { return Err(group.error_code) };
    let partition = &topic.partitions[0];
    match partition.error_code {
        ErrorCode::None => Ok(partition.committed_offset),
        code => Err(code),
    }
}

#[test]
#[ignore = "takes seconds"]
fn rule_40_offsets_in_a_transaction_count_when_it_is_committed() {
    for (broker, version) in brokers().zip([0, 3]).chain(brokers().zip([5, 5])) {
        let topic = broker.client().create("t", 1);
        let mut producer = init(&broker, "offsets");
        let is_second = version >= 5;
        let begin = |producer: &Producer| {
            if !is_second {
                let request = AddOffsetsToTxnRequest {
                    transactional_id: producer.id.clone(),
                    producer_id: producer.producer_id,
                    producer_epoch: producer.epoch,
                    group_id: "g".into(),
                };
                let mut client = coordinator(&broker, &producer.id);
                eventually("the partition added", || {
                    let told: AddOffsetsToTxnResponse =
                        client.call(&add_offsets_to_txn::API, 3, &request);
                    told.error_code.is_none().then_some(())
                });
            }
        };
        let end_version = if is_second { 5 } else { 1 };
        for (round, committed) in [true, false, true].into_iter().enumerate() {
            let before = if round == 0 { -1 } else { 10 };
            begin(&producer);
            let offset = 10 * (round as i64 + 1);
            let code = commit_offset(&broker, &producer, version, &topic, offset);
            assert_eq!(code, ErrorCode::None, "version {version}");
            assert_eq!(stable_offset(&broker, &topic), Err(ErrorCode::UnstableOffsetCommit));
            assert_eq!(producer.end(&broker, end_version, committed), ErrorCode::None);
            let expected = if committed { offset } else { before };
            let what = format!("the offset {expected}, version {version}, round {round}");
            eventually(&what, || (stable_offset(&broker, &topic) == Ok(expected)).then_some(()));
        }
        let broker = broker.restart();
        eventually("the offset", || (stable_offset(&broker, &topic) == Ok(30)).then_some(()));
    }
}

/// Commits 800 KB of offsets outside of transactions.
fn commit_much(client: &mut Client) {
    let request = requests::offset_commit("much", "wide", 0..200, 0, &"x".repeat(4000));
    let told: OffsetCommitResponse = client.call(&offset_commit::API, 7, &request);
    assert!(told.topics[0].partitions.iter().all(|partition| partition.error_code.is_none()));
}

#[test]
#[ignore = "takes seconds"]
fn rule_76_compacted_logs_restore_committed_aborted_and_open_transactions() {
    let broker = Broker::start_with(Options { set: COMPACT_SOON.to_vec(), ..Options::default() });
    let topic = broker.client().create("t", 1);
    broker.client().create("wide", 200);
    let mut producer = init(&broker, "early");
    for (offset, committed) in [(10, true), (20, false)] {
        assert_eq!(commit_offset(&broker, &producer, 5, &topic, offset), ErrorCode::None);
        assert_eq!(producer.end(&broker, 5, committed), ErrorCode::None);
        eventually("the marker", || (stable_offset(&broker, &topic) == Ok(10)).then_some(()));
    }
    assert_eq!(producer.produce(&broker, 12, &topic, 0, "v1"), ErrorCode::None);
    let mut client = broker.client().coordinator(KEY_GROUP, "much");
    for _ in 0..4 {
        commit_much(&mut client);
    }
    let long_id = "x".repeat(30_000);
    let epoch = (0..80).map(|_| init(&broker, &long_id).epoch).max().expect("an epoch");
    await_compaction(&broker, "__consumer_offsets", 900_000);
    await_compaction(&broker, "__transaction_state", 40_000);

    let broker = broker.restart();
    assert_eq!(eventually("the offset", || stable_offset(&broker, &topic).ok()), 10);
    assert_eq!(init(&broker, &long_id).epoch, epoch + 1);
    assert_eq!(producer.end(&broker, 5, true), ErrorCode::None);
    assert_eq!(settled(&broker, &topic, 0, 2), (vec!["v1".to_string()], 0));
}

/// A deleted topic needs no markers, so each transaction ends as soon as its decision is durable.
#[test]
#[ignore = "takes seconds"]
fn transactions_of_a_deleted_topic_end() {
    let set = vec!["transaction.state.log.num.partitions=1"];
    let broker = Broker::start_with(Options { set, ..Options::default() });
    let topic = broker.client().create("t", 1);
    let producers: Vec<_> = (0..300).map(|number| init(&broker, &format!("p{number}"))).collect();
    for producer in &producers {
        assert_eq!(producer.add(&broker, &topic, 0), ErrorCode::None);
    }
    broker.client().delete("t");
    let mut asked = Vec::new();
    for some in producers.chunks(60) {
        let mut client = coordinator(&broker, "p0");
        let end = |producer: &Producer| {
            let request = EndTxnRequest {
                transactional_id: producer.id.clone(),
                producer_id: producer.producer_id,
                producer_epoch: producer.epoch,
                committed: true,
            };
            client.send(&end_txn::API, 4, &request)
        };
        let ids: Vec<i32> = some.iter().map(end).collect();
        asked.push((client, ids));
    }
    for (client, ids) in &mut asked {
        for id in ids {
            let told: EndTxnResponse = client.receive(&end_txn::API, 4, *id);
            assert_eq!(told.error_code, ErrorCode::None);
        }
    }
}

#[test]
fn the_coordinators_write_what_apache_kafka_can_write_again() {
    let broker = Broker::start();
    let topic = broker.client().create("t", 1);
    assert_eq!(commit_offset(&broker, &init(&broker, "z"), 5, &topic, 1), ErrorCode::None);
    let downgrade = FeatureUpdateKey {
        feature: "transaction.version".into(),
        max_version_level: 0,
        upgrade_type: 2,
        ..Default::default()
    };
    let request = UpdateFeaturesRequest { feature_updates: vec![downgrade], ..Default::default() };
    let told: UpdateFeaturesResponse = broker.client().call(&update_features::API, 2, &request);
    assert_eq!(told.error_code, ErrorCode::None);
    init(&broker, "z");
    let (_, lines) = crate::log_tool::tool("dump --records", broker.stop().path());
    let offsets = lines.iter().find(|it| it["kind"] == "batch" && it["producer_id"] != -1);
    assert_eq!(offsets.expect("the commit")["base_sequence"], 0);
    let state = lines.iter().rfind(|it| it["key"]["transactional_id"] == "z");
    assert_eq!(state.expect("the abort")["value"]["client_transaction_version"], 0);
}

#[test]
fn the_commands_tell_aborted_and_open_transactions_from_committed_ones() {
    let broker = Broker::start();
    let topic = broker.client().create("t", 1);
    let cli = Cli::of(&broker);
    let mut producer = init(&broker, "one");
    for (value, end) in [("a", Some(true)), ("b", Some(false)), ("c", Some(true)), ("d", None)] {
        assert_eq!(producer.add(&broker, &topic, 0), ErrorCode::None);
        assert_eq!(producer.produce(&broker, 11, &topic, 0, value), ErrorCode::None);
        assert!(end.is_none_or(|committed| producer.end(&broker, 4, committed).is_none()));
    }
    let marked = cli.out("consume t --print value,transaction");
    assert_eq!(marked, "a\t-\nb\taborted\nc\t-\nd\tundecided\n");
    // The coordinator knows the open transaction, so nobody else may end it.
    let open = &cli.json("transaction list")[0];
    assert!(open["transactional_id"] == "one" && open["is_hanging"] == false, "{open}");
    let abort = "transaction abort t --partition 0 --start-offset 6";
    cli.fails(abort, 7, "may still be ended by its coordinator");
    assert_eq!(cli.out("consume --topic t --read-committed"), "a\nc\n");
    assert_eq!(cli.out("consume --topic t --read-committed --last 2"), "a\nc\n");
}
