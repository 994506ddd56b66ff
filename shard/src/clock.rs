//! A shard's clocks. They are read once per turn, so all work of a turn sees the same time.

use std::time::Instant;

use crate::seam::{self, simulated};

/// If the wall clock is this many milliseconds (1 hour) ahead of the steady clock, the shard checks
/// whether the machine was suspended. Without that check, timestamps from the steady clock would
/// look too old to the next process.
const SUSPEND_CHECK_MS: i64 = 3_600_000;

/// The time at the start of the current turn.
pub(crate) struct Clock {
    pub(crate) now: Instant,
    /// Milliseconds since 1970.
    pub(crate) wall_ms: i64,
    started: Instant,
    /// The wall-clock time at `started`, plus the suspensions noticed since.
    origin_ms: i64,
    /// The result of [`suspended_ms`] that `origin_ms` accounts for.
    suspended_ms: i64,
}

impl Clock {
    pub(crate) fn new() -> Clock {
        let now = seam::now();
        let wall_ms = seam::wall_ms();
        Clock { now, wall_ms, started: now, origin_ms: wall_ms, suspended_ms: suspended_ms() }
    }

    /// Reads the system's clocks.
    pub(crate) fn tick(&mut self) {
        self.now = seam::now();
        self.wall_ms = seam::wall_ms();
        if self.wall_ms - self.steady_ms() >= SUSPEND_CHECK_MS {
            let total_ms = suspended_ms();
            self.origin_ms += total_ms - std::mem::replace(&mut self.suspended_ms, total_ms);
        }
    }

    /// Milliseconds since 1970, unaffected by changes to the wall clock after the start.
    pub(crate) fn steady_ms(&self) -> i64 {
        self.origin_ms + self.now.duration_since(self.started).as_millis() as i64
    }
}

/// How long the machine has been suspended since it booted, in milliseconds.
fn suspended_ms() -> i64 {
    use rustix::time::{ClockId, clock_gettime};
    simulated!(0);
    let ms = |clock| {
        let now = clock_gettime(clock);
        now.tv_sec * 1000 + now.tv_nsec / 1_000_000
    };
    ms(ClockId::Boottime) - ms(ClockId::Monotonic)
}
