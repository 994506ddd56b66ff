//! Reads a file of record batches, one batch at a time.

use std::fs::File;
use std::io::{self, BufRead, BufReader, Read};
use std::path::Path;

use ringlog_wire::batch::{Batch, BatchError, BatchHeader, HEADER_BYTES, OVERHEAD_BYTES};

use super::files;

/// A batch length above this many bytes is treated as corrupt. Requests are at most 100 MiB by
/// default.
const BATCH_BYTES_MAX: usize = 128 << 20;
const BUFFER_BYTES: usize = 256 << 10;
/// The range of a batch header from its magic byte to its end.
const FROM_MAGIC: std::ops::RangeFrom<usize> = 16..;

/// The next item in the file. Reading can continue only after a batch.
pub enum SegmentItem<'a> {
    /// A complete batch whose CRC is not checked yet.
    Batch(Batch<'a>),
    End,
    /// The rest of the file is this many zero bytes.
    Zeros(u64),
    /// An invalid or incomplete batch. `is_torn` is true if it looks like an interrupted write.
    Broken {
        error: BatchError,
        is_torn: bool,
    },
}

pub struct BatchReader {
    reader: BufReader<File>,
    size: u64,
    position: u64,
    body: Vec<u8>,
}

pub fn is_zero(bytes: &[u8]) -> bool {
    bytes.iter().fold(0, |all, byte| all | byte) == 0
}

impl BatchReader {
    pub fn open(path: &Path) -> io::Result<BatchReader> {
        let (file, size) = files::open(path)?;
        let reader = BufReader::with_capacity(BUFFER_BYTES, file);
        Ok(BatchReader { reader, size, position: 0, body: Vec::new() })
    }

    /// Reads the next item, and returns it with its byte position.
    ///
    /// # Errors
    /// The file cannot be read. A broken batch is an item, not an error.
    pub fn read(&mut self) -> io::Result<(u64, SegmentItem<'_>)> {
        let position = self.position;
        let have = (self.size - self.position) as usize;
        let head = &mut [0; HEADER_BYTES][..have.min(HEADER_BYTES)];
        self.reader.read_exact(head)?;
        let next = match BatchHeader::parse(head) {
            Err(_) if have == 0 => SegmentItem::End,
            Err(_) if is_zero(head) && self.rest_is_zero()? => SegmentItem::Zeros(have as u64),
            Err(error) => {
                let is_torn = have < HEADER_BYTES
                    || is_zero(&head[..OVERHEAD_BYTES])
                    || is_zero(&head[FROM_MAGIC]);
                SegmentItem::Broken { error, is_torn }
            }
            Ok(header) if header.size() > BATCH_BYTES_MAX => SegmentItem::Broken {
                error: BatchError::Length(header.batch_length),
                is_torn: false,
            },
            Ok(header) if header.size() > have => {
                let error = BatchError::Truncated { need: header.size(), have };
                SegmentItem::Broken { error, is_torn: true }
            }
            Ok(header) => {
                self.body.resize(header.size() - HEADER_BYTES, 0);
                self.reader.read_exact(&mut self.body)?;
                self.position += header.size() as u64;
                SegmentItem::Batch(Batch::from_parts(header, &self.body))
            }
        };
        Ok((position, next))
    }

    fn rest_is_zero(&mut self) -> io::Result<bool> {
        loop {
            let count = match self.reader.fill_buf()? {
                bytes if bytes.is_empty() || !is_zero(bytes) => return Ok(bytes.is_empty()),
                bytes => bytes.len(),
            };
            self.reader.consume(count);
        }
    }
}
