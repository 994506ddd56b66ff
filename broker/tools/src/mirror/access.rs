//! `ringlog mirror copy-access` and `copy-acls`. They copy once, with their user's own rights here.
//! So a source never decides by itself who may do what in this cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use clap::Args;
use ringlog_client::{Admin, ConfigScope, Error, Result, counted};
use ringlog_config::MirrorLogins;
use ringlog_metadata::access::acls::ALLOW;
use ringlog_metadata::mirror::{ImportedCredential, MirrorChange};
use ringlog_mirror::group_settings::{self, GroupSettings};
use ringlog_mirror::rights::{self, AclBinding, Quotas};
use ringlog_mirror::status::MirrorStatus;
use ringlog_mirror::{cluster, source};
use ringlog_wire::api::alter_client_quotas::OpData;

use super::credentials;
use crate::acl::{self, Acl};
use crate::output::{confirm, printable, say};
use crate::quota;

/// The users of one request. Their keys take up to a few MB as JSON.
const USERS_PER_REQUEST_MAX: usize = 250;

#[derive(Args, Clone, Debug)]
pub(super) struct SourceArgs {
    /// The mirror's name
    pub name: String,
    /// The file with the login for the source on this machine [default: the mirror's]
    #[arg(long, value_name = "FILE")]
    source_config: Option<String>,
}

#[derive(Args, Clone, Debug)]
pub(super) struct CopyArgs {
    #[command(flatten)]
    pub source: SourceArgs,
    /// Do not ask
    #[arg(long)]
    pub yes: bool,
}

/// What this cluster lacks.
#[derive(Default, PartialEq)]
struct MissingAccess {
    acls: Vec<AclBinding>,
    quotas: Quotas,
    group_settings: GroupSettings,
    credentials: Vec<ImportedCredential>,
}

impl SourceArgs {
    pub fn connect(&self, status: &MirrorStatus) -> Result<Admin> {
        let mut mirror = status.mirror.clone();
        mirror.source_config = self.source_config.clone().or(mirror.source_config);
        // The file's own addresses keep the cluster from sending this user's login elsewhere.
        let logins = MirrorLogins(mirror.source_config.iter().map(PathBuf::from).collect());
        let mut source =
            Admin::connect(&source::bootstrap(&logins, &mirror)?).map_err(source::explain)?;
        source::check_identity(&mut source, &mirror).map(|()| source)
    }
}

pub(super) fn copy_acls(admin: &mut Admin, args: &CopyArgs) -> Result<()> {
    let status = cluster::status(admin, &args.source.name)?;
    let acls = rights::missing_acls(&mut args.source.connect(&status)?, admin, &status)?;
    if acls.is_empty() {
        say("This cluster has all ACLs that concern the mirror.");
        return Ok(());
    }
    MissingAccess { acls, ..MissingAccess::default() }.add(admin, args)
}

pub(super) fn copy_all(
    admin: &mut Admin,
    args: &CopyArgs,
    users_from: Option<&Path>,
) -> Result<()> {
    let status = cluster::status(admin, &args.source.name)?;
    let source = &mut args.source.connect(&status)?;
    let mut missing = MissingAccess {
        acls: rights::missing_acls(source, admin, &status)?,
        quotas: rights::missing_quotas(source, admin)?,
        group_settings: group_settings::missing(source, admin, &status)?,
        credentials: Vec::new(),
    };
    let mut users = rights::missing_users(source, admin)?;
    if let Some(path) = users_from {
        missing.credentials = credentials_of(admin, &users, path)?;
        for credential in &missing.credentials {
            users.remove(&credential.name);
        }
    }
    if missing == MissingAccess::default() {
        say("This cluster has all ACLs, quotas and settings of groups that concern the mirror.");
    } else {
        missing.add(admin, args)?;
    }
    if users.is_empty() {
        return Ok(());
    }
    let why = match users_from {
        None => "their keys need --users-from, or add them with `ringlog user add`",
        Some(_) => "the file lacks them, or they exist here and need `ringlog user delete` first",
    };
    let names = Vec::from_iter(users).join(", ");
    Err(Error::refused(format!("these users were not copied, because {why}: {names}")))
}

/// The credentials of those `users` that this cluster does not have at all. The file may be old, so
/// a user that the source no longer has is left out.
fn credentials_of(
    admin: &mut Admin,
    users: &BTreeSet<String>,
    path: &Path,
) -> Result<Vec<ImportedCredential>> {
    let mut credentials = credentials::read(path)
        .map_err(|why| Error::invalid(format!("--users-from {}: {why}", path.display())))?;
    let present = admin.with_any(|client| crate::user::describe(client, &[]))?;
    let present = BTreeSet::from_iter(present.iter().map(|result| result.user.as_str()));
    credentials.retain(|it| users.contains(&it.name) && !present.contains(it.name.as_str()));
    Ok(credentials)
}

impl MissingAccess {
    /// Shows everything, asks, and adds it. If the command is cut off, nobody has a right that the
    /// source denies, and no user can log in before its limits are here.
    fn add(mut self, admin: &mut Admin, args: &CopyArgs) -> Result<()> {
        self.acls.sort_by_key(|acl| acl.permission_type == ALLOW);
        let acls = Vec::from_iter(self.acls.iter().map(|it| {
            let numbers = [it.resource_type, it.pattern_type, it.operation, it.permission_type];
            acl::row(numbers, [&it.resource_name, &it.principal, &it.host])
        }));
        let users = Vec::from_iter(self.credentials.chunk_by(|one, other| one.name == other.name));
        if !acls.is_empty() {
            say(acl::table(acls.iter().cloned()).trim_end());
            say("A principal gets these rights here if it has the same name.");
        }
        for ((entity, name), value) in &self.quotas {
            say(&printable(&format!("quota {name}={value} for {entity}")));
        }
        for (group, settings) in &self.group_settings {
            for (name, value) in settings {
                say(&printable(&format!("setting {name}={value} for group {group}")));
            }
        }
        if !self.quotas.is_empty() || !self.group_settings.is_empty() {
            say("These values replace any that this cluster has.");
        }
        for credentials in &users {
            say(&printable(&format!(
                "user {}, with its password in the file",
                credentials[0].name
            )));
        }
        confirm("Add these?", args.yes)?;

        for acls in acls.chunk_by(|one, other| one.permission == other.permission) {
            admin.with_any(|client| Acl::add_all(client, acls))?;
        }
        let quotas = Vec::from_iter(&self.quotas);
        let entities = quotas.chunk_by(|(one, _), (other, _)| one.0 == other.0).map(|of_entity| {
            let set = |((_, key), value): &(&(_, String), &f64)| OpData {
                key: key.clone(),
                value: **value,
                remove: false,
            };
            (of_entity[0].0.0.clone(), of_entity.iter().map(set).collect())
        });
        let entities = Vec::from_iter(entities);
        admin.with_any(|client| quota::alter_all(client, &entities))?;
        for (group, settings) in &self.group_settings {
            admin.change_settings(&ConfigScope::Group(group.clone()), settings, &[])?;
        }
        for users in users.chunks(USERS_PER_REQUEST_MAX) {
            cluster::alter(admin, &args.source.name, &MirrorChange::ImportUsers(users.concat()))?;
        }

        let counts = [
            (acls.len(), "ACL", "ACLs"),
            (quotas.len(), "quota", "quotas"),
            (self.group_settings.values().map(|it| it.len()).sum(), "setting", "settings"),
            (users.len(), "user", "users"),
        ];
        let added = counts.into_iter().filter(|(count, ..)| *count > 0);
        let added = Vec::from_iter(added.map(|(count, one, many)| counted(count, one, many)));
        say(&format!("added {}", added.join(", ")));
        Ok(())
    }
}
