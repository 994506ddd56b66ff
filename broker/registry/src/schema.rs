//! A schema and its names. The types have the same JSON in the API and in the topic.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use md5::{Digest, Md5};
use serde::{Deserialize, Deserializer, Serialize};
use serde_json::Value;

/// The number by which a message names its schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SchemaId(pub i32);

impl SchemaId {
    pub(crate) const MIN: Self = Self(i32::MIN);
    pub(crate) const MAX: Self = Self(i32::MAX);
}

impl fmt::Display for SchemaId {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(formatter)
    }
}

/// The digest by which a message's header names its schema.
pub type Guid = uuid::Uuid;

/// The language of a schema. It is displayed as the API spells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum SchemaFormat {
    /// Apache Avro.
    #[default]
    Avro,
    /// Protocol Buffers.
    Protobuf,
    /// JSON Schema.
    Json,
}

impl SchemaFormat {
    fn is_avro(&self) -> bool {
        *self == Self::Avro
    }
}

impl fmt::Display for SchemaFormat {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

/// The name of one version of a subject.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct SubjectVersion {
    /// The subject.
    pub subject: String,
    /// The version, counted from 1.
    pub version: i32,
}

impl SubjectVersion {
    pub(crate) fn new(subject: &str, version: i32) -> Self {
        Self { subject: subject.to_owned(), version }
    }
}

impl fmt::Display for SubjectVersion {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "version {} of the subject '{}'", self.version, self.subject)
    }
}

/// Says where a schema that another one uses is registered.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct SchemaReference {
    /// The name of an Avro type, the path of a Protobuf import, or the URL of a `$ref`.
    pub name: String,
    /// The subject of the used schema.
    pub subject: String,
    /// The version of the used schema. In a request, -1 stands for the latest.
    pub version: i32,
}

impl SchemaReference {
    pub(crate) fn target(&self) -> SubjectVersion {
        SubjectVersion::new(&self.subject, self.version)
    }
}

/// What users note about a schema.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SchemaMetadata {
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) tags: BTreeMap<String, BTreeSet<String>>,
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeMap::is_empty")]
    pub(crate) properties: BTreeMap<String, String>,
    /// The names of the properties that Confluent's registry encrypts.
    #[serde(deserialize_with = "or_default", skip_serializing_if = "BTreeSet::is_empty")]
    pub(crate) sensitive: BTreeSet<String>,
}

/// All that an id stands for.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schema {
    /// The language of the text.
    #[serde(rename = "schemaType", default, deserialize_with = "or_default")]
    #[serde(skip_serializing_if = "SchemaFormat::is_avro")]
    pub format: SchemaFormat,
    /// The schemas that the text uses directly.
    #[serde(default, deserialize_with = "or_default", skip_serializing_if = "Vec::is_empty")]
    pub references: Vec<SchemaReference>,
    /// Tags and properties.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub metadata: Option<Box<SchemaMetadata>>,
    /// Data rules. Those that another registry has stored are served and passed on to the next
    /// version, but no others are accepted.
    #[serde(rename = "ruleSet", skip_serializing_if = "Option::is_none")]
    pub rule_set: Option<Box<Value>>,
    /// The definition.
    #[serde(rename = "schema")]
    pub text: String,
}

impl Schema {
    pub(crate) fn has_rules(&self) -> bool {
        self.rule_set.as_deref().is_some_and(|it| !is_empty(it))
    }

    /// The value of a property in the metadata.
    pub(crate) fn property(&self, name: &str) -> Option<&String> {
        self.metadata.as_ref()?.properties.get(name)
    }

    /// The schema's GUID. It is computed as Confluent does, except for data rules.
    pub fn guid(&self) -> Guid {
        let mut digest = Md5::new_with_prefix(&self.text);
        for reference in &self.references {
            digest.update(&reference.name);
            digest.update(&reference.subject);
            digest.update(reference.version.to_be_bytes());
        }
        if let Some(metadata) = &self.metadata {
            digest.update([1]);
            let tags = metadata.tags.iter().flat_map(|(path, tags)| [path].into_iter().chain(tags));
            let properties = metadata.properties.iter().flat_map(|(name, value)| [name, value]);
            for text in tags.chain(properties).chain(&metadata.sensitive) {
                digest.update(text);
            }
        }
        if let Some(rule_set) = &self.rule_set {
            digest.update(rule_set.to_string());
        }
        Guid::from_bytes(digest.finalize().into())
    }
}

/// One version of a subject, with its schema.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RegisteredSchema {
    /// The subject.
    pub subject: String,
    /// The version, counted from 1.
    pub version: i32,
    /// The schema's id.
    pub id: SchemaId,
    /// The schema's GUID, which older registries do not send.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub guid: Option<Guid>,
    /// The schema.
    #[serde(flatten)]
    pub schema: Schema,
    /// Whether the version is soft-deleted. Older registries do not send this.
    #[serde(default)]
    pub deleted: bool,
}

/// A schema with all that is needed to parse it.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct ResolvedSchema {
    /// The language of all the texts.
    pub format: SchemaFormat,
    /// The definition.
    pub text: String,
    /// The direct and indirect references. Each name occurs once, after those that it uses.
    pub imports: Vec<SchemaImport>,
}

/// The text that a [`SchemaReference`] leads to.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct SchemaImport {
    /// The reference's name.
    pub name: String,
    /// The definition.
    pub text: String,
}

/// Whether a value switches nothing on. Terraform and other tools send these for what is unset.
pub(crate) fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null | Value::Bool(false) => true,
        Value::String(text) => text.is_empty(),
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.values().all(is_empty),
        Value::Bool(true) | Value::Number(_) => false,
    }
}

/// Reads `null` like a missing field.
fn or_default<'de, D, T>(deserializer: D) -> Result<T, D::Error>
where
    D: Deserializer<'de>,
    T: Deserialize<'de> + Default,
{
    Ok(Option::<T>::deserialize(deserializer)?.unwrap_or_default())
}

/// The JSON of one of this crate's types.
pub(crate) fn to_json(value: &impl Serialize) -> String {
    serde_json::to_string(value).expect("the keys of all maps are strings")
}
