//! Measures how busy a shard is, and finds the shard that should serve a new connection.
//!
//! The kernel gives a new connection to any shard's listener, by a hash. That shard passes it on to
//! the least busy one. A connection never moves after that.

use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicU32, AtomicUsize};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// The shortest time over which a shard's load is measured.
const WINDOW: Duration = Duration::from_millis(500);
/// Loads are compared in steps of this many percent, so that noise does not decide. A connection
/// that is newer than the measurement is assumed to add one step, which spreads a burst.
const STEP_PERCENT: u32 = 10;
/// A shard that needs this long to begin a turn was kept from its core. A shorter delay is the
/// usual cost of a wake-up, which a shard pays less often the more it has to do.
const STALL_MIN: Duration = Duration::from_millis(2);

/// What a shard tells the others about its load.
#[derive(Debug, Default)]
pub(crate) struct ShardLoad {
    busy_percent: AtomicU32,
    /// The shard's connections at the last measurement.
    connections: AtomicUsize,
    /// The connections that it was given since then. A stuck shard never resets this number, so it
    /// soon gets no more of them.
    recent: AtomicU32,
    /// When another shard has last woken this one.
    woken_at: Mutex<Option<Instant>>,
}

impl ShardLoad {
    pub(crate) fn busy_percent(&self) -> u32 {
        self.busy_percent.load(Relaxed)
    }

    /// The shard with the lowest rank gets the next connection.
    pub(crate) fn rank(&self) -> (u32, usize) {
        let steps = self.busy_percent() / STEP_PERCENT + self.recent.load(Relaxed);
        (steps, self.connections.load(Relaxed))
    }

    /// Counts a connection that the shard is given.
    pub(crate) fn add_connection(&self) {
        self.recent.fetch_add(1, Relaxed);
    }

    /// Another shard is waking this one.
    pub(crate) fn note_wake_up(&self, now: Instant) {
        *self.woken_at.lock().unwrap_or_else(PoisonError::into_inner) = Some(now);
    }

    /// When another shard woke this one from the sleep that began after `began`, if any did.
    pub(crate) fn woken_after(&self, began: Instant) -> Option<Instant> {
        let woken_at = *self.woken_at.lock().unwrap_or_else(PoisonError::into_inner);
        woken_at.filter(|at| *at >= began)
    }
}

/// What a shard does until its next turn.
#[derive(Clone, Copy)]
pub(crate) enum ShardActivity {
    /// The shard has nothing to do.
    Idle,
    /// The shard is in a turn that has found work, and that began at this time.
    Working(Instant),
    /// From this time on, the shard would begin a turn if it had its core.
    Runnable(Instant),
}

/// Adds up the time of a shard's busy turns. That includes the time in which the shard was blocked
/// or had no CPU, because its clients wait for that too.
pub(crate) struct LoadMeter {
    window_began: Instant,
    busy: Duration,
    pub(crate) activity: ShardActivity,
}

impl LoadMeter {
    pub(crate) fn new(now: Instant) -> LoadMeter {
        LoadMeter { window_began: now, busy: Duration::ZERO, activity: ShardActivity::Idle }
    }

    /// A turn begins. Publishes the measurement in `load` when a window has ended.
    pub(crate) fn begin_turn(&mut self, now: Instant, load: &ShardLoad, connections: usize) {
        match std::mem::replace(&mut self.activity, ShardActivity::Idle) {
            ShardActivity::Working(since) => self.busy += now - since,
            // A CPU quota or a neighbour on the core can also stop a shard between its turns.
            ShardActivity::Runnable(since) if now >= since + STALL_MIN => self.busy += now - since,
            ShardActivity::Runnable(_) | ShardActivity::Idle => {}
        }
        let span = now - self.window_began;
        if span >= WINDOW {
            load.busy_percent.store((self.busy * 100).div_duration_f32(span) as u32, Relaxed);
            load.connections.store(connections, Relaxed);
            load.recent.store(0, Relaxed);
            *self = LoadMeter::new(now);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The load of a shard that has one busy turn of `busy_ms` in a second.
    fn load(busy_ms: u64, connections: usize) -> ShardLoad {
        let start = Instant::now();
        let load = ShardLoad::default();
        let mut meter = LoadMeter::new(start);
        let turn = start + Duration::from_millis(1000 - busy_ms);
        meter.activity = ShardActivity::Working(turn);
        meter.begin_turn(start + Duration::from_secs(1), &load, connections);
        load
    }

    /// The shards that get a burst of connections.
    fn burst(loads: &[ShardLoad], count: usize) -> Vec<usize> {
        let next = |_| {
            let shard = (0..loads.len()).min_by_key(|it| loads[*it].rank()).unwrap();
            loads[shard].add_connection();
            shard
        };
        (0..count).map(next).collect()
    }

    #[test]
    fn a_long_wait_for_the_core_counts_as_busy_and_usual_wake_ups_do_not() {
        for (delay_ms, expected) in [(1, 0), (9, 90)] {
            let start = Instant::now();
            let load = ShardLoad::default();
            let mut meter = LoadMeter::new(start);
            for turn in 1..=50 {
                let now = start + Duration::from_millis(10 * turn);
                meter.activity = ShardActivity::Runnable(now - Duration::from_millis(delay_ms));
                meter.begin_turn(now, &load, 0);
            }
            assert_eq!(load.busy_percent(), expected);
        }
    }

    #[test]
    fn a_burst_begins_with_the_least_busy_shard_and_then_spreads() {
        let loads = [load(350, 1), load(20, 500)];
        assert_eq!(loads[0].busy_percent(), 35);
        assert_eq!(burst(&loads, 7), [1, 1, 1, 0, 1, 0, 1]);
    }

    #[test]
    fn of_idle_shards_the_one_with_the_fewest_connections_comes_first() {
        assert_eq!(burst(&[load(0, 9), load(40, 2), load(10, 5)], 4), [1, 2, 0, 1]);
    }
}
