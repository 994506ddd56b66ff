//! Decides from its files whether Ringlog may take over an Apache broker's data directory. The
//! checks that need the cluster's metadata are in [`ringlog_metadata::cluster::admission`].

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::image::Voter;
use ringlog_metadata::{MetadataImage, broker_config};
use ringlog_storage::checkpoint::offsets::RECOVERY_POINT;

use super::{DataDirEntry, DataDirError, METADATA_DIR, RINGLOG_PROPERTIES, RootFiles, has};

/// How the names of Ringlog's own files begin.
const OWN_FILE_PREFIX: &str = "ringlog.";

/// Checks the directory of a broker that joins a cluster. `knows_retention` says whether the broker
/// was given a configuration of Kafka's or an explicit retention.
///
/// # Errors
/// When the directory is a static voter's, or when Ringlog's defaults could delete records that the
/// Apache broker kept.
pub fn check(
    entries: &[DataDirEntry],
    root: &RootFiles,
    node_id: i32,
    knows_retention: bool,
) -> Result<(), DataDirError> {
    let static_voters = root.quorum_state.as_ref().and_then(|state| state.voters.as_ref());
    if static_voters.is_some_and(|voters| voters.contains(&node_id)) {
        return Err(DataDirError::Controller);
    }
    // Only Apache brokers keep the metadata log on their disks.
    let is_apache = !has(entries, RINGLOG_PROPERTIES) || has(entries, METADATA_DIR);
    if is_apache && !knows_retention { Err(DataDirError::UnknownRetention) } else { Ok(()) }
}

/// Whether the directory's node has led a quorum or has voted in it, which an observer never does.
pub fn has_voted(root: &RootFiles, node_id: i32) -> bool {
    root.quorum_state.as_ref().is_some_and(|it| it.leader_id == node_id || it.voted_id >= 0)
}

/// Like [`check`], for a broker that is also a controller.
///
/// # Errors
/// When Ringlog's defaults could delete records that the Apache broker kept.
pub fn check_combined(entries: &[DataDirEntry], knows_retention: bool) -> Result<(), DataDirError> {
    let is_known = knows_retention || has(entries, RINGLOG_PROPERTIES);
    is_known.then_some(()).ok_or(DataDirError::UnknownRetention)
}

/// Checks that a node may run on this directory as the only controller. `image` is the content of
/// its metadata log, and `voters` are those that its quorum would have.
///
/// # Errors
/// When the cluster has other controllers, or has other brokers and this controller no listener.
pub fn check_alone(
    root: &RootFiles,
    image: &MetadataImage,
    voters: &[Voter],
    node_id: i32,
    has_listener: bool,
) -> Result<(), DataDirError> {
    let mut ids: BTreeSet<i32> = image.brokers.keys().copied().filter(|_| !has_listener).collect();
    ids.extend(voters.iter().map(|voter| voter.id));
    // The log does not list static voters. A registration also outlives its controller's removal.
    if image.quorum.voters.is_empty() {
        ids.extend(image.controllers.keys().chain(&image.quorum.leader));
        ids.extend(root.quorum_state.iter().flat_map(|state| state.voters.iter().flatten()));
    }
    ids.remove(&node_id);
    if ids.is_empty() { Ok(()) } else { Err(DataDirError::OtherNodes(Vec::from_iter(ids))) }
}

/// Whether the static settings say for how long records are kept.
pub fn has_explicit_retention(statics: &BTreeMap<String, String>) -> bool {
    broker_config::synonyms_of("log.retention.ms").iter().any(|name| statics.contains_key(*name))
}

/// Whether an Apache broker has used the directory and Ringlog never has. This is false for a
/// directory that `kafka-storage format` has created and no broker has used yet.
pub fn is_first_start(entries: &[DataDirEntry]) -> bool {
    let was_used = has(entries, RECOVERY_POINT) || has(entries, METADATA_DIR);
    was_used && !entries.iter().any(|entry| entry.name.starts_with(OWN_FILE_PREFIX))
}
