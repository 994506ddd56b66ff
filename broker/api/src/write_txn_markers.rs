//! WriteTxnMarkers · key 27 · v1–2.  v2: the transaction's version (KIP-1228).
//!
//! Writes the markers that end transactions in partitions. The request comes from a transaction
//! coordinator, or from an administrator who aborts a hanging transaction (`kafka-transactions
//! abort`, rule 43 of `wire/PROTOCOL.md`). The response is sent once every marker is replicated.

use ringlog_coordinators::txn::settle::Fingerprint;
use ringlog_metadata::access::{AclOperation, Resource};
use ringlog_metadata::features::has_marker_sender;
use ringlog_metrics::audit::{Auditor, Change, Outcome};
use ringlog_storage::transaction::TxnMarker;
use ringlog_wire::api::write_txn_markers::{
    SENDER_COORDINATOR, WritableTxnMarkerPartitionResult, WritableTxnMarkerResult,
    WritableTxnMarkerTopicResult, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ringlog_wire::error::ErrorCode;

use super::{HandlerOutcome, MetadataCache, Request, denied};
use crate::partitions::{MarkerSource, PartitionOperationList, Results, WriteMarker};

/// Answers a WriteTxnMarkers request.
pub fn handle(
    metadata: &MetadataCache,
    request: &Request<'_>,
    body: WriteTxnMarkersRequest,
) -> HandlerOutcome {
    let is_broker =
        metadata.policy().guard(request).allows(AclOperation::ClusterAction, Resource::CLUSTER);
    // The markers of an Apache coordinator look like those of Kafka's tools.
    let has_unnamed_senders =
        metadata.image.brokers.values().any(|it| !has_marker_sender(&it.features));
    let mut subrequests = PartitionOperationList::new();
    let mut is_from_operator = false;
    for ending in &body.markers {
        let marker = TxnMarker {
            producer_id: ending.producer_id,
            producer_epoch: ending.producer_epoch,
            committed: ending.transaction_result,
            coordinator_epoch: ending.coordinator_epoch,
        };
        let version = ending.transaction_version;
        let source = match ending.sender {
            SENDER_COORDINATOR if is_broker => MarkerSource::OtherCoordinator,
            0 if is_broker && has_unnamed_senders => MarkerSource::OtherCoordinator,
            _ => MarkerSource::Operator,
        };
        is_from_operator |= source == MarkerSource::Operator;
        let subrequest = WriteMarker { marker, version, source };
        for topic in &ending.topics {
            for index in &topic.partition_indexes {
                subrequests.push(metadata.placed(&topic.name, *index), subrequest);
            }
        }
    }
    // The markers of coordinators end ordinary transactions, and are no administrative change.
    let auditor = is_from_operator.then(|| metadata.auditor(request));
    request.call_partitions(subrequests, move |results| {
        if let Some(auditor) = auditor {
            audit(&auditor, &body, &results);
        }
        response(&body, results)
    })
}

/// Writes an audit line for each marker. `results` are in the order of the request.
fn audit(auditor: &Auditor, request: &WriteTxnMarkersRequest, results: &Results<WriteMarker>) {
    let mut results = results.iter();
    for marker in &request.markers {
        let producer_id = marker.producer_id;
        let end = if marker.transaction_result { "committed" } else { "aborted" };
        for topic in &marker.topics {
            for (index, result) in topic.partition_indexes.iter().zip(results.by_ref()) {
                auditor.record(Change {
                    action: "end-transaction",
                    resource: &Resource::topic(&topic.name),
                    old: &"",
                    new: &format_args!("partition={index} producer={producer_id} {end}"),
                    outcome: Outcome::of(result.err().unwrap_or(ErrorCode::None)),
                });
            }
        }
    }
}

/// Answers a client that lacks the right on the cluster.
pub fn refuse(request: &Request<'_>) -> HandlerOutcome {
    let count = |body: &WriteTxnMarkersRequest| {
        let topics = body.markers.iter().flat_map(|it| &it.topics);
        topics.map(|it| it.partition_indexes.len()).sum::<usize>()
    };
    request.respond_bounded(count, |body| response(&body, vec![Err(denied::CODE); count(&body)]))
}

/// What became of one marker in one partition.
struct MarkerResult<'a> {
    producer_id: i64,
    topic: &'a str,
    index: i32,
    result: Result<Option<Fingerprint>, ErrorCode>,
}

/// Builds a response with one result per producer. Given several results, Kafka's coordinator would
/// read only the last, and wait for the other partitions for ever.
fn response(
    request: &WriteTxnMarkersRequest,
    responses: Results<WriteMarker>,
) -> WriteTxnMarkersResponse {
    let mut all = Vec::with_capacity(responses.len());
    let mut responses = responses.into_iter();
    for ending in &request.markers {
        for topic in &ending.topics {
            let answered = topic.partition_indexes.iter().zip(responses.by_ref());
            all.extend(answered.map(|(&index, outcome)| MarkerResult {
                producer_id: ending.producer_id,
                topic: &topic.name,
                index,
                result: outcome,
            }));
        }
    }
    // The sort is stable, so a partition that is named twice reports its first error.
    all.sort_by_key(|it| (it.producer_id, it.topic, it.index));
    let partition = |same: &[MarkerResult<'_>]| WritableTxnMarkerPartitionResult {
        partition_index: same[0].index,
        error_code: same.iter().find_map(|it| it.result.err()).unwrap_or(ErrorCode::None),
        fingerprint: same[0].result.ok().flatten().map_or(0, Fingerprint::get),
    };
    let topic = |same: &[MarkerResult<'_>]| WritableTxnMarkerTopicResult {
        name: same[0].topic.into(),
        partitions: same.chunk_by(|a, b| a.index == b.index).map(partition).collect(),
    };
    let producer = |same: &[MarkerResult<'_>]| WritableTxnMarkerResult {
        producer_id: same[0].producer_id,
        topics: same.chunk_by(|a, b| a.topic == b.topic).map(topic).collect(),
    };
    let markers = all.chunk_by(|a, b| a.producer_id == b.producer_id).map(producer).collect();
    WriteTxnMarkersResponse { markers }
}
