//! Loads what an append needs into the CPU's cache.
//!
//! With a thousand busy logs, an append mostly waits for main memory, one pointer after the other.
//! An owner that knows its next logs takes each [`PrefetchStage`] step for all of them before the
//! next step, so that these waits overlap.

use super::Log;
use crate::ops::{Chunk, ChunkAllocator};

/// The steps, in their order. Each reads only what the earlier steps have loaded.
#[derive(Clone, Copy, Debug)]
pub enum PrefetchStage {
    /// The active segment and the latest leader epoch.
    Segment,
    /// What the segment points to.
    Tail,
    /// The ends of the indexes.
    Entries,
    /// The state of the producer with this id.
    Producer(i64),
    /// The place for this many bytes.
    FreeSpace(usize),
}

impl<M: ChunkAllocator> Log<M> {
    /// Takes one step. It changes nothing.
    #[inline(always)]
    pub fn prefetch(&self, step: PrefetchStage) {
        let segment = self.active();
        let tail = &self.active().tail;
        match step {
            PrefetchStage::Segment => {
                M::Chunk::prefetch(segment);
                Self::hint(self.epochs.entries().last());
            }
            PrefetchStage::Tail => {
                tail.prefetch_last();
                Self::hint(segment.loaded());
                Self::hint(segment.writer.as_ref().and_then(|writer| writer.marks.back()));
            }
            PrefetchStage::Entries => {
                if let Some(chunk) = tail.prefetch_last() {
                    chunk.prefetch_end(0);
                }
                if let Some((offset, time)) = segment.loaded().map(|indexes| indexes.ends()) {
                    Self::hint(offset);
                    Self::hint(time);
                }
            }
            PrefetchStage::Producer(id) => Self::hint(self.producers.get(id)),
            PrefetchStage::FreeSpace(bytes) => {
                if let Some(chunk) = tail.prefetch_last() {
                    chunk.prefetch_end(bytes);
                }
            }
        }
    }

    fn hint<T>(value: Option<&T>) {
        value.into_iter().for_each(M::Chunk::prefetch);
    }
}
