//! Seeded simulation of classic groups. Members join, die, stall and come back, and producers
//! commit offsets in transactions. The coordinator crashes, and its log keeps the durable records.
//!
//! One seed decides everything. `RINGLOG_SEED=n cargo test -p ringlog-machines group::tests::sim`
//! replays one, `RINGLOG_SEEDS=n` sets how many are run. What must hold:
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

use std::panic::{AssertUnwindSafe, catch_unwind};

use world::{Tally, World};

/// The number of seeds that a plain `cargo test` runs.
const SEEDS_DEFAULT: u64 = 300;

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

fn run(seed: u64) -> Result<Tally, String> {
    catch_unwind(AssertUnwindSafe(|| World::run(seed))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}

#[test]
fn seeds() {
    let seeds = match number("RINGLOG_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGLOG_SEEDS").unwrap_or(SEEDS_DEFAULT),
    };
    let single = seeds.end - seeds.start == 1;
    let (mut total, mut failed) = (Tally::default(), Vec::new());
    for seed in seeds {
        match run(seed) {
            Ok(figures) => total.add(&figures),
            Err(error) => {
                println!(
                    "FAILED {error}   replay: RINGLOG_SEED={seed} \
                     cargo test -p ringlog group::tests::sim::seeds"
                );
                failed.push(seed);
                if failed.len() >= 20 {
                    break;
                }
            }
        }
    }
    eprintln!("{total:?}");
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
    let Tally { parts, commits, transactions, crashes, fenced, deleted, .. } = total;
    let all = [parts, commits, transactions, crashes, fenced, deleted];
    assert!(single || all.iter().all(|count| *count > 0), "something never happens: {total:?}");
}

/// The same seed gives the same run.
#[test]
fn runs_replay() {
    for seed in 0..5 {
        assert_eq!(run(seed), run(seed));
    }
}
