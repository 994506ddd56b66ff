//! A share partition: the delivery state of one partition's records for one share group.
//!
//! ```text
//!                 ┌──── release, or the lock runs out ────┐
//!                 ▼                                       │
//! new record ─► Available ─── acquire, and count it ─► Acquired ─── accept ─► Acknowledged
//!                                                         │
//!          reject, or a release at the delivery limit     └─────────────────► Archived
//! ```
//!
//! If the group has a dead-letter topic, a record is *Archiving* before it is archived, until its
//! dead letter is written (KIP-1191).
//!
//! Records below the *start offset* are done, and records from the *end offset* on were never
//! delivered. The offsets in between are *in flight*. They are kept as runs of offsets that have
//! the same state.
//!
//! Invariants:
//! - S1. A record has at most one holder, and only that member can acknowledge it.
//! - S2. The start offset passes a record only when it is done, or when the log no longer has it.
//! - S3. A released record is delivered again only after its delivery count is stored. So a crash
//!   forgets only the deliveries that were still locked.
//! - S4. An acknowledgement is confirmed only after it is stored. At most one write is under way,
//!   and it carries all changes that are not known to be stored.
//! - S5. Nothing is delivered before the first start offset is stored. Otherwise the next leader
//!   would choose a later one, and skip records.
//! - S6. New records are delivered only while fewer than `partition_max_record_locks` offsets are
//!   in flight, and a batch exceeds that limit by at most [`OVERSHOOT_MAX`].
//! - S7. A dead letter is written only after the state Archiving is stored, and the record is
//!   archived only after that. So a crash may repeat a letter, but never loses one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use ringlog_metadata::group_config::ShareSettings;
use ringlog_wire::ErrorCode;

use super::letters::{DeadLetter, DeadLetterCause};
use super::state::{ACKNOWLEDGED, ARCHIVED, ARCHIVING, AVAILABLE, StateBatch, StoredState};

/// By how many offsets the rest of a batch may exceed the limit on records in flight.
pub const OVERSHOOT_MAX: i64 = 16_384;

/// A member of the group, and the share session in which it acts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquisitionLockHolder {
    /// The member id.
    pub member: Arc<str>,
    /// A number that is higher for each later session on this broker.
    pub session: u64,
}

/// What a member says about a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AcknowledgeType {
    /// The offset has no record.
    Gap,
    /// The record was processed.
    Accept,
    /// The record shall be delivered again.
    Release,
    /// The record cannot be processed, and shall not be delivered again.
    Reject,
    /// The member needs more time (KIP-1222).
    Renew,
}

/// The same verdict for a range of offsets.
pub type Acknowledgement = (Range<i64>, AcknowledgeType);

/// Why acknowledgements were refused: Kafka's error code, and a message for the client.
pub type Refusal = (ErrorCode, &'static str);

/// A record batch of the log.
#[derive(Clone, Debug)]
pub struct LogBatch {
    /// Its offsets.
    pub offsets: Range<i64>,
    /// False for a marker, for an empty batch, and for aborted records that the group does not
    /// read.
    pub is_deliverable: bool,
}

/// How many records a fetch still takes. [`SharePartition::acquire`] counts it down.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FetchDemand {
    /// The number of offsets. At 0 or below, the fetch is full.
    pub records: i64,
    /// Whether that number is a strict limit (KIP-1206). Otherwise the last batch is taken whole.
    pub is_exact: bool,
    /// A range of [`AcquiredOffsets`] offsets ends with the batch in which it reaches this length.
    pub range_records: i64,
}

/// Offsets that a member has acquired.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AcquiredOffsets {
    /// The offsets.
    pub offsets: Range<i64>,
    /// Which delivery this is, from 1.
    pub delivery_count: i16,
}

/// How many records have met each fate, for the metrics.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DeliveryCounts {
    /// Delivered, for the first time or again.
    pub acquired: u64,
    /// Accepted.
    pub accepted: u64,
    /// Released by their holder, or at the end of its session.
    pub released: u64,
    /// Rejected.
    pub rejected: u64,
    /// Locked for longer.
    pub renewed: u64,
    /// Their lock ran out.
    pub expired: u64,
    /// Archived at the delivery limit.
    pub exhausted: u64,
    /// Written to a dead-letter topic.
    pub dead_lettered: u64,
}

/// What a change of a share partition needs to know, and where it counts the records.
#[derive(Debug)]
pub struct SharePartitionContext<'a> {
    /// The time on the steady clock, in milliseconds.
    pub now_ms: i64,
    /// The group's settings.
    pub settings: &'a ShareSettings,
    /// The counters to raise.
    pub tally: &'a mut DeliveryCounts,
}

impl SharePartitionContext<'_> {
    fn lock_end_ms(&self) -> i64 {
        self.now_ms + i64::from(self.settings.record_lock_duration_ms)
    }

    /// The status of records that will not be delivered again.
    fn given_up(&self, cause: DeadLetterCause) -> RecordState {
        if self.settings.has_dead_letters {
            RecordState::Archiving(Some(cause))
        } else {
            RecordState::Archived
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum RecordState {
    Available,
    Acquired {
        holder: AcquisitionLockHolder,
        until_ms: i64,
    },
    Acknowledged,
    /// The cause is not stored, so it is unknown after a load.
    Archiving(Option<DeadLetterCause>),
    Archived,
}

/// Consecutive offsets with the same state. The first offset is the run's key.
#[derive(Clone, Debug)]
struct InFlightRange {
    end: i64,
    status: RecordState,
    delivery_count: i16,
    /// How many records were in the first delivery, together with these.
    first_size: i64,
    /// The number of the write that stores the last change.
    write: u64,
}

impl InFlightRange {
    fn fresh(offsets: &Range<i64>, status: RecordState) -> InFlightRange {
        let first_size = offsets.end - offsets.start;
        InFlightRange { end: offsets.end, status, delivery_count: 0, first_size, write: 0 }
    }

    fn is_done(&self) -> bool {
        matches!(self.status, RecordState::Acknowledged | RecordState::Archived)
    }

    fn holder(&self) -> Option<&AcquisitionLockHolder> {
        match &self.status {
            RecordState::Acquired { holder, .. } => Some(holder),
            _ => None,
        }
    }

    /// How many of these records may go out together, if they have failed so often that one of
    /// them is probably at fault. The number halves with each attempt, and the last attempt is made
    /// alone, so that a bad record does not use up its neighbours' attempts.
    fn suspects_at_once(&self, delivery_limit: i16) -> Option<i64> {
        let count = self.delivery_count;
        let from = (delivery_limit - delivery_limit / 2).max(2);
        match count - from {
            ..0 => None,
            _ if count >= delivery_limit - 1 => Some(1),
            beyond => Some((self.first_size >> (beyond + 1).min(62)).max(1)),
        }
    }
}

/// The numbers of the writes to the share coordinator, from 1.
#[derive(Clone, Copy, Debug, Default)]
struct StateWriteCounters {
    /// The last write that has begun.
    begun: u64,
    /// The last write that has succeeded.
    stored: u64,
    /// The write that the last change needs.
    needed: u64,
    /// The write before which nothing is delivered (S5).
    first: u64,
    is_open: bool,
}

impl StateWriteCounters {
    /// Notes a change, and returns the number of the write that will store it.
    fn change(&mut self) -> u64 {
        self.needed = self.begun + 1;
        self.needed
    }
}

/// The state of one share partition, on the leader of its partition.
#[derive(Clone, Debug)]
pub struct SharePartition {
    state_epoch: i32,
    start: i64,
    end: i64,
    /// They cover `start..end` without a gap.
    runs: BTreeMap<i64, InFlightRange>,
    /// No run below this offset is available.
    available_from: i64,
    /// False only if no run is archiving.
    may_have_letters: bool,
    /// No lock runs out before this time.
    expiry_ms: Option<i64>,
    writes: StateWriteCounters,
}

impl SharePartition {
    /// About the bytes of memory that it takes. The nodes of a map may be half empty.
    pub fn bytes(&self) -> usize {
        size_of::<SharePartition>() + 2 * self.runs.len() * size_of::<(i64, InFlightRange)>()
    }

    /// A share partition with the state that the coordinator has stored. Its start offset must not
    /// be negative. Offsets without a known state count as available.
    pub fn load(stored: &StoredState) -> SharePartition {
        let start = stored.start_offset;
        let mut partition = SharePartition {
            state_epoch: stored.state_epoch,
            start,
            end: start,
            runs: BTreeMap::new(),
            available_from: start,
            may_have_letters: true,
            expiry_ms: None,
            writes: StateWriteCounters::default(),
        };
        for batch in &stored.batches {
            let offsets =
                batch.first_offset.max(partition.end)..batch.last_offset.saturating_add(1);
            if offsets.is_empty() {
                continue;
            }
            let status = match batch.delivery_state {
                ACKNOWLEDGED => RecordState::Acknowledged,
                ARCHIVING => RecordState::Archiving(None),
                ARCHIVED => RecordState::Archived,
                _ => RecordState::Available,
            };
            partition.extend_to(offsets.start);
            let delivery_count = batch.delivery_count.max(0);
            partition.runs.insert(
                offsets.start,
                InFlightRange { delivery_count, ..InFlightRange::fresh(&offsets, status) },
            );
            partition.end = offsets.end;
        }
        partition.advance_start();
        partition
    }

    /// A share partition from which nobody has fetched yet. It delivers from `start_offset` on,
    /// once that offset is stored.
    pub fn starting_at(state_epoch: i32, start_offset: i64) -> SharePartition {
        let stored = StoredState { state_epoch, start_offset, ..StoredState::default() };
        let mut partition = SharePartition::load(&stored);
        partition.writes.first = partition.writes.change();
        partition
    }

    /// The offsets that are in flight.
    pub fn in_flight(&self) -> Range<i64> {
        self.start..self.end
    }

    /// The number of runs, on which the memory use depends.
    #[cfg(test)]
    pub(super) fn run_count(&self) -> usize {
        self.runs.len()
    }

    /// Whether no record is locked and every change is stored. Then loading the state again loses
    /// nothing.
    pub fn is_at_rest(&self) -> bool {
        !self.writes.is_open
            && self.is_stored(self.writes.needed)
            && self.runs.values().all(|run| run.holder().is_none())
    }

    /// Whether the first start offset is stored (S5).
    pub fn has_started(&self) -> bool {
        self.is_stored(self.writes.first)
    }

    /// The lowest offset that can be acquired now. The log may not have reached it yet.
    pub fn next_offset(&mut self, settings: &ShareSettings) -> Option<i64> {
        let mut runs = self.runs.range(self.available_from..);
        let first = runs.find(|(_, run)| run.status == RecordState::Available);
        self.available_from = first.map_or(self.end, |(first, _)| *first);
        let again =
            self.acquirable(self.available_from..self.end).map(|(offsets, _)| offsets.start);
        again.or((self.available(settings) > 0).then_some(self.end)).filter(|_| self.has_started())
    }

    /// Locks records for `holder`, and appends them to `acquired` in ascending order. Offsets that
    /// have no deliverable record are archived on the way.
    ///
    /// `batches` are what a read of the log from `from` has returned, and `from` is the present
    /// [`SharePartition::next_offset`].
    pub fn acquire(
        &mut self,
        context: &mut SharePartitionContext<'_>,
        holder: &AcquisitionLockHolder,
        demand: &mut FetchDemand,
        from: i64,
        batches: impl Iterator<Item = LogBatch>,
        acquired: &mut Vec<AcquiredOffsets>,
    ) {
        let mut next = from;
        // The delivery count of the suspects that this fetch takes. It takes nothing else.
        let mut suspects = None;
        'batches: for LogBatch { offsets, is_deliverable } in batches {
            let records_from = if is_deliverable { offsets.start } else { offsets.end };
            self.archive(next..records_from);
            next = next.max(records_from);
            while next < offsets.end {
                let (mut offsets, at_once, count) = match self.acquirable(next..offsets.end) {
                    Some((offsets, run)) => {
                        let at_once = run.suspects_at_once(context.settings.delivery_count_limit);
                        (offsets, at_once, run.delivery_count)
                    }
                    None if offsets.end <= self.end => break,
                    None => match self.available(context.settings) {
                        ..=0 => break 'batches,
                        available => {
                            let most = available + if demand.is_exact { 0 } else { OVERSHOOT_MAX };
                            (self.end..offsets.end.min(self.end.saturating_add(most)), None, 0)
                        }
                    },
                };
                if let Some(at_once) = at_once.filter(|_| acquired.is_empty()) {
                    suspects = Some(count);
                    demand.records = demand.records.min(at_once);
                    demand.is_exact = true;
                }
                if at_once.map(|_| count) != suspects || (demand.is_exact && demand.records <= 0) {
                    demand.records = 0;
                    break 'batches;
                }
                if demand.is_exact {
                    offsets.end = offsets.end.min(offsets.start.saturating_add(demand.records));
                }
                demand.records -= offsets.end - offsets.start;
                next = offsets.end;
                let delivery_count = self.lock(context, holder, offsets.clone());
                let goes_on = |last: &Range<i64>| {
                    last.end == offsets.start
                        && (last.end > records_from || last.end - last.start < demand.range_records)
                };
                match acquired.last_mut() {
                    Some(last)
                        if goes_on(&last.offsets) && last.delivery_count == delivery_count =>
                    {
                        last.offsets.end = offsets.end;
                    }
                    _ => acquired.push(AcquiredOffsets { offsets, delivery_count }),
                }
            }
            next = next.max(offsets.end);
            if demand.records <= 0 {
                break;
            }
        }
        if suspects.is_some() {
            demand.records = 0;
        }
    }

    /// Applies all of a member's acknowledgements, or none. They must be in ascending order.
    /// Offsets below the start offset are ignored, as in Kafka.
    ///
    /// Returns the number of the write after which the member may be told of its success; see
    /// [`SharePartition::is_stored`].
    ///
    /// # Errors
    /// INVALID_RECORD_STATE if the member does not hold a record, or if the group forbids renewal.
    /// INVALID_REQUEST for offsets beyond those in flight.
    pub fn acknowledge(
        &mut self,
        context: &mut SharePartitionContext<'_>,
        member: &str,
        acknowledgements: &[Acknowledgement],
    ) -> Result<u64, Refusal> {
        let mut checked_to = i64::MIN;
        for (offsets, verdict) in acknowledgements.iter().filter(|it| it.0.end > self.start) {
            let invalid = |why| Err((ErrorCode::InvalidRecordState, why));
            let is_held =
                |run: &InFlightRange| run.holder().is_some_and(|it| *it.member == *member);
            if offsets.end > self.end && !self.runs.is_empty() {
                return Err((ErrorCode::InvalidRequest, "The offsets were never delivered."));
            } else if offsets.end > self.end
                || offsets.start < checked_to
                || !self.overlapping(offsets.clone()).all(|(_, run)| is_held(run))
            {
                return invalid(
                    "The member does not hold these records. Its lock may have run out.",
                );
            } else if *verdict == AcknowledgeType::Renew
                && !context.settings.renew_acknowledge_enable
            {
                return invalid("The group's setting share.renew.acknowledge.enable is false.");
            }
            checked_to = offsets.end;
        }
        for (offsets, verdict) in acknowledgements {
            self.apply(context, offsets.start.max(self.start)..offsets.end, *verdict);
        }
        self.advance_start();
        let only_renews = acknowledgements.iter().all(|it| it.1 == AcknowledgeType::Renew);
        Ok(if only_renews { 0 } else { self.writes.needed })
    }

    /// Releases the records that a member has acquired in this session or in an earlier one.
    pub fn release_session(
        &mut self,
        context: &mut SharePartitionContext<'_>,
        ended: &AcquisitionLockHolder,
    ) {
        let released = self.release_where(context, |holder, _| {
            holder.member == ended.member && holder.session <= ended.session
        });
        context.tally.released += released;
    }

    /// No lock runs out before this time on the steady clock, in milliseconds.
    pub fn expiry_ms(&self) -> Option<i64> {
        self.expiry_ms
    }

    /// Releases the records whose locks have run out.
    pub fn expire(&mut self, context: &mut SharePartitionContext<'_>) {
        let now_ms = context.now_ms;
        let expired = self.release_where(context, |_, until_ms| until_ms <= now_ms);
        context.tally.expired += expired;
        let ends = self.runs.values().filter_map(|run| match run.status {
            RecordState::Acquired { until_ms, .. } => Some(until_ms),
            _ => None,
        });
        self.expiry_ms = ends.min();
    }

    /// The first `count` dead letters that can be written now (S7), in ascending order. A stored
    /// state can name any offsets, so those from `log_end` on wait until they have records.
    pub fn letters(
        &mut self,
        settings: &ShareSettings,
        count: usize,
        log_end: i64,
    ) -> Vec<DeadLetter> {
        let mut letters = Vec::new();
        if !std::mem::take(&mut self.may_have_letters) {
            return letters;
        }
        for (&first, run) in &self.runs {
            let RecordState::Archiving(cause) = run.status else { continue };
            self.may_have_letters = true;
            if letters.len() == count || !self.is_stored(run.write) {
                break;
            }
            let delivery_count = run.delivery_count;
            let cause = cause.unwrap_or(if delivery_count < settings.delivery_count_limit {
                DeadLetterCause::Rejected
            } else {
                DeadLetterCause::Exhausted
            });
            let offsets = (first..run.end.min(log_end)).take(count - letters.len());
            letters.extend(offsets.map(|offset| DeadLetter { offset, delivery_count, cause }));
        }
        letters
    }

    /// Archives the records at these offsets, whose dead letters are written.
    pub fn letters_done(&mut self, offsets: &[i64]) {
        for stretch in offsets.chunk_by(|offset, next| offset + 1 == *next) {
            self.finish_archiving(stretch[0]..stretch[stretch.len() - 1] + 1);
        }
        self.advance_start();
    }

    /// Archives all records that wait for their dead letters, which are no longer wanted. The time
    /// that this takes depends on the number of runs, and not on the number of offsets.
    pub fn give_up_letters(&mut self) {
        self.finish_archiving(self.in_flight());
        self.advance_start();
    }

    /// Gives up the records below `log_start`, which the log no longer has.
    pub fn skip_to(&mut self, log_start: i64) {
        if log_start > self.start {
            self.split_at(log_start);
            self.runs = self.runs.split_off(&log_start);
            self.start = log_start;
            self.end = self.end.max(log_start);
            self.writes.change();
            self.advance_start();
        }
    }

    /// The next write to the share coordinator, if one is needed and none is under way. The caller
    /// must report its end to [`SharePartition::end_write`].
    pub fn begin_write(&mut self, leader_epoch: i32) -> Option<StoredState> {
        if self.writes.is_open || self.is_stored(self.writes.needed) {
            return None;
        }
        self.writes.is_open = true;
        self.writes.begun += 1;
        let changed = self.runs.iter().filter(|(_, run)| !self.is_stored(run.write));
        let batches = changed.map(|(first, run)| StateBatch {
            first_offset: *first,
            last_offset: run.end - 1,
            delivery_state: match run.status {
                RecordState::Acknowledged => ACKNOWLEDGED,
                RecordState::Archiving(_) => ARCHIVING,
                RecordState::Archived => ARCHIVED,
                RecordState::Available | RecordState::Acquired { .. } => AVAILABLE,
            },
            delivery_count: run.delivery_count,
        });
        let done = self.runs.iter().filter(|(_, run)| run.is_done());
        let done: i64 = done.map(|(first, run)| run.end - first).sum();
        Some(StoredState {
            state_epoch: self.state_epoch,
            leader_epoch,
            start_offset: self.start,
            delivery_complete_count: done.try_into().unwrap_or(i32::MAX),
            batches: batches.collect(),
        })
    }

    /// The write has ended. If it has failed, the next write repeats its changes. Returns the
    /// write's number.
    pub fn end_write(&mut self, has_succeeded: bool) -> u64 {
        assert!(std::mem::take(&mut self.writes.is_open), "a write ends once");
        if has_succeeded {
            self.writes.stored = self.writes.begun;
        }
        self.writes.begun
    }

    /// Whether the changes up to the write with this number are stored.
    pub fn is_stored(&self, write: u64) -> bool {
        write <= self.writes.stored
    }

    /// How many more offsets may be in flight.
    fn available(&self, settings: &ShareSettings) -> i64 {
        settings.partition_max_record_locks as i64 - (self.end - self.start)
    }

    /// The runs that have offsets in this range, with their first offsets.
    fn overlapping(&self, offsets: Range<i64>) -> impl Iterator<Item = (&i64, &InFlightRange)> {
        let before = self.runs.range(..offsets.start).next_back();
        let before = before.filter(|(_, run)| run.end > offsets.start && !offsets.is_empty());
        before.into_iter().chain(self.runs.range(offsets.start..offsets.end.max(offsets.start)))
    }

    /// The first offsets in flight within this range that can be acquired (S3), with their run.
    fn acquirable(&self, offsets: Range<i64>) -> Option<(Range<i64>, &InFlightRange)> {
        if offsets.start >= self.end {
            return None;
        }
        let (first, run) = self
            .overlapping(offsets.clone())
            .find(|(_, run)| run.status == RecordState::Available && self.is_stored(run.write))?;
        Some((offsets.start.max(*first)..offsets.end.min(run.end), run))
    }

    /// Makes `offset` the first offset of a run, if it is in flight.
    fn split_at(&mut self, offset: i64) {
        if let Some((_, run)) = self.runs.range_mut(..offset).next_back()
            && run.end > offset
        {
            let rest = run.clone();
            run.end = offset;
            self.runs.insert(offset, rest);
        }
    }

    /// Adds the offsets up to `end` to those in flight, as available.
    fn extend_to(&mut self, end: i64) {
        if end > self.end {
            self.runs
                .insert(self.end, InFlightRange::fresh(&(self.end..end), RecordState::Available));
            self.end = end;
        }
    }

    /// Locks offsets that are new, or that lie within one available run. Returns their delivery
    /// count.
    fn lock(
        &mut self,
        context: &mut SharePartitionContext<'_>,
        holder: &AcquisitionLockHolder,
        offsets: Range<i64>,
    ) -> i16 {
        let until_ms = context.lock_end_ms();
        let count = offsets.end - offsets.start;
        let status = RecordState::Acquired { holder: holder.clone(), until_ms };
        self.expiry_ms = Some(self.expiry_ms.map_or(until_ms, |at| at.min(until_ms)));
        context.tally.acquired += count as u64;
        match self.runs.values_mut().next_back() {
            Some(last)
                if last.end == offsets.start
                    && last.status == status
                    && last.delivery_count == 1 =>
            {
                last.end = offsets.end;
                last.first_size += count;
                self.end = offsets.end;
                1
            }
            _ => {
                self.extend_to(offsets.end);
                self.split_at(offsets.start);
                self.split_at(offsets.end);
                let run = self.runs.get_mut(&offsets.start).expect("it was just split off");
                run.status = status;
                run.delivery_count = run.delivery_count.saturating_add(1);
                run.delivery_count
            }
        }
    }

    /// Archives those of these offsets that are new or available.
    fn archive(&mut self, offsets: Range<i64>) {
        if offsets.is_empty() {
            return;
        }
        self.extend_to(offsets.end);
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        for (_, run) in self.runs.range_mut(offsets.clone()) {
            if run.status == RecordState::Available {
                run.status = RecordState::Archived;
                run.write = self.writes.change();
            }
        }
        self.merge_done(offsets);
        self.advance_start();
    }

    /// Archives those of these offsets that are archiving.
    fn finish_archiving(&mut self, offsets: Range<i64>) {
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        for (_, run) in self.runs.range_mut(offsets.clone()) {
            if let RecordState::Archiving(_) = run.status {
                run.status = RecordState::Archived;
                run.write = self.writes.change();
            }
        }
        self.merge_done(offsets);
    }

    /// Applies a verdict to offsets that are all locked.
    fn apply(
        &mut self,
        context: &mut SharePartitionContext<'_>,
        offsets: Range<i64>,
        verdict: AcknowledgeType,
    ) {
        if offsets.is_empty() {
            return;
        }
        self.split_at(offsets.start);
        self.split_at(offsets.end);
        let lock_end_ms = context.lock_end_ms();
        for (first, run) in self.runs.range_mut(offsets.clone()) {
            let count = (run.end - first) as u64;
            run.status = match (verdict, &mut run.status) {
                (AcknowledgeType::Renew, RecordState::Acquired { until_ms, .. }) => {
                    *until_ms = lock_end_ms;
                    self.expiry_ms = self.expiry_ms.min(Some(lock_end_ms));
                    continue;
                }
                (AcknowledgeType::Renew, _) => unreachable!("the offsets are locked"),
                (AcknowledgeType::Accept, _) => RecordState::Acknowledged,
                (AcknowledgeType::Gap, _) => RecordState::Archived,
                (AcknowledgeType::Reject, _) => context.given_up(DeadLetterCause::Rejected),
                (AcknowledgeType::Release, _) => released(context, run.delivery_count, count),
            };
            run.write = self.writes.change();
            self.may_have_letters |= matches!(run.status, RecordState::Archiving(_));
        }
        let count = (offsets.end - offsets.start) as u64;
        match verdict {
            AcknowledgeType::Gap => {}
            AcknowledgeType::Accept => context.tally.accepted += count,
            AcknowledgeType::Release => context.tally.released += count,
            AcknowledgeType::Reject => context.tally.rejected += count,
            AcknowledgeType::Renew => context.tally.renewed += count,
        }
        self.available_from = self.available_from.min(offsets.start);
        self.merge_done(offsets);
    }

    /// Releases the runs whose holder and end of lock satisfy `is_over`. Returns how many offsets
    /// these are.
    fn release_where(
        &mut self,
        context: &mut SharePartitionContext<'_>,
        is_over: impl Fn(&AcquisitionLockHolder, i64) -> bool,
    ) -> u64 {
        let mut total = 0;
        for (first, run) in &mut self.runs {
            if let RecordState::Acquired { holder, until_ms } = &run.status
                && is_over(holder, *until_ms)
            {
                let count = (run.end - first) as u64;
                run.status = released(context, run.delivery_count, count);
                run.write = self.writes.change();
                self.may_have_letters |= matches!(run.status, RecordState::Archiving(_));
                self.available_from = self.available_from.min(*first);
                total += count;
            }
        }
        self.advance_start();
        total
    }

    /// Joins equal runs that are done, within this range and at its edges.
    fn merge_done(&mut self, offsets: Range<i64>) {
        let before = self.runs.range(..offsets.start).next_back();
        let mut first = before.map_or(offsets.start, |(first, _)| *first);
        while let Some(run) = self.runs.get(&first).filter(|run| run.end <= offsets.end) {
            let border = run.end;
            let is_equal = |next: &&InFlightRange| {
                run.is_done()
                    && next.status == run.status
                    && next.delivery_count == run.delivery_count
            };
            match self.runs.get(&border).filter(is_equal) {
                Some(next) => {
                    let joined = InFlightRange { write: run.write.max(next.write), ..next.clone() };
                    self.runs.remove(&border);
                    self.runs.insert(first, joined);
                }
                None => first = border,
            }
        }
    }

    /// Moves the start offset past the records that are done (S2).
    fn advance_start(&mut self) {
        while let Some(first) = self.runs.first_entry()
            && first.get().is_done()
        {
            self.start = first.remove().end;
        }
    }
}

/// The status of `count` records that were released after their delivery number `delivery_count`.
fn released(
    context: &mut SharePartitionContext<'_>,
    delivery_count: i16,
    count: u64,
) -> RecordState {
    if delivery_count < context.settings.delivery_count_limit {
        return RecordState::Available;
    }
    context.tally.exhausted += count;
    context.given_up(DeadLetterCause::Exhausted)
}
