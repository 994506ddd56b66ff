//! `ringlog settings` and `ringlog log-level` show and change what `kafka-configs` does.

use std::collections::BTreeMap;

use clap::{Args, Subcommand};
use ringlog_client::{Admin, ConfigScope, Error, Result, Setting, SettingSource};

use crate::connect::ConnectArgs;
use crate::output::{json_line, printable};
use crate::table;

/// The arguments of `ringlog settings`.
#[derive(Args, Clone, Debug)]
pub struct SettingsArgs {
    #[command(flatten)]
    connect: ConnectArgs,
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
        /// Print JSON, with the documentation of each setting
        #[arg(long)]
        json: bool,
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
}

/// Reads arguments of the form `KEY=VALUE`.
pub(crate) fn pairs(texts: &[String]) -> Result<BTreeMap<String, String>> {
    let setting = |text: &String| match text.split_once('=') {
        Some((key, value)) if !key.trim().is_empty() => {
            Ok((key.trim().into(), value.trim().into()))
        }
        _ => Err(Error::invalid(format!("expected KEY=VALUE, found {text:?}"))),
    };
    texts.iter().map(setting).collect()
}

/// Runs `ringlog settings`, and writes its result to `out`.
///
/// # Errors
/// One sentence that says what is wrong.
pub fn run(args: &SettingsArgs, out: &mut String) -> Result<()> {
    let admin = &mut args.connect.admin()?;
    let (scope, set, delete) = match &args.command {
        SettingsCommand::List { scope, filter, all, json } => {
            let mut settings = admin.settings(&scope.get())?;
            settings.retain(|it| match filter {
                Some(text) => it.name.contains(text),
                None => *all || it.source != SettingSource::Default,
            });
            *out += &if *json { json_line(&settings) } else { list(&settings) };
            return Ok(());
        }
        SettingsCommand::Set { scope, settings } => (scope.get(), pairs(settings)?, &[][..]),
        SettingsCommand::Delete { scope, names } => (scope.get(), BTreeMap::new(), &names[..]),
    };
    admin.change_settings(&scope, &set, delete)?;
    *out += &(printable(&format!("updated the settings of {scope}")) + "\n");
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
        return list_levels(admin, &brokers, out);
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
        *out += &format!("changed the log levels of broker {id} until its next start\n");
    }
    Ok(())
}

fn list_levels(admin: &mut Admin, brokers: &[i32], out: &mut String) -> Result<()> {
    let mut rows = Vec::new();
    for id in brokers {
        let loggers = admin.settings(&ConfigScope::Loggers(*id))?.into_iter();
        rows.extend(loggers.map(|it| vec![id.to_string(), it.name, it.value.unwrap_or_default()]));
    }
    *out += &table::render(&["BROKER", "LOGGER", "LEVEL"], &rows);
    Ok(())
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
            assert!(read(bad).unwrap_err().message.contains("KEY=VALUE"), "{bad}");
        }
    }
}
