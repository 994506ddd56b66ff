//! What a shard remembers of the batches that it has refused, so that idempotent producers recover.
//!
//! [`ProducerOrder`] owns that promise. [`early`] keeps a later batch from overtaking a refused
//! one, and [`gaps`] chooses the error for that later batch. Both use this file's table.
//!
//! Clients can invent producer ids, so each refusal has an *owner*: its topic or its principal. A
//! table that overflows forgets the oldest refusals of the owners that have the most.
//!
//! Invariant: a table has at most [`REFUSALS_MAX`] refusals. With `n` owners, each keeps at least
//! its latest `REFUSALS_KEPT / n`, whatever the others do.

mod early;
mod gaps;
mod order;

use std::cmp::Reverse;
use std::collections::{BTreeMap, HashMap};

use ringlog_metadata::TopicPartition;
use ringlog_wire::Uuid;

pub use self::early::RequestedTopic;
pub use self::order::{Overflow, ProducerOrder};

/// The most refusals in one table. The limit is high because a full disk refuses every producer of
/// every partition at once.
pub const REFUSALS_MAX: usize = 100_000;
/// The refusals that stay after an overflow. Many go at once, because finding them is costly.
const REFUSALS_KEPT: usize = 75_000;

/// A partition and a producer id.
type Key = (TopicPartition, i64);

#[derive(Debug)]
struct DatedRefusal<R> {
    refusal: R,
    at_ms: i64,
}

/// One refusal `R` for each owner `O` and [`Key`].
#[derive(Debug)]
struct RefusalTable<O, R> {
    by_owner: BTreeMap<O, HashMap<Key, DatedRefusal<R>>>,
    count: usize,
    /// The owner that had the most refusals at an overflow, until [`RefusalTable::expire`] reports
    /// it.
    overflowed: Option<O>,
}

impl<O, R> Default for RefusalTable<O, R> {
    fn default() -> Self {
        RefusalTable { by_owner: BTreeMap::new(), count: 0, overflowed: None }
    }
}

impl<O: Ord + Clone, R> RefusalTable<O, R> {
    fn get_mut(&mut self, owner: &O, key: Key) -> Option<&mut R> {
        Some(&mut self.by_owner.get_mut(owner)?.get_mut(&key)?.refusal)
    }

    fn insert(&mut self, owner: &O, key: Key, refusal: R, now_ms: i64) {
        let own = self.by_owner.entry(owner.clone()).or_default();
        if own.insert(key, DatedRefusal { refusal, at_ms: now_ms }).is_none() {
            self.count += 1;
        }
        if self.count > REFUSALS_MAX {
            self.reclaim_memory();
        }
    }

    fn remove(&mut self, owner: &O, key: Key) {
        if self.by_owner.get_mut(owner).and_then(|own| own.remove(&key)).is_some() {
            self.count -= 1;
        }
    }

    /// Forgets the refusals from `until_ms` or earlier. If the table has overflowed since the last
    /// call, this returns the owner that had the most refusals.
    fn expire(&mut self, until_ms: i64) -> Option<O> {
        for own in self.by_owner.values_mut() {
            own.retain(|_, it| it.at_ms > until_ms);
        }
        self.shrink();
        self.overflowed.take()
    }

    /// Cuts the owners down to equal shares of [`REFUSALS_KEPT`].
    #[cold]
    fn reclaim_memory(&mut self) {
        let mut smallest_first = Vec::from_iter(&mut self.by_owner);
        smallest_first.sort_by_key(|(_, own)| own.len());
        self.overflowed = smallest_first.last().map(|(owner, _)| O::clone(owner));

        // What an owner does not need of its share goes to the larger ones.
        let owners = smallest_first.len();
        let mut available = REFUSALS_KEPT;
        for (served, (_, own)) in smallest_first.into_iter().enumerate() {
            keep_latest(own, available / (owners - served));
            available -= own.len();
        }
        self.shrink();
    }

    /// Releases the memory of forgotten refusals, and counts the others.
    fn shrink(&mut self) {
        self.by_owner.retain(|_, own| {
            own.shrink_to(2 * own.len());
            !own.is_empty()
        });
        self.count = self.by_owner.values().map(HashMap::len).sum();
    }
}

impl<R> RefusalTable<Uuid, R> {
    /// Moves the refusals of the partition `of` into the table `to`.
    fn transfer(&mut self, of: TopicPartition, to: &mut Self) {
        let Some(own) = self.by_owner.get_mut(&of.topic) else { return };
        for (key, DatedRefusal { refusal, at_ms }) in own.extract_if(|key, _| key.0 == of) {
            self.count -= 1;
            to.insert(&of.topic, key, refusal, at_ms);
        }
    }
}

fn keep_latest<R>(refusals: &mut HashMap<Key, DatedRefusal<R>>, count: usize) {
    if refusals.len() > count {
        // The keys break ties, so that a simulation does not depend on the order of a hash table.
        let mut dates = Vec::from_iter(refusals.iter().map(|(key, it)| (it.at_ms, *key)));
        let (_, latest_forgotten, _) = dates.select_nth_unstable_by_key(count, |it| Reverse(*it));
        refusals.retain(|key, it| (it.at_ms, *key) > *latest_forgotten);
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    const OF: TopicPartition = TopicPartition { topic: Uuid::ZERO, index: 3 };
    const MAX: i64 = REFUSALS_MAX as i64;

    /// Refuses one producer in each millisecond. A lower id is refused later.
    fn refuse(table: &mut RefusalTable<i64, ()>, owner: i64, times: Range<i64>) {
        for now_ms in times {
            table.insert(&owner, (OF, -now_ms), (), now_ms);
            assert!(table.count <= REFUSALS_MAX);
        }
    }

    fn has_all(table: &mut RefusalTable<i64, ()>, owner: i64, mut times: Range<i64>) -> bool {
        times.all(|at_ms| table.get_mut(&owner, (OF, -at_ms)).is_some())
    }

    #[test]
    fn one_owner_may_fill_the_table_and_then_loses_its_oldest_refusals() {
        let mut table = RefusalTable::default();
        refuse(&mut table, 0, 0..MAX);
        assert_eq!(table.expire(-1), None);
        assert!(has_all(&mut table, 0, 0..MAX));

        refuse(&mut table, 0, MAX..MAX + 1);
        assert!(has_all(&mut table, 0, MAX + 1 - REFUSALS_KEPT as i64..MAX + 1));
        assert_eq!(table.expire(-1), Some(0));
        assert_eq!(table.expire(MAX), None, "an overflow is reported once");
        assert!(table.by_owner.is_empty());
    }

    #[test]
    fn a_flood_under_many_owners_leaves_another_its_share() {
        let mut table = RefusalTable::default();
        refuse(&mut table, 0, 0..1500);
        for owner in 1..50 {
            refuse(&mut table, owner, 2000..6000);
        }
        assert!(has_all(&mut table, 0, 0..1500));
        assert!(table.expire(-1).is_some_and(|owner| owner != 0));
    }
}
