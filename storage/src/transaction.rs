//! Transaction markers, and the index of aborted transactions.
//!
//! A marker is a control batch ([`TransactionEnd`]) of the transaction's producer.
//!
//! A segment's `%020d.txnindex` lists the aborted transactions whose markers lie in the segment, in
//! marker order, at 34 bytes each. A segment without aborted transactions has no such file.
//!
//! ```text
//! | 0 version i16 = 0 | 2 producer id i64 | 10 first offset i64 | 18 the marker's offset i64
//! | 26 last stable offset at that time i64 |
//! ```
//!
//! Invariant: no record below an entry's last stable offset belongs to a transaction that ends
//! later. So a search for aborted transactions below an offset can stop at the first entry whose
//! last stable offset reaches that offset.

use ringlog_ids::WallTime;
use ringlog_wire::batch::{Batch, TransactionEnd};

/// The log rolls when a segment has this many aborted transactions. The open segment keeps them in
/// memory, where this many take 2 MiB.
pub const ABORTED_PER_SEGMENT_MAX: usize = 1 << 16;
/// A `.txnindex` of more bytes is treated as corrupt. The limit is generous because other brokers
/// allow more aborted transactions per segment than Ringlog does.
pub const TXN_INDEX_BYTES_MAX: u64 = 64 << 20;
/// The maximum size of a marker batch in bytes, with room for fields that later versions may add.
pub const MARKER_BYTES_MAX: usize = 1024;

const VERSION: i16 = 0;

/// Bytes of an index's entry.
pub(crate) const TXN_ENTRY_BYTES: usize = 2 + 8 + 8 + 8 + 8;
const _: () = assert!(TXN_ENTRY_BYTES == 34);

/// The end of a producer's transaction in one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TxnMarker {
    /// The producer's id, at least 0.
    pub producer_id: i64,
    /// The producer epoch. In transaction version 2 it is 1 higher than the epoch of the records.
    pub producer_epoch: i16,
    /// True for a commit, false for an abort.
    pub committed: bool,
    /// The epoch of the coordinator that decided it, at least 0.
    pub coordinator_epoch: i32,
}

impl TxnMarker {
    /// Encodes the marker as a control batch.
    pub fn encode(&self, wall_time: WallTime) -> Vec<u8> {
        let TxnMarker { producer_id, producer_epoch, committed, coordinator_epoch } = *self;
        let timestamp = wall_time.millis();
        TransactionEnd { producer_id, producer_epoch, committed, coordinator_epoch, timestamp }
            .to_batch()
    }

    /// Decodes a control batch. Returns `None` if it is not a marker, or compaction has emptied it.
    pub fn decode(batch: &Batch<'_>) -> Option<TxnMarker> {
        let end = TransactionEnd::of_batch(batch).ok()??;
        let TransactionEnd { producer_id, producer_epoch, committed, coordinator_epoch, .. } = end;
        (producer_id >= 0 && producer_epoch >= 0).then_some(TxnMarker {
            producer_id,
            producer_epoch,
            committed,
            coordinator_epoch,
        })
    }
}

/// An aborted transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AbortedTxn {
    /// Its producer.
    pub producer_id: i64,
    /// The offset of its first record.
    pub first_offset: i64,
    /// The offset of its marker.
    pub last_offset: i64,
    /// The last stable offset right after the abort.
    pub last_stable_offset: i64,
}

impl AbortedTxn {
    /// Whether the transaction's offsets overlap `from..upto`.
    pub fn overlaps(&self, from: i64, upto: i64) -> bool {
        self.last_offset >= from && self.first_offset < upto
    }
}

/// A transaction that a marker has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CompletedTxn {
    /// The transaction's producer and offsets, in the form of an index entry.
    pub txn: AbortedTxn,
    /// True for a commit, false for an abort.
    pub committed: bool,
}

/// Why a `.txnindex` file is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TxnIndexError {
    /// Not a whole number of entries, or more than [`TXN_INDEX_BYTES_MAX`].
    #[error("transaction index of {bytes} bytes is truncated")]
    Size {
        /// The file's length.
        bytes: u64,
    },
    /// An entry holds an impossible value.
    #[error("transaction index's entry {at} is invalid")]
    Entry {
        /// The entry's number, from 0.
        at: usize,
    },
}

/// The bytes of a segment's index.
pub fn encode_index(aborted: &[AbortedTxn]) -> Vec<u8> {
    let mut out = Vec::with_capacity(aborted.len() * TXN_ENTRY_BYTES);
    for txn in aborted {
        out.extend_from_slice(&VERSION.to_be_bytes());
        for field in [txn.producer_id, txn.first_offset, txn.last_offset, txn.last_stable_offset] {
            out.extend_from_slice(&field.to_be_bytes());
        }
    }
    out
}

/// The index of the segment whose first offset is `base_offset`.
///
/// # Errors
/// The bytes are not an index of that segment.
pub fn decode_index(base_offset: i64, bytes: &[u8]) -> Result<Vec<AbortedTxn>, TxnIndexError> {
    check_index_size(bytes.len() as u64)?;
    let mut reader = FieldReader { bytes };
    let mut aborted = Vec::with_capacity(bytes.len() / TXN_ENTRY_BYTES);
    let mut last = base_offset - 1;
    while !reader.bytes.is_empty() {
        let error = TxnIndexError::Entry { at: aborted.len() };
        let txn = decode_entry(&mut reader).filter(|txn| txn.last_offset > last).ok_or(error)?;
        last = txn.last_offset;
        aborted.push(txn);
    }
    Ok(aborted)
}

/// Checks that `bytes` is a valid length for a `.txnindex` file.
pub(crate) fn check_index_size(bytes: u64) -> Result<(), TxnIndexError> {
    if bytes > TXN_INDEX_BYTES_MAX || !bytes.is_multiple_of(TXN_ENTRY_BYTES as u64) {
        Err(TxnIndexError::Size { bytes })
    } else {
        Ok(())
    }
}

fn decode_entry(reader: &mut FieldReader<'_>) -> Option<AbortedTxn> {
    let version = i16::from_be_bytes(reader.take()?);
    let mut field = || Some(i64::from_be_bytes(reader.take()?));
    let producer_id = field()?;
    let first_offset = field()?;
    let last_offset = field()?;
    let last_stable_offset = field()?;
    let is_sane = version == VERSION
        && producer_id >= 0
        && (0..last_offset).contains(&first_offset)
        && (0..=last_offset.saturating_add(1)).contains(&last_stable_offset);
    is_sane.then_some(AbortedTxn { producer_id, first_offset, last_offset, last_stable_offset })
}

/// Reads fixed-size fields from the front of a byte slice.
pub(crate) struct FieldReader<'a> {
    pub bytes: &'a [u8],
}

impl FieldReader<'_> {
    pub fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (field, rest) = self.bytes.split_first_chunk()?;
        self.bytes = rest;
        Some(*field)
    }
}

#[cfg(test)]
mod tests;
