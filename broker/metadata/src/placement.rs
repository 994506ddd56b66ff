//! Which shard owns a partition.
//!
//! The metadata log assigns replicas to nodes, never to shards. The log therefore keeps Kafka's
//! format, and the number of shards may change between two starts. A node chooses the shard when it
//! gets a replica of the partition, and keeps that choice in a table in memory. A partition without
//! a replica has a provisional shard, which answers requests with errors.
//!
//! The partition's number alone cannot decide. Controllers deal partitions to the brokers in turn,
//! so one of two brokers leads all even partitions, and a remainder would put them on one shard.
//!
//! Invariants:
//! - A partition that has had a replica keeps its shard until its topic is deleted or the process
//!   ends. Only that shard knows what the partition has in a journal.
//! - When a topic is placed, the shards' numbers of its replicas differ by at most 1. So do their
//!   numbers of preferred leaders, and of the partitions that they take over from a failed broker.
//! - The load breaks ties: saturated shards come last, and those with the fewest replicas first.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_ids::ShardId;
use ringlog_wire::Uuid;

use crate::TopicImage;

/// The owning shard of each partition of one topic, by the partition's index.
pub type Owners = Arc<[ShardId]>;

/// The table that all threads of a node share. Each shard keeps a copy for routing requests.
#[derive(Debug)]
pub struct ShardPlacement {
    node_id: i32,
    table: Mutex<PlacementTable>,
}

#[derive(Debug)]
struct PlacementTable {
    topics: BTreeMap<Uuid, PlacedTopic>,
    /// For each shard, the partitions that it owns for good.
    replicas: Vec<usize>,
}

#[derive(Debug, Default)]
struct PlacedTopic {
    owners: Owners,
    /// For each partition, whether its owner is final.
    is_final: Vec<bool>,
}

/// Partitions of one topic that have the same role give this node the same kind of work.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaRole {
    /// This node's position among the replicas.
    position: usize,
    preferred_leader: i32,
}

impl ShardPlacement {
    /// An empty table for the node `node_id`.
    ///
    /// # Panics
    /// If `shards` is 0.
    pub fn new(node_id: i32, shards: usize) -> ShardPlacement {
        assert!(shards > 0, "a node has at least one shard");
        let table = PlacementTable { topics: BTreeMap::new(), replicas: vec![0; shards] };
        ShardPlacement { node_id, table: Mutex::new(table) }
    }

    /// Chooses the shards for the new partitions of `topic`, and for the `changed` ones that have
    /// got their first replica on this node. The result is longer than `topic` if another thread
    /// has already seen more partitions.
    pub fn place<'a>(
        &self,
        topic: &TopicImage,
        changed: impl IntoIterator<Item = &'a i32>,
        is_saturated: impl Fn(ShardId) -> bool,
    ) -> Owners {
        let PlacementTable { topics, replicas } = &mut *self.lock();
        let placed = topics.entry(topic.id).or_default();
        let has_arrived = |index: &i32| {
            placed.is_final.get(*index as usize) == Some(&false)
                && topic.partitions.get(index).is_some_and(|it| it.replicas.contains(&self.node_id))
        };
        if placed.owners.len() < topic.partitions.len() || changed.into_iter().any(has_arrived) {
            let saturated: Vec<_> = ShardId::all(replicas.len()).map(is_saturated).collect();
            self.extend(topic, placed, replicas, &saturated);
        }
        Arc::clone(&placed.owners)
    }

    /// The shard that owns a partition, or `None` if the partition is unknown or deleted.
    pub fn shard_of(&self, topic_id: Uuid, index: i32) -> Option<ShardId> {
        self.lock().topics.get(&topic_id)?.owners.get(usize::try_from(index).ok()?).copied()
    }

    /// Removes a deleted topic.
    pub fn forget(&self, topic_id: Uuid) {
        let mut table = self.lock();
        let Some(PlacedTopic { owners, is_final }) = table.topics.remove(&topic_id) else { return };
        for (shard, is_final) in owners.iter().zip(is_final) {
            table.replicas[*shard] -= usize::from(is_final);
        }
    }

    fn lock(&self) -> MutexGuard<'_, PlacementTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives each replica of `topic` its final shard.
    fn extend(
        &self,
        topic: &TopicImage,
        PlacedTopic { owners: published, is_final }: &mut PlacedTopic,
        replicas: &mut [usize],
        saturated: &[bool],
    ) {
        let shards = replicas.len();
        let mut owners = published.to_vec();
        owners.extend(
            (owners.len()..topic.partitions.len()).map(|index| ShardId::at(index % shards)),
        );
        is_final.resize(owners.len(), false);
        let mut by_role = BTreeMap::<ReplicaRole, Vec<usize>>::new();
        let mut of_topic = vec![0usize; shards];
        for (index, partition) in topic.partitions.values().enumerate() {
            if let Some(position) = partition.replicas.iter().position(|id| *id == self.node_id) {
                let role = ReplicaRole { position, preferred_leader: partition.replicas[0] };
                by_role.entry(role).or_default().push(index);
                of_topic[owners[index]] += usize::from(is_final[index]);
            }
        }
        for indexes in by_role.into_values() {
            let (old, new): (Vec<_>, Vec<_>) = indexes.into_iter().partition(|it| is_final[*it]);
            let mut alike = vec![0usize; shards];
            for index in old {
                alike[owners[index]] += 1;
            }
            for index in new {
                let rank = |&it: &ShardId| (alike[it], of_topic[it], saturated[it], replicas[it]);
                let shard = ShardId::all(shards).min_by_key(rank).expect("there is a shard");
                owners[index] = shard;
                is_final[index] = true;
                for counts in [&mut alike[..], &mut of_topic, replicas] {
                    counts[shard] += 1;
                }
            }
        }
        *published = owners.into();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::PartitionImage;

    /// A topic whose replicas go round the brokers, which have ids from 0.
    fn topic(id: u128, partitions: i32, brokers: i32, factor: i32) -> TopicImage {
        let id = Uuid(id.to_be_bytes());
        let mut topic = TopicImage { name: "t".into(), id, partitions: Default::default() };
        for index in 0..partitions {
            let replicas = (index..index + factor).map(|number| number % brokers).collect();
            topic.partitions.insert(index, PartitionImage { replicas, ..Default::default() });
        }
        topic
    }

    /// The difference between the fullest and the emptiest shard.
    fn imbalance(shards: usize, owners: impl Iterator<Item = ShardId>) -> usize {
        let mut counts = vec![0; shards];
        for shard in owners {
            counts[shard] += 1;
        }
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn leaders_successors_and_replicas_are_even_for_all_counts() {
        for (brokers, shards) in (1..=8).flat_map(|it| (1..=32).map(move |shards| (it, shards))) {
            for (partitions, factor) in [(7, 1), (48, 1), (48, 2), (50, 3), (256, 3)] {
                let topic = topic(7, partitions, brokers, factor.min(brokers));
                let owners = ShardPlacement::new(0, shards).place(&topic, &[], |_| false);
                for positions in [0..1, 1..2, 0..3] {
                    let all = topic.partitions.values().zip(owners.iter().copied());
                    let own = all.filter(|(partition, _)| {
                        positions.clone().any(|at| partition.replicas.get(at) == Some(&0))
                    });
                    let found = imbalance(shards, own.map(|(_, shard)| shard));
                    assert!(found <= 1, "{brokers} brokers, {shards} shards: {owners:?}");
                }
            }
        }
    }

    #[test]
    fn a_growing_topic_keeps_its_owners_and_stays_even() {
        let placement = ShardPlacement::new(0, 4);
        let mut before = Owners::default();
        for partitions in 1..=48 {
            let owners = placement.place(&topic(7, partitions, 2, 2), &[], |_| false);
            assert!(owners.starts_with(&before));
            assert!(imbalance(4, owners.iter().copied().step_by(2)) <= 1);
            before = owners;
        }
        let reassigned = topic(7, 48, 3, 1);
        assert_eq!(placement.place(&reassigned, &[0, 3], |_| false), before);
        let found = [-1, 47, 48].map(|index| placement.shard_of(reassigned.id, index));
        assert_eq!(found, [None, Some(before[47]), None]);
        placement.forget(reassigned.id);
        assert_eq!(placement.shard_of(reassigned.id, 0), None);
    }

    #[test]
    fn the_replicas_that_a_reassignment_brings_are_even() {
        let placement = ShardPlacement::new(1, 2);
        let mut topic = topic(7, 200, 1, 1);
        let mut owners = placement.place(&topic, &[], |_| false);
        for index in (0..200).step_by(2) {
            let moved = PartitionImage { replicas: vec![1], ..Default::default() };
            topic.partitions.insert(index, moved);
            owners = placement.place(&topic, &[index], |_| false);
        }
        assert_eq!(imbalance(2, owners.iter().copied().step_by(2)), 0);
    }

    #[test]
    fn small_topics_go_to_the_emptiest_shard_that_is_not_saturated() {
        let placement = ShardPlacement::new(0, 3);
        let place = |id, saturated| placement.place(&topic(id, 1, 1, 1), &[], |it| it == saturated);
        assert_eq!([1, 2, 3, 4].map(|id| place(id, ShardId(0))[0].index()), [1, 2, 1, 2]);
        placement.forget(Uuid(2u128.to_be_bytes()));
        assert_eq!([5, 6, 7].map(|id| place(id, ShardId(9))[0].index()), [0, 0, 2]);
    }
}
