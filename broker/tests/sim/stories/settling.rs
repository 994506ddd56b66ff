//! Transactions whose marker or whose coordinator's state is lost, an operator's abort, and
//! brokers that do not know that they were replaced.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_console::health::health;
use ringlog_metadata::internal_topics::{OFFSETS_TOPIC, TRANSACTIONS_TOPIC};
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::FetchRequest;
use ringlog_wire::api::{
    Api, end_txn, init_producer_id, offset_fetch, produce, txn_offset_commit, write_txn_markers,
};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions, Codecs, Compression};
use ringlog_wire::message::Message;

use super::files::Files;
use super::health::{assert_logged, assert_problems, broker_snapshot, tell_with_log};
use super::records::ALL;
use super::{POLL, Setup, Story, seconds, tell, tell_with_own};
use crate::clients::requests::{fetch_request, produce_request};

const PAIR: Setup = Setup { brokers: 2, ..Setup::DEFAULT };
/// The broker with the records and the offsets, and the one with the transaction's coordinator.
const LEADER: i32 = 1;
const COORDINATOR: i32 = 2;
/// The transactional id, and the group.
const ID: &str = "story";
/// The versions of EndTxn for transaction versions 1 and 2.
const END_1: i16 = 4;
const END_2: i16 = 5;

fn error_of(response: &impl Message) -> ErrorCode {
    response.errors().into_iter().find(|it| !it.is_none()).unwrap_or(ErrorCode::None)
}

struct Producer {
    story: Story,
    id: i64,
    epoch: i16,
    /// The sequence number of the next record.
    sequence: i32,
    /// The broker that gets the records and the offsets.
    leader: i32,
}

impl Producer {
    async fn start(story: &Story) -> Producer {
        Producer::with_replicas(story, &[LEADER]).await
    }

    async fn with_replicas(story: &Story, replicas: &[i32]) -> Producer {
        story.create_topic("orders", 1, replicas, &[]).await;
        story.create_topic(OFFSETS_TOPIC, 1, replicas, &[]).await;
        story.create_topic(TRANSACTIONS_TOPIC, 2, &[COORDINATOR], &[]).await;
        sim::sleep(seconds(2)).await;
        let request = requests::init_producer_id(Some(ID), 600_000);
        let given: init_producer_id::InitProducerIdResponse =
            story.call(COORDINATOR, &init_producer_id::API, 4, &request).await.unwrap();
        assert_eq!(given.error_code, ErrorCode::None);
        Producer {
            story: story.clone(),
            id: given.producer_id,
            epoch: given.producer_epoch,
            sequence: 0,
            leader: LEADER,
        }
    }

    /// Repeats a request to the leader until it succeeds.
    async fn insist<R: Message + std::fmt::Debug>(
        &self,
        api: &Api,
        version: i16,
        request: impl Message + std::fmt::Debug,
    ) -> R {
        let deadline = sim::elapsed() + seconds(20);
        loop {
            let response: R = self.story.call(self.leader, api, version, &request).await.unwrap();
            sim::sleep(POLL).await;
            if error_of(&response).is_none() {
                return response;
            }
            assert!(sim::elapsed() < deadline, "{response:?}");
        }
    }

    /// Begins a transaction that has `number` as a record and as the group's offset.
    async fn write(&mut self, number: i64, timestamp: i64) {
        use txn_offset_commit::*;
        let options = BatchOptions::transactional(self.id, self.epoch, self.sequence);
        self.sequence += 1;
        let mut batch = BatchBuilder::new(options);
        batch.push(timestamp, None, Some(number.to_string().as_bytes()), &[]);
        let request = produce_request("orders", &[0], ALL, &batch.finish());
        self.insist::<produce::ProduceResponse>(&produce::API, 12, request).await;
        let mut topic = TxnOffsetCommitRequestTopic { name: "orders".into(), ..Default::default() };
        topic.partitions.push(TxnOffsetCommitRequestPartition {
            committed_offset: number,
            ..Default::default()
        });
        let request = TxnOffsetCommitRequest {
            transactional_id: ID.into(),
            group_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        };
        self.insist::<TxnOffsetCommitResponse>(&API, VERSION_THAT_ADDS_MIN, request).await;
    }

    async fn end(&mut self, version: i16, committed: bool) -> ErrorCode {
        let request = end_txn::EndTxnRequest {
            transactional_id: ID.into(),
            producer_id: self.id,
            producer_epoch: self.epoch,
            committed,
        };
        let response: end_txn::EndTxnResponse =
            self.story.call(COORDINATOR, &end_txn::API, version, &request).await.unwrap();
        if response.producer_epoch > self.epoch {
            self.epoch = response.producer_epoch;
            self.sequence = 0;
        }
        sim::sleep(seconds(2)).await;
        response.error_code
    }

    async fn abort_as_operator(&self) -> ErrorCode {
        use write_txn_markers::*;
        let topic = WritableTxnMarkerTopic { name: "orders".into(), partition_indexes: vec![0] };
        let markers = vec![WritableTxnMarker {
            producer_id: self.id,
            producer_epoch: self.epoch,
            topics: vec![topic],
            ..Default::default()
        }];
        let response = self.story.call(LEADER, &API, 1, &WriteTxnMarkersRequest { markers }).await;
        error_of(&response.map(|it: WriteTxnMarkersResponse| it).unwrap())
    }

    /// Waits until nothing is open, and checks the committed records and the group's offset.
    async fn assert_committed(&self, numbers: &[&str]) {
        let request = FetchRequest { isolation_level: 1, ..fetch_request(&["orders"], 0) };
        assert_eq!(self.story.consume_with(request).await, numbers);
        let mut request = requests::offset_fetch(ID);
        request.require_stable = true;
        let found: offset_fetch::OffsetFetchResponse =
            self.insist(&offset_fetch::API, 9, request).await;
        let offset = found.groups[0].topics.first().map(|it| it.partitions[0].committed_offset);
        assert_eq!(offset.map(|it| it.to_string()).as_deref(), numbers.last().copied());
    }
}

/// Restarts a broker that has lost everything since it had these files.
async fn roll_back(story: &Story, id: i32, files: &Files) {
    story.kill(id);
    story.broker(id).restore_files(files);
    story.start(id).await;
}

#[test]
#[ignore = "takes seconds"]
fn a_lost_marker_is_written_again_with_the_decision_of_its_coordinator() {
    for (version, committed) in [(END_1, true), (END_1, false), (END_2, true), (END_2, false)] {
        tell_with_log(PAIR, async move |story, log| {
            let mut producer = Producer::start(&story).await;
            producer.write(1, sim::wall_ms() - 5000).await;
            let files = story.broker(LEADER).copy_files();
            assert_eq!(producer.end(version, committed).await, ErrorCode::None);
            story.kill(COORDINATOR);
            story.start(COORDINATOR).await;
            roll_back(&story, LEADER, &files).await;
            sim::sleep(seconds(3)).await;
            assert_eq!(story.metric(LEADER, "ringlog_transactions_settled_total").await, 2);
            assert_eq!(story.metric(LEADER, "ringlog_transactions_forgotten_total").await, 0);
            producer.assert_committed(if committed { &["1"] } else { &[] }).await;
            assert_logged(&log.take(), &["settled a hanging transaction", "orders-0"]);
            let warnings =
                health(&broker_snapshot(&story, LEADER).await).body["warnings"].to_string();
            assert!(warnings.contains("transactions were settled"), "{warnings}");
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn the_next_transaction_does_not_decide_one_that_has_lost_its_marker() {
    for committed in [true, false] {
        tell_with_own(Setup::DEFAULT, async move |story| {
            let mut producer = Producer::start(&story).await;
            producer.write(1, sim::wall_ms()).await;
            let files = story.broker(LEADER).copy_files();
            producer.end(END_2, committed).await;
            // A missing coordinator delays the settlement. The producer's own one is available.
            for broker in [COORDINATOR, 3] {
                story.add_partition(TRANSACTIONS_TOPIC, vec![broker]).await;
            }
            story.stop(3).await;
            roll_back(&story, LEADER, &files).await;
            sim::sleep(seconds(65)).await;
            assert_eq!(story.metric(LEADER, "ringlog_transactions_hanging").await, 2);
            let other = story.clone();
            sim::spawn(async move {
                sim::sleep(seconds(2)).await;
                other.launch(3);
            });
            producer.write(2, sim::wall_ms()).await;
            assert_eq!(producer.end(END_2, !committed).await, ErrorCode::None);
            producer.assert_committed(if committed { &["1"] } else { &["2"] }).await;
        });
    }
}

#[test]
#[ignore = "takes seconds"]
fn a_transaction_that_its_coordinator_has_lost_is_aborted_and_cannot_commit() {
    for (version, has_operator) in [(END_1, false), (END_2, false), (END_2, true)] {
        tell_with_own(PAIR, async move |story| {
            let mut producer = Producer::start(&story).await;
            // Both transactions have the same timestamp.
            let timestamp = sim::wall_ms();
            producer.write(1, timestamp).await;
            producer.end(version, true).await;
            let files = story.broker(COORDINATOR).copy_files();
            producer.write(2, timestamp).await;
            roll_back(&story, COORDINATOR, &files).await;
            sim::sleep(seconds(2)).await;
            if has_operator {
                assert_eq!(producer.abort_as_operator().await, ErrorCode::None);
            }
            sim::sleep(seconds(15)).await;
            assert_eq!(story.metric(LEADER, "ringlog_transactions_forgotten_total").await, 2);
            let warnings =
                health(&broker_snapshot(&story, LEADER).await).body["warnings"].to_string();
            assert!(warnings.contains("outcome is unknown"), "{warnings}");
            producer.assert_committed(&["1"]).await;
            assert_eq!(producer.end(END_1, true).await, ErrorCode::ProducerFenced);
        });
    }
}

#[test]
fn neither_its_leader_nor_an_operator_aborts_a_live_transaction_with_old_timestamps() {
    tell_with_own(PAIR, async |story| {
        let mut producer = Producer::start(&story).await;
        producer.write(1, sim::wall_ms() - 3_600_000).await;
        sim::sleep(seconds(70)).await;
        assert_problems(&story, LEADER, &[]).await;
        assert_eq!(producer.abort_as_operator().await, ErrorCode::ConcurrentTransactions);
        story.stop(COORDINATOR).await;
        assert_eq!(producer.abort_as_operator().await, ErrorCode::CoordinatorNotAvailable);
        story.start(COORDINATOR).await;
        sim::sleep(seconds(2)).await;
        assert_eq!(producer.end(END_2, true).await, ErrorCode::None);
        producer.assert_committed(&["1"]).await;
    });
}

/// Cuts [`LEADER`] off from the controller and from these brokers, and waits for its successor.
async fn depose(producer: &mut Producer, others: &[i32], span: Duration) {
    let story = &producer.story;
    let ip = |id| story.broker(id).machine.ip();
    story.cut_off(story.broker(LEADER), span);
    for other in others {
        sim::partition(ip(LEADER), ip(*other), span);
    }
    story.wait_until("another broker leads", || story.leader("orders") != LEADER).await;
    sim::sleep(seconds(1)).await;
    producer.leader = story.leader("orders");
}

#[test]
fn a_deposed_leader_fences_no_producer() {
    tell_with_own(Setup { brokers: 4, ..Setup::DEFAULT }, async |story| {
        let mut producer = Producer::with_replicas(&story, &[LEADER, 3, 4]).await;
        producer.write(1, sim::wall_ms() - 3_600_000).await;
        depose(&mut producer, &[3, 4], seconds(30)).await;
        producer.write(2, sim::wall_ms() - 3_600_000).await;
        assert_eq!(producer.end(END_1, true).await, ErrorCode::None);
        sim::sleep(seconds(30)).await;
        producer.write(3, sim::wall_ms()).await;
        assert_eq!(producer.end(END_1, true).await, ErrorCode::None);
        producer.assert_committed(&["1", "2", "3"]).await;
    });
}

/// The errors with which [`LEADER`] answers a request for the group's stable offset.
async fn stable_offset_errors(story: &Story) -> Vec<ErrorCode> {
    use offset_fetch::*;
    let mut request = OffsetFetchRequest { require_stable: true, ..requests::offset_fetch(ID) };
    request.groups[0].topics = Some(vec![OffsetFetchRequestTopics {
        name: "orders".into(),
        partition_indexes: vec![0],
        ..Default::default()
    }]);
    let response: OffsetFetchResponse = story.call(LEADER, &API, 9, &request).await.unwrap();
    response.errors().into_iter().filter(|it| !it.is_none()).collect()
}

#[test]
fn a_replaced_coordinator_returns_no_stable_offset_of_a_group_with_transactions() {
    tell(Setup::DEFAULT, async |story| {
        let mut producer = Producer::with_replicas(&story, &[LEADER, 2, 3]).await;
        producer.write(1, sim::wall_ms()).await;
        producer.end(END_2, true).await;
        depose(&mut producer, &[2, 3], seconds(300)).await;
        producer.write(2, sim::wall_ms()).await;
        producer.end(END_2, true).await;

        // The first request waits for the replicas. The second one finds the log stalled.
        for _ in 0..2 {
            let retriable = [ErrorCode::UnstableOffsetCommit, ErrorCode::CoordinatorNotAvailable];
            assert_eq!(stable_offset_errors(&story).await, retriable);
        }
        producer.assert_committed(&["1", "2"]).await;
    });
}

#[test]
fn batches_are_not_decompressed_without_bound_while_their_coordinator_is_silent() {
    tell_with_own(Setup { shards: 1, ..PAIR }, async |story| {
        let producer = Producer::start(&story).await;
        story.configure_topic("orders", &[("compression.type", "uncompressed")]).await;
        let options = BatchOptions::transactional(producer.id, producer.epoch, 0);
        let mut builder = BatchBuilder::new(options);
        builder.push(sim::wall_ms(), None, Some(&vec![0; 1_000_000]), &[]);
        let plain = builder.finish();
        let mut codecs = Codecs::new();
        let (batch, _) = Batch::parse(&plain).unwrap();
        let (_, header) = batch.recompress(&mut codecs, Compression::Zstd, 1, 1000).unwrap();
        let tiny = [&header.encode()[..], codecs.body()].concat();

        let ip = |id| story.broker(id).machine.ip();
        sim::partition(ip(LEADER), ip(COORDINATOR), seconds(2));
        let mut connection = story.connect(LEADER);
        connection.send(&produce::API, 12, &produce_request("orders", &[0; 200], ALL, &tiny));
        sim::sleep(seconds(1)).await;
        let name = |kind| format!(r#"ringlog_memory_{kind}_bytes{{shard="0",use="batches"}}"#);
        let budget = story.metric(LEADER, &name("budget")).await;
        let used = story.metric(LEADER, &name("used")).await;
        assert!(used.abs_diff(budget) < 3 << 20, "{used} of {budget} bytes are used");
        let response: produce::ProduceResponse =
            connection.receive(&produce::API, 12).await.unwrap();
        assert!(response.errors().iter().all(|it| *it == ErrorCode::NotEnoughReplicas));
        assert_eq!(story.metric(LEADER, &name("used")).await, 0);
    });
}
