//! The log's side of compaction: it decides when a round of the [cleaner](crate::cleaner) is due,
//! and installs the cleaned segments.
//!
//! Invariants: no segment is retired during a round, although the log start offset may move. A
//! cleaned segment gets a new [`FileId`](crate::FileId), so plans, handles and indexes of the
//! segments that it replaces are stale, whatever their file's name is.

use std::ops::Range;
use std::path::PathBuf;

use ringlog_ids::WallTime;

use super::{FailedOperation, Log, LogFailure};
use crate::cleaner::plan::{LastBatch, SourceSegment};
use crate::cleaner::{CleaningPlan, SegmentSwap};
use crate::ops::{ChunkAllocator, DiskError};
use crate::segment::{AbortedTxnIndex, LazyIndexes, Segment};
use crate::tail::TailCache;

/// How far a log is compacted.
#[derive(Debug, Default)]
pub(super) struct CleaningState {
    /// The first offset that no round has mapped; 0 if unknown.
    pub offset: i64,
    pub is_running: bool,
    /// Counts the swaps since the log was opened.
    pub swaps: u64,
    /// The ends of the gaps that readers may skip although compaction does not explain them.
    pub accepted_gaps: Vec<i64>,
}

impl<M: ChunkAllocator> Log<M> {
    /// The log is compacted below this offset: its line in `cleaner-offset-checkpoint`, or 0.
    pub fn cleaner_offset(&self) -> i64 {
        self.cleaning.offset
    }

    /// The size of the segments that are not wholly compacted, including the active one.
    pub fn dirty_bytes(&self) -> u64 {
        let first = self.segment_for(self.cleaning.offset.max(self.local_start));
        self.segments.range(first..).map(|it| it.size).sum()
    }

    /// Whether a round is in progress. During a round, the log must not be closed, truncated,
    /// reopened or removed.
    pub fn is_cleaning(&self) -> bool {
        self.cleaning.is_running
    }

    /// The offsets that a round could map now: whole sealed segments, below the last stable offset
    /// and older than `min.compaction.lag.ms`.
    fn cleanable(&self, wall_time: WallTime, high_watermark: i64) -> Range<i64> {
        let start = self.cleaning.offset.max(self.local_start);
        let stable = self.last_stable_offset(high_watermark);
        let lag_ms = self.config.compaction.lag_ms_min;
        let is_uncleanable = |&index: &usize| {
            let segment = &self.segments[index];
            segment.writer.is_some()
                || self.segment_end(index) > stable
                || (lag_ms > 0
                    && segment.largest_timestamp() > wall_time.millis().saturating_sub(lag_ms))
        };
        let end = (self.segment_for(start)..self.segments.len()).find(is_uncleanable);
        start..self.segments[end.expect("the active segment has a writer")].base_offset
    }

    /// The dirty share of the log's cleanable bytes, if a round is due: the share is above
    /// `min.cleanable.dirty.ratio`, or a dirty segment is older than `max.compaction.lag.ms`.
    pub fn needs_cleaning(&self, wall_time: WallTime, high_watermark: i64) -> Option<f64> {
        if !self.config.cleanup.compact || self.failure.is_some() || self.cleaning.is_running {
            return None;
        }
        let dirty = self.cleanable(wall_time, high_watermark);
        let first = self.segment_for(dirty.start);
        let end = self.segment_for(dirty.end);
        let is_busy = |segment: &Segment<M::Chunk>| {
            segment.writer.is_some() || self.pending.iter().any(|op| op.file == segment.file)
        };
        // Expired segments are deleted first, or back-to-back rounds would keep them forever.
        if dirty.is_empty() || self.is_retiring() || self.segments.range(..end).any(is_busy) {
            return None;
        }
        // As in Kafka, a partly cleaned segment counts on both sides.
        let clean = self.segments.iter().take_while(|it| it.base_offset < dirty.start);
        let clean_bytes: u64 = clean.map(|it| it.size).sum();
        let dirty_bytes: u64 = self.segments.range(first..end).map(|it| it.size).sum();
        let ratio = dirty_bytes as f64 / (clean_bytes + dirty_bytes).max(1) as f64;
        let config = &self.config.compaction;
        let overdue = 1..wall_time.millis().saturating_sub(config.lag_ms_max);
        let is_overdue = self.segments.range(first..self.segments.len() - 1).any(|segment| {
            overdue.contains(&segment.first_timestamp)
                || overdue.contains(&segment.max_timestamp.timestamp)
        });
        (dirty_bytes > 0 && (is_overdue || ratio > config.dirty_ratio_min)).then_some(ratio)
    }

    /// Begins a round, if one is due. It lasts until [`Log::end_cleaning`].
    pub fn begin_cleaning(
        &mut self,
        wall_time: WallTime,
        high_watermark: i64,
    ) -> Option<CleaningPlan> {
        self.needs_cleaning(wall_time, high_watermark)?;
        self.cleaning.is_running = true;
        let segments = self.segments.iter().enumerate().map(|(index, segment)| SourceSegment {
            offsets: segment.base_offset..self.segment_end(index),
            size: segment.size,
            modified_ms: segment.modified_ms,
            aborted: segment.aborted().map(<[_]>::to_vec),
        });
        let producers = self.producers.iter().map(|(id, entry)| match entry.last() {
            Some(batch) => (id, LastBatch::Data { last_offset: batch.last_offset }),
            None => (id, LastBatch::Marker { epoch: entry.epoch }),
        });
        Some(CleaningPlan {
            dir: self.dir.clone(),
            config: self.config.clone(),
            wall_time,
            dirty: self.cleanable(wall_time, high_watermark),
            segments: segments.collect(),
            producers: producers.collect(),
            keeps_tombstones: false,
        })
    }

    /// Whether [`SegmentSwap::run`] may be called now. If not, the log has to be flushed first: run
    /// its ops and ask again.
    ///
    /// Data read from a file that was opened after [`SegmentSwap::run`] began must not be passed to
    /// the log before [`Log::finish_swap`].
    pub fn begin_swap(&mut self, swap: &SegmentSwap) -> bool {
        assert!(self.cleaning.is_running, "a swap belongs to a round");
        if self.end - self.unflushed_messages() < swap.needs_flushed {
            self.flush();
        }
        self.flushed >= swap.needs_flushed
    }

    /// Applies the result of [`SegmentSwap::run`]. [`Log::take_deleted_files`] then returns the old
    /// files.
    ///
    /// # Errors
    /// The swap's error. The files then match neither the old segments nor the new one, so the log
    /// has failed, and none of its files may be opened until it is reopened.
    pub fn finish_swap(
        &mut self,
        swap: &SegmentSwap,
        deleted: Result<Vec<PathBuf>, DiskError>,
    ) -> Result<(), DiskError> {
        let base_offset = swap.offsets.start;
        self.cleaning.swaps += 1;
        self.removals.delayed.extend(deleted.inspect_err(|&error| {
            let operation = FailedOperation::ReplaceFiles;
            self.failure.get_or_insert(LogFailure { operation, base_offset, error });
        })?);
        let first = self.segment_for(base_offset);
        let cleaned = Segment {
            size: swap.size,
            indexes: LazyIndexes::OnDisk,
            aborted: if swap.has_aborted {
                AbortedTxnIndex::OnDisk
            } else {
                AbortedTxnIndex::Loaded(Vec::new())
            },
            max_timestamp: swap.max_timestamp,
            first_timestamp: swap.first_timestamp,
            modified_ms: swap.modified_ms,
            has_snapshot: self.segments[first].has_snapshot,
            tail: TailCache::closed(swap.size),
            writer: None,
            ..Segment::empty(self.new_file(), base_offset, self.config.segment_index_bytes)
        };
        let old = self.segments.drain(first..first + swap.replaced.len());
        let is_as_planned = old.map(|it| it.base_offset).eq(swap.replaced.iter().copied());
        assert!(is_as_planned, "segments stay during a round");
        self.segments.insert(first, cleaned);
        Ok(())
    }

    /// Ends the round; `cleaned_to` is `None` if it was abandoned. Ask for ops afterwards: segments
    /// may wait to be retired.
    pub fn end_cleaning(&mut self, cleaned_to: Option<i64>) {
        self.cleaning.is_running = false;
        self.cleaning.offset = cleaned_to.unwrap_or(self.cleaning.offset);
    }
}
