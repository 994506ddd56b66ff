//! Rewrites a batch with the records that compaction keeps.
//!
//! Invariant: the batch's offset range, leader epoch, producer and sequence numbers stay, as do
//! each record's offset and timestamp.

use super::builder::{bytes_length, length, put_bytes, varint_length};
use super::deflate::BatchCompressor;
use super::{BatchError, BatchHeader, Codecs, Compression, Record, TimestampType};
use super::{COMPRESSION_MASK, DELETE_HORIZON, HEADER_BYTES};
use crate::codec::Writer;

/// Records are handed to the compressor in pieces of about this many bytes.
const PIECE_BYTES: usize = 32 << 10;

impl BatchHeader {
    /// When this batch's tombstones or marker may be removed, in milliseconds since 1970 (KIP-534).
    pub fn delete_horizon(&self) -> Option<i64> {
        self.has_delete_horizon().then_some(self.base_timestamp)
    }

    /// The timestamp that consumers see for a record of this batch.
    pub fn timestamp_of(&self, record: &Record<'_>) -> i64 {
        match self.timestamp_type() {
            TimestampType::CreateTime => self.base_timestamp.wrapping_add(record.timestamp_delta),
            TimestampType::LogAppendTime => self.max_timestamp,
        }
    }

    /// The header of this batch with all records removed. The new batch has no body.
    pub fn emptied(&self) -> BatchHeader {
        let attributes = self.attributes & !(COMPRESSION_MASK | DELETE_HORIZON);
        BatchHeader { attributes, base_timestamp: -1, records_count: 0, ..*self }.sealed(&[])
    }

    /// Rewrites this batch with only `records`, compressed with the batch's codec at the default
    /// level. Returns the new header. The new body is [`Codecs::body`].
    ///
    /// # Errors
    /// The codec is unknown, or the body would be 2 GiB or more.
    pub fn with_records<'a>(
        &self,
        records: impl Iterator<Item = Record<'a>>,
        delete_horizon: Option<i64>,
        codecs: &mut Codecs,
    ) -> Result<BatchHeader, BatchError> {
        let codec = self.compression()?;
        let default_level = if codec == Compression::Zstd { 3 } else { -1 };
        let bytes_max = i32::MAX as usize - HEADER_BYTES;
        let mut encoder =
            BatchCompressor::new(&mut codecs.deflate, codec, default_level, bytes_max)?;
        let mut header = BatchHeader { records_count: 0, max_timestamp: -1, ..*self };
        let mut base_timestamp = delete_horizon;
        let mut piece = Vec::new();
        for record in records {
            let timestamp = self.timestamp_of(&record);
            let timestamp_delta = timestamp.wrapping_sub(*base_timestamp.get_or_insert(timestamp));
            put_record(&mut piece, &Record { timestamp_delta, ..record });
            header.records_count += 1;
            header.max_timestamp = header.max_timestamp.max(timestamp);
            if piece.len() >= PIECE_BYTES {
                encoder.put(&piece)?;
                piece.clear();
            }
        }
        encoder.put(&piece)?;
        encoder.finish()?;
        header.base_timestamp = base_timestamp.unwrap_or(-1);
        header.attributes &= !DELETE_HORIZON;
        header.attributes |= delete_horizon.map_or(0, |_| DELETE_HORIZON);
        Ok(header.sealed(codecs.body()))
    }
}

fn put_record(out: &mut Vec<u8>, record: &Record<'_>) {
    let bytes = size_of::<i8>()
        + varint_length(record.timestamp_delta)
        + varint_length(record.offset_delta.into())
        + bytes_length(record.key)
        + bytes_length(record.value)
        + varint_length(record.headers_count.into())
        + record.headers.len();
    out.put_varint(length(bytes));
    out.put_i8(0);
    out.put_varlong(record.timestamp_delta);
    out.put_varint(record.offset_delta);
    put_bytes(out, record.key);
    put_bytes(out, record.value);
    out.put_varint(length(record.headers_count as usize));
    out.put(record.headers);
}
