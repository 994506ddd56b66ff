//! Sums up what a change of the metadata does to leaders and in-sync replicas, for the log.
//!
//! When a broker dies, thousands of partitions change in the same few ways. So partitions are
//! grouped by what has happened to them, and the number of groups does not grow with their number.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Uuid;

use super::availability::{PartitionList, is_under_min_isr};
use crate::image::NO_LEADER;
use crate::topic_config::ConfigSources;
use crate::{MetadataDelta, PartitionImage};

/// Something that has happened to a partition. The most urgent kinds sort first.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum PartitionEvent {
    /// The partition has no leader any more.
    LeaderLost {
        /// The last leader.
        from: i32,
    },
    /// The partition has fallen below `min.insync.replicas`.
    UnderMinIsr,
    /// The partition has a leader again.
    LeaderFound {
        /// The new leader.
        to: i32,
    },
    /// The partition has reached `min.insync.replicas` again.
    MinIsrReached,
    /// Another replica leads the partition.
    LeaderMoved {
        /// The last leader.
        from: i32,
        /// The new leader.
        to: i32,
    },
    /// Replicas have left the in-sync replicas.
    IsrShrunk {
        /// Their brokers, in ascending order.
        left: Vec<i32>,
    },
    /// Replicas have joined the in-sync replicas.
    IsrExpanded {
        /// Their brokers, in ascending order.
        joined: Vec<i32>,
    },
}

/// Groups the partitions that have a replica on this broker by what `delta` does to them. Created
/// and deleted partitions are left out. `sources` has the delta's new image.
pub fn summarize(
    delta: &MetadataDelta,
    sources: ConfigSources<'_>,
) -> BTreeMap<PartitionEvent, PartitionList> {
    let mut touched = BTreeMap::<Uuid, BTreeSet<i32>>::new();
    touched.extend(delta.changed_topics().map(|(topic, indexes)| (topic.id, indexes.clone())));
    // A new `min.insync.replicas` can put a partition below its minimum without changing it.
    let reconfigured = delta.reconfigured_topics(sources.node_id);
    for topic in reconfigured.into_iter().filter_map(|id| delta.new.topic(id)) {
        for (index, partition) in &topic.partitions {
            if partition.isr.len() < partition.replicas.len() {
                touched.entry(topic.id).or_default().insert(*index);
            }
        }
    }
    let before = ConfigSources { image: &delta.old, ..sources };
    let mut summary = BTreeMap::<PartitionEvent, PartitionList>::new();
    for (id, indexes) in touched {
        let Some((old_topic, topic)) = delta.old.topic(id).zip(delta.new.topic(id)) else {
            continue;
        };
        for index in indexes {
            let both = old_topic.partitions.get(&index).zip(topic.partitions.get(&index));
            let Some((old, new)) = both else { continue };
            if ![old, new].iter().any(|it| it.replicas.contains(&sources.node_id)) {
                continue;
            }
            let was_under = is_under_min_isr(before, &topic.name, old);
            let is_under = is_under_min_isr(sources, &topic.name, new);
            for change in changes(old, was_under, new, is_under) {
                summary.entry(change).or_default().push(format_args!("{}-{index}", topic.name));
            }
        }
    }
    summary
}

/// The differences between two states of a partition. Each comes with whether it is below
/// `min.insync.replicas`.
fn changes(
    old: &PartitionImage,
    was_under: bool,
    new: &PartitionImage,
    is_under: bool,
) -> impl Iterator<Item = PartitionEvent> {
    let leader = match (old.leader, new.leader) {
        (from, to) if from == to => None,
        (from, NO_LEADER) => Some(PartitionEvent::LeaderLost { from }),
        (NO_LEADER, to) => Some(PartitionEvent::LeaderFound { to }),
        (from, to) => Some(PartitionEvent::LeaderMoved { from, to }),
    };
    let minimum = match (was_under, is_under) {
        (false, true) => Some(PartitionEvent::UnderMinIsr),
        (true, false) => Some(PartitionEvent::MinIsrReached),
        _ => None,
    };
    let shrunk = only_in(&old.isr, &new.isr).map(|left| PartitionEvent::IsrShrunk { left });
    let expanded = only_in(&new.isr, &old.isr).map(|joined| PartitionEvent::IsrExpanded { joined });
    [leader, minimum, shrunk, expanded].into_iter().flatten()
}

/// The ids of `these` that `those` lacks, in ascending order, if there are any.
fn only_in(these: &[i32], those: &[i32]) -> Option<Vec<i32>> {
    let mut ids: Vec<i32> = these.iter().copied().filter(|id| !those.contains(id)).collect();
    ids.sort_unstable();
    Some(ids).filter(|ids| !ids.is_empty())
}
