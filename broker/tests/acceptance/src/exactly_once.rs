//! `cargo acceptance exactly-once`: runs unmodified applications that rely on transactions and
//! consumer groups, and kills both them and the broker.
//!
//! | part | what it does |
//! |--|--|
//! | `streams` | Kafka Streams counts words under `exactly_once_v2` |
//! | `connect` | Kafka Connect copies a file through a topic into a file |
//! | `transfer` | processors of two client libraries move money between accounts |
//! | `rebalance` | measures how long a large group takes to stabilize; nothing is killed |
//!
//! The input is generated from a seed. `read_committed` consumers read the output during the kills
//! and again afterwards, also with a different client library than the one that wrote it. Running
//! Apache Kafka under the same kills validates the experiment. Any failed check fails the run.

mod broker;
mod connect;
mod connectors;
pub mod follower;
mod harness;
pub mod ledger;
pub mod programs;
mod rebalance;
mod streams;
mod transfer;
pub mod words;

use clap::ValueEnum;
use fastrand::Rng;
use harness::{Harness, Pace};
use programs::Programs;
use ringlog_testkit::Failure;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;

use crate::broker::Kind;
use crate::clients::install::Python;
use crate::promises::Promises;

/// The options of `cargo acceptance exactly-once`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Run a short version that takes a few minutes; its numbers are too imprecise to quote
    #[arg(long)]
    quick: bool,
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_values = PARTS.map(|(name, _)| name))]
    parts: Vec<String>,
    /// The broker to test; rebalance times are always measured for Apache Kafka as well
    #[arg(long, value_enum, default_value_t = ServerName::Ringlog)]
    server: ServerName,
    /// Shards of the broker
    #[arg(long, default_value_t = 2)]
    shards: u16,
    /// Broker kills in the part `transfer` [default: 100; quick: 10; Apache Kafka: 3]
    #[arg(long)]
    kills: Option<u32>,
    /// Seed for the input and the times of the kills
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// A broker to experiment with.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum ServerName {
    Ringlog,
    Kafka,
}

type Part = fn(&mut Harness<'_>) -> Result<(), Failure>;

const PARTS: [(&str, Part); 4] = [
    ("streams", streams::run),
    ("connect", connect::run),
    ("transfer", transfer::run),
    ("rebalance", rebalance::run),
];

/// Runs the parts. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let kind = match arguments.server {
        ServerName::Kafka => Kind::Kafka,
        ServerName::Ringlog => Kind::Ringlog { shards: arguments.shards },
    };
    let pace = pace(arguments);
    let mut harness = Harness {
        workspace,
        kind,
        programs: Programs::install(workspace, Python::CURRENT)?,
        pace,
        random: Rng::with_seed(arguments.seed),
        promises: Promises::default(),
    };
    for name in &arguments.parts {
        let part = PARTS.iter().find(|(known, _)| known == name);
        let (name, part) = part.ok_or_else(|| format!("--parts: there is no {name:?}"))?;
        println!("{name} on {}:", harness.kind);
        harness.promises.part = name;
        part(&mut harness).map_err(|failure| format!("{name}: {failure}"))?;
    }
    let Harness { promises, kind, .. } = harness;
    let experiment = if kind == Kind::Kafka { "exactly-once-kafka" } else { "exactly-once" };
    promises.report(workspace, &Machine::read(workspace)?, experiment)
}

fn pace(arguments: &Arguments) -> Pace {
    // Apache Kafka gets fewer kills: it restarts slowly, and only validates the experiment.
    let is_short = arguments.quick || arguments.server == ServerName::Kafka;
    let transfer_kills = match (arguments.server, arguments.quick) {
        (ServerName::Kafka, _) => 3,
        (ServerName::Ringlog, true) => 10,
        (ServerName::Ringlog, false) => 100,
    };
    Pace {
        transfer_kills: arguments.kills.unwrap_or(transfer_kills),
        streams_kills: if is_short { 6 } else { 30 },
        connect_kills: if is_short { 3 } else { 9 },
        members: 100,
        partitions: 1000,
    }
}
