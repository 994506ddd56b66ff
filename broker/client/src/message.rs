//! A message as a reader gets it, and how it is read from a batch without holding all its bytes.

use std::io::{self, BufRead, Read};

use ringlog_wire::batch::{BatchHeader, TimestampType};
use ringlog_wire::codec::VARLONG_BYTES_MAX;
use serde::ser::{SerializeMap, Serializer};
use serde::{Deserialize, Serialize};

use crate::reading::{array, invalid_data, read_pieces, skip};

/// The most headers that are kept of one message. An empty header takes 2 bytes in a batch, but
/// about 30 times as much in memory.
const HEADERS_MAX: usize = 1000;

/// A message in a partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Message {
    /// The partition's index.
    pub partition: i32,
    /// The message's offset.
    pub offset: i64,
    /// The time in milliseconds since 1970, from the producer or from the broker.
    pub timestamp: i64,
    /// Whether that time is from the broker.
    #[serde(skip)]
    pub has_append_time: bool,
    /// The key, unless it is null.
    pub key: Option<Payload>,
    /// The value, unless the message is a tombstone.
    pub value: Option<Payload>,
    /// The headers, in their order.
    pub headers: Vec<Header>,
    /// How many further headers were left out, because of their size or their number.
    pub headers_omitted: usize,
    /// If this is set, the message only stands for messages that cannot be read, and this is why.
    pub problem: Option<String>,
    /// Set if a reader with `read_committed` would not get this message.
    pub transaction: Option<UncommittedReason>,
}

impl Message {
    /// The key, the value and the values of the headers, unless they are null.
    pub fn payloads(&self) -> impl Iterator<Item = &Payload> {
        let of_headers = self.headers.iter().flat_map(|header| &header.value);
        self.key.iter().chain(&self.value).chain(of_headers)
    }
}

/// Why a message of a transaction does not count as committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum UncommittedReason {
    /// Its transaction was aborted.
    Aborted,
    /// Its transaction is open, or an earlier one is, so that the broker does not tell the outcome.
    Undecided,
}

impl UncommittedReason {
    /// The word for people.
    pub fn name(self) -> &'static str {
        match self {
            UncommittedReason::Aborted => "aborted",
            UncommittedReason::Undecided => "undecided",
        }
    }
}

/// A header of a message.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Header {
    /// The name. Bytes that are not UTF-8 are replaced.
    pub name: String,
    /// The value, unless it is null.
    pub value: Option<Payload>,
}

/// A key or a value, or its beginning. It is serialized as `size`, `is_cut`, and `text` or `hex`.
/// If a schema was tried, it also has `schema` or `problem`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Payload {
    /// The bytes, up to the reader's limit.
    pub bytes: Vec<u8>,
    /// The size in bytes before the cut.
    pub size: usize,
    /// What the schema that the bytes name has made of them, or why it has failed. The crate
    /// `ringlog-schemas` sets this.
    pub decoded: Option<Result<DecodedPayload, UndecodablePayload>>,
}

/// A payload that was decoded with its schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DecodedPayload {
    /// Names the schema, such as `Avro schema 12`.
    pub schema: String,
    /// The content as one line of JSON.
    pub json: String,
}

/// Why the schema that a payload names cannot decode it. The text is shown beside the payload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct UndecodablePayload(pub String);

impl Payload {
    /// Whether bytes are missing at the end.
    pub fn is_cut(&self) -> bool {
        self.bytes.len() < self.size
    }

    /// The bytes as text, if they are UTF-8. A character that the cut has split is left out.
    pub fn text(&self) -> Option<&str> {
        match str::from_utf8(&self.bytes) {
            Err(error) if self.is_cut() && error.error_len().is_none() => {
                str::from_utf8(&self.bytes[..error.valid_up_to()]).ok()
            }
            text => text.ok(),
        }
    }

    /// The payload for people: its decoded form, or else its text. `None` means that it is binary,
    /// which also holds for UTF-8 with control characters other than white space.
    pub fn readable(&self) -> Option<&str> {
        let is_binary = |it: char| it.is_control() && !it.is_whitespace();
        match &self.decoded {
            Some(decoded) => decoded.as_ref().ok().map(|it| it.json.as_str()),
            None => self.text().filter(|text| !text.contains(is_binary)),
        }
    }

    /// The bytes as 2 hexadecimal digits each.
    pub fn hex(&self) -> String {
        hex::encode(&self.bytes)
    }
}

impl Serialize for Payload {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        let mut map = serializer.serialize_map(None)?;
        map.serialize_entry("size", &self.size)?;
        map.serialize_entry("is_cut", &self.is_cut())?;
        match &self.decoded {
            Some(Ok(decoded)) => map.serialize_entry("schema", &decoded.schema)?,
            Some(Err(why)) => map.serialize_entry("problem", why)?,
            None => {}
        }
        match self.readable() {
            Some(text) => map.serialize_entry("text", text)?,
            None => map.serialize_entry("hex", &self.hex())?,
        }
        map.end()
    }
}

impl Message {
    /// Reads the next record of `batch` from its decompressed bytes. The key, the value, and all
    /// headers together, are each cut to `bytes_max` bytes.
    pub(crate) fn read(
        input: &mut dyn BufRead,
        partition: i32,
        batch: &BatchHeader,
        bytes_max: usize,
    ) -> io::Result<Message> {
        let size = length(input)?.ok_or_else(malformed)?;
        let mut input = input.take(size as u64);
        let record = &mut input;
        // The attributes have no meaning.
        skip(record, 1)?;
        let timestamp_delta = varint(record)?;
        let offset_delta = varint(record)?;
        if !(0..=i64::from(batch.last_offset_delta)).contains(&offset_delta) {
            return Err(malformed());
        }
        let mut message = Message {
            partition,
            offset: batch.base_offset.wrapping_add(offset_delta),
            timestamp: match batch.timestamp_type() {
                TimestampType::CreateTime => batch.base_timestamp.wrapping_add(timestamp_delta),
                TimestampType::LogAppendTime => batch.max_timestamp,
            },
            has_append_time: matches!(batch.timestamp_type(), TimestampType::LogAppendTime),
            key: payload(record, bytes_max)?,
            value: payload(record, bytes_max)?,
            ..Message::default()
        };
        let count = length(record)?.ok_or_else(malformed)?;
        let mut available = bytes_max;
        while message.headers.len() < count.min(HEADERS_MAX) {
            let name = payload(record, available)?.ok_or_else(malformed)?;
            if name.is_cut() {
                break;
            }
            let value = payload(record, available - name.size)?;
            available -= name.size + value.as_ref().map_or(0, |value| value.bytes.len());
            let name = String::from_utf8_lossy(&name.bytes).into_owned();
            message.headers.push(Header { name, value });
        }
        message.headers_omitted = count - message.headers.len();
        let left = record.limit();
        skip(record, left).map(|()| message)
    }
}

fn malformed() -> io::Error {
    invalid_data("a record is malformed")
}

/// Reads a zigzag varint of up to 64 bits.
fn varint(input: &mut dyn BufRead) -> io::Result<i64> {
    let mut raw = 0u64;
    for place in 0..VARLONG_BYTES_MAX {
        let [byte] = array(input)?;
        raw |= u64::from(byte & 0x7f) << (7 * place);
        if byte < 0x80 {
            return Ok((raw >> 1) as i64 ^ -((raw & 1) as i64));
        }
    }
    Err(malformed())
}

/// Reads a length or a count. `None` stands for null.
fn length(input: &mut dyn BufRead) -> io::Result<Option<usize>> {
    match varint(input)? {
        -1 => Ok(None),
        length => usize::try_from(length).map(Some).map_err(|_| malformed()),
    }
}

fn payload(input: &mut dyn BufRead, bytes_max: usize) -> io::Result<Option<Payload>> {
    let Some(size) = length(input)? else { return Ok(None) };
    let bytes = prefix(input, size, bytes_max)?;
    Ok(Some(Payload { bytes, size, decoded: None }))
}

/// Reads `size` bytes and keeps the first `bytes_max`. It allocates only for bytes that arrive.
pub(crate) fn prefix(
    input: &mut dyn BufRead,
    size: usize,
    bytes_max: usize,
) -> io::Result<Vec<u8>> {
    let mut bytes = Vec::new();
    read_pieces(input, size.min(bytes_max) as u64, |piece| bytes.extend_from_slice(piece))?;
    skip(input, (size - bytes.len()) as u64).map(|()| bytes)
}
