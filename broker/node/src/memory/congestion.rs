//! Bounds the produced batches that wait on a shard, by holding back the producers of their topics.
//!
//! A topic is *congested* while many of its batches wait. A request for such a topic stays on its
//! connection, whichever shard that is on. The producers of other topics go on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlog_ids::ShardId;
use ringlog_wire::Uuid;

/// The most bytes that wait for one topic before it is congested. Even the slowest codec checks
/// that much within a request's usual timeout.
const TOPIC_BYTES_MAX: usize = 8 << 20;

/// The bytes of the batches that wait on one shard.
#[derive(Debug, Default)]
pub struct Backlog {
    by_topic: BTreeMap<Uuid, usize>,
    total: usize,
}

impl Backlog {
    /// Counts a batch that begins to wait.
    pub fn add(&mut self, topic: Uuid, bytes: usize) {
        *self.by_topic.entry(topic).or_default() += bytes;
        self.total += bytes;
    }

    /// Takes back what [`Backlog::add`] has counted.
    pub fn remove(&mut self, topic: Uuid, bytes: usize) {
        let own = self.by_topic.get_mut(&topic).expect("the batch was counted");
        *own -= bytes;
        self.total -= bytes;
        if *own == 0 {
            self.by_topic.remove(&topic);
        }
    }

    /// Whether more than `limit` bytes wait. The largest topic does not count, so that one request
    /// of any size can wait without holding up other topics.
    pub fn exceeds(&self, limit: usize) -> bool {
        self.total > limit && self.total - self.by_topic.values().max().unwrap_or(&0) > limit
    }

    /// Whether `topic` may add `bytes`. Once half of the `limit` is used, a topic gets an eighth of
    /// what is left, so the topics that hold most are the first to get nothing.
    pub fn has_share_for(&self, topic: Uuid, bytes: usize, limit: usize) -> bool {
        let own = self.by_topic.get(&topic).unwrap_or(&0) + bytes;
        !self.exceeds(limit.saturating_sub(8 * own).max(limit / 2))
    }

    /// The congested topics, if batches may take `limit` bytes.
    pub fn congested(&self, limit: usize) -> BTreeSet<Uuid> {
        let allowed = if self.total > limit / 4 { 0 } else { TOPIC_BYTES_MAX };
        self.by_topic.iter().filter(|(_, bytes)| **bytes > allowed).map(|(id, _)| *id).collect()
    }
}

/// The congested topics of all shards.
#[derive(Debug, Default)]
pub struct Congestion {
    exists: AtomicBool,
    by_shard: Mutex<BTreeMap<ShardId, BTreeSet<Uuid>>>,
}

impl Congestion {
    /// Whether any topic is congested. This takes no lock.
    #[inline]
    pub fn exists(&self) -> bool {
        self.exists.load(Relaxed)
    }

    /// The first of the `topics` that is congested.
    pub fn first_of(&self, topics: impl IntoIterator<Item = Uuid>) -> Option<Uuid> {
        topics.into_iter().find(|topic| self.lock().values().any(|it| it.contains(topic)))
    }

    /// Replaces the topics that are congested on `shard`.
    pub fn set(&self, shard: ShardId, topics: BTreeSet<Uuid>) {
        let mut by_shard = self.lock();
        by_shard.insert(shard, topics);
        by_shard.retain(|_, topics| !topics.is_empty());
        self.exists.store(!by_shard.is_empty(), Relaxed);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<ShardId, BTreeSet<Uuid>>> {
        self.by_shard.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LARGE: Uuid = Uuid([1; 16]);
    const SMALL: Uuid = Uuid([2; 16]);

    #[test]
    fn the_largest_topic_is_congested_first_and_never_fills_the_memory_alone() {
        let limit = 100 << 20;
        let mut backlog = Backlog::default();
        backlog.add(SMALL, 1000);
        backlog.add(LARGE, 10 << 20);
        assert_eq!(backlog.congested(limit), [LARGE].into());
        backlog.add(LARGE, 2 * limit);
        assert_eq!(backlog.congested(limit), [LARGE, SMALL].into());
        assert!(!backlog.exceeds(limit));
        backlog.add(SMALL, limit);
        assert!(backlog.exceeds(limit));
    }

    #[test]
    fn topics_that_hold_much_leave_room_for_one_that_holds_little() {
        let limit = 100 << 20;
        let mut backlog = Backlog::default();
        for topic in (10..200).cycle().take(1000).map(|number| Uuid([number; 16])) {
            if backlog.has_share_for(topic, 1 << 20, limit) {
                backlog.add(topic, 1 << 20);
            }
        }
        assert!(backlog.exceeds(limit / 2) && !backlog.exceeds(limit));
        assert!(backlog.has_share_for(SMALL, 100_000, limit));
    }

    #[test]
    fn a_topic_is_congested_until_every_shard_has_released_it() {
        let congestion = Congestion::default();
        congestion.set(ShardId(0), [LARGE].into());
        congestion.set(ShardId(1), [LARGE].into());
        congestion.set(ShardId(0), [].into());
        assert_eq!(congestion.first_of([SMALL, LARGE]), Some(LARGE));
        congestion.set(ShardId(1), [].into());
        assert!(!congestion.exists());
    }
}
