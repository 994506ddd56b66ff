//! JoinGroup · key 11 · v0–9
//!
//! v1: rebalance timeout.  v4: MEMBER_ID_REQUIRED (KIP-394).  v5: static members (KIP-345).
//! v6: flexible.  v7: protocol type and name.  v8: reason.  v9: the leader may skip assigning
//! (KIP-814).
//!
//! Answered when the group has its next generation (rules 68, 69, 71 of `wire/PROTOCOL.md`).

use ringlog_coordinators::group;
use ringlog_metadata::access::AclOperation::Read;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::join_group::{JoinGroupRequest, JoinGroupResponse};

use super::{AuthorizedView, HandlerOutcome, Request};

/// Answers a JoinGroup request.
pub fn handle(
    view: &AuthorizedView<'_>,
    request: &Request<'_>,
    body: JoinGroupRequest,
) -> HandlerOutcome {
    let id = body.group_id.clone();
    let member_id = body.member_id.clone();
    let client = request.client(view);
    let version = request.version;
    let subrequest = group::JoinGroup { client, version, request: body };
    request.call_coordinator(view, Read, &id, subrequest, move |outcome| match outcome {
        Ok(response) => response,
        // Kafka refuses the client before it looks at the member id.
        Err(error_code @ ErrorCode::GroupAuthorizationFailed) => {
            JoinGroupResponse { error_code, ..Default::default() }
        }
        Err(error_code) => JoinGroupResponse { error_code, member_id, ..Default::default() },
    })
}
