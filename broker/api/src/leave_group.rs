//! LeaveGroup · key 13 · v0–5
//!
//! v3: several members, static ones by their names (rule 71 of `wire/PROTOCOL.md`).  v4: flexible.
//! v5: reason.

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Read;
use ringlog_wire::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse};

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers a LeaveGroup request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: LeaveGroupRequest,
) -> HandlerOutcome {
    let id = body.group_id.clone();
    let version = request.version;
    let subrequest = group::LeaveGroup { version, request: body };
    request.call_coordinator(view, Read, &id, subrequest, |response| {
        response
            .unwrap_or_else(|error_code| LeaveGroupResponse { error_code, ..Default::default() })
    })
}
