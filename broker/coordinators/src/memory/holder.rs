//! Guesses from a name which application it belongs to. The guess is only for the operator.

use std::fmt;

use ringlog_metadata::internal_topics::CoordinatorKind;
use ringlog_wire::text;

/// The slots for each kind of state. They bound the tables, whatever names clients choose. Families
/// in the same slot count as one holder. The number is a prime, so that the whole hash matters.
const SLOTS: u32 = 1021;
/// Only this many bytes of a name decide its family.
const PREFIX_BYTES_MAX: usize = 64;

/// How much of a name decides its family.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum PrefixGranularity {
    /// Up to three words, which tell applications with a common prefix apart.
    Fine,
    /// One word, which finds an application that varies the middle of its names.
    Coarse,
}

impl PrefixGranularity {
    pub const ALL: [PrefixGranularity; 2] = [PrefixGranularity::Fine, PrefixGranularity::Coarse];
}

/// A holder's key in the tables.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MemoryHolderKey {
    pub grain: PrefixGranularity,
    index: u32,
}

impl MemoryHolderKey {
    pub fn of(kind: CoordinatorKind, name: &str, grain: PrefixGranularity) -> MemoryHolderKey {
        let hash = crate::java_hash(family(name, grain)).unsigned_abs();
        MemoryHolderKey { grain, index: kind as u32 * SLOTS + hash % SLOTS }
    }
}

/// The state of one kind whose names begin alike.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MemoryHolder {
    /// The kind of state.
    pub kind: CoordinatorKind,
    /// What the names begin with.
    pub family: String,
}

impl MemoryHolder {
    pub(super) fn of(kind: CoordinatorKind, name: &str, grain: PrefixGranularity) -> MemoryHolder {
        MemoryHolder { kind, family: family(name, grain).to_owned() }
    }
}

impl fmt::Display for MemoryHolder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = match self.kind {
            CoordinatorKind::Groups => "groups",
            CoordinatorKind::Transactions => "transactional ids",
            CoordinatorKind::Shares => "share partitions of groups",
        };
        match self.family.as_str() {
            "" => write!(f, "{what} whose names begin with a number or a UUID"),
            family => write!(f, "{what} named {}*", family.escape_debug()),
        }
    }
}

/// The part of a name that its application does not vary. It ends before the first word with a
/// digit, or else before the last word.
pub(super) fn family(name: &str, grain: PrefixGranularity) -> &str {
    let words_max = if grain == PrefixGranularity::Fine { 3 } else { 1 };
    let name = text::prefix(name, PREFIX_BYTES_MAX);
    let (fixed, _) = text::split_before(name, |character| character.is_ascii_digit());
    let separators = fixed.match_indices(|it: char| it.is_ascii_punctuation() || it == ' ');
    match separators.take(words_max).last() {
        Some((at, _)) => text::prefix(fixed, at + 1),
        // These letters are the beginning of a hexadecimal number.
        None if fixed != name && fixed.bytes().all(|it| it.is_ascii_hexdigit()) => "",
        None => fixed,
    }
}
