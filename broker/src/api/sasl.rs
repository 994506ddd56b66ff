//! SaslHandshake · key 17 · v0–1, SaslAuthenticate · key 36 · v0–2 (KIP-43, KIP-152)
//!
//! Listeners are PLAINTEXT, where a connection counts as authenticated from its start. As in Kafka,
//! both requests are therefore ILLEGAL_SASL_STATE and the connection stays usable.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::sasl_authenticate::{SaslAuthenticateRequest, SaslAuthenticateResponse};
use ringlog_wire::api::sasl_handshake::{SaslHandshakeRequest, SaslHandshakeResponse};

use super::{Outcome, Request};

/// Answers a SaslHandshake request.
pub fn handshake(request: &Request<'_>) -> Outcome {
    request.answer(|_: SaslHandshakeRequest| SaslHandshakeResponse {
        error_code: ErrorCode::IllegalSaslState,
        mechanisms: Vec::new(),
    })
}

/// Answers a SaslAuthenticate request.
pub fn authenticate(request: &Request<'_>) -> Outcome {
    request.answer(|_: SaslAuthenticateRequest| SaslAuthenticateResponse {
        error_code: ErrorCode::IllegalSaslState,
        error_message: Some("This listener is PLAINTEXT: connect without SASL.".into()),
        ..Default::default()
    })
}
