//! Gets schemas and their references from a registry, and caches the answers.
//!
//! Invariant: a registry that is down, or many messages with unknown ids, cause only a few requests
//! in each [`FAILURE_TIME`].

use std::collections::{HashMap, HashSet};
use std::time::{Duration, Instant};

use ringlog_client::now;
use ringlog_registry::{ResolvedSchema, Schema, SchemaId, SchemaImport, SchemaReference};

use crate::SchemaName;

/// How long the references of one schema may take together.
const RESOLVE_TIME_MAX: Duration = Duration::from_secs(6);
/// The most schemas that one schema may refer to, directly or not.
const IMPORTS_MAX: usize = 1000;
/// The most bytes of their texts.
const IMPORTS_BYTES_MAX: usize = 8 << 20;
/// How long a failure is remembered.
const FAILURE_TIME: Duration = Duration::from_secs(10);
/// After this many failures, a cache asks for nothing until one of them is forgotten.
const FAILURES_MAX: usize = 20;
/// A cache is emptied when it exceeds this many bytes.
const CACHE_BYTES_MAX: usize = 8 << 20;
/// The bytes that an entry of a cache takes in addition to its texts, roughly.
pub(crate) const ENTRY_BYTES: usize = 256;

/// A schema registry. Each call must limit its time and the size of its answer.
pub trait SchemaSource: Send + Sync {
    /// The schema that a message names. `subject` is that of its topic, and selects the context.
    fn schema(&self, name: SchemaName, subject: &str) -> Result<Schema, SourceError>;

    /// The schema that a reference leads to, even if its version is soft-deleted.
    fn referenced(&self, reference: &SchemaReference) -> Result<Schema, SourceError>;

    /// The subjects that have this schema, including the soft-deleted ones.
    fn subjects(&self, id: SchemaId) -> Result<Vec<String>, SourceError>;
}

/// Why a registry has not sent a schema.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SourceError {
    /// The registry has no such schema.
    #[error("it is unknown to the registry")]
    Unknown,
    /// The reason concerns only this schema.
    #[error("{0}")]
    Refused(String),
    /// No other schema can be fetched either.
    #[error("the schema registry fails: {0}")]
    Down(String),
}

/// Fetches all that a schema refers to.
pub(crate) fn resolve(
    source: &dyn SchemaSource,
    schema: &Schema,
) -> Result<ResolvedSchema, SourceError> {
    let until = now() + RESOLVE_TIME_MAX;
    let mut walk =
        ReferenceWalk { source, until, seen: HashSet::new(), bytes: 0, imports: Vec::new() };
    walk.follow(&schema.references)?;
    Ok(ResolvedSchema { format: schema.format, text: schema.text.clone(), imports: walk.imports })
}

/// The size of a schema together with its imports.
pub(crate) fn text_bytes(schema: &ResolvedSchema) -> usize {
    let imports = schema.imports.iter().map(|it| it.name.len() + it.text.len());
    schema.text.len() + imports.sum::<usize>()
}

struct ReferenceWalk<'a> {
    source: &'a dyn SchemaSource,
    until: Instant,
    seen: HashSet<String>,
    bytes: usize,
    imports: Vec<SchemaImport>,
}

impl ReferenceWalk<'_> {
    /// Adds each referenced schema after its own references.
    fn follow(&mut self, references: &[SchemaReference]) -> Result<(), SourceError> {
        for reference in references {
            if !self.seen.insert(reference.name.clone()) {
                continue;
            } else if self.seen.len() > IMPORTS_MAX || self.bytes > IMPORTS_BYTES_MAX {
                return Err(SourceError::Refused("its references exceed the limits".into()));
            } else if now() > self.until {
                return Err(SourceError::Down("it answers too slowly".into()));
            }
            let schema = self.source.referenced(reference).map_err(|error| match error {
                SourceError::Unknown => SourceError::Refused(format!(
                    "it refers to version {} of the subject '{}', which the registry lacks",
                    reference.version, reference.subject
                )),
                SourceError::Refused(_) | SourceError::Down(_) => error,
            })?;
            self.bytes += reference.name.len() + schema.text.len();
            self.follow(&schema.references)?;
            self.imports.push(SchemaImport { name: reference.name.clone(), text: schema.text });
        }
        Ok(())
    }
}

/// A schema's name and the subject of its topic. Each context of a registry has its own ids.
pub(crate) type SchemaKey = (SchemaName, String);

/// What a registry has answered about schemas, and its recent failures.
pub(crate) struct SchemaCache<T> {
    responses: HashMap<SchemaKey, T>,
    bytes_of: fn(&T) -> usize,
    bytes: usize,
    failures: Vec<LookupFailure>,
}

struct LookupFailure {
    name: SchemaKey,
    error: SourceError,
    until: Instant,
}

impl<T: Clone> SchemaCache<T> {
    pub fn new(bytes_of: fn(&T) -> usize) -> Self {
        SchemaCache { responses: HashMap::new(), bytes_of, bytes: 0, failures: Vec::new() }
    }

    /// Returns what is remembered about a schema, or else calls `fetch`.
    ///
    /// # Errors
    /// `fetch` fails, a recent failure still applies, or too many lookups have failed lately.
    pub fn get(
        &mut self,
        name: &SchemaKey,
        now: Instant,
        fetch: impl FnOnce() -> Result<T, SourceError>,
    ) -> Result<T, SourceError> {
        if let Some(response) = self.responses.get(name) {
            return Ok(response.clone());
        }
        self.failures.retain(|it| now < it.until);
        let applies =
            |it: &&LookupFailure| it.name == *name || matches!(it.error, SourceError::Down(_));
        if let Some(failure) = self.failures.iter().find(applies) {
            return Err(failure.error.clone());
        } else if self.failures.len() >= FAILURES_MAX {
            return Err(SourceError::Refused("too many other ids were unknown".into()));
        }
        let response =
            fetch().inspect_err(|error| self.refuse(name, error.clone(), now + FAILURE_TIME))?;
        if self.bytes > CACHE_BYTES_MAX {
            self.responses.clear();
            self.bytes = 0;
        }
        self.bytes += ENTRY_BYTES + (self.bytes_of)(&response);
        self.responses.insert(name.clone(), response.clone());
        Ok(response)
    }

    /// Answers with `error` for this schema until the given time.
    pub fn refuse(&mut self, name: &SchemaKey, error: SourceError, until: Instant) {
        self.responses.remove(name);
        self.failures.push(LookupFailure { name: name.clone(), error, until });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn answers_are_kept_and_failures_limit_the_requests_for_a_while() {
        let cases = [
            (Ok(()), [100, 0, 0]),
            (Err(SourceError::Unknown), [FAILURES_MAX, 0, FAILURES_MAX]),
            (Err(SourceError::Down("timeout".into())), [1, 0, 1]),
        ];
        for (response, expected) in cases {
            let mut cache = SchemaCache::<()>::new(|_| 0);
            let start = now();
            let requests = [start, start + FAILURE_TIME / 2, start + FAILURE_TIME].map(|time| {
                let mut count = 0;
                for id in 0..100 {
                    let found =
                        cache.get(&(SchemaName::Id(SchemaId(id)), "a".into()), time, || {
                            count += 1;
                            response.clone()
                        });
                    assert_eq!(found.is_ok(), response.is_ok());
                }
                count
            });
            assert_eq!(requests, expected, "{response:?}");
        }
    }
}
