//! LeaveGroup · key 13 · v0–5
//!
//! v3: several members, static ones by their names (rule 71 of `wire/PROTOCOL.md`).  v4: flexible.
//! v5: reason.

use ringlog_coordinators::group::{Event, Response};
use ringlog_metadata::access::Operation::Read;
use ringlog_wire::api::leave_group::{LeaveGroupRequest, LeaveGroupResponse};

use super::{Outcome, Request, View};

/// Answers a LeaveGroup request.
pub fn handle(view: &View<'_>, request: &Request<'_>, body: LeaveGroupRequest) -> Outcome {
    let id = body.group_id.clone();
    let version = request.version;
    let event = move |to| Event::Leave { to, version, request: body };
    request.call_group(view, Read, &id, event, |answer| match answer {
        Ok(Response::Leave(response)) => response,
        Ok(_) => unreachable!("a coordinator answers what it is asked"),
        Err(error_code) => LeaveGroupResponse { error_code, ..Default::default() },
    })
}
