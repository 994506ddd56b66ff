//! Checks JSON against a schema, without building a tree of its values.

use jsonschema::json::JsonText;
use jsonschema::{Registry, ValidationError, Validator};

use super::graph::{MAIN_URL, SchemaGraph, draft_of};
use crate::format::{InvalidInput, invalid};

/// The most faults that are named for one value.
const FAULTS_MAX: usize = 5;
/// The values of `contentEncoding` that the library would check. Confluent's serializers do not.
const CONTENT_ENCODINGS: [&str; 5] = ["base16", "base32", "base32hex", "base64", "base64url"];

pub(super) struct JsonValidator(Validator<JsonText>);

impl JsonValidator {
    pub fn new(graph: &SchemaGraph) -> Result<JsonValidator, InvalidInput> {
        let documents = graph.documents.iter().map(|(url, document)| {
            (url.as_str(), draft_of(document).create_resource_ref(document))
        });
        // Without a retriever, a registry reads no file and opens no connection.
        let registry = Registry::new().extend(documents).map_err(unsupported)?;
        let registry = registry.prepare().map_err(unsupported)?;
        let mut options = jsonschema::options_for::<JsonText>()
            .offline()
            .with_registry(&registry)
            .without_content_media_type_support("application/json");
        for encoding in CONTENT_ENCODINGS {
            options = options.without_content_encoding_support(encoding);
        }
        options.build_at(MAIN_URL, "").map(JsonValidator).map_err(unsupported)
    }

    pub fn check(&self, text: &[u8]) -> Result<(), InvalidInput> {
        let document = JsonText::parse(text)?;
        // Valid data takes only this quick check, which keeps no paths.
        if self.0.is_valid(document.root()) {
            return Ok(());
        }
        let faults = self.0.iter_errors(document.root()).take(FAULTS_MAX);
        Err(InvalidInput::new(Vec::from_iter(faults.map(describe)).join("; ")))
    }
}

/// The text leaves the value out, because a long one would crowd out the reason.
fn describe(fault: ValidationError<'_>) -> String {
    format!("at '{}': {}", fault.instance_path(), fault.masked_with("the value"))
}

fn unsupported(error: impl std::fmt::Display) -> InvalidInput {
    invalid!("the validator does not support this schema: {error}")
}
