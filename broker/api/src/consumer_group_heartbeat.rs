//! ConsumerGroupHeartbeat · key 68 · v0–1
//!
//! v1: regular expressions; member ids made by clients (KIP-848, KIP-1082; rule 75 of
//! `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::{Describe, Read};
use ringlog_metadata::access::Resource;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::consumer_group_heartbeat::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse,
};

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers a ConsumerGroupHeartbeat request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ConsumerGroupHeartbeatRequest,
) -> HandlerOutcome {
    if !view.has_consumer_groups() {
        let refusal = ConsumerGroupHeartbeatResponse {
            error_code: ErrorCode::UnsupportedVersion,
            ..Default::default()
        };
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let mut topics = body.subscribed_topic_names.iter().flatten();
    let allowed = view.guard.check(Read, Resource::group(&body.group_id)).and_then(|()| {
        topics.try_for_each(|name| view.guard.check(Describe, Resource::topic(name)))
    });
    if let Err(error_code) = allowed {
        let refusal = ConsumerGroupHeartbeatResponse { error_code, ..Default::default() };
        return HandlerOutcome::Respond(request.response_target().respond(&refusal));
    }
    let id = body.group_id.clone();
    let client = request.client(view);
    let version = request.version;
    let subrequest = group::ConsumerHeartbeat { client, version, request: body };
    request.call_coordinator(view, Read, &id, subrequest, |response| {
        response.unwrap_or_else(|error_code| ConsumerGroupHeartbeatResponse {
            error_code,
            ..Default::default()
        })
    })
}
