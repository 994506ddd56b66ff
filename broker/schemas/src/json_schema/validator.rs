//! Checks JSON against a schema, without building a tree of its values.

use std::sync::LazyLock;

use jsonschema::json::JsonText;
use jsonschema::{Draft, Registry, ValidationError, Validator};
use serde_json::json;

use super::graph::{MAIN_URL, SchemaGraph, draft_of};
use crate::format::{InvalidInput, invalid};

/// The most faults that are named for one value.
const FAULTS_MAX: usize = 5;
/// The values of `contentEncoding` that the library would check. The drafts make that optional.
const CONTENT_ENCODINGS: [&str; 5] = ["base16", "base32", "base32hex", "base64", "base64url"];
/// The address of a schema that only refers to the main one.
const ENTRY_URL: &str = "entry:///";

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
        // Schemas of the older drafts use the formats of later ones, such as `uuid`.
        let plain = jsonschema::options();
        for format in plain.known_formats(Draft::Draft202012) {
            if !plain.is_known_format(Draft::Draft4, format) {
                options = options.with_format(format, later_format(format));
            }
        }
        // The library checks the schema that it is given against its draft, which forbids Java's
        // patterns such as `(?i)a`. It skips referenced schemas, so it gets only a reference.
        let options = options.with_draft(Draft::Draft7).with_base_uri(ENTRY_URL);
        options.build(&json!({ "$ref": MAIN_URL })).map(JsonValidator).map_err(unsupported)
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

/// The library's check of a format, as the latest draft defines it.
fn later_format(name: &str) -> impl Fn(&str) -> bool + Send + Sync + 'static {
    let schema = json!({ "format": name });
    let validator = LazyLock::new(move || {
        let options = jsonschema::options().should_validate_formats(true);
        options.build(&schema).expect("the library knows the format")
    });
    move |text| validator.is_valid(&text.into())
}

/// The text leaves the value out, because a long one would crowd out the reason. It has one line,
/// even if a property's name has several.
fn describe(fault: ValidationError<'_>) -> String {
    let text = format!("at '{}': {}", fault.instance_path(), fault.masked_with("the value"));
    text.replace(char::is_control, " ")
}

fn unsupported(error: impl std::fmt::Display) -> InvalidInput {
    invalid!("the validator does not support this schema: {error}")
}
