//! The records inside an uncompressed batch.
//!
//! ```text
//! varint length of what follows | attributes i8 | varlong timestamp delta | varint offset delta |
//! varint key length, key | varint value length, value | varint header count |
//! per header: varint key length, key | varint value length, value          length -1 is null
//! ```
//!
//! Invariants: varints are zigzag; a header's key is never null; a record ends where its length
//! says. Walking allocates nothing. Sums of timestamps wrap, as Kafka's do.

use super::{BatchError, BatchHeader, Compression};

/// Reads the fields of one record. Its methods return `None` for any malformed input.
#[derive(Clone, Copy)]
pub(super) struct RecordCursor<'a> {
    rest: &'a [u8],
}

impl<'a> RecordCursor<'a> {
    /// A cursor at the start of `rest`.
    #[inline(always)]
    pub fn new(rest: &'a [u8]) -> RecordCursor<'a> {
        RecordCursor { rest }
    }

    /// The number of bytes that have not been read yet.
    #[inline(always)]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// A zigzag varint of 32 bits; one and two bytes are the common widths.
    #[inline(always)]
    pub fn varint(&mut self) -> Option<i32> {
        let raw = match *self.rest {
            [a, ref rest @ ..] if a < 0x80 => {
                self.rest = rest;
                u32::from(a)
            }
            [a, b, ref rest @ ..] if b < 0x80 => {
                self.rest = rest;
                u32::from(a & 0x7f) | u32::from(b) << 7
            }
            _ => {
                let (raw, rest) = long_varint(self.rest, 5)?;
                self.rest = rest;
                u32::try_from(raw).ok()?
            }
        };
        Some((raw >> 1) as i32 ^ -((raw & 1) as i32))
    }

    /// A zigzag varint of 64 bits.
    #[inline(always)]
    pub fn varlong(&mut self) -> Option<i64> {
        let raw = match *self.rest {
            [a, ref rest @ ..] if a < 0x80 => {
                self.rest = rest;
                u64::from(a)
            }
            [a, b, ref rest @ ..] if b < 0x80 => {
                self.rest = rest;
                u64::from(a & 0x7f) | u64::from(b) << 7
            }
            _ => {
                let (raw, rest) = long_varint(self.rest, 10)?;
                self.rest = rest;
                raw
            }
        };
        Some((raw >> 1) as i64 ^ -((raw & 1) as i64))
    }

    #[inline(always)]
    fn take(&mut self, length: i32) -> Option<&'a [u8]> {
        let (head, rest) = self.rest.split_at_checked(usize::try_from(length).ok()?)?;
        self.rest = rest;
        Some(head)
    }

    /// Reads length-prefixed bytes. The outer `None` means malformed, and the inner `None` means
    /// null.
    #[inline(always)]
    fn bytes(&mut self) -> Option<Option<&'a [u8]>> {
        match self.varint()? {
            -1 => Some(None),
            length => self.take(length).map(Some),
        }
    }
}

/// Reads a varint of up to `bytes_max` bytes, and returns it with the remaining bytes. It takes a
/// slice instead of `&mut Cursor` so that the cursor can stay in registers. Otherwise each step of
/// a scan would wait for the previous step's store to memory.
#[cold]
fn long_varint(bytes: &[u8], bytes_max: usize) -> Option<(u64, &[u8])> {
    let mut value = 0u64;
    for (place, &byte) in bytes.iter().take(bytes_max).enumerate() {
        let bits = u64::from(byte & 0x7f);
        if place == 9 && bits > 1 {
            return None;
        }
        value |= bits << (7 * place);
        if byte < 0x80 {
            return Some((value, &bytes[place + 1..]));
        }
    }
    None
}

/// A summary of a batch's records, collected while validating them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalkSummary {
    /// How many records there are.
    pub records: u32,
    /// The smallest of the records' timestamps; the header's base timestamp when there is no
    /// record.
    pub min_timestamp: i64,
    /// The largest of the records' timestamps; the header's base timestamp when there is no record.
    pub max_timestamp: i64,
    /// The offset delta of the first record with the largest timestamp.
    pub max_timestamp_delta: u32,
    /// How many records have no key.
    pub null_keys: u32,
    /// The size in bytes of the largest record after decompression. It is 0 for a batch that is not
    /// compressed.
    pub inflated_record_bytes_max: usize,
}

/// How many records take the general path before the fast path is tried again.
const OTHERS: u32 = 16;

/// See [`super::Batch::walk`].
pub(super) fn walk_records(header: &BatchHeader, body: &[u8]) -> Result<WalkSummary, BatchError> {
    if header.compression()? != Compression::None {
        return Err(BatchError::Compressed);
    }
    let count = u32::try_from(header.records_count)
        .map_err(|_| BatchError::RecordsCount(header.records_count))?;
    let mut walk = RecordWalk { rest: body, index: 0, count, tally: SummaryBuilder::default() };
    while walk.index < count {
        let from = walk.index;
        walk = walk.alike();
        // If not even one record took the fast path, the next ones are unlikely to: a producer puts
        // headers on all of its records or on none.
        let others = if walk.index == from { OTHERS } else { 1 };
        for index in walk.index..count.min(walk.index.saturating_add(others)) {
            let mut cursor = RecordCursor { rest: walk.rest };
            let facts = any_record(&mut cursor).ok_or(BatchError::Record(index))?;
            if facts.offset_delta as u32 != index {
                return Err(BatchError::OffsetDelta(index));
            }
            walk.tally.add(index, &facts);
            walk.rest = cursor.rest;
            walk.index = index + 1;
        }
    }
    if !walk.rest.is_empty() {
        return Err(BatchError::Trailing(walk.rest.len()));
    }
    Ok(walk.tally.summary(header, count))
}

/// The general path: reads one record of any shape, including its length prefix.
#[inline(never)]
fn any_record(body: &mut RecordCursor<'_>) -> Option<RecordFacts> {
    let length = body.varint()?;
    walk_record(&mut RecordCursor { rest: body.take(length)? })
}

/// The progress of a scan over a batch's records.
struct RecordWalk<'a> {
    rest: &'a [u8],
    /// The index of the next record.
    index: u32,
    count: u32,
    tally: SummaryBuilder,
}

/// The length -1 as a zigzag varint.
const NULL: u64 = 1;

impl<'a> RecordWalk<'a> {
    /// The fast path: scans consecutive *plain* records, which nearly all records are. A plain
    /// record has no headers, a key length of 1 byte, and other varints of 1 or 2 bytes. Varints
    /// usually have the same widths as in the previous record, so each combination of widths has
    /// its own loop. The scan stops at the first record that does not fit, whether it is valid or
    /// not.
    #[inline(always)]
    fn alike(self) -> RecordWalk<'a> {
        let Some(head) = self.rest.first_chunk() else { return self };
        let head = u64::from_le_bytes(*head);
        let is_wide = |at: u32| head >> (8 * at) & 0x80 != 0;
        let timestamp_at = if is_wide(0) { 3 } else { 2 };
        let offset_at = timestamp_at + if is_wide(timestamp_at) { 2 } else { 1 };
        match (is_wide(0), is_wide(timestamp_at), is_wide(offset_at)) {
            (false, false, false) => self.run::<1, 1, 1>(head),
            (false, false, true) => self.run::<1, 1, 2>(head),
            (false, true, false) => self.run::<1, 2, 1>(head),
            (false, true, true) => self.run::<1, 2, 2>(head),
            (true, false, false) => self.run::<2, 1, 1>(head),
            (true, false, true) => self.run::<2, 1, 2>(head),
            (true, true, false) => self.run::<2, 2, 1>(head),
            (true, true, true) => self.run::<2, 2, 2>(head),
        }
    }

    /// The fast path, specialised for the byte widths of a record's length, timestamp delta and
    /// offset delta.
    #[inline(never)]
    fn run<const LENGTH: u32, const TIMESTAMP: u32, const OFFSET: u32>(
        self,
        head: u64,
    ) -> RecordWalk<'a> {
        let first = RecordLayout::read::<LENGTH, TIMESTAMP, OFFSET>(head, self.rest);
        let Some(mut form) = first else { return self };
        let RecordWalk { mut rest, mut index, count, mut tally } = self;
        let timestamp_at = LENGTH + 1;
        let offset_at = timestamp_at + TIMESTAMP;
        while index < count {
            let Some(head) = rest.first_chunk() else { break };
            let head = u64::from_le_bytes(*head);
            if (head ^ form.head) & form.head_mask != 0 {
                match RecordLayout::read::<LENGTH, TIMESTAMP, OFFSET>(head, rest) {
                    Some(found) => form = found,
                    None => break,
                }
            }
            let Some((record, after)) = rest.split_at_checked(form.end) else { break };
            let Some(value) = record.get(form.value_at..).and_then(<[u8]>::first_chunk) else {
                break;
            };
            let value = u16::from_le_bytes(*value) ^ form.value;
            let offset = number::<OFFSET>(head >> (8 * offset_at));
            if value & form.value_mask != 0
                || offset != u64::from(index) << 1
                || record.last() != Some(&0)
            {
                break;
            }
            let timestamp = number::<TIMESTAMP>(head >> (8 * timestamp_at));
            let facts = RecordFacts {
                timestamp_delta: (timestamp >> 1) as i64 ^ -((timestamp & 1) as i64),
                offset_delta: index as i32,
                key_is_null: form.key_is_null,
            };
            tally.add(index, &facts);
            rest = after;
            index += 1;
        }
        RecordWalk { rest, index, count, tally }
    }
}

/// The layout of a plain record, with masks that test whether the next record has the same layout.
/// If it does, it need not be decoded. Producers often send records of a single size.
struct RecordLayout {
    /// The record's first 8 bytes. `head_mask` selects the bits that determine the layout.
    head: u64,
    head_mask: u64,
    /// The bytes that encode the value's length.
    value: u16,
    value_mask: u16,
    /// The position of the value's length within the record.
    value_at: usize,
    /// The size of the record in bytes, including its length prefix.
    end: usize,
    key_is_null: bool,
}

impl RecordLayout {
    /// Reads a record's layout. Returns `None` if it is not plain, is malformed, or has other
    /// widths.
    #[inline(always)]
    fn read<const LENGTH: u32, const TIMESTAMP: u32, const OFFSET: u32>(
        head: u64,
        bytes: &[u8],
    ) -> Option<RecordLayout> {
        let timestamp_at = LENGTH + 1;
        let offset_at = timestamp_at + TIMESTAMP;
        let key_at = offset_at + OFFSET;
        let mut width_mask = 0x80 << (8 * key_at);
        let mut widths = 0;
        for (at, bytes) in [(0, LENGTH), (timestamp_at, TIMESTAMP), (offset_at, OFFSET)] {
            width_mask |= if bytes == 2 { 0x8080 } else { 0x80 } << (8 * at);
            widths |= if bytes == 2 { 0x80 } else { 0 } << (8 * at);
        }
        let length = number::<LENGTH>(head);
        let key = number::<1>(head >> (8 * key_at));
        let value_at = key_at as usize + 1 + (key >> 1) as usize;
        let value = u16::from_le_bytes(*bytes.get(value_at..)?.first_chunk()?);
        let is_wide = value & 0x80 != 0;
        let value_length =
            if is_wide { number::<2>(value.into()) } else { number::<1>(value.into()) };
        let headers_at = value_at + 1 + usize::from(is_wide) + (value_length >> 1) as usize;
        let end = LENGTH as usize + (length >> 1) as usize;
        let is_negative = |length: u64| length & 1 != 0 && length != NULL;
        if head & width_mask != widths
            || value & 0x8080 == 0x8080
            || length & 1 != 0
            || is_negative(key)
            || is_negative(value_length)
            || headers_at + 1 != end
        {
            return None;
        }
        let lengths = if LENGTH == 2 { 0xffff } else { 0xff } | 0xff << (8 * key_at);
        Some(RecordLayout {
            head,
            head_mask: width_mask | lengths,
            value,
            value_mask: if is_wide { 0xffff } else { 0xff },
            value_at,
            end,
            key_is_null: key == NULL,
        })
    }
}

/// Decodes the varint of `BYTES` bytes (1 or 2) at the start of `word`, without undoing the zigzag.
#[inline(always)]
fn number<const BYTES: u32>(word: u64) -> u64 {
    if BYTES == 1 { word & 0x7f } else { word & 0x7f | word >> 1 & 0x3f80 }
}

/// Accumulates a `WalkSummary` record by record.
pub(super) struct SummaryBuilder {
    delta_min: i64,
    delta_max: i64,
    delta_max_index: u32,
    null_keys: u32,
}

impl Default for SummaryBuilder {
    #[inline(always)]
    fn default() -> SummaryBuilder {
        SummaryBuilder {
            delta_min: i64::MAX,
            delta_max: i64::MIN,
            delta_max_index: 0,
            null_keys: 0,
        }
    }
}

impl SummaryBuilder {
    #[inline(always)]
    pub fn add(&mut self, index: u32, facts: &RecordFacts) {
        self.null_keys += u32::from(facts.key_is_null);
        self.delta_min = self.delta_min.min(facts.timestamp_delta);
        if facts.timestamp_delta > self.delta_max {
            self.delta_max = facts.timestamp_delta;
            self.delta_max_index = index;
        }
    }

    #[inline(always)]
    pub fn summary(self, header: &BatchHeader, count: u32) -> WalkSummary {
        let deltas = if count == 0 { (0, 0) } else { (self.delta_min, self.delta_max) };
        WalkSummary {
            records: count,
            min_timestamp: header.base_timestamp.wrapping_add(deltas.0),
            max_timestamp: header.base_timestamp.wrapping_add(deltas.1),
            max_timestamp_delta: self.delta_max_index,
            null_keys: self.null_keys,
            inflated_record_bytes_max: 0,
        }
    }
}

/// The fields of a record that validation needs.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct RecordFacts {
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    pub key_is_null: bool,
}

/// Validates one record, given without its length prefix. Returns `None` if it is malformed.
#[inline(always)]
pub(super) fn walk_record(record: &mut RecordCursor<'_>) -> Option<RecordFacts> {
    record.take(1)?;
    let timestamp_delta = record.varlong()?;
    let offset_delta = record.varint()?;
    let key_is_null = record.bytes()?.is_none();
    record.bytes()?;
    let headers = record.varint()?;
    if headers != 0 {
        *record = walk_headers(*record, headers)?;
    }
    if !record.rest.is_empty() {
        return None;
    }
    Some(RecordFacts { timestamp_delta, offset_delta, key_is_null })
}

/// Skips a record's headers, and returns a cursor just after them.
fn walk_headers(mut record: RecordCursor<'_>, count: i32) -> Option<RecordCursor<'_>> {
    for _ in 0..u32::try_from(count).ok()? {
        record.bytes()??;
        record.bytes()?;
    }
    Some(record)
}

/// One record, borrowed from its batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Record<'a> {
    /// The record's offset relative to the batch's base offset.
    pub offset_delta: i32,
    /// The record's timestamp relative to the batch's base timestamp.
    pub timestamp_delta: i64,
    /// The record's key, which compaction and partitioning use.
    pub key: Option<&'a [u8]>,
    /// The record's value. Null makes the record a tombstone.
    pub value: Option<&'a [u8]>,
    /// How many headers there are.
    pub headers_count: u32,
    /// The headers' bytes, after their count.
    pub headers: &'a [u8],
}

impl<'a> Record<'a> {
    /// The headers' keys and values.
    pub fn headers(&self) -> RecordHeaderIter<'a> {
        RecordHeaderIter { cursor: RecordCursor { rest: self.headers }, left: self.headers_count }
    }
}

/// An iterator over a record's headers.
#[derive(Clone)]
pub struct RecordHeaderIter<'a> {
    cursor: RecordCursor<'a>,
    left: u32,
}

impl<'a> Iterator for RecordHeaderIter<'a> {
    type Item = (&'a [u8], Option<&'a [u8]>);

    fn next(&mut self) -> Option<Self::Item> {
        self.left = self.left.checked_sub(1)?;
        let key = self.cursor.bytes()??;
        Some((key, self.cursor.bytes()?))
    }
}

/// An iterator over a batch's records. It ends after an error.
#[derive(Clone)]
pub struct RecordIter<'a> {
    cursor: RecordCursor<'a>,
    index: u32,
    count: u32,
    refused: Option<BatchError>,
}

impl<'a> RecordIter<'a> {
    pub(super) fn new(header: &BatchHeader, body: &'a [u8]) -> RecordIter<'a> {
        let refused = match (header.compression(), header.records_count) {
            (Err(error), _) => Some(error),
            (Ok(Compression::None), 0..) => None,
            (Ok(Compression::None), count) => Some(BatchError::RecordsCount(count)),
            (Ok(_), _) => Some(BatchError::Compressed),
        };
        let count = header.records_count.max(0) as u32;
        RecordIter { cursor: RecordCursor { rest: body }, index: 0, count, refused }
    }

    fn record(&mut self) -> Option<Record<'a>> {
        let length = self.cursor.varint()?;
        let mut record = RecordCursor { rest: self.cursor.take(length)? };
        record.take(1)?;
        let timestamp_delta = record.varlong()?;
        let offset_delta = record.varint()?;
        let key = record.bytes()?;
        let value = record.bytes()?;
        let headers_count = u32::try_from(record.varint()?).ok()?;
        let headers = record.rest;
        record = walk_headers(record, headers_count as i32)?;
        if !record.rest.is_empty() {
            return None;
        }
        Some(Record { offset_delta, timestamp_delta, key, value, headers_count, headers })
    }
}

impl<'a> Iterator for RecordIter<'a> {
    type Item = Result<Record<'a>, BatchError>;

    fn next(&mut self) -> Option<Self::Item> {
        if let Some(error) = self.refused.take() {
            self.count = 0;
            return Some(Err(error));
        }
        if self.index == self.count {
            return None;
        }
        let index = self.index;
        match self.record() {
            Some(record) => {
                self.index += 1;
                Some(Ok(record))
            }
            None => {
                self.count = index;
                Some(Err(BatchError::Record(index)))
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::batch::{Batch, BatchBuilder, BatchOptions};
    use fastrand::Rng;

    /// The reference implementation: parses every record independently.
    fn one_by_one(header: &BatchHeader, body: &[u8]) -> Result<WalkSummary, BatchError> {
        let mut body = RecordCursor::new(body);
        let mut tally = SummaryBuilder::default();
        let count = header.records_count as u32;
        for index in 0..count {
            let facts = any_record(&mut body).ok_or(BatchError::Record(index))?;
            if facts.offset_delta as u32 != index {
                return Err(BatchError::OffsetDelta(index));
            }
            tally.add(index, &facts);
        }
        match body.remaining() {
            0 => Ok(tally.summary(header, count)),
            rest => Err(BatchError::Trailing(rest)),
        }
    }

    /// Records many of which are like the one before, the numbers in them around the widths where
    /// varints grow.
    fn records(rng: &mut Rng) -> Vec<u8> {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        let mut key = None;
        let mut value = None;
        for _ in 0..1 + rng.usize(..100) {
            let bytes = |rng: &mut Rng| {
                let sizes = [0, 1, 1, 54, 55, 62, 63, 63, 64, 65, 200, 300, 9000];
                (rng.usize(..4) > 0).then(|| vec![rng.u8(..); sizes[rng.usize(..sizes.len())]])
            };
            if rng.usize(..5) == 0 {
                key = bytes(rng);
                value = bytes(rng);
            }
            let headers: &[(&str, Option<&[u8]>)] =
                if rng.usize(..20) == 0 { &[("a", None), ("b", Some(b"c"))] } else { &[] };
            let timestamp = 1000 + [0, 0, 1, 63, 64, 9000][rng.usize(..6)];
            builder.push(timestamp, key.as_deref(), value.as_deref(), headers);
        }
        builder.finish()
    }

    #[test]
    #[ignore = "takes seconds"]
    fn records_like_the_one_before_are_walked_as_all_others() {
        let mut rng = Rng::with_seed(7);
        let mut sound = 0;
        let mut damaged = 0;
        for _ in 0..3000 {
            let bytes = records(&mut rng);
            let (batch, _) = Batch::parse(&bytes).expect("a good batch");
            let header = batch.header();
            let found = walk_records(header, batch.body());
            assert_eq!(found, one_by_one(header, batch.body()));
            assert!(found.is_ok(), "{found:?}");
            let mut body = batch.body().to_vec();
            for _ in 0..20 {
                let at = rng.usize(..body.len().min(1000));
                let was = body[at];
                body[at] = if rng.usize(..2) == 0 { was ^ 1 << rng.usize(..8) } else { 0 };
                let found = walk_records(header, &body);
                assert_eq!(found, one_by_one(header, &body), "byte {at} was {was}");
                *if found.is_ok() { &mut sound } else { &mut damaged } += 1;
                body[at] = was;
            }
        }
        assert!(sound > 5000 && damaged > 5000, "{sound} sound, {damaged} damaged");
    }
}
