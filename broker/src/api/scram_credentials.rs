//! DescribeUserScramCredentials · key 50, AlterUserScramCredentials · key 51 · v0 (KIP-554)
//!
//! SASL is not served, so storing a credential is refused and no user ever has one. Listing and
//! deleting are answered as Kafka answers them while it has no credentials: one result per user.

use std::collections::BTreeMap;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
    AlterUserScramCredentialsResult,
};
use ringlog_wire::api::describe_user_scram_credentials::{
    DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult,
};

use super::{Outcome, Request};

type ScramError = (ErrorCode, &'static str);

const NOT_FOUND: ScramError = (ErrorCode::ResourceNotFound, "The user has no SCRAM credential.");
const DUPLICATE: ScramError = (ErrorCode::DuplicateResource, "The request names the user twice.");
const UNSUPPORTED: ScramError =
    (ErrorCode::UnsupportedSaslMechanism, "This broker has no SASL, so it stores no credentials.");

/// Answers a DescribeUserScramCredentials request.
pub fn describe(request: &Request<'_>) -> Outcome {
    let count =
        |body: &DescribeUserScramCredentialsRequest| body.users.as_ref().map_or(0, Vec::len);
    request.answer_bounded(count, |body| {
        let users = body.users.into_iter().flatten().map(|user| (user.name, NOT_FOUND));
        let results = once_per_user(users).map(|(user, (error_code, text))| {
            DescribeUserScramCredentialsResult {
                user,
                error_code,
                error_message: Some(text.into()),
                credential_infos: Vec::new(),
            }
        });
        DescribeUserScramCredentialsResponse { results: results.collect(), ..Default::default() }
    })
}

/// Answers an AlterUserScramCredentials request.
pub fn alter(request: &Request<'_>) -> Outcome {
    let count =
        |body: &AlterUserScramCredentialsRequest| body.deletions.len() + body.upsertions.len();
    request.answer_bounded(count, |body| {
        let deletions = body.deletions.into_iter().map(|user| (user.name, NOT_FOUND));
        let upsertions = body.upsertions.into_iter().map(|user| (user.name, UNSUPPORTED));
        let results =
            once_per_user(deletions.chain(upsertions)).map(|(user, (error_code, text))| {
                AlterUserScramCredentialsResult {
                    user,
                    error_code,
                    error_message: Some(text.into()),
                }
            });
        AlterUserScramCredentialsResponse { throttle_time_ms: 0, results: results.collect() }
    })
}

/// Replaces the refusals of a user who is named more than once by one [`DUPLICATE`].
fn once_per_user(
    refusals: impl Iterator<Item = (String, ScramError)>,
) -> impl Iterator<Item = (String, ScramError)> {
    let mut users = BTreeMap::new();
    for (user, refusal) in refusals {
        users.entry(user).and_modify(|known| *known = DUPLICATE).or_insert(refusal);
    }
    users.into_iter()
}
