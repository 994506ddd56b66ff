//! A message as one line of JSON. `ringlog consume --json` writes this form, and `ringlog produce
//! --input json` reads it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ringlog_client::{
    Error, Message, NewMessage, Payload, Result, UncommittedReason, UndecodablePayload,
};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::value::RawValue;

use crate::produce::InputLine;

/// A message. Bytes that are not UTF-8 are in the field whose name ends with `_base64`.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct MessageLine {
    partition: Option<i32>,
    offset: Option<i64>,
    timestamp: Option<i64>,
    key: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    key_base64: Option<String>,
    /// The outer `None` is a line without this field, which must not become a tombstone.
    #[serde(deserialize_with = "present")]
    value: Option<Option<String>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
    headers: Vec<LineHeader>,
    /// What the schemas have made of the key and the value. It has no effect on a write.
    #[serde(skip_serializing_if = "Option::is_none")]
    key_decoded: Option<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_decoded: Option<Box<RawValue>>,
    /// Why the key or the value could not be decoded.
    #[serde(skip_serializing_if = "Option::is_none")]
    problem: Option<UndecodablePayload>,
    #[serde(skip_serializing_if = "Option::is_none")]
    transaction: Option<UncommittedReason>,
    /// Whether a part of the message is missing.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    is_cut: bool,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct LineHeader {
    name: String,
    value: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    value_base64: Option<String>,
}

fn present<'de, D: Deserializer<'de>>(
    field: D,
) -> std::result::Result<Option<Option<String>>, D::Error> {
    Option::deserialize(field).map(Some)
}

/// The bytes as text, or else as Base64.
fn encode(payload: &Option<Payload>) -> (Option<String>, Option<String>) {
    let text = payload.as_ref().and_then(Payload::text).map(String::from);
    let base64 = payload.as_ref().filter(|_| text.is_none()).map(|it| STANDARD.encode(&it.bytes));
    (text, base64)
}

fn decode(text: Option<String>, base64: Option<String>) -> Result<Option<Vec<u8>>> {
    match (text, base64) {
        (Some(_), Some(_)) => Err(Error::invalid("a field is given both as text and as Base64")),
        (None, Some(base64)) => {
            let bytes = STANDARD.decode(base64);
            bytes.map(Some).map_err(|why| Error::invalid(format!("expected Base64: {why}")))
        }
        (text, None) => Ok(text.map(String::into_bytes)),
    }
}

impl MessageLine {
    /// The line of a message that was read.
    pub fn of(message: &Message) -> MessageLine {
        let (key, key_base64) = encode(&message.key);
        let (value, value_base64) = encode(&message.value);
        let headers = message.headers.iter().map(|header| {
            let (value, value_base64) = encode(&header.value);
            LineHeader { name: header.name.clone(), value, value_base64 }
        });
        let all = message.headers.iter().map(|it| &it.value).chain([&message.key, &message.value]);
        let [of_key, of_value] =
            [&message.key, &message.value].map(|it| it.as_ref().and_then(|it| it.decoded.clone()));
        let problem = [&of_value, &of_key].into_iter().find_map(|it| it.clone()?.err());
        let [key_decoded, value_decoded] =
            [of_key, of_value].map(|it| RawValue::from_string(it?.ok()?.json).ok());
        MessageLine {
            key_decoded,
            value_decoded,
            problem,
            transaction: message.transaction,
            partition: Some(message.partition),
            offset: Some(message.offset),
            timestamp: Some(message.timestamp),
            key,
            key_base64,
            value: Some(value),
            value_base64,
            headers: headers.collect(),
            is_cut: message.headers_omitted > 0 || all.flatten().any(Payload::is_cut),
        }
    }

    /// Reads a line as a message to write. The offset has no effect.
    ///
    /// # Errors
    /// The line is not such an object, holds only a part of a message, or comes from a transaction
    /// that may still be aborted.
    pub(crate) fn parse(text: &[u8]) -> Result<InputLine> {
        // serde would also take an array for the fields in their order, and `[]` for a tombstone.
        if text.trim_ascii_start().starts_with(b"[") {
            return Err(Error::invalid("expected a message as a JSON object, but found an array"));
        }
        let line: MessageLine = serde_json::from_slice(text)
            .map_err(|why| Error::invalid(format!("expected a message as a JSON object: {why}")))?;
        match line.transaction {
            Some(UncommittedReason::Aborted) => return Ok(InputLine::Aborted),
            Some(UncommittedReason::Undecided) => {
                return Err(Error::invalid(
                    "the message's transaction may still be aborted, so it is not written. Read \
                     with `ringlog consume --read-committed`",
                ));
            }
            None => {}
        }
        if line.value.is_none() && line.value_base64.is_none() {
            return Err(Error::invalid(
                "the message has neither \"value\" nor \"value_base64\". For a tombstone, write \
                 \"value\": null",
            ));
        }
        if line.is_cut {
            return Err(Error::invalid(
                "the message was cut when it was read, so it is not written",
            ));
        }
        let header = |it: LineHeader| Ok((it.name, decode(it.value, it.value_base64)?));
        Ok(InputLine::Message(NewMessage {
            partition: line.partition,
            key: decode(line.key, line.key_base64)?,
            value: decode(line.value.flatten(), line.value_base64)?,
            headers: line.headers.into_iter().map(header).collect::<Result<_>>()?,
            timestamp: line.timestamp,
        }))
    }
}
