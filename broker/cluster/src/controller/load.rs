//! Reads a controller's metadata log at its start, and repairs its files.
//!
//! Invariants:
//! - [`LoadedMetadataLog::read`] changes nothing, so a start that is refused leaves the files as
//!   they were.
//! - A damaged file is never deleted. It is kept under its name with the suffix `.damaged`.
//! - Damage is repaired only if the mark of what was flushed is there. Without the mark, the node
//!   could not know which records it has lost.

use std::io;
use std::sync::Arc;

use ringlog_config::Config;
use ringlog_controller::quorum::recovery::{FLUSHED_FILE, RecoveryScan};
use ringlog_controller::quorum::{
    CommitState, ElectionState, OFFSET_MAX, ReplicaKey, StoredRaftState, recovery,
};
use ringlog_dirs::space::DiskSpace;
use ringlog_metadata::names::METADATA_TOPIC_ID;
use ringlog_metadata::snapshot::{SnapshotError, SnapshotId};
use ringlog_metadata::snapshot_schedule::{SnapshotFile, SnapshotSchedule, SnapshotSettings};
use ringlog_metadata::{
    FoldError, ImageBuilder, MetadataImage, MetadataPosition, bootstrap, snapshot,
};
use ringlog_partition::datadir::{BOOTSTRAP_CHECKPOINT, METADATA_DIR, RootFiles};
use ringlog_shard::fs::{DataDir, DirEntry};
use ringlog_storage::checkpoint::QuorumState;
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use ringlog_wire::batch::BatchHeader;
use ringlog_wire::records::MetadataRecord;

use super::store::{MetadataLogStore, MetadataSegment, RollPolicy, path, segment_path};

/// The ends of the names of files that only describe the segments, or that were left unfinished.
/// They would become stale, because the controller does not maintain them.
const DERIVED: [&str; 8] = [
    ".index",
    ".timeindex",
    ".txnindex",
    ".snapshot",
    "leader-epoch-checkpoint",
    ".part",
    ".tmp",
    ".deleted",
];
/// The advice for a controller that cannot trust its own files.
pub const START_EMPTY: &str = "If a majority of the other controllers is healthy, move the data \
    directory aside and start this node with an empty one. Keep the old directory, because \
    partitions with a single replica exist only there.";
const DAMAGED_SUFFIX: &str = ".damaged";
const BOOTSTRAP_ID: SnapshotId = SnapshotId { end_offset: 0, epoch: 0 };

/// Why the metadata log cannot be loaded.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// This path in the data directory cannot be read.
    #[error("{0}: {1}")]
    Io(String, io::Error),
    /// The file of this name cannot be repaired safely.
    #[error(
        "{METADATA_DIR}/{0} is damaged. {START_EMPTY} Otherwise restore the file from a backup. \
         Nothing was touched"
    )]
    Damaged(String),
    /// The snapshots of these names have the same bytes, so one name has a wrong offset.
    #[error(
        "{METADATA_DIR}/{0} has the same content as {1}, so one of them is a copy. Move the copy \
         out of the directory. Nothing was touched"
    )]
    CopiedSnapshot(String, String),
    /// The file with a new cluster's first records cannot be decoded.
    #[error("{BOOTSTRAP_CHECKPOINT}: {0}")]
    Bootstrap(SnapshotError),
    /// The snapshot of this name has a record that this build cannot apply.
    #[error("{METADATA_DIR}/{0}: {1}")]
    Snapshot(String, FoldError),
    /// The log has a record that this build cannot apply.
    #[error("{METADATA_DIR}: {0}")]
    Replay(FoldError),
}

/// What the files of the metadata log hold.
pub struct LoadedMetadataLog {
    /// The quorum's part.
    pub stored: StoredRaftState,
    /// The image of the newest intact snapshot.
    pub image: MetadataImage,
    /// The records with which a new cluster begins.
    pub initial: Vec<MetadataRecord>,
    /// What has to be done to the files before the controller runs.
    pub repairs: MetadataLogRepairs,
}

/// The state of the files, and what is wrong with them.
#[derive(Default)]
pub struct MetadataLogRepairs {
    entries: Vec<DirEntry>,
    snapshots: Vec<SnapshotFile>,
    /// The segments that stay, with the sizes to which they are cut.
    segments: Vec<MetadataSegment>,
    /// The names of the damaged files, and of the segments behind a damaged one.
    pub damaged: Vec<String>,
    /// The offset at which the log begins anew, if its segments do not reach the snapshot.
    restart_at: Option<i64>,
    bytes_since_snapshot: u64,
    /// The mark of what was flushed, and the last record that was found.
    flushed: Option<MetadataPosition>,
    last: Option<MetadataPosition>,
    /// What the mark says about commits.
    commits: CommitState,
    /// How many bytes at the end of the log are not known to be flushed.
    unflushed_bytes: u64,
}

fn read_file(data: &DataDir, name: &str) -> Result<Vec<u8>, LoadError> {
    data.read_file(path(name))
        .map_err(|error| LoadError::Io(format!("{METADATA_DIR}/{name}"), error))
}

/// Only its name says which records a snapshot covers. But each snapshot has its own timestamp, so
/// the `bytes` of the snapshot `id` must differ from those of all `older` ones.
fn check_not_copied(
    data: &DataDir,
    older: &[SnapshotFile],
    id: SnapshotId,
    bytes: &[u8],
) -> Result<(), LoadError> {
    for file in older.iter().filter(|it| it.bytes == bytes.len() as u64) {
        let name = file.id.file_name();
        if read_file(data, &name).is_ok_and(|other| other == bytes) {
            return Err(LoadError::CopiedSnapshot(id.file_name(), name));
        }
    }
    Ok(())
}

impl LoadedMetadataLog {
    /// Reads the metadata log of a formatted data directory.
    ///
    /// # Errors
    /// A file cannot be read, has records that this build does not know, or is damaged in a way
    /// that cannot be repaired safely.
    pub fn read(data: &DataDir, root: &RootFiles) -> Result<LoadedMetadataLog, LoadError> {
        let entries = match data.list(METADATA_DIR) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| LoadError::Io(METADATA_DIR.into(), error))?,
        };
        let mut loaded = LoadedMetadataLog {
            stored: StoredRaftState {
                election: root.quorum_state.as_ref().map(election),
                ..StoredRaftState::default()
            },
            image: MetadataImage::new(&root.cluster_id),
            initial: bootstrap::feature_levels().collect(),
            repairs: MetadataLogRepairs { entries, ..MetadataLogRepairs::default() },
        };
        // Only Apache Kafka and older single nodes write indexes, and neither maintains the mark.
        let has = |end| loaded.repairs.entries.iter().any(|entry| entry.name.ends_with(end));
        if has(FLUSHED_FILE) && !has(".index") {
            let mark = read_file(data, FLUSHED_FILE)?;
            loaded.stored.flushed = recovery::parse_flushed(&mark);
            loaded.stored.commits = recovery::parse_commits(&mark);
            loaded.repairs.commits = loaded.stored.commits;
        }
        loaded.read_bootstrap(data)?;
        loaded.read_snapshots(data)?;
        loaded.read_segments(data)?;
        let LoadedMetadataLog { stored, repairs, .. } = &mut loaded;
        let is_covered = |name: &&String| {
            SnapshotId::parse(name).is_some_and(|id| id.end_offset <= stored.log.end_offset())
        };
        if let Some(name) = repairs.damaged.iter().find(|name| !is_covered(name))
            && stored.flushed.is_none()
        {
            return Err(LoadError::Damaged(name.clone()));
        }
        repairs.flushed = stored.flushed;
        repairs.last = Some(stored.log.last());
        let unflushed = stored.log.entries_from(stored.flushed.map_or(0, |it| it.offset + 1));
        repairs.unflushed_bytes = unflushed.map(|entry| entry.bytes.len() as u64).sum();
        Ok(loaded)
    }

    /// The metadata after the last record of the log, whether that is committed or not.
    ///
    /// # Errors
    /// The log has a record that this build cannot apply.
    pub fn final_image(&self) -> Result<MetadataImage, LoadError> {
        let mut fold = ImageBuilder::new(self.image.clone());
        let mut entries = self.stored.log.entries_from(0);
        let applied = entries.try_for_each(|entry| fold.apply_batches(&entry.bytes));
        applied.map_err(LoadError::Replay)?;
        Ok(fold.published().clone())
    }

    /// Takes a new cluster's first records from the file that `kafka-storage format` writes.
    fn read_bootstrap(&mut self, data: &DataDir) -> Result<(), LoadError> {
        match data.read_file(BOOTSTRAP_CHECKPOINT) {
            Ok(bytes) => {
                self.stored.is_preformatted = true;
                match snapshot::decode(&self.image.cluster_id, BOOTSTRAP_ID, &bytes) {
                    Ok(image) => self.take_initial(&image),
                    // The file matters only as long as the log is empty.
                    Err(_) if self.stored.election.is_some() => {}
                    Err(error) => return Err(LoadError::Bootstrap(error)),
                }
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(LoadError::Io(BOOTSTRAP_CHECKPOINT.into(), error)),
        }
    }

    fn take_initial(&mut self, image: &MetadataImage) {
        if image.metadata_version().is_some() {
            self.initial = snapshot::records(image).collect();
        }
    }

    fn read_snapshots(&mut self, data: &DataDir) -> Result<(), LoadError> {
        let file = |entry: &DirEntry| {
            let id = SnapshotId::parse(&entry.name)?;
            Some(SnapshotFile { id, bytes: entry.bytes, written_ms: entry.modified_ms })
        };
        let mut files: Vec<_> = self.repairs.entries.iter().filter_map(file).collect();
        files.sort();
        while let Some(&SnapshotFile { id, .. }) = files.last() {
            let bytes = read_file(data, &id.file_name())?;
            let fits_name = id.end_offset <= OFFSET_MAX
                && BatchHeader::parse(&bytes)
                    .is_ok_and(|it| id.end_offset == 0 || it.partition_leader_epoch == id.epoch);
            match snapshot::decode(&self.image.cluster_id, id, &bytes) {
                Ok(image) if fits_name => {
                    check_not_copied(data, &files[..files.len() - 1], id, &bytes)?;
                    self.stored.voters.clone_from(&image.quorum.voters);
                    match id.end_offset {
                        0 => {
                            // Kafka 4.4 formats a static voter with this file alone.
                            self.stored.is_preformatted |= image.quorum.voters.is_empty();
                            self.take_initial(&image);
                        }
                        _ => {
                            self.image = image;
                            self.stored.snapshot = Some((id, bytes.into()));
                        }
                    }
                    break;
                }
                Err(SnapshotError::Records(error)) => {
                    return Err(LoadError::Snapshot(id.file_name(), error));
                }
                _ => self.repairs.damaged.extend(files.pop().map(|_| id.file_name())),
            }
        }
        self.repairs.snapshots = files;
        Ok(())
    }

    fn read_segments(&mut self, data: &DataDir) -> Result<(), LoadError> {
        let segment = |it: &DirEntry| {
            let base_offset = it.name.strip_suffix(".log")?.parse().ok()?;
            Some(MetadataSegment { base_offset, size: it.bytes })
        };
        let mut segments: Vec<MetadataSegment> =
            self.repairs.entries.iter().filter_map(segment).collect();
        let start = self.image.applied;
        let first =
            segments.partition_point(|it| it.base_offset <= start.offset + 1).saturating_sub(1);
        let mut scan =
            RecoveryScan::new(start, self.stored.election.map(|it| it.epoch), self.stored.flushed);
        for at in first..segments.len() {
            let name = |it: &MetadataSegment| format!("{:020}.log", it.base_offset);
            let bytes = read_file(data, &name(&segments[at]))?;
            let intact = scan.segment(segments[at].base_offset, &bytes);
            segments[at].size = intact as u64;
            self.repairs.bytes_since_snapshot += intact as u64;
            let has_gap = bytes.is_empty() && segments[at].base_offset != scan.log.end_offset();
            // Older single nodes preallocated their segments, and a crash could leave the zeros.
            let is_padded = bytes[intact..].iter().all(|byte| *byte == 0)
                && segments.get(at + 1).is_some_and(|next| scan.continues_at(next.base_offset));
            if intact < bytes.len() && !is_padded || has_gap {
                let is_flushed =
                    self.stored.flushed.is_some_and(|it| it.offset > scan.log.last().offset);
                if is_flushed || at + 1 < segments.len() || !recovery::may_be_torn(&bytes[intact..])
                {
                    self.repairs.damaged.extend(segments[at..].iter().map(name));
                }
                segments.truncate(at + usize::from(intact > 0));
                break;
            }
        }
        // Older single nodes had no mark. Their producer snapshots are at flushed offsets instead.
        let offset_of = |it: &DirEntry| it.name.strip_suffix(".snapshot")?.parse::<i64>().ok();
        let flushed_end = self.repairs.entries.iter().filter_map(offset_of).max();
        if self.stored.flushed.is_none() && flushed_end > Some(scan.log.end_offset()) {
            self.repairs
                .damaged
                .push(format!("{:020}.log", segments.last().map_or(0, |it| it.base_offset)));
        }
        let can_continue = scan.reaches_snapshot()
            || segments.last() == Some(&MetadataSegment { base_offset: start.offset + 1, size: 0 });
        self.repairs.restart_at = (!can_continue).then_some(start.offset + 1);
        self.repairs.segments = segments;
        self.stored.log = scan.log;
        Ok(())
    }
}

impl MetadataLogRepairs {
    /// Whether the metadata log's directory is missing or has no file.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// The newest snapshot, if it covers records that this node's log never had. Only a leader can
    /// have sent such a snapshot.
    pub fn snapshot_beyond_log(&self) -> Option<SnapshotId> {
        let id = self.snapshots.last()?.id;
        let is_beyond = self.restart_at.is_some() && self.flushed?.offset + 1 < id.end_offset;
        (is_beyond && self.damaged.is_empty()).then_some(id)
    }

    /// Cuts the log after its last intact batch, flushes it, and returns it for writing.
    ///
    /// # Errors
    /// The OS error.
    pub fn carry_out(
        self,
        data: &DataDir,
        space: &Arc<DiskSpace>,
        config: &Config,
    ) -> io::Result<MetadataLogStore> {
        data.create_dir(METADATA_DIR)?;
        data.sync_dir("")?;
        if !self.entries.iter().any(|entry| entry.name == PARTITION_METADATA) {
            let metadata = PartitionMetadata { topic_id: METADATA_TOPIC_ID.to_string() };
            data.replace(path(PARTITION_METADATA), metadata.render().as_bytes())?;
        }
        self.remove_unusable(data)?;
        self.flush_segments(data)?;
        data.sync_dir(METADATA_DIR)?;
        let last = self.last.unwrap_or(MetadataPosition::START);
        let number = |name| config.defaults.number(name);
        let snapshot_settings = SnapshotSettings {
            bytes_between: number("metadata.log.max.record.bytes.between.snapshots") as u64,
            interval_ms: number("metadata.log.max.snapshot.interval.ms"),
            retention_bytes: number("metadata.max.retention.bytes"),
            retention_ms: number("metadata.max.retention.ms"),
        };
        let mut store = MetadataLogStore {
            data: data.clone(),
            space: Arc::clone(space),
            segments: self.segments,
            end_offset: last.offset + 1,
            rolling: RollPolicy {
                bytes_max: number("metadata.log.segment.bytes") as u64,
                age_ms_max: number("metadata.log.segment.ms"),
                since_ms: None,
                is_due: false,
            },
            marked_epoch: self.flushed.map(|it| it.epoch),
            commits: self.commits,
            is_mark_dirty: false,
            open_segment: None,
            open_mark: None,
            unfinished: None,
            snapshots: SnapshotSchedule::new(snapshot_settings, self.snapshots),
            failed_ms: None,
        };
        store.snapshots.appended(self.bytes_since_snapshot);
        if let Some(offset) = self.restart_at {
            store.remove_segments_above(-1)?;
            store.add_segment(offset)?;
        }
        Ok(store)
    }

    /// Keeps a copy of each damaged file, and removes the files that the controller will not use.
    fn remove_unusable(&self, data: &DataDir) -> io::Result<()> {
        if let Some(flushed) = self.flushed
            && !self.damaged.is_empty()
        {
            data.replace(path(FLUSHED_FILE), &recovery::render_flushed(flushed, self.commits))?;
        }
        if self.flushed.is_none() && data.exists(path(FLUSHED_FILE))? {
            // The mark has to go before the indexes, which show that it is out of date.
            data.remove(path(FLUSHED_FILE))?;
            data.sync_dir(METADATA_DIR)?;
        }
        for name in &self.damaged {
            let copy = format!("{name}{DAMAGED_SUFFIX}");
            tracing::error!(
                copy,
                "a file of the metadata log is damaged, or follows a damaged one. Check the disk"
            );
            data.replace(path(&copy), &data.read_file(path(name))?)?;
        }
        for DirEntry { name, .. } in self.entries.iter().rev() {
            let base = name.strip_suffix(".log").and_then(|base| base.parse::<i64>().ok());
            let is_obsolete = match base {
                Some(base) => !self.segments.iter().any(|kept| kept.base_offset == base),
                None => {
                    self.damaged.contains(name) || DERIVED.iter().any(|end| name.ends_with(end))
                }
            };
            if is_obsolete {
                // Replacing a file above has used up its `.tmp` file.
                if data.exists(path(name))? {
                    data.remove(path(name))?;
                }
            }
        }
        Ok(())
    }

    /// Cuts each segment after its last intact batch, and makes the end of the log durable.
    fn flush_segments(&self, data: &DataDir) -> io::Result<()> {
        for (at, &MetadataSegment { base_offset, size }) in self.segments.iter().enumerate() {
            let file = segment_path(base_offset);
            let is_last = at + 1 == self.segments.len();
            if !is_last && data.size(&file)? == size {
                continue;
            }
            data.truncate(&file, size)?;
            // After a failed flush, the page cache may hold bytes that the kernel takes for
            // written. A flush alone would not bring them to the disk.
            let mut tail = vec![0; self.unflushed_bytes.min(size) as usize];
            let start = size - tail.len() as u64;
            let read = data.read_at(&file, start, &mut tail)?;
            data.write_at(&file, start, &tail[..read])?;
            data.sync_file(&file)?;
        }
        Ok(())
    }
}

fn election(state: &QuorumState) -> ElectionState {
    let directory = state.voted_directory_id.parse().unwrap_or_default();
    ElectionState {
        epoch: state.leader_epoch,
        leader: Some(state.leader_id).filter(|id| *id >= 0),
        voted: (state.voted_id >= 0).then_some(ReplicaKey { id: state.voted_id, directory }),
    }
}
