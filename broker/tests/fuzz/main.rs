//! Sends random sequences of valid and nearly valid requests of every API to a real node.
//!
//! Each *round* starts a new node, and lets several [`actor`]s use it at the same time. The node is
//! restarted twice in a round, so that it has to load what they have left. It must never panic,
//! not even in a coordinator, and all its responses must fit their schemas.
//!
//! For a long run, use `RINGLOG_FUZZ_SECONDS=1800 cargo test --test fuzz -- --nocapture`.
//! `RINGLOG_SEED` sets the first round's seed. A seed decides the actors' choices but not their
//! timing, so a failure may need several runs. `RINGLOG_FUZZ_TRACE=1` prints every request.
#![allow(clippy::disallowed_methods, reason = "a test stands outside: it has a clock and sockets")]

mod actor;
#[path = "../common/mod.rs"]
mod common;
mod containment;
mod findings;
mod knowledge;
mod script;
mod values;

use std::net::SocketAddr;
use std::sync::Mutex;
use std::time::{Duration, Instant};

use actor::{Actor, Counts, Target};
use common::process::{Launch, Process, Signal};
use common::{Dir, free_ports};
use fastrand::Rng;
use ringlog_simulation::seeds;
use ringlog_testkit::schema;
use ringlog_testkit::{http, retry};
use ringlog_wire::api::API_LIST;

/// How many actors run at the same time.
const ACTORS: usize = 12;
/// How many roles each actor plays between two starts of the node.
const ROLES_PER_START: usize = 10;
/// How often the node's health is checked while the actors play.
const HEALTH_INTERVAL: Duration = Duration::from_millis(500);
/// A shard that does not answer for this long has stalled.
const STALL_MIN: Duration = Duration::from_secs(10);
/// After this many rounds, every API must have succeeded.
const ROUNDS_FOR_REACH: u64 = 20;
/// The APIs that can succeed only with a second controller or a snapshot. They must be answered.
const ALWAYS_REFUSED: &[&str] =
    &["AddRaftVoter", "RemoveRaftVoter", "UnregisterController", "FetchSnapshot"];

/// Security is on, and timers are short enough to fire during a round.
const SETTINGS: &str = include_str!("server.properties");

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok().map(|text| text.parse().expect("a number"))
}

fn start(dir: &Dir, controller: SocketAddr, shards: usize) -> Process {
    let file = dir.write("server.properties", SETTINGS);
    let flags = format!(
        "--config {} --shards {shards} --memory 256M --node-id 1 --voters 1@{controller} \
         --set log.initial.task.delay.ms=0",
        file.display()
    );
    let environment = vec![("RUST_BACKTRACE", "1".into())];
    Launch { flags: flags.leak(), environment, ..Launch::default() }.start()
}

fn do_shards_respond(node: &Process) -> bool {
    http::get(node.http(), "/health").is_ok_and(|(_, text)| !text.contains("does not answer"))
}

/// Prints the node's stacks if a shard stalls, because the stall may be over when the actors are
/// done. A stall that ends does not fail the test, since the machine may be slow.
fn watch_shards(node: &Process, are_actors_done: impl Fn() -> bool) {
    while !are_actors_done() {
        let check = || do_shards_respond(node).then_some(()).ok_or(());
        if retry(STALL_MIN, HEALTH_INTERVAL, check).is_err() {
            return println!("A shard does not answer.\n{}", node.stacks());
        }
        std::thread::sleep(HEALTH_INTERVAL);
    }
}

fn assert_unharmed(node: &Process) {
    node.assert_no_panic();
    // A scrape also reads all groups.
    assert_eq!(node.metrics().sum("ringlog_internal_errors_total", &[]), 0.0);
    assert_eq!(node.lines_with("internal error"), [""; 0]);
    common::wait_until("an answer of every shard", || do_shards_respond(node));
}

fn round(seed: u64, counts: &Mutex<Counts>) {
    println!("RINGLOG_SEED={seed}");
    let mut random = Rng::with_seed(seed);
    let dir = Dir::fresh();
    let controller = free_ports(1);
    let mut node = start(&dir, controller, random.usize(1..=2));
    let mut actors = Vec::from_iter((0..ACTORS).map(|_| Actor::new(random.fork(), counts)));
    for signal in [Some(Signal::KILL), Some(Signal::TERM), None] {
        let target = Target { broker: node.address, controller, is_expendable: signal.is_none() };
        std::thread::scope(|scope| {
            let play = |actor: &mut Actor| (0..ROLES_PER_START).for_each(|_| actor.play(target));
            let playing = Vec::from_iter(actors.iter_mut().map(|it| scope.spawn(move || play(it))));
            watch_shards(&node, || playing.iter().all(|it| it.is_finished()));
        });
        assert_unharmed(&node);
        if let Some(signal) = signal {
            node.restart(signal);
        }
    }
}

/// The APIs that the fuzzer has not reached.
fn unreached(counts: &Counts) -> Vec<&'static str> {
    let is_reached = |name: &&str| match counts.get(name) {
        Some(count) if ALWAYS_REFUSED.contains(name) => !count.errors.is_empty(),
        count => count.is_some_and(|it| it.succeeded > 0),
    };
    // Only a node that has no cluster yet serves FoundQuorum.
    let names = schema::ALL.iter().map(|it| it.api.name).filter(|name| *name != "FoundQuorum");
    names.filter(|name| !is_reached(name)).collect()
}

fn print(counts: &Counts) {
    println!("{:30}    sent succeeded   spoiled unanswered  most frequent errors", "API");
    for (name, count) in counts {
        let actor::Count { sent, succeeded, spoiled, unanswered, errors } = count;
        let mut errors = Vec::from_iter(errors);
        errors.sort_by_key(|(_, times)| std::cmp::Reverse(**times));
        let errors = errors.iter().take(2).map(|(code, times)| format!("{times} {code}"));
        let errors = Vec::from_iter(errors).join(", ");
        println!("{name:30}{sent:8}{succeeded:10}{spoiled:10}{unanswered:11}  {errors}");
    }
}

#[test]
fn no_sequence_of_requests_makes_the_node_panic() {
    assert!(API_LIST.iter().all(|api| schema::of(api).api == api));
    let seed = seeds::single();
    let seconds = variable("RINGLOG_FUZZ_SECONDS").unwrap_or(0);
    let counts = Mutex::default();
    let begun = Instant::now();
    let mut rounds = 0;
    while begun.elapsed().as_secs() < seconds
        || (rounds < ROUNDS_FOR_REACH && !unreached(&counts.lock().unwrap()).is_empty())
    {
        round(seed + rounds, &counts);
        rounds += 1;
    }
    let counts = counts.into_inner().unwrap();
    print(&counts);
    assert_eq!(unreached(&counts), [""; 0], "these APIs have never succeeded");
}

/// The lengths lie just below and above the limit of a topic's name, beyond the limits of log lines
/// and error messages, and at the limit of the protocol.
#[test]
fn no_long_name_that_is_not_ascii_makes_the_node_panic() {
    let dir = Dir::fresh();
    let controller = free_ports(1);
    let mut node = start(&dir, controller, 2);
    let target = Target { broker: node.address, controller, is_expendable: false };
    let names = [214, 246, 300, 5000, 32_766].map(values::wide_names).concat();
    let counts = Mutex::default();
    let mut random = Rng::with_seed(seeds::single());
    let mut fields = 0;
    for schema in schema::ALL {
        std::thread::scope(|scope| {
            let actors = Vec::from_iter(names.iter().map(|name| {
                let mut actor = Actor::new(random.fork(), &counts);
                scope.spawn(move || actor.plant_in_each_field(target, schema, name))
            }));
            fields += actors.into_iter().map(|actor| actor.join().unwrap()).min().unwrap();
        });
        assert_eq!(node.exit_status().unwrap(), None, "{}", schema.api.name);
    }
    assert!(fields > 180, "only {fields} fields were reached");
    assert_unharmed(&node);
}
