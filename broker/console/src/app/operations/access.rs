//! The operations of the page "Access": users, ACLs and quotas. They do what the commands
//! `ringlog user`, `ringlog acl` and `ringlog quota` do.

use std::collections::BTreeMap;

use ringlog_client::Admin;
use ringlog_metadata::access::Principal;
use ringlog_metadata::quota::QuotaEntity;
use ringlog_tools::acl::Acl;
use ringlog_tools::{quota, user};
use ringlog_wire::api::alter_client_quotas::OpData;
use ringlog_wire::sasl::Secret;
use serde::Deserialize;

use super::{ConsoleCall, NameParameter, OperationResult, json};
use crate::app::problem::{ConsoleError, parse};

pub(super) fn users(admin: &mut Admin, _: &ConsoleCall<'_>) -> OperationResult {
    json(admin.with_any(user::list)?)
}

pub(super) fn save_user(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Form {
        name: String,
        password: String,
        is_new: bool,
    }
    let Form { name, password, is_new } = parse(call.body)?;
    if password.is_empty() {
        return Err(ConsoleError::invalid("The password must not be empty."));
    }
    let password = Secret::from(password);
    let saved = admin.with_any(|client| {
        if is_new {
            user::add(client, &name, || Ok(password.clone()))
        } else {
            user::change_password(client, &name, || Ok(password.clone()))
        }
    });
    let action = if is_new { "add-user" } else { "change-password" };
    call.audited(action, &Principal::user(&name), saved)
}

pub(super) fn delete_user(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let NameParameter { name } = parse(call.body)?;
    let deleted = admin.with_any(|client| user::delete(client, &name));
    call.audited("delete-user", &Principal::user(&name), deleted)
}

pub(super) fn add_acl(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let acl: Acl = parse(call.body)?;
    acl.check()?;
    let result = admin.with_any(|client| acl.add(client));
    call.audited("add-acl", &format_args!("{}:{}", acl.resource, acl.name), result)
}

pub(super) fn delete_acl(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    let acl: Acl = parse(call.body)?;
    let result = admin.with_any(|client| acl.delete(client));
    call.audited("delete-acl", &format_args!("{}:{}", acl.resource, acl.name), result)
}

pub(super) fn quotas(admin: &mut Admin, _: &ConsoleCall<'_>) -> OperationResult {
    json(admin.with_any(|client| quota::list_as_json(client, &QuotaEntity::new([])))?)
}

/// Sets a quota, or removes it if the value is null.
pub(super) fn change_quota(admin: &mut Admin, call: &ConsoleCall<'_>) -> OperationResult {
    #[derive(Deserialize)]
    struct Change {
        entity: BTreeMap<String, Option<String>>,
        name: String,
        value: Option<f64>,
    }
    let Change { entity, name, value } = parse(call.body)?;
    let entity =
        QuotaEntity::new(entity.iter().map(|(kind, name)| (kind.as_str(), name.as_deref())));
    let change = OpData { key: name, value: value.unwrap_or_default(), remove: value.is_none() };
    if !change.remove {
        quota::check_names(&entity)?;
    }
    let altered = admin.with_any(|client| quota::alter(client, &entity, vec![change.clone()]));
    call.audited("change-quota", &format_args!("Quota:{entity}"), altered)
}
