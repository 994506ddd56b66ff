//! SaslHandshake · key 17 · v0–1, SaslAuthenticate · key 36 · v0–2 (KIP-43, KIP-152)
//!
//! The requests of a login never arrive here: [`ringlog_metadata::access::login`] handles them.
//! These handlers answer a client that has logged in already, or whose listener has no SASL. As in
//! Kafka, it gets ILLEGAL_SASL_STATE and the connection stays usable.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ringlog_wire::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::{HandlerOutcome, Request};
use crate::controller::{ControllerCall, ControllerOutcome, Handled};

fn no_handshake() -> SaslHandshakeResponse {
    SaslHandshakeResponse { error_code: ErrorCode::IllegalSaslState, mechanisms: Vec::new() }
}

fn no_exchange() -> SaslAuthenticateResponse {
    SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState,
        error_message: Some(
            "The client has logged in already, or the listener has no SASL.".into(),
        ),
        ..Default::default()
    }
}

/// Answers a SaslHandshake request.
pub fn handshake(request: &Request<'_>) -> HandlerOutcome {
    request.respond(|_: SaslHandshakeRequest| no_handshake())
}

/// Answers a SaslAuthenticate request.
pub fn authenticate(request: &Request<'_>) -> HandlerOutcome {
    request.respond(|_: SaslAuthenticateRequest| no_exchange())
}

pub(crate) fn handshake_on_controller(
    _: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    Ok(ControllerOutcome::Now(request.response_target().respond(&no_handshake()).bytes))
}

pub(crate) fn authenticate_on_controller(
    _: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    Ok(ControllerOutcome::Now(request.response_target().respond(&no_exchange()).bytes))
}
