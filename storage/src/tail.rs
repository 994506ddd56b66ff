//! The part of a segment that is in memory: chunks over contiguous file positions.
//!
//! ```text
//! file    0            first                                              end()
//!         |  on disk   | chunk | chunk    | chunk ........ room left ......|
//!                      ^ a multiple of the block        ^ partly filled
//! ```
//!
//! Invariants:
//! - A chunk starts at a block boundary, exactly where the previous chunk ends. A chunk ends where
//!   it is full, or earlier if the next batch arrived in a chunk of its own.
//! - Only the last chunk has free space.
//! - While there is no chunk (after a reopen, or after an idle log was evicted), `partial_block`
//!   holds the bytes of the partial last block, so that the next chunk can begin with them.
//! - Every chunk records the first batch that starts in it. All batches from the earliest recorded
//!   one onwards can be read from memory.

use std::collections::VecDeque;
use std::ops::Range;

use ringlog_ids::WallTime;

use crate::ops::{BLOCK_BYTES, CHUNK_SIZES, Chunk, ChunkAllocator};

/// For each size of chunk, the times in milliseconds in which it should fill. After a shorter time
/// the next chunk is one size larger, and after a longer time one size smaller. A write ends with
/// its chunk, so a log leaves the smallest size early.
const CHUNK_FULL_MS: [Range<i64>; CHUNK_SIZES.len()] =
    [500..i64::MAX, 100..4000, 100..1000, 0..1000];

/// Where a batch starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct BatchPosition {
    pub offset: i64,
    pub position: u64,
}

struct PlacedChunk<C> {
    at: u64,
    /// Where the next chunk starts, or will.
    full_at: u64,
    chunk: C,
    first_batch: Option<BatchPosition>,
    taken_ms: i64,
}

impl<C: Chunk> PlacedChunk<C> {
    fn new(at: u64, chunk: C, taken_ms: i64) -> PlacedChunk<C> {
        assert!(at.is_multiple_of(BLOCK_BYTES), "a chunk starts at a block");
        let full_at = at + chunk.capacity() as u64;
        PlacedChunk { at, full_at, chunk, first_batch: None, taken_ms }
    }
}

/// Chunks taken for one append, not yet part of the log.
pub(crate) struct ReservedChunks<C>(Vec<C>);

/// See the module.
pub(crate) struct TailCache<C> {
    chunks: VecDeque<PlacedChunk<C>>,
    /// The capacity of all chunks together, bytes.
    capacity: u64,
    partial_block: Vec<u8>,
    end: u64,
    /// The first batch that begins in the block in which the last batch begins.
    block_first: Option<BatchPosition>,
}

pub(crate) fn block_floor(position: u64) -> u64 {
    position - position % BLOCK_BYTES
}

pub(crate) fn block_ceil(position: u64) -> u64 {
    position.next_multiple_of(BLOCK_BYTES)
}

impl<C: Chunk> TailCache<C> {
    /// A tail without chunks. `partial_block` is the content of the last block, up to `end`.
    pub fn new(end: u64, partial_block: Vec<u8>) -> TailCache<C> {
        assert!(partial_block.len() as u64 == end % BLOCK_BYTES, "the partial block ends at `end`");
        TailCache { chunks: VecDeque::new(), capacity: 0, partial_block, end, block_first: None }
    }

    /// The tail of a segment that is not appended to: nothing in memory.
    pub fn closed(end: u64) -> TailCache<C> {
        TailCache {
            chunks: VecDeque::new(),
            capacity: 0,
            partial_block: Vec::new(),
            end,
            block_first: None,
        }
    }

    /// Whether chunks hold everything from `position` on.
    pub fn holds(&self, position: u64) -> bool {
        self.chunks.front().is_some_and(|first| first.at <= position)
    }

    /// The end of the last whole piece: of a full chunk, or of `piece` bytes within a chunk.
    pub fn pieces_end(&self, piece: u64) -> u64 {
        self.chunks.back().map_or(0, |last| self.end - (self.end - last.at) % piece)
    }

    /// About how many bytes of memory [`TailCache::evict`] must keep if all below `clean` is on
    /// disk.
    pub fn dirty_bytes(&self, clean: u64) -> u64 {
        if clean >= self.end {
            return 0;
        }
        self.chunks.back().map_or(0, |last| last.full_at - clean.min(last.at))
    }

    /// Returns the last chunk, and prefetches its descriptor into the CPU cache.
    pub fn prefetch_last(&self) -> Option<&C> {
        let last = self.chunks.back()?;
        C::prefetch(last);
        Some(&last.chunk)
    }

    /// Where the next append goes.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// The first batch that begins in memory.
    pub fn first_batch(&self) -> Option<BatchPosition> {
        self.chunks.iter().find_map(|placed| placed.first_batch)
    }

    /// A batch that begins in memory at or before the one that holds `offset`.
    pub fn batch_before(&self, offset: i64) -> Option<BatchPosition> {
        let in_last = self.chunks.back().and_then(|last| last.first_batch);
        if in_last.is_some_and(|first| first.offset <= offset) {
            return in_last;
        }
        // Binary search. A chunk in which no batch begins uses the next chunk's first batch.
        let mut low = 0;
        let mut high = self.chunks.len();
        let mut found = None;
        while low < high {
            let middle = low.midpoint(high);
            match self.chunks.range(middle..high).find_map(|placed| placed.first_batch) {
                Some(first) if first.offset <= offset => {
                    low = middle + 1;
                    found = Some(first);
                }
                _ => high = middle,
            }
        }
        found
    }

    /// The chunk that [`TailCache::evict`] gives up next.
    pub fn oldest(&self) -> Option<&C> {
        self.chunks.front().map(|placed| &placed.chunk)
    }

    /// The first batch that begins in the oldest chunk, if all of that chunk lies below position
    /// `clean`. Also the first batch that begins in a later chunk, if there is one.
    pub fn oldest_batches(&self, clean: u64) -> Option<(BatchPosition, Option<BatchPosition>)> {
        let oldest = self.chunks.front().filter(|oldest| self.is_clean(oldest, clean))?;
        let later = self.chunks.iter().skip(1).find_map(|placed| placed.first_batch);
        Some((oldest.first_batch?, later))
    }

    /// Bytes that still fit the last chunk.
    pub fn available(&self) -> usize {
        self.chunks.back().map_or(0, |last| (last.full_at - self.end) as usize)
    }

    /// All that is in memory from `position` to the end of its chunk.
    pub fn slice_from(&self, position: u64) -> C::Slice {
        let placed = &self.chunks[self.chunk_index(position)];
        let end = placed.full_at.min(self.end) - placed.at;
        placed.chunk.slice((position - placed.at) as usize..end as usize)
    }

    /// Reserves chunks for `bytes` more bytes. Returns `None` and keeps no chunk if memory runs
    /// out.
    pub fn reserve<M>(
        &self,
        memory: &mut M,
        bytes: usize,
        wall_time: WallTime,
    ) -> Option<ReservedChunks<C>>
    where
        M: ChunkAllocator<Chunk = C>,
    {
        if bytes <= self.available() {
            return Some(ReservedChunks(Vec::new()));
        }
        let (available, mut class) = match self.chunks.back() {
            Some(last) => (
                self.available(),
                class_after(last.chunk.capacity(), wall_time.millis() - last.taken_ms),
            ),
            None => (0, 0),
        };
        let mut missing = bytes - available;
        if self.chunks.is_empty() {
            missing += self.partial_block.len();
        }
        let mut taken = Vec::new();
        while missing > 0 {
            while class + 1 < CHUNK_SIZES.len() && CHUNK_SIZES[class] < missing {
                class += 1;
            }
            let chunk = loop {
                if let Some(chunk) = memory.take(CHUNK_SIZES[class]) {
                    break chunk;
                }
                class = class.checked_sub(1)?;
            };
            assert!(chunk.capacity() == CHUNK_SIZES[class], "a chunk has the size asked for");
            assert!(chunk.is_empty(), "a chunk starts empty");
            missing = missing.saturating_sub(chunk.capacity());
            taken.push(chunk);
        }
        Some(ReservedChunks(taken))
    }

    /// Adds one batch, in pieces, into room that was reserved for it.
    pub fn append(
        &mut self,
        reserved: ReservedChunks<C>,
        offset: i64,
        parts: [&[u8]; 2],
        wall_time: WallTime,
    ) {
        self.place(reserved, wall_time);
        let first = self.begin_batch(offset);
        let placed = self.placed_mut(self.end);
        placed.first_batch.get_or_insert(first);
        for part in parts {
            let mut rest = part;
            while !rest.is_empty() {
                let placed = self.placed_mut(self.end);
                let available = placed.chunk.capacity() - placed.chunk.len();
                let (now, later) = rest.split_at(available.min(rest.len()));
                placed.chunk.append(now);
                self.end += now.len() as u64;
                rest = later;
            }
        }
    }

    /// Records that a batch begins at the tail's end, and returns that place.
    fn begin_batch(&mut self, offset: i64) -> BatchPosition {
        let at = BatchPosition { offset, position: self.end };
        self.block_first = self.block_first.filter(|it| it.position >= block_floor(self.end));
        self.block_first.get_or_insert(at);
        at
    }

    fn place(&mut self, reserved: ReservedChunks<C>, wall_time: WallTime) {
        for mut chunk in reserved.0 {
            let at = match self.chunks.back() {
                Some(last) => last.full_at,
                None => {
                    chunk.append(&self.partial_block);
                    self.end - self.partial_block.len() as u64
                }
            };
            self.partial_block.clear();
            self.capacity += chunk.capacity() as u64;
            self.chunks.push_back(PlacedChunk::new(at, chunk, wall_time.millis()));
        }
    }

    /// Adds a batch of `bytes` bytes that is already in a chunk of its own, without copying it.
    /// `make` receives the content of the partial last block, and returns a chunk that begins with
    /// that content and continues with the batch.
    pub fn adopt(
        &mut self,
        offset: i64,
        bytes: usize,
        wall_time: WallTime,
        make: impl FnOnce(&[u8]) -> C,
    ) {
        self.begin_batch(offset);
        let at = block_floor(self.end);
        let mut before = std::mem::take(&mut self.partial_block);
        if !self.chunks.is_empty() {
            before = vec![0; (self.end - at) as usize];
            self.gather(at, &mut before);
        }
        if let Some(last) = self.chunks.back().filter(|last| last.at == at) {
            self.capacity -= last.chunk.capacity() as u64;
            self.chunks.pop_back();
        }
        // From now on, the new chunk holds the content of the partial block.
        if let Some(last) = self.chunks.back_mut() {
            last.full_at = at;
            last.first_batch = last.first_batch.filter(|first| first.position < at);
        }
        let chunk = make(&before);
        assert!(chunk.len() >= before.len() + bytes, "the block's bytes, then the batch");
        self.capacity += chunk.capacity() as u64;
        self.chunks.push_back(PlacedChunk {
            first_batch: self.block_first,
            ..PlacedChunk::new(at, chunk, wall_time.millis())
        });
        self.end += bytes as u64;
    }

    /// Adds the next batch, of `bytes` bytes, which is already in the chunk given to `adopt`.
    pub fn adopt_next(&mut self, offset: i64, bytes: usize) {
        self.begin_batch(offset);
        self.end += bytes as u64;
        let last = self.chunks.back().expect("a chunk was adopted");
        assert!(self.end <= last.at + last.chunk.len() as u64, "the chunk holds the batch");
    }

    fn chunk_index(&self, position: u64) -> usize {
        // Appends, journals and consumers that keep up all work on the last chunk.
        if self.chunks.back().is_some_and(|last| last.at <= position) {
            return self.chunks.len() - 1;
        }
        let after = self.chunks.partition_point(|placed| placed.at <= position);
        after.checked_sub(1).expect("a chunk holds every position in memory")
    }

    fn placed_mut(&mut self, position: u64) -> &mut PlacedChunk<C> {
        let index = self.chunk_index(position);
        &mut self.chunks[index]
    }

    /// Where the chunk that holds `position` is full.
    pub fn chunk_full_at(&self, position: u64) -> u64 {
        self.chunks[self.chunk_index(position)].full_at
    }

    /// Returns a block-aligned range inside one chunk for a disk write. It is never called without
    /// a chunk, because data outside of chunks is already on disk.
    pub fn write(&self, range: Range<u64>) -> C::Write {
        let placed = &self.chunks[self.chunk_index(range.start)];
        let from = (range.start - placed.at) as usize;
        let to = (range.end - placed.at) as usize;
        placed.chunk.write(from..to)
    }

    /// References to `range`, in order.
    pub fn slices(&self, range: Range<u64>) -> Vec<C::Slice> {
        assert!(range.end <= self.end, "only appended bytes are read");
        let mut out = Vec::new();
        let mut at = range.start;
        while at < range.end {
            let placed = &self.chunks[self.chunk_index(at)];
            let to = range.end.min(placed.full_at);
            out.push(placed.chunk.slice((at - placed.at) as usize..(to - placed.at) as usize));
            at = to;
        }
        out
    }

    /// Copies bytes out, across chunks.
    pub fn gather(&self, at: u64, into: &mut [u8]) {
        let mut filled = 0;
        for slice in self.slices(at..at + into.len() as u64) {
            let bytes = slice.as_ref();
            into[filled..filled + bytes.len()].copy_from_slice(bytes);
            filled += bytes.len();
        }
        assert!(filled == into.len(), "slices cover the range");
    }

    /// Bytes of memory that [`TailCache::evict`] could give back when all below `clean` is on disk.
    pub fn clean_bytes(&self, clean: u64) -> u64 {
        let dirty = self.chunks.iter().rev().take_while(|placed| !self.is_clean(placed, clean));
        self.capacity - dirty.map(|placed| placed.chunk.capacity() as u64).sum::<u64>()
    }

    /// Frees the oldest chunk if all its data is below position `clean`, and returns the bytes
    /// freed. The partial last block is kept if the segment may still grow.
    pub fn evict(&mut self, clean: u64, may_grow: bool) -> Option<u64> {
        let first = self.chunks.front()?;
        if !self.is_clean(first, clean) {
            return None;
        }
        if self.chunks.len() == 1 && may_grow {
            let mut partial_block = vec![0; (self.end % BLOCK_BYTES) as usize];
            self.gather(block_floor(self.end), &mut partial_block);
            self.partial_block = partial_block;
        }
        let freed = self.chunks.pop_front()?.chunk.capacity() as u64;
        self.capacity -= freed;
        Some(freed)
    }

    fn is_clean(&self, placed: &PlacedChunk<C>, clean: u64) -> bool {
        placed.full_at.min(self.end) <= clean
    }
}

/// The next chunk's size class: a log that fills chunks quickly gets larger ones.
fn class_after(capacity: usize, full_ms: i64) -> usize {
    let class = CHUNK_SIZES.iter().position(|&size| size == capacity);
    let class = class.expect("chunks have one of the named sizes");
    if full_ms < CHUNK_FULL_MS[class].start {
        (class + 1).min(CHUNK_SIZES.len() - 1)
    } else if full_ms > CHUNK_FULL_MS[class].end {
        class.saturating_sub(1)
    } else {
        class
    }
}
