//! OffsetCommit · key 8 · v2–10
//!
//! v3: throttle time.  v5: no retention time any more.  v6: leader epochs.  v7: static members.
//! v8: flexible.  v9: member epochs of consumer groups (KIP-848).  v10: topic ids.
//!
//! Answered when the offsets are durable (rules 70, 73 of `wire/PROTOCOL.md`).

use ringlog_coordinators::group::{self, CommittedOffsets, OffsetReset};
use ringlog_metadata::access::AclOperation::Read;
use ringlog_metadata::access::Resource;
use ringlog_metrics::audit::{Auditor, Change, ConnectionKey, GroupLines, Outcome};
use ringlog_metrics::log_writer;
use ringlog_wire::api::offset_commit::{
    OffsetCommitRequest, OffsetCommitRequestTopic, OffsetCommitResponse,
    OffsetCommitResponsePartition, OffsetCommitResponseTopic,
};
use ringlog_wire::error::ErrorCode;
use ringlog_wire::mirror;
use ringlog_wire::names::shown;

use super::{AuthorizedView, HandlerOutcome, Request};
use crate::coordinators::with_code;

/// Answers an OffsetCommit request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    mut body: OffsetCommitRequest,
) -> HandlerOutcome {
    let to = request.response_target();
    let version = request.version;
    if let Err(code) = view.guard.check(Read, Resource::group(&body.group_id)) {
        return HandlerOutcome::Respond(to.respond(&refused(with_code(body.topics, code))));
    }
    if request.client_id == Some(mirror::CLIENT_ID) && !are_copying(view, &body.topics) {
        let code = ErrorCode::CoordinatorNotAvailable;
        return HandlerOutcome::Respond(to.respond(&refused(with_code(body.topics, code))));
    }
    let forbidden = view.take_refused(Read, &mut body.topics, |it| match version {
        ..10 => Ok(&it.name),
        _ => Err(it.topic_id),
    });
    if body.topics.is_empty() && !forbidden.is_empty() {
        return HandlerOutcome::Respond(to.respond(&refused(forbidden)));
    }
    let id = body.group_id.clone();
    let unheard = body.topics.clone();
    // Only a client that is no member of the group can reset its offsets.
    let may_be_reset = body.generation_id_or_member_epoch < 0;
    let audit = may_be_reset.then(|| (view.auditor(request), id.clone()));
    let connection = view.connection_key(request);
    let subrequest = group::CommitOffsets { version, request: body };
    request.commit_offsets(view, &id, subrequest, move |outcome| {
        let mut response = match outcome {
            Ok(CommittedOffsets { response, resets }) => {
                if let Some((auditor, group_id)) = audit {
                    audit_resets(&auditor, &group_id, connection, &resets, Outcome::Done);
                }
                response
            }
            Err(code) => {
                // The coordinator has timed out, so it cannot say whether these were resets.
                if let (Some((auditor, group_id)), ErrorCode::CoordinatorNotAvailable) =
                    (audit, code)
                {
                    let resets = possible_resets(&unheard);
                    audit_resets(&auditor, &group_id, connection, &resets, Outcome::Unknown);
                }
                refused(with_code(unheard, code))
            }
        };
        response.topics.extend(refused(forbidden).topics);
        response
    })
}

/// Whether a mirror's agent may still commit offsets of these topics. A slow agent could otherwise
/// undo the commits of consumers that have started after a promotion. It tries again without them.
fn are_copying(view: &AuthorizedView<'_>, topics: &[OffsetCommitRequestTopic]) -> bool {
    topics.iter().all(|topic| view.is_copying(&topic.name))
}

fn possible_resets(topics: &[OffsetCommitRequestTopic]) -> Vec<OffsetReset> {
    let mut resets = Vec::new();
    for topic in topics {
        // From version 10 on, a request has only the topic's id.
        let name =
            if topic.name.is_empty() { topic.topic_id.to_string() } else { topic.name.clone() };
        resets.extend(topic.partitions.iter().map(|commit| OffsetReset {
            topic: shown(&name).into(),
            partition: commit.partition_index,
            old: None,
            new: commit.committed_offset,
        }));
    }
    resets
}

/// An offset that goes back is always a reset. One that rises is a reset too, unless its connection
/// keeps committing, as a consumer does that assigns its own partitions.
fn audit_resets(
    auditor: &Auditor,
    group_id: &str,
    connection: ConnectionKey,
    resets: &[OffsetReset],
    outcome: Outcome,
) {
    let is_routine = !resets.is_empty() && auditor.note_commit(connection, group_id);
    log_writer::together(|| {
        for OffsetReset { topic, partition, old, new } in resets {
            let goes_back = old.is_some_and(|old| *new < old);
            if is_routine && !goes_back {
                continue;
            }
            let kind = if goes_back { GroupLines::Rewinds } else { GroupLines::Others };
            let text =
                |offset: &i64| format!("topic={topic} partition={partition} offset={offset}");
            auditor.record_for_group(
                group_id,
                kind,
                Change {
                    action: "reset-offset",
                    resource: &Resource::group(group_id),
                    old: &old.as_ref().map(text).unwrap_or_default(),
                    new: &text(new),
                    outcome,
                },
            );
        }
    });
}

/// A response in which every partition has the error of its topic.
fn refused(topics: Vec<(OffsetCommitRequestTopic, ErrorCode)>) -> OffsetCommitResponse {
    let topics = topics.into_iter().map(|(topic, code)| OffsetCommitResponseTopic {
        name: topic.name,
        topic_id: topic.topic_id,
        partitions: topic
            .partitions
            .iter()
            .map(|partition| OffsetCommitResponsePartition {
                partition_index: partition.partition_index,
                error_code: code,
            })
            .collect(),
    });
    OffsetCommitResponse { throttle_time_ms: 0, topics: topics.collect() }
}
