//! The arguments that name topics and groups. A name can stand alone, or follow `--topic` or
//! `--group` as in Kafka's tools.

use clap::Args;
use ringlog_client::{Error, Result};

/// Refuses a name that begins or ends with a space, which nobody can see in a list.
pub(crate) fn check_spaces(name: &str) -> Result<()> {
    if name.trim() == name {
        return Ok(());
    }
    Err(Error::invalid(format!("{name:?} begins or ends with a space. Remove it")))
}

/// The name of one topic.
#[derive(Args, Clone, Debug)]
pub struct TopicName {
    /// The name of the topic
    #[arg(id = "name", value_name = "TOPIC", required_unless_present = "topic")]
    name: Option<String>,
    /// The name of the topic, as Kafka's tools take it
    #[arg(long, conflicts_with = "name")]
    topic: Option<String>,
}

impl TopicName {
    /// The name.
    pub fn get(&self) -> &str {
        self.name.as_deref().or(self.topic.as_deref()).unwrap_or_default()
    }
}

/// The names of any number of topics.
#[derive(Args, Clone, Debug)]
pub struct TopicNames {
    /// The names of the topics
    #[arg(id = "names", value_name = "TOPIC")]
    names: Vec<String>,
    /// The name of a topic, as Kafka's tools take it. You can repeat this flag
    #[arg(long)]
    topic: Vec<String>,
}

impl TopicNames {
    /// The names.
    pub fn get(&self) -> Vec<String> {
        [&self.names[..], &self.topic].concat()
    }
}

/// The name of one group.
#[derive(Args, Clone, Debug)]
pub struct GroupName {
    /// The name of the group
    #[arg(id = "name", value_name = "GROUP", required_unless_present = "group")]
    name: Option<String>,
    /// The name of the group, as Kafka's tools take it
    #[arg(long, conflicts_with = "name")]
    group: Option<String>,
}

impl GroupName {
    /// The name.
    pub fn get(&self) -> &str {
        self.name.as_deref().or(self.group.as_deref()).unwrap_or_default()
    }
}

/// The names of any number of groups.
#[derive(Args, Clone, Debug)]
pub struct GroupNames {
    /// The names of the groups
    #[arg(id = "names", value_name = "GROUP")]
    names: Vec<String>,
    /// The name of a group, as Kafka's tools take it. You can repeat this flag
    #[arg(long)]
    group: Vec<String>,
}

impl GroupNames {
    /// The names.
    pub fn get(&self) -> Vec<String> {
        [&self.names[..], &self.group].concat()
    }
}
