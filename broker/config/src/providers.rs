//! Kafka's `config.providers` (KIP-297, KIP-421, KIP-887): placeholders such as `${file:PATH:KEY}`
//! and `${env:NAME}`, which keep secrets out of the configuration file.
//!
//! Invariants: only the node's own configuration is resolved, once, at the start. A value from a
//! request never gets here. A value that a provider returns is not resolved again.

use std::collections::BTreeMap;
use std::path::{Component, Path};

use regex::Regex;
use ringlog_wire::{properties, text};

use crate::error::{InvalidValue, invalid};
use crate::origin::ConfigReport;
use crate::sources::ConfigInputs;

const PROVIDERS: &str = "config.providers";
const PACKAGE: &str = "org.apache.kafka.common.config.provider.";

#[derive(Clone, Copy, PartialEq, Eq)]
enum ProviderKind {
    /// `${file:PATH:KEY}` is a value of a properties file.
    File,
    /// `${directory:PATH:NAME}` is the content of a file.
    Directory,
    /// `${env:NAME}` is an environment variable.
    Environment,
}

/// Each provider's class, and the name under which it works even if it is not declared.
const KINDS: [(ProviderKind, &str, &str); 3] = [
    (ProviderKind::File, "FileConfigProvider", "file"),
    (ProviderKind::Directory, "DirectoryConfigProvider", "directory"),
    (ProviderKind::Environment, "EnvVarConfigProvider", "env"),
];

/// Whether a setting configures the providers.
pub(crate) fn is_of_providers(name: &str) -> bool {
    name.strip_prefix(PROVIDERS).is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
}

/// Replaces the placeholders in all settings that count.
pub(crate) fn resolve(sources: &mut ConfigInputs, report: &mut ConfigReport) {
    let kinds = declared(sources, report);
    for at in 0..sources.settings.len() {
        let setting = &sources.settings[at];
        let later = &sources.settings[at + 1..];
        if setting.given.value.contains("${") && later.iter().all(|it| it.name != setting.name) {
            let value = substitute(sources, &kinds, &setting.given.value);
            if let Some(value) = report.check(&setting.given.origin, value) {
                sources.settings[at].given.value = value.trim().to_string();
            }
        }
    }
}

/// The providers by their names.
fn declared(sources: &ConfigInputs, report: &mut ConfigReport) -> BTreeMap<String, ProviderKind> {
    let mut kinds = BTreeMap::from(KINDS.map(|(kind, _, name)| (name.to_string(), kind)));
    let Some(list) = sources.setting(PROVIDERS) else { return kinds };
    for name in list.items() {
        let Some(class) = sources.setting(&format!("{PROVIDERS}.{name}.class")) else {
            if !kinds.contains_key(name) {
                report.problem(&list.origin, format!("{PROVIDERS}.{name}.class is missing"));
            }
            continue;
        };
        match KINDS.iter().find(|it| class.value.strip_prefix(PACKAGE) == Some(it.1)) {
            Some((kind, ..)) => drop(kinds.insert(name.to_string(), *kind)),
            None => {
                let classes = KINDS.map(|(_, class, _)| format!("{PACKAGE}{class}")).join(", ");
                let why = format!(
                    "Ringlog supports only {classes}. Give the values in a file or a variable, and \
                     take {name} out of {PROVIDERS}"
                );
                report.problem(class.origin, why);
            }
        }
    }
    kinds
}

/// As in Kafka, a placeholder that names no provider is ordinary text.
fn substitute(
    sources: &ConfigInputs,
    kinds: &BTreeMap<String, ProviderKind>,
    mut rest: &str,
) -> Result<String, InvalidValue> {
    let mut out = String::new();
    while let Some((before, opened)) = rest.split_once("${") {
        out.push_str(before);
        let found = opened.split_once('}').and_then(|(inside, after)| {
            let (name, origin) = inside.split_once(':')?;
            Some((name, *kinds.get(name)?, origin, after))
        });
        let Some((name, kind, origin, after)) = found else {
            out.push_str("${");
            rest = opened;
            continue;
        };
        let value = look_up(sources, name, kind, origin);
        out.push_str(&value.map_err(|why| invalid!("${{{name}:{origin}}}: {why}"))?);
        rest = after;
    }
    Ok(out + rest)
}

#[allow(clippy::disallowed_methods, reason = "the files are read before there is a shard")]
fn look_up(
    sources: &ConfigInputs,
    name: &str,
    kind: ProviderKind,
    origin: &str,
) -> Result<String, InvalidValue> {
    let parameter = |key: &str| sources.setting(&format!("{PROVIDERS}.{name}.param.{key}"));
    let (path, key) = origin.split_once(':').unwrap_or(("", origin));
    if kind == ProviderKind::Environment {
        let pattern = parameter("allowlist.pattern").map(|it| format!("^(?:{})$", it.value));
        if pattern.is_some_and(|it| !Regex::new(&it).is_ok_and(|it| it.is_match(key))) {
            return Err(invalid!("the provider's allowlist.pattern does not allow this variable"));
        }
        return sources
            .variables
            .get(key)
            .cloned()
            .ok_or_else(|| invalid!("the variable is not set"));
    }
    if path.is_empty() {
        return Err(invalid!("expected ${{{name}:PATH:KEY}}"));
    }
    let path = if kind == ProviderKind::File { path.into() } else { Path::new(path).join(key) };
    let is_within = |allowed: &str| {
        path.starts_with(allowed) && path.components().all(|it| it != Component::ParentDir)
    };
    if parameter("allowed.paths").is_some_and(|allowed| !allowed.items().any(is_within)) {
        return Err(invalid!("the provider's allowed.paths do not include this file"));
    }
    let text = std::fs::File::open(&path).and_then(text::read);
    let text = text.map_err(|error| invalid!("it cannot be read: {error}"))?;
    if kind == ProviderKind::Directory {
        return Ok(text);
    }
    // Kafka reads this file as UTF-8, unlike `server.properties`.
    let entries = properties::parse_text(&text).into_iter().filter_map(|(_, pair)| pair.ok());
    let values = entries.filter(|(name, _)| name == key).map(|(_, value)| value);
    values.into_iter().next_back().ok_or_else(|| invalid!("the file has no such key"))
}
