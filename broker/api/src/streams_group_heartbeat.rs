//! StreamsGroupHeartbeat · key 88 · v0 (KIP-1071)
//!
//! The coordinator checks the right to create internal topics, because only it knows which of them
//! are missing.

use ringlog_coordinators::group::GroupError;
use ringlog_coordinators::group::streams::{StreamsHeartbeat, topology};
use ringlog_metadata::access::AclOperation::{Describe, Read};
use ringlog_metadata::access::{AclSubject, Resource};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_heartbeat::{
    StreamsGroupHeartbeatRequest, StreamsGroupHeartbeatResponse,
};

use super::{AuthorizedView, HandlerOutcome, Request};

/// The largest request, in bytes. What a larger one says could never be stored in one batch.
const REQUEST_BYTES_MAX: usize = 2 << 20;

/// Answers a StreamsGroupHeartbeat request.
pub fn handle(view: &AuthorizedView<'_>, request: &Request<'_>) -> HandlerOutcome {
    if request.body.len() > REQUEST_BYTES_MAX {
        let message = format!("The heartbeat has more than {REQUEST_BYTES_MAX} bytes.");
        let refusal = refused(ErrorCode::InvalidRequest, Some(message));
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let body = match StreamsGroupHeartbeatRequest::decode(request.version, request.body) {
        Ok(body) => body,
        Err(error) => return HandlerOutcome::malformed(request.api, error),
    };
    if let Err((code, message)) = admit(view, &body) {
        return HandlerOutcome::Respond(request.response_target().respond(&refused(code, message)));
    }
    let id = body.group_id.clone();
    let subject = AclSubject { principal: request.principal.clone(), host: request.peer };
    let subrequest =
        Box::new(StreamsHeartbeat { client: request.client(view), subject, request: body });
    request.call_coordinator(view, Read, &id, subrequest, |response| {
        response.unwrap_or_else(|code| refused(code, None))
    })
}

/// An error code and its message.
type Refusal = (ErrorCode, Option<String>);

/// Checks the feature, the client's rights, and the names in a topology.
fn admit(view: &AuthorizedView<'_>, body: &StreamsGroupHeartbeatRequest) -> Result<(), Refusal> {
    if !view.has_streams_groups() {
        return Err((ErrorCode::UnsupportedVersion, None));
    }
    let check = |operation, of| view.guard.check(operation, of).map_err(|code| (code, None));
    check(Read, Resource::group(&body.group_id))?;
    let Some(sent) = &body.topology else { return Ok(()) };
    topology::check_names(sent).map_err(|GroupError { code, message }| (code, Some(message)))?;
    topology::topic_names(sent).try_for_each(|it| check(Describe, Resource::topic(it)))
}

fn refused(error_code: ErrorCode, error_message: Option<String>) -> StreamsGroupHeartbeatResponse {
    let status = Some(Vec::new());
    StreamsGroupHeartbeatResponse { error_code, error_message, status, ..Default::default() }
}
