//! The requests that bring a schema: looking it up, checking it, registering and importing it.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::{CompatibilityVerdict, EarlyReturn, RegistryAction, RequestHandler, ask, respond};
use crate::error::{Error, refuse};
use crate::findings::{ParseResult, ParserTask, SchemaMeaning};
use crate::record::{RecordKey, RegistryRecord};
use crate::request::{ProposedSchema, VersionSelector};
use crate::rights::RegistryRight;
use crate::schema::{
    RegisteredSchema, Schema, SchemaFormat, SchemaId, SchemaMetadata, SchemaReference,
    SubjectVersion, is_empty,
};
use crate::settings::{CompatibilityDirection, RegistryMode};
use crate::versions::{SchemaEntry, SchemaVersion, VersionFilter};

/// The most reasons that an answer gives for each direction of an incompatibility.
const PROBLEMS_MAX: usize = 100;

/// The result of searching a subject for a request's schema.
enum SchemaLookup<'a> {
    Found(SchemaVersion<'a>),
    /// The schema as it would be stored.
    New(Schema),
}

/// The result of comparing a request's schema with a subject's versions.
#[derive(Default)]
struct Comparison {
    /// What is wrong between it and the newest version that it is incompatible with.
    problems: Vec<String>,
    /// The versions that cannot be parsed. Another registry has stored them.
    unchecked: Vec<i32>,
}

impl<'a> RequestHandler<'a> {
    pub(super) fn look_up(
        &self,
        subject: &str,
        schema: &Schema,
    ) -> Result<RegistryAction, EarlyReturn> {
        let show = self.options.show();
        self.version(subject, VersionSelector::Latest, show)?;
        match self.search(subject, schema, show)? {
            SchemaLookup::Found(version) => self.get_version(version),
            SchemaLookup::New(_) => refuse!(SchemaNotFound, "Schema not found in '{subject}'."),
        }
    }

    pub(super) fn check(
        &self,
        subject: &str,
        schema: &Schema,
        which: Option<VersionSelector>,
    ) -> Result<RegistryAction, EarlyReturn> {
        let schema = self.with_inheritance(subject, schema.clone());
        let Comparison { problems: mut messages, unchecked } =
            self.compare_all(subject, &schema, which)?;
        let is_compatible = messages.is_empty();
        let describe = |it| format!("Version {it} cannot be parsed, so it was not compared.");
        messages.extend(unchecked.into_iter().map(describe));
        respond(&CompatibilityVerdict { is_compatible, messages })
    }

    pub(super) fn register(
        &self,
        subject: &str,
        proposal: &ProposedSchema,
    ) -> Result<RegistryAction, EarlyReturn> {
        let is_import = self.registry.mode(Some(subject)) == RegistryMode::Import;
        if is_import && let Some(id) = proposal.id {
            return self.import(subject, proposal, id);
        }
        let schema = match self.search(subject, &proposal.schema, VersionFilter::Live)? {
            // Producers register their schemas at each start, so this works in every mode.
            SchemaLookup::Found(known) => {
                require_as_proposed(proposal, known.entry.id, known.name.version)?;
                return self.get_version(known);
            }
            SchemaLookup::New(schema) => schema,
        };
        self.require(RegistryRight::Write(subject))?;
        self.require_writable(Some(subject))?;
        if is_import {
            refuse!(NotPermitted, "In the mode IMPORT, a new schema needs an id.");
        }
        let known_id = self.versions.ids_of(&schema).next();
        let taken = self.registry.highest_id.max(self.registry.reserved_id);
        let Some(id) = known_id.or(taken.0.checked_add(1).map(SchemaId)) else {
            refuse!(NotPermitted, "The highest possible id is taken.");
        };
        let version = self.next_version(subject)?;
        require_as_proposed(proposal, id, version)?;
        let proposed = Schema { metadata: schema.metadata.clone(), ..proposal.schema.clone() };
        let Comparison { problems, unchecked } = self.compare_all(subject, &proposed, None)?;
        if !problems.is_empty() {
            let level = self.registry.config(Some(subject)).level.unwrap_or_default();
            refuse!(
                Incompatible,
                "The schema is incompatible with the subject '{subject}' at the level {level}.\n{}",
                problems.join("\n")
            );
        }
        let mut action = self.add(subject, version, id, schema)?;
        if let RegistryAction::Write(write) = &mut action {
            write.unchecked_versions = unchecked;
        }
        Ok(action)
    }

    /// Stores a text exactly as another registry had it, which keeps its GUID.
    fn import(
        &self,
        subject: &str,
        proposal: &ProposedSchema,
        id: SchemaId,
    ) -> Result<RegistryAction, EarlyReturn> {
        self.require(RegistryRight::Write(subject))?;
        // All subjects share the ids, and one high id would use them up.
        self.require(RegistryRight::ConfigureCluster)?;
        let mut schema = proposal.schema.clone();
        self.pin_references(&mut schema, VersionFilter::All)?;
        let is_taken = match self.versions.schema(id) {
            Some(entry) => entry.schema != schema,
            None => self.registry.retired.get(&id).is_some_and(|it| *it != Some(schema.guid())),
        };
        if is_taken {
            refuse!(NotPermitted, "The id {id} has already been given to another schema.");
        }
        let known = match proposal.version {
            Some(version) => self.versions.get(&SubjectVersion::new(subject, version)),
            None => {
                self.versions.of(Some(subject), VersionFilter::Live).rfind(|it| it.entry.id == id)
            }
        };
        match (known, proposal.version) {
            (Some(known), _) if known.entry.id == id => self.get_version(known),
            (Some(known), _) => refuse!(NotPermitted, "The {} has another id.", known.name),
            (None, Some(version)) => self.add(subject, version, id, schema),
            (None, None) => self.add(subject, self.next_version(subject)?, id, schema),
        }
    }

    fn next_version(&self, subject: &str) -> Result<i32, Error> {
        match self.versions.latest(subject, VersionFilter::All).map_or(0, |it| it.name.version) {
            i32::MAX => refuse!(NotPermitted, "The highest possible version is taken."),
            latest => Ok(latest + 1),
        }
    }

    fn add(
        &self,
        subject: &str,
        version: i32,
        id: SchemaId,
        schema: Schema,
    ) -> Result<RegistryAction, EarlyReturn> {
        self.require_space()?;
        let latest = self.versions.latest(subject, VersionFilter::Live).map(|it| &it.entry.schema);
        if schema.has_rules() && latest.is_none_or(|it| it.rule_set != schema.rule_set) {
            return Err(Error::unsupported("new data rules").into());
        }
        let is_sensitive = schema.metadata.as_ref().is_some_and(|it| !it.sensitive.is_empty());
        if is_sensitive && latest.is_none_or(|it| it.metadata != schema.metadata) {
            return Err(Error::unsupported("new sensitive metadata").into());
        }
        let guid = Some(schema.guid());
        let value = RegisteredSchema {
            subject: subject.into(),
            version,
            id,
            guid: None,
            schema,
            deleted: false,
        };
        let record =
            RegistryRecord::new(&RecordKey::Schema(SubjectVersion::new(subject, version)), &value);
        self.write(Some(subject), vec![record], &RegisteredSchema { guid, ..value })
    }

    fn parsed(&self, schema: &Schema) -> Result<&'a ParseResult, EarlyReturn> {
        let resolved = self.versions.resolve(schema)?;
        match &self.findings.parsed {
            Some(parsed) if parsed.schema == resolved => Ok(parsed),
            _ => ask(ParserTask::ParseNew, resolved),
        }
    }

    fn search(
        &self,
        subject: &str,
        proposed: &Schema,
        show: VersionFilter,
    ) -> Result<SchemaLookup<'a>, EarlyReturn> {
        let normalize =
            self.options.normalize || self.registry.config(Some(subject)).normalize == Some(true);
        let mut schema = proposed.clone();
        self.pin_references(&mut schema, VersionFilter::All)?;
        if !normalize && let Some(version) = self.versions.find(subject, &schema, show) {
            return Ok(SchemaLookup::Found(version));
        }

        let texts = &self.parsed(&schema)?.texts;
        // Normalizing can move Protobuf's nested types. Only a client that has asked expects that.
        let may_change = self.options.normalize || texts.normalized.meaning == texts.stored.meaning;
        let chosen = if normalize && may_change { &texts.normalized } else { &texts.stored };
        schema.text.clone_from(&chosen.text);
        if normalize {
            schema.references.sort();
            schema.references.dedup();
        }
        if let Some(version) = self.versions.find(subject, &schema, show) {
            return Ok(SchemaLookup::Found(version));
        }

        // Another client, registry or release may have spelled the same schema differently.
        for version in self.versions.of(Some(subject), show).rev() {
            if matches_apart_from_text(&schema, &version.entry.schema)
                && self.meaning(version.entry)? == Some(chosen.meaning)
            {
                return Ok(SchemaLookup::Found(version));
            }
        }
        Ok(SchemaLookup::New(self.with_inheritance(subject, schema)))
    }

    /// A new version has the metadata and the data rules of the latest one, unless it names its
    /// own. Empty metadata and empty rules are dropped, so that they do not lead to a new id.
    fn with_inheritance(&self, subject: &str, mut schema: Schema) -> Schema {
        if let Some(latest) = self.versions.latest(subject, VersionFilter::Live) {
            schema.metadata = schema.metadata.or_else(|| latest.entry.schema.metadata.clone());
            // Dropping data rules could switch off encryption, so even empty ones do not do that.
            if !schema.has_rules() {
                schema.rule_set.clone_from(&latest.entry.schema.rule_set);
            }
        }
        schema.metadata.take_if(|it| **it == SchemaMetadata::default());
        schema.rule_set.take_if(|it| is_empty(it));
        schema
    }

    /// The meaning of a registered schema, or `None` if it cannot be parsed.
    fn meaning(&self, entry: &Arc<SchemaEntry>) -> Result<Option<SchemaMeaning>, EarlyReturn> {
        self.findings.meaning(self.versions, entry).map_err(EarlyReturn::Ask)
    }

    /// Validates a schema, and compares it with the versions that count.
    fn compare_all(
        &self,
        subject: &str,
        proposed: &Schema,
        which: Option<VersionSelector>,
    ) -> Result<Comparison, EarlyReturn> {
        let config = self.registry.config(Some(subject));
        if let Some(name) = config.essential_unsupported() {
            let feature = format!("the setting '{name}', which applies to '{subject}'");
            return Err(Error::unsupported(&feature).into());
        }
        let level = config.level.unwrap_or_default();
        let mut schema = proposed.clone();
        self.pin_references(&mut schema, VersionFilter::Live)?;
        let new = self.parsed(&schema)?;
        if let Some(flaw) = new.texts.flaw.as_ref().filter(|_| config.validates != Some(false)) {
            refuse!(InvalidSchema, "The schema is invalid: {flaw}.");
        }
        let is_in_group = |old: &SchemaVersion<'_>| {
            config
                .group
                .as_ref()
                .is_none_or(|it| old.entry.schema.property(it) == schema.property(it))
        };
        let newest_first = self.versions.of(Some(subject), VersionFilter::Live).rev();
        let newest_first = newest_first.filter(is_in_group);
        let versions = match which {
            Some(which @ VersionSelector::Number(_)) => {
                vec![self.version(subject, which, VersionFilter::Live)?]
            }
            None if level.is_transitive() => newest_first.collect(),
            None | Some(VersionSelector::Latest) => newest_first.take(1).collect(),
        };
        let mut comparison = Comparison::default();
        for old in versions.into_iter().filter(|_| !level.readers().is_empty()) {
            if self.meaning(old.entry)?.is_none() {
                comparison.unchecked.push(old.name.version);
                continue;
            }
            for &reader in level.readers() {
                comparison.problems.extend(self.compare(new, old, reader)?);
            }
            if !comparison.problems.is_empty() {
                break;
            }
        }
        Ok(comparison)
    }

    fn compare(
        &self,
        new: &ParseResult,
        old: SchemaVersion<'_>,
        reader: CompatibilityDirection,
    ) -> Result<Vec<String>, EarlyReturn> {
        let version = old.name.version;
        let describe = |problem: &String| match reader {
            CompatibilityDirection::New => {
                format!("The new schema cannot read version {version}: {problem}")
            }
            CompatibilityDirection::Old => {
                format!("Version {version} cannot read the new schema: {problem}")
            }
        };
        let format = old.entry.schema.format;
        if format != new.schema.format {
            let problem = format!("the format changes from {format} to {}", new.schema.format);
            return Ok(vec![describe(&problem)]);
        }
        match new.problems.get(&(old.entry.guid, reader)) {
            Some(problems) => Ok(problems.iter().take(PROBLEMS_MAX).map(describe).collect()),
            None => ask(
                ParserTask::Check(old.entry.guid, reader),
                self.versions.resolve(&old.entry.schema)?,
            ),
        }
    }
}

fn require_as_proposed(proposal: &ProposedSchema, id: SchemaId, version: i32) -> Result<(), Error> {
    if proposal.id.is_some_and(|it| it != id) || proposal.version.is_some_and(|it| it != version) {
        refuse!(NotPermitted, "An id or a version can only be chosen in the mode IMPORT.");
    }
    Ok(())
}

/// Serializers know only their schema, so a request without metadata or data rules matches any. An
/// Avro schema without references matches any too, because Java writes the imported types out.
fn matches_apart_from_text(new: &Schema, old: &Schema) -> bool {
    let references = |it| BTreeSet::<&SchemaReference>::from_iter(it);
    new.format == old.format
        && (new.format == SchemaFormat::Avro && new.references.is_empty()
            || references(&new.references) == references(&old.references))
        && new.metadata.as_ref().is_none_or(|it| *it == old.metadata.clone().unwrap_or_default())
        && (!new.has_rules() || new.rule_set == old.rule_set)
}
