//! DescribeUserScramCredentials · key 50, AlterUserScramCredentials · key 51 · v0 (KIP-554)
//!
//! A broker describes credentials itself, without their salts and keys, and forwards changes.

use std::collections::BTreeMap;

use ringlog_controller::decisions::users::NodeUsers;
use ringlog_metadata::security::SecurityImage;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ringlog_wire::api::describe_user_scram_credentials::{
    CredentialInfo, DescribeUserScramCredentialsRequest, DescribeUserScramCredentialsResponse,
    DescribeUserScramCredentialsResult as UserResult,
};
use ringlog_wire::records::UserScramCredentialRecord;

use super::{HandlerOutcome, MetadataCache, Request, forward, screens};
use crate::controller::{ControllerCall, Handled};
use crate::right;
use crate::right::AuthorizedPart;

/// Answers a DescribeUserScramCredentials request, with one result for each user.
pub fn describe(metadata: &MetadataCache, request: &Request<'_>) -> HandlerOutcome {
    let count =
        |body: &DescribeUserScramCredentialsRequest| body.users.as_ref().map_or(0, Vec::len);
    let security = &metadata.image.security;
    request.respond_bounded(count, |body| {
        let mut users = BTreeMap::new();
        for user in body.users.into_iter().flatten() {
            users.entry(user.name).and_modify(|is_repeated| *is_repeated = true).or_insert(false);
        }
        let results = if users.is_empty() {
            all_users(security)
        } else {
            let result = |(user, is_repeated)| named_user(security, user, is_repeated);
            users.into_iter().map(result).collect()
        };
        DescribeUserScramCredentialsResponse { results, ..Default::default() }
    })
}

fn all_users(security: &SecurityImage) -> Vec<UserResult> {
    let mut results: Vec<UserResult> = Vec::new();
    for credential in security.scram_credentials() {
        if results.last().is_none_or(|last| last.user != credential.name) {
            results.push(result(&credential.name, ErrorCode::None, ""));
        }
        results.last_mut().expect("it was just added").credential_infos.push(info(credential));
    }
    results
}

fn named_user(security: &SecurityImage, user: String, is_repeated: bool) -> UserResult {
    if is_repeated {
        return result(&user, ErrorCode::DuplicateResource, "The request names the user twice.");
    }
    let credential_infos = Vec::from_iter(security.scram_credentials_of(&user).map(info));
    if credential_infos.is_empty() {
        return result(&user, ErrorCode::ResourceNotFound, "The user has no SCRAM credential.");
    }
    UserResult { credential_infos, ..result(&user, ErrorCode::None, "") }
}

fn result(user: &str, error_code: ErrorCode, text: &str) -> UserResult {
    let user = user.into();
    UserResult { user, error_code, error_message: Some(text.into()), credential_infos: Vec::new() }
}

fn info(credential: &UserScramCredentialRecord) -> CredentialInfo {
    CredentialInfo { mechanism: credential.mechanism, iterations: credential.iterations }
}

/// Forwards the changes that do not lock this broker out. An Apache controller would accept any.
pub fn forward(
    metadata: &MetadataCache,
    request: &Request<'_>,
    mut body: AlterUserScramCredentialsRequest,
) -> HandlerOutcome {
    let users = NodeUsers { own: metadata.config.cluster.scram_users(), ..NodeUsers::default() };
    let refused = users.take_refused(&mut body);
    if refused.is_empty() {
        return forward::handle(request);
    }
    let add_refused = |it: &mut AlterUserScramCredentialsResponse| it.results.extend(refused);
    match screens::screened(request, &body, add_refused) {
        Ok(AuthorizedPart { body, complete }) => {
            right::completed(forward::handle(&Request { body: &body, ..*request }), complete)
        }
        Err(error) => HandlerOutcome::malformed(request.api, error),
    }
}

pub(crate) fn alter(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let nodes = (call.node_users)();
    call.administer(request, |it, now_ms, asked, out| it.alter_users(now_ms, asked, nodes, out))
}
