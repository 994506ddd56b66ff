//! Compares the source's schemas with this cluster's, from the topic `_schemas` of each. Copied
//! records name their schemas by id, so each id has to mean the same on both sides.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_client::{Error, ErrorKind, Result, now};
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metadata::mirror::{Difference, DifferenceKind};
use ringlog_registry::{RecordSkipReason, Registry, RegistryRecord};
use ringlog_wire::ErrorCode;
use ringlog_wire::batch::{Codecs, Record};

use crate::cluster::Cluster;
use crate::log_reader::{self, Isolation, LogReader};
use crate::source;

/// A replay holds up to twice this many bytes.
const REGISTRY_BYTES_MAX: usize = 128 << 20;
/// After this time, the next round goes on with the reading.
const READING_TIME_MAX: Duration = Duration::from_secs(10);
/// This cluster's registry leaves so many ids to the source's, and more when half are used.
const ID_GAP: i32 = 1_000_000;

/// The state of one cluster's registry.
pub struct SchemaReplay {
    /// The id of the topic that was read, as Kafka prints it.
    topic_id: Option<String>,
    /// The offset of the next record.
    position: i64,
    registry: Registry,
    /// The schemas that the registry does not understand, by their records' keys.
    skipped: BTreeMap<Vec<u8>, Difference>,
}

impl Default for SchemaReplay {
    fn default() -> SchemaReplay {
        let registry = Registry::new(REGISTRY_BYTES_MAX);
        SchemaReplay { topic_id: None, position: 0, registry, skipped: BTreeMap::new() }
    }
}

impl SchemaReplay {
    /// Reads what the cluster's topic has got since the last call. It need not exist.
    ///
    /// # Errors
    /// The topic cannot be read, or is too large. After a transient error, a further call goes on.
    pub fn catch_up(&mut self, cluster: &mut impl Cluster) -> Result<()> {
        let result = self.read(cluster);
        if result.as_ref().is_err_and(|error| error.code == Some(ErrorCode::OffsetOutOfRange)) {
            *self = SchemaReplay::default();
        }
        result
    }

    fn read(&mut self, cluster: &mut impl Cluster) -> Result<()> {
        let topic = source::named_topic(cluster, SCHEMAS_TOPIC)?;
        let topic_id = topic.as_ref().map(|topic| topic.topic_id.to_string());
        if topic_id != self.topic_id {
            *self = SchemaReplay { topic_id, ..SchemaReplay::default() };
        }
        let partitions = topic.into_iter().flat_map(|topic| topic.partitions);
        let Some(first) = partitions.into_iter().find(|it| it.partition_index == 0) else {
            return Ok(());
        };
        if self.position == 0 {
            self.position = log_reader::log_start(cluster, first.leader_id, SCHEMAS_TOPIC, 0)?;
        }
        let mut reader = LogReader::new(SCHEMAS_TOPIC, 0, self.position, Isolation::Committed);
        let mut codecs = Codecs::default();
        let deadline = now() + READING_TIME_MAX;
        while now() < deadline {
            reader.fetch(cluster, first.leader_id)?;
            let has_ended =
                reader.read_committed(&mut codecs, |offset, record| self.apply(offset, record))?;
            self.position = reader.position;
            if self.registry.statistics().is_full {
                return Err(Error::refused("they take more than 128 MiB"));
            }
            if has_ended {
                return Ok(());
            }
        }
        Err(Error::new(ErrorKind::Unavailable, "the topic is not read to its end yet"))
    }

    fn apply(&mut self, offset: i64, record: &Record<'_>) {
        let key = record.key.unwrap_or_default();
        self.skipped.remove(key);
        let why = match self.registry.apply(offset, key, record.value, None) {
            // A misplaced record was never acknowledged, and a full replay fails as a whole.
            Ok(()) | Err(RecordSkipReason::Misplaced(_) | RecordSkipReason::Full) => return,
            Err(why) => why,
        };
        let skipped = RegistryRecord { key: key.into(), value: record.value.map(Vec::from) };
        if let Some(id) = skipped.schema_id() {
            let text = format!("the schema with the id {id} cannot be used here, because {why}");
            let difference =
                Difference::lasting(text).named(DifferenceKind::Schema, &id.to_string());
            self.skipped.insert(skipped.key, difference);
        }
    }

    /// Whether the cluster has the topic.
    pub fn has_topic(&self) -> bool {
        self.topic_id.is_some()
    }

    /// The state that the topic's records lead to.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The schemas that Ringlog's registry does not understand.
    pub fn skipped(&self) -> impl Iterator<Item = &Difference> {
        self.skipped.values()
    }

    /// The id up to which this cluster's registry should give out none, if this replay is the
    /// source's, and if the `reserved` ones are too few. A source without schemas counts too,
    /// because its registry may keep them where the mirror cannot look.
    pub fn ids_to_reserve(&self, reserved: i32) -> Option<i32> {
        let highest = self.registry.highest_id.0;
        // A source near the highest possible id must not leave this registry without any.
        let goal = highest.checked_add(ID_GAP).filter(|goal| *goal < i32::MAX - ID_GAP)?;
        (reserved < goal - ID_GAP / 2).then_some(goal)
    }

    /// The versions of this replay that the `other` one lacks under the same id, with that id.
    pub fn versions_missing_in(&self, other: &SchemaReplay) -> Vec<String> {
        let mut missing = Vec::new();
        for (name, id) in self.registry.version_ids() {
            let has_schema = other.registry.schema_with_id(id) == self.registry.schema_with_id(id);
            if !has_schema || other.registry.id_of(name) != Some(id) {
                missing.push(format!("{name} with the id {id}"));
            }
        }
        missing
    }

    /// The versions of this replay, which is the source's, that are missing or wrong `here`.
    pub fn differences(&self, here: &SchemaReplay) -> Vec<Difference> {
        let mut found = Vec::from_iter(self.skipped().cloned());
        for (name, id) in self.registry.version_ids() {
            let schema_here = here.registry.schema_with_id(id);
            let what = match here.registry.id_of(name) {
                _ if schema_here.is_some() && schema_here != self.registry.schema_with_id(id) => {
                    format!("has the id {id}, which belongs to another schema here")
                }
                Some(own) if own == id => continue,
                Some(own) => format!("has the id {id} in the source, but {own} here"),
                None => "is missing here. `ringlog mirror copy-schemas` copies it".into(),
            };
            let difference = Difference::lasting(format!("{name} {what}"));
            found.push(difference.named(DifferenceKind::Schema, &name.subject));
        }
        found
    }
}
