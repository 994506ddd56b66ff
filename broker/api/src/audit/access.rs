//! The audit lines about ACLs, users and delegation tokens.
//!
//! Invariant: no salt, key or HMAC reaches a line.

use std::fmt::{self, Display};

use ringlog_metadata::access::acls::{ALLOW, ANY, Acl, DENY, LITERAL, MATCH, PREFIXED};
use ringlog_metadata::access::{AclOperation, ResourceKind};
use ringlog_metrics::audit::{Change, Outcome};
use ringlog_wire::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, AlterUserScramCredentialsResponse,
};
use ringlog_wire::api::create_acls::{CreateAclsRequest, CreateAclsResponse};
use ringlog_wire::api::create_delegation_token::CreateDelegationTokenResponse;
use ringlog_wire::api::delete_acls::{DeleteAclsFilter, DeleteAclsRequest, DeleteAclsResponse};
use ringlog_wire::api::expire_delegation_token::ExpireDelegationTokenResponse;
use ringlog_wire::api::renew_delegation_token::RenewDelegationTokenResponse;
use ringlog_wire::sasl::scram::ScramHash;
use ringlog_wire::{DecodeError, Uuid};

use super::exchange::{Exchange, Outcomes};

/// Stands for a part of a filter that matches everything.
const ANY_TEXT: &str = "<any>";

/// The resource of an ACL, as in `Topic:orders`.
struct AclResource<'a>(&'a Acl);

impl Display for AclResource<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { resource_type, resource_name, .. } = self.0;
        match ResourceKind::from_code(*resource_type) {
            Some(kind) => write!(out, "{}:{resource_name}", kind.name()),
            None => write!(out, "{}:{resource_name}", unnamed(*resource_type)),
        }
    }
}

/// The rest of an ACL, as in `allow Write to User:alice from * (literal)`.
struct AclRule<'a>(&'a Acl);

impl Display for AclRule<'_> {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Acl { pattern_type, principal, host, operation, permission_type, .. } = self.0;
        let permission = match *permission_type {
            ALLOW => "allow",
            DENY => "deny",
            code => unnamed(code),
        };
        let pattern = match *pattern_type {
            LITERAL => "literal",
            PREFIXED => "prefixed",
            MATCH => "match",
            code => unnamed(code),
        };
        match AclOperation::from_code(*operation) {
            Some(operation) => write!(out, "{permission} {operation:?}")?,
            None => write!(out, "{permission} {}", unnamed(*operation))?,
        }
        write!(out, " to {principal} from {host} ({pattern})")
    }
}

/// The text for a number that no ACL may have.
fn unnamed(code: i8) -> &'static str {
    if code == ANY { ANY_TEXT } else { "<invalid>" }
}

pub(super) fn create_acls(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: CreateAclsRequest = exchange.request()?;
    let results = exchange.response::<CreateAclsResponse>().unwrap_or_default().results;
    let mut outcomes = Outcomes::new(results.iter().map(|result| result.error_code).enumerate());
    for (index, creation) in request.creations.into_iter().enumerate() {
        let acl = Acl {
            id: Uuid::ZERO,
            resource_type: creation.resource_type,
            resource_name: creation.resource_name,
            pattern_type: creation.resource_pattern_type,
            principal: creation.principal,
            host: creation.host,
            operation: creation.operation,
            permission_type: creation.permission_type,
        };
        exchange.record(Change {
            action: "add-acl",
            resource: &AclResource(&acl),
            old: &"",
            new: &AclRule(&acl),
            outcome: outcomes.next(&index),
        });
    }
    Ok(())
}

pub(super) fn delete_acls(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: DeleteAclsRequest = exchange.request()?;
    let response = exchange.response::<DeleteAclsResponse>().unwrap_or_default();
    let mut results = response.filter_results.into_iter();
    let record = |acl: Acl, outcome| {
        exchange.record(Change {
            action: "delete-acl",
            resource: &AclResource(&acl),
            old: &AclRule(&acl),
            new: &"",
            outcome,
        });
    };
    for filter in request.filters {
        let Some(result) = results.next() else {
            record(as_acl(filter), Outcome::Unknown);
            continue;
        };
        if result.matching_acls.is_empty() {
            record(as_acl(filter), Outcome::of(result.error_code).unchanged_if(true));
        }
        for found in result.matching_acls {
            let acl = Acl {
                id: Uuid::ZERO,
                resource_type: found.resource_type,
                resource_name: found.resource_name,
                pattern_type: found.pattern_type,
                principal: found.principal,
                host: found.host,
                operation: found.operation,
                permission_type: found.permission_type,
            };
            record(acl, Outcome::of(found.error_code));
        }
    }
    Ok(())
}

/// A filter in the form of an ACL, for the line of a deletion that names no ACL.
fn as_acl(filter: DeleteAclsFilter) -> Acl {
    Acl {
        id: Uuid::ZERO,
        resource_type: filter.resource_type_filter,
        resource_name: filter.resource_name_filter.as_deref().unwrap_or(ANY_TEXT).into(),
        pattern_type: filter.pattern_type_filter,
        principal: filter.principal_filter.as_deref().unwrap_or(ANY_TEXT).into(),
        host: filter.host_filter.as_deref().unwrap_or(ANY_TEXT).into(),
        operation: filter.operation,
        permission_type: filter.permission_type,
    }
}

/// What may be said about a SCRAM credential.
fn credential(mechanism: i8, iterations: i32) -> String {
    let name = match ScramHash::with_id(mechanism) {
        Some(ScramHash::Sha256) => "SCRAM-SHA-256",
        Some(ScramHash::Sha512) => "SCRAM-SHA-512",
        None => "<invalid>",
    };
    format!("mechanism={name} iterations={iterations}")
}

pub(super) fn change_users(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let request: AlterUserScramCredentialsRequest = exchange.request()?;
    let response = exchange.response::<AlterUserScramCredentialsResponse>().unwrap_or_default();
    let mut outcomes =
        Outcomes::new(response.results.iter().map(|result| (&result.user, result.error_code)));
    let old_credential = |name: &str, mechanism| {
        let old = exchange.before.security.scram_credential(name, mechanism)?;
        Some(credential(mechanism, old.iterations))
    };
    for deletion in &request.deletions {
        exchange.record(Change {
            action: "delete-user",
            resource: &format_args!("User:{}", deletion.name),
            old: &old_credential(&deletion.name, deletion.mechanism).unwrap_or_default(),
            new: &"",
            outcome: outcomes.next(&&deletion.name),
        });
    }
    for upsertion in &request.upsertions {
        let old = old_credential(&upsertion.name, upsertion.mechanism);
        exchange.record(Change {
            action: if old.is_some() { "change-password" } else { "add-user" },
            resource: &format_args!("User:{}", upsertion.name),
            old: &old.unwrap_or_default(),
            new: &credential(upsertion.mechanism, upsertion.iterations),
            outcome: outcomes.next(&&upsertion.name),
        });
    }
    Ok(())
}

/// `token_id` is public, as the user name of the token's logins. It is empty if it is not known.
fn record_token(
    exchange: &Exchange<'_>,
    action: &'static str,
    token_id: &str,
    new: &dyn Display,
    outcome: Outcome,
) {
    exchange.record(Change {
        action,
        resource: &format_args!("DelegationToken:{token_id}"),
        old: &"",
        new: if outcome == Outcome::Done { new } else { &"" },
        outcome,
    });
}

pub(super) fn create_token(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let token = exchange.response::<CreateDelegationTokenResponse>().unwrap_or_default();
    let new = format_args!(
        "owner={}:{} expiry-ms={}",
        token.principal_type, token.principal_name, token.expiry_timestamp_ms
    );
    let outcome = exchange.outcome::<CreateDelegationTokenResponse>();
    record_token(exchange, "create-token", &token.token_id, &new, outcome);
    Ok(())
}

/// The request names its token only by the secret HMAC, so the line cannot name it.
pub(super) fn renew_token(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let response = exchange.response::<RenewDelegationTokenResponse>().unwrap_or_default();
    let new = format_args!("expiry-ms={}", response.expiry_timestamp_ms);
    let outcome = exchange.outcome::<RenewDelegationTokenResponse>();
    record_token(exchange, "renew-token", "", &new, outcome);
    Ok(())
}

/// Like [`renew_token`].
pub(super) fn expire_token(exchange: &Exchange<'_>) -> Result<(), DecodeError> {
    let response = exchange.response::<ExpireDelegationTokenResponse>().unwrap_or_default();
    let new = format_args!("expiry-ms={}", response.expiry_timestamp_ms);
    let outcome = exchange.outcome::<ExpireDelegationTokenResponse>();
    record_token(exchange, "expire-token", "", &new, outcome);
    Ok(())
}
