//! Heartbeat · key 12 · v0–4
//!
//! v3: static members.  v4: flexible (rule 70 of `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Read;
use ringlog_wire::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers a Heartbeat request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: HeartbeatRequest,
) -> HandlerOutcome {
    let id = body.group_id.clone();
    let subrequest = group::ClassicHeartbeat { request: body };
    request.call_coordinator(view, Read, &id, subrequest, |outcome| match outcome {
        Ok(response) => response,
        // As in Kafka, a heartbeat succeeds while the coordinator is loading.
        Err(ErrorCode::CoordinatorLoadInProgress) => HeartbeatResponse::default(),
        Err(error_code) => HeartbeatResponse { error_code, ..Default::default() },
    })
}
