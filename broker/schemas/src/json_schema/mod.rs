//! JSON Schema, from draft 4 to 2020-12. The default is draft 7, as in Confluent's registry.
//!
//! `graph` decides whether a schema is valid, so that a new release of the library changes nothing
//! about stored schemas. The library only validates data.
//!
//! Invariant: a `$ref` leads only to the schema itself or to its references. Nothing is fetched.

mod compatibility;
mod graph;
#[cfg(test)]
mod tests;
mod validator;

use std::cell::OnceCell;

use ringlog_registry::{ResolvedSchema, SchemaTexts};

use self::graph::SchemaGraph;
use self::validator::JsonValidator;
use crate::format::{
    Converter, Incompatibility, InvalidInput, ParsedSchema, SchemaCodec, texts_with_one_meaning,
};
use crate::json;
use crate::tree::Json;

/// A valid schema with its references.
pub(crate) struct JsonSchema {
    text: String,
    graph: SchemaGraph,
    validator: OnceCell<Result<JsonValidator, InvalidInput>>,
}

impl ParsedSchema for JsonSchema {
    fn parse(schema: &ResolvedSchema) -> Result<Self, InvalidInput> {
        let graph = SchemaGraph::new(schema)?;
        Ok(JsonSchema { text: schema.text.clone(), graph, validator: OnceCell::new() })
    }

    fn texts(&self) -> Result<SchemaTexts, InvalidInput> {
        let mut json: Json = self.text.parse()?;
        let stored = serde_json::to_string(&json)?;
        json.sort_keys();
        let normalized = serde_json::to_string(&json)?;
        Ok(texts_with_one_meaning([stored, normalized], json.meaning()?, None))
    }

    fn check(&self, writer: &Self) -> Vec<Incompatibility> {
        compatibility::check(&self.graph, &writer.graph)
    }
}

impl SchemaCodec for JsonSchema {
    fn decoder(&self) -> Result<Converter<'_>, InvalidInput> {
        Ok(Box::new(json::append_on_one_line))
    }

    fn encoder(&self, _message: Option<&str>) -> Result<Converter<'_>, InvalidInput> {
        let validator = self.validator.get_or_init(|| JsonValidator::new(&self.graph));
        let validator = validator.as_ref().map_err(InvalidInput::clone)?;
        Ok(Box::new(|text, out| {
            validator.check(text)?;
            out.extend_from_slice(text);
            Ok(())
        }))
    }
}
