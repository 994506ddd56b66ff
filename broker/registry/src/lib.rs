//! The rules of the schema registry, which has Confluent's REST API and record format.
//!
//! This crate does no I/O and parses no schema. The caller replays the topic `_schemas` with
//! [`Registry::apply`], and calls [`Registry::handle`] until a [`RegistryRequest`] has its answer:
//!
//! ```text
//! Response   send it
//! Ask        release the state, call ParserResults::learn, and handle the request again
//! Write      append the records if the log ends where the state does, and send the answer;
//!            otherwise read on, and handle the request again
//! ```
//!
//! Invariants:
//! - Only records change the state. Handling a request needs no exclusive access to it.
//! - An id never stands for two schemas, even after its schema was deleted and compacted away.
//! - A record that is not understood is neither overwritten nor deleted.
//! - A record that is skipped or not obeyed counts in [`Registry::limitations`].

#![forbid(unsafe_code)]

mod audit;
mod changes;
mod error;
mod findings;
mod handle;
mod ledger;
mod record;
mod request;
mod rights;
mod schema;
mod settings;
mod state;
#[cfg(test)]
mod tests;
mod versions;

pub use changes::RegistryChange;
pub use error::{Error, RegistryErrorCode};
pub use findings::{
    ParserRequest, ParserResults, SchemaMeaning, SchemaParser, SchemaText, SchemaTexts,
};
pub use handle::{CompatibilityVerdict, RegistryAction, RegistryWrite};
pub use record::{AUTHOR_HEADER, RecordSkipReason, RegistryRecord};
pub use request::{BODY_BYTES_MAX, RegistryRequest};
pub use rights::{RegistryRight, RegistryUser, topic_of, topics_of};
pub use schema::{
    Guid, RegisteredSchema, ResolvedSchema, Schema, SchemaFormat, SchemaId, SchemaImport,
    SchemaMetadata, SchemaReference, SubjectVersion,
};
pub use settings::{CompatibilityLevel, RegistryMode};
pub use state::{Registry, RegistryStatistics};

/// What users and operators are told when the state has reached its limit.
pub const FULL: &str = "The schema registry is full: it holds half of the broker's --memory, and \
                        at most 512 MiB. Delete unused subjects permanently, or raise --memory.";
/// The media type of requests and answers.
pub const MEDIA_TYPE: &str = "application/vnd.schemaregistry.v1+json";
