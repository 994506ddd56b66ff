//! Throttles the writes of idle logs, so that many low-rate logs issue a few large writes instead
//! of many small ones.
//!
//! A direct write costs the same for one request or ten, and a disk's queue is limited. So only a
//! few idle logs may start writing at once; the others accumulate requests for one group commit. A
//! log that is already writing is not throttled. `perf/DECISIONS.md` has the figures.
//!
//! With `durability=memory` no request waits for a write, so such a log writes periodically instead
//! of delaying each response with a write.
//!
//! Invariant: a waiting log is always resumed, by the completion of a throttled write or by a
//! timer.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use ringlog_machines::slab::Key;
use ringlog_storage::Durability;

use crate::config::Io;
use crate::node::context::Context;

/// How many idle logs may start writing at once.
const TURNS: usize = 16;

/// How long a log with `durability=memory` accumulates data before it writes.
const GATHER: Duration = Duration::from_millis(1);

/// Admission control for the writes of idle logs.
#[derive(Debug, Default)]
pub struct WriteThrottle {
    in_flight: usize,
    /// In the order in which they came, each once; some may be gone.
    waiting: VecDeque<Key>,
    /// The logs with `durability=memory`, and when each writes next.
    gathering: VecDeque<(Instant, Key)>,
}

impl WriteThrottle {
    /// Records that an idle log has started a direct write.
    pub fn begun(&mut self) {
        self.in_flight += 1;
    }

    /// Records the completion of a throttled write.
    pub fn ended(&mut self) {
        self.in_flight -= 1;
    }

    /// The log whose turn it is.
    pub fn next(&mut self, now: Instant) -> Option<Key> {
        if self.resumes_at().is_some_and(|at| at <= now) {
            return self.gathering.pop_front().map(|(_, slot)| slot);
        }
        if self.in_flight < TURNS { self.waiting.pop_front() } else { None }
    }

    /// When the next log writes, if it is time that it waits for.
    pub fn resumes_at(&self) -> Option<Instant> {
        self.gathering.front().map(|(at, _)| *at)
    }

    fn is_free(&self) -> bool {
        self.in_flight < TURNS && self.waiting.is_empty()
    }

    /// Whether the log has to wait for its turn; if so it is remembered until then.
    pub fn must_wait(&mut self, cx: &mut Context<'_>, slot: Key) -> bool {
        let Some(hosted) = cx.logs.get_mut(slot) else { return false };
        if hosted.waits_to_write {
            return true;
        }
        let log = &hosted.partition.log;
        let is_awaited = log.config().durability != Durability::Memory || cx.world.stopping;
        if log.ops_in_flight() > 0 || (is_awaited && self.is_free()) {
            return false;
        }
        let is_fast = cx.disk.rates.is_fast(&mut hosted.write_rate, cx.core.now());
        if !is_awaited && !is_fast {
            hosted.waits_to_write = true;
            self.gathering.push_back((cx.core.now() + GATHER, slot));
            return true;
        }
        // Buffered writes do not occupy the disk, so they are not throttled.
        let is_direct = match cx.shared.config.io {
            Io::Auto => is_fast,
            Io::Direct => true,
            Io::Buffered => false,
        };
        if !is_direct || self.is_free() {
            return false;
        }
        hosted.waits_to_write = true;
        self.waiting.push_back(slot);
        true
    }
}

#[cfg(test)]
#[allow(clippy::disallowed_methods, reason = "any moment will do")]
mod tests {
    use super::*;

    #[test]
    fn the_first_of_those_who_wait_goes_when_a_write_has_ended() {
        let (mut turns, now) = (WriteThrottle::default(), Instant::now());
        for _ in 0..TURNS {
            assert!(turns.is_free());
            turns.begun();
        }
        assert!(!turns.is_free());
        let [first, second] = [1, 2].map(Key::from_u64);
        turns.waiting.extend([first, second]);
        assert_eq!(turns.next(now), None);
        turns.ended();
        assert!(!turns.is_free(), "nobody overtakes those who wait");
        assert_eq!(turns.next(now), Some(first));
        turns.begun();
        assert_eq!(turns.next(now), None);
        turns.ended();
        assert_eq!(turns.next(now), Some(second));
        assert!(turns.is_free());
    }

    #[test]
    fn who_gathers_writes_when_its_time_has_come_whoever_else_writes() {
        let (mut turns, now) = (WriteThrottle::default(), Instant::now());
        for _ in 0..TURNS {
            turns.begun();
        }
        let (slot, at) = (Key::from_u64(1), now + GATHER);
        turns.gathering.push_back((at, slot));
        assert_eq!((turns.next(now), turns.resumes_at()), (None, Some(at)));
        assert_eq!((turns.next(at), turns.resumes_at()), (Some(slot), None));
    }
}
