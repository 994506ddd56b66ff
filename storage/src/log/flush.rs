//! `flush.messages` and `flush.ms`: flushes of a log whose durability does not flush every write.
//!
//! As in Kafka, the batch that reaches `flush.messages` is acknowledged only after its flush, and
//! nothing waits for a flush by time.

use super::Log;
use crate::ops::ChunkAllocator;

impl<M: ChunkAllocator> Log<M> {
    /// The number of offsets that no flush, finished or requested, covers.
    pub fn unflushed_messages(&self) -> i64 {
        let active = self.active();
        let requested = active.writer.as_ref().and_then(|writer| writer.flushes.back());
        // Earlier segments are flushed because they have rolled.
        self.end - requested.map_or(active.base_offset, |flush| flush.end).max(self.flushed)
    }

    /// Requests a flush of everything appended so far. It shows in [`Log::flushed_offset`] later.
    pub fn flush(&mut self) {
        if self.unflushed_messages() > 0 {
            self.request_flush(self.end);
        }
    }

    /// Whether the log has a flush policy, and a flush waits for writes that are not submitted.
    pub fn has_promised_flush(&self) -> bool {
        self.config.flush != crate::FlushPolicy::default()
            && self.open_segments().any(|(_, it)| it.due.flush > it.submitted)
    }

    /// Applies `flush.messages` after the batch at `base_offset` was appended.
    pub(super) fn flush_by_count(&mut self, base_offset: i64) {
        if self.config.flush.messages.is_some_and(|limit| self.unflushed_messages() >= limit) {
            self.request_flush(base_offset);
        }
    }

    fn request_flush(&mut self, awaited_from: i64) {
        let end = self.end;
        let flushed = self.flushed;
        let size = self.active().size;
        let writer = self.writer_mut(self.segments.len() - 1);
        writer.due.write = size;
        writer.due.flush = size;
        let flushes = &mut writer.flushes;
        flushes.drain(..flushes.partition_point(|flush| flush.end <= flushed));
        flushes.push_back(awaited_from..end);
    }

    /// The base offset of the first batch that waits for a flush because of `flush.messages`.
    pub(super) fn first_awaiting_flush(&self) -> Option<i64> {
        self.config.flush.messages?;
        let writers = self.segments.range(self.first_open()..).flat_map(|it| &it.writer);
        let mut flushes = writers.flat_map(|writer| &writer.flushes);
        flushes.find(|flush| flush.end > self.flushed && !flush.is_empty()).map(|it| it.start)
    }
}
