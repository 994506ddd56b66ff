//! A segment's sparse indexes, byte for byte Kafka's (`%020d.index`, `%020d.timeindex`).
//!
//! ```text
//! .index      8 B   | 0 offset - base u32 | 4 position u32 |
//! .timeindex 12 B   | 0 timestamp i64     | 8 offset - base u32 |
//! ```
//!
//! Invariants: the offsets and positions of an [`OffsetIndex`] strictly increase, and so do the
//! timestamps and offsets of a [`TimeIndex`]. Neither index grows past `segment.index.bytes`; the
//! time index reserves one slot for the entry that closing adds. Both are in memory while the
//! segment is open, and are written without padding when the log rolls or stops. An index is only a
//! hint: a file that `decode` rejects is rebuilt from the log.
//!
//! [`SegmentIndexes`] decides *when* an entry is added, so that appending and rebuilding produce
//! the same index.

/// Kafka's default for `segment.index.bytes`, the maximum size of an index file.
pub const INDEX_BYTES_MAX: usize = 10_485_760;
/// Bytes of one entry of `.index`.
pub const OFFSET_ENTRY_BYTES: usize = size_of::<u32>() + size_of::<u32>();
/// Bytes of one entry of `.timeindex`.
pub const TIME_ENTRY_BYTES: usize = size_of::<i64>() + size_of::<u32>();
/// The value that means "no timestamp". An empty time index also returns it.
pub const NO_TIMESTAMP: i64 = -1;

const _: () = assert!(OFFSET_ENTRY_BYTES == 8 && TIME_ENTRY_BYTES == 12);
const _: () = assert!(INDEX_BYTES_MAX / TIME_ENTRY_BYTES > 1);

/// Why an index file cannot be trusted; the answer is always to rebuild it from the segment.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum IndexError {
    /// The file's size is not a multiple of the entry size.
    #[error("the index size, {bytes} bytes, is not a multiple of {entry_bytes}")]
    Size {
        /// The file's length.
        bytes: usize,
        /// The size of one entry.
        entry_bytes: usize,
    },
    /// The file holds more entries than `segment.index.bytes` allows.
    #[error("index of {entries} entries, at most {entries_max} are allowed")]
    TooMany {
        /// The number of entries in the file.
        entries: usize,
        /// The number of entries allowed.
        entries_max: usize,
    },
    /// An entry is not greater than the previous entry. Trailing zeros also cause this error.
    #[error("index entry {at} is not after entry {}", .at - 1)]
    NotIncreasing {
        /// The entry's number, from 0.
        at: usize,
    },
    /// An entry points at or past the segment's end, or at position 0, which is never indexed.
    #[error("index entry {at} points to {position}, outside the segment")]
    Position {
        /// The entry's number, from 0.
        at: usize,
        /// The file position in the entry.
        position: u32,
    },
    /// An entry names an offset at or past the segment's end offset.
    #[error("index entry {at} names offset {offset}, outside the segment")]
    Offset {
        /// The entry's number, from 0.
        at: usize,
        /// The offset in the entry.
        offset: i64,
    },
    /// An entry holds a negative timestamp, which is never indexed.
    #[error("index entry {at} has the timestamp {timestamp}")]
    Timestamp {
        /// The entry's number, from 0.
        at: usize,
        /// The timestamp in the entry.
        timestamp: i64,
    },
}

/// The index has no free slot, so the segment must roll first. `is_full` predicts this error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct IndexFull;

/// One entry of an [`OffsetIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OffsetEntry {
    /// The last offset of the batch at `position`.
    pub offset: i64,
    /// Where the batch starts in the segment's file.
    pub position: u32,
}

/// Offset → file position, sparse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetIndex {
    base_offset: i64,
    entries: Vec<(u32, u32)>,
    entries_max: usize,
}

impl OffsetIndex {
    /// An empty index of the segment that starts at `base_offset`, bound by `bytes_max`
    /// (`segment.index.bytes`).
    pub fn new(base_offset: i64, bytes_max: usize) -> Self {
        assert!(base_offset >= 0, "offsets start at zero");
        Self { base_offset, entries: Vec::new(), entries_max: bytes_max / OFFSET_ENTRY_BYTES }
    }

    /// The number of entries.
    pub fn entries_count(&self) -> usize {
        self.entries.len()
    }

    /// Whether the next entry would not fit: the segment must roll before the next append.
    pub fn is_full(&self) -> bool {
        self.entries.len() >= self.entries_max
    }

    /// Adds an entry. The caller ensures that `offset` and `position` exceed those of the last
    /// entry.
    ///
    /// # Errors
    /// The index is full.
    pub fn append(&mut self, offset: i64, position: u32) -> Result<(), IndexFull> {
        if self.is_full() {
            return Err(IndexFull);
        }
        let relative = relative(self.base_offset, offset);
        if let Some(&(last, last_position)) = self.entries.last() {
            assert!(relative > last, "offsets of an index increase");
            assert!(position > last_position, "positions of an index increase");
        }
        self.entries.push((relative, position));
        Ok(())
    }

    /// The largest entry at or below `target`, else the segment's start.
    pub fn lookup(&self, target: i64) -> OffsetEntry {
        self.last_where(|&(relative, _)| self.base_offset + i64::from(relative) <= target)
    }

    /// The largest entry whose position is at or below `position`, else the segment's start.
    pub fn lookup_position(&self, position: u32) -> OffsetEntry {
        self.last_where(|&(_, start)| start <= position)
    }

    /// The last entry that `is_before` a target, else the segment's start. Most readers are near
    /// the end, so the search widens from there and touches little memory.
    fn last_where(&self, is_before: impl Fn(&(u32, u32)) -> bool) -> OffsetEntry {
        let count = self.entries.len();
        let mut distance = 1;
        while distance < count && !is_before(&self.entries[count - distance]) {
            distance *= 8;
        }
        let from = count.saturating_sub(distance);
        self.entry_before(from + self.entries[from..].partition_point(is_before))
    }

    /// The newest entry, or the segment's start.
    pub fn last(&self) -> OffsetEntry {
        self.entry_before(self.entries.len())
    }

    /// All entries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = OffsetEntry> + '_ {
        (1..=self.entries.len()).map(|count| self.entry_before(count))
    }

    /// Forgets every entry at or above `offset`.
    pub fn truncate_to(&mut self, offset: i64) {
        let keep = self.entries.partition_point(|&(r, _)| self.base_offset + i64::from(r) < offset);
        self.entries.truncate(keep);
    }

    /// The file's bytes, trimmed to the entries.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.entries.len() * OFFSET_ENTRY_BYTES);
        for (relative, position) in &self.entries {
            out.extend_from_slice(&relative.to_be_bytes());
            out.extend_from_slice(&position.to_be_bytes());
        }
        out
    }

    /// Reads a file's bytes. `end_offset` is the segment's exclusive end, `segment_bytes` its true
    /// length.
    ///
    /// # Errors
    /// The size is invalid, or entries do not increase or point outside the segment.
    pub fn decode(
        base_offset: i64,
        bytes: &[u8],
        bytes_max: usize,
        end_offset: i64,
        segment_bytes: u64,
    ) -> Result<Self, IndexError> {
        let mut index = Self::new(base_offset, bytes_max);
        check_size(bytes.len(), OFFSET_ENTRY_BYTES, index.entries_max)?;
        index.entries.reserve_exact(bytes.len() / OFFSET_ENTRY_BYTES);
        for (at, entry) in bytes.as_chunks::<OFFSET_ENTRY_BYTES>().0.iter().enumerate() {
            let relative = u32_at(entry, 0);
            let position = u32_at(entry, 4);
            let offset = base_offset.saturating_add(i64::from(relative));
            if let Some(&(last, last_position)) = index.entries.last()
                && (relative <= last || position <= last_position)
            {
                return Err(IndexError::NotIncreasing { at });
            }
            if position == 0 || u64::from(position) >= segment_bytes {
                return Err(IndexError::Position { at, position });
            }
            if relative > i32::MAX as u32 || offset >= end_offset {
                return Err(IndexError::Offset { at, offset });
            }
            index.entries.push((relative, position));
        }
        Ok(index)
    }

    fn entry_before(&self, count: usize) -> OffsetEntry {
        match count.checked_sub(1).and_then(|at| self.entries.get(at)) {
            Some(&(relative, position)) => {
                OffsetEntry { offset: self.base_offset + i64::from(relative), position }
            }
            None => OffsetEntry { offset: self.base_offset, position: 0 },
        }
    }
}

/// One entry of a [`TimeIndex`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimeEntry {
    /// The largest timestamp of the segment up to `offset`.
    pub timestamp: i64,
    /// The last offset of the batch that has this timestamp.
    pub offset: i64,
}

/// Timestamp → offset, sparse.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TimeIndex {
    base_offset: i64,
    entries: Vec<(i64, u32)>,
    entries_max: usize,
}

impl TimeIndex {
    /// An empty index of the segment that starts at `base_offset`, bound by `bytes_max`
    /// (`segment.index.bytes`).
    pub fn new(base_offset: i64, bytes_max: usize) -> Self {
        assert!(base_offset >= 0, "offsets start at zero");
        Self { base_offset, entries: Vec::new(), entries_max: bytes_max / TIME_ENTRY_BYTES }
    }

    /// The number of entries.
    pub fn entries_count(&self) -> usize {
        self.entries.len()
    }

    /// Whether only the slot that closing needs is left.
    pub fn is_full(&self) -> bool {
        self.entries.len() + 1 >= self.entries_max
    }

    /// Adds an entry if the timestamp has grown. Returns whether an entry was added.
    ///
    /// # Errors
    /// The index is full.
    pub fn append(&mut self, timestamp: i64, offset: i64) -> Result<bool, IndexFull> {
        if self.is_full() { Err(IndexFull) } else { Ok(self.push(timestamp, offset)) }
    }

    /// Adds the final entry when the segment rolls or closes. This may use the reserved slot.
    pub fn append_last(&mut self, timestamp: i64, offset: i64) -> bool {
        self.entries.len() < self.entries_max && self.push(timestamp, offset)
    }

    fn push(&mut self, timestamp: i64, offset: i64) -> bool {
        if timestamp <= self.last().timestamp {
            return false;
        }
        let relative = relative(self.base_offset, offset);
        if let Some(&(_, last)) = self.entries.last() {
            assert!(relative > last, "offsets of a time index increase");
        }
        self.entries.push((timestamp, relative));
        true
    }

    /// The largest entry at or below `target`, else (-1, the segment's base offset).
    pub fn lookup(&self, target: i64) -> TimeEntry {
        self.entry_before(self.entries.partition_point(|&(t, _)| t <= target))
    }

    /// The newest entry: once closed, the segment's largest timestamp.
    pub fn last(&self) -> TimeEntry {
        self.entry_before(self.entries.len())
    }

    /// All entries, oldest first.
    pub fn iter(&self) -> impl Iterator<Item = TimeEntry> + '_ {
        (1..=self.entries.len()).map(|count| self.entry_before(count))
    }

    /// Forgets every entry at or above `offset`.
    pub fn truncate_to(&mut self, offset: i64) {
        let keep = self.entries.partition_point(|&(_, r)| self.base_offset + i64::from(r) < offset);
        self.entries.truncate(keep);
    }

    /// The file's bytes, trimmed to the entries.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(self.entries.len() * TIME_ENTRY_BYTES);
        for (timestamp, relative) in &self.entries {
            out.extend_from_slice(&timestamp.to_be_bytes());
            out.extend_from_slice(&relative.to_be_bytes());
        }
        out
    }

    /// Reads a file's bytes. `end_offset` is the segment's exclusive end.
    ///
    /// # Errors
    /// The size is invalid, or entries do not increase or are out of range.
    pub fn decode(
        base_offset: i64,
        bytes: &[u8],
        bytes_max: usize,
        end_offset: i64,
    ) -> Result<Self, IndexError> {
        let mut index = Self::new(base_offset, bytes_max);
        check_size(bytes.len(), TIME_ENTRY_BYTES, index.entries_max)?;
        index.entries.reserve_exact(bytes.len() / TIME_ENTRY_BYTES);
        for (at, entry) in bytes.as_chunks::<TIME_ENTRY_BYTES>().0.iter().enumerate() {
            let timestamp = i64::from(u32_at(entry, 0)) << 32 | i64::from(u32_at(entry, 4));
            let relative = u32_at(entry, 8);
            let offset = base_offset.saturating_add(i64::from(relative));
            if let Some(&(last_timestamp, last)) = index.entries.last()
                && (timestamp <= last_timestamp || relative <= last)
            {
                return Err(IndexError::NotIncreasing { at });
            }
            if timestamp < 0 {
                return Err(IndexError::Timestamp { at, timestamp });
            }
            if relative > i32::MAX as u32 || offset >= end_offset {
                return Err(IndexError::Offset { at, offset });
            }
            index.entries.push((timestamp, relative));
        }
        Ok(index)
    }

    fn entry_before(&self, count: usize) -> TimeEntry {
        match count.checked_sub(1).and_then(|at| self.entries.get(at)) {
            Some(&(timestamp, relative)) => {
                TimeEntry { timestamp, offset: self.base_offset + i64::from(relative) }
            }
            None => TimeEntry { timestamp: NO_TIMESTAMP, offset: self.base_offset },
        }
    }
}

/// Both indexes of one segment, and the rule of when they get an entry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SegmentIndexes {
    /// Offset → position.
    pub offset: OffsetIndex,
    /// Timestamp → offset.
    pub time: TimeIndex,
    max: TimeEntry,
}

impl SegmentIndexes {
    /// Empty indexes of the segment that starts at `base_offset`.
    pub fn new(base_offset: i64, bytes_max: usize) -> Self {
        let offset = OffsetIndex::new(base_offset, bytes_max);
        let time = TimeIndex::new(base_offset, bytes_max);
        let max = time.last();
        Self { offset, time, max }
    }

    /// Indexes read from files; the largest timestamp is the time index's last (exact after a clean
    /// close).
    pub fn restored(offset: OffsetIndex, time: TimeIndex) -> Self {
        assert!(offset.base_offset == time.base_offset, "both belong to one segment");
        let max = time.last();
        Self { offset, time, max }
    }

    /// Whether the segment must roll before the next append.
    pub fn is_full(&self) -> bool {
        self.offset.is_full() || self.time.is_full()
    }

    /// The memory that the next batch touches in each index.
    #[inline]
    pub(crate) fn ends(&self) -> (Option<&impl Sized>, Option<&impl Sized>) {
        (self.offset.entries.last(), self.time.entries.last())
    }

    /// Bytes of memory that both indexes have allocated, including spare capacity.
    pub fn memory_bytes(&self) -> usize {
        self.offset.entries.capacity() * size_of::<(u32, u32)>()
            + self.time.entries.capacity() * size_of::<(i64, u32)>()
    }

    /// Whether each index file would fit in `bytes_max`. The limit may have been lowered since the
    /// segment was created.
    pub fn fit(&self, bytes_max: u64) -> bool {
        let offset_bytes = self.offset.entries_count() * OFFSET_ENTRY_BYTES;
        // Closing adds an entry.
        let time_bytes = (self.time.entries_count() + 1) * TIME_ENTRY_BYTES;
        offset_bytes.max(time_bytes) as u64 <= bytes_max
    }

    /// The segment's largest timestamp and the last offset of the first batch that carried it.
    pub fn max_timestamp(&self) -> TimeEntry {
        self.max
    }

    /// Records a batch that is appended at `position`, or found there during a rebuild. The batch
    /// gets an entry if it starts more than `interval_bytes` after the last entry's position.
    ///
    /// # Errors
    /// The batch needs an entry, and one of the indexes is full.
    pub fn batch(
        &mut self,
        position: u32,
        last_offset: i64,
        max_timestamp: i64,
        interval_bytes: u32,
    ) -> Result<(), IndexFull> {
        if max_timestamp > self.max.timestamp {
            self.max = TimeEntry { timestamp: max_timestamp, offset: last_offset };
        }
        let last = self.offset.last().position;
        assert!(position >= last, "a segment grows at its end");
        if position - last > interval_bytes {
            self.offset.append(last_offset, position)?;
            self.time.append(self.max.timestamp, self.max.offset)?;
        }
        Ok(())
    }

    /// Removes the entries at or above `offset`. To make the largest timestamp exact again, the
    /// caller passes the batches after the last remaining entry (`offset.last()`) to
    /// [`Self::observe`].
    pub fn truncate_to(&mut self, offset: i64) {
        self.offset.truncate_to(offset);
        self.time.truncate_to(offset);
        self.max = self.time.last();
    }

    /// Notes a batch's timestamp without making an entry.
    pub fn observe(&mut self, last_offset: i64, max_timestamp: i64) {
        if max_timestamp > self.max.timestamp {
            self.max = TimeEntry { timestamp: max_timestamp, offset: last_offset };
        }
    }

    /// The segment rolls or closes: the time index gets its last entry.
    pub fn close(&mut self) {
        self.time.append_last(self.max.timestamp, self.max.offset);
    }
}

fn relative(base_offset: i64, offset: i64) -> u32 {
    let relative = offset - base_offset;
    assert!(relative >= 0, "an index holds offsets of its own segment");
    assert!(relative <= i64::from(i32::MAX), "a segment spans at most 2^31 - 1 offsets");
    relative as u32
}

fn check_size(bytes: usize, entry_bytes: usize, entries_max: usize) -> Result<(), IndexError> {
    if !bytes.is_multiple_of(entry_bytes) {
        return Err(IndexError::Size { bytes, entry_bytes });
    }
    let entries = bytes / entry_bytes;
    if entries > entries_max {
        return Err(IndexError::TooMany { entries, entries_max });
    }
    Ok(())
}

/// Reads a big-endian `u32`. `entry` comes from `chunks_exact`, so the range is always in bounds.
fn u32_at(entry: &[u8], at: usize) -> u32 {
    entry[at..at + 4].iter().fold(0, |value, &byte| value << 8 | u32::from(byte))
}

#[cfg(test)]
mod tests;
