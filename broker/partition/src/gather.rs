//! The one way to split a request among shards and gather their answers, with a deadline.
//!
//! A request is stored in [`FanOutRequests`] and counts its open *parts*. A part is anything that
//! answers later: another shard, a disk read, or a write that waits for its replicas. The caller
//! stores the results in its own request type, and sends the response when
//! [`FanOutRequests::part_done`] reports the last part or when [`FanOutRequests::overdue`] names
//! the request.
//!
//! Invariant: a key never matches a later request, so a part that answers late is ignored.

use std::time::{Duration, Instant};

use ringlog_ids::ShardId;
use slotmap::Key;

use crate::slab::{Slab, next_key};

/// The shortest time between two searches for overdue requests. A search visits every request, so
/// this bounds its cost. A request can be reported this much after its deadline.
const SEARCH_INTERVAL: Duration = Duration::from_millis(50);

/// The entries of a request that other shards own, grouped by shard. Each group is one part.
#[derive(Debug)]
pub struct ByShard<E>(Vec<(ShardId, Vec<E>)>);

impl<E> Default for ByShard<E> {
    fn default() -> ByShard<E> {
        ByShard(Vec::new())
    }
}

impl<E> ByShard<E> {
    /// Adds an entry to the group of `shard`. A group keeps the order of its entries.
    pub fn push(&mut self, shard: ShardId, entry: E) {
        match self.0.iter_mut().find(|(other, _)| *other == shard) {
            Some((_, entries)) => entries.push(entry),
            None => self.0.push((shard, vec![entry])),
        }
    }

    /// The number of shards that have entries.
    pub fn shards(&self) -> usize {
        self.0.len()
    }

    /// Each shard with its entries.
    pub fn into_groups(self) -> impl Iterator<Item = (ShardId, Vec<E>)> {
        self.0.into_iter()
    }
}

#[derive(Debug)]
struct FanOutRequest<T> {
    request: T,
    open_parts: usize,
    deadline: Option<Instant>,
}

/// The requests of one kind that wait for their parts.
#[derive(Debug)]
pub struct FanOutRequests<K: Key, T> {
    gathers: Slab<K, FanOutRequest<T>>,
    /// No request is overdue before this time. The request that set it may be gone.
    search_at: Option<Instant>,
}

impl<K: Key, T> Default for FanOutRequests<K, T> {
    fn default() -> FanOutRequests<K, T> {
        FanOutRequests { gathers: Slab::default(), search_at: None }
    }
}

impl<K: Key, T> FanOutRequests<K, T> {
    /// The key that the next [`FanOutRequests::insert`] returns.
    pub fn next_key(&mut self) -> K {
        next_key(&mut self.gathers)
    }

    /// Stores a request that has no open parts and no deadline yet.
    pub fn insert(&mut self, request: T) -> K {
        self.gathers.insert(FanOutRequest { request, open_parts: 0, deadline: None })
    }

    /// Adds `count` open parts to a request.
    pub fn add_parts(&mut self, key: K, count: usize) {
        if let Some(gather) = self.gathers.get_mut(key) {
            gather.open_parts += count;
        }
    }

    /// Sets the time until which a request waits for its open parts. The deadline is forgotten when
    /// the last of them is done.
    pub fn set_deadline(&mut self, key: K, deadline: Instant) {
        let Some(gather) = self.gathers.get_mut(key) else { return };
        gather.deadline = Some(deadline);
        self.search_at = Some(self.search_at.map_or(deadline, |at| at.min(deadline)));
    }

    /// Counts one part as done. Returns whether it was the last open part of a stored request.
    pub fn part_done(&mut self, key: K) -> bool {
        let Some(gather) = self.gathers.get_mut(key) else { return false };
        gather.open_parts = gather.open_parts.checked_sub(1).expect("a part is done only once");
        if gather.open_parts == 0 {
            gather.deadline = None;
        }
        gather.open_parts == 0
    }

    /// The time at which [`FanOutRequests::overdue`] should be called next.
    pub fn due_at(&self) -> Option<Instant> {
        self.search_at
    }

    /// The requests whose deadline has passed. Each is reported once; the caller removes it.
    pub fn overdue(&mut self, now: Instant) -> Vec<K> {
        if self.search_at.is_none_or(|at| now < at) {
            return Vec::new();
        }
        let mut keys: Vec<K> = self.gathers.keys().collect();
        let mut earliest = None;
        keys.retain(|key| {
            let deadline = &mut self.gathers.get_mut(*key).expect("it is listed").deadline;
            let is_overdue = deadline.take_if(|at| *at <= now).is_some();
            earliest = earliest.into_iter().chain(*deadline).min();
            is_overdue
        });
        self.search_at = earliest.map(|at: Instant| at.max(now + SEARCH_INTERVAL));
        keys
    }

    /// The request, unless it was removed.
    pub fn get(&self, key: K) -> Option<&T> {
        self.gathers.get(key).map(|gather| &gather.request)
    }

    /// Mutable access to the request, unless it was removed.
    pub fn get_mut(&mut self, key: K) -> Option<&mut T> {
        self.gathers.get_mut(key).map(|gather| &mut gather.request)
    }

    /// Removes a request, with or without open parts.
    pub fn remove(&mut self, key: K) -> Option<T> {
        self.gathers.remove(key).map(|gather| gather.request)
    }

    /// The keys of the requests that satisfy `filter`.
    pub fn keys_where(&self, filter: impl Fn(&T) -> bool) -> Vec<K> {
        let keys = self.gathers.keys().take(self.gathers.len());
        keys.filter(|key| self.get(*key).is_some_and(&filter)).collect()
    }

    /// Whether no request is stored.
    pub fn is_empty(&self) -> bool {
        self.gathers.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    #[allow(clippy::disallowed_methods, reason = "there is no other way to make an Instant")]
    fn a_request_ends_with_its_last_part_or_at_its_deadline() {
        let start = Instant::now();
        let second = Duration::from_secs(1);
        let mut gathers = FanOutRequests::<crate::slab::FetchKey, _>::default();
        let [quick, slow, slower] = [1, 2, 3].map(|seconds| {
            let key = gathers.insert(());
            gathers.add_parts(key, 2);
            gathers.set_deadline(key, start + second * seconds);
            key
        });
        assert_eq!([gathers.part_done(quick), gathers.part_done(quick)], [false, true]);
        assert!(!gathers.part_done(slow));

        assert_eq!(gathers.overdue(start + second), []);
        assert_eq!(gathers.due_at(), Some(start + second * 2));
        assert_eq!(gathers.overdue(start + second * 2), [slow]);
        gathers.remove(slow);
        let successor = gathers.insert(());
        gathers.add_parts(successor, 1);
        assert!(!gathers.part_done(slow), "a late part is ignored");
        assert!(gathers.part_done(successor));

        assert_eq!(gathers.overdue(start + second * 9), [slower]);
        assert_eq!(gathers.due_at(), None);
    }
}
