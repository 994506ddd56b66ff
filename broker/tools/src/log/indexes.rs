//! Reads a segment's indexes, and compares them with its batches. Only the first fault of each
//! index is reported, since the remedy is to rebuild all of it.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use ringlog_storage::index::{NO_TIMESTAMP, OFFSET_ENTRY_BYTES, TIME_ENTRY_BYTES};
use ringlog_storage::transaction::{AbortedTxn, TxnMarker};
use ringlog_wire::batch::{Batch, BatchHeader};

use super::files::{self, LogFile, LogFileKind, invalid};
use super::output::ReportWriter;

/// An entry of an offset index or a time index.
#[derive(Clone, Copy, Debug)]
pub struct IndexEntry {
    pub offset: i64,
    /// A byte position or a timestamp.
    pub value: i64,
}

/// Streams an offset index or a time index.
pub struct IndexEntries {
    reader: BufReader<File>,
    bytes_left: u64,
    kind: LogFileKind,
    base_offset: i64,
}

impl IndexEntries {
    pub fn open(path: &Path, kind: LogFileKind, base_offset: i64) -> io::Result<IndexEntries> {
        let (file, bytes_left) = files::open(path)?;
        Ok(IndexEntries { reader: BufReader::new(file), bytes_left, kind, base_offset })
    }

    /// The next entry. Zeros are skipped: Kafka preallocates the indexes of an active segment.
    pub fn read(&mut self) -> io::Result<Option<IndexEntry>> {
        while self.bytes_left > 0 {
            let (relative, value) = if self.kind == LogFileKind::TimeIndex {
                let [timestamp @ .., a, b, c, d] = self.take::<TIME_ENTRY_BYTES>()?;
                (u32::from_be_bytes([a, b, c, d]), i64::from_be_bytes(timestamp))
            } else {
                let [a, b, c, d, position @ ..] = self.take::<OFFSET_ENTRY_BYTES>()?;
                (u32::from_be_bytes([a, b, c, d]), u32::from_be_bytes(position).into())
            };
            if relative != 0 || value != 0 {
                let offset = self.base_offset.saturating_add(relative.into());
                return Ok(Some(IndexEntry { offset, value }));
            }
        }
        Ok(None)
    }

    fn take<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let left = self.bytes_left.checked_sub(N as u64);
        self.bytes_left = left.ok_or_else(|| invalid("the last entry is cut short"))?;
        let mut bytes = [0; N];
        self.reader.read_exact(&mut bytes).map(|()| bytes)
    }
}

/// An offset index or a time index, read in step with its segment.
struct SparseIndex {
    entries: IndexEntries,
    next: Option<IndexEntry>,
    last: Option<IndexEntry>,
    max_timestamp: i64,
}

impl SparseIndex {
    fn open(path: &Path, kind: LogFileKind, base_offset: i64) -> io::Result<SparseIndex> {
        let mut entries = IndexEntries::open(path, kind, base_offset)?;
        Ok(SparseIndex { next: entries.read()?, entries, last: None, max_timestamp: NO_TIMESTAMP })
    }

    fn batch(&mut self, position: i64, header: &BatchHeader) -> io::Result<()> {
        self.max_timestamp = self.max_timestamp.max(header.max_timestamp);
        while let Some(IndexEntry { offset, value }) = self.next {
            let (is_due, expected, name) = match self.entries.kind {
                LogFileKind::TimeIndex => {
                    (offset <= header.last_offset(), self.max_timestamp, "timestamp")
                }
                _ => (value < position + header.size() as i64, position, "position"),
            };
            if !is_due {
                break;
            }
            // Before Kafka 4.1, an entry could have the offset of a later batch of the same append.
            if value != expected || offset < header.base_offset {
                let first = header.base_offset;
                let last = header.last_offset();
                return Err(invalid(format!(
                    "an entry has {name} {value} for offset {offset}, but the log has {expected} \
                     for offsets {first} to {last}"
                )));
            }
            if self.last.is_some_and(|last| offset <= last.offset || value <= last.value) {
                return Err(invalid(format!("the entry for offset {offset} is out of order")));
            }
            self.last = std::mem::replace(&mut self.next, self.entries.read()?);
        }
        Ok(())
    }

    fn finish(&self, end: i64) -> io::Result<()> {
        if let Some(entry) = self.next.or(self.last.filter(|last| last.offset >= end)) {
            return Err(past_the_end(entry.offset));
        }
        // Retention uses the timestamp of the last entry.
        let last = self.last.map_or(0, |last| last.value);
        let max = self.max_timestamp;
        if self.entries.kind == LogFileKind::TimeIndex && last < max {
            return Err(invalid(format!("no entry has the largest timestamp, {max}")));
        }
        Ok(())
    }
}

fn past_the_end(offset: i64) -> io::Error {
    invalid(format!("the entry for offset {offset} points past the end of the segment"))
}

/// The indexes of one segment in which no fault was found so far.
pub struct CheckedIndexes {
    sparse: Vec<(PathBuf, SparseIndex)>,
    aborted: Option<(PathBuf, VecDeque<AbortedTxn>)>,
}

impl CheckedIndexes {
    /// A missing offset index or time index is no damage: a broker rebuilds it.
    pub fn open(out: &mut ReportWriter, segment: &LogFile) -> CheckedIndexes {
        let open = |(suffix, kind)| {
            let path = Some(segment.sibling(suffix)).filter(|path| path.exists())?;
            out.check(&path, SparseIndex::open(&path, kind, segment.offset)).map(|it| (path, it))
        };
        let kinds = [("index", LogFileKind::OffsetIndex), ("timeindex", LogFileKind::TimeIndex)];
        let sparse = kinds.into_iter().filter_map(open).collect();
        let path = segment.sibling("txnindex");
        let aborted = if path.exists() {
            out.check(&path, files::read_aborted(&path, segment.offset))
        } else {
            Some(Vec::new())
        };
        CheckedIndexes { sparse, aborted: aborted.map(|entries| (path, entries.into())) }
    }

    /// Checks the entries for the next batch. If that is a flushed marker, `first_offset` is the
    /// first record of its transaction that the log still has.
    pub fn batch(
        &mut self,
        out: &mut ReportWriter,
        position: u64,
        batch: &Batch<'_>,
        first_offset: Option<i64>,
    ) {
        self.sparse.retain_mut(|(path, index)| {
            out.check(path, index.batch(position as i64, batch.header())).is_some()
        });
        self.aborted.take_if(|(path, entries)| {
            out.check(path, check_aborted(entries, batch, first_offset)).is_none()
        });
    }

    /// Checks that the indexes of a properly closed segment end with it, before offset `end`.
    pub fn finish(self, out: &mut ReportWriter, end: i64) {
        for (path, index) in self.sparse {
            out.check(&path, index.finish(end));
        }
        if let Some((path, entries)) = self.aborted
            && let Some(entry) = entries.front()
        {
            out.damage(&path, None, past_the_end(entry.last_offset));
        }
    }
}

fn check_aborted(
    entries: &mut VecDeque<AbortedTxn>,
    batch: &Batch<'_>,
    first_offset: Option<i64>,
) -> io::Result<()> {
    let header = batch.header();
    let offset = batch.header().last_offset();
    let is_abort = TxnMarker::decode(batch).is_some_and(|marker| !marker.committed);
    let Some(&entry) = entries.front().filter(|entry| entry.last_offset <= offset) else {
        return if is_abort && first_offset.is_some() {
            Err(invalid(format!("the transaction aborted at offset {offset} is missing")))
        } else {
            Ok(())
        };
    };
    entries.pop_front();
    let is_emptied = header.is_control() && header.records_count == 0;
    let is_right = (is_abort || is_emptied)
        && (entry.producer_id, entry.last_offset) == (header.producer_id, offset)
        && first_offset.is_none_or(|first| entry.first_offset <= first);
    let AbortedTxn { producer_id, first_offset, last_offset, .. } = entry;
    is_right.then_some(()).ok_or_else(|| {
        invalid(format!(
            "the log has no aborted transaction of producer {producer_id} from offset \
             {first_offset} to {last_offset}"
        ))
    })
}
