//! All versions and their schemas, with an index for each kind of lookup.
//!
//! Invariant: a schema is here exactly as long as a version has its id, soft-deleted or not.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::{Excluded, Unbounded};
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};

use serde::{Serialize, Serializer};

use crate::findings::SchemaMeaning;
use crate::schema::{Guid, RegisteredSchema, Schema, SchemaId, SubjectVersion};

/// A schema, which all versions with its id share.
#[derive(Debug)]
pub(crate) struct SchemaEntry {
    pub id: SchemaId,
    pub guid: Guid,
    pub schema: Schema,
    /// A cache that is filled when the schema is first parsed. `None` means that it is invalid.
    pub meaning: OnceLock<Option<SchemaMeaning>>,
}

#[derive(Debug)]
struct VersionSlot {
    entry: Arc<SchemaEntry>,
    deleted: bool,
    other: Box<str>,
}

/// One version of a subject.
#[derive(Clone, Copy)]
pub(crate) struct SchemaVersion<'a> {
    pub name: &'a SubjectVersion,
    pub entry: &'a Arc<SchemaEntry>,
    pub deleted: bool,
    /// The JSON of [`crate::record::StoredVersion::other`].
    pub other: &'a str,
}

impl<'a> SchemaVersion<'a> {
    fn new(name: &'a SubjectVersion, slot: &'a VersionSlot) -> Self {
        Self { name, entry: &slot.entry, deleted: slot.deleted, other: &slot.other }
    }

    pub fn registered(self) -> RegisteredSchema {
        RegisteredSchema {
            subject: self.name.subject.clone(),
            version: self.name.version,
            id: self.entry.id,
            guid: Some(self.entry.guid),
            schema: self.entry.schema.clone(),
            deleted: self.deleted,
        }
    }
}

impl Serialize for SchemaVersion<'_> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.registered().serialize(serializer)
    }
}

/// Which versions a request sees.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VersionFilter {
    Live,
    Deleted,
    All,
}

impl VersionFilter {
    pub fn includes(self, version: &SchemaVersion<'_>) -> bool {
        match self {
            Self::Live => !version.deleted,
            Self::Deleted => version.deleted,
            Self::All => true,
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct SchemaVersions {
    by_name: BTreeMap<SubjectVersion, VersionSlot>,
    by_id: BTreeSet<(SchemaId, SubjectVersion)>,
    schemas: BTreeMap<SchemaId, Arc<SchemaEntry>>,
    by_guid: BTreeSet<(Guid, SchemaId)>,
    by_reference: BTreeSet<(SubjectVersion, SchemaId)>,
    subject_count: usize,
}

fn up_to(subject: &str, version: i32) -> RangeInclusive<SubjectVersion> {
    SubjectVersion::new(subject, i32::MIN)..=SubjectVersion::new(subject, version)
}

impl SchemaVersions {
    pub fn count(&self) -> usize {
        self.by_name.len()
    }

    pub fn schema_count(&self) -> usize {
        self.schemas.len()
    }

    pub fn subject_count(&self) -> usize {
        self.subject_count
    }

    pub fn get(&self, name: &SubjectVersion) -> Option<SchemaVersion<'_>> {
        self.by_name.get_key_value(name).map(|(name, slot)| SchemaVersion::new(name, slot))
    }

    pub fn schema(&self, id: SchemaId) -> Option<&SchemaEntry> {
        self.schemas.get(&id).map(Arc::as_ref)
    }

    /// The schemas with a higher id than `last`, in ascending order.
    pub fn schemas_after(&self, last: Option<SchemaId>) -> impl Iterator<Item = &Arc<SchemaEntry>> {
        self.schemas.range((last.map_or(Unbounded, Excluded), Unbounded)).map(|(_, entry)| entry)
    }

    /// The versions of one subject, or of all subjects, in ascending order.
    pub fn of<'a>(
        &'a self,
        subject: Option<&str>,
        show: VersionFilter,
    ) -> impl DoubleEndedIterator<Item = SchemaVersion<'a>> + use<'a> {
        let range = match subject {
            Some(subject) => self.by_name.range(up_to(subject, i32::MAX)),
            None => self.by_name.range::<SubjectVersion, _>(..),
        };
        range.map(|(name, slot)| SchemaVersion::new(name, slot)).filter(move |it| show.includes(it))
    }

    pub fn latest(&self, subject: &str, show: VersionFilter) -> Option<SchemaVersion<'_>> {
        self.of(Some(subject), show).next_back()
    }

    /// The subjects that start with `prefix`, in ascending order.
    pub fn subjects<'a>(&'a self, prefix: &'a str) -> impl Iterator<Item = &'a str> {
        let first = self.by_name.range(SubjectVersion::new(prefix, i32::MIN)..).next();
        let firsts = std::iter::successors(first, move |(name, _)| {
            let last = SubjectVersion::new(&name.subject, i32::MAX);
            self.by_name.range((Excluded(last), Unbounded)).next()
        });
        firsts.map(|(name, _)| name.subject.as_str()).take_while(move |it| it.starts_with(prefix))
    }

    /// The versions that have the id, in ascending order.
    pub fn with_id(&self, id: SchemaId) -> impl Iterator<Item = SchemaVersion<'_>> {
        let onwards = self.by_id.range((id, SubjectVersion::new("", i32::MIN))..);
        onwards.take_while(move |(it, _)| *it == id).filter_map(|(_, name)| self.get(name))
    }

    /// There can be several schemas, because an import may bring a known one under a second id.
    pub fn with_guid(&self, guid: Guid) -> impl Iterator<Item = &SchemaEntry> {
        let range = self.by_guid.range((guid, SchemaId::MIN)..=(guid, SchemaId::MAX));
        range.filter_map(|(_, id)| self.schema(*id))
    }

    pub fn ids_of(&self, schema: &Schema) -> impl Iterator<Item = SchemaId> {
        self.with_guid(schema.guid()).filter(move |it| it.schema == *schema).map(|it| it.id)
    }

    /// The subject's latest version with exactly this schema.
    pub fn find(
        &self,
        subject: &str,
        schema: &Schema,
        show: VersionFilter,
    ) -> Option<SchemaVersion<'_>> {
        let names = self.ids_of(schema).flat_map(|id| {
            let (first, last) = up_to(subject, i32::MAX).into_inner();
            self.by_id.range((id, first)..=(id, last))
        });
        let versions = names.filter_map(|(_, name)| self.get(name));
        versions.filter(|it| show.includes(it)).max_by_key(|it| it.name.version)
    }

    /// The versions that refer directly to the named one, ordered by their ids.
    pub fn referrers(&self, name: &SubjectVersion) -> impl Iterator<Item = SchemaVersion<'_>> {
        let range = (name.clone(), SchemaId::MIN)..=(name.clone(), SchemaId::MAX);
        self.by_reference.range(range).flat_map(|(_, id)| self.with_id(*id))
    }

    /// Adds a version under a free name. The id must be free too, or stand for this schema.
    pub fn insert(
        &mut self,
        name: &SubjectVersion,
        id: SchemaId,
        schema: Schema,
        deleted: bool,
        other: &str,
    ) {
        self.subject_count += usize::from(self.latest(&name.subject, VersionFilter::All).is_none());
        let entry = self.schemas.entry(id).or_insert_with(|| {
            let guid = schema.guid();
            self.by_guid.insert((guid, id));
            self.by_reference.extend(schema.references.iter().map(|it| (it.target(), id)));
            Arc::new(SchemaEntry { id, guid, schema, meaning: OnceLock::new() })
        });
        let slot = VersionSlot { entry: Arc::clone(entry), deleted, other: other.into() };
        let replaced = self.by_name.insert(name.clone(), slot);
        assert!(replaced.is_none(), "the name is free");
        self.by_id.insert((id, name.clone()));
    }

    pub fn soft_delete_up_to(&mut self, subject: &str, version: i32) {
        for (_, slot) in self.by_name.range_mut(up_to(subject, version)) {
            slot.deleted = true;
        }
    }

    /// Removes a version. Returns its schema if that is gone too.
    pub fn remove(&mut self, name: &SubjectVersion) -> Option<Arc<SchemaEntry>> {
        let entry = self.by_name.remove(name)?.entry;
        self.subject_count -= usize::from(self.latest(&name.subject, VersionFilter::All).is_none());
        self.by_id.remove(&(entry.id, name.clone()));
        if self.with_id(entry.id).next().is_some() {
            return None;
        }
        self.by_guid.remove(&(entry.guid, entry.id));
        for reference in &entry.schema.references {
            self.by_reference.remove(&(reference.target(), entry.id));
        }
        self.schemas.remove(&entry.id)
    }
}
