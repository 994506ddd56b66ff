//! Questions to the parser, and the answers that a request has collected.
//!
//! A question owns its texts, so the state is free while the parser works. An answer is filed under
//! the schemas that it is about, so it stays true when the state has changed in the meantime.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::error::{Error, RegistryErrorCode};
use crate::schema::{Guid, ResolvedSchema};
use crate::settings::CompatibilityDirection;
use crate::versions::{SchemaEntry, SchemaVersions};

/// Understands the three formats.
pub trait SchemaParser {
    /// Reads a schema. [`RegistryErrorCode::InvalidSchema`] is remembered, so a timeout needs
    /// another code.
    fn parse(&mut self, schema: &ResolvedSchema) -> Result<SchemaTexts, Error>;

    /// The reasons why `reader` cannot read the data of `writer`, which has the same format.
    fn check(
        &mut self,
        reader: &ResolvedSchema,
        writer: &ResolvedSchema,
    ) -> Result<Vec<String>, Error>;

    /// The descriptor of a Protobuf schema in Base64, or an Avro schema with its imports written
    /// out.
    fn convert(&mut self, schema: &ResolvedSchema) -> Result<String, Error>;
}

/// The two ways to store a schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaTexts {
    /// The text to store by default.
    pub stored: SchemaText,
    /// The text to store with `normalize=true`.
    pub normalized: SchemaText,
    /// Why the schema may not become a new version. Another registry may have stored it anyway.
    pub flaw: Option<String>,
}

/// A text to store. Equal texts get the same id, and equal meanings the same version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaText {
    /// The definition.
    pub text: String,
    /// What the text means.
    pub meaning: SchemaMeaning,
}

/// A digest that two schemas share if a client can use either in place of the other.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaMeaning([u8; 16]);

impl SchemaMeaning {
    /// The meaning of all schemas that have this canonical form.
    pub fn of(canonical: &str) -> Self {
        Self(Md5::digest(canonical).into())
    }
}

/// One call to the [`SchemaParser`] that a request needs.
#[derive(Debug)]
pub struct ParserRequest {
    pub(crate) schema: ResolvedSchema,
    pub(crate) task: ParserTask,
}

#[derive(Debug)]
pub(crate) enum ParserTask {
    /// Parse the request's schema.
    ParseNew,
    /// Parse a registered schema.
    ParseOld(Arc<SchemaEntry>),
    /// Compare a registered schema with the request's.
    Check(Guid, CompatibilityDirection),
    /// Give a registered schema the form that `format` asks for.
    Convert(Guid),
}

/// What the parser has said for one request.
#[derive(Debug, Default)]
pub struct ParserResults {
    pub(crate) parsed: Option<ParseResult>,
    /// The registered schemas that have ended the parser. The next request tries them again.
    too_large: BTreeSet<Guid>,
    pub(crate) converted: BTreeMap<Guid, String>,
}

/// What is known about the request's schema.
#[derive(Debug)]
pub(crate) struct ParseResult {
    pub schema: ResolvedSchema,
    pub texts: SchemaTexts,
    pub problems: BTreeMap<(Guid, CompatibilityDirection), Vec<String>>,
}

impl ParserResults {
    /// The meaning of a registered schema, or `None` if it cannot be parsed. The error is the
    /// question that has to be answered first.
    pub(crate) fn meaning(
        &self,
        versions: &SchemaVersions,
        entry: &Arc<SchemaEntry>,
    ) -> Result<Option<SchemaMeaning>, ParserRequest> {
        if let Some(meaning) = entry.meaning.get() {
            return Ok(*meaning);
        }
        match versions.resolve(&entry.schema) {
            Ok(schema) if !self.too_large.contains(&entry.guid) => {
                Err(ParserRequest { schema, task: ParserTask::ParseOld(Arc::clone(entry)) })
            }
            _ => Ok(None),
        }
    }

    /// Asks the parser the question that resulted from these findings. An error ends the request.
    pub fn learn(
        &mut self,
        question: ParserRequest,
        parser: &mut dyn SchemaParser,
    ) -> Result<(), Error> {
        let ParserRequest { schema, task } = question;
        match task {
            ParserTask::ParseNew => {
                let texts = parser.parse(&schema)?;
                self.parsed = Some(ParseResult { schema, texts, problems: BTreeMap::new() });
            }
            ParserTask::ParseOld(entry) => match parser.parse(&schema) {
                Err(error) if error.code == RegistryErrorCode::TooLarge => {
                    self.too_large.insert(entry.guid);
                }
                parsed => _ = entry.meaning.set(if_usable(parsed)?.map(|it| it.stored.meaning)),
            },
            ParserTask::Check(guid, reader) => {
                let new = self.parsed.as_mut().expect("a schema is parsed before it is compared");
                let problems = match reader {
                    CompatibilityDirection::New => parser.check(&new.schema, &schema)?,
                    CompatibilityDirection::Old => parser.check(&schema, &new.schema)?,
                };
                new.problems.insert((guid, reader), problems);
            }
            ParserTask::Convert(guid) => {
                // A registered schema is always served, at worst as it is stored.
                let converted = if_usable(parser.convert(&schema))?;
                self.converted.insert(guid, converted.unwrap_or(schema.text));
            }
        }
        Ok(())
    }
}

fn if_usable<T>(result: Result<T, Error>) -> Result<Option<T>, Error> {
    use RegistryErrorCode::{InvalidSchema, TooLarge};
    match result {
        Err(error) if matches!(error.code, InvalidSchema | TooLarge) => Ok(None),
        result => result.map(Some),
    }
}
