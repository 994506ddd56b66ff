//! What the functions that write the lines of one API are given.

use std::collections::{HashMap, VecDeque};
use std::hash::Hash;

use ringlog_metadata::MetadataImage;
use ringlog_metrics::audit::{Auditor, Change, GroupLines, Outcome};
use ringlog_wire::message::Message;
use ringlog_wire::{DecodeError, ErrorCode};

/// A request with its response, and the metadata from before it, without the ACLs.
pub struct Exchange<'a> {
    pub auditor: &'a Auditor,
    pub version: i16,
    pub request: &'a [u8],
    pub response: Option<&'a [u8]>,
    pub before: &'a MetadataImage,
    /// Whether a controller has got the request more than once.
    pub was_repeated: bool,
}

impl Exchange<'_> {
    /// Writes one line.
    pub fn record(&self, change: Change<'_>) {
        self.auditor.record(self.with_doubt(change));
    }

    /// Writes one line about a group, which has a budget of its own.
    pub fn record_for_group(&self, group: &str, change: Change<'_>) {
        self.auditor.record_for_group(group, GroupLines::Others, self.with_doubt(change));
    }

    fn with_doubt<'c>(&self, mut change: Change<'c>) -> Change<'c> {
        // The second attempt may have failed, or have found nothing to do, because of the first.
        if self.was_repeated && change.outcome != Outcome::Done {
            change.outcome = Outcome::Unknown;
        }
        change
    }

    pub fn request<Q: Message>(&self) -> Result<Q, DecodeError> {
        Q::read(self.version, self.request)
    }

    pub fn response<R: Message>(&self) -> Option<R> {
        R::read(self.version, self.response?).ok()
    }

    /// The outcome of a request whose response has one error code for all of it.
    pub fn outcome<R: Message>(&self) -> Outcome {
        let Some(response) = self.response::<R>() else { return Outcome::Unknown };
        let error = response.errors().into_iter().find(|code| !code.is_none());
        Outcome::of(error.unwrap_or(ErrorCode::None))
    }
}

/// The results in a response, by the key of the request's entry to which each belongs.
pub struct EntryResults<K, V>(HashMap<K, VecDeque<V>>);

impl<K: Hash + Eq, V: Copy> EntryResults<K, V> {
    pub fn new(results: impl IntoIterator<Item = (K, V)>) -> EntryResults<K, V> {
        let mut by_key = HashMap::<K, VecDeque<V>>::new();
        for (key, result) in results {
            by_key.entry(key).or_default().push_back(result);
        }
        EntryResults(by_key)
    }

    /// The result of the next entry with this key. If a request names a key twice, some APIs answer
    /// each entry, and others answer both at once.
    pub fn next(&mut self, key: &K) -> Option<V> {
        let results = self.0.get_mut(key)?;
        if results.len() > 1 { results.pop_front() } else { results.front().copied() }
    }
}

/// The error codes of a response.
pub struct Outcomes<K> {
    /// An error of the whole request, which comes before those of the entries.
    overall: ErrorCode,
    by_entry: EntryResults<K, ErrorCode>,
}

impl<K: Hash + Eq> Outcomes<K> {
    pub fn new(by_entry: impl IntoIterator<Item = (K, ErrorCode)>) -> Outcomes<K> {
        Outcomes { overall: ErrorCode::None, by_entry: EntryResults::new(by_entry) }
    }

    pub fn with_overall(self, overall: ErrorCode) -> Outcomes<K> {
        Outcomes { overall, ..self }
    }

    /// The outcome of the next entry with this key.
    pub fn next(&mut self, key: &K) -> Outcome {
        if !self.overall.is_none() {
            return Outcome::of(self.overall);
        }
        self.by_entry.next(key).map_or(Outcome::Unknown, Outcome::of)
    }
}
