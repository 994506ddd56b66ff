//! The primitives of Kafka's encoding: integers, varints, strings, bytes, arrays, tagged fields.
//!
//! ```text
//! classic:   string i16 length, bytes i32 length, array i32 count; length or count -1 is null
//! flexible:  uvarint(length or count + 1), 0 is null; every struct ends in its tagged fields:
//!            uvarint count, then per field: uvarint tag, uvarint size, the bytes; tags ascend
//! ```
//!
//! Invariants: a [`Reader`] never reads beyond its input. Before a count is used, it is compared
//! with the remaining bytes, because an element takes at least 1 byte. Decoding an owned message
//! may allocate at most [`ALLOWANCE_MULTIPLE`] times the input's length, and each allocation is
//! charged to this allowance first. A reader of a request also has a [limit](Reader::limited) that
//! does not grow with the input.

use std::borrow::Cow;

use crate::uuid::Uuid;

/// The memory that decoding may allocate, as a multiple of the input's length. The densest valid
/// message needs 13: an array of 1-letter names, with 24 bytes of memory for 2 on the wire.
pub const ALLOWANCE_MULTIPLE: usize = 16;
/// The bytes that decoding may always allocate, however short the input is.
pub const ALLOWANCE_BYTES_MIN: usize = 16 * 1024;
/// The most array elements and tagged fields in a client's request. That is enough for 100,000
/// partitions of 50,000 topics.
pub const REQUEST_ELEMENTS_MAX: usize = 150_000;
/// The weight of an element: about the bytes of memory that it takes until it is answered.
pub const ELEMENT_WEIGHT: usize = 256;
/// The maximum length of a string in bytes, which is the range of the classic i16 length. Kafka
/// applies the same limit to compact strings.
pub const STRING_BYTES_MAX: usize = i16::MAX as usize;
/// The maximum length in bytes of a 32-bit varint.
pub const VARINT_BYTES_MAX: usize = 5;
/// The maximum length in bytes of a 64-bit varint.
pub const VARLONG_BYTES_MAX: usize = 10;

/// Why bytes cannot be decoded as the expected message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The input ends inside a field.
    #[error("the data ends in the middle of a field")]
    Truncated,
    /// A length or count below -1, or a null length where null is not allowed.
    #[error("length {0} is invalid")]
    Length(i64),
    /// A count of elements that the remaining bytes cannot hold.
    #[error("{count} elements do not fit the remaining {remaining} bytes")]
    Count {
        /// The announced number of elements.
        count: u64,
        /// The number of bytes that remain.
        remaining: usize,
    },
    /// The message would take more memory than its length allows.
    #[error("the message has too many elements for its size")]
    Allowance,
    /// The message exceeds the limit of [`Reader::limited`].
    #[error("the message has more elements than are allowed")]
    TooHeavy,
    /// A varint longer than its type.
    #[error("a varint is longer than its type")]
    Varint,
    /// A string that is not UTF-8.
    #[error("a string is not UTF-8")]
    NotUtf8,
    /// A field is null, but is not nullable in this version.
    #[error("a field is null, which this version does not allow")]
    Null,
    /// Tags are out of order, or a tagged field's size does not match its content.
    #[error("tagged field {0} is out of order or of a wrong size")]
    Tag(u32),
    /// Bytes left over after the message.
    #[error("{0} unexpected bytes follow the message")]
    Trailing(usize),
    /// A record type, or a version of it, that this build does not know.
    #[error("record type {key} version {version} is not known to this build")]
    Unknown {
        /// The record's type.
        key: u32,
        /// The record's version.
        version: i16,
    },
}

/// The result of decoding.
pub type Result<T> = std::result::Result<T, DecodeError>;

/// Decodes the fields of a message in order, from a byte slice.
#[derive(Clone, Debug)]
pub struct Reader<'a> {
    rest: &'a [u8],
    allowance: usize,
    /// The weight that further elements may have together.
    weight_left: usize,
    /// The bytes of the strings that were decoded in the structs around the present position.
    /// `None` if they add no weight.
    pub(crate) name_bytes: Option<u32>,
    /// Whether the decoded value will be dropped, so that its strings and arrays may stay empty.
    pub(crate) is_skipping: bool,
}

macro_rules! fixed {
    ($($(#[$doc:meta])* $name:ident $kind:ty;)*) => {$(
        $(#[$doc])*
        #[inline]
        pub fn $name(&mut self) -> Result<$kind> {
            const BYTES: usize = size_of::<$kind>();
            let split = self.rest.split_first_chunk::<BYTES>();
            let (head, rest) = split.ok_or(DecodeError::Truncated)?;
            self.rest = rest;
            Ok(<$kind>::from_be_bytes(*head))
        }
    )*};
}

impl<'a> Reader<'a> {
    /// Reads from the start of `bytes`.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        let allowance = bytes.len().saturating_mul(ALLOWANCE_MULTIPLE).max(ALLOWANCE_BYTES_MIN);
        Reader {
            rest: bytes,
            allowance,
            weight_left: usize::MAX,
            name_bytes: None,
            is_skipping: false,
        }
    }

    /// Like [`Reader::new`], for a message with at most `elements_max` array elements and tagged
    /// fields. Decoding may allocate at most 2/3 of their weight.
    #[inline]
    pub fn limited(bytes: &'a [u8], elements_max: usize) -> Reader<'a> {
        let input = Reader::new(bytes);
        let weight_left = elements_max * ELEMENT_WEIGHT;
        Reader { allowance: input.allowance.min(weight_left / 3 * 2), weight_left, ..input }
    }

    /// Lets each element weigh at least as much as the strings before it in the structs around it.
    /// A handler may copy or hash a topic's name, for example, once for each of its partitions.
    pub fn weigh_names(&mut self) {
        self.name_bytes = Some(0);
    }

    /// The weight that further elements may have together.
    pub fn weight_left(&self) -> usize {
        self.weight_left
    }

    /// Counts `count` elements against the limit. Call it before reading them.
    ///
    /// # Errors
    /// The elements weigh more than is left of the limit.
    #[inline]
    pub fn weigh(&mut self, count: usize) -> Result<()> {
        // A group id and a topic's name fit into 512 bytes. Further bytes count 4 times.
        let names = self.name_bytes.unwrap_or(0) as usize;
        let each = ELEMENT_WEIGHT.max(names + 3 * names.saturating_sub(512));
        let left = self.weight_left.checked_sub(count.saturating_mul(each));
        self.weight_left = left.ok_or(DecodeError::TooHeavy)?;
        Ok(())
    }

    /// The bytes that have not been read yet.
    #[inline]
    pub fn rest(&self) -> &'a [u8] {
        self.rest
    }

    /// How many bytes have not been read yet.
    #[inline]
    pub fn remaining(&self) -> usize {
        self.rest.len()
    }

    /// Ends the reading. Fails if any bytes remain.
    pub fn finish(self) -> Result<()> {
        if self.rest.is_empty() { Ok(()) } else { Err(DecodeError::Trailing(self.rest.len())) }
    }

    fixed! {
        /// One byte.
        u8 u8;
        /// A signed byte.
        i8 i8;
        /// Two bytes.
        i16 i16;
        /// Two bytes, unsigned.
        u16 u16;
        /// Four bytes.
        i32 i32;
        /// Four bytes, unsigned.
        u32 u32;
        /// Eight bytes.
        i64 i64;
        /// Eight bytes, IEEE 754.
        f64 f64;
    }

    /// One byte; anything but zero is true, as in Kafka.
    ///
    /// # Errors
    /// No byte remains.
    #[inline]
    pub fn bool(&mut self) -> Result<bool> {
        Ok(self.u8()? != 0)
    }

    /// Sixteen bytes.
    ///
    /// # Errors
    /// Fewer than 16 bytes remain.
    #[inline]
    pub fn uuid(&mut self) -> Result<Uuid> {
        let (head, rest) = self.rest.split_first_chunk::<16>().ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(Uuid(*head))
    }

    /// The next `length` bytes, borrowed from the input.
    ///
    /// # Errors
    /// Fewer than `length` bytes remain.
    #[inline]
    pub fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        let (head, rest) = self.rest.split_at_checked(length).ok_or(DecodeError::Truncated)?;
        self.rest = rest;
        Ok(head)
    }

    /// An unsigned varint of at most 32 bits.
    ///
    /// # Errors
    /// The input ends within the varint, or the varint is too long.
    #[inline]
    pub fn uvarint(&mut self) -> Result<u32> {
        match self.rest.split_first() {
            Some((&byte, rest)) if byte < 0x80 => {
                self.rest = rest;
                Ok(u32::from(byte))
            }
            _ => self.uvarint_long(),
        }
    }

    #[cold]
    fn uvarint_long(&mut self) -> Result<u32> {
        let mut value = 0u64;
        for place in 0..VARINT_BYTES_MAX {
            let byte = self.u8()?;
            value |= u64::from(byte & 0x7f) << (7 * place);
            if byte < 0x80 {
                return u32::try_from(value).map_err(|_| DecodeError::Varint);
            }
        }
        Err(DecodeError::Varint)
    }

    /// Reads a length, or `None` for null. A flexible length is stored plus 1. `wide` selects a
    /// classic i32 instead of a classic i16.
    #[inline]
    pub(crate) fn length(&mut self, flexible: bool, wide: bool) -> Result<Option<usize>> {
        let length = match (flexible, wide) {
            (true, _) => i64::from(self.uvarint()?) - 1,
            (false, true) => i64::from(self.i32()?),
            (false, false) => i64::from(self.i16()?),
        };
        match length {
            0.. => Ok(Some(length as usize)),
            -1 => Ok(None),
            _ => Err(DecodeError::Length(length)),
        }
    }

    #[inline]
    fn text_or_null(&mut self, flexible: bool) -> Result<Option<&'a [u8]>> {
        let Some(length) = self.length(flexible, false)? else { return Ok(None) };
        if length > STRING_BYTES_MAX {
            return Err(DecodeError::Length(length as i64));
        }
        self.take(length).map(Some)
    }

    /// A string or null, borrowed from the input.
    ///
    /// # Errors
    /// The length is invalid, or the string is truncated or not UTF-8.
    #[inline]
    pub fn string_or_null(&mut self, flexible: bool) -> Result<Option<&'a str>> {
        let Some(bytes) = self.text_or_null(flexible)? else { return Ok(None) };
        Ok(Some(std::str::from_utf8(bytes).map_err(|_| DecodeError::NotUtf8)?))
    }

    /// Reads a nullable string that is only shown to people. The string is cut at its first invalid
    /// UTF-8 byte.
    ///
    /// # Errors
    /// The length is invalid, or the input ends too early.
    #[inline]
    pub fn words_or_null(&mut self, flexible: bool) -> Result<Option<&'a str>> {
        let bytes = self.text_or_null(flexible)?;
        Ok(bytes.map(|bytes| bytes.utf8_chunks().next().map_or("", |chunk| chunk.valid())))
    }

    /// Reads a nullable string. Invalid UTF-8 is replaced, as Java does.
    ///
    /// # Errors
    /// The length is invalid, or the string is truncated or too long after the replacements.
    pub fn any_string_or_null(&mut self, flexible: bool) -> Result<Option<Cow<'a, str>>> {
        // The strict check is several times faster than the lossy one.
        let read = |bytes| {
            str::from_utf8(bytes).map_or_else(|_| String::from_utf8_lossy(bytes), Cow::Borrowed)
        };
        match self.text_or_null(flexible)?.map(read) {
            // Each invalid byte can become a replacement character of 3 bytes.
            Some(text) if text.len() > STRING_BYTES_MAX => Err(DecodeError::NotUtf8),
            text => Ok(text),
        }
    }

    /// A string, borrowed from the input.
    ///
    /// # Errors
    /// The length is invalid, or the string is null, truncated or not UTF-8.
    #[inline]
    pub fn string(&mut self, flexible: bool) -> Result<&'a str> {
        self.string_or_null(flexible)?.ok_or(DecodeError::Null)
    }

    /// Bytes or records, or null, borrowed from the input.
    ///
    /// # Errors
    /// The length is invalid, or the input ends too early.
    #[inline]
    pub fn bytes_or_null(&mut self, flexible: bool) -> Result<Option<&'a [u8]>> {
        let Some(length) = self.length(flexible, true)? else { return Ok(None) };
        self.take(length).map(Some)
    }

    /// Bytes, borrowed from the input.
    ///
    /// # Errors
    /// The length is invalid or stands for null, or the input ends too early.
    #[inline]
    pub fn bytes(&mut self, flexible: bool) -> Result<&'a [u8]> {
        self.bytes_or_null(flexible)?.ok_or(DecodeError::Null)
    }

    /// The count of an array or null. It never exceeds the bytes that remain.
    ///
    /// # Errors
    /// The count is malformed, or larger than the number of bytes that remain.
    #[inline]
    pub fn count_or_null(&mut self, flexible: bool) -> Result<Option<usize>> {
        let Some(count) = self.length(flexible, true)? else { return Ok(None) };
        if count > self.rest.len() {
            return Err(DecodeError::Count { count: count as u64, remaining: self.rest.len() });
        }
        Ok(Some(count))
    }

    /// The count of an array. It never exceeds the bytes that remain.
    ///
    /// # Errors
    /// The count is null, malformed, or larger than the number of bytes that remain.
    #[inline]
    pub fn count(&mut self, flexible: bool) -> Result<usize> {
        self.count_or_null(flexible)?.ok_or(DecodeError::Null)
    }

    /// Charges `count` elements of `size` bytes to the memory allowance. Call it before allocating
    /// them.
    ///
    /// # Errors
    /// The elements need more than is left of the allowance.
    #[inline]
    pub fn charge(&mut self, count: usize, size: usize) -> Result<()> {
        let bytes = count.saturating_mul(size);
        self.allowance = self.allowance.checked_sub(bytes).ok_or(DecodeError::Allowance)?;
        Ok(())
    }

    /// Reads a struct's tagged fields. `each` gets a tag and a reader over exactly that field, and
    /// returns whether it knows the tag. A known field must be read to its end. An unknown field is
    /// skipped.
    ///
    /// # Errors
    /// The fields are malformed, a known field has bytes left over, or `each` fails.
    #[inline]
    pub fn tags(
        &mut self,
        mut each: impl FnMut(u32, &mut Reader<'a>) -> Result<bool>,
    ) -> Result<()> {
        match self.uvarint()? {
            0 => Ok(()),
            count => self.tags_some(count, &mut each),
        }
    }

    /// This function is not generic, to avoid a copy of its code for each of hundreds of structs.
    fn tags_some(
        &mut self,
        count: u32,
        each: &mut dyn FnMut(u32, &mut Reader<'a>) -> Result<bool>,
    ) -> Result<()> {
        let mut tag_last = None;
        for _ in 0..count {
            self.weigh(1)?;
            let tag = self.uvarint()?;
            if tag_last.is_some_and(|last| tag <= last) {
                return Err(DecodeError::Tag(tag));
            }
            tag_last = Some(tag);
            let size = self.uvarint()? as usize;
            let mut field = Reader { rest: self.take(size)?, ..*self };
            let known = each(tag, &mut field)?;
            if known && field.remaining() != 0 {
                return Err(DecodeError::Tag(tag));
            }
            self.allowance = field.allowance;
            self.weight_left = field.weight_left;
        }
        Ok(())
    }

    /// Skips a struct's tagged fields.
    #[inline]
    pub fn skip_tags(&mut self) -> Result<()> {
        self.tags(|_, _| Ok(false))
    }
}

/// Encodes the fields of a message by appending them to a byte vector.
pub trait Writer {
    /// Appends bytes as they are.
    fn put(&mut self, bytes: &[u8]);

    /// One byte.
    #[inline]
    fn put_i8(&mut self, value: i8) {
        self.put(&value.to_be_bytes());
    }
    /// One byte, 0 or 1.
    #[inline]
    fn put_bool(&mut self, value: bool) {
        self.put(&[u8::from(value)]);
    }
    /// Two bytes.
    #[inline]
    fn put_i16(&mut self, value: i16) {
        self.put(&value.to_be_bytes());
    }
    /// Two bytes, unsigned.
    #[inline]
    fn put_u16(&mut self, value: u16) {
        self.put(&value.to_be_bytes());
    }
    /// Four bytes.
    #[inline]
    fn put_i32(&mut self, value: i32) {
        self.put(&value.to_be_bytes());
    }
    /// Eight bytes.
    #[inline]
    fn put_i64(&mut self, value: i64) {
        self.put(&value.to_be_bytes());
    }
    /// Eight bytes, IEEE 754.
    #[inline]
    fn put_f64(&mut self, value: f64) {
        self.put(&value.to_be_bytes());
    }
    /// Sixteen bytes.
    #[inline]
    fn put_uuid(&mut self, value: Uuid) {
        self.put(&value.0);
    }

    /// An unsigned varint.
    #[inline]
    fn put_uvarint(&mut self, value: u32) {
        self.put_uvarlong(u64::from(value));
    }

    /// An unsigned varint of up to 64 bits.
    #[inline]
    fn put_uvarlong(&mut self, mut value: u64) {
        // Most lengths have one byte, and a copy of a fixed size needs no call.
        if value < 0x80 {
            return self.put(&[value as u8]);
        }
        let mut bytes = [0u8; VARLONG_BYTES_MAX];
        let mut length = 0;
        while value >= 0x80 {
            bytes[length] = value as u8 | 0x80;
            value >>= 7;
            length += 1;
        }
        bytes[length] = value as u8;
        self.put(&bytes[..=length]);
    }

    /// A signed varint (zigzag), as inside records.
    #[inline]
    fn put_varint(&mut self, value: i32) {
        self.put_uvarint((value << 1 ^ value >> 31) as u32);
    }

    /// A signed varint of up to 64 bits (zigzag), as inside records.
    #[inline]
    fn put_varlong(&mut self, value: i64) {
        self.put_uvarlong((value << 1 ^ value >> 63) as u64);
    }

    /// Writes a length or count, or null. `wide` selects a classic i32 instead of a classic i16.
    #[inline]
    fn put_length(&mut self, flexible: bool, wide: bool, length: Option<usize>) {
        const FITS: &str = "the caller keeps lengths within the protocol's";
        match (flexible, wide, length) {
            (true, _, None) => self.put_uvarint(0),
            (true, _, Some(length)) => {
                let length = i32::try_from(length).expect(FITS);
                self.put_uvarint(length as u32 + 1);
            }
            (false, true, None) => self.put_i32(-1),
            (false, true, Some(length)) => self.put_i32(i32::try_from(length).expect(FITS)),
            (false, false, None) => self.put_i16(-1),
            (false, false, Some(length)) => self.put_i16(i16::try_from(length).expect(FITS)),
        }
    }

    /// The count of an array, or null.
    #[inline]
    fn put_count(&mut self, flexible: bool, count: Option<usize>) {
        self.put_length(flexible, true, count);
    }

    /// Writes a string or null. The string is cut at a character boundary to at most
    /// [`STRING_BYTES_MAX`], because an error message may quote a client's input, and its length
    /// must not break the broker or its clients.
    #[inline]
    fn put_string(&mut self, flexible: bool, value: Option<&str>) {
        let value = value.map(|text| crate::text::prefix(text, STRING_BYTES_MAX));
        self.put_length(flexible, false, value.map(str::len));
        self.put(value.unwrap_or_default().as_bytes());
    }

    /// Writes a tagged field's size and content.
    #[inline]
    fn put_bytes_sized(&mut self, content: &[u8]) {
        self.put_uvarint(u32::try_from(content.len()).expect("a tagged field is small"));
        self.put(content);
    }

    /// Bytes or records, or null.
    #[inline]
    fn put_bytes(&mut self, flexible: bool, value: Option<&[u8]>) {
        self.put_length(flexible, true, value.map(<[u8]>::len));
        self.put(value.unwrap_or_default());
    }
}

impl Writer for Vec<u8> {
    #[inline]
    fn put(&mut self, bytes: &[u8]) {
        self.extend_from_slice(bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn varints_round_trip_at_every_width() {
        for shift in 0..32 {
            for value in [(1u32 << shift) - 1, 1 << shift, u32::MAX >> shift] {
                let mut out = Vec::new();
                out.put_uvarint(value);
                let mut input = Reader::new(&out);
                assert_eq!(input.uvarint(), Ok(value));
                assert_eq!(input.finish(), Ok(()));
            }
        }
    }

    #[test]
    fn a_varint_ends_within_its_type() {
        assert_eq!(Reader::new(&[0xff; 4]).uvarint(), Err(DecodeError::Truncated));
        assert_eq!(Reader::new(&[0xff; 9]).uvarint(), Err(DecodeError::Varint));
        assert_eq!(Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x0f]).uvarint(), Ok(u32::MAX));
        assert_eq!(
            Reader::new(&[0xff, 0xff, 0xff, 0xff, 0x10]).uvarint(),
            Err(DecodeError::Varint)
        );
    }

    #[test]
    fn lengths_and_counts_are_checked_first() {
        assert_eq!(Reader::new(&[0, 3, b'a', b'b']).string(false), Err(DecodeError::Truncated));
        assert_eq!(Reader::new(&[0xff, 0xfe]).string(false), Err(DecodeError::Length(-2)));
        assert_eq!(Reader::new(&[0xff, 0xff]).string(false), Err(DecodeError::Null));
        assert_eq!(Reader::new(&[3, 0xff, 0xfe]).string(true), Err(DecodeError::NotUtf8));
        let count = DecodeError::Count { count: 0x7fff_ffff, remaining: 1 };
        assert_eq!(Reader::new(&[0x7f, 0xff, 0xff, 0xff, 0]).count(false), Err(count));
    }

    #[test]
    fn strings_are_cut_between_characters() {
        let check = |text: String, bytes: usize| {
            for flexible in [false, true] {
                let mut out = Vec::new();
                out.put_string(flexible, Some(&text));
                assert_eq!(Reader::new(&out).string(flexible).map(str::len), Ok(bytes));
            }
        };
        // Kafka cannot read a longer one, whatever its length could say.
        let mut long = Vec::new();
        long.put_bytes(true, Some(&[b'a'; STRING_BYTES_MAX + 1]));
        let refused = Err(DecodeError::Length(STRING_BYTES_MAX as i64 + 1));
        assert_eq!(Reader::new(&long).string(true), refused);
        check("a".repeat(STRING_BYTES_MAX), STRING_BYTES_MAX);
        check("a".repeat(STRING_BYTES_MAX + 9), STRING_BYTES_MAX);
        check("é".repeat(STRING_BYTES_MAX), STRING_BYTES_MAX - 1);
    }

    #[test]
    fn the_allowance_is_spent_once() {
        let bytes = [0u8; 4096];
        let mut input = Reader::new(&bytes);
        assert_eq!(input.charge(4096, ALLOWANCE_MULTIPLE), Ok(()));
        assert_eq!(input.charge(1, 1), Err(DecodeError::Allowance));
        assert_eq!(Reader::new(&bytes).charge(usize::MAX, 2), Err(DecodeError::Allowance));
    }

    #[test]
    fn tags_ascend_and_are_read_whole() {
        let seen = |bytes: &[u8]| {
            let mut seen = Vec::new();
            let result = Reader::new(bytes).tags(|tag, field| {
                seen.push(tag);
                Ok(tag == 1 && field.i8().is_ok())
            });
            result.map(|()| seen)
        };
        assert_eq!(seen(&[0]), Ok(vec![]));
        assert_eq!(seen(&[2, 0, 2, 9, 9, 1, 1, 7]), Ok(vec![0, 1]));
        assert_eq!(seen(&[2, 1, 1, 7, 0, 0]), Err(DecodeError::Tag(0)));
        assert_eq!(seen(&[2, 1, 1, 7, 1, 1, 7]), Err(DecodeError::Tag(1)));
        assert_eq!(seen(&[1, 1, 2, 7, 7]), Err(DecodeError::Tag(1)));
        assert_eq!(seen(&[1, 5, 9, 7]), Err(DecodeError::Truncated));
    }
}
