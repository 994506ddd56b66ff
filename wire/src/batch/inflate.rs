//! Streaming decompression: a decompressed batch is never in memory as a whole.
//!
//! Invariants: decompressed data passes through bounded buffers, which [`Codecs`] holds for each
//! shard and reuses for every batch. They are a window of 128 KiB, one block of LZ4 (at most 4
//! MiB) or of snappy (at most 22 times the batch's size, because snappy cannot stream a block), and
//! zstd's window (at most 128 MiB, touched only as far as it is written). Buffers larger than
//! [`KEPT_BYTES_MAX`] are freed after the batch that needed them.
//!
//! For any input, decompression stops with a [`BatchError`] once it exceeds [`STREAMED_BYTES_MAX`]
//! bytes or the remaining budget of [`Codecs::allow`].

use std::io::{self, BufRead, Read};

use flate2::bufread::MultiGzDecoder;
use zstd_safe::{CCtx, DCtx, InBuffer, OutBuffer, ResetDirective};

use super::{BatchError, Compression};

mod lz4;
mod snappy;

pub(super) use lz4::Lz4Reader;
pub(super) use snappy::{SnappyReader, XERIAL_HEAD};

/// The most bytes that one batch's records may decompress to. It bounds the time for which a
/// decompression bomb keeps a thread busy.
pub const STREAMED_BYTES_MAX: u64 = 1 << 30;
/// The most decompressed bytes that a broker holds at once: a block of snappy, or a whole batch
/// that it compacts. The largest request could carry as much uncompressed, by Kafka's default.
pub const INFLATED_BYTES_MAX: u64 = 100 << 20;

/// The size in bytes of the window through which decompressed records are read. Larger records are
/// scanned in pieces. The usual LZ4 block of 64 KiB fits behind the rest of the previous one.
const WINDOW_BYTES: usize = 128 << 10;
/// A buffer or codec context larger than this many bytes is freed between batches.
const KEPT_BYTES_MAX: usize = 8 << 20;

/// The buffers and contexts for decompressing and compressing batches. They are allocated on first
/// use and reused for each batch.
pub struct Codecs {
    window: Vec<u8>,
    block: Vec<u8>,
    inflate_zstd: Option<DCtx<'static>>,
    pub(super) deflate: CompressionState,
    /// The remaining decompression budget for all batches together, in bytes.
    left: u64,
}

impl Default for Codecs {
    fn default() -> Codecs {
        Codecs {
            window: Vec::new(),
            block: Vec::new(),
            inflate_zstd: None,
            deflate: CompressionState::default(),
            left: u64::MAX,
        }
    }
}

/// The buffers and the context for compression.
#[derive(Default)]
pub(super) struct CompressionState {
    /// Input that is collected until its block is full.
    pub block: Vec<u8>,
    /// A compressed block.
    pub scratch: Vec<u8>,
    pub zstd: Option<CCtx<'static>>,
    /// The compressed records.
    pub body: Vec<u8>,
}

impl Codecs {
    /// Creates codecs with no buffers allocated and an unlimited decompression budget.
    pub fn new() -> Codecs {
        Codecs::default()
    }

    /// Sets the decompression budget: from now on, all batches together may decompress to `bytes`.
    /// Refused batches count too. Beyond the budget, a batch fails with [`BatchError::Inflated`].
    pub fn allow(&mut self, bytes: u64) {
        self.left = bytes;
    }

    /// The remaining budget of [`Codecs::allow`], in bytes.
    pub fn left(&self) -> u64 {
        self.left
    }

    /// The body that the last [`super::Batch::recompress`] produced.
    pub fn body(&self) -> &[u8] {
        &self.deflate.body
    }

    /// Frees the buffers that an unusually large batch has grown, which may include
    /// [`Codecs::body`]. Call it between batches.
    pub fn trim(&mut self) {
        for buffer in [&mut self.block, &mut self.deflate.body] {
            if buffer.capacity() > KEPT_BYTES_MAX {
                *buffer = Vec::new();
            }
        }
        self.inflate_zstd.take_if(|context| context.sizeof() > KEPT_BYTES_MAX);
        self.deflate.zstd.take_if(|context| context.sizeof() > KEPT_BYTES_MAX);
    }

    /// The memory in bytes that is kept between batches.
    pub fn kept_bytes(&self) -> usize {
        self.window.capacity()
            + self.block.capacity()
            + self.deflate.block.capacity()
            + self.deflate.scratch.capacity()
            + self.deflate.body.capacity()
            + self.inflate_zstd.as_ref().map_or(0, DCtx::sizeof)
            + self.deflate.zstd.as_ref().map_or(0, CCtx::sizeof)
    }

    /// The decompressed bytes of a batch's `body`, for a client that reads records piece by piece.
    /// The reader's errors have the kind `InvalidData`, and wrap a [`BatchError`].
    pub fn reader<'a>(
        &'a mut self,
        compression: Compression,
        body: &'a [u8],
    ) -> Result<impl BufRead + 'a, BatchError> {
        self.open(compression, body).map(|(stream, _)| stream)
    }

    /// Starts to decompress `body`. Returns the stream, and the buffers for compression.
    pub(super) fn open<'a>(
        &'a mut self,
        compression: Compression,
        body: &'a [u8],
    ) -> Result<(DecompressedStream<'a>, &'a mut CompressionState), BatchError> {
        if self.left == 0 {
            return Err(INFLATED);
        }
        self.window.resize(WINDOW_BYTES, 0);
        let source = match compression {
            Compression::None => CompressedSource::Plain(body),
            Compression::Gzip => CompressedSource::Gzip(Box::new(MultiGzDecoder::new(body))),
            Compression::Snappy => {
                CompressedSource::Snappy(SnappyReader::new(body, &mut self.block))
            }
            Compression::Lz4 => CompressedSource::Lz4(Lz4Reader::new(body, &mut self.block)?),
            Compression::Zstd => {
                CompressedSource::Zstd(ZstdReader::new(body, &mut self.inflate_zstd)?)
            }
        };
        let left = STREAMED_BYTES_MAX.min(self.left);
        let window = &mut self.window;
        let budget = &mut self.left;
        let stream = DecompressedStream {
            source,
            window,
            start: 0,
            end: 0,
            left,
            given: 0,
            counted: 0,
            budget,
        };
        Ok((stream, &mut self.deflate))
    }
}

/// A stream of decompressed records, read through a fixed-size window.
pub(super) struct DecompressedStream<'a> {
    source: CompressedSource<'a>,
    window: &'a mut [u8],
    start: usize,
    end: usize,
    /// The bytes that the source may still produce before it exceeds the limit.
    left: u64,
    /// The bytes that the source has delivered so far.
    given: u64,
    /// The bytes charged to the budget so far, including decompressed bytes not yet delivered.
    counted: u64,
    budget: &'a mut u64,
}

const INFLATED: BatchError = BatchError::Inflated { bytes_max: STREAMED_BYTES_MAX };

impl DecompressedStream<'_> {
    /// The bytes in the window that have not been consumed yet.
    #[inline(always)]
    pub fn rest(&self) -> &[u8] {
        &self.window[self.start..self.end]
    }

    /// Consumes `bytes` bytes of the window.
    #[inline(always)]
    pub fn pass(&mut self, bytes: usize) {
        assert!(bytes <= self.end - self.start, "only what is in the window is passed over");
        self.start += bytes;
    }

    /// The largest piece that [`DecompressedStream::wants`] can bring into the window.
    pub fn window_bytes(&self) -> usize {
        self.window.len()
    }

    /// Fills the window with at least `bytes` unconsumed bytes. Returns false if the stream ends
    /// first.
    #[inline(always)]
    pub fn wants(&mut self, bytes: usize, tee: &mut Tee<'_>) -> Result<bool, BatchError> {
        if self.end - self.start >= bytes {
            return Ok(true);
        }
        self.refill(bytes, tee)
    }

    #[cold]
    fn refill(&mut self, bytes: usize, tee: &mut Tee<'_>) -> Result<bool, BatchError> {
        assert!(bytes <= self.window.len(), "the window holds it");
        self.window.copy_within(self.start..self.end, 0);
        self.end -= self.start;
        self.start = 0;
        while self.end < bytes {
            let got = self.source.read(&mut self.window[self.end..], self.left);
            self.given += got.as_ref().map_or(0, |got| *got as u64);
            let opened = self.source.opened().unwrap_or(self.given);
            *self.budget = self.budget.saturating_sub(opened - self.counted);
            self.counted = opened;
            let got = got?;
            if got == 0 {
                return Ok(false);
            }
            self.left = self.left.checked_sub(got as u64).ok_or(INFLATED)?;
            tee(&self.window[self.end..self.end + got])?;
            self.end += got;
        }
        Ok(true)
    }
}

impl BufRead for DecompressedStream<'_> {
    fn fill_buf(&mut self) -> io::Result<&[u8]> {
        let filled = self.wants(1, &mut |_| Ok(()));
        filled.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
        Ok(self.rest())
    }

    fn consume(&mut self, bytes: usize) {
        self.pass(bytes);
    }
}

impl Read for DecompressedStream<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        let count = self.fill_buf()?.read(out)?;
        self.pass(count);
        Ok(count)
    }
}

/// A callback that receives all decompressed bytes of a stream, in order.
pub(super) type Tee<'t> = dyn FnMut(&[u8]) -> Result<(), BatchError> + 't;

enum CompressedSource<'a> {
    Plain(&'a [u8]),
    Gzip(Box<MultiGzDecoder<&'a [u8]>>),
    Snappy(SnappyReader<'a>),
    Lz4(Lz4Reader<'a>),
    Zstd(ZstdReader<'a>),
}

impl CompressedSource<'_> {
    /// Decompresses the next bytes into `out`, and returns their number, or 0 at the end. `left` is
    /// the most that the stream may still produce.
    fn read(&mut self, out: &mut [u8], left: u64) -> Result<usize, BatchError> {
        match self {
            CompressedSource::Plain(body) => {
                let count = body.len().min(out.len());
                let (now, later) = body.split_at(count);
                out[..count].copy_from_slice(now);
                *body = later;
                Ok(count)
            }
            CompressedSource::Gzip(gzip) => gzip.read(out).map_err(|_| BatchError::Corrupt("gzip")),
            CompressedSource::Snappy(snappy) => snappy.read(out, left),
            CompressedSource::Lz4(lz4) => lz4.read(out),
            CompressedSource::Zstd(zstd) => zstd.read(out),
        }
    }

    /// The bytes decompressed so far, for the codecs that decompress whole blocks ahead of the
    /// reader.
    fn opened(&self) -> Option<u64> {
        match self {
            CompressedSource::Plain(_) | CompressedSource::Gzip(_) | CompressedSource::Zstd(_) => {
                None
            }
            CompressedSource::Snappy(snappy) => Some(snappy.opened()),
            CompressedSource::Lz4(lz4) => Some(lz4.opened()),
        }
    }
}

/// A decompressed block and the read position in it.
struct DecompressedBlock<'a> {
    block: &'a mut Vec<u8>,
    at: usize,
    end: usize,
    /// The decompressed bytes of all blocks so far.
    total: u64,
}

impl<'a> DecompressedBlock<'a> {
    fn nothing(block: &'a mut Vec<u8>) -> DecompressedBlock<'a> {
        DecompressedBlock { block, at: 0, end: 0, total: 0 }
    }

    /// A buffer for a block of at most `bytes` bytes.
    fn available(&mut self, bytes: usize) -> &mut [u8] {
        if self.block.len() < bytes {
            self.block.resize(bytes, 0);
        }
        &mut self.block[..bytes]
    }

    /// Counts a block that was decompressed into a buffer of `bytes` bytes, and passes on `end`,
    /// which is its length. A corrupt block is charged as the whole buffer.
    fn counted(
        &mut self,
        bytes: usize,
        end: Result<usize, BatchError>,
    ) -> Result<usize, BatchError> {
        self.total += *end.as_ref().unwrap_or(&bytes) as u64;
        end
    }

    /// The same for a block in [`DecompressedBlock::available`], which is read next.
    fn filled(&mut self, bytes: usize, end: Result<usize, BatchError>) -> Result<(), BatchError> {
        self.end = self.counted(bytes, end)?;
        self.at = 0;
        Ok(())
    }

    fn is_read(&self) -> bool {
        self.at == self.end
    }

    fn read(&mut self, out: &mut [u8]) -> usize {
        let count = out.len().min(self.end - self.at);
        out[..count].copy_from_slice(&self.block[self.at..self.at + count]);
        self.at += count;
        count
    }
}

/// Zstandard frames, one after the other.
struct ZstdReader<'a> {
    context: &'a mut DCtx<'static>,
    input: InBuffer<'a>,
    /// Whether a frame has begun that has not ended.
    inside: bool,
}

impl<'a> ZstdReader<'a> {
    fn new(
        body: &'a [u8],
        kept: &'a mut Option<DCtx<'static>>,
    ) -> Result<ZstdReader<'a>, BatchError> {
        let context = match kept {
            Some(context) => context,
            None => kept.insert(DCtx::try_create().ok_or(BatchError::Corrupt("zstd"))?),
        };
        context.reset(ResetDirective::SessionOnly).map_err(|_| BatchError::Corrupt("zstd"))?;
        Ok(ZstdReader { context, input: InBuffer::around(body), inside: true })
    }

    fn read(&mut self, out: &mut [u8]) -> Result<usize, BatchError> {
        let mut out = OutBuffer::around(out);
        loop {
            let consumed = self.input.pos();
            if consumed == self.input.src.len() && !self.inside {
                return Ok(out.pos());
            }
            let hint = self
                .context
                .decompress_stream(&mut out, &mut self.input)
                .map_err(|_| BatchError::Corrupt("zstd"))?;
            self.inside = hint > 0;
            if out.pos() > 0 {
                return Ok(out.pos());
            }
            if self.inside && self.input.pos() == consumed {
                return Err(BatchError::Corrupt("zstd"));
            }
        }
    }
}
