//! Seeded simulation of classic groups. Members join, die, stall and come back, and producers
//! commit offsets in transactions. The coordinator crashes, and its log keeps the durable records.
//!
//! One seed decides everything. What must hold:
//!
//! - *one owner*: in a generation a partition has one owner;
//! - *generations grow*: a member never receives an assignment older than its last one, and a
//!   heartbeat from an earlier generation is rejected;
//! - *offsets stay*: a fetch never returns less than an acknowledged offset, unless it was deleted;
//! - *one answer*: every ticket is answered once, by the coordinator or when it is unloaded;
//! - *replay*: replaying the log, whole or compacted, reproduces the state.

mod acts;
mod member;
mod model;
mod world;

use ringlog_simulation::seeds;
use world::{Tally, World};

/// The number of seeds that a plain `cargo test` runs.
const SEEDS_DEFAULT: u64 = 20;

#[test]
fn seeds() {
    let chosen = seeds::chosen(SEEDS_DEFAULT);
    let mut total = Tally::default();
    seeds::run(chosen.clone(), |seed| total.add(&World::run(seed).unwrap()));
    println!("{total:?}");
    let is_short = chosen.end - chosen.start < SEEDS_DEFAULT;
    let Tally { parts, commits, transactions, crashes, fenced, deleted, .. } = total;
    let all = [parts, commits, transactions, crashes, fenced, deleted];
    assert!(is_short || all.iter().all(|count| *count > 0), "something never happens: {total:?}");
}

/// The same seed gives the same run.
#[test]
fn runs_replay() {
    for seed in 0..5 {
        assert_eq!(World::run(seed).unwrap(), World::run(seed).unwrap());
    }
}
