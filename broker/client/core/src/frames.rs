//! Cuts the bytes of a connection into frames.
//!
//! Invariants: each frame comes out whole and once. A frame's size is checked before memory is
//! taken for it.

use ringlog_wire::frame::{self, FrameError};

/// The least room for one read, in bytes. The buffer grows in such steps.
const ROOM_BYTES: usize = 64 << 10;

/// The bytes that have arrived. An owner either reads into [`FrameBuffer::room`], or hands bytes to
/// [`FrameBuffer::extend`].
#[derive(Debug)]
pub struct FrameBuffer {
    bytes: Vec<u8>,
    /// Where the next frame begins.
    start: usize,
    /// How many bytes at the end are only room for a read.
    spare: usize,
    frame_bytes_max: u32,
}

impl FrameBuffer {
    /// A buffer that refuses frames of more than `frame_bytes_max` bytes.
    pub fn new(frame_bytes_max: u32) -> FrameBuffer {
        FrameBuffer { bytes: Vec::new(), start: 0, spare: 0, frame_bytes_max }
    }

    /// Room for a read, which suffices for the rest of the next frame if its size is known. Call
    /// [`FrameBuffer::filled`] after the read.
    ///
    /// # Errors
    /// The size of the next frame is not acceptable.
    pub fn room(&mut self) -> Result<&mut [u8], FrameError> {
        let mut end = self.end();
        let needed = self.next_size()?.unwrap_or(0).max(end - self.start + 1);
        if self.start + needed > self.bytes.len() {
            self.bytes.copy_within(self.start..end, 0);
            end -= std::mem::take(&mut self.start);
            self.bytes.resize(self.bytes.len().max(needed.next_multiple_of(ROOM_BYTES)), 0);
            self.spare = self.bytes.len() - end;
        }
        Ok(&mut self.bytes[end..])
    }

    /// A read has put `count` bytes into the [room](FrameBuffer::room).
    pub fn filled(&mut self, count: usize) {
        self.spare -= count;
    }

    /// Adds bytes. The buffer grows only with what has arrived.
    pub fn extend(&mut self, bytes: &[u8]) {
        self.arrived().extend_from_slice(bytes);
    }

    /// What has arrived of the frames that were not taken yet.
    pub fn arrived(&mut self) -> &mut Vec<u8> {
        self.bytes.truncate(self.end());
        self.bytes.drain(..self.start);
        self.start = 0;
        self.spare = 0;
        &mut self.bytes
    }

    /// The next whole frame, without its size.
    ///
    /// # Errors
    /// Its size is not acceptable.
    #[inline]
    pub fn next_frame(&mut self) -> Result<Option<&[u8]>, FrameError> {
        let Some(size) = self.whole_size()? else { return Ok(None) };
        let content = self.start + frame::SIZE_BYTES..self.start + size;
        self.start = content.end;
        if self.start == self.end() {
            // The next read begins at the front, which is still in the CPU's cache.
            self.start = 0;
            self.spare = self.bytes.len();
        }
        Ok(Some(&self.bytes[content]))
    }

    /// Like [`FrameBuffer::next_frame`], but the frame keeps its size, and takes the buffer's
    /// memory with it. [`FrameBuffer::recycle`] takes that back.
    ///
    /// # Errors
    /// The frame's size is not acceptable.
    pub fn take_frame(&mut self) -> Result<Option<Vec<u8>>, FrameError> {
        let Some(size) = self.whole_size()? else { return Ok(None) };
        let rest = self.arrived().split_off(size);
        Ok(Some(std::mem::replace(&mut self.bytes, rest)))
    }

    /// Keeps the memory of a frame for the next one, unless that has begun to arrive.
    pub fn recycle(&mut self, mut frame: Vec<u8>) {
        if self.is_empty() {
            frame.clear();
            *self.arrived() = frame;
        }
    }

    /// Whether no byte of a further frame has arrived.
    pub fn is_empty(&self) -> bool {
        self.start == self.end()
    }

    /// The bytes of memory that the buffer holds.
    pub fn capacity(&self) -> usize {
        self.bytes.capacity()
    }

    fn end(&self) -> usize {
        self.bytes.len() - self.spare
    }

    fn next_size(&self) -> Result<Option<usize>, FrameError> {
        frame::frame_size(&self.bytes[self.start..self.end()], self.frame_bytes_max)
    }

    fn whole_size(&self) -> Result<Option<usize>, FrameError> {
        Ok(self.next_size()?.filter(|size| self.start + size <= self.end()))
    }
}
