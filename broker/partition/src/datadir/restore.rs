//! The data directory that `ringlog restore` fills. While its state is `restoring`, no node starts
//! on it, and another restore may begin anew.

use ringlog_metadata::image::Voter;
use ringlog_metadata::internal_topics::OFFSETS_TOPIC;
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
    let number = entry.name.strip_prefix(OFFSETS_TOPIC).and_then(|rest| rest.strip_prefix('-'));
    entry.is_dir
        && (entry.name == METADATA_DIR || number.is_some_and(|it| it.parse::<u32>().is_ok()))
}

/// The steps that give the `founder` its metadata and the first `segments` of `__consumer_offsets`,
/// by partition. The result is a single node's directory, which a controller accepts too.
pub fn restore_steps(
    wall_ms: i64,
    founder: &Voter,
    seed: &MetadataImage,
    segments: Vec<(i32, Vec<u8>)>,
) -> Vec<FileOperation> {
    let snapshot_path = format!("{METADATA_DIR}/{}", SnapshotId::of(seed).file_name());
    let mut steps = vec![
        super::blank_step(),
        FileOperation::Remove(BOOTSTRAP_CHECKPOINT.into()),
        FileOperation::CreateDir(METADATA_DIR.into()),
        FileOperation::Replace(snapshot_path, snapshot::encode(seed, wall_ms)),
    ];
    if let Some(topic) = seed.topic_named(OFFSETS_TOPIC) {
        let mark = PartitionMetadata { topic_id: topic.id.to_string() }.render().into_bytes();
        for (index, segment) in segments {
            let dir = format!("{OFFSETS_TOPIC}-{index}");
            steps.push(FileOperation::CreateDir(dir.clone()));
            steps.push(FileOperation::Replace(format!("{dir}/{PARTITION_METADATA}"), mark.clone()));
            steps.push(FileOperation::Replace(format!("{dir}/{:020}.log", 0), segment));
        }
    }
    let identity =
        DataDirIdentity { cluster_id: seed.cluster_id.to_string(), directory: founder.directory };
    let [_, meta, _] = member_format_steps(founder.id, identity);
    let ready = ringlog_properties(FORMAT_VERSION, "ready");
    steps.extend([meta, FileOperation::Replace(RINGLOG_PROPERTIES.into(), ready)]);
    steps
}
