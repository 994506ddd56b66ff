//! Which shard owns a partition.
//!
//! The metadata log assigns replicas to nodes, never to shards. The log therefore keeps Kafka's
//! format, and the number of shards may change between two starts. A node chooses the shard when it
//! gets a replica of the partition, and moves it when the [`balance`] of the work demands that. A
//! partition without a replica has a provisional shard, which answers requests with errors.
//!
//! The partition's number alone cannot decide. Controllers deal partitions to the brokers in turn,
//! so one of two brokers leads all even partitions, and a remainder would put them on one shard.
//!
//! Invariants:
//! - A partition that has had a replica changes its shard only by a handover. Only its shard knows
//!   what the partition has in a journal.
//! - When a topic is placed, the shards' numbers of its replicas differ by at most 1. So do their
//!   numbers of preferred leaders, and of the partitions that they take over from a failed broker.
//! - The load breaks ties: saturated shards come last, and those with the fewest leaders or
//!   replicas first. Then a hash decides, so that no order of topics lines up with the shards.

pub mod balance;

use std::collections::BTreeMap;
use std::fmt::Write;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use ringlog_ids::ShardId;
use ringlog_wire::Uuid;
use twox_hash::XxHash3_64;

use crate::{MetadataImage, TopicImage, TopicPartition};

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
    /// By shard.
    counts: Vec<ReplicaCounts>,
    changes: u64,
}

#[derive(Debug, Default)]
struct PlacedTopic {
    owners: Owners,
    /// For each partition, what it adds to its shard. That is nothing while the shard is
    /// provisional.
    weights: Vec<ReplicaCounts>,
}

#[derive(Clone, Copy, Debug, Default)]
struct ReplicaCounts {
    replicas: u32,
    /// The replicas that were their partitions' preferred leaders when they were placed.
    leaders: u32,
}

impl ReplicaCounts {
    /// One replica at this `position` in its partition's list of replicas.
    fn one(position: usize) -> ReplicaCounts {
        ReplicaCounts { replicas: 1, leaders: u32::from(position == 0) }
    }

    fn add(&mut self, other: ReplicaCounts) {
        self.replicas += other.replicas;
        self.leaders += other.leaders;
    }

    fn remove(&mut self, other: ReplicaCounts) {
        self.replicas -= other.replicas;
        self.leaders -= other.leaders;
    }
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
        let counts = vec![ReplicaCounts::default(); shards];
        let table = PlacementTable { topics: BTreeMap::new(), counts, changes: 0 };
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
        let PlacementTable { topics, counts, changes } = &mut *self.lock();
        let placed = topics.entry(topic.id).or_default();
        let has_arrived = |index: &i32| {
            placed.weights.get(*index as usize).is_some_and(|it| it.replicas == 0)
                && topic.partitions.get(index).is_some_and(|it| it.replicas.contains(&self.node_id))
        };
        if placed.owners.len() < topic.partitions.len() || changed.into_iter().any(has_arrived) {
            let saturated: Vec<_> = ShardId::all(counts.len()).map(is_saturated).collect();
            self.extend(topic, placed, counts, &saturated);
            *changes += 1;
        }
        Arc::clone(&placed.owners)
    }

    /// The shard that owns a partition, or `None` if the partition is unknown or deleted.
    pub fn shard_of(&self, topic_id: Uuid, index: i32) -> Option<ShardId> {
        self.lock().topics.get(&topic_id)?.owners.get(usize::try_from(index).ok()?).copied()
    }

    /// Notes that the shard `to` has taken over a replica.
    pub fn moved(&self, TopicPartition { topic, index }: TopicPartition, to: ShardId) {
        let PlacementTable { topics, counts, changes } = &mut *self.lock();
        // Another shard may have learned already that the topic is deleted.
        let Some(PlacedTopic { owners, weights }) = topics.get_mut(&topic) else { return };
        let from = std::mem::replace(&mut Arc::make_mut(owners)[index as usize], to);
        counts[from].remove(weights[index as usize]);
        counts[to].add(weights[index as usize]);
        *changes += 1;
    }

    /// Removes a deleted topic.
    pub fn forget(&self, topic_id: Uuid) {
        let mut table = self.lock();
        let Some(PlacedTopic { owners, weights }) = table.topics.remove(&topic_id) else { return };
        for (shard, weight) in owners.iter().zip(weights) {
            table.counts[*shard].remove(weight);
        }
    }

    /// A number that grows whenever a partition gets a shard.
    pub fn changes(&self) -> u64 {
        self.lock().changes
    }

    /// The table as text. The first line has the number of shards. Each further line has a topic's
    /// id, and the shards of its partitions, with `-` for those that have no replica here.
    pub fn render(&self) -> String {
        let table = self.lock();
        let mut text = format!("{}\n", table.counts.len());
        for (id, PlacedTopic { owners, weights }) in &table.topics {
            _ = write!(text, "{id}");
            for (shard, weight) in owners.iter().zip(weights) {
                _ = if weight.replicas > 0 { write!(text, " {shard}") } else { write!(text, " -") };
            }
            text.push('\n');
        }
        text
    }

    /// Gives the replicas in `image` the shards that they have in the [`ShardPlacement::render`]ed
    /// `text`. Call it before anything is placed. Any text is accepted, because any placement
    /// works. Returns false if the text is not for this number of shards.
    pub fn restore(&self, text: &str, image: &MetadataImage) -> bool {
        let PlacementTable { topics, counts, .. } = &mut *self.lock();
        let shards = counts.len();
        let mut lines = text.lines();
        if lines.next() != Some(&shards.to_string()) {
            return false;
        }
        for mut words in lines.map(|line| line.split(' ')) {
            let topic = words.next().and_then(|id| image.topic(id.parse().ok()?));
            let Some(topic) = topic.filter(|it| !topics.contains_key(&it.id)) else { continue };
            let mut owners = Vec::new();
            let mut weights = Vec::new();
            for (partition, word) in topic.partitions.values().zip(words) {
                let shard = word.parse().ok().filter(|it| *it < shards).map(ShardId::at);
                let position = partition.replicas.iter().position(|id| *id == self.node_id);
                let weight = shard.and(position).map(ReplicaCounts::one).unwrap_or_default();
                let shard = shard.unwrap_or(ShardId::at(owners.len() % shards));
                counts[shard].add(weight);
                owners.push(shard);
                weights.push(weight);
            }
            topics.insert(topic.id, PlacedTopic { owners: owners.into(), weights });
        }
        // The replicas that have arrived since the text was written.
        for (id, placed) in topics {
            let topic = image.topic(*id).expect("it was found above");
            self.extend(topic, placed, counts, &vec![false; shards]);
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, PlacementTable> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Gives each replica of `topic` a shard that is not provisional.
    fn extend(
        &self,
        topic: &TopicImage,
        PlacedTopic { owners: published, weights }: &mut PlacedTopic,
        counts: &mut [ReplicaCounts],
        saturated: &[bool],
    ) {
        let shards = counts.len();
        let mut owners = published.to_vec();
        owners.extend(
            (owners.len()..topic.partitions.len()).map(|index| ShardId::at(index % shards)),
        );
        weights.resize(owners.len(), ReplicaCounts::default());
        let mut by_role = BTreeMap::<ReplicaRole, Vec<usize>>::new();
        let mut of_topic = vec![0; shards];
        for (index, partition) in topic.partitions.values().enumerate() {
            if let Some(position) = partition.replicas.iter().position(|id| *id == self.node_id) {
                let role = ReplicaRole { position, preferred_leader: partition.replicas[0] };
                by_role.entry(role).or_default().push(index);
                of_topic[owners[index]] += weights[index].replicas;
            }
        }
        let lots = Vec::from_iter(
            (0..shards as u64).map(|it| XxHash3_64::oneshot_with_seed(it, &topic.id.0)),
        );
        for (role, indexes) in by_role {
            let weight = ReplicaCounts::one(role.position);
            let (old, new): (Vec<_>, Vec<_>) =
                indexes.into_iter().partition(|it| weights[*it].replicas > 0);
            let mut alike = vec![0; shards];
            for index in old {
                alike[owners[index]] += 1;
            }
            for index in new {
                let rank = |&it: &ShardId| {
                    let ReplicaCounts { replicas, leaders } = counts[it];
                    let rivals = leaders * weight.leaders;
                    (alike[it], of_topic[it], saturated[it], rivals, replicas, lots[it])
                };
                let shard = ShardId::all(shards).min_by_key(rank).expect("there is a shard");
                owners[index] = shard;
                weights[index] = weight;
                alike[shard] += 1;
                of_topic[shard] += 1;
                counts[shard].add(weight);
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
        let first = [1, 2, 3, 4].map(|id| place(id, ShardId(0))[0].index());
        assert_eq!([first[0] + first[1], first[2] + first[3]], [3, 3]);
        placement.forget(Uuid(2u128.to_be_bytes()));
        placement.moved(TopicPartition { topic: Uuid(3u128.to_be_bytes()), index: 0 }, ShardId(0));
        let mut counts = [1, 2, 2];
        counts[first[1]] -= 1;
        counts[first[2]] -= 1;
        for id in 5..8 {
            counts[place(id, ShardId(9))[0]] += 1;
        }
        assert_eq!(counts, [2, 2, 2]);
    }

    #[test]
    fn uniform_topics_of_any_size_give_every_shard_its_leaders() {
        for (shards, size) in
            (2..=64).flat_map(|it| [1, 4, 6, 8, 12, it as i32].map(|size| (it, size)))
        {
            let placement = ShardPlacement::new(0, shards);
            let led = (1..=12).flat_map(|id| {
                let owners = placement.place(&topic(id, size, 3, 3), &[], |_| false);
                Vec::from_iter(owners.iter().copied().step_by(3))
            });
            assert!(imbalance(shards, led) <= 1, "{shards} shards, {size} partitions");
        }
    }

    #[test]
    fn every_nth_topic_does_not_get_the_same_shard() {
        for shards in 2..=16 {
            let placement = ShardPlacement::new(0, shards);
            let ids = 0..100 * shards as u128;
            let all = ids.map(|id| placement.place(&topic(id, 1, 1, 1), &[], |_| false)[0]);
            let owners = Vec::from_iter(all);
            assert!(imbalance(shards, owners.into_iter().step_by(shards)) < 30, "{shards} shards");
        }
    }

    #[test]
    fn a_start_restores_what_still_fits() {
        let mut image = MetadataImage::new("cluster");
        let earlier = ShardPlacement::new(0, 4);
        let id = topic(7, 6, 2, 1).id;
        earlier.place(&topic(7, 6, 2, 1), &[], |_| false);
        earlier.place(&topic(8, 1, 1, 1), &[], |_| false);
        for index in [0, 2, 4] {
            earlier.moved(TopicPartition { topic: id, index }, ShardId(3));
        }
        // Meanwhile one topic was deleted, and the other has grown and has got more replicas.
        image.topics.insert_mut(id, topic(7, 9, 2, 2).into());
        let text = earlier.render();
        let later = ShardPlacement::new(0, 4);
        assert!(later.restore(&text.repeat(2), &image));
        let on_last = (0..9).filter(|index| later.shard_of(id, *index) == Some(ShardId(3)));
        assert!([0, 2, 4].iter().all(|it| on_last.clone().any(|index| index == *it)));
        assert_eq!(later.lock().counts.iter().map(|it| it.replicas).sum::<u32>(), 9);

        assert!(!ShardPlacement::new(0, 3).restore(&text, &image));
        let damaged = ShardPlacement::new(0, 2);
        assert!(damaged.restore(&format!("2\n{id} 7 x -1\n\nnonsense"), &image));
        assert!((0..9).all(|index| damaged.shard_of(id, index) < Some(ShardId(2))));
    }
}
