//! The backups from which `ringlog restore` rebuilds a cluster, and the rules for replacing them.
//!
//! ```text
//! metadata/snapshot     a snapshot of the metadata log, in Kafka's format
//! offsets/PARTITION     the offsets in one partition of __consumer_offsets, as JSON lines
//! schemas/TOPIC_ID      the batches of _schemas
//! ```
//!
//! Each object begins with two lines that hold its [`BackupHeader`]. The head has the checksum of
//! the rest.
//!
//! Invariant: a backup changes only by a conditional put, and only to one with a greater
//! [`BackupVersion`].

pub mod settings;
#[cfg(test)]
mod tests;
mod writer;

use ringlog_ids::WallTime;
use ringlog_metadata::internal_topics::CommittedOffsets;
use ringlog_metadata::snapshot::{SnapshotError, SnapshotId};
use ringlog_metadata::{MetadataImage, snapshot};
use ringlog_wire::Uuid;
use serde::{Deserialize, Serialize};

pub use self::writer::{BackupAction, BackupDraft, BackupProblem, BackupWriter, SealedBackup};
use super::manifest;

/// The key of the backup of the metadata.
pub const METADATA_KEY: &str = "metadata/snapshot";
/// The prefix of the keys of the backups of committed offsets.
pub const OFFSETS_PREFIX: &str = "offsets/";
/// The prefix of the keys of the backups of `_schemas`.
pub const SCHEMAS_PREFIX: &str = "schemas/";
/// The largest body of a backup of committed offsets or of schemas, in bytes. Clients decide how
/// many of them there are, and a backup is built in memory.
pub const OFFSETS_BYTES_MAX: usize = 64 << 20;
/// The most ids in [`BackupHeader::origin`]. That keeps a head within the range that a writer
/// reads.
const ORIGIN_IDS_MAX: usize = 32;

/// The key of the backup of partition `index` of `__consumer_offsets`.
pub fn offsets_key(index: i32) -> String {
    format!("{OFFSETS_PREFIX}{index}")
}

/// The key of the backup of the topic `_schemas` that has this id. A topic that takes the place of
/// a deleted one so leaves that one's backup alone.
pub fn schemas_key(topic: Uuid) -> String {
    format!("{SCHEMAS_PREFIX}{topic}")
}

/// Orders the backups under one key. The fields are compared in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupVersion {
    /// The generation with which the writer owned the bucket.
    pub generation: u32,
    /// The epoch of the metadata log, or the coordinator's leader epoch. A restore writes -1.
    pub epoch: i32,
    /// The backup has the changes of that log below this offset. A restore writes -1.
    pub offset: i64,
}

/// What a backup says about itself.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct BackupHeader {
    /// Its place among the backups under its key.
    pub stamp: BackupVersion,
    /// The cluster whose state it holds.
    pub cluster_id: String,
    /// Ids of which at least one stays the same for as long as the log lives: the directories of
    /// the voters, or the id of `__consumer_offsets`. A cluster that has lost all disks may be
    /// founded again under the same cluster id, and only these tell it from the lost one. If either
    /// of two heads has none, they count as coming from the same log.
    pub origin: Vec<String>,
    /// When the state was copied, in milliseconds since 1970.
    pub taken_ms: i64,
    /// The XXH3 of the body.
    pub checksum: u64,
}

impl BackupHeader {
    /// The head of a backup of `image`, without a checksum yet.
    pub fn of_metadata(
        image: &MetadataImage,
        generation: u32,
        wall_time: WallTime,
    ) -> BackupHeader {
        let SnapshotId { end_offset: offset, epoch } = SnapshotId::of(image);
        let directories = image.quorum.voters.iter().map(|voter| voter.directory);
        let origin = directories.filter(|id| !id.is_zero()).take(ORIGIN_IDS_MAX);
        BackupHeader {
            stamp: BackupVersion { generation, epoch, offset },
            cluster_id: image.cluster_id.to_string(),
            origin: origin.map(|id| id.to_string()).collect(),
            taken_ms: wall_time.millis(),
            checksum: 0,
        }
    }

    /// The head of a backup of committed offsets or of schemas, without a checksum yet. `topic` is
    /// the id of the topic that stores them.
    pub fn of_log(
        cluster_id: &str,
        topic: Uuid,
        stamp: BackupVersion,
        wall_time: WallTime,
    ) -> BackupHeader {
        let cluster_id = cluster_id.to_string();
        let origin = vec![topic.to_string()];
        BackupHeader { stamp, cluster_id, origin, taken_ms: wall_time.millis(), checksum: 0 }
    }

    /// Reads the head at the start of `bytes`, and returns it with the bytes after it. Returns
    /// `None` if it is damaged or has a later version.
    fn split(bytes: &[u8]) -> Option<(BackupHeader, &[u8])> {
        let (end, _) = bytes.iter().enumerate().filter(|(_, byte)| **byte == b'\n').nth(1)?;
        Some((manifest::decode(&bytes[..end])?, &bytes[end + 1..]))
    }
}

/// One backup, whose body matches the checksum in its head.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Backup {
    /// What it says about itself.
    pub head: BackupHeader,
    /// The snapshot, the lines of [`CommittedOffsets`], or batches.
    pub body: Vec<u8>,
}

impl Backup {
    /// Puts the checksum of `body` into `head`.
    pub fn new(head: BackupHeader, body: Vec<u8>) -> Backup {
        Backup {
            head: BackupHeader { checksum: twox_hash::XxHash3_64::oneshot(&body), ..head },
            body,
        }
    }

    /// The bytes of the object.
    pub fn encode(&self) -> Vec<u8> {
        [&manifest::encode(&self.head)[..], b"\n", &self.body].concat()
    }

    /// Reads an object. Returns `None` if it is damaged or has a later version.
    pub fn decode(bytes: &[u8]) -> Option<Backup> {
        let (head, body) = BackupHeader::split(bytes)?;
        Some(Backup::new(head.clone(), body.to_vec())).filter(|it| it.head == head)
    }

    /// The body of a backup of `image`. Equal metadata in the same epoch gives equal bytes.
    pub fn body_of_metadata(image: &MetadataImage) -> Vec<u8> {
        snapshot::encode(image, 0)
    }

    /// The image in a backup of the metadata. Its position in the log means nothing.
    ///
    /// # Errors
    /// The body is no snapshot that this build can read.
    pub fn image(&self) -> Result<MetadataImage, SnapshotError> {
        snapshot::decode(&self.head.cluster_id, SnapshotId { end_offset: 0, epoch: 0 }, &self.body)
    }

    /// The entries in a backup of committed offsets, or `None` if the body has something else.
    pub fn offsets(&self) -> Option<Vec<CommittedOffsets>> {
        serde_json::Deserializer::from_slice(&self.body).into_iter().map(Result::ok).collect()
    }
}
