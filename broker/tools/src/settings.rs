//! `ringlog settings` and `ringlog log-level` show and change what `kafka-configs` does.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use ringlog_client::{Admin, ConfigScope, Error, GapKind, Result, Setting, SettingSource};
use ringlog_metadata::{group_config, mistaken_names, no_effect, topic_config};
use serde_json::json;

use crate::connect::ConnectArgs;
use crate::output::{check_complete, json_line, json_with_gaps, printable, warn};
use crate::table;

/// The arguments of `ringlog settings`.
#[derive(Args, Clone, Debug)]
pub struct SettingsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// Print JSON. A list then has the documentation of each setting
    #[arg(long, global = true)]
    json: bool,
    #[command(subcommand)]
    command: SettingsCommand,
}

#[derive(Subcommand, Clone, Debug)]
enum SettingsCommand {
    /// Show the settings that somebody has set, with their effective values and their sources
    List {
        #[command(flatten)]
        scope: ScopeArgs,
        /// Show only the settings whose names contain this text, also those with their defaults
        #[arg(value_name = "TEXT")]
        filter: Option<String>,
        /// Also show the settings that have their defaults
        #[arg(long)]
        all: bool,
    },
    /// Change settings. The change takes effect at once, and survives restarts
    Set {
        #[command(flatten)]
        scope: ScopeArgs,
        /// A setting and its value, such as log.retention.ms=86400000
        #[arg(required = true, value_name = "KEY=VALUE")]
        settings: Vec<String>,
    },
    /// Remove settings, so that the next source applies
    Delete {
        #[command(flatten)]
        scope: ScopeArgs,
        /// The name of a setting
        #[arg(required = true, value_name = "KEY")]
        names: Vec<String>,
    },
}

#[derive(Args, Clone, Debug)]
#[group(required = true, multiple = false)]
struct ScopeArgs {
    /// The settings of the broker with this id
    #[arg(long, value_name = "ID")]
    broker: Option<i32>,
    /// The defaults of all brokers that can change while they run
    #[arg(long)]
    cluster: bool,
    /// The settings of this topic
    #[arg(long)]
    topic: Option<String>,
    /// The settings of this group
    #[arg(long)]
    group: Option<String>,
}

impl ScopeArgs {
    fn get(&self) -> ConfigScope {
        let named = self
            .topic
            .clone()
            .map(ConfigScope::Topic)
            .or(self.group.clone().map(ConfigScope::Group));
        named.or(self.broker.map(ConfigScope::Broker)).unwrap_or(ConfigScope::Cluster)
    }
}

/// The arguments of `ringlog log-level`.
#[derive(Args, Clone, Debug)]
pub struct LogLevelArgs {
    #[command(flatten)]
    connect: ConnectArgs,
    /// The id of a broker. You can repeat this flag [default: all running brokers]
    #[arg(long, value_name = "ID", value_delimiter = ',')]
    broker: Vec<i32>,
    /// A level from TRACE to FATAL for the root logger, or LOGGER=LEVEL for another. After
    /// LOGGER=, that one follows the root again. Without any, the command shows the levels
    #[arg(value_name = "[LOGGER=]LEVEL")]
    levels: Vec<String>,
    /// Print JSON
    #[arg(long)]
    json: bool,
}

/// Reads arguments of the form `KEY=VALUE`.
pub(crate) fn pairs(texts: &[String]) -> Result<BTreeMap<String, String>> {
    let mut pairs = BTreeMap::new();
    for text in texts {
        let pair = text.split_once('=').filter(|(key, _)| !key.trim().is_empty());
        let (key, value) =
            pair.ok_or_else(|| Error::invalid(format!("expected KEY=VALUE, found {text:?}")))?;
        let (key, value) = (key.trim(), value.trim());
        if pairs.insert(key.into(), value.into()).is_some_and(|earlier: String| earlier != value) {
            return Err(Error::invalid(format!("{key} is given twice. Remove one of the values")));
        }
    }
    Ok(pairs)
}

/// Checks a change without making it. Brokers store and delete names that they do not know, which
/// would turn a typing error into a success.
///
/// # Errors
/// A name is that of no setting, or the cluster would refuse the change.
pub fn check_change(
    admin: &mut Admin,
    scope: &ConfigScope,
    set: &BTreeMap<String, String>,
    delete: &[String],
) -> Result<()> {
    let is_of_brokers = matches!(scope, ConfigScope::Broker(_) | ConfigScope::Cluster);
    let is_unknown = |name: &&String| match scope {
        ConfigScope::Broker(_) | ConfigScope::Cluster => no_effect::is_unknown_to_brokers(name),
        ConfigScope::Topic(_) => topic_config::find(name).is_none(),
        ConfigScope::Group(_) => group_config::find(name).is_none(),
        ConfigScope::Loggers(_) => false,
    };
    // Changing log levels is no request to the controller, and the broker checks each name.
    if matches!(scope, ConfigScope::Loggers(_)) {
        return Ok(());
    }
    admin.validate_settings(scope, set, delete)?;
    if let Some(name) = set.keys().filter(|_| is_of_brokers).find(is_unknown) {
        let why = mistaken_names::explain(name);
        return Err(Error::invalid(format!("{name}: {why}. For a plugin, use kafka-configs")));
    }
    for name in delete.iter().filter(is_unknown) {
        if admin.settings(scope)?.iter().all(|setting| setting.name != *name) {
            return Err(Error::invalid(format!("{scope} has no setting {name}. Correct the name")));
        }
    }
    Ok(())
}

/// Says which of the settings that were just `set` do not change what a broker does.
fn warn_of_idle_settings(scope: &ConfigScope, set: &BTreeMap<String, String>) {
    for name in set.keys() {
        let why = match scope {
            ConfigScope::Broker(_) | ConfigScope::Cluster => no_effect::of_broker(name),
            ConfigScope::Topic(_) => no_effect::of_topic(name),
            ConfigScope::Group(_) => no_effect::of_group(name),
            ConfigScope::Loggers(_) => None,
        };
        if why.is_some() {
            warn(&format!("{name} is stored, but only Apache Kafka's brokers obey it"));
        }
    }
}

/// A sentence about each broker whose own value keeps a change of the cluster's defaults from it.
pub fn overrides(
    admin: &mut Admin,
    scope: &ConfigScope,
    set: &BTreeMap<String, String>,
    delete: &[String],
) -> Vec<String> {
    if *scope != ConfigScope::Cluster {
        return Vec::new();
    }
    let overriding = admin.overriding_brokers(&Vec::from_iter(set.keys().chain(delete)));
    let sentences = overriding.into_iter().map(|(id, name)| {
        let remedy = format!("`ringlog settings delete --broker {id} {name}`");
        format!("broker {id} keeps its own value, until you run {remedy}")
    });
    sentences.collect()
}

/// Runs `ringlog settings`, and writes its result to `out`.
///
/// # Errors
/// One sentence that says what is wrong.
pub fn run(args: &SettingsArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    let (scope, set, delete) = match &args.command {
        SettingsCommand::List { scope, filter, all } => {
            admin.note_staleness();
            let mut settings = admin.settings(&scope.get())?;
            settings.retain(|it| match filter {
                Some(text) => it.name.contains(text),
                None => *all || it.source != SettingSource::Default,
            });
            *out +=
                &if args.json { json_with_gaps(&settings, &admin.gaps) } else { list(&settings) };
            return check_complete(&admin.gaps);
        }
        SettingsCommand::Set { scope, settings } => (scope.get(), pairs(settings)?, &[][..]),
        SettingsCommand::Delete { scope, names } => (scope.get(), BTreeMap::new(), &names[..]),
    };
    check_change(admin, &scope, &set, delete)?;
    admin.change_settings(&scope, &set, delete)?;
    warn_of_idle_settings(&scope, &set);
    let overrides = overrides(admin, &scope, &set, delete);
    overrides.iter().for_each(|sentence| warn(sentence));
    *out += &if args.json {
        // A value may be a password.
        let names = Vec::from_iter(set.keys());
        let mut object = json!({"scope": scope.to_string(), "set": names, "deleted": delete});
        if !overrides.is_empty() {
            object["overrides"] = json!(overrides);
        }
        json_with_gaps(&object, &admin.gaps)
    } else {
        printable(&format!("updated the settings of {scope}")) + "\n"
    };
    Ok(())
}

fn list(settings: &[Setting]) -> String {
    let row = |it: &Setting| {
        let source = match it.source {
            SettingSource::Topic => "topic",
            SettingSource::Group => "group",
            SettingSource::Broker | SettingSource::Logger => "broker",
            SettingSource::Cluster => "cluster",
            SettingSource::BrokerFile => "start of the broker",
            SettingSource::Default => "default",
            SettingSource::Unknown => "-",
        };
        let absent = if it.is_sensitive { "(hidden)" } else { "-" };
        let change = if it.is_read_only { "restart" } else { "at once" };
        [&it.name, source, change, it.value.as_deref().unwrap_or(absent)].map(String::from).into()
    };
    let rows: Vec<_> = settings.iter().map(row).collect();
    table::render(&["SETTING", "SOURCE", "CHANGES", "VALUE"], &rows)
}

/// Runs `ringlog log-level`, and writes its result to `out`.
///
/// # Errors
/// One sentence that says what is wrong. Brokers with lower ids may have changed already.
pub fn run_log_level(args: &LogLevelArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    let brokers =
        if args.broker.is_empty() { admin.running_brokers()? } else { args.broker.clone() };
    if args.levels.is_empty() {
        return list_levels(admin, &brokers, args.json, out);
    }
    let mut set = BTreeMap::new();
    let mut delete = Vec::new();
    for text in &args.levels {
        match text.split_once('=').unwrap_or(("root", text)) {
            (logger, "") => delete.push(logger.into()),
            (logger, level) => drop(set.insert(logger.into(), level.to_uppercase())),
        }
    }
    for id in brokers {
        admin.change_settings(&ConfigScope::Loggers(id), &set, &delete)?;
        *out += &if args.json {
            json_line(&json!({"broker": id, "set": set, "deleted": delete}))
        } else {
            format!("changed the log levels of broker {id} until its next start\n")
        };
    }
    Ok(())
}

fn list_levels(admin: &mut Admin, brokers: &[i32], is_json: bool, out: &mut String) -> Result<()> {
    let (mut rows, mut objects) = (Vec::new(), Vec::new());
    for id in brokers {
        let levels = match admin.settings(&ConfigScope::Loggers(*id)) {
            Err(error) if error.is_transient() && brokers.len() > 1 => {
                let text = format!("The log levels of broker {id} are missing.");
                admin.gaps.note(GapKind::Loggers(*id), text);
                continue;
            }
            levels => levels?,
        };
        for Setting { name, value, .. } in levels {
            objects.push(json!({"broker": id, "logger": name, "level": value}));
            rows.push(vec![id.to_string(), name, value.unwrap_or_default()]);
        }
    }
    *out += &if is_json {
        json_with_gaps(&objects, &admin.gaps)
    } else {
        table::render(&["BROKER", "LOGGER", "LEVEL"], &rows)
    };
    check_complete(&admin.gaps)
}

#[cfg(test)]
mod tests {
    use super::pairs;

    #[test]
    fn settings_are_read_or_refused() {
        let read = |text: &str| pairs(&[text.into()]).map(Vec::from_iter);
        let pair = |key: &str, value: &str| Ok(vec![(key.to_string(), value.to_string())]);
        assert_eq!(read("retention.ms=5"), pair("retention.ms", "5"));
        assert_eq!(read("cleanup.policy = compact"), pair("cleanup.policy", "compact"));
        assert_eq!(read("x=a=b"), pair("x", "a=b"));
        assert_eq!(read("x="), pair("x", ""));
        for bad in ["retention.ms", "=5", ""] {
            assert!(read(bad).unwrap_err().reason.contains("KEY=VALUE"), "{bad}");
        }
    }
}
