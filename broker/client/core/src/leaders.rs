//! The leaders of partitions, as brokers have told them.
//!
//! Invariant: within one topic id, a partition's leader epoch never falls. A broker that tells a
//! lower one is behind, and is not believed.

use std::collections::BTreeMap;

use ringlog_wire::Uuid;
use ringlog_wire::api::metadata::{MetadataResponsePartition, MetadataResponseTopic};

/// The leader of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leader {
    /// The broker's id, or -1 if the partition has no leader.
    pub id: i32,
    /// The leader epoch, or -1 if the broker tells none.
    pub epoch: i32,
}

impl Leader {
    /// The leader that a Metadata response gives a partition.
    pub fn of(partition: &MetadataResponsePartition) -> Leader {
        Leader { id: partition.leader_id, epoch: partition.leader_epoch }
    }

    /// Whether this leader was replaced by the `known` one, or before it.
    pub fn is_older_than(self, known: Leader) -> bool {
        self.epoch < known.epoch
    }
}

/// What a response has changed about a topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TopicNews {
    /// No partition has another leader.
    Unchanged,
    /// A partition is new, or has another leader.
    Moved,
    /// Another topic has taken the name.
    Replaced,
}

#[derive(Debug)]
struct TopicLeaders {
    id: Uuid,
    partitions: BTreeMap<i32, Leader>,
}

/// The leaders by the names of their topics.
#[derive(Debug, Default)]
pub struct Leaders {
    topics: BTreeMap<String, TopicLeaders>,
}

impl Leaders {
    /// Takes a topic of a Metadata response that has no error code.
    pub fn update(&mut self, told: &MetadataResponseTopic) -> TopicNews {
        let name = told.name.clone().unwrap_or_default();
        let unknown = || TopicLeaders { id: told.topic_id, partitions: BTreeMap::new() };
        let known = self.topics.entry(name).or_insert_with(unknown);
        let is_replaced = known.id != told.topic_id;
        if is_replaced {
            *known = unknown();
        }
        // Without ids, fewer partitions or a lower epoch may belong to a new topic of the same
        // name.
        let has_id = !known.id.is_zero();
        let indexes = 0..told.partitions.len() as i32;
        known.partitions.retain(|index, _| has_id || indexes.contains(index));
        let mut has_moved = false;
        // A broker that keeps making up indexes must not fill a client's memory.
        let plausible = told.partitions.iter().filter(|it| indexes.contains(&it.partition_index));
        for partition in plausible {
            let leader = Leader::of(partition);
            let before = known.partitions.get(&partition.partition_index).copied();
            if !(has_id && before.is_some_and(|before| leader.is_older_than(before))) {
                has_moved |= before.is_none_or(|before| before.id != leader.id);
                known.partitions.insert(partition.partition_index, leader);
            }
        }
        match (is_replaced, has_moved) {
            (true, _) => TopicNews::Replaced,
            (false, true) => TopicNews::Moved,
            (false, false) => TopicNews::Unchanged,
        }
    }

    /// Forgets a topic.
    pub fn forget(&mut self, topic: &str) {
        self.topics.remove(topic);
    }

    /// Forgets all topics but those that `is_kept` chooses.
    pub fn retain(&mut self, is_kept: impl Fn(&str) -> bool) {
        self.topics.retain(|name, _| is_kept(name));
    }

    /// Whether a response has described the topic.
    pub fn knows(&self, topic: &str) -> bool {
        self.topics.contains_key(topic)
    }

    /// The leader of a partition, unless the partition is unknown.
    pub fn get(&self, topic: &str, partition: i32) -> Option<Leader> {
        self.topics.get(topic)?.partitions.get(&partition).copied()
    }
}
