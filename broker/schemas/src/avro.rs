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
use ringlog_registry::{Resolved, Texts};

use self::decode::Datum;
use self::document::{Document, Order};
use self::library::Types;
use crate::format::{Codec, Incompatibility, Invalid, Parsed, invalid};
use crate::json;

/// A schema with all the types that it refers to.
pub(crate) struct Avro {
    document: Document,
    root: Schema,
}

impl Parsed for Avro {
    fn parse(schema: &Resolved) -> Result<Avro, Invalid> {
        let document = Document::read(schema)?;
        Ok(Avro { root: library::parse(&document.standalone()?)?, document })
    }

    fn texts(&self) -> Result<Texts, Invalid> {
        validate::names_and_defaults(&Types::of(&self.root))?;
        let stored = self.document.text(Order::AsWritten)?;
        Ok(Texts { stored, normalized: self.document.text(Order::Sorted)? })
    }

    fn check(&self, writer: &Avro) -> Vec<Incompatibility> {
        compatibility::check(&self.root, &writer.root)
    }
}

/// If the whole schema is `bytes`, Confluent's serializers write the bytes without their length.
impl Codec for Avro {
    fn decode(&self, mut data: &[u8]) -> Result<String, Invalid> {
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
        let types = Types::of(&self.root);
        Ok(json::write(&Datum { value: &value, schema: &self.root, types: &types })?)
    }

    fn encode(&self, json: &str, _message: Option<&str>) -> Result<Vec<u8>, Invalid> {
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
