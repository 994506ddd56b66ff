//! Which log directory has each replica of this broker, and where it is to be moved (KIP-113).
//!
//! Directories are named by their positions among those that the broker has opened.

use std::collections::BTreeMap;

use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::TopicPartition;

/// The most directories that are remembered for replicas that are not here. Clients choose the
/// names, and this many take at most 8 MB.
const PREFERRED_MAX: usize = 20_000;

/// Directories count as equal if each has this share of the room of the roomiest one.
const SIMILAR_SPACE: f64 = 0.9;

/// A directory that can take a new replica.
#[derive(Clone, Copy, Debug)]
pub struct CandidateDir {
    /// The directory.
    pub dir: DirIndex,
    /// The bytes that it can still take.
    pub headroom_bytes: u64,
}

/// How much a log has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogExtent {
    /// The bytes of its batches.
    pub bytes: u64,
    /// The offset after its last record.
    pub end_offset: i64,
}

/// Where one replica is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DirAssignment {
    /// The directory that has the log.
    pub dir: DirIndex,
    /// The shard that owns the log.
    pub shard: ShardId,
    /// The directory in which the operator wants the log. Usually it is `dir`.
    pub wanted: DirIndex,
    /// The copy that is being made.
    pub future: Option<FutureReplica>,
    /// What the log had when it was last closed, for example for its move.
    pub closed: LogExtent,
}

/// The copy of a log that is being moved. Kafka calls it a future replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FutureReplica {
    /// The directory that gets the copy.
    pub dir: DirIndex,
    /// The bytes that were copied.
    pub bytes: u64,
    /// The offset up to which the log is copied.
    pub end_offset: i64,
}

impl DirAssignment {
    /// Whether the checkpoint files of a directory need the replica's offsets. During a move, both
    /// directories do, because either may have the log after a crash.
    pub fn concerns(&self, dir: DirIndex) -> bool {
        self.dir == dir || self.future.is_some_and(|future| future.dir == dir)
    }
}

/// The directories of all replicas.
#[derive(Debug)]
pub struct DirAssignments {
    assignments: BTreeMap<TopicPartition, DirAssignment>,
    /// The number of logs, by directory and by shard.
    counts: Vec<Vec<usize>>,
    /// By directory: its share of the new replicas so far, minus those that it has got.
    credits: Vec<f64>,
    /// The directories that were asked for before their replicas came to this broker, by topic
    /// name and index. The topic need not exist yet.
    preferred: BTreeMap<(String, i32), DirIndex>,
    /// Counts the changes of [`DirAssignment::wanted`], so that a shard need not look for moves
    /// otherwise.
    pub requests: u64,
}

impl DirAssignments {
    /// An empty table.
    pub fn new(dirs: usize, shards: usize) -> DirAssignments {
        DirAssignments {
            assignments: BTreeMap::new(),
            counts: vec![vec![0; shards]; dirs],
            credits: vec![0.0; dirs],
            preferred: BTreeMap::new(),
            requests: 0,
        }
    }

    /// Where a replica is, unless it has no directory.
    pub fn get(&self, topic_partition: TopicPartition) -> Option<DirAssignment> {
        self.assignments.get(&topic_partition).copied()
    }

    /// All replicas that have a directory.
    pub fn all(&self) -> impl Iterator<Item = (TopicPartition, DirAssignment)> {
        self.assignments.iter().map(|(topic_partition, assignment)| (*topic_partition, *assignment))
    }

    /// The number of logs in a directory.
    pub fn count(&self, dir: DirIndex) -> usize {
        self.counts[dir].iter().sum()
    }

    /// Records a replica that has no entry.
    pub fn insert(&mut self, topic_partition: TopicPartition, dir: DirIndex, shard: ShardId) {
        self.counts[dir][shard] += 1;
        let assignment =
            DirAssignment { dir, shard, wanted: dir, future: None, closed: LogExtent::default() };
        let earlier = self.assignments.insert(topic_partition, assignment);
        assert!(earlier.is_none(), "a replica has one home");
    }

    /// Gives a new replica one of the `candidates`, if there are any. That is the one that was
    /// asked for, or else the one whose turn it is by its room. If all have similar room, it is the
    /// one with the fewest logs, as in Kafka. Of those, it is the one that the replica's shard uses
    /// least, so that every shard uses every disk.
    pub fn choose(
        &mut self,
        topic_partition: TopicPartition,
        topic: &str,
        shard: ShardId,
        candidates: &[CandidateDir],
    ) -> Option<DirIndex> {
        let name = (topic.to_string(), topic_partition.index);
        let preferred = self.preferred.get(&name).copied();
        let dirs = || candidates.iter().map(|it| it.dir);
        let dir = dirs()
            .find(|dir| preferred == Some(*dir))
            .or_else(|| self.next_by_space(candidates))
            .or_else(|| dirs().min_by_key(|&dir| (self.count(dir), self.counts[dir][shard])))?;
        self.preferred.remove(&name);
        self.insert(topic_partition, dir, shard);
        Some(dir)
    }

    /// A weighted round robin, so that the directories fill up at the same time. The roomiest one
    /// cannot simply be taken, because many replicas arrive before the first has any bytes. Returns
    /// `None` if all have similar room.
    fn next_by_space(&mut self, candidates: &[CandidateDir]) -> Option<DirIndex> {
        let rooms = || candidates.iter().map(|it| it.headroom_bytes as f64);
        if rooms().reduce(f64::min)? >= SIMILAR_SPACE * rooms().reduce(f64::max)? {
            return None;
        }
        let total: f64 = rooms().sum();
        for it in candidates {
            self.credits[it.dir] += it.headroom_bytes as f64 / total;
        }
        let with_space = candidates.iter().filter(|it| it.headroom_bytes > 0).map(|it| it.dir);
        let dir =
            with_space.max_by(|&one, &other| self.credits[one].total_cmp(&self.credits[other]))?;
        self.credits[dir] -= 1.0;
        Some(dir)
    }

    /// Forgets a replica that has left this broker, and returns where it was.
    pub fn remove(&mut self, topic_partition: TopicPartition) -> Option<DirAssignment> {
        let assignment = self.assignments.remove(&topic_partition)?;
        self.counts[assignment.dir][assignment.shard] -= 1;
        Some(assignment)
    }

    /// Asks for a replica that is not here yet to be created in `dir`.
    pub fn prefer(&mut self, topic: &str, index: i32, dir: DirIndex) {
        if self.preferred.len() >= PREFERRED_MAX {
            self.preferred.pop_first();
        }
        self.preferred.insert((topic.into(), index), dir);
    }

    /// Asks for a replica to be in `dir`. Naming its present directory cancels a move.
    pub fn request(&mut self, topic_partition: TopicPartition, dir: DirIndex) {
        if let Some(assignment) = self.assignments.get_mut(&topic_partition) {
            assignment.wanted = dir;
            self.requests += 1;
        }
    }

    /// Records that `shard` has taken a log over, together with a request to move it.
    pub fn set_shard(&mut self, topic_partition: TopicPartition, shard: ShardId) {
        if let Some(assignment) = self.assignments.get_mut(&topic_partition) {
            self.counts[assignment.dir][std::mem::replace(&mut assignment.shard, shard)] -= 1;
            self.counts[assignment.dir][shard] += 1;
            self.requests += u64::from(assignment.wanted != assignment.dir);
        }
    }

    /// Records what a log has that is being closed.
    pub fn set_closed(&mut self, topic_partition: TopicPartition, extent: LogExtent) {
        if let Some(assignment) = self.assignments.get_mut(&topic_partition) {
            assignment.closed = extent;
        }
    }

    /// Records the state of a replica's copy.
    pub fn set_future(&mut self, topic_partition: TopicPartition, future: Option<FutureReplica>) {
        if let Some(assignment) = self.assignments.get_mut(&topic_partition) {
            assignment.future = future;
        }
    }

    /// A replica's copy in `dir` has become its log.
    pub fn moved(&mut self, topic_partition: TopicPartition, dir: DirIndex) {
        if let Some(DirAssignment { shard, wanted, closed, .. }) = self.remove(topic_partition) {
            self.insert(topic_partition, dir, shard);
            self.set_closed(topic_partition, closed);
            self.request(topic_partition, wanted);
        }
    }
}

#[cfg(test)]
mod tests {
    use ringlog_wire::Uuid;

    use super::*;

    fn partition(index: i32) -> TopicPartition {
        TopicPartition { topic: Uuid::ZERO, index }
    }

    fn equal(dir: u16) -> CandidateDir {
        CandidateDir { dir: DirIndex(dir), headroom_bytes: 1000 - u64::from(dir) }
    }

    #[test]
    fn new_replicas_are_spread_by_room_whatever_the_directories_have() {
        let mut assignments = DirAssignments::new(3, 1);
        for index in 100..200 {
            assignments.insert(partition(index), DirIndex(1), ShardId::FIRST);
        }
        let candidates = [(0, 100), (1, 400), (2, 0)]
            .map(|(dir, headroom_bytes)| CandidateDir { dir: DirIndex(dir), headroom_bytes });
        for index in 0..20 {
            assignments.choose(partition(index), "t", ShardId::FIRST, &candidates);
        }
        assert_eq!(assignments.counts, [[4], [116], [0]]);
    }

    #[test]
    fn every_shard_uses_every_directory() {
        let mut assignments = DirAssignments::new(2, 2);
        for index in 0..40 {
            assignments.choose(
                partition(index),
                "t",
                ShardId(index as u16 % 2),
                &[0, 1].map(equal),
            );
        }
        assert_eq!(assignments.counts, [[10, 10], [10, 10]]);
    }

    #[test]
    fn a_directory_that_was_asked_for_is_chosen_only_if_it_is_a_candidate() {
        let mut assignments = DirAssignments::new(3, 1);
        for index in 0..3 {
            assignments.prefer("t", index, DirIndex(2));
        }
        assert_eq!(
            assignments.choose(partition(0), "t", ShardId::FIRST, &[0, 1, 2].map(equal)),
            Some(DirIndex(2))
        );
        assert_eq!(assignments.choose(partition(1), "t", ShardId::FIRST, &[]), None);
        assert_eq!(
            assignments.choose(partition(1), "t", ShardId::FIRST, &[0, 1, 2].map(equal)),
            Some(DirIndex(2))
        );
        assert_eq!(
            assignments.choose(partition(2), "t", ShardId::FIRST, &[1].map(equal)),
            Some(DirIndex(1))
        );
    }
}
