//! Tells members which process has which partitions, for interactive queries.
//!
//! A member sends the "epoch" of the list that it has, and gets the list if the group's differs.
//! Kafka counts changes in memory, so a new coordinator may reuse a number for another list. Here
//! the epoch is a hash of what the list is made from, which needs no record to survive a move.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::api::streams_group_heartbeat::{Endpoint, EndpointToPartitions, TopicPartition};
use twox_hash::XxHash3_64;

use super::StreamsGroup;
use super::member::Member;
use super::tasks::Role;
use crate::TopicsView;

/// Partitions by topic name.
type Partitions<'a> = BTreeMap<&'a str, BTreeSet<i32>>;

/// A hash of the member's endpoint and assigned tasks, or 0 if it has no endpoint.
pub(super) fn hash(member: &Member) -> u64 {
    let Some(Endpoint { host, port }) = &member.metadata.user_endpoint else { return 0 };
    let mut bytes = [host.as_bytes(), &port.to_be_bytes()].concat();
    for (role, tasks) in member.current.assigned.0.iter().enumerate() {
        for (subtopology, partitions) in tasks {
            bytes.extend(
                [role, subtopology.len(), partitions.len()].map(usize::to_be_bytes).concat(),
            );
            bytes.extend(subtopology.as_bytes());
            bytes.extend(partitions.keys().flat_map(|partition| partition.to_be_bytes()));
        }
    }
    XxHash3_64::oneshot(&bytes)
}

impl StreamsGroup {
    /// Identifies the present result of [`StreamsGroup::endpoints`]. It is 0 while no member has an
    /// endpoint, and never the -1 with which a client starts.
    pub(super) fn endpoints_epoch(&self) -> i32 {
        match self.own.endpoints_hash {
            0 => 0,
            hash => (((hash ^ self.metadata_hash as u64) >> 33) as i32).max(1),
        }
    }

    /// The input partitions of the active and standby tasks at each endpoint. The threads of one
    /// process share an entry, because a client keeps only the last entry of an endpoint.
    pub(super) fn endpoints(&self, view: &dyn TopicsView) -> Vec<EndpointToPartitions> {
        let mut all = Vec::new();
        let mut places = BTreeMap::new();
        // Sorting the tasks first saves a look at each topic for each member.
        let mut by_subtopology: BTreeMap<&str, BTreeSet<_>> = BTreeMap::new();
        for member in self.members.values() {
            let Some(endpoint) = &member.metadata.user_endpoint else { continue };
            let place = *places.entry((&endpoint.host, endpoint.port)).or_insert_with(|| {
                all.push((endpoint, [Partitions::new(), Partitions::new()]));
                all.len() - 1
            });
            for (task, _) in member.current.assigned.iter().filter(|it| it.0.role != Role::Warmup) {
                let tasks = by_subtopology.entry(task.subtopology).or_default();
                tasks.insert((task.partition, task.role, place));
            }
        }
        for (subtopology, tasks) in by_subtopology {
            for topic in self.own.topology.iter().flat_map(|it| it.input_topics(subtopology)) {
                // A topic may have fewer partitions than its subtopology has tasks.
                let count = view.named(topic).map_or(0, |(_, count)| count);
                for &(partition, role, place) in tasks.iter().take_while(|it| it.0 < count) {
                    all[place].1[role as usize].entry(topic).or_default().insert(partition);
                }
            }
        }
        let entries = all.into_iter().map(|(endpoint, by_role)| {
            let [active_partitions, standby_partitions] = by_role.map(listed);
            let user_endpoint = endpoint.clone();
            EndpointToPartitions { user_endpoint, active_partitions, standby_partitions }
        });
        entries.collect()
    }
}

fn listed(partitions: Partitions<'_>) -> Vec<TopicPartition> {
    let of_topic = |(topic, indexes): (&str, BTreeSet<i32>)| TopicPartition {
        topic: topic.to_owned(),
        partitions: indexes.into_iter().collect(),
    };
    partitions.into_iter().map(of_topic).collect()
}
