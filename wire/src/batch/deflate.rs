//! Compresses records as Kafka's clients and broker do: gzip, snappy in xerial frames with blocks
//! of 32 KiB, LZ4 frames with independent blocks of 64 KiB, or zstd.
//!
//! Invariant: the output never exceeds the given limit. Larger output fails with
//! [`BatchError::Deflated`].
//!
//! LZ4 has only one level here, so `compression.lz4.level` is ignored. In the C library, other
//! levels only trade time for smaller blocks, and every reader accepts both kinds.

use std::io::{self, Write};

use flate2::write::GzEncoder;
use zstd_safe::zstd_sys::ZSTD_EndDirective;
use zstd_safe::{CCtx, CParameter, InBuffer, OutBuffer, ResetDirective};

use super::inflate::{CompressionState, XERIAL_HEAD};
use super::{BatchError, Compression};

const SNAPPY_BLOCK_BYTES: usize = 32 << 10;
const LZ4_BLOCK_BYTES: usize = 64 << 10;
/// The LZ4 frame header: the magic, version 1 with independent blocks, a block size of 64 KiB, and
/// the header checksum.
const LZ4_HEAD: [u8; 7] = [0x04, 0x22, 0x4d, 0x18, 0x60, 0x40, 0x82];
const LZ4_STORED: u32 = 0x8000_0000;
/// From this zstd level on, the window is limited to that of level 3 (`ZSTD_WINDOW_LOG`). Such
/// levels then use tens of MiB, instead of hundreds for windows that a batch does not fill.
const ZSTD_LARGE_LEVEL: i32 = 16;
const ZSTD_WINDOW_LOG: u32 = 21;
/// The size in bytes of the buffer through which zstd's output passes.
const PIECE_BYTES: usize = 32 << 10;

/// An output buffer with a size limit.
struct CappedBuffer<'a> {
    bytes: &'a mut Vec<u8>,
    bytes_max: usize,
}

impl CappedBuffer<'_> {
    fn put(&mut self, bytes: &[u8]) -> Result<(), BatchError> {
        if bytes.len() > self.bytes_max - self.bytes.len() {
            return Err(BatchError::Deflated { bytes_max: self.bytes_max });
        }
        self.bytes.extend_from_slice(bytes);
        Ok(())
    }
}

impl Write for CappedBuffer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.put(bytes).map(|()| bytes.len()).map_err(|_| io::ErrorKind::WriteZero.into())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

enum EncoderKind<'a> {
    None(CappedBuffer<'a>),
    Gzip(Box<GzEncoder<CappedBuffer<'a>>>),
    Snappy(BlockCompressor<'a>, Box<snap::raw::Encoder>),
    Lz4(BlockCompressor<'a>),
    Zstd(&'a mut CCtx<'static>, &'a mut Vec<u8>, CappedBuffer<'a>),
}

/// Collects input into blocks, for the codecs that compress block by block.
struct BlockCompressor<'a> {
    gathered: &'a mut Vec<u8>,
    scratch: &'a mut Vec<u8>,
    out: CappedBuffer<'a>,
}

/// Takes records in pieces, and makes the compressed body of a batch.
pub(super) struct BatchCompressor<'a> {
    kind: EncoderKind<'a>,
    bytes_max: usize,
}

const BROKEN: BatchError = BatchError::Corrupt("zstd");

impl<'a> BatchCompressor<'a> {
    /// An encoder that writes at most `bytes_max` bytes into `deflate.body`.
    ///
    /// # Errors
    /// The codec's header exceeds `bytes_max`, or zstd cannot be set up.
    pub fn new(
        deflate: &'a mut CompressionState,
        to: Compression,
        level: i32,
        bytes_max: usize,
    ) -> Result<BatchCompressor<'a>, BatchError> {
        let CompressionState { block, scratch, zstd, body } = deflate;
        body.clear();
        block.clear();
        let mut out = CappedBuffer { bytes: body, bytes_max };
        let kind = match to {
            Compression::None => EncoderKind::None(out),
            Compression::Gzip => {
                let level = u32::try_from(level).map_or(6, |level| level.clamp(1, 9));
                let level = flate2::Compression::new(level);
                EncoderKind::Gzip(Box::new(GzEncoder::new(out, level)))
            }
            Compression::Snappy => {
                out.put(&XERIAL_HEAD)?;
                let blocks = BlockCompressor { gathered: block, scratch, out };
                EncoderKind::Snappy(blocks, Box::new(snap::raw::Encoder::new()))
            }
            Compression::Lz4 => {
                out.put(&LZ4_HEAD)?;
                EncoderKind::Lz4(BlockCompressor { gathered: block, scratch, out })
            }
            Compression::Zstd => {
                let context = match zstd {
                    Some(context) => context,
                    None => zstd.insert(CCtx::try_create().ok_or(BROKEN)?),
                };
                begin_zstd(context, level)?;
                scratch.resize(scratch.len().max(PIECE_BYTES), 0);
                EncoderKind::Zstd(context, scratch, out)
            }
        };
        Ok(BatchCompressor { kind, bytes_max })
    }

    /// Compresses the next bytes of the records.
    ///
    /// # Errors
    /// The body would exceed `bytes_max`, or the codec fails.
    pub fn put(&mut self, bytes: &[u8]) -> Result<(), BatchError> {
        let deflated = BatchError::Deflated { bytes_max: self.bytes_max };
        match &mut self.kind {
            EncoderKind::None(out) => out.put(bytes),
            EncoderKind::Gzip(gzip) => gzip.write_all(bytes).map_err(|_| deflated),
            EncoderKind::Snappy(blocks, encoder) => {
                blocks.put(bytes, SNAPPY_BLOCK_BYTES, |blocks| blocks.end_snappy(encoder))
            }
            EncoderKind::Lz4(blocks) => {
                blocks.put(bytes, LZ4_BLOCK_BYTES, BlockCompressor::end_lz4)
            }
            EncoderKind::Zstd(context, scratch, out) => {
                put_zstd(context, scratch, out, bytes, ZSTD_EndDirective::ZSTD_e_continue)
            }
        }
    }

    /// Completes the compressed body.
    ///
    /// # Errors
    /// The body would exceed `bytes_max`, or the codec fails.
    pub fn finish(self) -> Result<(), BatchError> {
        let deflated = BatchError::Deflated { bytes_max: self.bytes_max };
        match self.kind {
            EncoderKind::None(_) => Ok(()),
            EncoderKind::Gzip(gzip) => gzip.finish().map(|_| ()).map_err(|_| deflated),
            EncoderKind::Snappy(mut blocks, mut encoder) => blocks.end_snappy(&mut encoder),
            EncoderKind::Lz4(mut blocks) => {
                blocks.end_lz4()?;
                blocks.out.put(&0u32.to_le_bytes())
            }
            EncoderKind::Zstd(context, scratch, mut out) => {
                put_zstd(context, scratch, &mut out, &[], ZSTD_EndDirective::ZSTD_e_end)
            }
        }
    }
}

impl BlockCompressor<'_> {
    fn put(
        &mut self,
        mut bytes: &[u8],
        block_bytes: usize,
        mut end: impl FnMut(&mut Self) -> Result<(), BatchError>,
    ) -> Result<(), BatchError> {
        while !bytes.is_empty() {
            let available = block_bytes - self.gathered.len();
            let (now, later) = bytes.split_at(available.min(bytes.len()));
            self.gathered.extend_from_slice(now);
            bytes = later;
            if self.gathered.len() == block_bytes {
                end(self)?;
            }
        }
        Ok(())
    }

    fn end_snappy(&mut self, encoder: &mut snap::raw::Encoder) -> Result<(), BatchError> {
        if self.gathered.is_empty() {
            return Ok(());
        }
        let available = snap::raw::max_compress_len(self.gathered.len());
        self.scratch.resize(self.scratch.len().max(available), 0);
        let made = encoder.compress(self.gathered, self.scratch).expect("the block has room");
        self.gathered.clear();
        self.out.put(&(made as u32).to_be_bytes())?;
        self.out.put(&self.scratch[..made])
    }

    fn end_lz4(&mut self) -> Result<(), BatchError> {
        if self.gathered.is_empty() {
            return Ok(());
        }
        let plain = self.gathered.len();
        let available = lz4_flex::block::get_maximum_output_size(plain);
        self.scratch.resize(self.scratch.len().max(available), 0);
        let made = lz4_flex::block::compress_into(self.gathered, self.scratch);
        let made = made.expect("the block has room");
        if made < plain {
            self.out.put(&(made as u32).to_le_bytes())?;
            self.out.put(&self.scratch[..made])?;
        } else {
            self.out.put(&(plain as u32 | LZ4_STORED).to_le_bytes())?;
            self.out.put(self.gathered)?;
        }
        self.gathered.clear();
        Ok(())
    }
}

fn begin_zstd(context: &mut CCtx<'static>, level: i32) -> Result<(), BatchError> {
    context.reset(ResetDirective::SessionAndParameters).map_err(|_| BROKEN)?;
    let level = level.min(zstd_safe::max_c_level());
    context.set_parameter(CParameter::CompressionLevel(level)).map_err(|_| BROKEN)?;
    if level >= ZSTD_LARGE_LEVEL {
        // zstd fits its tables to the window only if it knows the input's size. Level 22 would
        // clear 640 MiB for each batch.
        let tables = [CParameter::HashLog, CParameter::ChainLog].map(|it| it(ZSTD_WINDOW_LOG + 1));
        for parameter in [CParameter::WindowLog(ZSTD_WINDOW_LOG)].into_iter().chain(tables) {
            context.set_parameter(parameter).map_err(|_| BROKEN)?;
        }
    }
    Ok(())
}

fn put_zstd(
    context: &mut CCtx<'static>,
    scratch: &mut [u8],
    out: &mut CappedBuffer<'_>,
    bytes: &[u8],
    end: ZSTD_EndDirective,
) -> Result<(), BatchError> {
    let ends = end == ZSTD_EndDirective::ZSTD_e_end;
    let mut input = InBuffer::around(bytes);
    loop {
        let mut piece = OutBuffer::around(&mut *scratch);
        let left = context.compress_stream2(&mut piece, &mut input, end).map_err(|_| BROKEN)?;
        let made = piece.pos();
        out.put(&scratch[..made])?;
        let is_done = if ends { left == 0 } else { input.pos() == bytes.len() };
        if is_done {
            return Ok(());
        }
    }
}
