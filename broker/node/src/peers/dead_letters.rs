//! Sends dead letters to the broker that leads their partition, as a producer with `acks=all`.

use std::collections::BTreeMap;

use ringlog_metadata::TopicPartition;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::produce::{
    self, PartitionProduceData, ProduceRequest, ProduceResponse, TopicProduceData,
};

use super::transactions::PeerCall;
use crate::context::Context;
use crate::message::event::{DEAD_LETTERS_TIMEOUT, DeadLetters, ShareEvent};

impl PeerCall for DeadLetters {
    const API: &'static Api = &produce::API;
    type Request = ProduceRequest;
    type Response = ProduceResponse;
    type Key = TopicPartition;

    fn key(&self) -> TopicPartition {
        self.to
    }

    fn request(calls: &[&DeadLetters]) -> ProduceRequest {
        let mut topics = BTreeMap::new();
        for DeadLetters { topic, to, batch, .. } in calls {
            let name = topic.clone();
            let topic_id = to.topic;
            let partition_data = Vec::new();
            let new = TopicProduceData { name, topic_id, partition_data };
            let partition = PartitionProduceData { index: to.index, records: Some(batch.clone()) };
            topics.entry(topic_id).or_insert(new).partition_data.push(partition);
        }
        ProduceRequest {
            transactional_id: None,
            acks: -1,
            timeout_ms: DEAD_LETTERS_TIMEOUT.as_millis() as i32,
            topic_data: topics.into_values().collect(),
        }
    }

    fn on_response(self, cx: &mut Context<'_>, response: &ProduceResponse) {
        // The version of the response decides whether it names topics or gives their ids.
        let topics = response.responses.iter();
        let topics = topics.filter(|it| it.topic_id == self.to.topic || it.name == self.topic);
        let own =
            topics.flat_map(|it| &it.partition_responses).find(|it| it.index == self.to.index);
        let error = own.map_or(ErrorCode::NetworkException, |it| it.error_code);
        cx.emit(ShareEvent::DeadLettersWritten(self.sender, error));
    }
}
