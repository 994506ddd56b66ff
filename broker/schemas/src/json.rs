//! Writes decoded data as one line of JSON, with limits on its size and its depth. The decoders
//! work while they write, so these limits also stop them.

use std::io::{self, Write};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde::Serialize;
use serde::de::IgnoredAny;
use serde_json::Serializer;
use serde_json::ser::Formatter;
use serde_transcode::Transcoder;

/// The most bytes of JSON for one payload.
const BYTES_MAX: usize = 4 << 20;
/// The most objects and arrays around a value.
const DEPTH_MAX: usize = 64;

/// The JSON of `value`. Bytes become Base64, as in Protobuf's JSON mapping.
pub(crate) fn write(value: &impl Serialize) -> serde_json::Result<String> {
    let mut serializer =
        Serializer::with_formatter(BoundedBuffer::default(), DepthLimit::default());
    value.serialize(&mut serializer)?;
    Ok(String::from_utf8_lossy(&serializer.into_inner().0).into_owned())
}

/// Checks that `data` is JSON, and returns it on one line. Numbers keep all their digits.
pub(crate) fn compact(data: &[u8]) -> serde_json::Result<String> {
    serde_json::from_slice::<IgnoredAny>(data)?;
    check_limits(data)?;
    // In valid JSON, these characters occur only between the tokens.
    Ok(String::from_utf8_lossy(data).replace(['\n', '\r', '\t'], " "))
}

/// Fails if the JSON in `data` is too large or too deeply nested.
fn check_limits(data: &[u8]) -> serde_json::Result<()> {
    write(&Transcoder::new(&mut serde_json::Deserializer::from_slice(data)))?;
    Ok(())
}

#[derive(Default)]
struct BoundedBuffer(Vec<u8>);

impl Write for BoundedBuffer {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if self.0.len() + bytes.len() <= BYTES_MAX {
            self.0.write(bytes)
        } else {
            Err(io::Error::other("it has more than 4 MiB as JSON"))
        }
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
        if self.depth <= DEPTH_MAX {
            out.write_all(bracket)
        } else {
            Err(io::Error::other(format!("it is nested more than {DEPTH_MAX} deep")))
        }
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
