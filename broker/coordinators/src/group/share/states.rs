//! Which partitions of a share group have a state in the share coordinator.
//!
//! Invariant: a partition is noted here before a request to initialize its state is sent, and it
//! stays until the deletion of its state has succeeded. So deleting a group leaves no state behind,
//! whichever requests have failed.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::TopicPartition;
use ringlog_wire::Uuid;
use ringlog_wire::records::share_group::{
    ShareGroupStatePartitionMetadataValue, TopicInfo, TopicPartitionsInfo,
};

use super::replay::topic_bytes;
use crate::TopicsView;

/// Some partitions of one topic.
#[derive(Clone, Debug, PartialEq, Eq)]
struct TopicPartitions {
    name: String,
    indexes: BTreeSet<i32>,
}

type Topics = BTreeMap<Uuid, TopicPartitions>;

/// The contents of a ShareGroupStatePartitionMetadata record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct StatePartitionMetadata {
    /// The partitions whose last initialization has not succeeded yet.
    initializing: Topics,
    /// The partitions that have a state. One whose offset is being altered is also initializing.
    initialized: Topics,
    /// The names of the topics whose deletion has not succeeded yet.
    deleting: BTreeMap<Uuid, String>,
}

fn has(topics: &Topics, partition: TopicPartition) -> bool {
    topics.get(&partition.topic).is_some_and(|topic| topic.indexes.contains(&partition.index))
}

fn add(topics: &mut Topics, name: &str, partition: TopicPartition) {
    let new = || TopicPartitions { name: name.to_owned(), indexes: BTreeSet::new() };
    topics.entry(partition.topic).or_insert_with(new).indexes.insert(partition.index);
}

impl StatePartitionMetadata {
    pub fn read(value: ShareGroupStatePartitionMetadataValue) -> StatePartitionMetadata {
        let topic = |TopicPartitionsInfo { topic_id, topic_name: name, partitions }| {
            (topic_id, TopicPartitions { name, indexes: BTreeSet::from_iter(partitions) })
        };
        let deleting = value.deleting_topics.into_iter().map(|it| (it.topic_id, it.topic_name));
        StatePartitionMetadata {
            initializing: value.initializing_topics.into_iter().map(topic).collect(),
            initialized: value.initialized_topics.into_iter().map(topic).collect(),
            deleting: deleting.collect(),
        }
    }

    pub fn stored(&self) -> ShareGroupStatePartitionMetadataValue {
        let topic = |(id, TopicPartitions { name, indexes }): (&Uuid, &TopicPartitions)| {
            TopicPartitionsInfo {
                topic_id: *id,
                topic_name: name.clone(),
                partitions: indexes.iter().copied().collect(),
            }
        };
        let deleting =
            |(id, name): (&Uuid, &String)| TopicInfo { topic_id: *id, topic_name: name.clone() };
        ShareGroupStatePartitionMetadataValue {
            initializing_topics: self.initializing.iter().map(topic).collect(),
            initialized_topics: self.initialized.iter().map(topic).collect(),
            deleting_topics: self.deleting.iter().map(deleting).collect(),
        }
    }

    /// The approximate memory use in bytes.
    pub fn bytes(&self) -> usize {
        let topics = self.initializing.values().chain(self.initialized.values());
        let topics =
            topics.map(|TopicPartitions { name, indexes }| topic_bytes(name, indexes.len()));
        topics.chain(self.deleting.values().map(|name| topic_bytes(name, 0))).sum()
    }

    /// The number of partitions that have a state or are getting one.
    pub fn count(&self) -> usize {
        let begun = self.initializing.iter();
        let begun = begun.flat_map(|(&topic, it)| {
            it.indexes.iter().map(move |&index| TopicPartition { topic, index })
        });
        let initialized = self.initialized.values().map(|topic| topic.indexes.len());
        begun.filter(|it| !self.is_initialized(*it)).count() + initialized.sum::<usize>()
    }

    pub fn is_initializing(&self, partition: TopicPartition) -> bool {
        has(&self.initializing, partition)
    }

    pub fn is_initialized(&self, partition: TopicPartition) -> bool {
        has(&self.initialized, partition)
    }

    /// Whether some partition of the topic has a state. The others then count as added later.
    pub fn has_started(&self, topic: Uuid) -> bool {
        self.initialized.contains_key(&topic)
    }

    /// The topics of which some partition may have a state. A topic may come more than once.
    pub fn topics(&self) -> impl Iterator<Item = Uuid> {
        self.initializing.keys().chain(self.initialized.keys()).chain(self.deleting.keys()).copied()
    }

    /// The existing partitions that have a state, in order.
    pub fn existing(&self, view: &dyn TopicsView) -> Vec<TopicPartition> {
        let all = self.initialized.iter().flat_map(|(id, TopicPartitions { indexes, .. })| {
            let count = view.with_id(*id).map_or(0, |(_, count)| count);
            indexes.range(0..count).map(move |&index| TopicPartition { topic: *id, index })
        });
        all.collect()
    }

    /// Notes that a partition of the topic `name` is about to be initialized.
    pub fn begin_initializing(&mut self, name: &str, partition: TopicPartition) {
        self.deleting.remove(&partition.topic);
        add(&mut self.initializing, name, partition);
    }

    /// Notes a successful initialization, unless the topic was forgotten meanwhile.
    pub fn end_initializing(&mut self, partition: TopicPartition) {
        let TopicPartition { topic, index } = partition;
        let Some(TopicPartitions { name, indexes }) = self.initializing.get_mut(&topic) else {
            return;
        };
        add(&mut self.initialized, name, partition);
        indexes.remove(&index);
        if indexes.is_empty() {
            self.initializing.remove(&topic);
        }
    }

    /// Notes that a topic's states are about to be deleted. Returns false if it has none.
    pub fn begin_deleting(&mut self, topic: Uuid) -> bool {
        let name = self.forget(topic);
        name.map(|name| self.deleting.insert(topic, name)).is_some()
    }

    /// Drops a topic that has no states any more. Returns its name if it was noted.
    pub fn forget(&mut self, topic: Uuid) -> Option<String> {
        let noted = self.initializing.remove(&topic).or(self.initialized.remove(&topic));
        noted.map(|topic| topic.name).or(self.deleting.remove(&topic))
    }
}
