//! Simulated memory: chunks that are backed by vectors and limited by a budget.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use crate::ops::{BLOCK_BYTES, Chunk, ChunkAllocator};

/// A budget of chunks.
#[derive(Clone, Debug)]
pub struct SimMemory {
    used: Arc<AtomicUsize>,
    bytes_max: usize,
}

impl SimMemory {
    /// A budget of `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Self {
        Self { used: Arc::default(), bytes_max }
    }

    /// Bytes handed out and still held by a chunk.
    pub fn used_bytes(&self) -> usize {
        self.used.load(Ordering::Relaxed)
    }
}

impl ChunkAllocator for SimMemory {
    type Chunk = SimChunk;

    fn take(&mut self, bytes: usize) -> Option<SimChunk> {
        if self.used_bytes() + bytes > self.bytes_max {
            return None;
        }
        self.used.fetch_add(bytes, Ordering::Relaxed);
        let bytes = vec![0xA5; bytes];
        Some(SimChunk { bytes, len: 0, used: Arc::clone(&self.used) })
    }
}

/// A chunk of simulated memory. As in the real pool, a new chunk is not zeroed.
#[derive(Debug)]
pub struct SimChunk {
    bytes: Vec<u8>,
    len: usize,
    used: Arc<AtomicUsize>,
}

impl Drop for SimChunk {
    fn drop(&mut self) {
        self.used.fetch_sub(self.capacity(), Ordering::Relaxed);
    }
}

impl Chunk for SimChunk {
    type Slice = Arc<[u8]>;
    type Write = SimWrite;

    fn capacity(&self) -> usize {
        self.bytes.len()
    }

    fn len(&self) -> usize {
        self.len
    }

    fn append(&mut self, bytes: &[u8]) {
        self.bytes[self.len..self.len + bytes.len()].copy_from_slice(bytes);
        self.len += bytes.len();
    }

    fn slice(&self, range: Range<usize>) -> Arc<[u8]> {
        assert!(range.end <= self.len, "only frozen bytes are shared");
        self.bytes[range].into()
    }

    fn write(&self, range: Range<usize>) -> SimWrite {
        let block = BLOCK_BYTES as usize;
        assert!(range.start.is_multiple_of(block), "a write begins at a block");
        assert!(range.end.is_multiple_of(block), "a write ends at a block");
        assert!(range.start < self.len, "a write holds something");
        assert!(
            range.end <= self.len.next_multiple_of(block),
            "a write ends with its data's block"
        );
        let mut bytes = self.bytes[range.start..range.end.min(self.len)].to_vec();
        bytes.resize(range.len(), 0);
        bytes
    }
}

/// The bytes of a write to the disk.
pub type SimWrite = Vec<u8>;
