//! Makes keys and values as Confluent's serializers do.

use std::sync::Arc;

use ringlog_registry::{RegisteredSchema, ResolvedSchema, SchemaFormat, SchemaId};

use crate::format::invalid;
use crate::source::resolve;
use crate::{Error, SchemaSource, SchemaWorkers, framing};

/// Encodes JSON with one schema. It accepts the form that a
/// [`MessageDecoder`](crate::MessageDecoder) writes.
pub struct MessageEncoder {
    workers: SchemaWorkers,
    id: SchemaId,
    schema: Arc<ResolvedSchema>,
    message: Option<String>,
}

impl MessageEncoder {
    /// An encoder for a version of a subject. `message` names a message type of Protobuf, and the
    /// default is the first one of the file.
    ///
    /// # Errors
    /// A reference cannot be fetched, or `message` is given for another format.
    pub fn new(
        workers: SchemaWorkers,
        source: &dyn SchemaSource,
        registered: &RegisteredSchema,
        message: Option<&str>,
    ) -> Result<MessageEncoder, Error> {
        if message.is_some() && registered.schema.format != SchemaFormat::Protobuf {
            return Err(invalid!("only a Protobuf schema has message types").into());
        }
        let schema = Arc::new(resolve(source, &registered.schema)?);
        Ok(MessageEncoder {
            workers,
            id: registered.id,
            schema,
            message: message.map(String::from),
        })
    }

    /// The payload for one JSON value. It begins with the schema's id.
    ///
    /// # Errors
    /// The value does not fit the schema, or the child has failed.
    pub fn encode(&self, json: &str) -> Result<Vec<u8>, Error> {
        let data = self.workers.encode(&self.schema, json, self.message.clone())?;
        Ok(framing::with_id(self.id, &data))
    }
}
