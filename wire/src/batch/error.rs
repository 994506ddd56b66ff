//! The reasons for which a record batch is refused.

use std::fmt;

/// Why bytes are not a good batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BatchError {
    /// The bytes end before the batch does.
    Truncated {
        /// Bytes that the batch has, as far as is known.
        need: usize,
        /// Bytes that are there.
        have: usize,
    },
    /// Not format 2.
    Magic(i8),
    /// A batch length that cannot hold a header.
    Length(i32),
    /// The bytes are not those that were sent.
    Crc {
        /// In the header.
        stored: u32,
        /// The CRC computed from the bytes.
        computed: u32,
    },
    /// A compression number that is not Kafka's.
    Compression(u8),
    /// The records are compressed, so they cannot be looked at.
    Compressed,
    /// A record is not framed as the format says; the number is its index in the batch.
    Record(u32),
    /// A record's offset delta is not its index.
    OffsetDelta(u32),
    /// A negative count of records.
    RecordsCount(i32),
    /// Bytes follow the last record.
    Trailing(usize),
    /// The records cannot be decompressed; the codec's name.
    Corrupt(&'static str),
    /// The records open to more than a batch may hold.
    Inflated {
        /// The limit, [`super::INFLATED_BYTES_MAX`]. It applies to one batch, and to all batches of
        /// a request together.
        bytes_max: u64,
    },
    /// The records, compressed anew, are larger than they may be.
    Deflated {
        /// The limit that was given.
        bytes_max: usize,
    },
}

impl fmt::Display for BatchError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BatchError::Truncated { need, have } => {
                write!(f, "the batch needs {need} bytes, but only {have} are present")
            }
            BatchError::Magic(magic) => {
                write!(f, "batch format {magic}; only format 2 is accepted")
            }
            BatchError::Length(length) => write!(f, "batch length {length} is invalid"),
            BatchError::Crc { stored, computed } => {
                write!(f, "crc32c is {computed:#010x}, the batch says {stored:#010x}")
            }
            BatchError::Compression(kind) => write!(f, "compression {kind} is not known"),
            BatchError::Compressed => write!(f, "the records are compressed"),
            BatchError::Record(index) => write!(f, "record {index} is malformed"),
            BatchError::OffsetDelta(index) => {
                write!(f, "record {index} has an unexpected offset delta")
            }
            BatchError::RecordsCount(count) => write!(f, "record count {count} is invalid"),
            BatchError::Trailing(bytes) => write!(f, "{bytes} bytes follow the last record"),
            BatchError::Corrupt(codec) => {
                write!(f, "the records cannot be decompressed with {codec}")
            }
            BatchError::Inflated { bytes_max } => {
                write!(f, "the records decompress to more than {bytes_max} bytes")
            }
            BatchError::Deflated { bytes_max } => {
                write!(f, "the recompressed records are larger than {bytes_max} bytes")
            }
        }
    }
}

impl std::error::Error for BatchError {}
