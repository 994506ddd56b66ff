//! Decides which records of each batch are kept, by the rules of Kafka 4.3's cleaner.
//!
//! - A record is dropped if it was aborted, has no key, or a later record has the same key.
//! - A tombstone gets a delete horizon in the first round that sees it, and is dropped in the first
//!   round after that time (KIP-534).
//! - A marker is treated like a tombstone once a round finds no batch of its transaction.
//! - Unlike in Kafka, neither goes in a round with [`CleaningPlan::keep_tombstones`].
//! - A batch without records goes, unless [`CleaningPlan::keeps_header`].

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::batch::{Batch, BatchError, BatchHeader, Codecs, Compression};
use ringlog_wire::batch::{INFLATED_BYTES_MAX, Record};

use super::offset_map::{KeyDigest, OffsetMap};
use super::output::OutputSegment;
use super::plan::CleaningPlan;
use crate::transaction::{AbortedTxn, TxnMarker};

/// The records whose keys are prefetched together: more than the loads that a CPU can overlap.
const ENTRIES_MAX: usize = 64;

/// What the rules need to know of a record.
#[derive(Clone, Copy)]
struct RecordInfo {
    offset: i64,
    key: Option<KeyDigest>,
    is_tombstone: bool,
}

/// What a round has learned of keys and transactions.
pub(super) struct CompactionFilter {
    pub map: OffsetMap,
    /// The dirty records below this offset are in the map.
    pub mapped_to: i64,
    /// A key did not fit, so the round ends at `mapped_to`.
    pub is_map_full: bool,
    /// The aborted transactions of the current segment, by producer and offset of the marker.
    aborted: BTreeMap<(i64, i64), AbortedTxn>,
    /// Producers of which a transactional batch was seen since their last marker.
    ongoing: BTreeSet<i64>,
    decoder: Codecs,
    encoder: Codecs,
    /// The next records of the current batch.
    entries: Vec<RecordInfo>,
    /// For each record of the current batch, whether it stays.
    verdicts: Vec<bool>,
}

/// How the outcome of its transaction affects a batch.
#[derive(Clone, Copy, PartialEq, Eq)]
enum BatchTxnStatus {
    Live,
    /// A marker whose transaction has no batch left.
    Expiring,
    /// Aborted records, or an expiring marker past its delete horizon.
    Obsolete,
}

impl CompactionFilter {
    pub fn new(map: OffsetMap, first_dirty_offset: i64) -> CompactionFilter {
        CompactionFilter {
            map,
            mapped_to: first_dirty_offset,
            is_map_full: false,
            aborted: BTreeMap::new(),
            ongoing: BTreeSet::new(),
            decoder: Codecs::new(),
            encoder: Codecs::new(),
            entries: Vec::new(),
            verdicts: Vec::new(),
        }
    }

    pub fn begin_segment(&mut self, aborted: Vec<AbortedTxn>) {
        let keyed = aborted.into_iter().map(|txn| ((txn.producer_id, txn.last_offset), txn));
        self.aborted = keyed.collect();
    }

    /// Frees the buffers that an unusually large batch needed.
    pub fn trim(&mut self) {
        self.decoder.trim();
        self.encoder.trim();
    }

    /// The aborted transaction that a batch or marker belongs to.
    fn aborted_txn(&self, header: &BatchHeader) -> Option<AbortedTxn> {
        if !header.is_transactional() {
            return None;
        }
        let producer = header.producer_id;
        let offset = header.last_offset();
        let (_, txn) = self.aborted.range((producer, offset)..=(producer, i64::MAX)).next()?;
        (txn.first_offset <= offset).then_some(*txn)
    }

    /// Adds a batch's keys to the map, as far as they fit. Returns the bytes of records looked at.
    ///
    /// # Errors
    /// The records cannot be decompressed, or are malformed.
    pub fn map_batch(
        &mut self,
        plan: &CleaningPlan,
        batch: &Batch<'_>,
    ) -> Result<usize, BatchError> {
        let header = batch.header();
        let is_aborted = self.aborted_txn(header).is_some();
        if is_aborted || header.is_control() || header.last_offset() < plan.dirty.start {
            self.mapped_to = self.mapped_to.max(header.next_offset());
            return Ok(0);
        }
        let plain = decompressed(batch, &mut self.decoder)?;
        let mut records = checked_records(&plain);
        while next_entries(&mut records, &self.map, &mut self.entries)? {
            for &RecordInfo { offset, key, .. } in &self.entries {
                let Some(key) = key.filter(|_| offset >= plan.dirty.start) else { continue };
                if self.map.is_full() {
                    self.is_map_full = true;
                    return Ok(plain.body().len());
                }
                self.map.insert(key, offset);
                self.mapped_to = offset + 1;
            }
        }
        self.mapped_to = header.next_offset();
        Ok(plain.body().len())
    }

    fn status(
        &mut self,
        plan: &CleaningPlan,
        batch: &Batch<'_>,
        output: &mut OutputSegment,
    ) -> BatchTxnStatus {
        let header = batch.header();
        let aborted = self.aborted_txn(header);
        if !header.is_control() {
            if header.is_transactional() {
                self.ongoing.insert(header.producer_id);
            }
            return if aborted.is_some() { BatchTxnStatus::Obsolete } else { BatchTxnStatus::Live };
        }
        if TxnMarker::decode(batch).is_none() {
            return BatchTxnStatus::Live;
        }
        if self.ongoing.remove(&header.producer_id) {
            output.aborted.extend(aborted.filter(|txn| txn.last_offset == header.last_offset()));
            return BatchTxnStatus::Live;
        }
        if is_past_horizon(plan, header) {
            BatchTxnStatus::Obsolete
        } else {
            BatchTxnStatus::Expiring
        }
    }

    /// Appends what stays of a batch to `output`. Returns the bytes of records looked at.
    ///
    /// # Errors
    /// The records cannot be decompressed or read, or those that stay cannot be encoded.
    pub fn copy_batch(
        &mut self,
        plan: &CleaningPlan,
        batch: &Batch<'_>,
        output: &mut OutputSegment,
    ) -> Result<usize, BatchError> {
        let header = batch.header();
        let status = self.status(plan, batch, output);
        let plain = match status {
            BatchTxnStatus::Obsolete => Batch::from_parts(header.emptied(), &[]),
            _ => decompressed(batch, &mut self.decoder)?,
        };
        let drops_tombstones = is_past_horizon(plan, header);
        let mut needs_horizon = status == BatchTxnStatus::Expiring;
        self.verdicts.clear();
        let mut records = checked_records(&plain);
        while next_entries(&mut records, &self.map, &mut self.entries)? {
            for &RecordInfo { offset, key, is_tombstone } in &self.entries {
                let is_latest = |key| self.map.get(key).is_none_or(|latest| latest <= offset);
                let is_unmapped = offset >= self.mapped_to;
                let stays = header.is_control()
                    || is_unmapped
                    || (key.is_some_and(is_latest) && !(is_tombstone && drops_tombstones));
                needs_horizon |= stays && is_tombstone;
                self.verdicts.push(stays);
            }
        }
        // A horizon beyond the range of timestamps is never reached, so none is set.
        let new_horizon =
            plan.wall_time.millis().checked_add(plan.config.compaction.delete_retention_ms);
        let horizon = header.delete_horizon().or(new_horizon.filter(|_| needs_horizon));
        if !self.verdicts.contains(&true) {
            if plan.keeps_header(header) {
                output.push(&header.emptied(), &[]);
            }
        } else if self.verdicts.contains(&false) || horizon != header.delete_horizon() {
            let judged = plain.records().flatten().zip(&self.verdicts);
            let kept = judged.filter_map(|(record, stays)| stays.then_some(record));
            let header = header.with_records(kept, horizon, &mut self.encoder)?;
            output.push(&header, self.encoder.body());
        } else {
            output.push(header, batch.body());
        }
        Ok(plain.body().len())
    }
}

/// Whether [`CompactionFilter::copy_batch`] neither keeps nor learns anything of this mapped batch,
/// unless the map has one of its offsets.
pub(super) fn depends_only_on_map(plan: &CleaningPlan, header: &BatchHeader) -> bool {
    header.base_offset >= plan.dirty.start
        && !header.is_transactional()
        && !header.is_control()
        && !plan.keeps_header(header)
}

fn is_past_horizon(plan: &CleaningPlan, header: &BatchHeader) -> bool {
    !plan.keeps_tombstones
        && header.delete_horizon().is_some_and(|horizon| horizon <= plan.wall_time.millis())
}

fn decompressed<'a>(batch: &Batch<'a>, codecs: &'a mut Codecs) -> Result<Batch<'a>, BatchError> {
    if batch.header().compression()? == Compression::None {
        return Ok(*batch);
    }
    let header = batch.open(codecs, INFLATED_BYTES_MAX as usize)?;
    Ok(Batch::from_parts(header, codecs.body()))
}

/// Replaces `entries` with the next records, and prefetches their keys. Returns false at the end.
fn next_entries<'a>(
    records: &mut impl Iterator<Item = Result<(i64, Record<'a>), BatchError>>,
    map: &OffsetMap,
    entries: &mut Vec<RecordInfo>,
) -> Result<bool, BatchError> {
    entries.clear();
    for record in records.take(ENTRIES_MAX) {
        let (offset, record) = record?;
        let key = record.key.map(|key| map.digest(key));
        entries.push(RecordInfo { offset, key, is_tombstone: record.value.is_none() });
    }
    map.prefetch(entries.iter().filter_map(|entry| entry.key));
    Ok(!entries.is_empty())
}

/// The records with their offsets, which must ascend within the batch's range: a topic that
/// validates only headers stores whatever a producer compressed.
fn checked_records<'a>(
    plain: &Batch<'a>,
) -> impl Iterator<Item = Result<(i64, Record<'a>), BatchError>> {
    let header = *plain.header();
    let mut previous = -1;
    plain.records().zip(0..).map(move |(record, index)| {
        let record = record?;
        if record.offset_delta <= previous || record.offset_delta > header.last_offset_delta {
            return Err(BatchError::OffsetDelta(index));
        }
        previous = record.offset_delta;
        Ok((header.base_offset + i64::from(record.offset_delta), record))
    })
}
