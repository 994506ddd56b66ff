//! Makes keys and values as Confluent's serializers do.

use std::sync::Arc;

use ringlog_registry::{RegisteredSchema, ResolvedSchema, SchemaFormat, SchemaId};

use crate::child::Direction;
use crate::format::invalid;
use crate::source::resolve;
use crate::{Error, JOB_PAYLOADS_MAX, SchemaSource, SchemaWorkers, framing};

/// Encodes JSON with one schema. It accepts the form that a
/// [`MessageDecoder`](crate::MessageDecoder) writes.
pub struct MessageEncoder {
    workers: SchemaWorkers,
    id: SchemaId,
    schema: Arc<ResolvedSchema>,
    direction: Direction,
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
            direction: Direction::Encode { message: message.map(String::from) },
        })
    }

    /// The payloads for some of the first JSON values, at least one if there is any. Each begins
    /// with the schema's id. A result is an error if its value does not fit the schema, or if the
    /// child has failed.
    pub fn encode_some<'a>(
        &self,
        values: impl Iterator<Item = &'a [u8]>,
    ) -> Vec<Result<Vec<u8>, Error>> {
        let values = values.take(JOB_PAYLOADS_MAX);
        let payloads = Vec::from_iter(values.map(|json| (&self.schema, json)));
        let results = self.workers.transcode(&self.direction, &payloads).into_iter();
        results.map(|data| Ok(framing::with_id(self.id, &data?))).collect()
    }
}
