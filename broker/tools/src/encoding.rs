//! How `ringlog produce` and the console turn JSON into keys and values with a schema.

use clap::Args;
use ringlog_client::{BootstrapServers, Error, NewMessage, Result};
use ringlog_schemas::{MessageEncoder, SchemaWorkers};

use crate::registry::{RegistryArgs, RegistryReader, RegistrySchemas, if_found};

/// The options that choose the schemas.
#[derive(Args, Clone, Debug)]
pub struct EncodingArgs {
    /// Read each value as JSON, and encode it with the schema of this subject
    #[arg(long, value_name = "SUBJECT")]
    value_subject: Option<String>,
    /// The version of --value-subject [default: the latest]
    #[arg(long, value_name = "VERSION", requires = "value_subject")]
    value_version: Option<i32>,
    /// The Protobuf message type of the values [default: the first one in the schema]
    #[arg(long, value_name = "TYPE", requires = "value_subject")]
    value_message: Option<String>,
    /// Read each key as JSON, and encode it with the schema of this subject
    #[arg(long, value_name = "SUBJECT")]
    key_subject: Option<String>,
    /// The version of --key-subject [default: the latest]
    #[arg(long, value_name = "VERSION", requires = "key_subject")]
    key_version: Option<i32>,
    /// The Protobuf message type of the keys [default: the first one in the schema]
    #[arg(long, value_name = "TYPE", requires = "key_subject")]
    key_message: Option<String>,
    #[command(flatten)]
    registry: RegistryArgs,
}

/// The encoders that the user has asked for.
#[derive(Default)]
pub struct MessageEncoders {
    key: Option<MessageEncoder>,
    value: Option<MessageEncoder>,
}

impl MessageEncoders {
    /// Fetches the schemas. Without a subject, this makes no request.
    ///
    /// # Errors
    /// A subject's schema cannot be fetched, or no encoder can be made from it.
    pub fn new(args: &EncodingArgs, brokers: &BootstrapServers) -> Result<MessageEncoders> {
        let schemas = RegistrySchemas(args.registry.client(brokers)?);
        let workers = SchemaWorkers::default();
        let encoder = |subject: &Option<String>, version, message: &Option<String>| {
            let Some(subject) = subject else { return Ok(None) };
            let registered = schemas.0.version(subject, version)?;
            let encoder =
                MessageEncoder::new(workers.clone(), &schemas, &registered, message.as_deref());
            encoder.map(Some).map_err(|why| failure(why).about(subject))
        };
        Ok(MessageEncoders {
            key: encoder(&args.key_subject, args.key_version, &args.key_message)?,
            value: encoder(&args.value_subject, args.value_version, &args.value_message)?,
        })
    }

    /// The encoders for the latest schemas of a topic's own subjects, as far as it has those.
    ///
    /// # Errors
    /// The registry does not say whether it has them, or no encoder can be made from one.
    pub fn of_topic(
        workers: &SchemaWorkers,
        registry: impl RegistryReader,
        topic: &str,
    ) -> Result<MessageEncoders> {
        let schemas = RegistrySchemas(registry);
        let encoder = |part: &str| {
            let subject = format!("{topic}-{part}");
            let Some(latest) = if_found(schemas.0.version(&subject, None))? else {
                return Ok(None);
            };
            let encoder = MessageEncoder::new(workers.clone(), &schemas, &latest, None);
            encoder.map(Some).map_err(|why| failure(why).about(&subject))
        };
        Ok(MessageEncoders { key: encoder("key")?, value: encoder("value")? })
    }

    /// Whether the values are JSON that is encoded.
    pub fn encodes_values(&self) -> bool {
        self.value.is_some()
    }

    /// Encodes the key and the value of a message. A null stays null.
    ///
    /// # Errors
    /// One of them does not fit its schema, or the process for schemas has failed.
    pub fn encode(&self, mut message: NewMessage) -> Result<NewMessage> {
        let EncodedPrefix { failure, .. } = self.encode_some(std::slice::from_mut(&mut message));
        failure.map_or(Ok(message), Err)
    }

    /// Like [`MessageEncoders::encode`], for some of the first messages. Without a failure, that is
    /// at least one. The others stay as they are.
    pub(crate) fn encode_some(&self, messages: &mut [NewMessage]) -> EncodedPrefix {
        let mut prefix = EncodedPrefix { count: messages.len(), failure: None };
        let keys = messages.iter().map(|message| message.key.as_deref());
        let keys = prefix.encode(self.key.as_ref(), keys, "key");
        let values = messages.iter().map(|message| message.value.as_deref());
        let values = prefix.encode(self.value.as_ref(), values, "value");
        let messages = &mut messages[..prefix.count];
        let old_keys = messages.iter_mut().filter_map(|message| message.key.as_mut());
        old_keys.zip(keys).for_each(|(old, new)| *old = new);
        let old_values = messages.iter_mut().filter_map(|message| message.value.as_mut());
        old_values.zip(values).for_each(|(old, new)| *old = new);
        prefix
    }
}

/// How far [`MessageEncoders::encode_some`] has come.
pub(crate) struct EncodedPrefix {
    /// The number of messages that are encoded.
    pub count: usize,
    /// Why the next message cannot be encoded, if that is known.
    pub failure: Option<Error>,
}

impl EncodedPrefix {
    /// Encodes one side of the messages in the prefix, and shortens the prefix to those that are
    /// done. Returns a payload for each of them that is not null, or none without an encoder.
    fn encode<'a>(
        &mut self,
        encoder: Option<&MessageEncoder>,
        payloads: impl Iterator<Item = Option<&'a [u8]>> + Clone,
        side: &str,
    ) -> Vec<Vec<u8>> {
        let Some(encoder) = encoder else { return Vec::new() };
        let payloads = payloads.take(self.count);
        let mut results = encoder.encode_some(payloads.clone().flatten()).into_iter();
        let mut encoded = Vec::with_capacity(results.len());
        for (count, json) in payloads.enumerate() {
            let Some(json) = json else { continue };
            let failure = match results.next() {
                Some(Ok(payload)) => {
                    encoded.push(payload);
                    continue;
                }
                Some(Err(_)) if str::from_utf8(json).is_err() => {
                    Some(Error::invalid("expected JSON in UTF-8"))
                }
                Some(Err(why)) => Some(failure(why)),
                None => None,
            };
            *self = EncodedPrefix { count, failure: failure.map(|error| error.about(side)) };
            break;
        }
        encoded
    }
}

fn failure(why: ringlog_schemas::Error) -> Error {
    let is_invalid = matches!(why, ringlog_schemas::Error::Invalid(_));
    if is_invalid { Error::invalid(why.to_string()) } else { why.to_string().into() }
}
