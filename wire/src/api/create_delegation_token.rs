//! CreateDelegationToken · key 38 · v1–3
//!
//! KIP-48.  v2: flexible.  v3: tokens for another owner.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 38,
    name: "CreateDelegationToken",
    min: 1,
    max: 3,
    advertised_min: 1,
    flexible_from: 2,
};

messages! {
    /// Asks for a new delegation token.
    CreateDelegationTokenRequest, flexible 2 {
        /// The owner's principal type; null makes the requester the owner.
        owner_principal_type: Option<String> => 3+, null 3+, default Some(String::new());
        /// The owner's name; null makes the requester the owner.
        owner_principal_name: Option<String> => 3+, null 3+, default Some(String::new());
        /// Who may renew the token.
        renewers: Vec<CreatableRenewers> => 0+;
        /// Longest life of the token in milliseconds; -1 leaves it to the broker.
        max_lifetime_ms: i64 => 0+;
    }

    /// A principal that may renew the token.
    CreatableRenewers, flexible 2 {
        /// The type of the principal, such as `User`.
        principal_type: String => 0+;
        /// The name of the principal.
        principal_name: String => 0+;
    }

    /// The answer to a [`CreateDelegationTokenRequest`].
    CreateDelegationTokenResponse, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The type of the principal, such as `User`.
        principal_type: String => 0+;
        /// The name of the principal.
        principal_name: String => 0+;
        /// The principal type of the token's requester.
        token_requester_principal_type: String => 3+;
        /// The principal name of the token's requester.
        token_requester_principal_name: String => 3+;
        /// When the token was issued, in Unix milliseconds.
        issue_timestamp_ms: i64 => 0+;
        /// When the token expires, in Unix milliseconds.
        expiry_timestamp_ms: i64 => 0+;
        /// Until when the token can be renewed, in Unix milliseconds.
        max_timestamp_ms: i64 => 0+;
        /// The token's public id.
        token_id: String => 0+;
        /// The token's secret.
        hmac: Vec<u8> => 0+;
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
    }
}
