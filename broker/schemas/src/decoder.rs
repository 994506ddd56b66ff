//! Makes the keys and values readable that name a schema.
//!
//! Invariant: a payload that cannot be decoded keeps its bytes, and gets the reason.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_client::{DecodedPayload, Header, Message, Payload, UndecodablePayload, now};
use ringlog_registry::{ResolvedSchema, SchemaFormat, topic_of};

use crate::format::shortened;
use crate::source::{SchemaCache, resolve, text_bytes};
use crate::{Error, SchemaName, SchemaSource, SchemaWorkers, SourceError, framing};

/// The largest payload that is decoded, in bytes. It is Kafka's default limit for a message.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// How long a schema is not tried again after it has ended a child.
const BAN_TIME: Duration = Duration::from_secs(60);
const KEY_HEADER: &str = "__key_schema_id";
const VALUE_HEADER: &str = "__value_schema_id";

type Schemas = Mutex<SchemaCache<Arc<ResolvedSchema>>>;

/// Decodes messages with the schemas of one registry.
pub struct MessageDecoder<'a> {
    workers: SchemaWorkers,
    source: Box<dyn SchemaSource + 'a>,
    /// Keys have their own cache, so that binary keys do not use up the requests for values.
    keys: Schemas,
    values: Schemas,
    subjects: Mutex<SchemaCache<Arc<[String]>>>,
}

/// A schema's name, and the data for its format.
struct FramedMessage {
    name: SchemaName,
    data: Vec<u8>,
}

impl<'a> MessageDecoder<'a> {
    /// A decoder that has fetched nothing yet. It keeps what it fetches, so users with different
    /// rights must not share it.
    pub fn new(workers: SchemaWorkers, source: impl SchemaSource + 'a) -> Self {
        let schemas = || Mutex::new(SchemaCache::new(|it: &Arc<ResolvedSchema>| text_bytes(it)));
        let subjects = SchemaCache::new(|it: &Arc<[String]>| it.iter().map(String::len).sum());
        MessageDecoder {
            workers,
            source: Box::new(source),
            keys: schemas(),
            values: schemas(),
            subjects: Mutex::new(subjects),
        }
    }

    /// Sets [`Payload::decoded`] for the key and the value of a message, if they name a schema.
    /// This can block for several seconds.
    pub fn decode(&self, topic: &str, message: &mut Message) {
        if let Some(key) = &mut message.key {
            let framed = by_header(&message.headers, KEY_HEADER, key)
                .or_else(|| self.by_prefix(key, topic, "-value"));
            key.decoded =
                framed.map(|it| self.decode_payload(&self.keys, format!("{topic}-key"), key, &it));
        }
        if let Some(value) = &mut message.value {
            let framed = by_header(&message.headers, VALUE_HEADER, value)
                .or_else(|| self.by_prefix(value, topic, "-key"));
            value.decoded = framed
                .map(|it| self.decode_payload(&self.values, format!("{topic}-value"), value, &it));
        }
    }

    /// The id at the start of a payload. `other_side` is the ending of the subjects that cannot be
    /// meant.
    fn by_prefix(&self, payload: &Payload, topic: &str, other_side: &str) -> Option<FramedMessage> {
        let (id, data) = framing::split_id(&payload.bytes)?;
        // Each `long` from 0 to 2^56 begins like a payload with an id. So such a payload needs a
        // schema that was registered for its own topic.
        if payload.size == size_of::<i64>() {
            let fetch = || self.source.subjects(id).map(Arc::from);
            let name = (SchemaName::Id(id), String::new());
            let subjects = lock(&self.subjects).get(&name, now(), fetch).ok()?;
            subjects.iter().find(|it| topic_of(it) == topic && !it.ends_with(other_side))?;
        }
        Some(FramedMessage { name: SchemaName::Id(id), data: data.to_vec() })
    }

    fn decode_payload(
        &self,
        schemas: &Schemas,
        subject: String,
        payload: &Payload,
        framed: &FramedMessage,
    ) -> Result<DecodedPayload, UndecodablePayload> {
        if payload.size > PAYLOAD_BYTES_MAX {
            return Err(UndecodablePayload("only payloads of up to 1 MiB are decoded".into()));
        } else if payload.is_cut() {
            return Err(UndecodablePayload("only the beginning of the payload was read".into()));
        }
        let name = framed.name;
        let key = &(name, subject);
        let fetch = || resolve(&*self.source, &self.source.schema(name, &key.1)?).map(Arc::new);
        let resolved = lock(schemas).get(key, now(), fetch).map_err(|why| {
            UndecodablePayload(shortened(&format!("schema {name} cannot be used: {why}")))
        })?;
        let schema = match resolved.format {
            SchemaFormat::Avro => format!("Avro schema {name}"),
            SchemaFormat::Protobuf => format!("Protobuf schema {name}"),
            SchemaFormat::Json => format!("JSON Schema {name}"),
        };
        let json = self.workers.decode(&resolved, &framed.data).map_err(|why| {
            if matches!(why, Error::Limit) {
                lock(schemas).refuse(key, SourceError::Refused(why.to_string()), now() + BAN_TIME);
            }
            UndecodablePayload(format!("{schema} cannot read it: {why}"))
        })?;
        Ok(DecodedPayload { schema, json })
    }
}

/// Whether a [`MessageDecoder`] may find a schema for the key or the value.
pub fn names_schema(message: &Message) -> bool {
    let mut payloads = message.key.iter().chain(&message.value);
    payloads.any(|it| framing::split_id(&it.bytes).is_some())
        || message.headers.iter().any(|it| it.name == KEY_HEADER || it.name == VALUE_HEADER)
}

fn by_header(headers: &[Header], header_name: &str, payload: &Payload) -> Option<FramedMessage> {
    let header = headers.iter().rfind(|it| it.name == header_name)?;
    let value = header.value.as_ref().filter(|it| !it.is_cut())?;
    let (name, message_path) = framing::split_header(&value.bytes)?;
    Some(FramedMessage { name, data: [message_path, &payload.bytes].concat() })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
