//! Finds the parts of the dirty segments in which nothing survives, so that a round reads them only
//! once. The further a cleaner is behind, the more of its log is like that.
//!
//! Invariant: a span has only batches that this round has read and verified while it mapped keys.

use std::collections::VecDeque;
use std::ops::Range;

use ringlog_wire::batch::BatchHeader;

use super::plan::CleaningPlan;

/// A large log gets longer spans rather than more than this many, besides one for each segment.
/// They then take less than 1 MiB of memory.
const SPANS_MAX: u64 = 8192;

/// Consecutive batches of one segment.
pub(super) struct BatchSpan {
    /// An index into the plan.
    segment: usize,
    pub positions: Range<u64>,
    pub offsets: Range<i64>,
    is_needed: bool,
}

/// The mapped part of a log, in order. After [`BatchSpans::keep_obsolete`], only what can be
/// skipped.
pub(super) struct BatchSpans {
    spans: VecDeque<BatchSpan>,
    span_bytes: u64,
}

impl BatchSpans {
    pub fn new(plan: &CleaningPlan, span_bytes_min: usize) -> BatchSpans {
        let log_bytes: u64 = plan.segments.iter().map(|it| it.size).sum();
        let span_bytes = (log_bytes / SPANS_MAX).max(span_bytes_min as u64);
        BatchSpans { spans: VecDeque::new(), span_bytes }
    }

    /// Adds the next batch. If it `is_needed`, its span is copied whatever the map says.
    pub fn push(&mut self, segment: usize, position: u64, header: &BatchHeader, is_needed: bool) {
        let positions = position..position + header.size() as u64;
        let offsets = header.base_offset..header.next_offset();
        if let Some(last) = self.spans.back_mut()
            && last.segment == segment
            && position - last.positions.start < self.span_bytes
        {
            last.positions.end = positions.end;
            last.offsets.end = offsets.end;
            last.is_needed |= is_needed;
        } else {
            self.spans.push_back(BatchSpan { segment, positions, offsets, is_needed });
        }
    }

    /// Forgets the spans that are needed, or that have the `latest` offset of a key.
    pub fn keep_obsolete(&mut self, latest: impl Iterator<Item = i64>) {
        for offset in latest {
            let index = self.spans.partition_point(|span| span.offsets.end <= offset);
            if let Some(span) = self.spans.get_mut(index) {
                span.is_needed = true;
            }
        }
        self.spans.retain(|span| !span.is_needed);
    }

    /// Whether the first span begins at this place.
    pub fn begins_at(&self, segment: usize, position: u64) -> bool {
        self.spans.front().is_some_and(|it| it.segment == segment && it.positions.start == position)
    }

    /// Takes the first span, if it begins at this place.
    pub fn take_at(&mut self, segment: usize, position: u64) -> Option<BatchSpan> {
        if self.begins_at(segment, position) { self.spans.pop_front() } else { None }
    }
}
