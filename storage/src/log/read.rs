//! Reads whole batches, either directly from memory or from the disk in 2 steps.
//!
//! [`Log::read`] returns slices if the first requested batch begins in memory. Otherwise it returns
//! a [`DiskReadPlan`]. The caller reads that range, and [`Log::finish_read`] finds the whole
//! batches in it or asks for another range. If a segment's indexes are not in memory, loading them
//! is an extra step ([`IndexLoadPlan`], [`Log::load_index`]). A plan never crosses a segment's end.
//!
//! Invariant: unwritten data is always read from memory. A disk plan ends at the last written
//! batch, so it never returns bytes that a write is changing.

use std::ops::Range;
use std::path::PathBuf;

use ringlog_wire::batch::BatchHeader;

use super::Log;
use super::walk::{BatchParseResult, TailWalk, damage, damage_in_slices, look};
use crate::index::SegmentIndexes;
use crate::ops::{BLOCK_BYTES, Chunk, ChunkAllocator, FileId};
use crate::segment::{LazyIndexes, Segment, decode_indexes, file_name};
use crate::tail::{block_ceil, block_floor};

/// How many closed segments of one log keep their indexes in memory (up to 6 MiB each with the
/// default settings).
pub const SEALED_INDEXES_MAX: usize = 2;

/// The batches of a read, or the next step to get them.
#[derive(Clone, Debug)]
pub enum ReadPlan<S> {
    /// Nothing to read below the bound, or not within the bytes allowed.
    Empty,
    /// Whole batches. The first may begin before the offset asked for.
    Memory {
        /// The batches' bytes, in order. A batch may span slices.
        slices: Vec<S>,
        /// The total length of the slices.
        bytes: usize,
    },
    /// Read this range, then call [`Log::finish_read`].
    Disk(DiskReadPlan),
    /// Read these index files, call [`Log::load_index`], then retry.
    Index(IndexLoadPlan),
}

/// A place at which an open log has ended. It is valid until that log is opened again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LogCursor {
    file: FileId,
    position: u64,
}

/// A range of a segment to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DiskReadPlan {
    /// The segment.
    pub file: FileId,
    /// Its file, relative to the partition's directory.
    pub path: PathBuf,
    /// Where to read, a multiple of the block size.
    pub at: u64,
    /// How many bytes to read, a multiple of the block size. The file may end sooner.
    pub bytes: usize,
    /// How many bytes into the range the first batch begins.
    pub skip: usize,
    /// The lowest offset that this batch may have.
    pub lowest_offset: i64,
    /// The position past the last batch that may be looked at.
    pub end_position: u64,
    /// The offset after that batch.
    pub end_offset: i64,
}

/// The whole batches found in the bytes that were read for a plan.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReadBatches {
    /// The batches' range within the bytes that were read.
    pub range: Range<usize>,
    /// The offset after the last batch, or the requested offset if there is no batch.
    pub next_offset: i64,
}

/// A segment's index files to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IndexLoadPlan {
    /// The segment.
    pub file: FileId,
    /// Its `.index`, relative to the partition's directory.
    pub index: PathBuf,
    /// Its `.timeindex`.
    pub timeindex: PathBuf,
}

/// Why a read has failed or needs another step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ReadError {
    /// The offset is before the start or past the end.
    OutOfRange {
        /// The log's first offset.
        log_start: i64,
        /// The log's end.
        end: i64,
    },
    /// The bytes do not contain the requested batch. Read this range instead.
    NeedMore(DiskReadPlan),
    /// The rest of this segment has no records. Read again where the next one begins, unless
    /// [`Log::is_gap_suspect`].
    Continue {
        /// Where the next segment begins.
        from: i64,
    },
    /// No batch begins where one should.
    Corrupt {
        /// The segment's base offset.
        base_offset: i64,
        /// Where in its file.
        position: u64,
    },
    /// A batch is framed properly, but is not what was written.
    BadBatch {
        /// The segment's base offset.
        base_offset: i64,
        /// Where the batch begins in its file.
        position: u64,
        /// Where it ends.
        end: u64,
        /// What is wrong with it.
        what: &'static str,
    },
    /// The segment was removed, cut, cleaned or left to the bucket since the plan was made: ask
    /// again.
    Stale,
}

impl DiskReadPlan {
    /// Where in the file the first batch begins.
    pub fn position(&self) -> u64 {
        self.at + self.skip as u64
    }

    /// A copy of this plan that continues an earlier read, whose verified batches ended at
    /// `position` and before `offset`. It reads at most `bytes`, a multiple of the block size.
    /// Returns `None` if this plan begins behind `position`, or has no batch there.
    pub fn continuing(&self, position: u64, offset: i64, bytes: usize) -> Option<DiskReadPlan> {
        let bytes = bytes as u64 - (position - block_floor(position));
        let is_within = (self.position()..self.end_position).contains(&position);
        is_within.then(|| DiskReadPlan { lowest_offset: offset, ..self.moved(position, bytes) })
    }

    /// A copy of this plan that begins with the batch at `position` and covers `bytes` from there.
    fn moved(&self, position: u64, bytes: u64) -> DiskReadPlan {
        let at = block_floor(position);
        let end = (position + bytes).min(self.end_position);
        let bytes = (block_ceil(end) - at) as usize;
        DiskReadPlan { at, bytes, skip: (position - at) as usize, ..self.clone() }
    }

    /// The part of `raw` that lies before the plan's `end_position`.
    pub(super) fn usable<'a>(&self, raw: &'a [u8]) -> &'a [u8] {
        let end = self.end_position.saturating_sub(self.at);
        &raw[..raw.len().min(usize::try_from(end).unwrap_or(usize::MAX))]
    }

    /// Handles an incomplete batch at `at` in the bytes read, of which `need` bytes are required.
    /// Returns another range to read. Returns `Corrupt` if the batch would pass `end_position`, or
    /// if this plan already covered it, which means that the file is too short.
    pub(super) fn more(&self, at: usize, need: usize, base_offset: i64) -> ReadError {
        let position = self.at + at as u64;
        let end = position + need as u64;
        if end > self.end_position || end <= self.at + self.bytes as u64 {
            return ReadError::Corrupt { base_offset, position };
        }
        // Keep the previous read size if it is enough, because that size is known to fit.
        let usual = (self.bytes as u64).saturating_sub(position - block_floor(position));
        ReadError::NeedMore(self.moved(position, usual.max(need as u64)))
    }
}

/// The maximum number of extra bytes that a read adds for the batches between an index entry and
/// the requested batch, however large `index.interval.bytes` is.
const INDEX_SLACK_MAX: u64 = 1 << 20;

impl<M: ChunkAllocator> Log<M> {
    /// Plans a read of whole batches, starting with the batch that holds `from`. The batches lie
    /// below `upto` and total at most `bytes_max`. With `min_one`, the first batch is returned
    /// however large it is.
    ///
    /// # Errors
    /// `from` is outside the local log.
    pub fn read(
        &self,
        from: i64,
        upto: i64,
        bytes_max: usize,
        min_one: bool,
    ) -> Result<ReadPlan<<M::Chunk as Chunk>::Slice>, ReadError> {
        self.check_local(from)?;
        let upto = upto.min(self.end);
        if from >= upto {
            return Ok(ReadPlan::Empty);
        }
        // Compaction may leave segments empty.
        let mut later = self.segment_for(from)..self.segments.len();
        let Some(index) =
            later.find(|&index| self.segments[index].size > 0 || self.is_emptied(index))
        else {
            return Ok(ReadPlan::Empty);
        };
        let segment = &self.segments[index];
        let from = from.max(segment.base_offset);
        if segment.tail.first_batch().is_some_and(|first| first.offset <= from) {
            let end_offset = self.segment_end(index);
            return match read_memory(segment, from, upto, end_offset, bytes_max, min_one) {
                Some(plan) => Ok(plan),
                None => self.read(end_offset, upto, bytes_max, min_one),
            };
        }
        if segment.size == 0 {
            // This read ends with `ReadError::Continue`, as at any other gap.
            let bytes = BLOCK_BYTES as usize;
            return Ok(ReadPlan::Disk(DiskReadPlan { bytes, ..self.disk_plan(index, 0, 0) }));
        }
        Ok(match segment.loaded() {
            Some(indexes) => {
                let position = u64::from(indexes.offset.lookup(from).position);
                // If this is too little, `finish_read` asks for another range.
                let slack = self.config.index_interval_bytes.min(INDEX_SLACK_MAX);
                ReadPlan::Disk(self.disk_plan(index, position, slack + bytes_max as u64))
            }
            None => ReadPlan::Index(index_plan(segment)),
        })
    }

    /// Where the log ends now.
    pub fn cursor(&self) -> LogCursor {
        LogCursor { file: self.active().file, position: self.active().size }
    }

    /// All batches that were appended since `cursor`, which takes no search. Returns `None` if they
    /// exceed `bytes_max`, or are not all in the memory of the active segment.
    pub fn read_since(
        &self,
        cursor: LogCursor,
        bytes_max: usize,
    ) -> Option<Vec<<M::Chunk as Chunk>::Slice>> {
        let Segment { file, size, tail, .. } = self.active();
        let is_at_hand = cursor.file == *file
            && size - cursor.position <= bytes_max as u64
            && tail.holds(cursor.position);
        is_at_hand.then(|| tail.slices(cursor.position..*size))
    }

    /// The batches in memory with which a read from the disk continues, if it has ended before
    /// `from` in the segment `file`. The newest records are often not in the file yet.
    pub fn read_rest(
        &self,
        file: FileId,
        from: i64,
        upto: i64,
        bytes_max: usize,
    ) -> Vec<<M::Chunk as Chunk>::Slice> {
        let is_same = self.segments[self.segment_for(from)].file == file;
        match is_same.then(|| self.read(from, upto, bytes_max, false)) {
            Some(Ok(ReadPlan::Memory { slices, .. })) => slices,
            _ => Vec::new(),
        }
    }

    /// Finds the batches to send in `raw`, the bytes that were read for `plan`. The other arguments
    /// are those of [`Log::read`]. Every batch is verified. The result ends before a damaged batch,
    /// and is an error if the first batch is damaged.
    pub fn finish_read(
        &self,
        plan: &DiskReadPlan,
        from: i64,
        upto: i64,
        bytes_max: usize,
        min_one: bool,
        raw: &[u8],
    ) -> Result<ReadBatches, ReadError> {
        let Some(index) = self.segment_index(plan.file) else { return Err(ReadError::Stale) };
        let base_offset = self.segments[index].base_offset;
        let raw = plan.usable(raw);
        let upto = upto.min(plan.end_offset);
        let check = |at: usize, header: &BatchHeader, lowest: i64| {
            let Some(what) = damage(raw, at, lowest..plan.end_offset) else { return Ok(()) };
            let position = plan.at + at as u64;
            let end = position + header.size() as u64;
            Err(ReadError::BadBatch { base_offset, position, end, what })
        };
        let mut at = plan.skip;
        let mut lowest = plan.lowest_offset;
        let mut skipped = None;
        let first = loop {
            if plan.at + at as u64 >= plan.end_position {
                let behind = plan.end_offset > from;
                let go_on = ReadError::Continue { from: plan.end_offset };
                break Err(if behind { go_on } else { ReadError::Stale });
            }
            match look(raw, at) {
                BatchParseResult::Batch(header) | BatchParseResult::Part(header)
                    if header.last_offset() < from =>
                {
                    skipped = Some((at, header, lowest));
                    at += header.size();
                    lowest = header.next_offset();
                }
                BatchParseResult::Batch(header) | BatchParseResult::Part(header) => {
                    break Ok(header);
                }
                BatchParseResult::Short(need) => return Err(plan.more(at, need, base_offset)),
                BatchParseResult::Corrupt => {
                    break Err(ReadError::Corrupt { base_offset, position: plan.at + at as u64 });
                }
            }
        };
        // No batch has the offset: either it was compacted away, or the header before is damaged.
        let is_found = first.as_ref().is_ok_and(|first| first.base_offset <= from);
        if let Some((at, header, lowest)) = skipped.filter(|_| !is_found) {
            check(at, &header, lowest)?;
        }
        let first = first?;
        if first.last_offset() >= plan.end_offset {
            return Err(ReadError::Corrupt { base_offset, position: plan.at + at as u64 });
        }
        check(at, &first, lowest)?;
        if first.last_offset() >= upto || (first.size() > bytes_max && !min_one) {
            return Ok(ReadBatches { range: at..at, next_offset: from });
        }
        if at + first.size() > raw.len() {
            return Err(plan.more(at, first.size(), base_offset));
        }
        let mut end = at + first.size();
        let mut next_offset = first.next_offset();
        while let BatchParseResult::Batch(header) = look(raw, end)
            && header.last_offset() < upto
            && end + header.size() - at <= bytes_max
            && check(end, &header, next_offset).is_ok()
        {
            end += header.size();
            next_offset = header.next_offset();
        }
        Ok(ReadBatches { range: at..end, next_offset })
    }

    /// Like [`Log::finish_read`], for a `plan` from [`ReadError::NeedMore`] that begins with the
    /// wanted batch. That batch is too large for one buffer, so `raw` has several. The result is
    /// that one batch.
    pub fn finish_large_read(
        &self,
        plan: &DiskReadPlan,
        from: i64,
        raw: &[impl AsRef<[u8]>],
    ) -> Result<ReadBatches, ReadError> {
        let Some(index) = self.segment_index(plan.file) else { return Err(ReadError::Stale) };
        let base_offset = self.segments[index].base_offset;
        let position = plan.position();
        let corrupt = ReadError::Corrupt { base_offset, position };
        let header = match look(raw[0].as_ref(), plan.skip) {
            BatchParseResult::Batch(header) | BatchParseResult::Part(header) => header,
            BatchParseResult::Short(_) | BatchParseResult::Corrupt => return Err(corrupt),
        };
        let end = position + header.size() as u64;
        let read: usize = raw.iter().map(|buffer| buffer.as_ref().len()).sum();
        if end > plan.end_position.min(plan.at + read as u64) || header.last_offset() < from {
            return Err(corrupt);
        }
        let offsets = plan.lowest_offset..plan.end_offset;
        if let Some(what) = damage_in_slices(raw, plan.skip, &header, offsets) {
            return Err(ReadError::BadBatch { base_offset, position, end, what });
        }
        let range = plan.skip..plan.skip + header.size();
        Ok(ReadBatches { range, next_offset: header.next_offset() })
    }

    /// Loads the index files that an [`IndexLoadPlan`] asked for. Pass a missing file as empty
    /// bytes. Invalid indexes are replaced by empty ones, so lookups then scan the segment.
    pub fn load_index(&mut self, file: FileId, index: &[u8], timeindex: &[u8]) {
        let Some(at) = self.segment_index(file) else { return };
        let bytes_max = self.config.segment_index_bytes;
        let end_offset = self.segment_end(at);
        let segment = &mut self.segments[at];
        if segment.loaded().is_some() {
            return;
        }
        let base = segment.base_offset;
        let size = segment.size;
        let indexes = decode_indexes(base, index, timeindex, bytes_max, end_offset, size);
        let indexes = indexes.unwrap_or_else(|_| SegmentIndexes::new(base, bytes_max as usize));
        segment.indexes = LazyIndexes::Loaded(Box::new(indexes));
        self.keep_index(file);
    }

    /// Drops the indexes of other closed segments, oldest first, past [`SEALED_INDEXES_MAX`].
    /// Segments with cached chunks keep theirs, which spare reads a walk over batch headers.
    pub(super) fn keep_index(&mut self, file: FileId) {
        let closed = |s: &Segment<M::Chunk>| {
            s.writer.is_none() && s.loaded().is_some() && s.tail.oldest().is_none()
        };
        let mut count = self.segments.iter().filter(|segment| closed(segment)).count();
        for segment in &mut self.segments {
            if count > SEALED_INDEXES_MAX && closed(segment) && segment.file != file {
                segment.indexes = LazyIndexes::OnDisk;
                count -= 1;
            }
        }
    }

    /// Checks that `offset` lies in the local segments, or at their end.
    pub(super) fn check_local(&self, offset: i64) -> Result<(), ReadError> {
        if offset < self.log_start || offset > self.end {
            return Err(ReadError::OutOfRange { log_start: self.log_start, end: self.end });
        }
        // A reader that asks again is sent to the bucket. It must never skip these records.
        if offset < self.local_start { Err(ReadError::Stale) } else { Ok(()) }
    }

    /// The segment that holds an offset at or after the first base.
    pub(super) fn segment_for(&self, offset: i64) -> usize {
        self.segments.partition_point(|segment| segment.base_offset <= offset).saturating_sub(1)
    }

    /// A plan for the batch at `position` and `bytes` from there.
    pub(super) fn disk_plan(&self, index: usize, position: u64, bytes: u64) -> DiskReadPlan {
        let segment = &self.segments[index];
        let (end_position, end_offset) = match &segment.writer {
            Some(writer) => (writer.written_mark.position, writer.written_mark.offset),
            None => (segment.size, self.segment_end(index)),
        };
        let whole = DiskReadPlan {
            file: segment.file,
            path: segment.log_name(),
            at: 0,
            bytes: 0,
            skip: 0,
            lowest_offset: segment.base_offset,
            end_position,
            end_offset,
        };
        whole.moved(position, bytes)
    }
}

/// The step before a disk plan when the indexes are not in memory.
pub(super) fn index_plan<C: Chunk>(segment: &Segment<C>) -> IndexLoadPlan {
    IndexLoadPlan {
        file: segment.file,
        index: file_name(segment.base_offset, "index"),
        timeindex: file_name(segment.base_offset, "timeindex"),
    }
}

/// Where to begin walking towards `offset` in memory: the nearest batch start that is known.
pub(super) fn memory_start<C: Chunk>(segment: &Segment<C>, offset: i64) -> u64 {
    let known = segment.tail.batch_before(offset).expect("the batch begins in memory").position;
    let entry = segment.loaded().map(|indexes| u64::from(indexes.offset.lookup(offset).position));
    known.max(entry.unwrap_or(0))
}

/// Reads batches from the segment's chunks. Returns `None` if `from` lies in a gap after the
/// segment's last batch.
fn read_memory<C: Chunk>(
    segment: &Segment<C>,
    from: i64,
    upto: i64,
    end_offset: i64,
    bytes_max: usize,
    min_one: bool,
) -> Option<ReadPlan<C::Slice>> {
    let mut walk = TailWalk::new(&segment.tail);
    let mut start = memory_start(segment, from);
    let first = loop {
        if start >= segment.size {
            return None;
        }
        let header = walk.header(start);
        if header.last_offset() >= from {
            break header;
        }
        start += header.size() as u64;
    };
    if first.last_offset() >= upto || (first.size() > bytes_max && !min_one) {
        return Some(ReadPlan::Empty);
    }
    let mut end = start + first.size() as u64;
    let limit = start + bytes_max as u64;
    if upto >= end_offset && segment.size <= limit {
        end = segment.size;
    } else {
        end = end.max(last_start_before(segment, upto, limit));
        while end < segment.size {
            let header = walk.header(end);
            if header.last_offset() >= upto || end + header.size() as u64 > limit {
                break;
            }
            end += header.size() as u64;
        }
    }
    let slices = segment.tail.slices(start..end);
    Some(ReadPlan::Memory { slices, bytes: (end - start) as usize })
}

/// A batch start near the end of what may be answered: below `upto`, at or before `limit`.
fn last_start_before<C: Chunk>(segment: &Segment<C>, upto: i64, limit: u64) -> u64 {
    let Some(indexes) = segment.loaded() else { return 0 };
    let limit = u32::try_from(limit).unwrap_or(u32::MAX);
    let by_bytes = indexes.offset.lookup_position(limit).position;
    let by_offset = indexes.offset.lookup(upto - 1).position;
    u64::from(by_bytes.min(by_offset))
}
