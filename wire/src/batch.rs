//! Record batches in format v2. Producers send them, the log stores them and consumers receive
//! them, all with the same bytes.
//!
//! ```text
//! |  0 base offset i64        |  8 batch length i32      | 12 partition leader epoch i32 |
//! | 16 magic i8 = 2           | 17 crc32c u32            | 21 attributes i16             |
//! | 23 last offset delta i32  | 27 base timestamp i64    | 35 max timestamp i64          |
//! | 43 producer id i64        | 51 producer epoch i16    | 53 base sequence i32          |
//! | 57 records count i32      | 61 records ..            |
//!
//! batch length   counts what follows it: the whole batch is 12 bytes more
//! crc32c         covers the attributes and all that follows
//! attributes     0-2 compression, 3 timestamp is the broker's, 4 transactional, 5 control,
//!                6 base timestamp is the delete horizon
//! ```
//!
//! Invariants: the base offset and leader epoch are outside the CRC, so the log can set them in
//! place ([`encode_offset_and_epoch`]). A [`Batch`] has the length that its header states, and has
//! format 2. Its CRC and records are known to be valid only after [`Batch::verify_crc`] and
//! [`Batch::walk`].

mod builder;
mod compact;
mod compression;
mod deflate;
mod error;
mod inflate;
pub mod legacy;
mod marker;
mod record;
mod slices;
mod stream;

pub use builder::{BatchBuilder, BatchOptions};
pub use compression::Compression;
pub use error::BatchError;
pub use inflate::{Codecs, INFLATED_BYTES_MAX, STREAMED_BYTES_MAX};
pub use marker::TransactionEnd;
pub use record::{Record, RecordHeaderIter, RecordIter, WalkSummary};
pub use slices::{BatchOutline, BatchRun, end_offset, has_valid_crc, outlines, parts_in};
pub use stream::ScannedRecord;

use deflate::BatchCompressor;
use record::walk_records;
use stream::{WalkOutcome, walk_stream, walk_whole};

const BASE_OFFSET_AT: usize = 0;
const LENGTH_AT: usize = BASE_OFFSET_AT + size_of::<i64>();
const LEADER_EPOCH_AT: usize = LENGTH_AT + size_of::<i32>();
const MAGIC_AT: usize = LEADER_EPOCH_AT + size_of::<i32>();
const CRC_AT: usize = MAGIC_AT + size_of::<i8>();
const ATTRIBUTES_AT: usize = CRC_AT + size_of::<u32>();
const LAST_OFFSET_DELTA_AT: usize = ATTRIBUTES_AT + size_of::<i16>();
const BASE_TIMESTAMP_AT: usize = LAST_OFFSET_DELTA_AT + size_of::<i32>();
const MAX_TIMESTAMP_AT: usize = BASE_TIMESTAMP_AT + size_of::<i64>();
const PRODUCER_ID_AT: usize = MAX_TIMESTAMP_AT + size_of::<i64>();
const PRODUCER_EPOCH_AT: usize = PRODUCER_ID_AT + size_of::<i64>();
const BASE_SEQUENCE_AT: usize = PRODUCER_EPOCH_AT + size_of::<i16>();
const RECORDS_COUNT_AT: usize = BASE_SEQUENCE_AT + size_of::<i32>();

/// The size of a batch header in bytes.
pub const HEADER_BYTES: usize = RECORDS_COUNT_AT + size_of::<i32>();
/// The bytes at the start of a batch that its length field does not count: the base offset and the
/// length itself.
pub const OVERHEAD_BYTES: usize = LENGTH_AT + size_of::<i32>();
/// The only format that is written: v2.
pub const MAGIC: i8 = 2;
/// The producer id of a batch that is not idempotent.
pub const NO_PRODUCER_ID: i64 = -1;

const LENGTH_MIN: i32 = (HEADER_BYTES - OVERHEAD_BYTES) as i32;
const _: () = assert!(HEADER_BYTES == 61 && OVERHEAD_BYTES == 12 && LENGTH_MIN == 49);
const _: () = assert!(CRC_AT == 17 && ATTRIBUTES_AT == 21 && RECORDS_COUNT_AT == 57);

const COMPRESSION_MASK: i16 = 0x07;
const LOG_APPEND_TIME: i16 = 0x08;
const TRANSACTIONAL: i16 = 0x10;
const CONTROL: i16 = 0x20;
const DELETE_HORIZON: i16 = 0x40;

/// Whose clock the timestamps are from.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum TimestampType {
    /// Each record has the timestamp that its producer set.
    #[default]
    CreateTime,
    /// Every record has the broker's append time, which is the batch's max timestamp.
    LogAppendTime,
}

/// The decoded header of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BatchHeader {
    /// The first record's offset; 0 from a producer.
    pub base_offset: i64,
    /// The number of bytes in the batch after this field.
    pub batch_length: i32,
    /// The epoch of the leader that appended the batch.
    pub partition_leader_epoch: i32,
    /// The format, 2.
    pub magic: i8,
    /// CRC32C from the attributes to the end.
    pub crc: u32,
    /// Compression and flags.
    pub attributes: i16,
    /// The last offset minus the base offset. It does not change when compaction removes records.
    pub last_offset_delta: i32,
    /// The timestamp to which the records' timestamp deltas are added.
    pub base_timestamp: i64,
    /// The largest timestamp, or the append time.
    pub max_timestamp: i64,
    /// The id of the idempotent producer, or -1.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// The first record's sequence number, or -1.
    pub base_sequence: i32,
    /// How many records follow.
    pub records_count: i32,
}

macro_rules! field {
    ($head:ident, $at:ident, $kind:ty) => {{
        let mut bytes = [0u8; size_of::<$kind>()];
        bytes.copy_from_slice(&$head[$at..$at + size_of::<$kind>()]);
        <$kind>::from_be_bytes(bytes)
    }};
}

impl BatchHeader {
    /// Like [`BatchHeader::parse`], for bytes that are spread over several slices.
    ///
    /// # Errors
    /// As for [`BatchHeader::parse`].
    pub fn parse_slices(slices: &[impl AsRef<[u8]>]) -> Result<BatchHeader, BatchError> {
        let bytes = slices.iter().flat_map(|slice| slice.as_ref().iter().copied());
        BatchHeader::parse(&Vec::from_iter(bytes.take(HEADER_BYTES)))
    }

    /// Reads the first 61 bytes. The format and the length are checked, nothing else.
    ///
    /// # Errors
    /// There are fewer than 61 bytes, the magic is not 2, or the length is too small.
    #[inline]
    pub fn parse(bytes: &[u8]) -> Result<BatchHeader, BatchError> {
        let Some(head) = bytes.first_chunk::<HEADER_BYTES>() else {
            return Err(BatchError::Truncated { need: HEADER_BYTES, have: bytes.len() });
        };
        let header = BatchHeader {
            base_offset: field!(head, BASE_OFFSET_AT, i64),
            batch_length: field!(head, LENGTH_AT, i32),
            partition_leader_epoch: field!(head, LEADER_EPOCH_AT, i32),
            magic: field!(head, MAGIC_AT, i8),
            crc: field!(head, CRC_AT, u32),
            attributes: field!(head, ATTRIBUTES_AT, i16),
            last_offset_delta: field!(head, LAST_OFFSET_DELTA_AT, i32),
            base_timestamp: field!(head, BASE_TIMESTAMP_AT, i64),
            max_timestamp: field!(head, MAX_TIMESTAMP_AT, i64),
            producer_id: field!(head, PRODUCER_ID_AT, i64),
            producer_epoch: field!(head, PRODUCER_EPOCH_AT, i16),
            base_sequence: field!(head, BASE_SEQUENCE_AT, i32),
            records_count: field!(head, RECORDS_COUNT_AT, i32),
        };
        if header.magic != MAGIC {
            return Err(BatchError::Magic(header.magic));
        }
        if header.batch_length < LENGTH_MIN {
            return Err(BatchError::Length(header.batch_length));
        }
        Ok(header)
    }

    /// The header's 61 bytes.
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut head = [0u8; HEADER_BYTES];
        let mut put = |at: usize, bytes: &[u8]| head[at..at + bytes.len()].copy_from_slice(bytes);
        put(BASE_OFFSET_AT, &self.base_offset.to_be_bytes());
        put(LENGTH_AT, &self.batch_length.to_be_bytes());
        put(LEADER_EPOCH_AT, &self.partition_leader_epoch.to_be_bytes());
        put(MAGIC_AT, &self.magic.to_be_bytes());
        put(CRC_AT, &self.crc.to_be_bytes());
        put(ATTRIBUTES_AT, &self.attributes.to_be_bytes());
        put(LAST_OFFSET_DELTA_AT, &self.last_offset_delta.to_be_bytes());
        put(BASE_TIMESTAMP_AT, &self.base_timestamp.to_be_bytes());
        put(MAX_TIMESTAMP_AT, &self.max_timestamp.to_be_bytes());
        put(PRODUCER_ID_AT, &self.producer_id.to_be_bytes());
        put(PRODUCER_EPOCH_AT, &self.producer_epoch.to_be_bytes());
        put(BASE_SEQUENCE_AT, &self.base_sequence.to_be_bytes());
        put(RECORDS_COUNT_AT, &self.records_count.to_be_bytes());
        head
    }

    /// The size of the whole batch in bytes, including the header.
    #[inline]
    pub fn size(&self) -> usize {
        assert!(self.batch_length >= LENGTH_MIN, "parse has checked the length");
        OVERHEAD_BYTES + self.batch_length as usize
    }

    /// The last record's offset.
    #[inline]
    pub fn last_offset(&self) -> i64 {
        self.base_offset.wrapping_add(i64::from(self.last_offset_delta))
    }

    /// The offset after the batch.
    #[inline]
    pub fn next_offset(&self) -> i64 {
        self.last_offset().wrapping_add(1)
    }

    /// This header with its length and CRC computed for `body`.
    pub fn sealed(mut self, body: &[u8]) -> BatchHeader {
        let length = i32::try_from(HEADER_BYTES - OVERHEAD_BYTES + body.len());
        self.batch_length = length.expect("a batch is limited below 2 GiB");
        let mut digest = crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi);
        digest.update(&self.encode()[ATTRIBUTES_AT..]);
        digest.update(body);
        self.crc = digest.finalize() as u32;
        self
    }

    /// This header with a new timestamp type and max timestamp. The CRC is stale until
    /// [`BatchHeader::sealed`] is called.
    pub fn stamped(mut self, kind: TimestampType, max_timestamp: i64) -> BatchHeader {
        self.attributes = match kind {
            TimestampType::CreateTime => self.attributes & !LOG_APPEND_TIME,
            TimestampType::LogAppendTime => self.attributes | LOG_APPEND_TIME,
        };
        self.max_timestamp = max_timestamp;
        self
    }

    /// How the records are compressed.
    ///
    /// # Errors
    /// The attributes name an unknown codec.
    #[inline]
    pub fn compression(&self) -> Result<Compression, BatchError> {
        let id = self.attributes & COMPRESSION_MASK;
        Compression::from_id(id).ok_or(BatchError::Compression(id as u8))
    }

    /// Whether this is a control batch, such as a transaction marker, a leader change, or a
    /// snapshot's header or footer.
    #[inline]
    pub fn is_control(&self) -> bool {
        self.attributes & CONTROL != 0
    }

    /// True when the batch belongs to a transaction.
    #[inline]
    pub fn is_transactional(&self) -> bool {
        self.attributes & TRANSACTIONAL != 0
    }

    /// Whether compaction has set the base timestamp to the time after which tombstones may be
    /// removed.
    #[inline]
    pub fn has_delete_horizon(&self) -> bool {
        self.attributes & DELETE_HORIZON != 0
    }

    /// Whether the batch comes from an idempotent or transactional producer.
    #[inline]
    pub fn has_producer_id(&self) -> bool {
        self.producer_id != NO_PRODUCER_ID
    }

    /// Whether the timestamps come from the producer or from the broker.
    #[inline]
    pub fn timestamp_type(&self) -> TimestampType {
        match self.attributes & LOG_APPEND_TIME {
            0 => TimestampType::CreateTime,
            _ => TimestampType::LogAppendTime,
        }
    }
}

/// One complete batch: a header, and a body of exactly the length that the header states.
#[derive(Clone, Copy, Debug)]
pub struct Batch<'a> {
    header: BatchHeader,
    body: &'a [u8],
    /// All that the CRC covers, if the header and the body lie in one piece.
    covered: Option<&'a [u8]>,
}

impl<'a> Batch<'a> {
    /// Parses the batch at the start of `bytes`. Also returns the bytes that follow it.
    ///
    /// # Errors
    /// The header's magic or length is invalid, or `bytes` ends before the batch does.
    #[inline]
    pub fn parse(bytes: &'a [u8]) -> Result<(Batch<'a>, &'a [u8]), BatchError> {
        let header = BatchHeader::parse(bytes)?;
        match bytes.split_at_checked(header.size()) {
            Some((bytes, rest)) => {
                let covered = Some(&bytes[ATTRIBUTES_AT..]);
                Ok((Batch { header, body: &bytes[HEADER_BYTES..], covered }, rest))
            }
            None => Err(BatchError::Truncated { need: header.size(), have: bytes.len() }),
        }
    }

    /// The decoded header.
    #[inline]
    pub fn header(&self) -> &BatchHeader {
        &self.header
    }

    /// Builds a batch from a body and a header that was [`BatchHeader::sealed`] over that body.
    pub fn from_parts(header: BatchHeader, body: &'a [u8]) -> Batch<'a> {
        assert!(header.size() == HEADER_BYTES + body.len(), "the header says how long the body is");
        Batch { header, body, covered: None }
    }

    /// The records' bytes, compressed or not.
    #[inline]
    pub fn body(&self) -> &'a [u8] {
        self.body
    }

    /// Checks the stored CRC against the CRC of the bytes.
    #[inline]
    pub fn verify_crc(&self) -> Result<(), BatchError> {
        let computed = match self.covered {
            Some(bytes) => crc_fast::crc32_iscsi(bytes),
            None => self.header.sealed(self.body).crc,
        };
        if computed == self.header.crc {
            Ok(())
        } else {
            Err(BatchError::Crc { stored: self.header.crc, computed })
        }
    }

    /// An iterator over the records. For a compressed batch it yields a single error.
    pub fn records(&self) -> RecordIter<'a> {
        RecordIter::new(&self.header, self.body())
    }

    /// Validates the framing of every record: lengths are within bounds, offset deltas count up
    /// from 0, and no bytes are left over. The records must not be compressed.
    #[inline]
    pub fn walk(&self) -> Result<WalkSummary, BatchError> {
        walk_records(&self.header, self.body())
    }

    /// Like [`Batch::walk`], but decompresses the records if necessary.
    #[inline]
    pub fn walk_opened(&self, codecs: &mut Codecs) -> Result<WalkSummary, BatchError> {
        match self.header.compression()? {
            Compression::None => self.walk(),
            _ => self.walk_stream(codecs),
        }
    }

    #[cold]
    fn walk_stream(&self, codecs: &mut Codecs) -> Result<WalkSummary, BatchError> {
        let (mut stream, _) = codecs.open(self.header.compression()?, self.body())?;
        walk_whole(&self.header, &mut stream, true, &mut |_| Ok(()))
    }

    /// The first record that is `wanted`, compressed or not. Offset deltas may have gaps.
    ///
    /// # Errors
    /// The records cannot be decompressed, or are malformed.
    pub fn find(
        &self,
        codecs: &mut Codecs,
        mut wanted: impl FnMut(&ScannedRecord) -> bool,
    ) -> Result<Option<ScannedRecord>, BatchError> {
        let (mut stream, _) = codecs.open(self.header.compression()?, self.body())?;
        let until = |seen| wanted(&seen).then_some(seen);
        match walk_stream(&self.header, &mut stream, false, &mut |_| Ok(()), until)? {
            WalkOutcome::Whole(_) => Ok(None),
            WalkOutcome::At(seen) => Ok(Some(seen)),
        }
    }

    /// Validates the records while recompressing them into a body of at most `bytes_max` bytes. The
    /// returned header differs only in its compression, length and CRC. The new body is available
    /// from [`Codecs::body`] until the next batch is processed.
    ///
    /// # Errors
    /// The records are corrupt or too large, or the new body would exceed `bytes_max`.
    pub fn recompress(
        &self,
        codecs: &mut Codecs,
        to: Compression,
        level: i32,
        bytes_max: usize,
    ) -> Result<(WalkSummary, BatchHeader), BatchError> {
        self.rewrite(codecs, to, level, bytes_max, true)
    }

    /// Decompresses the batch. Unlike in [`Batch::recompress`], offset deltas may have gaps, as
    /// compaction leaves them.
    ///
    /// # Errors
    /// The records are corrupt, or too large once decompressed.
    pub fn open(&self, codecs: &mut Codecs, bytes_max: usize) -> Result<BatchHeader, BatchError> {
        match self.rewrite(codecs, Compression::None, -1, bytes_max, false) {
            Err(BatchError::Deflated { .. }) => {
                Err(BatchError::Inflated { bytes_max: bytes_max as u64 })
            }
            opened => opened.map(|(_, header)| header),
        }
    }

    fn rewrite(
        &self,
        codecs: &mut Codecs,
        to: Compression,
        level: i32,
        bytes_max: usize,
        gapless: bool,
    ) -> Result<(WalkSummary, BatchHeader), BatchError> {
        let bytes_max = bytes_max.min(i32::MAX as usize - HEADER_BYTES);
        let (mut stream, deflate) = codecs.open(self.header.compression()?, self.body())?;
        let mut encoder = BatchCompressor::new(deflate, to, level, bytes_max)?;
        let mut tee = |bytes: &[u8]| encoder.put(bytes);
        let summary = walk_whole(&self.header, &mut stream, gapless, &mut tee)?;
        encoder.finish()?;
        let header = BatchHeader {
            attributes: self.header.attributes & !COMPRESSION_MASK | to as i16,
            ..self.header
        };
        Ok((summary, header.sealed(codecs.body())))
    }
}

/// Writes the base offset and leader epoch into a batch's first 16 bytes. Both are outside the CRC.
#[inline]
pub fn encode_offset_and_epoch(first: &mut [u8; 16], base_offset: i64, leader_epoch: i32) {
    first[BASE_OFFSET_AT..LENGTH_AT].copy_from_slice(&base_offset.to_be_bytes());
    first[LEADER_EPOCH_AT..MAGIC_AT].copy_from_slice(&leader_epoch.to_be_bytes());
}
