//! Decides the partition counts of repartition and changelog topics.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::names::shown;

use super::check::NAMES_SHOWN_MAX;
use super::{Subtopology, inputs, invalid, listed};
use crate::TopicsView;
use crate::group::GroupError;

/// Partition counts by topic name.
pub(super) type ByName<'a> = BTreeMap<&'a str, i32>;

/// Topics that must have the same partition count do not have it.
pub(super) struct CopartitionError {
    /// The detail of the status INCORRECTLY_PARTITIONED_TOPICS.
    pub detail: String,
}

/// The repartition topics whose counts the application has set.
fn fixed<'a>(subtopologies: &[&'a Subtopology]) -> ByName<'a> {
    let topics = subtopologies.iter().copied().flat_map(|it| &it.repartition_source_topics);
    topics.filter(|it| it.partitions != 0).map(|it| (it.name.as_str(), it.partitions)).collect()
}

/// The counts of the repartition topics, before copartitioning. `of_source` gives the count of a
/// source topic.
///
/// A topic whose count is not set gets the largest count among the inputs of its writer. Kafka
/// passes over the subtopologies again and again, and a writer decides as soon as it knows one of
/// its inputs. This function makes the same visits, and leaves out those that decide nothing.
pub(super) fn of_repartition_topics<'a>(
    subtopologies: &[&'a Subtopology],
    of_source: &dyn Fn(&str) -> i32,
) -> Result<ByName<'a>, GroupError> {
    let mut counts = fixed(subtopologies);
    let mut readers: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
    // The pass and the position of each visit that is due.
    let mut visits = BTreeSet::new();
    for (position, subtopology) in subtopologies.iter().copied().enumerate() {
        let mut knows_input = !subtopology.source_topics.is_empty();
        for topic in &subtopology.repartition_source_topics {
            readers.entry(&topic.name).or_default().push(position);
            knows_input |= counts.contains_key(topic.name.as_str());
        }
        if knows_input {
            visits.insert((0usize, position));
        }
    }
    let mut is_visited = vec![false; subtopologies.len()];
    while let Some((pass, position)) = visits.pop_first() {
        if is_visited[position] {
            continue;
        }
        is_visited[position] = true;
        let subtopology: &'a Subtopology = subtopologies[position];
        let repartitioned = subtopology.repartition_source_topics.iter();
        let known = repartitioned.filter_map(|topic| counts.get(topic.name.as_str()).copied());
        let sources = subtopology.source_topics.iter().map(|name| of_source(name));
        let count = known.chain(sources).max().expect("a visit is due when an input is known");
        for sink in &subtopology.repartition_sink_topics {
            if !counts.contains_key(sink.as_str()) {
                counts.insert(sink, count);
                for &reader in readers.get(sink.as_str()).into_iter().flatten() {
                    visits.insert((pass + usize::from(reader < position), reader));
                }
            }
        }
    }
    let failed = "Failed to compute number of partitions for all repartition topics";
    let mut sinks = subtopologies.iter().flat_map(|it| &it.repartition_sink_topics);
    if sinks.any(|sink| !counts.contains_key(sink.as_str())) {
        let reason = "There may be loops in the topology that cannot be resolved.";
        return Err(invalid(format!("{failed}. {reason}")));
    }
    if readers.keys().any(|topic| !counts.contains_key(topic)) {
        let reason = "because a repartition source topic is never used as a sink topic.";
        return Err(invalid(format!("{failed}, {reason}")));
    }
    Ok(counts)
}

/// The partition counts of a valid topology whose source topics exist.
pub(super) struct PartitionCounts<'a> {
    view: &'a dyn TopicsView,
    /// The counts that the internal topics should have.
    pub decided: ByName<'a>,
}

impl<'a> PartitionCounts<'a> {
    pub fn new(
        subtopologies: &[&'a Subtopology],
        view: &'a dyn TopicsView,
    ) -> Result<PartitionCounts<'a>, GroupError> {
        let of_source = |name: &str| view.named(name).map_or(0, |(_, count)| count);
        Ok(PartitionCounts { view, decided: of_repartition_topics(subtopologies, &of_source)? })
    }

    /// The count that an input topic has, or else the count that it should get.
    fn of(&self, name: &str) -> i32 {
        self.view.named(name).map_or_else(|| self.decided[name], |(_, count)| count)
    }

    /// The number of tasks of a subtopology.
    pub fn tasks(&self, subtopology: &Subtopology) -> i32 {
        inputs(subtopology).map(|name| self.of(name)).max().unwrap_or(0)
    }

    /// Gives the repartition topics of each copartition group one count, and then each changelog
    /// topic one partition for each task.
    pub fn align(&mut self, subtopologies: &[&'a Subtopology]) -> Result<(), CopartitionError> {
        let all = || subtopologies.iter().copied();
        let repartitioned = all().flat_map(|it| &it.repartition_source_topics);
        let repartitioned: BTreeSet<&str> = repartitioned.map(|it| it.name.as_str()).collect();
        let fixed = fixed(subtopologies);
        let fixed_counts: BTreeSet<i32> = fixed.keys().map(|name| self.of(name)).collect();
        // Kafka gives this count also to groups that none of the fixed topics belongs to. It
        // refuses such groups if the fixed counts differ, although they can work.
        let common = fixed_counts.first().copied().filter(|_| fixed_counts.len() == 1);
        for subtopology in all() {
            for group in &subtopology.copartition_groups {
                let sources = group.source_topics.iter();
                let sources = sources.map(|index| &subtopology.source_topics[*index as usize]);
                let others = group.repartition_source_topics.iter();
                let others = others.map(|it| &subtopology.repartition_source_topics[*it as usize]);
                let names = sources.chain(others.map(|topic| &topic.name));
                let (internal, external): (ByName<'a>, ByName<'a>) = names
                    .map(|name| (name.as_str(), self.of(name)))
                    .partition(|(name, _)| repartitioned.contains(name));
                let count = copartitioned_count(&external, &internal, &fixed, common)?;
                self.decided.extend(internal.into_keys().map(|name| (name, count)));
            }
        }
        let tasks: Vec<i32> = all().map(|it| self.tasks(it)).collect();
        for (subtopology, tasks) in all().zip(tasks) {
            let changelogs = subtopology.state_changelog_topics.iter();
            self.decided.extend(changelogs.map(|topic| (topic.name.as_str(), tasks)));
        }
        self.decided.extend(fixed);
        Ok(())
    }
}

/// The count of one copartition group. Its source topics decide it, else its fixed repartition
/// topics, else the `common` count of all fixed topics, else its largest topic.
fn copartitioned_count(
    external: &ByName<'_>,
    internal: &ByName<'_>,
    fixed: &ByName<'_>,
    common: Option<i32>,
) -> Result<i32, CopartitionError> {
    let mut fixed = internal.iter().filter(|(name, _)| fixed.contains_key(**name));
    let Some(&count) = external.values().next() else {
        let Some((_, &count)) = fixed.next() else {
            return Ok(common.or(internal.values().copied().max()).unwrap_or(0));
        };
        return if fixed.all(|it| *it.1 == count) { Ok(count) } else { Err(unequal(internal)) };
    };
    if external.values().any(|other| *other != count) {
        return Err(unequal(external));
    }
    match fixed.find(|it| *it.1 != count) {
        Some((name, own)) => Err(CopartitionError {
            detail: format!(
                "Number of partitions [{own}] of repartition topic [{}] doesn't match number of \
                 partitions [{count}] of the source topic.",
                shown(name)
            ),
        }),
        None => Ok(count),
    }
}

fn unequal(topics: &ByName<'_>) -> CopartitionError {
    let counts = topics.iter().map(|(name, count)| format!("{}={count}", shown(name)));
    let counts = listed(counts, ", ", NAMES_SHOWN_MAX);
    let detail =
        format!("Following topics do not have the same number of partitions: [{{{counts}}}]");
    CopartitionError { detail }
}
