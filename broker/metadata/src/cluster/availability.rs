//! Finds the partitions that refuse clients for lack of replicas, for `/health` and the metrics.

use std::collections::BTreeSet;
use std::fmt;

use crate::image::NO_LEADER;
use crate::topic_config::ConfigSources;
use crate::{BrokerImage, PartitionImage, TopicImage};

/// How many partitions a [`PartitionList`] names. It only counts the others.
const NAMED_MAX: usize = 10;

/// Any number of partitions, in a form that is short enough for a message.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionList {
    count: usize,
    names: Vec<String>,
}

impl PartitionList {
    /// Adds a partition.
    pub fn push(&mut self, name: impl fmt::Display) {
        self.count += 1;
        if self.names.len() < NAMED_MAX {
            self.names.push(name.to_string());
        }
    }

    /// How many partitions were added.
    pub fn count(&self) -> usize {
        self.count
    }
}

impl fmt::Display for PartitionList {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        out.write_str(&self.names.join(", "))?;
        match self.count - self.names.len() {
            0 => Ok(()),
            more => write!(out, " and {more} more"),
        }
    }
}

/// Partitions that lack replicas, and the brokers that they wait for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaShortage {
    /// The partitions.
    pub partitions: PartitionList,
    /// The brokers whose return would help at least one of the partitions.
    pub brokers: BTreeSet<i32>,
}

/// The partitions that refuse clients, according to one broker's metadata.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct UnavailablePartitions {
    /// The partitions of the whole cluster that have no leader.
    pub leaderless: ReplicaShortage,
    /// The partitions that this broker leads with fewer in-sync replicas than their minimum.
    pub under_min_isr: ReplicaShortage,
    /// The partitions that have a leader, and whose replica on this broker is not in sync. Replicas
    /// that a reassignment is adding do not count.
    pub behind: PartitionList,
}

impl UnavailablePartitions {
    /// Looks at every partition of the cluster.
    pub fn find(sources: ConfigSources<'_>) -> UnavailablePartitions {
        let mut found = UnavailablePartitions::default();
        for topic in sources.image.topics_by_name() {
            for (index, partition) in &topic.partitions {
                let name = format_args!("{}-{index}", topic.name);
                if partition.leader == NO_LEADER {
                    found.leaderless.partitions.push(name);
                    found.leaderless.brokers.extend(possible_leaders(partition));
                } else if partition.leader == sources.node_id
                    && is_under_min_isr(sources, &topic.name, partition)
                {
                    let absent = partition.replicas.iter().filter(|id| !partition.isr.contains(id));
                    found.under_min_isr.partitions.push(name);
                    found.under_min_isr.brokers.extend(absent);
                } else if is_behind(partition, &sources.node_id) {
                    found.behind.push(name);
                }
            }
        }
        found
    }
}

/// Whether the cluster serves its clients without this fenced broker: another broker is active,
/// and each partition with a replica here takes writes and would outlive its leader.
pub fn is_dispensable(sources: ConfigSources<'_>) -> bool {
    let ConfigSources { image, node_id, .. } = sources;
    let is_served = |topic: &TopicImage| {
        let mut own = topic.partitions.values().filter(|it| it.replicas.contains(&node_id));
        own.all(|it| it.isr.len() > 1 && !is_under_min_isr(sources, &topic.name, it))
    };
    image.brokers.values().any(BrokerImage::is_active)
        && image.topics.values().all(|topic| is_served(topic))
}

/// Whether a partition has fewer in-sync replicas than `min.insync.replicas`, and could have more.
pub fn is_under_min_isr(
    sources: ConfigSources<'_>,
    topic: &str,
    partition: &PartitionImage,
) -> bool {
    let in_sync = partition.isr.len();
    let replicas = partition.replicas.len();
    in_sync < replicas && in_sync < sources.min_isr(topic, replicas)
}

fn is_behind(partition: &PartitionImage, broker: &i32) -> bool {
    partition.replicas.contains(broker)
        && !partition.isr.contains(broker)
        && !partition.adding.contains(broker)
}

/// The replicas from which the controller would elect a leader if they were running.
fn possible_leaders(partition: &PartitionImage) -> Vec<i32> {
    let eligible = [&partition.isr[..], &partition.elr].concat();
    if eligible.is_empty() { partition.replicas.clone() } else { eligible }
}
