//! ExpireDelegationToken · key 40 · v1–2
//!
//! KIP-48.  v2: flexible.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 40,
    name: "ExpireDelegationToken",
    min: 1,
    max: 2,
    advertised_min: 1,
    flexible_from: 2,
};

messages! {
    /// Shortens or ends the life of a delegation token.
    ExpireDelegationTokenRequest, flexible 2 {
        /// The token's secret.
        hmac: Vec<u8> => 0+;
        /// Milliseconds from now until the new expiry; negative is at once.
        expiry_time_period_ms: i64 => 0+;
    }

    /// The answer to an [`ExpireDelegationTokenRequest`].
    ExpireDelegationTokenResponse, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// When the token expires, in Unix milliseconds.
        expiry_timestamp_ms: i64 => 0+;
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
    }
}
