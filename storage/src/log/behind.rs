//! Lets a log write its segments late, while a [journal](crate::journal) protects the records.
//!
//! The journal's [policy](crate::journal::JournalPolicy) has the [`Log::unjournaled`] bytes copied,
//! and reports that with [`Log::journaled`]. The records then count as written, or as flushed. The
//! policy keeps the journal's copy until [`Log::is_stored`].
//!
//! Invariants:
//! - There is no gap between the segment's durable bytes and the journal's. So no record is
//!   acknowledged before the records in front of it.
//! - The bytes that depend on a journal stay in memory, so that a failed write can be made up for.

use std::ops::Range;
use std::path::PathBuf;

use super::Log;
use crate::config::Durability;
use crate::journal::{BypassReason, JournalKind};
use crate::ops::{Chunk, ChunkAllocator, Disk, DiskError, FileId};
use crate::segment::{Segment, SegmentWriter};
use crate::tail::BatchPosition;

/// A range of an open segment that ends with a batch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentExtent {
    /// The segment.
    pub file: FileId,
    /// The segment's base offset.
    pub base_offset: i64,
    /// The positions in the segment's file.
    pub positions: Range<u64>,
    /// The offset after the last batch.
    pub end_offset: i64,
}

/// The acknowledged bytes that a failed log has not stored.
pub struct UnstoredRecords<S> {
    writes: Vec<RescueWrite<S>>,
}

/// Consecutive bytes of one segment file.
struct RescueWrite<S> {
    path: PathBuf,
    position: u64,
    slices: Vec<S>,
}

impl<S: AsRef<[u8]>> UnstoredRecords<S> {
    /// Writes the bytes, and returns the result of flushing them. This blocks.
    ///
    /// # Errors
    /// A write fails. Unlike a failed flush, it may be repeated.
    pub fn run(self, disk: &mut dyn Disk) -> Result<Result<(), DiskError>, DiskError> {
        for RescueWrite { path, position, slices } in &self.writes {
            slices.iter().map(S::as_ref).try_fold(*position, |at, bytes| {
                disk.write_at(path, at, bytes).map(|()| at + bytes.len() as u64)
            })?;
        }
        Ok(self.writes.iter().try_for_each(|write| disk.sync(&write.path)))
    }
}

impl<M: ChunkAllocator> Log<M> {
    /// The kind of journal that gives this log's records their durability.
    pub fn journal_kind(&self) -> JournalKind {
        match self.config.durability {
            Durability::Written => JournalKind::Cached,
            Durability::Synced => JournalKind::Flushed,
        }
    }

    /// The segment that the log appends to, and how many whole pieces of `gather_bytes` it has.
    #[inline]
    pub(crate) fn current_piece(&self) -> (FileId, u64) {
        (self.active().file, self.active().size / self.config.gather_bytes)
    }

    /// Whether writes of the log wait for their turn or are in flight.
    pub(crate) fn has_pending_pieces(&self) -> bool {
        self.has_due_records() || self.open_segments().any(|(_, writer)| !writer.flights.is_empty())
    }

    /// Sets whether a journal takes care of all records so far, or will. If so, the log writes only
    /// large pieces, and what is demanded. Otherwise it writes everything at once.
    pub fn write_behind(&mut self, is_write_behind: bool) {
        let writers = self.segments.iter_mut().rev().map_while(|it| it.writer.as_mut());
        for writer in writers {
            writer.is_write_behind = is_write_behind;
        }
    }

    /// Whether nobody waits for the next ops, because they only write what a journal has.
    pub fn is_write_behind(&self) -> bool {
        self.open_segments().all(|(_, it)| it.is_write_behind)
            && self.first_awaiting_flush().is_none()
    }

    /// Whether records cannot be journaled until their segment's file is created.
    pub fn awaits_file(&self) -> bool {
        self.open_segments().any(|(segment, writer)| segment.size > 0 && !writer.is_created)
    }

    /// How many bytes a journal of this kind lacks, or why it cannot take care of them.
    pub(crate) fn unjournaled_bytes(&self, kind: JournalKind) -> Result<u64, BypassReason> {
        self.open_segments().try_fold(0, |sum, (segment, writer)| {
            let from = writer.protected(kind);
            if kind == JournalKind::Flushed && from != segment.size {
                if !writer.is_dir_entry_synced {
                    return Err(BypassReason::NewSegment);
                }
                if !segment.tail.holds(from) {
                    return Err(BypassReason::Evicted);
                }
            }
            Ok(sum + segment.size - from)
        })
    }

    /// Adds the extents to `out` that a journal has to take, if [`Log::unjournaled_bytes`] allows
    /// it. A new segment is left out until its file exists. For a failed log, the extents are all
    /// that depends on the journal, so that the owner can replace the old copy with a new one.
    pub(crate) fn unjournaled(&mut self, kind: JournalKind, out: &mut Vec<SegmentExtent>) {
        let is_failed = self.is_failed();
        for index in self.first_open()..self.segments.len() {
            let Segment { file, base_offset, size, .. } = self.segments[index];
            let end = BatchPosition { offset: self.segment_end(index), position: size };
            let writer = self.writer_mut(index);
            let (from, end) = if is_failed {
                (writer.stored(kind), writer.journaled[kind as usize])
            } else {
                (writer.protected(kind), end)
            };
            if from < end.position && writer.is_created {
                if kind == JournalKind::Flushed {
                    writer.held = writer.held.max(end.position);
                }
                let positions = from..end.position;
                let end_offset = end.offset;
                out.push(SegmentExtent { file, base_offset, positions, end_offset });
            }
        }
    }

    /// Bytes of an extent, from `position` up to the end of their chunk or of their segment.
    pub fn slice_at(&self, file: FileId, position: u64) -> <M::Chunk as Chunk>::Slice {
        let index = self.segment_index(file).expect("the extent was just taken");
        self.segments[index].tail.slice_from(position)
    }

    /// A journal has an extent, with the durability of its kind.
    pub(crate) fn journaled(&mut self, kind: JournalKind, extent: &SegmentExtent) {
        if self.is_failed() {
            return;
        }
        let index = self.segment_index(extent.file);
        if let Some(writer) = index.and_then(|index| self.segments[index].writer.as_mut()) {
            let end = BatchPosition { offset: extent.end_offset, position: extent.positions.end };
            writer.journaled[kind as usize] = end;
            self.settle_offsets();
        }
    }

    /// Whether a journal may forget the bytes of a segment that lie before `position`.
    pub(crate) fn is_stored(&self, kind: JournalKind, file: FileId, position: u64) -> bool {
        let open = self.open_segments().find(|(segment, _)| segment.file == file);
        open.is_none_or(|(_, writer)| {
            writer.stored(kind) >= position || (self.is_failed() && !writer.needs(kind))
        })
    }

    /// Has the next ops store a segment up to `position`, so that a journal may forget those bytes.
    pub(crate) fn demand(&mut self, kind: JournalKind, file: FileId, position: u64) {
        // The earlier segments are being written and flushed because they have rolled.
        if self.active().file == file {
            let writer = self.writer_mut(self.segments.len() - 1);
            let is_coming = writer.due.flush >= position;
            match kind {
                JournalKind::Cached => writer.due.write = writer.due.write.max(position),
                JournalKind::Flushed if is_coming => {}
                JournalKind::Flushed => self.flush(),
            }
        }
    }

    /// Has the next ops write all records to their segments, without a flush.
    pub fn write_all(&mut self) {
        self.demand(JournalKind::Cached, self.active().file, self.active().size);
    }

    /// Whether acknowledged records would be lost without the journals.
    pub fn needs_journal(&self) -> bool {
        JournalKind::ALL.into_iter().any(|kind| self.dependent_bytes(kind) > 0)
    }

    /// How many acknowledged bytes depend on the journal of this kind.
    pub fn dependent_bytes(&self, kind: JournalKind) -> u64 {
        self.open_segments().map(|(_, it)| it.protected(kind) - it.stored(kind)).sum()
    }

    /// About how many bytes of memory [`Log::evict`] cannot free now.
    pub fn held_bytes(&self) -> u64 {
        self.open_segments().map(|(it, _)| it.tail.dirty_bytes(it.clean_position())).sum()
    }

    /// What a failed log [needs its journals for](Log::needs_journal). No op may be in flight. The
    /// log may be opened again only after [`UnstoredRecords::run`] and [`Log::rescued`].
    pub fn rescue(&self) -> UnstoredRecords<<M::Chunk as Chunk>::Slice> {
        let writes = self.open_segments().flat_map(|(segment, writer)| {
            JournalKind::ALL.into_iter().filter(|kind| writer.needs(*kind)).map(|kind| {
                let slices = segment.tail.slices(writer.stored(kind)..writer.protected(kind));
                RescueWrite {
                    path: self.dir.join(segment.log_name()),
                    position: writer.stored(kind),
                    slices,
                }
            })
        });
        UnstoredRecords { writes: writes.collect() }
    }

    /// Takes the result of the flush with which [`UnstoredRecords::run`] has ended.
    pub fn rescued(&mut self, flush: Result<(), DiskError>) {
        if let Err(error) = flush {
            return self.flush_failed(self.active().file, error);
        }
        let writers = self.segments.iter_mut().filter_map(|it| it.writer.as_mut());
        // The offsets stay, because they say what the log has promised.
        for end in writers.flat_map(|writer| &mut writer.journaled) {
            end.position = 0;
        }
    }

    /// The segments that have a writer, newest first.
    pub(super) fn open_segments(
        &self,
    ) -> impl Iterator<Item = (&Segment<M::Chunk>, &SegmentWriter)> {
        self.segments.iter().rev().map_while(|it| Some((it, it.writer.as_ref()?)))
    }
}
