//! DescribeUserScramCredentials · key 50 · v0
//!
//! KIP-554.

use super::Api;
use crate::CompactString;
use crate::error::ErrorCode;
use crate::message::messages;

/// The API's key and versions.
pub const API: Api = Api {
    key: 50,
    name: "DescribeUserScramCredentials",
    min: 0,
    max: 0,
    advertised_min: 0,
    flexible_from: 0,
};

messages! {
    /// Lists which SCRAM credentials users have.
    DescribeUserScramCredentialsRequest, flexible 0 {
        /// The users whose credentials to list. Null or empty means all users.
        users: Option<Vec<UserName>> => 0+, null 0+, default Some(Vec::new());
    }

    /// A user.
    UserName, flexible 0 {
        /// The user's name.
        name: String => 0+;
    }

    /// The answer to a [`DescribeUserScramCredentialsRequest`].
    DescribeUserScramCredentialsResponse, flexible 0 {
        /// For how many milliseconds the client is throttled.
        throttle_time_ms: i32 => 0+;
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// One result for each item of the request.
        results: Vec<DescribeUserScramCredentialsResult> => 0+;
    }

    /// The credentials of one user.
    DescribeUserScramCredentialsResult, flexible 0 {
        /// The user's name.
        user: CompactString => 0+;
        /// The error, if any.
        error_code: ErrorCode => 0+;
        /// The error message, if any.
        error_message: Option<String> => 0+, null 0+, default Some(String::new());
        /// The user's credentials, without their secrets.
        credential_infos: Vec<CredentialInfo> => 0+;
    }

    /// A credential without its secrets.
    CredentialInfo, flexible 0 {
        /// The mechanism: 1 is SCRAM-SHA-256, 2 is SCRAM-SHA-512.
        mechanism: i8 => 0+;
        /// Rounds of the password hash.
        iterations: i32 => 0+;
    }
}
