//! Reads a controller's metadata log at its start, and repairs its files.
//!
//! Invariants:
//! - [`Loaded::read`] changes nothing, so a start that is refused leaves the files as they were.
//! - A damaged file is never deleted. It is kept under its name with the suffix `.damaged`.
//! - Damage is repaired only if the mark of what was flushed is there. Without the mark, the node
//!   could not know which records it has lost.

use std::io;

use ringlog_machines::datadir::{BOOTSTRAP_CHECKPOINT, METADATA_DIR, Root};
use ringlog_machines::metadata::names::METADATA_TOPIC_ID;
use ringlog_machines::metadata::snapshot::{self, SnapshotError, SnapshotId};
use ringlog_machines::metadata::snapshot_schedule::{SnapshotFile, SnapshotSchedule};
use ringlog_machines::metadata::{Image, Position, bootstrap};
use ringlog_machines::quorum::recovery::{self, FLUSHED_FILE, Scan};
use ringlog_machines::quorum::{Election, ReplicaKey, Stored};
use ringlog_shard::fs::{DataDir, Entry};
use ringlog_storage::checkpoint::QuorumState;
use ringlog_storage::checkpoint::partition::{PARTITION_METADATA, PartitionMetadata};
use ringlog_wire::records::MetadataRecord;

use super::store::{Store, path, segment_path};
use crate::config::Config;
use crate::node::snapshot_settings;

/// The ends of the names of files that only describe the segments, or that were left unfinished.
/// They would become stale, because the controller does not maintain them.
const DERIVED: [&str; 7] = [
    ".index",
    ".timeindex",
    ".txnindex",
    ".snapshot",
    "leader-epoch-checkpoint",
    ".part",
    ".deleted",
];
const DAMAGED_SUFFIX: &str = ".damaged";
const BOOTSTRAP_ID: SnapshotId = SnapshotId { end_offset: 0, epoch: 0 };

/// What the files of the metadata log hold.
pub struct Loaded {
    /// The quorum's part.
    pub stored: Stored,
    /// The image of the newest intact snapshot.
    pub image: Image,
    /// The records with which a new cluster begins.
    pub initial: Vec<MetadataRecord>,
    /// What has to be done to the files before the controller runs.
    pub repairs: Repairs,
}

/// The state of the files, and what is wrong with them.
#[derive(Default)]
pub struct Repairs {
    entries: Vec<Entry>,
    snapshots: Vec<SnapshotFile>,
    /// The segments that stay, with the sizes to which they are cut.
    segments: Vec<(i64, u64)>,
    /// The names of the damaged files, and of the segments behind a damaged one.
    pub damaged: Vec<String>,
    /// The offset at which the log begins anew, if its segments do not reach the snapshot.
    restart_at: Option<i64>,
    bytes_since_snapshot: u64,
    flushed: Option<Position>,
}

fn read_file(data: &DataDir, name: &str) -> Result<Vec<u8>, String> {
    data.read_file(path(name)).map_err(|error| format!("{METADATA_DIR}/{name}: {error}"))
}

impl Loaded {
    /// Reads the metadata log of a formatted data directory.
    ///
    /// # Errors
    /// A file cannot be read, has records that this build does not know, or is damaged in a way
    /// that cannot be repaired safely.
    pub fn read(data: &DataDir, root: &Root) -> Result<Loaded, String> {
        let entries = match data.list(METADATA_DIR) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            listed => listed.map_err(|error| format!("{METADATA_DIR}: {error}"))?,
        };
        let mut loaded = Loaded {
            stored: Stored {
                election: root.quorum_state.as_ref().map(election),
                ..Stored::default()
            },
            image: Image::new(&root.cluster_id),
            initial: bootstrap::feature_levels().collect(),
            repairs: Repairs { entries, ..Repairs::default() },
        };
        if loaded.repairs.entries.iter().any(|entry| entry.name == FLUSHED_FILE) {
            loaded.stored.flushed = recovery::parse_flushed(&read_file(data, FLUSHED_FILE)?);
        }
        loaded.read_bootstrap(data)?;
        loaded.read_snapshots(data)?;
        loaded.read_segments(data)?;
        let Loaded { stored, repairs, .. } = &mut loaded;
        if stored.flushed.is_none() && !repairs.damaged.is_empty() {
            return Err(format!(
                "{METADATA_DIR}/{} is damaged. If a majority of the other controllers is healthy, \
                 start this node with an empty data directory. Otherwise restore the file from a \
                 backup. Nothing was touched",
                repairs.damaged[0]
            ));
        }
        repairs.flushed = stored.flushed;
        Ok(loaded)
    }

    /// Takes a new cluster's first records from the file that `kafka-storage format` writes.
    fn read_bootstrap(&mut self, data: &DataDir) -> Result<(), String> {
        match data.read_file(BOOTSTRAP_CHECKPOINT) {
            Ok(bytes) => {
                self.stored.is_preformatted = true;
                match snapshot::decode(&self.image.cluster_id, BOOTSTRAP_ID, &bytes) {
                    Ok(image) => self.take_initial(&image),
                    // The file matters only as long as the log is empty.
                    Err(_) if self.stored.election.is_some() => {}
                    Err(error) => return Err(format!("{BOOTSTRAP_CHECKPOINT}: {error}")),
                }
                Ok(())
            }
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
            Err(error) => Err(format!("{BOOTSTRAP_CHECKPOINT}: {error}")),
        }
    }

    fn take_initial(&mut self, image: &Image) {
        if image.metadata_version().is_some() {
            self.initial = snapshot::records(image).collect();
        }
    }

    fn read_snapshots(&mut self, data: &DataDir) -> Result<(), String> {
        let file = |entry: &Entry| {
            let id = SnapshotId::parse(&entry.name)?;
            Some(SnapshotFile { id, bytes: entry.bytes, written_ms: entry.modified_ms })
        };
        let mut files: Vec<_> = self.repairs.entries.iter().filter_map(file).collect();
        files.sort();
        while let Some(&SnapshotFile { id, .. }) = files.last() {
            let bytes = read_file(data, &id.file_name())?;
            match snapshot::decode(&self.image.cluster_id, id, &bytes) {
                Ok(image) => {
                    self.stored.voters.clone_from(&image.quorum.voters);
                    match id.end_offset {
                        0 => self.take_initial(&image),
                        _ => (self.image, self.stored.snapshot) = (image, Some((id, bytes.into()))),
                    }
                    break;
                }
                Err(SnapshotError::Records(error)) => {
                    return Err(format!("{METADATA_DIR}/{}: {error}", id.file_name()));
                }
                Err(_) => self.repairs.damaged.extend(files.pop().map(|_| id.file_name())),
            }
        }
        self.repairs.snapshots = files;
        Ok(())
    }

    fn read_segments(&mut self, data: &DataDir) -> Result<(), String> {
        let segment = |it: &Entry| Some((it.name.strip_suffix(".log")?.parse().ok()?, it.bytes));
        let mut segments: Vec<(i64, u64)> =
            self.repairs.entries.iter().filter_map(segment).collect();
        let start = self.image.applied;
        let first =
            segments.partition_point(|(base, _)| *base <= start.offset + 1).saturating_sub(1);
        let mut scan = Scan::new(start, self.stored.election.map(|it| it.epoch));
        for at in first..segments.len() {
            let name = |(base, _): &(i64, u64)| format!("{base:020}.log");
            let bytes = read_file(data, &name(&segments[at]))?;
            let intact = scan.segment(segments[at].0, &bytes);
            segments[at].1 = intact as u64;
            self.repairs.bytes_since_snapshot += intact as u64;
            let has_gap = bytes.is_empty() && segments[at].0 != scan.log.end_offset();
            if intact < bytes.len() || has_gap {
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
        self.repairs.restart_at = (!scan.reaches_snapshot()).then_some(start.offset + 1);
        (self.repairs.segments, self.stored.log) = (segments, scan.log);
        Ok(())
    }
}

impl Repairs {
    /// Whether the metadata log's directory is missing or has no file.
    pub fn is_empty(&self) -> bool {
        self.entries.is_empty()
    }

    /// Cuts the log after its last intact batch, flushes it, and returns it for writing.
    ///
    /// # Errors
    /// The OS error.
    pub fn carry_out(self, data: &DataDir, config: &Config) -> io::Result<Store> {
        data.create_dir(METADATA_DIR)?;
        data.sync_dir("")?;
        if !self.entries.iter().any(|entry| entry.name == PARTITION_METADATA) {
            let metadata = PartitionMetadata { topic_id: METADATA_TOPIC_ID.to_string() };
            data.replace(path(PARTITION_METADATA), metadata.render().as_bytes())?;
        }
        if let Some(flushed) = self.flushed.filter(|_| !self.damaged.is_empty()) {
            data.replace(path(FLUSHED_FILE), &recovery::render_flushed(flushed))?;
        }
        for name in &self.damaged {
            let copy = format!("{name}{DAMAGED_SUFFIX}");
            tracing::error!(
                copy,
                "a file of the metadata log is damaged, or follows a damaged one. Check the disk"
            );
            data.replace(path(&copy), &data.read_file(path(name))?)?;
        }
        for Entry { name, .. } in self.entries.iter().rev() {
            let base = name.strip_suffix(".log").and_then(|base| base.parse::<i64>().ok());
            let is_obsolete = match base {
                Some(base) => !self.segments.iter().any(|(kept, _)| *kept == base),
                None => {
                    self.damaged.contains(name) || DERIVED.iter().any(|end| name.ends_with(end))
                }
            };
            if is_obsolete {
                data.remove(path(name))?;
            }
        }
        // After `kill -9`, the last writes may be only in the page cache.
        if let Some(&(base_offset, size)) = self.segments.last() {
            data.truncate(segment_path(base_offset), size)?;
            data.sync_file(segment_path(base_offset))?;
        }
        data.sync_dir(METADATA_DIR)?;
        let mut store = Store {
            data: data.clone(),
            segments: self.segments,
            segment_bytes_max: config.defaults.number("metadata.log.segment.bytes") as u64,
            must_roll: false,
            snapshots: SnapshotSchedule::new(snapshot_settings(config), self.snapshots),
            failed_ms: None,
        };
        store.snapshots.appended(self.bytes_since_snapshot);
        if let Some(offset) = self.restart_at {
            store.remove_segments_above(-1)?;
            store.add_segment(offset)?;
        }
        Ok(store)
    }
}

fn election(state: &QuorumState) -> Election {
    let directory = state.voted_directory_id.parse().unwrap_or_default();
    Election {
        epoch: state.leader_epoch,
        leader: Some(state.leader_id).filter(|id| *id >= 0),
        voted: (state.voted_id >= 0).then_some(ReplicaKey { id: state.voted_id, directory }),
    }
}
