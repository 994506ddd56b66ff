//! Makes the keys and values readable that name a schema.
//!
//! Invariant: a payload that cannot be decoded keeps its bytes, and gets the reason.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use ringlog_client::{DecodedPayload, Header, Message, Payload, UndecodablePayload, now};
use ringlog_registry::{ResolvedSchema, SchemaFormat, topic_of};

use crate::child::{BATCH_TIME, Direction};
use crate::format::shortened;
use crate::source::{SchemaCache, SchemaKey, resolve, text_bytes};
use crate::{Error, SchemaName, SchemaSource, SchemaWorkers, SourceError, framing};

/// The largest payload that is decoded, in bytes. It is Kafka's default limit for a message.
const PAYLOAD_BYTES_MAX: usize = 1 << 20;
/// How long a schema is not tried again after it has ended a child.
const BAN_TIME: Duration = Duration::from_secs(60);
/// A call takes no further message when the schemas that it holds have this many bytes.
const KNOWN_BYTES_MAX: usize = 2 << 20;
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

/// The key or the value of a message.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Side {
    Key,
    Value,
}

impl Side {
    fn of(self, message: &Message) -> Option<&Payload> {
        match self {
            Side::Key => message.key.as_ref(),
            Side::Value => message.value.as_ref(),
        }
    }

    fn of_mut(self, message: &mut Message) -> Option<&mut Payload> {
        match self {
            Side::Key => message.key.as_mut(),
            Side::Value => message.value.as_mut(),
        }
    }

    /// The header that may name the schema.
    fn header(self) -> &'static str {
        match self {
            Side::Key => KEY_HEADER,
            Side::Value => VALUE_HEADER,
        }
    }

    /// The ending of a topic's subject for this side.
    fn suffix(self) -> &'static str {
        match self {
            Side::Key => "-key",
            Side::Value => "-value",
        }
    }

    fn other(self) -> Side {
        match self {
            Side::Key => Side::Value,
            Side::Value => Side::Key,
        }
    }
}

/// A schema's name, and the data for its format.
struct FramedPayload<'a> {
    name: SchemaName,
    data: Cow<'a, [u8]>,
}

/// A schema that was fetched.
struct KnownSchema {
    key: SchemaKey,
    resolved: Arc<ResolvedSchema>,
    /// Such as `Avro schema 12`.
    title: String,
}

/// A payload that a child has to decode.
struct PendingPayload<'a> {
    /// The index of its message.
    message: usize,
    side: Side,
    schema: Rc<KnownSchema>,
    data: Cow<'a, [u8]>,
}

/// The index of a message, one of its sides, and what has become of that.
type Outcome = (usize, Side, Result<DecodedPayload, UndecodablePayload>);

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
        self.decode_some(topic, std::slice::from_mut(message));
    }

    /// Like [`MessageDecoder::decode`], for some of the first messages, at least one if there is
    /// any. Returns how many. Their JSON has a bounded size, so use them before the next call.
    pub(crate) fn decode_some(&self, topic: &str, messages: &mut [Message]) -> usize {
        let mut outcomes = Vec::new();
        let (pending, seen) = self.find_schemas(topic, messages, &mut outcomes);
        let payloads = Vec::from_iter(pending.iter().map(|it| (&it.schema.resolved, &*it.data)));
        let mut done = 0;
        let mut end = payloads.len();
        while done < end {
            for result in self.workers.transcode(&Direction::Decode, &payloads[done..end]) {
                let payload = &pending[done];
                outcomes.push((payload.message, payload.side, self.finish(payload, result)));
                done += 1;
            }
            // Only a value whose key is done remains for this call.
            end = pending.partition_point(|later| later.message <= pending[done - 1].message);
        }
        let count = pending.get(done).map_or(seen, |next| next.message);
        for (index, side, outcome) in outcomes {
            if let Some(payload) = side.of_mut(&mut messages[index]) {
                payload.decoded = Some(outcome);
            }
        }
        count
    }

    /// The payloads that have a usable schema, in order. Those that name another go to `failed`.
    /// Also returns how many messages it has looked at, which memory and time limit.
    fn find_schemas<'m>(
        &self,
        topic: &str,
        messages: &'m [Message],
        failed: &mut Vec<Outcome>,
    ) -> (Vec<PendingPayload<'m>>, usize) {
        let mut known = BTreeMap::new();
        let mut known_bytes = 0;
        let began = now();
        let mut pending = Vec::with_capacity(messages.len());
        for (index, message) in messages.iter().enumerate() {
            // Each message may need a request for its schema.
            if known_bytes > KNOWN_BYTES_MAX || (index > 0 && now() - began >= BATCH_TIME) {
                return (pending, index);
            }
            for side in [Side::Key, Side::Value] {
                let Some(payload) = side.of(message) else { continue };
                let framed = by_header(&message.headers, side.header(), payload)
                    .or_else(|| self.by_prefix(payload, topic, side));
                let Some(FramedPayload { name, data }) = framed else { continue };
                let schema = check_size(payload).and_then(|()| {
                    let fetch = || {
                        let schema = self.schema(topic, side, name)?;
                        known_bytes += text_bytes(&schema.resolved);
                        Ok(Rc::new(schema))
                    };
                    known.entry((side, name)).or_insert_with(fetch).clone()
                });
                match schema {
                    Ok(schema) => {
                        pending.push(PendingPayload { message: index, side, schema, data })
                    }
                    Err(why) => failed.push((index, side, Err(why))),
                }
            }
        }
        (pending, messages.len())
    }

    /// The id at the start of a payload.
    fn by_prefix<'m>(
        &self,
        payload: &'m Payload,
        topic: &str,
        side: Side,
    ) -> Option<FramedPayload<'m>> {
        let (id, data) = framing::split_id(&payload.bytes)?;
        // Each `long` from 0 to 2^56 begins like a payload with an id. So such a payload needs a
        // schema that was registered for its own topic.
        if payload.size == size_of::<i64>() {
            let fetch = || self.source.subjects(id).map(Arc::from);
            let name = (SchemaName::Id(id), String::new());
            let subjects = lock(&self.subjects).get(&name, now(), fetch).ok()?;
            let other_side = side.other().suffix();
            subjects.iter().find(|it| topic_of(it) == topic && !it.ends_with(other_side))?;
        }
        Some(FramedPayload { name: SchemaName::Id(id), data: data.into() })
    }

    fn cache(&self, side: Side) -> MutexGuard<'_, SchemaCache<Arc<ResolvedSchema>>> {
        match side {
            Side::Key => lock(&self.keys),
            Side::Value => lock(&self.values),
        }
    }

    fn schema(
        &self,
        topic: &str,
        side: Side,
        name: SchemaName,
    ) -> Result<KnownSchema, UndecodablePayload> {
        let key = (name, [topic, side.suffix()].concat());
        let fetch = || resolve(&*self.source, &self.source.schema(name, &key.1)?).map(Arc::new);
        let resolved = self.cache(side).get(&key, now(), fetch).map_err(|why| {
            UndecodablePayload(shortened(&format!("schema {name} cannot be used: {why}")))
        })?;
        let title = match resolved.format {
            SchemaFormat::Avro => format!("Avro schema {name}"),
            SchemaFormat::Protobuf => format!("Protobuf schema {name}"),
            SchemaFormat::Json => format!("JSON Schema {name}"),
        };
        Ok(KnownSchema { key, resolved, title })
    }

    /// Takes a child's result, and bans a schema that has ended its child.
    fn finish(
        &self,
        payload: &PendingPayload<'_>,
        result: Result<Vec<u8>, Error>,
    ) -> Result<DecodedPayload, UndecodablePayload> {
        let KnownSchema { key, title, .. } = &*payload.schema;
        match result.and_then(|json| String::from_utf8(json).map_err(|_| Error::Limit)) {
            Ok(json) => Ok(DecodedPayload { schema: title.clone(), json }),
            Err(why) => {
                if matches!(why, Error::Limit) {
                    let refusal = SourceError::Refused(why.to_string());
                    self.cache(payload.side).refuse(key, refusal, now() + BAN_TIME);
                }
                Err(UndecodablePayload(format!("{title} cannot read it: {why}")))
            }
        }
    }
}

fn check_size(payload: &Payload) -> Result<(), UndecodablePayload> {
    if payload.size > PAYLOAD_BYTES_MAX {
        Err(UndecodablePayload("only payloads of up to 1 MiB are decoded".into()))
    } else if payload.is_cut() {
        Err(UndecodablePayload("only the beginning of the payload was read".into()))
    } else {
        Ok(())
    }
}

/// Whether a [`MessageDecoder`] may find a schema for the key or the value.
pub fn names_schema(message: &Message) -> bool {
    let mut payloads = message.key.iter().chain(&message.value);
    payloads.any(|it| framing::split_id(&it.bytes).is_some())
        || message.headers.iter().any(|it| it.name == KEY_HEADER || it.name == VALUE_HEADER)
}

fn by_header<'m>(
    headers: &[Header],
    header_name: &str,
    payload: &Payload,
) -> Option<FramedPayload<'m>> {
    let header = headers.iter().rfind(|it| it.name == header_name)?;
    let value = header.value.as_ref().filter(|it| !it.is_cut())?;
    let (name, message_path) = framing::split_header(&value.bytes)?;
    Some(FramedPayload { name, data: [message_path, &payload.bytes].concat().into() })
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
