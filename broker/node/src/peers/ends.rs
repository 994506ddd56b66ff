//! Asks another broker for the high watermarks of partitions, for the lag of share groups.

use std::collections::BTreeMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::list_offsets::{
    self, LATEST, ListOffsetsPartition, ListOffsetsRequest, ListOffsetsResponse, ListOffsetsTopic,
};

use super::transactions::PeerCall;
use crate::context::Context;
use crate::message::BusMessage;
use crate::message::event::EndOffsetLookup;

/// The replica id of a consumer, which sees the log up to its high watermark.
const CONSUMER: i32 = -1;

impl PeerCall for EndOffsetLookup {
    const API: &'static Api = &list_offsets::API;
    type Request = ListOffsetsRequest;
    type Response = ListOffsetsResponse;
    /// Each request carries one call, because a request must not name a partition twice.
    type Key = ();

    fn key(&self) {}

    fn request(calls: &[&EndOffsetLookup]) -> ListOffsetsRequest {
        let topics = calls.iter().flat_map(|call| call.partitions.chunk_by(|a, b| a.0 == b.0));
        let topics = topics.map(|all| {
            let partitions = all.iter().map(|(_, topic_partition)| ListOffsetsPartition {
                partition_index: topic_partition.index,
                timestamp: LATEST,
                ..Default::default()
            });
            ListOffsetsTopic { name: all[0].0.to_string(), partitions: partitions.collect() }
        });
        ListOffsetsRequest { replica_id: CONSUMER, topics: topics.collect(), ..Default::default() }
    }

    fn on_response(self, cx: &mut Context<'_>, response: &ListOffsetsResponse) {
        let mut found = BTreeMap::new();
        for topic in &response.topics {
            for it in &topic.partitions {
                let end = if it.error_code.is_none() { Ok(it.offset) } else { Err(it.error_code) };
                found.insert((topic.name.as_str(), it.partition_index), end);
            }
        }
        let ends = self.partitions.iter().map(|(name, topic_partition)| {
            let end = found.get(&(&**name, topic_partition.index)).copied();
            (*topic_partition, end.unwrap_or(Err(ErrorCode::NetworkException)))
        });
        cx.post(
            cx.metadata.shard,
            BusMessage::EndsFound { request: self.call, ends: ends.collect() },
        );
    }
}
