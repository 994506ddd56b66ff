//! What a parent and its child send each other: a line of JSON, and then an attachment of bytes.
//! The line is an array of the content and the attachment's length.

use std::io::{self, BufRead, Read, Write};

use serde::Serialize;
use serde::de::DeserializeOwned;

pub(crate) fn write(
    out: &mut impl Write,
    content: &impl Serialize,
    attachment: &[u8],
) -> io::Result<()> {
    let mut line = serde_json::to_vec(&(content, attachment.len()))?;
    line.push(b'\n');
    out.write_all(&line)?;
    out.write_all(attachment)?;
    out.flush()
}

/// Reads a frame of at most `bytes_max` bytes. Returns its content, and replaces `attachment`.
pub(crate) fn read<T: DeserializeOwned>(
    input: &mut impl BufRead,
    bytes_max: u64,
    attachment: &mut Vec<u8>,
) -> io::Result<T> {
    let mut frame = input.take(bytes_max);
    let mut line = Vec::new();
    frame.read_until(b'\n', &mut line)?;
    let (content, length): (T, u64) = serde_json::from_slice(&line)?;
    if length > frame.limit() {
        return Err(io::ErrorKind::FileTooLarge.into());
    }
    attachment.resize(length as usize, 0);
    frame.read_exact(attachment)?;
    Ok(content)
}
