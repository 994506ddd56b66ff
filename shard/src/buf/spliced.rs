//! Replaces the pages of a pool that were [spliced](crate::uring::splice) into a socket.
//!
//! A receiver on this host reads from those very pages, and nothing reports when it is done. It may
//! even move them into a pipe and keep them. So the pool gets new pages before it writes there
//! again. Old pages that somebody still refers to are *held*. They stay mapped at another address,
//! so that they can be counted until they are free.
//!
//! Invariants:
//! - A page that was spliced is never written again, apart from appends behind the spliced bytes.
//!   That does not depend on whether a page is recognised as held.
//! - Any spliced page of the pool may turn out to be held. So one limit covers both kinds.

use std::collections::VecDeque;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize, Ordering::Relaxed};

use super::CHUNK_SIZES;
use super::region::{LARGE_PAGE_BYTES, MemoryRegion};

/// The smallest chunk whose slices are spliced. The pool replaces whole huge pages, and small
/// chunks belong to quiet logs, each of which would hold up that replacement for long.
pub(super) const SPLICED_CHUNK_BYTES_MIN: usize = CHUNK_SIZES[2];

/// What the senders on all shards know about the pages of one pool.
#[derive(Debug)]
pub(super) struct SpliceMarks {
    is_allowed: AtomicBool,
    /// For each whole huge page, a bit for each of its megabytes that was spliced. A sender sets
    /// the bit while it has a slice, so the pool sees it when that piece has returned.
    pages: Box<[AtomicU8]>,
    /// How many of the `pages` have a bit.
    count: AtomicUsize,
    /// The limit of `count`. Senders that race can exceed it by one page each.
    count_max: AtomicUsize,
}

impl SpliceMarks {
    pub(super) fn new(pool_bytes: usize) -> SpliceMarks {
        SpliceMarks {
            is_allowed: AtomicBool::new(false),
            pages: (0..pool_bytes / LARGE_PAGE_BYTES).map(|_| AtomicU8::new(0)).collect(),
            count: AtomicUsize::new(0),
            count_max: AtomicUsize::new(0),
        }
    }

    /// Lets senders splice from `bytes_max` of the pool, or not at all.
    pub(super) fn allow(&self, bytes_max: Option<usize>) {
        self.is_allowed.store(bytes_max.is_some(), Relaxed);
        self.count_max.store(bytes_max.unwrap_or(0) / LARGE_PAGE_BYTES, Relaxed);
    }

    pub(super) fn may_splice(&self, megabyte: usize) -> bool {
        self.is_allowed.load(Relaxed)
            && self
                .pages
                .get(megabyte / 2)
                .is_some_and(|it| it.load(Relaxed) != 0 || !self.is_at_limit())
    }

    pub(super) fn is_at_limit(&self) -> bool {
        self.count.load(Relaxed) >= self.count_max.load(Relaxed)
    }

    pub(super) fn mark(&self, megabyte: usize) {
        if self.pages[megabyte / 2].fetch_or(1 << (megabyte % 2), Relaxed) == 0 {
            self.count.fetch_add(1, Relaxed);
        }
    }

    pub(super) fn is_spliced(&self, megabyte: usize) -> bool {
        let page = self.pages.get(megabyte / 2);
        page.is_some_and(|page| page.load(Relaxed) & 1 << (megabyte % 2) != 0)
    }

    fn clear(&self, page: usize) {
        if self.pages[page].swap(0, Relaxed) != 0 {
            self.count.fetch_sub(1, Relaxed);
        }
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

    pub(super) fn is_complete(&self) -> bool {
        self.is_complete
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
        marks.clear(offset / LARGE_PAGE_BYTES);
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
