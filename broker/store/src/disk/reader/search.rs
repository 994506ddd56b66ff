//! Finds the first record at or after a time, step by step: index, segment, compressed batch.

use ringlog_partition::replica::read_error;
use ringlog_shard::JobQueue;
use ringlog_storage::{
    DiskReadPlan, OpenBatch, ReadError, ReadPlan, TimestampAndOffset, TimestampLookupStep,
    TimestampReadPlan,
};
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{BatchError, Codecs};

use super::{DiskReader, end_read};
use crate::context::Context;
use crate::files::read::{BlockingRead, ColdRead, ReadPurpose, ReadQueue};
use crate::message::{StoreEvent, StoreJob, StoreMessage};

/// The most compressed batches that a shard decompresses at once for timestamp searches.
const SEARCHES_MAX: usize = 2;

impl DiskReader {
    /// Asks the log where to look next for a time.
    pub fn search(&mut self, cx: &mut Context<'_, impl StoreMessage>, mut read: ColdRead) {
        let ReadPurpose::Offsets { request, at, target, from, upto } = read.purpose else { return };

        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        let found = match replica.partition.log.offset_for_timestamp(target, from, upto) {
            TimestampReadPlan::Found(response) => {
                Some((response.offset, response.timestamp, response.leader_epoch))
            }
            TimestampReadPlan::NotFound => None,
            TimestampReadPlan::Open(batch) => return self.search_batch(cx, read, batch),
            TimestampReadPlan::Disk(plan) => {
                read.plan = ReadPlan::Disk(plan);
                return self.start_read(cx, read);
            }
            TimestampReadPlan::Index(plan, from) => {
                read.purpose = ReadPurpose::Offsets { request, at, target, from, upto };
                read.plan = ReadPlan::Index(plan);
                return self.start_read(cx, read);
            }
        };
        cx.emit(StoreEvent::SearchDone { request, at, found });
    }

    /// Bytes for a search by time came.
    pub fn on_search_bytes_read(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        mut read: ColdRead,
        plan: &DiskReadPlan,
        raw: &[u8],
    ) {
        let ReadPurpose::Offsets { request, at, target, from, upto } = read.purpose else { return };
        let Some(replica) = cx.logs.get(read.log_key) else {
            return end_read(cx, read.purpose, Err(ErrorCode::NotLeaderOrFollower));
        };
        let log = &replica.partition.log;
        match log.finish_offset_for_timestamp(plan, target, from, upto, raw) {
            Ok(TimestampLookupStep::Found(response)) => {
                let found = Some((response.offset, response.timestamp, response.leader_epoch));
                cx.emit(StoreEvent::SearchDone { request, at, found });
            }
            Ok(TimestampLookupStep::Open(batch)) => self.search_batch(cx, read, batch),
            Ok(TimestampLookupStep::NotFound) => {
                cx.emit(StoreEvent::SearchDone { request, at, found: None })
            }
            Ok(TimestampLookupStep::Continue { from }) => {
                read.purpose = ReadPurpose::Offsets { request, at, target, from, upto };
                cx.emit(StoreEvent::Search(read));
            }
            Err(ReadError::NeedMore(plan)) => {
                read.plan = ReadPlan::Disk(plan);
                self.start_read(cx, read);
            }
            Err(ReadError::Continue { from }) => {
                read.purpose = ReadPurpose::Offsets { request, at, target, from, upto };
                cx.emit(StoreEvent::Search(read));
            }
            Err(ReadError::Stale) => cx.emit(StoreEvent::Search(read)),
            Err(error) => {
                self.corruptions.report(cx, read.log_key, &error);
                end_read(cx, read.purpose, Err(read_error(error)));
            }
        }
    }

    /// Decompresses a batch for a timestamp search. That can take seconds, so it runs neither on
    /// the shard nor on the ordered helper, which rolls the segments.
    pub fn search_batch(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        read: ColdRead,
        batch: OpenBatch,
    ) {
        if self.searches_running == SEARCHES_MAX {
            // The batch is dropped here, and read again when the search gets its turn.
            self.searches_waiting.push_back(read);
            return;
        }
        self.searches_running += 1;
        let job = move || BlockingRead::Searched(batch.search(&mut Codecs::new()));
        let queue = ReadQueue(JobQueue::Unordered);
        cx.spawn_unordered(move || StoreJob::Read(read, queue, job()));
    }

    /// A compressed batch was opened for a search by time.
    pub fn batch_searched(
        &mut self,
        cx: &mut Context<'_, impl StoreMessage>,
        mut read: ColdRead,
        found: Result<Result<TimestampAndOffset, i64>, BatchError>,
    ) {
        self.searches_running -= 1;
        let ReadPurpose::Offsets { request, at, target, upto, .. } = read.purpose else { return };
        match found {
            Ok(Ok(response)) => {
                let found = (response.offset, response.timestamp, response.leader_epoch);
                let found = (response.offset < upto).then_some(found);
                cx.emit(StoreEvent::SearchDone { request, at, found });
            }
            Ok(Err(from)) => {
                read.purpose = ReadPurpose::Offsets { request, at, target, from, upto };
                cx.emit(StoreEvent::Search(read));
            }
            // The batch is corrupt: its topic validates only headers, so it was stored unchecked.
            Err(_) => end_read(cx, read.purpose, Err(ErrorCode::CorruptMessage)),
        }
    }

    /// The next search that has waited to decompress a batch, if it may now.
    pub fn next_search(&mut self) -> Option<ColdRead> {
        (self.searches_running < SEARCHES_MAX).then(|| self.searches_waiting.pop_front())?
    }
}
