//! Seeded simulation of transactional producers and their coordinator.
//!
//! ```text
//! producers   instances of a few transactional ids: they crash, stall, retry, lose replies
//! world       the coordinator over a log that loses its unflushed tail, requests in any order
//! partitions  the partition leaders: they verify, append and write markers by Kafka's epoch rules
//! checks      crashes, and the invariants
//! settling    a simulation of its own, in which logs lose acknowledged records
//! ```
//!
//! Invariants: all partitions of a transaction get the same decision, once. An acknowledged commit
//! is committed. Once a new producer instance has its response, no older instance can change
//! anything. Replaying the log, whole or compacted, gives the live state. Every request is answered
//! exactly once.

mod checks;
mod partitions;
mod producers;
mod settling;
mod world;

use ringlog_simulation::seeds;
use world::{Tally, World};

/// With this many seeds, every kind of event must occur often.
const SEEDS_FOR_COVERAGE: u64 = 300;

fn run(seed: u64) -> Tally {
    World::new(seed).run()
}

#[test]
fn seeds() {
    let chosen = seeds::chosen(15);
    let mut total = Tally::default();
    seeds::run(chosen.clone(), |seed| total.add(&run(seed)));
    println!("{total:?}");
    if chosen.end - chosen.start >= SEEDS_FOR_COVERAGE {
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
