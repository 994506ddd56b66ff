//! The bytes of a write to a file.
//!
//! Invariant: they never change. A device that checksums its writes reads them twice, and refuses
//! or later rejects a block that has changed in between.

use std::fmt;
use std::io::{self, IoSlice};

use super::{AppendChunk, BLOCK_BYTES, Slice};
use crate::fs::File;
use crate::seam::simulated;

/// A block that is aligned for direct I/O.
#[repr(align(4096))]
struct AlignedBlock([u8; BLOCK_BYTES]);

const _: () = assert!(align_of::<AlignedBlock>() == BLOCK_BYTES);

/// Frozen bytes of a chunk, and after them a copy of the block in which appends go on.
pub struct WriteRange {
    frozen: Slice,
    last: Option<Box<AlignedBlock>>,
}

impl WriteRange {
    /// Whole blocks that hold `bytes`, padded with zeros.
    pub(super) fn padded(bytes: &Slice) -> WriteRange {
        let whole = bytes.len() - bytes.len() % BLOCK_BYTES;
        let rest = &bytes[whole..];
        let last = (!rest.is_empty()).then(|| {
            let mut block = Box::new(AlignedBlock([0; BLOCK_BYTES]));
            block.0[..rest.len()].copy_from_slice(rest);
            block
        });
        WriteRange { frozen: bytes.slice(0..whole), last }
    }

    /// Bytes to write.
    pub fn len(&self) -> usize {
        self.parts().iter().map(|part| part.len()).sum()
    }

    /// Always false, because a range has at least one byte.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The bytes, in two parts of which one may be empty. They stay in place when the range moves.
    pub(crate) fn parts(&self) -> [&[u8]; 2] {
        [&self.frozen, self.last.as_ref().map_or(&[], |block| &block.0)]
    }

    /// Drops the first `bytes` (whole blocks) from the range, after a partial write.
    pub(crate) fn advance(&mut self, bytes: usize) {
        assert!(bytes < self.len() && bytes.is_multiple_of(BLOCK_BYTES));
        self.frozen = self.frozen.slice(bytes..self.frozen.len());
    }

    /// Writes `ranges` one after the other to a file, from position `at` on. Blocks the calling
    /// thread.
    ///
    /// # Errors
    /// The system's error. A part may have been written.
    pub fn write_all(ranges: &[WriteRange], file: &File, mut at: u64) -> io::Result<()> {
        let parts = ranges.iter().flat_map(WriteRange::parts).filter(|part| !part.is_empty());
        simulated!(file.write_at(at, &parts.collect::<Vec<_>>().concat()));
        // A partial direct write can only go on at the start of a block.
        let unit = if file.is_direct() { BLOCK_BYTES } else { 1 };
        let mut parts: Vec<_> = parts.map(IoSlice::new).collect();
        let mut left = &mut parts[..];
        while !left.is_empty() {
            let written = rustix::io::retry_on_intr(|| rustix::io::pwritev(file, left, at))?;
            let whole = written - written % unit;
            if whole == 0 {
                return Err(io::ErrorKind::WriteZero.into());
            }
            IoSlice::advance_slices(&mut left, whole);
            at += whole as u64;
        }
        Ok(())
    }
}

impl From<AppendChunk> for WriteRange {
    /// Exactly the chunk's bytes. Unless they are whole blocks, the file must not use direct I/O.
    fn from(chunk: AppendChunk) -> WriteRange {
        assert!(!chunk.is_empty(), "a write has bytes");
        WriteRange { frozen: chunk.slice(0..chunk.len()), last: None }
    }
}

impl fmt::Debug for WriteRange {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "WriteRange({} bytes)", self.len())
    }
}
