//! Committed offsets, and those that wait for the end of their transaction.
//!
//! Invariants:
//! - `open` has exactly the partitions and producers of `pending`.
//! - `readers` has exactly the topics and groups of `committed`.
//! - No nested map is empty.
//! - Between a transactional and a plain commit, the one later in the log wins, regardless of when
//!   the marker arrives. A compacted log gives the same result.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;

use ringlog_wire::Uuid;

use super::records::OffsetCommitValue;
use super::small_map::SmallMap;
use crate::memory::{MemoryMeter, heap_bytes, name_bytes, tree_entry_bytes};

/// The bytes of a group's entries in a [`ByGroup`] and in the [`OffsetCounts`]. The group counts
/// its id.
const GROUP_BYTES: usize = tree_entry_bytes::<(Arc<str>, ByPartition<CommittedOffset>)>()
    + tree_entry_bytes::<(Arc<str>, GroupCounts)>();
/// The bytes of a group's entry among the readers of a topic. The names are shared.
const READER_BYTES: usize = tree_entry_bytes::<(Arc<str>, Arc<str>)>();
/// The bytes of the set of producers that have an open offset for one partition.
const PRODUCERS_BYTES: usize = 112;

/// A committed offset.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct CommittedOffset {
    /// The position of the commit's record in the log. During replay this is the record's offset.
    /// Afterwards the coordinator counts its own records.
    pub position: i64,
    /// The offset of the next record to read.
    pub offset: i64,
    /// The leader's epoch of the last record read, or -1.
    pub leader_epoch: i32,
    /// The string that the client stored with the offset.
    pub metadata: Box<str>,
    /// When the offset was committed, in milliseconds since 1970.
    pub commit_ms: i64,
    /// When the offset expires, in milliseconds since 1970. With -1 the broker's retention applies.
    pub expire_ms: i64,
    /// The topic's id, or zero.
    pub topic_id: Uuid,
}

impl CommittedOffset {
    /// Converts a log record; fields that its version lacks get their defaults.
    pub fn read(position: i64, value: OffsetCommitValue) -> CommittedOffset {
        let expires = value.expire_timestamp != -1;
        CommittedOffset {
            position,
            offset: value.offset,
            leader_epoch: if expires { -1 } else { value.leader_epoch },
            metadata: value.metadata.into(),
            commit_ms: value.commit_timestamp,
            expire_ms: value.expire_timestamp,
            topic_id: if expires { Uuid::ZERO } else { value.topic_id },
        }
    }
}

/// A map from topic name and partition index to a value.
pub(crate) type ByPartition<T> = SmallMap<Arc<str>, SmallMap<i32, T>>;
type ByGroup<T> = SmallMap<Arc<str>, ByPartition<T>>;

/// The offsets of a partition's groups.
#[derive(Debug, Default)]
pub(crate) struct OffsetStore {
    committed: ByGroup<CommittedOffset>,
    /// Each topic with each group that has committed an offset in it.
    readers: BTreeSet<(Arc<str>, Arc<str>)>,
    pending: BTreeMap<i64, ByGroup<CommittedOffset>>,
    open: ByGroup<BTreeSet<i64>>,
    tally: OffsetCounts,
}

/// An entry for each group that has offsets.
#[derive(Debug, Default)]
struct OffsetCounts(BTreeMap<Arc<str>, GroupCounts>);

#[derive(Debug, Default)]
struct GroupCounts {
    /// The bytes of memory of the group's offsets.
    bytes: usize,
    /// Whether a transaction with offsets of the group has ended.
    had_transaction: bool,
}

impl OffsetCounts {
    /// Counts the difference between two sizes, here and in the meter.
    fn resize(&mut self, group: &Arc<str>, before: usize, after: usize, meter: &mut MemoryMeter) {
        if before == after {
            return;
        }
        meter.resize(group, before, after);
        let own = self.0.entry(group.clone()).or_default();
        own.bytes = own.bytes + after - before;
        if own.bytes == 0 {
            self.0.remove(group);
        }
    }
}

/// Where an offset belongs.
#[derive(Clone, Copy)]
struct OffsetKey<'a> {
    group: &'a Arc<str>,
    topic: &'a str,
    partition: i32,
}

/// The bytes on the heap that a value points to.
trait HeapSize {
    fn bytes(&self) -> usize;
}

impl HeapSize for CommittedOffset {
    fn bytes(&self) -> usize {
        heap_bytes(self.metadata.len())
    }
}

impl HeapSize for BTreeSet<i64> {
    fn bytes(&self) -> usize {
        PRODUCERS_BYTES
    }
}

fn get<'a, T>(map: &'a ByGroup<T>, group: &str, topic: &str, partition: i32) -> Option<&'a T> {
    map.get(group)?.get(topic)?.get(&partition)
}

fn get_mut<'a, T>(map: &'a mut ByGroup<T>, key: OffsetKey<'_>) -> Option<&'a mut T> {
    map.get_mut(key.group)?.get_mut(key.topic)?.get_mut(&key.partition)
}

/// The bytes that a group needs for a topic, apart from its partitions.
fn topic_bytes(topic: &str) -> usize {
    name_bytes(topic) + READER_BYTES
}

/// The bytes of the maps that lead to `key`.
fn path_bytes<T>(map: &ByGroup<T>, key: OffsetKey<'_>) -> usize {
    let Some(topics) = map.get(key.group) else { return 0 };
    let of_topic = topics.get(key.topic).map_or(0, |it| topic_bytes(key.topic) + it.bytes());
    GROUP_BYTES + topics.bytes() + of_topic
}

/// Inserts a value and adds its size to the memory count. Returns the topic's name if the group had
/// no value in that topic before.
fn put<T: HeapSize>(
    map: &mut ByGroup<T>,
    key: OffsetKey<'_>,
    value: T,
    tally: &mut OffsetCounts,
    meter: &mut MemoryMeter,
) -> Option<Arc<str>> {
    let bytes = value.bytes();
    if let Some(known) = get_mut(map, key) {
        tally.resize(key.group, std::mem::replace(known, value).bytes(), bytes, meter);
        return None;
    }
    let before = path_bytes(map, key);
    let topics = map.get_or_default(&**key.group, || key.group.clone());
    let mut new_topic: Option<Arc<str>> = None;
    let partitions =
        topics.get_or_default(key.topic, || new_topic.insert(Arc::from(key.topic)).clone());
    partitions.insert(key.partition, value);
    tally.resize(key.group, before, path_bytes(map, key) + bytes, meter);
    new_topic
}

/// Removes a value and subtracts its size from the memory count.
fn take<T: HeapSize>(
    map: &mut ByGroup<T>,
    key: OffsetKey<'_>,
    tally: &mut OffsetCounts,
    meter: &mut MemoryMeter,
) -> Option<T> {
    let before = path_bytes(map, key);
    let topics = map.get_mut(key.group)?;
    let partitions = topics.get_mut(key.topic)?;
    let value = partitions.remove(&key.partition)?;
    if partitions.is_empty() {
        topics.remove(key.topic);
    }
    if topics.is_empty() {
        map.remove(key.group);
    }
    tally.resize(key.group, before + value.bytes(), path_bytes(map, key), meter);
    Some(value)
}

#[cfg(test)]
fn weigh<T: HeapSize>(map: &ByGroup<T>) -> usize {
    let mut bytes = 0;
    for topics in map.values() {
        assert!(!topics.is_empty(), "a group without topics");
        bytes += GROUP_BYTES + topics.bytes();
        for (topic, partitions) in topics {
            assert!(!partitions.is_empty(), "a topic without partitions");
            bytes += topic_bytes(topic) + partitions.bytes();
            bytes += partitions.values().map(HeapSize::bytes).sum::<usize>();
        }
    }
    bytes
}

impl OffsetStore {
    /// A committed offset.
    pub fn get(&self, group: &str, topic: &str, partition: i32) -> Option<&CommittedOffset> {
        get(&self.committed, group, topic, partition)
    }

    /// All committed offsets of a group.
    pub fn of_group(&self, group: &str) -> Option<&ByPartition<CommittedOffset>> {
        self.committed.get(group)
    }

    /// The committed offsets of the groups whose ids are `first` or later, in order.
    pub fn groups_from(
        &self,
        first: &str,
    ) -> impl Iterator<Item = (&Arc<str>, &ByPartition<CommittedOffset>)> + use<'_> {
        self.committed.iter_from(Bound::Included(first))
    }

    /// The groups that have committed an offset in `topic`.
    pub fn readers_of(&self, topic: &str) -> impl Iterator<Item = &Arc<str>> {
        let later = self.readers.range((Arc::from(topic), Arc::default())..);
        later.take_while(move |(name, _)| **name == *topic).map(|(_, group)| group)
    }

    /// The groups that have offsets in open transactions.
    pub fn open_groups(&self) -> impl Iterator<Item = &Arc<str>> {
        self.open.keys()
    }

    /// True when a transaction that is open has an offset for the partition.
    pub fn is_open(&self, group: &str, topic: &str, partition: i32) -> bool {
        get(&self.open, group, topic, partition).is_some()
    }

    /// True when a transaction that is open has an offset of the group.
    pub fn is_group_open(&self, group: &str) -> bool {
        self.open.get(group).is_some()
    }

    /// True when a transaction has written offsets of the group, as far as the log still tells.
    pub fn uses_transactions(&self, group: &str) -> bool {
        self.is_group_open(group) || self.tally.0.get(group).is_some_and(|it| it.had_transaction)
    }

    /// The partitions of a group that open transactions have offsets for.
    pub fn open_of_group(&self, group: &str) -> Option<&ByPartition<BTreeSet<i64>>> {
        self.open.get(group)
    }

    /// The offsets that open transactions have written for a partition.
    pub fn pending(
        &self,
        group: &str,
        topic: &str,
        partition: i32,
    ) -> impl Iterator<Item = &CommittedOffset> {
        let producers = get(&self.open, group, topic, partition).into_iter().flatten();
        producers.filter_map(move |producer_id| {
            get(self.pending.get(producer_id)?, group, topic, partition)
        })
    }

    /// The approximate memory use of all offsets, in bytes.
    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.tally.0.values().map(|it| it.bytes).sum()
    }

    /// The approximate memory use of one group's offsets, in bytes.
    pub fn bytes_of(&self, group: &str) -> usize {
        self.tally.0.get(group).map_or(0, |it| it.bytes)
    }

    /// Stores an offset. With a `producer_id`, the offset is pending until the transaction ends.
    pub fn commit(
        &mut self,
        group: &Arc<str>,
        topic: &str,
        partition: i32,
        value: CommittedOffset,
        producer_id: Option<i64>,
        meter: &mut MemoryMeter,
    ) {
        let key = OffsetKey { group, topic, partition };
        let Some(producer_id) = producer_id else {
            if let Some(topic) = put(&mut self.committed, key, value, &mut self.tally, meter) {
                self.readers.insert((topic, group.clone()));
            }
            return;
        };
        match get_mut(&mut self.open, key) {
            Some(producers) => {
                producers.insert(producer_id);
            }
            None => {
                put(&mut self.open, key, BTreeSet::from([producer_id]), &mut self.tally, meter);
            }
        }
        put(self.pending.entry(producer_id).or_default(), key, value, &mut self.tally, meter);
    }

    /// Deletes a partition's committed offset and its pending offsets in open transactions.
    pub fn forget(&mut self, group: &str, topic: &str, partition: i32, meter: &mut MemoryMeter) {
        let key = OffsetKey { group: &group.into(), topic, partition };
        take(&mut self.committed, key, &mut self.tally, meter);
        if self.of_group(group).is_none_or(|topics| topics.get(topic).is_none()) {
            self.readers.remove(&(topic.into(), key.group.clone()));
        }
        let producers = take(&mut self.open, key, &mut self.tally, meter);
        for producer_id in producers.into_iter().flatten() {
            let Some(groups) = self.pending.get_mut(&producer_id) else { continue };
            take(groups, key, &mut self.tally, meter);
            if groups.is_empty() {
                self.pending.remove(&producer_id);
            }
        }
    }

    /// Commits or discards a transaction's pending offsets.
    pub fn end_transaction(&mut self, producer_id: i64, committed: bool, meter: &mut MemoryMeter) {
        let Some(mut groups) = self.pending.remove(&producer_id) else { return };
        let mut keys = Vec::new();
        for (group, topics) in &groups {
            for (topic, partitions) in topics {
                keys.extend(partitions.keys().map(|at| (group.clone(), topic.clone(), *at)));
            }
        }
        for (group, topic, partition) in keys {
            let key = OffsetKey { group: &group, topic: &topic, partition };
            let Some(value) = take(&mut groups, key, &mut self.tally, meter) else { continue };
            self.close(key, producer_id, meter);
            let before = self.get(&group, &topic, partition).map(|old| old.position);
            if committed && before.is_none_or(|position| position < value.position) {
                self.commit(&group, &topic, partition, value, None, meter);
            }
            if let Some(tally) = self.tally.0.get_mut(&group) {
                tally.had_transaction = true;
            }
        }
    }

    fn close(&mut self, key: OffsetKey<'_>, producer_id: i64, meter: &mut MemoryMeter) {
        let producers = get_mut(&mut self.open, key);
        let Some(producers) = producers else { unreachable!("what is pending is open") };
        producers.remove(&producer_id);
        if producers.is_empty() {
            take(&mut self.open, key, &mut self.tally, meter);
        }
    }

    /// All offsets, for comparison in tests.
    #[cfg(test)]
    pub fn all(&self) -> (ByGroup<CommittedOffset>, BTreeMap<i64, ByGroup<CommittedOffset>>) {
        (self.committed.clone(), self.pending.clone())
    }

    /// Asserts the module's invariants.
    #[cfg(test)]
    pub fn check(&self) {
        let mut bytes = weigh(&self.committed) + weigh(&self.open);
        let mut open: ByGroup<BTreeSet<i64>> = SmallMap::default();
        for (producer_id, groups) in &self.pending {
            assert!(!groups.is_empty(), "a producer without offsets");
            bytes += weigh(groups);
            for (group, topics) in groups {
                for (topic, partitions) in topics {
                    for partition in partitions.keys() {
                        let topics = open.get_or_default(group, || group.clone());
                        let partitions = topics.get_or_default(topic, || topic.clone());
                        partitions.get_or_default(partition, || *partition).insert(*producer_id);
                    }
                }
            }
        }
        let mut readers = BTreeSet::new();
        for (group, topics) in &self.committed {
            readers.extend(topics.keys().map(|topic| (topic.clone(), group.clone())));
        }
        assert_eq!(readers, self.readers, "each topic knows its groups");
        assert_eq!(open, self.open, "what is pending is open");
        assert_eq!(bytes, self.bytes(), "bytes are counted");
    }
}
