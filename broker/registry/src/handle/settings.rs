//! `/config` and `/mode`. Without a subject, they concern the global settings.

use serde_json::{Map, Value, json};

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
        config.other.retain(|name, _| update.other.get(name) != Some(&Value::Bool(false)));
        let mut changed = Map::new();
        if let Some(level) = update.level {
            config.level = Some(level);
            changed.insert("compatibility".to_owned(), json!(level));
        }
        if let Some(normalize) = update.normalize {
            config.normalize = Some(normalize);
            changed.insert("normalize".to_owned(), json!(normalize));
        }
        self.write(
            subject,
            vec![RegistryRecord::new(&RecordKey::config(subject), &config)],
            &changed,
        )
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
