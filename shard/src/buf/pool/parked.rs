//! Keeps cached bytes in memory that Linux may take back at any time, as it does its page cache.
//!
//! The owner of a [`Slice`] trades it for a [`ParkedSlice`], whose bytes nobody can read. A piece
//! that has only parked slices is *dormant*. A huge page that has only dormant pieces is
//! *discardable*: Linux knows that it may free the page (`MADV_FREE`), so the page does not count
//! against the pool's budget. A discarded page reads as zeros, which [`BufferPool::restore`] checks
//! before it gives the bytes back.
//!
//! ```text
//!          last Slice dropped            all pieces of the page dormant
//! in use ─────────────────────▶ dormant ───────────────────────────────▶ discardable
//!        ◀─────────────────────         ◀───────────────────────────────
//!                restore                   any piece restored, or all unparked
//! ```
//!
//! Invariants:
//! - No piece of a discardable page is free or in use. So bytes that somebody can read or write
//!   never vanish. A piece that is unparked there stays dormant, and is called *abandoned*.
//! - Unparking takes no memory from the system beyond the budget. The system may be short of it.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::sync::{Arc, Weak};

use super::{BufferPool, Superblock, all_free};
use crate::buf::chunk::PoolAllocation;
use crate::buf::region::LARGE_PAGE_BYTES;
use crate::buf::shared::SharedPoolState;
use crate::buf::{BLOCK_BYTES, CHUNK_BYTES_MAX, CHUNK_SIZES, Slice};

/// Frozen bytes that may be lost. Its memory stays taken until [`BufferPool::unpark`].
#[must_use]
pub struct ParkedSlice {
    pool: Arc<SharedPoolState>,
    /// The offset of its piece in the pool.
    piece: usize,
    range: Range<usize>,
    /// The result of [`filled_blocks`] when the bytes were parked.
    filled_blocks: usize,
}

/// A huge page of a pool. Memory comes back only when all parked slices of a page are given up.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PoolPage(usize);

impl ParkedSlice {
    /// The page that has the bytes.
    pub fn page(&self) -> PoolPage {
        PoolPage(page_of(self.piece))
    }
}

impl fmt::Debug for ParkedSlice {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ParkedSlice({} bytes)", self.range.len())
    }
}

/// A piece that has parked slices.
#[derive(Debug)]
struct ParkedPiece {
    slices: usize,
    bytes: usize,
    /// Leads to the piece for as long as it is in use too.
    allocation: Weak<PoolAllocation>,
}

/// The parked pieces of a pool.
#[derive(Debug, Default)]
pub(super) struct ParkedPieces {
    by_offset: BTreeMap<usize, ParkedPiece>,
    /// The bytes of these pieces, and of the abandoned ones.
    bytes: usize,
    /// The bytes of all dormant pieces, including those of discardable pages.
    dormant_bytes: usize,
    pub(super) discardable_megabytes: usize,
    /// The pages that have dormant pieces, and are not discardable, each with the pool's clock when
    /// that began.
    stranded_since: BTreeMap<PoolPage, u64>,
    stranded: BTreeSet<(u64, PoolPage)>,
}

impl BufferPool {
    /// The bytes of all pieces that have a parked slice or are abandoned.
    pub fn parked_bytes(&self) -> usize {
        self.parked.bytes
    }

    /// The bytes that Linux may take back, or has taken.
    pub fn discardable_bytes(&self) -> usize {
        self.parked.discardable_megabytes * CHUNK_BYTES_MAX
    }

    /// The bytes of dormant pieces that still count against the budget, because they share their
    /// huge page with other pieces.
    pub fn stranded_bytes(&self) -> usize {
        self.parked.dormant_bytes - self.discardable_bytes()
    }

    /// The page that has had [`BufferPool::stranded_bytes`] for the longest time. A newer one is
    /// more likely to become discardable.
    pub fn stranded_page(&self) -> Option<PoolPage> {
        self.parked.stranded.first().map(|(_, page)| *page)
    }

    /// Whether parking a slice of this pool gains anything.
    ///
    /// A page with a retired piece can never become discardable. And a spliced page counts against
    /// the limit of spliced pages for as long as it is parked, because a receiver may hold it. At
    /// that limit, newer records need its place.
    pub fn is_worth_parking(&mut self, slice: &Slice) -> bool {
        self.reclaim();
        let mut megabytes = megabytes_of_page(slice.place().0.offset);
        let Some(page) = self.supers.get(megabytes.clone()) else { return false };
        let has_retired = page.iter().any(|megabyte| megabyte.retired != 0);
        let marks = &self.shared.marks;
        let blocks_splicing = marks.is_at_limit() && megabytes.any(|at| marks.is_spliced(at));
        !has_retired && !blocks_splicing
    }

    /// Keeps the bytes of a slice of this pool for [`BufferPool::restore`].
    pub fn park(&mut self, slice: &Slice) -> ParkedSlice {
        let (allocation, range) = slice.place();
        assert!(Arc::ptr_eq(&allocation.shared, &self.shared), "the slice is of this pool");
        let PoolAllocation { offset, bytes, .. } = **allocation;
        let piece = self.parked.by_offset.entry(offset).or_insert_with(|| ParkedPiece {
            slices: 0,
            bytes,
            allocation: Arc::downgrade(allocation),
        });
        piece.slices += 1;
        if piece.slices == 1 {
            self.parked.bytes += bytes;
            self.supers[offset / CHUNK_BYTES_MAX].parked |= bit_of(offset, bytes);
        }
        let filled_blocks = filled_blocks(slice);
        ParkedSlice { pool: Arc::clone(&self.shared), piece: offset, range, filled_blocks }
    }

    /// The bytes of `parked`, unless Linux has taken some of them. They stay parked, and count in
    /// [`BufferPool::reading_bytes`] while they are in use.
    ///
    /// This also fails in the moment in which another thread drops the last slice of the piece.
    pub fn restore(&mut self, parked: &ParkedSlice) -> Option<Slice> {
        let in_use = self.piece_of(parked).allocation.upgrade();
        let allocation = in_use.or_else(|| self.take_dormant(parked))?;
        let slice = Slice::of(allocation, parked.range.clone());
        (filled_blocks(&slice) == parked.filled_blocks).then_some(slice)
    }

    /// Gives up the bytes of `parked`.
    pub fn unpark(&mut self, parked: ParkedSlice) {
        let piece = self.piece_of(&parked);
        piece.slices -= 1;
        if piece.slices > 0 {
            return;
        }
        let bytes = piece.bytes;
        self.parked.by_offset.remove(&parked.piece);
        let bit = bit_of(parked.piece, bytes);
        let megabyte = &mut self.supers[parked.piece / CHUNK_BYTES_MAX];
        megabyte.parked &= !bit;
        if megabyte.dormant & bit == 0 {
            self.parked.bytes -= bytes;
        } else if !megabyte.is_discardable {
            self.free_abandoned(parked.piece / CHUNK_BYTES_MAX);
        } else if self.supers[megabytes_of_page(parked.piece)].iter().all(|half| half.parked == 0) {
            self.recycle_page(page_of(parked.piece));
        }
        self.review_page(parked.page());
    }

    /// The last slice of a parked piece was dropped.
    pub(super) fn begin_dormancy(&mut self, offset: usize, bytes: usize) {
        self.supers[offset / CHUNK_BYTES_MAX].dormant |= bit_of(offset, bytes);
        self.parked.dormant_bytes += bytes;
        self.offer_page(page_of(offset));
        self.review_page(PoolPage(page_of(offset)));
    }

    /// Makes a page discardable, if all its pieces are dormant.
    fn offer_page(&mut self, page: usize) {
        // A pool of an odd size ends with half a page.
        let Some(megabytes) = self.supers.get_mut(megabytes_of_page(page)) else { return };
        let is_dormant = megabytes.iter().all(|megabyte| {
            megabyte.class.is_some_and(|class| megabyte.dormant == all_free(class.into()))
        });
        // SAFETY: no piece of the page is in use, and none is free. `claim_page` withdraws the
        // permission before that changes.
        if is_dormant && unsafe { self.shared.region.allow_discard(page) } {
            megabytes.iter_mut().for_each(|megabyte| megabyte.is_discardable = true);
            self.parked.discardable_megabytes += megabytes.len();
        }
    }

    /// Notes whether a page is stranded, after its dormant pieces have changed.
    fn review_page(&mut self, page: PoolPage) {
        let mut megabytes = megabytes_of_page(page.0).filter_map(|at| self.supers.get(at));
        if megabytes.any(|megabyte| megabyte.dormant != 0 && !megabyte.is_discardable) {
            let since = *self.parked.stranded_since.entry(page).or_insert(self.taken);
            self.parked.stranded.insert((since, page));
        } else if let Some(since) = self.parked.stranded_since.remove(&page) {
            self.parked.stranded.remove(&(since, page));
        }
    }

    /// Makes a discardable page reliable again, and frees its abandoned pieces.
    fn claim_page(&mut self, page: usize) {
        // SAFETY: no piece of a discardable page is in use.
        unsafe { self.shared.region.forbid_discard(page) };
        self.parked.discardable_megabytes -= LARGE_PAGE_BYTES / CHUNK_BYTES_MAX;
        for at in megabytes_of_page(page) {
            self.supers[at].is_discardable = false;
            self.free_abandoned(at);
        }
    }

    /// Ends a discardable page whose pieces are all abandoned. The pool keeps it if its budget has
    /// room, which saves a page fault.
    fn recycle_page(&mut self, page: usize) {
        if self.resident_bytes() + LARGE_PAGE_BYTES <= self.budget_bytes() {
            return self.claim_page(page);
        }
        let SharedPoolState { region, marks, .. } = &*self.shared;
        if megabytes_of_page(page).any(|at| marks.is_spliced(at)) {
            // SAFETY: no piece of a discardable page is in use.
            unsafe { self.held.replace(region, marks, page) };
            self.publish_splice_limit();
        } else {
            // SAFETY: as above.
            unsafe { region.release(page) };
        }
        self.parked.bytes -= LARGE_PAGE_BYTES;
        self.parked.dormant_bytes -= LARGE_PAGE_BYTES;
        for at in megabytes_of_page(page) {
            self.supers[at] =
                Superblock { listed: self.supers[at].listed, ..Superblock::default() };
            self.parked.discardable_megabytes -= 1;
        }
        let first = (page / CHUNK_BYTES_MAX) as u32;
        self.unclaim(&[first, first + 1]);
    }

    /// Frees the dormant pieces of the megabyte `at` that have no parked slice.
    fn free_abandoned(&mut self, at: usize) {
        let Superblock { dormant, parked, class, .. } = self.supers[at];
        let bytes = CHUNK_SIZES[usize::from(class.expect("the megabyte has a dormant piece"))];
        self.supers[at].dormant &= parked;
        let mut abandoned = dormant & !parked;
        while abandoned != 0 {
            let slot = abandoned.trailing_zeros() as usize;
            abandoned &= !(1 << slot);
            self.parked.bytes -= bytes;
            self.parked.dormant_bytes -= bytes;
            self.free_piece(at * CHUNK_BYTES_MAX + slot * bytes);
        }
    }

    /// Puts the piece of `parked` to use again, if it is dormant.
    fn take_dormant(&mut self, parked: &ParkedSlice) -> Option<Arc<PoolAllocation>> {
        self.reclaim();
        let bytes = self.piece_of(parked).bytes;
        let at = parked.piece / CHUNK_BYTES_MAX;
        if self.supers[at].dormant & bit_of(parked.piece, bytes) == 0 {
            return None;
        }
        if self.supers[at].is_discardable {
            self.claim_page(page_of(parked.piece));
        }
        self.supers[at].dormant &= !bit_of(parked.piece, bytes);
        self.parked.dormant_bytes -= bytes;
        self.review_page(parked.page());
        let allocation = Arc::new(self.hand_out(parked.piece, bytes, true));
        self.piece_of(parked).allocation = Arc::downgrade(&allocation);
        Some(allocation)
    }

    fn piece_of(&mut self, parked: &ParkedSlice) -> &mut ParkedPiece {
        assert!(Arc::ptr_eq(&parked.pool, &self.shared), "the slice is of this pool");
        self.parked.by_offset.get_mut(&parked.piece).expect("a parked slice keeps its piece")
    }
}

/// The bit of the piece at `offset` in the bitmaps of its megabyte.
pub(super) fn bit_of(offset: usize, bytes: usize) -> u64 {
    1 << (offset % CHUNK_BYTES_MAX / bytes)
}

/// The offset of the huge page that has the byte at `offset`.
fn page_of(offset: usize) -> usize {
    offset - offset % LARGE_PAGE_BYTES
}

fn megabytes_of_page(offset: usize) -> Range<usize> {
    let page = page_of(offset);
    page / CHUNK_BYTES_MAX..(page + LARGE_PAGE_BYTES) / CHUNK_BYTES_MAX
}

/// In how many blocks of memory `bytes` has something other than zeros.
///
/// Linux replaces only whole pages with zeros, and no page is smaller than a block. So this count
/// falls exactly if a byte has changed. Unlike a checksum, it usually reads one word of each block.
fn filled_blocks(bytes: &[u8]) -> usize {
    let address = bytes.as_ptr().addr();
    let before_block = address.next_multiple_of(BLOCK_BYTES) - address;
    let (first, rest) = bytes.split_at(before_block.min(bytes.len()));
    let blocks = std::iter::once(first).chain(rest.chunks(BLOCK_BYTES));
    // Pieces of a fixed size are compared with vector instructions, which counts for blocks of
    // zeros.
    let is_filled = |block: &&[u8]| {
        let (lines, rest) = block.as_chunks::<32>();
        lines.iter().any(|line| *line != [0; 32]) || rest.iter().any(|byte| *byte != 0)
    };
    blocks.filter(is_filled).count()
}

#[cfg(test)]
mod tests;
