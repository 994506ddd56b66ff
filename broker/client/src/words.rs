//! Wording that the messages of the operations and of the commands share.

use std::fmt::Display;

/// A count with the words that agree with it, as in "1 partition has" and "2 partitions have".
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, one: &str, many: &str) -> String {
    format!("{count} {}", if count == N::from(1) { one } else { many })
}
