//! Lookups and lists. A list has only what its user may read.

use std::collections::BTreeSet;

use serde::Serialize;

use super::{EarlyReturn, RegistryAction, RequestHandler, ask, respond};
use crate::error::{Error, refuse};
use crate::findings::ParserTask;
use crate::request::{SchemaIdCall, VersionSelector};
use crate::rights::topic_of;
use crate::schema::{Guid, Schema, SchemaId, to_json};
use crate::versions::{SchemaEntry, SchemaVersion, VersionFilter};

/// The longest list in bytes: enough for the names of all subjects, or 25,000 schemas of 1 KB.
const LIST_BYTES_MAX: usize = 32 << 20;

impl<'a> RequestHandler<'a> {
    pub(super) fn get_by_id(
        &self,
        id: SchemaId,
        call: SchemaIdCall,
    ) -> Result<RegistryAction, EarlyReturn> {
        // Each context has its own ids, so the default context's schema would be another one.
        if let Some(subject) = &self.options.subject
            && self.registry.ledger.is_in_context(id, topic_of(subject))
            && self.versions.with_id(id).all(|it| it.name.subject != *subject)
        {
            let feature = format!("contexts, and the schema {id} of '{subject}' is in one");
            return Err(Error::unsupported(&feature).into());
        }
        let Some(entry) = self.versions.schema(id) else {
            refuse!(SchemaNotFound, "Schema {id} not found.");
        };
        if !self.may_read(self.versions.with_id(id)) {
            refuse!(Forbidden, "The request needs Read or Write on a topic with the schema {id}.");
        }
        let shown = self.versions.with_id(id).filter(|it| self.options.show().includes(it));
        let shown = shown.filter(|it| self.may_read([*it]));
        match call {
            SchemaIdCall::Schema => self.get_schema(entry),
            SchemaIdCall::Text => self.text(entry).map(RegistryAction::Response),
            SchemaIdCall::Subjects => {
                self.list(BTreeSet::from_iter(shown.map(|it| &it.name.subject)))
            }
            SchemaIdCall::Versions => self.list(shown.map(|it| it.name)),
        }
    }

    pub(super) fn get_by_guid(&self, guid: Guid) -> Result<RegistryAction, EarlyReturn> {
        let mut entries = self.versions.with_guid(guid);
        match entries.find(|entry| self.may_read(self.versions.with_id(entry.id))) {
            Some(entry) => self.get_schema(entry),
            None => refuse!(SchemaNotFound, "No subject that you may read has the schema {guid}."),
        }
    }

    fn get_schema(&self, entry: &SchemaEntry) -> Result<RegistryAction, EarlyReturn> {
        #[derive(Serialize)]
        struct Body {
            id: SchemaId,
            guid: Guid,
            #[serde(flatten)]
            schema: Schema,
        }
        let schema = Schema { text: self.text(entry)?, ..entry.schema.clone() };
        respond(&Body { id: entry.id, guid: entry.guid, schema })
    }

    pub(super) fn get_version(
        &self,
        version: SchemaVersion<'a>,
    ) -> Result<RegistryAction, EarlyReturn> {
        let mut registered = self.readable(version)?.registered();
        registered.schema.text = self.text(version.entry)?;
        respond(&registered)
    }

    pub(super) fn get_by_metadata(&self, subject: &str) -> Result<RegistryAction, EarlyReturn> {
        let has_properties = |version: &SchemaVersion<'_>| {
            let mut wanted = self.options.keys.iter().zip(&self.options.values);
            wanted.all(|(key, value)| version.entry.schema.property(key) == Some(value))
        };
        match self.versions.of(Some(subject), self.options.show()).rfind(has_properties) {
            Some(version) => self.get_version(version),
            None => refuse!(SchemaNotFound, "No version of '{subject}' has these properties."),
        }
    }

    /// A schema's text in the form that the request asks for.
    pub(super) fn text(&self, entry: &SchemaEntry) -> Result<String, EarlyReturn> {
        if let Some(text) = self.findings.converted.get(&entry.guid) {
            Ok(text.clone())
        } else if self.options.converted == Some(entry.schema.format)
            && let Ok(resolved) = self.versions.resolve(&entry.schema)
        {
            ask(ParserTask::Convert(entry.guid), resolved)
        } else {
            Ok(entry.schema.text.clone())
        }
    }

    fn readable_subjects(&self) -> impl Iterator<Item = &str> {
        self.versions.subjects(&self.options.prefix).filter(move |it| self.may_read_subject(it))
    }

    pub(super) fn list_subjects(&self) -> Result<RegistryAction, EarlyReturn> {
        let is_live = |subject: &str| self.versions.latest(subject, VersionFilter::Live).is_some();
        self.list(self.readable_subjects().filter(|subject| match self.options.show() {
            VersionFilter::Live => is_live(subject),
            VersionFilter::Deleted => !is_live(subject),
            VersionFilter::All => true,
        }))
    }

    pub(super) fn list_schemas(&self) -> Result<RegistryAction, EarlyReturn> {
        let show = self.options.show();
        let subjects = self.readable_subjects();
        if self.options.latest_only {
            self.list(subjects.filter_map(|subject| self.versions.latest(subject, show)))
        } else {
            self.list(subjects.flat_map(|subject| self.versions.of(Some(subject), show)))
        }
    }

    pub(super) fn list_versions(&self, subject: &str) -> Result<RegistryAction, EarlyReturn> {
        let show = self.options.show();
        self.version(
            subject,
            VersionSelector::Latest,
            if show == VersionFilter::Live { show } else { VersionFilter::All },
        )?;
        let readable = self.versions.of(Some(subject), show).filter(|it| self.may_read([*it]));
        self.list(readable.map(|it| it.name.version))
    }

    pub(super) fn list_referrers(
        &self,
        version: SchemaVersion<'_>,
    ) -> Result<RegistryAction, EarlyReturn> {
        let referrers = self.versions.referrers(version.name);
        let shown = referrers.filter(|it| self.options.show().includes(it));
        let readable = shown.filter(|it| self.may_read_subject(&it.name.subject));
        self.list(BTreeSet::from_iter(readable.map(|it| it.entry.id)))
    }

    /// Answers with the requested page of a list.
    fn list(
        &self,
        items: impl IntoIterator<Item = impl Serialize>,
    ) -> Result<RegistryAction, EarlyReturn> {
        let limit = self.options.limit.unwrap_or(usize::MAX);
        let mut body = String::from("[");
        for (index, item) in items.into_iter().skip(self.options.offset).take(limit).enumerate() {
            if index > 0 {
                body.push(',');
            }
            let item = to_json(&item);
            if body.len() + item.len() >= LIST_BYTES_MAX {
                refuse!(TooLarge, "Only {index} items fit in an answer. Use 'offset' and 'limit'.");
            }
            body.push_str(&item);
        }
        body.push(']');
        Ok(RegistryAction::Response(body))
    }
}
