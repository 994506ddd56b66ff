//! The cluster's metadata as of one offset of the metadata log: topics, configs, brokers, features
//! and producer ids.
//!
//! Invariants:
//! - A topic is in `topics` under its id and in `topic_ids` under its name, or in neither.
//! - A partition has as many directories as replicas.
//! - A clone shares all topics, partitions and configs; a change copies only what it touches.
//! - The image holds everything in the log, even for features that Ringlog does not serve, because
//!   its snapshot replaces the log.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;

use ringlog_wire::CompactString;
use ringlog_wire::Uuid;
pub use ringlog_wire::api::describe_configs::RESOURCE_TOPIC;
use ringlog_wire::api::quorum::SharedCommit;
use ringlog_wire::records::control::{self, KRaftVersionFeature, VoterEndpoint};

use crate::access::acls::Acls;
use crate::map::PersistentMap;
use crate::mirror::phase::TopicPhase;
use crate::mirror::topic::MirrorTopic;
use crate::quota::ClientQuotas;
use crate::security::SecurityImage;
use crate::{broker_config, names};

/// The resource type of a broker in `Config` records. The name `""` means all brokers.
pub const RESOURCE_BROKER: i8 = 4;
/// The resource type of a group in `Config` records.
pub const RESOURCE_GROUP: i8 = 32;
/// The leader id of a partition that has no leader.
pub const NO_LEADER: i32 = -1;
/// The directory id of a replica whose directory is unknown, because its record is from an older
/// metadata version.
pub const DIRECTORY_MIGRATING: Uuid = Uuid::ZERO;

/// A place in the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct MetadataPosition {
    /// The offset of a record; -1 before the first.
    pub offset: i64,
    /// The raft epoch in which the record was written.
    pub epoch: i32,
}

impl MetadataPosition {
    /// Before the first record.
    pub const START: MetadataPosition = MetadataPosition { offset: -1, epoch: 0 };

    /// What to tell controllers about the record at this position, which `voters` have committed.
    pub fn as_shared_commit(self, voters: &[Voter]) -> SharedCommit {
        match voters {
            [] | [_] => SharedCommit::default(),
            _ => SharedCommit { offset: self.offset, epoch: self.epoch },
        }
    }
}

/// The settings of one resource, by their names.
pub type Configs = BTreeMap<String, String>;

/// The metadata of the cluster at one offset of its log.
#[derive(Clone, Debug, PartialEq)]
pub struct MetadataImage {
    /// The cluster id. It comes from `meta.properties`, because the log does not contain it.
    pub cluster_id: Arc<str>,
    /// The position of the last applied record.
    pub applied: MetadataPosition,
    /// Topics by id.
    pub topics: PersistentMap<Uuid, Arc<TopicImage>>,
    /// Topic ids by topic name.
    pub topic_ids: PersistentMap<Arc<str>, Uuid>,
    /// Settings by resource type and resource name. A resource without settings has no entry.
    pub configs: PersistentMap<(i8, String), Arc<BTreeMap<String, String>>>,
    /// Registered brokers.
    pub brokers: BTreeMap<i32, BrokerImage>,
    /// Registered controllers.
    pub controllers: BTreeMap<i32, ControllerImage>,
    /// The finalized feature levels. A feature at level 0 has no entry.
    pub features: BTreeMap<String, i16>,
    /// The first producer id that was never handed out.
    pub next_producer_id: i64,
    /// The ACLs. Images share the allocation until an ACL changes.
    pub acls: Arc<Acls>,
    /// SCRAM credentials and delegation tokens.
    pub security: SecurityImage,
    /// Client quotas. The pointer changes whenever a quota does.
    pub quotas: Arc<ClientQuotas>,
    /// The quorum, from control records.
    pub quorum: QuorumImage,
    pub(crate) indexes: ImageIndexes,
}

/// Data derived from an image, updated with each record so that no request scans all topics.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct ImageIndexes {
    /// The total number of partitions of all topics.
    pub partition_count: usize,
    /// The number of groups that have configs.
    pub configured_group_count: usize,
    /// [`names::collision_key`] and name of each topic whose name can collide with another.
    pub collision_keys: PersistentMap<(String, Arc<str>), ()>,
    /// The topic id and the index of each partition that is being reassigned.
    pub moving: PersistentMap<(Uuid, i32), ()>,
    /// How many topics set a config to a value, by the config's name and the trimmed value.
    pub topic_config_counts: PersistentMap<(String, String), usize>,
    /// The decoded state of each mirror topic, by its name. It is `None` if a later version has
    /// written a state that this one cannot read.
    pub mirror_topics: PersistentMap<CompactString, Option<MirrorTopic>>,
    /// How many partitions the topics of a mirror have, by the mirror's name.
    pub mirror_partition_counts: PersistentMap<String, usize>,
    /// How many topics a mirror has in a phase, by the mirror's name and the phase.
    pub mirror_topic_counts: PersistentMap<(String, TopicPhase), usize>,
}

/// A topic.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicImage {
    /// The topic's name.
    pub name: Arc<str>,
    /// The topic's id. A topic that is recreated under the same name gets a new id.
    pub id: Uuid,
    /// The topic's partitions, by index.
    pub partitions: PersistentMap<i32, PartitionImage>,
}

/// The leader recovery state after an unclean election (KIP-704).
pub const RECOVERING: i8 = 1;

/// A partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionImage {
    /// The node ids of the replicas, with the preferred leader first.
    pub replicas: Vec<i32>,
    /// The log directory of each replica.
    pub directories: Vec<Uuid>,
    /// In-sync replicas.
    pub isr: Vec<i32>,
    /// Replicas that a reassignment takes away.
    pub removing: Vec<i32>,
    /// Replicas that a reassignment adds.
    pub adding: Vec<i32>,
    /// The leader's node id, or [`NO_LEADER`].
    pub leader: i32,
    /// The leader epoch, which increases with every election.
    pub leader_epoch: i32,
    /// The partition epoch, which increases with every change to the partition.
    pub partition_epoch: i32,
    /// [`RECOVERING`] after an unclean election, until the leader says it has recovered.
    pub leader_recovery_state: i8,
    /// Eligible leader replicas.
    pub elr: Vec<i32>,
    /// The eligible leader replicas before the last unclean shutdown.
    pub last_known_elr: Vec<i32>,
}

impl PartitionImage {
    /// Whether a reassignment is in progress.
    pub fn is_moving(&self) -> bool {
        !self.adding.is_empty() || !self.removing.is_empty()
    }

    /// A partition whose only replica leads it.
    pub fn single(leader: i32, leader_epoch: i32) -> PartitionImage {
        let replicas = vec![leader];
        let isr = vec![leader];
        let directories = vec![DIRECTORY_MIGRATING];
        PartitionImage { replicas, isr, directories, leader, leader_epoch, ..Default::default() }
    }
}

/// An address under a listener's name.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Endpoint {
    /// The listener's name.
    pub name: String,
    /// Host or address.
    pub host: String,
    /// Port.
    pub port: u16,
    /// 0 PLAINTEXT, 1 SSL, 2 SASL_PLAINTEXT, 3 SASL_SSL.
    pub security_protocol: i16,
}

/// The levels of a feature that a node supports.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FeatureRange {
    /// The feature's name.
    pub name: String,
    /// Lowest level.
    pub min: i16,
    /// Highest level.
    pub max: i16,
}

/// A registered broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BrokerImage {
    /// Node id.
    pub id: i32,
    /// The broker epoch of this registration.
    pub epoch: i64,
    /// A random id that changes with every start of the broker's process.
    pub incarnation: Uuid,
    /// The addresses at which clients reach the broker.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that the broker supports.
    pub features: Vec<FeatureRange>,
    /// The broker's rack, if it has one.
    pub rack: Option<String>,
    /// Whether the broker is fenced. A fenced broker may not lead partitions.
    pub fenced: bool,
    /// True from the start of a controlled shutdown until its next registration.
    pub in_controlled_shutdown: bool,
    /// The ids of the broker's log directories.
    pub directories: Vec<Uuid>,
    /// Directories that take no new replicas; `None` until the broker has reported them.
    pub cordoned_directories: Option<Vec<Uuid>>,
    /// A flag from the migration from ZooKeeper (KIP-866), kept so that snapshots preserve it.
    pub is_migrating_zk_broker: bool,
}

impl BrokerImage {
    /// Whether the broker may lead partitions and join their in-sync replicas.
    pub fn is_active(&self) -> bool {
        !self.fenced && !self.in_controlled_shutdown
    }

    /// The endpoint of its listener with this name.
    pub fn endpoint(&self, listener: &str) -> Option<&Endpoint> {
        self.endpoints.iter().find(|endpoint| endpoint.name == listener)
    }
}

/// A registered controller.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ControllerImage {
    /// Node id.
    pub id: i32,
    /// A random id that changes with every start of the controller's process.
    pub incarnation: Uuid,
    /// The addresses at which the quorum and the brokers reach the controller.
    pub endpoints: Vec<Endpoint>,
    /// The feature levels that the controller supports.
    pub features: Vec<FeatureRange>,
    /// A flag from the migration from ZooKeeper (KIP-866), kept so that snapshots preserve it.
    pub zk_migration_ready: bool,
}

/// A voter of the quorum.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Voter {
    /// Node id.
    pub id: i32,
    /// The id of the voter's metadata log directory. With a wiped disk, a node is a different
    /// voter.
    pub directory: Uuid,
    /// The listener name, host and port of each of the voter's endpoints.
    pub endpoints: Vec<(String, String, u16)>,
    /// The levels of `kraft.version` that the voter supports.
    pub kraft_versions: RangeInclusive<i16>,
}

impl Voter {
    /// Whether `replica` is this voter. A static voter has no directory id, and matches any.
    pub fn is(&self, replica: ReplicaKey) -> bool {
        self.id == replica.id && [Uuid::ZERO, replica.directory].contains(&self.directory)
    }

    /// The voter's node id and directory id.
    pub fn key(&self) -> ReplicaKey {
        ReplicaKey { id: self.id, directory: self.directory }
    }
}

/// Identifies a replica of the metadata log. A node whose disk was wiped is another replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaKey {
    /// The node id.
    pub id: i32,
    /// The id of the node's data directory.
    pub directory: Uuid,
}

impl From<&control::Voter> for Voter {
    fn from(voter: &control::Voter) -> Voter {
        let endpoints = voter.endpoints.iter();
        let endpoints =
            endpoints.map(|end| (end.name.clone(), end.host.clone(), end.port)).collect();
        let levels = &voter.kraft_version_feature;
        let kraft_versions = levels.min_supported_version..=levels.max_supported_version;
        Voter { id: voter.voter_id, directory: voter.voter_directory_id, endpoints, kraft_versions }
    }
}

impl From<&Voter> for control::Voter {
    fn from(voter: &Voter) -> control::Voter {
        let endpoints = voter.endpoints.iter().cloned();
        control::Voter {
            voter_id: voter.id,
            voter_directory_id: voter.directory,
            endpoints: endpoints
                .map(|(name, host, port)| VoterEndpoint { name, host, port })
                .collect(),
            kraft_version_feature: KRaftVersionFeature {
                min_supported_version: *voter.kraft_versions.start(),
                max_supported_version: *voter.kraft_versions.end(),
            },
        }
    }
}

/// The state of the quorum according to the log's control records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct QuorumImage {
    /// 0 means static voters, and 1 means that the log lists the voters. `None` if no record set
    /// it.
    pub kraft_version: Option<i16>,
    /// The latest voters.
    pub voters: Vec<Voter>,
    /// The latest epoch's leader.
    pub leader: Option<i32>,
}

impl MetadataImage {
    /// The number of groups that have settings of their own.
    pub fn configured_group_count(&self) -> usize {
        self.indexes.configured_group_count
    }

    /// The image of an empty log.
    pub fn new(cluster_id: &str) -> MetadataImage {
        MetadataImage {
            cluster_id: cluster_id.into(),
            applied: MetadataPosition::START,
            topics: PersistentMap::default(),
            topic_ids: PersistentMap::default(),
            configs: PersistentMap::default(),
            brokers: BTreeMap::new(),
            controllers: BTreeMap::new(),
            features: BTreeMap::new(),
            next_producer_id: 0,
            acls: Arc::default(),
            security: SecurityImage::default(),
            quotas: Arc::default(),
            quorum: QuorumImage::default(),
            indexes: ImageIndexes::default(),
        }
    }

    /// The topic with this id.
    pub fn topic(&self, id: Uuid) -> Option<&Arc<TopicImage>> {
        self.topics.get(&id)
    }

    /// The topic with this name.
    pub fn topic_named(&self, name: &str) -> Option<&Arc<TopicImage>> {
        self.topics.get(self.topic_ids.get(name)?)
    }

    /// The partition with this topic id and index.
    pub fn partition(&self, topic_id: Uuid, partition: i32) -> Option<&PartitionImage> {
        self.topics.get(&topic_id)?.partitions.get(&partition)
    }

    /// Topics, ascending by name.
    pub fn topics_by_name(&self) -> impl Iterator<Item = &Arc<TopicImage>> {
        self.topic_ids.values().filter_map(|id| self.topics.get(id))
    }

    /// The total number of partitions of all topics.
    pub fn partition_count(&self) -> usize {
        self.indexes.partition_count
    }

    /// The partitions that are being reassigned, ascending by topic id and index.
    pub fn moving_partitions(&self) -> impl Iterator<Item = (&TopicImage, i32, &PartitionImage)> {
        self.indexes.moving.keys().map(|(id, index)| {
            let topic = &self.topics[id];
            (&**topic, *index, &topic.partitions[index])
        })
    }

    /// A topic whose name equals `name` if `.` and `_` count as the same character.
    pub fn colliding_topic(&self, name: &str) -> Option<&str> {
        let key = names::collision_key(name)?;
        let from = (key.clone(), Arc::from(""));
        let ((found, topic), ()) = self.indexes.collision_keys.range(from..).next()?;
        (*found == key).then_some(topic)
    }

    /// The distinct values, trimmed, to which topics set the config `name`.
    pub fn topic_config_values(&self, name: &str) -> impl Iterator<Item = &str> {
        let counts = self.indexes.topic_config_counts.range((name.to_string(), String::new())..);
        counts.map_while(move |((found, value), _)| (found == name).then_some(value.as_str()))
    }

    /// The value of a config that is set on the topic.
    pub fn topic_config(&self, topic: &str, name: &str) -> Option<&str> {
        self.config(RESOURCE_TOPIC, topic, name)
    }

    /// A feature's finalized level; 0 if it is off.
    pub fn feature_level(&self, name: &str) -> i16 {
        self.features.get(name).copied().unwrap_or(0)
    }

    /// Whether the cluster has share groups switched on.
    pub fn has_share_groups(&self) -> bool {
        self.feature_level(super::features::SHARE_VERSION) > 0
    }

    /// Whether the cluster has streams groups switched on.
    pub fn has_streams_groups(&self) -> bool {
        self.feature_level(super::features::STREAMS_VERSION) > 0
    }

    /// The value of a dynamic config that is set on this broker.
    pub fn broker_config(&self, node_id: i32, name: &str) -> Option<&str> {
        self.valid_broker_config(&node_id.to_string(), name)
    }

    /// The value of a cluster-wide dynamic default.
    pub fn cluster_config(&self, name: &str) -> Option<&str> {
        self.valid_broker_config("", name)
    }

    pub(crate) fn valid_broker_config(&self, broker: &str, name: &str) -> Option<&str> {
        broker_config::valid_value(self.configs_of(RESOURCE_BROKER, broker)?, name)
    }

    /// All settings of a resource, if it has any.
    pub fn configs_of(&self, kind: i8, resource: &str) -> Option<&Arc<BTreeMap<String, String>>> {
        self.configs.get(&(kind, resource.to_string()))
    }

    fn config(&self, kind: i8, resource: &str, name: &str) -> Option<&str> {
        self.configs_of(kind, resource)?.get(name).map(String::as_str)
    }

    /// The metadata version whose record versions a writer must use.
    pub fn written_version(&self) -> i16 {
        self.metadata_version().unwrap_or(super::features::METADATA_VERSION_LEVEL)
    }

    /// The finalised metadata version's level.
    pub fn metadata_version(&self) -> Option<i16> {
        self.features.get(super::features::METADATA_VERSION).copied()
    }
}
