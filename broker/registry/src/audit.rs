//! Finds the inherited schemas that cannot be parsed, before a client meets them.

use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};

use crate::findings::{ParserRequest, ParserResults};
use crate::schema::SchemaId;
use crate::state::Registry;

#[derive(Debug, Default)]
pub(crate) struct SchemaAudit {
    /// The last id that has been looked at.
    last: Option<SchemaId>,
    unparsable: BTreeSet<SchemaId>,
}

impl Registry {
    /// The next question whose answer [`Registry::limitations`] needs, if there is one. Give it to
    /// [`ParserResults::learn`], and call this again.
    pub fn audit(&self, findings: &ParserResults) -> Option<ParserRequest> {
        let mut audit = self.lock_audit();
        for entry in self.versions.schemas_after(audit.last) {
            match findings.meaning(&self.versions, entry) {
                Ok(meaning) => audit.unparsable.extend(meaning.is_none().then_some(entry.id)),
                Err(question) => return Some(question),
            }
            audit.last = Some(entry.id);
        }
        None
    }

    /// What the registry skips or cannot obey in the topic, as one text for each kind.
    pub fn limitations(&self) -> Vec<String> {
        let audit = self.lock_audit();
        let is_live = |id: &&SchemaId| self.versions.with_id(**id).any(|it| !it.deleted);
        let mut unparsable = audit.unparsable.iter().filter(is_live);
        let mut limitations = self.ledger.limitations();
        if let Some(first) = unparsable.next() {
            limitations.push(format!(
                "The schema registry cannot parse some schemas in _schemas, or lacks their \
                 references. It serves them as they are, and compares no new version with them \
                 (schemas: {}, first id: {first}).",
                unparsable.count() + 1
            ));
        }
        // A writer that has lost a race tries again, so its version is usually there.
        let missing = self.misplaced.values().filter(|(name, _)| self.versions.get(name).is_none());
        if let Some(first) = missing.clone().map(|(_, offset)| offset).min() {
            limitations.push(format!(
                "The schema registry skips some versions in _schemas, because their field seq says \
                 that Redpanda has never acknowledged them. If the topic is a copy with duplicates \
                 or transactions, delete it, and run `ringlog schema import` against the old \
                 registry (records: {}, first offset: {first}).",
                missing.count()
            ));
        }
        limitations
    }

    fn lock_audit(&self) -> MutexGuard<'_, SchemaAudit> {
        self.audit.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
