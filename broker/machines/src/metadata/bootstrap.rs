//! The records that a single node writes when it starts and stops. They follow `broker/KRAFT.md` B3
//! and the log that Kafka 4.3.1 writes.
//!
//! The first start writes LeaderChange, KRaftVersion and Voters, then the bootstrap transaction,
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
    KRaftVersionFeature, KRaftVersionRecord, LeaderChangeMessage, LeaderChangeVoter, Voter,
    VoterEndpoint, VotersRecord,
};
use ringlog_wire::records::{
    BeginTransactionRecord, BrokerEndpoint, BrokerFeature, BrokerRegistrationChangeRecord,
    ConfigRecord, ControlRecord, ControllerEndpoint, ControllerFeature, EndTransactionRecord,
    FeatureLevelRecord, MetadataRecord, PartitionChangeRecord, RegisterBrokerRecord,
    RegisterControllerRecord,
};

use super::features;
use super::image::{Endpoint, Image, NO_LEADER, PartitionImage, RESOURCE_BROKER};
use super::topic_config::MIN_INSYNC_REPLICAS;

pub(super) const KRAFT_VERSION_MAX: i16 = 1;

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

/// The first record of an epoch.
pub fn leader_change(node: &Node) -> ControlRecord {
    let voter = || LeaderChangeVoter { voter_id: node.id, ..Default::default() };
    ControlRecord::LeaderChange(LeaderChangeMessage {
        leader_id: node.id,
        voters: vec![voter()],
        granting_voters: vec![voter()],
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

/// The record that lists this node as the only voter.
pub fn voters(node: &Node) -> ControlRecord {
    ControlRecord::KRaftVoters(VotersRecord {
        voters: vec![Voter {
            voter_id: node.id,
            voter_directory_id: node.directory,
            endpoints: vec![VoterEndpoint {
                name: node.controller_endpoint.name.clone(),
                host: node.controller_endpoint.host.clone(),
                port: node.controller_endpoint.port,
            }],
            kraft_version_feature: KRaftVersionFeature {
                min_supported_version: 0,
                max_supported_version: KRAFT_VERSION_MAX,
            },
        }],
        ..Default::default()
    })
}

/// The features of a fresh cluster.
pub fn feature_levels() -> impl Iterator<Item = MetadataRecord> {
    features::FRESH.iter().map(|&(name, level)| {
        MetadataRecord::FeatureLevel(FeatureLevelRecord { name: name.into(), feature_level: level })
    })
}

/// The bootstrap transaction. It sets the feature levels and the cluster's `min.insync.replicas`,
/// which must be in the log for eligible leader replicas to work.
pub fn bootstrap_transaction(min_insync_replicas: &str) -> Vec<MetadataRecord> {
    let begin = BeginTransactionRecord { name: Some("Bootstrap records".into()) };
    let config = ConfigRecord {
        resource_type: RESOURCE_BROKER,
        resource_name: String::new(),
        name: MIN_INSYNC_REPLICAS.into(),
        value: Some(min_insync_replicas.into()),
    };
    let mut records = vec![MetadataRecord::BeginTransaction(begin)];
    records.extend(feature_levels());
    records.push(MetadataRecord::Config(config));
    records.push(MetadataRecord::EndTransaction(EndTransactionRecord::default()));
    records
}

/// The controller's registration.
pub fn register_controller(node: &Node) -> MetadataRecord {
    let endpoint = &node.controller_endpoint;
    let features = features::supported().into_iter().map(|range| ControllerFeature {
        name: range.name,
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    MetadataRecord::RegisterController(RegisterControllerRecord {
        controller_id: node.id,
        incarnation_id: node.controller_incarnation,
        end_points: vec![ControllerEndpoint {
            name: endpoint.name.clone(),
            host: endpoint.host.clone(),
            port: endpoint.port,
            security_protocol: endpoint.security_protocol,
        }],
        features: features.collect(),
        ..Default::default()
    })
}

/// The broker's registration, fenced. Its epoch is the offset at which it is about to be written.
pub fn register_broker(node: &Node, broker_epoch: i64) -> MetadataRecord {
    let endpoint = |endpoint: &Endpoint| BrokerEndpoint {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    };
    let features = features::supported().into_iter().map(|range| BrokerFeature {
        name: range.name,
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: node.id,
        incarnation_id: node.incarnation,
        broker_epoch,
        end_points: node.endpoints.iter().map(endpoint).collect(),
        features: features.collect(),
        rack: node.rack.clone(),
        fenced: true,
        log_dirs: vec![node.directory],
        ..Default::default()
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
