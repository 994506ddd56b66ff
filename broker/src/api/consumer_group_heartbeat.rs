//! ConsumerGroupHeartbeat · key 68 · v0–1
//!
//! v1: regular expressions; member ids made by clients (KIP-848, KIP-1082; rule 75 of
//! `wire/PROTOCOL.md`).

use ringlog_machines::group::{Event, Response};
use ringlog_machines::metadata::features::GROUP_VERSION;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use super::{Outcome, Request, World};

/// Answers a ConsumerGroupHeartbeat request.
pub fn handle(world: &World, request: &Request<'_>) -> Outcome {
    let view = match ConsumerGroupHeartbeatRequest::decode(request.version, request.body) {
        Ok(view) => view,
        Err(error) => return Outcome::malformed(request.api, error),
    };
    if world.image.feature_level(GROUP_VERSION) == 0 {
        let refusal = ConsumerGroupHeartbeatResponse {
            error_code: ErrorCode::UnsupportedVersion,
            ..Default::default()
        };
        return Outcome::Reply(request.reply_to().answer(&refusal));
    }
    let id = view.group_id.clone();
    let (client, version) = (request.client(), request.version);
    let event = move |to| Event::ConsumerHeartbeat { to, client, version, request: view };
    request.call_group(world, &id, event, |answer| match answer {
        Ok(Response::ConsumerHeartbeat(response)) => response,
        Ok(_) => unreachable!("a coordinator answers what it is asked"),
        Err(error_code) => ConsumerGroupHeartbeatResponse { error_code, ..Default::default() },
    })
}
