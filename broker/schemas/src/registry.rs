//! Fetches schemas with the REST API of Confluent's registry, which Apicurio, Karapace and others
//! also serve.
//!
//! Invariant: a registry that is down, or many messages with unknown ids, cause only a few requests
//! in each [`FAILURE_TIME`].

use std::cell::RefCell;
use std::collections::{HashMap, HashSet};
use std::rc::Rc;
use std::time::{Duration, Instant};

use prost_reflect::FileDescriptor;
use ringlog_client::{Undecodable, now};
use ringlog_config::web;
use serde::Deserialize;

use crate::avro::Avro;
use crate::error::SchemaError;
use crate::{protobuf, shortened};

/// How long one request may take. A schema and its references may take twice as long together.
const TIMEOUT: Duration = Duration::from_secs(3);
/// How long a failure is remembered.
const FAILURE_TIME: Duration = Duration::from_secs(10);
/// After this many failures, no further schema is fetched until one of them is forgotten.
const FAILURES_MAX: usize = 20;
/// The most bytes of a schema together with all that it refers to.
const SCHEMA_BYTES_MAX: usize = 1 << 20;
/// The most schemas that one schema may refer to, directly or not.
const REFERENCES_MAX: usize = 100;
/// The cache is emptied when the texts of its schemas exceed this many bytes.
const CACHE_BYTES_MAX: usize = 4 << 20;
/// What a cached schema counts as, at least. A Protobuf schema has a copy of the well-known types.
const ENTRY_BYTES_MIN: usize = 16 << 10;

/// A schema that is ready to decode.
pub(crate) enum Schema {
    Avro(Avro),
    Protobuf(FileDescriptor),
    /// The data is JSON already. It is not validated against the schema.
    Json,
}

/// A schema as the registry sends it.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Registered {
    schema: String,
    /// It is absent for Avro.
    schema_type: Option<String>,
    references: Option<Vec<Reference>>,
}

#[derive(Clone, Deserialize)]
struct Reference {
    /// The name of an Avro type, or of an imported Protobuf file.
    name: String,
    subject: String,
    version: i32,
}

enum Failure {
    /// The registry does not answer, so no other schema can be fetched either.
    Down(String),
    /// Only this schema is affected.
    Unusable(String),
}

#[derive(Default)]
struct Cache {
    schemas: HashMap<u32, Rc<Schema>>,
    bytes: usize,
    /// Recent failures with their times. One without an id applies to all ids.
    failures: Vec<(Instant, Option<u32>, Undecodable)>,
}

/// A schema registry, and the schemas that it has sent.
pub(crate) struct Registry {
    url: String,
    agent: ureq::Agent,
    cache: RefCell<Cache>,
}

impl Registry {
    /// The registry at `url`, which may have a user and a password. Nothing is fetched yet.
    pub fn new(url: &str) -> Registry {
        let agent = web::agent(url, TIMEOUT);
        let url = url.trim_end_matches('/').into();
        Registry { url, agent, cache: RefCell::default() }
    }

    /// The schema with this id, or why it is not available.
    pub(crate) fn schema(&self, id: u32) -> Result<Rc<Schema>, Undecodable> {
        if let Some(known) = self.cache.borrow_mut().look_up(id) {
            return known;
        }
        let mut fetch = Fetch { registry: self, until: now() + 2 * TIMEOUT, bytes: 0 };
        let schema = fetch.schema(id).map(Rc::new);
        let mut cache = self.cache.borrow_mut();
        let (scope, why) = match schema {
            Ok(schema) => {
                cache.insert(id, Rc::clone(&schema), fetch.bytes);
                return Ok(schema);
            }
            Err(Failure::Down(why)) => (None, format!("the schema registry fails: {why}")),
            Err(Failure::Unusable(why)) => (Some(id), format!("schema {id} {}", shortened(&why))),
        };
        let why = Undecodable(why);
        cache.failures.push((now(), scope, why.clone()));
        Err(why)
    }
}

impl Cache {
    /// Returns `None` if the registry should be asked.
    fn look_up(&mut self, id: u32) -> Option<Result<Rc<Schema>, Undecodable>> {
        if let Some(schema) = self.schemas.get(&id) {
            return Some(Ok(Rc::clone(schema)));
        }
        self.failures.retain(|(at, ..)| now() < *at + FAILURE_TIME);
        match self.failures.iter().find(|(_, scope, _)| scope.is_none_or(|other| other == id)) {
            Some((.., why)) => Some(Err(why.clone())),
            None => (self.failures.len() >= FAILURES_MAX).then(|| {
                Err(Undecodable(format!("schema {id} was not fetched, after too many unknown ids")))
            }),
        }
    }

    fn insert(&mut self, id: u32, schema: Rc<Schema>, bytes: usize) {
        if self.bytes > CACHE_BYTES_MAX {
            self.schemas = HashMap::new();
            self.bytes = 0;
        }
        self.bytes += bytes.max(ENTRY_BYTES_MIN);
        self.schemas.insert(id, schema);
    }
}

/// The requests for one schema.
struct Fetch<'a> {
    registry: &'a Registry,
    until: Instant,
    /// The bytes received so far.
    bytes: usize,
}

impl Fetch<'_> {
    fn schema(&mut self, id: u32) -> Result<Schema, Failure> {
        let main = self.get(&format!("schemas/ids/{id}"))?;
        let mut seen = HashSet::new();
        let mut all = Vec::new();
        let parsed = match main.schema_type.as_deref().unwrap_or("AVRO") {
            "JSON" => Ok(Schema::Json),
            "AVRO" => {
                self.references(&main, &mut seen, &mut all)?;
                let texts: Vec<_> = all.iter().map(|(_, text)| text.as_str()).collect();
                Avro::parse(&main.schema, &texts).map(Schema::Avro)
            }
            "PROTOBUF" => {
                self.references(&main, &mut seen, &mut all)?;
                let files: Vec<_> = all.iter().map(|(name, text)| (&**name, &**text)).collect();
                protobuf::parse(&main.schema, &files).map(Schema::Protobuf)
            }
            other => Err(SchemaError::UnknownType(other.into())),
        };
        parsed.map_err(|why| Failure::Unusable(format!("cannot be used: {why}")))
    }

    /// Adds the names and texts of the schemas that `of` refers to, each after its own references.
    fn references(
        &mut self,
        of: &Registered,
        seen: &mut HashSet<String>,
        all: &mut Vec<(String, String)>,
    ) -> Result<(), Failure> {
        for Reference { name, subject, version } in of.references.iter().flatten() {
            if !seen.insert(name.clone()) {
                continue;
            } else if seen.len() > REFERENCES_MAX {
                return Err(Failure::Unusable("has too many references".into()));
            }
            let subject: String = form_urlencoded::byte_serialize(subject.as_bytes()).collect();
            let subject = subject.replace('+', "%20");
            let referenced = self.get(&format!("subjects/{subject}/versions/{version}"))?;
            self.references(&referenced, seen, all)?;
            all.push((name.clone(), referenced.schema));
        }
        Ok(())
    }

    /// Fetches a schema. A Protobuf schema comes as a descriptor in Base64. Apicurio sends that
    /// only if it was registered so, and fails if it is then asked to convert it.
    fn get(&mut self, path: &str) -> Result<Registered, Failure> {
        let found = self.request(path)?;
        // Every declaration in Protobuf's language has a space, and Base64 has none.
        if found.schema_type.as_deref() == Some("PROTOBUF") && found.schema.contains(' ') {
            self.request(&format!("{path}?format=serialized"))
        } else {
            Ok(found)
        }
    }

    fn request(&mut self, path: &str) -> Result<Registered, Failure> {
        if now() > self.until {
            return Err(Failure::Down("it answers too slowly".into()));
        }
        let room = SCHEMA_BYTES_MAX.saturating_sub(self.bytes) as u64;
        let response = self.registry.agent.get(format!("{}/{path}", self.registry.url)).call();
        let body = response.and_then(|it| it.into_body().with_config().limit(room).read_to_vec());
        let body = body.map_err(|error| match error {
            ureq::Error::StatusCode(400 | 404 | 422) if path.starts_with("subjects") => {
                Failure::Unusable(format!("refers to {path}, which the registry lacks"))
            }
            ureq::Error::StatusCode(400 | 404 | 422) => {
                Failure::Unusable("is unknown to the registry".into())
            }
            ureq::Error::StatusCode(500) => {
                Failure::Unusable("causes an internal error in the registry".into())
            }
            ureq::Error::BodyExceedsLimit(_) => Failure::Unusable("is larger than 1 MiB".into()),
            error => Failure::Down(web::explain(error)),
        })?;
        self.bytes += body.len();
        serde_json::from_slice(&body).map_err(|_| Failure::Down("it sends no schema".into()))
    }
}
