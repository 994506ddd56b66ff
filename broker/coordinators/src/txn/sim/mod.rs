//! Seeded simulation of transactional producers and their coordinator.
//!
//! ```text
//! producers   instances of a few transactional ids: they crash, stall, retry, lose replies
//! world       the coordinator over a log that loses its unflushed tail, requests in any order
//! partitions  the partition leaders: they verify, append and write markers by Kafka's epoch rules
//! checks      crashes, and the invariants
//! ```
//!
//! Invariants: all partitions of a transaction get the same decision, once. An acknowledged commit
//! is committed. Once a new producer instance has its response, no older instance can change
//! anything. Replaying the log, whole or compacted, gives the live state. Every request is answered
//! exactly once.
//!
//! `RINGLOG_SEED=n cargo test -p ringlog-machines --lib txn::sim` replays one, `RINGLOG_SEEDS=n`
//! sets how many run.

mod checks;
mod partitions;
mod producers;
mod world;

use std::panic::{AssertUnwindSafe, catch_unwind};

use world::{Tally, World};

/// The number of seeds that a plain `cargo test` runs.
const SEEDS_DEFAULT: u64 = 300;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run(seed: u64) -> Result<Tally, String> {
    catch_unwind(AssertUnwindSafe(|| World::new(seed).run())).map_err(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned())).unwrap_or_default()
    })
}

#[test]
fn seeds() {
    let seeds = match number("RINGLOG_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGLOG_SEEDS").unwrap_or(SEEDS_DEFAULT),
    };
    let runs = seeds.end - seeds.start;
    let mut total = Tally::default();
    let mut failed = Vec::new();
    for seed in seeds {
        match run(seed) {
            Ok(figures) => total.add(&figures),
            Err(error) => {
                println!(
                    "FAILED {error}   replay: RINGLOG_SEED={seed} \
                     cargo test -p ringlog --lib txn::sim"
                );
                failed.push(seed);
                if failed.len() >= 10 {
                    break;
                }
            }
        }
    }
    println!("{runs} runs: {total:?}");
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    if runs >= SEEDS_DEFAULT {
        total.assert_everything_happened();
    }
}

/// The same seed gives the same run.
#[test]
fn runs_replay() {
    for seed in 0..5 {
        assert_eq!(format!("{:?}", run(seed)), format!("{:?}", run(seed)), "seed {seed}");
    }
}
