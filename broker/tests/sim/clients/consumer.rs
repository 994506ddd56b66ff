//! A consumer of all partitions, with long polls, with or without fetch sessions (KIP-227).

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::fetch::{
    self, FetchPartition, FetchRequest, FetchResponse, FetchTopic, PartitionData,
};
use ringlog_wire::api::list_offsets::{self, ListOffsetsResponse};
use ringlog_wire::batch::Batch;

use super::{Client, Failure, Outcome, TOPICS};
use crate::history::{Partition, Read, ReadBatch, Refusal};

const VERSION: i16 = 16;

pub struct Consumer {
    read_committed: bool,
    uses_sessions: bool,
    partition_bytes_max: i32,
    pub positions: BTreeMap<Partition, i64>,
    /// The fetch sessions, by broker port.
    sessions: BTreeMap<u16, Session>,
}

#[derive(Default)]
struct Session {
    id: i32,
    epoch: i32,
    /// The fetch offsets that the broker knows.
    offsets: BTreeMap<Partition, i64>,
}

impl Consumer {
    pub fn new(read_committed: bool) -> Consumer {
        Consumer {
            read_committed,
            uses_sessions: sim::random().percent(50),
            partition_bytes_max: sim::random().pick(&[5000, 1 << 20]),
            positions: BTreeMap::new(),
            sessions: BTreeMap::new(),
        }
    }

    pub async fn act(&mut self, client: &mut Client) -> Outcome {
        let any = client.pick_partition(&TOPICS).await?;
        if let Some(position) = self.positions.get_mut(&any).filter(|_| client.random.percent(10)) {
            *position = client.random.range(0..*position as u64 + 1) as i64;
        }
        let leaders = client.leaders().await?;
        let led = leaders.iter().filter(|(_, port)| **port == leaders[&any]);
        let partitions: Vec<_> = led.map(|(partition, _)| *partition).collect();
        let wait_ms = client.random.pick(&[0, 1400, 1400]);
        self.fetch(client, &partitions, wait_ms).await
    }

    /// Sends one fetch for partitions that have the same leader. Returns the first failure.
    pub async fn fetch(
        &mut self,
        client: &mut Client,
        partitions: &[Partition],
        max_wait_ms: i32,
    ) -> Outcome {
        let port = client.leader(partitions[0]).await?;
        let session = self.sessions.remove(&port).filter(|it| it.offsets.keys().eq(partitions));
        let mut session = session.unwrap_or_default();
        let request = FetchRequest {
            max_wait_ms,
            min_bytes: 1,
            isolation_level: self.read_committed.into(),
            session_id: session.id,
            session_epoch: if self.uses_sessions { session.epoch } else { -1 },
            topics: self.changed_topics(&mut session, partitions),
            ..Default::default()
        };
        client.send(port, &fetch::API, VERSION, &request);
        let sent = sim::elapsed();
        let mut outcome = Ok(());
        let mut out_of_range = Vec::new();
        let response: FetchResponse = client.receive(port, &fetch::API, VERSION).await?;
        Failure::of(response.error_code)?;
        if response.session_id != 0 {
            session.id = response.session_id;
            session.epoch += 1;
            self.sessions.insert(port, session);
        }
        for topic in &response.responses {
            for data in &topic.partitions {
                let key = (topic.topic_id, data.partition_index);
                let asked = partitions.iter().find(|it| (it.topic_id, it.index) == key);
                let partition = *asked.expect("only what was asked for is answered");
                match data.error_code {
                    ErrorCode::None => self.record(client, partition, port, sent, data),
                    ErrorCode::OffsetOutOfRange => out_of_range.push(partition),
                    code => tracing::debug!(?sent, ?partition, %code, "fetch"),
                }
                outcome = outcome.and(Failure::of(data.error_code));
            }
        }
        for &partition in &out_of_range {
            let span = sent..sim::elapsed();
            let fetch_offset = self.positions[&partition];
            client.history().tiering.refusals.push(Refusal { partition, port, span, fetch_offset });
        }
        for partition in out_of_range {
            self.positions
                .insert(partition, list_offset(client, partition, list_offsets::EARLIEST).await?);
        }
        outcome
    }

    /// The partitions whose fetch offset has changed since it was last sent in this session.
    fn changed_topics(&mut self, session: &mut Session, of: &[Partition]) -> Vec<FetchTopic> {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for partition in of {
            let fetch_offset = *self.positions.entry(*partition).or_default();
            if session.offsets.insert(*partition, fetch_offset) != Some(fetch_offset) {
                topics.entry(partition.topic_id).or_default().push(FetchPartition {
                    partition: partition.index,
                    fetch_offset,
                    partition_max_bytes: self.partition_bytes_max,
                    ..Default::default()
                });
            }
        }
        let topic =
            |(topic_id, partitions)| FetchTopic { topic_id, partitions, ..Default::default() };
        topics.into_iter().map(topic).collect()
    }

    fn record(
        &mut self,
        client: &Client,
        of: Partition,
        port: u16,
        sent: Duration,
        data: &PartitionData,
    ) {
        let read = Read {
            port,
            span: sent..sim::elapsed(),
            read_committed: self.read_committed,
            fetch_offset: self.positions[&of],
            log_start: data.log_start_offset,
            last_stable: data.last_stable_offset,
            high_watermark: data.high_watermark,
            batches: parse_batches(data),
        };
        let next = read.batches.last().map_or(read.fetch_offset, |it| it.header.next_offset());
        let offsets = read.fetch_offset..next;
        let aborted = &data.aborted_transactions;
        let marks = [read.log_start, read.last_stable, read.high_watermark];
        tracing::debug!(port, ?sent, ?of, self.read_committed, ?offsets, ?marks, ?aborted, "fetch");
        self.positions.insert(of, next);
        client.history().reads.entry(of).or_default().push(read);
    }
}

/// Parses the complete batches of a response. An aborted transaction extends from its first offset
/// to its producer's next marker.
fn parse_batches(data: &PartitionData) -> Vec<ReadBatch> {
    let mut aborted: Vec<_> = data.aborted_transactions.iter().flatten().collect();
    let mut bytes = data.records.as_deref().unwrap_or_default();
    let mut batches = Vec::new();
    while let Ok((batch, rest)) = Batch::parse(bytes) {
        batch.verify_crc().expect("a fetched batch has the right checksum");
        let header = *batch.header();
        let covers = |it: &&fetch::AbortedTransaction| {
            it.producer_id == header.producer_id && it.first_offset <= header.base_offset
        };
        let is_aborted = header.is_transactional() && aborted.iter().any(covers);
        let id = if header.is_control() {
            aborted.retain(|it| !covers(it));
            None
        } else {
            let key = batch.records().next().and_then(|record| record.ok()?.key?.try_into().ok());
            Some(usize::from_be_bytes(key.expect("a record's key is its batch's number")))
        };
        batches.push(ReadBatch { header, id, is_aborted });
        bytes = rest;
    }
    batches
}

/// Returns the partition's earliest or latest offset, depending on `timestamp`.
pub async fn list_offset(client: &mut Client, of: Partition, timestamp: i64) -> Outcome<i64> {
    let port = client.leader(of).await?;
    let request = requests::list_offsets(of.topic, [(of.index, timestamp)]);
    let response: ListOffsetsResponse = client.call(port, &list_offsets::API, 7, &request).await?;
    let found = &response.topics[0].partitions[0];
    Failure::of(found.error_code).map(|()| found.offset)
}
