//! Read-ahead: while one range of a log is sent to a lagging consumer, the disk reads the next.
//!
//! A consumer counts as sequential when its cold read begins where another ended. One range is
//! prefetched for each, which overlaps disk and network time.
//!
//! Invariants: unclaimed data is freed within two seconds, and immediately under memory pressure.
//! Read-ahead uses at most a fixed share of the pool.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ringlog_machines::slab::{Key, Slab};
use ringlog_shard::buf::Slice;
use ringlog_storage::DiskPlan;

use crate::node::disk::read::ColdRead;

/// Prefetched data that no fetch has claimed yet may use 1/8 of the pool.
pub const AHEAD_SHARE: usize = 8;
/// How many end offsets of cold reads are remembered. This limits how many lagging consumers get
/// read-ahead at the same time.
const ENDS_MAX: usize = 64;
/// How long prefetched data is kept if no fetch claims it.
const UNCLAIMED_MAX: Duration = Duration::from_secs(1);

/// The read-ahead state of one shard.
#[derive(Debug, Default)]
pub struct ReadAhead {
    /// Where the latest cold reads ended: log and next offset.
    ends: VecDeque<(Key, i64)>,
    pub prefetches: Slab<Prefetch>,
}

/// One read that was issued ahead.
#[derive(Debug)]
pub struct Prefetch {
    pub slot: Key,
    pub plan: DiskPlan,
    /// The bytes of pool memory that the prefetch uses.
    pub memory_bytes: usize,
    pub state: State,
}

#[derive(Debug)]
pub enum State {
    /// The read is in flight, possibly with a request waiting for it.
    Reading(Option<ColdRead>),
    Read(Slice, Instant),
}

impl ReadAhead {
    /// A cold read of a log from `from` on ended at `next`. Says whether it began where another
    /// one had ended.
    pub fn note_end(&mut self, slot: Key, from: i64, next: i64) -> bool {
        let before = self.ends.iter().position(|end| *end == (slot, from));
        if let Some(at) = before {
            self.ends.remove(at);
        }
        if self.ends.len() == ENDS_MAX {
            self.ends.pop_front();
        }
        self.ends.push_back((slot, next));
        before.is_some()
    }

    pub fn find(&self, slot: Key, plan: &DiskPlan) -> Option<Key> {
        self.prefetches.keys().find(|key| {
            let part = self.prefetches.get(*key).expect("it is listed");
            let (ours, theirs) = (&part.plan, plan);
            part.slot == slot
                && (ours.file, ours.at, ours.skip) == (theirs.file, theirs.at, theirs.skip)
        })
    }

    pub fn memory_bytes(&self) -> usize {
        let bytes = |key| self.prefetches.get(key).map_or(0, |part| part.memory_bytes);
        self.prefetches.keys().map(bytes).sum()
    }

    fn drop_read(&mut self, is_dropped: impl Fn(Instant) -> bool) {
        let keys: Vec<Key> = self.prefetches.keys().collect();
        for key in keys {
            let part = self.prefetches.get(key).expect("it is listed");
            if matches!(part.state, State::Read(_, since) if is_dropped(since)) {
                self.prefetches.remove(key);
            }
        }
    }

    /// Frees unclaimed prefetches. Call it once a second.
    pub fn expire(&mut self, now: Instant) {
        self.drop_read(|since| now >= since + UNCLAIMED_MAX);
    }

    /// Frees all prefetches that no request is waiting for.
    pub fn give_up(&mut self) {
        self.drop_read(|_| true);
    }
}
