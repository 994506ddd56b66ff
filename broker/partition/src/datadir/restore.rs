//! The data directory that `ringlog restore` fills. While its state is `restoring`, no node starts
//! on it, and another restore may begin anew.

use ringlog_metadata::image::Voter;
use ringlog_metadata::internal_topics::{OFFSETS_TOPIC, SCHEMAS_TOPIC};
use ringlog_metadata::snapshot::SnapshotId;
use ringlog_metadata::{MetadataImage, snapshot};
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};

use super::{
    BOOTSTRAP_CHECKPOINT, DataDirEntry, DataDirIdentity, FORMAT_VERSION, FileOperation,
    METADATA_DIR, RINGLOG_PROPERTIES, member_format_steps, ringlog_properties,
};

/// The state in [`RINGLOG_PROPERTIES`] until a restore is complete.
pub(super) const RESTORING: &str = "restoring";

/// The first step of a restore. It comes before any change of the bucket.
pub fn restoring_step() -> FileOperation {
    FileOperation::Replace(RINGLOG_PROPERTIES.into(), ringlog_properties(FORMAT_VERSION, RESTORING))
}

/// Whether an interrupted restore or formatting has left this directory. It must be removed before
/// [`restore_steps`] run.
pub fn is_left_by_restore(entry: &DataDirEntry) -> bool {
    let is_restored = |(topic, number): (&str, &str)| {
        [OFFSETS_TOPIC, SCHEMAS_TOPIC].contains(&topic) && number.parse::<u32>().is_ok()
    };
    entry.is_dir
        && (entry.name == METADATA_DIR || entry.name.rsplit_once('-').is_some_and(is_restored))
}

/// A partition whose records come from a backup.
pub struct RestoredLog {
    /// The name of its topic.
    pub topic: &'static str,
    /// Its number.
    pub partition: i32,
    /// The batches of its first segment.
    pub bytes: Vec<u8>,
}

/// The steps that give the `founder` its metadata and its `logs`. The result is a single node's
/// directory, which a controller accepts too.
pub fn restore_steps(
    wall_ms: i64,
    founder: &Voter,
    seed: &MetadataImage,
    logs: Vec<RestoredLog>,
) -> Vec<FileOperation> {
    let snapshot_path = format!("{METADATA_DIR}/{}", SnapshotId::of(seed).file_name());
    let mut steps = vec![
        super::blank_step(),
        FileOperation::Remove(BOOTSTRAP_CHECKPOINT.into()),
        FileOperation::CreateDir(METADATA_DIR.into()),
        FileOperation::Replace(snapshot_path, snapshot::encode(seed, wall_ms)),
    ];
    for RestoredLog { topic, partition, bytes } in logs {
        let topic_id = seed.topic_named(topic).expect("a restored log has a topic").id.to_string();
        let mark = PartitionMetadata { topic_id }.render().into_bytes();
        let dir = format!("{topic}-{partition}");
        steps.push(FileOperation::CreateDir(dir.clone()));
        steps.push(FileOperation::Replace(format!("{dir}/{PARTITION_METADATA}"), mark));
        steps.push(FileOperation::Replace(format!("{dir}/{:020}.log", 0), bytes));
    }
    let identity =
        DataDirIdentity { cluster_id: seed.cluster_id.to_string(), directory: founder.directory };
    let [_, meta, _] = member_format_steps(founder.id, identity);
    let ready = ringlog_properties(FORMAT_VERSION, "ready");
    steps.extend([meta, FileOperation::Replace(RINGLOG_PROPERTIES.into(), ready)]);
    steps
}
