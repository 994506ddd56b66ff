//! Avro. The crate `apache-avro` builds the schema, and reads and writes the binary encoding.
//! Apache's Java library is the reference for which schemas are valid and compatible.
//!
//! Data has this form in JSON:
//!
//! | type | JSON |
//! |--|--|
//! | a union of one type, with or without `null` | the value |
//! | any other union | `null`, or `{"shop.Paid": value}` with the name of the branch |
//! | `bytes`, `fixed` | Base64 |
//! | a decimal | its digits in a string |
//! | any other logical type | the type that stores it |
//! | a number that is not finite | `"NaN"`, `"Infinity"` or `"-Infinity"` |

mod compatibility;
mod decimal;
mod decode;
mod document;
mod encode;
mod library;
#[cfg(test)]
mod tests;
mod validate;

use apache_avro::reader::datum::GenericDatumReader;
use apache_avro::types::Value;
use apache_avro::writer::datum::GenericDatumWriter;
use apache_avro::{Decimal, Schema};
use ringlog_registry::{ResolvedSchema, SchemaTexts};

use self::decode::Datum;
use self::document::{AvroDocument, PropertyOrder};
use self::library::NamedTypes;
use crate::format::{
    Incompatibility, InvalidInput, ParsedSchema, SchemaCodec, invalid, texts_with_one_meaning,
};
use crate::json;

/// A schema with all the types that it refers to.
pub(crate) struct AvroSchema {
    document: AvroDocument,
    root: Schema,
}

impl ParsedSchema for AvroSchema {
    fn parse(schema: &ResolvedSchema) -> Result<AvroSchema, InvalidInput> {
        let document = AvroDocument::read(schema)?;
        Ok(AvroSchema { root: library::parse(&document.standalone()?)?, document })
    }

    fn texts(&self) -> Result<SchemaTexts, InvalidInput> {
        let flaw = validate::names_and_defaults(&NamedTypes::of(&self.root)).err();
        let stored = self.document.text(PropertyOrder::AsWritten)?;
        let normalized = self.document.text(PropertyOrder::Sorted)?;
        Ok(texts_with_one_meaning([stored, normalized], self.document.meaning()?, flaw))
    }

    fn check(&self, writer: &AvroSchema) -> Vec<Incompatibility> {
        compatibility::check(&self.root, &writer.root)
    }
}

impl AvroSchema {
    /// The text with the imported types written out, for `format=resolved`.
    pub(crate) fn resolved(&self) -> Result<String, InvalidInput> {
        self.document.resolved_text()
    }
}

/// If the whole schema is `bytes`, Confluent's serializers write the bytes without their length.
impl SchemaCodec for AvroSchema {
    fn decode(&self, mut data: &[u8]) -> Result<String, InvalidInput> {
        let value = match &self.root {
            Schema::Bytes => Value::Bytes(data.to_vec()),
            Schema::Decimal(_) => Value::Decimal(Decimal::new(data)?),
            root => {
                let value = GenericDatumReader::builder(root).build()?.read_value(&mut data)?;
                if !data.is_empty() {
                    return Err(invalid!("{} bytes are left over", data.len()));
                }
                value
            }
        };
        let types = NamedTypes::of(&self.root);
        Ok(json::write(&Datum { value: &value, schema: &self.root, types: &types })?)
    }

    fn encode(&self, json: &str, _message: Option<&str>) -> Result<Vec<u8>, InvalidInput> {
        Ok(match encode::from_json(&self.root, &serde_json::from_str(json)?)? {
            Value::Bytes(bytes) => bytes,
            Value::Decimal(decimal) => Vec::try_from(&decimal)?,
            value => {
                let writer = GenericDatumWriter::builder(&self.root).validate(false).build()?;
                writer.write_value_to_vec(value)?
            }
        })
    }
}
