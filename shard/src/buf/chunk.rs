//! Handles to pieces of pool memory.
//!
//! Invariant: a piece has one writer, an [`AppendChunk`] or a [`ReadBuf`], and any number of
//! [`Slice`]s. The writer writes only at or above its `len`, and slices read only below it.
//! The bytes below `len` are called *frozen*, because they never change again.

use std::fmt;
use std::io;
use std::ops::{Deref, Range};
use std::os::fd::AsRawFd;
use std::ptr::NonNull;
use std::sync::Arc;

use super::shared::SharedPoolState;
use super::spliced::SPLICED_CHUNK_BYTES_MIN;
use super::{BLOCK_BYTES, CHUNK_BYTES_MAX, CHUNK_BYTES_MIN, WriteRange};
use crate::fs::File;

/// A piece of a pool's region; it returns to the pool when dropped.
#[derive(Debug)]
pub(super) struct PoolAllocation {
    pub(super) shared: Arc<SharedPoolState>,
    pub(super) offset: usize,
    pub(super) bytes: usize,
    serial: u64,
}

impl PoolAllocation {
    pub(super) fn new(
        shared: Arc<SharedPoolState>,
        offset: usize,
        bytes: usize,
        serial: u64,
    ) -> PoolAllocation {
        assert!(offset.is_multiple_of(bytes) && offset + bytes <= shared.region.bytes());
        PoolAllocation { shared, offset, bytes, serial }
    }

    #[inline]
    pub(super) fn at(&self, position: usize) -> NonNull<u8> {
        assert!(position <= self.bytes, "within the piece");
        self.shared.region.at(self.offset + position)
    }
}

impl Drop for PoolAllocation {
    fn drop(&mut self) {
        self.shared.returns.push((self.offset / CHUNK_BYTES_MIN) as u32);
    }
}

/// An append-only, block-aligned piece of memory.
pub struct AppendChunk {
    piece: Arc<PoolAllocation>,
    len: usize,
}

impl AppendChunk {
    pub(super) fn new(piece: PoolAllocation) -> AppendChunk {
        AppendChunk::filled(piece, 0)
    }

    /// Wraps a piece whose first `len` bytes are already written.
    pub(super) fn filled(piece: PoolAllocation, len: usize) -> AppendChunk {
        assert!(len <= piece.bytes, "what is there is within the piece");
        AppendChunk { piece: Arc::new(piece), len }
    }

    /// Orders the chunks of one pool by age: one that was taken later has a larger number.
    pub fn serial(&self) -> u64 {
        self.piece.serial
    }

    /// Bytes the chunk can hold.
    pub fn capacity(&self) -> usize {
        self.piece.bytes
    }

    /// Bytes appended so far; all of them are frozen.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Nothing has been appended.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Bytes that still fit.
    pub fn available(&self) -> usize {
        self.capacity() - self.len
    }

    /// Appends `bytes`. Panics if they do not fit.
    #[inline]
    pub fn append(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.available(), "an append fits the chunk");
        // SAFETY: `len..len + bytes.len()` is within the piece (asserted). Those bytes are at or
        // above `len`, so no Slice covers them; `&mut self` excludes another append. `bytes`
        // cannot overlap them, since nothing hands out a reference to bytes above `len`.
        unsafe {
            let to = self.piece.at(self.len).as_ptr();
            std::ptr::copy_nonoverlapping(bytes.as_ptr(), to, bytes.len());
        }
        self.len += bytes.len();
    }

    /// Starts loading the place of the next `bytes` into the CPU's cache. With 0, it loads only
    /// what is needed to find that place.
    #[inline]
    pub fn prefetch(&self, bytes: usize) {
        match bytes {
            0 => super::prefetch(&*self.piece),
            _ => {
                super::prefetch_bytes(self.piece.at(self.len).as_ptr(), bytes.min(self.available()))
            }
        }
    }

    /// A reference to frozen bytes.
    #[inline]
    pub fn slice(&self, range: Range<usize>) -> Slice {
        assert!(range.start <= range.end && range.end <= self.len, "a slice is of frozen bytes");
        Slice { piece: self.piece.clone(), start: range.start as u32, end: range.end as u32 }
    }

    /// The frozen bytes.
    pub fn bytes(&self) -> &[u8] {
        // SAFETY: bytes below `len` are initialised and never written again.
        unsafe { std::slice::from_raw_parts(self.piece.at(0).as_ptr(), self.len) }
    }

    /// Returns whole blocks for the kernel to write to a file. The range may run past `len` to the
    /// end of that block, and has zeros there. Later appends do not change it.
    pub fn write(&self, range: Range<usize>) -> WriteRange {
        assert!(range.start < range.end && range.end <= self.capacity(), "within the chunk");
        assert!(range.start.is_multiple_of(BLOCK_BYTES), "a write starts at a block");
        assert!(range.end.is_multiple_of(BLOCK_BYTES), "a write ends at a block");
        assert!(range.end <= self.len.next_multiple_of(BLOCK_BYTES), "a write has frozen bytes");
        WriteRange::padded(&self.slice(range.start..range.end.min(self.len)))
    }
}

impl fmt::Debug for AppendChunk {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "AppendChunk({} of {})", self.len, self.capacity())
    }
}

/// Frozen bytes, reference counted; they outlive the chunk and the pool they came from.
#[derive(Clone)]
pub struct Slice {
    piece: Arc<PoolAllocation>,
    start: u32,
    end: u32,
}

impl Slice {
    /// The bytes in `range` of a piece, which were frozen when they had this [`Slice::place`].
    pub(super) fn of(piece: Arc<PoolAllocation>, range: Range<usize>) -> Slice {
        assert!(range.start <= range.end && range.end <= piece.bytes, "within the piece");
        Slice { piece, start: range.start as u32, end: range.end as u32 }
    }

    /// The slice's piece, and its range in that piece.
    pub(super) fn place(&self) -> (&Arc<PoolAllocation>, Range<usize>) {
        (&self.piece, self.start as usize..self.end as usize)
    }

    /// The size of the chunk that this slice keeps from being reused.
    pub fn chunk_bytes(&self) -> usize {
        self.piece.bytes
    }

    /// Whether the pool is ready to replace this slice's pages.
    pub(crate) fn may_splice(&self) -> bool {
        let PoolAllocation { shared, offset, bytes, .. } = &*self.piece;
        *bytes >= SPLICED_CHUNK_BYTES_MIN && shared.marks.may_splice(offset / CHUNK_BYTES_MAX)
    }

    /// Keeps these bytes unchanged for ever. Call it before a socket gets their pages, and only
    /// after [`Slice::may_splice`] has agreed.
    pub(crate) fn mark_spliced(&self) {
        self.piece.shared.marks.mark(self.piece.offset / CHUNK_BYTES_MAX);
    }

    /// A part of this slice.
    pub fn slice(&self, range: Range<usize>) -> Slice {
        assert!(range.start <= range.end && range.end <= self.len(), "within the slice");
        let start = self.start + range.start as u32;
        Slice { piece: self.piece.clone(), start, end: self.start + range.end as u32 }
    }
}

impl Deref for Slice {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        let len = (self.end - self.start) as usize;
        // SAFETY: a Slice is made only of bytes below the `len` of its chunk or read buffer:
        // initialised, never written again, and kept mapped by `piece`.
        unsafe { std::slice::from_raw_parts(self.piece.at(self.start as usize).as_ptr(), len) }
    }
}

impl AsRef<[u8]> for Slice {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for Slice {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "Slice({} bytes)", self.len())
    }
}

/// A buffer for a file read. The ring owns it while the kernel fills it.
pub struct ReadBuf {
    piece: PoolAllocation,
    len: usize,
}

impl ReadBuf {
    pub(super) fn new(piece: PoolAllocation) -> ReadBuf {
        ReadBuf { piece, len: 0 }
    }

    /// The buffer's size in bytes.
    pub fn capacity(&self) -> usize {
        self.piece.bytes
    }

    /// Bytes read into it.
    pub fn len(&self) -> usize {
        self.len
    }

    /// Nothing was read into it.
    pub fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Makes the bytes shareable without a copy.
    pub fn freeze(self) -> Slice {
        let end = self.len as u32;
        Slice { piece: Arc::new(self.piece), start: 0, end }
    }

    /// Takes the `bytes` that the simulated disk has read.
    #[cfg(feature = "sim")]
    pub(crate) fn fill_with(&mut self, bytes: &[u8]) {
        assert!(bytes.len() <= self.capacity(), "a read fits its buffer");
        // SAFETY: the range is within the piece (asserted), which nobody else has.
        unsafe { self.address_at(0).copy_from_nonoverlapping(bytes.as_ptr(), bytes.len()) };
        self.len = bytes.len();
    }

    /// Reads `bytes` from position `at` of a file into `buffers`, one after the other. Fewer come
    /// only at the end of the file. Blocks the calling thread.
    pub fn read_all(buffers: &mut [ReadBuf], file: &File, at: u64, bytes: usize) -> io::Result<()> {
        let mut done = 0;
        for buffer in buffers {
            let wanted = buffer.capacity().min(bytes - done);
            done += buffer.read_from(file, at + done as u64, wanted)?;
            if buffer.len < wanted {
                break;
            }
        }
        Ok(())
    }

    /// Like [`ReadBuf::read_all`], for one buffer. Returns how many bytes came.
    pub(crate) fn read_from(&mut self, file: &File, at: u64, bytes: usize) -> io::Result<usize> {
        assert!(bytes <= self.capacity(), "a read fits its buffer");
        crate::seam::simulated!({
            let mut read = vec![0; bytes];
            file.read_at(at, &mut read).inspect(|count| self.fill_with(&read[..*count]))
        });
        let mut filled = 0;
        // A direct read that ends inside a block has reached the end of the file.
        while filled < bytes && (filled.is_multiple_of(BLOCK_BYTES) || !file.is_direct()) {
            let to = self.address_at(filled).cast();
            let position = at as i64 + filled as i64;
            // SAFETY: `filled..bytes` is within the piece (asserted), which nobody else has.
            match unsafe { libc::pread(file.as_raw_fd(), to, bytes - filled, position) } {
                0 => break,
                count @ 1.. => filled += count as usize,
                _ => match io::Error::last_os_error() {
                    error if error.kind() == io::ErrorKind::Interrupted => {}
                    error => return Err(error),
                },
            }
        }
        self.len = filled;
        Ok(filled)
    }

    /// The address of the byte at `position`, for the kernel to write to.
    pub(crate) fn address_at(&mut self, position: usize) -> *mut u8 {
        self.piece.at(position).as_ptr()
    }

    /// Says how many bytes the kernel has put there.
    ///
    /// # Safety
    ///
    /// The first `len` bytes at `address()` have been written, and nobody writes them any more.
    pub(crate) unsafe fn set_len(&mut self, len: usize) {
        assert!(len <= self.capacity(), "a read fits its buffer");
        self.len = len;
    }
}

impl Deref for ReadBuf {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: the first `len` bytes were filled by a read that has ended (`set_len`).
        unsafe { std::slice::from_raw_parts(self.piece.at(0).as_ptr(), self.len) }
    }
}

impl AsRef<[u8]> for ReadBuf {
    fn as_ref(&self) -> &[u8] {
        self
    }
}

impl fmt::Debug for ReadBuf {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ReadBuf({} of {})", self.len, self.capacity())
    }
}
