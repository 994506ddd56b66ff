//! TxnOffsetCommit · key 28 · v0–6.  v2: leader epochs.  v3: flexible; the group's member and
//! generation (KIP-447).  v5: the group's partition joins the transaction by itself (KIP-890).
//! v6: topic ids.
//!
//! The group's shard first verifies with the transaction coordinator that the group's partition
//! belongs to the transaction (`node/coordinators/offsets.rs`). Then the group coordinator stores
//! the offsets. They take effect when the transaction's commit marker arrives (rules 40, 41 of
//! `wire/PROTOCOL.md`).

use ringlog_machines::group::{Event, Response};
use ringlog_wire::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitResponse, TxnOffsetCommitResponsePartition,
    TxnOffsetCommitResponseTopic,
};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, Request, World};

/// Answers a TxnOffsetCommit request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match TxnOffsetCommitRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let version = request.version;
    let (id, unheard) = (view.group_id.clone(), view.clone());
    let event = move |to| Event::TxnCommit { to, version, request: view };
    request.commit_offsets(world, &id, event, move |answer| match answer {
        Ok(Response::TxnCommit(response)) => response,
        Ok(_) => unreachable!("a coordinator answers what it is asked"),
        Err(code) => refused(unheard, version, code),
    })
}

/// A response in which every partition has the error `code`.
fn refused(
    request: TxnOffsetCommitRequest,
    version: i16,
    code: ErrorCode,
) -> TxnOffsetCommitResponse {
    // Clients before version 2 do not know COORDINATOR_LOAD_IN_PROGRESS.
    let code = match code {
        ErrorCode::CoordinatorLoadInProgress if version < 2 => ErrorCode::CoordinatorNotAvailable,
        code => code,
    };
    let topics = request.topics.into_iter().map(|topic| TxnOffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| TxnOffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code,
            })
            .collect(),
    });
    TxnOffsetCommitResponse { throttle_time_ms: 0, topics: topics.collect() }
}
