//! JSON Schema, from draft 4 to 2020-12. The default is draft 7, as in Confluent's registry.
//!
//! `graph` decides whether a schema is valid. The library `boon` only validates data, because it
//! refuses schemas that clients use, such as those with a look-ahead in a pattern.
//!
//! Invariant: a `$ref` leads only to the schema itself or to its references. Nothing is fetched.

mod compatibility;
mod graph;
#[cfg(test)]
mod tests;

use std::cell::OnceCell;

use boon::{Compiler, Draft, SchemaIndex, Schemas, SchemeUrlLoader};
use ringlog_registry::{ResolvedSchema, SchemaTexts};
use serde_json::Value;

use self::graph::{MAIN_URL, SchemaGraph};
use crate::format::{
    Converter, Incompatibility, InvalidInput, ParsedSchema, SchemaCodec, invalid,
    texts_with_one_meaning,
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
            let value: Value = serde_json::from_slice(text)?;
            validator.schemas.validate(&value, validator.main).map_err(|error| {
                let causes: Vec<_> = error.causes.iter().map(ToString::to_string).collect();
                on_one_line(&causes.join("; "))
            })?;
            out.extend_from_slice(text);
            Ok(())
        }))
    }
}

struct JsonValidator {
    schemas: Schemas,
    main: SchemaIndex,
}

impl JsonValidator {
    fn new(graph: &SchemaGraph) -> Result<JsonValidator, InvalidInput> {
        let mut compiler = Compiler::new();
        compiler.set_default_draft(Draft::V7);
        // The default loader reads files. This one knows no scheme.
        compiler.use_loader(Box::new(SchemeUrlLoader::new()));
        for (url, document) in &graph.documents {
            compiler.add_resource(url.as_str(), document.clone()).map_err(InvalidInput::new)?;
        }
        let mut schemas = Schemas::new();
        let main = compiler.compile(MAIN_URL, &mut schemas).map_err(|error| {
            on_one_line(&format!("the validator does not support this schema: {error:#}"))
        })?;
        Ok(JsonValidator { schemas, main })
    }
}

fn on_one_line(reason: &str) -> InvalidInput {
    invalid!("{}", reason.lines().map(str::trim).collect::<Vec<_>>().join(" "))
}
