//! Implements storage's memory interface with the shard's aligned, pooled buffers.

use std::ops::Range;

use ringlog_shard::buf::{
    AppendChunk, BufferPool, CHUNK_BYTES_MAX, CHUNK_SIZES, ReceiveChunk, Slice, WriteRange,
};
use ringlog_storage::{Chunk, ChunkAllocator};

/// A marker type that selects the chunk type of the logs. The memory itself comes from a
/// [`PoolMemory`] that is passed to each append.
#[derive(Debug)]
pub enum LogMemory {}

/// A chunk of a log's records in pool memory.
#[derive(Debug)]
pub struct LogChunk(AppendChunk);

/// A range of a chunk that is being written to the disk.
#[derive(Debug)]
pub struct LogWrite(pub WriteRange);

impl LogChunk {
    /// See [`AppendChunk::serial`].
    pub fn serial(&self) -> u64 {
        self.0.serial()
    }

    /// Received memory as a chunk; see [`ReceiveChunk::into_chunk`].
    pub fn adopt(receive_chunk: ReceiveChunk, before: &[u8], head: &[u8]) -> LogChunk {
        LogChunk(receive_chunk.into_chunk(before, head))
    }
}

impl ChunkAllocator for LogMemory {
    type Chunk = LogChunk;

    fn take(&mut self, _bytes: usize) -> Option<LogChunk> {
        match *self {}
    }
}

impl Chunk for LogChunk {
    type Slice = Slice;
    type Write = LogWrite;

    fn capacity(&self) -> usize {
        self.0.capacity()
    }

    fn len(&self) -> usize {
        self.0.len()
    }

    fn append(&mut self, bytes: &[u8]) {
        self.0.append(bytes);
    }

    fn slice(&self, range: Range<usize>) -> Slice {
        self.0.slice(range)
    }

    fn write(&self, range: Range<usize>) -> LogWrite {
        LogWrite(self.0.write(range))
    }

    #[inline]
    fn prefetch_end(&self, bytes: usize) {
        self.0.prefetch(bytes);
    }

    #[inline]
    fn prefetch<T>(value: &T) {
        ringlog_shard::buf::prefetch(value);
    }
}

/// The sizes of the pool's pieces that hold `bytes` together.
pub fn piece_sizes(bytes: usize) -> impl Iterator<Item = usize> {
    let rest = bytes % CHUNK_BYTES_MAX;
    let last = CHUNK_SIZES.into_iter().find(|size| rest > 0 && rest <= *size);
    std::iter::repeat_n(CHUNK_BYTES_MAX, bytes / CHUNK_BYTES_MAX).chain(last)
}

/// The pool, lent to a log for one append.
pub struct PoolMemory<'a>(pub &'a mut BufferPool);

impl ChunkAllocator for PoolMemory<'_> {
    type Chunk = LogChunk;

    fn take(&mut self, bytes: usize) -> Option<LogChunk> {
        self.0.take(bytes).map(LogChunk)
    }
}
