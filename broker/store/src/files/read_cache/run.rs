//! One entry of the read cache: consecutive batches of a segment, in the pool or in spare memory.

use std::ops::Range;

use ringlog_shard::buf::{BufferPool, ParkedSlice, PoolPage, Slice};
use ringlog_wire::batch::outlines;
use smallvec::SmallVec;

/// The slices of a run. A chunk's last batch usually ends in the next chunk, so there are two.
pub type RunSlices<S> = SmallVec<S, 2>;

/// The place in a segment's file where a run ends and the next batch begins.
#[derive(Clone, Copy, Debug)]
pub struct CachedBatchesEnd {
    /// An offset after the run's last batch, and not after the start of the next batch.
    pub offset: i64,
    /// The position after the run's last batch.
    pub position: u64,
}

/// Where the bytes of a run are.
#[derive(Debug)]
pub enum RunMemory {
    /// In read buffers, which count against the pool's budget.
    Pool(RunSlices<Slice>),
    /// In memory that Linux may take back.
    Spare(RunSlices<ParkedSlice>),
}

/// The batches that a read takes from a run.
pub struct Selection {
    /// Their bytes, counted from the start of the run.
    pub range: Range<usize>,
    /// Where the reader goes on. That is the run's end if the run has nothing more for it.
    pub next: i64,
}

/// Whole batches that are known to be intact.
#[derive(Debug)]
pub struct Run {
    pub memory: RunMemory,
    pub end: CachedBatchesEnd,
    /// The offset up to which the run was served.
    pub served: i64,
    /// Whether some batch was served twice, or the run was written and not read. Small fetches of
    /// one consumer do not count as reuse.
    pub is_reused: bool,
    /// The pool's clock at the last use.
    pub used_at: u64,
}

impl Run {
    /// The bytes that the run takes of the pool's budget.
    pub fn pool_bytes(&self) -> usize {
        match &self.memory {
            RunMemory::Pool(slices) => slices.iter().map(Slice::chunk_bytes).sum(),
            RunMemory::Spare(_) => 0,
        }
    }

    /// Those bytes, if a reader is likely to come for the rest of the run.
    pub fn unread_bytes(&self) -> usize {
        if self.served < self.end.offset { self.pool_bytes() } else { 0 }
    }

    /// The pages of spare memory that the run has bytes in.
    pub fn spare_pages(&self) -> impl Iterator<Item = PoolPage> {
        let parked = match &self.memory {
            RunMemory::Pool(_) => &[][..],
            RunMemory::Spare(parked) => parked,
        };
        parked.iter().map(ParkedSlice::page)
    }

    /// The run's bytes, unless Linux has taken some of them.
    pub fn slices(&self, pool: &mut BufferPool) -> Option<RunSlices<Slice>> {
        match &self.memory {
            RunMemory::Pool(slices) => Some(slices.clone()),
            RunMemory::Spare(parked) => parked.iter().map(|slice| pool.restore(slice)).collect(),
        }
    }

    /// The run in spare memory, unless its pages are not worth parking.
    pub fn into_spare(self, pool: &mut BufferPool) -> Option<Run> {
        let RunMemory::Pool(slices) = &self.memory else { return Some(self) };
        if !slices.iter().all(|slice| pool.is_worth_parking(slice)) {
            return None;
        }
        let memory = RunMemory::Spare(slices.iter().map(|slice| pool.park(slice)).collect());
        Some(Run { memory, ..self })
    }

    /// Gives the run's memory back.
    pub fn free(self, pool: &mut BufferPool) {
        if let RunMemory::Spare(parked) = self.memory {
            parked.into_iter().for_each(|slice| pool.unpark(slice));
        }
    }
}

/// Selects from the `slices` of a run that has these `offsets`: the batches from the one with
/// `wanted.start` on that lie below `wanted.end` and fit `bytes_max`. With `min_one`, the first
/// batch may have any size.
pub fn select(
    slices: &[Slice],
    offsets: Range<i64>,
    wanted: Range<i64>,
    bytes_max: usize,
    min_one: bool,
) -> Selection {
    // Each header is a cache miss, and a consumer that catches up usually takes whole runs.
    let bytes = slices.iter().map(|slice| slice.len()).sum();
    if wanted.start == offsets.start && offsets.end <= wanted.end && bytes <= bytes_max {
        return Selection { range: 0..bytes, next: offsets.end };
    }
    let mut range = 0..0;
    let mut next = wanted.start;
    for batch in outlines(slices.iter().map(|slice| &slice[..])) {
        let fits = range.len() + batch.bytes.len() <= bytes_max || (min_one && range.is_empty());
        if batch.offsets.end <= wanted.start {
            range.start = batch.bytes.end;
        } else if batch.offsets.end <= wanted.end && fits {
            next = batch.offsets.end;
        } else {
            return Selection { range, next };
        }
        range.end = batch.bytes.end;
    }
    Selection { range, next: offsets.end }
}
