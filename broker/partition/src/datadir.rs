//! The data directory: inspection at startup, formatting, and clean shutdown.
//!
//! The directory is laid out as Kafka's (`broker/KRAFT.md` A), with private files at its root,
//! which Kafka ignores:
//!
//! ```text
//! ringlog.properties      format.version=1
//!                         state=formatting | ready       first and last write of formatting
//!                         state=restoring                `ringlog restore` has not ended
//! ringlog.directories     if the broker has several directories, their ids: [`several`]
//! ringlog.identity        a copy of meta.properties, in each directory
//! ringlog.journal*        unless the broker has stopped cleanly: `ringlog_storage::journal`
//! ringlog.producers       what a clean stop knew of idempotent producers beyond Kafka's snapshots
//! ringlog.reserve         no content: disk space to give up when the volume is full
//! ringlog.spare           any content: an inode to use when the volume has none left
//! ringlog.shards          with several shards, the shard of each partition; it may be deleted
//! ringlog.users           the salted passwords of `kafka-storage format`, for a new cluster
//! ringlog.address         in a cluster with host names: the node's IP address, and since when
//! ringlog.survey          in a cluster: the retention settings that other brokers have told
//! ```
//!
//! Invariants:
//! - An unformatted directory that has subdirectories, or the state of a broker, is refused before
//!   anything in it is touched. Other files are ignored, as in Kafka.
//! - Formatting is a list of atomic steps. An interrupted format is recognised and restarted, which
//!   is safe because no data is written until `state=ready` is durable.
//! - The clean marker is read, then removed durably, before any log is opened; it is written last.
//!
//! This module does no I/O. The caller lists and reads files, and runs the [`FileOperation`]s in
//! order, making each durable (file and directory) before the next.

pub mod assignments;
mod member;
mod restore;
pub mod several;
mod start;
mod stop;
pub mod takeover;

use std::collections::BTreeMap;
use std::fmt;

pub use member::{
    controller_format_steps, controller_steps, founding_step, member_format_steps,
    promised_directory,
};
pub use restore::{RestoredLog, is_left_by_restore, restore_steps, restoring_step};
use ringlog_metadata::bootstrap::NodeIdentity;
use ringlog_metadata::{format, ids};
use ringlog_storage::checkpoint::MetaProperties;
use ringlog_storage::checkpoint::clean_shutdown::CLEAN_SHUTDOWN;
use ringlog_storage::checkpoint::meta::META_PROPERTIES;
use ringlog_storage::journal;
use ringlog_wire::Uuid;
pub use start::{
    FoundDirectories, LivePartition, OwnedFiles, PartitionDirs, RootFiles, open, place,
    removed_topics,
};
pub use stop::{PartitionEnd, StopPlan, checkpoint_steps, delete_dir, stop_plan, stray_dir};

/// The file that marks a data directory as Ringlog's. Kafka ignores it.
pub const RINGLOG_PROPERTIES: &str = "ringlog.properties";
/// The private copy of `meta.properties`, which takes its place if it is lost.
pub const IDENTITY: &str = "ringlog.identity";
/// The private file of `ringlog_storage::producer::history`.
pub const PRODUCER_HISTORIES: &str = "ringlog.producers";
/// The private file that holds disk space in reserve; see [`crate::space`].
pub const RESERVE: &str = "ringlog.reserve";
/// The private file whose inode lets the other files of its directory be replaced when the volume
/// has no inodes left. The root and the metadata log each have one.
pub const SPARE: &str = "ringlog.spare";
/// The file that keeps the [placement](ringlog_metadata::placement) for the next start.
pub const SHARDS: &str = "ringlog.shards";
/// The file with the users that a new cluster begins with. See [`format::with_users`].
pub const FIRST_USERS: &str = "ringlog.users";
/// A directory at the root of every ext4 file system; it is ignored.
pub const LOST_AND_FOUND: &str = "lost+found";
/// The version of the directory's layout that this build reads and writes.
pub const FORMAT_VERSION: i32 = 1;

/// The version of a directory whose metadata is kept by a cluster's controllers. A single node
/// would take all of its partitions for strays, so builds without `--join` must refuse it.
const MEMBER_FORMAT_VERSION: i32 = 2;
/// The version of a directory that belongs to one of a cluster's controllers.
const CONTROLLER_FORMAT_VERSION: i32 = 3;
/// The lock file; it exists as soon as any process has inspected the directory.
pub const LOCK: &str = ".lock";
/// The file that holds a new cluster's feature levels.
pub const BOOTSTRAP_CHECKPOINT: &str = "bootstrap.checkpoint";
/// The metadata log's directory.
pub const METADATA_DIR: &str = "__cluster_metadata-0";
/// The metadata log's first snapshot.
pub const QUORUM_CHECKPOINT: &str = "00000000000000000000-0000000000.checkpoint";
/// The suffix of the temporary file that is written to replace a file atomically.
pub const TMP_SUFFIX: &str = ".tmp";
/// How many unexpected directory entries an error message lists.
const UNEXPECTED_LISTED_MAX: usize = 3;

/// A file or directory at the root of the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirEntry {
    /// Its name.
    pub name: String,
    /// True for a directory.
    pub is_dir: bool,
}

/// An atomic file operation, which must be durable before the next step runs. Paths are relative to
/// the data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FileOperation {
    /// Make a directory, unless it is there.
    CreateDir(String),
    /// Replace a file atomically: write a `.tmp` file, flush it, rename it, and flush the
    /// directory.
    Replace(String, Vec<u8>),
    /// Remove a file, if it is there.
    Remove(String),
    /// Rename a directory.
    Rename(String, String),
}

impl FileOperation {
    /// The file or directory that it acts on.
    pub fn path(&self) -> &str {
        let (FileOperation::CreateDir(path)
        | FileOperation::Replace(path, _)
        | FileOperation::Remove(path)
        | FileOperation::Rename(path, _)) = self;
        path
    }
}

/// The kind of node that wants to use a data directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DataDirUser {
    /// A node that is a cluster of its own.
    SingleNode,
    /// A broker whose controllers are other nodes.
    Broker,
    /// One of a cluster's controllers, which may be a broker too.
    Controller,
}

/// The classification of a usable data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDirKind {
    /// The directory is empty, or its formatting was interrupted. Run [`format_steps`].
    Blank,
    /// The directory is formatted and can be read with [`open`].
    Ours,
}

/// Why a directory was rejected. It has not been modified.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataDirError {
    /// The directory belongs to a broker in a cluster, but this is a single node.
    Member,
    /// The directory belongs to a single node, but this broker joins a cluster.
    SingleNode,
    /// The metadata log names other nodes, but this is a single node.
    OtherNodes(Vec<i32>),
    /// A broker that ran with ZooKeeper formatted it.
    ZooKeeper,
    /// It belongs to a controller, but this node is none.
    Controller,
    /// It is an Apache broker's, and nothing says for how long that broker kept records.
    UnknownRetention,
    /// Apache Kafka was moving a replica between two log directories.
    UnfinishedMove {
        /// The name of the replica's new directory.
        name: String,
    },
    /// It holds what is neither ours nor Kafka's.
    Foreign {
        /// A few of the names in it.
        names: Vec<String>,
    },
    /// Formatting was interrupted, and the directory has entries that formatting does not write.
    Unfinished {
        /// A few of the names in it.
        names: Vec<String>,
    },
    /// `ringlog restore` was interrupted, or is still running.
    Restoring,
    /// The directory has a format version that this build does not know.
    Version {
        /// The format version that was found.
        found: String,
    },
    /// One of its files is damaged.
    Damaged {
        /// The file.
        file: &'static str,
        /// What is wrong with it.
        why: String,
    },
    /// The directory belongs to another node.
    NodeId {
        /// The node it belongs to.
        found: i32,
        /// This node.
        expected: i32,
    },
    /// A subdirectory's name is not that of a partition. Kafka would refuse to start too.
    UnexpectedDirectory {
        /// Its name.
        name: String,
    },
}

impl fmt::Display for DataDirError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. Nothing was touched.", self.reason())
    }
}

impl DataDirError {
    /// What is wrong, and what the operator can do.
    fn reason(&self) -> String {
        match self {
            DataDirError::Member => {
                "the data directory belongs to a broker in a cluster: start with \
                --join, or choose another --data-dir"
                    .into()
            }
            DataDirError::SingleNode => "the data directory belongs to a single node, which is a \
                cluster of its own: start without --join, or give --voters to let it grow"
                .into(),
            DataDirError::OtherNodes(ids) => format!(
                "the data directory belongs to a cluster with other nodes ({ids:?}), which cannot \
                 reach a single node. Take a broker's directory over with --join, and a \
                 controller's with --voters, or choose another --data-dir"
            ),
            DataDirError::ZooKeeper => "the data directory belongs to a broker that ran with \
                ZooKeeper (its meta.properties has version 0). Migrate the cluster to KRaft first"
                .into(),
            DataDirError::Controller => "the data directory belongs to a node that is also a \
                controller of a cluster. Start Ringlog with the controller role: with --voters, or \
                with that node's server.properties"
                .into(),
            DataDirError::UnknownRetention => {
                "the data directory belongs to an Apache broker, which \
                may have kept records for longer than the 7 days that Ringlog keeps by default. \
                Give Ringlog that broker's settings with --config server.properties, or state the \
                retention, for example with --set log.retention.hours=168"
                    .into()
            }
            DataDirError::UnfinishedMove { name } => format!(
                "the directory {name} is a replica that Apache Kafka was moving between two \
                 log.dirs, and may be its only copy. Start Apache Kafka again, and let it finish \
                 the move"
            ),
            DataDirError::Foreign { names } => format!(
                "the data directory is neither empty nor Ringlog's (it has {}): choose another \
                 --data-dir",
                names.join(", ")
            ),
            DataDirError::Unfinished { names } => format!(
                "formatting of the data directory was interrupted, and since then {} came into \
                 it: remove what is not Ringlog's, or choose another --data-dir",
                names.join(", ")
            ),
            DataDirError::Restoring => "a restore into the data directory has not ended: run \
                `ringlog restore` again"
                .into(),
            DataDirError::Version { found } => format!(
                "the data directory has format.version {found} (in {RINGLOG_PROPERTIES}), this \
                 version of Ringlog reads {FORMAT_VERSION}: start the version that wrote it"
            ),
            DataDirError::Damaged { file: META_PROPERTIES, why } => format!(
                "{META_PROPERTIES} is damaged: {why}. In that directory, run `mv -n \
                 {META_PROPERTIES} {META_PROPERTIES}.damaged`. The next start takes the file from \
                 its copy, or says how to write it"
            ),
            DataDirError::Damaged { file, why } => {
                format!("{file} in the data directory is damaged: {why}. Restore it from a backup")
            }
            DataDirError::NodeId { found, expected } => format!(
                "the data directory belongs to node.id {found}, this node is {expected}: start \
                 with --node-id {found} or choose another --data-dir"
            ),
            DataDirError::UnexpectedDirectory { name } => format!(
                "the directory {name} in the data directory is no partition (topic-number): move \
                 it away"
            ),
        }
    }
}

impl std::error::Error for DataDirError {}

/// Classifies a data directory. `ours` is the content of [`RINGLOG_PROPERTIES`], if that file
/// exists. Every node accepts a directory of Apache Kafka here, and a controller also accepts the
/// directory of a single node or of a broker. A broker accepts a controller's, because only its
/// cluster knows whether that controller is still a voter.
///
/// # Errors
/// The directory must not be used or modified.
pub fn classify(
    entries: &[DataDirEntry],
    ours: Option<&[u8]>,
    user: DataDirUser,
) -> Result<DataDirKind, DataDirError> {
    let Some(ours) = ours else {
        if has(entries, META_PROPERTIES) {
            return Ok(DataDirKind::Ours);
        }
        let names = unexpected_entries(entries, &[]);
        return if names.is_empty() {
            Ok(DataDirKind::Blank)
        } else {
            Err(DataDirError::Foreign { names })
        };
    };
    let keys = properties(ours);
    let owner = match keys.get("format.version").map(String::as_str) {
        Some(version) if version == FORMAT_VERSION.to_string() => DataDirError::SingleNode,
        Some(version) if version == MEMBER_FORMAT_VERSION.to_string() => DataDirError::Member,
        Some(version) if version == CONTROLLER_FORMAT_VERSION.to_string() => {
            DataDirError::Controller
        }
        Some(version) => return Err(DataDirError::Version { found: version.to_string() }),
        None => return Err(damaged(RINGLOG_PROPERTIES, "format.version is missing".into())),
    };
    match keys.get("state").map(String::as_str) {
        Some("ready") => match (user, owner) {
            (DataDirUser::Controller, _)
            | (DataDirUser::SingleNode, DataDirError::SingleNode)
            | (DataDirUser::Broker, DataDirError::Member | DataDirError::Controller) => {
                Ok(DataDirKind::Ours)
            }
            (_, owner) => Err(owner),
        },
        Some(restore::RESTORING) => Err(DataDirError::Restoring),
        Some("formatting") => {
            let known = [RINGLOG_PROPERTIES, METADATA_DIR, BOOTSTRAP_CHECKPOINT];
            let names = unexpected_entries(entries, &known);
            if names.is_empty() {
                Ok(DataDirKind::Blank)
            } else {
                Err(DataDirError::Unfinished { names })
            }
        }
        state => {
            let found = state.unwrap_or("nothing");
            let why = format!("state must be formatting or ready, found {found}");
            Err(damaged(RINGLOG_PROPERTIES, why))
        }
    }
}

/// Classifies a directory that only holds logs, beside the one that has the broker's metadata.
///
/// # Errors
/// The directory must not be used or modified.
pub fn classify_additional(entries: &[DataDirEntry]) -> Result<DataDirKind, DataDirError> {
    if has(entries, META_PROPERTIES) {
        return Ok(DataDirKind::Ours);
    }
    let names = unexpected_entries(entries, &[]);
    if names.is_empty() { Ok(DataDirKind::Blank) } else { Err(DataDirError::Foreign { names }) }
}

fn has(entries: &[DataDirEntry], name: &str) -> bool {
    entries.iter().any(|entry| entry.name == name)
}

/// The entries that a new node could take for its own logs, or for facts about them.
fn unexpected_entries(entries: &[DataDirEntry], known: &[&str]) -> Vec<String> {
    let own = [RINGLOG_PROPERTIES, PRODUCER_HISTORIES, several::DIRECTORIES, journal::LIST];
    let is_unexpected = |DataDirEntry { name, is_dir }: &&DataDirEntry| {
        let is_state = name.ends_with("checkpoint") || own.contains(&name.as_str());
        (*is_dir || is_state) && name != LOST_AND_FOUND && !known.contains(&name.as_str())
    };
    let mut names: Vec<String> =
        entries.iter().filter(is_unexpected).map(|entry| entry.name.clone()).collect();
    names.sort();
    names.truncate(UNEXPECTED_LISTED_MAX);
    names
}

fn damaged(file: &'static str, why: String) -> DataDirError {
    DataDirError::Damaged { file, why }
}

/// The readable entries of a properties file, without the blanks after their values.
fn properties(bytes: &[u8]) -> BTreeMap<String, String> {
    let pairs = ringlog_wire::properties::parse(bytes).into_iter().filter_map(|(_, it)| it.ok());
    pairs.map(|(key, value)| (key, value.trim().to_string())).collect()
}

fn ringlog_properties(version: i32, state: &str) -> Vec<u8> {
    let head = "# Written by Ringlog; Apache Kafka ignores this file.";
    format!("{head}\nformat.version={version}\nstate={state}\n").into_bytes()
}

/// The content of a single node's [`RINGLOG_PROPERTIES`]. Any controller can start from it.
pub fn single_node_properties() -> Vec<u8> {
    ringlog_properties(FORMAT_VERSION, "ready")
}

/// The ids of a new cluster and of its data directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DataDirIdentity {
    /// 22 characters of base64url.
    pub cluster_id: String,
    /// The directory's id.
    pub directory: Uuid,
}

impl DataDirIdentity {
    /// Draws both ids from a random source, skipping the ids that Kafka's own tools avoid.
    pub fn draw(source: &mut dyn FnMut() -> Uuid) -> DataDirIdentity {
        DataDirIdentity {
            cluster_id: ids::draw(source, |_| false).to_string(),
            directory: ids::draw(source, |_| false),
        }
    }

    /// The content of `meta.properties` for this directory of node `node_id`.
    pub fn meta_properties(self, node_id: i32) -> Vec<u8> {
        let cluster_id = self.cluster_id;
        let directory_id = Some(self.directory.to_string());
        let meta = MetaProperties { cluster_id, node_id, directory_id, others: BTreeMap::new() };
        meta.render().into_bytes()
    }
}

/// The step before any formatting. `rm -r *` leaves the hidden marker of a clean stop behind, with
/// which an empty broker would claim to have all of its records.
pub fn blank_step() -> FileOperation {
    FileOperation::Remove(CLEAN_SHUTDOWN.into())
}

/// The steps that format an empty directory, as `kafka-storage format --standalone` would. The ids
/// in `node` and `cluster_id` must be new ([`DataDirIdentity::draw`]), even if an earlier
/// formatting was interrupted.
pub fn format_steps(wall_ms: i64, node: &NodeIdentity, cluster_id: &str) -> Vec<FileOperation> {
    let meta = MetaProperties {
        cluster_id: cluster_id.to_string(),
        node_id: node.id,
        directory_id: Some(node.directory.to_string()),
        others: BTreeMap::new(),
    };
    let quorum = format!("{METADATA_DIR}/{QUORUM_CHECKPOINT}");
    vec![
        FileOperation::Replace(
            RINGLOG_PROPERTIES.into(),
            ringlog_properties(FORMAT_VERSION, "formatting"),
        ),
        FileOperation::CreateDir(METADATA_DIR.into()),
        FileOperation::Replace(quorum, format::quorum_checkpoint(wall_ms, &[node.as_voter()])),
        FileOperation::Replace(BOOTSTRAP_CHECKPOINT.into(), format::bootstrap_checkpoint(wall_ms)),
        FileOperation::Replace(META_PROPERTIES.into(), meta.render().into_bytes()),
        FileOperation::Replace(RINGLOG_PROPERTIES.into(), single_node_properties()),
    ]
}

#[cfg(test)]
mod tests;
