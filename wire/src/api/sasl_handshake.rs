//! SaslHandshake · key 17 · v0–1
//!
//! KIP-43.  v1: the exchange continues with SaslAuthenticate.

use super::{Api, NEVER_FLEXIBLE};
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 17,
    name: "SaslHandshake",
    min: 0,
    max: 1,
    advertised_min: 0,
    flexible_from: NEVER_FLEXIBLE,
};

messages! {
    /// Chooses the SASL mechanism of a connection.
    SaslHandshakeRequest, flexible 32767 {
        /// The name of the mechanism, such as `PLAIN`.
        mechanism: String => 0+;
    }

    /// The answer to a [`SaslHandshakeRequest`].
    SaslHandshakeResponse, flexible 32767 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The mechanisms that the listener offers.
        mechanisms: Vec<String> => 0+;
    }
}
