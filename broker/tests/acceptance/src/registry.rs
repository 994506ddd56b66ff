//! `cargo acceptance registry`: the schema registry with real clients, under faults, and when it
//! is large.

mod chaos;
mod clients;
mod speed;

use ringlog_testkit::Failure;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;

use crate::promises::Promises;

const TOPIC: &str = "_schemas";

/// The parts of the suite.
#[derive(clap::Subcommand)]
pub enum Part {
    /// Confluent's libraries for Python, Go, Node.js and Java read each other's messages
    Clients,
    /// Ids stay valid and unique through kills, network cuts and power cuts (needs root)
    Chaos(chaos::Arguments),
    /// Load 100,000 versions, look them up, and produce beside them (needs 2 cores)
    Speed(speed::Arguments),
}

/// Runs a part. Returns an error if a check failed.
pub fn run(workspace: &Workspace, part: &Part) -> Result<(), Failure> {
    let machine = Machine::read(workspace)?;
    let mut promises = Promises::default();
    match part {
        Part::Clients => clients::run(workspace, &mut promises),
        Part::Chaos(arguments) => chaos::run(workspace, arguments, &mut promises),
        Part::Speed(arguments) => speed::run(workspace, arguments, &mut promises),
    }?;
    let name = format!("registry-{}", promises.part);
    promises.report(workspace, &machine, &name)
}
