//! CreateTopics · key 19, on a broker. The controller decides.

use ringlog_metadata::access::Principal;
use ringlog_wire::api::create_topics::CreateTopicsRequest;

use super::{HandlerOutcome, MetadataCache, Request, forward};

/// Forwards a CreateTopics request.
pub fn handle(
    _: &MetadataCache,
    request: &Request<'_>,
    body: CreateTopicsRequest,
) -> HandlerOutcome {
    if *request.principal == Principal::OWN_NODE {
        return forward::create_as_broker(request, body);
    }
    // This API's limit in `crate::cost` is lower than the limit for forwarding.
    forward::handle_decoded(request, forward::refusals::of_create_topics(body))
}
