//! What the logs of a shard know of idempotent producers has a budget, and what they do about it
//! once a minute is spread over time: expiry, and the snapshots that go with recovery points.
//!
//! Invariant: after each turn the tables of all logs together are within the budget. Only producers
//! with an open transaction may go beyond it, and these are bounded by their coordinators' memory.

use std::collections::VecDeque;

use ringlog_machines::slab::Key;
use ringlog_storage::producer::PRODUCER_BYTES;

use super::{ShardCore, Shell, TICK};
use crate::config::Config;
use crate::metrics::snapshot::MemoryUse;

/// Producers that are looked at in one turn, so that none takes much longer than another.
const LOOKS_PER_TURN: usize = 1024;
/// Snapshots that are being taken at a time: each is a copy of its log's producers.
const SNAPSHOTS_MAX: usize = 4;
/// The share of its producers that a log gives up at a time, so that making room costs little for
/// each.
const EVICTED_SHARE: usize = 16;

/// See the module's head.
#[derive(Debug, Default)]
pub(super) struct Producers {
    /// Producers that the shard's logs know, as each was counted last.
    count: usize,
    /// How many forgotten ones the log has told.
    evicted_told: u64,
    /// Logs to make room next, in rotation.
    to_evict: VecDeque<Key>,
    /// Logs whose recovery point moves in this interval.
    due: VecDeque<Key>,
    /// How many of them may begin before the next tick.
    due_now: usize,
    /// Logs that are taking a snapshot of many producers.
    encoding: Vec<Key>,
}

impl Producers {
    /// What they take of the shard's memory.
    pub fn memory(&self, config: &Config) -> MemoryUse {
        let bytes = |count: usize| (count * PRODUCER_BYTES) as u64;
        let (used, budget) = (bytes(self.count), bytes(config.producers_per_shard()));
        MemoryUse { name: "producers", used, budget }
    }

    /// A log is gone that was counted with so many.
    pub fn uncount(&mut self, count: usize) {
        self.count -= count;
    }

    /// Whether the next turn has something to do here.
    pub fn is_busy(&self) -> bool {
        !self.encoding.is_empty() || (self.due_now > 0 && !self.due.is_empty())
    }
}

impl Shell {
    /// Counts a log's producers after something was done with it.
    pub(super) fn count_producers(&mut self, slot: Key) {
        let Some(hosted) = self.logs.get_mut(slot) else { return };
        let log = &mut hosted.partition.log;
        self.counters.producers_evicted += log.take_evicted_producers();
        let count = log.producers().count();
        self.producers.count += count;
        self.producers.count -= std::mem::replace(&mut hosted.producers_counted, count);
    }

    /// A log that takes a snapshot goes on with it in the next turn.
    pub(super) fn note_encoding(&mut self, slot: Key) {
        let is_encoding =
            self.logs.get(slot).is_some_and(|hosted| hosted.partition.log.is_taking_snapshot());
        if is_encoding && !self.producers.encoding.contains(&slot) {
            self.producers.encoding.push(slot);
        }
    }

    /// Evicts the longest silent producers of the largest tables until the budget holds.
    pub(super) fn evict_producers(&mut self) {
        let budget = self.shared.config.producers_per_shard();
        let mut before_round = usize::MAX;
        while self.producers.count > budget {
            let Some(slot) = self.producers.to_evict.pop_front() else {
                if self.producers.count >= before_round {
                    return;
                }
                before_round = self.producers.count;
                let known = self.logs.keys().filter(|slot| {
                    self.logs.get(*slot).is_some_and(|hosted| hosted.producers_counted > 0)
                });
                self.producers.to_evict = known.collect();
                continue;
            };
            let mean = self.producers.count / self.logs.len().max(1);
            let Some(hosted) = self.logs.get_mut(slot) else { continue };
            let count = hosted.producers_counted;
            if count >= mean {
                hosted.partition.log.evict_producers(count.div_ceil(EVICTED_SHARE));
            }
            self.count_producers(slot);
        }
    }

    /// Every log's recovery point is to move up, one after the other during half of the interval:
    /// each costs a flush, and all at once would hold up whoever writes.
    pub(super) fn begin_checkpoints(&mut self) {
        let evicted = self.counters.producers_evicted;
        let forgotten = evicted - std::mem::replace(&mut self.producers.evicted_told, evicted);
        if forgotten > 0 {
            tracing::warn!(
                forgotten,
                "there is no memory for so many idempotent producers: the longest silent ones are \
                 forgotten, and a batch that one of them sends again is appended twice; raise \
                 --memory"
            );
        }
        self.producers.due = self.logs.keys().collect();
    }

    /// Lets the next logs begin, once a tick.
    pub(super) fn schedule_checkpoints(&mut self, interval_ms: i64) {
        let ticks = (interval_ms / 2 / TICK.as_millis() as i64).max(1) as usize;
        self.producers.due_now = self.logs.len().div_ceil(ticks);
    }

    /// Once a turn: goes on with what is spread over turns.
    pub(super) fn tend_producers(&mut self, core: &mut ShardCore) {
        let logs = &self.logs;
        let is_encoding = |slot: &Key| {
            logs.get(*slot).is_some_and(|hosted| hosted.partition.log.is_taking_snapshot())
        };
        self.producers.encoding.retain(is_encoding);
        for at in 0..self.producers.encoding.len() {
            self.touch(self.producers.encoding[at]);
        }
        let now_ms = core.wall_ms();
        let mut looks = LOOKS_PER_TURN;
        while looks > 0
            && self.producers.due_now > 0
            && self.producers.encoding.len() < SNAPSHOTS_MAX
            && let Some(slot) = self.producers.due.pop_front()
        {
            let Some(hosted) = self.logs.get_mut(slot) else { continue };
            let log = &mut hosted.partition.log;
            let is_through = log.expire_producers(now_ms, looks);
            looks = looks.saturating_sub(1 + log.producers().count());
            if !is_through {
                self.producers.due.push_front(slot);
                break;
            }
            log.checkpoint();
            self.producers.due_now -= 1;
            self.touch(slot);
        }
    }
}
