//! Whole nodes under one seed: the production broker, from `serve::start` to its clean stop, on the
//! simulated machines of `ringlog_shard::sim`, tested as a black box over the Kafka protocol.
//!
//! The simulators of the log, of groups and of transactions go deep into one state machine each.
//! This one tests what lies between them: produce → acknowledge → read, image → logs, and
//! coordinators → markers.
//!
//! A seed decides the nodes and their settings (`node`), what the `clients` do for a simulated
//! minute, and the `faults` meanwhile. Then the faults end, the node must serve again, and all that
//! the clients saw (`history`) is checked against the `invariants`.
//!
//! ```text
//! cargo test --test sim                                  a sample of seeds
//! RINGLOG_SEEDS=10000 cargo test --test sim seeds        so many, from RINGLOG_FIRST_SEED or 0
//! RINGLOG_SEED=17 cargo test --test sim seeds            replays one
//! RINGLOG_LOG=debug RINGLOG_SEED=17 cargo test …         with log lines; `trace` adds the disk
//! cargo test --test sim planted -- --ignored --nocapture finds each planted bug
//! ```
//!
//! The planted bugs (`broker/src/planted.rs`) stand in the production code, and one is switched on
//! at a time. Each must fail one of 500 seeds that passes without it.
//!
//! Not covered: group membership, compression, memory pressure, and topics whose durability differs
//! from their node's. Several nodes share the thread and the network, but are no cluster.
//!
//! The broker stays deterministic as long as it takes time, randomness, files and threads from the
//! shard crate, and never acts in the iteration order of a `std` hash map.

mod clients;
mod faults;
mod history;
mod invariants;
mod node;

use std::ops::Range;
use std::rc::Rc;
use std::time::Duration;

use ringlog_broker::planted::Bug;
use ringlog_shard::sim::{self, Trace};
use tracing_subscriber::fmt::format::Writer;

use node::Node;

/// Seeds of a plain `cargo test`.
const SEEDS_DEFAULT: u64 = 50;
/// A planted bug must be found within so many seeds.
const SEEDS_PLANTED_MAX: u64 = 500;
/// For how long clients work and faults are injected.
const FAULTY_SPAN: Duration = Duration::from_secs(60);
/// Failed seeds after which a run gives up.
const FAILURES_MAX: usize = 20;

/// Runs one seed. The error is the message of a violated invariant or of any other panic.
fn simulate(seed: u64, bug: Option<Bug>) -> Result<Trace, String> {
    let main = async move {
        if let Some(bug) = bug {
            sim::plant(bug as u32);
        }
        let count = if sim::random().percent(5) { sim::random().range(2..4) } else { 1 };
        let nodes: Vec<_> = (0..count).map(|_| Rc::new(Node::draw())).collect();
        nodes.iter().for_each(|node| sim::spawn(exercise(node.clone())));
        // Every task holds its node until it ends.
        while nodes.iter().any(|node| Rc::strong_count(node) > 1) {
            sim::sleep(Duration::from_secs(1)).await;
        }
        nodes.iter().for_each(|node| invariants::check(&node.history.borrow()));
    };
    let run = std::panic::AssertUnwindSafe(|| sim::run(seed, main));
    std::panic::catch_unwind(run).map_err(|panic| {
        let literal = panic.downcast_ref::<&str>().map(|text| text.to_string());
        literal.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default()
    })
}

async fn exercise(node: Rc<Node>) {
    clients::spawn_all(&node);
    faults::inject(&node).await;
    invariants::liveness::check(&node).await;
}

fn number_from(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok()?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}: expected a number, found {text:?}")))
}

/// The seeds that the environment asks for, or one in `divisor` of them.
fn chosen_seeds(divisor: u64) -> Range<u64> {
    if let Ok(filter) = std::env::var("RINGLOG_LOG") {
        let time: fn(&mut Writer<'_>) -> _ = |out| write!(out, "{:.6?}", sim::elapsed());
        let lines = tracing_subscriber::fmt().with_env_filter(filter).with_timer(time);
        // Another test may have installed it already.
        let _ = lines.with_ansi(false).try_init();
    }
    let first = number_from("RINGLOG_FIRST_SEED").unwrap_or(0);
    let count = number_from("RINGLOG_SEEDS").unwrap_or(SEEDS_DEFAULT).div_ceil(divisor);
    number_from("RINGLOG_SEED").map_or(first..first + count, |seed| seed..seed + 1)
}

fn replay_line(seed: u64, test: &str) -> String {
    format!("replay: RINGLOG_SEED={seed} cargo test --test sim {test}")
}

#[test]
fn seeds_violate_no_invariant() {
    let failure = |seed| {
        let why = simulate(seed, None).err()?;
        // With `--nocapture` a long run shows it at once.
        eprintln!("{}", replay_line(seed, "seeds"));
        Some(format!("FAILED {why}   {}", replay_line(seed, "seeds")))
    };
    let failures: Vec<_> = chosen_seeds(1).filter_map(failure).take(FAILURES_MAX).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    let mut previous = None;
    for seed in chosen_seeds(5) {
        let trace = simulate(seed, None);
        assert_eq!(trace, simulate(seed, None), "{}", replay_line(seed, "same_trace"));
        assert_ne!(previous.replace(trace.clone()), Some(trace), "another seed, another trace");
    }
}

#[test]
#[ignore = "takes hundreds of seeds; CI runs it"]
fn planted_bugs_are_found() {
    let (first, mut missed) = (chosen_seeds(1).start, Vec::new());
    for &bug in Bug::ALL {
        let failure = |seed| Some((seed, simulate(seed, Some(bug)).err()?));
        let Some((seed, why)) = (first..first + SEEDS_PLANTED_MAX).find_map(failure) else {
            missed.push(bug);
            continue;
        };
        assert!(simulate(seed, None).is_ok(), "it fails anyway: {}", replay_line(seed, "seeds"));
        println!("{bug:?} is found by seed {seed}: {why}");
    }
    assert!(missed.is_empty(), "not found within {SEEDS_PLANTED_MAX} seeds: {missed:?}");
}
