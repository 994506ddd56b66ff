//! CreateDelegationToken · key 38 · v1–3, RenewDelegationToken · key 39 · v1–2,
//! ExpireDelegationToken · key 40 · v1–2, DescribeDelegationToken · key 41 · v1–3 (KIP-48)
//!
//! Kafka allows no token request on a PLAINTEXT connection, and every connection here is one.

use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ringlog_wire::api::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse,
};
use ringlog_wire::api::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use ringlog_wire::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};

use super::{Outcome, Request};

const NOT_ALLOWED: ErrorCode = ErrorCode::DelegationTokenRequestNotAllowed;
const NO_TIMESTAMP: i64 = -1;
/// The principal of a connection without authentication is `User:ANONYMOUS`.
const USER: &str = "User";
const ANONYMOUS: &str = "ANONYMOUS";

/// Answers a CreateDelegationToken request.
pub fn create(request: &Request<'_>) -> Outcome {
    request.answer(|body: CreateDelegationTokenRequest| {
        let owner = body.owner_principal_name.filter(|name| !name.is_empty());
        let (principal_type, principal_name) = match owner {
            Some(name) => (body.owner_principal_type.unwrap_or_default(), name),
            None => (USER.into(), ANONYMOUS.into()),
        };
        CreateDelegationTokenResponse {
            error_code: NOT_ALLOWED,
            principal_type,
            principal_name,
            token_requester_principal_type: USER.into(),
            token_requester_principal_name: ANONYMOUS.into(),
            issue_timestamp_ms: NO_TIMESTAMP,
            expiry_timestamp_ms: NO_TIMESTAMP,
            max_timestamp_ms: NO_TIMESTAMP,
            ..Default::default()
        }
    })
}

/// Answers a RenewDelegationToken request.
pub fn renew(request: &Request<'_>) -> Outcome {
    request.answer(|_: RenewDelegationTokenRequest| RenewDelegationTokenResponse {
        error_code: NOT_ALLOWED,
        expiry_timestamp_ms: NO_TIMESTAMP,
        throttle_time_ms: 0,
    })
}

/// Answers an ExpireDelegationToken request.
pub fn expire(request: &Request<'_>) -> Outcome {
    request.answer(|_: ExpireDelegationTokenRequest| ExpireDelegationTokenResponse {
        error_code: NOT_ALLOWED,
        expiry_timestamp_ms: NO_TIMESTAMP,
        throttle_time_ms: 0,
    })
}

/// Answers a DescribeDelegationToken request.
pub fn describe(request: &Request<'_>) -> Outcome {
    request.answer(|_: DescribeDelegationTokenRequest| DescribeDelegationTokenResponse {
        error_code: NOT_ALLOWED,
        ..Default::default()
    })
}
