//! Reads the fields of a response while it arrives.

use std::io::{self, BufRead, Read};

/// The error for bytes that are not what the protocol demands.
pub(crate) fn invalid_data(why: impl ToString) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why.to_string())
}

/// Reads exactly `N` bytes.
pub(crate) fn array<const N: usize>(input: &mut dyn Read) -> io::Result<[u8; N]> {
    let mut bytes = [0; N];
    input.read_exact(&mut bytes).map(|()| bytes)
}

/// Passes over exactly `bytes` bytes, without keeping them.
pub(crate) fn skip(input: &mut dyn BufRead, bytes: u64) -> io::Result<()> {
    read_pieces(input, bytes, |_| {})
}

/// Reads exactly `bytes` bytes, and passes them to `each` in the pieces in which they arrive.
pub(crate) fn read_pieces(
    input: &mut dyn BufRead,
    mut bytes: u64,
    mut each: impl FnMut(&[u8]),
) -> io::Result<()> {
    while bytes > 0 {
        let found = match input.fill_buf() {
            Ok([]) => return Err(io::ErrorKind::UnexpectedEof.into()),
            Ok(found) => found,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let count = bytes.min(found.len() as u64);
        each(&found[..count as usize]);
        input.consume(count as usize);
        bytes -= count;
    }
    Ok(())
}
