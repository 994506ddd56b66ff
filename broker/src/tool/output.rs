//! What the commands print.

use std::io::Write;

/// Prints a part of a command's result. A reader that has gone away must not end a move halfway.
pub fn say(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}
