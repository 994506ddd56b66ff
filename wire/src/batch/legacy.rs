//! Recognises messages of formats 0 and 1, which Kafka wrote before 0.11 and, on request, until
//! 3.0 (KIP-724). They are not read, but must not be mistaken for damage.
//!
//! ```text
//! | 0 offset i64 | 8 length i32 | 12 CRC-32 of the rest u32 | 16 magic i8 | 17 attributes .. |
//! ```

use super::{INFLATED_BYTES_MAX, LENGTH_AT, MAGIC_AT};

/// The bytes of a message up to and including its magic.
pub const HEAD_BYTES: usize = MAGIC_AT + 1;
const CRC_AT: usize = 12;
/// The length field of a format 0 message without key and value, in bytes.
const LENGTH_MIN: u64 = 14;

fn word(bytes: &[u8], at: usize) -> Option<u32> {
    bytes.get(at..)?.first_chunk().copied().map(u32::from_be_bytes)
}

/// The total size in bytes of the old message that starts with `head`. Returns `None` unless the
/// magic is 0 or 1 and the length is plausible (at most about 100 MiB).
pub fn size(head: &[u8]) -> Option<usize> {
    let length = u64::from(word(head, LENGTH_AT)?);
    let is_plausible =
        *head.get(MAGIC_AT)? < 2 && (LENGTH_MIN..INFLATED_BYTES_MAX).contains(&length);
    is_plausible.then_some(CRC_AT + length as usize)
}

/// Whether `bytes` are exactly one old message with the right checksum.
pub fn is_message(bytes: &[u8]) -> bool {
    let mut crc = flate2::Crc::new();
    crc.update(bytes.get(MAGIC_AT..).unwrap_or_default());
    size(bytes) == Some(bytes.len()) && word(bytes, CRC_AT) == Some(crc.sum())
}
