//! What a handler may know: the configuration, the cluster's metadata, and where partitions are.

use std::sync::Arc;

use ringlog_machines::coordinator::{Kind, partition_of};
use ringlog_machines::metadata::topic_config::ConfigSources;
use ringlog_machines::metadata::{Image, PartitionImage, placement};
use ringlog_machines::partition::{Role, TopicPartition};
use ringlog_machines::rules::TopicRules;
use ringlog_machines::topics::{Place, Topics};
use ringlog_storage::LogConfig;
use ringlog_wire::api::leader::NodeEndpoint;
use ringlog_wire::{ErrorCode, Uuid};

use super::topology::{broker_of_shard, brokers};
use crate::config::{Advertise, Config};
use crate::offline::Offline;

/// The broker as one shard sees it. The node changes it between requests.
pub struct World {
    /// The configuration.
    pub config: Config,
    /// This shard's number.
    pub shard: usize,
    /// The cluster's metadata.
    pub image: Arc<Image>,
    /// Where each partition is.
    pub topics: Topics,
    /// The partitions of all shards that take no writes.
    pub offline: Arc<Offline>,
    /// The broker is stopping: nothing new is begun.
    pub stopping: bool,
}

impl World {
    /// Whether clients' requests go on to the shard that owns a partition. With `advertise = shard`
    /// that shard is another broker, and clients are redirected instead.
    pub fn forwards(&self) -> bool {
        self.config.advertise == Advertise::Node
    }

    /// Where a partition is; `None` if there is no such partition.
    pub fn place(&self, of: TopicPartition) -> Option<Place> {
        self.topics.with_id(of.topic)?.place(of.index)
    }

    /// The partition whose coordinator has this group or transactional id.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while the coordinators' topic does not exist.
    pub fn coordinator_of(&self, kind: Kind, id: &str) -> Result<TopicPartition, ErrorCode> {
        let topic = self.topics.named(kind.topic()).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let index = partition_of(id, topic.places.len().max(1) as i32);
        Ok(TopicPartition { topic: topic.name.id, index })
    }

    /// Which partition of the topic named `name` that is, and where; UNKNOWN_TOPIC_OR_PARTITION
    /// when there is none.
    pub fn placed(&self, name: &str, index: i32) -> Result<(TopicPartition, Place), ErrorCode> {
        let topic = self.topics.named(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let place = topic.place(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok((TopicPartition { topic: topic.name.id, index }, place))
    }

    /// Where this partition is, from now on.
    pub fn set_place(&mut self, of: TopicPartition, place: Place) {
        if let Some(topic) = self.topics.with_id_mut(of.topic)
            && let Ok(index) = usize::try_from(of.index)
            && let Some(entry) = topic.places.get_mut(index)
        {
            *entry = place;
        }
    }

    /// The partition of the offsets topic that a group belongs to, now or when it is created.
    pub fn offsets_partition_of(&self, group: &str) -> i32 {
        let there_are = self.topics.named(Kind::Groups.topic()).map(|topic| topic.places.len());
        let will_be = || self.config.defaults.number("offsets.topic.num.partitions");
        let partitions = there_are.map_or_else(will_be, |count| count as i64);
        partition_of(group, i32::try_from(partitions).unwrap_or(i32::MAX).max(1))
    }

    /// Where settings come from that a topic does not have itself.
    pub fn config_sources(&self) -> ConfigSources<'_> {
        let (image, node_id) = (&*self.image, self.config.node_id);
        ConfigSources { image, statics: &self.config.statics, node_id }
    }

    /// The rules of a topic's partitions, and the settings of their logs.
    pub fn settings_of(&self, topic: &str) -> (TopicRules, LogConfig) {
        let around = self.config_sources();
        (TopicRules::of(around, topic), self.config.log_config(around, topic))
    }

    /// The id under which clients know a shard.
    pub fn broker_of_shard(&self, shard: usize) -> i32 {
        broker_of_shard(&self.config, shard)
    }

    /// Where the brokers of these ids are reached.
    pub fn endpoints(&self, ids: &[i32]) -> Vec<NodeEndpoint> {
        if ids.is_empty() {
            return Vec::new();
        }
        let mut brokers = brokers(&self.config);
        brokers.retain(|broker| ids.contains(&broker.node_id));
        brokers
    }

    /// The leader epoch of a partition, 0 if the image does not know it.
    pub fn leader_epoch(&self, topic: Uuid, index: i32) -> i32 {
        self.image.partition(topic, index).map_or(0, |partition| partition.leader_epoch)
    }

    /// This node's role for a partition, whichever shard has it.
    pub fn role(&self, of: TopicPartition) -> Role {
        let metadata = self.image.partition(of.topic, of.index);
        metadata.map_or(Role::Elsewhere, |metadata| Role::of(self.config.node_id, metadata))
    }

    /// The broker id and leader epoch of a partition that another shard of this node leads.
    pub fn leader_of(&self, topic: Uuid, index: i32) -> Option<(i32, i32)> {
        match self.topics.with_id(topic)?.place(index)? {
            Place::Remote(shard) if self.role(TopicPartition { topic, index }) == Role::Leader => {
                Some((self.broker_of_shard(shard), self.leader_epoch(topic, index)))
            }
            _ => None,
        }
    }

    /// Node ids of the metadata log as clients see them, for a partition whose home is `home`.
    pub fn outside_ids(&self, home: usize, nodes: &[i32]) -> Vec<i32> {
        let config = &self.config;
        let outside = |&node: &i32| match node == config.node_id {
            true => broker_of_shard(config, home),
            false => node,
        };
        nodes.iter().map(outside).collect()
    }

    /// Turns ids as clients know them into those of the metadata log. Every shard of this node
    /// stands for the node; what clients were never told of stays as it is, so that it is refused
    /// under the name it was given, or becomes -1 if it would pass for the node.
    pub fn make_inside_ids(&self, ids: &mut [i32]) {
        let config = &self.config;
        if config.advertise != Advertise::Shard {
            return;
        }
        for id in ids {
            *id = match placement::node_and_shard(*id) {
                Some((node, shard)) if node == config.node_id && shard < config.shards => node,
                _ if *id == config.node_id => -1,
                _ => *id,
            };
        }
    }

    /// The in-sync and the offline replicas of a partition as clients see them. A leader that takes
    /// no writes stays the leader: it may still serve reads, and producers learn the reason.
    pub fn outside_isr(
        &self,
        topic: Uuid,
        index: i32,
        partition: &PartitionImage,
    ) -> (Vec<i32>, Vec<i32>) {
        let home = placement::shard_of(topic, index, self.config.shards);
        let offline = self.offline.cause(topic, index).map(|_| self.broker_of_shard(home));
        let mut isr = self.outside_ids(home, &partition.isr);
        isr.retain(|id| Some(*id) != offline);
        (isr, offline.into_iter().collect())
    }

    /// The leader of a partition as clients see it, -1 if it has none.
    pub fn outside_leader(&self, home: usize, partition: &PartitionImage) -> i32 {
        self.outside_ids(home, &[partition.leader])[0]
    }
}
