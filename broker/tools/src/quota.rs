//! The commands of `ringlog quota`.

use std::collections::BTreeMap;

use anyhow::Context;
use clap::{Args, Subcommand};
use ringlog_client::{BrokerClient, Error, check};
use ringlog_metadata::quota::{CLIENT_ID, IP, QuotaEntity, QuotaType, USER};
use ringlog_wire::api::alter_client_quotas::{
    self, AlterClientQuotasRequest, AlterClientQuotasResponse, EntityData, EntryData, OpData,
};
use ringlog_wire::api::describe_client_quotas::{
    self, ComponentData, DescribeClientQuotasRequest, DescribeClientQuotasResponse, MATCH_DEFAULT,
    MATCH_EXACT,
};
use serde_json::{Value, json};

use crate::connect::ConnectArgs;
use crate::names::check_spaces;
use crate::output::{check_complete, json_line, json_with_gaps, printable};
use crate::{table, user};

/// How the output names the default of an entity type.
const DEFAULT: &str = "(default)";

/// Which broker, and what to do.
#[derive(Args, Clone, Debug)]
pub struct QuotaArgs {
    /// How to reach the cluster.
    #[command(flatten)]
    pub connect: ConnectArgs,
    /// Print JSON
    #[arg(long, global = true)]
    pub json: bool,
    /// What to do
    #[command(subcommand)]
    pub command: QuotaCommand,
}

/// The subcommands of `ringlog quota`.
#[derive(Subcommand, Clone, Debug)]
pub enum QuotaCommand {
    /// Set quotas for a user, a client id, both of these, or an address
    Set {
        /// The clients that get the quotas.
        #[command(flatten)]
        entity: EntityArgs,
        /// A quota and its value: producer_byte_rate, consumer_byte_rate, request_percentage or
        /// controller_mutation_rate, or connection_creation_rate for an address
        #[arg(required = true, value_name = "QUOTA=VALUE", value_parser = name_and_value)]
        quotas: Vec<(String, f64)>,
    },
    /// List all quotas, or those that are set for the given user, client id or address
    List {
        /// The clients whose quotas are listed.
        #[command(flatten)]
        entity: EntityArgs,
    },
    /// Remove quotas from a user, a client id, both of these, or an address
    Delete {
        /// The clients that lose the quotas.
        #[command(flatten)]
        entity: EntityArgs,
        /// The name of a quota to remove [default: all that are set]
        #[arg(value_name = "QUOTA")]
        quotas: Vec<String>,
    },
}

/// The flags that name an entity. They are those of `kafka-configs`.
#[derive(Args, Clone, Debug)]
pub struct EntityArgs {
    /// The name of a user, without the prefix User:
    #[arg(long, value_name = "NAME", conflicts_with = "user_defaults")]
    pub user: Option<String>,
    /// Each user that has no quota of its own
    #[arg(long)]
    pub user_defaults: bool,
    /// A client id
    #[arg(
        long,
        visible_alias = "client-id",
        value_name = "ID",
        conflicts_with = "client_defaults"
    )]
    pub client: Option<String>,
    /// Each client id that has no quota of its own
    #[arg(long)]
    pub client_defaults: bool,
    /// An IP address
    #[arg(long, value_name = "ADDRESS", conflicts_with = "ip_defaults")]
    pub ip: Option<String>,
    /// Each address that has no quota of its own
    #[arg(long)]
    pub ip_defaults: bool,
}

impl EntityArgs {
    fn entity(&self) -> QuotaEntity {
        let flags = [
            (USER, &self.user, self.user_defaults),
            (CLIENT_ID, &self.client, self.client_defaults),
            (IP, &self.ip, self.ip_defaults),
        ];
        let given = flags.into_iter().filter(|(_, name, is_default)| name.is_some() || *is_default);
        QuotaEntity::new(given.map(|(kind, name, _)| (kind, name.as_deref())))
    }

    fn required(&self) -> Result<QuotaEntity, Error> {
        Some(self.entity()).filter(|entity| entity.parts().len() > 0).ok_or_else(|| {
            Error::invalid(
                "say whose quotas to change, with --user, --client, --ip, --user-defaults, \
             --client-defaults or --ip-defaults",
            )
        })
    }
}

fn name_and_value(text: &str) -> anyhow::Result<(String, f64)> {
    let pair = text.split_once('=').and_then(|(name, value)| Some((name, value.parse().ok()?)));
    let example =
        || format!("expected a quota and a number, such as {}=1000000", QuotaType::Produce.name());
    pair.map(|(name, value)| (name.to_string(), value)).with_context(example)
}

/// Runs a command, and writes its result to `out`.
///
/// # Errors
/// One sentence that says what is wrong.
pub fn run(args: &QuotaArgs, out: &mut String) -> Result<(), Error> {
    let connect = || BrokerClient::connect(&args.connect.bootstrap()?);
    let (mut client, entity, ops) = match &args.command {
        QuotaCommand::Set { entity, quotas } => {
            let set = |(key, value): &(String, f64)| OpData {
                key: key.clone(),
                value: *value,
                remove: false,
            };
            let entity = entity.required()?;
            check_names(&entity)?;
            (connect()?, entity, quotas.iter().map(set).collect())
        }
        QuotaCommand::Delete { entity, quotas } => {
            let entity = entity.required()?;
            let mut client = connect()?;
            let ops = removals(&mut client, &entity, quotas)?;
            (client, entity, ops)
        }
        QuotaCommand::List { entity } if args.json => {
            let filter = entity.entity();
            let (quotas, gaps) = args.connect.read_list(|client| list_as_json(client, &filter))?;
            *out += &json_with_gaps(&quotas, &gaps);
            return check_complete(&gaps);
        }
        QuotaCommand::List { entity } => {
            let ((), gaps) =
                args.connect.read_list(|client| list(client, &entity.entity(), out))?;
            return check_complete(&gaps);
        }
    };
    alter(&mut client, &entity, ops.clone())?;
    let whose = printable(&in_words(&entity));
    for OpData { key, value, remove } in ops {
        *out += &match (args.json, remove) {
            (true, _) => json_line(&as_json(&entity, &key, (!remove).then_some(value))),
            (false, true) => format!("removed {key} from {whose}\n"),
            (false, false) => format!("set {key}={value} for {whose}\n"),
        };
    }
    Ok(())
}

/// Refuses the names for which a quota would apply to nobody whom its author has meant.
///
/// # Errors
/// What to write instead.
pub fn check_names(entity: &QuotaEntity) -> Result<(), Error> {
    for (kind, name) in entity.parts() {
        match name {
            Some(name @ ("*" | "<default>" | DEFAULT)) => {
                return Err(Error::invalid(format!(
                    "{name} would be taken as a name. Set the quota for the default of {kind}"
                )));
            }
            Some(name) if kind == USER => user::check_name(name)?,
            Some(name) => check_spaces(name)?,
            None => {}
        }
    }
    Ok(())
}

/// An entity is an object with a name for each of its types. Null stands for the type's default.
fn as_json(entity: &QuotaEntity, name: &str, value: Option<f64>) -> Value {
    json!({"entity": BTreeMap::from_iter(entity.parts()), "name": name, "value": value})
}

/// What [`describe`] finds, as an array.
///
/// # Errors
/// As for [`describe`].
pub fn list_as_json(client: &mut BrokerClient, filter: &QuotaEntity) -> Result<Value, Error> {
    let found = describe(client, filter)?;
    Ok(found.iter().map(|(entity, name, value)| as_json(entity, name, Some(*value))).collect())
}

fn list(client: &mut BrokerClient, filter: &QuotaEntity, out: &mut String) -> Result<(), Error> {
    let row = |(entity, name, value): (QuotaEntity, String, f64)| {
        let cell = |kind| entity.name_of(kind).map_or("-", |name| name.unwrap_or(DEFAULT)).into();
        vec![cell(USER), cell(CLIENT_ID), cell(IP), name, value.to_string()]
    };
    let mut rows: Vec<Vec<String>> = describe(client, filter)?.into_iter().map(row).collect();
    rows.sort();
    out.push_str(&table::render(&["USER", "CLIENT-ID", "IP", "QUOTA", "VALUE"], &rows));
    Ok(())
}

/// The operations that remove the quotas with these `names`, or all if there are no names.
fn removals(
    client: &mut BrokerClient,
    entity: &QuotaEntity,
    names: &[String],
) -> Result<Vec<OpData>, Error> {
    let own = describe(client, entity)?.into_iter().filter(|(found, ..)| found == entity);
    let mut present: Vec<String> = own.map(|(_, name, _)| name).collect();
    if let Some(name) = names.iter().find(|name| !present.contains(name)) {
        return Err(Error::not_found(format!("{} has no quota {name}", in_words(entity))));
    }
    if present.is_empty() {
        return Err(Error::not_found(format!("{} has no quotas", in_words(entity))));
    }
    present.retain(|name| names.is_empty() || names.contains(name));
    Ok(present.into_iter().map(|key| OpData { key, value: 0.0, remove: true }).collect())
}

/// The quotas of the entities that have all parts of `filter`, as (entity, name, value).
///
/// # Errors
/// The caller lacks DescribeConfigs on the cluster.
pub fn describe(
    client: &mut BrokerClient,
    filter: &QuotaEntity,
) -> Result<Vec<(QuotaEntity, String, f64)>, Error> {
    let components = filter.parts().map(|(kind, name)| ComponentData {
        entity_type: kind.into(),
        match_type: if name.is_some() { MATCH_EXACT } else { MATCH_DEFAULT },
        r#match: name.map(String::from),
    });
    let request = DescribeClientQuotasRequest { components: components.collect(), strict: false };
    let response: DescribeClientQuotasResponse =
        client.call(&describe_client_quotas::API, &request)?;
    check(response.error_code, &response.error_message)?;
    let mut found = Vec::new();
    for entry in response.entries.unwrap_or_default() {
        let parts = entry.entity.iter().map(|it| (&*it.entity_type, it.entity_name.as_deref()));
        let entity = QuotaEntity::new(parts);
        found.extend(entry.values.into_iter().map(|it| (entity.clone(), it.key.into(), it.value)));
    }
    Ok(found)
}

/// Sets and removes quotas of one entity.
///
/// # Errors
/// A quota does not suit the entity, or the caller lacks AlterConfigs on the cluster.
pub fn alter(
    client: &mut BrokerClient,
    entity: &QuotaEntity,
    ops: Vec<OpData>,
) -> Result<(), Error> {
    alter_all(client, &[(entity.clone(), ops)])
}

/// Like [`alter`], for many entities. It ends with the first request in which one is refused.
pub(crate) fn alter_all(
    client: &mut BrokerClient,
    changes: &[(QuotaEntity, Vec<OpData>)],
) -> Result<(), Error> {
    /// This is well below the most records that a controller writes at once.
    const ENTITIES_PER_REQUEST_MAX: usize = 1000;
    for changes in changes.chunks(ENTITIES_PER_REQUEST_MAX) {
        let entries = changes.iter().map(|(entity, ops)| {
            let parts = entity.parts().map(|(kind, name)| EntityData {
                entity_type: kind.into(),
                entity_name: name.map(String::from),
            });
            EntryData { entity: parts.collect(), ops: ops.clone() }
        });
        let request = AlterClientQuotasRequest { entries: entries.collect(), validate_only: false };
        let response: AlterClientQuotasResponse =
            client.call(&alter_client_quotas::API, &request)?;
        if response.entries.len() < changes.len() {
            return Err("the broker's response lacks a result".into());
        }
        response.entries.iter().try_for_each(|it| check(it.error_code, &it.error_message))?;
    }
    Ok(())
}

/// Names an entity, for example as `user alice with client-id (default)`.
fn in_words(entity: &QuotaEntity) -> String {
    let part = |kind| Some(format!("{kind} {}", entity.name_of(kind)?.unwrap_or(DEFAULT)));
    [USER, CLIENT_ID, IP].into_iter().filter_map(part).collect::<Vec<_>>().join(" with ")
}
