//! How Confluent's serializers name the schema of a key or a value:
//!
//! ```text
//! 0 u8 | id i32, big endian | for Protobuf: which message of the file
//! 1 u8 | GUID, 16 bytes     | for Protobuf: which message of the file
//! ```
//!
//! The first form may precede the data. Either form may be the value of a header instead.

use std::fmt;

use ringlog_registry::{Guid, SchemaId};

const ID: u8 = 0;
const GUID: u8 = 1;

/// How a message names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SchemaName {
    /// The number that the registry has given.
    Id(SchemaId),
    /// The digest of the schema.
    Guid(Guid),
}

impl fmt::Display for SchemaName {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            SchemaName::Id(id) => write!(formatter, "{id}"),
            SchemaName::Guid(guid) => write!(formatter, "{guid}"),
        }
    }
}

/// The payload for this id and data.
pub(crate) fn with_id(id: SchemaId, data: &[u8]) -> Vec<u8> {
    [&[ID][..], &id.0.to_be_bytes(), data].concat()
}

/// The id at the start of a payload, and all that follows it.
pub(crate) fn split_id(bytes: &[u8]) -> Option<(SchemaId, &[u8])> {
    let (id, rest) = bytes.strip_prefix(&[ID])?.split_first_chunk()?;
    let id = i32::from_be_bytes(*id);
    // Ids begin at 1, and every small `long` would have the id 0.
    (id > 0).then_some((SchemaId(id), rest))
}

/// The name in the value of a header, and all that follows it.
pub(crate) fn split_header(bytes: &[u8]) -> Option<(SchemaName, &[u8])> {
    if let Some((id, rest)) = split_id(bytes) {
        return Some((SchemaName::Id(id), rest));
    }
    let (guid, rest) = bytes.strip_prefix(&[GUID])?.split_first_chunk()?;
    Some((SchemaName::Guid(Guid::from_bytes(*guid)), rest))
}
