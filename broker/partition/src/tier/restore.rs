//! The rules by which `ringlog restore` makes a new cluster out of the backups and the manifests.
//!
//! The new cluster needs no code of its own for that. It starts from a snapshot of the metadata in
//! which every partition has a high leader epoch and an empty log. So each leader of a tiered
//! partition reconciles its log, and continues at the end of its manifest (rule T4 of
//! [`crate::tier`]).

use std::collections::BTreeMap;

use ringlog_ids::WallTime;
use ringlog_metadata::broker_config::HIGHEST_SCHEMA_ID;
use ringlog_metadata::image::{QuorumImage, RESOURCE_BROKER, Voter};
use ringlog_metadata::internal_topics::{
    CommittedOffsets, OFFSETS_TOPIC, SCHEMAS_TOPIC, highest_schema_id,
};
use ringlog_metadata::{
    BrokerImage, ImageBuilder, MetadataImage, MetadataPosition, TopicImage, TopicPartition,
    bootstrap, tiering,
};
use ringlog_metadata::{FoldError, features};
use ringlog_wire::Uuid;
use ringlog_wire::batch::{BatchBuilder, BatchOptions};
use ringlog_wire::records::group::{GroupRecord, OffsetCommitKey, OffsetCommitValue};
use ringlog_wire::records::{MetadataRecord, PartitionRecord};

use super::backup::{Backup, BackupHeader, BackupVersion};
use super::manifest::Manifest;

/// The old cluster may have held elections that the bucket does not know of. The new leader epochs
/// lie this far above all known ones, so that the old cluster's sweeps leave the new objects alone.
const EPOCHS_SKIPPED: i32 = 1000;
/// The producer ids jump by this for each generation. That is far more than a cluster hands out
/// between two backups, and two restores from the same backup do not get the same ids.
const PRODUCER_IDS_SKIPPED: i64 = 1 << 32;
/// The schema ids jump in the same way, because records may carry ids from after the backup. An id
/// has only 31 bits, so the step is smaller.
const SCHEMA_IDS_SKIPPED: i32 = 100_000;
/// A batch of committed offsets ends when it has this many bytes.
const BATCH_BYTES: usize = 64 << 10;

/// What the bucket holds of one partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum RemoteLog {
    /// Its manifest, without the entries of the pages.
    Manifest(Manifest),
    /// It has objects, but its manifest is missing or damaged.
    Unreadable,
}

/// By partition. A partition without any object has no entry.
pub type RemoteLogs = BTreeMap<TopicPartition, RemoteLog>;

/// The cluster that a restore makes.
#[derive(Clone, Debug)]
pub struct NewCluster {
    /// Its id.
    pub cluster_id: String,
    /// The generation with which it owns the bucket.
    pub generation: u32,
    /// The node on which the restore runs. It is the only voter until the others join it.
    pub founder: Voter,
    /// The ids of the brokers that get replicas. The founder is one of them.
    pub brokers: Vec<i32>,
}

/// Whether the records that the bucket has of this topic become part of the new cluster.
pub fn is_restored(old: &MetadataImage, topic: Uuid) -> bool {
    old.topic(topic).is_some_and(|topic| tiering::is_enabled(old, &topic.name))
}

/// The partitions of the topics for which [`is_restored`] holds.
pub fn restored_partitions(old: &MetadataImage) -> impl Iterator<Item = TopicPartition> {
    old.topics.values().filter(|topic| is_restored(old, topic.id)).flat_map(|topic| {
        topic.partitions.keys().map(|index| TopicPartition { topic: topic.id, index: *index })
    })
}

/// The successor of a manifest, which only clusters of `generation` or later may change. No janitor
/// ever removes the records of a topic that is not restored, because the backup may be too old.
pub fn fence_manifest(manifest: Manifest, generation: u32, is_restored: bool) -> Manifest {
    let is_kept = !is_restored && manifest.log_start < manifest.end_offset;
    let metadata_offset = if is_kept { super::manifest::NOT_RESTORED } else { 0 };
    Manifest { generation, metadata_offset, counter: manifest.counter.wrapping_add(1), ..manifest }
}

/// The successor of the backup with this `head`. Every backup of the new cluster is newer, and
/// every backup of an earlier cluster is older.
pub fn fence_backup(head: BackupHeader, body: Vec<u8>, generation: u32) -> Backup {
    let stamp = BackupVersion { generation, epoch: -1, offset: -1 };
    Backup::new(BackupHeader { stamp, origin: Vec::new(), ..head }, body)
}

/// Why a new cluster cannot begin with a backup's metadata.
#[derive(Debug, thiserror::Error)]
pub enum SeedError {
    /// The metadata lacks the cluster's first records.
    #[error("it has no metadata.version")]
    NoVersion,
    /// The cluster has features that this build lacks, as [`features::unsupported`] explains.
    #[error("{0}")]
    Features(String),
    /// A record cannot be applied.
    #[error(transparent)]
    Fold(#[from] FoldError),
}

/// The metadata with which the new cluster begins.
///
/// # Errors
/// Ringlog's controller cannot take over the `old` metadata.
pub fn seed(
    old: &MetadataImage,
    remote_logs: &RemoteLogs,
    new: &NewCluster,
) -> Result<MetadataImage, SeedError> {
    old.metadata_version().ok_or(SeedError::NoVersion)?;
    if let Some(why) = features::unsupported(old) {
        return Err(SeedError::Features(why));
    }
    let mut fold = ImageBuilder::new(old.clone());
    let partitions = old.topics_by_name().flat_map(|topic| {
        (0..partition_count(old, remote_logs, topic)).map(move |index| (topic, index))
    });
    for (number, (topic, index)) in partitions.enumerate() {
        let record = MetadataRecord::Partition(partition(topic, index, remote_logs, new, number));
        let applied = fold.staged().applied;
        let at = MetadataPosition { offset: applied.offset + 1, ..applied };
        fold.apply(&record, at)?;
    }
    let skipped = PRODUCER_IDS_SKIPPED.saturating_mul(new.generation.into());
    let mut image = fold.published().clone();
    image.cluster_id = new.cluster_id.as_str().into();
    image.applied = MetadataPosition { offset: 0, epoch: 1 };
    image.brokers = new.brokers.iter().map(|id| (*id, awaited_broker(*id))).collect();
    image.controllers = BTreeMap::new();
    image.next_producer_id = old.next_producer_id.saturating_add(skipped);
    let skipped = SCHEMA_IDS_SKIPPED.saturating_mul(new.generation.try_into().unwrap_or(i32::MAX));
    let highest = highest_schema_id(old).saturating_add(skipped).to_string();
    image.set_config(RESOURCE_BROKER, "", HIGHEST_SCHEMA_ID, Some(&highest));
    image.quorum = QuorumImage {
        kraft_version: Some(bootstrap::KRAFT_VERSION_MAX),
        voters: vec![new.founder.clone()],
        leader: None,
    };
    Ok(image)
}

/// The partitions of a topic include those that were added after the backup and have a manifest.
fn partition_count(old: &MetadataImage, remote_logs: &RemoteLogs, topic: &TopicImage) -> i32 {
    let backed_up = topic.partitions.len() as i32;
    if !is_restored(old, topic.id) {
        return backed_up;
    }
    let at = |index| TopicPartition { topic: topic.id, index };
    let held =
        remote_logs.range(at(0)..at(i32::MAX)).filter(|(_, it)| **it != RemoteLog::Unreadable);
    let last = held.map(|(topic_partition, _)| topic_partition.index).next_back();
    backed_up.max(last.map_or(0, |index| index.saturating_add(1)))
}

/// Places the partition that is the `number`th of the cluster. Only its leader is in sync, so the
/// controller elects no other replica until that has copied the leader's log.
fn partition(
    topic: &TopicImage,
    index: i32,
    remote_logs: &RemoteLogs,
    new: &NewCluster,
    number: usize,
) -> PartitionRecord {
    let old = topic.partitions.get(&index).or(topic.partitions.get(&0));
    let factor = old.map_or(1, |it| it.replicas.len().saturating_sub(it.removing.len()));
    let ring = new.brokers.iter().copied().cycle().skip(number % new.brokers.len());
    let mut replicas: Vec<i32> = ring.take(factor.clamp(1, new.brokers.len())).collect();
    // Only the founder has the committed offsets and the schemas.
    let has_backup = [OFFSETS_TOPIC, SCHEMAS_TOPIC].contains(&&*topic.name);
    let leader = if has_backup { new.founder.id } else { replicas[0] };
    if !replicas.contains(&leader) {
        replicas.pop();
        replicas.push(leader);
    }
    let held_epoch = match remote_logs.get(&TopicPartition { topic: topic.id, index }) {
        Some(RemoteLog::Manifest(it)) => it.leader_epoch.max(it.last_epoch().unwrap_or(0)),
        Some(RemoteLog::Unreadable) | None => 0,
    };
    let known_epoch = held_epoch.max(old.map_or(0, |it| it.leader_epoch));
    PartitionRecord {
        topic_id: topic.id,
        partition_id: index,
        replicas,
        isr: vec![leader],
        leader,
        leader_epoch: known_epoch.saturating_add(EPOCHS_SKIPPED),
        partition_epoch: 0,
        ..PartitionRecord::default()
    }
}

/// The registration of a broker that has not started yet. A new broker names -1 as its previous
/// epoch. So its first registration counts as a clean restart, and it stays eligible to lead.
fn awaited_broker(id: i32) -> BrokerImage {
    BrokerImage {
        id,
        epoch: -1,
        incarnation: Uuid::ZERO,
        endpoints: Vec::new(),
        features: Vec::new(),
        rack: None,
        fenced: true,
        in_controlled_shutdown: false,
        directories: Vec::new(),
        cordoned_directories: None,
        is_migrating_zk_broker: false,
    }
}

/// Drops the offsets of partitions that `seed` lacks, and lowers the others to the ends of their
/// logs. Returns how many offsets were lowered.
pub fn cut_offsets(
    seed: &MetadataImage,
    remote_logs: &RemoteLogs,
    entries: &mut Vec<CommittedOffsets>,
) -> usize {
    let mut lowered = 0;
    entries.retain_mut(|entry| {
        let Ok(topic) = entry.topic_id.parse() else { return false };
        entry.partitions.retain_mut(|(index, offset, _)| {
            let held = remote_logs.get(&TopicPartition { topic, index: *index });
            let end = match held.filter(|_| is_restored(seed, topic)) {
                Some(RemoteLog::Manifest(manifest)) => manifest.end_offset,
                Some(RemoteLog::Unreadable) => i64::MAX,
                None => 0,
            };
            let exists = seed.partition(topic, *index).is_some();
            lowered += usize::from(exists && *offset > end);
            *offset = end.min(*offset);
            exists
        });
        !entry.partitions.is_empty()
    });
    lowered
}

/// The first segment of a partition of `__consumer_offsets` that holds `entries`.
///
/// The offsets count as committed at `wall_time`, so that none expires before its group is back.
/// They have no leader epoch: a consumer would take an epoch that the bucket lacks for a
/// truncation.
pub fn offsets_segment(
    entries: &[CommittedOffsets],
    leader_epoch: i32,
    wall_time: WallTime,
) -> Vec<u8> {
    let records = entries.iter().flat_map(|entry| {
        entry.partitions.iter().map(move |(partition, offset, metadata)| {
            let group = entry.group.clone();
            let topic = entry.topic.clone();
            let value = OffsetCommitValue {
                offset: *offset,
                leader_epoch: -1,
                metadata: metadata.clone(),
                commit_timestamp: wall_time.millis(),
                topic_id: entry.topic_id.parse().unwrap_or_default(),
                ..OffsetCommitValue::default()
            };
            let key = OffsetCommitKey { group, topic, partition: *partition };
            GroupRecord::OffsetCommit { key, value: Some(value) }
        })
    });
    let mut records = (0..).zip(records).peekable();
    let mut segment = Vec::new();
    while let Some(&(base_offset, _)) = records.peek() {
        let options = BatchOptions {
            base_offset,
            partition_leader_epoch: leader_epoch,
            ..Default::default()
        };
        let mut batch = BatchBuilder::new(options);
        while let Some((_, record)) = records.next_if(|_| batch.size() < BATCH_BYTES) {
            let mut key = Vec::new();
            let mut value = Vec::new();
            record.encode(&mut key, &mut value);
            batch.push(wall_time.millis(), Some(&key), Some(&value), &[]);
        }
        segment.extend(batch.finish());
    }
    segment
}

#[cfg(test)]
mod tests {
    use ringlog_metadata::image::RESOURCE_TOPIC;
    use ringlog_wire::records::{ConfigRecord, TopicRecord};

    use super::*;

    const ORDERS: Uuid = Uuid([1; 16]);
    const OFFSETS: Uuid = Uuid([2; 16]);

    /// Both topics have 3 partitions in leader epoch 5, which are moving from broker 7 to broker 9.
    fn old() -> MetadataImage {
        let mut records: Vec<MetadataRecord> = bootstrap::feature_levels().collect();
        for (name, topic_id) in [("orders", ORDERS), (OFFSETS_TOPIC, OFFSETS)] {
            records.push(TopicRecord { name: name.into(), topic_id }.into());
            records.extend((0..3).map(|partition_id| {
                MetadataRecord::Partition(PartitionRecord {
                    topic_id,
                    partition_id,
                    replicas: vec![7, 8, 9],
                    removing_replicas: vec![7],
                    leader_epoch: 5,
                    ..PartitionRecord::default()
                })
            }));
        }
        records.push(MetadataRecord::Config(ConfigRecord {
            resource_type: RESOURCE_TOPIC,
            resource_name: "orders".into(),
            name: "remote.storage.enable".into(),
            value: Some("true".into()),
        }));
        let mut fold = ImageBuilder::new(MetadataImage::new("old"));
        for (offset, record) in (0..).zip(&records) {
            fold.apply(record, MetadataPosition { offset, epoch: 1 }).unwrap();
        }
        fold.published().clone()
    }

    fn seed_of(remote_logs: &RemoteLogs, generation: u32) -> MetadataImage {
        let founder = bootstrap::voter(1, Uuid([3; 16]), "CONTROLLER", "a", 9093);
        let brokers = vec![1, 2, 3, 4];
        let new = NewCluster { cluster_id: "new".into(), generation, founder, brokers };
        seed(&old(), remote_logs, &new).unwrap()
    }

    #[test]
    fn the_new_cluster_begins_above_what_the_old_one_did_after_its_backup() {
        let manifest = Manifest { leader_epoch: 5000, ..Manifest::default() };
        let added = TopicPartition { topic: ORDERS, index: 4 };
        let seed = seed_of(&RemoteLogs::from([(added, RemoteLog::Manifest(manifest))]), 2);
        let partitions = seed.topic(ORDERS).unwrap().partitions.values();
        assert!(partitions.map(|it| it.leader_epoch).eq([1005, 1005, 1005, 1005, 6000]));
        let again = seed_of(&RemoteLogs::new(), 3);
        assert_eq!(again.next_producer_id - seed.next_producer_id, PRODUCER_IDS_SKIPPED);
    }

    #[test]
    fn replicas_are_spread_and_the_founder_leads_the_committed_offsets() {
        let seed = seed_of(&RemoteLogs::new(), 2);
        let placed = |topic| -> Vec<_> {
            let partitions = seed.topic(topic).unwrap().partitions.values();
            partitions.map(|it| (it.replicas.clone(), it.isr.clone())).collect()
        };
        let expected = |all: [([i32; 2], i32); 3]| all.map(|(it, isr)| (it.to_vec(), vec![isr]));
        assert_eq!(placed(OFFSETS), expected([([1, 2], 1), ([2, 1], 1), ([3, 1], 1)]));
        assert_eq!(placed(ORDERS), expected([([4, 1], 4), ([1, 2], 1), ([2, 3], 2)]));
    }
}
