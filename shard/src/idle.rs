//! What a shard does when a turn found nothing: look for work for a while, then sleep in its ring.
//!
//! Looking spares the two context switches of a sleep, and costs its whole time where nothing
//! comes. So a shard looks while most of its looks find work, and else tries it now and then.
//!
//! Invariant: an idle shard sleeps in the kernel and costs nothing.

use std::io;
use std::time::{Duration, Instant};

use crate::service::Service;
use crate::turn::Shard;
use crate::uring::Wait;

/// Looks at the clock once in so many spins.
const SPINS_PER_LOOK: u32 = 32;
/// While looking does not pay, one rest in so many begins with a look, to see whether it does now.
const RESTS_PER_TRIAL: u32 = 32;
/// A look in vain costs twice what a sleep does, and more: so much more than half must find work.
const FOUND: i32 = 1;
const IN_VAIN: i32 = -2;
/// How much of the past counts.
const WORTH_MAX: i32 = 8;

/// How worthwhile looking was lately.
#[derive(Debug, Default)]
pub(crate) struct Looks {
    /// Above 0 it pays.
    worth: i32,
    /// Rests since the last look.
    rests: u32,
}

impl Looks {
    /// Whether this rest begins with a look.
    fn is_due(&mut self) -> bool {
        self.rests += 1;
        self.worth > 0 || self.rests >= RESTS_PER_TRIAL
    }

    fn note(&mut self, found: bool) {
        self.worth = (self.worth + if found { FOUND } else { IN_VAIN }).clamp(0, WORTH_MAX);
        self.rests = 0;
    }
}

/// Returns when there is work, or may be.
pub(crate) fn rest<S: Service>(shard: &mut Shard<S>, looks: &mut Looks) -> io::Result<()> {
    let limit = shard.spin();
    if !limit.is_zero() && looks.is_due() {
        let found = look(shard, limit);
        looks.note(found);
        if found {
            return Ok(());
        }
    }
    sleep(shard)
}

/// Looks for work until `limit` has passed. `true`: there is some.
fn look<S: Service>(shard: &mut Shard<S>, mut limit: Duration) -> bool {
    if let Some(patience) = shard.patience() {
        limit = limit.min(patience);
    }
    let begun = Instant::now();
    loop {
        for _ in 0..SPINS_PER_LOOK {
            if shard.has_work() {
                return true;
            }
            std::hint::spin_loop();
        }
        if begun.elapsed() >= limit {
            return false;
        }
    }
}

fn sleep<S: Service>(shard: &mut Shard<S>) -> io::Result<()> {
    if !shard.fall_asleep() {
        return Ok(());
    }
    let wait = shard.patience().map_or(Wait::Forever, Wait::AtMost);
    let slept = shard.core.ring.kernel().submit(wait);
    shard.wake_up();
    slept
}

#[cfg(test)]
mod tests {
    use super::*;

    /// How many of `rests` begin with a look, when `found` says which looks find something.
    fn looks_in(looks: &mut Looks, rests: u32, found: impl Fn(u32) -> bool) -> u32 {
        let mut count = 0;
        for _ in 0..rests {
            if looks.is_due() {
                looks.note(found(count));
                count += 1;
            }
        }
        count
    }

    #[test]
    fn looks_are_rare_unless_most_find_something() {
        let mut looks = Looks::default();
        assert_eq!(looks_in(&mut looks, 3200, |_| false), 100);
        let count = looks_in(&mut looks, 3200, |look| look % 2 == 0);
        assert!((100..=250).contains(&count), "half are not enough: {count}");
    }

    #[test]
    fn one_find_brings_them_back() {
        let mut looks = Looks::default();
        looks_in(&mut looks, 1000, |_| false);
        let count = looks_in(&mut looks, 1000, |_| true);
        assert!(count >= 1000 - RESTS_PER_TRIAL, "{count}");
        let count = looks_in(&mut looks, 1000, |look| look % 8 != 0);
        assert!(count > 900, "a few in vain do not matter: {count}");
    }
}
