//! The records that begin a cluster and an epoch. They follow `broker/KRAFT.md` B3 and the log that
//! Kafka 4.3.1 writes.

use ringlog_wire::Uuid;
use ringlog_wire::records::control::{
    KRaftVersionRecord, LeaderChangeMessage, LeaderChangeVoter, VotersRecord,
};
use ringlog_wire::records::{
    BeginTransactionRecord, ConfigRecord, ControlRecord, EndTransactionRecord, FeatureLevelRecord,
    MetadataRecord,
};

use crate::features;
use crate::image::{Endpoint, RESOURCE_BROKER, Voter};
use crate::topic_config::MIN_INSYNC_REPLICAS;

/// The `kraft.version` under which the log names the voters.
pub const KRAFT_VERSION_MAX: i16 = 1;

/// The identity of this node and of its current process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeIdentity {
    /// `node.id`.
    pub id: i32,
    /// The data directory's id, from `meta.properties`.
    pub directory: Uuid,
    /// The random incarnation id with which the broker of this process first registers.
    pub incarnation: Uuid,
    /// The random incarnation id for the controller's registration.
    pub controller_incarnation: Uuid,
    /// The endpoint of this node as a voter of the KRaft quorum.
    pub controller_endpoint: Endpoint,
}

impl NodeIdentity {
    /// This node as a voter.
    pub fn as_voter(&self) -> Voter {
        let Endpoint { name, host, port, .. } = &self.controller_endpoint;
        voter(self.id, self.directory, name, host, *port)
    }
}

/// A Ringlog voter with one listener.
pub fn voter(id: i32, directory: Uuid, listener: &str, host: &str, port: u16) -> Voter {
    let endpoints = vec![(listener.to_string(), host.to_string(), port)];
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
