//! The requests that a broker in a cluster forwards to the controller (KIP-590).

pub(super) mod refusals;

use std::net::IpAddr;
use std::time::Duration;

use ringlog_shard::buf::Slice;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::envelope::EnvelopeRequest;
use ringlog_wire::codec::Writer;
use ringlog_wire::frame;
use ringlog_wire::header::RequestHeader;

use self::refusals::Forwardable;
use super::{ELEMENTS_MAX, Outcome, Reply, ReplyTo, Request};
use crate::planted::Bug;

/// The shortest wait for the controller, whatever the request's timeout is. It covers an election.
const WAIT_MIN: Duration = Duration::from_secs(5);
/// The longest wait. The error has to arrive before clients give up, which is after 30 s by default
/// (`request.timeout.ms`).
const WAIT_MAX: Duration = Duration::from_secs(25);

/// Why a forwarded request has no response from the controller.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Failure {
    /// No active controller could be reached in time, so none has seen the request.
    NoController,
    /// Too many other requests were waiting for the controller, so it has not seen this one.
    Backlog,
    /// The request was sent, but no response came in time.
    NoResponse,
    /// The controller has refused the envelope with this error.
    Refused(ErrorCode),
}

/// Wraps a request, with its client's principal and address.
pub fn handle(request: &Request<'_>) -> Outcome {
    let &Request { api, version, correlation_id, client_id, .. } = request;
    let timeout_ms = match Forwardable::decode(api, version, request.body) {
        Ok(forwardable) => forwardable.timeout_ms.and_then(|ms| u64::try_from(ms).ok()),
        Err(error) => return Outcome::malformed(api, error),
    };
    let wait =
        timeout_ms.map_or(WAIT_MAX, |ms| Duration::from_millis(ms).clamp(WAIT_MIN, WAIT_MAX));
    let mut request_data = Vec::new();
    RequestHeader { key: api.key, version, correlation_id, client_id }
        .encode(api.is_flexible(version), &mut request_data);
    request_data.put(request.body);
    let client_host_address = match request.peer {
        IpAddr::V4(ip) => ip.octets().to_vec(),
        IpAddr::V6(ip) => ip.octets().to_vec(),
    };
    let request_principal = (!Bug::ForwardWithoutPrincipal.is_planted()).then(anonymous_principal);
    Outcome::Forward(EnvelopeRequest { request_data, request_principal, client_host_address }, wait)
}

/// Tells the client why the request in `envelope` has no response from the controller.
pub fn refuse(to: ReplyTo, envelope: &EnvelopeRequest, failure: Failure) -> Outcome {
    let (code, message) = match failure {
        Failure::NoController => (
            ErrorCode::RequestTimedOut,
            "The broker cannot reach an active controller, so nothing was changed. Check that a \
             majority of the controllers is running and that the broker can reach them.",
        ),
        Failure::Backlog => (
            ErrorCode::RequestTimedOut,
            "Too many other requests wait for the controller, so nothing was changed. Try again.",
        ),
        Failure::NoResponse => (
            ErrorCode::RequestTimedOut,
            "The controller has not answered in time. The request may still take effect. Check \
             that a majority of the controllers is running and that the broker can reach them.",
        ),
        // On a new connection the client asks for the API versions again.
        Failure::Refused(code @ ErrorCode::UnsupportedVersion) => {
            return Outcome::Close(format!("{} cannot be forwarded: {code}", to.api.name));
        }
        Failure::Refused(code) => (
            ErrorCode::UnknownServerError,
            &*format!("The controller refuses requests that this broker forwards: {code}."),
        ),
    };
    let parsed = RequestHeader::parse(to.api, &envelope.request_data);
    let (_, body) = parsed.expect("this broker has encoded the header");
    match Forwardable::decode(to.api, to.version, body) {
        Ok(it) if it.results > ELEMENTS_MAX => Outcome::too_many_elements(to.api),
        Ok(it) => Outcome::Reply((it.refuse)(to, code, Some(message.into()))),
        Err(error) => Outcome::malformed(to.api, error),
    }
}

/// On a controller, checks that a request which brokers forward is well-formed and not too large.
///
/// # Errors
/// Why its connection has to be closed.
pub fn check_size(request: &Request<'_>) -> Result<(), String> {
    decode(request).map(drop)
}

/// The response of a controller that is not the active one to a request that brokers forward.
///
/// # Errors
/// As [`check_size`].
pub fn not_controller(request: &Request<'_>) -> Result<Vec<u8>, String> {
    let message = Some("This node is not the active controller.".into());
    Ok((decode(request)?.refuse)(request.reply_to(), ErrorCode::NotController, message).bytes)
}

fn decode(request: &Request<'_>) -> Result<Forwardable, String> {
    let name = request.api.name;
    match Forwardable::decode(request.api, request.version, request.body) {
        Ok(it) if it.results > ELEMENTS_MAX => {
            Err(format!("{name} has more than {ELEMENTS_MAX} entries"))
        }
        decoded => decoded.map_err(|error| format!("malformed {name} request: {error}")),
    }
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
