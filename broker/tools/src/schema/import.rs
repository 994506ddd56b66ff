//! `ringlog schema import` reads both registries, plans what the target lacks, and then writes it.
//!
//! Invariants: conflicts are sought before anything is changed. The target stays in the mode IMPORT
//! until a run has succeeded, so it gives out no id that is still to be copied.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_client::{Error, Result, counted};
use ringlog_registry::{
    CompatibilityLevel, RegisteredSchema, RegistryMode, RegistryRequest, SubjectVersion,
};
use serde::Deserialize;
use serde::de::IgnoredAny;
use serde_json::{Map, Value, json};

use super::ModeBody;
use crate::output::{say, warn};
use crate::registry::{RegistryReader, RestClient, VersionNumber, if_found, path, versions_path};

/// The most conflicts that are printed.
const CONFLICTS_SHOWN_MAX: usize = 20;

#[derive(Deserialize)]
struct SubjectConfig {
    #[serde(rename = "compatibilityLevel")]
    level: Option<CompatibilityLevel>,
    normalize: Option<bool>,
    #[serde(flatten)]
    other: Map<String, Value>,
}

/// All that a registry's API shows.
#[derive(Default)]
struct RegistryContents {
    versions: BTreeMap<SubjectVersion, RegisteredSchema>,
    /// By subject. The global one has none.
    configs: BTreeMap<Option<String>, SubjectConfig>,
    /// The modes that subjects have of their own.
    modes: BTreeMap<String, RegistryMode>,
}

impl RegistryContents {
    fn read(registry: &impl RegistryReader) -> Result<RegistryContents> {
        let mut contents = RegistryContents::default();
        contents.configs.insert(None, registry.get("/config")?);
        for subject in registry.subjects(true)? {
            contents.read_subject(registry, &subject).map_err(|error| error.about(&subject))?;
        }
        Ok(contents)
    }

    fn read_subject(&mut self, registry: &impl RegistryReader, subject: &str) -> Result<()> {
        for VersionNumber { version, deleted } in registry.versions(subject)? {
            let found = RegisteredSchema { deleted, ..registry.version(subject, Some(version))? };
            self.versions.insert(name_of(&found), found);
        }
        self.read_settings(registry, subject)
    }

    fn read_settings(&mut self, registry: &impl RegistryReader, subject: &str) -> Result<()> {
        if let Some(config) = if_found(registry.get(&path("config", Some(subject))))? {
            self.configs.insert(Some(subject.into()), config);
        }
        if let Some(ModeBody { mode }) = if_found(registry.get(&path("mode", Some(subject))))? {
            self.modes.insert(subject.into(), mode);
        }
        Ok(())
    }

    fn subjects(&self) -> BTreeSet<String> {
        self.versions.keys().map(|it| it.subject.clone()).collect()
    }
}

fn name_of(version: &RegisteredSchema) -> SubjectVersion {
    SubjectVersion { subject: version.subject.clone(), version: version.version }
}

fn references_of(version: &RegisteredSchema) -> impl Iterator<Item = SubjectVersion> {
    let references = version.schema.references.iter();
    references.map(|it| SubjectVersion { subject: it.subject.clone(), version: it.version })
}

/// Why versions of the source cannot be in the target.
fn conflicts(source: &RegistryContents, target: &RegistryContents) -> Vec<String> {
    let mut schemas = BTreeMap::from_iter(target.versions.values().map(|it| (it.id, &it.schema)));
    let only_here = target.versions.iter().filter(|(name, _)| !source.versions.contains_key(*name));
    let live = source.versions.iter().chain(only_here).filter(|(_, it)| !it.deleted);
    let in_use = BTreeSet::from_iter(live.flat_map(|(_, it)| references_of(it)));
    let mut conflicts = Vec::new();
    for (name, version) in &source.versions {
        let id = version.id;
        let here = target.versions.get(name);
        let why = if let Err(why) =
            RegistryRequest::parse("GET", &versions_path(&name.subject), "", &[])
        {
            why.to_string()
        } else if id.0 <= 0 {
            format!("its id {id} is not positive")
        } else if version.schema.rule_set.is_some() {
            "it has data rules, which Ringlog does not support".into()
        } else if **schemas.entry(id).or_insert(&version.schema) != version.schema {
            format!("its id {id} belongs to another schema here")
        } else if let Some(here) = here.filter(|it| it.id != id) {
            format!("it has the id {id} in the source, but {} here", here.id)
        } else if here.is_some_and(|it| it.deleted) && !version.deleted {
            "it is soft-deleted here, but not in the source".into()
        } else if version.deleted && in_use.contains(name) {
            "it is soft-deleted in the source, but a live version refers to it".into()
        } else {
            continue;
        };
        conflicts.push(format!("{name}: {why}"));
    }
    conflicts
}

fn refuse(mut conflicts: Vec<String>) -> Error {
    let count = counted(conflicts.len(), "version", "versions");
    conflicts.truncate(CONFLICTS_SHOWN_MAX);
    conflicts.push(format!("{count} cannot be imported, so nothing was changed"));
    Error::refused(conflicts.join("\n"))
}

/// The versions, each after those that it refers to.
fn in_order(source: &RegistryContents) -> Result<Vec<&RegisteredSchema>> {
    let mut waiting = Vec::from_iter(source.versions.values());
    let mut placed = BTreeSet::new();
    let mut ordered = Vec::new();
    while !waiting.is_empty() {
        let is_ready =
            |it: &mut &RegisteredSchema| references_of(it).all(|name| placed.contains(&name));
        let ready = Vec::from_iter(waiting.extract_if(.., is_ready));
        if ready.is_empty() {
            let describe = |it| format!("{}: a reference is missing or circular", name_of(it));
            return Err(refuse(waiting.into_iter().map(describe).collect()));
        }
        placed.extend(ready.iter().copied().map(name_of));
        ordered.extend(ready);
    }
    Ok(ordered)
}

/// The changes that the target needs, in their order.
#[derive(Default)]
struct ImportPlan<'a> {
    additions: Vec<&'a RegisteredSchema>,
    deletions: Vec<&'a RegisteredSchema>,
    /// The bodies for `/config`, by subject.
    configs: BTreeMap<Option<&'a str>, Map<String, Value>>,
    modes: BTreeMap<&'a str, RegistryMode>,
}

impl<'a> ImportPlan<'a> {
    fn new(source: &'a RegistryContents, target: &RegistryContents) -> Result<ImportPlan<'a>> {
        let mut plan = ImportPlan::default();
        for version in in_order(source)? {
            let here = target.versions.get(&name_of(version));
            if here.is_none() {
                plan.additions.push(version);
            }
            if version.deleted && here.is_none_or(|it| !it.deleted) {
                plan.deletions.push(version);
            }
        }
        plan.deletions.reverse();
        for (subject, config) in &source.configs {
            let changes = config.changes_from(target.configs.get(subject));
            if !changes.is_empty() {
                plan.configs.insert(subject.as_deref(), changes);
            }
        }
        for (subject, mode) in &source.modes {
            if *mode != RegistryMode::Import && target.modes.get(subject) != Some(mode) {
                plan.modes.insert(subject, *mode);
            }
        }
        Ok(plan)
    }

    /// `own_modes` are the modes of the target's subjects, which override the global one.
    fn carry_out(
        &self,
        target: &RestClient,
        own_modes: &BTreeMap<String, RegistryMode>,
    ) -> Result<()> {
        let write = |subject: Option<&str>, change: &dyn Fn() -> Result<()>| {
            let Some(own) = subject.and_then(|it| own_modes.get(it)) else { return change() };
            set_mode(target, subject, RegistryMode::Import)?;
            change().and(set_mode(target, subject, after_import(*own)))
        };
        for version in &self.additions {
            let path = versions_path(&version.subject);
            let add = || target.post::<IgnoredAny>(&path, &json!(version)).map(drop);
            write(Some(&version.subject), &add).map_err(|it| it.about(name_of(version)))?;
        }
        for version in &self.deletions {
            let path = format!("{}/{}", versions_path(&version.subject), version.version);
            let delete = || target.delete(&path);
            write(Some(&version.subject), &delete).map_err(|it| it.about(name_of(version)))?;
        }
        for (subject, changes) in &self.configs {
            write(*subject, &|| target.put(&path("config", *subject), &json!(changes)))?;
        }
        self.modes.iter().try_for_each(|(subject, mode)| set_mode(target, Some(subject), *mode))
    }
}

impl SubjectConfig {
    /// The body of the request that gives these settings to a subject which has `old`.
    fn changes_from(&self, old: Option<&SubjectConfig>) -> Map<String, Value> {
        let mut changes = Map::new();
        if self.level.is_some() && self.level != old.and_then(|it| it.level) {
            changes.insert("compatibility".into(), json!(self.level));
        }
        if self.normalize.is_some() && self.normalize != old.and_then(|it| it.normalize) {
            changes.insert("normalize".into(), json!(self.normalize));
        }
        changes
    }
}

fn warn_of_other_settings(source: &RegistryContents) {
    for (subject, config) in &source.configs {
        let owner = subject.as_deref().unwrap_or("the registry");
        for (name, value) in &config.other {
            if name != "subject" && !matches!(value, Value::Null | Value::Bool(false)) {
                warn(&format!("the setting {name} of {owner} is not supported, and is not copied"));
            }
        }
    }
}

fn set_mode(registry: &RestClient, subject: Option<&str>, mode: RegistryMode) -> Result<()> {
    registry.put(&format!("{}?force=true", path("mode", subject)), &json!({ "mode": mode }))
}

/// The mode to go back to. IMPORT is what an interrupted run has left. The old registry may still
/// be giving out ids then, so this one must not begin to.
fn after_import(before: RegistryMode) -> RegistryMode {
    if before == RegistryMode::Import { RegistryMode::ReadOnly } else { before }
}

/// `source_name` stands before the errors of the source.
pub(crate) fn run(
    source: &impl RegistryReader,
    source_name: &str,
    target: &RestClient,
    is_dry_run: bool,
) -> Result<()> {
    let ModeBody { mode } = target.get("/mode")?;
    let wanted = RegistryContents::read(source).map_err(|error| error.about(source_name))?;
    let mut present = RegistryContents::read(target)?;
    let conflicts = conflicts(&wanted, &present);
    if !conflicts.is_empty() {
        return Err(refuse(conflicts));
    }
    // A subject can have settings before it has versions.
    for subject in wanted.subjects().difference(&present.subjects()) {
        present.read_settings(target, subject)?;
    }
    let plan = ImportPlan::new(&wanted, &present)?;
    warn_of_other_settings(&wanted);
    if !is_dry_run {
        set_mode(target, None, RegistryMode::Import)?;
        let done = plan.carry_out(target, &present.modes);
        done.and_then(|()| set_mode(target, None, after_import(mode))).map_err(|error| {
            let advice = "the registry stays in the mode IMPORT; repeat the command, or give up \
                          with `ringlog schema mode --set readwrite`";
            let text = format!("{error}\n{advice}");
            error.reworded(text)
        })?;
        if mode == RegistryMode::Import {
            warn(
                "the registry is read-only now. When the old one has stopped giving out ids, run \
                  `ringlog schema mode --set readwrite`",
            );
        }
    }
    say(&format!(
        "{} {} of {}, {} and {}",
        if is_dry_run { "would copy" } else { "copied" },
        plan.additions.len(),
        counted(wanted.versions.len(), "version", "versions"),
        counted(plan.deletions.len(), "deletion", "deletions"),
        counted(plan.configs.len() + plan.modes.len(), "setting", "settings"),
    ));
    Ok(())
}
