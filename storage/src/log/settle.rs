//! Handles the completion of disk operations.
//!
//! Invariant: offsets move only here and in `append`. The first error fails the log, and later
//! completions no longer move any offset, because the disk's state is uncertain. A failed flush
//! replaces an earlier error, because it is more severe: the log must not be reopened. A checkpoint
//! that cannot be written does not fail the log. It is abandoned, and the next checkpoint retries.

use super::{DiskOpPurpose, FailedOperation, Log, LogFailure, PendingDiskOp};
use crate::ops::{ChunkAllocator, DiskError, DiskOpCompletion, FileId};
use crate::segment::{FileState, SealStep, SegmentWriter};

impl<M: ChunkAllocator> Log<M> {
    /// Handles the completion of an op from [`Log::take_ops`]. Call `take_ops` again afterwards.
    pub fn done(&mut self, done: DiskOpCompletion) {
        let at = self.pending.iter().position(|pending| pending.id == done.id);
        let at = at.expect("every op is answered once");
        let PendingDiskOp { id, file, purpose } = self.pending.swap_remove(at);
        if self.failure.is_some() {
            let is_flush = matches!(
                purpose,
                DiskOpPurpose::WriteBack { .. }
                    | DiskOpPurpose::Sync { .. }
                    | DiskOpPurpose::SealSync
            );
            if is_flush && let Err(error) = done.result {
                self.flush_failed(file, error);
            }
            return;
        }
        // Only `truncate`, `close` and `retire` remove segments, and only with no op in flight.
        let index = self.segment_index(file).expect("an op's segment is still there");
        match done.result {
            Err(_) if self.gives_up(index, purpose) => {}
            Err(error) => self.fail(index, purpose, error),
            Ok(()) => self.succeeded(index, id, purpose),
        }
    }

    pub(super) fn flush_failed(&mut self, file: FileId, error: DiskError) {
        let is_known = self.failure.is_some_and(|failure| failure.is_flush());
        if !is_known && let Some(index) = self.segment_index(file) {
            let base_offset = self.segments[index].base_offset;
            self.failure =
                Some(LogFailure { operation: FailedOperation::Flush, base_offset, error });
        }
    }

    fn succeeded(&mut self, index: usize, id: u64, purpose: DiskOpPurpose) {
        match purpose {
            DiskOpPurpose::Create => {
                let writer = self.writer_mut(index);
                writer.state = FileState::Open;
                writer.is_created = true;
            }
            DiskOpPurpose::Allocate { to } => {
                let writer = self.writer_mut(index);
                writer.allocating = false;
                writer.allocated = to;
            }
            DiskOpPurpose::Write => self.writer_mut(index).write_done(id),
            DiskOpPurpose::WriteBack { start } => {
                let write_backs = &mut self.writer_mut(index).write_backs;
                let at = write_backs.iter().position(|it| *it == start);
                write_backs.remove(at.expect("it was in flight"));
            }
            DiskOpPurpose::Sync { mark } => {
                let writer = self.writer_mut(index);
                writer.syncing = false;
                assert!(mark.position >= writer.synced_mark.position, "flushes do not go back");
                writer.synced_mark = mark;
                writer.dirty.start = mark.position.clamp(writer.dirty.start, writer.dirty.end);
                writer.is_dir_entry_synced = true;
            }
            DiskOpPurpose::SealTruncate => self.set_seal_step(index, SealStep::Truncated),
            DiskOpPurpose::SealSync => {
                let writer = self.writer_mut(index);
                writer.synced_mark = writer.written_mark;
                writer.is_dir_entry_synced = true;
                self.set_seal_step(index, SealStep::Synced);
            }
            DiskOpPurpose::SealFiles => self.seal_files_written(index),
            DiskOpPurpose::SealClose => {
                self.segments[index].writer = None;
                let file = self.segments[index].file;
                self.keep_index(file);
                self.keep_aborted(file);
            }
            DiskOpPurpose::CheckpointFiles => self.checkpoint_files_written(index),
            DiskOpPurpose::Epochs { .. } => self.checkpoints.epochs_in_flight = false,
            DiskOpPurpose::Remove => {}
            DiskOpPurpose::Retire { count } => self.retired(index, count),
        }
        self.settle_offsets();
    }

    fn seal_files_written(&mut self, index: usize) {
        let seal = self.writer_mut(index).seal.as_mut().expect("the segment is being sealed");
        seal.step = SealStep::Filed;
        let next_base = seal.next_base;
        self.checkpoints.recovery_point = self.checkpoints.recovery_point.max(next_base);
        self.segments[index + 1].has_snapshot = true;
    }

    fn checkpoint_files_written(&mut self, index: usize) {
        let checkpoint = self.writer_mut(index).checkpoint.take();
        let offset = checkpoint.expect("a recovery point is being made").at.offset;
        self.checkpoints.recovery_point = self.checkpoints.recovery_point.max(offset);
        self.keep_snapshot(offset);
        self.remove_failed_snapshot(offset);
    }

    /// Abandons the checkpoint that a failed op belonged to, and returns whether the failure is
    /// tolerated. The recovery point then stays, which only makes the scan after a crash longer.
    fn gives_up(&mut self, index: usize, purpose: DiskOpPurpose) -> bool {
        let first_open = self.first_open();
        let mut writers = self.segments.range(first_open..).filter_map(|it| it.writer.as_ref());
        match purpose {
            DiskOpPurpose::CheckpointFiles => {
                let writer = self.writer_mut(index);
                let offset = writer.checkpoint.take().expect("it was being written").at.offset;
                writer.checkpointed = 0;
                self.remove_failed_snapshot(offset);
                self.checkpoints.failed_at = Some(offset);
                true
            }
            // A tiered log must not retire deleted segments before their epochs have left the file.
            DiskOpPurpose::Epochs { .. } if self.first_with_epochs() > 0 => false,
            DiskOpPurpose::Epochs { trims } if writers.all(|writer| writer.seal.is_none()) => {
                self.checkpoints.epochs_dirty = true;
                self.checkpoints.epochs_in_flight = false;
                self.checkpoints.epochs_failed = trims;
                let writer = self.active_mut().writer.as_mut();
                let writer = writer.expect("the active segment has a writer");
                // A checkpoint that is writing its files already has its epochs on disk.
                if writer.checkpoint.take_if(|checkpoint| checkpoint.is_waiting()).is_some() {
                    writer.checkpointed = 0;
                }
                true
            }
            _ => false,
        }
    }

    fn set_seal_step(&mut self, index: usize, step: SealStep) {
        self.writer_mut(index).seal.as_mut().expect("the segment is being sealed").step = step;
    }

    /// Advances the written and flushed offsets over the open segments, up to the first hole.
    pub(super) fn settle_offsets(&mut self) {
        let written = self.contiguous(SegmentWriter::written_offset);
        let flushed = self.contiguous(|writer| writer.synced_mark.offset);
        assert!(written >= self.written, "the written offset does not go back");
        assert!(flushed >= self.flushed, "the flushed offset does not go back");
        self.written = written;
        self.flushed = flushed;
        self.check_offsets();
    }

    pub(super) fn contiguous(&self, reached: impl Fn(&SegmentWriter) -> i64) -> i64 {
        for index in self.first_open()..self.segments.len() {
            let writer = self.segments[index].writer.as_ref().expect("an open segment");
            let reached = reached(writer);
            if reached < self.segment_end(index) {
                return reached;
            }
        }
        self.end
    }

    fn fail(&mut self, index: usize, purpose: DiskOpPurpose, error: DiskError) {
        let operation = match purpose {
            DiskOpPurpose::Create => FailedOperation::CreateFile,
            DiskOpPurpose::Allocate { .. } => FailedOperation::Allocate,
            DiskOpPurpose::Write => FailedOperation::Write,
            DiskOpPurpose::WriteBack { .. }
            | DiskOpPurpose::Sync { .. }
            | DiskOpPurpose::SealSync => FailedOperation::Flush,
            DiskOpPurpose::SealTruncate => FailedOperation::TruncateFile,
            DiskOpPurpose::SealFiles => FailedOperation::ReplaceIndex,
            DiskOpPurpose::CheckpointFiles => unreachable!("a recovery point is given up"),
            DiskOpPurpose::SealClose => FailedOperation::CloseFile,
            DiskOpPurpose::Epochs { .. } => FailedOperation::ReplaceEpochs,
            DiskOpPurpose::Remove => FailedOperation::RemoveSnapshot,
            DiskOpPurpose::Retire { .. } => FailedOperation::RemoveFiles,
        };
        let base_offset = self.segments[index].base_offset;
        self.failure = Some(LogFailure { operation, base_offset, error });
    }
}
