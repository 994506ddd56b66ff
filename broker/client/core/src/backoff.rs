//! The pauses between attempts.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::time::Duration;

/// A pause is shortened at random by up to this part, so that clients which have failed together
/// do not return together. Kafka's clients use the same part.
const JITTER: f64 = 0.2;

/// A pause that doubles with each failure.
#[derive(Clone, Copy, Debug)]
pub struct Backoff {
    /// The pause after the first failure.
    pub first: Duration,
    /// The longest pause.
    pub longest: Duration,
}

impl Backoff {
    /// The pause after a failure that has followed `earlier_failures` others.
    pub fn after(self, earlier_failures: u32) -> Duration {
        self.first.saturating_mul(2u32.saturating_pow(earlier_failures)).min(self.longest)
    }
}

/// The failures of one thing since it has last succeeded.
#[derive(Debug)]
pub struct Retries {
    backoff: Backoff,
    failures: u32,
    random: fastrand::Rng,
}

impl Retries {
    /// The jitter follows from `client`, which should tell this client from the others. It takes no
    /// other randomness, so a simulation can be replayed.
    pub fn new(backoff: Backoff, client: impl Hash) -> Retries {
        let mut hasher = DefaultHasher::new();
        client.hash(&mut hasher);
        Retries { backoff, failures: 0, random: fastrand::Rng::with_seed(hasher.finish()) }
    }

    /// Counts a failure, and returns the pause before the next attempt.
    pub fn failed(&mut self) -> Duration {
        let pause = self.backoff.after(self.failures);
        self.failures = self.failures.saturating_add(1);
        pause.mul_f64(1.0 - JITTER * self.random.f64())
    }

    /// The next failure is the first again.
    pub fn succeeded(&mut self) {
        self.failures = 0;
    }

    /// The number of failures since the last success.
    pub fn failures(&self) -> u32 {
        self.failures
    }
}
