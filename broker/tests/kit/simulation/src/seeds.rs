//! Selects and runs the seeds of a test.
//!
//! By default a test runs only as many seeds as take about two seconds. The environment can ask for
//! others:
//!
//! - `RINGLOG_SEEDS=n` runs `n` seeds, beginning with `RINGLOG_FIRST_SEED` or 0.
//! - `RINGLOG_SEED=n` replays one seed.

use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};

/// A test stops after this many failed seeds.
const FAILURES_MAX: usize = 5;

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}: expected a number, found {text:?}")))
}

/// The seed of a test that runs only one.
pub fn single() -> u64 {
    number("RINGLOG_SEED").unwrap_or(0)
}

/// The seeds that the environment selects, or else `default` seeds.
pub fn chosen(default: u64) -> Range<u64> {
    fraction(default, 1)
}

/// Like [`chosen`], for a test whose seeds are so costly that it divides `RINGLOG_SEEDS`.
pub fn fraction(default: u64, divisor: u64) -> Range<u64> {
    let first = number("RINGLOG_FIRST_SEED").unwrap_or(0);
    let count = number("RINGLOG_SEEDS").map_or(default, |count| count.div_ceil(divisor));
    number("RINGLOG_SEED").map_or(first..first + count, |seed| seed..seed + 1)
}

/// Calls `simulate` with each seed.
///
/// # Panics
/// If `simulate` has panicked. The message names the seeds.
pub fn run(seeds: impl Iterator<Item = u64>, mut simulate: impl FnMut(u64)) {
    let failed: Vec<u64> = seeds
        .filter(|seed| catch_unwind(AssertUnwindSafe(|| simulate(*seed))).is_err())
        .inspect(|seed| eprintln!("To replay this failure, run the test with RINGLOG_SEED={seed}"))
        .take(FAILURES_MAX)
        .collect();
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}
