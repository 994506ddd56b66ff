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
//! Partitions keep moving between the shards of each broker, while the clients and the faults act.
//!
//! In each kind of simulation, every fifth seed also runs a share group (`clients::worker`). If
//! `RINGLOG_ONLY_QUEUES` is set, the other seeds are skipped.
//!
//! Not covered: classic groups, compression, memory pressure, and topics whose durability differs
//! from their node's.
//!
//! The tests named `disks…` give the node three disks, which fail one at a time, and move replicas
//! between them.
//!
//! The tests named `cluster…` do the same with replicated brokers (`cluster`).
//!
//! The test named `slow_disks…` overloads a healthy disk, and allows no error (`slow_disk`).
//!
//! The tests named `quorum…` replace the model of Kafka's controllers with Ringlog's own
//! (`quorum`). They also change the voters and run a consumer group.
//!
//! The tests named `tier…` give both kinds of cluster a faulty bucket and tiered topics (`tier`).
//!
//! The tests in `stories` and `failover` use those two kinds of cluster without randomness: each is
//! one written scenario.
//!
//! The tests in `stories::mirroring` copy a model of another cluster, in stories and from seeds.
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
mod slow_disk;
mod stories;
mod tier;

use std::pin::Pin;
use std::rc::Rc;
use std::time::Duration;

use node::Node;
use ringlog_shard::sim::{self, Trace};
use ringlog_simulation::seeds;
use tracing_subscriber::fmt::format::Writer;

/// How long clients run and faults are injected.
const FAULTY_SPAN: Duration = Duration::from_secs(60);

/// A kind of simulation: single nodes or a cluster.
struct Scenario {
    /// Its argument says whether the seed has a queue.
    main: fn(bool) -> Pin<Box<dyn Future<Output = ()>>>,
    /// The number of seeds that a plain `cargo test` runs.
    seeds: u64,
}

const NODES: Scenario =
    Scenario { main: |has_queue| Box::pin(exercise_nodes(has_queue, 1)), seeds: 2 };

const DISKS: Scenario =
    Scenario { main: |has_queue| Box::pin(exercise_nodes(has_queue, 3)), seeds: 2 };

const SLOW_DISK: Scenario = Scenario { main: |_| Box::pin(slow_disk::exercise()), seeds: 4 };

const CLUSTER: Scenario =
    Scenario { main: |has_queue| Box::pin(cluster::exercise(has_queue)), seeds: 2 };

const QUORUM: Scenario =
    Scenario { main: |has_queue| Box::pin(quorum::exercise(has_queue)), seeds: 2 };

const TIER: Scenario = Scenario { main: |has_queue| Box::pin(tier::exercise(has_queue)), seeds: 2 };

/// Whether a seed also runs a share group. Only every fifth does, because that takes time.
fn has_queue(seed: u64) -> bool {
    seed % 5 == 1
}

fn simulate(scenario: &Scenario, seed: u64) -> Trace {
    sim::run(seed, (scenario.main)(has_queue(seed)))
}

/// Runs one node, or a few independent nodes that share only the thread and the network.
async fn exercise_nodes(has_queue: bool, disks: usize) {
    let count = if sim::random().percent(5) { sim::random().range(2..4) } else { 1 };
    let nodes: Vec<_> = (0..count).map(|_| Rc::new(Node::draw(has_queue, disks))).collect();
    for node in &nodes {
        sim::spawn(exercise(node.clone()));
    }
    // Every task holds a reference to its node, so this waits for all tasks to end.
    while nodes.iter().any(|node| Rc::strong_count(node) > 1) {
        sim::sleep(Duration::from_secs(1)).await;
    }
    for node in &nodes {
        invariants::check(&node.history.borrow());
    }
}

async fn exercise(node: Rc<Node>) {
    clients::spawn_all(&node);
    if let disks @ 2.. = node.disks {
        clients::spawn(&node, 2, async move |it| clients::admin::move_replica(it, disks).await);
    }
    faults::inject(&node).await;
    invariants::liveness::check(&node).await;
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

fn check_invariants(scenario: &Scenario) {
    show_log_lines();
    let only_queues = std::env::var_os("RINGLOG_ONLY_QUEUES").is_some();
    let chosen = seeds::chosen(scenario.seeds).filter(|seed| has_queue(*seed) || !only_queues);
    seeds::run(chosen, |seed| _ = simulate(scenario, seed));
}

fn check_determinism(scenario: &Scenario) {
    show_log_lines();
    let mut previous = None;
    seeds::run(seeds::fraction(1, 5), |seed| {
        let trace = simulate(scenario, seed);
        assert_eq!(trace, simulate(scenario, seed));
        assert_ne!(previous.replace(trace), Some(trace), "another seed, another trace");
    });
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
fn disks_violate_no_invariant() {
    check_invariants(&DISKS);
}

#[test]
#[ignore = "slow"]
fn disks_give_the_same_trace_twice() {
    check_determinism(&DISKS);
}

#[test]
fn slow_disks_only_slow_producers_down() {
    check_invariants(&SLOW_DISK);
}

#[test]
fn clusters_violate_no_invariant() {
    check_invariants(&CLUSTER);
}

#[test]
#[ignore = "slow"]
fn cluster_gives_the_same_trace_twice() {
    check_determinism(&CLUSTER);
}

#[test]
fn quorums_violate_no_invariant() {
    check_invariants(&QUORUM);
}

#[test]
#[ignore = "slow"]
fn quorum_gives_the_same_trace_twice() {
    check_determinism(&QUORUM);
}

#[test]
fn tiered_seeds_violate_no_invariant() {
    check_invariants(&TIER);
    tier::coverage::report(seeds::chosen(TIER.seeds).count());
}

#[test]
#[ignore = "slow"]
fn tiering_gives_the_same_trace_twice() {
    check_determinism(&TIER);
}
