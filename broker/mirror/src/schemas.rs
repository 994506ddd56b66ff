//! Compares the source's schemas with this cluster's, from the topic `_schemas` of each. Copied
//! records name their schemas by id, so each id has to mean the same on both sides.

use ringlog_client::{Error, Result};
use ringlog_metadata::internal_topics::SCHEMAS_TOPIC;
use ringlog_metadata::mirror::{Difference, DifferenceKind};
use ringlog_registry::Registry;
use ringlog_wire::ErrorCode;
use ringlog_wire::api::list_offsets::{self, EARLIEST, ListOffsetsResponse};
use ringlog_wire::batch::Codecs;

use crate::cluster::Cluster;
use crate::log_reader::{Isolation, LogReader};
use crate::source;

/// A replay holds up to twice this many bytes.
const REGISTRY_BYTES_MAX: usize = 128 << 20;
/// This cluster's registry leaves so many ids to the source's, and more when half are used.
const ID_GAP: i32 = 1_000_000;

/// The state of one cluster's registry.
pub struct SchemaReplay {
    /// The id of the topic that was read, as Kafka prints it.
    topic_id: Option<String>,
    /// The offset of the next record.
    position: i64,
    registry: Registry,
}

impl Default for SchemaReplay {
    fn default() -> SchemaReplay {
        SchemaReplay { topic_id: None, position: 0, registry: Registry::new(REGISTRY_BYTES_MAX) }
    }
}

impl SchemaReplay {
    /// Reads what the cluster's topic has got since the last call. It need not exist.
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
            self.position = log_start(cluster, first.leader_id)?;
        }
        let mut reader = LogReader::new(SCHEMAS_TOPIC, 0, self.position, Isolation::Committed);
        let mut codecs = Codecs::default();
        loop {
            reader.fetch(cluster, first.leader_id)?;
            let has_ended = reader.read_committed(&mut codecs, |offset, record| {
                // The registry skips the same records.
                _ = self.registry.apply(offset, record.key.unwrap_or_default(), record.value, None);
            })?;
            self.position = reader.position;
            if self.registry.statistics().is_full {
                return Err(Error::refused("they take more than 128 MiB"));
            }
            if has_ended {
                return Ok(());
            }
        }
    }

    /// The id up to which this cluster's registry should give out none, if this replay is the
    /// source's, and if the `reserved` ones are too few.
    pub fn ids_to_reserve(&self, reserved: i32) -> Option<i32> {
        let highest = self.registry.highest_id.0;
        // A source near the highest possible id must not leave this registry without any.
        let goal = highest.checked_add(ID_GAP).filter(|goal| *goal < i32::MAX - ID_GAP)?;
        (highest > 0 && reserved < goal - ID_GAP / 2).then_some(goal)
    }

    /// The versions of this replay, which is the source's, that are missing or wrong `here`.
    pub fn differences(&self, here: &SchemaReplay) -> Vec<Difference> {
        let mut found = Vec::new();
        for (name, id) in self.registry.version_ids() {
            let schema_here = here.registry.schema_with_id(id);
            let what = match here.registry.id_of(name) {
                _ if schema_here.is_some() && schema_here != self.registry.schema_with_id(id) => {
                    format!("has the id {id}, which belongs to another schema here")
                }
                Some(own) if own == id => continue,
                Some(own) => format!("has the id {id} in the source, but {own} here"),
                None => "is missing here. Copy it with `ringlog schema import`".into(),
            };
            let difference = Difference::lasting(format!("{name} {what}"));
            found.push(difference.named(DifferenceKind::Schema, &name.subject));
        }
        found
    }
}

fn log_start(cluster: &mut impl Cluster, leader: i32) -> Result<i64> {
    let request = ringlog_client::requests::list_offsets(SCHEMAS_TOPIC, [(0, EARLIEST)]);
    let response: ListOffsetsResponse = cluster.ask(Some(leader), &list_offsets::API, &request)?;
    let found = response.topics.iter().flat_map(|topic| &topic.partitions).next();
    let found = found.ok_or("the response lacks the partition")?;
    ringlog_client::check(found.error_code, &None).map(|()| found.offset)
}
