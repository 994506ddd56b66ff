//! DescribeConfigs: the effective settings of a topic, group or broker, with their sources and
//! synonyms.
//!
//! Invariant: synonyms are chosen and ordered as in Kafka 4.3.1: by the precedence of their source,
//! then of their name, starting at the first with the requested name. So `retention.ms` has no
//! synonyms while only `log.retention.hours` is set, although that value applies.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use rustc_hash::FxHashMap;

use crate::broker_config::{BrokerSetting, ConfigUpdateMode, SettingsByName};
use crate::config_value::ConfigType;
use crate::image::{Configs, RESOURCE_BROKER, RESOURCE_GROUP, RESOURCE_TOPIC};
use crate::topic_config::{ConfigSource, ConfigSources};
use crate::{broker_config, config_docs, group_config, no_effect, topic_config, unused_config};

/// The value of a setting in one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    /// The setting's name in that source.
    pub name: String,
    /// The value; `None` if it is sensitive.
    pub value: Option<String>,
    /// The source.
    pub source: ConfigSource,
}

/// One effective setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    /// The setting's name.
    pub name: String,
    /// The effective value, or `None` if it is unset or sensitive.
    pub value: Option<String>,
    /// Whether the setting cannot be changed while the broker runs.
    pub read_only: bool,
    /// Where the value comes from.
    pub source: ConfigSource,
    /// Whether the value is hidden.
    pub is_sensitive: bool,
    /// Every source that has a value, highest precedence first.
    pub synonyms: Vec<ConfigSynonym>,
    /// Kafka's number for the setting's type.
    pub config_type: i8,
    /// The setting's documentation.
    pub documentation: Option<String>,
}

/// The entries that topics inherit from the broker. They are the same for all topics of a request,
/// so each is worked out once. Use a new one for each request.
#[derive(Default)]
pub struct InheritedConfigs(FxHashMap<&'static str, ConfigEntry>);

impl ConfigSources<'_> {
    fn dynamic(&self, resource: &str) -> Option<&Configs> {
        self.image.configs_of(RESOURCE_BROKER, resource).map(|configs| &**configs)
    }

    /// The configured value of a broker setting, if any.
    pub fn broker_value(&self, name: &str) -> Option<&str> {
        self.dynamic_value(name).or_else(|| self.statics.get(name).map(String::as_str))
    }

    /// The value of a broker setting in the metadata log: this broker's, else the cluster's.
    pub fn dynamic_value(&self, name: &str) -> Option<&str> {
        self.image.broker_config(self.node_id, name).or_else(|| self.image.cluster_config(name))
    }

    /// Every source that has a value for a broker setting.
    fn broker_synonyms(
        &self,
        [broker, cluster]: [Option<&Configs>; 2],
        name: &str,
    ) -> Vec<ConfigSynonym> {
        let names = broker_config::synonyms_of(name);
        let mut found = Vec::new();
        for source in [
            ConfigSource::Broker,
            ConfigSource::Cluster,
            ConfigSource::Static,
            ConfigSource::Default,
        ] {
            for name in &names {
                let value = match source {
                    ConfigSource::Broker => broker.and_then(|configs| configs.get(*name)),
                    ConfigSource::Cluster => cluster.and_then(|configs| configs.get(*name)),
                    ConfigSource::Static => self.statics.get(*name),
                    _ => None,
                };
                let value = value.map(String::as_str);
                let value = value.or_else(|| match source {
                    ConfigSource::Default => find(name)?.default,
                    _ => None,
                });
                if let Some(value) = value {
                    let value = shown_kind(name).map(|kind| kind.normal(value));
                    found.push(ConfigSynonym { name: name.to_string(), value, source });
                }
            }
        }
        let first = found.iter().position(|synonym| synonym.name == name);
        found.drain(..first.unwrap_or(found.len()));
        found
    }

    /// A topic's settings, all or those named.
    pub fn describe_topic(
        &self,
        topic: &str,
        wanted: &RequestedConfigs<'_>,
        inherited: &mut InheritedConfigs,
    ) -> Vec<ConfigEntry> {
        let own = self.image.configs_of(RESOURCE_TOPIC, topic).map(|configs| &**configs);
        let mut entries = Vec::new();
        for setting in topic_config::shown(own).filter(|setting| wanted.has(setting.name)) {
            let cached = inherited.0.entry(setting.name);
            let mut entry = cached.or_insert_with(|| self.inherited_entry(setting, wanted)).clone();
            if let Some(value) = own.and_then(|own| own.get(setting.name)) {
                entry.value = Some(setting.kind.normal(value));
                entry.source = ConfigSource::Topic;
                if wanted.has_synonyms {
                    let ConfigEntry { name, value, source, .. } = &entry;
                    let synonym =
                        ConfigSynonym { name: name.clone(), value: value.clone(), source: *source };
                    entry.synonyms.insert(0, synonym);
                }
            }
            entries.push(entry);
        }
        entries
    }

    /// The entry of a setting for the topics that do not set it.
    fn inherited_entry(
        &self,
        setting: &topic_config::TopicConfigDef,
        wanted: &RequestedConfigs<'_>,
    ) -> ConfigEntry {
        let synonyms = match setting.brokers.first() {
            Some((broker, _)) => self.broker_synonyms(self.all_dynamic(), broker),
            None => Vec::new(),
        };
        ConfigEntry {
            name: setting.name.to_string(),
            value: Some(setting.kind.normal(&self.effective(None, setting).value)),
            read_only: false,
            source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
            is_sensitive: false,
            synonyms: if wanted.has_synonyms { synonyms } else { Vec::new() },
            config_type: setting.kind.config_type(),
            documentation: wanted
                .documentation(|| config_docs::of_topic(setting.name).map(str::to_string)),
        }
    }

    /// A group's settings, all or those named. The group need not exist.
    pub fn describe_group(
        &self,
        group_id: &str,
        wanted: &RequestedConfigs<'_>,
    ) -> Vec<ConfigEntry> {
        let own = self.image.configs_of(RESOURCE_GROUP, group_id);
        let dynamic = self.all_dynamic();
        let entry = |setting: &group_config::GroupSetting| {
            let name = setting.name;
            let broker_name = setting.broker_name();
            let synonym = |name: &str, value: &str, source| ConfigSynonym {
                name: name.to_string(),
                value: Some(setting.kind.normal(value)),
                source,
            };
            let own = own.and_then(|own| own.get(name));
            let mut synonyms =
                Vec::from_iter(own.map(|value| synonym(name, value, ConfigSource::Group)));
            synonyms
                .extend(broker_name.iter().flat_map(|name| self.broker_synonyms(dynamic, name)));
            if synonyms.last().is_none_or(|last| last.source != ConfigSource::Default) {
                let name = broker_name.as_deref().unwrap_or(name);
                synonyms.push(synonym(name, setting.default, ConfigSource::Default));
            }
            ConfigEntry {
                name: name.to_string(),
                value: synonyms[0].value.clone(),
                read_only: false,
                source: synonyms[0].source,
                is_sensitive: false,
                synonyms,
                config_type: setting.kind.config_type(),
                documentation: wanted.documentation(|| config_docs::of_group(name)),
            }
        };
        let is_set = |name| own.is_some_and(|own| own.contains_key(name));
        group_config::SETTINGS
            .iter()
            .chain(group_config::WITHOUT_EFFECT.iter().filter(|setting| is_set(setting.name)))
            .filter(|setting| wanted.has(setting.name))
            .map(entry)
            .collect()
    }

    /// This broker's settings, limited to `wanted`: all of Kafka's and Ringlog's, those for a
    /// listener's TLS and SASL that it was started with, and any others that were set dynamically.
    pub fn describe_broker(&self, wanted: &RequestedConfigs<'_>) -> Vec<ConfigEntry> {
        let dynamic = self.all_dynamic();
        let all = SORTED_BROKER_SETTINGS.iter().copied();
        // Kafka lists a throttle only while it is set, and tools rely on that.
        let served = all.filter(|it| !is_throttle(it) || self.broker_value(it).is_some());
        let set = dynamic.into_iter().flatten().flat_map(|configs| configs.keys());
        let security = self.statics.keys().filter(|name| is_for_security(name));
        let names = served.chain(set.chain(security).map(String::as_str));
        let mut names = Vec::from_iter(names.filter(|name| wanted.has(name)));
        // This sort takes linear time if only a few names follow a sorted run.
        names.sort();
        names.dedup();
        names
            .into_iter()
            .map(|name| self.broker_entry(name, self.broker_synonyms(dynamic, name), wanted))
            .collect()
    }

    /// The cluster-wide dynamic defaults.
    pub fn describe_brokers(&self, wanted: &RequestedConfigs<'_>) -> Vec<ConfigEntry> {
        let names = self.dynamic("").into_iter().flat_map(|configs| configs.keys());
        let names = names.filter(|name| wanted.has(name));
        let entry = |name: &String| {
            let mut synonyms = self.broker_synonyms(self.all_dynamic(), name);
            synonyms.retain(|synonym| synonym.source == ConfigSource::Cluster);
            self.broker_entry(name, synonyms, wanted)
        };
        names.map(entry).collect()
    }

    fn broker_entry(
        &self,
        name: &str,
        synonyms: Vec<ConfigSynonym>,
        wanted: &RequestedConfigs<'_>,
    ) -> ConfigEntry {
        let own = synonyms.iter().find(|synonym| synonym.name == name);
        let kind = kind_of(name);
        ConfigEntry {
            name: name.to_string(),
            value: own.and_then(|synonym| synonym.value.clone()),
            read_only: match broker_config::find(name) {
                Some(setting) => setting.mode == ConfigUpdateMode::Static,
                None => unused_config::dynamic(name).is_none(),
            },
            source: synonyms.first().map_or(ConfigSource::Default, |first| first.source),
            is_sensitive: !kind.is_some_and(|kind| is_shown(name, kind)),
            synonyms,
            config_type: kind.map_or(0, ConfigType::config_type),
            documentation: wanted
                .documentation(|| config_docs::of_broker(name).or_else(|| note_on_effect(name))),
        }
    }
}

/// The names of all broker settings, whether Ringlog uses them or not.
static SORTED_BROKER_SETTINGS: LazyLock<BTreeSet<&str>> =
    LazyLock::new(|| all_broker_settings().map(|setting| setting.name).collect());

fn all_broker_settings() -> impl DoubleEndedIterator<Item = &'static BrokerSetting> {
    broker_config::SETTINGS.iter().chain(unused_config::SETTINGS)
}

/// The broker setting of that name, whether Ringlog uses it or not.
fn find(name: &str) -> Option<&'static BrokerSetting> {
    // The order is reversed so that a used setting replaces an unused one of the same name.
    static BY_NAME: LazyLock<SettingsByName> =
        LazyLock::new(|| all_broker_settings().rev().map(|it| (it.name, it)).collect());
    BY_NAME.get(name).copied()
}

fn kind_of(name: &str) -> Option<ConfigType> {
    find(broker_config::without_listener(name).unwrap_or(name)).map(|setting| setting.kind)
}

fn is_throttle(name: &str) -> bool {
    name == broker_config::MOVE_RATE || name.ends_with(".replication.throttled.rate")
}

/// The documentation of a setting that the broker only stores.
fn note_on_effect(name: &str) -> Option<String> {
    if is_for_security(name) {
        return None;
    }
    no_effect::of_broker(name).map(|why| format!("This setting {why}."))
}

/// The type of a broker setting, or `None` if its value must be hidden. Passwords are hidden, and
/// so are unknown settings and URLs, which could contain passwords.
fn shown_kind(name: &str) -> Option<ConfigType> {
    kind_of(name).filter(|kind| is_shown(name, *kind))
}

fn is_shown(name: &str, kind: ConfigType) -> bool {
    kind != ConfigType::Password && !name.ends_with(".url")
}

/// Whether a node keeps this setting of its configuration only for DescribeConfigs.
pub fn is_only_described(name: &str) -> bool {
    is_for_security(name) || unused_config::find(name).is_some() && !is_throttle(name)
}

/// Whether DescribeConfigs hides the value of this broker setting.
pub fn is_secret(name: &str) -> bool {
    shown_kind(name).is_none()
}

/// Whether the value of a setting may be shown, for a resource of any type. An unknown setting may
/// be a password under a misspelled name.
pub fn may_show(resource_type: i8, name: &str) -> bool {
    match resource_type {
        RESOURCE_TOPIC => topic_config::find(name).is_some(),
        RESOURCE_GROUP => group_config::find(name).is_some(),
        RESOURCE_BROKER => !is_secret(name),
        _ => false,
    }
}

/// Whether this is a broker setting for TLS or logins, of all listeners or of one.
fn is_for_security(name: &str) -> bool {
    let base = broker_config::without_listener(name).unwrap_or(name);
    let starts = ["ssl.", "principal.", "delegation.token.", "connection.failed.authentication."];
    starts.iter().any(|start| base.starts_with(start)) || broker_config::is_for_sasl(name)
}

/// Which settings were asked for.
#[derive(Clone, Debug)]
pub struct RequestedConfigs<'a> {
    names: Option<BTreeSet<&'a str>>,
    has_documentation: bool,
    has_synonyms: bool,
}

impl<'a> RequestedConfigs<'a> {
    /// Selects the given names, or all settings if none is given.
    pub fn new(names: Option<&'a [String]>) -> RequestedConfigs<'a> {
        let names = names.filter(|names| !names.is_empty());
        let names = names.map(|names| names.iter().map(String::as_str).collect());
        RequestedConfigs { names, has_documentation: true, has_synonyms: true }
    }

    /// Leaves the documentation out, unless it `is_wanted`.
    #[must_use]
    pub fn with_documentation(self, is_wanted: bool) -> Self {
        RequestedConfigs { has_documentation: is_wanted, ..self }
    }

    /// Leaves the synonyms of a topic's settings out, unless they `are_wanted`.
    #[must_use]
    pub fn with_synonyms(self, are_wanted: bool) -> Self {
        RequestedConfigs { has_synonyms: are_wanted, ..self }
    }

    fn documentation(&self, text: impl FnOnce() -> Option<String>) -> Option<String> {
        self.has_documentation.then(text).flatten()
    }

    /// True for a setting that was asked for.
    pub fn has(&self, name: &str) -> bool {
        self.names.as_ref().is_none_or(|names| names.contains(name))
    }
}
