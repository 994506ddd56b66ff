//! Questions to the parser, and the answers that a request has collected.
//!
//! A question owns its texts, so the state is free while the parser works. An answer is filed under
//! the schemas that it is about, so it stays true when the state has changed in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::error::{Error, RegistryErrorCode};
use crate::schema::{Guid, ResolvedSchema};
use crate::settings::CompatibilityDirection;
use crate::versions::{SchemaDigests, SchemaEntry};

/// Understands the three formats.
pub trait SchemaParser {
    /// Validates a schema. [`RegistryErrorCode::InvalidSchema`] is remembered, so a timeout needs
    /// another code.
    fn parse(&mut self, schema: &ResolvedSchema) -> Result<SchemaTexts, Error>;

    /// The reasons why `reader` cannot read the data of `writer`, which has the same format.
    fn check(
        &mut self,
        reader: &ResolvedSchema,
        writer: &ResolvedSchema,
    ) -> Result<Vec<String>, Error>;

    /// The descriptor of a Protobuf schema, in base64.
    fn serialize(&mut self, schema: &ResolvedSchema) -> Result<String, Error>;
}

/// The two ways to spell a valid schema. Equal texts get the same id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SchemaTexts {
    /// The text to store by default.
    pub stored: String,
    /// The text to store with `normalize=true`.
    pub normalized: String,
}

impl SchemaTexts {
    pub(crate) fn digests(&self) -> SchemaDigests {
        SchemaDigests {
            stored: Md5::digest(&self.stored).into(),
            normalized: Md5::digest(&self.normalized).into(),
        }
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
    Serialize(Guid),
}

/// What the parser has said for one request.
#[derive(Debug, Default)]
pub struct ParserResults {
    pub(crate) parsed: Option<ParseResult>,
    pub(crate) serialized: BTreeMap<Guid, String>,
}

/// What is known about the request's schema.
#[derive(Debug)]
pub(crate) struct ParseResult {
    pub schema: ResolvedSchema,
    pub texts: SchemaTexts,
    pub problems: BTreeMap<(Guid, CompatibilityDirection), Vec<String>>,
}

impl ParserResults {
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
            ParserTask::ParseOld(entry) => {
                let digests = match parser.parse(&schema) {
                    Ok(texts) => Some(texts.digests()),
                    Err(error) if error.code == RegistryErrorCode::InvalidSchema => None,
                    Err(error) => return Err(error),
                };
                entry.digests.get_or_init(|| digests);
            }
            ParserTask::Check(guid, reader) => {
                let new = self.parsed.as_mut().expect("a schema is parsed before it is compared");
                let problems = match reader {
                    CompatibilityDirection::New => parser.check(&new.schema, &schema)?,
                    CompatibilityDirection::Old => parser.check(&schema, &new.schema)?,
                };
                new.problems.insert((guid, reader), problems);
            }
            ParserTask::Serialize(guid) => {
                _ = self.serialized.insert(guid, parser.serialize(&schema)?)
            }
        }
        Ok(())
    }
}
