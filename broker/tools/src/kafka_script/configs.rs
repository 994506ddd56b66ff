//! `kafka-configs --alter` for a topic.

use clap::{ArgGroup, Args};
use ringlog_client::{ConfigScope, Error, Result};

use super::connect::ServerArgs;
use crate::settings::pairs;

/// The flags of `kafka-configs`.
#[derive(Args)]
#[command(group = ArgGroup::new("name").required(true))]
#[command(group = ArgGroup::new("changes").required(true).multiple(true))]
pub struct ConfigsArgs {
    #[command(flatten)]
    server: ServerArgs,
    /// Change settings
    #[arg(long, required = true)]
    alter: bool,
    /// What --entity-name names
    #[arg(long, value_parser = ["topics"])]
    entity_type: Option<String>,
    /// The name of the topic
    #[arg(long, group = "name", requires = "entity_type")]
    entity_name: Option<String>,
    /// The name of the topic, without --entity-type
    #[arg(long, group = "name")]
    topic: Option<String>,
    /// The settings to set, such as `retention.ms=1000,cleanup.policy=[compact,delete]`
    #[arg(long, group = "changes", value_name = "SETTINGS")]
    add_config: Option<String>,
    /// The settings to remove
    #[arg(long, group = "changes", value_name = "KEY,KEY", value_delimiter = ',')]
    delete_config: Vec<String>,
}

/// Runs `kafka-configs`.
pub fn run(args: &ConfigsArgs, out: &mut String) -> Result<()> {
    let name = args.entity_name.as_ref().or(args.topic.as_ref()).expect("clap demands a name");
    let set = pairs(&split(args.add_config.as_deref().unwrap_or_default())?)?;
    args.server.admin()?.change_settings(
        &ConfigScope::Topic(name.clone()),
        &set,
        &args.delete_config,
    )?;
    *out += &format!("Completed updating config for topic {name}.\n");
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
