//! Prints messages as the default formatter of `kafka-console-consumer` does.

use ringlog_client::{Error, Message, Payload, Result};

use crate::output::printable;

/// The names that Kafka's default formatter has had.
pub const CLASSES: [&str; 2] = [
    "org.apache.kafka.tools.consumer.DefaultMessageFormatter",
    "kafka.tools.DefaultMessageFormatter",
];
const DESERIALIZERS: &str = "org.apache.kafka.common.serialization.";

/// How the bytes of a key or a value become text.
#[derive(Clone, Copy, Default)]
enum Deserializer {
    #[default]
    Bytes,
    Integer,
    Long,
}

/// Which parts of a message are printed, and what stands between them.
#[derive(Default)]
pub struct MessageFormatter {
    prints_timestamp: bool,
    prints_partition: bool,
    prints_offset: bool,
    prints_headers: bool,
    prints_key: bool,
    prints_value: bool,
    key_separator: String,
    line_separator: String,
    headers_separator: String,
    null_literal: String,
    key_deserializer: Deserializer,
    value_deserializer: Deserializer,
    is_terminal: bool,
}

impl MessageFormatter {
    /// A formatter with these `KEY=VALUE` properties. A terminal gets no control characters.
    ///
    /// # Errors
    /// Ringlog does not have one of the properties.
    pub fn new(properties: &[String], is_terminal: bool) -> Result<MessageFormatter> {
        let mut formatter = MessageFormatter {
            prints_value: true,
            key_separator: "\t".into(),
            line_separator: "\n".into(),
            headers_separator: ",".into(),
            null_literal: "null".into(),
            is_terminal,
            ..MessageFormatter::default()
        };
        for property in properties {
            let (name, value) = property.split_once('=').unwrap_or((property, ""));
            let is_true = value.trim().eq_ignore_ascii_case("true");
            match name {
                "print.timestamp" => formatter.prints_timestamp = is_true,
                "print.partition" => formatter.prints_partition = is_true,
                "print.offset" => formatter.prints_offset = is_true,
                "print.headers" => formatter.prints_headers = is_true,
                "print.key" => formatter.prints_key = is_true,
                "print.value" => formatter.prints_value = is_true,
                "key.separator" => formatter.key_separator = value.into(),
                "line.separator" => formatter.line_separator = value.into(),
                "headers.separator" => formatter.headers_separator = value.into(),
                "null.literal" => formatter.null_literal = value.into(),
                "key.deserializer" => formatter.key_deserializer = deserializer(value)?,
                "value.deserializer" => formatter.value_deserializer = deserializer(value)?,
                _ => return Err(Error::invalid(format!("Ringlog does not have {property:?}"))),
            }
        }
        Ok(formatter)
    }

    /// The line for a message, with its end.
    ///
    /// # Errors
    /// A key or a value does not have the size of its number.
    pub fn format(&self, message: &Message) -> Result<Vec<u8>> {
        let mut fields = Vec::new();
        if self.prints_timestamp {
            let text = match message.timestamp {
                -1 => "NO_TIMESTAMP".into(),
                time if message.has_append_time => format!("LogAppendTime:{time}"),
                time => format!("CreateTime:{time}"),
            };
            fields.push(text.into_bytes());
        }
        if self.prints_partition {
            fields.push(format!("Partition:{}", message.partition).into_bytes());
        }
        if self.prints_offset {
            fields.push(format!("Offset:{}", message.offset).into_bytes());
        }
        if self.prints_headers {
            fields.push(self.headers(message)?);
        }
        if self.prints_key {
            fields.push(self.payload(&message.key, self.key_deserializer)?);
        }
        if self.prints_value {
            fields.push(self.payload(&message.value, self.value_deserializer)?);
        }
        let mut line = fields.join(self.key_separator.as_bytes());
        if !fields.is_empty() {
            line.extend(self.line_separator.as_bytes());
        }
        Ok(line)
    }

    fn headers(&self, message: &Message) -> Result<Vec<u8>> {
        if message.headers.is_empty() {
            return Ok(b"NO_HEADERS".into());
        }
        let mut headers = Vec::new();
        for header in &message.headers {
            let value = self.payload(&header.value, Deserializer::Bytes)?;
            headers.push([self.shown(header.name.as_bytes()), value].join(&b':'));
        }
        Ok(headers.join(self.headers_separator.as_bytes()))
    }

    fn payload(&self, payload: &Option<Payload>, deserializer: Deserializer) -> Result<Vec<u8>> {
        let Some(Payload { bytes, .. }) = payload else {
            return Ok(self.null_literal.as_bytes().into());
        };
        let number = match deserializer {
            Deserializer::Bytes => return Ok(self.shown(bytes)),
            Deserializer::Integer => bytes[..].try_into().map(i32::from_be_bytes).map(i64::from),
            Deserializer::Long => bytes[..].try_into().map(i64::from_be_bytes),
        };
        match number {
            Ok(number) => Ok(number.to_string().into_bytes()),
            Err(_) => Err(format!("the deserializer cannot read {} bytes", bytes.len()).into()),
        }
    }

    fn shown(&self, bytes: &[u8]) -> Vec<u8> {
        if self.is_terminal {
            printable(&String::from_utf8_lossy(bytes)).into()
        } else {
            bytes.into()
        }
    }
}

/// The deserializer of this Java class.
fn deserializer(class: &str) -> Result<Deserializer> {
    match class.strip_prefix(DESERIALIZERS) {
        Some("StringDeserializer") => Ok(Deserializer::Bytes),
        Some("IntegerDeserializer") => Ok(Deserializer::Integer),
        Some("LongDeserializer") => Ok(Deserializer::Long),
        _ => Err(Error::invalid(format!("Ringlog does not have the deserializer {class}"))),
    }
}
