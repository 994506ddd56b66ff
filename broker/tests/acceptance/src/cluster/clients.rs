//! Client libraries, Kafka's tools and Kafka Streams on topics with three replicas.

use std::time::Instant;

use ringlog_testkit::Failure;
use ringlog_testkit::workspace::Workspace;

use super::harness::{Cluster, Options, Topology, require};
use super::word_count::WordCount;
use super::workload::{ClientErrors, PROTOCOLS, Workload};
use super::{admin, replicas};
use crate::clients::program::{Outcome, Program, Visit};
use crate::clients::{install, program};
use crate::promises::Promises;

const SELECTOR: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";

/// The options of `cargo acceptance cluster clients`.
#[derive(clap::Args)]
pub struct Arguments {
    #[command(flatten)]
    topology: Topology,
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_value = "admin,coordinators,matrix")]
    parts: Vec<Part>,
    /// The clients of the matrix
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "confluent-kafka,kafkajs,franz-go,java,kafka-cli"
    )]
    client: Vec<String>,
    /// Run only these checks or families of checks
    #[arg(long, value_delimiter = ',')]
    check: Vec<String>,
}

#[derive(Clone, Copy, clap::ValueEnum)]
enum Part {
    /// Reassignment, elections, DeleteRecords and more, by Kafka's tools
    Admin,
    /// Kafka Streams, transactions and groups while their coordinators and leaders move
    Coordinators,
    /// The scenario of `perf clients`
    Matrix,
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "start";
    require(arguments.topology.brokers.len() == 3, "--brokers: expected three brokers")?;
    let settings = [crate::clients::settings(), vec![SELECTOR]].concat();
    let options = Options { settings, ..Options::default() };
    let mut cluster = Cluster::start(workspace, &arguments.topology, options)?;
    for part in &arguments.parts {
        let began = Instant::now();
        match part {
            Part::Admin => admin::run(&mut cluster, promises)?,
            Part::Coordinators => coordinators(&mut cluster, promises)?,
            Part::Matrix => matrix(&cluster, arguments, promises)?,
        }
        println!("{}: {:.0?}", promises.part, began.elapsed());
    }
    promises.part = "end";
    replicas::finish(cluster, promises)
}

fn matrix(
    cluster: &Cluster<'_>,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "matrix";
    let mut programs = install::programs(cluster.workspace, &cluster.kafka, &arguments.client)?;
    for program in &mut programs {
        program.command.splice(..0, ["env".into(), "REPLICATION_FACTOR=3".into()]);
    }
    let only = &program::named(&arguments.check)?;
    let visit = &Visit { address: cluster.any_address(), folder: cluster.folder(), only };
    // Programs that change broker settings run one at a time, in parallel with the other programs.
    let (serial, rest): (Vec<_>, Vec<_>) = programs.iter().partition(|it| it.is_alone);
    let play = |programs: Vec<&Program>| -> Vec<_> {
        programs.iter().map(|it| (it.name, program::run(it, visit))).collect()
    };
    let results = std::thread::scope(|scope| {
        let rest = scope.spawn(|| play(rest));
        [play(serial), rest.join().expect("no thread panicked")].concat()
    });
    for (name, lines) in results {
        let with = |outcome| lines.values().filter(move |line| line.result == outcome);
        for line in with(Outcome::Fail) {
            promises.note(&format!("FAIL {name} {}", line.check), line.detail.clone())
        }
        let passed = with(Outcome::Pass).count() as u64;
        let failed = with(Outcome::Fail).count() as u64;
        promises.exactly(&format!("checks passed by {name}"), passed, passed + failed);
    }
    Ok(())
}

/// Rotates the leadership of all partitions through all brokers, which also moves the coordinators.
fn coordinators(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "coordinators";
    let mut words = WordCount::start(cluster, "classic")?;
    let mut workload = Workload::start(cluster, PROTOCOLS)?;
    for _ in cluster.ids() {
        cluster.reassign(|it| it.replicas.rotate_left(1))?;
        workload.await_progress(cluster)?;
        words.await_progress()?;
    }
    workload.finish(cluster, ClientErrors::Forbidden, promises)?;
    words.finish(promises)
}
