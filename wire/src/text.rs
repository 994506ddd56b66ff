//! Reads the text that people have saved, and shortens text that may have characters of several
//! bytes.
//!
//! Slicing a string at a byte that lies inside a character panics, and clients choose most of the
//! names that a broker handles. So the lints forbid `&text[..n]` and its relatives.

use std::io::{self, Read};

use encoding_rs_io::DecodeReaderBytesBuilder;

/// Reads a text file. Every file that a person writes for Ringlog goes through this function.
///
/// A byte order mark is dropped, and text that it marks as UTF-16 becomes UTF-8. Input without a
/// mark passes unchanged.
pub fn reader(file: impl Read) -> impl Read {
    DecodeReaderBytesBuilder::new().utf8_passthru(true).strip_bom(true).build(file)
}

/// All that [`reader`] makes of `file`.
///
/// # Errors
/// The file cannot be read, or is not UTF-8.
pub fn read(file: impl Read) -> io::Result<String> {
    io::read_to_string(reader(file))
}

/// Like [`read`], for a file that is in memory and need not be UTF-8.
pub fn unmarked(file: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(file.len());
    reader(file).read_to_end(&mut bytes).expect("reading from memory cannot fail");
    bytes
}

/// The longest start of `text` that has at most `bytes_max` bytes.
pub fn prefix(text: &str, bytes_max: usize) -> &str {
    text.get(..text.floor_char_boundary(bytes_max)).unwrap_or_default()
}

/// What follows the first `bytes` bytes of `text`. A character that they cut is left out too.
pub fn after(text: &str, bytes: usize) -> &str {
    text.get(text.ceil_char_boundary(bytes)..).unwrap_or_default()
}

/// Splits `text` before the first character that `is_end`. Without one, the second part is empty.
pub fn split_before(text: &str, is_end: impl Fn(char) -> bool) -> (&str, &str) {
    let at = text.find(is_end).unwrap_or(text.len());
    (prefix(text, at), after(text, at))
}

/// A text is no size.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected a size such as 512M or 4G, found {0:?}")]
pub struct InvalidSize(String);

/// Reads a number of bytes such as `512M`, `1.5G`, `1Gi` or `4096`. All units are powers of 1024.
///
/// # Errors
/// The text is no number with a known unit, or the size overflows 64 bits.
pub fn parse_size(text: &str) -> Result<u64, InvalidSize> {
    let parser = parse_size::Config::new().with_binary();
    parser.parse_size(text.trim()).map_err(|_| InvalidSize(text.into()))
}

#[cfg(test)]
mod tests {
    #[test]
    fn every_unit_of_a_size_is_a_power_of_1024() {
        for text in ["1Gi", "1G", "1g", "1GB", "1024Mi", "1048576K", "1GiB", " 1073741824 "] {
            assert_eq!(super::parse_size(text), Ok(1 << 30), "{text}");
        }
        assert_eq!(super::parse_size("1.5k"), Ok(1536));
        for text in ["", "G", "-1", "1,5G", "lots", "1X", "99999999T"] {
            assert!(super::parse_size(text).is_err(), "{text}");
        }
    }

    use super::*;

    #[test]
    fn a_byte_order_mark_is_no_part_of_the_text() {
        for file in [&b"\xc3\xa9\n"[..], b"\xef\xbb\xbf\xc3\xa9\n", b"\xff\xfe\xe9\0\n\0"] {
            assert_eq!(read(file).unwrap(), "é\n");
        }
        assert_eq!(unmarked(b"\xe9\0\xff"), b"\xe9\0\xff");
    }

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!([0, 1, 2, 3, 9].map(|bytes| after("éa", bytes)), ["éa", "a", "a", "", ""]);
        assert_eq!([0, 1, 2, 3, 9].map(|bytes| prefix("aé", bytes)), ["", "a", "a", "aé", "aé"]);
    }
}
