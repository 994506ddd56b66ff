//! Replaces the pages of a pool that were [spliced](crate::uring::splice) into a socket.
//!
//! A receiver on this host reads from those very pages, and nothing reports when it is done. It may
//! even move them into a pipe and keep them. So the pool gets new pages before it writes there
//! again. Old pages that somebody still refers to are *held*. They stay mapped at another address,
//! so that they can be counted until they are free.
//!
//! Invariant: a page that was spliced is never written again, apart from appends behind the spliced
//! bytes. That does not depend on whether a page is recognised as held.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};

use super::region::{LARGE_PAGE_BYTES, MemoryRegion};
use super::{CHUNK_BYTES_MAX, CHUNK_SIZES};

/// The smallest chunk whose slices are spliced. The pool replaces whole huge pages, and small
/// chunks belong to quiet logs, each of which would hold up that replacement for long.
pub(super) const SPLICED_CHUNK_BYTES_MIN: usize = CHUNK_SIZES[2];

/// Splicing pauses while held pages amount to more than 1/8 of the pool's budget.
const HELD_SHARE: usize = 8;

/// What the senders on all shards know about the pages of one pool.
#[derive(Debug)]
pub(super) struct SpliceMarks {
    is_allowed: AtomicBool,
    /// For each megabyte of a whole huge page, whether its present pages were spliced. A sender
    /// sets the mark while it has a slice, so the pool sees it when that piece has returned.
    is_spliced: Box<[AtomicBool]>,
}

impl SpliceMarks {
    pub(super) fn new(pool_bytes: usize) -> SpliceMarks {
        let megabytes = (pool_bytes - pool_bytes % LARGE_PAGE_BYTES) / CHUNK_BYTES_MAX;
        let is_spliced = (0..megabytes).map(|_| AtomicBool::new(false)).collect();
        SpliceMarks { is_allowed: AtomicBool::new(false), is_spliced }
    }

    pub(super) fn may_splice(&self, megabyte: usize) -> bool {
        self.is_allowed.load(Relaxed) && megabyte < self.is_spliced.len()
    }

    pub(super) fn mark(&self, megabyte: usize) {
        self.is_spliced[megabyte].store(true, Relaxed);
    }

    pub(super) fn is_spliced(&self, megabyte: usize) -> bool {
        self.is_spliced.get(megabyte).is_some_and(|mark| mark.load(Relaxed))
    }
}

/// The huge pages that a pool has replaced, and that a socket or a pipe still refers to.
#[derive(Debug, Default)]
pub(super) struct HeldPages {
    /// The page that was checked longest ago is at the front.
    pages: VecDeque<MemoryRegion>,
    /// Whether every held page is in `pages`. Splicing needs that, or its memory had no bound.
    is_complete: bool,
}

impl HeldPages {
    /// Begins to count, if this host can replace pages cheaply and tell which ones are held.
    pub(super) fn start(&mut self) {
        static IS_SUPPORTED: OnceLock<bool> = OnceLock::new();
        self.is_complete = *IS_SUPPORTED.get_or_init(|| {
            let is_supported = is_supported();
            if !is_supported {
                tracing::info!("huge pages or mincore are missing, so local consumers get copies");
            }
            is_supported
        });
    }

    pub(super) fn bytes(&self) -> usize {
        self.pages.len() * LARGE_PAGE_BYTES
    }

    /// Tells the senders whether they may splice from a pool with this budget.
    pub(super) fn publish(&self, marks: &SpliceMarks, budget_bytes: usize) {
        let is_allowed = self.is_complete && self.bytes() <= budget_bytes / HELD_SHARE;
        marks.is_allowed.store(is_allowed, Relaxed);
    }

    /// Takes the pages away from the huge page at `offset`. Its next write gets new ones.
    ///
    /// # Safety
    /// Nothing in this process may refer to those bytes, and no ring either.
    pub(super) unsafe fn replace(
        &mut self,
        region: &MemoryRegion,
        marks: &SpliceMarks,
        offset: usize,
    ) {
        // SAFETY: the caller vouches that the contents are dead.
        unsafe {
            if !region.free_unless_held(offset) {
                match region.move_away(offset) {
                    Ok(page) => self.pages.push_back(page),
                    Err(error) => {
                        tracing::warn!(%error, "local consumers get copies from now on");
                        self.is_complete = false;
                    }
                }
            }
            // The invariant rests on this call alone. It usually finds no page.
            region.release(offset);
        }
        for mark in &marks.is_spliced[offset / CHUNK_BYTES_MAX..][..2] {
            mark.store(false, Relaxed);
        }
    }

    /// Checks up to `count` pages, and forgets those that are free now.
    pub(super) fn check(&mut self, count: usize) {
        for _ in 0..count.min(self.pages.len()) {
            let page = self.pages.pop_front().expect("it was counted");
            // SAFETY: nothing in this process reads or writes a held page.
            if !unsafe { page.free_unless_held(0) } {
                self.pages.push_back(page);
            }
        }
    }
}

/// Tries all steps on one page. Huge pages are a condition, because replacing pages of 4 KiB costs
/// several times as much as the copy that splicing saves.
fn is_supported() -> bool {
    let Ok(region) = MemoryRegion::of_large_pages(LARGE_PAGE_BYTES) else { return false };
    // SAFETY: the region is this function's own, and no reference to its bytes is made.
    unsafe {
        region.at(0).write_volatile(1);
        let is_huge = region.resident_bytes(0).is_ok_and(|bytes| bytes == LARGE_PAGE_BYTES);
        is_huge && region.move_away(0).is_ok_and(|page| page.free_unless_held(0))
    }
}
