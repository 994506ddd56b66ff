//! Heartbeat · key 12 · v0–4
//!
//! v3: static members.  v4: flexible (rule 70 of `wire/PROTOCOL.md`).

use ringlog_machines::group::{Event, Response};
use ringlog_wire::api::heartbeat::{HeartbeatRequest, HeartbeatResponse};
use ringlog_wire::error::ErrorCode;

use super::{Outcome, Request, World};

/// Answers a Heartbeat request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match HeartbeatRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let id = view.group_id.clone();
    let event = move |to| Event::Heartbeat { to, request: view };
    request.call_group(world, &id, event, |answer| match answer {
        Ok(Response::Heartbeat(response)) => response,
        Ok(_) => unreachable!("a coordinator answers what it is asked"),
        // As in Kafka, a heartbeat succeeds while the coordinator is loading.
        Err(ErrorCode::CoordinatorLoadInProgress) => HeartbeatResponse::default(),
        Err(error_code) => HeartbeatResponse { error_code, ..Default::default() },
    })
}
