//! `cargo acceptance hostile`: malicious and overloading clients, alongside well-behaved ones.
//!
//! The broker runs on core 0 and all load on core 1. Attackers run at idle priority, so that their
//! CPU use does not affect the latency of a well-behaved client. Each part starts its own broker
//! and prints the result of each check. Any failed check fails the run. Where a well-behaved
//! client's latency is compared, its records are acknowledged from memory, because the stalls of a
//! shared disk would hide the effect.

mod fairness;
mod harness;
mod idle;
mod logins;
mod malformed;
mod mutate;
mod neighbours;
mod overload;
mod probe;
mod slow;
mod socket;

use harness::{Harness, Pace};
use ringlog_testkit::load::Loadgen;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::process::LOAD_CPU;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use crate::promises::Promises;

/// The options of `cargo acceptance hostile`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Use small sizes
    #[arg(long)]
    quick: bool,
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_values = PARTS.map(|(name, _)| name))]
    parts: Vec<String>,
    /// Malformed frames for each API [default: 1,000,000; quick: 3,000]
    #[arg(long)]
    frames: Option<u64>,
    /// Seed for the malformed frames
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

type Part = fn(&mut Harness<'_>) -> Result<(), Failure>;

const PARTS: [(&str, Part); 8] = [
    ("malformed", malformed::run),
    ("idle", idle::run),
    ("fairness", fairness::run),
    ("overload", overload::run),
    ("slow", slow::run),
    ("logins", logins::run),
    ("throttled", neighbours::throttled),
    ("handshakes", neighbours::handshakes),
];

/// Runs the parts. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let pace = pace(arguments);
    let machine = Machine::read(workspace)?;
    if machine.cores < 2 {
        return Err("expected two cores, one for the broker and one for the load".into());
    }
    socket::allow_many()?;
    process::pin_to(LOAD_CPU)?;
    let mut harness = Harness {
        workspace,
        loadgen: Loadgen::new(workspace.binaries(), Some(LOAD_CPU)),
        pace,
        seed: arguments.seed,
        promises: Promises::default(),
    };
    for name in &arguments.parts {
        let part = PARTS.iter().find(|(known, _)| known == name);
        let (name, part) = part.ok_or_else(|| format!("--parts: there is no {name:?}"))?;
        println!("{name}:");
        harness.promises.part = name;
        part(&mut harness).map_err(|failure| format!("{name}: {failure}"))?;
    }
    harness.promises.report(workspace, &machine, "hostile")
}

fn pace(arguments: &Arguments) -> Pace {
    let is_quick = arguments.quick;
    let or = |quick: f64, full: f64| if is_quick { quick } else { full };
    Pace {
        frames: arguments.frames.unwrap_or(or(3e3, 1e6) as u64),
        failed_logins: or(1e4, 1e6) as u64,
        seconds: or(3.0, 25.0),
        good_runs: or(3.0, 5.0) as usize,
        idle_connections: or(2e3, 1e4) as usize,
        active_connections: or(1e3, 2e3) as usize,
        slow_connections: or(200.0, 500.0) as usize,
        overload_seconds: or(6.0, 30.0),
    }
}
