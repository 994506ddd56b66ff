//! Guesses from a name which application it belongs to. The guess is only for the operator.

use std::fmt;

use ringlog_metadata::internal_topics::Kind;

/// The slots for each kind of state. They bound the tables, whatever names clients choose. Families
/// in the same slot count as one holder. The number is a prime, so that the whole hash matters.
const SLOTS: u32 = 1021;
/// Only this many bytes of a name decide its family.
const PREFIX_BYTES_MAX: usize = 64;

/// How much of a name decides its family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Grain {
    /// Up to three words, which tell applications with a common prefix apart.
    Fine,
    /// One word, which finds an application that varies the middle of its names.
    Coarse,
}

impl Grain {
    pub const ALL: [Grain; 2] = [Grain::Fine, Grain::Coarse];
}

/// A holder's key in the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Slot {
    pub grain: Grain,
    index: u32,
}

impl Slot {
    pub fn of(kind: Kind, name: &str, grain: Grain) -> Slot {
        let hash = crate::java_hash(family(name, grain)).unsigned_abs();
        Slot { grain, index: kind as u32 * SLOTS + hash % SLOTS }
    }
}

/// The state of one kind whose names begin alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Holder {
    /// The kind of state.
    pub kind: Kind,
    /// What the names begin with.
    pub family: String,
}

impl Holder {
    pub(super) fn of(kind: Kind, name: &str, grain: Grain) -> Holder {
        Holder { kind, family: family(name, grain).to_owned() }
    }
}

impl fmt::Display for Holder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            Kind::Groups => "groups",
            Kind::Transactions => "transactional ids",
            Kind::Shares => "share partitions of groups",
        };
        match self.family.as_str() {
            "" => write!(f, "{what} whose names begin with a number or a UUID"),
            family => write!(f, "{what} named {}*", family.escape_debug()),
        }
    }
}

/// The part of a name that its application does not vary. It ends before the first word with a
/// digit, or else before the last word.
pub(super) fn family(name: &str, grain: Grain) -> &str {
    let words_max = if grain == Grain::Fine { 3 } else { 1 };
    let name = &name[..name.floor_char_boundary(PREFIX_BYTES_MAX)];
    let fixed = &name[..name.find(|it: char| it.is_ascii_digit()).unwrap_or(name.len())];
    let separators = fixed.match_indices(|it: char| it.is_ascii_punctuation() || it == ' ');
    match separators.take(words_max).last() {
        Some((at, _)) => &fixed[..=at],
        // These letters are the beginning of a hexadecimal number.
        None if fixed != name && fixed.bytes().all(|it| it.is_ascii_hexdigit()) => "",
        None => fixed,
    }
}
