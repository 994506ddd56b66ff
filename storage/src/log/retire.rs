//! Retires (deletes) the segments that lie wholly below the log start offset, after DeleteRecords
//! or retention has moved it. For a tiered log, the local start offset decides. A segment's small
//! files are removed, and its `.log` file is renamed to `.deleted`, which is quick. The log's owner
//! removes that file later in the background, and opening removes any that are left.
//!
//! Segments are retired one after the other, oldest first, and each rename is durable before the
//! next. So after a crash the remaining segments are contiguous, and the deletion resumes. The
//! active segment always stays, so that the log end offset is never lost. A reader of a retired
//! segment gets [`ReadError::Stale`](super::ReadError::Stale), and then an out-of-range error. File
//! handles that are already open keep working.
//!
//! The log start offset is saved in `log-start-offset-checkpoint`. Until then, a crash brings back
//! the records that were not removed yet, as in Kafka. For that reason the leader epochs are kept
//! from the first segment on, and lookups clamp them to the log start offset.

use std::path::{Path, PathBuf};

use super::open::PartitionDirListing;
use super::write::WriteOf;
use super::{DiskOpPurpose, EPOCHS_NAME, Log, PendingDiskOp, RecoveryCheckpoints};
use crate::epochs::EpochCache;
use crate::ops::{
    ChunkAllocator, Disk, DiskError, DiskErrorKind, DiskOp, DiskOpKind, FileId, FileStep,
    deleted_name,
};
use crate::segment::{FileState, REBUILDABLE_SUFFIXES, file_name, parse_name};

/// The most segments that one op retires. Each takes a flush, and a truncation waits for the op.
const SEGMENTS_PER_OP: usize = 16;
/// The suffixes of the files that are removed only after the `.log` file is durably gone. Until
/// then, recovery needs the segment's producer snapshot and its aborted transactions.
const AFTER_LOG: [&str; 2] = ["txnindex", "snapshot"];

impl<M: ChunkAllocator> Log<M> {
    /// Advances the log start offset to `offset`, and never moves it back. Producer state is kept
    /// even if the producers' records are deleted (rule 29 of `wire/PROTOCOL.md`).
    pub fn advance_log_start(&mut self, offset: i64) {
        assert!(offset <= self.end, "the log starts at or before its end");
        if offset <= self.log_start {
            return;
        }
        self.log_start = offset;
        self.local_start = self.local_start.max(offset);
        self.as_closed = false;
        self.trim_epochs();
    }

    /// Whether the segment of an earlier read plan is deleted or about to be. New plans avoid it.
    pub fn is_retired(&self, file: FileId) -> bool {
        match self.segment_index(file) {
            Some(index) => self.segment_end(index) <= self.local_start,
            None => true,
        }
    }

    /// The files that were renamed to `.deleted` since the last call, relative to the data
    /// directory. The caller removes them after `file.delete.delay.ms`; some may not exist.
    pub fn take_deleted_files(&mut self) -> Vec<PathBuf> {
        // Until `leader-epoch-checkpoint` is rewritten, it lists offsets of the deleted segments.
        // If their files were gone too, the next start would take them for remote or lost ones.
        let RecoveryCheckpoints { epochs_trimmed, epochs_in_flight, .. } = self.checkpoints;
        if (epochs_trimmed || epochs_in_flight) && self.failure.is_none() {
            return Vec::new();
        }
        std::mem::take(&mut self.removals.delayed)
    }

    /// Issues the op that retires the oldest segments, if they lie wholly below the log start
    /// offset.
    pub(super) fn take_retirement(&mut self, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        let count = (0..SEGMENTS_PER_OP).take_while(|&index| self.may_retire(index)).count();
        if count == 0 {
            return;
        }
        let mut steps = Vec::new();
        for index in 0..count {
            // After a crash the log begins with the next segment, so that file's name must be
            // durable first. A closed segment's name already is.
            let next = self.segments[index + 1].writer.as_ref();
            if next.is_some_and(|it| !it.is_dir_entry_synced || it.state == FileState::Opening) {
                steps.push(FileStep::SyncDir);
            }
            let name = |suffix| file_name(self.segments[index].base_offset, suffix);
            steps.extend(REBUILDABLE_SUFFIXES.map(name).map(FileStep::Remove));
            steps.extend([FileStep::MarkDeleted(name("log")), FileStep::SyncDir]);
            steps.extend(AFTER_LOG.map(name).map(FileStep::Remove));
        }
        self.hand_out(0, DiskOpPurpose::Retire { count }, DiskOpKind::Files(steps), out);
    }

    /// Whether segments are being retired, or can be now.
    pub(super) fn is_retiring(&self) -> bool {
        self.has_retirement_in_flight() || self.may_retire(0)
    }

    pub(super) fn has_retirement_in_flight(&self) -> bool {
        let is_retirement = |op: &PendingDiskOp| matches!(op.purpose, DiskOpPurpose::Retire { .. });
        self.pending.iter().any(is_retirement)
    }

    /// Whether the segment at `index` may be retired once the older ones are gone.
    fn may_retire(&self, index: usize) -> bool {
        let Some(next) = self.segments.get(index + 1) else { return false };
        let segment = &self.segments[index];
        if next.base_offset > self.local_start || segment.writer.is_some() {
            return false;
        }
        // After a crash the log would begin at the next segment, so its file must exist.
        let is_there = match &next.writer {
            Some(writer) if writer.state == FileState::Absent && writer.is_dir_entry_synced => true,
            Some(writer) => writer.state == FileState::Open || writer.written > 0,
            None => true,
        };
        let RecoveryCheckpoints { epochs_trimmed, epochs_in_flight, .. } = self.checkpoints;
        let busy = self.cleaning.is_running
            || (self.config.tiering.is_some() && (epochs_trimmed || epochs_in_flight))
            || self.pending.iter().any(|pending| pending.file == segment.file);
        // The segment's producer state must survive, however far the log is truncated later. So a
        // later segment at or below the log start offset must have a snapshot.
        let later = self.segments.range(index + 1..);
        let is_known =
            later.take_while(|it| it.base_offset <= self.local_start).any(|it| it.has_snapshot);
        is_there && is_known && !busy
    }

    /// The oldest `count` segments are gone from the disk.
    pub(super) fn retired(&mut self, index: usize, count: usize) {
        assert!(index == 0, "the oldest segment goes first");
        for gone in self.segments.drain(..count) {
            self.removals.delayed.push(deleted_name(&self.dir.join(gone.log_name())));
            self.checkpoints.mid_snapshots.retain(|&offset| offset != gone.base_offset);
        }
        self.trim_epochs();
    }

    /// Forgets the leader epochs from before the first segment, and has their file written soon.
    /// A tiered log keeps those of its records in the bucket. So a file that begins before the
    /// first segment is the sign of such a log.
    pub(super) fn trim_epochs(&mut self) {
        let first = self.first_with_epochs();
        if self.epochs.truncate_from_start(self.segments[first].base_offset.min(self.log_start)) {
            self.checkpoints.epochs_dirty = true;
            self.checkpoints.epochs_trimmed = true;
        }
    }

    /// The index of the first segment whose leader epochs are kept. A tiered log drops those of
    /// deleted segments from the file before it retires the segments. Otherwise a crash could make
    /// them look like segments that it has left to the bucket, and that are missing there.
    pub(super) fn first_with_epochs(&self) -> usize {
        self.config.tiering.map_or(0, |_| self.segment_for(self.log_start))
    }
}

/// Removes the epochs of retired segments from `leader-epoch-checkpoint`, where a crash can leave
/// them. Call this before the `.deleted` files are removed. Only those files show that the segments
/// were neither lost nor moved to a bucket.
pub(super) fn trim_epochs_file(
    disk: &mut dyn Disk,
    dir: &Path,
    listing: &PartitionDirListing,
) -> Result<(), DiskError> {
    let Some(first) = listing.segments.first() else { return Ok(()) };
    let mut retired = listing.strays.iter().filter_map(|name| parse_name(name, "log.deleted"));
    if !retired.any(|base_offset| base_offset < first.base_offset) {
        return Ok(());
    }
    let path = dir.join(EPOCHS_NAME);
    // Recovery rebuilds a file that is missing or damaged.
    let bytes = match disk.read_file(&path) {
        Err(DiskError { kind: DiskErrorKind::NotFound, .. }) => return Ok(()),
        bytes => bytes?,
    };
    let Ok(mut epochs) = EpochCache::parse(&bytes) else { return Ok(()) };
    if !epochs.truncate_from_start(first.base_offset) {
        return Ok(());
    }
    // A segment whose rename is not durable yet could come back without its epochs.
    disk.sync_dir(dir)?;
    match disk.replace(&path, epochs.render().as_bytes()) {
        // Only the removal of the deleted files can make room. The open log writes the file then.
        Err(DiskError { kind: DiskErrorKind::NoSpace, .. }) => Ok(()),
        replaced => replaced,
    }
}
