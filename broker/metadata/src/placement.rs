//! Which shard owns a partition.
//!
//! The metadata log assigns replicas to nodes, never to shards. The log therefore keeps Kafka's
//! format, and the number of shards may change between two starts. A node chooses the shard when it
//! first sees a partition, and keeps that choice in memory.
//!
//! The partition's number alone cannot decide. Controllers deal partitions to the brokers in turn,
//! so one of two brokers leads all even partitions, and a remainder would put them on one shard.
//!
//! Invariants:
//! - A partition keeps its shard until its topic is deleted or the process ends.
//! - When a topic is placed, the shards' numbers of its replicas differ by at most 1. So do their
//!   numbers of preferred leaders, and of the partitions that they take over from a failed broker.
//! - A hash breaks ties. It spreads topics with one partition, and the replicas that a later
//!   reassignment brings or leaves.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_wire::Uuid;

use crate::TopicImage;

/// The owning shard of each partition of one topic, by the partition's index.
pub type Owners = Arc<[usize]>;

/// The table that all threads of a node share. Each shard keeps a copy for routing requests.
#[derive(Debug)]
pub struct Placement {
    node_id: i32,
    shards: usize,
    topics: Mutex<BTreeMap<Uuid, Owners>>,
}

/// Partitions of one topic that have the same role give this node the same kind of work.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ReplicaRole {
    /// This node's position among the replicas, or `None` if it has no replica.
    position: Option<usize>,
    preferred_leader: Option<i32>,
}

impl Placement {
    /// An empty table for the node `node_id`.
    ///
    /// # Panics
    /// If `shards` is 0.
    pub fn new(node_id: i32, shards: usize) -> Placement {
        assert!(shards > 0, "a node has at least one shard");
        Placement { node_id, shards, topics: Mutex::default() }
    }

    /// Gives a shard to each partition of `topic` that has none yet. The result is longer than
    /// `topic` if another thread has already seen more partitions.
    pub fn place(&self, topic: &TopicImage) -> Owners {
        let mut topics = self.lock();
        let owners = topics.entry(topic.id).or_default();
        if owners.len() < topic.partitions.len() {
            *owners = self.extend(topic, owners);
        }
        Arc::clone(owners)
    }

    /// The shard that owns a partition, or `None` if the partition is unknown or deleted.
    pub fn shard_of(&self, topic_id: Uuid, index: i32) -> Option<usize> {
        self.lock().get(&topic_id)?.get(usize::try_from(index).ok()?).copied()
    }

    /// Removes a deleted topic.
    pub fn forget(&self, topic_id: Uuid) {
        self.lock().remove(&topic_id);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Uuid, Owners>> {
        self.topics.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn extend(&self, topic: &TopicImage, placed: &[usize]) -> Owners {
        let mut by_role = BTreeMap::<ReplicaRole, Vec<usize>>::new();
        let mut replicas = vec![0usize; self.shards];
        for (index, partition) in topic.partitions.values().enumerate() {
            let position = partition.replicas.iter().position(|id| *id == self.node_id);
            let preferred_leader = partition.replicas.first().copied();
            by_role.entry(ReplicaRole { position, preferred_leader }).or_default().push(index);
            if let (Some(&shard), Some(_)) = (placed.get(index), position) {
                replicas[shard] += 1;
            }
        }
        let mut owners = placed.to_vec();
        owners.resize(topic.partitions.len(), 0);
        for (role, indexes) in by_role {
            let mut alike = vec![0usize; self.shards];
            for index in indexes {
                if index >= placed.len() {
                    let first = self.hashed_shard(topic.id, index);
                    let shards = (first..self.shards).chain(0..first);
                    let emptiest = shards.min_by_key(|&shard| (alike[shard], replicas[shard]));
                    owners[index] = emptiest.expect("there is a shard");
                    replicas[owners[index]] += usize::from(role.position.is_some());
                }
                alike[owners[index]] += 1;
            }
        }
        owners.into()
    }

    fn hashed_shard(&self, topic_id: Uuid, index: usize) -> usize {
        let bits = u128::from_be_bytes(topic_id.0);
        let topic = mix((bits >> 64) as u64 ^ mix(bits as u64));
        (mix(topic.wrapping_add(index as u64)) % self.shards as u64) as usize
    }
}

/// A bijection on 64 bits whose every output bit depends on every input bit (the finaliser of
/// SplitMix64).
fn mix(word: u64) -> u64 {
    let word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^ (word >> 31)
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
    fn imbalance(shards: usize, owners: impl Iterator<Item = usize>) -> usize {
        let mut counts = vec![0; shards];
        owners.for_each(|shard| counts[shard] += 1);
        counts.iter().max().unwrap() - counts.iter().min().unwrap()
    }

    #[test]
    fn leaders_successors_and_replicas_are_even_for_all_counts() {
        for (brokers, shards) in (1..=8).flat_map(|it| (1..=16).map(move |shards| (it, shards))) {
            for (partitions, factor) in [(7, 1), (48, 1), (48, 2), (50, 3), (256, 3)] {
                let topic = topic(7, partitions, brokers, factor.min(brokers));
                let owners = Placement::new(0, shards).place(&topic);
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
        let (placement, mut before) = (Placement::new(0, 4), Owners::default());
        for partitions in 1..=48 {
            let owners = placement.place(&topic(7, partitions, 2, 2));
            assert!(owners.starts_with(&before));
            assert!(imbalance(4, owners.iter().copied().step_by(2)) <= 1);
            before = owners;
        }
        let reassigned = topic(7, 48, 3, 1);
        assert_eq!(placement.place(&reassigned), before);
        let found = [-1, 47, 48].map(|index| placement.shard_of(reassigned.id, index));
        assert_eq!(found, [None, Some(before[47]), None]);
        placement.forget(reassigned.id);
        assert_eq!(placement.shard_of(reassigned.id, 0), None);
    }

    #[test]
    fn a_reassignment_of_every_second_partition_is_spread() {
        for node_id in [0, 1] {
            let owners = Placement::new(node_id, 2).place(&topic(7, 2000, 1, 1));
            assert!(imbalance(2, owners.iter().copied().step_by(2)) < 150);
        }
    }

    #[test]
    fn topics_of_one_partition_spread() {
        for shards in [2, 3, 8, 12] {
            let placement = Placement::new(0, shards);
            let owners = (0..12_000).map(|id| placement.place(&topic(id, 1, 1, 1))[0]);
            assert!(imbalance(shards, owners) < 12_000 / shards / 6);
        }
    }
}
