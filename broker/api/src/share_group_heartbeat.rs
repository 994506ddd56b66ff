//! ShareGroupHeartbeat · key 76 · v1 (KIP-932)

use ringlog_coordinators::group::share;
use ringlog_metadata::access::AclOperation::{Describe, Read};
use ringlog_metadata::access::Resource;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::share_group_heartbeat::{
    ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use super::{AuthorizedView, HandlerOutcome, Request};

/// The length of the longest member id in UTF-16 units, as in Kafka: a UUID with its dashes.
const MEMBER_ID_LENGTH_MAX: usize = 36;

/// Answers a ShareGroupHeartbeat request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: ShareGroupHeartbeatRequest,
) -> HandlerOutcome {
    let refused = |error_code| ShareGroupHeartbeatResponse { error_code, ..Default::default() };
    if let Err(code) = check(view, &body) {
        return HandlerOutcome::Respond(request.response_target().respond(&refused(code)));
    }
    let id = body.group_id.clone();
    let client = request.client(view);
    let subrequest = share::ShareHeartbeat { client, request: body };
    request.call_coordinator(view, Read, &id, subrequest, move |response| {
        response.unwrap_or_else(refused)
    })
}

fn check(view: &AuthorizedView<'_>, body: &ShareGroupHeartbeatRequest) -> Result<(), ErrorCode> {
    if !view.has_share_groups() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    view.guard.check(Read, Resource::group(&body.group_id))?;
    if !(1..=MEMBER_ID_LENGTH_MAX).contains(&body.member_id.encode_utf16().count()) {
        return Err(ErrorCode::InvalidRequest);
    }
    let mut topics = body.subscribed_topic_names.iter().flatten();
    topics.try_for_each(|name| view.guard.check(Describe, Resource::topic(name)))
}
