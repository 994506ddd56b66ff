//! Retention: which of the oldest segments have expired, by the rules of Kafka 4.3's
//! `UnifiedLog.deleteOldSegments`. This only moves the log start offset;
//! [`retire`](super::retire) then takes the segments off the disk.
//!
//! Invariants: only whole segments expire, oldest first, and none that reaches above the high
//! watermark.

use ringlog_ids::WallTime;

use super::Log;
use crate::ops::ChunkAllocator;
use crate::segment::Segment;

/// What retention has deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ExpiredSegments {
    /// Segments beyond `retention.bytes`.
    pub by_size: u64,
    /// Segments older than `retention.ms`.
    pub by_time: u64,
    /// The size of all of them.
    pub bytes: u64,
}

impl<M: ChunkAllocator> Log<M> {
    /// Moves the log start offset past the segments that have expired at wall clock time
    /// `wall_time`, first by size and then by time. If the active segment is among them, the log
    /// rolls. Returns `None` if nothing has expired.
    ///
    /// A tiered log expires through its manifest. It expires here only if its uploads are paused
    /// and it has no records left in the bucket.
    pub fn apply_retention(
        &mut self,
        wall_time: WallTime,
        high_watermark: i64,
    ) -> Option<ExpiredSegments> {
        let is_local = self.log_start == self.local_start
            && self.config.tiering.is_none_or(|tiering| tiering.is_paused);
        if !self.config.cleanup.delete || self.failure.is_some() || !is_local {
            return None;
        }
        let limits = self.config.retention;
        let age_ms = |segment: &Segment<M::Chunk>| segment.age_ms(wall_time);
        let (start, expired) =
            self.find_expired(limits.bytes, limits.ms, high_watermark, age_ms)?;
        self.roll_if_at_end(start);
        self.advance_log_start(start);
        Some(expired)
    }

    /// The offset below which `local.retention.*` would delete the local segments of a tiered log,
    /// if it may delete up to `bound`. Returns `None` if it would delete nothing.
    pub fn local_excess(&self, wall_time: WallTime, bound: i64) -> Option<i64> {
        if self.failure.is_some() {
            return None;
        }
        let tiering = self.config.tiering?;
        // A timestamp in the future must not keep a segment on the disk (KAFKA-20609).
        let age_ms = |segment: &Segment<M::Chunk>| match segment.age_ms(wall_time) {
            ..0 => wall_time.millis().saturating_sub(segment.modified_ms),
            age_ms => age_ms,
        };
        self.find_expired(tiering.local_bytes, tiering.local_ms, bound, age_ms)
            .map(|(start, _)| start)
    }

    /// Deletes the local segments that have passed `local.retention.*` and end at or below
    /// `uploaded`. The caller must know that the bucket has this log's records below that offset.
    /// Returns whether the local start offset has moved.
    pub fn free_local(&mut self, wall_time: WallTime, uploaded: i64) -> bool {
        let Some(start) = self.local_excess(wall_time, uploaded) else { return false };
        self.roll_if_at_end(start);
        self.local_start = start;
        self.as_closed = false;
        true
    }

    /// Rolls a tiered log whose only segment has passed `local.retention.*`, so that the segment
    /// can be uploaded. Returns whether the log has rolled.
    pub fn roll_for_upload(&mut self, wall_time: WallTime, high_watermark: i64) -> bool {
        let is_due = self.config.tiering.is_some_and(|tiering| !tiering.is_paused)
            && self.active().base_offset <= self.local_start
            && self.local_excess(wall_time, high_watermark).is_some();
        if is_due {
            self.roll_now();
        }
        is_due
    }

    fn roll_if_at_end(&mut self, start: i64) {
        if start > self.active().base_offset {
            self.roll_now();
        }
    }

    /// Finds the oldest segments that exceed the limits of bytes and of milliseconds, and end at or
    /// below `bound`. Also returns the offset after them.
    fn find_expired(
        &self,
        bytes_max: Option<u64>,
        age_ms_max: Option<i64>,
        bound: i64,
        age_ms: impl Fn(&Segment<M::Chunk>) -> i64,
    ) -> Option<(i64, ExpiredSegments)> {
        // Segments below the local start offset are being deleted already, and do not count.
        let first = self.segment_for(self.local_start);
        let mut next = first;
        let mut expired = ExpiredSegments::default();
        if let Some(limit) = bytes_max {
            let mut size: u64 = self.segments.range(first..).map(|segment| segment.size).sum();
            while self.may_expire(next, bound) && size - self.segments[next].size >= limit {
                size -= self.segments[next].size;
                expired.by_size += 1;
                next += 1;
            }
        }
        if let Some(limit) = age_ms_max {
            while self.may_expire(next, bound) && age_ms(&self.segments[next]) > limit {
                expired.by_time += 1;
                next += 1;
            }
        }
        expired.bytes = self.segments.range(first..next).map(|segment| segment.size).sum();
        (next > first).then(|| (self.segment_end(next - 1), expired))
    }

    /// Whether the segment at `index` exists and ends at or below the high watermark. An empty
    /// active segment never expires.
    fn may_expire(&self, index: usize, high_watermark: i64) -> bool {
        let candidates = self.segments.len() - usize::from(self.active().size == 0);
        index < candidates && self.segment_end(index) <= high_watermark
    }
}
