//! Decides a request's next step. This file has the dispatch, and what all requests share.

mod delete;
mod read;
mod references;
mod register;
mod settings;

use std::cell::RefCell;
use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::error::{Error, refuse};
use crate::findings::{ParserRequest, ParserResults, ParserTask};
use crate::record::RegistryRecord;
use crate::request::{
    QueryOptions, RegistryCall, RegistryRequest, SettingsCall, SubjectCall, VersionSelector,
};
use crate::rights::{RegistryRight, RegistryUser};
use crate::schema::{ResolvedSchema, SchemaFormat, SubjectVersion, to_json};
use crate::settings::RegistryMode;
use crate::state::{Registry, UnreadableRecord};
use crate::versions::{SchemaVersion, SchemaVersions, VersionFilter};

/// The most bytes of records in a change. They must fit a batch of Kafka's default size, 1 MiB.
const WRITE_BYTES_MAX: usize = 1_000_000;
/// The most bytes that a record takes in a batch beside its key, its value and its author.
const RECORD_FRAME_BYTES: usize = 20 + crate::AUTHOR_HEADER.len();

/// What the caller has to do next for a request.
#[derive(Debug)]
pub enum RegistryAction {
    /// Send this body with the status 200.
    Response(String),
    /// Call [`ParserResults::learn`], and handle the request again.
    Ask(ParserRequest),
    /// Append records.
    Write(RegistryWrite),
}

/// A change. It is only valid directly after the last record that the state has seen.
#[derive(Debug)]
pub struct RegistryWrite {
    /// The records, which must be appended in one batch.
    pub records: Vec<RegistryRecord>,
    /// The body to send when the records are committed.
    pub response: String,
    /// The older versions that a new one was not compared with, because they cannot be parsed.
    pub unchecked_versions: Vec<i32>,
}

/// The answer to a check of compatibility.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CompatibilityVerdict {
    /// Whether the schema meets the subject's compatibility level.
    pub is_compatible: bool,
    /// The reasons why it does not, and the versions that could not be compared.
    #[serde(default)]
    pub messages: Vec<String>,
}

/// Why a handler returns early.
enum EarlyReturn {
    Refuse(Error),
    Ask(ParserRequest),
}

impl From<Error> for EarlyReturn {
    fn from(error: Error) -> Self {
        Self::Refuse(error)
    }
}

fn ask<T>(task: ParserTask, schema: ResolvedSchema) -> Result<T, EarlyReturn> {
    Err(EarlyReturn::Ask(ParserRequest { schema, task }))
}

fn respond(body: &impl Serialize) -> Result<RegistryAction, EarlyReturn> {
    Ok(RegistryAction::Response(to_json(body)))
}

struct RequestHandler<'a> {
    registry: &'a Registry,
    versions: &'a SchemaVersions,
    options: &'a QueryOptions,
    user: RegistryUser<'a>,
    findings: &'a ParserResults,
    /// Whether the user may read each version that has been looked at, so that none is looked at
    /// twice.
    readability: RefCell<BTreeMap<&'a SubjectVersion, bool>>,
}

impl Registry {
    /// Decides the next step of a request.
    ///
    /// # Errors
    /// The user lacks a right, the call is refused, or `_schemas` does not fit in memory.
    pub fn handle(
        &self,
        request: &RegistryRequest,
        user: RegistryUser<'_>,
        findings: &ParserResults,
    ) -> Result<RegistryAction, Error> {
        let options = &request.options;
        let handler = RequestHandler {
            registry: self,
            versions: &self.versions,
            options,
            user,
            findings,
            readability: RefCell::default(),
        };
        if let Some(right) = request.right()
            && !request.subject_of_version().is_some_and(|it| handler.may_read_some_version(it))
        {
            handler.require(right)?;
        }
        let step = match handler.dispatch(&request.call) {
            Ok(step) => Ok(step),
            Err(EarlyReturn::Ask(question)) => Ok(RegistryAction::Ask(question)),
            Err(EarlyReturn::Refuse(error)) => Err(error),
        };
        if self.is_incomplete && !(request.is_by_id() && step.is_ok()) {
            refuse!(Store, "The topic _schemas holds more than the registry can keep in memory.");
        }
        step
    }
}

impl<'a> RequestHandler<'a> {
    fn dispatch(&self, call: &RegistryCall) -> Result<RegistryAction, EarlyReturn> {
        match call {
            RegistryCall::Formats => {
                respond(&[SchemaFormat::Json, SchemaFormat::Protobuf, SchemaFormat::Avro])
            }
            RegistryCall::Contexts => respond(&["."]),
            RegistryCall::Subjects => self.list_subjects(),
            RegistryCall::Schemas => self.list_schemas(),
            RegistryCall::Id(id, call) => self.get_by_id(*id, *call),
            RegistryCall::Guid(guid) => self.get_by_guid(*guid),
            RegistryCall::Subject(subject, call) => self.dispatch_subject(subject, call),
            RegistryCall::Settings(subject, call) => {
                self.dispatch_settings(subject.as_deref(), call)
            }
        }
    }

    fn dispatch_subject(
        &self,
        subject: &str,
        call: &SubjectCall,
    ) -> Result<RegistryAction, EarlyReturn> {
        let version = |which: &VersionSelector| {
            self.readable(self.version(subject, *which, self.options.show())?)
        };
        match call {
            SubjectCall::Versions => self.list_versions(subject),
            SubjectCall::Version(which) => self.get_version(version(which)?),
            SubjectCall::Text(which) => {
                self.text(version(which)?.entry).map(RegistryAction::Response)
            }
            SubjectCall::Referrers(which) => self.list_referrers(version(which)?),
            SubjectCall::LatestWithMetadata => self.get_by_metadata(subject),
            SubjectCall::LookUp(proposal) => self.look_up(subject, &proposal.schema),
            SubjectCall::Check(proposal, which) => self.check(subject, &proposal.schema, *which),
            SubjectCall::Register(proposal) => self.register(subject, proposal),
            SubjectCall::Delete => self.delete_subject(subject),
            SubjectCall::DeleteVersion(which) => self.delete_version(subject, *which),
        }
    }

    fn dispatch_settings(
        &self,
        subject: Option<&str>,
        call: &SettingsCall,
    ) -> Result<RegistryAction, EarlyReturn> {
        match call {
            SettingsCall::GetConfig => respond(&self.get_config(subject)?),
            SettingsCall::SetConfig(update) => self.set_config(subject, update),
            SettingsCall::DeleteConfig => self.delete_config(subject),
            SettingsCall::GetMode => respond(&self.get_mode(subject)?),
            SettingsCall::SetMode(mode) => self.set_mode(subject, *mode),
            SettingsCall::DeleteMode => self.delete_mode(subject),
        }
    }

    fn may_read_subject(&self, subject: &str) -> bool {
        (self.user.allows)(RegistryRight::Read(subject))
    }

    fn may_read_some_version(&self, subject: &str) -> bool {
        self.may_read(self.versions.of(Some(subject), VersionFilter::All))
    }

    /// Whether the user may read one of the versions. Whoever may read a subject may also read the
    /// versions that it imports, directly or not.
    fn may_read(&self, versions: impl IntoIterator<Item = SchemaVersion<'a>>) -> bool {
        let mut known = self.readability.borrow_mut();
        let mut versions = versions.into_iter().map(|it| (0, it));
        // A depth-first search among the referrers. `path` leads from one of `versions` to the
        // next.
        let mut pending = Vec::new();
        let mut path = Vec::new();
        while let Some((depth, version)) = pending.pop().or_else(|| versions.next()) {
            let name = version.name;
            path.truncate(depth);
            path.push(name);
            if known.get(name).copied().unwrap_or_else(|| self.may_read_subject(&name.subject)) {
                known.extend(path.into_iter().map(|it| (it, true)));
                return true;
            }
            if known.insert(name, false).is_none() {
                pending.extend(self.versions.referrers(name).map(|it| (depth + 1, it)));
            }
        }
        false
    }

    fn readable(&self, version: SchemaVersion<'a>) -> Result<SchemaVersion<'a>, Error> {
        if !self.may_read([version]) {
            self.require(RegistryRight::Read(&version.name.subject))?;
        }
        Ok(version)
    }

    fn require(&self, right: RegistryRight<'_>) -> Result<(), Error> {
        if !(self.user.allows)(right) {
            let advice =
                if matches!(right, RegistryRight::Read(_)) { "" } else { self.user.advice };
            let message = format!("The request needs the right {right}. {advice}");
            refuse!(Forbidden, "{}", message.trim_end());
        }
        Ok(())
    }

    fn require_writable(&self, subject: Option<&str>) -> Result<(), Error> {
        match self.registry.mode(subject) {
            RegistryMode::ReadWrite | RegistryMode::Import => Ok(()),
            mode @ (RegistryMode::ReadOnly | RegistryMode::ReadOnlyOverride) => {
                refuse!(NotPermitted, "Nothing can be changed in the mode {mode}.")
            }
        }
    }

    /// Anybody may fill the registry. A further quarter is the floor of the principals that hold
    /// little: each has to leave as much of it free as it holds.
    fn require_space(&self) -> Result<(), Error> {
        let statistics = self.registry.statistics();
        let free = (self.registry.bytes_max / 4 * 5).saturating_sub(statistics.bytes);
        let has_floor = |principal| self.registry.ledger.bytes_of(principal) < free;
        if statistics.is_full && !self.user.principal.is_some_and(has_floor) {
            refuse!(NotPermitted, "{}", crate::FULL);
        }
        Ok(())
    }

    fn require_understood(
        &self,
        is_affected: impl Fn(&UnreadableRecord) -> bool,
    ) -> Result<(), Error> {
        if let Some(record) = self.registry.unreadable.values().find(|it| is_affected(it)) {
            refuse!(
                NotPermitted,
                "The change could conflict with the record at offset {} of _schemas, which Ringlog \
                 does not understand. Correct that record, or write a tombstone for its key.",
                record.offset
            );
        }
        Ok(())
    }

    fn version(
        &self,
        subject: &str,
        which: VersionSelector,
        show: VersionFilter,
    ) -> Result<SchemaVersion<'a>, Error> {
        let Some(latest) = self.versions.latest(subject, show) else {
            refuse!(SubjectNotFound, "Subject '{subject}' not found.");
        };
        let VersionSelector::Number(number) = which else {
            return Ok(latest);
        };
        match self.versions.get(&SubjectVersion::new(subject, number)) {
            Some(version) if show.includes(&version) => Ok(version),
            _ => refuse!(VersionNotFound, "The subject '{subject}' has no version {number}."),
        }
    }

    /// The step that changes a subject, or the global settings.
    fn write(
        &self,
        subject: Option<&str>,
        mut records: Vec<RegistryRecord>,
        response: &impl Serialize,
    ) -> Result<RegistryAction, EarlyReturn> {
        self.require_understood(|it| it.subject.is_none() || it.subject.as_deref() == subject)?;
        let size = |it: &RegistryRecord| it.key.len() + it.value.as_ref().map_or(0, Vec::len);
        let frame = RECORD_FRAME_BYTES + self.user.principal.map_or(0, str::len);
        let bytes: usize = records.iter().map(|it| frame + size(it)).sum();
        if bytes > WRITE_BYTES_MAX {
            refuse!(
                TooLarge,
                "The change takes {bytes} bytes, and the limit is {WRITE_BYTES_MAX}. Split a large \
                 schema with references, and delete a large subject version by version."
            );
        }
        records.extend(self.registry.preserve_highest_id());
        let response = to_json(response);
        Ok(RegistryAction::Write(RegistryWrite {
            records,
            response,
            unchecked_versions: Vec::new(),
        }))
    }
}
