//! The data directory of a node in a cluster. Only a controller's has a metadata log.

use ringlog_metadata::format;
use ringlog_metadata::image::Voter;
use ringlog_metadata::names::METADATA_TOPIC_ID;
use ringlog_storage::checkpoint::MetaProperties;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use ringlog_wire::Uuid;

use super::{
    CONTROLLER_FORMAT_VERSION, DataDirIdentity, FileOperation, MEMBER_FORMAT_VERSION, METADATA_DIR,
    QUORUM_CHECKPOINT, RINGLOG_PROPERTIES, ringlog_properties,
};

/// The steps that format an empty directory for broker `node_id` in a cluster.
pub fn member_format_steps(node_id: i32, identity: DataDirIdentity) -> [FileOperation; 3] {
    let meta = MetaProperties {
        cluster_id: identity.cluster_id,
        node_id,
        directory_id: Some(identity.directory.to_string()),
        others: Default::default(),
    };
    let state = |state| {
        FileOperation::Replace(
            RINGLOG_PROPERTIES.into(),
            ringlog_properties(MEMBER_FORMAT_VERSION, state),
        )
    };
    [
        state("formatting"),
        FileOperation::Replace(META_PROPERTIES.into(), meta.render().into_bytes()),
        state("ready"),
    ]
}

/// The steps that format an empty directory for a controller. Only the founder of a cluster knows
/// its `voters`; the others learn them from the log.
pub fn controller_format_steps(
    wall_ms: i64,
    node_id: i32,
    identity: DataDirIdentity,
    voters: &[Voter],
) -> [FileOperation; 6] {
    let formatting = founding_step(identity.directory);
    let [_, meta, _] = member_format_steps(node_id, identity);
    let path = format!("{METADATA_DIR}/{QUORUM_CHECKPOINT}");
    let quorum = match voters {
        // An interrupted attempt may have left the file.
        [] => FileOperation::Remove(path),
        _ => FileOperation::Replace(path, format::quorum_checkpoint(wall_ms, voters)),
    };
    let [directory, mark, ready] = become_controller();
    [formatting, directory, mark, quorum, meta, ready]
}

/// The step that stores the id which an empty directory will get. The founder of a cluster writes
/// this id into the first voters, so a restart must not change it.
pub fn founding_step(directory: Uuid) -> FileOperation {
    let mut text = ringlog_properties(CONTROLLER_FORMAT_VERSION, "formatting");
    text.extend(format!("directory.id={directory}\n").bytes());
    FileOperation::Replace(RINGLOG_PROPERTIES.into(), text)
}

/// The id that [`founding_step`] has stored in `ours`, the content of [`RINGLOG_PROPERTIES`].
pub fn promised_directory(ours: &[u8]) -> Option<Uuid> {
    super::properties(ours).get("directory.id")?.parse().ok()
}

/// The metadata log's directory always gets a file, so that a start can tell if it was emptied.
fn become_controller() -> [FileOperation; 3] {
    let mark = PartitionMetadata { topic_id: METADATA_TOPIC_ID.to_string() }.render().into_bytes();
    [
        FileOperation::CreateDir(METADATA_DIR.into()),
        FileOperation::Replace(format!("{METADATA_DIR}/{PARTITION_METADATA}"), mark),
        FileOperation::Replace(
            RINGLOG_PROPERTIES.into(),
            ringlog_properties(CONTROLLER_FORMAT_VERSION, "ready"),
        ),
    ]
}

/// The steps that make the directory of a single node or of a broker a controller's. Afterwards it
/// cannot start as a single node, which would then lead the same epochs as the quorum. `ours` is
/// the content of [`RINGLOG_PROPERTIES`]; a directory of Apache Kafka has none and needs none.
pub fn controller_steps(ours: Option<&[u8]>) -> Vec<FileOperation> {
    let ready = ringlog_properties(CONTROLLER_FORMAT_VERSION, "ready");
    if ours.is_some_and(|it| it != ready) { become_controller().into() } else { Vec::new() }
}
