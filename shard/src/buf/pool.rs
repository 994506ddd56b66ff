//! The pool: one region cut into megabytes, each megabyte cut into pieces of one size.
//!
//! Allocations fail at the pool's *capacity*, which is at most the region's size. The *budget* is
//! lower. The pool does not enforce it: whoever can wait asks [`BufferPool::has_capacity`] first.
//!
//! Invariants:
//! - A megabyte holds pieces of only one size. When its last piece returns, it can serve any size
//!   again, so fragmentation does not permanently reduce the budget.
//! - A piece that returns to a [spliced](super::spliced) megabyte is *retired*. It is used again
//!   only after both megabytes of its huge page have become unused, and the page was replaced.
//! - A piece that has [`parked`] slices is not used again until they are given up.

mod parked;

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use self::parked::{ParkedPieces, bit_of};
pub use self::parked::{ParkedSlice, PoolPage};
use super::chunk::PoolAllocation;
use super::first_touch::Prefaulter;
use super::region::{LARGE_PAGE_BYTES, MemoryRegion};
use super::shared::SharedPoolState;
use super::spliced::HeldPages;
use super::{AppendChunk, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, CHUNK_SIZES, ReadBuf, ReceiveChunk};

/// How many megabytes a pool keeps pre-faulted beyond those in use, at least.
const READY: usize = 16;
/// A large pool keeps 1/4 as many megabytes pre-faulted as it uses, for its next burst.
const READY_SHARE: usize = 4;

/// How many held pages [`BufferPool::check_held_pages`] checks. Each takes about 30 µs.
const HELD_CHECKS: usize = 32;
/// Splicing pauses while held pages and retired pieces take more than 1/8 of the budget.
const UNUSABLE_SHARE: usize = 8;

const _: () = assert!(LARGE_PAGE_BYTES == 2 * CHUNK_BYTES_MAX);

/// One megabyte of the region.
#[derive(Clone, Copy, Debug, Default)]
struct Superblock {
    /// A bit for each free piece; meaningless while `class` is `None`.
    free: u64,
    /// A bit for each retired piece. They stay set until the huge page is replaced.
    retired: u64,
    /// Its part of [`BufferPool::retired_bytes`].
    retired_bytes: usize,
    /// A bit for each piece that was taken for reading.
    reading: u64,
    /// A bit for each piece that has parked slices.
    parked: u64,
    /// A bit for each piece that has only parked slices.
    dormant: u64,
    /// Whether Linux may take its huge page.
    is_discardable: bool,
    /// Index into `CHUNK_SIZES` of the size it serves now.
    class: Option<u8>,
    /// For each size, whether this megabyte is in that size's `partial` list. The entry there may
    /// be stale.
    listed: [bool; CHUNK_SIZES.len()],
}

impl Superblock {
    /// Whether the megabyte is unused, but needs new pages.
    fn is_retired(&self) -> bool {
        self.class.is_none() && self.retired != 0
    }
}

/// A pool of chunk memory with a single owner.
#[derive(Debug)]
pub struct BufferPool {
    shared: Arc<SharedPoolState>,
    supers: Vec<Superblock>,
    /// How many megabytes can be in use at most.
    capacity: usize,
    /// How many megabytes should be in use at most.
    budget: usize,
    /// Whether the whole budget is pre-faulted, and not only what will be needed soon.
    touches_all: bool,
    /// Megabytes with no piece in use. The most recently used one is at the back.
    empty: VecDeque<u32>,
    /// The first megabytes of the unused huge pages that have to be replaced, the oldest first.
    replaceable: VecDeque<u32>,
    held: HeldPages,
    parked: ParkedPieces,
    retired_bytes: usize,
    /// The most bytes that may be spliced or held.
    spliced_bytes_max: usize,
    /// How many megabytes are unclaimed, or still held by the pre-faulting thread.
    untouched: usize,
    prefaulter: Option<Prefaulter>,
    partial: [Vec<u32>; CHUNK_SIZES.len()],
    used_bytes: usize,
    reading_bytes: usize,
    /// How many pieces were ever taken.
    taken: u64,
}

/// The index of `bytes` in [`CHUNK_SIZES`].
fn class_of(bytes: usize) -> usize {
    let class = CHUNK_SIZES.iter().position(|size| *size == bytes);
    class.expect("a chunk has one of the chunk sizes")
}

/// The index of the smallest chunk size that holds `bytes`.
fn class_for(bytes: usize) -> usize {
    let class = CHUNK_SIZES.iter().position(|size| *size >= bytes);
    class.expect("it fits the largest chunk")
}

/// How many pieces of a size make a megabyte.
fn pieces(class: usize) -> u32 {
    (CHUNK_BYTES_MAX / CHUNK_SIZES[class]) as u32
}

/// The bitmap in which every piece of this size class is free.
fn all_free(class: usize) -> u64 {
    u64::MAX >> (64 - pieces(class))
}

impl BufferPool {
    /// A pool of `capacity` bytes, rounded up to a megabyte, which is also its first budget. The
    /// system gives the memory when it is first used.
    ///
    /// # Errors
    /// `capacity` is too large, or the address space cannot be mapped.
    pub fn new(name: &'static str, capacity: usize) -> io::Result<BufferPool> {
        let count = capacity.div_ceil(CHUNK_BYTES_MAX).max(1);
        let units = count * (CHUNK_BYTES_MAX / CHUNK_BYTES_MIN);
        let units =
            u32::try_from(units).ok().filter(|units| *units < u32::MAX).ok_or_else(|| {
                io::Error::other(format!("pool {name}: {capacity} bytes is too much"))
            })?;
        let region = MemoryRegion::of_large_pages(count * CHUNK_BYTES_MAX)?;
        Ok(BufferPool {
            shared: Arc::new(SharedPoolState::new(region, units)),
            supers: vec![Superblock::default(); count],
            capacity: count,
            budget: count,
            touches_all: false,
            empty: VecDeque::new(),
            replaceable: VecDeque::new(),
            held: HeldPages::default(),
            parked: ParkedPieces::default(),
            retired_bytes: 0,
            spliced_bytes_max: 0,
            untouched: count,
            prefaulter: None,
            partial: Default::default(),
            used_bytes: 0,
            reading_bytes: 0,
            taken: 0,
        })
    }

    /// Enables pre-faulting: from the first allocation on, a background thread faults in memory
    /// ahead of its use. A first page fault takes milliseconds on some machines. The thread first
    /// calls `lower_priority`.
    ///
    /// # Errors
    /// The thread cannot be started.
    pub fn touch_ahead(&mut self, lower_priority: fn()) -> io::Result<()> {
        self.prefaulter = Some(Prefaulter::start(self.shared.clone(), lower_priority)?);
        Ok(())
    }

    /// Lets sockets have the pages of this pool, if the host can replace them cheaply.
    pub(crate) fn allow_splicing(&mut self) {
        self.held.start();
    }

    /// Sets how many bytes of pages sockets may have, whether they are still in the pool or held.
    /// That is 0 until the first call.
    pub fn set_spliced_bytes_max(&mut self, bytes: usize) {
        if std::mem::replace(&mut self.spliced_bytes_max, bytes) != bytes {
            self.publish_splice_limit();
        }
    }

    /// The bytes that are unused, but have to wait for the other pieces of their huge page.
    pub fn retired_bytes(&self) -> usize {
        self.retired_bytes
    }

    /// The bytes of replaced pages that a socket or a pipe still refers to. They are no part of the
    /// pool, but they count as memory of this process.
    pub fn held_bytes(&self) -> usize {
        self.held.bytes()
    }

    /// Frees some of the held pages that have been let go. Call it about once a second.
    pub fn check_held_pages(&mut self) {
        self.held.check(HELD_CHECKS);
        self.publish_splice_limit();
    }

    fn publish_splice_limit(&self) {
        let unusable = self.held.bytes() + self.retired_bytes;
        let is_allowed =
            self.held.is_complete() && unusable <= self.budget_bytes() / UNUSABLE_SHARE;
        let bytes_max = self.spliced_bytes_max.saturating_sub(self.held.bytes());
        self.shared.marks.allow(is_allowed.then_some(bytes_max));
    }

    /// Requests pre-faulting of the whole budget, as fast as the core's idle time allows.
    pub fn touch_all(&mut self) {
        self.touches_all = true;
        self.aim_prefaulter();
    }

    /// Sets the capacity to `bytes`, rounded up to a megabyte, but at most to its first value.
    pub fn set_capacity(&mut self, bytes: usize) {
        self.capacity = bytes.div_ceil(CHUNK_BYTES_MAX).min(self.supers.len());
    }

    /// Sets the budget to `bytes`, rounded up to a megabyte, but at most to the capacity.
    pub fn set_budget(&mut self, bytes: usize) {
        self.budget = bytes.div_ceil(CHUNK_BYTES_MAX).min(self.capacity);
        if self.taken > 0 || self.touches_all {
            self.aim_prefaulter();
        }
    }

    /// Whether `bytes` of the budget are free in whole megabytes, which can serve any size.
    pub fn has_capacity(&mut self, bytes: usize) -> bool {
        // The pre-faulting thread may hold one megabyte, and a busy core starves that thread.
        let held = usize::from(self.prefaulter.is_some() && self.untouched > 0);
        let wanted = bytes.div_ceil(CHUNK_BYTES_MAX) + held;
        self.in_use() + wanted <= self.budget || {
            self.reclaim();
            self.in_use() + wanted <= self.budget
        }
    }

    /// The bytes that the pool has taken from the system, whether they are in use or not. Those
    /// that the system may take back do not count.
    pub fn resident_bytes(&mut self) -> usize {
        self.collect_touched();
        (self.supers.len() - self.untouched) * CHUNK_BYTES_MAX - self.discardable_bytes()
    }

    /// Returns up to `bytes_max` of unused huge pages to the system.
    pub fn release(&mut self, bytes_max: usize) {
        self.reclaim();
        let mut pages_left = bytes_max / LARGE_PAGE_BYTES;
        while pages_left > 0
            && let Some(page) = self.replace_page()
        {
            self.unclaim(&page);
            pages_left -= 1;
        }
        let mut empty = Vec::from_iter(self.empty.iter().copied());
        empty.sort_unstable();
        let pages = empty.chunk_by(|left, right| left / 2 == right / 2).filter(|it| it.len() == 2);
        for page in pages.rev().take(pages_left) {
            // SAFETY: an empty megabyte has no piece, and the ring holds a piece for each of its
            // operations.
            unsafe { self.shared.region.release(page[0] as usize * CHUNK_BYTES_MAX) };
            self.empty.retain(|at| !page.contains(at));
            self.unclaim(page);
        }
    }

    fn unclaim(&mut self, page: &[u32]) {
        self.untouched += page.len();
        self.shared.unclaim(page);
    }

    /// Whether the pool can hand out `bytes` in chunks of any size without touching memory for the
    /// first time. A pool that does not pre-fault always says yes.
    pub fn has_touched_capacity(&mut self, bytes: usize) -> bool {
        self.collect_touched();
        self.reclaim();
        self.prefaulter.is_none() || self.unused() * CHUNK_BYTES_MAX >= bytes
    }

    /// A logical clock for comparing ages: the [`AppendChunk::serial`] of the latest piece.
    pub fn clock(&self) -> u64 {
        self.taken
    }

    /// Bytes that should be in use at most.
    pub fn budget_bytes(&self) -> usize {
        self.budget * CHUNK_BYTES_MAX
    }

    /// Bytes in use now.
    pub fn used_bytes(&mut self) -> usize {
        self.reclaim();
        self.used_bytes
    }

    /// The bytes in use that were allocated for reads; they count until their last reader is done.
    pub fn reading_bytes(&mut self) -> usize {
        self.reclaim();
        self.reading_bytes
    }

    /// The unused bytes of the budget. Some of them may be available in only one chunk size.
    pub fn free_bytes(&mut self) -> usize {
        let taken = self.used_bytes() + self.retired_bytes + self.stranded_bytes();
        self.budget_bytes().saturating_sub(taken)
    }

    /// Takes an empty chunk of exactly `bytes`, one of [`CHUNK_SIZES`]. `None`: the capacity is
    /// used up.
    pub fn take(&mut self, bytes: usize) -> Option<AppendChunk> {
        self.take_piece(class_of(bytes), false).map(AppendChunk::new)
    }

    /// Allocates a chunk and counts it in [`BufferPool::reading_bytes`].
    pub fn take_for_reading(&mut self, bytes: usize) -> Option<AppendChunk> {
        self.take_piece(class_of(bytes), true).map(AppendChunk::new)
    }

    /// Allocates a receive chunk that receives into `range` of a future chunk. Returns `None` if
    /// the capacity is exhausted.
    pub fn receive_chunk(&mut self, range: Range<usize>) -> Option<ReceiveChunk> {
        self.take_piece(class_for(range.end), false).map(|piece| ReceiveChunk::new(piece, range))
    }

    /// Takes a buffer for reading at least `bytes` (at most [`CHUNK_BYTES_MAX`]).
    pub fn read_buf(&mut self, bytes: usize) -> Option<ReadBuf> {
        self.take_piece(class_for(bytes), true).map(ReadBuf::new)
    }

    fn take_piece(&mut self, class: usize, reading: bool) -> Option<PoolAllocation> {
        self.reclaim();
        let at = self.find_super(class)?;
        let slot = self.supers[at as usize].free.trailing_zeros();
        assert!(slot < pieces(class), "a listed megabyte has a free piece");
        self.supers[at as usize].free &= !(1 << slot);
        let offset = at as usize * CHUNK_BYTES_MAX + slot as usize * CHUNK_SIZES[class];
        Some(self.hand_out(offset, CHUNK_SIZES[class], reading))
    }

    /// Counts the piece at `offset` as in use.
    fn hand_out(&mut self, offset: usize, bytes: usize, reading: bool) -> PoolAllocation {
        self.used_bytes += bytes;
        if reading {
            self.supers[offset / CHUNK_BYTES_MAX].reading |= bit_of(offset, bytes);
            self.reading_bytes += bytes;
        }
        self.taken += 1;
        PoolAllocation::new(self.shared.clone(), offset, bytes, self.taken)
    }

    /// A megabyte that serves `class` and has a piece free.
    fn find_super(&mut self, class: usize) -> Option<u32> {
        while let Some(at) = self.partial[class].last().copied() {
            let entry = &mut self.supers[at as usize];
            if entry.class == Some(class as u8) && entry.free != 0 {
                return Some(at);
            }
            entry.listed[class] = false;
            self.partial[class].pop();
        }
        let at = self.take_empty()?;
        let entry = &mut self.supers[at as usize];
        assert!(entry.class.is_none(), "an empty megabyte serves no size");
        entry.class = Some(class as u8);
        entry.free = all_free(class);
        self.list(at, class);
        Some(at)
    }

    /// Takes an empty megabyte, preferring a used one, then a pre-faulted one, then a spliced one.
    /// `None` means that the capacity is exhausted.
    fn take_empty(&mut self) -> Option<u32> {
        self.collect_touched();
        if self.in_use() >= self.capacity {
            return None;
        }
        // A page is replaced only now, because the kernel then tends to hand out the same memory
        // again. Other memory can take milliseconds on a virtual machine. But at the limit of
        // spliced pages, an unused one must make room for a new one.
        if (self.empty.is_empty() || self.shared.marks.is_at_limit())
            && let Some(page) = self.replace_page()
        {
            self.empty.extend(page);
        }
        let taken = self.empty.pop_back().or_else(|| self.take_untouched());
        self.aim_prefaulter();
        taken
    }

    /// Takes the pages from the oldest replaceable huge page, and returns its megabytes.
    fn replace_page(&mut self) -> Option<[u32; 2]> {
        let first = self.replaceable.pop_front()?;
        let SharedPoolState { region, marks, .. } = &*self.shared;
        // Checking more pages than this call can add keeps the list short under any load.
        self.held.check(2);
        // SAFETY: neither megabyte has a piece, and the ring holds a piece for each of its
        // operations.
        unsafe { self.held.replace(region, marks, first as usize * CHUNK_BYTES_MAX) };
        self.publish_splice_limit();
        let page = [first, first + 1];
        for at in page {
            self.supers[at as usize].retired = 0;
        }
        Some(page)
    }

    /// How many megabytes count against the budget: those that have a piece in use, and those that
    /// are retired or dormant and wait for their neighbour.
    fn in_use(&self) -> usize {
        self.supers.len() - self.untouched - self.unused() - self.parked.discardable_megabytes
    }

    /// How many megabytes have pages, and can be taken.
    fn unused(&self) -> usize {
        self.empty.len() + 2 * self.replaceable.len()
    }

    fn aim_prefaulter(&mut self) {
        let soon = self.in_use() + READY.max(self.in_use() / READY_SHARE);
        let target = if self.touches_all { self.budget } else { soon.min(self.budget) };
        let target = target + self.parked.discardable_megabytes;
        if let Some(prefaulter) = &mut self.prefaulter {
            prefaulter.touch_up_to(target, self.supers.len() - self.untouched);
        }
    }

    fn take_untouched(&mut self) -> Option<u32> {
        self.untouched = self.untouched.checked_sub(1)?;
        // The pre-faulting thread may hold the last megabyte. Blocking here lets that thread run.
        let last = || self.prefaulter.as_ref()?.touched.recv().ok();
        self.shared.claim_below(usize::MAX).or_else(last)
    }

    fn collect_touched(&mut self) {
        while let Some(prefaulter) = &self.prefaulter
            && let Ok(at) = prefaulter.touched.try_recv()
        {
            self.untouched -= 1;
            if !self.join_retired_neighbour(at) {
                self.empty.push_front(at);
            }
        }
    }

    /// Makes the huge page of an unused megabyte replaceable, if its other half waits for that.
    fn join_retired_neighbour(&mut self, at: u32) -> bool {
        let is_awaited = self.supers.get(at as usize ^ 1).is_some_and(Superblock::is_retired);
        if is_awaited {
            self.make_replaceable(at & !1);
        }
        is_awaited
    }

    fn make_replaceable(&mut self, first: u32) {
        self.set_retired_bytes(first, 0);
        self.set_retired_bytes(first + 1, 0);
        self.replaceable.push_back(first);
    }

    fn set_retired_bytes(&mut self, at: u32, bytes: usize) {
        let before = std::mem::replace(&mut self.supers[at as usize].retired_bytes, bytes);
        self.retired_bytes = self.retired_bytes + bytes - before;
    }

    /// Files a megabyte whose last piece has returned.
    fn put_back_megabyte(&mut self, at: u32) {
        if self.join_retired_neighbour(at) {
            return;
        }
        let neighbour = at ^ 1;
        if !self.supers[at as usize].is_retired() {
            self.empty.push_back(at);
        } else if self.supers[neighbour as usize].class.is_none()
            && let Some(place) = self.empty.iter().rposition(|other| *other == neighbour)
        {
            self.empty.remove(place);
            self.make_replaceable(at & !1);
        } else {
            self.set_retired_bytes(at, CHUNK_BYTES_MAX);
        }
    }

    fn list(&mut self, at: u32, class: usize) {
        let entry = &mut self.supers[at as usize];
        if !entry.listed[class] {
            entry.listed[class] = true;
            self.partial[class].push(at);
        }
    }

    /// Takes back the pieces that were dropped since the last call.
    fn reclaim(&mut self) {
        let shared = self.shared.clone();
        shared.returns.take_all(|unit| self.put_back(unit));
    }

    fn put_back(&mut self, unit: u32) {
        let offset = unit as usize * CHUNK_BYTES_MIN;
        let entry = &mut self.supers[offset / CHUNK_BYTES_MAX];
        let bytes = CHUNK_SIZES[usize::from(entry.class.expect("a returned piece was taken"))];
        let bit = bit_of(offset, bytes);
        assert!((entry.free | entry.retired | entry.dormant) & bit == 0, "a piece returns once");
        self.used_bytes -= bytes;
        if entry.reading & bit != 0 {
            entry.reading &= !bit;
            self.reading_bytes -= bytes;
        }
        if entry.parked & bit == 0 {
            self.free_piece(offset);
        } else {
            self.begin_dormancy(offset, bytes);
        }
    }

    /// Files the piece at `offset`, whose bytes nobody wants any more.
    fn free_piece(&mut self, offset: usize) {
        let at = (offset / CHUNK_BYTES_MAX) as u32;
        let entry = &mut self.supers[at as usize];
        let class = usize::from(entry.class.expect("the piece was taken"));
        if self.shared.marks.is_spliced(at as usize) {
            entry.retired |= bit_of(offset, CHUNK_SIZES[class]);
        } else {
            entry.free |= bit_of(offset, CHUNK_SIZES[class]);
        }
        if entry.free | entry.retired == all_free(class) {
            entry.class = None;
            self.put_back_megabyte(at);
        } else {
            let retired_bytes = entry.retired.count_ones() as usize * CHUNK_SIZES[class];
            self.set_retired_bytes(at, retired_bytes);
            self.list(at, class);
        }
    }
}
