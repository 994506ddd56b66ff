//! One share partition on the shard that leads its partition: the state machine, the fetches that
//! wait for it, and its reads of the log.

use std::collections::VecDeque;
use std::ops::Range;

use ringlog_api::fetch::{FetchedPartition, RecordTier};
use ringlog_api::share_fetch::FetchBudget;
use ringlog_coordinators::share::letters::DeadLetter;
use ringlog_coordinators::share::partition::{
    AcquiredOffsets, AcquisitionLockHolder, DeliveryCounts, LogBatch, Refusal, SharePartition,
    SharePartitionContext,
};
use ringlog_coordinators::share::state::{ShareKey, StateRequest};
use ringlog_ids::ShardId;
use ringlog_metadata::group_config::ShareSettings;
use ringlog_metadata::{IsolationLevel, TopicPartition};
use ringlog_partition::slab::{LogKey, SharePartitionKey, ShareRequestKey};
use ringlog_partition::topics::PartitionLocation;
use ringlog_shard::buf::Slice;
use ringlog_shard::panics::{CaughtPanic, contain};
use ringlog_store::READ_BYTES_MAX;
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{BatchOutline, end_offset, outlines, parts_in};

use super::memory::ShareMemoryCharge;
use crate::context::Context;
use crate::message::event::{ShardEvent, ShareStateCaller};
use crate::message::share::{PartitionAcquisition, ShareMessage};
use crate::requests::fetch::PendingFetches;

/// The bytes of a visit's first read. A fetch counts records and not bytes, so it begins with a
/// small read, and doubles the size until it has enough.
const FIRST_READ_BYTES: usize = 64 << 10;
/// The most reads of one partition in one visit.
const READS_MAX: u32 = 16;
/// For how many milliseconds a share partition refuses requests after a panic. The same state will
/// probably panic again.
const BROKEN_MS: i64 = 30_000;
/// The answer of a share partition whose state machine has panicked.
pub const BROKEN: Refusal =
    (ErrorCode::UnknownServerError, "The share partition has had an internal error.");

/// An entry of a request on some shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ShareRequestEntryId {
    pub shard: ShardId,
    pub request: ShareRequestKey,
    pub entry: u32,
}

impl ShareRequestEntryId {
    /// Tells the request the result of its acknowledgements.
    pub fn acknowledged(self, cx: &mut Context<'_>, refusal: Option<Refusal>) {
        let ShareRequestEntryId { shard, request, entry } = self;
        cx.post(shard, ShareMessage::Acknowledged { request, entry, refusal }.into());
    }

    /// Tells the fetch that it is its turn.
    pub fn wake(self, cx: &mut Context<'_>) {
        let ShareRequestEntryId { shard, request, entry } = self;
        cx.post(shard, ShareMessage::Wake { request, entry }.into());
    }
}

/// How far a share partition is with its start.
pub enum ShareInitStage {
    /// It waits for its state from the share coordinator.
    Loading,
    /// It is new, and waits for the offset that `share.auto.offset.reset` chooses. `end` was the
    /// high watermark when that search began.
    Seeking { state_epoch: i32, end: i64 },
    /// It delivers records.
    Ready(Box<SharePartition>),
    /// It could not start, and tries again at the next tick. Fetches get this error meanwhile.
    /// Without one, they wait.
    Failed(Option<ErrorCode>),
    /// Its state machine has panicked. It is dropped at this time on the steady clock, in
    /// milliseconds, and the next fetch loads it again.
    Broken { until_ms: i64 },
}

impl ShareInitStage {
    /// The error that fetches get in this stage.
    pub fn error(&self) -> Option<ErrorCode> {
        match self {
            ShareInitStage::Failed(error) => *error,
            ShareInitStage::Broken { .. } => Some(BROKEN.0),
            _ => None,
        }
    }
}

/// The read that had to wait for the disk.
pub enum DiskRead {
    /// There is none.
    None,
    /// It is under way.
    Open,
    /// Its result serves the fetches of these offsets. It is dropped when it was not used for a
    /// tick.
    Done { offsets: Range<i64>, fetched: Box<FetchedPartition>, is_used: bool },
}

/// Why a share partition's dead letters have to wait.
#[derive(Debug, thiserror::Error)]
pub enum DeadLetterError {
    /// The settings do not allow the delivery, for this reason.
    #[error("{0}")]
    Blocked(String),
    #[error("the topic {topic} is being created")]
    Creating { topic: String },
    #[error("the topic {topic} cannot be created: {why}")]
    NotCreated { topic: String, why: String },
    #[error("the topic is gone")]
    TopicGone,
    #[error("the records cannot be read yet")]
    NotReadableYet,
    #[error("the records cannot be read: {0}")]
    Read(ErrorCode),
    #[error("{topic}-{index} answers {error}")]
    Write { topic: String, index: i32, error: ErrorCode },
}

/// How far a share partition is with its dead letters.
pub enum DeadLetterState {
    /// No letter is due.
    Idle,
    /// It is in the shard's queue, or its batch is under way.
    Busy,
    /// It waits for the disk, for records to copy.
    Reading,
    /// It tries again at the next tick.
    Paused(DeadLetterError),
}

/// One share partition.
pub struct LocalSharePartition {
    /// The key under which the shard keeps it.
    pub key: SharePartitionKey,
    pub name: ShareKey,
    /// The partition's log.
    pub log_key: LogKey,
    pub leader_epoch: i32,
    /// The group's settings at the last request.
    pub settings: ShareSettings,
    pub stage: ShareInitStage,
    /// The fetches that wait for records. Only the first may acquire them.
    pub queue: VecDeque<ShareRequestEntryId>,
    /// Whether the first fetch was woken, and has not visited since.
    pub is_woken: bool,
    /// Whether some fetch in the queue waits only while [`LocalSharePartition::may_have_backlog`]
    /// holds.
    pub is_backlog_awaited: bool,
    /// The acknowledgements that wait for the write with this number, in ascending order.
    pub unconfirmed: VecDeque<(u64, ShareRequestEntryId)>,
    pub disk_read: DiskRead,
    /// Whether the last request to the share coordinator has found it unavailable. Then only a tick
    /// begins a write.
    pub is_stalled: bool,
    /// When the last fetch has visited, on the steady clock, in milliseconds.
    pub visited_ms: i64,
    pub dead_letter_state: DeadLetterState,
    /// Why its dead letters have last failed, and at how many ticks in a row.
    pub dead_letter_error: Option<(String, u32)>,
    /// The offsets of the letters in the last batch, if the dead-letter topic found that too large.
    pub oversized_letters: Vec<i64>,
    /// Its memory counts for the client whose fetch has loaded it.
    pub memory: ShareMemoryCharge,
}

impl LocalSharePartition {
    /// The partition.
    pub fn of(&self) -> TopicPartition {
        TopicPartition { topic: self.name.topic, index: self.name.partition }
    }

    /// Asks the share coordinator for the state.
    pub fn load(&mut self, cx: &mut Context<'_>) {
        self.stage = ShareInitStage::Loading;
        self.ask(cx, StateRequest::Read { leader_epoch: self.leader_epoch });
    }

    /// Sends the changes to the share coordinator, unless a write is under way.
    pub fn write(&mut self, cx: &mut Context<'_>) {
        let epoch = self.leader_epoch;
        if let Some(state) = self.call(cx, |machine, _| machine.begin_write(epoch)).flatten() {
            self.ask(cx, StateRequest::Write(state));
        }
    }

    fn ask(&self, cx: &mut Context<'_>, request: StateRequest) {
        cx.emit(ShardEvent::AskShareState(
            ShareStateCaller::Partition(self.key),
            self.name.clone(),
            request,
        ));
    }

    /// Runs `change` on the state machine, if that is ready.
    pub fn run<T>(
        &mut self,
        cx: &mut Context<'_>,
        tally: &mut DeliveryCounts,
        change: impl FnOnce(&mut SharePartition, &mut SharePartitionContext<'_>) -> T,
    ) -> Option<T> {
        let now_ms = cx.reactor.steady_ms();
        self.call(cx, |machine, settings| {
            change(machine, &mut SharePartitionContext { now_ms, settings, tally })
        })
    }

    /// Calls the state machine. Returns `None` if that is not ready, or panics.
    pub fn call<T>(
        &mut self,
        cx: &mut Context<'_>,
        call: impl FnOnce(&mut SharePartition, &ShareSettings) -> T,
    ) -> Option<T> {
        let ShareInitStage::Ready(machine) = &mut self.stage else { return None };
        let outcome = contain(|| call(machine, &self.settings));
        outcome.inspect_err(|why| self.panicked(cx, why)).ok()
    }

    /// Begins to deliver, with the state machine that `make` returns.
    pub fn start(&mut self, cx: &mut Context<'_>, make: impl FnOnce() -> SharePartition) {
        match contain(make) {
            Ok(machine) => self.stage = ShareInitStage::Ready(Box::new(machine)),
            Err(why) => self.panicked(cx, &why),
        }
    }

    /// Discards the state machine, and fails the requests that wait for it.
    fn panicked(&mut self, cx: &mut Context<'_>, panic: &CaughtPanic) {
        let now_ms = cx.reactor.steady_ms();
        cx.shared.status.lock().internal_errors.add(cx.reactor.now());
        let topic = cx.metadata.topics.with_id(self.name.topic).map_or("", |it| &it.name.name);
        let group: String = self.name.group.chars().take(200).collect();
        let why = &panic.message;
        let line = "internal error in a share partition. Please report this";
        tracing::error!(group, topic, partition = self.name.partition, why, "{line}");
        self.stage = ShareInitStage::Broken { until_ms: now_ms + BROKEN_MS };
        for (_, entry_id) in self.unconfirmed.drain(..) {
            entry_id.acknowledged(cx, Some(BROKEN));
        }
        self.wake_first(cx);
    }

    /// Whether loading the state again would lose nothing.
    pub fn is_at_rest(&self) -> bool {
        matches!(&self.stage, ShareInitStage::Ready(machine) if machine.is_at_rest())
            && matches!(self.dead_letter_state, DeadLetterState::Idle | DeadLetterState::Paused(_))
    }

    /// Takes a fetch out of the queue.
    pub fn leave(&mut self, shard: ShardId, request: ShareRequestKey) {
        if let Some(at) =
            self.queue.iter().position(|it| (it.shard, it.request) == (shard, request))
        {
            self.queue.remove(at);
            self.is_woken &= at > 0;
        }
    }

    /// Wakes the first fetch in the queue, if there are records or an error for it. Wakes all
    /// fetches if one of them waits for a backlog that does not exist.
    pub fn wake_first(&mut self, cx: &mut Context<'_>) {
        if self.is_backlog_awaited && !self.may_have_backlog(cx) {
            self.is_backlog_awaited = false;
            for entry_id in &self.queue {
                entry_id.wake(cx);
            }
        } else if let Some(&first) = self.queue.front()
            && !self.is_woken
            && (self.stage.error().is_some() || self.next_offset(cx).is_some())
        {
            self.is_woken = true;
            first.wake(cx);
        }
    }

    /// Whether the log may have records to deliver, once the state is loaded and they are read.
    pub fn may_have_backlog(&mut self, cx: &mut Context<'_>) -> bool {
        match &self.stage {
            ShareInitStage::Failed(_) | ShareInitStage::Broken { .. } => false,
            ShareInitStage::Ready(machine) if machine.has_started() => {
                matches!(self.disk_read, DiskRead::Open) || self.next_offset(cx).is_some()
            }
            _ => !self.is_stalled,
        }
    }

    /// The offset from which records can be delivered now, if there is one.
    fn next_offset(&mut self, cx: &mut Context<'_>) -> Option<i64> {
        let end =
            cx.logs.get(self.log_key)?.partition().readable_offset(self.settings.isolation_level);
        let must_wait = matches!(self.disk_read, DiskRead::Open) || self.awaits_deletion(cx);
        self.call(cx, SharePartition::next_offset)?.filter(|next| *next < end && !must_wait)
    }

    /// Whether the group has unfinished records that [may come
    /// back](LocalSharePartition::may_come_back). It can neither deliver nor skip them.
    fn awaits_deletion(&self, cx: &mut Context<'_>) -> bool {
        let ShareInitStage::Ready(it) = &self.stage else { return false };
        self.may_come_back(cx, it.in_flight().start)
    }

    /// Whether DeleteRecords has removed the record at `offset` here, but a crash or an election
    /// could still undo that.
    pub fn may_come_back(&self, cx: &mut Context<'_>, offset: i64) -> bool {
        if cx.logs.get(self.log_key).is_none_or(|it| offset >= it.partition().requested_log_start())
        {
            return false;
        }
        cx.logs.get_mut(self.log_key).is_some_and(|log| {
            let metadata = cx.metadata.image.partition(self.name.topic, self.name.partition);
            log.partition_mut().may_undo_deletion(metadata.map_or(&[], |it| &it.elr[..]))
        })
    }

    /// A read from the disk that began at offset `from` has ended.
    pub fn read_done(&mut self, from: i64, fetched: Box<FetchedPartition>) {
        let end = end_offset(fetched.slices.iter().map(|slice| &slice[..]));
        self.disk_read = match end.or((!fetched.error.is_none()).then_some(from + 1)) {
            Some(end) => DiskRead::Done { offsets: from..end, fetched, is_used: true },
            None => DiskRead::None,
        };
    }

    /// Acquires records for a fetch, as far as they are in memory. Returns whether anything has
    /// changed, so that the next fetch may find something new.
    pub fn deliver(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &mut PendingFetches,
        tally: &mut DeliveryCounts,
        holder: &AcquisitionLockHolder,
        budget: &mut FetchBudget,
        portion: &mut PartitionAcquisition,
    ) -> bool {
        if self.awaits_deletion(cx) {
            return false;
        }
        let log_start = cx.logs.get(self.log_key).map_or(0, |it| it.partition().earliest_offset());
        self.run(cx, tally, |machine, _| machine.skip_to(log_start));
        let mut previous = None;
        for reads in 0..READS_MAX {
            let Some(from) = self.next_offset(cx) else { return reads > 0 };
            if previous.replace(from) == Some(from) {
                // The read had nothing. An event of the log or the next tick wakes the fetch.
                return reads > 1;
            } else if from < portion.sent_to {
                budget.demand.records = 0;
            }
            if budget.is_full() {
                break;
            }
            let bytes_max = (FIRST_READ_BYTES << reads).min(READ_BYTES_MAX);
            let Some(mut fetched) = self.read(cx, fetches, budget, from, bytes_max) else {
                continue;
            };
            if fetched.error == ErrorCode::OffsetOutOfRange {
                // The log start has moved during a read. The next visit skips to it.
                continue;
            } else if !fetched.error.is_none() {
                portion.error = fetched.error;
                break;
            }
            // A read from the bucket lists aborted transactions at every isolation level.
            fetched.aborted.retain(|_| self.settings.isolation_level == IsolationLevel::Committed);
            fetched.aborted.sort_unstable_by_key(|txn| (txn.producer_id, txn.last_offset));
            let mut is_cut = false;
            let batches = batches(&fetched, from, *budget, &mut is_cut);
            let ran = self.run(cx, tally, |machine, turn| {
                let demand = &mut budget.demand;
                machine.acquire(turn, holder, demand, from, batches, &mut portion.acquired);
            });
            if ran.is_none() {
                break;
            }
            let bytes = take_batches(&fetched.slices, from, portion);
            budget.has_records |= bytes > 0;
            budget.bytes_missing = budget.bytes_missing.saturating_sub(bytes);
            budget.bytes_left = if is_cut && budget.has_records {
                0
            } else {
                budget.bytes_left.saturating_sub(bytes)
            };
            self.count(cx, &fetched, bytes as u64);
        }
        true
    }

    /// Reads for a fetch, and notes in its budget whether it waits for a disk or a bucket.
    fn read(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &mut PendingFetches,
        budget: &mut FetchBudget,
        from: i64,
        bytes_max: usize,
    ) -> Option<FetchedPartition> {
        let may_wait = budget.may_read_disk();
        let fetched = self.read_log(cx, fetches, may_wait, from, bytes_max);
        budget.awaits_disk |= match &fetched {
            Some(fetched) => fetched.tiered == RecordTier::Awaited && budget.is_slow,
            None => may_wait,
        };
        fetched
    }

    /// The batches from `from` on. Returns `None` if they have to be read from the disk first. With
    /// `may_wait`, that read begins, unless another one is under way.
    pub fn read_log(
        &mut self,
        cx: &mut Context<'_>,
        fetches: &mut PendingFetches,
        may_wait: bool,
        from: i64,
        bytes_max: usize,
    ) -> Option<FetchedPartition> {
        if let DiskRead::Done { offsets, fetched, is_used } = &mut self.disk_read
            && offsets.contains(&from)
        {
            *is_used = true;
            let fetched = FetchedPartition::clone(fetched);
            if !fetched.error.is_none() {
                self.disk_read = DiskRead::None;
            }
            return Some(fetched);
        }
        let isolation = self.settings.isolation_level;
        let waiter = (may_wait && !matches!(self.disk_read, DiskRead::Open)).then_some(self.key);
        let fetched =
            fetches.read_for_share(cx, waiter, self.of(), self.log_key, from, bytes_max, isolation);
        if fetched.is_none() && waiter.is_some() {
            self.disk_read = DiskRead::Open;
        }
        fetched
    }

    /// The first `count` dead letters that can be written now. Returns `None` if the state machine
    /// or the log is not ready.
    pub fn letters(&mut self, cx: &mut Context<'_>, count: usize) -> Option<Vec<DeadLetter>> {
        let log_end = cx.logs.get(self.log_key)?.partition().log.end_offset();
        self.call(cx, |machine, settings| machine.letters(settings, count, log_end))
    }

    /// Lets dead letters that have failed, or whose read has found nothing, be tried again.
    pub fn retry_dead_letters(&mut self) {
        match std::mem::replace(&mut self.dead_letter_state, DeadLetterState::Idle) {
            DeadLetterState::Busy => self.dead_letter_state = DeadLetterState::Busy,
            DeadLetterState::Idle | DeadLetterState::Reading => {}
            DeadLetterState::Paused(why) => {
                let ticks = self.dead_letter_error.take().map_or(0, |(_, ticks)| ticks);
                self.dead_letter_error = Some((why.to_string(), ticks.saturating_add(1)));
            }
        }
    }

    /// Adds delivered bytes to the metrics.
    fn count(&self, cx: &mut Context<'_>, fetched: &FetchedPartition, bytes: u64) {
        cx.topic_counts(PartitionLocation::Leader(self.log_key), self.name.topic).bytes_out +=
            bytes;
        cx.counters.traffic.bytes_out += bytes;
        if let Some(partition) = cx.logs.get(self.log_key).map(|log| log.topic_partition()) {
            cx.count_partition_request(partition, bytes, false);
        }
        if fetched.tiered == RecordTier::Bucket {
            cx.counters.tier_reads.served_bytes += bytes;
        }
    }
}

/// The outlines of the batches that have offsets from `from` on.
fn outlines_from(slices: &[Slice], from: i64) -> impl Iterator<Item = BatchOutline> {
    outlines(slices.iter().map(|slice| &slice[..])).skip_while(move |it| it.offsets.end <= from)
}

/// The batches from `from` on, as far as they fit into the response. `is_cut` is set when one does
/// not fit. The aborted transactions must be sorted by producer and offset.
fn batches<'a>(
    fetched: &'a FetchedPartition,
    from: i64,
    budget: FetchBudget,
    is_cut: &'a mut bool,
) -> impl Iterator<Item = LogBatch> + 'a {
    let mut start = None;
    let fitting = outlines_from(&fetched.slices, from).take_while(move |batch| {
        let is_first = start.is_none() && !budget.has_records;
        let bytes = batch.bytes.end - *start.get_or_insert(batch.bytes.start);
        *is_cut = !is_first && bytes > budget.bytes_left;
        !*is_cut
    });
    fitting.map(|BatchOutline { offsets, has_data, transaction, .. }| {
        let is_aborted = transaction.is_some_and(|producer_id| {
            let aborted = &fetched.aborted;
            let at = aborted.partition_point(|it| {
                (it.producer_id, it.last_offset) < (producer_id, offsets.start)
            });
            aborted
                .get(at)
                .is_some_and(|it| it.producer_id == producer_id && it.first_offset < offsets.end)
        });
        LogBatch { offsets, is_deliverable: has_data && !is_aborted }
    })
}

/// Adds the batches from `from` on that have acquired offsets to the portion. Returns their bytes.
fn take_batches(slices: &[Slice], from: i64, portion: &mut PartitionAcquisition) -> usize {
    let mut acquired: &[AcquiredOffsets] = &portion.acquired;
    let mut taken: Vec<Range<usize>> = Vec::new();
    for batch in outlines_from(slices, from) {
        let passed = acquired.partition_point(|it| it.offsets.end <= batch.offsets.start.max(from));
        acquired = &acquired[passed..];
        let Some(next) = acquired.first() else { break };
        if next.offsets.start < batch.offsets.end {
            portion.sent_to = batch.offsets.end;
            match taken.last_mut() {
                Some(last) if last.end == batch.bytes.start => last.end = batch.bytes.end,
                _ => taken.push(batch.bytes),
            }
        }
    }
    for range in &taken {
        let parts = parts_in(slices, range.clone());
        portion.slices.extend(parts.map(|(slice, part)| slice.slice(part)));
    }
    taken.iter().map(Range::len).sum()
}
