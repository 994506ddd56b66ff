//! The requests that a broker in a cluster forwards to the controller (KIP-590).

use std::net::IpAddr;

use ringlog_shard::buf::Slice;
use ringlog_wire::api::envelope::EnvelopeRequest;
use ringlog_wire::codec::Writer;
use ringlog_wire::frame;
use ringlog_wire::header::RequestHeader;

use super::{Outcome, Reply, Request};
use crate::planted::Bug;

/// Whether requests with this API key go to the controller unread. Changes of settings go there
/// too, after the checks of [`super::alter_configs`].
pub fn is_forwarded(key: i16) -> bool {
    use ringlog_wire::api::*;
    let all = [
        alter_partition_reassignments::API.key,
        create_partitions::API.key,
        create_topics::API.key,
        delete_topics::API.key,
        describe_quorum::API.key,
        elect_leaders::API.key,
        list_partition_reassignments::API.key,
        update_features::API.key,
    ];
    all.contains(&key)
}

/// Wraps a request, with its client's principal and address.
pub fn handle(request: &Request<'_>) -> Outcome {
    let &Request { api, version, correlation_id, client_id, .. } = request;
    let mut request_data = Vec::new();
    RequestHeader { key: api.key, version, correlation_id, client_id }
        .encode(api.is_flexible(version), &mut request_data);
    request_data.put(request.body);
    let client_host_address = match request.peer {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let request_principal = (!Bug::ForwardWithoutPrincipal.is_planted()).then(anonymous_principal);
    Outcome::Forward(EnvelopeRequest { request_data, request_principal, client_host_address })
}

/// The principal of every client of a plain-text listener, as Kafka's `DefaultPrincipalData`:
/// version, type, name, whether a delegation token was used, tagged fields.
fn anonymous_principal() -> Vec<u8> {
    let mut out = Vec::new();
    out.put_i16(0);
    out.put_string(true, Some("User"));
    out.put_string(true, Some("ANONYMOUS"));
    out.put_i8(0);
    out.put_uvarint(0);
    out
}

/// Frames the controller's response, which has its header already.
pub fn reply(response: &[u8]) -> Reply<Slice> {
    let mut out = Vec::with_capacity(frame::SIZE_BYTES + response.len());
    let start = frame::begin(&mut out);
    out.put(response);
    frame::end(&mut out, start, 0);
    out.into()
}
