//! The records that begin a cluster and an epoch, and those that a single node writes when it
//! starts and stops. They follow `broker/KRAFT.md` B3 and the log that Kafka 4.3.1 writes.
//!
//! A single node's first start writes LeaderChange, KRaftVersion, Voters, the bootstrap records,
//! RegisterController and RegisterBroker (fenced), and finally unfences the broker. A later start
//! writes LeaderChange, RegisterController and RegisterBroker, unfences the broker and makes it the
//! leader of its partitions again. A clean stop leaves every partition without a leader and fences
//! the broker.
//!
//! Invariant: every start gives every partition that the node leads a new leader epoch, so that
//! (epoch, offset) never names two records even if a crash lost some (`durability = memory`).
//!
//! After a crash, Kafka first removes a partition's leader and then elects it again. Ringlog does
//! both with a single change.

use ringlog_wire::Uuid;
use ringlog_wire::records::control::{
    KRaftVersionRecord, LeaderChangeMessage, LeaderChangeVoter, VotersRecord,
};
use ringlog_wire::records::{
    BeginTransactionRecord, BrokerRegistrationChangeRecord, ConfigRecord, ControlRecord,
    EndTransactionRecord, FeatureLevelRecord, MetadataRecord, PartitionChangeRecord,
};

use super::features;
use super::image::{
    BrokerImage, ControllerImage, Endpoint, FeatureRange, Image, NO_LEADER, PartitionImage,
    RESOURCE_BROKER, Voter,
};
use super::topic_config::MIN_INSYNC_REPLICAS;

/// The `kraft.version` under which the log names the voters.
pub const KRAFT_VERSION_MAX: i16 = 1;

/// The identity of this node and of its current process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    /// `node.id`.
    pub id: i32,
    /// The data directory's id, from `meta.properties`.
    pub directory: Uuid,
    /// The random incarnation id for the broker's registration.
    pub incarnation: Uuid,
    /// The random incarnation id for the controller's registration.
    pub controller_incarnation: Uuid,
    /// The advertised endpoint of each listener.
    pub endpoints: Vec<Endpoint>,
    /// The endpoint of this node as a voter of the KRaft quorum.
    pub controller_endpoint: Endpoint,
    /// `broker.rack`.
    pub rack: Option<String>,
}

impl Node {
    /// This node as a voter.
    pub fn as_voter(&self) -> Voter {
        let Endpoint { name, host, port, .. } = &self.controller_endpoint;
        voter(self.id, self.directory, name, (host.clone(), *port))
    }
}

/// A Ringlog voter with one listener.
pub fn voter(id: i32, directory: Uuid, listener: &str, (host, port): (String, u16)) -> Voter {
    let endpoints = vec![(listener.to_string(), host, port)];
    Voter { id, directory, endpoints, kraft_versions: 0..=KRAFT_VERSION_MAX }
}

/// The first record of an epoch.
pub fn leader_change(
    leader_id: i32,
    voters: &[i32],
    granting: impl Iterator<Item = i32>,
) -> ControlRecord {
    let voter = |voter_id| LeaderChangeVoter { voter_id, ..Default::default() };
    ControlRecord::LeaderChange(LeaderChangeMessage {
        leader_id,
        voters: voters.iter().copied().map(voter).collect(),
        granting_voters: granting.map(voter).collect(),
        ..Default::default()
    })
}

/// The record of `kraft.version` 1, under which the set of voters is stored in the log.
pub fn kraft_version() -> ControlRecord {
    ControlRecord::KRaftVersion(KRaftVersionRecord {
        kraft_version: KRAFT_VERSION_MAX,
        ..Default::default()
    })
}

/// The record that lists the voters.
pub fn voters(voters: &[Voter]) -> ControlRecord {
    let voters = voters.iter().map(Into::into).collect();
    ControlRecord::KRaftVoters(VotersRecord { voters, ..Default::default() })
}

/// The features of a fresh cluster.
pub fn feature_levels() -> impl Iterator<Item = MetadataRecord> {
    features::FRESH.iter().map(|&(name, level)| {
        MetadataRecord::FeatureLevel(FeatureLevelRecord { name: name.into(), feature_level: level })
    })
}

/// The first metadata records of a cluster: its `initial` records, which begin with the feature
/// levels. Eligible leader replicas also need the cluster's `min.insync.replicas` in the log.
pub fn bootstrap_transaction(
    mut initial: Vec<MetadataRecord>,
    min_insync_replicas: &str,
) -> Vec<MetadataRecord> {
    let level = |name: &str| {
        initial.iter().find_map(|record| match record {
            MetadataRecord::FeatureLevel(it) if it.name == name => Some(it.feature_level),
            _ => None,
        })
    };
    let has_transactions = level(features::METADATA_VERSION) >= Some(features::TRANSACTIONS_FROM);
    if level(features::ELR_VERSION) > Some(0) {
        initial.push(MetadataRecord::Config(ConfigRecord {
            resource_type: RESOURCE_BROKER,
            resource_name: String::new(),
            name: MIN_INSYNC_REPLICAS.into(),
            value: Some(min_insync_replicas.into()),
        }));
    }
    if has_transactions {
        let begin = BeginTransactionRecord { name: Some("Bootstrap records".into()) };
        initial.insert(0, MetadataRecord::BeginTransaction(begin));
        initial.push(MetadataRecord::EndTransaction(EndTransactionRecord::default()));
    }
    initial
}

/// The registration of this node's controller, which supports `features`.
pub fn register_controller(node: &Node, features: Vec<FeatureRange>) -> MetadataRecord {
    super::snapshot::controller(&ControllerImage {
        id: node.id,
        incarnation: node.controller_incarnation,
        endpoints: vec![node.controller_endpoint.clone()],
        features,
        zk_migration_ready: false,
    })
}

/// The broker's registration, fenced. Its epoch is the offset at which it is about to be written.
pub fn register_broker(node: &Node, broker_epoch: i64) -> MetadataRecord {
    super::snapshot::broker(&BrokerImage {
        id: node.id,
        epoch: broker_epoch,
        incarnation: node.incarnation,
        endpoints: node.endpoints.clone(),
        features: features::supported(),
        rack: node.rack.clone(),
        fenced: true,
        in_controlled_shutdown: false,
        directories: vec![node.directory],
        cordoned_directories: None,
        is_migrating_zk_broker: false,
    })
}

fn registration_change(node: &Node, broker_epoch: i64) -> BrokerRegistrationChangeRecord {
    BrokerRegistrationChangeRecord { broker_id: node.id, broker_epoch, ..Default::default() }
}

/// The records that unfence the broker and make it lead each partition that [`lead_again`] allows.
pub fn unfence(node: &Node, broker_epoch: i64, image: &Image) -> Vec<MetadataRecord> {
    let change = registration_change(node, broker_epoch);
    let unfenced = BrokerRegistrationChangeRecord { fenced: -1, ..change };
    let mut records = vec![MetadataRecord::BrokerRegistrationChange(unfenced)];
    for (topic, number, partition) in partitions_of(node.id, image) {
        let change = lead_again(node, topic, number, partition);
        records.extend(change.map(MetadataRecord::PartitionChange));
    }
    records
}

/// Elects the node in a new epoch. `None` if another node leads, or if this one may lack committed
/// records (`broker/KRAFT.md` D6). Other in-sync replicas stay in the ISR.
pub fn lead_again(
    node: &Node,
    topic_id: Uuid,
    partition_id: i32,
    partition: &PartitionImage,
) -> Option<PartitionChangeRecord> {
    let PartitionImage { leader, isr, elr, last_known_elr, replicas, .. } = partition;
    let is_eligible = match (isr.is_empty(), elr.is_empty()) {
        (false, _) => isr.contains(&node.id),
        (true, false) => elr.contains(&node.id),
        (true, true) => *last_known_elr == [node.id] || *replicas == [node.id],
    };
    if !is_eligible || ![node.id, NO_LEADER].contains(leader) {
        return None;
    }
    let other_eligible = || elr.iter().copied().filter(|id| *id != node.id).collect();
    let directories: Vec<Uuid> = partition
        .replicas
        .iter()
        .zip(&partition.directories)
        .map(|(replica, known)| if *replica == node.id { node.directory } else { *known })
        .collect();
    Some(PartitionChangeRecord {
        partition_id,
        topic_id,
        leader: node.id,
        isr: isr.is_empty().then(|| vec![node.id]),
        eligible_leader_replicas: elr.contains(&node.id).then(other_eligible),
        last_known_elr: (!partition.last_known_elr.is_empty()).then(Vec::new),
        directories: (partition.directories != directories).then_some(directories),
        ..Default::default()
    })
}

/// Begins a controlled shutdown: the broker gives up every leadership.
pub fn shut_down(node: &Node, broker_epoch: i64, image: &Image) -> Vec<MetadataRecord> {
    let change = registration_change(node, broker_epoch);
    let stopping = BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..change };
    let eligible = image.features.contains_key(features::ELR_VERSION);
    let mut records = vec![MetadataRecord::BrokerRegistrationChange(stopping)];
    for (topic_id, partition_id, partition) in partitions_of(node.id, image) {
        if partition.leader != node.id {
            continue;
        }
        // With eligible leader replicas (ELR), the last in-sync replica moves from the ISR to the
        // ELR. An ISR with other members stays unchanged, because any of them may lead next.
        let eligible = eligible && partition.isr == [node.id];
        records.push(MetadataRecord::PartitionChange(PartitionChangeRecord {
            partition_id,
            topic_id,
            leader: NO_LEADER,
            isr: eligible.then(Vec::new),
            eligible_leader_replicas: eligible.then(|| [&partition.elr[..], &[node.id]].concat()),
            last_known_elr: eligible.then(|| vec![node.id]),
            ..Default::default()
        }));
    }
    records
}

/// Fences the broker at the end of its shutdown.
pub fn fence(node: &Node, broker_epoch: i64) -> MetadataRecord {
    let change = registration_change(node, broker_epoch);
    MetadataRecord::BrokerRegistrationChange(BrokerRegistrationChangeRecord { fenced: 1, ..change })
}

fn partitions_of(
    node_id: i32,
    image: &Image,
) -> impl Iterator<Item = (Uuid, i32, &PartitionImage)> {
    let all = image.topics.values().flat_map(|topic| {
        topic.partitions.iter().map(|(number, partition)| (topic.id, *number, partition))
    });
    all.filter(move |(_, _, partition)| partition.replicas.contains(&node_id))
}
