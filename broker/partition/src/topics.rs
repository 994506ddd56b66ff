//! One shard's table of all topics and of where each partition is. Requests are routed with it.
//!
//! Invariant: the entries by name and by id agree. The key in a [`PartitionLocation::Leader`]
//! identifies the partition's log in this shard's table of logs.

use std::collections::HashMap;
use std::sync::Arc;

use ringlog_ids::ShardId;
use ringlog_metadata::names::TOPIC_NAME_BYTES_MAX;
use ringlog_wire::{ErrorCode, Uuid};
use rustc_hash::FxHashMap;

use crate::replica::TopicName;
use crate::slab::LogKey;

/// Where a partition is, seen from this shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PartitionLocation {
    /// The shard with this index owns the partition.
    OtherShard(ShardId),
    /// This shard owns the partition, and its log is being opened.
    Opening,
    /// This shard owns the partition, and this node leads it. The key identifies its log.
    Leader(LogKey),
    /// This shard owns the partition, but this node does not lead it. The key identifies its log.
    Follower(LogKey),
    /// The partition maps to this shard, but this node has no replica of it.
    NoReplica,
    /// This shard owns the partition, but its log could not be opened.
    Failed,
}

impl PartitionLocation {
    /// Refuses a request of another shard for a partition that this shard does not own. The shards
    /// can disagree while one of them has not yet learned of a new replica.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER, which clients retry.
    pub fn if_owned(self) -> Result<PartitionLocation, ErrorCode> {
        match self {
            PartitionLocation::OtherShard(_) => Err(ErrorCode::NotLeaderOrFollower),
            location => Ok(location),
        }
    }
}

/// One topic.
#[derive(Clone, Debug)]
pub struct Topic {
    /// The topic's name and id.
    pub name: Arc<TopicName>,
    /// Where each partition is, by index.
    pub locations: Vec<PartitionLocation>,
}

impl Topic {
    /// Where partition `index` is; `None` if there is no such partition.
    #[inline]
    pub fn location(&self, index: i32) -> Option<PartitionLocation> {
        self.locations.get(usize::try_from(index).ok()?).copied()
    }
}

/// All topics that a shard knows, by id and by name.
#[derive(Debug, Default)]
pub struct Topics {
    by_id: FxHashMap<Uuid, Arc<Topic>>,
    by_name: HashMap<Box<str>, Uuid>,
}

impl Topics {
    /// The topic with this name.
    pub fn named(&self, name: &str) -> Option<&Arc<Topic>> {
        // A request may ask for each of 100,000 partitions, and hashing a long name takes time.
        if name.len() > TOPIC_NAME_BYTES_MAX {
            return None;
        }
        self.by_id.get(self.by_name.get(name)?)
    }

    /// The topic with this id.
    #[inline]
    pub fn with_id(&self, id: Uuid) -> Option<&Arc<Topic>> {
        self.by_id.get(&id)
    }

    /// Mutable access to the topic with this id.
    pub fn with_id_mut(&mut self, id: Uuid) -> Option<&mut Topic> {
        self.by_id.get_mut(&id).map(Arc::make_mut)
    }

    /// Adds a topic without partitions.
    pub fn add(&mut self, name: Arc<TopicName>) -> &mut Topic {
        self.by_name.insert(name.name.clone(), name.id);
        let topic = Topic { name, locations: Vec::new() };
        Arc::make_mut(self.by_id.entry(topic.name.id).or_insert(Arc::new(topic)))
    }

    /// Removes a topic and returns it.
    pub fn remove(&mut self, id: Uuid) -> Option<Arc<Topic>> {
        let topic = self.by_id.remove(&id)?;
        // The name may already stand for a new topic.
        if self.by_name.get(&topic.name.name) == Some(&id) {
            self.by_name.remove(&topic.name.name);
        }
        Some(topic)
    }

    /// Every topic's id.
    pub fn ids(&self) -> impl Iterator<Item = Uuid> + '_ {
        self.by_id.keys().copied()
    }
}
