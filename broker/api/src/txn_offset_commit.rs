//! TxnOffsetCommit · key 28 · v0–6.  v2: leader epochs.  v3: flexible; the group's member and
//! generation (KIP-447).  v5: the group's partition joins the transaction by itself (KIP-890).
//! v6: topic ids.
//!
//! The group's shard first verifies with the transaction coordinator that the group's partition
//! belongs to the transaction (`coordinators/offsets.rs`). Then the group coordinator stores
//! the offsets. They take effect when the transaction's commit marker arrives (rules 40, 41 of
//! `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::{Read, Write};
use ringlog_metadata::access::Resource;
use ringlog_wire::api::txn_offset_commit::{
    TxnOffsetCommitRequest, TxnOffsetCommitRequestTopic, TxnOffsetCommitResponse,
    TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic,
};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::with_code;

/// Answers a TxnOffsetCommit request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    mut body: TxnOffsetCommitRequest,
) -> HandlerOutcome {
    let to = request.response_target();
    let version = request.version;
    let allowed = view.guard.check(Write, Resource::transactional_id(&body.transactional_id));
    if let Err(code) =
        allowed.and_then(|()| view.guard.check(Read, Resource::group(&body.group_id)))
    {
        return HandlerOutcome::Respond(to.respond(&refused(with_code(body.topics, code))));
    }
    let forbidden = view.take_refused(Read, &mut body.topics, |it| match version {
        ..6 => Ok(&it.name),
        _ => Err(it.topic_id),
    });
    if body.topics.is_empty() && !forbidden.is_empty() {
        return HandlerOutcome::Respond(to.respond(&refused(forbidden)));
    }
    let id = body.group_id.clone();
    let unheard = body.topics.clone();
    let subrequest = group::TxnCommit { version, request: body };
    request.commit_offsets(view, &id, subrequest, move |outcome| {
        let mut response = match outcome {
            Ok(response) => response,
            // Clients before version 2 do not know COORDINATOR_LOAD_IN_PROGRESS.
            Err(ErrorCode::CoordinatorLoadInProgress) if version < 2 => {
                refused(with_code(unheard, ErrorCode::CoordinatorNotAvailable))
            }
            Err(code) => refused(with_code(unheard, code)),
        };
        response.topics.extend(refused(forbidden).topics);
        response
    })
}

/// A response in which every partition has the error of its topic.
fn refused(topics: Vec<(TxnOffsetCommitRequestTopic, ErrorCode)>) -> TxnOffsetCommitResponse {
    let topics = topics.into_iter().map(|(topic, code)| TxnOffsetCommitResponseTopic {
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
