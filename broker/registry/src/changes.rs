//! Describes the changes of the registry, for the node's audit lines.
//!
//! Invariant: no description holds the text of a schema, its metadata or its rules. The rules for
//! encryption can contain keys.

use serde_json::Value;

use crate::record::{RecordKey, RegistryRecord, StoredKey};
use crate::request::{RegistryCall, RegistryRequest, SettingsCall, SubjectCall};
use crate::schema::to_json;
use crate::settings::CompatibilityConfig;
use crate::state::Registry;
use crate::versions::VersionFilter;

/// One change of the registry.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RegistryChange {
    /// What is done, such as `register-schema`.
    pub action: &'static str,
    /// `Subject:NAME`, or `Subject:<default>` for the settings of the whole registry.
    pub resource: String,
    /// The value before. It is empty if there was none.
    pub old: String,
    /// The value afterwards. It is empty if there is none.
    pub new: String,
}

impl RegistryRequest {
    /// The change that the request asks for, without its values. A query has none.
    pub fn change(&self) -> Option<RegistryChange> {
        let (action, subject) = match &self.call {
            RegistryCall::Subject(subject, call) => match call {
                SubjectCall::Register(_) => ("register-schema", Some(subject)),
                SubjectCall::Delete => ("delete-subject", Some(subject)),
                SubjectCall::DeleteVersion(_) => ("delete-schema", Some(subject)),
                _ => return None,
            },
            RegistryCall::Settings(subject, call) => match call {
                SettingsCall::SetConfig(_) | SettingsCall::DeleteConfig => {
                    ("change-compatibility", subject.as_ref())
                }
                SettingsCall::SetMode(_) | SettingsCall::DeleteMode => {
                    ("change-mode", subject.as_ref())
                }
                SettingsCall::GetConfig | SettingsCall::GetMode => return None,
            },
            _ => return None,
        };
        let resource = format!("Subject:{}", subject.map_or("<default>", String::as_str));
        Some(RegistryChange { action, resource, old: String::new(), new: String::new() })
    }
}

impl Registry {
    /// What `records`, which were decided for `request`, will change in this state.
    pub fn changes(
        &self,
        request: &RegistryRequest,
        records: &[RegistryRecord],
    ) -> Vec<RegistryChange> {
        let Some(asked) = request.change() else { return Vec::new() };
        let mut changes = Vec::new();
        for record in records {
            if let Some((old, new)) = self.old_and_new(record) {
                changes.push(RegistryChange { old, new, ..asked.clone() });
            }
        }
        // Each spelling of a key gets a tombstone of its own.
        changes.dedup();
        changes
    }

    /// The values before and after a record, or `None` if the record changes nothing for users.
    fn old_and_new(&self, record: &RegistryRecord) -> Option<(String, String)> {
        let StoredKey { key, .. } = serde_json::from_slice(&record.key).ok()?;
        let value: Option<Value> =
            record.value.as_deref().and_then(|value| serde_json::from_slice(value).ok());
        let (old, new) = match key {
            RecordKey::Schema(name) => {
                let old = self.versions.get(&name);
                (
                    old.map(|old| version_text(name.version, &old.entry.id, old.deleted)),
                    value.map(|new| version_text(name.version, &new["id"], new["deleted"] == true)),
                )
            }
            RecordKey::DeleteSubject { subject } => {
                // The tombstone of this record is only a clean-up.
                value?;
                let live = self.versions.of(Some(&subject), VersionFilter::Live);
                let numbers = Vec::from_iter(live.map(|version| version.name.version));
                (Some(format!("versions={numbers:?}")), Some("soft-deleted".into()))
            }
            RecordKey::Config { subject } => {
                let new = value.and_then(|new| serde_json::from_value(new).ok());
                (
                    self.own_config(subject.as_deref()).map(config_text),
                    new.as_ref().map(config_text),
                )
            }
            RecordKey::Mode { subject } => (
                self.own_mode(subject.as_deref()).map(|old| old.mode.to_string()),
                value.and_then(|new| new["mode"].as_str().map(String::from)),
            ),
            RecordKey::ClearSubject { .. }
            | RecordKey::Noop { .. }
            | RecordKey::Context {}
            | RecordKey::Other => return None,
        };
        (old.is_some() || new.is_some()).then(|| (old.unwrap_or_default(), new.unwrap_or_default()))
    }
}

fn version_text(version: i32, id: &dyn std::fmt::Display, is_deleted: bool) -> String {
    format!("version={version} id={id}{}", if is_deleted { " soft-deleted" } else { "" })
}

/// The settings that Ringlog obeys. The others may hold rules.
fn config_text(config: &CompatibilityConfig) -> String {
    to_json(&CompatibilityConfig { subject: None, other: Default::default(), ..config.clone() })
}
