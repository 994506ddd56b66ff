//! Snapshots of the metadata log in Kafka's format (KIP-630, KIP-853; `broker/KRAFT.md` B7).
//!
//! ```text
//! <end offset>-<epoch>.checkpoint     header, KRaftVersion, Voters | records | … | footer
//! ```
//!
//! Each `|` ends a batch. Offsets count from 0, and every batch has the snapshot's epoch.
//!
//! Invariant: decoding an encoded image gives that image, except for the quorum's leader, which
//! snapshots do not name.

use ringlog_wire::Uuid;
use ringlog_wire::batch::{Batch, BatchError};
use ringlog_wire::records::control::KRaftVersionRecord;
use ringlog_wire::records::{
    BrokerEndpoint, BrokerFeature, ConfigRecord, ControlRecord, ControllerEndpoint,
    ControllerFeature, FeatureLevelRecord, MetadataRecord, PartitionRecord, ProducerIdsRecord,
    RegisterBrokerRecord, RegisterControllerRecord, TopicRecord,
};

use crate::batches::{BatchStamp, control_batch, data_batch_at};
use crate::bootstrap;
use crate::features::METADATA_VERSION;
use crate::fold::{FoldError, ImageBuilder};
use crate::format::{footer, header};
use crate::image::{BrokerImage, ControllerImage, MetadataImage, MetadataPosition, PartitionImage};

/// The most records in one batch of a snapshot. Even with 3 strings of 32 KiB in each record, a
/// batch stays within Kafka's limit of 8 MiB.
const BATCH_RECORDS: usize = 64;

/// Names a snapshot by the part of the log that it replaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// The offset after the snapshot's last record, or 0 for the bootstrap snapshot.
    pub end_offset: i64,
    /// The raft epoch of the snapshot's last record.
    pub epoch: i32,
}

impl SnapshotId {
    /// The id of a snapshot of `image`.
    pub fn of(image: &MetadataImage) -> SnapshotId {
        SnapshotId { end_offset: image.applied.offset + 1, epoch: image.applied.epoch }
    }

    /// The name of the snapshot's file.
    pub fn file_name(self) -> String {
        format!("{:020}-{:010}.checkpoint", self.end_offset, self.epoch)
    }

    /// Parses a file name. Returns `None` unless it is the name of a finished snapshot.
    pub fn parse(name: &str) -> Option<SnapshotId> {
        let (end, epoch) = name.strip_suffix(".checkpoint")?.split_once('-')?;
        let id = SnapshotId { end_offset: end.parse().ok()?, epoch: epoch.parse().ok()? };
        (id.file_name() == name).then_some(id)
    }
}

/// Why bytes are not a snapshot.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum SnapshotError {
    /// A batch is cut off, or fails its CRC.
    #[error("the snapshot is corrupt: {0}")]
    Corrupt(BatchError),
    /// The header, the footer or a batch between them is missing.
    #[error("the snapshot is incomplete")]
    Incomplete,
    /// The bytes are intact, but this build cannot apply their records.
    #[error(transparent)]
    Records(FoldError),
}

/// The snapshot of an image whose last record has the timestamp `last_record_ms`.
pub fn encode(image: &MetadataImage, last_record_ms: i64) -> Vec<u8> {
    let mut first = vec![header(last_record_ms)];
    if let Some(kraft_version @ 1..) = image.quorum.kraft_version {
        first.push(ControlRecord::KRaftVersion(KRaftVersionRecord {
            kraft_version,
            ..Default::default()
        }));
        first.push(bootstrap::voters(&image.quorum.voters));
    }
    let mut stamp =
        BatchStamp { base_offset: 0, epoch: image.applied.epoch, timestamp_ms: last_record_ms };
    let mut bytes = control_batch(stamp, &first);
    stamp.base_offset += first.len() as i64;
    let mut records = records(image).peekable();
    while records.peek().is_some() {
        let batch: Vec<_> = records.by_ref().take(BATCH_RECORDS).collect();
        bytes.extend(data_batch_at(image.written_version(), stamp, &batch));
        stamp.base_offset += batch.len() as i64;
    }
    bytes.extend(control_batch(stamp, &[footer()]));
    bytes
}

/// The image in the snapshot `id`, written by Ringlog or by Kafka.
///
/// # Errors
/// See [`SnapshotError`].
pub fn decode(
    cluster_id: &str,
    id: SnapshotId,
    mut bytes: &[u8],
) -> Result<MetadataImage, SnapshotError> {
    let mut fold = ImageBuilder::new(MetadataImage::new(cluster_id));
    let mut has_footer = false;
    while !bytes.is_empty() {
        let (batch, rest) = Batch::parse(bytes).map_err(SnapshotError::Corrupt)?;
        batch.verify_crc().map_err(SnapshotError::Corrupt)?;
        let offset = fold.staged().applied.offset + 1;
        let control = first_control_record(&batch);
        let is_header = matches!(control, Some(ControlRecord::SnapshotHeader(_)));
        if batch.header().base_offset != offset || is_header != (offset == 0) {
            return Err(SnapshotError::Incomplete);
        }
        has_footer = matches!(control, Some(ControlRecord::SnapshotFooter(_)));
        fold.apply_batch(&batch).map_err(SnapshotError::Records)?;
        bytes = rest;
    }
    if !has_footer || fold.in_transaction() {
        return Err(SnapshotError::Incomplete);
    }
    let applied = MetadataPosition { offset: id.end_offset - 1, epoch: id.epoch };
    Ok(MetadataImage { applied, ..fold.published().clone() })
}

fn first_control_record(batch: &Batch<'_>) -> Option<ControlRecord> {
    if !batch.header().is_control() {
        return None;
    }
    batch.walk().ok()?;
    let record = batch.records().next()?.ok()?;
    ControlRecord::decode(record.key?, record.value?).ok()
}

/// The metadata records that rebuild `image` from nothing; `metadata.version` is the first.
pub fn records(image: &MetadataImage) -> impl Iterator<Item = MetadataRecord> {
    let mut features: Vec<_> = image.features.clone().into_iter().collect();
    features.sort_by_key(|(name, _)| name != METADATA_VERSION);
    let feature =
        |(name, feature_level)| MetadataRecord::from(FeatureLevelRecord { name, feature_level });
    let topics = image.topics.values().flat_map(|topic| {
        let record = TopicRecord { name: topic.name.to_string(), topic_id: topic.id };
        let partitions = topic.partitions.iter().map(|(index, it)| partition(topic.id, *index, it));
        std::iter::once(MetadataRecord::from(record)).chain(partitions)
    });
    let configs = image.configs.iter().flat_map(|((kind, resource), configs)| {
        configs.iter().map(move |(name, value)| {
            MetadataRecord::from(ConfigRecord {
                resource_type: *kind,
                resource_name: resource.clone(),
                name: name.clone(),
                value: Some(value.clone()),
            })
        })
    });
    let next_producer_id = image.next_producer_id;
    let producer_ids = ProducerIdsRecord { broker_id: -1, broker_epoch: -1, next_producer_id };
    features
        .into_iter()
        .map(feature)
        .chain(image.brokers.values().map(broker))
        .chain(image.controllers.values().map(controller))
        .chain(topics)
        .chain(configs)
        .chain(image.quotas.records().map(MetadataRecord::from))
        .chain((next_producer_id > 0).then(|| MetadataRecord::from(producer_ids)))
        .chain(image.acls.all().cloned().map(MetadataRecord::from))
        .chain(image.security.records())
}

fn partition(topic_id: Uuid, partition_id: i32, partition: &PartitionImage) -> MetadataRecord {
    let unless_empty = |nodes: &[i32]| (!nodes.is_empty()).then(|| nodes.to_vec());
    MetadataRecord::Partition(PartitionRecord {
        partition_id,
        topic_id,
        replicas: partition.replicas.clone(),
        isr: partition.isr.clone(),
        removing_replicas: partition.removing.clone(),
        adding_replicas: partition.adding.clone(),
        leader: partition.leader,
        leader_recovery_state: partition.leader_recovery_state,
        leader_epoch: partition.leader_epoch,
        partition_epoch: partition.partition_epoch,
        directories: partition.directories.clone(),
        eligible_leader_replicas: unless_empty(&partition.elr),
        last_known_elr: unless_empty(&partition.last_known_elr),
    })
}

/// The record that registers `broker`.
pub fn broker(broker: &BrokerImage) -> MetadataRecord {
    let endpoints = broker.endpoints.iter().map(|endpoint| BrokerEndpoint {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });
    let features = broker.features.iter().map(|range| BrokerFeature {
        name: range.name.clone(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    MetadataRecord::RegisterBroker(RegisterBrokerRecord {
        broker_id: broker.id,
        is_migrating_zk_broker: broker.is_migrating_zk_broker,
        incarnation_id: broker.incarnation,
        broker_epoch: broker.epoch,
        end_points: endpoints.collect(),
        features: features.collect(),
        rack: broker.rack.clone(),
        fenced: broker.fenced,
        in_controlled_shutdown: broker.in_controlled_shutdown,
        log_dirs: broker.directories.clone(),
        cordoned_log_dirs: broker.cordoned_directories.clone(),
    })
}

/// The record that registers `controller`.
pub fn controller(controller: &ControllerImage) -> MetadataRecord {
    let endpoints = controller.endpoints.iter().map(|endpoint| ControllerEndpoint {
        name: endpoint.name.clone(),
        host: endpoint.host.clone(),
        port: endpoint.port,
        security_protocol: endpoint.security_protocol,
    });
    let features = controller.features.iter().map(|range| ControllerFeature {
        name: range.name.clone(),
        min_supported_version: range.min,
        max_supported_version: range.max,
    });
    MetadataRecord::RegisterController(RegisterControllerRecord {
        controller_id: controller.id,
        incarnation_id: controller.incarnation,
        zk_migration_ready: controller.zk_migration_ready,
        end_points: endpoints.collect(),
        features: features.collect(),
    })
}
