//! The two snapshot-shaped files that `kafka-storage format --standalone` leaves (`broker/KRAFT.md`
//! A1, A7).
//!
//! ```text
//! bootstrap.checkpoint     header | FeatureLevel* | footer
//! __cluster_metadata-0/00000000000000000000-0000000000.checkpoint
//!                          header, KRaftVersion, Voters | footer
//! ```
//!
//! Each `|` ends a batch; offsets count from 0, the epoch is 0; header, quorum and footer are
//! control batches.

use ringlog_wire::records::control::{SnapshotFooterRecord, SnapshotHeaderRecord};
use ringlog_wire::records::{ControlRecord, MetadataRecord};

use crate::batches::{BatchStamp, control_batch, data_batch};
use crate::bootstrap;
use crate::image::Voter;
use crate::snapshot::{self, SnapshotError, SnapshotId};

/// The epoch of snapshots from before the first leader.
const EPOCH: i32 = 0;

/// `bootstrap.checkpoint`: the features that the first controller of a cluster writes into its log.
pub fn bootstrap_checkpoint(wall_ms: i64) -> Vec<u8> {
    with_users(wall_ms, Vec::new())
}

/// A file like [`bootstrap_checkpoint`], which also has the records of these SCRAM `users`.
pub fn with_users(wall_ms: i64, users: Vec<MetadataRecord>) -> Vec<u8> {
    let records = Vec::from_iter(bootstrap::feature_levels().chain(users));
    let at = |base_offset| BatchStamp { base_offset, epoch: EPOCH, timestamp_ms: wall_ms };
    let mut bytes = control_batch(at(0), &[header(0)]);
    bytes.extend(data_batch(at(1), &records));
    bytes.extend(control_batch(at(1 + records.len() as i64), &[footer()]));
    bytes
}

/// The users in a file that [`with_users`] has made.
///
/// # Errors
/// The file is damaged.
pub fn users_of(bytes: &[u8]) -> Result<Vec<MetadataRecord>, SnapshotError> {
    let image = snapshot::decode("", SnapshotId { end_offset: 0, epoch: EPOCH }, bytes)?;
    let is_user = |it: &MetadataRecord| matches!(it, MetadataRecord::UserScramCredential(_));
    Ok(snapshot::records(&image).filter(is_user).collect())
}

/// The metadata log's first snapshot, which lists the voters.
pub fn quorum_checkpoint(wall_ms: i64, voters: &[Voter]) -> Vec<u8> {
    let at = |base_offset| BatchStamp { base_offset, epoch: EPOCH, timestamp_ms: wall_ms };
    let quorum = [header(wall_ms), bootstrap::kraft_version(), bootstrap::voters(voters)];
    let mut bytes = control_batch(at(0), &quorum);
    bytes.extend(control_batch(at(quorum.len() as i64), &[footer()]));
    bytes
}

pub(crate) fn header(last_contained_log_timestamp: i64) -> ControlRecord {
    ControlRecord::SnapshotHeader(SnapshotHeaderRecord {
        last_contained_log_timestamp,
        ..Default::default()
    })
}

pub(crate) fn footer() -> ControlRecord {
    ControlRecord::SnapshotFooter(SnapshotFooterRecord::default())
}
