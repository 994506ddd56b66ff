//! The requests that many stories send.

use ringlog_client::requests;
use ringlog_wire::api::fetch::{FetchRequest, FetchResponse};
use ringlog_wire::api::produce::ProduceRequest;
use ringlog_wire::api::{delete_records, delete_topics, fetch, list_offsets};
use ringlog_wire::batch::Batch;
use ringlog_wire::{ErrorCode, Uuid};

use super::{Connection, Failure, Outcome};

/// A request with the same batch for each of the `partitions`.
pub fn produce_request(topic: &str, partitions: &[i32], acks: i16, batch: &[u8]) -> ProduceRequest {
    let batches = partitions.iter().map(|index| (*index, batch.to_vec()));
    let is_transactional = Batch::parse(batch).expect("a batch").0.header().is_transactional();
    let transactional_id = is_transactional.then(|| "story".into());
    ProduceRequest { transactional_id, ..requests::produce(topic, batches, acks, 60_000) }
}

/// A fetch for the first partition of each topic. It has no session, and does not wait.
pub fn fetch_request(topics: &[&str], offset: i64) -> FetchRequest {
    let topics = topics.iter().flat_map(|it| requests::fetch(it, [(0, offset)], 1 << 20).topics);
    FetchRequest { topics: topics.collect(), ..Default::default() }
}

impl Connection {
    /// Sends a fetch for one partition.
    pub async fn fetch(&mut self, request: &FetchRequest) -> fetch::PartitionData {
        let response = self.call::<FetchResponse>(&fetch::API, 12, request).await;
        response.expect("the broker answers").responses.remove(0).partitions.remove(0)
    }

    pub async fn list_offset(&mut self, topic: &str, index: i32, timestamp: i64) -> Outcome<i64> {
        use list_offsets::*;
        let request = requests::list_offsets(topic, [(index, timestamp)]);
        let response: ListOffsetsResponse = self.call(&API, 7, &request).await.expect("an answer");
        let found = &response.topics[0].partitions[0];
        Failure::of(found.error_code).map(|()| found.offset)
    }

    /// Deletes the records before `offset`.
    pub async fn delete_records(&mut self, topic: &str, index: i32, offset: i64) -> Outcome {
        use delete_records::*;
        let request = requests::delete_records(topic, [(index, offset)], 5000);
        let response: DeleteRecordsResponse = self.call(&API, 2, &request).await?;
        Failure::of(response.topics[0].partitions[0].error_code)
    }

    pub async fn delete_topic(&mut self, topic_id: Uuid) {
        use delete_topics::*;
        let topics = vec![DeleteTopicState { name: None, topic_id }];
        let request = DeleteTopicsRequest { topics, timeout_ms: 5000, ..Default::default() };
        let response: DeleteTopicsResponse = self.call(&API, 6, &request).await.expect("an answer");
        assert_eq!(response.responses[0].error_code, ErrorCode::None);
    }
}
