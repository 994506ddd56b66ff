//! `cargo acceptance year`: real clients do what applications do in a year, sped up. Every error,
//! closed connection or stall that they meet in Ringlog and not in Apache Kafka is a defect.
//!
//! The episodes are in `broker/tests/clients/year`. This side runs the brokers and judges.

mod report;
mod stage;

use std::collections::BTreeMap;
use std::time::Instant;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use report::Report;
use ringlog_testkit::Failure;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;
use stage::Stage;

use crate::cluster::harness::{HostArguments, Kind};
use crate::promises::Promises;

/// The episodes, in the order in which they run.
const EPISODES: [&str; 18] = [
    "backfill",
    "history",
    "new-topics",
    "tiny",
    "recompression",
    "distant",
    "burst",
    "transactions",
    "producers",
    "cold-fetches",
    "slow-consumer",
    "stuck-consumers",
    "move",
    "routine",
    "restart",
    "topics",
    "leftovers",
    HUGE,
];
/// This episode needs small brokers, so it runs once at the end, on a cluster of its own.
const HUGE: &str = "huge";
const HUGE_MEMORY_MIB_PER_SHARD: u32 = 96;

/// The options of `cargo acceptance year`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Use small sizes and only Ringlog
    #[arg(long)]
    quick: bool,
    /// Episodes to run [default: all]
    #[arg(long, value_delimiter = ',', value_parser = EPISODES)]
    parts: Vec<String>,
    /// The number of nodes
    #[arg(long, default_value = "1")]
    #[arg(value_parser = PossibleValuesParser::new(["1", "3"]).try_map(|it| it.parse::<usize>()))]
    nodes: usize,
    /// Run only this kind of broker
    #[arg(long)]
    only: Option<Kind>,
    /// How often the episodes run on the same cluster
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..))]
    rounds: u32,
    /// Ringlog's memory and Kafka's heap, in MiB [default: 1024; three nodes: 512; quick: 96]
    #[arg(long)]
    memory: Option<u32>,
    #[command(flatten)]
    hosts: HostArguments,
}

impl Arguments {
    fn shards(&self) -> u8 {
        self.hosts.shards.unwrap_or(2)
    }

    fn memory_mib(&self, kind: Kind, episode: &str) -> u32 {
        match self.memory {
            // With so small a heap, Kafka fails too, which would excuse Ringlog's failures.
            _ if episode == HUGE && kind == Kind::Kafka => 1024,
            _ if episode == HUGE => HUGE_MEMORY_MIB_PER_SHARD * u32::from(self.shards()),
            Some(memory) => memory,
            None if self.quick => 96,
            None if self.nodes == 1 => 1024,
            None => 512,
        }
    }

    /// The chosen episodes of a round.
    fn episodes(&self, round: u32) -> impl Iterator<Item = &'static str> {
        let is_chosen = |name| self.parts.is_empty() || self.parts.iter().any(|it| it == name);
        let is_due = move |name| name != HUGE || round == self.rounds;
        EPISODES.into_iter().filter(move |name| is_chosen(*name) && is_due(*name))
    }
}

/// Runs the episodes. Returns an error if clients met something that Kafka does not explain.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let machine = Machine::read(workspace)?;
    let mut promises = Promises::default();
    let only = arguments.only.or(arguments.quick.then_some(Kind::Ringlog));
    let mut of_kafka = BTreeMap::<_, Vec<Report>>::new();
    for kind in only.map_or(vec![Kind::Kafka, Kind::Ringlog], |kind| vec![kind]) {
        let mut stage = None;
        for round in 1..=arguments.rounds {
            for episode in arguments.episodes(round) {
                println!("{episode} on {kind:?}, round {round}:");
                promises.part = episode;
                stage.take_if(|it: &mut Stage<'_>| episode == HUGE || !it.recover());
                let stage = match &mut stage {
                    Some(stage) => stage,
                    None => stage.insert(Stage::start(workspace, arguments, kind, episode)?),
                };
                let began = Instant::now();
                let mut report = stage.play(episode);
                report.notes.insert(0, format!("{:.1?}", began.elapsed()));
                let references = of_kafka.entry(episode).or_default();
                report.judge(kind, references, &mut promises);
                if kind == Kind::Kafka {
                    references.push(report);
                }
            }
        }
    }
    promises.report(workspace, &machine, "year")
}
