//! What the commands print, and the exit codes with which they end.
//!
//! Invariant: a name or a message that a client has chosen never reaches a terminal with its
//! control characters.

use std::io::{self, IsTerminal, Write};
use std::process::ExitCode;
use std::sync::OnceLock;

pub use ringlog_client::size;
use ringlog_client::{Error, ErrorKind, Gaps, Result};
use ringlog_shard::blocking::print_line;
use serde::Serialize;
use serde_json::{Value, json};

/// The first failure of a write to standard output.
static OUTPUT_FAILURE: OnceLock<io::Error> = OnceLock::new();

/// Prints an error, and returns the exit code of its kind. `docs/starting/commands.md` lists the
/// codes.
pub fn report(error: &Error) -> ExitCode {
    error.to_string().lines().for_each(warn);
    ExitCode::from(match error.kind {
        ErrorKind::Other => 1,
        // This is also clap's code for a wrong command line.
        ErrorKind::InvalidInput => 2,
        ErrorKind::CannotConnect => 3,
        ErrorKind::LoginFailed => 4,
        ErrorKind::NotAuthorized => 5,
        ErrorKind::NotFound => 6,
        ErrorKind::Refused => 7,
        ErrorKind::Unavailable => 8,
        ErrorKind::NotConfirmed => 9,
    })
}

/// Prints one line on standard error.
pub fn warn(text: &str) {
    let _ = print_line(io::stderr(), &format!("ringlog: {}", printable(text)));
}

/// Prints a line of a command's result. After a failure the command goes on, because it may be in
/// the middle of a change. [`finish`] reports the failure.
pub fn say(text: &str) {
    note_failure(print_line(io::stdout(), text));
}

/// A reader that has seen enough (`| head`) is no failure.
fn note_failure(written: io::Result<()>) {
    if let Err(error) = written
        && error.kind() != io::ErrorKind::BrokenPipe
    {
        OUTPUT_FAILURE.get_or_init(|| error);
    }
}

/// Prints the `rest` of a command's result. The exit code says whether all of it was written.
pub fn finish(rest: &str) -> ExitCode {
    let mut out = io::stdout().lock();
    note_failure(out.write_all(rest.as_bytes()).and_then(|()| out.flush()));
    match OUTPUT_FAILURE.get() {
        Some(error) => report(&format!("standard output: {error}").into()),
        None => ExitCode::SUCCESS,
    }
}

/// Asks the user, unless `--yes` was given. Without a terminal, the answer is no.
///
/// # Errors
/// The answer is no.
pub fn confirm(question: &str, is_yes: bool) -> Result<()> {
    let input = io::stdin();
    let mut response = String::new();
    if !is_yes && input.is_terminal() {
        eprint!("{question} [y/N] ");
        let _ = input.read_line(&mut response);
    }
    if is_yes || response.trim().eq_ignore_ascii_case("y") { Ok(()) } else { Err(not_confirmed()) }
}

/// The error of a command that has shown its plan, and was not told to carry it out.
pub fn not_confirmed() -> Error {
    Error::new(ErrorKind::NotConfirmed, "Nothing was changed. To make this change, add --yes.")
}

/// Whether this is a control character, or one that changes the direction of the text.
fn is_control(character: char) -> bool {
    character.is_control() || matches!(character, '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}')
}

fn has_controls(text: &str) -> bool {
    // Unlike `all`, this has no early exit, so it is compiled to check many bytes at once.
    let is_plain_ascii = text.bytes().fold(true, |all, byte| all & matches!(byte, b' '..=b'~'));
    !is_plain_ascii && text.contains(is_control)
}

fn escape_controls(text: String, escape: fn(char) -> String) -> String {
    if !has_controls(&text) {
        return text;
    }
    let mut safe = String::with_capacity(text.len());
    for character in text.chars() {
        if is_control(character) {
            safe += &escape(character);
        } else {
            safe.push(character)
        }
    }
    safe
}

/// The text on one line, with control characters written as escapes such as `\n` and `\u{1b}`.
pub fn printable(text: &str) -> String {
    escape_controls(text.into(), |character| character.escape_default().collect())
}

/// One line of JSON, with its line end. It escapes more control characters than JSON demands.
pub fn json_line(value: &impl Serialize) -> String {
    let text = serde_json::to_string(value).expect("the commands' maps have strings as keys");
    escape_controls(text, |character| format!("\\u{:04x}", u32::from(character))) + "\n"
}

/// Like [`json_line`]. If the answer has `gaps`, its object gets them as the field `gaps`. In an
/// array, each object does.
pub fn json_with_gaps(value: &impl Serialize, gaps: &Gaps) -> String {
    if gaps.is_empty() {
        return json_line(value);
    }
    let mut value = json!(value);
    let objects = match &mut value {
        Value::Array(objects) => objects.as_mut_slice(),
        object => std::slice::from_mut(object),
    };
    for object in objects {
        object["gaps"] = json!(gaps);
    }
    json_line(&value)
}

/// Ends a command that has printed a list. An entry that is missing can carry no mark, so a script
/// learns of it from the exit code.
///
/// # Errors
/// The list may lack entries.
pub fn check_complete(gaps: &Gaps) -> Result<()> {
    if gaps.lacks_entries() {
        return Err(Error::new(ErrorKind::Unavailable, "the list is incomplete"));
    }
    Ok(())
}

/// A value, or `-` if it is not known.
pub fn or_dash(value: Option<impl ToString>) -> String {
    value.map_or("-".into(), |value| value.to_string())
}

/// Numbers separated by commas, or `-` if there are none.
pub fn numbers(numbers: &[i32]) -> String {
    let words: Vec<String> = numbers.iter().map(i32::to_string).collect();
    or_dash((!words.is_empty()).then(|| words.join(",")))
}

/// Runs `action` for each name, also after it has failed for one. The error has the kind of the
/// first failure, and a line for each.
///
/// # Errors
/// The action has failed for a name.
pub fn each(names: &[String], mut action: impl FnMut(&str) -> Result<()>) -> Result<()> {
    let errors = names.iter().filter_map(|name| action(name).err());
    let joined = errors.reduce(|all, next| {
        let both = format!("{all}\n{next}");
        all.reworded(both)
    });
    joined.map_or(Ok(()), Err)
}
