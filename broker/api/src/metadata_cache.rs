//! The state that an API handler can read: the configuration, the cluster's metadata, and the
//! location of each partition.

use std::fmt::Display;
use std::sync::Arc;

use ringlog_config::{Config, ListenerId};
use ringlog_coordinators::partition_of;
use ringlog_ids::ShardId;
use ringlog_metadata::cluster::admission;
use ringlog_metadata::cluster::directories::DIRECTORY_LOST;
use ringlog_metadata::cluster::holds::RetentionHolds;
use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_metadata::rules::TopicRules;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{BrokerImage, MetadataImage, PartitionImage, TopicPartition};
use ringlog_metrics::audit::{Actor, Auditor, Entrance};
use ringlog_metrics::offline::OfflinePartitions;
use ringlog_metrics::status::SharedStatus;
use ringlog_partition::replica::{ClaimedTransactionalId, ReplicaRole};
use ringlog_partition::topics::{PartitionLocation, Topics};
use ringlog_storage::LogConfig;
use ringlog_wire::api::leader::NodeEndpoint;
use ringlog_wire::{Address, ErrorCode, Uuid};

use crate::guard::{AccessPolicy, AuthorizationAudit};
use crate::request::Request;

/// The broker as one shard sees it. The node changes it between requests.
pub struct MetadataCache {
    /// The configuration.
    pub config: Config,
    /// This shard's number.
    pub shard: ShardId,
    /// The cluster's metadata.
    pub image: Arc<MetadataImage>,
    /// The newest metadata while the broker is stalled, when a stuck shard can keep `image` old.
    pub stalled_image: Option<Arc<MetadataImage>>,
    /// The location of each partition: on this shard, on another shard, or not on this broker.
    pub topics: Topics,
    /// The partition that is changing its shard. New requests that change it wait meanwhile.
    pub moving: Option<TopicPartition>,
    /// The partitions of all shards that take no writes.
    pub offline: Arc<OfflinePartitions>,
    /// The log directories.
    pub dirs: Arc<ringlog_dirs::log_dirs::LogDirs>,
    /// The deletions that are held back, because other brokers may keep more.
    pub holds: Arc<RetentionHolds>,
    /// The broker is stopping: nothing new is begun.
    pub stopping: bool,
    /// The rights that this shard has refused.
    pub audit: AuthorizationAudit,
    /// The node's audit log, and what its threads report.
    pub status: Arc<SharedStatus>,
}

impl MetadataCache {
    /// The metadata that tells clients where to go. With an old `image`, they would return to this
    /// broker for as long as it is stalled.
    pub fn newest(&self) -> &MetadataImage {
        let is_newer = |it: &&MetadataImage| it.applied.offset > self.image.applied.offset;
        self.stalled_image.as_deref().filter(is_newer).unwrap_or(&self.image)
    }

    /// What clients may do at present.
    #[inline]
    pub fn policy(&self) -> AccessPolicy<'_> {
        let authorizer = self.config.authorizer.as_ref();
        AccessPolicy { authorizer, acls: &self.image.acls, audit: &self.audit }
    }

    /// Writes audit lines in the name of a request's client.
    pub fn auditor(&self, request: &Request<'_>) -> Auditor {
        let Request { principal, peer, client_id, .. } = *request;
        self.status.audit_log.auditor(Actor::new(principal, peer, client_id, Entrance::Broker))
    }

    /// The claim of a request that has passed the check of its right to `transactional_id`.
    pub fn claim<'a>(&self, transactional_id: &'a str) -> ClaimedTransactionalId<'a> {
        ClaimedTransactionalId(self.config.authorizer.is_some().then_some(transactional_id))
    }

    /// Where a partition is; `None` if there is no such partition.
    #[inline]
    pub fn location(&self, topic_partition: TopicPartition) -> Option<PartitionLocation> {
        self.topics.with_id(topic_partition.topic)?.location(topic_partition.index)
    }

    /// The partition of the coordinators' topic that this id or share partition belongs to.
    ///
    /// # Errors
    /// COORDINATOR_NOT_AVAILABLE while the coordinators' topic does not exist.
    pub fn coordinator_of(
        &self,
        kind: CoordinatorKind,
        id: impl Display,
    ) -> Result<TopicPartition, ErrorCode> {
        let topic = self.topics.named(kind.topic()).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        let index = partition_of(id, topic.locations.len().max(1) as i32);
        Ok(TopicPartition { topic: topic.name.id, index })
    }

    /// Looks up a partition and its location by topic name. Fails with UNKNOWN_TOPIC_OR_PARTITION
    /// if it does not exist.
    pub fn placed(
        &self,
        name: &str,
        index: i32,
    ) -> Result<(TopicPartition, PartitionLocation), ErrorCode> {
        let topic = self.topics.named(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        let location = topic.location(index).ok_or(ErrorCode::UnknownTopicOrPartition)?;
        Ok((TopicPartition { topic: topic.name.id, index }, location))
    }

    /// Updates the location of a partition.
    pub fn set_location(&mut self, topic_partition: TopicPartition, location: PartitionLocation) {
        if let Some(topic) = self.topics.with_id_mut(topic_partition.topic)
            && let Ok(index) = usize::try_from(topic_partition.index)
            && let Some(entry) = topic.locations.get_mut(index)
        {
            *entry = location;
        }
    }

    /// The partition of `__consumer_offsets` that a group belongs to. If that topic does not exist
    /// yet, its configured number of partitions is used.
    pub fn offsets_partition_of(&self, group: &str) -> i32 {
        let there_are =
            self.topics.named(CoordinatorKind::Groups.topic()).map(|topic| topic.locations.len());
        let will_be = || self.config.defaults.number("offsets.topic.num.partitions");
        let partitions = there_are.map_or_else(will_be, |count| count as i64);
        partition_of(group, i32::try_from(partitions).unwrap_or(i32::MAX).max(1))
    }

    /// The sources from which topic and broker settings are resolved.
    pub fn config_sources(&self) -> ConfigSources<'_> {
        let image = &*self.image;
        let node_id = self.config.node_id;
        ConfigSources { image, statics: &self.config.statics, node_id }
    }

    /// The rules of a topic's partitions, and the settings of their logs.
    pub fn settings_of(&self, topic: &str) -> (TopicRules, LogConfig) {
        let sources = self.config_sources();
        let mut log_config = self.config.log_config(sources, topic);
        self.holds.restrain(sources, topic, &mut log_config);
        (TopicRules::of(sources, topic), log_config)
    }

    /// Where this broker's configuration falls short of its cluster's, for the log and `/health`.
    pub fn configuration_problems(&self) -> Vec<String> {
        let mut problems = self.holds.problems(self.config_sources());
        problems
            .extend(admission::unenforced_acls(&self.image, self.config.is_authorizer_decided()));
        problems
    }

    /// The inter-broker address of broker `id`. Returns `None` if that broker is fenced or lacks
    /// the inter-broker listener.
    pub fn address_of(&self, id: i32) -> Option<Address> {
        let listener = &self.config.cluster.listener;
        let broker = self.image.brokers.get(&id).filter(|broker| !broker.fenced)?;
        let endpoint = broker.endpoint(listener)?;
        Some(Address { host: endpoint.host.clone(), port: endpoint.port })
    }

    /// A broker as the clients of `listener` reach it, if it has a listener of that name.
    pub fn endpoint_of(&self, broker: &BrokerImage, listener: ListenerId) -> Option<NodeEndpoint> {
        let endpoint = broker.endpoint(&self.config.listener(listener).name)?;
        let host = endpoint.host.clone();
        let port = endpoint.port.into();
        Some(NodeEndpoint { node_id: broker.id, host, port, rack: broker.rack.clone() })
    }

    /// Whether broker `id` is registered but has no listener with the same name as `listener`.
    pub fn lacks_listener(&self, id: i32, listener: ListenerId) -> bool {
        let name = &self.config.listener(listener).name;
        self.image.brokers.get(&id).is_some_and(|broker| broker.endpoint(name).is_none())
    }

    /// Whether a broker is registered and not fenced.
    pub fn is_alive(&self, id: i32) -> bool {
        self.image.brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// Whether clients are told of a broker.
    fn is_listed(&self, id: i32) -> bool {
        self.newest().brokers.get(&id).is_some_and(|broker| !broker.fenced)
    }

    /// The unfenced brokers that have a listener with the same name as `listener`.
    pub fn brokers(&self, listener: ListenerId) -> Vec<NodeEndpoint> {
        let alive = self.newest().brokers.values().filter(|broker| !broker.fenced);
        alive.filter_map(|broker| self.endpoint_of(broker, listener)).collect()
    }

    /// The broker id that is reported to clients as the controller. Any broker will do, because
    /// brokers forward requests to the real controller.
    pub fn controller_id(&self, listener: ListenerId) -> i32 {
        if self.is_listed(self.config.node_id) {
            self.config.node_id
        } else {
            self.brokers(listener).first().map_or(-1, |broker| broker.node_id)
        }
    }

    /// The leader of a partition, if that is another broker of the cluster.
    pub fn remote_leader(&self, topic_partition: TopicPartition) -> Option<i32> {
        let leader = self.image.partition(topic_partition.topic, topic_partition.index)?.leader;
        (leader >= 0 && leader != self.config.node_id).then_some(leader)
    }

    /// Where the clients of `listener` reach the brokers of these ids.
    pub fn endpoints(&self, ids: &[i32], listener: ListenerId) -> Vec<NodeEndpoint> {
        if ids.is_empty() {
            return Vec::new();
        }
        let mut brokers = self.brokers(listener);
        brokers.retain(|broker| ids.contains(&broker.node_id));
        brokers
    }

    /// The leader epoch of a partition, 0 if the image does not know it.
    pub fn leader_epoch(&self, topic: Uuid, index: i32) -> i32 {
        self.image.partition(topic, index).map_or(0, |partition| partition.leader_epoch)
    }

    /// This node's role for a partition, whichever shard has it.
    pub fn role(&self, topic_partition: TopicPartition) -> ReplicaRole {
        let metadata = self.image.partition(topic_partition.topic, topic_partition.index);
        metadata.map_or(ReplicaRole::NoReplica, |metadata| {
            ReplicaRole::of(self.config.node_id, metadata)
        })
    }

    /// The current leader and leader epoch to return with `error`, if that error means that the
    /// client's metadata is out of date (KIP-951).
    pub fn leader_hint(&self, topic: Uuid, index: i32, error: ErrorCode) -> Option<(i32, i32)> {
        if !matches!(error, ErrorCode::NotLeaderOrFollower | ErrorCode::FencedLeaderEpoch) {
            return None;
        }
        let partition =
            self.newest().partition(topic, index).filter(|it| self.is_listed(it.leader))?;
        let leader = partition.leader;
        let is_news = error == ErrorCode::FencedLeaderEpoch || leader != self.config.node_id;
        is_news.then_some((leader, partition.leader_epoch))
    }

    /// The in-sync and the offline replicas of a partition as clients see them. A leader that takes
    /// no writes stays the leader: it may still serve reads, and producers learn the reason.
    pub fn isr_and_offline(
        &self,
        topic: Uuid,
        index: i32,
        partition: &PartitionImage,
        listener: ListenerId,
    ) -> (Vec<i32>, Vec<i32>) {
        let own_id = self.config.node_id;
        let has_failed =
            partition.replicas.contains(&own_id) && self.offline.cause(topic, index).is_some();
        let is_failing = |id| id == own_id && has_failed;
        let replicas = partition.replicas.iter().zip(&partition.directories);
        let offline = replicas.filter(|(id, dir)| {
            !self.is_listed(**id)
                || self.lacks_listener(**id, listener)
                || **dir == DIRECTORY_LOST
                || is_failing(**id)
        });
        // The controller never takes the last replica out of the ISR for a failing log.
        let mut isr = partition.isr.clone();
        isr.retain(|id| partition.isr.len() > 1 || !is_failing(*id));
        (isr, offline.map(|(id, _)| *id).collect())
    }
}
