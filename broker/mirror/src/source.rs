//! Reads the topics of a mirror's source.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use regex::{Regex, RegexBuilder};
use ringlog_client::{
    Admin, Advice, BootstrapServers, Error, Result, SecurityConfig, check, requests,
};
use ringlog_config::MirrorLogins;
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metadata::mirror::{Mirror, TopicOfSource};
use ringlog_metadata::names;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::Api;
use ringlog_wire::api::list_offsets::{EARLIEST, LATEST};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse, MetadataResponseTopic};

use crate::cluster::Cluster;
use crate::compare::SourceBounds;

/// How long a broker of the source may stay silent.
const TIMEOUT: Duration = Duration::from_secs(10);
/// The limits of a response. They allow for a source with 200,000 partitions.
const RESPONSE_BYTES_MAX: u32 = 32 << 20;
const RESPONSE_ELEMENTS_MAX: usize = 1_600_000;
/// Older versions of Metadata cannot forbid the creation of the topics that they name.
const METADATA: Api = Api { min: 4, ..metadata::API };
/// The topics in which a cluster keeps its own state, and which it does not mark as internal. They
/// are those of Kafka's tiered storage, of Redpanda, of Amazon MSK and of Confluent.
const BOOKKEEPING_TOPICS: [&str; 7] = [
    SCHEMAS_TOPIC,
    "__remote_log_metadata",
    "_redpanda.audit_log",
    "_redpanda.transform_logs",
    "__amazon_msk_canary",
    "__amazon_msk_canary_state",
    "__consumer_timestamps",
];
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

/// Whether a mirror leaves this topic out, although its pattern may match the name.
pub fn is_bookkeeping(topic: &str) -> bool {
    BOOKKEEPING_TOPICS.contains(&topic)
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
    /// The ids of the leaders of each topic's partitions.
    pub leaders: BTreeMap<String, Vec<i32>>,
}

/// Lists the topics that the login may describe, and that `is_wanted` chooses.
pub(crate) fn topics(source: &mut Admin, is_wanted: impl Fn(&str) -> bool) -> Result<SourceTopics> {
    let request =
        MetadataRequest { topics: None, allow_auto_topic_creation: false, ..Default::default() };
    let response: MetadataResponse = source.call(&METADATA, &request)?;
    check(response.error_code, &None)?;
    let cluster_id = response.cluster_id.unwrap_or_default();
    let mut found = SourceTopics { cluster_id, ..SourceTopics::default() };
    for mut topic in response.topics {
        let name = topic.name.unwrap_or_default();
        let is_valid = names::check_topic_name(&name).is_ok();
        let is_internal = topic.is_internal || names::is_internal(&name);
        if !is_valid || is_internal || !is_wanted(&name) {
            continue;
        }
        if !topic.error_code.is_none() {
            found.unavailable.push(name);
            continue;
        }
        topic.partitions.sort_by_key(|partition| partition.partition_index);
        let id = Some(topic.topic_id).filter(|id| !id.is_zero()).map(|id| id.to_string());
        let epochs = topic.partitions.iter().map(|partition| partition.leader_epoch).collect();
        let leaders = topic.partitions.iter().map(|partition| partition.leader_id).collect();
        found.leaders.insert(name.clone(), leaders);
        found.topics.insert(name.clone(), TopicOfSource { name, id, epochs, ..Default::default() });
    }
    Ok(found)
}

/// Checks that the source is still the mirror's, and tells the handle its brokers' addresses.
///
/// # Errors
/// The source does not answer, or is another cluster.
pub fn check_identity(source: &mut Admin, mirror: &Mirror) -> Result<()> {
    let no_topic = requests::metadata(&[""; 0], false);
    let response: MetadataResponse = source.call(&METADATA, &no_topic).map_err(explain)?;
    let found = response.cluster_id.unwrap_or_default();
    if mirror.source_cluster_id.as_ref().is_some_and(|id| *id != found) {
        return Err(Error::refused("another cluster answers at the source's address"));
    }
    source.running_brokers().map(drop).map_err(explain)
}

/// Describes one topic of either cluster, if it exists. A list of all topics would leave it out in
/// silence if the login may not describe it.
pub(crate) fn named_topic(
    cluster: &mut impl Cluster,
    name: &str,
) -> Result<Option<MetadataResponseTopic>> {
    let mut response: MetadataResponse =
        cluster.ask(None, &METADATA, &requests::metadata(&[name], false))?;
    let topic = response.topics.pop().ok_or("the response lacks the topic")?;
    if topic.error_code == ErrorCode::UnknownTopicOrPartition {
        return Ok(None);
    }
    check(topic.error_code, &None).map(|()| Some(topic))
}

/// The bounds of the `named` topics, which are among those that were `found`.
pub(crate) fn bounds(
    source: &mut Admin,
    found: &SourceTopics,
    named: &BTreeSet<String>,
) -> Result<BTreeMap<String, Result<SourceBounds>>> {
    if named.is_empty() {
        return Ok(BTreeMap::new());
    }
    source.layout(&Vec::from_iter(named.iter().cloned())).map_err(explain)?;
    let indexes = |name: &String| Vec::from_iter(0..found.leaders[name].len() as i32);
    let partitions = named.iter().map(|name| (name.clone(), indexes(name))).collect();
    let starts = source.list_offsets_of(&partitions, EARLIEST);
    let ends = source.list_offsets_of(&partitions, LATEST);
    let both = starts.into_iter().zip(ends.into_values()).map(|((name, starts), ends)| {
        let bounds = starts.and_then(|starts| {
            let ends = ends?.into_values().collect();
            Ok(SourceBounds { starts: starts.into_values().collect(), ends })
        });
        (name, bounds.map_err(explain))
    });
    Ok(both.collect())
}
