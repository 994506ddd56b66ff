//! The invariants of a log, as functions.

use super::Log;
use crate::journal::JournalKind;
use crate::ops::{BLOCK_BYTES, Chunk, ChunkAllocator};
use crate::segment::{PendingWriteState, Segment, SegmentWriter};
use crate::tail::block_floor;

impl<M: ChunkAllocator> Log<M> {
    /// Asserts that the log's offsets are in order. This is cheap enough for every write.
    #[inline]
    pub(super) fn check_offsets(&self) {
        assert!(self.log_start <= self.local_start, "the local segments are part of the log");
        assert!(self.local_start <= self.end, "the log starts at or before its end");
        assert!(self.flushed <= self.written, "only what is written is flushed");
        assert!(self.written <= self.end, "only what is appended is written");
    }

    /// Asserts all invariants of the log. This visits every segment, so it is for the simulators.
    ///
    /// # Panics
    /// If an invariant is broken, which is a bug.
    pub fn check_invariants(&self) {
        self.check_offsets();
        assert!(self.recovery_point() <= self.end, "recovery begins within the log");
        assert!(self.durable_offset() <= self.written, "only what is written is acknowledged");
        assert!(self.active().writer.is_some(), "the active segment has a writer");
        let first_open = self.first_open();
        for (index, segment) in self.segments.iter().enumerate() {
            let is_active = index + 1 == self.segments.len();
            let end = self.segment_end(index);
            assert!(segment.base_offset <= end, "the segments are in order");
            assert!(segment.base_offset < end || is_active, "no two segments have one name");
            let Some(writer) = &segment.writer else { continue };
            assert!(index >= first_open, "the open segments are the newest");
            assert_eq!(writer.seal.is_none(), is_active, "every rolled segment is being sealed");
            check_positions(segment, writer);
            check_writes(writer);
        }
        if let [.., previous, latest] = self.epochs.entries() {
            assert!(previous.epoch < latest.epoch, "leader epochs increase");
            assert!(previous.start_offset < latest.start_offset, "a later epoch begins later");
        }
    }
}

fn check_positions<C: Chunk>(segment: &Segment<C>, writer: &SegmentWriter) {
    assert!(writer.synced_mark.position <= writer.written_mark.position, "flushed is written");
    assert!(writer.written_mark.position <= writer.written, "a written batch is whole");
    assert!(writer.written <= writer.submitted, "only what is submitted is written");
    assert!(writer.submitted <= segment.size, "only what is appended is submitted");
    assert_eq!(segment.tail.end(), segment.size, "the tail ends where the segment does");
    for kind in JournalKind::ALL {
        assert!(writer.protected(kind) <= segment.size, "only what is appended is journaled");
        if writer.needs(kind) {
            assert!(segment.tail.holds(writer.stored(kind)), "journaled records stay in memory");
        }
    }
    if writer.written < segment.size {
        assert!(segment.tail.holds(writer.written), "unwritten records stay in memory");
    }
}

fn check_writes(writer: &SegmentWriter) {
    let mut covered = writer.written;
    let mut in_flight_end = 0;
    for write in &writer.flights {
        assert_eq!(write.start, block_floor(covered), "the pending writes leave no gap");
        covered = write.end;
        if matches!(write.state, PendingWriteState::InFlight(_)) {
            assert!(write.start >= in_flight_end, "two writes in flight never share a block");
            in_flight_end = write.end.next_multiple_of(BLOCK_BYTES);
        }
    }
    assert_eq!(covered, writer.submitted, "every submitted byte is written or pending");
    if writer.has_backlog() {
        assert_eq!(writer.dirty.end, writer.submitted, "no direct write follows a backlog");
        assert!(writer.flights.len() <= 1, "a buffered write is alone");
    }
    assert!(
        writer.write_backs.is_empty() || !writer.syncing,
        "an error has one operation to report it"
    );
}
