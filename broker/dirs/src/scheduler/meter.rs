//! Finds out whether a volume is the limit for one shard's records.

use std::mem::take;
use std::time::{Duration, Instant};

/// A second counts as saturated if writes have waited for this long in it.
const SATURATED_WAIT: Duration = Duration::from_millis(800);
/// A volume that writes fewer bytes in such a second is not saturated, but broken.
const WORKING_BYTES_MIN: u64 = 128 << 10;
/// It takes this many such seconds to begin a report, and as many others to end it.
const SATURATED_TICKS: u32 = 5;

#[derive(Default)]
pub(super) struct WriteMeter {
    /// How long writes have waited in the shard's queue since the last tick.
    waited: Duration,
    waiting_since: Option<Instant>,
    /// The slowest write since the last tick, and the bytes of all of them.
    slowest: Duration,
    recent_bytes: u64,
    saturated_ticks: u32,
    pub is_saturated: bool,
}

impl WriteMeter {
    /// Notes the state from `now` on.
    pub fn update(&mut self, now: Instant, is_waiting: bool) {
        self.waited += self.waiting_since.map_or(Duration::ZERO, |since| now - since);
        self.waiting_since = is_waiting.then_some(now);
    }

    /// A write has ended.
    pub fn written(&mut self, bytes: u64, took: Duration) {
        self.recent_bytes += bytes;
        self.slowest = self.slowest.max(took);
    }

    /// Once a second.
    pub fn tick(&mut self) {
        let waited = take(&mut self.waited).max(take(&mut self.slowest));
        if take(&mut self.recent_bytes) >= WORKING_BYTES_MIN && waited >= SATURATED_WAIT {
            self.saturated_ticks = SATURATED_TICKS.min(self.saturated_ticks + 1);
            self.is_saturated |= self.saturated_ticks == SATURATED_TICKS;
        } else {
            self.saturated_ticks = self.saturated_ticks.saturating_sub(1);
            self.is_saturated &= self.saturated_ticks > 0;
        }
    }
}
