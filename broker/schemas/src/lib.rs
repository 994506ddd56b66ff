//! Makes messages readable whose producers use a schema registry, for `ringlog consume` and the
//! console. Such a key or value has Confluent's wire format:
//!
//! ```text
//! 0 u8 | schema id u32, big endian | for Protobuf: which message of the file | the encoded data
//! ```
//!
//! A [`Decoder`] passes such payloads to a process of its own. There `registry` fetches and caches
//! the schemas, `avro` and `protobuf` decode, and `json` writes the result.
//!
//! Invariants: nothing here runs on a shard. Any client chooses the bytes, so their size, their
//! depth and the size of the result are limited. A payload that cannot be decoded keeps its bytes,
//! and gets the reason.
#![forbid(unsafe_code)]

mod avro;
mod error;
mod json;
mod process;
mod protobuf;
mod registry;
#[cfg(test)]
mod tests;

use ringlog_client::{Decoded, Undecodable};

use self::error::DataError;
pub use self::process::{COMMAND, Decoder, serve};
use self::registry::{Registry, Schema};

/// The largest payload that is decoded, in bytes. It is Kafka's default limit for a message.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;

impl Registry {
    /// Decodes the bytes that follow a schema's id. This blocks while it fetches a new schema.
    fn decode(&self, id: u32, data: &[u8]) -> Result<Decoded, Undecodable> {
        let (format, json) = match &*self.schema(id)? {
            Schema::Avro(schema) => ("Avro schema", schema.decode(data)),
            Schema::Protobuf(file) => ("Protobuf schema", protobuf::decode(file, data)),
            Schema::Json => ("JSON Schema", json::compact(data).map_err(DataError::Json)),
        };
        let schema = format!("{format} {id}");
        let json = json.map_err(|why| {
            Undecodable(format!("{schema} cannot read it: {}", shortened(&why.to_string())))
        })?;
        Ok(Decoded { schema, json })
    }
}

/// The beginning of a library's error, which may quote a whole schema or payload.
fn shortened(why: &str) -> String {
    why.chars().take(200).collect()
}
