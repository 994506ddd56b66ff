//! A model of Apache Kafka's controllers, written from `broker/KRAFT.md` B, C and D6. It speaks the
//! real protocol and writes real records, but shares no decision logic with the broker's code.
//!
//! The model omits consensus on purpose. The 3 controllers share one log, and every decision is
//! committed immediately. [`quorum`] imitates the effects of a real quorum that a broker can see.

mod brokers;
mod partitions;
mod quorum;
pub mod server;
mod topics;

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_shard::sim::{self, Random};
use ringlog_wire::Uuid;
use ringlog_wire::records::{
    ConfigRecord, FeatureLevelRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord,
    TopicRecord,
};

pub use brokers::SESSION_TIMEOUT;

pub const CLUSTER_ID: &str = "c2ltdWxhdGVkLWNsdXN0ZQ";
pub const REPLICAS: usize = 3;
pub const MIN_ISR: usize = 2;

/// The first metadata version in which shrinking the ISR does not bump the leader epoch.
const VERSION_KEEPING_EPOCHS: i16 = 12;
/// The first metadata version in which controllers answer DescribeCluster.
pub const VERSION_DESCRIBING: i16 = 15;
/// The first metadata version that records the log directory of each replica.
const VERSION_OF_DIRECTORIES: i16 = 17;
/// The first metadata version with eligible leader replicas (ELR).
const VERSION_OF_ELR: i16 = 23;

pub struct Topic {
    pub name: String,
    configs: Vec<ConfigRecord>,
    pub partitions: Vec<PartitionRecord>,
}

impl Topic {
    pub fn is_compacted(&self) -> bool {
        self.configs.iter().any(|it| it.value.as_deref() == Some("compact"))
    }
}

pub struct Controller {
    pub metadata_version: i16,
    /// Whether the cluster has the features of Kafka 4: ELR and version 2 of transactions.
    pub is_modern: bool,
    /// `broker.session.timeout.ms`.
    pub session_timeout: Duration,
    pub brokers: BTreeMap<i32, brokers::Registration>,
    pub topics: BTreeMap<Uuid, Topic>,
    /// The broker that may have lost data. When no replica is eligible, the election avoids this
    /// broker, as an operator would after comparing the logs.
    pub damaged: Option<i32>,
    pub quorum: quorum::Quorum,
    next_producer_id: i64,
    /// The uncommitted records of the current decision.
    pending: Vec<MetadataRecord>,
    /// Records that the model does not interpret, but keeps in its snapshots.
    lasting: Vec<MetadataRecord>,
    random: Random,
}

impl Controller {
    /// Creates the controllers of a new cluster, with a random metadata version.
    pub fn draw() -> Controller {
        let mut random = sim::random();
        let is_modern = random.percent(75);
        let metadata_version =
            random.pick(if is_modern { &[25, 27, 30, 33] } else { &[7, 11, 14, 19] });
        Controller::new(metadata_version, SESSION_TIMEOUT)
    }

    /// Creates the controllers of a new cluster.
    pub fn new(metadata_version: i16, session_timeout: Duration) -> Controller {
        tracing::info!(metadata_version);
        let mut controller = Controller {
            metadata_version,
            is_modern: metadata_version >= VERSION_OF_ELR,
            session_timeout,
            brokers: BTreeMap::new(),
            topics: BTreeMap::new(),
            damaged: None,
            quorum: quorum::Quorum::new(),
            next_producer_id: 0,
            pending: Vec::new(),
            lasting: Vec::new(),
            random: sim::random(),
        };
        controller.pending = controller.all_records();
        controller.commit();
        controller
    }

    pub fn partitions(&self) -> impl Iterator<Item = &PartitionRecord> {
        self.topics.values().flat_map(|topic| &topic.partitions)
    }

    fn features(&self) -> Vec<(&'static str, i16)> {
        let mut features = vec![("metadata.version", self.metadata_version)];
        if self.is_modern {
            features.extend([
                ("eligible.leader.replicas.version", 1),
                ("group.version", 1),
                ("share.version", 1),
                ("streams.version", 1),
                ("transaction.version", 2),
            ]);
        }
        features
    }

    /// The records that make up a snapshot of the current state.
    fn all_records(&self) -> Vec<MetadataRecord> {
        let feature = |(name, feature_level): (&str, i16)| {
            FeatureLevelRecord { name: name.into(), feature_level }.into()
        };
        let mut records: Vec<MetadataRecord> = self.features().into_iter().map(feature).collect();
        records.extend(self.brokers.values().map(|it| it.record.clone().into()));
        for (&topic_id, topic) in &self.topics {
            records.push(TopicRecord { name: topic.name.clone(), topic_id }.into());
            records.extend(topic.partitions.iter().map(|it| it.clone().into()));
            records.extend(topic.configs.iter().map(|it| it.clone().into()));
        }
        let name = "min.insync.replicas".into();
        let value = Some(MIN_ISR.to_string());
        records.push(
            ConfigRecord { resource_type: 4, resource_name: String::new(), name, value }.into(),
        );
        if let next_producer_id @ 1.. = self.next_producer_id {
            records.push(
                ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id }.into(),
            );
        }
        records.extend(self.lasting.iter().cloned());
        records
    }

    /// Writes a record that the model does not interpret, such as an ACL.
    pub fn write_lasting(&mut self, record: impl Into<MetadataRecord> + Clone) {
        self.lasting.push(record.clone().into());
        self.write(record);
    }

    /// The offset that the next record gets.
    fn next_offset(&self) -> i64 {
        self.quorum.end_offset() + self.pending.len() as i64
    }

    /// Adds a record to the current decision.
    pub fn write(&mut self, record: impl Into<MetadataRecord>) {
        let record = record.into();
        tracing::trace!(offset = self.next_offset(), ?record);
        self.pending.push(record);
    }

    /// Appends the pending records as one batch, and now and then takes a snapshot.
    pub fn commit(&mut self) {
        if !self.pending.is_empty() {
            self.quorum.append(&std::mem::take(&mut self.pending), self.metadata_version);
            if self.random.percent(5) {
                self.quorum.take_snapshot(&self.all_records(), self.metadata_version);
            }
        }
    }

    /// Raises the metadata version by 1, except from 33 or to [`VERSION_OF_DIRECTORIES`].
    pub fn upgrade(&mut self) {
        if ![VERSION_OF_DIRECTORIES - 1, 33].contains(&self.metadata_version) {
            self.metadata_version += 1;
            let feature_level = self.metadata_version;
            self.write(FeatureLevelRecord { name: "metadata.version".into(), feature_level });
        }
    }
}
