//! Avro. The crate `apache-avro` builds the schema. Apache's Java library is the reference for
//! which schemas are valid and compatible.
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

mod binary;
mod compatibility;
mod decimal;
mod decode;
mod document;
mod encode;
mod library;
#[cfg(test)]
mod tests;
mod validate;

use apache_avro::Schema;
use ringlog_registry::{ResolvedSchema, SchemaTexts};

use self::document::{AvroDocument, PropertyOrder};
use self::library::NamedTypes;
use crate::format::{
    Converter, Incompatibility, InvalidInput, ParsedSchema, SchemaCodec, texts_with_one_meaning,
};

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

impl SchemaCodec for AvroSchema {
    fn decoder(&self) -> Result<Converter<'_>, InvalidInput> {
        let types = NamedTypes::of(&self.root);
        Ok(Box::new(move |data, out| decode::to_json(&self.root, &types, data, out)))
    }

    fn encoder(&self, _message: Option<&str>) -> Result<Converter<'_>, InvalidInput> {
        let types = NamedTypes::of(&self.root);
        Ok(Box::new(move |text, out| {
            encode::from_json(&self.root, &types, &serde_json::from_slice(text)?, out)
        }))
    }
}
