//! A transactional producer, in either version of the protocol (KIP-890). Its transactions write
//! records and an offset, and are committed, aborted or abandoned.

use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::add_offsets_to_txn::{
    self, AddOffsetsToTxnRequest, AddOffsetsToTxnResponse,
};
use ringlog_wire::api::add_partitions_to_txn::{
    self, AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, AddPartitionsToTxnTopic,
};
use ringlog_wire::api::end_txn::{self, EndTxnRequest, EndTxnResponse};
use ringlog_wire::api::find_coordinator::{KEY_GROUP, KEY_TRANSACTION};
use ringlog_wire::api::init_producer_id::{self, InitProducerIdResponse};
use ringlog_wire::api::txn_offset_commit::{
    self, TxnOffsetCommitRequest, TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
    TxnOffsetCommitResponse,
};

use super::producer::{Producer, VERSION_BY_ID};
use super::{Client, Failure, Outcome, STABLE_TOPIC, TOPICS, offsets, pause};
use crate::history::{Partition, Transaction};

const TRANSACTION_TIMEOUT_MS: i32 = 6000;
/// How often a request is repeated before the producer starts over with a new epoch.
const RETRIES_MAX: u32 = 5;

pub struct Transactional {
    id: &'static str,
    /// In version 2 the broker adds partitions implicitly, and each transaction has its own epoch.
    is_version_2: bool,
    producer: Producer,
}

#[derive(Clone, Copy)]
enum TransactionStep {
    Init,
    AddPartition(Partition),
    Produce,
    AddOffsets,
    CommitOffset(Partition, usize),
    End { commit: bool },
}

impl Transactional {
    pub fn new(id: &'static str) -> Transactional {
        Transactional { id, is_version_2: sim::random().percent(60), producer: Producer::default() }
    }

    pub async fn act(&mut self, client: &mut Client) -> Outcome {
        let commit = client.random.percent(92).then(|| client.random.percent(70));
        let outcome = self.transact(client, commit).await;
        if outcome.is_err() || commit.is_none() {
            self.producer = Producer::default();
        }
        outcome
    }

    /// Runs one transaction. The transaction is left open if `commit` is `None`.
    pub async fn transact(&mut self, client: &mut Client, commit: Option<bool>) -> Outcome {
        if self.producer.identity.is_none() {
            self.is_version_2 &= client.target.has_transactions_v2();
            self.run(client, TransactionStep::Init).await?;
        }
        let transaction = client.history().transactions.len();
        client.history().transactions.push(Transaction::default());
        tracing::debug!(self.id, transaction, "begin");
        // Version 1 can identify topics only by name, so it uses a topic that is never recreated.
        let topics = if self.is_version_2 { &TOPICS[..] } else { &[STABLE_TOPIC] };
        let mut last = None;
        for _ in 0..client.random.range(1..4) {
            let partition = client.pick_partition(topics).await?;
            self.run(client, TransactionStep::AddPartition(partition)).await?;
            self.producer.add_batch(client, partition, Some(transaction));
            last = Some(partition);
        }
        self.run(client, TransactionStep::Produce).await?;
        if let Some(partition) = last.filter(|_| client.random.percent(15)) {
            self.abort_as_operator(client, partition).await?;
        }
        if client.random.percent(50) {
            let partition = client.pick_partition(&[STABLE_TOPIC]).await?;
            self.run(client, TransactionStep::AddOffsets).await?;
            let offset = offsets::record_commit(client, self.id, partition, Some(transaction));
            self.run(client, TransactionStep::CommitOffset(partition, offset)).await?;
        }
        if client.random.percent(40) {
            pause(&mut client.random, 3).await;
        }
        let Some(commit) = commit else { return Ok(()) };
        client.history().transactions[transaction].commit_requested = commit.then(sim::elapsed);
        self.run(client, TransactionStep::End { commit }).await?;
        client.history().transactions[transaction].committed = commit.then(sim::elapsed);
        Ok(())
    }

    /// Asks one leader to abort the live transaction. If it obeys, the commit breaks atomicity.
    async fn abort_as_operator(&self, client: &mut Client, of: Partition) -> Outcome {
        use ringlog_wire::api::write_txn_markers::*;
        let (producer_id, producer_epoch) = self.producer.identity.expect("it is initialised");
        let topics = vec![WritableTxnMarkerTopic {
            name: of.topic.into(),
            partition_indexes: vec![of.index],
        }];
        let marker =
            WritableTxnMarker { producer_id, producer_epoch, topics, ..Default::default() };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let port = client.leader(of).await?;
        client.call::<WriteTxnMarkersResponse>(port, &API, 1, &request).await.map(drop)
    }

    async fn run(&mut self, client: &mut Client, step: TransactionStep) -> Outcome {
        use ErrorCode::*;
        for retry in 0..RETRIES_MAX {
            match self.attempt(client, step).await {
                Err(Failure::Code(ConcurrentTransactions | CoordinatorLoadInProgress)) => {}
                Err(Failure::Code(
                    NotCoordinator
                    | CoordinatorNotAvailable
                    | NotLeaderOrFollower
                    | KafkaStorageError
                    | NotEnoughReplicas,
                )) => client.forget_routes(),
                // Version 1 must get a new epoch instead of retrying: a delayed request could
                // affect the next transaction, as it can in Kafka (KAFKA-17754).
                Err(Failure::Connection(_)) if self.is_version_2 => client.forget_routes(),
                outcome => return outcome,
            }
            sim::sleep(Duration::from_millis(50 << retry)).await;
        }
        self.attempt(client, step).await
    }

    async fn attempt(&mut self, client: &mut Client, step: TransactionStep) -> Outcome {
        let port = client.coordinator(KEY_TRANSACTION, self.id).await?;
        let (producer_id, producer_epoch) = self.producer.identity.unwrap_or((-1, -1));
        match step {
            TransactionStep::Init => self.init(client, port).await,
            TransactionStep::AddPartition(_) | TransactionStep::AddOffsets if self.is_version_2 => {
                Ok(())
            }
            TransactionStep::AddPartition(partition) => {
                let name = partition.topic.into();
                let partitions = vec![partition.index];
                let topic = AddPartitionsToTxnTopic { name, partitions };
                let request = AddPartitionsToTxnRequest {
                    v3_and_below_transactional_id: self.id.into(),
                    v3_and_below_producer_id: producer_id,
                    v3_and_below_producer_epoch: producer_epoch,
                    v3_and_below_topics: vec![topic],
                    ..Default::default()
                };
                let response: AddPartitionsToTxnResponse =
                    client.call(port, &add_partitions_to_txn::API, 3, &request).await?;
                let topic = &response.results_by_topic_v3_and_below[0];
                Failure::of(topic.results_by_partition[0].partition_error_code)
            }
            TransactionStep::Produce => {
                let version = if self.is_version_2 { VERSION_BY_ID } else { 11 };
                self.producer.flush(client, version, Some(self.id)).await
            }
            TransactionStep::AddOffsets => {
                let request = AddOffsetsToTxnRequest {
                    transactional_id: self.id.into(),
                    producer_id,
                    producer_epoch,
                    group_id: self.id.into(),
                };
                let response: AddOffsetsToTxnResponse =
                    client.call(port, &add_offsets_to_txn::API, 3, &request).await?;
                Failure::of(response.error_code)
            }
            TransactionStep::CommitOffset(partition, offset) => {
                self.commit_offset(client, partition, offset).await
            }
            TransactionStep::End { commit } => self.end(client, port, commit).await,
        }
    }

    async fn init(&mut self, client: &mut Client, port: u16) -> Outcome {
        let request = requests::init_producer_id(Some(self.id), TRANSACTION_TIMEOUT_MS);
        let given: InitProducerIdResponse =
            client.call(port, &init_producer_id::API, 4, &request).await?;
        Failure::of(given.error_code)?;
        self.producer = Producer::with_identity(given.producer_id, given.producer_epoch);
        Ok(())
    }

    async fn commit_offset(&self, client: &mut Client, of: Partition, offset: usize) -> Outcome {
        let port = client.coordinator(KEY_GROUP, self.id).await?;
        let (producer_id, producer_epoch) = self.producer.identity.expect("it is initialised");
        let partitions = vec![TxnOffsetCommitRequestPartition {
            partition_index: of.index,
            committed_offset: offset as i64,
            ..Default::default()
        }];
        let topic =
            TxnOffsetCommitRequestTopic { name: of.topic.into(), partitions, ..Default::default() };
        let request = TxnOffsetCommitRequest {
            transactional_id: self.id.into(),
            group_id: self.id.into(),
            producer_id,
            producer_epoch,
            topics: vec![topic],
            ..Default::default()
        };
        let version = if self.is_version_2 { txn_offset_commit::VERSION_THAT_ADDS_MIN } else { 3 };
        let response: TxnOffsetCommitResponse =
            client.call(port, &txn_offset_commit::API, version, &request).await?;
        Failure::of(response.topics[0].partitions[0].error_code)
    }

    async fn end(&mut self, client: &mut Client, port: u16, committed: bool) -> Outcome {
        let (producer_id, producer_epoch) = self.producer.identity.expect("it is initialised");
        let request = EndTxnRequest {
            transactional_id: self.id.into(),
            producer_id,
            producer_epoch,
            committed,
        };
        let version = if self.is_version_2 { end_txn::VERSION_OF_EPOCHS_MIN } else { 3 };
        let response: EndTxnResponse = client.call(port, &end_txn::API, version, &request).await?;
        Failure::of(response.error_code)?;
        if self.is_version_2 {
            self.producer = Producer::with_identity(response.producer_id, response.producer_epoch);
        }
        Ok(())
    }
}
