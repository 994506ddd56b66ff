//! A *receive chunk* is a pool buffer that a request is received into directly, so that it can
//! become a log chunk without a copy.
//!
//! Invariant: a receive chunk owns its piece exclusively, so its bytes may be changed until it
//! becomes a chunk.

use std::fmt;
use std::io;
use std::ops::{Deref, Range};
use std::os::fd::{AsRawFd, BorrowedFd};

use super::AppendChunk;
use super::chunk::PoolAllocation;

/// A receive buffer of known length that can become a chunk in place.
pub struct ReceiveChunk {
    piece: PoolAllocation,
    start: usize,
    len: usize,
    end: usize,
}

impl ReceiveChunk {
    pub(super) fn new(piece: PoolAllocation, range: Range<usize>) -> ReceiveChunk {
        ReceiveChunk { piece, start: range.start, len: 0, end: range.end }
    }

    /// How far into the future chunk the first byte lies.
    pub fn start(&self) -> usize {
        self.start
    }

    /// How many bytes are still to be received.
    pub fn missing(&self) -> usize {
        self.end - self.start - self.len
    }

    /// Copies missing bytes from the front of `bytes`, and returns how many.
    pub fn fill(&mut self, bytes: &[u8]) -> usize {
        let taken = bytes.len().min(self.missing());
        // SAFETY: `start + len..end` is within the piece, which nobody else has.
        unsafe { std::ptr::copy_nonoverlapping(bytes.as_ptr(), self.address(), taken) };
        self.len += taken;
        taken
    }

    /// Keeps only the first `len` received bytes, and expects no more.
    pub fn truncate(&mut self, len: usize) {
        assert!(len <= self.len, "only what came can be kept");
        self.len = len;
        self.end = self.start + len;
    }

    /// Turns the receive chunk into a chunk. `before` fills the space before `start`, and must have
    /// exactly that length. `head` overwrites the first received bytes.
    pub fn into_chunk(self, before: &[u8], head: &[u8]) -> AppendChunk {
        assert!(before.len() == self.start && head.len() <= self.len, "all bytes are there");
        // SAFETY: both ranges are within the piece, which nobody else has.
        unsafe {
            let start = self.piece.at(0).as_ptr();
            let first = self.piece.at(self.start).as_ptr();
            std::ptr::copy_nonoverlapping(before.as_ptr(), start, before.len());
            std::ptr::copy_nonoverlapping(head.as_ptr(), first, head.len());
        }
        AppendChunk::filled(self.piece, self.start + self.len)
    }

    /// Receives missing bytes from a non-blocking socket, without io_uring. Returns how many.
    pub(crate) fn receive_from(&mut self, socket: BorrowedFd<'_>) -> io::Result<usize> {
        let to = self.address().cast();
        let missing = self.missing();
        // SAFETY: `start + len..end` is within the piece, which nobody else has.
        let result = unsafe { libc::recv(socket.as_raw_fd(), to, missing, 0) };
        let bytes = usize::try_from(result).map_err(|_| io::Error::last_os_error())?;
        self.len += bytes;
        Ok(bytes)
    }

    /// The address at which the kernel writes the next received bytes.
    pub(crate) fn address(&mut self) -> *mut u8 {
        self.piece.at(self.start + self.len).as_ptr()
    }

    /// Says how many bytes the kernel has put there.
    ///
    /// # Safety
    ///
    /// That many bytes from `address()` on have been written, and nobody writes them any more.
    pub(crate) unsafe fn advance(&mut self, bytes: usize) {
        assert!(bytes <= self.missing(), "no more comes than is missing");
        self.len += bytes;
    }
}

impl Deref for ReceiveChunk {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        // SAFETY: these bytes were filled by `fill` or `advance`; to change them takes the receive
        // chunk.
        unsafe { std::slice::from_raw_parts(self.piece.at(self.start).as_ptr(), self.len) }
    }
}

impl fmt::Debug for ReceiveChunk {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "ReceiveChunk({} bytes, {} missing)", self.len, self.missing())
    }
}
