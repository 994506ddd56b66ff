//! Decompresses LZ4 frames. Like Kafka's own reader, it accepts only independent blocks and no
//! dictionary.
//!
//! ```text
//! 0x184d2204 u32 | flags u8 | block size u8 | content size u64, if flagged | head checksum u8
//! block:  size u32, top bit: stored | bytes | xxh32, if flagged
//! end:    0 u32 | xxh32 of the content, if flagged
//! all little endian;  flags: 6-7 version 1, 5 independent, 4 block checksums, 3 content size,
//!                            2 content checksum
//! ```
//!
//! Everything that Java's reader refuses is refused here too, so that no consumer receives it:
//! linked blocks, other versions and reserved bits. As in Java, the content checksum is not
//! verified, because the batch's CRC covers the data.

use twox_hash::XxHash32;

use super::{BatchError, DecompressedBlock};

const MAGIC: [u8; 4] = 0x184d_2204_u32.to_le_bytes();
const VERSION_MASK: u8 = 0xc0;
const VERSION: u8 = 0x40;
const INDEPENDENT: u8 = 0x20;
const BLOCK_CHECKSUM: u8 = 0x10;
const CONTENT_SIZE: u8 = 0x08;
const CONTENT_CHECKSUM: u8 = 0x04;
const RESERVED: u8 = 0x03;
/// The bit in a block's size that marks the block as uncompressed.
const STORED: u32 = 0x8000_0000;

/// A stream over one batch's records.
pub struct Lz4Reader<'a> {
    rest: &'a [u8],
    flags: u8,
    block_bytes_max: usize,
    ended: bool,
    opened: DecompressedBlock<'a>,
}

const CORRUPT: BatchError = BatchError::Corrupt("lz4");

/// One block of a frame, as it was sent.
struct Lz4Block<'a> {
    bytes: &'a [u8],
    /// Whether the block is not compressed.
    is_stored: bool,
}

impl Lz4Block<'_> {
    /// Decompresses the block into `available`, which has the frame's block size. Returns its
    /// length.
    fn open_into(&self, available: &mut [u8]) -> Result<usize, BatchError> {
        if self.is_stored {
            available[..self.bytes.len()].copy_from_slice(self.bytes);
            return Ok(self.bytes.len());
        }
        lz4_flex::block::decompress_into(self.bytes, available).map_err(|_| CORRUPT)
    }
}

impl<'a> Lz4Reader<'a> {
    pub fn new(body: &'a [u8], block: &'a mut Vec<u8>) -> Result<Lz4Reader<'a>, BatchError> {
        let (magic, rest) = body.split_first_chunk::<4>().ok_or(CORRUPT)?;
        let &[flags, size, ..] = rest else { return Err(CORRUPT) };
        let head = if flags & CONTENT_SIZE == 0 { 2 } else { 2 + size_of::<u64>() };
        let (head, rest) = rest.split_at_checked(head).ok_or(CORRUPT)?;
        let (&checksum, rest) = rest.split_first().ok_or(CORRUPT)?;
        let is_ours = *magic == MAGIC
            && flags & VERSION_MASK == VERSION
            && flags & INDEPENDENT != 0
            && flags & RESERVED == 0
            && checksum == (XxHash32::oneshot(0, head) >> 8) as u8;
        let block_bytes_max = match size {
            0x40 => 64 << 10,
            0x50 => 256 << 10,
            0x60 => 1 << 20,
            0x70 => 4 << 20,
            _ => return Err(CORRUPT),
        };
        if !is_ours {
            return Err(CORRUPT);
        }
        Ok(Lz4Reader {
            rest,
            flags,
            block_bytes_max,
            ended: false,
            opened: DecompressedBlock::nothing(block),
        })
    }

    /// Decompresses the next bytes into `out`, and returns their number, or 0 at the end.
    pub fn read(&mut self, out: &mut [u8]) -> Result<usize, BatchError> {
        while self.opened.is_read() && !self.ended {
            let Some(block) = self.next_block()? else { break };
            let bytes_max = self.block_bytes_max;
            // A block that fits into `out` needs no detour through the buffer.
            if let Some(available) = out.get_mut(..bytes_max) {
                match self.opened.counted(bytes_max, block.open_into(available))? {
                    0 => continue,
                    count => return Ok(count),
                }
            }
            let end = block.open_into(self.opened.available(bytes_max));
            self.opened.filled(bytes_max, end)?;
        }
        Ok(self.opened.read(out))
    }

    /// The next block, or `None` at the end of the frame.
    fn next_block(&mut self) -> Result<Option<Lz4Block<'a>>, BatchError> {
        let size = self.word()?;
        if size == 0 {
            if self.flags & CONTENT_CHECKSUM != 0 {
                self.word()?;
            }
            self.ended = true;
            // Refuse trailing bytes, because Java's reader would ignore them.
            return if self.rest.is_empty() { Ok(None) } else { Err(CORRUPT) };
        }
        let bytes = (size & !STORED) as usize;
        if bytes > self.block_bytes_max {
            return Err(CORRUPT);
        }
        let (block, rest) = self.rest.split_at_checked(bytes).ok_or(CORRUPT)?;
        self.rest = rest;
        if self.flags & BLOCK_CHECKSUM != 0 && self.word()? != XxHash32::oneshot(0, block) {
            return Err(CORRUPT);
        }
        Ok(Some(Lz4Block { bytes: block, is_stored: size & STORED != 0 }))
    }

    /// The decompressed bytes of all blocks so far.
    pub fn opened(&self) -> u64 {
        self.opened.total
    }

    fn word(&mut self) -> Result<u32, BatchError> {
        let (word, rest) = self.rest.split_first_chunk::<4>().ok_or(CORRUPT)?;
        self.rest = rest;
        Ok(u32::from_le_bytes(*word))
    }
}
