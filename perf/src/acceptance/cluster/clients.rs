//! Client libraries, Kafka's tools and Kafka Streams on topics with three replicas.

use std::time::Instant;

use fastrand::Rng;

use super::harness::{Cluster, Options, Topology, require, words};
use super::workload::{ClientErrors, PROTOCOLS, Workload};
use super::{admin, replicas};
use crate::Failure;
use crate::acceptance::clients::install;
use crate::acceptance::clients::install::Python;
use crate::acceptance::clients::program::{self, Outcome, Program, Visit};
use crate::acceptance::exactly_once::client::Client;
use crate::acceptance::exactly_once::follower::values;
use crate::acceptance::exactly_once::programs::Programs;
use crate::acceptance::exactly_once::words::{self as word_count, WORDS_PER_LINE};
use crate::acceptance::promises::Promises;
use crate::place::Place;
use crate::process;

const SELECTOR: &str =
    "replica.selector.class=org.apache.kafka.common.replica.RackAwareReplicaSelector";
const LINES_PER_SECOND: u64 = 5;

/// The options of `cargo perf cluster clients`.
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
pub fn run(place: &Place, arguments: &Arguments, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "start";
    require(arguments.topology.brokers.len() == 3, "--brokers: expected three brokers")?;
    let settings = [crate::acceptance::clients::settings(), vec![SELECTOR]].concat();
    let options = Options { settings, ..Options::default() };
    let mut cluster = Cluster::start(place, &arguments.topology, options)?;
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
    let mut programs = install::programs(cluster.place, &cluster.kafka, &arguments.client)?;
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
        with(Outcome::Fail)
            .for_each(|line| println!("  FAIL {name} {}: {}", line.check, line.detail));
        let (passed, failed) =
            (with(Outcome::Pass).count() as u64, with(Outcome::Fail).count() as u64);
        promises.exactly(&format!("checks passed by {name}"), passed, passed + failed);
    }
    Ok(())
}

/// Rotates the leadership of all partitions through all brokers, which also moves the coordinators.
fn coordinators(cluster: &mut Cluster<'_>, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "coordinators";
    let programs = Programs::install(cluster.place, Python::CURRENT)?;
    cluster.create_topic("words-in", "--partitions 3")?;
    cluster.create_topic("words-out", "--partitions 3")?;
    let (folder, address) = (&cluster.folder().join("streams"), cluster.any_address());
    std::fs::create_dir_all(folder)?;
    let lines = word_count::lines(&mut Rng::with_seed(1), LINES_PER_SECOND * 3600);
    let file = folder.join("lines.txt");
    process::write_file(&file, lines.as_bytes())?;
    let arguments = words("--application words --source words-in --target words-out --state");
    let mut command = programs.ours(256, folder, "count", address, &arguments);
    command.push(folder.join("state").display().to_string());
    let mut streams = Client::start("streams", &command, folder)?;
    let producer = programs.produce(address, folder, "words-in", &file, LINES_PER_SECOND)?;
    let mut counts = programs.follow(address, folder, "words-out")?;
    let mut workload = Workload::start(cluster, PROTOCOLS)?;
    counts.await_lines(1, || streams.check_alive())?;

    for _ in cluster.ids() {
        cluster.reassign(|it| it.replicas.rotate_left(1))?;
        workload.await_progress(cluster)?;
        let seen = counts.lines()?;
        counts.await_lines(seen + 1, || streams.check_alive())?;
    }

    let sent = programs.stop_producing(producer)?;
    workload.finish(cluster, ClientErrors::Forbidden, promises)?;
    counts.await_lines(sent * WORDS_PER_LINE, || streams.check_alive())?;
    let counts = counts.finish()?;
    let input: String = lines.split_inclusive('\n').take(sent as usize).collect();
    let verdict = word_count::check(&input, &values(&counts)?);
    promises.exactly(
        "counts by Kafka Streams",
        counts.lines().count() as u64,
        sent * WORDS_PER_LINE,
    );
    promises.exactly(
        "counts missing, repeated or wrong",
        verdict.missing + verdict.unexpected + verdict.wrong,
        0,
    );
    Ok(())
}
