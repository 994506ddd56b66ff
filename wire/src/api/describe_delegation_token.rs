//! DescribeDelegationToken · key 41 · v1–3
//!
//! KIP-48.  v2: flexible.  v3: who requested each token.

use super::Api;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 41,
    name: "DescribeDelegationToken",
    min: 1,
    max: 3,
    advertised_min: 1,
    flexible_from: 2,
};

messages! {
    /// Lists delegation tokens.
    DescribeDelegationTokenRequest, flexible 2 {
        /// The owners whose tokens to list. Null means all owners.
        owners: Option<Vec<DescribeDelegationTokenOwner>> => 0+, null 0+, default Some(Vec::new());
    }

    /// An owner of tokens.
    DescribeDelegationTokenOwner, flexible 2 {
        /// The type of the principal, such as `User`.
        principal_type: String => 0+;
        /// The name of the principal.
        principal_name: String => 0+;
    }

    /// The answer to a [`DescribeDelegationTokenRequest`].
    DescribeDelegationTokenResponse, flexible 2 {
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The tokens found.
        tokens: Vec<DescribedDelegationToken> => 0+;
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
    }

    /// A token; the principal is its owner.
    DescribedDelegationToken, flexible 2 {
        /// The type of the principal, such as `User`.
        principal_type: String => 0+;
        /// The name of the principal.
        principal_name: String => 0+;
        /// The principal type of the token's requester.
        token_requester_principal_type: String => 3+;
        /// The principal name of the token's requester.
        token_requester_principal_name: String => 3+;
        /// When the token was issued, in Unix milliseconds.
        issue_timestamp: i64 => 0+;
        /// When the token expires, in Unix milliseconds.
        expiry_timestamp: i64 => 0+;
        /// Until when the token can be renewed, in Unix milliseconds.
        max_timestamp: i64 => 0+;
        /// The token's public id.
        token_id: String => 0+;
        /// The token's secret.
        hmac: Vec<u8> => 0+;
        /// Who may renew the token.
        renewers: Vec<DescribedDelegationTokenRenewer> => 0+;
    }

    /// A principal that may renew the token.
    DescribedDelegationTokenRenewer, flexible 2 {
        /// The type of the principal, such as `User`.
        principal_type: String => 0+;
        /// The name of the principal.
        principal_name: String => 0+;
    }
}
