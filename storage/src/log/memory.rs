//! The log's memory use, and the eviction of written chunks and of indexes.

use std::ops::Range;

use super::Log;
use crate::index::SegmentIndexes;
use crate::ops::{Chunk, ChunkAllocator, FileId};
use crate::segment::{AbortedTxnIndex, LazyIndexes, Segment};
use crate::tail::BatchPosition;

/// Whole batches of one segment that are written, and still in memory.
#[derive(Debug)]
pub struct WrittenBatches<S> {
    /// The segment.
    pub file: FileId,
    /// From the first batch's offset to that of the batch which follows, or to the segment's end.
    pub offsets: Range<i64>,
    /// The position behind the last batch.
    pub end_position: u64,
    /// The batches' bytes, in order.
    pub slices: Vec<S>,
}

impl<M: ChunkAllocator> Log<M> {
    /// Cached bytes that [`Log::evict`] could free now.
    pub fn clean_bytes(&self) -> u64 {
        let mut bytes = 0;
        for segment in &self.segments {
            bytes += segment.tail.clean_bytes(segment.clean_position());
            if segment.clean_position() < segment.size {
                break;
            }
        }
        bytes
    }

    /// Drops cached chunks, oldest first, until `bytes` are freed or nothing clean is left. Says
    /// how much it freed. Slices handed out before keep their memory alive on their own.
    pub fn evict(&mut self, bytes: u64) -> u64 {
        let mut freed = 0;
        for segment in &mut self.segments {
            let clean = segment.clean_position();
            let may_grow = segment.writer.is_some();
            while freed < bytes
                && let Some(chunk) = segment.tail.evict(clean, may_grow)
            {
                freed += chunk;
            }
            // A later segment's write may have ended first. Its chunks stay too, so that everything
            // from the written offset on is in memory.
            if clean < segment.size {
                break;
            }
        }
        freed
    }

    /// The first chunk in memory, whether it is written or not.
    pub fn oldest_chunk(&self) -> Option<&M::Chunk> {
        self.segments.iter().find_map(|segment| segment.tail.oldest())
    }

    /// The batches that can no longer be read from memory once [`Log::evict`] has dropped its next
    /// chunk. Returns `None` if no batch begins in that chunk, or if it is not written yet.
    pub fn next_evicted(&self) -> Option<WrittenBatches<<M::Chunk as Chunk>::Slice>> {
        let index = self.segments.iter().position(|segment| segment.tail.oldest().is_some())?;
        let segment = &self.segments[index];
        let (first, later) = segment.tail.oldest_batches(segment.clean_position())?;
        let end = BatchPosition { offset: self.segment_end(index), position: segment.size };
        let end = later.unwrap_or(end);
        Some(WrittenBatches {
            file: segment.file,
            offsets: first.offset..end.offset,
            end_position: end.position,
            slices: segment.tail.slices(first.position..end.position),
        })
    }

    /// Bytes that still fit the last chunk. [`Log::append_in_place`] leaves them unused for good.
    pub fn chunk_space(&self) -> usize {
        self.active().tail.available()
    }

    /// Bytes of memory that the offset, time and transaction indexes of all segments take.
    pub fn index_bytes(&self) -> usize {
        self.segments.iter().map(index_bytes).sum()
    }

    /// The active segment's part of [`Log::index_bytes`], which only a roll can free.
    pub fn active_index_bytes(&self) -> usize {
        index_bytes(self.active())
    }

    /// Drops the indexes of closed segments; they are read again when needed. Returns the bytes
    /// that this has freed.
    pub fn evict_indexes(&mut self) -> usize {
        let mut freed = 0;
        for segment in self.segments.iter_mut().filter(|segment| segment.writer.is_none()) {
            freed += index_bytes(segment);
            segment.indexes = LazyIndexes::OnDisk;
            // An empty transaction index has no file.
            if segment.aborted().is_some_and(|aborted| !aborted.is_empty()) {
                segment.aborted = AbortedTxnIndex::OnDisk;
            }
        }
        freed
    }
}

fn index_bytes<C: Chunk>(segment: &Segment<C>) -> usize {
    segment.loaded().map_or(0, SegmentIndexes::memory_bytes)
        + segment.aborted().map_or(0, size_of_val)
}
