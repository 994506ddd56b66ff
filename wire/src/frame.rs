//! The frame: a 4-byte size, then that many bytes of header and body.
//!
//! ```text
//! | 0 size i32 | 4 header | .. body |          size counts what follows it
//! ```
//!
//! Invariant: a frame's size is checked against the receiver's maximum before the receiver waits
//! for the frame or reserves memory for it.

use std::fmt;

use crate::codec::Writer;

/// The length of the size prefix in bytes.
pub const SIZE_BYTES: usize = size_of::<i32>();
/// The default maximum size of a frame in bytes: Kafka's default `socket.request.max.bytes`.
pub const FRAME_BYTES_MAX: u32 = 100 * 1024 * 1024;

/// The largest size in bytes that the size prefix can express. The prefix itself is not counted.
pub const SIZE_MAX: usize = i32::MAX as usize;

/// An invalid frame size. The peer does not speak Kafka or sends too much, so the connection must
/// be closed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameError {
    /// A negative size.
    Negative(i32),
    /// The size exceeds the receiver's maximum.
    TooLarge {
        /// The announced size.
        size: u32,
        /// The receiver's maximum.
        max: u32,
    },
}

impl fmt::Display for FrameError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            FrameError::Negative(size) => write!(f, "frame size {size} is negative"),
            // A TLS handshake begins with the bytes 22 and 3.
            FrameError::TooLarge { size, .. } if size >> 16 == 0x1603 => {
                f.write_str("the peer speaks TLS, but this side does not expect it")
            }
            FrameError::TooLarge { size, max } => {
                write!(f, "a frame of {size} bytes exceeds socket.request.max.bytes = {max}")
            }
        }
    }
}

impl std::error::Error for FrameError {}

/// The length of the whole frame in bytes, including the size prefix. Returns `None` until `head`
/// holds the complete prefix.
///
/// # Errors
/// The size is negative, or larger than `max`.
#[inline]
pub fn frame_size(head: &[u8], max: u32) -> Result<Option<usize>, FrameError> {
    let Some(size) = head.first_chunk::<SIZE_BYTES>() else { return Ok(None) };
    let size = i32::from_be_bytes(*size);
    match u32::try_from(size) {
        Err(_) => Err(FrameError::Negative(size)),
        Ok(size) if size > max => Err(FrameError::TooLarge { size, max }),
        Ok(size) => Ok(Some(SIZE_BYTES + size as usize)),
    }
}

/// Reserves the size prefix at the end of `out`. Pass the returned position to [`end`].
pub fn begin(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.put_i32(0);
    start
}

/// Fills in the size of the frame that begins at `start` and ends where `out` ends. `outside_bytes`
/// counts the frame's record slices, which are not in `out` but are sent between its bytes. Panics
/// if the size exceeds [`SIZE_MAX`], so the caller must check first if it can.
pub fn end(out: &mut [u8], start: usize, outside_bytes: usize) {
    let size = out.len() - start - SIZE_BYTES + outside_bytes;
    let size = i32::try_from(size).expect("an answer is limited below 2 GiB");
    out[start..start + SIZE_BYTES].copy_from_slice(&size.to_be_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn size_is_known_after_four_bytes_and_bounded() {
        assert_eq!(frame_size(&[], 10), Ok(None));
        assert_eq!(frame_size(&[0, 0, 0], 10), Ok(None));
        assert_eq!(frame_size(&[0, 0, 0, 10, 1], 10), Ok(Some(14)));
        assert_eq!(frame_size(&[0, 0, 0, 11], 10), Err(FrameError::TooLarge { size: 11, max: 10 }));
        assert_eq!(frame_size(&[0xff; 4], 10), Err(FrameError::Negative(-1)));
    }

    #[test]
    fn the_size_counts_slices_too() {
        let mut out = vec![9];
        let start = begin(&mut out);
        out.extend_from_slice(b"abc");
        end(&mut out, start, 7);
        assert_eq!(out, [9, 0, 0, 0, 10, b'a', b'b', b'c']);
    }
}
