//! Decides where a share group's dead letters go (KIP-1191).
//!
//! The broker writes them with its own rights, and a group's owner chooses the topic. So the topic
//! must agree by its own setting, and must have a name that the cluster's operator allows.

use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig};

use crate::config_value::{is_true, trim};
use crate::rules::TopicRules;
use crate::topic_config::ConfigSources;
use crate::{TopicPartition, broker_config, group_config};

const ENABLE: &str = "errors.deadletterqueue.group.enable";
const AUTO_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";

/// Where the dead letters of one share partition go.
#[derive(Clone, Debug, PartialEq)]
pub enum DeadLetterRoute {
    /// The group has no dead-letter topic.
    None,
    /// They go to this partition.
    To(DeadLetterPartition),
    /// The broker has to create this topic first.
    Create(CreatableTopic),
    /// They cannot be written until an operator has removed this obstacle.
    Blocked(String),
}

/// A partition of a dead-letter topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeadLetterPartition {
    /// The topic's name.
    pub name: String,
    /// The partition.
    pub topic_partition: TopicPartition,
    /// The topic's `max.message.bytes`.
    pub batch_bytes_max: usize,
    /// Whether the letters have the keys and values of their records.
    pub wants_copies: bool,
}

/// The route for the records of the partition with this index, in any of the group's topics.
pub fn route(sources: ConfigSources<'_>, group_id: &str, index: i32) -> DeadLetterRoute {
    let Some((name, wants_copies)) = group_config::dead_letter_topic(sources, group_id) else {
        return DeadLetterRoute::None;
    };
    let of_broker = |setting: &str| {
        let value = sources.broker_value(setting);
        trim(value.or_else(|| broker_config::find(setting)?.default).unwrap_or_default())
    };
    let blocked = |why: &str| DeadLetterRoute::Blocked(format!("the topic {name} {why}"));
    if name.starts_with("__") {
        return blocked("has a name that is reserved for internal topics");
    } else if !name.starts_with(of_broker(PREFIX)) {
        return blocked(&format!("does not begin with {} ({PREFIX})", of_broker(PREFIX)));
    }
    let Some(topic) = sources.image.topic_named(name) else {
        return if is_true(of_broker(AUTO_CREATE)) {
            DeadLetterRoute::Create(new_topic(name))
        } else {
            blocked(&format!("does not exist: create it with {ENABLE}=true"))
        };
    };
    if !sources.image.topic_config(name, ENABLE).is_some_and(is_true) {
        return blocked(&format!("lacks the setting {ENABLE}=true"));
    }
    let index = index % topic.partitions.len().max(1) as i32;
    DeadLetterRoute::To(DeadLetterPartition {
        name: name.into(),
        topic_partition: TopicPartition { topic: topic.id, index },
        batch_bytes_max: TopicRules::of(sources, name).message_bytes_max,
        wants_copies,
    })
}

fn new_topic(name: &str) -> CreatableTopic {
    let configs = [(ENABLE, "true"), ("message.timestamp.type", "CreateTime")];
    let configs = configs
        .map(|(name, value)| CreatableTopicConfig { name: name.into(), value: Some(value.into()) });
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: Vec::new(),
        configs: configs.into(),
    }
}
