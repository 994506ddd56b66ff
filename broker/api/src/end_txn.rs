//! EndTxn · key 26 · v0–5.  v2: PRODUCER_FENCED.  v3: flexible.  v5: every transaction gets a new
//! producer epoch, which the response returns (KIP-890).
//!
//! Answered when the decision is durable, before the markers are written (rule 34 of
//! `wire/PROTOCOL.md`).

use ringlog_coordinators::txn;
use ringlog_metadata::access::AclOperation::Write;
use ringlog_wire::api::end_txn::{EndTxnRequest, EndTxnResponse};

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers an EndTxn request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: EndTxnRequest,
) -> HandlerOutcome {
    let id = body.transactional_id.clone();
    let version = request.version;
    let subrequest = txn::EndTxn { version, request: body };
    request.call_coordinator(view, Write, &id, subrequest, |response| {
        response
            .unwrap_or_else(|error_code| EndTxnResponse { error_code, ..EndTxnResponse::default() })
    })
}
