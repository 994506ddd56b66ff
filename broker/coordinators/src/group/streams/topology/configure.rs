//! Compares a topology with the topics that exist.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::names::shown;
use ringlog_wire::api::create_topics::{CreatableTopic, CreatableTopicConfig};
use ringlog_wire::api::streams_group_heartbeat::{
    STATUS_INCORRECTLY_PARTITIONED_TOPICS, STATUS_MISSING_INTERNAL_TOPICS,
    STATUS_MISSING_SOURCE_TOPICS,
};

use super::check::validate;
use super::counts::{CopartitionError, PartitionCounts};
use super::{TopicInfo, Topology, in_kafka_order, internal_topics, invalid, listed};
use crate::TopicsView;
use crate::group::GroupError;
use crate::group::streams::assignor::TaskCount;

/// The most tasks that a topology may have. This bounds the assignor's time and memory.
pub const TASKS_MAX: i64 = 100_000;

/// How many missing topics a status names, as in Kafka.
const MISSING_SHOWN_MAX: usize = 3;

/// What a topology comes to with the topics that exist.
#[derive(Clone, Debug, PartialEq)]
pub enum ConfiguredTopology {
    /// Every topic exists with the right number of partitions.
    Ready(ReadyTopology),
    /// The group gets no tasks until its topics change.
    Waiting(TopologyNotReady),
}

/// A topology whose tasks can run.
#[derive(Clone, Debug, PartialEq)]
pub struct ReadyTopology {
    tasks: BTreeMap<String, TaskCount>,
    /// The partition count of each internal topic.
    pub(super) partitions: BTreeMap<String, i32>,
}

/// Why the tasks of a topology cannot run.
#[derive(Clone, Debug, PartialEq)]
pub struct TopologyNotReady {
    /// The status for the members: MISSING_SOURCE_TOPICS (1), INCORRECTLY_PARTITIONED_TOPICS (2) or
    /// MISSING_INTERNAL_TOPICS (3).
    pub status_code: i8,
    /// The status's text.
    pub detail: String,
    /// The missing internal topics, sorted by name. Only MISSING_INTERNAL_TOPICS has any.
    pub create: Vec<CreatableTopic>,
}

impl ConfiguredTopology {
    /// The tasks of each subtopology, if the topology is ready.
    pub fn tasks(&self) -> Option<&BTreeMap<String, TaskCount>> {
        match self {
            ConfiguredTopology::Ready(ready) => Some(&ready.tasks),
            ConfiguredTopology::Waiting(_) => None,
        }
    }

    fn waiting(status_code: i8, detail: String) -> ConfiguredTopology {
        ConfiguredTopology::Waiting(TopologyNotReady { status_code, detail, create: Vec::new() })
    }
}

impl Topology {
    /// Decides the tasks and the internal topics. Fails with STREAMS_INVALID_TOPOLOGY if the
    /// topology is invalid, or has more than [`TASKS_MAX`] tasks.
    pub fn configure(&self, view: &dyn TopicsView) -> Result<ConfiguredTopology, GroupError> {
        let subtopologies = in_kafka_order(&self.record.subtopologies);
        validate(self.epoch(), &subtopologies)?;
        let sources = self.by_id().flat_map(|it| &it.source_topics);
        let missing: BTreeSet<&String> = sources.filter(|it| view.named(it).is_none()).collect();
        if !missing.is_empty() {
            let names = listed(missing.iter().map(|name| shown(name)), ", ", MISSING_SHOWN_MAX);
            let detail = format!("Source topics {names} are missing.");
            return Ok(ConfiguredTopology::waiting(STATUS_MISSING_SOURCE_TOPICS, detail));
        }
        let mut counts = PartitionCounts::new(&subtopologies, view)?;
        if let Err(CopartitionError { detail }) = counts.align(&subtopologies) {
            return Ok(ConfiguredTopology::waiting(STATUS_INCORRECTLY_PARTITIONED_TOPICS, detail));
        }
        let mut tasks = BTreeMap::new();
        for it in subtopologies {
            let stateful = !it.state_changelog_topics.is_empty();
            tasks
                .insert(it.subtopology_id.clone(), TaskCount { tasks: counts.tasks(it), stateful });
        }
        let all: i64 = tasks.values().map(|count| i64::from(count.tasks)).sum();
        if all > TASKS_MAX {
            return Err(invalid(format!(
                "The topology has {all} tasks. The limit is {TASKS_MAX}."
            )));
        }
        Ok(self.compare_internal_topics(&counts, tasks, view))
    }

    fn compare_internal_topics(
        &self,
        counts: &PartitionCounts<'_>,
        tasks: BTreeMap<String, TaskCount>,
        view: &dyn TopicsView,
    ) -> ConfiguredTopology {
        let topics = self.by_id().flat_map(internal_topics);
        let topics: BTreeMap<&str, &TopicInfo> = topics.map(|it| (it.name.as_str(), it)).collect();
        let mut partitions = BTreeMap::new();
        let mut create = Vec::new();
        for (name, topic) in topics {
            let expected = counts.decided[name];
            match view.named(name) {
                None => create.push(creatable(topic, expected)),
                Some((_, found)) if found != expected => {
                    let detail = format!(
                        "Existing topic {name} has different number of partitions: expected \
                         {expected}, found {found}"
                    );
                    return ConfiguredTopology::waiting(
                        STATUS_INCORRECTLY_PARTITIONED_TOPICS,
                        detail,
                    );
                }
                Some(_) => _ = partitions.insert(name.to_owned(), expected),
            }
        }
        if create.is_empty() {
            return ConfiguredTopology::Ready(ReadyTopology { tasks, partitions });
        }
        let names = listed(create.iter().map(|topic| shown(&topic.name)), ", ", MISSING_SHOWN_MAX);
        let detail = format!("Internal topics are missing: {names}");
        ConfiguredTopology::Waiting(TopologyNotReady {
            status_code: STATUS_MISSING_INTERNAL_TOPICS,
            detail,
            create,
        })
    }
}

fn creatable(topic: &TopicInfo, num_partitions: i32) -> CreatableTopic {
    let configs = topic.topic_configs.iter().map(|config| CreatableTopicConfig {
        name: config.key.clone(),
        value: Some(config.value.clone()),
    });
    CreatableTopic {
        name: topic.name.clone(),
        num_partitions,
        // A topology asks for the broker's default with 0, and CreateTopics with -1.
        replication_factor: if topic.replication_factor == 0 {
            -1
        } else {
            topic.replication_factor
        },
        assignments: Vec::new(),
        configs: configs.collect(),
    }
}
