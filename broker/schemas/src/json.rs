//! Writes decoded data as one line of JSON, with limits on its size and its depth. The decoders
//! work while they write, so these limits also stop them.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::Serializer;
use serde_json::ser::Formatter;

use crate::format::InvalidInput;
use crate::tree::depth_of;

/// The most bytes of JSON for one payload.
const BYTES_MAX: usize = 4 << 20;
/// The most objects and arrays around a value.
const DEPTH_MAX: usize = 64;

/// Appends the JSON of `value` to `out`. Bytes become Base64, as in Protobuf's JSON mapping.
pub(crate) fn append(out: &mut Vec<u8>, value: &impl Serialize) -> serde_json::Result<()> {
    let buffer = BoundedBuffer { length_max: out.len() + BYTES_MAX, out };
    value.serialize(&mut Serializer::with_formatter(buffer, DepthLimit::default()))
}

/// Checks that `data` is JSON, and appends it to `out` on one line. Numbers keep all their digits.
pub(crate) fn append_on_one_line(data: &[u8], out: &mut Vec<u8>) -> Result<(), InvalidInput> {
    serde_json::from_str::<IgnoredAny>(str::from_utf8(data).map_err(InvalidInput::new)?)?;
    check_limits(data)?;
    // In valid JSON, control characters occur only as white space between the tokens.
    out.extend(data.iter().map(|byte| b' '.max(*byte)));
    Ok(())
}

/// Fails if the JSON in `data` is too large or too deeply nested.
pub(crate) fn check_limits(data: &[u8]) -> Result<(), InvalidInput> {
    if data.len() > BYTES_MAX {
        return Err(InvalidInput::new(too_large()));
    }
    // Counting the brackets is much faster than following the strings, and it is usually enough.
    let brackets = data.iter().filter(|byte| matches!(byte, b'{' | b'[')).count();
    if brackets > DEPTH_MAX && depth_of(data) > DEPTH_MAX {
        return Err(InvalidInput::new(too_deep()));
    }
    Ok(())
}

fn too_large() -> io::Error {
    io::Error::other(format!("it has more than {} MiB as JSON", BYTES_MAX >> 20))
}

fn too_deep() -> io::Error {
    io::Error::other(format!("it is nested more than {DEPTH_MAX} deep"))
}

struct BoundedBuffer<'a> {
    out: &'a mut Vec<u8>,
    length_max: usize,
}

impl Write for BoundedBuffer<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.write_all(bytes).map(|()| bytes.len())
    }

    #[inline]
    fn write_all(&mut self, bytes: &[u8]) -> io::Result<()> {
        if self.out.len() + bytes.len() > self.length_max {
            return Err(too_large());
        }
        self.out.extend_from_slice(bytes);
        Ok(())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

#[derive(Default)]
struct DepthLimit {
    depth: usize,
}

impl DepthLimit {
    fn open<W: ?Sized + Write>(&mut self, out: &mut W, bracket: &[u8]) -> io::Result<()> {
        self.depth += 1;
        if self.depth <= DEPTH_MAX { out.write_all(bracket) } else { Err(too_deep()) }
    }

    fn close<W: ?Sized + Write>(&mut self, out: &mut W, bracket: &[u8]) -> io::Result<()> {
        self.depth -= 1;
        out.write_all(bracket)
    }
}

impl Formatter for DepthLimit {
    fn begin_object<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.open(out, b"{")
    }

    fn end_object<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.close(out, b"}")
    }

    fn begin_array<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.open(out, b"[")
    }

    fn end_array<W: ?Sized + Write>(&mut self, out: &mut W) -> io::Result<()> {
        self.close(out, b"]")
    }

    fn write_byte_array<W: ?Sized + Write>(&mut self, out: &mut W, bytes: &[u8]) -> io::Result<()> {
        write!(out, "\"{}\"", STANDARD.encode(bytes))
    }
}
