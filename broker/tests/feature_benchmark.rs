//! Checks that `cargo perf features` has a timed case for each API and each command.
//!
//! The test is here and not in `perf`, because this program already links the broker.

use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::{Path, PathBuf};

use clap::{Command, CommandFactory};
use ringlog_api::table::{ListenerKind, TABLE};
use ringlog_broker::cli::Cli;
use toml::{Table, Value};

/// The enum of the scripts is private, so their names are read from its source.
const KAFKA_SCRIPTS: &str = include_str!("../tools/src/kafka_script/mod.rs");
const EXEMPTIONS: &str = "exempt.toml";

fn folder() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("../perf/features")
}

fn read(path: &Path) -> Table {
    let text = fs::read_to_string(path).unwrap();
    text.parse().unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn array<'a>(value: &'a Value, key: &str) -> &'a [Value] {
    value.get(key).and_then(Value::as_array).map_or(&[], Vec::as_slice)
}

/// The APIs and the command lines of all steps that have a name, and what they say they cover.
fn timed() -> BTreeSet<String> {
    let mut timed = BTreeSet::new();
    for entry in fs::read_dir(folder()).unwrap() {
        let path = entry.unwrap().path();
        if path.extension().is_none_or(|ending| ending != "toml") || path.ends_with(EXEMPTIONS) {
            continue;
        }
        let scenario = Value::Table(read(&path));
        for step in array(&scenario, "step").iter().filter(|step| step.get("name").is_some()) {
            let mut texts = vec![step.get("api"), step.get("command")];
            texts.extend(array(step, "sequence").iter().map(|call| call.get("api")));
            texts.extend(array(step, "covers").iter().map(Some));
            timed.extend(texts.into_iter().flatten().filter_map(Value::as_str).map(String::from));
        }
    }
    timed
}

/// Adds the commands below `command` that have no subcommands. Only Ringlog runs the hidden ones.
fn add_leaves(command: &Command, path: &str, leaves: &mut Vec<String>) {
    for subcommand in command.get_subcommands().filter(|command| !command.is_hide_set()) {
        let path = format!("{path} {}", subcommand.get_name());
        if subcommand.has_subcommands() {
            add_leaves(subcommand, &path, leaves);
        } else {
            leaves.push(path.trim().into());
        }
    }
}

/// The names of the scripts, as clap derives them from the variants of `KafkaScript`.
fn script_names() -> Vec<String> {
    let lines = KAFKA_SCRIPTS.lines().skip_while(|line| !line.contains("enum KafkaScript {"));
    let mut names = Vec::new();
    for line in lines.take_while(|line| *line != "}").map(str::trim) {
        if !line.starts_with(char::is_uppercase) {
            continue;
        }
        let mut name = String::new();
        for letter in line.chars().take_while(char::is_ascii_alphanumeric) {
            if letter.is_uppercase() && !name.is_empty() {
                name.push('-');
            }
            name.push(letter.to_ascii_lowercase());
        }
        names.push(name);
    }
    assert!(names.contains(&"kafka-topics".into()), "the enum KafkaScript has moved");
    names
}

/// Whether a command line begins with these words.
fn runs(line: &str, command: &str) -> bool {
    line.strip_prefix(command).is_some_and(|rest| rest.is_empty() || rest.starts_with(' '))
}

/// The APIs that only controllers serve need no case, because no user calls them.
#[test]
fn every_api_of_a_broker_has_a_case() {
    let timed = timed();
    let served = TABLE.iter().filter(|row| row.is_served_by(ListenerKind::Broker));
    let missing: Vec<&str> =
        served.map(|row| row.api.name).filter(|name| !timed.contains(*name)).collect();
    assert!(missing.is_empty(), "these APIs need a named step in perf/features: {missing:?}");
}

#[test]
fn every_command_has_a_case_or_a_reason() {
    let mut commands = Vec::new();
    add_leaves(&Cli::command(), "", &mut commands);
    commands.extend(script_names().iter().map(|name| format!("kafka-script {name}")));
    let timed = timed();
    commands.retain(|command| !timed.iter().any(|line| runs(line, command)));

    let reasons: BTreeMap<String, String> = read(&folder().join(EXEMPTIONS)).try_into().unwrap();
    let missing: Vec<&String> =
        commands.iter().filter(|command| !reasons.contains_key(*command)).collect();
    assert!(missing.is_empty(), "these commands need a named step in perf/features: {missing:?}");
    let stale: Vec<&String> = reasons.keys().filter(|name| !commands.contains(name)).collect();
    assert!(stale.is_empty(), "{EXEMPTIONS} lists what has a case or is no command: {stale:?}");
}
