//! The configuration and the mode. Each exists globally, and a subject can have its own.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use serde_json::{Map, Value};

use crate::error::{Error, RegistryErrorCode};
use crate::schema::is_empty;

/// What a new version must be compatible with. It is displayed as the API spells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "SCREAMING_SNAKE_CASE")]
pub enum CompatibilityLevel {
    /// Nothing is checked.
    None,
    /// The new version reads the data of the latest one.
    #[default]
    Backward,
    /// The new version reads the data of all versions.
    BackwardTransitive,
    /// The latest version reads the data of the new one.
    Forward,
    /// All versions read the data of the new one.
    ForwardTransitive,
    /// Both `Backward` and `Forward`.
    Full,
    /// Both `BackwardTransitive` and `ForwardTransitive`.
    FullTransitive,
}

/// Which of two versions reads the other's data.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum CompatibilityDirection {
    New,
    Old,
}

impl CompatibilityLevel {
    pub(crate) fn readers(self) -> &'static [CompatibilityDirection] {
        match self {
            Self::None => &[],
            Self::Backward | Self::BackwardTransitive => &[CompatibilityDirection::New],
            Self::Forward | Self::ForwardTransitive => &[CompatibilityDirection::Old],
            Self::Full | Self::FullTransitive => {
                &[CompatibilityDirection::New, CompatibilityDirection::Old]
            }
        }
    }

    pub(crate) fn is_transitive(self) -> bool {
        matches!(self, Self::BackwardTransitive | Self::ForwardTransitive | Self::FullTransitive)
    }
}

impl fmt::Display for CompatibilityLevel {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl FromStr for CompatibilityLevel {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        Self::deserialize(Value::from(name.to_uppercase())).map_err(|error| {
            Error::new(
                RegistryErrorCode::InvalidLevel,
                format!("The compatibility level is invalid: {error}."),
            )
        })
    }
}

/// Which changes are accepted. It is displayed as the API spells it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum RegistryMode {
    /// The registry checks new versions and gives them their ids.
    #[default]
    ReadWrite,
    /// Only the mode can be changed.
    ReadOnly,
    /// Like `ReadOnly`. As the global mode, it overrides the modes of the subjects.
    #[serde(rename = "READONLY_OVERRIDE")]
    ReadOnlyOverride,
    /// New versions bring their ids, and are stored without a check.
    Import,
}

impl fmt::Display for RegistryMode {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.serialize(formatter)
    }
}

impl FromStr for RegistryMode {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self, Error> {
        Self::deserialize(Value::from(name.to_uppercase())).map_err(|error| {
            Error::new(RegistryErrorCode::InvalidMode, format!("The mode is invalid: {error}."))
        })
    }
}

/// The value of a CONFIG record.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CompatibilityConfig {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub normalize: Option<bool>,
    #[serde(rename = "compatibilityLevel", skip_serializing_if = "Option::is_none")]
    pub level: Option<CompatibilityLevel>,
    /// Whether a new version is refused for a [`crate::SchemaTexts::flaw`]. The default is true.
    #[serde(rename = "validateNewSchemas", skip_serializing_if = "Option::is_none")]
    pub validates: Option<bool>,
    /// The name of a property. Only versions with the same value in their metadata are compared.
    #[serde(rename = "compatibilityGroup", skip_serializing_if = "Option::is_none")]
    pub group: Option<String>,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}

impl CompatibilityConfig {
    /// The names of the settings that are switched on, and that Ringlog cannot obey.
    pub fn unsupported(&self) -> impl Iterator<Item = &str> {
        let names = self.other.iter().filter(|(_, value)| !is_empty(value)).map(|(name, _)| name);
        // Confluent may store a record's own offset and timestamp in its value.
        names.map(String::as_str).filter(|name| !matches!(*name, "offset" | "ts"))
    }

    /// An unsupported setting without which a new version would do harm: it would go to the wrong
    /// subject, or lack a rule that encrypts.
    pub fn essential_unsupported(&self) -> Option<&str> {
        self.unsupported().find(|it| matches!(*it, "alias" | "defaultRuleSet" | "overrideRuleSet"))
    }
}

/// The value of a MODE record.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct ModeRecordValue {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub subject: Option<String>,
    pub mode: RegistryMode,
    #[serde(flatten)]
    pub other: Map<String, Value>,
}
