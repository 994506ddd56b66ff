//! Writes the files of a controller's metadata log (`broker/KRAFT.md` A8). Every call blocks, so
//! the controller thread leaves them to its helper.
//!
//! Only segments, snapshots and `quorum-state` are written. Apache Kafka rebuilds the indexes and
//! the leader epochs of this log at each start.
//!
//! Invariant: a step that fails for lack of file descriptors or of space can be repeated. After any
//! other error the files must not be written again. A failed flush is always such another error.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ringlog_controller::quorum::recovery::{FLUSHED_FILE, render_flushed};
use ringlog_controller::quorum::{CommitState, DiskOp, DiskWork, ElectionState};
use ringlog_dirs::space::DiskSpace;
use ringlog_ids::WallTime;
use ringlog_metadata::snapshot::SnapshotId;
use ringlog_metadata::snapshot_schedule::{SnapshotFile, SnapshotSchedule};
use ringlog_metadata::{MetadataImage, MetadataPosition, snapshot};
use ringlog_partition::datadir::{METADATA_DIR, SPARE};
use ringlog_shard::fs::{DataDir, File, FileOpenMode, is_out_of_descriptors};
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

/// When the log begins a new segment.
pub(super) struct RollPolicy {
    /// `metadata.log.segment.bytes`.
    pub bytes_max: u64,
    /// `metadata.log.segment.ms`.
    pub age_ms_max: i64,
    /// Since when this process has been writing to the last segment, by the wall clock.
    pub since_ms: Option<i64>,
    /// Whether the next batch begins a segment in any case.
    pub is_due: bool,
}

/// A file of the metadata log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct MetadataSegment {
    pub base_offset: i64,
    pub size: u64,
}

/// The files of the metadata log.
pub struct MetadataLogStore {
    pub(super) data: DataDir,
    /// The volume, whose reserve lets the log grow when it is full.
    pub(super) space: Arc<DiskSpace>,
    /// The segments, oldest first. There is always one.
    pub(super) segments: Vec<MetadataSegment>,
    /// The offset after the last record in the segments.
    pub(super) end_offset: i64,
    pub(super) rolling: RollPolicy,
    /// The epoch in the mark of what was flushed, if that file is intact.
    pub(super) marked_epoch: Option<i32>,
    /// What the mark says about commits.
    pub(super) commits: CommitState,
    /// Whether the mark was overwritten since it was last flushed.
    pub(super) is_mark_dirty: bool,
    /// The last segment and the mark. They stay open, so that appends need no new file descriptor.
    pub(super) open_segment: Option<File>,
    pub(super) open_mark: Option<File>,
    /// The writes that have not been carried out yet, and the mark to note after them.
    pub(super) unfinished: Option<DiskWork>,
    pub(super) snapshots: SnapshotSchedule,
    /// When a snapshot last failed, by the wall clock.
    pub(super) failed_ms: Option<i64>,
}

impl MetadataLogStore {
    /// Carries out the quorum's writes, and flushes them.
    ///
    /// # Errors
    /// The OS error. If it is a lack of file descriptors or of space, you may call
    /// [`MetadataLogStore::resume`] later.
    pub fn write(&mut self, work: DiskWork) -> io::Result<()> {
        self.unfinished = Some(work);
        self.resume()
    }

    /// Goes on with the last [`MetadataLogStore::write`].
    ///
    /// # Errors
    /// As [`MetadataLogStore::write`].
    pub fn resume(&mut self) -> io::Result<()> {
        let Some(mut work) = self.unfinished.take() else { return Ok(()) };
        let mut carry_out = || {
            while !work.ops.is_empty() {
                let done = self.step(&work.ops)?;
                work.ops.drain(..done);
            }
            self.note_flushed(work.flushed, work.commits)
        };
        let result = carry_out();
        self.unfinished = result.is_err().then_some(work);
        result
    }

    /// Carries out the first of `ops`, or several appends together. Returns how many are done.
    fn step(&mut self, ops: &[DiskOp]) -> io::Result<usize> {
        match &ops[0] {
            DiskOp::Append(_) => return self.append(ops),
            DiskOp::Store(election) => self.replace(QUORUM_STATE, &render(*election))?,
            DiskOp::Truncate { last, flushed } => {
                self.replace_mark(*flushed)?;
                self.truncate(last.offset + 1)?;
            }
            DiskOp::Install(id, bytes) => self.install(*id, bytes)?,
        }
        Ok(1)
    }

    /// Updates the mark of what was flushed. Only a change of its epoch or of the commit mode has
    /// to be durable at once, because a mark that lags behind otherwise is still true.
    fn note_flushed(&mut self, flushed: MetadataPosition, commits: CommitState) -> io::Result<()> {
        let before = std::mem::replace(&mut self.commits, commits);
        if self.marked_epoch != Some(flushed.epoch) || before.commit_mode != commits.commit_mode {
            self.replace_mark(flushed)?;
        }
        if self.open_mark.is_none() {
            // The next epoch tries again.
            let _ = self.data.open_buffered(path(SPARE), FileOpenMode::Create);
        }
        let file = open(&self.data, &mut self.open_mark, path(FLUSHED_FILE))?;
        self.is_mark_dirty = true;
        self.space.with_reserve(|| file.write_at(0, &render_flushed(flushed, commits)))
    }

    /// Makes the mark survive a power loss. Call it once a second, so that no commit waits for it.
    /// A failure is only logged, because the next write replaces all of the mark.
    pub fn flush_mark(&mut self) {
        if std::mem::take(&mut self.is_mark_dirty)
            && let Some(Err(error)) = self.open_mark.as_ref().map(File::sync_data)
        {
            tracing::warn!(%error, "{FLUSHED_FILE} cannot be flushed. Check the disk");
        }
    }

    fn replace_mark(&mut self, flushed: MetadataPosition) -> io::Result<()> {
        self.open_mark = None;
        self.marked_epoch = None;
        self.replace(FLUSHED_FILE, &render_flushed(flushed, self.commits))?;
        self.marked_epoch = Some(flushed.epoch);
        Ok(())
    }

    fn replace(&self, name: &str, bytes: &[u8]) -> io::Result<()> {
        self.space.with_reserve(|| self.data.replace_with_spare(path(name), bytes, SPARE))
    }

    fn last(&mut self) -> &mut MetadataSegment {
        self.segments.last_mut().expect("the log has a segment")
    }

    /// Writes and flushes the appends at the front of `ops` that fit into one segment, and returns
    /// their number. That is 0 if a new segment had to be begun first.
    fn append(&mut self, ops: &[DiskOp]) -> io::Result<usize> {
        let MetadataSegment { base_offset, size } = *self.last();
        let mut end_offset = self.end_offset;
        let mut bytes = Vec::new();
        let mut count = 0;
        while let Some(DiskOp::Append(entry)) = ops.get(count) {
            let used = size + bytes.len() as u64;
            let is_full = used + entry.bytes.len() as u64 > self.rolling.bytes_max;
            if used > 0 && (is_full || self.rolling.is_due) {
                break;
            }
            bytes.extend_from_slice(&entry.bytes);
            count += 1;
            end_offset = entry.last.offset + 1;
            self.rolling.is_due = false;
        }
        if count == 0 {
            match (self.add_segment(end_offset), &ops[0]) {
                // Without a free inode the segment grows on, so that a topic can still be deleted.
                (Err(error), DiskOp::Append(entry))
                    if is_out_of_space(&error)
                        && !self.data.exists(segment_path(end_offset))? =>
                {
                    // A crash must not bring back the file of an earlier attempt.
                    self.data.sync_dir(METADATA_DIR)?;
                    bytes = entry.bytes.to_vec();
                    count = 1;
                    end_offset = entry.last.offset + 1;
                }
                (added, _) => return added.map(|()| 0),
            }
        }
        let file = open(&self.data, &mut self.open_segment, segment_path(base_offset))?;
        self.space.with_reserve(|| file.write_at(size, &bytes))?;
        file.sync_data().map_err(io::Error::other)?;
        self.last().size = size + bytes.len() as u64;
        self.end_offset = end_offset;
        self.snapshots.appended(bytes.len() as u64);
        Ok(count)
    }

    pub(super) fn add_segment(&mut self, base_offset: i64) -> io::Result<()> {
        // If this fails halfway, no batch may go behind `base_offset` in the previous segment.
        self.rolling.is_due = true;
        self.open_segment = None;
        let create = || self.data.open_buffered(segment_path(base_offset), FileOpenMode::Create);
        // The reserve has no inodes to give, so it is used only if there is no other segment.
        let file =
            if self.segments.is_empty() { self.space.with_reserve(create) } else { create() }?;
        if let Err(error) = self.data.sync_dir(METADATA_DIR) {
            // The next attempt must create the file anew, and may choose another offset.
            return self.data.remove(segment_path(base_offset)).and(Err(error));
        }
        self.segments.push(MetadataSegment { base_offset, size: 0 });
        self.open_segment = Some(file);
        self.end_offset = base_offset;
        self.rolling.since_ms = None;
        self.rolling.is_due = false;
        Ok(())
    }

    /// Removes the segments whose base offset is above `offset`, newest first, so that a crash
    /// leaves no gap.
    pub(super) fn remove_segments_above(&mut self, offset: i64) -> io::Result<()> {
        while let Some(&MetadataSegment { base_offset, .. }) =
            self.segments.last().filter(|it| it.base_offset > offset)
        {
            self.open_segment = None;
            if self.data.exists(segment_path(base_offset))? {
                self.data.remove(segment_path(base_offset))?;
            }
            self.data.sync_dir(METADATA_DIR)?;
            self.segments.pop();
        }
        Ok(())
    }

    fn truncate(&mut self, end_offset: i64) -> io::Result<()> {
        self.remove_segments_above(end_offset)?;
        let file = segment_path(self.last().base_offset);
        let bytes = self.data.read_file(&file)?;
        let mut size = 0;
        while size < bytes.len() {
            let (batch, _) = Batch::parse(&bytes[size..]).map_err(io::Error::other)?;
            if batch.header().base_offset >= end_offset {
                break;
            }
            size += batch.header().size();
        }
        self.data.truncate(&file, size as u64)?;
        self.last().size = size as u64;
        self.end_offset = end_offset;
        let flush_failed = |it| if is_out_of_descriptors(&it) { it } else { io::Error::other(it) };
        self.data.sync_file(&file).map_err(flush_failed)
    }

    fn install(&mut self, id: SnapshotId, bytes: &[u8]) -> io::Result<()> {
        self.replace(&id.file_name(), bytes)?;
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
        wall_time: WallTime,
        image: &MetadataImage,
    ) -> Option<(SnapshotId, Arc<[u8]>)> {
        let has_failed =
            self.failed_ms.is_some_and(|at| (at..at + RETRY_MS).contains(&wall_time.millis()));
        if has_failed || self.unfinished.is_some() {
            return None;
        }
        let since_ms = *self.rolling.since_ms.get_or_insert(wall_time.millis());
        self.rolling.is_due |= wall_time.millis() - since_ms >= self.rolling.age_ms_max;
        let done = self
            .delete_expired(wall_time.millis())
            .and_then(|()| self.snapshot(wall_time.millis(), image));
        done.unwrap_or_else(|error| {
            tracing::warn!(%error, "a metadata snapshot cannot be written or deleted: retrying");
            self.failed_ms = Some(wall_time.millis());
            None
        })
    }

    fn snapshot(
        &mut self,
        wall_ms: i64,
        image: &MetadataImage,
    ) -> io::Result<Option<(SnapshotId, Arc<[u8]>)>> {
        let id = SnapshotId::of(image);
        // On a full volume, the remaining space is left for metadata records and committed offsets.
        if self.space.is_full() || !self.snapshots.begin(wall_ms, id) {
            return Ok(None);
        }
        let bytes = snapshot::encode(image, wall_ms);
        let written = self.data.replace(path(&id.file_name()), &bytes);
        let file = SnapshotFile { id, bytes: bytes.len() as u64, written_ms: wall_ms };
        self.snapshots.ended(written.is_ok().then_some(file));
        written?;
        tracing::info!(end_offset = id.end_offset, bytes = file.bytes, "wrote a metadata snapshot");
        // The next start then skips the older segments, and they can be deleted whole. After a
        // failure, the next append tries again.
        if self.last().size > 0 {
            let _ = self.add_segment(self.end_offset);
        }
        Ok(Some((id, bytes.into())))
    }

    fn delete_expired(&mut self, wall_ms: i64) -> io::Result<()> {
        let log_bytes = self.segments.iter().map(|it| it.size).sum();
        if let Some(id) = self.snapshots.take_expired(wall_ms, log_bytes) {
            self.data.remove(path(&id.file_name()))?;
        }
        while self
            .segments
            .get(1)
            .is_some_and(|next| next.base_offset <= self.snapshots.log_start_offset())
        {
            self.data.remove(segment_path(self.segments[0].base_offset))?;
            self.segments.remove(0);
        }
        Ok(())
    }
}

/// Whether the volume has no blocks or no inodes left for this process.
pub(super) fn is_out_of_space(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded)
}

/// Returns the file in `slot`, after opening it there if the slot is empty.
fn open<'a>(data: &DataDir, slot: &'a mut Option<File>, path: PathBuf) -> io::Result<&'a File> {
    match slot {
        Some(file) => Ok(file),
        None => Ok(slot.insert(data.open_buffered(path, FileOpenMode::Write)?)),
    }
}

fn render(election: ElectionState) -> Vec<u8> {
    let state = QuorumState {
        leader_id: election.leader.unwrap_or(-1),
        leader_epoch: election.epoch,
        voted_id: election.voted.map_or(-1, |it| it.id),
        voted_directory_id: election.voted.map_or(Uuid::ZERO, |it| it.directory).to_string(),
        voters: None,
    };
    state.render().into_bytes()
}
