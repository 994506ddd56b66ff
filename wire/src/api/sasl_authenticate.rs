//! SaslAuthenticate · key 36 · v0–2
//!
//! KIP-152.  v1: session lifetime.  v2: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api =
    Api { key: 36, name: "SaslAuthenticate", min: 0, max: 2, advertised_min: 0, flexible_from: 2 };

messages! {
    /// Carries one step of a SASL exchange.
    SaslAuthenticateRequest, flexible 2 {
        /// The mechanism's own message.
        auth_bytes: Vec<u8> => 0+;
    }

    /// The answer to a [`SaslAuthenticateRequest`].
    SaslAuthenticateResponse, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// The mechanism's own message.
        auth_bytes: Vec<u8> => 0+;
        /// Milliseconds until the client must authenticate again; 0 is never.
        session_lifetime_ms: i64 => 1+ ignorable;
    }
}
