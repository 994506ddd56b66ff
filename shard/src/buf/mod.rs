//! Chunk memory. A pool hands out block-aligned, reference-counted pieces in 4 sizes.
//!
//! ```text
//! BufferPool
//!   ├─ take ──────────▶ AppendChunk ─┬─ slice ──▶ Slice (Send, Clone)   bytes below len: frozen
//!   │                                └─ write ──▶ WriteRange (kernel)   whole, zero-padded blocks
//!   ├─ read_buf ──────▶ ReadBuf ─────── freeze ─▶ Slice
//!   ├─ park ──────────▶ ParkedSlice ─── restore ─▶ Slice                unless Linux took the page
//!   ├─ receive_chunk ─▶ ReceiveChunk ── into_chunk ─▶ AppendChunk       from a connection
//!   ▲ a lock-free list ◀─────── the last reference, dropped on any thread
//! ```
//!
//! Invariants:
//! - Bytes below an [`AppendChunk`]'s `len` are never written again, so slices of them are plain
//!   `&[u8]`, on any thread, for as long as they live.
//! - A [`WriteRange`] has a copy of the block that reaches past `len`, so it never changes either.
//! - A piece returns to its pool when the last of its handles is dropped, and not before: that
//!   includes the handles that the ring holds for the kernel.
//! - A piece that was spliced into a socket gets new pages before it is used again ([`spliced`]).

mod chunk;
mod first_touch;
mod pool;
mod receive_chunk;
mod region;
mod returns;
mod shared;
mod spliced;
mod write_range;

pub use chunk::{AppendChunk, ReadBuf, Slice};
pub use pool::{BufferPool, ParkedSlice, PoolPage};
pub use receive_chunk::ReceiveChunk;
pub use region::{
    LARGE_PAGE_BYTES, MemoryRegion, is_address_space_free, keep_freed_heap, trim_heap,
};
pub use write_range::WriteRange;

/// The unit of direct I/O: addresses, lengths and file offsets are multiples of it.
pub const BLOCK_BYTES: usize = 4096;

/// The sizes of pieces in bytes. Each is 4 times the previous size.
pub const CHUNK_SIZES: [usize; 4] = [16 << 10, 64 << 10, 256 << 10, 1 << 20];

/// The smallest piece.
pub const CHUNK_BYTES_MIN: usize = CHUNK_SIZES[0];

/// The largest piece.
pub const CHUNK_BYTES_MAX: usize = CHUNK_SIZES[3];

const _: () = assert!(CHUNK_BYTES_MIN.is_multiple_of(BLOCK_BYTES));
const _: () = assert!(CHUNK_BYTES_MAX == 64 * CHUNK_BYTES_MIN, "a u64 maps a largest piece");

/// Starts loading `value` into the CPU's cache, without waiting for it.
#[inline]
pub fn prefetch<T: ?Sized>(value: &T) {
    prefetch_bytes(std::ptr::from_ref(value).cast(), size_of_val(value));
}

#[inline]
fn prefetch_bytes(start: *const u8, bytes: usize) {
    const LINE_BYTES: usize = 64;
    for line in 0..=bytes.div_ceil(LINE_BYTES) {
        let _address = start.wrapping_add((line * LINE_BYTES).min(bytes));
        // SAFETY: a prefetch is only a hint. It accepts any address, and accesses no memory.
        #[cfg(all(target_arch = "x86_64", not(miri)))]
        unsafe {
            use std::arch::x86_64::{_MM_HINT_T1, _mm_prefetch};
            _mm_prefetch::<_MM_HINT_T1>(_address.cast());
        }
    }
}

#[cfg(test)]
mod tests;
