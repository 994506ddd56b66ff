//! `/config` and `/mode`. Without a subject, they concern the global settings.

use serde_json::{Value, json};

use super::{EarlyReturn, RegistryAction, RequestHandler};
use crate::error::{Error, refuse};
use crate::record::{RecordKey, RegistryRecord};
use crate::settings::{CompatibilityConfig, ModeRecordValue, RegistryMode};
use crate::versions::VersionFilter;

impl RequestHandler<'_> {
    pub(super) fn get_config(&self, subject: Option<&str>) -> Result<CompatibilityConfig, Error> {
        let exists = self.options.default_to_global || self.registry.own_config(subject).is_some();
        if !exists && let Some(subject) = subject {
            refuse!(ConfigNotFound, "The subject '{subject}' has no configuration of its own.");
        }
        Ok(self.registry.config(subject))
    }

    pub(super) fn set_config(
        &self,
        subject: Option<&str>,
        update: &CompatibilityConfig,
    ) -> Result<RegistryAction, EarlyReturn> {
        self.require_writable(subject)?;
        self.require_space()?;
        let mut config = self.registry.own_config(subject).cloned().unwrap_or_default();
        config.subject = subject.map(str::to_owned);
        // An unsupported setting in a request can only be switched off.
        config.other.retain(|name, _| update.other.get(name).is_none_or(Value::is_null));
        config.level = update.level.or(config.level);
        config.normalize = update.normalize.or(config.normalize);
        config.validates = update.validates.or(config.validates);
        config.group = update.group.clone().or(config.group).filter(|it| !it.is_empty());
        let mut changed = json!(CompatibilityConfig { level: None, ..update.clone() });
        if let Some(level) = update.level {
            changed["compatibility"] = json!(level);
        }
        // The new record replaces those whose key another registry has spelled differently.
        let key = RecordKey::config(subject);
        let mut records = self.registry.tombstones(&key);
        records.retain(|it| it.key != key.to_bytes());
        records.push(RegistryRecord::new(&key, &config));
        self.write(subject, records, &changed)
    }

    pub(super) fn delete_config(
        &self,
        subject: Option<&str>,
    ) -> Result<RegistryAction, EarlyReturn> {
        self.require_writable(subject)?;
        let previous = self.get_config(subject)?;
        self.write(subject, self.registry.tombstones(&RecordKey::config(subject)), &previous)
    }

    pub(super) fn get_mode(&self, subject: Option<&str>) -> Result<Value, Error> {
        let exists = self.options.default_to_global || self.registry.own_mode(subject).is_some();
        if !exists && let Some(subject) = subject {
            refuse!(ModeNotFound, "The subject '{subject}' has no mode of its own.");
        }
        Ok(json!({ "mode": self.registry.mode(subject) }))
    }

    pub(super) fn set_mode(
        &self,
        subject: Option<&str>,
        mode: RegistryMode,
    ) -> Result<RegistryAction, EarlyReturn> {
        let starts_import =
            mode == RegistryMode::Import && self.registry.mode(subject) != RegistryMode::Import;
        let has_versions = self.versions.of(subject, VersionFilter::Live).next().is_some();
        if starts_import && has_versions && !self.options.force {
            refuse!(NotPermitted, "Schemas already exist, so the mode IMPORT needs force=true.");
        }
        let previous = self.registry.own_mode(subject);
        if previous.is_none() {
            self.require_space()?;
        }
        let other = previous.map(|it| it.other.clone()).unwrap_or_default();
        let value = ModeRecordValue { subject: subject.map(str::to_owned), mode, other };
        let record = RegistryRecord::new(&RecordKey::mode(subject), &value);
        self.write(subject, vec![record], &json!({ "mode": mode }))
    }

    pub(super) fn delete_mode(&self, subject: Option<&str>) -> Result<RegistryAction, EarlyReturn> {
        let previous = self.get_mode(subject)?;
        self.write(subject, self.registry.tombstones(&RecordKey::mode(subject)), &previous)
    }
}
