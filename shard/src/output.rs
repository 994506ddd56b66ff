//! A connection's output queue: copied bytes and referenced slices, in order.
//!
//! Invariant: `bytes` is the total length of the pieces, less what [`OutputQueue::advance`] has
//! taken. Adjacent small copies share one piece.

use std::io::IoSlice;

use crate::buf::Slice;
use crate::uring::{SendBatch, SendBuffer};

/// A copied piece grows up to this size before another is begun.
const PIECE_BYTES_MAX: usize = 64 << 10;

/// The maximum number of spare vectors of each size that are kept for reuse.
const SPARES_MAX: usize = 128;
/// The largest capacity of a small spare. Only the length of a queue is accounted for, so a header
/// between two slices must not get a large one.
const SMALL_BYTES_MAX: usize = 4 << 10;

/// The maximum number of spare send batches kept for reuse.
const BATCHES_MAX: usize = 64;

/// Reusable output buffers, so that sending a small reply allocates nothing.
#[derive(Debug, Default)]
pub(crate) struct SpareBuffers {
    small: Vec<Vec<u8>>,
    large: Vec<Vec<u8>>,
    #[allow(clippy::vec_box)] // A batch keeps its address from connection to connection.
    batches: Vec<Box<SendBatch>>,
}

impl SpareBuffers {
    fn keep(&mut self, piece: SendBuffer) {
        let SendBuffer::Bytes(mut bytes) = piece else { return };
        let spares = self.of_size(bytes.capacity());
        if spares.len() < SPARES_MAX && bytes.capacity() <= PIECE_BYTES_MAX {
            bytes.clear();
            spares.push(bytes);
        }
    }

    /// An empty piece that is expected to get this many bytes.
    fn piece(&mut self, bytes: usize) -> SendBuffer {
        SendBuffer::Bytes(self.of_size(bytes).pop().unwrap_or_default())
    }

    fn of_size(&mut self, bytes: usize) -> &mut Vec<Vec<u8>> {
        if bytes <= SMALL_BYTES_MAX { &mut self.small } else { &mut self.large }
    }

    /// An empty batch.
    pub(crate) fn batch(&mut self) -> Box<SendBatch> {
        self.batches.pop().unwrap_or_default()
    }

    /// Recycles a batch that was sent or abandoned.
    pub(crate) fn put_back(&mut self, mut batch: Box<SendBatch>) {
        batch.clear(|piece| self.keep(piece));
        if self.batches.len() < BATCHES_MAX {
            self.batches.push(batch);
        }
    }
}

/// The queue of one connection.
#[derive(Debug, Default)]
pub(crate) struct OutputQueue {
    pieces: Vec<SendBuffer>,
    bytes: usize,
    /// The bytes of the first piece that [`OutputQueue::advance`] has taken.
    taken: usize,
}

impl OutputQueue {
    pub(crate) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(crate) fn push(&mut self, mut bytes: &[u8], spares: &mut SpareBuffers) {
        self.bytes += bytes.len();
        while !bytes.is_empty() {
            match self.pieces.last_mut() {
                Some(SendBuffer::Bytes(last)) if last.len() < PIECE_BYTES_MAX => {
                    let length = PIECE_BYTES_MAX.min(last.len() + bytes.len());
                    let (now, later) = bytes.split_at(length - last.len());
                    // A vector's own growth would make a full piece too large to be a spare.
                    last.reserve_exact(length.next_power_of_two() - last.len());
                    last.extend_from_slice(now);
                    bytes = later;
                }
                Some(SendBuffer::Bytes(_)) => self.pieces.push(spares.piece(PIECE_BYTES_MAX)),
                Some(SendBuffer::Slice(_)) | None => self.pieces.push(spares.piece(bytes.len())),
            }
        }
    }

    pub(crate) fn push_owned(&mut self, mut bytes: Vec<u8>, spares: &mut SpareBuffers) {
        if bytes.len() <= PIECE_BYTES_MAX {
            return self.push(&bytes, spares);
        }
        bytes.shrink_to_fit();
        self.bytes += bytes.len();
        self.pieces.push(SendBuffer::Bytes(bytes));
    }

    pub(crate) fn push_slice(&mut self, slice: Slice) {
        if !slice.is_empty() {
            self.bytes += slice.len();
            self.pieces.push(SendBuffer::Slice(slice));
        }
    }

    /// Moves the front of the queue into a batch. `None`: there is nothing to send.
    pub(crate) fn take(&mut self, spares: &mut SpareBuffers) -> Option<Box<SendBatch>> {
        if self.pieces.is_empty() {
            return None;
        }
        let mut batch = spares.batch();
        batch.fill(&mut self.pieces);
        self.bytes -= batch.bytes();
        Some(batch)
    }

    /// The first `bytes_max` bytes of the queue, for a connection that encrypts them.
    pub(crate) fn front(&self, bytes_max: usize) -> Vec<IoSlice<'_>> {
        let mut skip = self.taken;
        let mut available = bytes_max;
        let slices = self.pieces.iter().map_while(|piece| {
            let bytes = &piece.bytes()[std::mem::take(&mut skip)..];
            let length = bytes.len().min(available);
            available -= length;
            (length > 0).then(|| IoSlice::new(&bytes[..length]))
        });
        slices.collect()
    }

    /// Removes the first `bytes` of the queue. A queue uses either this or [`OutputQueue::take`].
    pub(crate) fn advance(&mut self, bytes: usize, spares: &mut SpareBuffers) {
        self.bytes -= bytes;
        self.taken += bytes;
        let mut whole = 0;
        while let Some(piece) = self.pieces.get(whole).filter(|it| it.bytes().len() <= self.taken) {
            self.taken -= piece.bytes().len();
            whole += 1;
        }
        for piece in self.pieces.drain(..whole) {
            spares.keep(piece);
        }
    }

    pub(crate) fn clear(&mut self, spares: &mut SpareBuffers) {
        self.bytes = 0;
        self.taken = 0;
        for piece in self.pieces.drain(..) {
            spares.keep(piece);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::buf::BufferPool;

    #[test]
    fn full_pieces_are_kept_for_large_output() {
        let record: Vec<u8> = (0..16_406_u32).map(|at| at as u8).collect();
        let mut output = OutputQueue::default();
        let mut spares = SpareBuffers::default();
        for _ in 0..10 {
            output.push(&record, &mut spares);
        }
        let queued = output.pieces.iter().flat_map(SendBuffer::bytes);
        assert!(queued.eq(&record.repeat(10)));
        output.clear(&mut spares);
        output.push(b"header", &mut spares);
        assert_eq!(spares.large.len(), 3);
    }

    #[test]
    fn order_is_kept_and_small_pieces_are_put_together() {
        let mut pool = BufferPool::new("test", 1 << 20).unwrap();
        let mut chunk = pool.take(16 << 10).unwrap();
        chunk.append(b"slice");
        let mut output = OutputQueue::default();
        let mut spares = SpareBuffers::default();
        output.push(b"a", &mut spares);
        output.push(b"b", &mut spares);
        output.push_slice(chunk.slice(0..5));
        output.push(b"c", &mut spares);
        assert_eq!((output.bytes(), output.pieces.len()), (8, 3));
        let batch = output.take(&mut spares).unwrap();
        assert_eq!((batch.bytes(), output.bytes()), (8, 0));
        assert!(output.take(&mut spares).is_none());
        spares.put_back(batch);
        assert_eq!((spares.small.len(), spares.batches.len()), (2, 1));
    }
}
