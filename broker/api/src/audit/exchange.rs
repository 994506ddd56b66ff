//! What the functions that write the lines of one API are given.

use std::collections::HashMap;
use std::hash::Hash;

use ringlog_metadata::MetadataImage;
use ringlog_metrics::audit::{Auditor, Outcome};
use ringlog_wire::message::Message;
use ringlog_wire::{DecodeError, ErrorCode};

/// A request with its response, and the metadata from before it.
pub struct Exchange<'a> {
    pub auditor: &'a Auditor,
    pub version: i16,
    pub request: &'a [u8],
    pub response: Option<&'a [u8]>,
    pub before: &'a MetadataImage,
}

impl Exchange<'_> {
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

/// The error codes of a response, by the entry of the request to which each belongs.
pub struct Outcomes<K> {
    /// An error of the whole request, which comes before those of the entries.
    overall: ErrorCode,
    by_entry: HashMap<K, ErrorCode>,
}

impl<K: Hash + Eq> Outcomes<K> {
    pub fn new(by_entry: impl IntoIterator<Item = (K, ErrorCode)>) -> Outcomes<K> {
        Outcomes { overall: ErrorCode::None, by_entry: by_entry.into_iter().collect() }
    }

    pub fn with_overall(self, overall: ErrorCode) -> Outcomes<K> {
        Outcomes { overall, ..self }
    }

    pub fn of(&self, entry: &K) -> Outcome {
        if !self.overall.is_none() {
            return Outcome::of(self.overall);
        }
        self.by_entry.get(entry).map_or(Outcome::Unknown, |code| Outcome::of(*code))
    }
}
