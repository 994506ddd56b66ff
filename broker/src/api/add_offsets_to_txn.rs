//! AddOffsetsToTxn · key 25 · v0–4.  v2: PRODUCER_FENCED.  v3: flexible.
//!
//! Adds the partition that stores a group's offsets to a transaction.

use ringlog_machines::txn::{Event, Response};
use ringlog_wire::api::add_offsets_to_txn::{AddOffsetsToTxnRequest, AddOffsetsToTxnResponse};

use super::{Outcome, Request, World};

/// Answers an AddOffsetsToTxn request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match AddOffsetsToTxnRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    let (id, version) = (view.transactional_id.clone(), request.version);
    let offsets_partition = world.offsets_partition_of(&view.group_id);
    let event = move |to| Event::AddOffsets { to, version, request: view, offsets_partition };
    request.call_transaction(world, &id, event, |answer| match answer {
        Ok(Response::AddOffsets(response)) => response,
        Ok(_) => unreachable!("a coordinator answers what it is asked"),
        Err(error_code) => {
            AddOffsetsToTxnResponse { error_code, ..AddOffsetsToTxnResponse::default() }
        }
    })
}
