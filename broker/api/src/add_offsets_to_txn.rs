//! AddOffsetsToTxn · key 25 · v0–4.  v2: PRODUCER_FENCED.  v3: flexible.
//!
//! Adds the partition that stores a group's offsets to a transaction.

use ringlog_coordinators::txn;
use ringlog_metadata::access::AclOperation::{Read, Write};
use ringlog_metadata::access::Resource;
use ringlog_wire::api::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers an AddOffsetsToTxn request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: AddOffsetsToTxnRequest,
) -> HandlerOutcome {
    let id = body.transactional_id.clone();
    let version = request.version;
    let refused = |error_code| AddOffsetsToTxnResponse { error_code, throttle_time_ms: 0 };
    let allowed = view.guard.check(Write, Resource::transactional_id(&id));
    let offsets_partition =
        match allowed.and_then(|()| view.open(Read, Resource::group(&body.group_id))) {
            Ok(metadata) => metadata.offsets_partition_of(&body.group_id),
            Err(code) => {
                return HandlerOutcome::Respond(request.response_target().respond(&refused(code)));
            }
        };
    let subrequest = txn::AddOffsets { version, request: body, offsets_partition };
    request.call_coordinator(view, Write, &id, subrequest, move |response| {
        response.unwrap_or_else(refused)
    })
}
