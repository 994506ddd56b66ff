//! Describes and changes the settings of topics, groups and brokers, and the levels of loggers.

use std::collections::BTreeMap;
use std::fmt;

use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::describe_configs::{
    self, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    RESOURCE_TOPIC,
};
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};
use ringlog_wire::message::Message;
use serde::{Deserialize, Serialize};

use crate::batching::{ByName, Repeat};
use crate::error::{Result, check, check_topic, only};
use crate::handle::Admin;
use crate::requests;

/// The most topics whose settings one request asks for. Each takes about 2 KB of the response.
const TOPICS_PER_REQUEST_MAX: usize = 2000;

/// Whose settings are meant.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum ConfigScope {
    /// The topic with this name.
    Topic(String),
    /// The group with this id.
    Group(String),
    /// The broker with this id.
    Broker(i32),
    /// The dynamic defaults of all brokers.
    Cluster,
    /// The loggers of the broker with this id. Their values are levels, such as `INFO`.
    Loggers(i32),
}

impl ConfigScope {
    /// Kafka's type and name of the resource.
    fn resource(&self) -> (i8, String) {
        match self {
            ConfigScope::Topic(name) => (RESOURCE_TOPIC, name.clone()),
            ConfigScope::Broker(id) => (4, id.to_string()),
            ConfigScope::Cluster => (4, String::new()),
            ConfigScope::Loggers(id) => (8, id.to_string()),
            ConfigScope::Group(id) => (32, id.clone()),
        }
    }

    fn check(&self, code: ErrorCode, message: &Option<String>) -> Result<()> {
        match self {
            ConfigScope::Topic(name) => check_topic(name, code, message),
            _ => check(code, message),
        }
    }
}

impl fmt::Display for ConfigScope {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ConfigScope::Topic(name) => write!(out, "topic {name}"),
            ConfigScope::Group(id) => write!(out, "group {id}"),
            ConfigScope::Broker(id) => write!(out, "broker {id}"),
            ConfigScope::Cluster => write!(out, "the cluster"),
            ConfigScope::Loggers(id) => write!(out, "the log of broker {id}"),
        }
    }
}

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingSource {
    /// The value is set on the topic.
    Topic,
    /// The value is set on the group.
    Group,
    /// The value is the present level of a logger.
    Logger,
    /// The value is a dynamic setting of the broker that has answered.
    Broker,
    /// The value is a dynamic default of the cluster.
    Cluster,
    /// The broker was started with the value.
    BrokerFile,
    /// Nobody has set a value.
    Default,
    /// The broker names a source that this build does not know.
    Unknown,
}

/// A setting and its effective value.
#[derive(Clone, Debug, Serialize)]
pub struct Setting {
    /// The name, such as `retention.ms`.
    pub name: String,
    /// The value in effect. A sensitive setting shows none.
    pub value: Option<String>,
    /// Where the value comes from.
    pub source: SettingSource,
    /// Whether the setting cannot be changed.
    pub is_read_only: bool,
    /// Whether the value is a secret.
    pub is_sensitive: bool,
    /// The broker's explanation. Apache Kafka's contains HTML tags.
    pub documentation: Option<String>,
}

impl Setting {
    fn of(config: DescribeConfigsResourceResult) -> Setting {
        // These are the numbers of Kafka's `ConfigSource`.
        let source = match config.config_source {
            1 => SettingSource::Topic,
            2 => SettingSource::Broker,
            3 => SettingSource::Cluster,
            4 => SettingSource::BrokerFile,
            5 => SettingSource::Default,
            6 => SettingSource::Logger,
            8 => SettingSource::Group,
            _ => SettingSource::Unknown,
        };
        Setting {
            name: config.name,
            value: config.value,
            source,
            is_read_only: config.read_only,
            is_sensitive: config.is_sensitive,
            documentation: config.documentation.filter(|text| !text.is_empty()),
        }
    }
}

fn sorted(configs: Vec<DescribeConfigsResourceResult>) -> Vec<Setting> {
    let mut settings: Vec<Setting> = configs.into_iter().map(Setting::of).collect();
    settings.sort_by(|one, other| one.name.cmp(&other.name));
    settings
}

impl Admin {
    /// All settings of a scope with their documentation, sorted by name.
    ///
    /// # Errors
    /// The topic does not exist, the broker does not run, or the user lacks DescribeConfigs.
    pub fn settings(&mut self, scope: &ConfigScope) -> Result<Vec<Setting>> {
        let (kind, name) = scope.resource();
        let mut request = requests::describe_configs(kind, &[&name], None);
        request.include_documentation = true;
        let response: DescribeConfigsResponse =
            self.call_for(scope, &describe_configs::API, &request)?;
        let result = only(response.results)?;
        scope.check(result.error_code, &result.error_message)?;
        Ok(sorted(result.configs))
    }

    /// Like [`Admin::settings`], for many topics and without the documentation.
    pub fn topic_settings(&mut self, topics: &[String]) -> ByName<Vec<Setting>> {
        self.in_batches(topics, Repeat::Never, |admin, topics| {
            let topics = Vec::from_iter(topics.iter().map(String::as_str));
            let results = admin.describe_configs(&topics, None)?.into_iter().map(|result| {
                let name = result.resource_name;
                let checked = check_topic(&name, result.error_code, &result.error_message);
                (name, checked.map(|()| sorted(result.configs)))
            });
            Ok(results.collect())
        })
    }

    /// The setting `name`, or all settings, of many topics. A topic whose settings the user may not
    /// see has none.
    pub(crate) fn settings_of(
        &mut self,
        topics: &[&str],
        name: Option<&str>,
    ) -> Result<BTreeMap<String, Vec<Setting>>> {
        let mut found = BTreeMap::new();
        for topics in topics.chunks(TOPICS_PER_REQUEST_MAX) {
            for result in self.describe_configs(topics, name)? {
                let settings = result.configs.into_iter().map(Setting::of);
                found.insert(result.resource_name, settings.collect());
            }
        }
        Ok(found)
    }

    fn describe_configs(
        &mut self,
        topics: &[&str],
        name: Option<&str>,
    ) -> Result<Vec<DescribeConfigsResult>> {
        let keys = name.as_ref().map(std::slice::from_ref);
        let request = requests::describe_configs(RESOURCE_TOPIC, topics, keys);
        let response: DescribeConfigsResponse = self.call(&describe_configs::API, &request)?;
        Ok(response.results)
    }

    /// Sets and deletes settings of a scope. If any change is refused, none is made.
    ///
    /// # Errors
    /// The topic does not exist, a setting is not valid, or the user lacks AlterConfigs.
    pub fn change_settings(
        &mut self,
        scope: &ConfigScope,
        set: &BTreeMap<String, String>,
        delete: &[String],
    ) -> Result<()> {
        self.alter_configs(scope, set, delete, false)
    }

    /// Asks whether [`Admin::change_settings`] would succeed, and changes nothing.
    ///
    /// # Errors
    /// It would not.
    pub fn validate_settings(
        &mut self,
        scope: &ConfigScope,
        set: &BTreeMap<String, String>,
        delete: &[String],
    ) -> Result<()> {
        self.alter_configs(scope, set, delete, true)
    }

    fn alter_configs(
        &mut self,
        scope: &ConfigScope,
        set: &BTreeMap<String, String>,
        delete: &[String],
        validate_only: bool,
    ) -> Result<()> {
        let set = set.iter().map(|(name, value)| (name.trim(), Some(value.as_str())));
        let changes = set.chain(delete.iter().map(|name| (name.trim(), None)));
        let (kind, name) = scope.resource();
        let mut request = requests::alter_configs(kind, &[name], changes);
        request.validate_only = validate_only;
        let response: IncrementalAlterConfigsResponse =
            self.call_for(scope, &incremental_alter_configs::API, &request)?;
        let result = only(response.responses)?;
        scope.check(result.error_code, &result.error_message)
    }

    /// The running brokers that have their own value of one of these settings, each with that
    /// setting's name. A default of the cluster does not reach them. A broker that cannot be asked
    /// is left out.
    pub fn overriding_brokers(&mut self, names: &[&String]) -> Vec<(i32, String)> {
        let mut overriding = Vec::new();
        for id in self.running_brokers().unwrap_or_default() {
            for own in self.settings(&ConfigScope::Broker(id)).unwrap_or_default() {
                if own.source == SettingSource::Broker && names.contains(&&own.name) {
                    overriding.push((id, own.name));
                }
            }
        }
        overriding
    }

    /// The `min.insync.replicas` of these topics, as far as the user may see their settings.
    ///
    /// # Errors
    /// No broker answers.
    pub fn min_insync_replicas(&mut self, topics: &[&str]) -> Result<BTreeMap<String, usize>> {
        let mut found = BTreeMap::new();
        for (topic, settings) in self.settings_of(topics, Some("min.insync.replicas"))? {
            let value = settings.first().and_then(|setting| setting.value.as_ref());
            if let Some(count) = value.and_then(|value| value.trim().parse().ok()) {
                found.insert(topic, count);
            }
        }
        Ok(found)
    }

    /// The ids of the running brokers, in ascending order.
    ///
    /// # Errors
    /// No broker answers.
    pub fn running_brokers(&mut self) -> Result<Vec<i32>> {
        self.metadata(Some(&[]))?;
        Ok(self.broker_ids())
    }

    /// Sends a request about a broker to that broker, and any other request to any broker.
    fn call_for<Q: Message, R: Message>(
        &mut self,
        scope: &ConfigScope,
        api: &Api,
        request: &Q,
    ) -> Result<R> {
        match scope {
            ConfigScope::Broker(id) | ConfigScope::Loggers(id) => {
                self.running_brokers()?;
                self.call_at(*id, api, request)
            }
            _ => self.call(api, request),
        }
    }
}
