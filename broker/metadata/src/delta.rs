//! The difference between two metadata images, so that readers visit only what changed.
//!
//! Invariant: every topic, partition and config resource that differs between the two images is
//! listed. An item that was changed and changed back may be listed too.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ringlog_wire::Uuid;

use crate::broker_config;
use crate::image::{MetadataImage, RESOURCE_BROKER, RESOURCE_TOPIC, TopicImage};

/// The keys that a run of records wrote to.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ChangedKeys {
    /// Topics that were created, changed or deleted, each with its created or changed partitions.
    pub topics: BTreeMap<Uuid, BTreeSet<i32>>,
    /// Type and name of the resources whose configs changed.
    pub configs: BTreeSet<(i8, String)>,
}

/// A step from one image to a later one.
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataDelta {
    /// The image before the change.
    pub old: Arc<MetadataImage>,
    /// The image after the change.
    pub new: Arc<MetadataImage>,
    pub(crate) keys: ChangedKeys,
}

impl MetadataDelta {
    /// The delta between any two images, such as the first one and an empty one, or the current one
    /// and a snapshot's. It lists everything in both, so it costs their full size.
    pub fn between(old: Arc<MetadataImage>, new: Arc<MetadataImage>) -> MetadataDelta {
        let mut keys = ChangedKeys::default();
        for image in [&old, &new] {
            keys.configs.extend(image.configs.keys().cloned());
            for (id, topic) in &image.topics {
                keys.topics.insert(*id, topic.partitions.keys().copied().collect());
            }
        }
        MetadataDelta { old, new, keys }
    }

    /// The deleted topics, as they were in the old image.
    pub fn deleted_topics(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        let absent = self.keys.topics.keys().filter(|id| self.new.topic(**id).is_none());
        absent.filter_map(|id| self.old.topic(*id))
    }

    /// The created and changed topics, each with the indexes of its created and changed partitions.
    pub fn changed_topics(&self) -> impl Iterator<Item = (&Arc<TopicImage>, &BTreeSet<i32>)> {
        self.keys.topics.iter().filter_map(|(id, indexes)| Some((self.new.topic(*id)?, indexes)))
    }

    /// Whether a reassignment takes a replica from broker `node_id`.
    pub fn removes_replica_from(&self, node_id: i32) -> bool {
        self.changed_topics().any(|(topic, indexes)| {
            let has = |image: &MetadataImage, index| {
                image.partition(topic.id, index).is_some_and(|it| it.replicas.contains(&node_id))
            };
            indexes.iter().any(|index| has(&self.old, *index) && !has(&self.new, *index))
        })
    }

    /// Whether it makes the node the leader of a replicated partition in a new leader epoch.
    pub fn begins_leadership_of(&self, node_id: i32) -> bool {
        let begins = |topic, index| {
            let old_epoch = self.old.partition(topic, index).map(|it| it.leader_epoch);
            self.new.partition(topic, index).is_some_and(|new| {
                new.leader == node_id
                    && new.replicas.len() > 1
                    && Some(new.leader_epoch) != old_epoch
            })
        };
        self.changed_topics().any(|(topic, indexes)| indexes.iter().any(|it| begins(topic.id, *it)))
    }

    /// Whether a topic was created.
    pub fn creates_topics(&self) -> bool {
        self.changed_topics().any(|(topic, _)| self.old.topic(topic.id).is_none())
    }

    /// Type and name of the resources whose configs changed.
    pub fn changed_configs(&self) -> &BTreeSet<(i8, String)> {
        &self.keys.configs
    }

    /// The topics whose effective configs may have changed on broker `node_id`: those whose own
    /// configs changed, or all of them if the broker's or the cluster's defaults did.
    pub fn reconfigured_topics(&self, node_id: i32) -> BTreeSet<Uuid> {
        let node = node_id.to_string();
        let mut topics = BTreeSet::new();
        for (kind, name) in &self.keys.configs {
            let known = |image: &MetadataImage| {
                image
                    .configs_of(*kind, name)
                    .map(|all| broker_config::known(all))
                    .unwrap_or_default()
            };
            let is_default = *kind == RESOURCE_BROKER && (name.is_empty() || *name == node);
            if is_default && known(&self.old) != known(&self.new) {
                return self.new.topics.keys().copied().collect();
            }
            if *kind == RESOURCE_TOPIC {
                topics.extend(self.new.topic_ids.get(name.as_str()));
            }
        }
        topics
    }

    /// Extends this delta with the next delta. Anything that was created and deleted again in
    /// between is dropped, so the result never has more keys than its two images.
    pub(crate) fn merge(&mut self, next: MetadataDelta) {
        assert!(self.new.applied == next.old.applied, "deltas are merged in order");
        self.new = next.new;
        let images = [&self.old, &self.new];
        for (id, indexes) in next.keys.topics {
            if images.iter().any(|image| image.topics.contains_key(&id)) {
                self.keys.topics.entry(id).or_default().extend(indexes);
            } else {
                self.keys.topics.remove(&id);
            }
        }
        for key in next.keys.configs {
            if images.iter().any(|image| image.configs.contains_key(&key)) {
                self.keys.configs.insert(key);
            } else {
                self.keys.configs.remove(&key);
            }
        }
    }

    /// If this delta deletes a topic and creates another with the same name, splits the deletion
    /// off into a delta that must be applied first. The intermediate image keeps the old position.
    pub(crate) fn split_off_replaced_topics(&mut self) -> Option<MetadataDelta> {
        let is_replaced = |topic: &&Arc<TopicImage>| self.new.topic_ids.contains_key(&topic.name);
        let replaced: Vec<_> = self.deleted_topics().filter(is_replaced).collect();
        if replaced.is_empty() {
            return None;
        }
        let mut image = MetadataImage::clone(&self.old);
        let mut keys = ChangedKeys::default();
        for topic in replaced {
            image.remove_topic(topic, &mut keys);
        }
        let new = Arc::new(image);
        let old = std::mem::replace(&mut self.old, Arc::clone(&new));
        self.keys.topics.retain(|id, _| !keys.topics.contains_key(id));
        Some(MetadataDelta { old, new, keys })
    }
}
