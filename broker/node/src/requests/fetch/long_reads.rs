//! Gives a partition of a fetch more records from the disk than one read buffer holds, by reading
//! one buffer after the other.
//!
//! Invariant: all these records come from one segment, as in Kafka. They are dropped if that
//! segment is compacted or deleted meanwhile, because their aborted transactions may be gone too.

use std::time::Instant;

use ringlog_partition::slab::LogKey;
use ringlog_shard::buf::Slice;
use ringlog_storage::{FileId, ReadPlan};
use ringlog_store::{ColdRead, READ_BYTES_MAX, ReadPurpose, SegmentKey, within_a_read};
use ringlog_wire::batch::{BatchOutline, outlines};
use ringlog_wire::error::ErrorCode;

use crate::context::{Context, LogStore};

/// A read that may need several buffers.
#[derive(Debug)]
pub(super) struct LongRead {
    log_key: LogKey,
    file: FileId,
    /// The request for the latest buffer. Its limit is the number of bytes that are still wanted.
    purpose: ReadPurpose,
    slices: Vec<Slice>,
}

/// What follows the read of one buffer.
pub(super) enum LongReadProgress {
    Read(LongRead, Box<ColdRead>),
    Done(Result<Vec<Slice>, ErrorCode>),
}

impl LongRead {
    /// The state for a `first` read, unless one buffer is enough for it.
    pub fn of(first: &ColdRead) -> Option<LongRead> {
        let (.., bytes_max) = first.purpose.range()?;
        let file = first.file().filter(|_| bytes_max > READ_BYTES_MAX)?;
        Some(LongRead { log_key: first.log_key, file, purpose: first.purpose, slices: Vec::new() })
    }

    /// Plans the read behind the batch `last`, unless another such batch would not fit.
    fn next(&mut self, logs: &LogStore, last: &BatchOutline) -> Option<ColdRead> {
        let ReadPurpose::Fetch { from, upto, bytes_max, .. } = &mut self.purpose else {
            return None;
        };
        *from = last.offsets.end;
        *bytes_max = bytes_max.checked_sub(last.bytes.end).filter(|it| *it >= last.bytes.len())?;
        let plan = logs.get(self.log_key)?.partition().log.read(*from, *upto, *bytes_max, true);
        let plan =
            plan.ok().filter(|it| matches!(it, ReadPlan::Disk(it) if it.file == self.file))?;
        Some(ColdRead { log_key: self.log_key, purpose: self.purpose, plan: within_a_read(plan) })
    }

    /// Takes the `result` of the latest read. No further read starts after `deadline`.
    pub fn advance(
        mut self,
        cx: &Context<'_>,
        result: Result<Vec<Slice>, ErrorCode>,
        deadline: Instant,
    ) -> LongReadProgress {
        let is_first = self.slices.is_empty();
        if !is_first && cx.logs.is_retired(SegmentKey { log_key: self.log_key, file: self.file }) {
            return LongReadProgress::Done(Ok(Vec::new()));
        }
        let wanted = self.purpose.range().map_or(0, |(.., bytes_max)| bytes_max);
        let last = outlines(result.iter().flatten().map(|slice| &slice[..])).last();
        let Some(last) = last.filter(|it| it.bytes.end <= wanted) else {
            // If a later buffer has an error or a large batch, the next fetch begins with it.
            return LongReadProgress::Done(if is_first { result } else { Ok(self.slices) });
        };
        self.slices.extend(result.unwrap_or_default());
        match self.next(cx.logs, &last).filter(|_| cx.reactor.now() < deadline) {
            Some(next) => LongReadProgress::Read(self, Box::new(next)),
            None => LongReadProgress::Done(Ok(self.slices)),
        }
    }
}
