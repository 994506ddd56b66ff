//! Retires (deletes) the segments that lie wholly below the log start offset, after DeleteRecords
//! or retention has moved it. For a tiered log, the local start offset decides. Their files are
//! renamed to `.deleted`, which is quick. The log's owner removes them later in the background, and
//! opening removes any that are left.
//!
//! Segments are retired one at a time, oldest first, and each rename is durable before the next
//! begins. So after a crash the remaining segments are contiguous, and the deletion resumes. The
//! active segment always stays, so that the log end offset is never lost. A reader of a retired
//! segment gets [`ReadError::Stale`](super::ReadError::Stale), and then an out-of-range error. File
//! handles that are already open keep working.
//!
//! The log start offset is saved in `log-start-offset-checkpoint`. Until then, a crash brings back
//! the records that were not removed yet, as in Kafka. For that reason the leader epochs are kept
//! from the first segment on, and lookups clamp them to the log start offset.

use std::path::PathBuf;

use super::write::WriteOf;
use super::{DiskOpPurpose, Log, PendingDiskOp, RecoveryCheckpoints};
use crate::ops::{ChunkAllocator, DiskOp, DiskOpKind, FileId, deleted_name};
use crate::segment::{FileState, file_name};

/// The suffixes of the files that are renamed, in this order. The log is last because indexes can
/// be rebuilt from it.
const RENAMED: [&str; 3] = ["index", "timeindex", "log"];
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

    /// Issues the op that retires the oldest segment, if that lies wholly below the log start
    /// offset.
    pub(super) fn take_retirement(&mut self, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        if !self.may_retire() {
            return;
        }
        let base = self.segments[0].base_offset;
        let paths = RENAMED.map(|suffix| file_name(base, suffix)).into();
        // After a crash the log begins with the next segment, so that file's name must be durable
        // first. A closed segment's name already is.
        let next = self.segments[1].writer.as_ref();
        let ordered =
            next.is_some_and(|next| !next.is_dir_entry_synced || next.state == FileState::Opening);
        self.hand_out(0, DiskOpPurpose::Retire, DiskOpKind::Retire { paths, ordered }, out);
    }

    /// Whether a segment is being retired, or can be now.
    pub(super) fn is_retiring(&self) -> bool {
        let is_retirement = |op: &PendingDiskOp| matches!(op.purpose, DiskOpPurpose::Retire);
        self.pending.iter().any(is_retirement) || self.may_retire()
    }

    pub(super) fn may_retire(&self) -> bool {
        let (Some(first), Some(second)) = (self.segments.front(), self.segments.get(1)) else {
            return false;
        };
        // After a crash the log would begin at the second segment, so its file must exist.
        let is_there = match &second.writer {
            Some(writer) if writer.state == FileState::Absent && writer.is_dir_entry_synced => true,
            Some(writer) => writer.state == FileState::Open || writer.written > 0,
            None => true,
        };
        let RecoveryCheckpoints { epochs_trimmed, epochs_in_flight, .. } = self.checkpoints;
        let busy = self.cleaning.is_running
            || (self.config.tiering.is_some() && (epochs_trimmed || epochs_in_flight))
            || self.pending.iter().any(|pending| pending.file == first.file);
        // The first segment's producer state must survive, however far the log is truncated later.
        // So a later segment at or below the log start offset must have a snapshot.
        let later = self.segments.iter().skip(1);
        let is_known =
            later.take_while(|it| it.base_offset <= self.local_start).any(|it| it.has_snapshot);
        let is_below = second.base_offset <= self.local_start && first.writer.is_none();
        is_below && is_there && is_known && !busy
    }

    /// The oldest segment is gone from the disk.
    pub(super) fn retired(&mut self, index: usize) {
        assert!(index == 0, "the oldest segment goes first");
        let gone = self.segments.pop_front().expect("the removal was of a segment");
        self.removals.immediate.extend(AFTER_LOG.map(|suffix| file_name(gone.base_offset, suffix)));
        let renamed = |suffix| deleted_name(&self.dir.join(file_name(gone.base_offset, suffix)));
        self.removals.delayed.extend(RENAMED.map(renamed));
        self.checkpoints.mid_snapshots.retain(|&offset| offset != gone.base_offset);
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
