//! The reasons for which a record batch is refused.

/// Why bytes are not a good batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BatchError {
    /// The bytes end before the batch does.
    #[error("the batch needs {need} bytes, but only {have} are present")]
    Truncated {
        /// Bytes that the batch has, as far as is known.
        need: usize,
        /// Bytes that are there.
        have: usize,
    },
    /// Not format 2.
    #[error("batch format {0}; only format 2 is accepted")]
    Magic(i8),
    /// A batch length that cannot hold a header.
    #[error("batch length {0} is invalid")]
    Length(i32),
    /// The bytes are not those that were sent.
    #[error("crc32c is {computed:#010x}, the batch says {stored:#010x}")]
    Crc {
        /// In the header.
        stored: u32,
        /// The CRC computed from the bytes.
        computed: u32,
    },
    /// A compression number that is not Kafka's.
    #[error("compression {0} is not known")]
    Compression(u8),
    /// The records are compressed, so they cannot be looked at.
    #[error("the records are compressed")]
    Compressed,
    /// A record is not framed as the format says; the number is its index in the batch.
    #[error("record {0} is malformed")]
    Record(u32),
    /// A record's offset delta is not its index.
    #[error("record {0} has an unexpected offset delta")]
    OffsetDelta(u32),
    /// A negative count of records.
    #[error("record count {0} is invalid")]
    RecordsCount(i32),
    /// Bytes follow the last record.
    #[error("{0} bytes follow the last record")]
    Trailing(usize),
    /// The records cannot be decompressed; the codec's name.
    #[error("the records cannot be decompressed with {0}")]
    Corrupt(&'static str),
    /// The records open to more than a batch may hold.
    #[error("the records decompress to more than {bytes_max} bytes")]
    Inflated {
        /// The limit for one batch.
        bytes_max: u64,
    },
    /// The records, compressed anew, are larger than they may be.
    #[error("the recompressed records are larger than {bytes_max} bytes")]
    Deflated {
        /// The limit that was given.
        bytes_max: usize,
    },
}
