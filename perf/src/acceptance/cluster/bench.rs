//! Compares three Ringlog brokers with three Apache brokers. Topics have three replicas, and each
//! request carries 640 messages of 100 bytes with acks=all.
//!
//! All six brokers are in one cluster. The runs alternate between a new topic on the Ringlogs and
//! one on the Apache brokers. Brokers and load generator share the machine's cores and disk.

use std::fs;
use std::time::Duration;

use super::harness::{Cluster, Kind, Options, Topology, comma_separated, require, words};
use super::replicas::{self, Until};
use super::tools;
use crate::Failure;
use crate::acceptance::promises::Promises;
use crate::place::Place;
use crate::process;
use crate::table::Spread;

const RINGLOG_IDS: [u8; 3] = [1, 2, 3];
const APACHE_IDS: [u8; 3] = [4, 5, 6];
const SETTINGS: [&str; 2] = ["log.segment.delete.delay.ms=500", "log.initial.task.delay.ms=500"];
/// Settings of the Apache nodes. The kernel sizes the socket buffers, because Kafka's defaults hold
/// only about one request. Idle metadata writes are off, or four Apache nodes would flush the
/// shared disk twice a second. Fetches are larger here only: Ringlog keeps the default fetch size,
/// which it can receive without a copy.
const APACHE_SETTINGS: [&str; 5] = [
    "replica.fetch.max.bytes=4194304",
    "metadata.max.idle.interval.ms=0",
    "socket.send.buffer.bytes=-1",
    "socket.receive.buffer.bytes=-1",
    "replica.socket.receive.buffer.bytes=-1",
];

/// The length of a warm-up run on the Apache brokers. It limits the disk space that a run uses.
const WARMUP_SECONDS: u32 = 20;

/// The options of `cargo perf cluster bench`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Pairs of measured runs
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..))]
    pairs: u32,
    /// Seconds of each run
    #[arg(long, default_value_t = 4)]
    seconds: u32,
    /// Warm-up runs of 20 s on the Apache brokers, whose JIT compilers get little CPU under load
    #[arg(long, default_value_t = 10)]
    warmups: u32,
    /// Partitions of the topic
    #[arg(long, default_value_t = 6)]
    partitions: usize,
    /// Producer connections; Apache Kafka handles one request per connection at a time
    #[arg(long, default_value_t = 24)]
    connections: u32,
}

struct Run {
    messages_per_second: f64,
    /// The CPU time of the three brokers together, per GB that the producer sent.
    cpu_seconds_per_gb: f64,
}

/// Runs the experiment.
pub fn run(place: &Place, arguments: &Arguments, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "bench";
    let options = Options {
        settings: SETTINGS.into(),
        apache_settings: APACHE_SETTINGS.into(),
        is_benchmark: true,
        ..Options::default()
    };
    let topology = Topology::of(&[[Kind::Ringlog; 3], [Kind::Kafka; 3]].concat());
    let mut cluster = Cluster::start(place, &topology, options)?;
    println!("warming up:");
    let warmups = (0..arguments.warmups).map(|_| (APACHE_IDS, WARMUP_SECONDS));
    for (ids, seconds) in warmups.chain([(RINGLOG_IDS, arguments.seconds)]) {
        measure(&mut cluster, ids, &Arguments { seconds, ..*arguments })?;
        delete_topic(&mut cluster, ids)?;
    }
    println!("measuring:");
    let mut runs = [Vec::new(), Vec::new()];
    for _ in 0..arguments.pairs {
        for (ids, runs) in [RINGLOG_IDS, APACHE_IDS].into_iter().zip(&mut runs) {
            runs.push(measure(&mut cluster, ids, arguments)?);
            replicas::compare(&mut cluster, Until::LogEnd, promises)?;
            delete_topic(&mut cluster, ids)?;
        }
    }
    let mut ratio = |what: &str, figure: fn(&Run) -> f64| {
        let [ours, theirs] =
            runs.each_ref().map(|it| Spread::of(it.iter().map(figure)).expect("there is a pair"));
        promises.note(&format!("{what}, Ringlog"), ours.text());
        promises.note(&format!("{what}, Apache Kafka"), theirs.text());
        ours.median / theirs.median
    };
    let rate = ratio("million messages a second", |it| it.messages_per_second / 1e6);
    let cpu = ratio("CPU seconds per GB", |it| it.cpu_seconds_per_gb);
    promises.at_least("messages a second, against Apache Kafka", rate, 3.0, "×");
    promises.at_most("CPU per GB, against Apache Kafka", cpu, 1.0 / 3.0, "×");
    Ok(())
}

fn measure(cluster: &mut Cluster<'_>, ids: [u8; 3], arguments: &Arguments) -> Result<Run, Failure> {
    let replicas = |index: usize| [0, 1, 2].map(|it| ids[(index + it) % 3].to_string()).join(":");
    let assignment = comma_separated((0..arguments.partitions).map(replicas));
    cluster.create_topic("bench", &format!("--replica-assignment {assignment}"))?;
    // A follower that fetches before its leader knows the topic backs off for 1 s. Wait that out.
    std::thread::sleep(Duration::from_millis(1500));
    let load = format!(
        "--topic bench --acks all --message-bytes 100 --batch-messages 640 --inflight 5 \
         --connections {} --duration {}",
        arguments.connections, arguments.seconds
    );
    let cpu_time =
        || ids.iter().map(|id| cluster.server(*id).cpu_time()).sum::<Result<Duration, _>>();
    let before = cpu_time()?;
    let report = cluster.loadgen.run("produce", cluster.address(ids[0]), &words(&load))?;
    let messages_per_second = report.messages_per_second;
    let gigabytes =
        report.megabytes_per_second / messages_per_second * report.messages_total as f64 / 1e3;
    let cpu_seconds_per_gb = (cpu_time()? - before).as_secs_f64() / gigabytes;
    let kind = cluster.kind(ids[0]);
    println!("  {kind:?}: {messages_per_second:.0} messages/s, {cpu_seconds_per_gb:.2} CPU s/GB");
    Ok(Run { messages_per_second, cpu_seconds_per_gb })
}

/// Deletes the topic and waits until its files are gone, so that the next run has an idle disk.
fn delete_topic(cluster: &mut Cluster<'_>, ids: [u8; 3]) -> Result<(), Failure> {
    cluster.tool(tools::TOPICS, "--delete --topic bench")?;
    for id in ids {
        cluster.wait_until("the topic's files are removed", |cluster| {
            fs::read_dir(cluster.data(id))?.try_for_each(|entry| {
                let name = entry?.file_name().to_string_lossy().into_owned();
                require(!name.starts_with("bench-"), format!("broker {id} has {name}"))
            })
        })?;
    }
    process::run("sync", ["--file-system".as_ref(), cluster.folder()]).map(drop)
}
