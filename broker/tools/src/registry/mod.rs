//! A client of Confluent's REST API, for the built-in schema registry and for outside ones.
//!
//! [`RegistryReader`] has the queries that the commands share with the console. [`RestClient`]
//! sends requests over HTTP.

mod endpoint;
mod rest;

use std::collections::BTreeSet;
use std::time::Duration;

use clap::Args;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use ringlog_client::{BootstrapServers, Error, ErrorKind, Result};
use ringlog_registry::{
    CompatibilityLevel, RegisteredSchema, RegistryErrorCode, Schema, SchemaId, SchemaReference,
};
use ringlog_schemas::{SchemaName, SchemaSource, SourceError};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub use self::rest::RestClient;

/// How long a message waits for its schema. A decoder remembers a failure for longer than this.
pub const DECODE_TIMEOUT: Duration = Duration::from_secs(5);
/// The characters of a subject that are escaped in a path.
const ESCAPED: &AsciiSet = &NON_ALPHANUMERIC.remove(b'-').remove(b'_').remove(b'.');

/// The option that chooses a schema registry.
#[derive(Args, Clone, Debug)]
pub(crate) struct RegistryArgs {
    /// The address of the schema registry, which may have the form https://USER:PASSWORD@HOST/PATH.
    /// It never gets the login of --command-config [default: the broker's own registry]
    #[arg(long, env = "RINGLOG_SCHEMA_REGISTRY", value_name = "URL", global = true)]
    #[arg(hide_env_values = true)]
    schema_registry: Option<String>,
}

impl RegistryArgs {
    /// The address that the user has given.
    pub fn url(&self) -> Option<&str> {
        self.schema_registry.as_deref().filter(|url| !url.is_empty())
    }

    /// A client of the chosen registry, which has not connected yet.
    ///
    /// # Errors
    /// The registry's address is not a valid URL.
    pub fn client(&self, brokers: &BootstrapServers) -> Result<RestClient> {
        match self.url() {
            Some(url) => RestClient::at(url, brokers.security().tls, brokers.timeout())
                .map_err(|error| error.about("--schema-registry")),
            None => Ok(RestClient::built_in(brokers.clone())),
        }
    }
}

/// The number of one of a subject's versions.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct VersionNumber {
    /// The number, counted from 1.
    pub version: i32,
    /// Whether the version is soft-deleted.
    pub deleted: bool,
}

/// A registry that can be read. A query for something that does not exist fails with
/// [`ErrorKind::NotFound`].
pub trait RegistryReader: Send + Sync {
    /// The answer to a GET request for a percent-encoded path and query.
    fn get_text(&self, target: &str) -> Result<String>;

    /// Like [`RegistryReader::get_text`], but parsed.
    fn get<T: DeserializeOwned>(&self, target: &str) -> Result<T> {
        parse(&self.get_text(target)?)
    }

    /// The subjects that the user may read.
    fn subjects(&self, with_deleted: bool) -> Result<BTreeSet<String>> {
        let mut subjects = BTreeSet::new();
        // Some registries cut a long list, and others ignore the offset.
        loop {
            let offset = subjects.len();
            let target = format!("/subjects?deleted={with_deleted}&offset={offset}");
            subjects.extend(self.get::<Vec<String>>(&target)?);
            if subjects.len() == offset {
                return Ok(subjects);
            }
        }
    }

    /// All versions of a subject, the oldest first.
    fn versions(&self, subject: &str) -> Result<Vec<VersionNumber>> {
        let path = versions_path(subject);
        // In this order, a version that is registered meanwhile does not look deleted.
        let all: BTreeSet<i32> = self.get(&format!("{path}?deleted=true"))?;
        let live: BTreeSet<i32> = if_found(self.get(&path))?.unwrap_or_default();
        let describe = |version| VersionNumber { version, deleted: !live.contains(&version) };
        Ok(all.into_iter().map(describe).collect())
    }

    /// The version with this number even if it is soft-deleted, or else the latest live one.
    fn version(&self, subject: &str, number: Option<i32>) -> Result<RegisteredSchema> {
        let which = number.map_or("latest".into(), |number| format!("{number}?deleted=true"));
        self.get(&format!("{}/{which}", versions_path(subject)))
    }

    /// The compatibility level that applies to a subject, or the global one.
    fn level(&self, subject: Option<&str>) -> Result<CompatibilityLevel> {
        #[derive(Deserialize)]
        struct Config {
            #[serde(rename = "compatibilityLevel")]
            level: CompatibilityLevel,
        }
        let target = format!("{}?defaultToGlobal=true", path("config", subject));
        Ok(self.get::<Config>(&target)?.level)
    }
}

/// Gives the schemas of a registry to a decoder or an encoder.
pub struct RegistrySchemas<R>(pub R);

impl<R: RegistryReader> SchemaSource for RegistrySchemas<R> {
    fn schema(&self, name: SchemaName, subject: &str) -> std::result::Result<Schema, SourceError> {
        let path = match name {
            SchemaName::Id(id) => {
                format!("/schemas/ids/{id}?subject={}", utf8_percent_encode(subject, ESCAPED))
            }
            SchemaName::Guid(guid) => format!("/schemas/guids/{guid}"),
        };
        self.0.get(&path).map_err(source_error)
    }

    fn referenced(&self, reference: &SchemaReference) -> std::result::Result<Schema, SourceError> {
        let found = self.0.version(&reference.subject, Some(reference.version));
        found.map(|it| it.schema).map_err(source_error)
    }

    fn subjects(&self, id: SchemaId) -> std::result::Result<Vec<String>, SourceError> {
        self.0.get(&format!("/schemas/ids/{id}/subjects?deleted=true")).map_err(source_error)
    }
}

fn source_error(error: Error) -> SourceError {
    let why = error.to_string().trim_end_matches('.').to_owned();
    match error.kind {
        ErrorKind::NotFound => SourceError::Unknown,
        ErrorKind::CannotConnect | ErrorKind::LoginFailed | ErrorKind::Unavailable => {
            SourceError::Down(why)
        }
        ErrorKind::NotAuthorized
        | ErrorKind::InvalidInput
        | ErrorKind::Refused
        | ErrorKind::NotConfirmed
        | ErrorKind::Other => SourceError::Refused(why),
    }
}

/// The error for an answer with this HTTP status, `error_code` and message.
pub fn refusal(status: u16, code: u32, message: String) -> Error {
    let is = |other: RegistryErrorCode| code == other as u32;
    let kind = match status {
        401 => ErrorKind::LoginFailed,
        403 => ErrorKind::NotAuthorized,
        404 => ErrorKind::NotFound,
        409 => ErrorKind::Refused,
        422 if is(RegistryErrorCode::NotPermitted) || is(RegistryErrorCode::Referenced) => {
            ErrorKind::Refused
        }
        400 | 422 => ErrorKind::InvalidInput,
        500 if is(RegistryErrorCode::Timeout) => ErrorKind::Unavailable,
        429 | 502..=504 => ErrorKind::Unavailable,
        _ => ErrorKind::Other,
    };
    Error::new(kind, message)
}

/// The path `/ROOT/SUBJECT`, or `/ROOT` without a subject.
pub(crate) fn path(root: &str, subject: Option<&str>) -> String {
    match subject {
        Some(subject) => format!("/{root}/{}", utf8_percent_encode(subject, ESCAPED)),
        None => format!("/{root}"),
    }
}

pub(crate) fn versions_path(subject: &str) -> String {
    path("subjects", Some(subject)) + "/versions"
}

/// Turns the error for something that does not exist into `None`.
pub(crate) fn if_found<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(error) if error.kind == ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}

fn parse<T: DeserializeOwned>(response: &str) -> Result<T> {
    serde_json::from_str(response)
        .map_err(|why| format!("the answer is not that of a schema registry: {why}").into())
}
