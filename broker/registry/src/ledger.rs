//! Accounts for the last record of each key: its memory, its author, and whether it is obeyed.

use std::collections::{BTreeMap, BTreeSet};

use md5::{Digest, Md5};

use crate::schema::SchemaId;

/// What the registry cannot do for a record that another registry has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Limitation {
    Unreadable,
    Context,
    UnknownKind,
    Setting,
    DataRules,
}

impl Limitation {
    fn describe(self) -> &'static str {
        match self {
            Self::Unreadable => {
                "does not understand some records of _schemas. It refuses changes to their \
                 subjects, and all changes if one of them is global or hides its id"
            }
            Self::Context => {
                "skips the contexts in _schemas, so clients that use them need the old registry"
            }
            Self::UnknownKind => {
                "skips records of an unknown kind in _schemas, such as associations"
            }
            Self::Setting => {
                "does not obey some settings in _schemas. GET /config and /config/SUBJECT show them"
            }
            Self::DataRules => {
                "serves the data rules in _schemas, but takes no new ones and keeps no keys"
            }
        }
    }
}

#[derive(Debug)]
pub(crate) struct LedgerEntry {
    pub offset: i64,
    /// An estimate of the record's memory.
    pub bytes: usize,
    pub author: Option<NameDigest>,
    pub limitation: Option<Limitation>,
    /// The id of a schema in a context, and the topic of its subject.
    pub in_context: Option<Box<(SchemaId, String)>>,
}

/// Stands for a key or a principal.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct NameDigest([u8; 16]);

impl NameDigest {
    pub fn of(name: &[u8]) -> Self {
        Self(Md5::digest(name).into())
    }
}

#[derive(Debug, Default)]
pub(crate) struct RecordLedger {
    entries: BTreeMap<NameDigest, LedgerEntry>,
    bytes: usize,
    bytes_by_author: BTreeMap<NameDigest, usize>,
    /// The offsets of the records that have each limitation.
    limited: BTreeMap<Limitation, BTreeSet<i64>>,
    /// Each [`LedgerEntry::in_context`], with its offset.
    in_contexts: BTreeSet<((SchemaId, String), i64)>,
}

impl RecordLedger {
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    pub fn bytes_of(&self, author: &str) -> usize {
        self.bytes_by_author.get(&NameDigest::of(author.as_bytes())).copied().unwrap_or(0)
    }

    /// Whether some context has this id in a subject of this topic.
    pub fn is_in_context(&self, id: SchemaId, topic: &str) -> bool {
        let name = (id, topic.to_owned());
        self.in_contexts.range((name.clone(), i64::MIN)..=(name, i64::MAX)).next().is_some()
    }

    /// A text for each kind of limitation that some record has.
    pub fn limitations(&self) -> Vec<String> {
        let describe = |(kind, offsets): (&Limitation, &BTreeSet<i64>)| {
            let first = offsets.first()?;
            Some(format!(
                "The schema registry {} (records: {}, first offset: {first}).",
                kind.describe(),
                offsets.len()
            ))
        };
        self.limited.iter().filter_map(describe).collect()
    }

    /// Adds the record of a key that has none.
    pub fn insert(&mut self, key: &[u8], entry: LedgerEntry) {
        self.bytes += entry.bytes;
        if let Some(author) = entry.author {
            *self.bytes_by_author.entry(author).or_default() += entry.bytes;
        }
        if let Some(kind) = entry.limitation {
            self.limited.entry(kind).or_default().insert(entry.offset);
        }
        self.in_contexts.extend(entry.in_context.clone().map(|name| (*name, entry.offset)));
        self.entries.insert(NameDigest::of(key), entry);
    }

    pub fn remove(&mut self, key: &[u8]) {
        let Some(entry) = self.entries.remove(&NameDigest::of(key)) else { return };
        self.bytes -= entry.bytes;
        if let Some(author) = entry.author {
            let left = self.bytes_by_author.remove(&author).unwrap_or(0) - entry.bytes;
            self.bytes_by_author.extend((left > 0).then_some((author, left)));
        }
        if let Some(kind) = entry.limitation {
            self.limited.entry(kind).or_default().remove(&entry.offset);
        }
        if let Some(name) = entry.in_context {
            self.in_contexts.remove(&(*name, entry.offset));
        }
    }
}
