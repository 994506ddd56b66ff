//! Decides when a segment is full, and rolls the log.
//!
//! The roll itself is immediate: it adds a new active segment whose base offset is the log's end.
//! The old segment is then sealed by a chain of ops that [`write`](super::write) issues one after
//! the other: the last writes, truncation to the true length, a flush, the index files, the
//! producer snapshot at the next base offset, and closing the file. Appends continue meanwhile.

use std::hash::{DefaultHasher, Hash, Hasher};

use ringlog_ids::WallTime;
use ringlog_wire::batch::BatchHeader;

use super::Log;
use crate::ops::ChunkAllocator;
use crate::segment::{SealState, SealStep, Segment};
use crate::transaction::ABORTED_PER_SEGMENT_MAX;

impl<M: ChunkAllocator> Log<M> {
    /// Whether the log must roll before this batch. By Kafka's rule (`LogSegment.shouldRoll`), it
    /// rolls if the segment would be too large or too old by batch timestamps, an index is full, or
    /// the relative offset would not fit in 32 bits. Ringlog also rolls at
    /// `ABORTED_PER_SEGMENT_MAX` aborted transactions. `header` has its final base offset.
    pub(super) fn must_roll(&self, header: &BatchHeader, wall_time: WallTime) -> bool {
        let segment = self.active();
        if segment.size == 0 {
            return false;
        }
        if segment.size + header.size() as u64 > self.config.segment_bytes {
            return true;
        }
        let last_offset = header.base_offset + i64::from(header.last_offset_delta);
        if last_offset - segment.base_offset > i64::from(i32::MAX) {
            return true;
        }
        let waited_ms = if segment.first_timestamp >= 0 {
            header.max_timestamp.saturating_sub(segment.first_timestamp)
        } else {
            segment.created_ms.map_or(0, |created| wall_time.millis().saturating_sub(created))
        };
        waited_ms > self.segment_ms() - self.jitter_ms()
            || segment.loaded().is_some_and(|indexes| {
                indexes.is_full() || !indexes.fit(self.config.segment_index_bytes)
            })
            || segment.aborted().is_some_and(|aborted| aborted.len() >= ABORTED_PER_SEGMENT_MAX)
    }

    /// `segment.ms`, or `max.compaction.lag.ms` if that is less: only closed segments are cleaned.
    fn segment_ms(&self) -> i64 {
        if self.config.cleanup.compact {
            self.config.segment_ms.min(self.config.compaction.lag_ms_max)
        } else {
            self.config.segment_ms
        }
    }

    /// How much earlier than `segment.ms` the active segment rolls. Kafka draws a random number for
    /// each segment; a hash of its identity spreads the rolls as well, and is deterministic.
    fn jitter_ms(&self) -> i64 {
        let bound = self.config.segment_jitter_ms.min(self.segment_ms());
        if bound <= 0 {
            return 0;
        }
        let mut hasher = DefaultHasher::new();
        (self.dir.as_os_str(), self.active().base_offset).hash(&mut hasher);
        (hasher.finish() % bound as u64) as i64
    }

    /// Begins a new segment without waiting for the next batch, unless the active one is empty.
    pub fn roll_now(&mut self) {
        if self.active().size > 0 && self.failure.is_none() {
            self.roll();
            self.as_closed = false;
        }
    }

    pub(super) fn roll(&mut self) {
        let next_base = self.end;
        let snapshot = Some(self.producers.begin_snapshot(self.config.snapshot_slice));
        let file = self.new_file();
        let index_bytes = self.config.segment_index_bytes;
        let segment = self.active_mut();
        assert!(segment.size > 0, "an empty segment never rolls");
        segment.indexes_mut().close();
        let writer = segment.writer.as_mut().expect("the active segment has a writer");
        // Sealing sets a later recovery point, so a checkpoint without files yet is dropped.
        writer.checkpoint.take_if(|checkpoint| checkpoint.is_waiting());
        writer.due.write = segment.size;
        writer.seal = Some(SealState { next_base, snapshot, step: SealStep::Draining });
        self.segments.push_back(Segment::empty(file, next_base, index_bytes));
        self.checkpoints.requested = false;
    }
}
