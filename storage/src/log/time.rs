//! ListOffsets by timestamp: the first record at or after a time (not the first batch).
//!
//! The time index gives a starting point in a segment. From there the search walks the batch
//! headers, in memory or in ranges read from disk, until a batch reaches the timestamp. Each step
//! returns a plan, and the search continues with [`TimestampLookupStep::Continue`]. A compressed
//! batch that may hold the record is returned as an [`OpenBatch`], so that the caller can
//! decompress it where that delays no other request.

use ringlog_wire::batch::{
    Batch, BatchError, BatchHeader, Codecs, Compression, ScannedRecord, TimestampType,
};

use super::Log;
use super::read::{DiskReadPlan, IndexLoadPlan, ReadError, index_plan, memory_start};
use super::walk::{BatchParseResult, TailWalk, look};
use crate::index::TimeEntry;
use crate::ops::{Chunk, ChunkAllocator};
use crate::segment::Segment;

/// Bytes read at a time while walking on disk.
const WALK_BYTES: u64 = 256 << 10;

/// A record found by time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TimestampAndOffset {
    /// Its offset.
    pub offset: i64,
    /// Its timestamp.
    pub timestamp: i64,
    /// The epoch its batch was written in.
    pub leader_epoch: i32,
}

/// A compressed batch that may hold the record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OpenBatch {
    bytes: Vec<u8>,
    target: i64,
    from: i64,
}

impl OpenBatch {
    /// The search of one whole batch for a timestamp of at least `target`, from offset `from` on.
    pub fn new(bytes: Vec<u8>, target: i64, from: i64) -> OpenBatch {
        OpenBatch { bytes, target, from }
    }

    /// Looks through the records. Without an answer, the search goes on from the offset in `Err`.
    ///
    /// # Errors
    /// The records cannot be read.
    pub fn search(
        &self,
        codecs: &mut Codecs,
    ) -> Result<Result<TimestampAndOffset, i64>, BatchError> {
        let (batch, _) = Batch::parse(&self.bytes)?;
        let header = *batch.header();
        let offset = |delta: i32| header.base_offset + i64::from(delta);
        let timestamp = |seen: &ScannedRecord| match header.timestamp_type() {
            TimestampType::CreateTime => seen.timestamp,
            TimestampType::LogAppendTime => header.max_timestamp,
        };
        let found = batch.find(codecs, |seen| {
            timestamp(seen) >= self.target && offset(seen.offset_delta) >= self.from
        })?;
        Ok(match found {
            None => Err(header.next_offset()),
            Some(seen) => Ok(TimestampAndOffset {
                offset: offset(seen.offset_delta),
                timestamp: timestamp(&seen),
                leader_epoch: header.partition_leader_epoch,
            }),
        })
    }
}

/// The result of searching one batch.
enum InBatch {
    Found(TimestampAndOffset),
    Open(OpenBatch),
}

/// The answer to a search by timestamp, or the search's next step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimestampReadPlan {
    /// The record was found.
    Found(TimestampAndOffset),
    /// Search this compressed batch. An answer at or after `upto` means "not found". If the batch
    /// has no answer, retry from the offset that its search returns.
    Open(OpenBatch),
    /// No record below `upto` has a timestamp at or after the target.
    NotFound,
    /// Read this range, then call [`Log::finish_offset_for_timestamp`].
    Disk(DiskReadPlan),
    /// Read these index files, call [`Log::load_index`], then retry from this offset. Earlier
    /// segments have no match, and a retry from there could load their indexes and evict these.
    Index(IndexLoadPlan, i64),
}

/// The result of searching a range that was read from disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TimestampLookupStep {
    /// The record was found.
    Found(TimestampAndOffset),
    /// As [`TimestampReadPlan::Open`].
    Open(OpenBatch),
    /// No record below `upto` has a timestamp at or after the target.
    NotFound,
    /// Not in this range: ask [`Log::offset_for_timestamp`] again from this offset.
    Continue {
        /// Where to go on.
        from: i64,
    },
}

impl<M: ChunkAllocator> Log<M> {
    /// The first record with a timestamp of at least `target`, at or after `from` and below
    /// `upto`. Begin with `from` = [`Log::local_start_offset`].
    pub fn offset_for_timestamp(&self, target: i64, from: i64, upto: i64) -> TimestampReadPlan {
        let from = from.max(self.local_start);
        let upto = upto.min(self.end);
        if from >= upto {
            return TimestampReadPlan::NotFound;
        }
        for index in self.segment_for(from)..self.segments.len() {
            let segment = &self.segments[index];
            let is_old = segment.max_timestamp.timestamp < target || segment.size == 0;
            if is_old || segment.base_offset >= upto {
                continue;
            }
            let Some(indexes) = segment.loaded() else {
                return TimestampReadPlan::Index(
                    index_plan(segment),
                    from.max(segment.base_offset),
                );
            };
            let start = from.max(indexes.time.lookup(target).offset).max(segment.base_offset);
            if segment.tail.first_batch().is_none_or(|first| first.offset > start) {
                let position = u64::from(indexes.offset.lookup(start).position);
                return TimestampReadPlan::Disk(self.disk_plan(index, position, WALK_BYTES));
            }
            match find_in_memory(segment, start, from, upto, target) {
                Some(InBatch::Found(response)) if response.offset < upto => {
                    return TimestampReadPlan::Found(response);
                }
                Some(InBatch::Found(_)) => return TimestampReadPlan::NotFound,
                Some(InBatch::Open(open)) => return TimestampReadPlan::Open(open),
                None => {}
            }
        }
        TimestampReadPlan::NotFound
    }

    /// Searches the bytes that were read for a plan.
    ///
    /// # Errors
    /// The plan's segment is gone, a batch is corrupt, or more bytes must be read.
    pub fn finish_offset_for_timestamp(
        &self,
        plan: &DiskReadPlan,
        target: i64,
        from: i64,
        upto: i64,
        raw: &[u8],
    ) -> Result<TimestampLookupStep, ReadError> {
        let Some(index) = self.segment_index(plan.file) else { return Err(ReadError::Stale) };
        let base_offset = self.segments[index].base_offset;
        let raw = plan.usable(raw);
        let mut at = plan.skip;
        let mut next = None;
        loop {
            let position = plan.at + at as u64;
            if position >= plan.end_position {
                return Ok(TimestampLookupStep::Continue { from: plan.end_offset.max(from + 1) });
            }
            match (look(raw, at), next) {
                (BatchParseResult::Batch(header), _) => {
                    let bytes = &raw[at..at + header.size()];
                    if header.base_offset >= upto {
                        return Ok(TimestampLookupStep::NotFound);
                    }
                    match find_in_batch(&header, bytes, from, target) {
                        Some(InBatch::Found(response)) if response.offset < upto => {
                            return Ok(TimestampLookupStep::Found(response));
                        }
                        Some(InBatch::Found(_)) => return Ok(TimestampLookupStep::NotFound),
                        Some(InBatch::Open(open)) => return Ok(TimestampLookupStep::Open(open)),
                        None => {}
                    }
                    at += header.size();
                    next = Some(header.next_offset());
                }
                (BatchParseResult::Part(_) | BatchParseResult::Short(_), Some(next))
                    if next > from =>
                {
                    return Ok(TimestampLookupStep::Continue { from: next });
                }
                (BatchParseResult::Part(header), _) => {
                    return Err(plan.more(at, header.size(), base_offset));
                }
                (BatchParseResult::Short(need), _) => return Err(plan.more(at, need, base_offset)),
                (BatchParseResult::Corrupt, _) => {
                    return Err(ReadError::Corrupt { base_offset, position });
                }
            }
        }
    }

    /// The largest timestamp of the batches in `from..upto`. [`Log::offset_for_timestamp`] finds
    /// its record. No file is read: if a segment's largest timestamp lies outside the range, only
    /// the segment's loaded index and cached batches are considered.
    pub fn max_timestamp(&self, from: i64, upto: i64) -> Option<i64> {
        let known = self.segments.iter().filter(|it| it.size > 0 && it.base_offset < upto);
        let max = known.filter_map(|segment| max_within(segment, from, upto)).max();
        max.filter(|timestamp| *timestamp >= 0)
    }
}

fn max_within<C: Chunk>(segment: &Segment<C>, from: i64, upto: i64) -> Option<i64> {
    let is_within = |entry: &TimeEntry| (from..upto).contains(&entry.offset);
    if is_within(&segment.max_timestamp) {
        return Some(segment.max_timestamp.timestamp);
    }
    // An index entry has the largest timestamp up to its offset, so only later batches can exceed
    // it.
    let entry = segment.loaded().and_then(|it| it.time.iter().filter(is_within).last());
    let mut max = entry.map(|entry| entry.timestamp);
    let Some(first) = segment.tail.first_batch() else { return max };
    let start = entry.map_or(from, |entry| entry.offset).max(first.offset);
    let mut walk = TailWalk::new(&segment.tail);
    let mut at = memory_start(segment, start);
    while at < segment.size {
        let header = walk.header(at);
        if header.last_offset() >= upto {
            break;
        }
        if header.base_offset >= from {
            max = max.max(Some(header.max_timestamp));
        }
        at += header.size() as u64;
    }
    max
}

fn find_in_memory<C: Chunk>(
    segment: &Segment<C>,
    start: i64,
    from: i64,
    upto: i64,
    target: i64,
) -> Option<InBatch> {
    let mut walk = TailWalk::new(&segment.tail);
    let mut at = memory_start(segment, start);
    while at < segment.size {
        let header = walk.header(at);
        if header.base_offset >= upto {
            return None;
        }
        if header.max_timestamp >= target && header.last_offset() >= from {
            let mut bytes = vec![0; header.size()];
            segment.tail.gather(at, &mut bytes);
            if let Some(found) = find_in_batch(&header, &bytes, from, target) {
                return Some(found);
            }
        }
        at += header.size() as u64;
    }
    None
}

/// Finds a batch's first record with an offset of at least `from` and a timestamp of at least
/// `target`.
fn find_in_batch(header: &BatchHeader, bytes: &[u8], from: i64, target: i64) -> Option<InBatch> {
    if header.max_timestamp < target || header.last_offset() < from {
        return None;
    }
    let response = |offset: i64, timestamp: i64| {
        let leader_epoch = header.partition_leader_epoch;
        InBatch::Found(TimestampAndOffset { offset, timestamp, leader_epoch })
    };
    let has_every_offset = header.records_count > header.last_offset_delta;
    if has_every_offset && header.timestamp_type() == TimestampType::LogAppendTime {
        return Some(response(header.base_offset.max(from), header.max_timestamp));
    }
    if header.compression() != Ok(Compression::None) {
        return Some(InBatch::Open(OpenBatch { bytes: bytes.to_vec(), target, from }));
    }
    let (batch, _) = Batch::parse(bytes).ok()?;
    for record in batch.records() {
        let record = record.ok()?;
        let offset = header.base_offset + i64::from(record.offset_delta);
        let timestamp = header.timestamp_of(&record);
        if timestamp >= target && offset >= from {
            return Some(response(offset, timestamp));
        }
    }
    None
}
