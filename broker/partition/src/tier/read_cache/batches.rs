//! The batches of a downloaded chunk, which may lie in several pieces of memory.

use std::ops::Range;

use ringlog_storage::transaction::AbortedTxn;
use ringlog_wire::batch::{BatchHeader, HEADER_BYTES};

/// A verified chunk.
#[derive(Debug)]
pub struct VerifiedBatches<S> {
    pub(super) pieces: Vec<S>,
    /// The aborted transactions that overlap the chunk. With them, a reader needs no index.
    pub(super) aborted: Vec<AbortedTxn>,
}

impl<S: AsRef<[u8]>> VerifiedBatches<S> {
    /// The parts of the pieces that hold these bytes of the chunk.
    pub(super) fn parts(&self, bytes: Range<usize>) -> impl Iterator<Item = (&S, Range<usize>)> {
        let mut end = 0;
        self.pieces.iter().filter_map(move |piece| {
            let start = end;
            end += piece.as_ref().len();
            let from = bytes.start.max(start);
            let upto = bytes.end.min(end);
            (from < upto).then(|| (piece, from - start..upto - start))
        })
    }

    /// The header of each batch, with the bytes of the chunk that the batch takes.
    pub(super) fn headers(&self) -> impl Iterator<Item = (Range<usize>, BatchHeader)> {
        let mut at = 0;
        std::iter::from_fn(move || {
            let mut head = [0; HEADER_BYTES];
            let mut filled = 0;
            for (piece, part) in self.parts(at..at + HEADER_BYTES) {
                head[filled..][..part.len()].copy_from_slice(&piece.as_ref()[part.clone()]);
                filled += part.len();
            }
            let header = BatchHeader::parse(&head[..filled]).ok()?;
            at += header.size();
            Some((at - header.size()..at, header))
        })
    }

    /// A copy of these bytes of the chunk.
    pub(super) fn copy(&self, bytes: Range<usize>) -> Vec<u8> {
        let parts: Vec<_> = self.parts(bytes).map(|(piece, part)| &piece.as_ref()[part]).collect();
        parts.concat()
    }
}
