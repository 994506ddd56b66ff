//! Lets a log keep a *backlog* in its segments' page cache, while the device cannot take its
//! records.
//!
//! ```text
//!                 buffer_writes
//! direct writes ─────────────────▶ buffered writes, and write-backs behind them
//!       ▲                                          │
//!       └───────────────── all is written back ────┘
//! ```
//!
//! A buffered write survives a crash of the process, so it frees the records' memory and their
//! place in a journal. The kernel limits the backlog by blocking these writes. Whoever writes the
//! pages back, they go where they belong, so no byte reaches the device in vain.
//!
//! Invariant: a segment with a backlog has no direct write in flight, and gets none.

use super::write::{WriteOf, WriteQuota, is_flush_wanted, write_end};
use super::{DiskOpPurpose, Log};
use crate::config::LogConfig;
use crate::ops::{ChunkAllocator, DiskOp, DiskOpKind, FileId};
use crate::segment::{PendingWrite, PendingWriteState, SegmentWriter};
use crate::tail::{block_ceil, block_floor};

impl<M: ChunkAllocator> Log<M> {
    /// Whether records are to be written now, and have not been sent to the page cache.
    pub fn has_due_records(&self) -> bool {
        self.open_segments().any(|(segment, writer)| {
            write_end(&self.config, segment, writer) > writer.submitted.max(writer.due.buffered)
        })
    }

    /// Has the next ops write the [due](Log::has_due_records) records through the page cache, as
    /// soon as the writes in flight have ended.
    pub fn buffer_writes(&mut self) {
        for index in self.first_open()..self.segments.len() {
            let segment = &self.segments[index];
            let writer = segment.writer.as_ref().expect("an open segment has a writer");
            let end = write_end(&self.config, segment, writer).max(writer.due.buffered);
            self.writer_mut(index).due.buffered = end;
        }
    }

    /// Whether the page cache may have records that the device lacks.
    pub fn has_backlog(&self) -> bool {
        self.open_segments().any(|(_, writer)| writer.has_backlog())
    }

    /// The bytes in the page cache whose write-back the log has not begun. The kernel may have
    /// written some of them by itself.
    pub fn backlog_bytes(&self) -> u64 {
        self.open_segments().map(|(_, it)| it.dirty.end - it.dirty.start).sum()
    }

    /// Whether the byte at `position` of a segment is in the page cache, because the device may
    /// lack it. That lasts until its write-back has ended.
    pub fn is_in_backlog(&self, file: FileId, position: u64) -> bool {
        self.open_segments().any(|(it, writer)| {
            let start = writer.write_backs.first().unwrap_or(&writer.dirty.start);
            it.file == file && (*start..writer.dirty.end).contains(&position)
        })
    }

    /// Whether a buffered write would have to wait for the device: for a direct write in flight, or
    /// for an allocation, which holds the file's lock.
    pub(crate) fn is_file_busy(&self) -> bool {
        self.open_segments().any(|(_, writer)| {
            writer.allocating || (!writer.flights.is_empty() && !writer.has_backlog())
        })
    }

    /// Issues the next buffered write. It is small, so that logs take turns at the page cache.
    pub(super) fn take_buffered_write(&mut self, index: usize, out: &mut Vec<DiskOp<WriteOf<M>>>) {
        let segment = &self.segments[index];
        let writer = segment.writer.as_ref().expect("an open segment has a writer");
        let start = block_floor(writer.submitted);
        let end =
            writer.due.buffered.min(writer.allocated).min(start + self.config.write_bytes_max);
        // Behind an allocation, the write would block one of the few threads that all logs share.
        if end <= writer.submitted || !writer.flights.is_empty() || writer.allocating {
            return;
        }
        let mut parts = Vec::new();
        let mut at = start;
        while at < end {
            let part_end = end.min(segment.tail.chunk_full_at(at));
            parts.push(segment.tail.write(at..block_ceil(part_end)));
            at = part_end;
        }
        let kind = DiskOpKind::BufferedWrite { path: segment.log_name(), at: start, parts };
        let state = PendingWriteState::InFlight(self.next_id);
        self.hand_out(index, DiskOpPurpose::Write, kind, out);
        let writer = self.writer_mut(index);
        writer.flights.push_back(PendingWrite { start, end, state });
        if writer.dirty.is_empty() {
            writer.dirty.start = writer.submitted;
        }
        writer.dirty.end = end;
        writer.submitted = end;
    }

    /// Issues write-backs for the oldest bytes of the backlog.
    pub(super) fn take_write_backs(
        &mut self,
        index: usize,
        quota: &mut WriteQuota,
        out: &mut Vec<DiskOp<WriteOf<M>>>,
    ) {
        let piece = block_ceil(self.config.write_bytes_max.min(quota.piece));
        while quota.left > 0
            && let Some(writer) = self.segments[index].writer.as_mut()
            && may_write_back(&self.config, writer)
        {
            let start = block_floor(writer.dirty.start);
            let end = writer.written.min(start + piece);
            quota.left = quota.left.saturating_sub(end - start);
            writer.dirty.start = end;
            writer.write_backs.push(start);
            let kind = DiskOpKind::WriteBack { range: start..block_ceil(end) };
            self.hand_out(index, DiskOpPurpose::WriteBack { start }, kind, out);
        }
    }
}

/// Whether a segment's next bytes go straight to the device.
pub(super) fn may_write_directly(writer: &SegmentWriter) -> bool {
    !writer.has_backlog() && writer.due.buffered <= writer.submitted
}

/// Whether a segment has bytes to write back, and no flush is about to do that.
pub(super) fn may_write_back(config: &LogConfig, writer: &SegmentWriter) -> bool {
    writer.dirty.start < writer.dirty.end.min(writer.written)
        && !writer.syncing
        && !is_flush_wanted(config, writer)
}
