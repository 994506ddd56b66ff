//! Questions to the parser, and the answers that a request has collected.
//!
//! A question owns its texts, so the state is free while the parser works. An answer is filed under
//! the schemas that it is about, so it stays true when the state has changed in the meantime.

use std::collections::BTreeMap;
use std::sync::Arc;

use md5::{Digest, Md5};
use serde::{Deserialize, Serialize};

use crate::error::{Code, Error};
use crate::schema::{Guid, Resolved};
use crate::settings::Reader;
use crate::versions::{Digests, Entry};

/// Understands the three formats.
pub trait Parser {
    /// Validates a schema. [`Code::InvalidSchema`] is remembered, so a timeout needs another code.
    fn parse(&mut self, schema: &Resolved) -> Result<Texts, Error>;

    /// The reasons why `reader` cannot read the data of `writer`, which has the same format.
    fn check(&mut self, reader: &Resolved, writer: &Resolved) -> Result<Vec<String>, Error>;

    /// The descriptor of a Protobuf schema, in base64.
    fn serialize(&mut self, schema: &Resolved) -> Result<String, Error>;
}

/// The two ways to spell a valid schema. Equal texts get the same id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Texts {
    /// The text to store by default.
    pub stored: String,
    /// The text to store with `normalize=true`.
    pub normalized: String,
}

impl Texts {
    pub(crate) fn digests(&self) -> Digests {
        Digests {
            stored: Md5::digest(&self.stored).into(),
            normalized: Md5::digest(&self.normalized).into(),
        }
    }
}

/// One call to the [`Parser`] that a request needs.
#[derive(Debug)]
pub struct Question {
    pub(crate) schema: Resolved,
    pub(crate) task: Task,
}

#[derive(Debug)]
pub(crate) enum Task {
    /// Parse the request's schema.
    ParseNew,
    /// Parse a registered schema.
    ParseOld(Arc<Entry>),
    /// Compare a registered schema with the request's.
    Check(Guid, Reader),
    Serialize(Guid),
}

/// What the parser has said for one request.
#[derive(Debug, Default)]
pub struct Findings {
    pub(crate) parsed: Option<Parsed>,
    pub(crate) serialized: BTreeMap<Guid, String>,
}

/// What is known about the request's schema.
#[derive(Debug)]
pub(crate) struct Parsed {
    pub schema: Resolved,
    pub texts: Texts,
    pub problems: BTreeMap<(Guid, Reader), Vec<String>>,
}

impl Findings {
    /// Asks the parser the question that resulted from these findings. An error ends the request.
    pub fn learn(&mut self, question: Question, parser: &mut dyn Parser) -> Result<(), Error> {
        let Question { schema, task } = question;
        match task {
            Task::ParseNew => {
                let texts = parser.parse(&schema)?;
                self.parsed = Some(Parsed { schema, texts, problems: BTreeMap::new() });
            }
            Task::ParseOld(entry) => {
                let digests = match parser.parse(&schema) {
                    Ok(texts) => Some(texts.digests()),
                    Err(error) if error.code == Code::InvalidSchema => None,
                    Err(error) => return Err(error),
                };
                entry.digests.get_or_init(|| digests);
            }
            Task::Check(guid, reader) => {
                let new = self.parsed.as_mut().expect("a schema is parsed before it is compared");
                let problems = match reader {
                    Reader::New => parser.check(&new.schema, &schema)?,
                    Reader::Old => parser.check(&schema, &new.schema)?,
                };
                new.problems.insert((guid, reader), problems);
            }
            Task::Serialize(guid) => _ = self.serialized.insert(guid, parser.serialize(&schema)?),
        }
        Ok(())
    }
}
