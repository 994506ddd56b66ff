//! Updates a few keys of a compacted topic, and scans it from its beginning.

use std::collections::BTreeMap;

use ringlog_client::requests;
use ringlog_shard::sim;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_topics::{self, CreateTopicsResponse};
use ringlog_wire::api::fetch::{self, FetchResponse};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use ringlog_wire::api::produce::{self, ProduceResponse};
use ringlog_wire::batch::{Batch, BatchBuilder, BatchOptions};

use super::{Client, Failure, Outcome};
use crate::history::{Scan, Update};
use crate::node::PORT;

const TOPIC: &str = "table";
/// The number of different keys.
pub const KEYS: usize = 6;

pub async fn act(client: &mut Client) -> Outcome {
    update_and_scan(client).await.map(drop)
}

/// Writes updates and then scans the topic. Returns the number of records that the scan found.
pub async fn update_and_scan(client: &mut Client) -> Outcome<usize> {
    let port = leader(client).await?;
    update(client, port).await?;
    scan(client, port).await
}

/// Returns the port of the topic's leader. If the topic is missing, creates it and fails.
async fn leader(client: &mut Client) -> Outcome<u16> {
    let request = MetadataRequest { topics: None, ..Default::default() };
    let found: MetadataResponse = client.call(PORT, &metadata::API, 12, &request).await?;
    if let Some(topic) = found.topics.iter().find(|it| it.name.as_deref() == Some(TOPIC)) {
        let leader = found.brokers.iter().find(|it| it.node_id == topic.partitions[0].leader_id);
        return Ok(leader.map_or(PORT, |it| it.port as u16));
    }
    let configs =
        [("cleanup.policy", "compact"), ("segment.ms", "500"), ("min.cleanable.dirty.ratio", "0")];
    let request = requests::create_topic(TOPIC, 1, -1, configs);
    client.call::<CreateTopicsResponse>(PORT, &create_topics::API, 7, &request).await?;
    Err(Failure::Code(ErrorCode::UnknownTopicOrPartition))
}

async fn update(client: &mut Client, port: u16) -> Outcome {
    let key = client.random.range(0..KEYS as u64) as u8;
    let sent = sim::elapsed();
    let id = client.history().table.updates.len();
    client.history().table.updates.push(Update { key, sent, offset: None });
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.push(sent.as_millis() as i64, Some(&[key]), Some(&id.to_be_bytes()), &[]);
    let request = requests::produce(TOPIC, [(0, builder.finish())], -1, 30_000);
    let response: ProduceResponse = client.call(port, &produce::API, 9, &request).await?;
    let result = &response.responses[0].partition_responses[0];
    Failure::of(result.error_code)?;
    client.history().table.updates[id].offset = Some(result.base_offset);
    Ok(())
}

async fn scan(client: &mut Client, port: u16) -> Outcome<usize> {
    let began = sim::elapsed();
    let mut records = BTreeMap::new();
    let mut fetch_offset = 0;
    let mut high_watermark = i64::MAX;
    while fetch_offset < high_watermark {
        let partition_max_bytes = client.random.pick(&[200, 10_000]);
        let request = requests::fetch(TOPIC, [(0, fetch_offset)], partition_max_bytes);
        let response: FetchResponse = client.call(port, &fetch::API, 12, &request).await?;
        let data = &response.responses[0].partitions[0];
        let is_unreadable =
            matches!(data.error_code, ErrorCode::KafkaStorageError | ErrorCode::CorruptMessage);
        client.history().table.unreadable.extend(is_unreadable.then(|| began..sim::elapsed()));
        Failure::of(data.error_code)?;
        high_watermark = data.high_watermark;
        let mut rest = data.records.as_deref().unwrap_or_default();
        if rest.is_empty() {
            return Err(Failure::Code(ErrorCode::OffsetNotAvailable));
        }
        while let Ok((batch, after)) = Batch::parse(rest) {
            for record in batch.records() {
                let value = record.expect("a valid record").value.expect("no tombstone is sent");
                let id = usize::from_be_bytes(value.try_into().expect("the id of an update"));
                records.insert(batch.header().base_offset, id);
            }
            fetch_offset = batch.header().next_offset();
            rest = after;
        }
    }
    let count = records.len();
    client.history().table.scans.push(Scan { span: began..sim::elapsed(), records });
    Ok(count)
}
