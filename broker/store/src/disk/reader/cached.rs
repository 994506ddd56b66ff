//! Reads of records go through the [read cache](crate::files::read_cache). A read is served
//! from the cache, or waits for a disk read of the same bytes that is in flight, or goes to the
//! disk itself. Every disk read fills the cache.
//!
//! A consumer counts as sequential when it finds its records in the cache, or asks for the records
//! just behind a cached run. The disk then reads the next run while this one is being sent.

use std::io;

use ringlog_dirs::scheduler::IoClass;
use ringlog_shard::buf::{CHUNK_SIZES, ReadBuf};
use ringlog_storage::{DiskReadPlan, ReadError, ReadPlan};
use ringlog_wire::batch::parts_in;

use super::{DiskReader, end_read, is_in_backlog, read_handle};
use crate::caches;
use crate::context::Context;
use crate::files::read::{ColdRead, READ_BYTES_MAX, ReadPurpose, ReadRecipient, within_a_read};
use crate::files::read_cache::{CachedBatchesEnd, RunSlices, SegmentKey, SegmentOffset};
use crate::message::StoreMessage;

/// The most reads that wait for one disk read. Further fetches try again later. Without a limit,
/// the reads of abandoned fetches would pile up behind a disk that hangs.
const WAITING_MAX: usize = 1024;

/// A disk read of records that is in flight.
#[derive(Debug)]
pub struct SharedRead {
    /// The position in the file where the read ends.
    end_position: u64,
    /// The other reads that want records from the same range.
    waiting: Vec<ColdRead>,
}

impl SharedRead {
    /// A read of `plan` that no other read waits for yet.
    pub fn of(plan: &DiskReadPlan) -> SharedRead {
        SharedRead { end_position: plan.at + plan.bytes as u64, waiting: Vec::new() }
    }
}

impl DiskReader {
    /// Ends `read` with records from the cache, or lets it wait for a disk read that is in flight.
    /// Returns the read if it needs a disk read of its own.
    pub fn share(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
    ) -> Option<ColdRead> {
        let Some(start) = read.start() else { return Some(read) };
        if let Some(ahead) = serve_from_cache(cx, &read) {
            self.read_ahead(cx, &read, ahead);
            return None;
        }
        let ReadPlan::Disk(plan) = &read.plan else { return Some(read) };
        let Some(shared) = self.in_flight_for(start, plan) else { return Some(read) };
        if shared.waiting.len() < WAITING_MAX {
            shared.waiting.push(read);
        } else {
            end_read(cx, read.purpose, Ok(Vec::new()));
        }
        None
    }

    /// The disk read in flight that is likely to find the records at `start`.
    fn in_flight_for(
        &mut self,
        start: SegmentOffset,
        plan: &DiskReadPlan,
    ) -> Option<&mut SharedRead> {
        let (key, shared) =
            self.in_flight.range_mut(start.segment.at(i64::MIN)..=start).next_back()?;
        (*key == start || plan.position() < shared.end_position).then_some(shared)
    }

    /// Reads the run at offset `next` into the cache, unless that would delay other disk work.
    fn read_ahead(&mut self, cx: &mut Context<'_, impl StoreMessage>, read: &ColdRead, next: i64) {
        let (ReadPurpose::Fetch { upto, bytes_max, .. }
        | ReadPurpose::Push { upto, bytes_max, .. }) = read.purpose
        else {
            return;
        };
        let is_idle = cx.disk.dirs[cx.logs.dir_of(read.log_key)]
            .scheduler
            .is_free(cx.reactor.now(), IoClass::Read);
        if !is_idle || !may_read_ahead(cx) || cx.is_stopping {
            return;
        }
        let Some(replica) = cx.logs.get(read.log_key) else { return };
        let plan = replica.partition.log.read(next, upto, bytes_max, true).map(within_a_read);
        // The first read of another segment opens it.
        let Ok(ReadPlan::Disk(plan)) = plan else { return };
        let Some(file) = read_handle(cx, read.log_key, plan.file) else { return };
        let start = SegmentKey { log_key: read.log_key, file: plan.file }.at(next);
        let plan = sequential_plan(cx, start, plan);
        if cx.disk.read_cache.find(start).is_none()
            && !is_in_backlog(cx, read.log_key, &plan)
            && self.in_flight_for(start, &plan).is_none()
            && let Some(buffer) = self.read_buffer(cx, plan.bytes)
        {
            self.read_file(cx, ReadRecipient::Ahead(start, plan.clone()), &file, &plan, buffer);
        }
    }

    /// A read on the ring has ended.
    pub fn read_done(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        by: ReadRecipient,
        result: io::Result<ReadBuf>,
    ) {
        let shared = by.start().and_then(|start| self.in_flight.remove(&start));
        match (by, result) {
            (ReadRecipient::Request(read), Ok(buffer)) => self.request_read(cx, read, vec![buffer]),
            (ReadRecipient::Request(read), Err(error)) => self.read_failed(cx, &read, &error),
            // Errors are not reported here. The fetch that repeats this read will get them.
            (ReadRecipient::Ahead(start, plan), Ok(buffer)) => {
                drop(keep(cx, start, &plan, vec![buffer]))
            }
            (ReadRecipient::Ahead(..), Err(_)) => {}
        }
        for read in shared.into_iter().flat_map(|shared| shared.waiting) {
            self.read_again(cx, read);
        }
    }

    /// Serves `read` from the `buffers` that were read for it, and caches them.
    pub(super) fn request_read(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        buffers: Vec<ReadBuf>,
    ) {
        let ReadPlan::Disk(plan) = &read.plan.clone() else { unreachable!("it read the disk") };
        let Some(start) = read.start() else {
            return self.on_search_bytes_read(cx, read, plan, &buffers[0]);
        };
        let is_sequential = cx.disk.read_cache.continued(start).is_some();
        if let Err(error) = keep(cx, start, plan, buffers) {
            return self.nothing_found(cx, read, error);
        }
        match serve_from_cache(cx, &read) {
            Some(ahead) if is_sequential => self.read_ahead(cx, &read, ahead),
            Some(_) => {}
            // The segment was deleted meanwhile.
            None => self.read_again(cx, read),
        }
    }
}

/// Improves the `plan` of a read that continues a cached run. The read can begin exactly at its
/// first batch, while the index points to an earlier one. And it may fill its buffer, because the
/// consumer is likely to come back for the rest.
pub fn sequential_plan(
    cx: &mut Context<'_, impl StoreMessage>,
    start: SegmentOffset,
    plan: DiskReadPlan,
) -> DiskReadPlan {
    let Some(end) = cx.disk.read_cache.continued(start) else { return plan };
    let buffer_bytes = CHUNK_SIZES.into_iter().find(|size| *size >= plan.bytes);
    let bytes = buffer_bytes.filter(|_| may_read_ahead(cx)).unwrap_or(plan.bytes);
    plan.continuing(end.position, end.offset, bytes).unwrap_or(plan)
}

fn may_read_ahead(cx: &mut Context<'_, impl StoreMessage>) -> bool {
    cx.disk.read_cache.may_read_ahead(cx.reactor.pool().budget_bytes())
}

/// Ends `read` if the cache has its records. Returns the offset from which to read ahead.
fn serve_from_cache(cx: &mut Context<'_, impl StoreMessage>, read: &ColdRead) -> Option<i64> {
    let start = read.start()?;
    let (_, upto, bytes_max) = read.purpose.range()?;
    // A read may have waited since its plan was made.
    if cx.logs.is_retired(start.segment) {
        return None;
    }
    // A fetch that wants more than one buffer asks again.
    let bytes_max = bytes_max.min(READ_BYTES_MAX);
    // Records that come back from spare memory take the same room as those from the disk.
    if cx.disk.read_cache.is_in_spare_memory(start) && !caches::may_hold_read(cx, bytes_max) {
        end_read(cx, read.purpose, Ok(Vec::new()));
        return Some(start.offset);
    }
    let mut hit = cx.disk.read_cache.read(cx.reactor.pool(), start, upto, bytes_max)?;
    if let Some(replica) = cx.logs.get(read.log_key).filter(|_| hit.next == hit.ahead) {
        let left = bytes_max.saturating_sub(hit.slices.iter().map(|slice| slice.len()).sum());
        hit.slices.extend(replica.partition.log.read_rest(
            start.segment.file,
            hit.next,
            upto,
            left,
        ));
    }
    end_read(cx, read.purpose, Ok(hit.slices));
    Some(hit.ahead)
}

/// Lets the log verify all batches in `buffers`, which were read for `plan`, and caches them.
fn keep(
    cx: &mut Context<'_, impl StoreMessage>,
    start: SegmentOffset,
    plan: &DiskReadPlan,
    buffers: Vec<ReadBuf>,
) -> Result<(), ReadError> {
    let from = start.offset;
    let log = &cx.logs.get(start.segment.log_key).ok_or(ReadError::Stale)?.partition.log;
    let found = match &buffers[..] {
        [buffer] => log.finish_read(plan, from, i64::MAX, usize::MAX, true, buffer)?,
        several => log.finish_large_read(plan, from, several)?,
    };
    let end =
        CachedBatchesEnd { offset: found.next_offset, position: plan.at + found.range.end as u64 };
    let read = RunSlices::from_iter(buffers.into_iter().map(ReadBuf::freeze));
    let batches = parts_in(&read, found.range).map(|(slice, part)| slice.slice(part));
    cx.disk.read_cache.insert(cx.reactor.pool(), start, batches.collect(), end);
    Ok(())
}
