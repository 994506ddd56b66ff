//! The state that results from replaying the topic.
//!
//! The replay does not enforce the API's rules. Compaction removes the soft deletion before a
//! permanent one, and can leave a schema in front of the one that it refers to.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use serde_json::from_slice;

use crate::audit::SchemaAudit;
use crate::ledger::{LedgerEntry, Limitation, NameDigest, RecordLedger};
use crate::record::{
    RecordKey, RecordSkipReason, RegistryRecord, RetiredSchemaId, SalvagedFields, StoredKey,
    StoredVersion, has_context, name_in_context,
};
use crate::rights::topic_of;
use crate::schema::{Guid, Schema, SchemaId, SubjectVersion, to_json};
use crate::settings::{CompatibilityConfig, ModeRecordValue, RegistryMode};
use crate::versions::{SchemaVersions, VersionFilter};

/// The bytes of state at which only deletions are accepted: about 300,000 versions of 1 KB.
const STATE_BYTES_MAX: usize = 512 << 20;
/// The bytes that a record takes in the indexes.
const INDEX_BYTES: usize = 400;
/// The bytes that a retired id takes.
const RETIRED_BYTES: usize = 48;
/// How many times larger than their JSON references and metadata are taken to be in memory.
const PARSED_FACTOR: usize = 16;

/// The registry's state at some offset of its topic.
#[derive(Debug)]
pub struct Registry {
    pub(crate) versions: SchemaVersions,
    configs: BTreeMap<RecordKey, CompatibilityConfig>,
    modes: BTreeMap<RecordKey, ModeRecordValue>,
    /// The highest id in any record so far, or 0.
    pub highest_id: SchemaId,
    /// An id up to which all may have been given out, although the topic does not show that.
    pub reserved_id: SchemaId,
    /// The highest id that a NOOP record has retired, or 0.
    highest_retired_id: SchemaId,
    /// The ids of removed or unreadable schemas, with the GUID if it is known.
    pub(crate) retired: BTreeMap<SchemaId, Option<Guid>>,
    /// The keys that other registries have spelled differently. Each needs its own tombstone.
    spellings: BTreeMap<RecordKey, BTreeSet<Vec<u8>>>,
    /// The records that are not understood, by their keys.
    pub(crate) unreadable: BTreeMap<Vec<u8>, UnreadableRecord>,
    /// The highest difference so far between a record's `seq` and its offset.
    seq_shift: Option<i64>,
    /// The versions that were skipped for their `seq`, with their offsets, by their keys.
    pub(crate) misplaced: BTreeMap<Vec<u8>, (SubjectVersion, i64)>,
    pub(crate) ledger: RecordLedger,
    pub(crate) audit: Mutex<SchemaAudit>,
    pub(crate) bytes_max: usize,
    /// Whether the replay has stopped for lack of room. Only lookups by id are answered then.
    pub(crate) is_incomplete: bool,
}

/// A record that is not understood, and that a change could overwrite or contradict.
#[derive(Debug)]
pub(crate) struct UnreadableRecord {
    pub offset: i64,
    /// The subject that must not change, or `None` if nothing may change.
    pub subject: Option<String>,
    pub id: Option<SchemaId>,
}

/// Figures for the metrics and for `/health`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RegistryStatistics {
    /// The number of subjects, including soft-deleted ones.
    pub subjects: usize,
    /// The number of versions, including soft-deleted ones.
    pub versions: usize,
    /// The number of ids that resolve.
    pub schemas: usize,
    /// An estimate of the state's memory.
    pub bytes: usize,
    /// Whether the state is too large to accept more.
    pub is_full: bool,
}

impl Default for Registry {
    fn default() -> Self {
        Self::new(STATE_BYTES_MAX)
    }
}

impl Registry {
    /// An empty registry that is full at `bytes_max`, or at 512 MiB. Other writers can exceed that
    /// limit, so the replay goes on up to twice as much.
    pub fn new(bytes_max: usize) -> Self {
        Self {
            versions: SchemaVersions::default(),
            configs: BTreeMap::new(),
            modes: BTreeMap::new(),
            highest_id: SchemaId(0),
            reserved_id: SchemaId(0),
            highest_retired_id: SchemaId(0),
            retired: BTreeMap::new(),
            spellings: BTreeMap::new(),
            unreadable: BTreeMap::new(),
            seq_shift: None,
            misplaced: BTreeMap::new(),
            ledger: RecordLedger::default(),
            audit: Mutex::default(),
            bytes_max: bytes_max.min(STATE_BYTES_MAX),
            is_incomplete: false,
        }
    }

    /// The current figures.
    pub fn statistics(&self) -> RegistryStatistics {
        let bytes = self.ledger.bytes() + self.retired.len() * RETIRED_BYTES;
        RegistryStatistics {
            subjects: self.versions.subject_count(),
            versions: self.versions.count(),
            schemas: self.versions.schema_count(),
            bytes,
            is_full: bytes >= self.bytes_max,
        }
    }

    /// All versions with their ids, including the soft-deleted ones.
    pub fn version_ids(&self) -> impl Iterator<Item = (&SubjectVersion, SchemaId)> {
        self.versions.of(None, VersionFilter::All).map(|version| (version.name, version.entry.id))
    }

    /// The id of a version, even if that is soft-deleted.
    pub fn id_of(&self, name: &SubjectVersion) -> Option<SchemaId> {
        self.versions.get(name).map(|version| version.entry.id)
    }

    /// The schema with this id.
    pub fn schema_with_id(&self, id: SchemaId) -> Option<&Schema> {
        self.versions.schema(id).map(|entry| &entry.schema)
    }

    /// Applies the topic's next record. `author` is its header [`crate::AUTHOR_HEADER`]. An error
    /// is only for the log.
    pub fn apply(
        &mut self,
        offset: i64,
        key: &[u8],
        value: Option<&[u8]>,
        author: Option<&[u8]>,
    ) -> Result<(), RecordSkipReason> {
        if self.statistics().bytes >= 2 * self.bytes_max {
            self.is_incomplete = true;
            return Err(RecordSkipReason::Full);
        }
        self.ledger.remove(key);
        self.unreadable.remove(key);
        self.misplaced.remove(key);
        let Some(value) = value else {
            return self.apply_tombstone(key);
        };
        let mut entry = LedgerEntry {
            offset,
            bytes: INDEX_BYTES + key.len() + value.len(),
            author: author.map(NameDigest::of),
            limitation: None,
            in_context: None,
        };
        let applied = self.apply_value(key, value, &mut entry);
        if let Err(reason) = &applied {
            self.skip(key, value, reason, &mut entry);
        }
        self.ledger.insert(key, entry);
        applied
    }

    fn apply_tombstone(&mut self, spelling: &[u8]) -> Result<(), RecordSkipReason> {
        let key = parse_key(spelling)?.key;
        match &key {
            RecordKey::Schema(name) => self.remove_version(name),
            RecordKey::Config { .. } => _ = self.configs.remove(&key),
            RecordKey::Mode { .. } => _ = self.modes.remove(&key),
            RecordKey::DeleteSubject { .. }
            | RecordKey::ClearSubject { .. }
            | RecordKey::Noop { .. }
            | RecordKey::Context {}
            | RecordKey::Other => {}
        }
        if let Some(spellings) = self.spellings.get_mut(&key) {
            spellings.remove(spelling);
            if spellings.is_empty() {
                self.spellings.remove(&key);
            }
        }
        Ok(())
    }

    fn apply_value(
        &mut self,
        spelling: &[u8],
        value: &[u8],
        entry: &mut LedgerEntry,
    ) -> Result<(), RecordSkipReason> {
        let StoredKey { key, seq, .. } = parse_key(spelling)?;
        if let Some(seq) = seq
            && self.is_misplaced(seq, entry.offset)
        {
            if let RecordKey::Schema(name) = key {
                self.misplaced.insert(spelling.to_vec(), (name, entry.offset));
            }
            return Err(RecordSkipReason::Misplaced(seq));
        }
        match &key {
            RecordKey::Schema(name) => self.put_version(name, from_slice(value)?, entry)?,
            RecordKey::Config { .. } => {
                let config: CompatibilityConfig = from_slice(value)?;
                entry.limitation = config.unsupported().next().map(|_| Limitation::Setting);
                self.configs.insert(key.clone(), config);
            }
            RecordKey::Mode { .. } => _ = self.modes.insert(key.clone(), from_slice(value)?),
            RecordKey::DeleteSubject { subject } => {
                let last: SubjectVersion = from_slice(value)?;
                self.versions.soft_delete_up_to(subject, last.version);
            }
            RecordKey::ClearSubject { subject } => {
                let deleted = self.versions.of(subject.as_deref(), VersionFilter::Deleted);
                for name in deleted.map(|it| it.name.clone()).collect::<Vec<_>>() {
                    self.remove_version(&name);
                }
            }
            RecordKey::Noop { retired: Some(id) } => {
                self.retire(*id, from_slice::<RetiredSchemaId>(value)?.guid);
                self.highest_retired_id = self.highest_retired_id.max(*id);
            }
            RecordKey::Noop { retired: None } | RecordKey::Context {} => return Ok(()),
            RecordKey::Other => return Err(RecordSkipReason::UnknownKind),
        }
        if key.to_bytes() != spelling {
            self.spellings.entry(key).or_default().insert(spelling.to_vec());
        }
        Ok(())
    }

    /// Whether a writer of Redpanda's registry has lost a race, so that its record has landed
    /// behind the offset `seq` at which it was valid.
    ///
    /// In the original topic, `seq - offset` is 0 for valid records, and lower for the others. A
    /// copy begins at another offset, and lacks the gaps that compaction has left. There the
    /// difference is not 0, but it never falls between two valid records.
    fn is_misplaced(&mut self, seq: i64, offset: i64) -> bool {
        let shift = Some(seq.saturating_sub(offset));
        self.seq_shift = self.seq_shift.max(shift);
        shift < self.seq_shift
    }

    fn put_version(
        &mut self,
        name: &SubjectVersion,
        value: StoredVersion,
        entry: &mut LedgerEntry,
    ) -> Result<(), RecordSkipReason> {
        if value.subject != name.subject || value.version != name.version {
            return Err(RecordSkipReason::Mismatch);
        }
        let StoredVersion { id, deleted, .. } = value;
        let other = to_json(&value.other);
        let is_nested = value.other.values().any(|it| it.is_array() || it.is_object());
        let schema = value.into_schema()?;
        self.remove_version(name);
        if self.versions.schema(id).is_some_and(|known| known.schema != schema) {
            return Err(RecordSkipReason::DuplicateId(id));
        }
        entry.limitation = schema.has_rules().then_some(Limitation::DataRules);
        entry.bytes += if is_nested { other.len() * PARSED_FACTOR } else { 0 };
        self.versions.insert(name, id, schema, deleted, &other);
        self.retired.remove(&id);
        self.highest_id = self.highest_id.max(id);
        Ok(())
    }

    fn remove_version(&mut self, name: &SubjectVersion) {
        if let Some(entry) = self.versions.remove(name) {
            self.retire(entry.id, Some(entry.guid));
        }
    }

    fn retire(&mut self, id: SchemaId, guid: Option<Guid>) {
        let known = self.retired.entry(id).or_default();
        *known = guid.or(*known);
        self.highest_id = self.highest_id.max(id);
    }

    /// Protects a record that was not applied, and its id.
    fn skip(
        &mut self,
        key: &[u8],
        value: &[u8],
        reason: &RecordSkipReason,
        entry: &mut LedgerEntry,
    ) {
        let SalvagedFields { keytype, subject, id } = SalvagedFields::of(key, value);
        if let Some(id) = id {
            self.retire(id, None);
        }
        entry.limitation = match (reason, keytype.as_deref()) {
            (RecordSkipReason::Misplaced(_), _) => None,
            (RecordSkipReason::Context, _) => {
                let name = subject.as_deref().and_then(name_in_context);
                entry.in_context = id.zip(name.map(|it| topic_of(it).to_owned())).map(Box::new);
                Some(Limitation::Context)
            }
            (
                _,
                Some(kind @ ("SCHEMA" | "CONFIG" | "MODE" | "DELETE_SUBJECT" | "CLEAR_SUBJECT")),
            ) => {
                // Any new id could be the one in a schema's record.
                let subject = subject.filter(|_| kind != "SCHEMA" || id.is_some());
                let record = UnreadableRecord { offset: entry.offset, subject, id };
                self.unreadable.insert(key.to_vec(), record);
                Some(Limitation::Unreadable)
            }
            _ => Some(Limitation::UnknownKind),
        };
    }

    /// The records that remove `key` from the topic in all its spellings. That includes the
    /// misplaced ones, which could count once compaction has removed the record that beat them.
    pub(crate) fn tombstones(&self, key: &RecordKey) -> Vec<RegistryRecord> {
        let spellings = self.spellings.get(key).into_iter().flatten().cloned();
        let is_same = |name| matches!(key, RecordKey::Schema(own) if own == name);
        let misplaced = self.misplaced.iter().filter(|(_, (name, _))| is_same(name));
        let all = misplaced.map(|(it, _)| it.clone()).chain(spellings).chain([key.to_bytes()]);
        all.map(|key| RegistryRecord { key, value: None }).collect()
    }

    /// The record that preserves the highest id after another registry has removed its schema.
    pub(crate) fn preserve_highest_id(&self) -> Option<RegistryRecord> {
        let id = self.highest_id;
        let guid = self.retired.get(&id).filter(|_| id > self.highest_retired_id)?;
        Some(RegistryRecord::retire(id, *guid))
    }

    pub(crate) fn own_config(&self, subject: Option<&str>) -> Option<&CompatibilityConfig> {
        self.configs.get(&RecordKey::config(subject))
    }

    /// The configuration in effect. What a subject does not set comes from the global one.
    pub(crate) fn config(&self, subject: Option<&str>) -> CompatibilityConfig {
        let mut config = self.own_config(None).cloned().unwrap_or_default();
        if let Some(own) = self.own_config(subject) {
            config.level = own.level.or(config.level);
            config.normalize = own.normalize.or(config.normalize);
            config.validates = own.validates.or(config.validates);
            config.group = own.group.clone().or(config.group);
            config.other.extend(own.other.clone().into_iter().filter(|(_, it)| !it.is_null()));
        }
        config.level.get_or_insert_default();
        config
    }

    pub(crate) fn own_mode(&self, subject: Option<&str>) -> Option<&ModeRecordValue> {
        self.modes.get(&RecordKey::mode(subject))
    }

    /// The mode in effect.
    pub(crate) fn mode(&self, subject: Option<&str>) -> RegistryMode {
        let global = self.own_mode(None).map(|it| it.mode).unwrap_or_default();
        match self.own_mode(subject) {
            Some(own) if global != RegistryMode::ReadOnlyOverride => own.mode,
            _ => global,
        }
    }
}

fn parse_key(spelling: &[u8]) -> Result<StoredKey, RecordSkipReason> {
    let stored: StoredKey = from_slice(spelling)?;
    if stored.key.subject().is_some_and(has_context) {
        return Err(RecordSkipReason::Context);
    }
    if stored.magic > stored.key.magic() {
        return Err(RecordSkipReason::Magic(stored.magic));
    }
    Ok(stored)
}
