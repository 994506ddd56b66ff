//! The first step of every request on a broker: the check of its right, and its handler.
//!
//! Invariant: this step changes no state of the shard, so the shard survives a panic in it. Two
//! handlers make entries in tables of the process, and each entry is valid by itself: the wishes of
//! AlterReplicaLogDirs, and the levels of loggers.

use crate::audit::AuditedRequest;
use crate::right::{self, AuthorizedPart};
use crate::table::{ApiHandler, ApiSpec};
use crate::{HandlerOutcome, MetadataCache, Request, fetch, produce, share_fetch};

/// What the shard has to do for a request.
pub enum RequestWork<'a> {
    /// Append these records.
    Produce(ringlog_wire::api::produce::RequestView<'a>),
    /// Read these partitions.
    Fetch(ringlog_wire::api::fetch::RequestView<'a>),
    /// Run this ShareFetch or ShareAcknowledge.
    Share(share_fetch::ShareRequest),
    /// Take the request as a report on a peer link.
    Link,
    /// Do this, because the request is malformed or its client lacks the right.
    Refused(HandlerOutcome),
    /// Do what the request's handler has decided.
    Handled(HandlerOutcome),
}

/// Checks the right that `spec` names, and then parses or handles the request.
#[inline]
pub fn prepare<'a>(
    metadata: &MetadataCache,
    spec: &ApiSpec,
    request: &Request<'a>,
) -> RequestWork<'a> {
    let guard = metadata.policy().guard(request);
    let allowed_part = match spec.right.admit(&guard, &metadata.image, request) {
        Ok(allowed_part) => allowed_part,
        Err(refusal) => return RequestWork::Refused(audited(metadata, request, refusal)),
    };
    match spec.handler() {
        ApiHandler::Produce => {
            produce::parse(request).map_or_else(RequestWork::Refused, RequestWork::Produce)
        }
        ApiHandler::Fetch => {
            fetch::parse(request).map_or_else(RequestWork::Refused, RequestWork::Fetch)
        }
        ApiHandler::Share => share_fetch::parse(metadata, request)
            .map_or_else(RequestWork::Refused, RequestWork::Share),
        ApiHandler::Link => RequestWork::Link,
        ApiHandler::Function(handler) => {
            let outcome = match allowed_part {
                None => handler.run(metadata, request),
                Some(AuthorizedPart { body, complete }) => {
                    let outcome = handler.run(metadata, &Request { body: &body, ..*request });
                    right::completed(outcome, complete)
                }
            };
            RequestWork::Handled(audited(metadata, request, outcome))
        }
    }
}

/// Makes the reply to an administrative request write the request's audit lines.
fn audited(
    metadata: &MetadataCache,
    request: &Request<'_>,
    outcome: HandlerOutcome,
) -> HandlerOutcome {
    match AuditedRequest::on_broker(metadata, request) {
        Some(audited) => audited.finish_with(outcome),
        None => outcome,
    }
}
