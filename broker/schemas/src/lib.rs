//! All that needs to understand a schema in Avro, Protobuf or JSON Schema.
//!
//! | type | what it does | for whom |
//! |--|--|--|
//! | [`SchemaWorkers`] | parses and compares schemas | the registry |
//! | [`MessageDecoder`] | turns keys and values into JSON | `ringlog consume` and the console |
//! | [`MessageEncoder`] | turns JSON into keys and values | `ringlog produce` |
//!
//! Invariants:
//! - Any client chooses the schemas and the data, and can make a library panic, loop or take
//!   gigabytes. So the formats' code runs only in child processes, which the kernel limits.
//! - A child uses no network and knows no password. Its parent gets schemas from a
//!   [`SchemaSource`].
//! - Every call blocks, so nothing here runs on a shard.
#![allow(clippy::string_slice, reason = "a panic ends only the child process that parses a schema")]
#![forbid(unsafe_code)]

mod avro;
mod child;
mod decoder;
mod encoder;
mod format;
mod frames;
mod framing;
#[cfg(test)]
mod generated;
mod json;
mod json_schema;
mod parsed_texts;
mod protobuf;
mod queue;
#[cfg(test)]
mod rule_table;
mod source;
mod tree;
mod workers;

pub use self::child::{COMMAND, serve};
pub use self::decoder::{MessageDecoder, names_schema};
pub use self::encoder::MessageEncoder;
pub use self::format::InvalidInput;
pub use self::framing::SchemaName;
pub use self::queue::DecodingQueue;
pub use self::source::{SchemaSource, SourceError};
pub use self::workers::{JOB_PAYLOADS_MAX, SchemaWorkers, WORKERS_MAX};

/// Why the work with a schema has failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// The schema or the data is wrong.
    #[error(transparent)]
    Invalid(#[from] InvalidInput),
    /// A schema cannot be fetched.
    #[error(transparent)]
    Source(#[from] SourceError),
    /// The child has ended, or has not answered.
    #[error("it needs too much time or memory, or its parser has crashed")]
    Limit,
    /// No child became free in time.
    #[error("all processes for schemas are busy")]
    Busy,
    /// The system has refused to start a child.
    #[error("the process for schemas cannot start: {0}")]
    Start(std::io::Error),
}

/// A schema with the names and the texts of its imports.
#[cfg(test)]
fn resolved(
    format: ringlog_registry::SchemaFormat,
    text: &str,
    imports: &[(&str, &str)],
) -> ringlog_registry::ResolvedSchema {
    let imports = imports.iter().map(|&(name, text)| ringlog_registry::SchemaImport {
        name: name.into(),
        text: text.into(),
    });
    ringlog_registry::ResolvedSchema { format, text: text.into(), imports: imports.collect() }
}
