//! Bounds the produced batches that wait on a shard, by holding back the producers of their topics.
//!
//! A topic is *congested* while many of its batches wait. A request for such a topic stays on its
//! connection, whichever shard that is on. The producers of other topics go on.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlog_ids::ShardId;
use ringlog_metadata::fair_share::FairShare;
use ringlog_wire::Uuid;

/// The most bytes that wait for one topic before it is congested. Even the slowest codec checks
/// that much within a request's usual timeout.
const TOPIC_BYTES_MAX: usize = 8 << 20;

/// Whether more than `limit` bytes of batches wait on a shard. The largest topic does not count, so
/// that one request of any size can wait without holding up other topics.
pub fn is_full(backlog: &FairShare<Uuid>, limit: usize) -> bool {
    backlog.total() > limit && backlog.total() - largest_bytes(backlog) > limit
}

fn largest_bytes(backlog: &FairShare<Uuid>) -> usize {
    backlog.largest().map_or(0, |(_, bytes)| bytes)
}

/// Whether `topic` may add `bytes` that wait to be decompressed or compressed. Once the shard is
/// half [full](is_full), a batch needs a share of 4 times its size, because `limit` can fall.
pub fn has_share(backlog: &FairShare<Uuid>, topic: Uuid, bytes: usize, limit: usize) -> bool {
    !is_full(backlog, limit / 2)
        || 4 * bytes <= backlog.available_to(&topic, limit + largest_bytes(backlog))
}

/// The congested topics of a shard on which batches may take `limit` bytes. They share 1/4 of that,
/// because the requests that are on their way still arrive.
pub fn congested_topics(backlog: &FairShare<Uuid>, limit: usize) -> BTreeSet<Uuid> {
    let is_congested = |(topic, bytes): &(&Uuid, usize)| {
        *bytes > TOPIC_BYTES_MAX || backlog.available_to(topic, limit / 4) == 0
    };
    backlog.holders().filter(is_congested).map(|(topic, _)| *topic).collect()
}

/// The congested topics of all shards.
#[derive(Debug, Default)]
pub struct CongestedTopics {
    exists: AtomicBool,
    by_shard: Mutex<BTreeMap<ShardId, BTreeSet<Uuid>>>,
}

impl CongestedTopics {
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
        let mut backlog = FairShare::default();
        backlog.add(&SMALL, 1000);
        backlog.add(&LARGE, 5 << 20);
        assert_eq!(congested_topics(&backlog, limit), [].into());
        assert_eq!(congested_topics(&backlog, 24 << 20), [LARGE].into());
        backlog.add(&LARGE, 5 << 20);
        assert_eq!(congested_topics(&backlog, limit), [LARGE].into());
        backlog.add(&LARGE, 2 * limit);
        assert_eq!(congested_topics(&backlog, limit), [LARGE, SMALL].into());
        assert!(!is_full(&backlog, limit));
        backlog.add(&SMALL, limit);
        assert!(is_full(&backlog, limit));
    }

    #[test]
    fn topics_that_hold_much_leave_room_for_one_that_holds_little() {
        let limit = 100 << 20;
        let mut backlog = FairShare::default();
        for topic in (10..200).cycle().take(1000).map(|number| Uuid([number; 16])) {
            if has_share(&backlog, topic, 1 << 20, limit) {
                backlog.add(&topic, 1 << 20);
            }
        }
        assert!(is_full(&backlog, limit / 2) && !is_full(&backlog, limit));
        assert!(has_share(&backlog, SMALL, 100_000, limit));
    }

    #[test]
    fn a_topic_is_congested_until_every_shard_has_released_it() {
        let congestion = CongestedTopics::default();
        congestion.set(ShardId(0), [LARGE].into());
        congestion.set(ShardId(1), [LARGE].into());
        congestion.set(ShardId(0), [].into());
        assert_eq!(congestion.first_of([SMALL, LARGE]), Some(LARGE));
        congestion.set(ShardId(1), [].into());
        assert!(!congestion.exists());
    }
}
