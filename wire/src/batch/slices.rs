//! Reads batches that lie across several slices of memory.

use super::OVERHEAD_BYTES;

/// | 0 base offset i64 | 8 length of what follows i32 | … | 23 last offset delta i32 | of a batch.
const BASE_OFFSET_AT: usize = 0;
const LENGTH_AT: usize = BASE_OFFSET_AT + size_of::<i64>();
const LAST_OFFSET_DELTA_AT: usize = 23;
const LOOKED_AT_BYTES: usize = LAST_OFFSET_DELTA_AT + size_of::<i32>();
const _: () = assert!(LENGTH_AT + size_of::<i32>() == OVERHEAD_BYTES);

/// The offset after the last of these batches. A batch may span two slices. The batches must be
/// whole and valid, as those that a log returns are. Returns `None` if there is no batch.
pub fn end_offset<'a>(slices: impl Iterator<Item = &'a [u8]>) -> Option<i64> {
    walk(slices, |_| {})
}

/// A summary of consecutive batches.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The offset after the last batch.
    pub end_offset: i64,
    /// The size of all batches in bytes.
    pub bytes: usize,
    /// The CRC-32C of the first 27 bytes of each batch. These include the base offset, the length
    /// and the leader epoch, which a batch's own CRC does not cover.
    pub headers_crc: u32,
}

impl Run {
    /// Summarizes the batches in `slices`, which may be any bytes. Returns `None` if they are too
    /// short for a batch.
    pub fn of<'a>(slices: impl Iterator<Item = &'a [u8]>) -> Option<Run> {
        let (mut bytes, mut headers_crc) = (0, 0);
        let end_offset = walk(slices.inspect(|slice| bytes += slice.len()), |header| {
            headers_crc = crc32c::crc32c_append(headers_crc, header)
        })?;
        Some(Run { end_offset, bytes, headers_crc })
    }
}

/// Calls `visit` with the first bytes of each batch, and returns the offset after the last batch.
fn walk<'a>(slices: impl Iterator<Item = &'a [u8]>, mut visit: impl FnMut(&[u8])) -> Option<i64> {
    let (mut end, mut header, mut have, mut skip) = (None, [0; LOOKED_AT_BYTES], 0, 0);
    for mut rest in slices {
        while !rest.is_empty() {
            let skipped = skip.min(rest.len());
            (rest, skip) = (&rest[skipped..], skip - skipped);
            let taken = (header.len() - have).min(rest.len());
            header[have..have + taken].copy_from_slice(&rest[..taken]);
            (rest, have) = (&rest[taken..], have + taken);
            if have == header.len() {
                let u32_at = |at: usize| {
                    u32::from_be_bytes(header[at..at + 4].try_into().expect("four bytes"))
                };
                let base = i64::from_be_bytes(header[..LENGTH_AT].try_into().expect("eight bytes"));
                end = Some(base.saturating_add(i64::from(u32_at(LAST_OFFSET_DELTA_AT)) + 1));
                let size = OVERHEAD_BYTES + u32_at(LENGTH_AT) as usize;
                (skip, have) = (size.saturating_sub(LOOKED_AT_BYTES), 0);
                visit(&header);
            }
        }
    }
    end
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
            (0..count).for_each(|_| builder.push(1, None, Some(b"value"), &[]));
            builder.finish()
        };
        let bytes = [batch(5, 3), batch(8, 1), batch(90, 10)].concat();
        assert_eq!(end_offset([].into_iter()), None);
        for at in 0..=bytes.len() {
            let (front, back) = bytes.split_at(at);
            assert_eq!(end_offset([front, back].into_iter()), Some(100), "cut at {at}");
        }
        assert_eq!(end_offset(bytes.chunks(1)), Some(100));

        let run = Run::of(bytes.chunks(7)).unwrap();
        assert_eq!((run.end_offset, run.bytes), (100, bytes.len()));
        for bit in 0..8 * LOOKED_AT_BYTES {
            let mut flipped = bytes.clone();
            flipped[batch(5, 3).len() + bit / 8] ^= 1 << (bit % 8);
            assert_ne!(Run::of(flipped.chunks(7)).unwrap().headers_crc, run.headers_crc, "{bit}");
        }
    }
}
