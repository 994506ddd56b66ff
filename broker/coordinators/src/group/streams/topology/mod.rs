//! The topology of a streams group (KIP-1071): which topics each subtopology reads and writes.
//!
//! ```text
//!  request ─ check ─► Topology ◄─► record
//!                        │ configure, with the topics that exist
//!                        ▼
//!       Ready (task counts)  or  Waiting (a status, and topics to create)
//! ```
//!
//! Invariants:
//! - Whatever a request or a record holds, each function ends without a panic, in time and memory
//!   that are nearly proportional to the topology's size.
//! - A topology that Kafka can configure gets the same partition counts here. Otherwise a group
//!   whose coordinator moves between Kafka and Ringlog would reject its own internal topics.

mod check;
mod configure;
mod counts;
mod describe;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

pub use check::{check, check_names, check_supported, topic_names};
pub use configure::{ConfiguredTopology, ReadyTopology, TASKS_MAX, TopologyNotReady};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::streams_group_heartbeat::Topology as RequestTopology;
use ringlog_wire::records::streams_group::{StreamsGroupTopologyValue, Subtopology, TopicInfo};

use crate::group::{GroupError, hash};
use crate::{TopicsView, java_hash};

/// The approximate bytes of memory that one name or structure needs besides its text.
const ITEM_BYTES: usize = 96;

/// A group's topology. Two topologies are equal if they differ at most in the order of their
/// subtopologies.
#[derive(Clone, Debug)]
pub struct Topology {
    record: StreamsGroupTopologyValue,
    /// The position of each subtopology in the record, by id.
    positions: BTreeMap<String, usize>,
    /// The topics that must exist, each with the position of the subtopology that reads it, if any.
    required: BTreeMap<String, Option<usize>>,
    bytes: usize,
}

impl PartialEq for Topology {
    fn eq(&self, other: &Topology) -> bool {
        self.epoch() == other.epoch() && self.by_id().eq(other.by_id())
    }
}

impl Topology {
    /// Takes the topology of a request.
    pub fn from_request(topology: &RequestTopology) -> Topology {
        let RequestTopology { epoch, subtopologies } = topology.clone();
        Topology::from_record(StreamsGroupTopologyValue { epoch, subtopologies })
    }

    /// Takes a stored topology. If it is invalid, [`Topology::configure`] says so.
    pub fn from_record(record: StreamsGroupTopologyValue) -> Topology {
        let mut positions = BTreeMap::new();
        let mut required = BTreeMap::new();
        for position in kafka_order(&record.subtopologies) {
            let subtopology = &record.subtopologies[position];
            positions.insert(subtopology.subtopology_id.clone(), position);
            for topic in inputs(subtopology) {
                required.insert(topic.to_owned(), Some(position));
            }
            for topic in &subtopology.state_changelog_topics {
                required.entry(topic.name.clone()).or_insert(None);
            }
        }
        let bytes = record.subtopologies.iter().map(bytes_of).sum();
        Topology { record, positions, required, bytes }
    }

    /// The record that stores the topology.
    pub fn record(&self) -> &StreamsGroupTopologyValue {
        &self.record
    }

    /// The topology's epoch, which the application chooses.
    pub fn epoch(&self) -> i32 {
        self.record.epoch
    }

    /// The approximate bytes of memory of the topology and one [`ConfiguredTopology`]. This is more
    /// than the size of the record.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The source, repartition and changelog topics, sorted.
    pub fn required_topics(&self) -> impl Iterator<Item = &str> {
        self.required.keys().map(String::as_str)
    }

    /// The id of the subtopology that reads a source or repartition topic.
    pub fn subtopology_reading(&self, topic: &str) -> Option<&str> {
        let position = (*self.required.get(topic)?)?;
        Some(self.record.subtopologies[position].subtopology_id.as_str())
    }

    /// The source and repartition topics that a subtopology reads. An unknown id has none.
    pub fn input_topics(&self, subtopology_id: &str) -> impl Iterator<Item = &str> {
        let position = self.positions.get(subtopology_id).copied();
        position.into_iter().flat_map(|position| inputs(&self.record.subtopologies[position]))
    }

    /// The metadata hash of the required topics that exist (KIP-1101).
    pub fn metadata_hash(&self, view: &dyn TopicsView) -> i64 {
        hash::of_existing(self.required_topics(), view)
    }

    fn by_id(&self) -> impl Iterator<Item = &Subtopology> {
        self.positions.values().map(|position| &self.record.subtopologies[*position])
    }
}

fn in_kafka_order(all: &[Subtopology]) -> Vec<&Subtopology> {
    kafka_order(all).into_iter().map(|position| &all[position]).collect()
}

/// The positions of the subtopologies, in the order of a Java `HashMap` of their ids. Kafka visits
/// them in this order, and the partition counts that it decides can depend on the order.
fn kafka_order(subtopologies: &[Subtopology]) -> Vec<usize> {
    let buckets = (subtopologies.len() * 4).div_ceil(3).next_power_of_two().max(16);
    let mut positions: Vec<usize> = (0..subtopologies.len()).collect();
    positions.sort_by_cached_key(|position| {
        let hash = java_hash(&subtopologies[*position].subtopology_id) as u32;
        (hash ^ (hash >> 16)) as usize % buckets
    });
    positions
}

/// The source topics and the repartition topics that a subtopology reads.
fn inputs(subtopology: &Subtopology) -> impl Iterator<Item = &str> {
    let repartition = subtopology.repartition_source_topics.iter().map(|topic| &topic.name);
    subtopology.source_topics.iter().chain(repartition).map(String::as_str)
}

/// The repartition topics that a subtopology reads, and its changelog topics.
fn internal_topics(subtopology: &Subtopology) -> impl Iterator<Item = &TopicInfo> {
    subtopology.repartition_source_topics.iter().chain(&subtopology.state_changelog_topics)
}

fn bytes_of(subtopology: &Subtopology) -> usize {
    let internal = internal_topics(subtopology).flat_map(|topic| {
        let configs = topic.topic_configs.iter().flat_map(|config| [&config.key, &config.value]);
        configs.chain([&topic.name])
    });
    let texts = internal
        .chain([&subtopology.subtopology_id])
        .chain(&subtopology.source_topics)
        .chain(&subtopology.source_topic_regex)
        .chain(&subtopology.repartition_sink_topics);
    let groups = subtopology.copartition_groups.iter().map(|group| {
        let lists =
            [&group.source_topics, &group.source_topic_regex, &group.repartition_source_topics];
        ITEM_BYTES + lists.iter().map(|indexes| 2 * indexes.len()).sum::<usize>()
    });
    // A name is in the record, in an index and in the configured topology.
    texts.map(|text| ITEM_BYTES + 3 * text.len()).chain(groups).sum::<usize>() + 2 * ITEM_BYTES
}

fn invalid(message: impl Into<String>) -> GroupError {
    GroupError::new(ErrorCode::StreamsInvalidTopology, message)
}

/// Joins the first `most` items for a message, and counts the others.
fn listed<T: AsRef<str>>(
    items: impl ExactSizeIterator<Item = T>,
    separator: &str,
    most: usize,
) -> String {
    let others = items.len().saturating_sub(most);
    let shown: Vec<String> = items.take(most).map(|item| item.as_ref().to_owned()).collect();
    match others {
        0 => shown.join(separator),
        _ => format!("{} and {others} additional topics", shown.join(separator)),
    }
}
