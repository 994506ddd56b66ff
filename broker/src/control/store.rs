//! Writes the files of a controller's metadata log (`broker/KRAFT.md` A8). Every call blocks, so
//! the controller thread leaves them to its helper.
//!
//! Only segments, snapshots and `quorum-state` are written. Apache Kafka rebuilds the indexes and
//! the leader epochs of this log at each start.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlog_machines::datadir::METADATA_DIR;
use ringlog_machines::metadata::Image;
use ringlog_machines::metadata::snapshot::{self, SnapshotId};
use ringlog_machines::metadata::snapshot_schedule::{SnapshotFile, SnapshotSchedule};
use ringlog_machines::quorum::recovery::{FLUSHED_FILE, render_flushed};
use ringlog_machines::quorum::{DiskOp, DiskWork, Election};
use ringlog_shard::fs::DataDir;
use ringlog_storage::checkpoint::QuorumState;
use ringlog_storage::checkpoint::quorum::QUORUM_STATE;
use ringlog_wire::Uuid;
use ringlog_wire::batch::Batch;

/// The delay in milliseconds before a failed snapshot is tried again.
const RETRY_MS: i64 = 10_000;

/// The path of a file of the metadata log.
pub(super) fn path(name: &str) -> PathBuf {
    Path::new(METADATA_DIR).join(name)
}

pub(super) fn segment_path(base_offset: i64) -> PathBuf {
    path(&format!("{base_offset:020}.log"))
}

/// The files of the metadata log.
pub struct Store {
    pub(super) data: DataDir,
    /// The base offset and the size of each segment, oldest first. There is always one.
    pub(super) segments: Vec<(i64, u64)>,
    /// `metadata.log.segment.bytes`.
    pub(super) segment_bytes_max: u64,
    /// Whether the next batch begins a segment. That lets a start skip what a snapshot covers.
    pub(super) must_roll: bool,
    pub(super) snapshots: SnapshotSchedule,
    /// When a snapshot last failed, by the wall clock.
    pub(super) failed_ms: Option<i64>,
}

impl Store {
    /// Carries out the quorum's writes, and flushes them.
    ///
    /// # Errors
    /// The OS error. The files are then in an unknown state, and must not be written again.
    pub fn write(&mut self, work: DiskWork) -> io::Result<()> {
        let mut unwritten = Vec::new();
        for op in work.ops {
            match op {
                DiskOp::Store(election) => {
                    self.data.replace(path(QUORUM_STATE), &render(election))?
                }
                DiskOp::Append(entry) => {
                    let bytes = self.last().1 + unwritten.len() as u64;
                    let is_full = bytes + entry.bytes.len() as u64 > self.segment_bytes_max;
                    if (std::mem::take(&mut self.must_roll) || is_full) && bytes > 0 {
                        self.flush(&mut unwritten)?;
                        self.add_segment(entry.base_offset)?;
                    }
                    unwritten.extend_from_slice(&entry.bytes);
                }
                DiskOp::Truncate { last, flushed } => {
                    self.flush(&mut unwritten)?;
                    self.data.replace(path(FLUSHED_FILE), &render_flushed(flushed))?;
                    self.truncate(last.offset + 1)?;
                }
                DiskOp::Install(id, bytes) => {
                    unwritten.clear();
                    self.install(id, &bytes)?;
                }
            }
        }
        self.flush(&mut unwritten)?;
        // The mark needs no flush: one that lags behind is still true.
        self.data.write_at(path(FLUSHED_FILE), 0, &render_flushed(work.flushed))
    }

    fn last(&mut self) -> &mut (i64, u64) {
        self.segments.last_mut().expect("the log has a segment")
    }

    fn flush(&mut self, unwritten: &mut Vec<u8>) -> io::Result<()> {
        let (bytes, (base_offset, size)) = (std::mem::take(unwritten), *self.last());
        if !bytes.is_empty() {
            self.data.write_at(segment_path(base_offset), size, &bytes)?;
            self.data.sync_file(segment_path(base_offset))?;
            self.last().1 += bytes.len() as u64;
            self.snapshots.appended(bytes.len() as u64);
        }
        Ok(())
    }

    pub(super) fn add_segment(&mut self, base_offset: i64) -> io::Result<()> {
        self.data.write_at(segment_path(base_offset), 0, &[])?;
        self.segments.push((base_offset, 0));
        self.data.sync_dir(METADATA_DIR)
    }

    /// Removes the segments whose base offset is above `offset`, newest first, so that a crash
    /// leaves no gap.
    pub(super) fn remove_segments_above(&mut self, offset: i64) -> io::Result<()> {
        while let Some((base_offset, _)) = self.segments.pop_if(|(base, _)| *base > offset) {
            self.data.remove(segment_path(base_offset))?;
            self.data.sync_dir(METADATA_DIR)?;
        }
        Ok(())
    }

    fn truncate(&mut self, end_offset: i64) -> io::Result<()> {
        self.remove_segments_above(end_offset)?;
        let file = segment_path(self.last().0);
        let (bytes, mut size) = (self.data.read_file(&file)?, 0);
        while size < bytes.len() {
            let (batch, _) = Batch::parse(&bytes[size..]).map_err(io::Error::other)?;
            if batch.header().base_offset >= end_offset {
                break;
            }
            size += batch.header().size();
        }
        self.data.truncate(&file, size as u64)?;
        self.last().1 = size as u64;
        self.data.sync_file(&file)
    }

    fn install(&mut self, id: SnapshotId, bytes: &[u8]) -> io::Result<()> {
        self.data.replace(path(&id.file_name()), bytes)?;
        self.remove_segments_above(-1)?;
        self.add_segment(id.end_offset)?;
        // An unknown time makes the next snapshot due as soon as the log grows.
        let file = SnapshotFile { id, bytes: bytes.len() as u64, written_ms: 0 };
        let replaced = self.snapshots.replace_all(file);
        replaced.into_iter().try_for_each(|old| self.data.remove(path(&old.file_name())))
    }

    /// Writes a snapshot of the committed `image` if one is due, and deletes what has expired. A
    /// failure is only logged, because the log still has everything.
    pub fn snapshot_if_due(
        &mut self,
        now_ms: i64,
        image: &Image,
    ) -> Option<(SnapshotId, Arc<[u8]>)> {
        if self.failed_ms.is_some_and(|at| (at..at + RETRY_MS).contains(&now_ms)) {
            return None;
        }
        let done = self.delete_expired(now_ms).and_then(|()| self.snapshot(now_ms, image));
        done.unwrap_or_else(|error| {
            tracing::warn!(%error, "a metadata snapshot cannot be written or deleted: retrying");
            self.failed_ms = Some(now_ms);
            None
        })
    }

    fn snapshot(
        &mut self,
        now_ms: i64,
        image: &Image,
    ) -> io::Result<Option<(SnapshotId, Arc<[u8]>)>> {
        let id = SnapshotId::of(image);
        if !self.snapshots.begin(now_ms, id) {
            return Ok(None);
        }
        let bytes = snapshot::encode(image, now_ms);
        let written = self.data.replace(path(&id.file_name()), &bytes);
        let file = SnapshotFile { id, bytes: bytes.len() as u64, written_ms: now_ms };
        self.snapshots.ended(written.is_ok().then_some(file));
        written?;
        tracing::info!(end_offset = id.end_offset, bytes = file.bytes, "wrote a metadata snapshot");
        self.must_roll = true;
        Ok(Some((id, bytes.into())))
    }

    fn delete_expired(&mut self, now_ms: i64) -> io::Result<()> {
        let log_bytes = self.segments.iter().map(|(_, size)| size).sum();
        if let Some(id) = self.snapshots.take_expired(now_ms, log_bytes) {
            self.data.remove(path(&id.file_name()))?;
        }
        while self
            .segments
            .get(1)
            .is_some_and(|(next, _)| *next <= self.snapshots.log_start_offset())
        {
            self.data.remove(segment_path(self.segments[0].0))?;
            self.segments.remove(0);
        }
        Ok(())
    }
}

fn render(election: Election) -> Vec<u8> {
    let state = QuorumState {
        leader_id: election.leader.unwrap_or(-1),
        leader_epoch: election.epoch,
        voted_id: election.voted.map_or(-1, |it| it.id),
        voted_directory_id: election.voted.map_or(Uuid::ZERO, |it| it.directory).to_string(),
        voters: None,
    };
    state.render().into_bytes()
}
