//! Producer state snapshots, in Kafka's format.
//!
//! Version 1 (`%020d.snapshot`; the state *before* the offset in its name), big endian:
//!
//! ```text
//! | 0 version i16 | 2 crc32c of all that follows u32 | 6 count i32 | 10 count entries of 46 B |
//! entry: | 0 producer id i64 | 8 epoch i16 | 10 last sequence i32 | 14 last offset i64
//!        | 22 offset delta i32 | 26 timestamp i64 | 34 coordinator epoch i32
//!        | 38 first offset of the open transaction, or -1, i64 |
//! ```
//!
//! A busy log takes a snapshot every minute and at every roll, and a table may hold 1 million
//! producers. So a snapshot is encoded in slices while appends continue. Before a producer that is
//! not encoded yet changes, its old entry is saved ([`SnapshotEncoder::keep`]).

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Weak};

use super::{BatchEntry, NONE, ProducerEntry, ProducerTable};
use crate::transaction::FieldReader;

const VERSION: i16 = 1;
pub(super) const CRC_AT: usize = size_of::<i16>();
pub(super) const COUNT_AT: usize = CRC_AT + size_of::<u32>();
pub(super) const ENTRIES_AT: usize = COUNT_AT + size_of::<i32>();
pub(super) const ENTRY_BYTES: usize = 8 + 2 + 4 + 8 + 4 + 8 + 4 + 8;
const _: () = assert!(COUNT_AT == 6 && ENTRIES_AT == 10 && ENTRY_BYTES == 46);

type EntryBytes = [u8; ENTRY_BYTES];

/// Why a snapshot cannot be used; the state is then rebuilt from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// Shorter than its header, or not as long as its count says.
    #[error("producer snapshot has an invalid size of {bytes} bytes")]
    Size {
        /// The file's length.
        bytes: usize,
    },
    /// Not version 1.
    #[error("producer snapshot of version {0}, not 1")]
    Version(i16),
    /// The checksum differs.
    #[error("producer snapshot's CRC is {stated:08x}, but the computed CRC is {computed:08x}")]
    Crc {
        /// The CRC stored in the file.
        stated: u32,
        /// The CRC computed from the file's bytes.
        computed: u32,
    },
    /// An entry holds an impossible value, such as a negative id, a delta larger than its offset,
    /// or a duplicate id.
    #[error("producer snapshot's entry {at} is invalid")]
    Entry {
        /// The entry's number, from 0.
        at: usize,
    },
}

/// A handle to a snapshot in progress. Dropping the handle abandons the snapshot.
#[derive(Debug)]
pub(crate) struct SnapshotTicket(Arc<()>);

/// A snapshot that is being taken. Producers below `next` are encoded.
#[derive(Clone, Debug)]
pub(super) struct SnapshotEncoder {
    ticket: Weak<()>,
    /// The number of producers when the snapshot began.
    count: usize,
    bytes: Vec<u8>,
    /// The producer id at which encoding continues, or `None` when all are encoded.
    next: Option<i64>,
    /// The original entries of the producers from `next` on that changed after the snapshot began.
    /// `None` means that the producer did not exist then.
    before: BTreeMap<i64, Option<EntryBytes>>,
}

impl SnapshotEncoder {
    /// Saves the entry of producer `id`, which is about to change, unless it is already encoded.
    fn keep(&mut self, id: i64, producers: &BTreeMap<i64, Box<ProducerEntry>>) {
        if self.next.is_some_and(|next| id >= next)
            && let Entry::Vacant(place) = self.before.entry(id)
        {
            place.insert(producers.get(&id).map(|entry| encode_entry(id, entry)));
        }
    }

    /// Encodes the next `count` producers.
    fn go_on(&mut self, producers: &BTreeMap<i64, Box<ProducerEntry>>, count: usize) {
        for _ in 0..count {
            let Some(next) = self.next else { return };
            let known = producers.range(next..).next();
            let changed = self.before.first_key_value().map(|(id, _)| *id);
            let entry = match (known, changed) {
                (Some((&id, entry)), changed) if changed.is_none_or(|other| id < other) => {
                    self.next = id.checked_add(1);
                    Some(encode_entry(id, entry))
                }
                (_, Some(id)) => {
                    self.next = id.checked_add(1);
                    self.before.remove(&id).flatten()
                }
                _ => return self.next = None,
            };
            self.bytes.extend(entry.into_iter().flatten());
        }
    }
}

impl ProducerTable {
    /// Begins a snapshot of the table as it is now, and encodes its first `slice` producers.
    pub(crate) fn begin_snapshot(&mut self, slice: usize) -> SnapshotTicket {
        let ticket = Arc::new(());
        let mut encoding = SnapshotEncoder {
            ticket: Arc::downgrade(&ticket),
            count: self.producers.len(),
            bytes: head(self.producers.len()),
            next: Some(0),
            before: BTreeMap::new(),
        };
        encoding.go_on(&self.producers, slice);
        self.encodings.push(encoding);
        SnapshotTicket(ticket)
    }

    /// Encodes `slice` more producers of each snapshot that is being taken.
    pub(crate) fn continue_snapshots(&mut self, slice: usize) {
        self.encodings.retain(|encoding| encoding.ticket.strong_count() > 0);
        for encoding in &mut self.encodings {
            encoding.go_on(&self.producers, slice);
        }
    }

    /// Whether [`ProducerTable::continue_snapshots`] has something to do.
    pub(crate) fn is_encoding(&self) -> bool {
        self.encodings.iter().any(|encoding| encoding.next.is_some())
    }

    /// The snapshot's bytes, if it is complete. They are handed out once.
    pub(crate) fn take_snapshot(&mut self, ticket: &SnapshotTicket) -> Option<Vec<u8>> {
        let is_its =
            |encoding: &SnapshotEncoder| encoding.ticket.as_ptr() == Arc::as_ptr(&ticket.0);
        let at = self.encodings.iter().position(is_its).expect("a ticket has its snapshot");
        if self.encodings[at].next.is_some() {
            return None;
        }
        let SnapshotEncoder { bytes, count, .. } = self.encodings.swap_remove(at);
        assert!(bytes.len() == ENTRIES_AT + count * ENTRY_BYTES, "each producer is there once");
        Some(sealed(bytes))
    }

    /// Like `take_snapshot`, but first encodes all remaining slices, however long that takes.
    pub(crate) fn finish_snapshot(&mut self, ticket: &SnapshotTicket) -> Vec<u8> {
        loop {
            if let Some(bytes) = self.take_snapshot(ticket) {
                return bytes;
            }
            self.continue_snapshots(usize::MAX);
        }
    }

    /// Must be called before the entry of producer `id` changes.
    pub(super) fn keep_for_snapshots(&mut self, id: i64) {
        for encoding in &mut self.encodings {
            encoding.keep(id, &self.producers);
        }
    }

    /// The bytes of a snapshot: entries by producer id, so that equal tables give equal bytes.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        let mut out = head(self.producers.len());
        for (id, entry) in &self.producers {
            out.extend(encode_entry(*id, entry));
        }
        sealed(out)
    }

    /// Decodes a snapshot. The caller drops expired producers with `expire`. If there are more than
    /// `producers_max` producers, the most recently active ones are kept.
    ///
    /// # Errors
    /// The size, version or CRC is wrong, or an entry is invalid.
    pub fn decode_snapshot(bytes: &[u8], producers_max: usize) -> Result<Self, SnapshotError> {
        let size = Err(SnapshotError::Size { bytes: bytes.len() });
        let mut reader = FieldReader { bytes };
        let (Some(version), Some(stated)) = (reader.take(), reader.take()) else { return size };
        let version = i16::from_be_bytes(version);
        let stated = u32::from_be_bytes(stated);
        if version != VERSION {
            return Err(SnapshotError::Version(version));
        }
        let computed = crc32c::crc32c(reader.bytes);
        if stated != computed {
            return Err(SnapshotError::Crc { stated, computed });
        }
        let Some(count) = reader.take().map(u32::from_be_bytes) else { return size };
        let count = count as usize;
        if count.checked_mul(ENTRY_BYTES) != Some(reader.bytes.len()) {
            return size;
        }
        let mut table = Self::new(producers_max);
        for at in 0..count {
            let (id, entry) = decode_entry(&mut reader).ok_or(SnapshotError::Entry { at })?;
            if !table.restore(id, entry) {
                return Err(SnapshotError::Entry { at });
            }
        }
        table.evict(count.saturating_sub(producers_max));
        Ok(table)
    }
}

/// The checksum that a snapshot states.
pub(crate) fn checksum(snapshot: &[u8]) -> Option<u32> {
    let bytes = snapshot.get(CRC_AT..COUNT_AT)?;
    Some(u32::from_be_bytes(bytes.try_into().ok()?))
}

/// A snapshot's beginning, without its checksum.
fn head(count: usize) -> Vec<u8> {
    let mut out = Vec::with_capacity(ENTRIES_AT + count * ENTRY_BYTES);
    out.extend_from_slice(&VERSION.to_be_bytes());
    out.extend_from_slice(&[0; COUNT_AT - CRC_AT]);
    out.extend_from_slice(&(count as i32).to_be_bytes());
    out
}

fn sealed(mut bytes: Vec<u8>) -> Vec<u8> {
    let crc = crc32c::crc32c(&bytes[COUNT_AT..]);
    bytes[CRC_AT..COUNT_AT].copy_from_slice(&crc.to_be_bytes());
    bytes
}

fn encode_entry(id: i64, entry: &ProducerEntry) -> EntryBytes {
    let none = BatchEntry {
        last_sequence: NONE,
        last_offset: -1,
        offset_delta: 0,
        timestamp: entry.timestamp,
    };
    let last = entry.last().unwrap_or(&none);
    let mut out = [0; ENTRY_BYTES];
    let mut rest = &mut out[..];
    let mut put = |field: &[u8]| {
        let (place, after) = std::mem::take(&mut rest).split_at_mut(field.len());
        place.copy_from_slice(field);
        rest = after;
    };
    put(&id.to_be_bytes());
    put(&entry.epoch.to_be_bytes());
    put(&last.last_sequence.to_be_bytes());
    put(&last.last_offset.to_be_bytes());
    put(&last.offset_delta.to_be_bytes());
    put(&entry.timestamp.to_be_bytes());
    put(&entry.coordinator_epoch.to_be_bytes());
    put(&entry.transaction_first_offset.unwrap_or(-1).to_be_bytes());
    assert!(rest.is_empty(), "the layout is as drawn");
    out
}

fn decode_entry(reader: &mut FieldReader<'_>) -> Option<(i64, ProducerEntry)> {
    let id = i64::from_be_bytes(reader.take()?);
    let epoch = i16::from_be_bytes(reader.take()?);
    let last_sequence = i32::from_be_bytes(reader.take()?);
    let last_offset = i64::from_be_bytes(reader.take()?);
    let offset_delta = i32::from_be_bytes(reader.take()?);
    let timestamp = i64::from_be_bytes(reader.take()?);
    let coordinator_epoch = i32::from_be_bytes(reader.take()?);
    let transaction_first_offset = i64::from_be_bytes(reader.take()?);
    let mut entry = ProducerEntry::new(epoch, timestamp);
    entry.coordinator_epoch = coordinator_epoch;
    entry.transaction_first_offset =
        (transaction_first_offset >= 0).then_some(transaction_first_offset);
    if id < 0 || epoch < 0 || offset_delta < 0 {
        return None;
    }
    if last_offset >= 0 && last_sequence >= 0 {
        if i64::from(offset_delta) > last_offset {
            return None;
        }
        entry.push(BatchEntry { last_sequence, last_offset, offset_delta, timestamp });
    }
    Some((id, entry))
}
