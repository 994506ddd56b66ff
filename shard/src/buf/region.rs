//! A block-aligned memory mapping that never moves. The kernel allocates its pages on first use.
//!
//! Invariant: a [`MemoryRegion`] hands out raw pointers only; who may touch which bytes is decided
//! by the types built on it.

use std::io;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicU8, Ordering::Relaxed};

use super::BLOCK_BYTES;

/// The size of a huge page. The kernel frees only whole ones, and fills partial ones up again.
pub const LARGE_PAGE_BYTES: usize = 2 << 20;

/// Makes the allocator return its free pages to the system. This can take milliseconds.
pub fn trim_heap() {
    crate::seam::simulated!();
    // SAFETY: the call takes the allocator's own locks, and touches only free memory.
    #[cfg(all(target_env = "gnu", not(miri)))]
    unsafe {
        libc::malloc_trim(0);
    }
}

/// Lets each of the allocator's arenas keep up to `bytes` of freed memory.
///
/// By default, glibc keeps only twice the largest block that it has seen. The buffers of large
/// requests would then get new pages again and again, which takes a quarter of a full shard's time.
pub fn keep_freed_heap(bytes: usize) {
    /// glibc refuses a higher threshold for blocks that get their own mapping.
    const BLOCK_BYTES_MAX: usize = 32 << 20;
    let _block_bytes = (bytes / 2).min(BLOCK_BYTES_MAX) as libc::c_int;
    // SAFETY: the calls take the allocator's own lock, and only change when it returns memory.
    #[cfg(all(target_env = "gnu", not(miri)))]
    unsafe {
        libc::mallopt(libc::M_MMAP_THRESHOLD, _block_bytes);
        libc::mallopt(libc::M_TRIM_THRESHOLD, 2 * _block_bytes);
    }
}

/// Whether address space that is never used costs nothing. With `vm.overcommit_memory=2`, Linux
/// counts it as memory.
pub fn is_address_space_free() -> bool {
    crate::seam::simulated!(true);
    !std::fs::read_to_string("/proc/sys/vm/overcommit_memory").is_ok_and(|it| it.trim() == "2")
}

/// A span of zeroed memory.
#[derive(Debug)]
pub struct MemoryRegion {
    base: NonNull<u8>,
    bytes: usize,
}

// SAFETY: a Region is an address and a length; it reads and writes nothing itself until it is
// dropped, when by the contract of its users nothing points into it any more.
unsafe impl Send for MemoryRegion {}
// SAFETY: as above: `&Region` gives out addresses only.
unsafe impl Sync for MemoryRegion {}

impl MemoryRegion {
    /// Takes `bytes` (a multiple of the block size) of address space.
    ///
    /// # Errors
    /// The kernel refuses the mapping.
    #[cfg(not(miri))]
    pub fn new(bytes: usize) -> io::Result<MemoryRegion> {
        assert!(bytes > 0 && bytes.is_multiple_of(BLOCK_BYTES), "a region is whole blocks");
        // SAFETY: an anonymous private mapping at an address of the kernel's choice touches no
        // memory of ours; the result is checked.
        let base = unsafe {
            libc::mmap(
                std::ptr::null_mut(),
                bytes,
                libc::PROT_READ | libc::PROT_WRITE,
                libc::MAP_PRIVATE | libc::MAP_ANONYMOUS | libc::MAP_NORESERVE,
                -1,
                0,
            )
        };
        if base == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let base = NonNull::new(base.cast::<u8>()).ok_or(io::ErrorKind::OutOfMemory)?;
        // SAFETY: the range is the mapping made above. Advice may fail: it only costs speed.
        unsafe { libc::madvise(base.as_ptr().cast(), bytes, libc::MADV_DONTFORK) };
        Ok(MemoryRegion { base, bytes })
    }

    /// Like [`MemoryRegion::new`], but aligned to huge pages and made of them. A direct write from
    /// a huge page reaches the device as one contiguous segment, instead of one segment per 4 KiB.
    #[cfg(not(miri))]
    pub(super) fn of_large_pages(bytes: usize) -> io::Result<MemoryRegion> {
        // Simulated processes are many and use little: zeroing large pages would dominate.
        crate::seam::simulated!(MemoryRegion::new(bytes));
        let padded = std::mem::ManuallyDrop::new(MemoryRegion::new(bytes + LARGE_PAGE_BYTES)?);
        let address = padded.base.addr().get();
        let before = address.next_multiple_of(LARGE_PAGE_BYTES) - address;
        let base = padded.at(before);
        // SAFETY: all three ranges lie in the mapping made above, which nothing uses yet. The new
        // region owns what stays mapped. A call that fails costs only address space or speed.
        unsafe {
            libc::munmap(padded.at(before + bytes).as_ptr().cast(), LARGE_PAGE_BYTES - before);
            libc::munmap(padded.base.as_ptr().cast(), before);
            libc::madvise(base.as_ptr().cast(), bytes, libc::MADV_HUGEPAGE);
        }
        Ok(MemoryRegion { base, bytes })
    }

    /// Miri has no pages.
    #[cfg(miri)]
    pub(super) fn of_large_pages(bytes: usize) -> io::Result<MemoryRegion> {
        MemoryRegion::new(bytes)
    }

    /// Returns the huge page at `offset` to the system. Its next use finds other contents.
    ///
    /// # Safety
    /// Nothing in this process may refer to those bytes, and no ring either.
    pub(super) unsafe fn release(&self, offset: usize) {
        assert!(offset + LARGE_PAGE_BYTES <= self.bytes, "within the region");
        // SAFETY: the range stays mapped, and the caller vouches that its contents are dead.
        #[cfg(not(miri))]
        unsafe {
            libc::madvise(self.at(offset).as_ptr().cast(), LARGE_PAGE_BYTES, libc::MADV_DONTNEED);
        }
    }

    /// Lets Linux replace any part of the huge page at `offset` with zeros, whenever it needs the
    /// memory. Returns whether Linux has agreed.
    ///
    /// # Safety
    /// Nothing in this process may refer to those bytes until [`MemoryRegion::forbid_discard`], and
    /// no ring either.
    pub(super) unsafe fn allow_discard(&self, offset: usize) -> bool {
        assert!(offset + LARGE_PAGE_BYTES <= self.bytes, "within the region");
        // A seed must not depend on the free memory of the machine that runs it.
        crate::seam::simulated!(true);
        let start = self.at(offset).as_ptr().cast();
        // SAFETY: the range stays mapped, and the caller vouches that nothing refers to it.
        cfg!(miri) || unsafe { libc::madvise(start, LARGE_PAGE_BYTES, libc::MADV_FREE) } == 0
    }

    /// Keeps what Linux has left of the huge page at `offset`.
    ///
    /// Only a write withdraws the permission, and Linux may have split the page. So this writes to
    /// each block, but changes no byte: a socket may still read from the page.
    ///
    /// # Safety
    /// Nothing in this process may refer to those bytes, and no ring either.
    pub(super) unsafe fn forbid_discard(&self, offset: usize) {
        assert!(offset + LARGE_PAGE_BYTES <= self.bytes, "within the region");
        /// An atomic write waits for its cache miss alone, so the loop loads this far ahead.
        const AHEAD_BYTES: usize = 8 * BLOCK_BYTES;
        for block in (offset..offset + LARGE_PAGE_BYTES).step_by(BLOCK_BYTES) {
            let address = self.at(block).as_ptr();
            super::prefetch_bytes(address.wrapping_add(AHEAD_BYTES), 0);
            // SAFETY: the byte is within the region, and the caller vouches that nothing else uses
            // it.
            let byte = unsafe { AtomicU8::from_ptr(address) };
            // With a load and a store, the page could go between them. And the compiler would turn
            // the addition of a zero that it can see into a load.
            byte.fetch_add(std::hint::black_box(0), Relaxed);
        }
    }

    /// Frees the huge page at `offset` unless the kernel holds a reference to it, and says whether
    /// it is gone. Linux discards dead pages on request, but skips those that a socket or a pipe
    /// has. Nothing else tells a process about such references.
    ///
    /// # Safety
    /// As for [`MemoryRegion::release`].
    pub(super) unsafe fn free_unless_held(&self, offset: usize) -> bool {
        assert!(offset + LARGE_PAGE_BYTES <= self.bytes, "within the region");
        for advice in [libc::MADV_FREE, libc::MADV_PAGEOUT] {
            // SAFETY: the range stays mapped, and the caller vouches that its contents are dead.
            // After a failure the page is still there, and counts as held.
            unsafe { libc::madvise(self.at(offset).as_ptr().cast(), LARGE_PAGE_BYTES, advice) };
        }
        self.resident_bytes(offset).is_ok_and(|bytes| bytes == 0)
    }

    /// How many bytes of the huge page at `offset` are in memory.
    pub(super) fn resident_bytes(&self, offset: usize) -> io::Result<usize> {
        assert!(offset + LARGE_PAGE_BYTES <= self.bytes, "within the region");
        let mut pages = [0_u8; LARGE_PAGE_BYTES / BLOCK_BYTES];
        let start = self.at(offset).as_ptr().cast();
        // SAFETY: the kernel writes one byte for each page, and no page is smaller than a block.
        if unsafe { libc::mincore(start, LARGE_PAGE_BYTES, pages.as_mut_ptr()) } != 0 {
            return Err(io::Error::last_os_error());
        }
        Ok(pages.iter().filter(|state| *state & 1 != 0).count() * rustix::param::page_size())
    }

    /// Moves the huge page at `offset` into a region of its own. The old address stays mapped, and
    /// its next use finds other contents.
    ///
    /// # Safety
    /// As for [`MemoryRegion::release`].
    pub(super) unsafe fn move_away(&self, offset: usize) -> io::Result<MemoryRegion> {
        assert!(offset + LARGE_PAGE_BYTES <= self.bytes, "within the region");
        let bytes = LARGE_PAGE_BYTES;
        let flags = libc::MREMAP_MAYMOVE | libc::MREMAP_DONTUNMAP;
        let anywhere = std::ptr::null_mut::<libc::c_void>();
        // SAFETY: the range stays mapped, and the caller vouches that its contents are dead. The
        // kernel chooses the new address, and the new region owns that mapping.
        let moved =
            unsafe { libc::mremap(self.at(offset).as_ptr().cast(), bytes, bytes, flags, anywhere) };
        if moved == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        let base = NonNull::new(moved.cast()).ok_or(io::ErrorKind::OutOfMemory)?;
        Ok(MemoryRegion { base, bytes })
    }

    /// Takes `bytes` of memory from the allocator: miri knows nothing of mappings.
    ///
    /// # Errors
    /// The allocator is out of memory.
    #[cfg(miri)]
    pub fn new(bytes: usize) -> io::Result<MemoryRegion> {
        assert!(bytes > 0 && bytes.is_multiple_of(BLOCK_BYTES), "a region is whole blocks");
        let layout = std::alloc::Layout::from_size_align(bytes, BLOCK_BYTES).expect("a layout");
        // SAFETY: the layout has a size above zero.
        let base = NonNull::new(unsafe { std::alloc::alloc_zeroed(layout) });
        Ok(MemoryRegion { base: base.ok_or(io::ErrorKind::OutOfMemory)?, bytes })
    }

    /// The address of a byte of the region.
    #[inline]
    pub fn at(&self, offset: usize) -> NonNull<u8> {
        assert!(offset <= self.bytes, "within the region");
        // SAFETY: `offset` is within (or one past) the one allocation that starts at `base`.
        unsafe { self.base.add(offset) }
    }

    /// Bytes of the region.
    pub fn bytes(&self) -> usize {
        self.bytes
    }
}

impl Drop for MemoryRegion {
    #[cfg(not(miri))]
    fn drop(&mut self) {
        // SAFETY: exactly the mapping made in `new`, and nothing points into it any more.
        unsafe { libc::munmap(self.base.as_ptr().cast(), self.bytes) };
    }

    #[cfg(miri)]
    fn drop(&mut self) {
        let layout = std::alloc::Layout::from_size_align(self.bytes, BLOCK_BYTES);
        // SAFETY: the layout with which `new` allocated.
        unsafe { std::alloc::dealloc(self.base.as_ptr(), layout.expect("a layout")) };
    }
}
