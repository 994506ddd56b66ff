//! The idle policy: after a turn without work, a shard polls briefly and then sleeps in its ring.
//!
//! Polling saves the two context switches of a sleep, but wastes CPU if nothing arrives. A shard
//! therefore polls while most polls find work, and otherwise only occasionally.
//!
//! With [`ShardConfig::coalesce`](crate::ShardConfig::coalesce), the sleep begins with a pause that
//! new work does not end, like the interrupt coalescing of a network card. The shard then handles
//! several requests in one turn, and nobody has to wake it for them.
//!
//! Invariant: an idle shard sleeps in the kernel and costs nothing.

use std::io;
use std::time::{Duration, Instant};

use crate::load::ShardActivity;
use crate::reactor::ShardLimits;
use crate::service::Service;
use crate::turn::Shard;
use crate::uring::SubmitWait;

/// Spins between two readings of the clock.
const SPINS_PER_CLOCK_READ: u32 = 32;
/// While polling is off, the shard still polls once per this many idle periods, to detect a change
/// in load.
const SLEEPS_PER_TRIAL: u32 = 32;
/// The score of a successful poll (`FOUND`) and of a failed one (`MISSED`). A failed poll costs
/// over twice as much as a sleep, so well over half of the polls must succeed.
const FOUND: i32 = 1;
const MISSED: i32 = -2;
/// The bound on the score, which limits how long old polls count.
const SCORE_MAX: i32 = 8;

/// The recent success of polling.
#[derive(Debug, Default)]
pub(crate) struct PollHistory {
    /// Polling is on while this is positive.
    score: i32,
    /// Idle periods since the last poll.
    sleeps: u32,
}

impl PollHistory {
    /// Whether this idle period begins with a poll.
    fn is_due(&mut self) -> bool {
        self.sleeps += 1;
        self.score > 0 || self.sleeps >= SLEEPS_PER_TRIAL
    }

    fn note(&mut self, found: bool) {
        self.score = (self.score + if found { FOUND } else { MISSED }).clamp(0, SCORE_MAX);
        self.sleeps = 0;
    }
}

/// Polls or sleeps until there may be work.
pub(crate) fn wait_for_work<S: Service>(
    shard: &mut Shard<S>,
    polls: &mut PollHistory,
) -> io::Result<()> {
    let ShardLimits { spin, coalesce, .. } = shard.reactor.limits;
    // Unless the shard goes to sleep, its next turn begins when the poll ends, at the latest.
    shard.meter.activity = ShardActivity::Runnable(shard.reactor.now() + spin);
    if !spin.is_zero() && polls.is_due() {
        let found = poll(shard, spin)?;
        polls.note(found);
        if found {
            return Ok(());
        }
    }
    if !coalesce.is_zero() && !shard.has_work() {
        shard.meter.activity = ShardActivity::Idle;
        std::thread::sleep(cut_at_deadline(shard, coalesce));
    }
    sleep(shard)
}

/// `time`, or the time until the shard's next timer if that is shorter.
fn cut_at_deadline<S: Service>(shard: &Shard<S>, time: Duration) -> Duration {
    shard.until_next_deadline().map_or(time, |left| left.min(time))
}

/// Polls for at most `limit`; returns whether there is work.
fn poll<S: Service>(shard: &mut Shard<S>, limit: Duration) -> io::Result<bool> {
    let limit = cut_at_deadline(shard, limit);
    let begun = Instant::now();
    loop {
        for _ in 0..SPINS_PER_CLOCK_READ {
            if shard.has_work() {
                return Ok(true);
            }
            std::hint::spin_loop();
        }
        if begun.elapsed() >= limit {
            return Ok(false);
        }
        shard.reactor.ring.refresh()?;
    }
}

fn sleep<S: Service>(shard: &mut Shard<S>) -> io::Result<()> {
    if !shard.fall_asleep() {
        return Ok(());
    }
    let wait = shard.until_next_deadline().map_or(SubmitWait::Forever, SubmitWait::AtMost);
    let slept = shard.reactor.ring.wait(wait);
    shard.wake_up();
    // Only another shard can tell since when this one should have been awake.
    let bus = &shard.reactor.bus;
    let woken_at = bus.load_of(bus.me()).woken_after(shard.reactor.now());
    shard.meter.activity = woken_at.map_or(ShardActivity::Idle, ShardActivity::Runnable);
    slept
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `sleeps` idle periods begin with a poll; `found` says which polls succeed.
    fn polls_in(polls: &mut PollHistory, sleeps: u32, found: impl Fn(u32) -> bool) -> u32 {
        let mut count = 0;
        for _ in 0..sleeps {
            if polls.is_due() {
                polls.note(found(count));
                count += 1;
            }
        }
        count
    }

    #[test]
    fn looks_are_rare_unless_most_find_something() {
        let mut polls = PollHistory::default();
        assert_eq!(polls_in(&mut polls, 3200, |_| false), 100);
        let count = polls_in(&mut polls, 3200, |poll| poll % 2 == 0);
        assert!((100..=250).contains(&count), "half are not enough: {count}");
    }

    #[test]
    fn one_find_brings_them_back() {
        let mut polls = PollHistory::default();
        polls_in(&mut polls, 1000, |_| false);
        let count = polls_in(&mut polls, 1000, |_| true);
        assert!(count >= 1000 - SLEEPS_PER_TRIAL, "{count}");
        let count = polls_in(&mut polls, 1000, |poll| poll % 8 != 0);
        assert!(count > 900, "a few in vain do not matter: {count}");
    }
}
