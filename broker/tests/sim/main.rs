//! Deterministic simulation of whole nodes. The production broker runs on the simulated machines of
//! `ringlog_shard::sim`, and is tested as a black box over the Kafka protocol.
//!
//! The simulators of the log, of groups and of transactions each test one state machine in depth.
//! This simulation tests how those parts work together: produced records reach consumers, metadata
//! changes reach the logs, and coordinators write their markers.
//!
//! A seed decides the nodes and their settings (`node`), what the `clients` do for a simulated
//! minute, and the `faults` meanwhile. Then the faults end, the node must serve again, and all that
//! the clients saw (`history`) is checked against the `invariants`.
//!
//! ```text
//! cargo test --test sim                                  a sample of seeds
//! RINGLOG_SEEDS=10000 cargo test --test sim seeds        10,000 seeds from RINGLOG_FIRST_SEED or 0
//! RINGLOG_SEED=17 cargo test --test sim seeds            replays one seed
//! RINGLOG_LOG=debug RINGLOG_SEED=17 cargo test …         with log lines; `trace` adds the disk
//! ```
//!
//! The patches in `broker/tests/planted` are deliberate bugs, which show that the checks work.
//!
//! In each kind of simulation, every fifth seed also runs a share group (`clients::worker`). If
//! `RINGLOG_ONLY_QUEUES` is set, the other seeds are skipped.
//!
//! Not covered: classic groups, compression, memory pressure, and topics whose durability differs
//! from their node's.
//!
//! The tests named `cluster…` do the same with replicated brokers (`cluster`), and take their count
//! of seeds from `RINGLOG_CLUSTER_SEEDS`.
//!
//! The tests named `quorum…` replace the model of Kafka's controllers with Ringlog's own
//! (`quorum`). They also change the voters and run a consumer group, and take their count of seeds
//! from `RINGLOG_QUORUM_SEEDS`.
//!
//! The tests named `tier…` give both kinds of cluster a faulty bucket and tiered topics (`tier`),
//! and take their count of seeds from `RINGLOG_TIER_SEEDS`.
//!
//! The tests in `stories` and `failover` use those two kinds of cluster without randomness: each is
//! one written scenario.
//!
//! The broker stays deterministic as long as it takes time, randomness, files and threads from the
//! shard crate, and never acts in the iteration order of a `std` hash map.

mod clients;
mod cluster;
mod controller_port;
mod failover;
mod faults;
mod history;
mod invariants;
mod network;
mod node;
mod quorum;
mod stories;
mod tier;

use std::ops::Range;
use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use node::Node;
use ringlog_shard::sim::{self, Trace};
use tracing_subscriber::fmt::format::Writer;

/// How long clients run and faults are injected.
const FAULTY_SPAN: Duration = Duration::from_secs(60);
/// A run stops after this many failed seeds.
const FAILURES_MAX: usize = 20;

/// A kind of simulation: single nodes or a cluster.
struct Scenario {
    /// Its argument says whether the seed has a queue.
    main: fn(bool) -> Pin<Box<dyn Future<Output = ()>>>,
    /// The `cargo test` filter that selects the scenario's main test.
    test: &'static str,
    /// The environment variable that sets the number of seeds, and the default number.
    seeds: (&'static str, u64),
}

const NODES: Scenario = Scenario {
    main: |has_queue| Box::pin(exercise_nodes(has_queue)),
    test: "seeds",
    seeds: ("RINGLOG_SEEDS", 50),
};

const CLUSTER: Scenario = Scenario {
    main: |has_queue| Box::pin(cluster::exercise(has_queue)),
    test: "clusters",
    seeds: ("RINGLOG_CLUSTER_SEEDS", 20),
};

const QUORUM: Scenario = Scenario {
    main: |has_queue| Box::pin(quorum::exercise(has_queue)),
    test: "quorums",
    seeds: ("RINGLOG_QUORUM_SEEDS", 20),
};

const TIER: Scenario = Scenario {
    main: |has_queue| Box::pin(tier::exercise(has_queue)),
    test: "tiered_seeds",
    seeds: ("RINGLOG_TIER_SEEDS", 10),
};

/// Whether a seed also runs a share group. Only every fifth does, because that takes time.
fn has_queue(seed: u64) -> bool {
    seed % 5 == 1
}

/// Runs one seed. The error is the message of a violated invariant or of any other panic.
fn simulate(scenario: &Scenario, seed: u64) -> Result<Trace, String> {
    let main = (scenario.main)(has_queue(seed));
    let run = std::panic::AssertUnwindSafe(|| sim::run(seed, main));
    std::panic::catch_unwind(run).map_err(|panic| {
        let literal = panic.downcast_ref::<&str>().map(|text| text.to_string());
        literal.or_else(|| panic.downcast_ref().cloned()).unwrap_or_default()
    })
}

/// Runs one node, or a few independent nodes that share only the thread and the network.
async fn exercise_nodes(has_queue: bool) {
    let count = if sim::random().percent(5) { sim::random().range(2..4) } else { 1 };
    let nodes: Vec<_> = (0..count).map(|_| Rc::new(Node::draw(has_queue))).collect();
    nodes.iter().for_each(|node| sim::spawn(exercise(node.clone())));
    // Every task holds a reference to its node, so this waits for all tasks to end.
    while nodes.iter().any(|node| Rc::strong_count(node) > 1) {
        sim::sleep(Duration::from_secs(1)).await;
    }
    nodes.iter().for_each(|node| invariants::check(&node.history.borrow()));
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

/// Prints the brokers' log lines, with the simulated time, if `RINGLOG_LOG` asks for them.
fn show_log_lines() {
    if let Ok(filter) = std::env::var("RINGLOG_LOG") {
        let time: fn(&mut Writer<'_>) -> _ = |out| write!(out, "{:.6?}", sim::elapsed());
        let lines = tracing_subscriber::fmt().with_env_filter(filter).with_timer(time);
        // Another test may have installed the subscriber already.
        let _ = lines.with_ansi(false).try_init();
    }
}

/// The seeds that the environment selects, with their number divided by `divisor`.
fn chosen_seeds(scenario: &Scenario, divisor: u64) -> Range<u64> {
    show_log_lines();
    let first = number_from("RINGLOG_FIRST_SEED").unwrap_or(0);
    let count = number_from(scenario.seeds.0).unwrap_or(scenario.seeds.1).div_ceil(divisor);
    number_from("RINGLOG_SEED").map_or(first..first + count, |seed| seed..seed + 1)
}

fn replay_line(seed: u64, test: &str) -> String {
    format!("replay: RINGLOG_SEED={seed} cargo test --test sim {test}")
}

fn check_invariants(scenario: &Scenario) {
    let failure = |seed| {
        let why = simulate(scenario, seed).err()?;
        // Print now, so that a long run with `--nocapture` shows the failure immediately.
        eprintln!("{}", replay_line(seed, scenario.test));
        Some(format!("FAILED {why}   {}", replay_line(seed, scenario.test)))
    };
    let only_queues = std::env::var_os("RINGLOG_ONLY_QUEUES").is_some();
    let seeds = chosen_seeds(scenario, 1).filter(|seed| has_queue(*seed) || !only_queues);
    let failures: Vec<_> = seeds.filter_map(failure).take(FAILURES_MAX).collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}

fn check_determinism(scenario: &Scenario) {
    let mut previous = None;
    for seed in chosen_seeds(scenario, 5) {
        let trace = simulate(scenario, seed);
        assert_eq!(trace, simulate(scenario, seed), "{}", replay_line(seed, "same_trace"));
        assert_ne!(previous.replace(trace.clone()), Some(trace), "another seed, another trace");
    }
}

#[test]
fn seeds_violate_no_invariant() {
    check_invariants(&NODES);
}

#[test]
fn a_seed_gives_the_same_trace_twice() {
    check_determinism(&NODES);
}

#[test]
fn clusters_violate_no_invariant() {
    check_invariants(&CLUSTER);
}

#[test]
fn cluster_gives_the_same_trace_twice() {
    check_determinism(&CLUSTER);
}

#[test]
fn quorums_violate_no_invariant() {
    check_invariants(&QUORUM);
}

#[test]
fn quorum_gives_the_same_trace_twice() {
    check_determinism(&QUORUM);
}

#[test]
fn tiered_seeds_violate_no_invariant() {
    check_invariants(&TIER);
    tier::coverage::report(chosen_seeds(&TIER, 1).count());
}

#[test]
fn tiering_gives_the_same_trace_twice() {
    check_determinism(&TIER);
}
