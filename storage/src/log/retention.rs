//! Retention: which of the oldest segments have expired, by the rules of Kafka 4.3's
//! `UnifiedLog.deleteOldSegments`. This only moves the log start offset;
//! [`retire`](super::retire) then takes the segments off the disk.
//!
//! Invariants: only whole segments expire, oldest first, and none that reaches above the high
//! watermark.

use super::Log;
use crate::ops::Memory;

/// What retention has deleted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Expired {
    /// Segments beyond `retention.bytes`.
    pub by_size: u64,
    /// Segments older than `retention.ms`.
    pub by_time: u64,
    /// The size of all of them.
    pub bytes: u64,
}

impl<M: Memory> Log<M> {
    /// Moves the log start offset past the segments that have expired at wall clock time `now_ms`,
    /// first by size and then by time. If the active segment is among them, the log rolls. Returns
    /// `None` if nothing has expired.
    pub fn apply_retention(&mut self, now_ms: i64, high_watermark: i64) -> Option<Expired> {
        if !self.config.cleanup.delete || self.failure.is_some() {
            return None;
        }
        // Segments below the log start offset are being deleted already, and do not count.
        let first = self.segment_for(self.log_start);
        let mut next = first;
        let mut expired = Expired::default();
        if let Some(limit) = self.config.retention.bytes {
            let mut size: u64 = self.segments.range(first..).map(|segment| segment.size).sum();
            while self.may_expire(next, high_watermark) && size - self.segments[next].size >= limit
            {
                size -= self.segments[next].size;
                expired.by_size += 1;
                next += 1;
            }
        }
        if let Some(limit) = self.config.retention.ms {
            while self.may_expire(next, high_watermark) && self.age_ms(next, now_ms) > limit {
                expired.by_time += 1;
                next += 1;
            }
        }
        if next == first {
            return None;
        }
        expired.bytes = self.segments.range(first..next).map(|segment| segment.size).sum();
        if next == self.segments.len() {
            self.roll_now();
        }
        self.advance_log_start(self.segments[next].base_offset);
        Some(expired)
    }

    /// Whether the segment at `index` exists and ends at or below the high watermark. An empty
    /// active segment never expires.
    fn may_expire(&self, index: usize, high_watermark: i64) -> bool {
        let candidates = self.segments.len() - usize::from(self.active().size == 0);
        #[cfg(test)]
        if self.config.planted(crate::Planted::ExpireAboveHighWatermark) {
            return index < candidates;
        }
        index < candidates && self.segment_end(index) <= high_watermark
    }

    fn age_ms(&self, index: usize, now_ms: i64) -> i64 {
        #[cfg(test)]
        if self.config.planted(crate::Planted::ExpireByFirstTimestamp) {
            return now_ms - self.segments[index].first_timestamp;
        }
        now_ms.saturating_sub(self.segments[index].largest_timestamp())
    }
}
