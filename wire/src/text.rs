//! Shortens text that may have characters of several bytes.
//!
//! Slicing a string at a byte that lies inside a character panics, and clients choose most of the
//! names that a broker handles. So the lints forbid `&text[..n]` and its relatives.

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_cut_between_characters() {
        assert_eq!([0, 1, 2, 3, 9].map(|bytes| after("éa", bytes)), ["éa", "a", "a", "", ""]);
        assert_eq!([0, 1, 2, 3, 9].map(|bytes| prefix("aé", bytes)), ["", "a", "a", "aé", "aé"]);
    }
}
