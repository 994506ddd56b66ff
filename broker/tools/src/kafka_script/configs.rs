//! `kafka-configs` for topics, brokers, users and clients.

use std::collections::BTreeMap;

use clap::{ArgGroup, ArgMatches, Args, ValueEnum};
use ringlog_client::{Admin, ConfigScope, Error, Result, Setting, SettingSource};
use ringlog_metadata::quota::{CLIENT_ID, QuotaEntity, USER};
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
    Brokers,
    Users,
    Clients,
}

/// Which entities of a type are meant.
#[derive(Clone, PartialEq, Eq)]
enum EntityName {
    Named(String),
    /// The one whose settings hold for all without their own.
    Default,
    All,
}

/// The entity of a call. Only a user with a client has two parts.
type Entity = Vec<(EntityType, EntityName)>;

/// The flags of `kafka-configs`.
#[derive(Args)]
#[command(group = ArgGroup::new("action").required(true))]
#[command(group = ArgGroup::new("shortcuts").multiple(true))]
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
    /// Also show the settings that have their default value
    #[arg(long, conflicts_with = "alter")]
    all: bool,
    /// What --entity-name names. You can give both users and clients
    #[arg(long, conflicts_with = "shortcuts")]
    entity_type: Vec<EntityType>,
    /// The name or the id, once for each type. Without it, --describe shows all entities
    #[arg(long, requires = "entity_type", conflicts_with = "shortcuts")]
    entity_name: Vec<String>,
    /// The default of the type, in place of --entity-name
    #[arg(long, action = clap::ArgAction::Append, num_args = 0, default_missing_value = "true")]
    #[arg(requires = "entity_type", conflicts_with = "shortcuts")]
    entity_default: Vec<bool>,
    /// The name of the topic, without --entity-type
    #[arg(long, group = "shortcuts")]
    topic: Option<String>,
    /// The id of the broker, without --entity-type
    #[arg(long, group = "shortcuts")]
    broker: Option<String>,
    /// The name of the user, without --entity-type
    #[arg(long, group = "shortcuts")]
    user: Option<String>,
    /// The client id, without --entity-type
    #[arg(long, group = "shortcuts")]
    client: Option<String>,
    /// What to set, such as `retention.ms=1000,cleanup.policy=[compact,delete]` for a topic, and
    /// `SCRAM-SHA-512=[password=secret]` or `producer_byte_rate=1000000` for a user
    #[arg(long, group = "changes", value_name = "SETTINGS")]
    add_config: Option<String>,
    /// The settings to remove
    #[arg(long, group = "changes", value_name = "KEY,KEY", value_delimiter = ',')]
    delete_config: Vec<String>,
}

impl ConfigsArgs {
    /// As in Kafka, the names and the defaults belong to the types in the order of the flags.
    fn entity(&self, matches: &ArgMatches) -> Result<Entity> {
        let mut names = BTreeMap::new();
        let places = matches.indices_of("entity_name").into_iter().flatten();
        names.extend(places.zip(self.entity_name.iter().cloned().map(EntityName::Named)));
        for place in matches.indices_of("entity_default").into_iter().flatten() {
            names.insert(place, EntityName::Default);
        }
        if names.len() > self.entity_type.len() {
            return Err(Error::invalid("each --entity-name needs an --entity-type"));
        }
        let names = names.into_values().chain(std::iter::repeat(EntityName::All));
        let mut entity: Entity = self.entity_type.iter().copied().zip(names).collect();
        for (kind, name) in [
            (EntityType::Topics, &self.topic),
            (EntityType::Brokers, &self.broker),
            (EntityType::Users, &self.user),
            (EntityType::Clients, &self.client),
        ] {
            entity.extend(name.clone().map(|name| (kind, EntityName::Named(name))));
        }
        if self.alter && entity.iter().any(|(_, name)| *name == EntityName::All) {
            return Err(Error::invalid("--alter needs --entity-name or --entity-default"));
        }
        Ok(entity)
    }
}

/// Runs `kafka-configs`. The `matches` are those that `args` were made from.
pub fn run(args: &ConfigsArgs, matches: &ArgMatches, out: &mut String) -> Result<()> {
    use EntityType::{Brokers, Clients, Topics, Users};
    let entity = args.entity(matches)?;
    let has_quotas = match entity[..] {
        [(Topics | Brokers, _)] => false,
        [(Users | Clients, _)] | [(Users, _), (Clients, _)] | [(Clients, _), (Users, _)] => true,
        _ => return Err(Error::invalid("name one type of entity, or both users and clients")),
    };
    // The text may have a password, so the error does not quote it.
    let set = pairs(&split(args.add_config.as_deref().unwrap_or_default())?)
        .map_err(|_| Error::invalid("--add-config: expected KEY=VALUE, separated by commas"))?;
    let admin = &mut args.server.admin()?;
    let (kind, name) = &entity[0];
    if args.describe && has_quotas {
        return describe_quotas(admin, &entity, out);
    } else if args.describe {
        return describe_scopes(&scopes(admin, *kind, name)?, admin, args.all, out);
    } else if has_quotas {
        alter_quotas_or_passwords(admin, &entity, &set, &args.delete_config)?;
    } else {
        for scope in scopes(admin, *kind, name)? {
            admin.change_settings(&scope, &set, &args.delete_config)?;
        }
    }
    let noun = match kind {
        Topics => "topic",
        Brokers => "broker",
        Users => "user",
        Clients => "client",
    };
    *out += &match name {
        EntityName::Named(name) => format!("Completed updating config for {noun} {name}.\n"),
        _ => format!("Completed updating default config for {noun}s in the cluster.\n"),
    };
    Ok(())
}

/// The topics or the brokers that a name stands for.
fn scopes(admin: &mut Admin, kind: EntityType, name: &EntityName) -> Result<Vec<ConfigScope>> {
    Ok(match (kind == EntityType::Topics, name) {
        (true, EntityName::Named(name)) => vec![ConfigScope::Topic(name.clone())],
        (true, EntityName::All) => {
            admin.topic_names(true)?.into_iter().map(ConfigScope::Topic).collect()
        }
        (true, EntityName::Default) => return Err(Error::invalid("topics have no default entity")),
        (false, EntityName::Named(id)) => {
            let id = id.parse().map_err(|_| Error::invalid("the name of a broker is its id"))?;
            vec![ConfigScope::Broker(id)]
        }
        (false, EntityName::All) => {
            let brokers = admin.running_brokers()?.into_iter().map(ConfigScope::Broker);
            brokers.chain([ConfigScope::Cluster]).collect()
        }
        (false, EntityName::Default) => vec![ConfigScope::Cluster],
    })
}

fn quota_type(kind: EntityType) -> &'static str {
    if kind == EntityType::Users { USER } else { CLIENT_ID }
}

/// The parts of an entity that have a name or are the default.
fn quota_entity(entity: &Entity) -> QuotaEntity {
    let mut parts = Vec::new();
    for (kind, name) in entity {
        match name {
            EntityName::Named(name) => parts.push((quota_type(*kind), Some(name.as_str()))),
            EntityName::Default => parts.push((quota_type(*kind), None)),
            EntityName::All => {}
        }
    }
    QuotaEntity::new(parts)
}

/// As in Kafka, one call changes either passwords or quotas.
fn alter_quotas_or_passwords(
    admin: &mut Admin,
    entity: &Entity,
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
        let [(EntityType::Users, EntityName::Named(name))] = &entity[..] else {
            return Err(Error::invalid("a password belongs to one user with a name"));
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
        let entity = quota_entity(entity);
        admin.with_any(|client| quota::alter(client, &entity, quotas.clone()))
    } else {
        Err(Error::invalid("one call cannot change both passwords and quotas"))
    }
}

fn describe_quotas(admin: &mut Admin, entity: &Entity, out: &mut String) -> Result<()> {
    let filter = quota_entity(entity);
    let mut by_entity = BTreeMap::<QuotaEntity, Vec<String>>::new();
    for (found, key, value) in admin.with_any(|client| quota::describe(client, &filter))? {
        let has_all = entity.iter().all(|(kind, _)| found.name_of(quota_type(*kind)).is_some());
        if has_all && found.parts().len() == entity.len() {
            by_entity.entry(found).or_default().push(format!("{key}={value:?}"));
        }
    }
    for (found, quotas) in by_entity {
        let mut parts = Vec::new();
        for (kind, noun) in [(USER, "user-principal"), (CLIENT_ID, "client-id")] {
            match found.name_of(kind) {
                Some(Some(name)) => parts.push(format!("{noun} '{}'", printable(name))),
                Some(None) => parts.push(format!("the default {noun}")),
                None => {}
            }
        }
        *out += &format!("Quota configs for {} are {}\n", parts.join(", "), quotas.join(", "));
    }
    match &entity[..] {
        [(EntityType::Users, EntityName::Named(name))] => describe_passwords(admin, &[name], out),
        [(EntityType::Users, EntityName::All)] => describe_passwords(admin, &[], out),
        _ => Ok(()),
    }
}

/// Describes the passwords of the users with these names, or of all users.
fn describe_passwords(admin: &mut Admin, names: &[&str], out: &mut String) -> Result<()> {
    for found in admin.with_any(|client| user::describe(client, names))? {
        let mut passwords = Vec::new();
        for info in &found.credential_infos {
            if let Some(hash) = ScramHash::with_id(info.mechanism) {
                let mechanism = SaslMechanism::Scram(hash).name();
                passwords.push(format!("{mechanism}=iterations={}", info.iterations));
            }
        }
        let (name, passwords) = (printable(&found.user), passwords.join(", "));
        *out += &format!("SCRAM credential configs for user-principal '{name}' are {passwords}\n");
    }
    Ok(())
}

fn describe_scopes(
    scopes: &[ConfigScope],
    admin: &mut Admin,
    shows_all: bool,
    out: &mut String,
) -> Result<()> {
    let topics = scopes.iter().filter_map(|scope| match scope {
        ConfigScope::Topic(name) => Some(name.clone()),
        _ => None,
    });
    let mut of_topics = admin.topic_settings(&Vec::from_iter(topics));
    for scope in scopes {
        let of_topic =
            if let ConfigScope::Topic(name) = scope { of_topics.remove(name) } else { None };
        let settings = of_topic.unwrap_or_else(|| admin.settings(scope))?;
        describe_settings(scope, &settings, shows_all, out);
    }
    Ok(())
}

fn describe_settings(scope: &ConfigScope, settings: &[Setting], shows_all: bool, out: &mut String) {
    let own_source = match scope {
        ConfigScope::Topic(_) => SettingSource::Topic,
        ConfigScope::Broker(_) => SettingSource::Broker,
        _ => SettingSource::Cluster,
    };
    *out += &match scope {
        ConfigScope::Cluster => "Default configs for brokers in the cluster are:\n".into(),
        _ if shows_all => format!("All configs for {scope} are:\n"),
        _ => format!("Dynamic configs for {scope} are:\n"),
    };
    for setting in settings.iter().filter(|setting| shows_all || setting.source == own_source) {
        let value = printable(setting.value.as_deref().unwrap_or("null"));
        *out += &format!("  {}={value} sensitive={}\n", setting.name, setting.is_sensitive);
    }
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
