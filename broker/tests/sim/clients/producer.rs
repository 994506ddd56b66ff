//! A producer with several requests in flight. If idempotent, it retries unacknowledged batches.

use std::collections::BTreeMap;

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::init_producer_id::{self, InitProducerIdRequest, InitProducerIdResponse};
use ringlog_wire::api::produce::{
    self, PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};
use ringlog_wire::batch::{BatchBuilder, BatchHeader, BatchOptions};

use super::{Client, Failure, Outcome, TOPICS};
use crate::history::{Partition, SentBatch};
use crate::node::PORT;

/// The first version of Produce that names topics by id (KIP-516).
pub const VERSION_BY_ID: i16 = 13;
/// The most batches in flight. As in Kafka, a broker detects duplicates of the last 5 batches.
const IN_FLIGHT_MAX: u64 = 5;

#[derive(Default)]
pub struct Producer {
    /// The producer's id and epoch, if it has any.
    pub identity: Option<(i64, i16)>,
    /// The next sequence number of each partition.
    sequences: BTreeMap<Partition, i32>,
    /// The batches that are not acknowledged, oldest first.
    pending: Vec<Pending>,
}

#[derive(Clone)]
struct Pending {
    id: usize,
    partition: Partition,
    bytes: Vec<u8>,
}

impl Producer {
    pub fn with_identity(id: i64, epoch: i16) -> Producer {
        Producer { identity: Some((id, epoch)), ..Producer::default() }
    }

    pub async fn idempotent(client: &mut Client) -> Outcome<Producer> {
        let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
        let given: InitProducerIdResponse =
            client.call(PORT, &init_producer_id::API, 4, &request).await?;
        Failure::of(given.error_code)?;
        client.history().producer_ids.push(given.producer_id);
        Ok(Producer::with_identity(given.producer_id, given.producer_epoch))
    }

    pub async fn act(&mut self, client: &mut Client, is_idempotent: bool) -> Outcome {
        if is_idempotent && self.identity.is_none() {
            *self = Producer::idempotent(client).await?;
        }
        if self.pending.is_empty() {
            let mut partition = client.pick_partition(&TOPICS).await?;
            for _ in 0..=client.random.range(0..IN_FLIGHT_MAX) {
                self.add_batch(client, partition, None);
                if client.random.percent(50) {
                    partition = client.pick_partition(&TOPICS).await?;
                }
            }
        }
        let outcome = self.flush(client, VERSION_BY_ID, None).await;
        let is_deleted =
            |it: &Pending| client.history().topics[&it.partition.topic_id].delete_requested;
        let gives_up = match outcome {
            Err(Failure::Code(ErrorCode::UnknownTopicId)) => self.pending.iter().any(is_deleted),
            _ => outcome == Err(Failure::Code(ErrorCode::OutOfOrderSequenceNumber)),
        };
        if gives_up || !is_idempotent {
            *self = Producer::default();
        }
        outcome
    }

    /// Queues a new batch. Most batches are small, some span several disk blocks, and a few are
    /// large enough to be received directly into log memory.
    pub fn add_batch(
        &mut self,
        client: &mut Client,
        partition: Partition,
        transaction: Option<usize>,
    ) {
        let id = client.history().batches.len();
        let records = client.random.pick(&[1, 1, 2, 3]);
        let mut options =
            BatchOptions { transactional: transaction.is_some(), ..Default::default() };
        if let Some(identity) = self.identity {
            let sequence = self.sequences.entry(partition).or_default();
            (options.producer_id, options.producer_epoch) = identity;
            options.base_sequence = std::mem::replace(sequence, *sequence + records);
        }
        let bytes_max = match client.random.range(0..300) {
            0 => 120_000,
            1..30 => 4000,
            _ => 200,
        };
        let mut builder = BatchBuilder::new(options);
        // Timestamps belong to the application. Only retention may depend on them.
        let has_retention = client.history().retention.is_some();
        let lag_ms =
            if has_retention { 0 } else { client.random.pick(&[0, 0, 5000, 3_600_000, -5000]) };
        for _ in 0..records {
            let value = vec![id as u8 | 1; client.random.index(bytes_max)];
            builder.push(sim::wall_ms() - lag_ms, Some(&id.to_be_bytes()), Some(&value), &[]);
        }
        let bytes = builder.finish();
        let first_sent = sim::elapsed();
        let header = BatchHeader::parse(&bytes).expect("it was just built");
        let sent = SentBatch { partition, header, transaction, first_sent, acknowledged: None };
        client.history().batches.push(sent);
        self.pending.push(Pending { id, partition, bytes });
    }

    /// Sends all pending batches, then reads the responses. Returns the first failure.
    pub async fn flush(
        &mut self,
        client: &mut Client,
        version: i16,
        transactional_id: Option<&str>,
    ) -> Outcome {
        let mut requests: Vec<(u16, Vec<Pending>)> = Vec::new();
        for batch in self.pending.clone() {
            let port = client.leader(batch.partition).await?;
            let is_other = |it: &Pending| it.partition.topic_id != batch.partition.topic_id;
            match requests.last_mut() {
                Some((to, batches)) if *to == port && batches.iter().all(is_other) => {
                    batches.push(batch)
                }
                _ => requests.push((port, vec![batch])),
            }
        }
        for (port, batches) in &requests {
            let request = ProduceRequest {
                transactional_id: transactional_id.map(String::from),
                acks: -1,
                timeout_ms: 1000,
                topic_data: batches.iter().map(Pending::topic_data).collect(),
            };
            client.send(*port, &produce::API, version, &request);
        }
        let sent = sim::elapsed();
        let mut outcome = Ok(());
        for (port, batches) in requests {
            let response: ProduceResponse = client.receive(port, &produce::API, version).await?;
            for Pending { id, partition, .. } in batches {
                let mut topics = response.responses.iter();
                let topic = topics
                    .find(|it| it.topic_id == partition.topic_id || it.name == partition.topic);
                let result = &topic.expect("every topic is answered").partition_responses[0];
                let code = result.error_code;
                let offset = result.base_offset;
                tracing::debug!(?sent, id, ?partition, ?self.identity, %code, offset, "produce");
                if code.is_none() {
                    client.history().batches[id].acknowledged =
                        Some((offset, sent..sim::elapsed()));
                    self.pending.retain(|batch| batch.id != id);
                }
                outcome = outcome.and(Failure::of(code));
            }
            client.target.acknowledged();
        }
        outcome
    }
}

impl Pending {
    fn topic_data(&self) -> TopicProduceData {
        let Partition { topic, topic_id, index } = self.partition;
        let data = PartitionProduceData { index, records: Some(self.bytes.clone()) };
        TopicProduceData { name: topic.into(), topic_id, partition_data: vec![data] }
    }
}
