//! CreateDelegationToken · key 38 · v1–3, RenewDelegationToken · key 39 · v1–2,
//! ExpireDelegationToken · key 40 · v1–2, DescribeDelegationToken · key 41 · v1–3 (KIP-48, KIP-373)
//!
//! A broker describes tokens itself, and forwards the other requests. The broker and the controller
//! both check who asks: anonymous clients and clients that logged in with a token are refused.

use std::collections::BTreeSet;

use ringlog_controller::decisions::tokens::TokenCaller;
use ringlog_metadata::access::{AclOperation, Principal, Resource, ResourceKind, tokens};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::create_delegation_token::{
    CreateDelegationTokenRequest, CreateDelegationTokenResponse,
};
use ringlog_wire::api::describe_delegation_token::{
    DescribeDelegationTokenRequest, DescribeDelegationTokenResponse, DescribedDelegationToken,
    DescribedDelegationTokenRenewer,
};
use ringlog_wire::api::expire_delegation_token::{
    ExpireDelegationTokenRequest, ExpireDelegationTokenResponse,
};
use ringlog_wire::api::renew_delegation_token::{
    RenewDelegationTokenRequest, RenewDelegationTokenResponse,
};
use ringlog_wire::message::Message;
use ringlog_wire::records::DelegationTokenRecord;

use super::{AuthorizedView, HandlerOutcome, Request, forward};
use crate::controller::{ControllerCall, Handled};
use crate::guard::AccessGuard;

const NO_TIMESTAMP: i64 = -1;
/// What a client needs to create a token, for the reference page.
pub const CREATION_RIGHT: &str = "for another owner, CreateTokens on that user";

/// A token must not lead to further tokens, or it would never end.
fn check_login(request: &Request<'_>) -> Result<(), ErrorCode> {
    if request.principal.is_token || *request.principal == Principal::ANONYMOUS {
        Err(ErrorCode::DelegationTokenRequestNotAllowed)
    } else {
        Ok(())
    }
}

fn check_creation(
    guard: &AccessGuard<'_>,
    request: &Request<'_>,
    body: &CreateDelegationTokenRequest,
) -> Result<(), ErrorCode> {
    check_login(request)?;
    let owner = tokens::owner(body, request.principal);
    if owner == *request.principal {
        return Ok(());
    }
    guard.check(AclOperation::CreateTokens, user(&owner.to_string()))
}

fn user(name: &str) -> Resource<'_> {
    Resource { kind: ResourceKind::User, name }
}

fn creation(
    request: &Request<'_>,
    body: &CreateDelegationTokenRequest,
    result: Result<(DelegationTokenRecord, Vec<u8>), ErrorCode>,
) -> CreateDelegationTokenResponse {
    let owner = tokens::owner(body, request.principal);
    let refusal = CreateDelegationTokenResponse {
        principal_type: owner.kind.into(),
        principal_name: owner.name.into(),
        token_requester_principal_type: request.principal.kind.to_string(),
        token_requester_principal_name: request.principal.name.to_string(),
        issue_timestamp_ms: NO_TIMESTAMP,
        expiry_timestamp_ms: NO_TIMESTAMP,
        max_timestamp_ms: NO_TIMESTAMP,
        ..Default::default()
    };
    match result {
        Err(error_code) => CreateDelegationTokenResponse { error_code, ..refusal },
        Ok((token, hmac)) => CreateDelegationTokenResponse {
            issue_timestamp_ms: token.issue_timestamp,
            expiry_timestamp_ms: token.expiration_timestamp,
            max_timestamp_ms: token.max_timestamp,
            token_id: token.token_id,
            hmac,
            ..refusal
        },
    }
}

fn renewal(result: Result<i64, ErrorCode>) -> RenewDelegationTokenResponse {
    RenewDelegationTokenResponse {
        error_code: result.err().unwrap_or_default(),
        expiry_timestamp_ms: result.unwrap_or(NO_TIMESTAMP),
        throttle_time_ms: 0,
    }
}

fn expiry(result: Result<i64, ErrorCode>) -> ExpireDelegationTokenResponse {
    let RenewDelegationTokenResponse { error_code, expiry_timestamp_ms, .. } = renewal(result);
    ExpireDelegationTokenResponse { error_code, expiry_timestamp_ms, throttle_time_ms: 0 }
}

/// Checks a CreateDelegationToken request, and forwards it.
pub fn create(view: &AuthorizedView<'_>, request: &Request<'_>) -> HandlerOutcome {
    let body = match Message::read(request.version, request.body) {
        Ok(body) => body,
        Err(error) => return HandlerOutcome::malformed(request.api, error),
    };
    match check_creation(&view.guard, request, &body) {
        Ok(()) => forward::handle(request),
        Err(code) => HandlerOutcome::Respond(request.response_target().respond(&creation(
            request,
            &body,
            Err(code),
        ))),
    }
}

/// Checks a RenewDelegationToken request, and forwards it.
pub fn renew(request: &Request<'_>) -> HandlerOutcome {
    match check_login(request) {
        Ok(()) => forward::handle(request),
        Err(code) => request.respond(|_: RenewDelegationTokenRequest| renewal(Err(code))),
    }
}

/// Checks an ExpireDelegationToken request, and forwards it.
pub fn expire(request: &Request<'_>) -> HandlerOutcome {
    match check_login(request) {
        Ok(()) => forward::handle(request),
        Err(code) => request.respond(|_: ExpireDelegationTokenRequest| expiry(Err(code))),
    }
}

pub(crate) fn create_on_controller(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    let guard = call.policy.guard(request);
    let wall_time = call.wall_time;
    let id = (call.new_uuid)();
    call.administer(request, |controller, now_ms, body, out| {
        let caller = TokenCaller { principal: request.principal, now_ms, wall_time };
        let checked = check_creation(&guard, request, body);
        creation(
            request,
            body,
            checked.and_then(|()| controller.create_token(caller, body, id, out)),
        )
    })
}

pub(crate) fn renew_on_controller(call: &mut ControllerCall<'_>, request: &Request<'_>) -> Handled {
    let wall_time = call.wall_time;
    call.administer(request, |controller, now_ms, body: &RenewDelegationTokenRequest, out| {
        let caller = TokenCaller { principal: request.principal, now_ms, wall_time };
        renewal(
            check_login(request).and_then(|()| {
                controller.renew_token(caller, &body.hmac, body.renew_period_ms, out)
            }),
        )
    })
}

pub(crate) fn expire_on_controller(
    call: &mut ControllerCall<'_>,
    request: &Request<'_>,
) -> Handled {
    let wall_time = call.wall_time;
    call.administer(request, |controller, now_ms, body: &ExpireDelegationTokenRequest, out| {
        let caller = TokenCaller { principal: request.principal, now_ms, wall_time };
        expiry(check_login(request).and_then(|()| {
            controller.expire_token(caller, &body.hmac, body.expiry_time_period_ms, out)
        }))
    })
}

/// Answers a DescribeDelegationToken request. The response has the tokens' secrets.
pub fn describe(view: &AuthorizedView<'_>, request: &Request<'_>) -> HandlerOutcome {
    let count = |body: &DescribeDelegationTokenRequest| body.owners.as_ref().map_or(0, Vec::len);
    request.respond_bounded(count, |body| {
        let settings = view.config().logins.tokens.as_ref();
        let settings =
            check_login(request).and(settings.ok_or(ErrorCode::DelegationTokenAuthDisabled));
        let hmac = match settings {
            Ok(settings) => tokens::hmac_with(&settings.key),
            Err(error_code) => {
                return DescribeDelegationTokenResponse { error_code, ..Default::default() };
            }
        };
        let asked: Option<BTreeSet<String>> = body.owners.map(|owners| {
            owners.iter().map(|it| format!("{}:{}", it.principal_type, it.principal_name)).collect()
        });
        let is_asked = |token: &&DelegationTokenRecord| {
            asked.as_ref().is_none_or(|asked| tokens::holders(token).any(|it| asked.contains(it)))
        };
        let visible = view.tokens(request.principal).filter(is_asked);
        let tokens =
            visible.map(|token| described(token, hmac(token.token_id.as_bytes()))).collect();
        DescribeDelegationTokenResponse { tokens, ..Default::default() }
    })
}

fn described(token: &DelegationTokenRecord, hmac: Vec<u8>) -> DescribedDelegationToken {
    let owner = tokens::principal(&token.owner);
    let requester = tokens::principal(&token.requester);
    let renewer = |it: Principal| DescribedDelegationTokenRenewer {
        principal_type: it.kind.into(),
        principal_name: it.name.into(),
    };
    DescribedDelegationToken {
        principal_type: owner.kind.into(),
        principal_name: owner.name.into(),
        token_requester_principal_type: requester.kind.into(),
        token_requester_principal_name: requester.name.into(),
        issue_timestamp: token.issue_timestamp,
        expiry_timestamp: token.expiration_timestamp,
        max_timestamp: token.max_timestamp,
        token_id: token.token_id.clone(),
        hmac,
        renewers: token.renewers.iter().map(|it| renewer(tokens::principal(it))).collect(),
    }
}
