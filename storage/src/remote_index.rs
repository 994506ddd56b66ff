//! The index of a segment in the bucket: where its batches are, and which of its transactions were
//! aborted. A reader needs no other object to serve the segment, also with `read_committed`.
//!
//! ```text
//! | 0 version i16 = 1 | 2 CRC-32C of the rest u32 | 6 base offset i64 | 14 end offset i64
//! | 22 number of chunks u32 | chunks | aborted transactions, as in a .txnindex |
//!
//! a chunk: | base offset i64 | largest timestamp i64 | part u32 | position u32 | bytes u32
//!          | CRC-32C u32 |
//! ```
//!
//! Invariant: the chunks cover the segment's offsets in order and without a gap, unless compaction
//! had removed all of its records. Then there is no chunk.

use std::ops::Range;

use crate::transaction::{AbortedTxn, FieldReader, decode_index, encode_index};

const VERSION: i16 = 1;
/// The bytes before those that the CRC covers.
const CHECKED_FROM: usize = 6;

/// A run of whole batches that is downloaded, verified and cached as one.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RemoteChunk {
    /// The first offset that is looked up in this chunk. Its first batch may begin before that
    /// offset, or after it if the log was once compacted.
    pub base_offset: i64,
    /// The largest timestamp of its batches, or -1 if none has one.
    pub max_timestamp: i64,
    /// The number of the part that holds it, from 0.
    pub part: u32,
    /// Where it begins in that part, in bytes.
    pub position: u32,
    /// Its size in bytes.
    pub bytes: u32,
    /// The CRC-32C of its bytes. Unlike a batch's own CRC, it covers offsets and leader epochs.
    pub crc: u32,
}

impl RemoteChunk {
    /// The chunk's bytes within its part.
    pub fn range(&self) -> Range<u64> {
        u64::from(self.position)..u64::from(self.position) + u64::from(self.bytes)
    }

    /// Whether `bytes` are exactly what was uploaded as this chunk.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.bytes as usize && RemoteChunk::crc_of(bytes) == self.crc
    }

    /// The CRC of a chunk with these bytes.
    pub fn crc_of(bytes: &[u8]) -> u32 {
        crc_fast::crc32_iscsi(bytes)
    }

    fn decode(fields: &mut FieldReader<'_>) -> Option<RemoteChunk> {
        let base_offset = i64::from_be_bytes(fields.take()?);
        let max_timestamp = i64::from_be_bytes(fields.take()?);
        let mut number = || fields.take().map(u32::from_be_bytes);
        let part = number()?;
        let position = number()?;
        let bytes = number()?;
        let crc = number()?;
        Some(RemoteChunk { base_offset, max_timestamp, part, position, bytes, crc })
    }
}

/// See the module.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemoteIndex {
    /// The segment's offsets.
    pub offsets: Range<i64>,
    /// Its chunks, oldest first.
    pub chunks: Vec<RemoteChunk>,
    /// Every aborted transaction that overlaps the segment, wherever its marker is, in the order of
    /// the markers.
    pub aborted: Vec<AbortedTxn>,
}

impl RemoteIndex {
    /// The number of the chunk in which `offset` is looked up, or `None` if there are no chunks.
    pub fn chunk_for(&self, offset: i64) -> Option<usize> {
        let after = self.chunks.partition_point(|chunk| chunk.base_offset <= offset);
        (!self.chunks.is_empty()).then(|| after.saturating_sub(1))
    }

    /// Whether the invariant holds.
    pub fn is_consistent(&self) -> bool {
        self.chunks.first().is_none_or(|first| first.base_offset == self.offsets.start)
            && self.chunks.is_sorted_by(|a, b| a.base_offset < b.base_offset)
            && self.chunks.iter().all(|it| it.base_offset < self.offsets.end && it.bytes > 0)
    }

    /// The bytes of the index object.
    pub fn encode(&self) -> Vec<u8> {
        let mut out = vec![0; CHECKED_FROM];
        out.extend(self.offsets.start.to_be_bytes());
        out.extend(self.offsets.end.to_be_bytes());
        out.extend((self.chunks.len() as u32).to_be_bytes());
        for chunk in &self.chunks {
            out.extend(chunk.base_offset.to_be_bytes());
            out.extend(chunk.max_timestamp.to_be_bytes());
            for number in [chunk.part, chunk.position, chunk.bytes, chunk.crc] {
                out.extend(number.to_be_bytes());
            }
        }
        out.extend(encode_index(&self.aborted));
        let crc = crc32c::crc32c(&out[CHECKED_FROM..]);
        out[..2].copy_from_slice(&VERSION.to_be_bytes());
        out[2..CHECKED_FROM].copy_from_slice(&crc.to_be_bytes());
        out
    }

    /// Reads the index of the segment with these `offsets`. Returns `None` if the bytes are
    /// damaged, have an unknown version, or describe another segment.
    pub fn decode(offsets: Range<i64>, bytes: &[u8]) -> Option<RemoteIndex> {
        let mut fields = FieldReader { bytes };
        let version = fields.take()?;
        let crc = fields.take()?;
        if i16::from_be_bytes(version) != VERSION
            || u32::from_be_bytes(crc) != crc32c::crc32c(fields.bytes)
            || (i64::from_be_bytes(fields.take()?)..i64::from_be_bytes(fields.take()?)) != offsets
        {
            return None;
        }
        let count = u32::from_be_bytes(fields.take()?);
        let chunks = (0..count).map(|_| RemoteChunk::decode(&mut fields)).collect::<Option<_>>()?;
        let aborted = decode_index(offsets.start, fields.bytes).ok()?;
        Some(RemoteIndex { offsets, chunks, aborted })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_flipped_bit_and_every_cut_is_noticed() {
        let chunk = |base_offset| RemoteChunk {
            base_offset,
            max_timestamp: 7,
            part: 0,
            position: 0,
            bytes: 1,
            crc: 2,
        };
        let aborted =
            AbortedTxn { producer_id: 3, first_offset: 4, last_offset: 25, last_stable_offset: 26 };
        let index = RemoteIndex {
            offsets: 10..20,
            chunks: vec![chunk(10), chunk(15)],
            aborted: vec![aborted],
        };
        let bytes = index.encode();
        assert_eq!(RemoteIndex::decode(10..20, &bytes).as_ref(), Some(&index));
        assert_eq!([10, 14, 15].map(|offset| index.chunk_for(offset)), [Some(0), Some(0), Some(1)]);
        assert_eq!(RemoteIndex::decode(10..21, &bytes), None, "it describes another segment");
        for at in 0..bytes.len() {
            let mut damaged = bytes.clone();
            damaged[at] ^= 1;
            assert_eq!(RemoteIndex::decode(10..20, &damaged), None);
            assert_eq!(RemoteIndex::decode(10..20, &bytes[..at]), None);
        }
    }
}
