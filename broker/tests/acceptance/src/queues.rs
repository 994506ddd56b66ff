//! `cargo acceptance queues`: share groups (KIP-932) and streams groups (KIP-1071) with real
//! clients.
//!
//! The programs are in `broker/tests/clients`: `queues`, `go/queue`, `python/share.py`, and
//! `Protocols.java` in `exactly-once`.

mod kills;
mod ledger;
mod mixed;
mod oracle;
mod speed;
mod workers;

use ringlog_testkit::Failure;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::workspace::Workspace;

use crate::promises::Promises;

/// The options of `cargo acceptance queues`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Use small sizes and Apache Kafka's saved answers
    #[arg(long)]
    quick: bool,
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_value = "clients,streams,mixed,kills,speed")]
    parts: Vec<Part>,
    /// Save Apache Kafka's answers to the parts clients and streams in broker/tests/clients/queues
    #[arg(long)]
    save_answers: bool,
    /// Jobs in the part kills [default: 1000000; quick: 60000]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1000..))]
    jobs: Option<u32>,
    /// Kills in that part, half of them of brokers [default: 50; quick: 6]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..=1000))]
    kills: Option<u32>,
    /// Seed for the victims and the times of the kills
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// The numbers of consumers in the part speed; the first also warms up Apache Kafka
    #[arg(long, value_delimiter = ',', default_value = "100,10,1")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=200))]
    consumers: Vec<u32>,
    /// How many jobs each of them asks for at once
    #[arg(long, default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=2000))]
    records: u32,
    /// Pairs of measurements for each number of consumers [default: 5; quick: 1]
    #[arg(long, value_parser = clap::value_parser!(u32).range(1..))]
    pairs: Option<u32>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Share consumers, raw requests and Kafka's tools must get Apache Kafka's answers
    Clients,
    /// Kafka Streams in a streams group must give the same results as on Apache Kafka
    Streams,
    /// Coordinators and leaders move between Apache Kafka and Ringlog under load
    Mixed,
    /// Brokers and workers are killed; no job is lost, or repeated without a reason
    Kills,
    /// Jobs per second and CPU time per job, compared with Apache Kafka
    Speed,
}

type Run = fn(&Workspace, &Arguments, &mut Promises) -> Result<(), Failure>;

impl Arguments {
    /// Chooses between the size of a quick run and that of a full run.
    fn size(&self, quick: u32, full: u32) -> u32 {
        if self.quick { quick } else { full }
    }
}

/// Runs the parts. Returns an error if a check failed.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let machine = Machine::read(workspace)?;
    let mut promises = Promises::default();
    for part in &arguments.parts {
        let (name, run): (_, Run) = match part {
            Part::Clients => ("clients", oracle::clients),
            Part::Streams => ("streams", oracle::streams),
            Part::Mixed => ("mixed", mixed::run),
            Part::Kills => ("kills", kills::run),
            Part::Speed => ("speed", speed::run),
        };
        println!("{name}:");
        promises.part = name;
        run(workspace, arguments, &mut promises).map_err(|failure| format!("{name}: {failure}"))?;
    }
    promises.report(workspace, &machine, "queues")
}
