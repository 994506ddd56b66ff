//! Log compaction: one round of cleaning, in short blocking steps that do not access the `Log`.
//!
//! A round reads the dirty segments into a map from key to latest offset, until the map is full. It
//! then copies the log from its start to the last mapped offset, without the obsolete records.
//! Segments are copied in groups. Each group becomes one segment, which a [`SegmentSwap`] puts in
//! place.
//!
//! Invariants: the cleaner reads only sealed segments and writes only `.cleaned` files, so a round
//! can be abandoned after any step. Groups are swapped oldest first, so a value never outlives its
//! tombstone, nor a record its transaction's marker. No batch is used before its CRC is checked.

mod filter;
mod offset_map;
mod output;
mod pace;
pub(crate) mod plan;
mod spans;
pub(crate) mod swap;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use ringlog_wire::batch::{Batch, BatchError, BatchHeader, HEADER_BYTES, INFLATED_BYTES_MAX};

use crate::ops::{Disk, DiskError};
use crate::segment::file_name;
use filter::CompactionFilter;
use offset_map::OffsetMap;
use output::OutputSegment;
pub use pace::{CleanerBacklog, CleanerPace};
pub use plan::{CleanError, CleaningPlan};
use spans::BatchSpans;
pub use swap::SegmentSwap;

/// The bytes that one step reads at most, unless it is urgent. This is about the size of one
/// produce request, because such a request may have to wait for the step.
pub const STEP_READ_BYTES_MAX: usize = 64 << 10;

/// The memory that a round may use.
#[derive(Clone, Copy, Debug)]
pub struct CleanerLimits {
    /// Bytes of the offset map, 24 for each slot (`log.cleaner.dedupe.buffer.size`).
    pub map_bytes: usize,
    /// The share of the slots that may be filled (`log.cleaner.io.buffer.load.factor`).
    pub load_factor: f64,
    /// Bytes that a step writes (`log.cleaner.io.buffer.size`). A step reads the same amount, but
    /// at least one batch, and at most [`STEP_READ_BYTES_MAX`] unless it is urgent.
    pub step_bytes: usize,
}

/// What is to be done after a step.
#[derive(Debug)]
pub enum CleanerProgress {
    /// Take another step.
    More,
    /// Put this segment in place, then take another step.
    Swap(SegmentSwap),
    /// The round is complete: the log is clean below this offset.
    Done(i64),
}

/// Bytes of batches that a round has moved.
#[derive(Clone, Copy, Debug, Default)]
pub struct CleanerTraffic {
    /// Read, to map keys or to copy records.
    pub read: u64,
    /// Written to cleaned segments.
    pub written: u64,
}

enum CleanerPhase {
    Starting,
    Mapping,
    Copying,
}

/// One round over one log. See the module.
pub struct Cleaner {
    plan: CleaningPlan,
    step_bytes: usize,
    is_urgent: bool,
    phase: CleanerPhase,
    filter: CompactionFilter,
    spans: BatchSpans,
    /// The segment being written; `None` while mapping and between groups.
    output: Option<OutputSegment>,
    /// The segment being read, as an index into the plan.
    segment: usize,
    /// The byte position of the next batch in that segment.
    position: u64,
    /// The offset after the last batch that was read.
    next_offset: i64,
    /// The bytes from `position` on that are read already.
    buffer: Vec<u8>,
    file_sizes: BTreeMap<PathBuf, u64>,
    traffic: CleanerTraffic,
}

impl Cleaner {
    /// A round that has not touched the disk yet. `secret` keys the digests of record keys and must
    /// be random.
    pub fn new(plan: CleaningPlan, limits: CleanerLimits, secret: &[u8; 16]) -> Cleaner {
        let map = OffsetMap::new(limits.map_bytes, limits.load_factor, secret);
        Cleaner {
            step_bytes: limits.step_bytes.max(HEADER_BYTES),
            is_urgent: false,
            phase: CleanerPhase::Starting,
            filter: CompactionFilter::new(map, plan.dirty.start),
            spans: BatchSpans::new(&plan, limits.step_bytes),
            output: None,
            segment: plan.segments.partition_point(|it| it.offsets.end <= plan.dirty.start),
            position: 0,
            next_offset: 0,
            buffer: Vec::new(),
            file_sizes: BTreeMap::new(),
            traffic: CleanerTraffic::default(),
            plan,
        }
    }

    /// Says whether the next steps are urgent. Those are larger, and so cost less for each byte.
    pub fn set_urgent(&mut self, is_urgent: bool) {
        self.is_urgent = is_urgent;
    }

    /// The traffic since the last call.
    pub fn take_traffic(&mut self) -> CleanerTraffic {
        std::mem::take(&mut self.traffic)
    }

    /// Whether a cleaned segment is completely written. If so, the next step flushes it. No other
    /// step flushes.
    pub fn is_segment_complete(&self) -> bool {
        self.output.as_ref().is_some_and(|output| output.group.end == self.segment)
    }

    /// Does the next piece of work; blocks.
    ///
    /// # Errors
    /// The round cannot go on: call [`Cleaner::remove_unfinished`].
    pub fn step(&mut self, disk: &mut dyn Disk) -> Result<CleanerProgress, CleanError> {
        match self.phase {
            CleanerPhase::Starting => {
                // A leftover `.cleaned` file would make recovery discard a committed swap.
                self.remove_unfinished(disk)?;
                let entries = disk.list(&self.plan.dir)?.into_iter();
                self.file_sizes = entries.map(|entry| (entry.name.into(), entry.size)).collect();
                self.phase = CleanerPhase::Mapping;
            }
            CleanerPhase::Mapping => self.map(disk)?,
            CleanerPhase::Copying => return self.copy(disk),
        }
        Ok(CleanerProgress::More)
    }

    /// Removes the log's `.cleaned` files; blocks. Never call it after a failed
    /// [`SegmentSwap::run`]: those files then tell recovery that the swap is incomplete.
    ///
    /// # Errors
    /// A disk error. The next round, or the next opening of the log, removes the remaining files.
    pub fn remove_unfinished(&self, disk: &mut dyn Disk) -> Result<(), DiskError> {
        let entries = disk.list(&self.plan.dir)?.into_iter();
        let mut unfinished = entries.filter(|entry| entry.name.ends_with(swap::CLEANED));
        unfinished.try_for_each(|entry| disk.remove(&self.plan.dir.join(entry.name)))
    }

    /// The memory that the map of keys takes now, in bytes.
    pub fn map_bytes(&self) -> usize {
        self.filter.map.bytes()
    }

    fn map(&mut self, disk: &mut dyn Disk) -> Result<(), CleanError> {
        self.read_batches(disk)?;
        let base_offset = self.plan.segments[self.segment].offsets.start;
        self.filter.mapped_to = self.filter.mapped_to.max(base_offset);
        if self.filter.is_map_full || base_offset >= self.plan.dirty.end {
            self.spans.keep_obsolete(self.filter.map.offsets());
            self.phase = CleanerPhase::Copying;
            self.segment = 0;
            self.position = 0;
            self.buffer.clear();
        }
        Ok(())
    }

    fn copy(&mut self, disk: &mut dyn Disk) -> Result<CleanerProgress, CleanError> {
        if let Some(output) = self.output.take_if(|it| it.group.end == self.segment) {
            return output.finish(disk, &self.plan).map(CleanerProgress::Swap);
        }
        if self.output.is_none() {
            let first = self.segment;
            let end_offset = self.filter.mapped_to;
            if self.plan.segments[first].offsets.start >= end_offset {
                return Ok(CleanerProgress::Done(end_offset));
            }
            let length = self.plan.group_length(first, end_offset, &self.file_sizes);
            self.output = Some(OutputSegment::new(&self.plan, first..first + length));
        }
        self.read_batches(disk)?;
        let output = self.output.as_mut().expect("a group was begun");
        if self.segment == output.group.end || output.buffer.len() >= self.step_bytes {
            self.traffic.written += output.write(disk)?;
        }
        Ok(CleanerProgress::More)
    }

    /// Maps or copies the next batches of the current segment, and moves on at its end.
    fn read_batches(&mut self, disk: &mut dyn Disk) -> Result<(), CleanError> {
        let source = &self.plan.segments[self.segment];
        let offsets = source.offsets.clone();
        let size = source.size;
        let path = self.plan.dir.join(file_name(offsets.start, "log"));
        if self.position == 0 {
            self.filter.begin_segment(self.plan.aborted_in(disk, self.segment)?);
            self.next_offset = offsets.start;
        }
        let is_copying = self.output.is_some();
        if is_copying {
            self.skip_obsolete();
        }
        let work_max =
            if self.is_urgent { self.step_bytes } else { self.step_bytes.min(STEP_READ_BYTES_MAX) };
        self.fill(disk, &path, work_max)?;
        if let Ok(first) = BatchHeader::parse(&self.buffer) {
            // The length is outside the CRC, so it must not decide alone what is allocated.
            if first.size() as u64 > INFLATED_BYTES_MAX {
                return Err(CleanError::at(&path, self.position, "the batch is too large"));
            }
            self.fill(disk, &path, first.size())?;
        }
        let end_offset = offsets.end.min(offsets.start.saturating_add(1 << 31));
        let mut used = 0;
        let mut work = 0;
        while self.position < size && work < work_max {
            let position = self.position;
            if is_copying && self.spans.begins_at(self.segment, position) {
                break;
            }
            let corrupt = |error| CleanError::at(&path, position, error);
            let batch = match Batch::parse(&self.buffer[used..]) {
                Err(BatchError::Truncated { .. }) if used > 0 => break,
                parsed => parsed.map_err(corrupt)?.0,
            };
            batch.verify_crc().map_err(corrupt)?;
            let header = batch.header();
            if header.base_offset < self.next_offset
                || !(header.base_offset..end_offset).contains(&header.last_offset())
            {
                return Err(CleanError::at(&path, position, "the offsets are out of order"));
            }
            work += match &mut self.output {
                Some(output) => self.filter.copy_batch(&self.plan, &batch, output),
                None => self.filter.map_batch(&self.plan, &batch),
            }
            .map_err(corrupt)?;
            if !is_copying {
                if self.filter.is_map_full {
                    break;
                }
                let is_needed = !filter::depends_only_on_map(&self.plan, header);
                self.spans.push(self.segment, position, header, is_needed);
            }
            used += header.size();
            self.position += header.size() as u64;
            self.next_offset = header.next_offset();
        }
        self.buffer.drain(..used);
        self.filter.trim();
        if self.position == size {
            self.segment += 1;
            self.position = 0;
        }
        Ok(())
    }

    /// Moves past the next batches of the current segment, if mapping has found them obsolete.
    fn skip_obsolete(&mut self) {
        while let Some(span) = self.spans.take_at(self.segment, self.position) {
            self.position = span.positions.end;
            self.next_offset = span.offsets.end;
            self.buffer.clear();
        }
    }

    /// Reads until the buffer holds `bytes`, or the rest of the segment.
    fn fill(&mut self, disk: &mut dyn Disk, path: &Path, bytes: usize) -> Result<(), DiskError> {
        let rest = self.plan.segments[self.segment].size - self.position;
        let held = self.buffer.len();
        let wanted = bytes.min(rest as usize);
        if held < wanted {
            self.buffer.resize(wanted, 0);
            let read = disk.read_at(path, self.position + held as u64, &mut self.buffer[held..])?;
            self.buffer.truncate(held + read);
            self.traffic.read += read as u64;
        }
        Ok(())
    }
}
