//! `kafka-configs` for topics and users.

use std::collections::BTreeMap;

use clap::{ArgGroup, Args, ValueEnum};
use ringlog_client::{Admin, ConfigScope, Error, Result, SettingSource};
use ringlog_metadata::quota::{QuotaEntity, USER};
use ringlog_wire::api::alter_client_quotas::OpData;
use ringlog_wire::api::alter_user_scram_credentials::{
    AlterUserScramCredentialsRequest, ScramCredentialDeletion,
};
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::scram::ScramHash;

use super::connect::ServerArgs;
use super::scram;
use crate::output::printable;
use crate::settings::pairs;
use crate::{quota, user};

#[derive(ValueEnum, Clone, Copy, PartialEq, Eq)]
enum EntityType {
    Topics,
    Users,
}

/// The flags of `kafka-configs`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
#[command(group = ArgGroup::new("name").required(true))]
#[command(group = ArgGroup::new("changes").multiple(true).conflicts_with("describe"))]
pub struct ConfigsArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Change settings
    #[arg(long, group = "action", requires = "changes")]
    alter: bool,
    /// Show the settings that were changed
    #[arg(long, group = "action")]
    describe: bool,
    /// What --entity-name names
    #[arg(long, conflicts_with_all = ["topic", "user"])]
    entity_type: Option<EntityType>,
    /// The name of the topic or the user
    #[arg(long, group = "name", requires = "entity_type")]
    entity_name: Option<String>,
    /// The name of the topic, without --entity-type
    #[arg(long, group = "name")]
    topic: Option<String>,
    /// The name of the user, without --entity-type
    #[arg(long, group = "name")]
    user: Option<String>,
    /// What to set, such as `retention.ms=1000,cleanup.policy=[compact,delete]` for a topic, and
    /// `SCRAM-SHA-512=[password=secret]` or `producer_byte_rate=1000000` for a user
    #[arg(long, group = "changes", value_name = "SETTINGS")]
    add_config: Option<String>,
    /// The settings to remove
    #[arg(long, group = "changes", value_name = "KEY,KEY", value_delimiter = ',')]
    delete_config: Vec<String>,
}

/// Runs `kafka-configs`.
pub fn run(args: &ConfigsArgs, out: &mut String) -> Result<()> {
    let names = [&args.entity_name, &args.topic, &args.user];
    let name = names.into_iter().flatten().next().expect("clap demands a name");
    let is_user = args.user.is_some() || args.entity_type == Some(EntityType::Users);
    // The text may have a password, so the error does not quote it.
    let set = pairs(&split(args.add_config.as_deref().unwrap_or_default())?)
        .map_err(|_| Error::invalid("--add-config: expected KEY=VALUE, separated by commas"))?;
    let admin = &mut args.server.admin()?;
    match (args.alter, is_user) {
        (true, true) => {
            alter_user(admin, name, &set, &args.delete_config)?;
            *out += &format!("Completed updating config for user {name}.\n");
        }
        (true, false) => {
            admin.change_settings(&ConfigScope::Topic(name.clone()), &set, &args.delete_config)?;
            *out += &format!("Completed updating config for topic {name}.\n");
        }
        (false, true) => describe_user(admin, name, out)?,
        (false, false) => describe_topic(admin, name, out)?,
    }
    Ok(())
}

/// As in Kafka, one call changes either passwords or quotas.
fn alter_user(
    admin: &mut Admin,
    name: &str,
    set: &BTreeMap<String, String>,
    deleted: &[String],
) -> Result<()> {
    let mut passwords = Vec::new();
    let mut quotas = Vec::new();
    let changes = set.iter().map(|(key, value)| (key, Some(value)));
    for (key, value) in changes.chain(deleted.iter().map(|key| (key, None))) {
        let Some(hash) = scram::hash_named(key) else {
            let number = value.map_or(Ok(0.0), |it| it.parse());
            let number = number.map_err(|_| Error::invalid(format!("{key}: expected a number")))?;
            quotas.push(OpData { key: key.clone(), value: number, remove: value.is_none() });
            continue;
        };
        let mut request = AlterUserScramCredentialsRequest::default();
        match value {
            Some(value) => request.upsertions.push(scram::of_setting(name, hash, value)?),
            None => {
                let deletion = ScramCredentialDeletion { name: name.into(), mechanism: hash.id() };
                request.deletions.push(deletion);
            }
        }
        passwords.push(request);
    }
    if passwords.len() > 1 && passwords.iter().any(|it| !it.deletions.is_empty()) {
        // Each password needs its own request, and a deletion can fail after the others.
        Err(Error::invalid("delete a password in a call of its own"))
    } else if quotas.is_empty() {
        passwords.iter().try_for_each(|it| admin.with_any(|client| user::alter(client, it.clone())))
    } else if passwords.is_empty() {
        let entity = QuotaEntity::new([(USER, Some(name))]);
        admin.with_any(|client| quota::alter(client, &entity, quotas.clone(), &mut String::new()))
    } else {
        Err(Error::invalid("one call cannot change both passwords and quotas"))
    }
}

fn describe_user(admin: &mut Admin, name: &str, out: &mut String) -> Result<()> {
    let entity = QuotaEntity::new([(USER, Some(name))]);
    let quotas = admin.with_any(|client| quota::describe(client, &entity))?;
    let quotas = quotas.iter().filter(|(found, ..)| *found == entity);
    let quotas = Vec::from_iter(quotas.map(|(_, key, value)| format!("{key}={value:?}")));
    let users = admin.with_any(|client| user::describe(client, &[name]))?;
    let passwords = users.iter().flat_map(|it| &it.credential_infos).filter_map(|it| {
        let mechanism = SaslMechanism::Scram(ScramHash::with_id(it.mechanism)?).name();
        Some(format!("{mechanism}=iterations={}", it.iterations))
    });
    for (kind, list) in [("Quota", quotas), ("SCRAM credential", passwords.collect())] {
        if !list.is_empty() {
            let list = list.join(", ");
            *out += &format!("{kind} configs for user-principal '{name}' are {list}\n");
        }
    }
    Ok(())
}

fn describe_topic(admin: &mut Admin, name: &str, out: &mut String) -> Result<()> {
    let settings = admin.settings(&ConfigScope::Topic(name.into()))?;
    *out += &format!("Dynamic configs for topic {name} are:\n");
    for it in settings.into_iter().filter(|it| it.source == SettingSource::Topic) {
        let value = printable(&it.value.unwrap_or_default());
        *out += &format!("  {}={value} sensitive=false\n", it.name);
    }
    Ok(())
}

/// Splits a list at the commas that are outside of square brackets, and removes the brackets.
fn split(list: &str) -> Result<Vec<String>> {
    let mut is_in_brackets = false;
    let parts = list.split_terminator(|character| {
        if matches!(character, '[' | ']') {
            is_in_brackets = character == '[';
        }
        character == ',' && !is_in_brackets
    });
    let parts = parts.map(|part| part.replace(['[', ']'], "")).collect();
    if is_in_brackets { Err(Error::invalid("--add-config: a ] is missing")) } else { Ok(parts) }
}
