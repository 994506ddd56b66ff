//! The records of `_schemas`. Keys and values are JSON:
//!
//! ```text
//! {"keytype":"SCHEMA","subject":"a","version":1,"magic":1}
//!     {"subject":"a","version":1,"id":7,"schema":"\"int\"","deleted":false}
//! {"keytype":"DELETE_SUBJECT","subject":"a","magic":0}   {"subject":"a","version":1}
//! {"keytype":"CONFIG","magic":0}                         {"compatibilityLevel":"FULL"}
//! {"keytype":"MODE","subject":"a","magic":0}             {"subject":"a","mode":"IMPORT"}
//! {"keytype":"NOOP","retiredId":7,"magic":0}             {"guid":"..."}
//! ```
//!
//! The last kind is Ringlog's own. It keeps an id taken when compaction has removed its schema.
//! Confluent's registry ignores NOOP records.

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::schema::{Guid, Schema, SchemaId, SubjectVersion, to_json};

/// The header that names the principal whose request has written a record. Other registries ignore
/// it.
pub const AUTHOR_HEADER: &str = "ringlog.principal";

/// A record to append to the topic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryRecord {
    /// The key, which compaction compares byte by byte.
    pub key: Vec<u8>,
    /// The value, or `None` for a tombstone.
    pub value: Option<Vec<u8>>,
}

impl RegistryRecord {
    pub(crate) fn new(key: &RecordKey, value: &impl Serialize) -> Self {
        Self { key: key.to_bytes(), value: Some(to_json(value).into_bytes()) }
    }

    /// The id that the record gives to a schema, or keeps taken.
    pub fn schema_id(&self) -> Option<SchemaId> {
        SalvagedFields::of(&self.key, self.value.as_ref()?).id
    }

    pub(crate) fn retire(id: SchemaId, guid: Option<Guid>) -> Self {
        Self::new(&RecordKey::Noop { retired: Some(id) }, &RetiredSchemaId { guid })
    }
}

/// Why a record was not applied. The replay goes on after it.
#[derive(Debug, thiserror::Error)]
pub enum RecordSkipReason {
    /// The key or the value is not as expected.
    #[error("the record is not understood: {0}")]
    Malformed(#[from] serde_json::Error),
    /// The record's format is newer than this code.
    #[error("the record has the unknown format version {0}")]
    Magic(u8),
    /// The key and the value contradict each other.
    #[error("the record's key and value name different versions")]
    Mismatch,
    /// The first schema with an id keeps it.
    #[error("the id {0} already belongs to another schema")]
    DuplicateId(SchemaId),
    /// The subject is outside the default context.
    #[error("the record belongs to a context, and contexts are not supported")]
    Context,
    /// The key has a type such as ASSOC.
    #[error("the record is of an unknown kind")]
    UnknownKind,
    /// Redpanda's registry never acknowledged the record, because another writer was faster.
    #[error("the record is only valid at offset {0}")]
    Misplaced(i64),
    /// The state has no room for the record, or for any later one.
    #[error("the topic holds more than the registry can keep in memory")]
    Full,
}

/// What a record is about. Without a subject, it is about the whole registry.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(tag = "keytype", rename_all = "SCREAMING_SNAKE_CASE")]
pub(crate) enum RecordKey {
    Schema(SubjectVersion),
    Config {
        #[serde(skip_serializing_if = "Option::is_none")]
        subject: Option<String>,
    },
    Mode {
        #[serde(skip_serializing_if = "Option::is_none")]
        subject: Option<String>,
    },
    /// Soft-deletes the versions up to the one in the value.
    DeleteSubject {
        subject: String,
    },
    /// Removes the soft-deleted versions. Ringlog never writes this.
    ClearSubject {
        subject: Option<String>,
    },
    Noop {
        #[serde(rename = "retiredId", skip_serializing_if = "Option::is_none")]
        retired: Option<SchemaId>,
    },
    /// Only says that a context exists.
    Context {},
    /// ASSOC and future kinds.
    #[serde(other)]
    Other,
}

#[derive(Serialize, Deserialize)]
pub(crate) struct StoredKey {
    #[serde(flatten)]
    pub key: RecordKey,
    #[serde(default)]
    pub magic: u8,
    /// The offset at which Redpanda's registry expected the record.
    #[serde(skip_serializing)]
    pub seq: Option<i64>,
}

impl RecordKey {
    pub fn config(subject: Option<&str>) -> Self {
        Self::Config { subject: subject.map(str::to_owned) }
    }

    pub fn mode(subject: Option<&str>) -> Self {
        Self::Mode { subject: subject.map(str::to_owned) }
    }

    pub fn subject(&self) -> Option<&str> {
        match self {
            Self::Schema(SubjectVersion { subject, .. }) | Self::DeleteSubject { subject } => {
                Some(subject)
            }
            Self::Config { subject } | Self::Mode { subject } | Self::ClearSubject { subject } => {
                subject.as_deref()
            }
            Self::Noop { .. } | Self::Context {} | Self::Other => None,
        }
    }

    /// The newest format version of this kind of record.
    pub fn magic(&self) -> u8 {
        u8::from(matches!(self, Self::Schema(_)))
    }

    pub fn to_bytes(&self) -> Vec<u8> {
        to_json(&StoredKey { key: self.clone(), magic: self.magic(), seq: None }).into_bytes()
    }
}

/// The value of a SCHEMA record, in a form that loses nothing when it is written again.
#[derive(Serialize, Deserialize)]
pub(crate) struct StoredVersion {
    pub subject: String,
    pub version: i32,
    pub id: SchemaId,
    /// The format, the references, the metadata, the data rules and all unknown fields.
    #[serde(flatten)]
    pub other: Map<String, Value>,
    pub schema: String,
    #[serde(default)]
    pub deleted: bool,
}

impl StoredVersion {
    pub fn into_schema(mut self) -> serde_json::Result<Schema> {
        self.other.insert("schema".to_owned(), self.schema.into());
        Schema::deserialize(Value::Object(self.other))
    }
}

/// The value of the NOOP record for a retired id.
#[derive(Serialize, Deserialize)]
pub(crate) struct RetiredSchemaId {
    /// The schema that had the id, if it is known.
    pub guid: Option<Guid>,
}

/// What can still be found in the key or the value of a record that is not understood.
pub(crate) struct SalvagedFields {
    pub keytype: Option<String>,
    pub subject: Option<String>,
    pub id: Option<SchemaId>,
}

impl SalvagedFields {
    pub fn of(key: &[u8], value: &[u8]) -> Self {
        let key: Value = serde_json::from_slice(key).unwrap_or_default();
        let value: Value = serde_json::from_slice(value).unwrap_or_default();
        Self {
            keytype: key["keytype"].as_str().map(str::to_owned),
            subject: key["subject"].as_str().map(str::to_owned),
            id: SchemaId::deserialize(key.get("retiredId").unwrap_or(&value["id"])).ok(),
        }
    }
}

/// Whether the subject has the form `:.context:name`.
pub(crate) fn has_context(subject: &str) -> bool {
    subject.starts_with(":.")
}

/// The name in a subject of the form `:.context:name`.
pub(crate) fn name_in_context(subject: &str) -> Option<&str> {
    Some(subject.strip_prefix(":.")?.split_once(':')?.1)
}
