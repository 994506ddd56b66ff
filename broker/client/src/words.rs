//! Wording that the messages of the operations and of the commands share.

use std::fmt::Display;

/// A count with the words that agree with it, as in "1 partition has" and "2 partitions have".
pub fn counted<N: Display + PartialEq + From<u8>>(count: N, one: &str, many: &str) -> String {
    format!("{count} {}", if count == N::from(1) { one } else { many })
}

/// A size in bytes for people, such as `1.5 MiB`.
pub fn size(bytes: i64) -> String {
    let units = (1..).zip(["KiB", "MiB", "GiB", "TiB"]).map(|(at, name)| (1i64 << (10 * at), name));
    match units.take_while(|(unit, _)| *unit <= bytes).last() {
        Some((unit, name)) => format!("{:.1} {name}", bytes as f64 / unit as f64),
        None => format!("{bytes} B"),
    }
}
