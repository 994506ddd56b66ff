//! Validates a topology without looking at the topics that exist.
//!
//! Kafka stores some topologies that it can never configure, and answers others with
//! UNKNOWN_SERVER_ERROR. Ringlog refuses both kinds at once, because a group cannot replace its
//! topology.

use std::collections::BTreeSet;

use ringlog_metadata::names::{check_topic_name, is_internal, shown};
use ringlog_wire::message::{Message, Wire};
use ringlog_wire::records::group::StreamsGroupTopologyValue;
use ringlog_wire::{ErrorCode, Reader};

use super::{
    RequestTopology, Subtopology, counts, in_kafka_order, inputs, internal_topics, invalid, listed,
};
use crate::group::GroupError;

/// The most subtopologies, the most mentions of topics, and the most copartition groups and their
/// indexes together, in a request's topology.
pub(super) const NAMES_MAX: usize = 20_000;
/// The most settings of all internal topics together. With the topics, they fit into one request to
/// the controller.
const SETTINGS_MAX: usize = 25_000;
/// The maximum length of a subtopology's id in bytes. Each assignment repeats the id. Kafka Streams
/// uses small numbers.
pub(super) const SUBTOPOLOGY_ID_BYTES_MAX: usize = 249;
/// The most topics that an error message names.
pub(super) const NAMES_SHOWN_MAX: usize = 20;

/// The topics that a request's topology names, with repeats. The client needs the right to describe
/// them.
pub fn topic_names(topology: &RequestTopology) -> impl Iterator<Item = &str> {
    let names = topology.subtopologies.iter().flat_map(|it| {
        let external = it.source_topics.iter().chain(&it.repartition_sink_topics);
        external.chain(internal_topics(it).map(|topic| &topic.name))
    });
    names.map(String::as_str)
}

/// Fails with STREAMS_INVALID_TOPOLOGY if the topology is too large, or names an invalid
/// topic or one of Kafka's internal topics. This check comes before the check of rights.
pub fn check_names(topology: &RequestTopology) -> Result<(), GroupError> {
    if topology.subtopologies.len().max(topic_names(topology).count()) > NAMES_MAX {
        return Err(invalid(format!(
            "The topology has more than {NAMES_MAX} subtopologies or topic names."
        )));
    }
    let internal = topology.subtopologies.iter().flat_map(internal_topics);
    if internal.map(|topic| topic.topic_configs.len()).sum::<usize>() > SETTINGS_MAX {
        return Err(invalid(format!("The topology has more than {SETTINGS_MAX} topic settings.")));
    }
    let groups = topology.subtopologies.iter().flat_map(|it| &it.copartition_groups);
    let entries = groups.map(|it| {
        1 + it.source_topics.len()
            + it.source_topic_regex.len()
            + it.repartition_source_topics.len()
    });
    if entries.sum::<usize>() > NAMES_MAX {
        return Err(invalid(format!(
            "The topology has more than {NAMES_MAX} copartition groups and indexes."
        )));
    }
    let those = |is_bad: fn(&str) -> bool| {
        let mut seen = BTreeSet::new();
        let bad = topic_names(topology).filter(|name| is_bad(name) && seen.insert(*name));
        let bad: Vec<&str> = bad.map(shown).collect();
        (!bad.is_empty()).then(|| listed(bad.iter(), ",", NAMES_SHOWN_MAX))
    };
    if let Some(names) = those(is_internal) {
        return Err(invalid(format!(
            "Use of Kafka internal topics {names} in a Kafka Streams topology is prohibited."
        )));
    }
    match those(|name| check_topic_name(name).is_err()) {
        Some(names) => Err(invalid(format!("Topic names {names} are not valid topic names."))),
        None => Ok(()),
    }
}

/// Fails with INVALID_REQUEST if the topology has a regular expression, as Kafka 4.3 does.
pub fn check_supported(topology: &RequestTopology) -> Result<(), GroupError> {
    if topology.subtopologies.iter().all(|it| it.source_topic_regex.is_empty()) {
        return Ok(());
    }
    let message = "Regular expressions for source topics are not supported yet.";
    Err(GroupError::new(ErrorCode::InvalidRequest, message))
}

/// Fails with STREAMS_INVALID_TOPOLOGY if no set of topics could make the topology work, or if it
/// reads a topic twice. A topology with regular expressions gets the error of [`check_supported`].
pub fn check(topology: &RequestTopology) -> Result<(), GroupError> {
    let mut changelogs = topology.subtopologies.iter().flat_map(|it| &it.state_changelog_topics);
    if let Some(topic) = changelogs.find(|topic| topic.partitions != 0) {
        return Err(invalid(format!(
            "Changelog topic {} must have an undefined partition count, but it is set to {}.",
            shown(&topic.name),
            topic.partitions
        )));
    }
    check_supported(topology)?;
    validate(topology.epoch, &in_kafka_order(&topology.subtopologies))?;
    // Kafka Streams cannot build such a topology. Without it, the existing partitions bound the
    // tasks and the list of endpoints.
    if let Some(name) = repeated(topology.subtopologies.iter().flat_map(inputs)) {
        return Err(invalid(format!("Topic {name} is read more than once.")));
    }
    check_loadable(topology)
}

/// Fails if the next coordinator could not read the record. The decoder limits the memory for each
/// byte of its input, and a request can stay within that limit by the size of its other fields.
fn check_loadable(topology: &RequestTopology) -> Result<(), GroupError> {
    // The record has the same layout as the topology in a request.
    let mut value = Vec::new();
    topology.write(0, &mut value);
    StreamsGroupTopologyValue::skip(StreamsGroupTopologyValue::form(0), &mut Reader::new(&value))
        .map_err(|_| invalid("The topology has too many empty lists to be stored."))
}

/// Checks what the computation of partition counts relies on. The subtopologies are
/// [in Kafka's order](in_kafka_order).
pub(super) fn validate(epoch: i32, subtopologies: &[&Subtopology]) -> Result<(), GroupError> {
    if epoch < 0 {
        return Err(invalid("Topology epoch must be non-negative."));
    }
    if let Some(id) = repeated(subtopologies.iter().map(|it| &*it.subtopology_id)) {
        return Err(invalid(format!("Subtopology {id} is defined more than once.")));
    }
    for subtopology in subtopologies {
        validate_subtopology(subtopology)?;
    }
    // Whether every count can be decided does not depend on the counts of the source topics.
    counts::of_repartition_topics(subtopologies, &|_| 1)?;
    match subtopologies.iter().find(|it| inputs(it).next().is_none()) {
        Some(it) => {
            Err(invalid(format!("No source topics found for subtopology {}", it.subtopology_id)))
        }
        None => Ok(()),
    }
}

fn validate_subtopology(subtopology: &Subtopology) -> Result<(), GroupError> {
    let id = shown(&subtopology.subtopology_id);
    let refuse = |problem: String| Err(invalid(format!("Subtopology {id} {problem}.")));
    if subtopology.subtopology_id.len() > SUBTOPOLOGY_ID_BYTES_MAX {
        return refuse(format!("has an id of more than {SUBTOPOLOGY_ID_BYTES_MAX} bytes"));
    }
    if let Some(name) = repeated(internal_topics(subtopology).map(|topic| &*topic.name)) {
        return refuse(format!("defines the internal topic {name} more than once"));
    }
    for topic in internal_topics(subtopology) {
        let name = shown(&topic.name);
        if topic.partitions < 0 {
            return refuse(format!("gives topic {name} a negative partition count"));
        }
        if let Some(key) = repeated(topic.topic_configs.iter().map(|config| &*config.key)) {
            return refuse(format!("sets {key} more than once for topic {name}"));
        }
    }
    for group in &subtopology.copartition_groups {
        let lists = [
            (&group.source_topics, subtopology.source_topics.len(), "source topic"),
            (&group.source_topic_regex, subtopology.source_topic_regex.len(), "regular expression"),
            (
                &group.repartition_source_topics,
                subtopology.repartition_source_topics.len(),
                "repartition source topic",
            ),
        ];
        for (indexes, count, kind) in lists {
            let is_known = |index: i16| usize::try_from(index).is_ok_and(|index| index < count);
            if let Some(index) = indexes.iter().find(|index| !is_known(**index)) {
                return refuse(format!(
                    "has no {kind} with the index {index} of a copartition group"
                ));
            }
        }
    }
    Ok(())
}

/// The first name that occurs twice, shortened for a message.
fn repeated<'a>(mut names: impl Iterator<Item = &'a str>) -> Option<&'a str> {
    let mut seen = BTreeSet::new();
    names.find(|name| !seen.insert(*name)).map(shown)
}
