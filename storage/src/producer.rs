//! The latest batches of each idempotent producer, used to detect duplicates and missing batches.
//!
//! Invariants:
//! - The table keeps at most [`BATCHES_MAX`] consecutive batches per producer, all from its current
//!   epoch.
//! - When there are more than `producers_max` producers, or the shard needs their memory, the least
//!   recently active producers (by log offset) are evicted.
//! - A producer with an open transaction is never evicted, because `read_committed` consumers
//!   depend on it. New batches are refused instead, so only another broker's log, or one marker,
//!   can exceed the limit.
//! - The table is a fold over the log: replaying the same batches gives the same table, whichever
//!   snapshot the replay starts from. A snapshot has only each producer's last batch,
//!   and [`history`] has the others.

pub mod history;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};

pub use history::ProducerHistory;
pub use snapshot::SnapshotError;
pub(crate) use snapshot::SnapshotTicket;

use ringlog_ids::WallTime;

use crate::transaction::{AbortedTxn, CompletedTxn, TxnMarker};
use snapshot::SnapshotEncoder;

/// Batches remembered per producer: as many as a Kafka client keeps in flight.
pub const BATCHES_MAX: usize = 5;
/// The bytes that a memory budget charges for one producer, including its share of the B-trees.
pub const PRODUCER_BYTES: usize = 256;
/// How many expiry passes (one per minute) must see a producer idle before it can expire. This is
/// longer than clients keep retrying a batch.
const LOOKS_MIN: u8 = 10;
/// The most producers that a table may have to sort at once.
const UNSORTED_MAX: usize = 1024;
/// The value of an absent sequence, epoch or id.
const NONE: i32 = -1;

/// What a batch's header says about its producer, and where the batch lies in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ProducerBatch {
    /// The producer's id, at least 0.
    pub producer_id: i64,
    /// The producer's epoch.
    pub epoch: i16,
    /// The sequence of the first record, or -1 in a coordinator's batch, which has no sequences.
    pub first_sequence: i32,
    /// Last offset - base offset; the sequence of the last record follows from it.
    pub offset_delta: i32,
    /// The offset of the first record: meaningful once the batch is in the log.
    pub base_offset: i64,
    /// The batch's largest timestamp, which counts as the producer's last activity.
    pub timestamp: i64,
    /// Whether the batch is part of a transaction.
    pub transactional: bool,
}

/// The source of a batch, which decides the checks that apply to it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AppendOrigin {
    /// A client. Sequences must be consecutive, and duplicates are detected.
    #[default]
    Client,
    /// A client that uses transaction version 2. In addition to the checks for `Client`, an unknown
    /// producer's transaction must begin at sequence 0 (rule 26 of `wire/PROTOCOL.md`).
    ClientOfVersion2,
    /// A coordinator. Its records have no sequences, so only the producer epoch is checked.
    Coordinator,
}

/// One remembered batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchEntry {
    /// The sequence of its last record.
    pub last_sequence: i32,
    /// The offset of its last record.
    pub last_offset: i64,
    /// Last offset - base offset.
    pub offset_delta: i32,
    /// Its largest timestamp.
    pub timestamp: i64,
}

impl BatchEntry {
    /// The sequence of its first record.
    pub fn first_sequence(&self) -> i32 {
        sequence_before(self.last_sequence, self.offset_delta)
    }

    /// The offset of its first record.
    pub fn base_offset(&self) -> i64 {
        self.last_offset - i64::from(self.offset_delta)
    }
}

/// What is remembered of one producer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ProducerEntry {
    /// Its newest epoch.
    pub epoch: i16,
    /// The epoch of the coordinator that wrote its last marker, or -1.
    pub coordinator_epoch: i32,
    /// Where its open transaction begins in this log.
    pub transaction_first_offset: Option<i64>,
    /// The time of its last activity, taken from the timestamp of its last batch.
    pub timestamp: i64,
    /// The offset of its last record or marker, which orders producers for eviction. It is -1 if
    /// the producer came from a snapshot that has no such offset.
    pub heard_at: i64,
    /// How many passes of [`ProducerTable::expire`] have seen it since its last batch.
    looks: u8,
    batches: [BatchEntry; BATCHES_MAX],
    batches_count: u8,
}

impl ProducerEntry {
    fn new(epoch: i16, timestamp: i64) -> Self {
        let none =
            BatchEntry { last_sequence: NONE, last_offset: -1, offset_delta: 0, timestamp: 0 };
        Self {
            epoch,
            coordinator_epoch: NONE,
            transaction_first_offset: None,
            timestamp,
            heard_at: -1,
            looks: 0,
            batches: [none; BATCHES_MAX],
            batches_count: 0,
        }
    }

    /// The remembered batches of the current epoch, oldest first.
    pub fn batches(&self) -> &[BatchEntry] {
        &self.batches[..usize::from(self.batches_count)]
    }

    /// The newest batch of the current epoch.
    pub fn last(&self) -> Option<&BatchEntry> {
        self.batches().last()
    }

    fn push(&mut self, batch: BatchEntry) {
        if usize::from(self.batches_count) == BATCHES_MAX {
            self.batches.rotate_left(1);
            self.batches_count -= 1;
        }
        self.batches[usize::from(self.batches_count)] = batch;
        self.batches_count += 1;
    }

    /// Inserts `earlier` before the known batches, and keeps the newest [`BATCHES_MAX`].
    fn put_before(&mut self, earlier: &[BatchEntry]) {
        let known = self.batches().to_vec();
        self.batches_count = 0;
        for batch in earlier.iter().chain(&known) {
            self.push(*batch);
        }
    }

    fn begin_epoch(&mut self, epoch: i16) {
        if self.epoch != epoch {
            self.epoch = epoch;
            self.batches_count = 0;
        }
    }
}

/// What to do with a batch that has passed the producer checks.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SequenceVerdict {
    /// The batch is new: append it, then call `update`.
    Append,
    /// The batch is already in the log: reply with its original offsets and append nothing.
    Duplicate(BatchEntry),
}

/// Why a batch must not be appended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProducerError {
    /// OUT_OF_ORDER_SEQUENCE_NUMBER.
    #[error("sequence {found}, expected {expected}")]
    OutOfOrderSequence {
        /// The expected sequence.
        expected: i32,
        /// The batch's first sequence.
        found: i32,
    },
    /// INVALID_PRODUCER_EPOCH.
    #[error("producer epoch {found}, the newest is {current}")]
    InvalidEpoch {
        /// The producer's newest epoch.
        current: i16,
        /// The batch's epoch.
        found: i16,
    },
    /// INVALID_TXN_STATE: a batch outside of the producer's open transaction (rule 36 of
    /// `wire/PROTOCOL.md`).
    #[error("the batch is not part of the producer's open transaction")]
    InvalidTxnState,
    /// TRANSACTION_COORDINATOR_FENCED.
    #[error("coordinator epoch {found}, the newest is {current}")]
    CoordinatorFenced {
        /// The epoch of the coordinator that wrote the producer's last marker.
        current: i32,
        /// The coordinator epoch of the new marker.
        found: i32,
    },
    /// The table is full and every producer in it has a transaction open.
    #[error("the producer table is full of open transactions")]
    TableFull,
}

/// The producers of one partition.
#[derive(Clone, Debug)]
pub struct ProducerTable {
    producers: BTreeMap<i64, Box<ProducerEntry>>,
    /// Open transactions: first offset → producer.
    open: BTreeMap<i64, i64>,
    /// The producers without an open transaction, least recently active first, as (`heard_at`,
    /// producer id). Keeping this order slows every append, so a small table sorts only when it
    /// first has to evict.
    silent: Option<BTreeSet<(i64, i64)>>,
    producers_max: usize,
    /// How many producers were evicted since the last `take_evicted`.
    evicted: u64,
    /// Snapshots that are being taken.
    encodings: Vec<SnapshotEncoder>,
    /// The producer id at which the current pass of [`ProducerTable::expire`] continues.
    expiring: i64,
}

impl ProducerTable {
    /// An empty table of at most `producers_max` producers.
    pub fn new(producers_max: usize) -> Self {
        assert!(producers_max > 0, "a table holds at least one producer");
        Self {
            producers: BTreeMap::new(),
            open: BTreeMap::new(),
            silent: None,
            producers_max,
            evicted: 0,
            encodings: Vec::new(),
            expiring: 0,
        }
    }

    /// The number of producers.
    pub fn count(&self) -> usize {
        self.producers.len()
    }

    /// What is known of a producer.
    pub fn get(&self, producer_id: i64) -> Option<&ProducerEntry> {
        self.producers.get(&producer_id).map(|entry| &**entry)
    }

    /// All producers, by their ids.
    pub fn iter(&self) -> impl Iterator<Item = (i64, &ProducerEntry)> {
        self.producers.iter().map(|(&id, entry)| (id, &**entry))
    }

    /// How many producers were evicted for lack of memory since the last call. If such a producer
    /// retries a batch, the duplicate is not detected.
    pub fn take_evicted(&mut self) -> u64 {
        std::mem::take(&mut self.evicted)
    }

    /// Forgets everything (the log was truncated: load a snapshot and replay).
    pub fn clear(&mut self) {
        *self = Self::new(self.producers_max);
    }

    /// Decides whether a batch is the next in sequence, a duplicate or invalid. Changes nothing.
    ///
    /// # Errors
    /// The epoch, sequence or transaction state is wrong, or the producer table is full.
    pub fn check(
        &self,
        batch: &ProducerBatch,
        origin: AppendOrigin,
    ) -> Result<SequenceVerdict, ProducerError> {
        assert!(batch.producer_id >= 0, "only idempotent batches are checked");
        let is_coordinator = origin == AppendOrigin::Coordinator;
        let Some(entry) = self.producers.get(&batch.producer_id) else {
            let of_version_2 = origin == AppendOrigin::ClientOfVersion2 && batch.transactional;
            if of_version_2 && batch.first_sequence != 0 {
                let found = batch.first_sequence;
                return Err(ProducerError::OutOfOrderSequence { expected: 0, found });
            }
            if !self.has_capacity() {
                return Err(ProducerError::TableFull);
            }
            return Ok(SequenceVerdict::Append);
        };
        if !is_coordinator
            && batch.epoch == entry.epoch
            && let Some(known) = entry.batches().iter().find(|known| same(known, batch))
        {
            return Ok(SequenceVerdict::Duplicate(*known));
        }
        if batch.epoch < entry.epoch {
            return Err(ProducerError::InvalidEpoch { current: entry.epoch, found: batch.epoch });
        }
        let expected = match entry.last() {
            Some(last) if batch.epoch == entry.epoch => sequence_after(last.last_sequence, 1),
            _ => 0,
        };
        if !is_coordinator && batch.first_sequence != expected {
            let found = batch.first_sequence;
            return Err(ProducerError::OutOfOrderSequence { expected, found });
        }
        if !batch.transactional && entry.transaction_first_offset.is_some() {
            return Err(ProducerError::InvalidTxnState);
        }
        Ok(SequenceVerdict::Append)
    }

    /// Whether the table has room for this producer, if necessary by evicting an idle producer.
    pub fn may_take(&self, producer_id: i64) -> bool {
        self.producers.contains_key(&producer_id) || self.has_capacity()
    }

    /// Checks whether a coordinator may write this marker (rule 35 of `wire/PROTOCOL.md`). In
    /// transaction version 2, a marker carries a new producer epoch. The current epoch is accepted
    /// only if no transaction is open: the marker is then a retry whose first reply was lost.
    /// Changes nothing.
    ///
    /// # Errors
    /// The producer's or the coordinator's epoch is outdated, or the producer table is full.
    pub fn check_marker(&self, marker: &TxnMarker, version: i8) -> Result<(), ProducerError> {
        if !self.may_take(marker.producer_id) {
            return Err(ProducerError::TableFull);
        }
        let Some(entry) = self.producers.get(&marker.producer_id) else { return Ok(()) };
        let current = entry.epoch;
        let found = marker.producer_epoch;
        let is_again = found == current && entry.transaction_first_offset.is_none();
        let is_new = found > current || is_again || (version < 2 && found == current);
        if !is_new {
            return Err(ProducerError::InvalidEpoch { current, found });
        }
        let current = entry.coordinator_epoch;
        let found = marker.coordinator_epoch;
        if found < current {
            return Err(ProducerError::CoordinatorFenced { current, found });
        }
        Ok(())
    }

    /// Records a batch that is now in the log. Nothing is validated here: the batch either passed
    /// `check`, or is replayed from the log and so was accepted earlier.
    pub fn update(&mut self, batch: &ProducerBatch) {
        assert!(batch.producer_id >= 0, "only idempotent batches are noted");
        let last_offset = batch.base_offset + i64::from(batch.offset_delta);
        let entry = self.hear(batch.producer_id, batch.epoch, last_offset, batch.timestamp);
        if batch.first_sequence >= 0 {
            entry.push(BatchEntry {
                last_sequence: sequence_after(batch.first_sequence, batch.offset_delta),
                last_offset,
                offset_delta: batch.offset_delta,
                timestamp: batch.timestamp,
            });
        }
        if batch.transactional && entry.transaction_first_offset.is_none() {
            entry.transaction_first_offset = Some(batch.base_offset);
            self.unlist(last_offset, batch.producer_id);
            self.open.insert(batch.base_offset, batch.producer_id);
        }
    }

    /// Adds each producer's older batches from the table `earlier`, because a snapshot has only the
    /// last batch.
    pub fn extend_back(&mut self, earlier: &ProducerTable) {
        for (id, entry) in &mut self.producers {
            let Some(old) = earlier.get(*id).filter(|old| old.epoch == entry.epoch) else {
                continue;
            };
            let Some(first) = entry.batches().first().copied() else { continue };
            let joint = old.batches().iter().position(|b| b.last_offset == first.last_offset);
            if let Some(joint) = joint {
                entry.put_before(&old.batches()[..joint]);
            }
        }
    }

    /// Records a marker that is now in the log at `offset`. Returns the transaction that the marker
    /// ends, if one was open in this partition.
    pub fn update_marker(
        &mut self,
        marker: &TxnMarker,
        offset: i64,
        timestamp: i64,
    ) -> Option<CompletedTxn> {
        let producer_id = marker.producer_id;
        let entry = self.hear(producer_id, marker.producer_epoch, offset, timestamp);
        entry.coordinator_epoch = marker.coordinator_epoch;
        let first_offset = entry.transaction_first_offset.take()?;
        self.open.remove(&first_offset);
        if let Some(silent) = &mut self.silent {
            silent.insert((offset, producer_id));
        }
        let last_stable_offset = self.first_unstable_offset().unwrap_or(offset + 1);
        let txn = AbortedTxn { producer_id, first_offset, last_offset: offset, last_stable_offset };
        Some(CompletedTxn { txn, committed: marker.committed })
    }

    /// The first offset of the oldest open transaction.
    pub fn first_unstable_offset(&self) -> Option<i64> {
        self.open.first_key_value().map(|(&offset, _)| offset)
    }

    /// Whether the producer has a transaction open that is older than `epoch`.
    pub fn is_open_before(&self, producer_id: i64, epoch: i16) -> bool {
        self.get(producer_id)
            .is_some_and(|it| it.transaction_first_offset.is_some() && it.epoch < epoch)
    }

    /// The open transactions, oldest first: (first offset, producer).
    pub fn open_transactions(&self) -> impl Iterator<Item = (i64, i64)> {
        self.open.iter().map(|(&offset, &id)| (offset, id))
    }

    /// Checks the next `count` producers, and drops those that have no open transaction and have
    /// been idle for `expiration_ms` (`producer.id.expiration.ms`). Returns whether the pass over
    /// all producers is complete. The caller should make one pass per minute. An active producer
    /// may write old timestamps, so every producer is kept for at least [`LOOKS_MIN`] passes.
    pub fn expire(&mut self, wall_time: WallTime, expiration_ms: i64, count: usize) -> bool {
        let mut expired = Vec::new();
        let mut next = self.producers.range_mut(self.expiring..);
        for (&id, entry) in next.by_ref().take(count) {
            entry.looks = entry.looks.saturating_add(1);
            let is_silent = wall_time.millis().saturating_sub(entry.timestamp) >= expiration_ms;
            if entry.looks >= LOOKS_MIN && is_silent && entry.transaction_first_offset.is_none() {
                expired.push(id);
            }
        }
        let next = next.next().map(|(id, _)| *id);
        self.expiring = next.unwrap_or(0);
        for id in expired {
            self.forget(id);
        }
        next.is_none()
    }

    /// Evicts up to `count` of the least recently active producers without an open transaction.
    pub fn evict(&mut self, count: usize) {
        for _ in 0..count {
            let Some(&(_, id)) = self.sorted().first() else { return };
            self.forget(id);
            self.evicted += 1;
        }
    }

    fn forget(&mut self, id: i64) {
        self.keep_for_snapshots(id);
        if let Some(entry) = self.producers.remove(&id) {
            self.unlist(entry.heard_at, id);
        }
    }

    fn sorted(&mut self) -> &BTreeSet<(i64, i64)> {
        self.silent.get_or_insert_with(|| {
            let idle =
                self.producers.iter().filter(|(_, it)| it.transaction_first_offset.is_none());
            idle.map(|(id, entry)| (entry.heard_at, *id)).collect()
        })
    }

    fn sort_if_large(&mut self) {
        if self.producers.len() >= UNSORTED_MAX {
            self.sorted();
        }
    }

    fn unlist(&mut self, heard_at: i64, id: i64) {
        if let Some(silent) = &mut self.silent {
            silent.remove(&(heard_at, id));
        }
    }

    fn has_capacity(&self) -> bool {
        self.producers.len() < self.producers_max || self.open.len() < self.producers.len()
    }

    /// Records a producer's activity at `offset` and returns its entry, creating it if necessary.
    fn hear(&mut self, id: i64, epoch: i16, offset: i64, timestamp: i64) -> &mut ProducerEntry {
        self.keep_for_snapshots(id);
        if self.producers.len() >= self.producers_max && !self.producers.contains_key(&id) {
            self.evict(1);
        }
        self.sort_if_large();
        let new = || Box::new(ProducerEntry::new(epoch, timestamp));
        let entry = self.producers.entry(id).or_insert_with(new);
        if let (Some(silent), None) = (&mut self.silent, entry.transaction_first_offset) {
            silent.remove(&(entry.heard_at, id));
            silent.insert((offset, id));
        }
        entry.begin_epoch(epoch);
        entry.heard_at = offset;
        entry.timestamp = timestamp;
        entry.looks = 0;
        entry
    }

    /// Adds a producer from a snapshot. Returns false if the producer is already in the table, or
    /// if another producer began a transaction at the same offset.
    fn restore(&mut self, id: i64, mut entry: ProducerEntry) -> bool {
        entry.heard_at = entry.last().map_or(-1, |last| last.last_offset);
        self.sort_if_large();
        let is_new = match entry.transaction_first_offset {
            Some(first) => self.open.insert(first, id).is_none(),
            None => self.silent.as_mut().is_none_or(|it| it.insert((entry.heard_at, id))),
        };
        is_new && self.producers.insert(id, Box::new(entry)).is_none()
    }
}

fn same(known: &BatchEntry, batch: &ProducerBatch) -> bool {
    known.first_sequence() == batch.first_sequence
        && known.last_sequence == sequence_after(batch.first_sequence, batch.offset_delta)
}

/// Adds `count` to a sequence, wrapping from `i32::MAX` to 0.
pub fn sequence_after(sequence: i32, count: i32) -> i32 {
    (i64::from(sequence) + i64::from(count)).rem_euclid(1 << 31) as i32
}

/// Subtracts `count` from a sequence, wrapping from 0 to `i32::MAX`.
pub fn sequence_before(sequence: i32, count: i32) -> i32 {
    (i64::from(sequence) - i64::from(count)).rem_euclid(1 << 31) as i32
}

#[cfg(test)]
mod tests;
