//! Describes and changes the settings of topics.

use std::collections::BTreeMap;

use ringlog_wire::api::describe_configs::{
    self, DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult,
    RESOURCE_TOPIC,
};
use ringlog_wire::api::incremental_alter_configs::{self, IncrementalAlterConfigsResponse};
use serde::Serialize;

use crate::error::{Result, check_topic, only};
use crate::handle::Admin;
use crate::requests;

/// The most topics whose settings one request asks for. Each takes about 2 KB of the response.
const TOPICS_PER_REQUEST_MAX: usize = 2000;

/// Where the value of a setting comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum SettingSource {
    /// The value is set on the topic.
    Topic,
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

/// A setting of a topic.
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

impl Admin {
    /// All settings of a topic with their documentation, sorted by name.
    ///
    /// # Errors
    /// The topic does not exist, or the user lacks DescribeConfigs on it.
    pub fn topic_settings(&mut self, topic: &str) -> Result<Vec<Setting>> {
        let result = only(self.describe_configs(&[topic], None, true)?)?;
        check_topic(topic, result.error_code, &result.error_message)?;
        let mut settings: Vec<Setting> = result.configs.into_iter().map(Setting::of).collect();
        settings.sort_by(|one, other| one.name.cmp(&other.name));
        Ok(settings)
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
            for result in self.describe_configs(topics, name, false)? {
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
        include_documentation: bool,
    ) -> Result<Vec<DescribeConfigsResult>> {
        let keys = name.as_ref().map(std::slice::from_ref);
        let mut request = requests::describe_configs(RESOURCE_TOPIC, topics, keys);
        request.include_documentation = include_documentation;
        let response: DescribeConfigsResponse = self.call(&describe_configs::API, &request)?;
        Ok(response.results)
    }

    /// Sets and deletes settings of a topic. If any change is refused, none is made.
    ///
    /// # Errors
    /// The topic does not exist, a setting is not valid, or the user lacks AlterConfigs.
    pub fn change_settings(
        &mut self,
        topic: &str,
        set: &BTreeMap<String, String>,
        delete: &[String],
    ) -> Result<()> {
        let set = set.iter().map(|(name, value)| (name.trim(), Some(value.as_str())));
        let changes = set.chain(delete.iter().map(|name| (name.trim(), None)));
        let request = requests::alter_configs(RESOURCE_TOPIC, &[topic], changes);
        let response: IncrementalAlterConfigsResponse =
            self.call(&incremental_alter_configs::API, &request)?;
        let result = only(response.responses)?;
        check_topic(topic, result.error_code, &result.error_message)
    }
}
