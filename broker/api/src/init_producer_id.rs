//! InitProducerId · key 22 · v0–5.  v3: the producer's id and epoch (KIP-360).
//!
//! A producer without a transactional id always gets a new id and epoch 0 (rule 30 of
//! `wire/PROTOCOL.md`). The controller allocates ids in blocks, and a block that was partly used
//! before a crash is never reused. With a transactional id, the transaction coordinator decides
//! (rule 32).

use ringlog_coordinators::txn;
use ringlog_metadata::access::AclOperation::Write;
use ringlog_metadata::access::Resource;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::init_producer_id::{InitProducerIdRequest, InitProducerIdResponse};
use ringlog_wire::error::ErrorCode;

use super::{AuthorizedView, EncodedResponse, HandlerOutcome, Request, ResponseTarget};

/// Answers an InitProducerId request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: InitProducerIdRequest,
) -> HandlerOutcome {
    let to = request.response_target();
    let allowed = match &body.transactional_id {
        Some(id) => view.guard.check(Write, Resource::transactional_id(id)),
        None => view.guard.check_idempotent_write(),
    };
    if let Err(code) = allowed {
        return HandlerOutcome::Respond(build_response(to, Err(code)));
    }
    if (body.producer_id == -1) != (body.producer_epoch == -1) {
        // A producer id without an epoch is invalid, and so is an epoch without an id.
        return HandlerOutcome::Respond(build_response(to, Err(ErrorCode::InvalidRequest)));
    }
    match body.transactional_id.clone() {
        None => {}
        Some(id) if id.is_empty() => {
            return HandlerOutcome::Respond(build_response(to, Err(ErrorCode::InvalidRequest)));
        }
        Some(id) => {
            let version = request.version;
            let subrequest = txn::InitProducerId { version, request: body };
            return request.call_coordinator(view, Write, &id, subrequest, |outcome| {
                outcome.unwrap_or_else(|code| response(Err(code)))
            });
        }
    }
    HandlerOutcome::TakeProducerId(request.respond_later(response))
}

fn build_response(to: ResponseTarget, id: Result<i64, ErrorCode>) -> EncodedResponse<Slice> {
    to.respond(&response(id))
}

fn response(id: Result<i64, ErrorCode>) -> InitProducerIdResponse {
    InitProducerIdResponse {
        throttle_time_ms: 0,
        error_code: id.err().unwrap_or(ErrorCode::None),
        producer_id: id.unwrap_or(-1),
        producer_epoch: if id.is_ok() { 0 } else { -1 },
    }
}
