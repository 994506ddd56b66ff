//! What a share partition and its stored state must be, kept for each single offset.
//!
//! The model never reads the batches of a write or of a loaded state. It makes its own [`Picture`]
//! when a write begins, and stores that when the coordinator takes the write. So a change that is
//! lost anywhere between two leaders shows as a wrong delivery.

use std::ops::Range;

use ringlog_metadata::group_config::ShareSettings;

use crate::share::partition::{
    AcknowledgeType, Acknowledgement, AcquiredOffsets, AcquisitionLockHolder, DeliveryCounts,
    LogBatch,
};
use crate::share::state::NO_START_OFFSET;

/// The part of a record's state that outlives a crash. Of two values, the greater one is kept.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
struct Progress {
    /// How many deliveries have ended.
    deliveries: i16,
    is_done: bool,
}

/// How far the leader is with storing a record's last change.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum Saving {
    #[default]
    Finished,
    Due,
    Begun,
}

#[derive(Clone, Debug, Default)]
struct Record {
    progress: Progress,
    /// The holder, and the end of its lock.
    lock: Option<(AcquisitionLockHolder, i64)>,
    saving: Saving,
    stored: Progress,
    /// Whether a read has shown that the offset has nothing to deliver. It may be archived since.
    is_void: bool,
    /// Whether a member was told that it has accepted or rejected the record.
    is_confirmed: bool,
}

/// The start offset at the beginning of a write, and the progress of the records from there on.
pub struct Picture(i64, Vec<Progress>);

pub struct Model {
    records: Vec<Record>,
    /// The offsets in flight at the last [`Model::follow`].
    in_flight: Range<i64>,
    pub stored_start: i64,
    pub tally: DeliveryCounts,
}

impl Model {
    /// The model of a state that was just initialized.
    pub fn new(stored_start: i64, log_end: i64) -> Model {
        let records = vec![Record::default(); log_end as usize];
        Model { records, in_flight: 0..0, stored_start, tally: DeliveryCounts::default() }
    }

    /// The log has grown.
    pub fn grow(&mut self, log_end: i64) {
        self.records.resize(log_end as usize, Record::default());
    }

    fn at(&mut self, offset: i64) -> &mut Record {
        &mut self.records[offset as usize]
    }

    /// A leader begins at `start`, and knows only what is stored.
    pub fn load(&mut self, start: i64) {
        self.in_flight = start..start;
        for record in &mut self.records[start as usize..] {
            record.progress = record.stored;
            record.lock = None;
            record.saving = Saving::Finished;
        }
    }

    /// Takes over the share partition's offsets in flight, and checks S2.
    pub fn follow(&mut self, in_flight: Range<i64>, log_start: i64) {
        assert!(in_flight.start >= self.in_flight.start, "the start offset goes back");
        for offset in self.in_flight.start.max(log_start)..in_flight.start {
            let record = self.at(offset);
            let is_over = record.progress.is_done || (record.is_void && record.lock.is_none());
            assert!(is_over, "S2: the start offset passes {offset}: {record:?}");
        }
        if let Some(first) = self.records.get(in_flight.start as usize) {
            assert!(!first.progress.is_done, "the start offset stays at {}", in_flight.start);
        }
        self.in_flight = in_flight;
    }

    /// The lowest offset in flight that the share partition has no reason to hold back.
    pub fn first_due(&self) -> Option<i64> {
        self.in_flight.clone().find(|offset| {
            let Record { progress, lock, saving, is_void, .. } = &self.records[*offset as usize];
            !progress.is_done && lock.is_none() && *saving == Saving::Finished && !is_void
        })
    }

    /// When the next lock runs out.
    pub fn next_expiry_ms(&self) -> Option<i64> {
        let locks = self.in_flight.clone().filter_map(|it| self.records[it as usize].lock.as_ref());
        locks.map(|(_, until_ms)| *until_ms).min()
    }

    /// A read from `from` has returned these batches.
    pub fn saw(&mut self, mut from: i64, batches: &[LogBatch]) {
        for LogBatch { offsets, is_deliverable } in batches {
            let records_from = if *is_deliverable { offsets.start } else { offsets.end };
            for offset in from..records_from {
                self.at(offset).is_void = true;
            }
            from = offsets.end;
        }
    }

    /// Checks a delivery, and locks its records.
    pub fn deliver(
        &mut self,
        acquired: &AcquiredOffsets,
        holder: &AcquisitionLockHolder,
        until_ms: i64,
    ) {
        assert_ne!(self.stored_start, NO_START_OFFSET, "S5: {acquired:?}");
        for offset in acquired.offsets.clone() {
            let record = self.at(offset);
            let Progress { deliveries, is_done } = record.progress;
            assert!(record.lock.is_none(), "S1: {offset} gets a second holder: {record:?}");
            assert!(!is_done && !record.is_confirmed, "{offset} is delivered again: {record:?}");
            assert_eq!(acquired.delivery_count, deliveries + 1, "{offset}: {record:?}");
            assert!(record.stored.deliveries >= deliveries, "S3: {offset}: {record:?}");
            record.lock = Some((holder.clone(), until_ms));
            self.tally.acquired += 1;
        }
    }

    /// Whether the share partition must take these acknowledgements (S1).
    pub fn allows(&self, member: &str, all: &[Acknowledgement], settings: &ShareSettings) -> bool {
        let mut previous = -1;
        all.iter().all(|(offsets, verdict)| {
            (offsets.start.max(self.in_flight.start)..offsets.end).all(|offset| {
                let lock = self.records.get(offset as usize).and_then(|it| it.lock.as_ref());
                std::mem::replace(&mut previous, offset) < offset
                    && lock.is_some_and(|(holder, _)| *holder.member == *member)
                    && (*verdict != AcknowledgeType::Renew || settings.renew_acknowledge_enable)
            })
        })
    }

    /// Applies an acknowledgement that is allowed.
    pub fn acknowledge(
        &mut self,
        offsets: &Range<i64>,
        verdict: AcknowledgeType,
        settings: &ShareSettings,
        now_ms: i64,
    ) {
        for offset in offsets.start.max(self.in_flight.start)..offsets.end {
            match verdict {
                AcknowledgeType::Gap => {}
                AcknowledgeType::Accept => self.tally.accepted += 1,
                AcknowledgeType::Release => self.tally.released += 1,
                AcknowledgeType::Reject => self.tally.rejected += 1,
                AcknowledgeType::Renew => self.tally.renewed += 1,
            }
            match (verdict, &mut self.at(offset).lock) {
                (AcknowledgeType::Renew, Some((_, until_ms))) => {
                    *until_ms = now_ms + i64::from(settings.record_lock_duration_ms);
                }
                _ => self.end_delivery(offset, verdict != AcknowledgeType::Release, settings),
            }
        }
    }

    /// Releases the records whose locks satisfy `is_over`, and returns their number.
    pub fn release(
        &mut self,
        settings: &ShareSettings,
        is_over: impl Fn(&(AcquisitionLockHolder, i64)) -> bool,
    ) -> u64 {
        let mut count = 0;
        for offset in self.in_flight.clone() {
            if self.at(offset).lock.as_ref().is_some_and(&is_over) {
                self.end_delivery(offset, false, settings);
                count += 1;
            }
        }
        count
    }

    fn end_delivery(&mut self, offset: i64, is_settled: bool, settings: &ShareSettings) {
        let record = self.at(offset);
        let deliveries = record.progress.deliveries + 1;
        let is_exhausted = !is_settled && deliveries >= settings.delivery_count_limit;
        record.progress = Progress { deliveries, is_done: is_settled || is_exhausted };
        record.lock = None;
        record.saving = Saving::Due;
        self.tally.exhausted += u64::from(is_exhausted);
    }

    /// The member is told that this acknowledgement has succeeded. Checks S4.
    pub fn confirm(&mut self, offsets: &Range<i64>, verdict: AcknowledgeType) {
        if matches!(verdict, AcknowledgeType::Release | AcknowledgeType::Renew) {
            return;
        }
        for offset in offsets.start.max(self.stored_start)..offsets.end {
            let record = self.at(offset);
            assert!(record.stored.is_done || record.is_void, "S4: {offset}: {record:?}");
        }
        for offset in offsets.clone() {
            self.at(offset).is_confirmed = true;
        }
    }

    /// A write begins. Returns all that must be stored once the coordinator has taken it.
    pub fn begin_write(&mut self) -> Picture {
        let Range { start, end } = self.in_flight;
        let progress = self.records[start as usize..end as usize].iter_mut().map(|record| {
            if record.saving == Saving::Due {
                record.saving = Saving::Begun;
            }
            record.progress
        });
        Picture(start, progress.collect())
    }

    /// The coordinator has taken a write.
    pub fn store(&mut self, Picture(start, all): &Picture) {
        self.stored_start = self.stored_start.max(*start);
        for (record, progress) in self.records[*start as usize..].iter_mut().zip(all) {
            record.stored = record.stored.max(*progress);
        }
    }

    /// The leader learns that its write has succeeded.
    pub fn end_write(&mut self) {
        for offset in self.in_flight.clone() {
            if self.at(offset).saving == Saving::Begun {
                self.at(offset).saving = Saving::Finished;
            }
        }
    }
}
