//! Transactions in the log: markers, the last stable offset, and the search for aborted
//! transactions.
//!
//! A transaction is *open* from its first batch until its marker ([`crate::producer`] tracks this).
//! It is *unstable* until the marker is also replicated. Otherwise a `read_committed` consumer
//! could see one outcome now and a different one under a new leader (rule 38 of
//! `wire/PROTOCOL.md`).
//!
//! Invariant: an aborted transaction is listed in the index of the segment that holds its marker.
//! An open segment's index is always in memory. Only a few closed segments have theirs cached.

use std::path::PathBuf;

use ringlog_ids::WallTime;
use ringlog_wire::batch::Batch;

use super::Log;
use super::append::{AppendError, AppendInfo};
use super::read::{ReadError, SEALED_INDEXES_MAX};
use crate::ops::{ChunkAllocator, FileId};
use crate::segment::{AbortedTxnIndex, Segment, file_name};
use crate::transaction::{AbortedTxn, CompletedTxn, TxnMarker, decode_index};

/// A transaction whose marker is in the log, but perhaps not on every replica.
#[derive(Clone, Copy, Debug)]
pub(crate) struct UnreplicatedTxn {
    first_offset: i64,
    marker_offset: i64,
}

/// A search for the aborted transactions that overlap a range of offsets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AbortedTxnSearch {
    from: i64,
    upto: i64,
    /// The segments whose base offset is below this value have been searched.
    next: Option<i64>,
    found: Vec<AbortedTxn>,
    /// The log's count of cleaned segments when the search began.
    swaps: Option<u64>,
}

impl AbortedTxnSearch {
    /// For the records in `from..upto`.
    pub fn new(from: i64, upto: i64) -> AbortedTxnSearch {
        AbortedTxnSearch { from, upto, next: None, found: Vec::new(), swaps: None }
    }

    /// The transactions found, in marker order. The list is complete once the search has ended.
    pub fn found(self) -> Vec<AbortedTxn> {
        self.found
    }

    /// Searches one segment's index. Returns whether the search is complete.
    pub(super) fn take(&mut self, base_offset: i64, aborted: &[AbortedTxn]) -> bool {
        self.next = Some(base_offset + 1);
        let first = aborted.partition_point(|txn| txn.last_offset < self.from);
        for txn in &aborted[first..] {
            if txn.overlaps(self.from, self.upto) {
                self.found.push(*txn);
            }
            if txn.last_stable_offset >= self.upto {
                return true;
            }
        }
        false
    }
}

/// An index of aborted transactions to read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TxnIndexReadPlan {
    /// The segment.
    pub file: FileId,
    /// Its `.txnindex`, relative to the partition's directory.
    pub path: PathBuf,
}

impl<M: ChunkAllocator> Log<M> {
    /// Appends the marker that ends a producer's transaction. `version` is the coordinator's
    /// transaction version (rule 35 of `wire/PROTOCOL.md`). As in Kafka, a marker is appended even
    /// if no transaction is open, because it may be a retry. After an error nothing has changed.
    pub fn append_marker(
        &mut self,
        wall_time: WallTime,
        memory: &mut impl ChunkAllocator<Chunk = M::Chunk>,
        marker: &TxnMarker,
        version: i8,
        leader_epoch: i32,
    ) -> Result<AppendInfo, AppendError> {
        if marker.producer_id < 0 || marker.producer_epoch < 0 {
            return Err(AppendError::Malformed);
        }
        let bytes = marker.encode(wall_time);
        let (batch, _) = Batch::parse(&bytes).expect("it was just built");
        self.check_batch(batch.header(), leader_epoch)?;
        self.producers.check_marker(marker, version).map_err(AppendError::Producer)?;
        let header = self.stamped(batch.header(), leader_epoch);
        self.append_checked(wall_time, memory, &header, batch.body(), Some(marker))
    }

    /// Records the transaction that a newly appended marker has ended.
    pub(super) fn completed(&mut self, completed: CompletedTxn) {
        let CompletedTxn { txn, committed } = completed;
        if !committed {
            self.active_mut().aborted_mut().push(txn);
        }
        let first_offset = txn.first_offset;
        let marker_offset = txn.last_offset;
        self.decided.push_back(UnreplicatedTxn { first_offset, marker_offset });
    }

    /// The offset below which every transaction has a marker below `high_watermark`. An unstable
    /// transaction holds it back at most to the log start offset, and it never exceeds
    /// `high_watermark`.
    pub fn last_stable_offset(&self, high_watermark: i64) -> i64 {
        let ending = self.decided.iter().filter(|txn| txn.marker_offset >= high_watermark);
        let ending = ending.map(|txn| txn.first_offset).min();
        let unstable = ending.into_iter().chain(self.producers.first_unstable_offset()).min();
        unstable.map_or(high_watermark, |first| first.max(self.log_start).min(high_watermark))
    }

    /// Forgets the ended transactions whose markers are below the new high watermark.
    pub fn replicated(&mut self, high_watermark: i64) {
        while self.decided.front().is_some_and(|txn| txn.marker_offset < high_watermark) {
            self.decided.pop_front();
        }
    }

    /// Where the open transaction of that producer begins, if it has one here.
    pub fn open_transaction(&self, producer_id: i64) -> Option<i64> {
        self.producers.get(producer_id)?.transaction_first_offset
    }

    /// Whether the producer has an open transaction here in this epoch. If so, its coordinator
    /// already knows about this partition.
    pub fn has_open_transaction(&self, producer_id: i64, epoch: i16) -> bool {
        let entry = self.producers.get(producer_id);
        entry.is_some_and(|it| it.epoch == epoch && it.transaction_first_offset.is_some())
    }

    /// Continues a search through the indexes that are in memory. Returns `None` when the search is
    /// complete. Otherwise, read the plan's file and pass it to [`Log::load_aborted`].
    ///
    /// # Errors
    /// The local start offset has moved past the start of the range. The records that were read
    /// must not be sent, because their aborted transactions may no longer be known.
    pub fn find_aborted(
        &self,
        search: &mut AbortedTxnSearch,
    ) -> Result<Option<TxnIndexReadPlan>, ReadError> {
        self.check_local(search.from)?;
        search.swaps.get_or_insert(self.cleaning.swaps);
        let first = match search.next {
            None => self.segment_for(search.from),
            Some(next) => self.segments.partition_point(|segment| segment.base_offset < next),
        };
        for segment in self.segments.range(first..) {
            match &segment.aborted {
                AbortedTxnIndex::OnDisk => {
                    let path = file_name(segment.base_offset, "txnindex");
                    return Ok(Some(TxnIndexReadPlan { file: segment.file, path }));
                }
                AbortedTxnIndex::Loaded(aborted) => {
                    if search.take(segment.base_offset, aborted) {
                        break;
                    }
                }
            }
        }
        Ok(None)
    }

    /// Whether compaction has replaced segments since a search began. The new indexes need not name
    /// what was aborted among the records read before, so these have to be read again. The same
    /// holds if the records have been left to the bucket meanwhile.
    pub fn is_outdated(&self, search: &AbortedTxnSearch) -> bool {
        search.swaps.is_some_and(|swaps| swaps != self.cleaning.swaps)
            || (self.log_start..self.local_start).contains(&search.from)
    }

    /// Loads the index that a [`TxnIndexReadPlan`] asked for, and returns whether the search is
    /// complete. If not, call [`Log::find_aborted`] again.
    ///
    /// # Errors
    /// The file is corrupt or its segment is gone. The records that were read must not be sent.
    pub fn load_aborted(
        &mut self,
        search: &mut AbortedTxnSearch,
        plan: &TxnIndexReadPlan,
        bytes: &[u8],
    ) -> Result<bool, ReadError> {
        let index = self.segment_index(plan.file).ok_or(ReadError::Stale)?;
        let segment = &mut self.segments[index];
        let base_offset = segment.base_offset;
        let Ok(aborted) = decode_index(base_offset, bytes) else {
            return Err(ReadError::Corrupt { base_offset, position: 0 });
        };
        let has_ended = search.take(base_offset, &aborted);
        if matches!(segment.aborted, AbortedTxnIndex::OnDisk) {
            segment.aborted = AbortedTxnIndex::Loaded(aborted);
            self.keep_aborted(plan.file);
        }
        Ok(has_ended)
    }

    /// Drops the aborted transactions of other closed segments, oldest first, past
    /// [`SEALED_INDEXES_MAX`].
    pub(super) fn keep_aborted(&mut self, file: FileId) {
        let is_kept = |segment: &Segment<M::Chunk>| {
            let is_loaded =
                matches!(&segment.aborted, AbortedTxnIndex::Loaded(aborted) if !aborted.is_empty());
            segment.writer.is_none() && is_loaded
        };
        let mut count = self.segments.iter().filter(|segment| is_kept(segment)).count();
        for segment in &mut self.segments {
            if count > SEALED_INDEXES_MAX && is_kept(segment) && segment.file != file {
                segment.aborted = AbortedTxnIndex::OnDisk;
                count -= 1;
            }
        }
    }
}
