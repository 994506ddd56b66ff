//! Iterates over the records of a compressed batch while decompressing it.
//!
//! Invariants: the checks are the same as for an uncompressed batch (`record.rs`), and take one
//! pass. A record that fits into the window is validated as a whole. A larger record is read field
//! by field, skipping its key and value. The work is bounded both by the header's record count and
//! by the stream's decompression limit.

use std::convert::Infallible;

use super::inflate::{DecompressedStream, Tee};
use super::record::{RecordCursor, RecordFacts, SummaryBuilder, walk_record};
use super::{BatchError, BatchHeader, Compression, WalkSummary};

/// The maximum length of a varint, in bytes.
const VARINT_BYTES_MAX: usize = 10;

/// The properties of one record that a scan reports.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ScannedRecord {
    /// The record's index in the batch.
    pub index: u32,
    /// The record's offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// The record's own timestamp, even if the batch uses LogAppendTime.
    pub timestamp: i64,
    /// Whether the record has a key.
    pub has_key: bool,
    /// The record's size in bytes, without its length prefix.
    pub bytes: usize,
}

/// How a walk ended.
pub(super) enum WalkOutcome<T> {
    /// Every record was seen.
    Whole(WalkSummary),
    /// The walk was ended at a record, with this result.
    At(T),
}

/// Scans all records. See [`walk_stream`].
pub(super) fn walk_whole(
    header: &BatchHeader,
    stream: &mut DecompressedStream<'_>,
    dense: bool,
    tee: &mut Tee<'_>,
) -> Result<WalkSummary, BatchError> {
    let WalkOutcome::Whole(summary) =
        walk_stream(header, stream, dense, tee, |_| None::<Infallible>)?;
    Ok(summary)
}

/// Scans the records until `until` returns a result, or to the end. With `dense`, each record's
/// offset delta must equal its index. That holds for produced batches, but not for compacted ones.
pub(super) fn walk_stream<T>(
    header: &BatchHeader,
    stream: &mut DecompressedStream<'_>,
    dense: bool,
    tee: &mut Tee<'_>,
    mut until: impl FnMut(ScannedRecord) -> Option<T>,
) -> Result<WalkOutcome<T>, BatchError> {
    let count = u32::try_from(header.records_count)
        .map_err(|_| BatchError::RecordsCount(header.records_count))?;
    let mut tally = SummaryBuilder::default();
    let mut inflated_record_bytes_max = 0;
    for index in 0..count {
        let length = varint(stream, &mut { usize::MAX }, tee)?;
        let bytes = length.and_then(|length| usize::try_from(length).ok());
        let bytes = bytes.ok_or(BatchError::Record(index))?;
        let facts = one_record(stream, bytes, tee)?.ok_or(BatchError::Record(index))?;
        if dense && facts.offset_delta as u32 != index {
            return Err(BatchError::OffsetDelta(index));
        }
        let seen = ScannedRecord {
            index,
            offset_delta: facts.offset_delta,
            timestamp: header.base_timestamp.wrapping_add(facts.timestamp_delta),
            has_key: !facts.key_is_null,
            bytes,
        };
        if let Some(found) = until(seen) {
            return Ok(WalkOutcome::At(found));
        }
        tally.add(index, &facts);
        inflated_record_bytes_max = bytes.max(inflated_record_bytes_max);
    }
    if stream.wants(1, tee)? {
        return Err(BatchError::Trailing(stream.rest().len()));
    }
    if header.compression() == Ok(Compression::None) {
        inflated_record_bytes_max = 0;
    }
    Ok(WalkOutcome::Whole(WalkSummary {
        inflated_record_bytes_max,
        ..tally.summary(header, count)
    }))
}

/// Validates the next record, which has `length` bytes. Returns `None` if it is malformed or the
/// stream has ended.
#[inline(always)]
fn one_record(
    stream: &mut DecompressedStream<'_>,
    length: usize,
    tee: &mut Tee<'_>,
) -> Result<Option<RecordFacts>, BatchError> {
    if length > stream.window_bytes() {
        return large_record(stream, length, tee);
    }
    if !stream.wants(length, tee)? {
        return Ok(None);
    }
    let facts = walk_record(&mut RecordCursor::new(&stream.rest()[..length]));
    stream.pass(length);
    Ok(facts)
}

/// Validates a record that is larger than the window.
#[cold]
fn large_record(
    stream: &mut DecompressedStream<'_>,
    length: usize,
    tee: &mut Tee<'_>,
) -> Result<Option<RecordFacts>, BatchError> {
    let mut left = length;
    macro_rules! take {
        ($read:expr) => {
            match $read? {
                Some(value) => value,
                None => return Ok(None),
            }
        };
    }
    take!(skip(stream, 1, &mut left, tee));
    let timestamp_delta = take!(varlong(stream, &mut left, tee));
    let offset_delta = take!(varint(stream, &mut left, tee));
    let key_is_null = take!(bytes(stream, &mut left, tee)).is_none();
    take!(bytes(stream, &mut left, tee));
    let Ok(headers) = u32::try_from(take!(varint(stream, &mut left, tee))) else {
        return Ok(None);
    };
    for _ in 0..headers {
        if take!(bytes(stream, &mut left, tee)).is_none() {
            return Ok(None);
        }
        take!(bytes(stream, &mut left, tee));
    }
    let facts = RecordFacts { timestamp_delta, offset_delta, key_is_null };
    Ok((left == 0).then_some(facts))
}

#[inline(always)]
fn varint(
    stream: &mut DecompressedStream<'_>,
    left: &mut usize,
    tee: &mut Tee<'_>,
) -> Result<Option<i32>, BatchError> {
    number(stream, left, tee, |cursor| cursor.varint())
}

fn varlong(
    stream: &mut DecompressedStream<'_>,
    left: &mut usize,
    tee: &mut Tee<'_>,
) -> Result<Option<i64>, BatchError> {
    number(stream, left, tee, |cursor| cursor.varlong())
}

#[inline(always)]
fn number<T>(
    stream: &mut DecompressedStream<'_>,
    left: &mut usize,
    tee: &mut Tee<'_>,
    read: impl FnOnce(&mut RecordCursor<'_>) -> Option<T>,
) -> Result<Option<T>, BatchError> {
    // Ignore the result: a short varint at the end of the stream needs fewer bytes.
    stream.wants(VARINT_BYTES_MAX, tee)?;
    let rest = stream.rest();
    let rest = &rest[..rest.len().min(*left)];
    let mut cursor = RecordCursor::new(rest);
    let Some(value) = read(&mut cursor) else { return Ok(None) };
    let used = rest.len() - cursor.remaining();
    stream.pass(used);
    *left -= used;
    Ok(Some(value))
}

/// Skips length-prefixed bytes. The outer `None` means malformed, and the inner `None` means null.
#[allow(clippy::option_option)]
fn bytes(
    stream: &mut DecompressedStream<'_>,
    left: &mut usize,
    tee: &mut Tee<'_>,
) -> Result<Option<Option<()>>, BatchError> {
    match varint(stream, left, tee)? {
        None => Ok(None),
        Some(-1) => Ok(Some(None)),
        Some(length) => match usize::try_from(length) {
            Ok(length) => Ok(skip(stream, length, left, tee)?.map(Some)),
            Err(_) => Ok(None),
        },
    }
}

fn skip(
    stream: &mut DecompressedStream<'_>,
    bytes: usize,
    left: &mut usize,
    tee: &mut Tee<'_>,
) -> Result<Option<()>, BatchError> {
    if bytes > *left {
        return Ok(None);
    }
    *left -= bytes;
    let mut missing = bytes;
    while missing > 0 {
        if !stream.wants(1, tee)? {
            return Ok(None);
        }
        let now = missing.min(stream.rest().len());
        stream.pass(now);
        missing -= now;
    }
    Ok(Some(()))
}
