//! The syntax of all `*.properties` files, which is that of `java.util.Properties.load`.
//!
//! The file is ISO 8859-1, as it is for Kafka, so that a path means the same directory for both.
//! The crate `java-properties` does not fit: it reads Windows-1252, and refuses escaped surrogates.

use std::iter::Peekable;
use std::str::Chars;

use crate::text;

const BLANKS: [char; 3] = [' ', '\t', '\x0c'];

/// An entry has a malformed `\u` escape.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("\\u must be followed by 4 hexadecimal digits; write a backslash as \\\\")]
pub struct InvalidEscape;

/// A key and its value, or the reason why they cannot be read. The reason never quotes the value,
/// which may be a password.
pub type Pair = Result<(String, String), InvalidEscape>;

/// Returns the entries of a file in their order, each with the number of its first line.
pub fn parse(bytes: &[u8]) -> Vec<(usize, Pair)> {
    parse_text(&text::unmarked(bytes).into_iter().map(char::from).collect::<String>())
}

/// Like [`parse`], for a file whose characters are decoded already.
pub fn parse_text(text: &str) -> Vec<(usize, Pair)> {
    let text = text.replace("\r\n", "\n");
    let mut lines = (1..).zip(text.split(['\n', '\r']).map(|it| it.trim_start_matches(BLANKS)));
    let mut entries = Vec::new();
    while let Some((number, line)) = lines.next() {
        if line.starts_with(['#', '!']) {
            continue;
        }
        let joined = continued(line, lines.by_ref().map(|(_, line)| line));
        if !joined.is_empty() {
            entries.push((number, split(&joined)));
        }
    }
    entries
}

/// The value that `text` stands for when it is written behind `key=` in a file. A line break
/// without a backslash would end the entry there. Here it stays in the value, as PEM needs it.
///
/// # Errors
/// The text has a malformed escape.
pub fn parse_value(text: &str) -> Result<String, InvalidEscape> {
    let mut lines = text.lines();
    let mut joined = Vec::new();
    while let Some(line) = lines.next() {
        joined.push(continued(line, lines.by_ref()));
    }
    unescape(&mut joined.join("\n").chars().peekable(), |_| false)
}

/// `line`, with those of the `following` lines that continue it.
fn continued<'a>(line: &str, mut following: impl Iterator<Item = &'a str>) -> String {
    let mut joined = line.to_string();
    // An odd number of backslashes at the end continues the entry on the next line.
    while joined.chars().rev().take_while(|last| *last == '\\').count() % 2 == 1 {
        joined.pop();
        joined.extend(following.next().map(|line| line.trim_start_matches(BLANKS)));
    }
    joined
}

/// The key ends at the first `=`, `:` or blank that is not escaped.
fn split(line: &str) -> Pair {
    let mut rest = line.chars().peekable();
    let key = unescape(&mut rest, |next| matches!(next, '=' | ':') || BLANKS.contains(&next))?;
    while rest.next_if(|next| BLANKS.contains(next)).is_some() {}
    rest.next_if(|next| matches!(next, '=' | ':'));
    while rest.next_if(|next| BLANKS.contains(next)).is_some() {}
    Ok((key, unescape(&mut rest, |_| false)?))
}

/// Reads up to the first character for which `is_end` holds, and resolves backslashes.
fn unescape(
    rest: &mut Peekable<Chars<'_>>,
    is_end: fn(char) -> bool,
) -> Result<String, InvalidEscape> {
    // Java's strings are UTF-16: two `\u` escapes may stand for one character.
    let mut units = Vec::new();
    while let Some(next) = rest.next_if(|next| !is_end(*next)) {
        let escaped = if next == '\\' { rest.next() } else { None };
        if let Some(wide) = Some(escaped.unwrap_or(next)).filter(|it| it.len_utf16() > 1) {
            units.extend_from_slice(wide.encode_utf16(&mut [0; 2]));
            continue;
        }
        units.push(match escaped {
            Some('t') => 0x09,
            Some('n') => 0x0a,
            Some('f') => 0x0c,
            Some('r') => 0x0d,
            Some('u') => (0..4)
                .try_fold(0, |unit, _| Some(unit * 16 + rest.next()?.to_digit(16)? as u16))
                .ok_or(InvalidEscape)?,
            literal => literal.unwrap_or(next) as u16,
        });
    }
    Ok(String::from_utf16_lossy(&units))
}

#[cfg(test)]
mod tests {
    use super::{parse, parse_value};

    #[test]
    fn a_value_by_itself_follows_the_rules_of_a_file() {
        assert_eq!(
            parse_value("A required \\\r\n  b=\"\\u00e9\\\\\";\n").unwrap(),
            "A required b=\"é\\\";"
        );
        assert_eq!(parse_value("-----BEGIN\nabc").unwrap(), "-----BEGIN\nabc");
        assert!(parse_value(r"C:\users").is_err());
    }

    #[track_caller]
    fn check(bytes: &[u8], expected: &[(usize, &str, &str)]) {
        let expected =
            expected.iter().map(|&(line, key, value)| (line, Ok((key.into(), value.into()))));
        assert_eq!(parse(bytes), expected.collect::<Vec<_>>());
    }

    #[test]
    fn a_key_ends_at_an_equals_sign_a_colon_or_a_blank() {
        for line in ["a=b", "a:b", "a b", "  a \t= \x0cb", "a : b"] {
            check(line.as_bytes(), &[(1, "a", "b")]);
        }
        check(
            b"a\nb=\nc==d\ne=f:g #h",
            &[(1, "a", ""), (2, "b", ""), (3, "c", "=d"), (4, "e", "f:g #h")],
        );
    }

    #[test]
    fn comments_are_skipped_and_never_continued() {
        check(b"\xef\xbb\xbf# one \\\na=1\r\n\r  ! two\rb=2", &[(2, "a", "1"), (5, "b", "2")]);
    }

    #[test]
    fn an_odd_number_of_backslashes_continues_a_line() {
        check(b"a=1,\\\r\n   2,\\\n\t#3\nb=4", &[(1, "a", "1,2,#3"), (4, "b", "4")]);
        check(b"a=1\\\\\nb=2\\\n\nc=3\\", &[(1, "a", "1\\"), (2, "b", "2"), (4, "c", "3")]);
    }

    #[test]
    fn escapes_and_latin_1_are_decoded() {
        check(br"a\=b\ c=\t\n\:\q\u00e9\ud83d\ude00", &[(1, "a=b c", "\t\n:qé😀")]);
        check(b"a=\xe9", &[(1, "a", "é")]);
    }

    #[test]
    fn a_bad_escape_spoils_only_its_own_entry() {
        let entries = parse(b"a=C:\\users\nb=\\u12\nc=1");
        assert_eq!(entries.iter().map(|it| it.1.is_ok()).collect::<Vec<_>>(), [false, false, true]);
    }
}
