//! SyncGroup · key 14 · v0–5
//!
//! v3: static members.  v4: flexible.  v5: protocol type and name are checked (rule 69 of
//! `wire/PROTOCOL.md`).
//!
//! Answered once the group's leader has sent the assignment.

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Read;
use ringlog_wire::api::sync_group::{SyncGroupRequest, SyncGroupResponse};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers a SyncGroup request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: SyncGroupRequest,
) -> HandlerOutcome {
    // From v5 on, protocol type and name are mandatory (KIP-559), whatever the group's state.
    if request.version >= 5 && (body.protocol_type.is_none() || body.protocol_name.is_none()) {
        let response = refused(ErrorCode::InconsistentGroupProtocol);
        return HandlerOutcome::Respond(request.response_target().respond(&response));
    }
    let id = body.group_id.clone();
    let subrequest = group::SyncGroup { request: body };
    request.call_coordinator(view, Read, &id, subrequest, |outcome| match outcome {
        Ok(response) => response,
        // This is the only retriable code that Java consumers handle here.
        Err(ErrorCode::CoordinatorLoadInProgress) => refused(ErrorCode::RebalanceInProgress),
        Err(error_code) => refused(error_code),
    })
}

fn refused(error_code: ErrorCode) -> SyncGroupResponse {
    SyncGroupResponse { error_code, ..Default::default() }
}
