//! Helpers with which stories write and read records.

use std::time::Duration;

use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::FetchRequest;
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::api::write_txn_markers::{
    self, WritableTxnMarker, WritableTxnMarkerTopic, WriteTxnMarkersRequest,
    WriteTxnMarkersResponse,
};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};

use super::{POLL, Story, WAIT_MAX};
use crate::clients::requests::{fetch_request, produce_request};

/// The `acks` of a producer that waits for all in-sync replicas.
pub const ALL: i16 = -1;

/// A batch of one record, with the current time as its timestamp.
pub fn record(key: Option<&str>, value: Option<&str>) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(sim::wall_ms(), key.map(str::as_bytes), value.map(str::as_bytes), &[]);
    builder.finish()
}

/// The id of the stories' idempotent or transactional producer.
const PRODUCER_ID: i64 = 7;

/// Like [`record`], from a producer with an id. No coordinator knows its transactions, so the
/// brokers must not verify them.
pub fn of_producer(sequence: i32, transactional: bool, key: Option<&str>, value: &str) -> Vec<u8> {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer_id: PRODUCER_ID,
        producer_epoch: 0,
        base_sequence: sequence,
        transactional,
        ..BatchOptions::default()
    });
    builder.push(sim::wall_ms(), key.map(str::as_bytes), Some(value.as_bytes()), &[]);
    builder.finish()
}

impl Story {
    /// Commits or aborts the transaction from [`of_producer`] in a topic's first partition.
    pub async fn end_transaction(&self, topic: &str, transaction_result: bool) {
        let topics =
            vec![WritableTxnMarkerTopic { name: topic.into(), partition_indexes: vec![0] }];
        let marker = WritableTxnMarker {
            producer_id: PRODUCER_ID,
            transaction_result,
            topics,
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker] };
        let response = self.call(self.leader(topic), &write_txn_markers::API, 1, &request).await;
        let response: WriteTxnMarkersResponse = response.expect("the leader answers");
        assert!(response.markers[0].topics[0].partitions[0].error_code.is_none());
    }

    /// Sends one Produce request to a broker, with the same batch for each of the `partitions`.
    /// Returns the error code of each.
    pub async fn try_produce(
        &self,
        broker: i32,
        topic: &str,
        partitions: &[i32],
        acks: i16,
        batch: &[u8],
    ) -> Vec<ErrorCode> {
        let request = produce_request(topic, partitions, acks, batch);
        match self.call::<ProduceResponse>(broker, &produce::API, 11, &request).await {
            Ok(it) => it.responses[0].partition_responses.iter().map(|it| it.error_code).collect(),
            Err(_) => vec![ErrorCode::NetworkException; partitions.len()],
        }
    }

    /// Writes a batch to every partition of a topic with acks=all, and retries failures like a
    /// client. All partitions must have the same leader. Returns how long the write took.
    pub async fn produce_batch(&self, topic: &str, batch: &[u8]) -> Duration {
        let began = sim::elapsed();
        let mut left: Vec<i32> = (0..self.partitions(topic).len() as i32).collect();
        loop {
            let mut codes = vec![ErrorCode::LeaderNotAvailable; left.len()];
            if let leader @ 0.. = self.leader(topic) {
                codes = self.try_produce(leader, topic, &left, ALL, batch).await;
            }
            let Some(code) = codes.iter().find(|it| !it.is_none()) else {
                return sim::elapsed() - began;
            };
            assert!(sim::elapsed() < began + WAIT_MAX, "{topic} takes no writes: {code}");
            let mut codes = codes.iter();
            left.retain(|_| codes.next().is_some_and(|it| !it.is_none()));
            sim::sleep(5 * POLL).await;
        }
    }

    /// [`Story::produce_batch`] with one record that has this value and no key.
    pub async fn produce(&self, topic: &str, value: &str) -> Duration {
        self.produce_batch(topic, &record(None, Some(value))).await
    }

    /// Consumes a topic's first partition from `offset` to the high watermark. Each record is shown
    /// as `value`, `key=value`, or `key=` for a tombstone. Transaction markers are left out.
    pub async fn consume(&self, topic: &str, offset: i64) -> Vec<String> {
        self.consume_with(fetch_request(&[topic], offset)).await
    }

    /// Like [`Story::consume`], beginning with this request.
    pub async fn consume_with(&self, mut request: FetchRequest) -> Vec<String> {
        let began = sim::elapsed();
        let mut found = Vec::new();
        loop {
            let data = self.connect(self.leader(&request.topics[0].topic)).fetch(&request).await;
            let offset = &mut request.topics[0].partitions[0].fetch_offset;
            assert_ne!(data.error_code, ErrorCode::OffsetOutOfRange);
            assert!(sim::elapsed() < began + WAIT_MAX, "offset {offset} is unreadable: {data:?}");
            let mut aborted = data.aborted_transactions.unwrap_or_default();
            let mut bytes = data.records.as_deref().unwrap_or_default();
            while let Ok((batch, rest)) = Batch::parse(bytes) {
                let header = batch.header();
                let has_begun = aborted.iter().any(|it| it.first_offset <= header.base_offset);
                if header.is_control() {
                    aborted.retain(|it| it.first_offset > header.base_offset);
                } else if !(header.is_transactional() && has_begun) {
                    found.extend(texts(&batch));
                }
                *offset = header.next_offset();
                bytes = rest;
            }
            if data.error_code.is_none() && *offset >= data.high_watermark {
                return found;
            }
            sim::sleep(POLL).await;
        }
    }
}

/// The records of a batch, in the notation of [`Story::consume`].
pub fn texts(batch: &Batch<'_>) -> Vec<String> {
    let text =
        |bytes: Option<&[u8]>| String::from_utf8_lossy(bytes.unwrap_or_default()).to_string();
    let records = batch.records().map(|it| it.expect("a valid record"));
    let records = records.filter(|_| !batch.header().is_control());
    records
        .map(|record| match record.key {
            Some(_) => format!("{}={}", text(record.key), text(record.value)),
            None => text(record.value),
        })
        .collect()
}
