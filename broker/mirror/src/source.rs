//! Reads the topics of a mirror's source.

use std::collections::BTreeMap;
use std::time::Duration;

use regex::{Regex, RegexBuilder};
use ringlog_client::{
    Admin, Advice, BootstrapServers, Error, Result, SecurityConfig, check, requests,
};
use ringlog_config::MirrorLogins;
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metadata::mirror::{self, FOLLOWED_SETTINGS, Mirror, TopicOfSource};
use ringlog_metadata::names;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::describe_configs::{self, DescribeConfigsResponse, RESOURCE_TOPIC};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};

/// How long a broker of the source may stay silent.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limits of a response. They allow for a source with 200,000 partitions.
const RESPONSE_BYTES_MAX: u32 = 32 << 20;
const RESPONSE_ELEMENTS_MAX: usize = 1_600_000;
/// The most topics whose settings one request asks for.
const TOPICS_PER_REQUEST: usize = 500;
/// The most bytes of a compiled pattern.
const PATTERN_BYTES_MAX: usize = 1 << 20;

/// A regular expression that has to match a whole name, as in Kafka's subscriptions.
///
/// # Errors
/// The expression is not valid.
pub fn pattern(text: &str) -> Result<Regex> {
    // By itself, an expression cannot close the group that is put around it.
    let whole = Regex::new(text).and_then(|_| {
        RegexBuilder::new(&format!("^(?:{text})$")).size_limit(PATTERN_BYTES_MAX).build()
    });
    whole.map_err(|_| {
        Error::invalid(format!("{text:?} is no regular expression, such as 'orders.*'"))
    })
}

/// Reads the TLS and the login in a mirror's file of `--source-config`, if it has one.
///
/// # Errors
/// The file is not among the `logins`, is for other addresses, or cannot be used. The message
/// quotes no value of the file.
pub fn security(logins: &MirrorLogins, mirror: &Mirror) -> Result<SecurityConfig> {
    match logins.read(mirror).map_err(|why| Error::invalid(why.to_string()))? {
        Some(file) => SecurityConfig::of(file, drop),
        None => Ok(SecurityConfig::default()),
    }
}

/// The source's brokers, with the TLS and the login that this machine's file gives.
///
/// # Errors
/// As for [`security`].
pub fn bootstrap(logins: &MirrorLogins, mirror: &Mirror) -> Result<BootstrapServers> {
    let SecurityConfig { tls, credentials } =
        security(logins, mirror).map_err(|error| error.about("the file of --source-config"))?;
    let bootstrap = BootstrapServers::new(&mirror.source).with_timeout(TIMEOUT);
    let bootstrap = bootstrap.with_response_limits(RESPONSE_BYTES_MAX, RESPONSE_ELEMENTS_MAX);
    Ok(bootstrap
        .with_client_id(ringlog_wire::mirror::CLIENT_ID)
        .with_tls(tls)
        .with_credentials(credentials))
}

/// Rewords an error of a request to the source, whose advice is meant for the users of a command.
pub fn explain(error: Error) -> Error {
    let advice = match error.advice {
        None | Some(Advice::StartBroker | Advice::SeeStatus) => String::new(),
        Some(advice) => format!("; {}", advice.text("--source-config")),
    };
    let reason = format!("the source: {:.500}{advice}", error.reason);
    error.reworded(reason)
}

/// The topics of the source that a mirror copies.
#[derive(Default)]
pub(crate) struct SourceTopics {
    pub cluster_id: String,
    /// They have no settings yet.
    pub topics: BTreeMap<String, TopicOfSource>,
    /// The topics that the source lists with an error.
    pub unavailable: Vec<String>,
    /// Whether the pattern matches the topic of a schema registry, which is left out.
    pub has_schemas: bool,
}

/// Lists the topics that the login may describe, and that `is_wanted` chooses.
pub(crate) fn topics(source: &mut Admin, is_wanted: impl Fn(&str) -> bool) -> Result<SourceTopics> {
    let request =
        MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let response: MetadataResponse = source.call(&Api { min: 4, ..metadata::API }, &request)?;
    check(response.error_code, &None)?;
    let cluster_id = response.cluster_id.unwrap_or_default();
    let mut found = SourceTopics { cluster_id, ..SourceTopics::default() };
    for mut topic in response.topics {
        let name = topic.name.unwrap_or_default();
        let is_valid = names::check_topic_name(&name).is_ok();
        if !is_valid || topic.is_internal || names::is_internal(&name) || !is_wanted(&name) {
            continue;
        }
        if name == SCHEMAS_TOPIC {
            found.has_schemas = true;
            continue;
        }
        if !topic.error_code.is_none() {
            found.unavailable.push(name);
            continue;
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        let id = Some(topic.topic_id).filter(|id| !id.is_zero()).map(|id| id.to_string());
        let epochs = topic.partitions.iter().map(|partition| partition.leader_epoch).collect();
        found.topics.insert(name.clone(), TopicOfSource { name, id, epochs, settings: None });
    }
    Ok(found)
}

/// The settings of a source's topic.
#[derive(Clone, Debug)]
pub(crate) enum SourceSettings {
    /// The effective values that this cluster takes, and the names of those that are invalid here.
    Known { values: BTreeMap<String, String>, invalid: Vec<&'static str> },
    /// The login lacks DescribeConfigs.
    Forbidden,
}

/// Reads the effective settings of the named topics. A topic that the broker does not know yet has
/// no entry.
pub(crate) fn settings(
    source: &mut Admin,
    topics: &[&str],
) -> Result<BTreeMap<String, SourceSettings>> {
    let mut found = BTreeMap::new();
    for topics in topics.chunks(TOPICS_PER_REQUEST) {
        let request = requests::describe_configs(RESOURCE_TOPIC, topics, Some(&FOLLOWED_SETTINGS));
        let response: DescribeConfigsResponse = source.call(&describe_configs::API, &request)?;
        for result in response.results.into_iter().filter(|it| topics.contains(&&*it.resource_name))
        {
            if result.error_code == ErrorCode::TopicAuthorizationFailed {
                found.insert(result.resource_name, SourceSettings::Forbidden);
            } else if result.error_code.is_none() {
                let mut values = BTreeMap::new();
                let mut invalid = Vec::new();
                for name in FOLLOWED_SETTINGS {
                    let config = result.configs.iter().find(|config| config.name == name);
                    match config.and_then(|config| config.value.as_deref()) {
                        Some(value) if mirror::is_followed(name, value) => {
                            values.insert(name.to_string(), value.to_string());
                        }
                        Some(_) => invalid.push(name),
                        None => {}
                    }
                }
                found.insert(result.resource_name, SourceSettings::Known { values, invalid });
            }
        }
    }
    Ok(found)
}
