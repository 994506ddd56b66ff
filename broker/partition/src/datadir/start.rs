//! Startup on an existing data directory: parses the files at its root and matches subdirectories
//! to partitions.
//!
//! Invariants:
//! - A malformed checkpoint is reported and ignored, since it is only a hint. A malformed
//!   `meta.properties` prevents the start.
//! - A directory belongs to a partition only if its `partition.metadata` has the id that the image
//!   has for that topic name, and this node is one of the partition's replicas. Any other directory
//!   is renamed to `-stray`. It is removed only if the metadata log records its topic's deletion.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::image::MetadataImage;
use ringlog_metadata::names::check_topic_name;
use ringlog_storage::checkpoint::clean_shutdown::CLEAN_SHUTDOWN;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_storage::checkpoint::offsets::{
    CLEANER_OFFSET, HIGH_WATERMARK, LOG_START, RECOVERY_POINT,
};
use ringlog_storage::checkpoint::quorum::QUORUM_STATE;
use ringlog_storage::checkpoint::{
    CheckpointError, CleanShutdown, MetaProperties, OffsetCheckpoint, QuorumState,
};
use ringlog_wire::Uuid;
use ringlog_wire::batch::Batch;
use ringlog_wire::records::MetadataRecord;

use super::stop::{DELETE_SUFFIX, FUTURE_SUFFIX, STRAY_SUFFIX, stray_dir};
use super::{
    DataDirEntry, DataDirError, FileOperation, LOST_AND_FOUND, METADATA_DIR, damaged, properties,
};

/// Kafka's tiered storage keeps indexes here, beside the partitions.
const REMOTE_INDEX_DIR: &str = "remote-log-index-cache";

/// The contents of the files at the root that a start reads; `None` where there is none.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OwnedFiles {
    /// `meta.properties`.
    pub meta: Option<Vec<u8>>,
    /// `.kafka_cleanshutdown`.
    pub marker: Option<Vec<u8>>,
    /// `recovery-point-offset-checkpoint`.
    pub recovery_points: Option<Vec<u8>>,
    /// `log-start-offset-checkpoint`.
    pub log_starts: Option<Vec<u8>>,
    /// `replication-offset-checkpoint`.
    pub high_watermarks: Option<Vec<u8>>,
    /// `cleaner-offset-checkpoint`.
    pub cleaner_offsets: Option<Vec<u8>>,
    /// `quorum-state` of the metadata log.
    pub quorum_state: Option<Vec<u8>>,
}

/// The parsed contents of the files at the root.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RootFiles {
    /// The cluster's id.
    pub cluster_id: String,
    /// This directory's id.
    pub directory: Uuid,
    /// The broker epoch of the last clean stop; `None`: the logs are to be recovered.
    pub clean: Option<i64>,
    /// The recovery point of each partition: all records below it are flushed.
    pub recovery_points: OffsetCheckpoint,
    /// The log start offsets of the logs that start in the middle of a segment.
    pub log_starts: OffsetCheckpoint,
    /// High watermarks.
    pub high_watermarks: OffsetCheckpoint,
    /// The first dirty offsets of compacted logs.
    pub cleaner_offsets: OffsetCheckpoint,
    /// The last epoch and leader this node knew.
    pub quorum_state: Option<QuorumState>,
    /// Steps to run before any log is opened; they remove the clean-shutdown marker.
    pub steps: Vec<FileOperation>,
    /// Warnings about files that were malformed and are treated as absent.
    pub warnings: Vec<String>,
}

impl RootFiles {
    /// Drops the checkpoint lines of partitions that have no directory yet, and returns the steps
    /// that rewrite the files. Lines carry no topic id, so these may be left from a deleted topic
    /// of the same name. The steps must be durable before the directories are created: afterwards
    /// nothing shows that the lines are stale.
    pub fn drop_stale_checkpoints(&mut self, live: &[LivePartition]) -> Vec<FileOperation> {
        let files = [
            (HIGH_WATERMARK, &mut self.high_watermarks),
            (RECOVERY_POINT, &mut self.recovery_points),
            (LOG_START, &mut self.log_starts),
            (CLEANER_OFFSET, &mut self.cleaner_offsets),
        ];
        let mut steps = Vec::new();
        for (name, checkpoint) in files {
            let lines = checkpoint.offsets.len();
            for new in live.iter().filter(|partition| !partition.exists) {
                checkpoint.offsets.remove(&(new.topic.clone(), new.partition));
            }
            if checkpoint.offsets.len() < lines {
                steps.push(FileOperation::Replace(name.into(), checkpoint.render().into_bytes()));
            }
        }
        steps
    }
}

/// Reads the root of a directory that is ours. Kafka before 3.7 gave directories no id. Such a
/// directory gets `spare_id`, if there is one, as it would get a new id from a newer Kafka.
///
/// # Errors
/// When it is another node's, or its identity cannot be read.
pub fn open(
    node_id: i32,
    files: &OwnedFiles,
    spare_id: Option<Uuid>,
) -> Result<RootFiles, DataDirError> {
    let meta = files.meta.as_deref();
    let meta = meta.ok_or_else(|| damaged(META_PROPERTIES, "it is missing".into()))?;
    let keys = properties(meta);
    if keys.contains_key("broker.id") && keys.get("version").is_none_or(|it| it == "0") {
        return Err(DataDirError::ZooKeeper);
    }
    let mut meta =
        MetaProperties::parse(meta).map_err(|error| damaged(META_PROPERTIES, error.to_string()))?;
    if meta.node_id != node_id {
        return Err(DataDirError::NodeId { found: meta.node_id, expected: node_id });
    }
    let mut steps = vec![FileOperation::Remove(CLEAN_SHUTDOWN.into())];
    if let (None, Some(id)) = (&meta.directory_id, spare_id) {
        meta.directory_id = Some(id.to_string());
        steps.push(FileOperation::Replace(META_PROPERTIES.into(), meta.render().into_bytes()));
    }
    let directory = meta.directory_id.as_deref().and_then(|id| id.parse().ok());
    let directory =
        directory.ok_or_else(|| damaged(META_PROPERTIES, "directory.id is missing".into()))?;
    let mut warnings = Vec::new();
    let marker = hint(CLEAN_SHUTDOWN, &files.marker, CleanShutdown::parse, &mut warnings);
    let mut offsets =
        |name, bytes| hint(name, bytes, OffsetCheckpoint::parse, &mut warnings).unwrap_or_default();
    let recovery_points = offsets(RECOVERY_POINT, &files.recovery_points);
    let log_starts = offsets(LOG_START, &files.log_starts);
    let high_watermarks = offsets(HIGH_WATERMARK, &files.high_watermarks);
    let cleaner_offsets = offsets(CLEANER_OFFSET, &files.cleaner_offsets);
    let quorum_state = hint(QUORUM_STATE, &files.quorum_state, QuorumState::parse, &mut warnings);
    Ok(RootFiles {
        cluster_id: meta.cluster_id,
        directory,
        clean: marker.map(|marker| marker.broker_epoch),
        recovery_points,
        log_starts,
        high_watermarks,
        cleaner_offsets,
        quorum_state,
        steps,
        warnings,
    })
}

fn hint<T>(
    name: &str,
    bytes: &Option<Vec<u8>>,
    parse: impl Fn(&[u8]) -> Result<T, CheckpointError>,
    warnings: &mut Vec<String>,
) -> Option<T> {
    match parse(bytes.as_deref()?) {
        Ok(value) => Some(value),
        Err(error) => {
            warnings.push(format!("{name} is malformed and treated as absent: {error}"));
            None
        }
    }
}

/// The directories at the root, classified by name.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FoundDirectories {
    /// Partitions: the directory's name, topic, number. Their `partition.metadata` is read next,
    /// for [`place`].
    pub partitions: Vec<(String, String, i32)>,
    /// The directories of deleted topics, which are removed in the background.
    pub deleted: Vec<String>,
    /// The copies that moves have left: the directory's name, topic, number.
    pub futures: Vec<(String, String, i32)>,
}

impl FoundDirectories {
    /// Classifies the directories of a listing. It leaves out the `-stray` ones.
    ///
    /// # Errors
    /// When one is no partition's: Kafka would not start on it either.
    pub fn sort(entries: &[DataDirEntry]) -> Result<FoundDirectories, DataDirError> {
        let mut found = FoundDirectories::default();
        for entry in entries.iter().filter(|entry| entry.is_dir && entry.name != METADATA_DIR) {
            let name = entry.name.clone();
            let no_logs = [REMOTE_INDEX_DIR, LOST_AND_FOUND, ringlog_storage::journal::DIR];
            if no_logs.contains(&&*name) || name.ends_with(STRAY_SUFFIX) {
                continue;
            } else if marked_partition(&name, DELETE_SUFFIX).is_some() {
                found.deleted.push(name);
            } else if let Some((topic, number)) = marked_partition(&name, FUTURE_SUFFIX) {
                found.futures.push((name.clone(), topic.to_string(), number));
            } else if let Some((topic, number)) = topic_and_number(&name) {
                found.partitions.push((name.clone(), topic.to_string(), number));
            } else {
                return Err(DataDirError::UnexpectedDirectory { name });
            }
        }
        Ok(found)
    }
}

/// The partition of a directory that a broker has named `topic-number.<32 hex digits>suffix`. The
/// suffix alone does not prove that, as an operator's `do-not-delete` shows.
fn marked_partition<'a>(name: &'a str, suffix: &str) -> Option<(&'a str, i32)> {
    let (partition, id) = name.strip_suffix(suffix)?.rsplit_once('.')?;
    let is_id = id.len() == 32 && id.bytes().all(|byte| byte.is_ascii_hexdigit());
    topic_and_number(partition).filter(|_| is_id)
}

/// `topic-number`, the number in its shortest form.
fn topic_and_number(name: &str) -> Option<(&str, i32)> {
    let (topic, number) = name.rsplit_once('-')?;
    let parsed = number.parse::<i32>().ok().filter(|parsed| *parsed >= 0)?;
    (check_topic_name(topic).is_ok() && parsed.to_string() == number).then_some((topic, parsed))
}

/// The topics whose deletion is recorded in a segment of the metadata log.
pub fn removed_topics(mut segment: &[u8]) -> Vec<Uuid> {
    let mut removed = Vec::new();
    while let Ok((batch, rest)) = Batch::parse(segment) {
        segment = rest;
        if batch.header().is_control() || batch.verify_crc().is_err() {
            continue;
        }
        for value in batch.records().map_while(Result::ok).filter_map(|record| record.value) {
            if let Ok((MetadataRecord::RemoveTopic(it), _)) = MetadataRecord::decode_value(value) {
                removed.push(it.topic_id);
            }
        }
    }
    removed
}

/// A partition of this node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LivePartition {
    /// The topic's id.
    pub topic_id: Uuid,
    /// The topic's name.
    pub topic: String,
    /// The partition's number.
    pub partition: i32,
    /// Its directory.
    pub dir: String,
    /// False when the directory is not there: the partition was created just before a stop, or its
    /// data is lost.
    pub exists: bool,
}

/// Which directory belongs to which partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionDirs {
    /// Every partition that the image gives this node, ascending by topic's name and number.
    pub live: Vec<LivePartition>,
    /// Renames of directories that belong to no partition of this node, to `-stray`.
    pub steps: Vec<FileOperation>,
}

/// Matches directories to the partitions that the image gives this node. `topic_ids` is what each
/// directory's `partition.metadata` says, by the directory's name; absent where there is no
/// readable one. `ids` gives random ids, for the names of strays.
pub fn place(
    found: &FoundDirectories,
    topic_ids: &BTreeMap<String, Uuid>,
    image: &MetadataImage,
    node_id: i32,
    ids: &mut dyn FnMut() -> Uuid,
) -> PartitionDirs {
    let mut placement = PartitionDirs::default();
    let mut taken = BTreeSet::new();
    for (dir, topic, number) in &found.partitions {
        let own = image.topic_named(topic).filter(|topic| topic_ids.get(dir) == Some(&topic.id));
        let own = own.and_then(|topic| topic.partitions.get(number));
        if own.is_some_and(|partition| partition.replicas.contains(&node_id)) {
            taken.insert(dir.as_str());
        } else {
            let stray = stray_dir(topic, *number, ids());
            placement.steps.push(FileOperation::Rename(dir.clone(), stray));
        }
    }
    for topic in image.topics_by_name() {
        for (number, partition) in &topic.partitions {
            if !partition.replicas.contains(&node_id) {
                continue;
            }
            let dir = format!("{}-{number}", topic.name);
            placement.live.push(LivePartition {
                topic_id: topic.id,
                topic: topic.name.to_string(),
                partition: *number,
                exists: taken.contains(dir.as_str()),
                dir,
            });
        }
    }
    placement
}
