//! WriteTxnMarkers · key 27 · v1–2.  v2: the transaction's version (KIP-1228).
//!
//! Writes the markers that end transactions in partitions. The request comes from a transaction
//! coordinator, or from an administrator who aborts a hanging transaction (`kafka-transactions
//! abort`, rule 43 of `wire/PROTOCOL.md`). The response is sent once every marker is replicated.

use std::collections::BTreeMap;

use ringlog_storage::transaction::Marker;
use ringlog_wire::api::write_txn_markers::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
    WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ringlog_wire::error::ErrorCode;

use super::partitions::{Answers, PartitionRequest};
use super::{Outcome, Request, World, denied};

/// Answers a WriteTxnMarkers request.
pub fn handle(world: &World, request: &Request<'_>, body: WriteTxnMarkersRequest) -> Outcome {
    let mut subrequests = Vec::new();
    for ending in &body.markers {
        let marker = Marker {
            producer_id: ending.producer_id,
            producer_epoch: ending.producer_epoch,
            committed: ending.transaction_result,
            coordinator_epoch: ending.coordinator_epoch,
        };
        let version = ending.transaction_version;
        let subrequest = PartitionRequest::WriteMarker { marker, version, is_own: false };
        for topic in &ending.topics {
            subrequests.extend(topic.partition_indexes.iter().map(|index| {
                world.placed(&topic.name, *index).map(|(of, place)| (of, place, subrequest))
            }));
        }
    }
    request.call_partitions(subrequests, move |answers| response(&body, answers))
}

/// Answers a client that lacks the right on the cluster.
pub fn refuse(request: &Request<'_>) -> Outcome {
    let count = |body: &WriteTxnMarkersRequest| {
        let topics = body.markers.iter().flat_map(|it| &it.topics);
        topics.map(|it| it.partition_indexes.len()).sum::<usize>()
    };
    request.answer_bounded(count, |body| response(&body, vec![Err(denied::CODE); count(&body)]))
}

/// Builds a response with one result per producer. Given several results, Kafka's coordinator would
/// read only the last, and wait for the other partitions for ever.
fn response(request: &WriteTxnMarkersRequest, answers: Answers) -> WriteTxnMarkersResponse {
    let mut answers = answers.into_iter();
    let mut producers = BTreeMap::<i64, BTreeMap<&str, BTreeMap<i32, Option<ErrorCode>>>>::new();
    for ending in &request.markers {
        let topics = producers.entry(ending.producer_id).or_default();
        for topic in &ending.topics {
            let partitions = topics.entry(&topic.name).or_default();
            for (index, answer) in topic.partition_indexes.iter().zip(answers.by_ref()) {
                let error = partitions.entry(*index).or_default();
                *error = error.or(answer.err());
            }
        }
    }
    let partition = |(partition_index, error): (_, Option<_>)| WritableTxnMarkerPartitionResult {
        partition_index,
        error_code: error.unwrap_or(ErrorCode::None),
    };
    let topic = |(name, partitions): (&str, BTreeMap<_, _>)| WritableTxnMarkerTopicResult {
        name: name.into(),
        partitions: partitions.into_iter().map(partition).collect(),
    };
    let markers = producers.into_iter().map(|(producer_id, topics)| WritableTxnMarkerResult {
        producer_id,
        topics: topics.into_iter().map(topic).collect(),
    });
    WriteTxnMarkersResponse { markers: markers.collect() }
}
