//! The end of the metadata log, in memory. The quorum reads only from here, and never from files.

use std::collections::VecDeque;
use std::sync::Arc;

use ringlog_metadata::MetadataPosition;
use ringlog_wire::batch::{Batch, BatchError};

/// One batch of the log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogEntry {
    /// The offset of its first record.
    pub base_offset: i64,
    /// The offset and epoch of its last record.
    pub last: MetadataPosition,
    /// The whole batch.
    pub bytes: Arc<[u8]>,
}

impl LogEntry {
    /// Copies the first batch of `bytes`.
    ///
    /// # Errors
    /// The batch is cut off, fails its CRC, or has more records than offsets.
    pub fn parse(bytes: &[u8]) -> Result<LogEntry, BatchError> {
        let (batch, _) = Batch::parse(bytes)?;
        batch.verify_crc()?;
        let header = batch.header();
        if header.records_count > header.last_offset_delta.saturating_add(1) {
            return Err(BatchError::OffsetDelta(header.records_count as u32));
        }
        let offset = header.base_offset.saturating_add(header.last_offset_delta.into());
        let last = MetadataPosition { offset, epoch: header.partition_leader_epoch };
        Ok(LogEntry { base_offset: header.base_offset, last, bytes: bytes[..header.size()].into() })
    }

    /// Whether this batch may come directly after the record at `previous`.
    pub fn follows(&self, previous: MetadataPosition) -> bool {
        self.base_offset == previous.offset + 1
            && self.last.offset >= self.base_offset
            && self.last.epoch >= previous.epoch
    }
}

/// Consecutive batches. A snapshot covers everything before them.
#[derive(Clone, Debug)]
pub struct MemoryLog {
    start: MetadataPosition,
    entries: VecDeque<LogEntry>,
}

impl Default for MemoryLog {
    fn default() -> MemoryLog {
        MemoryLog::after(MetadataPosition::START)
    }
}

impl MemoryLog {
    /// An empty log that continues after the record at `start`.
    pub fn after(start: MetadataPosition) -> MemoryLog {
        MemoryLog { start, entries: VecDeque::new() }
    }

    /// The position of the record before the first batch.
    pub fn start(&self) -> MetadataPosition {
        self.start
    }

    /// The position of the last record.
    pub fn last(&self) -> MetadataPosition {
        self.entries.back().map_or(self.start, |entry| entry.last)
    }

    /// The offset after the last record.
    pub fn end_offset(&self) -> i64 {
        self.last().offset + 1
    }

    /// Appends a batch, which must [follow](LogEntry::follows) the last record.
    pub fn push(&mut self, entry: LogEntry) {
        assert!(entry.follows(self.last()), "the log has no gaps, and its epochs never decrease");
        self.entries.push_back(entry);
    }

    /// The batches from the one that contains `offset` on.
    pub fn entries_from(&self, offset: i64) -> impl Iterator<Item = &LogEntry> {
        self.entries.range(self.entries.partition_point(|it| it.last.offset < offset)..)
    }

    /// The end of the last batch that satisfies `is_before`, which must hold for a prefix.
    fn last_where(&self, is_before: impl Fn(MetadataPosition) -> bool) -> MetadataPosition {
        let count = self.entries.partition_point(|it| is_before(it.last));
        count.checked_sub(1).map_or(self.start, |at| self.entries[at].last)
    }

    /// The end of the last batch that lies below `offset`, or the log's start if there is none.
    pub fn last_below(&self, offset: i64) -> MetadataPosition {
        self.last_where(|last| last.offset < offset)
    }

    /// The last record whose epoch is at most `epoch`, or the log's start if there is none.
    pub fn end_of_epoch(&self, epoch: i32) -> MetadataPosition {
        self.last_where(|last| last.epoch <= epoch)
    }

    /// Whether a batch ends at exactly this offset and epoch. If so, every log that ends there is a
    /// prefix of this one.
    pub fn has(&self, position: MetadataPosition) -> bool {
        self.last_where(|last| last.offset <= position.offset) == position
    }

    /// Removes the batches that have records at or above `end_offset`.
    pub fn truncate(&mut self, end_offset: i64) {
        self.entries.truncate(self.entries.partition_point(|it| it.last.offset < end_offset));
    }

    /// Forgets the batches that end below `offset`.
    pub fn drop_before(&mut self, offset: i64) {
        self.start = self.last_below(offset);
        self.entries.drain(..self.entries.partition_point(|it| it.last.offset < offset));
    }
}
