//! What each format provides. All of it runs in the child process.

use ringlog_registry::{ResolvedSchema, SchemaMeaning, SchemaText, SchemaTexts};
use serde::{Deserialize, Serialize};

/// A parsed schema of one format.
pub(crate) trait ParsedSchema: Sized {
    /// Parses a schema and its imports.
    fn parse(schema: &ResolvedSchema) -> Result<Self, InvalidInput>;

    /// The texts that the registry stores, without and with `normalize`.
    fn texts(&self) -> Result<SchemaTexts, InvalidInput>;

    /// Why this schema cannot read all data of `writer`. The list is empty if it can.
    fn check(&self, writer: &Self) -> Vec<Incompatibility>;
}

/// The stored and the normalized text of a format in which `normalize` changes no meaning.
pub(crate) fn texts_with_one_meaning(
    texts: [String; 2],
    meaning: SchemaMeaning,
    flaw: Option<InvalidInput>,
) -> SchemaTexts {
    let [stored, normalized] = texts.map(|text| SchemaText { text, meaning });
    SchemaTexts { stored, normalized, flaw: flaw.map(|it| it.0) }
}

/// Converts one payload, and appends the result to a buffer. After an error, the buffer may have a
/// part of the result.
pub(crate) type Converter<'a> = Box<dyn Fn(&[u8], &mut Vec<u8>) -> Result<(), InvalidInput> + 'a>;

/// Converts between a schema's data and JSON. The data is all that follows the schema's id.
pub(crate) trait SchemaCodec {
    /// Prepares to turn data into one line of JSON, which the encoder accepts.
    fn decoder(&self) -> Result<Converter<'_>, InvalidInput>;

    /// `message` names a message type of Protobuf. The default is the first one of the file.
    fn encoder(&self, message: Option<&str>) -> Result<Converter<'_>, InvalidInput>;

    #[cfg(test)]
    fn decode(&self, data: &[u8]) -> Result<String, InvalidInput> {
        let mut json = Vec::new();
        self.decoder()?(data, &mut json)?;
        Ok(String::from_utf8(json).expect("JSON is text"))
    }

    #[cfg(test)]
    fn encode(&self, json: &str, message: Option<&str>) -> Result<Vec<u8>, InvalidInput> {
        let mut data = Vec::new();
        self.encoder(message)?(json.as_bytes(), &mut data)?;
        Ok(data)
    }
}

/// One reason why a reader's schema cannot read a writer's data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{path}: {reason}")]
pub(crate) struct Incompatibility {
    /// The field, such as `Order.lines[].price`.
    pub path: String,
    /// It calls the two schemas the reader and the writer.
    pub reason: String,
}

/// What is wrong with a schema or with data, for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[error("{0}")]
pub struct InvalidInput(String);

impl InvalidInput {
    /// Keeps only the beginning of the reason, because libraries quote whole schemas and payloads.
    pub(crate) fn new(reason: impl ToString) -> InvalidInput {
        InvalidInput(shortened(&reason.to_string()))
    }
}

impl From<serde_json::Error> for InvalidInput {
    fn from(error: serde_json::Error) -> InvalidInput {
        InvalidInput::new(error)
    }
}

/// Makes an [`InvalidInput`] with a formatted reason.
macro_rules! invalid {
    ($($reason:tt)+) => { $crate::format::InvalidInput::new(format_args!($($reason)+)) };
}
pub(crate) use invalid;

/// The first 500 characters of a reason.
pub(crate) fn shortened(reason: &str) -> String {
    reason.chars().take(500).collect()
}
