//! Deletion. A soft deletion hides versions, but their ids still resolve. Only after that can a
//! permanent deletion remove them.

use std::collections::BTreeSet;

use super::{EarlyReturn, RegistryAction, RequestHandler};
use crate::error::{Error, refuse};
use crate::record::{RecordKey, RegistryRecord, StoredVersion};
use crate::request::VersionSelector;
use crate::versions::{SchemaVersion, VersionFilter};

impl RequestHandler<'_> {
    pub(super) fn delete_subject(&self, subject: &str) -> Result<RegistryAction, EarlyReturn> {
        let last = self.version(subject, VersionSelector::Latest, VersionFilter::All)?;
        let is_live = self.versions.latest(subject, VersionFilter::Live).is_some();
        match (self.options.permanent, is_live) {
            (true, true) => refuse!(SubjectNotSoftDeleted, "Soft-delete '{subject}' first."),
            (false, false) => refuse!(SubjectSoftDeleted, "'{subject}' is already soft-deleted."),
            (true, false) | (false, true) => {}
        }
        let versions: Vec<_> = self.versions.of(Some(subject), self.affected()).collect();
        self.require_deletable(subject, &versions)?;
        let key = RecordKey::DeleteSubject { subject: subject.to_owned() };
        let records = if self.options.permanent {
            let mut records = self.removal(&versions);
            for key in [key, RecordKey::config(Some(subject)), RecordKey::mode(Some(subject))] {
                records.extend(self.registry.tombstones(&key));
            }
            records
        } else {
            // Compaction drops the previous record of this key, so this one covers all versions.
            vec![RegistryRecord::new(&key, last.name)]
        };
        let numbers: Vec<i32> = versions.iter().map(|it| it.name.version).collect();
        self.write(Some(subject), records, &numbers)
    }

    pub(super) fn delete_version(
        &self,
        subject: &str,
        which: VersionSelector,
    ) -> Result<RegistryAction, EarlyReturn> {
        let show = if matches!(which, VersionSelector::Latest) {
            self.affected()
        } else {
            VersionFilter::All
        };
        let version = self.version(subject, which, show)?;
        let name = version.name;
        let records = match (self.options.permanent, version.deleted) {
            (true, false) => refuse!(VersionNotSoftDeleted, "Soft-delete {name} first."),
            (false, true) => refuse!(VersionSoftDeleted, "The {name} is already soft-deleted."),
            (true, true) => self.removal(&[version]),
            (false, false) => vec![soft_deletion(version)],
        };
        self.require_deletable(subject, &[version])?;
        self.write(Some(subject), records, &name.version)
    }

    /// The versions that count for this kind of deletion.
    fn affected(&self) -> VersionFilter {
        if self.options.permanent { VersionFilter::All } else { VersionFilter::Live }
    }

    fn require_deletable(
        &self,
        subject: &str,
        versions: &[SchemaVersion<'_>],
    ) -> Result<(), Error> {
        self.require_writable(Some(subject))?;
        // A skipped record with the same id would take the id over once ours is no longer first.
        let ids = BTreeSet::from_iter(versions.iter().map(|it| it.entry.id));
        self.require_understood(|record| record.id.is_some_and(|id| ids.contains(&id)))?;
        // The id of a soft-deleted referrer still resolves, so its references must stay.
        let names = BTreeSet::from_iter(versions.iter().map(|it| it.name));
        for name in &names {
            let mut others = self.versions.referrers(name).filter(|it| !names.contains(it.name));
            if let Some(referrer) = others.find(|it| self.affected().includes(it)) {
                let state = if referrer.deleted { "soft-deleted " } else { "" };
                refuse!(Referenced, "The {state}schema {} refers to {name}.", referrer.entry.id);
            }
        }
        Ok(())
    }

    /// The records that remove versions, and retire the ids that no other version has.
    fn removal(&self, versions: &[SchemaVersion<'_>]) -> Vec<RegistryRecord> {
        let names = BTreeSet::from_iter(versions.iter().map(|it| it.name));
        let mut seen = BTreeSet::new();
        let mut records = Vec::new();
        for version in versions {
            let id = version.entry.id;
            if seen.insert(id) && self.versions.with_id(id).all(|it| names.contains(it.name)) {
                records.push(RegistryRecord::retire(id, Some(version.entry.guid)));
            }
            records.extend(self.registry.tombstones(&RecordKey::Schema(version.name.clone())));
        }
        records
    }
}

fn soft_deletion(version: SchemaVersion<'_>) -> RegistryRecord {
    let value = StoredVersion {
        subject: version.name.subject.clone(),
        version: version.name.version,
        id: version.entry.id,
        other: serde_json::from_str(version.other).expect("the replay has written this JSON"),
        schema: version.entry.schema.text.clone(),
        deleted: true,
    };
    RegistryRecord::new(&RecordKey::Schema(version.name.clone()), &value)
}
