//! Reads batches that lie across several slices of memory.

use std::ops::Range;

use crc_fast::{CrcAlgorithm, Digest};

use super::{
    ATTRIBUTES_AT, BASE_OFFSET_AT, BatchHeader, CONTROL, HEADER_BYTES, LAST_OFFSET_DELTA_AT,
    LENGTH_AT, OVERHEAD_BYTES, PRODUCER_ID_AT, RECORDS_COUNT_AT, TRANSACTIONAL,
};

/// The first bytes of a batch, which say where it ends in bytes and in offsets.
const LOOKED_AT_BYTES: usize = LAST_OFFSET_DELTA_AT + size_of::<i32>();

/// The offset after the last of these batches. A batch may span two slices. The batches must be
/// whole and valid, as those that a log returns are. Returns `None` if there is no batch.
pub fn end_offset<'a>(slices: impl Iterator<Item = &'a [u8]>) -> Option<i64> {
    heads::<LOOKED_AT_BYTES>(slices).last().map(|head| offsets(&head).end)
}

/// A summary of consecutive batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchRun {
    /// The offset after the last batch.
    pub end_offset: i64,
    /// The size of all batches in bytes.
    pub bytes: usize,
    /// The CRC-32C of the first 27 bytes of each batch. These include the base offset, the length
    /// and the leader epoch, which a batch's own CRC does not cover.
    pub headers_crc: u32,
}

impl BatchRun {
    /// Summarizes the batches in `slices`, which may be any bytes. Returns `None` if they are too
    /// short for a batch.
    pub fn of<'a>(slices: impl Iterator<Item = &'a [u8]>) -> Option<BatchRun> {
        let mut bytes = 0;
        let mut headers_crc = 0;
        let mut end_offset = None;
        for head in heads::<LOOKED_AT_BYTES>(slices.inspect(|slice| bytes += slice.len())) {
            headers_crc = crc32c::crc32c_append(headers_crc, &head);
            end_offset = Some(offsets(&head).end);
        }
        Some(BatchRun { end_offset: end_offset?, bytes, headers_crc })
    }
}

/// What the header of a batch says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BatchOutline {
    /// Where the batch lies, counted from the start of the first slice.
    pub bytes: Range<usize>,
    /// Its offsets.
    pub offsets: Range<i64>,
    /// Whether it has records for applications. A marker has none, nor has an emptied batch.
    pub has_data: bool,
    /// The producer's id, if the batch belongs to a transaction.
    pub transaction: Option<i64>,
}

/// The outline of each batch. The batches must be whole and valid, as those that a log returns are.
pub fn outlines<'a>(slices: impl Iterator<Item = &'a [u8]>) -> impl Iterator<Item = BatchOutline> {
    heads::<HEADER_BYTES>(slices).scan(0, |at, head| {
        let attributes = i16::from_be_bytes(field(&head, ATTRIBUTES_AT));
        let count = i32::from_be_bytes(field(&head, RECORDS_COUNT_AT));
        let producer_id = i64::from_be_bytes(field(&head, PRODUCER_ID_AT));
        let start = std::mem::replace(at, *at + size(&head));
        Some(BatchOutline {
            bytes: start..*at,
            offsets: offsets(&head),
            has_data: attributes & CONTROL == 0 && count > 0,
            transaction: (attributes & TRANSACTIONAL != 0).then_some(producer_id),
        })
    })
}

/// The slices that have bytes in `range`, each with its part of that range. The range is counted
/// from the start of the first slice.
pub fn parts_in<S: AsRef<[u8]>>(
    slices: &[S],
    range: Range<usize>,
) -> impl Iterator<Item = (&S, Range<usize>)> {
    let mut next = 0;
    slices.iter().filter_map(move |slice| {
        let at = next;
        next += slice.as_ref().len();
        let start = range.start.max(at);
        let end = range.end.min(next);
        (start < end).then(|| (slice, start - at..end - at))
    })
}

/// Whether the CRC matches of the batch with this `header`, which begins `at` bytes into `slices`.
pub fn has_valid_crc(slices: &[impl AsRef<[u8]>], at: usize, header: &BatchHeader) -> bool {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for (slice, part) in parts_in(slices, at + ATTRIBUTES_AT..at + header.size()) {
        digest.update(&slice.as_ref()[part]);
    }
    digest.finalize() == u64::from(header.crc)
}

fn field<const N: usize>(head: &[u8], at: usize) -> [u8; N] {
    head[at..at + N].try_into().expect("the range has this length")
}

#[inline]
fn size(head: &[u8]) -> usize {
    OVERHEAD_BYTES + u32::from_be_bytes(field(head, LENGTH_AT)) as usize
}

#[inline]
fn offsets(head: &[u8]) -> Range<i64> {
    let base = i64::from_be_bytes(field(head, BASE_OFFSET_AT));
    let last_delta = u32::from_be_bytes(field(head, LAST_OFFSET_DELTA_AT));
    base..base.saturating_add(i64::from(last_delta) + 1)
}

/// The first `N` bytes of each batch.
fn heads<'a, const N: usize>(
    mut slices: impl Iterator<Item = &'a [u8]>,
) -> impl Iterator<Item = [u8; N]> {
    let mut rest: &[u8] = &[];
    let mut skip: usize = 0;
    std::iter::from_fn(move || {
        if let Some((head, after)) = rest.get(skip..).and_then(<[u8]>::split_first_chunk::<N>) {
            rest = after;
            skip = size(head).saturating_sub(N);
            return Some(*head);
        }
        let mut head = [0; N];
        let mut have = 0;
        while have < N {
            if rest.is_empty() {
                rest = slices.next()?;
            }
            let skipped = skip.min(rest.len());
            rest = &rest[skipped..];
            skip -= skipped;
            let taken = (N - have).min(rest.len());
            head[have..have + taken].copy_from_slice(&rest[..taken]);
            rest = &rest[taken..];
            have += taken;
        }
        skip = size(&head).saturating_sub(N);
        Some(head)
    })
}

#[cfg(test)]
mod tests {
    use crate::batch::{BatchBuilder, BatchOptions};

    use super::*;

    #[test]
    fn the_end_is_found_however_batches_lie() {
        let batch = |base_offset, count| {
            let options = BatchOptions { base_offset, ..BatchOptions::default() };
            let mut builder = BatchBuilder::new(options);
            for _ in 0..count {
                builder.push(1, None, Some(b"value"), &[]);
            }
            builder.finish()
        };
        let bytes = [batch(5, 3), batch(8, 1), batch(90, 10)].concat();
        assert_eq!(end_offset([].into_iter()), None);
        for at in 0..=bytes.len() {
            let (front, back) = bytes.split_at(at);
            assert_eq!(end_offset([front, back].into_iter()), Some(100), "cut at {at}");
        }
        assert_eq!(end_offset(bytes.chunks(1)), Some(100));

        let found: Vec<_> = outlines(bytes.chunks(7)).collect();
        let offsets: Vec<_> = found.iter().map(|it| it.offsets.clone()).collect();
        assert_eq!(offsets, [5..8, 8..9, 90..100]);
        assert_eq!(bytes[found[1].bytes.clone()], batch(8, 1));
        assert!(found.iter().all(|it| it.has_data && it.transaction.is_none()));

        let run = BatchRun::of(bytes.chunks(7)).unwrap();
        assert_eq!((run.end_offset, run.bytes), (100, bytes.len()));
        for bit in 0..8 * LOOKED_AT_BYTES {
            let mut flipped = bytes.clone();
            flipped[batch(5, 3).len() + bit / 8] ^= 1 << (bit % 8);
            assert_ne!(
                BatchRun::of(flipped.chunks(7)).unwrap().headers_crc,
                run.headers_crc,
                "{bit}"
            );
        }
    }
}
