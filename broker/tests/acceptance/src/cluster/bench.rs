//! Compares three Ringlog brokers with three others: Apache brokers, or Ringlogs that replicate
//! with Fetch requests. Topics have three replicas, and each request carries 640 messages of 100
//! bytes with acks=all.
//!
//! All six brokers are in one cluster. The runs alternate between a new topic on the first three
//! and one on the others. Brokers and load generator share the machine's cores and disk. To leave
//! the disk out, give a `--work` folder on tmpfs.

use std::fs;
use std::time::Duration;

use ringlog_testkit::load::Latency;
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, process};

use super::cable::PeerNetwork;
use super::harness::{Cluster, Kind, Options, Quorum, Topology, comma_separated, require, words};
use super::replicas::{self, Until};
use super::tools;
use crate::promises::Promises;

const RINGLOG_IDS: [u8; 3] = [1, 2, 3];
const OTHER_IDS: [u8; 3] = [4, 5, 6];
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

/// The fixed load in messages per second, which is 20 MB/s of values.
const FIXED_RATE: u32 = 200_000;
/// The delay between brokers in the last part against Fetch, in each direction.
const DELAY: Duration = Duration::from_millis(2);

/// What three Ringlogs are compared with.
#[derive(Clone, Copy, PartialEq, Eq, clap::ValueEnum)]
enum Against {
    /// Three Apache brokers
    Kafka,
    /// Three Ringlogs with `--replication fetch`
    Fetch,
}

/// The options of `cargo acceptance cluster bench`.
#[derive(Clone, Copy, clap::Args)]
pub struct Arguments {
    /// The other three brokers
    #[arg(long, default_value = "kafka")]
    against: Against,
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
    /// Messages per second. `None` is as many as the brokers take.
    #[arg(skip)]
    rate: Option<u32>,
}

impl Arguments {
    /// The name under which the results are saved.
    pub fn name(&self) -> &'static str {
        if self.against == Against::Kafka { "bench" } else { "bench-fetch" }
    }
}

struct Run {
    messages_per_second: f64,
    /// The CPU time of the three brokers together, per GB that the producer sent.
    cpu_seconds_per_gb: f64,
    latency: Latency,
}

/// Runs the experiment.
pub fn run(
    workspace: &Workspace,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    let mut cluster = start(workspace, arguments, None)?;
    let kind = process::run("stat", ["-f".as_ref(), "-c%T".as_ref(), cluster.folder()])?;
    // The full load comes first, so that the brokers have claimed their memory before the latency
    // at a fixed rate is measured.
    promises.part = "full load";
    promises.note("file system", kind.trim().into());
    compare(&mut cluster, arguments, promises)?;
    promises.part = "fixed rate";
    let fixed = Arguments { rate: Some(FIXED_RATE), ..*arguments };
    compare(&mut cluster, &fixed, promises)?;
    if arguments.against == Against::Kafka {
        return Ok(());
    }
    drop(cluster);
    promises.part = "one distant partition";
    let single = Arguments { partitions: 1, ..*arguments };
    compare(&mut start(workspace, &single, Some(DELAY))?, &single, promises)
}

/// Starts the six brokers, and warms them up.
fn start<'a>(
    workspace: &'a Workspace,
    arguments: &Arguments,
    peer_delay: Option<Duration>,
) -> Result<Cluster<'a>, Failure> {
    let (other, quorum, warmups) = match arguments.against {
        Against::Kafka => (Kind::Kafka, Quorum::Apache, arguments.warmups),
        Against::Fetch => (Kind::Ringlog, Quorum::Ringlog, 0),
    };
    let options = Options {
        settings: SETTINGS.into(),
        apache_settings: APACHE_SETTINGS.into(),
        is_benchmark: true,
        fetching: OTHER_IDS.into(),
        peer_network: peer_delay.map(|delay| PeerNetwork { delay, bottleneck: None }),
        ..Options::default()
    };
    let topology = Topology { quorum, ..Topology::of(&[[Kind::Ringlog; 3], [other; 3]].concat()) };
    let mut cluster = Cluster::start(workspace, &topology, options)?;
    println!("warming up:");
    let warmups = (0..warmups).map(|_| (OTHER_IDS, WARMUP_SECONDS));
    for (ids, seconds) in warmups.chain([OTHER_IDS, RINGLOG_IDS].map(|it| (it, arguments.seconds)))
    {
        measure(&mut cluster, ids, &Arguments { seconds, ..*arguments })?;
        delete_topic(&mut cluster, ids)?;
    }
    Ok(cluster)
}

/// Measures alternating pairs, and notes the figures of both sides.
fn compare(
    cluster: &mut Cluster<'_>,
    arguments: &Arguments,
    promises: &mut Promises,
) -> Result<(), Failure> {
    println!("measuring ({}):", promises.part);
    let mut runs = [Vec::new(), Vec::new()];
    for pair in 0..arguments.pairs {
        for (ids, runs) in [RINGLOG_IDS, OTHER_IDS].into_iter().zip(&mut runs) {
            runs.push(measure(cluster, ids, arguments)?);
            if pair == 0 {
                replicas::compare(cluster, Until::LogEnd, promises)?;
            }
            delete_topic(cluster, ids)?;
        }
    }
    let other = if arguments.against == Against::Kafka { "Apache Kafka" } else { "with Fetch" };
    let mut note = |what: &str, figure: fn(&Run) -> f64| {
        let [ours, theirs] =
            runs.each_ref().map(|it| Spread::of(it.iter().map(figure)).expect("there is a pair"));
        promises.note(&format!("{what}, Ringlog"), ours.text());
        promises.note(&format!("{what}, {other}"), theirs.text());
        let pairs =
            runs[0].iter().zip(&runs[1]).map(|(ours, theirs)| figure(ours) / figure(theirs));
        let ratios = Spread::of(pairs).expect("there is a pair");
        promises.note(&format!("{what}, ratio within a pair"), ratios.text());
    };
    note("million messages a second", |it| it.messages_per_second / 1e6);
    note("CPU seconds per GB", |it| it.cpu_seconds_per_gb);
    note("p50 in ms", |it| it.latency.p50_us / 1e3);
    note("p99 in ms", |it| it.latency.p99_us / 1e3);
    note("p99.9 in ms", |it| it.latency.p999_us / 1e3);
    Ok(())
}

fn measure(cluster: &mut Cluster<'_>, ids: [u8; 3], arguments: &Arguments) -> Result<Run, Failure> {
    let replicas = |index: usize| [0, 1, 2].map(|it| ids[(index + it) % 3].to_string()).join(":");
    let assignment = comma_separated((0..arguments.partitions).map(replicas));
    cluster.create_topic("bench", &format!("--replica-assignment {assignment}"))?;
    // A follower that fetches before its leader knows the topic backs off for 1 s. Wait that out.
    std::thread::sleep(Duration::from_millis(1500));
    let mut load = format!(
        "--topic bench --acks all --message-bytes 100 --batch-messages 640 --inflight 5 \
         --producers {} --duration {}",
        // Each producer has a connection to each leader.
        arguments.connections.div_ceil(arguments.partitions.min(3) as u32),
        arguments.seconds
    );
    load.extend(arguments.rate.map(|rate| format!(" --rate {rate}")));
    let cpu_time =
        || ids.iter().map(|id| cluster.server(*id).task().cpu_time()).sum::<Result<Duration, _>>();
    let before = cpu_time()?;
    let report = cluster.loadgen.run("produce", cluster.address(ids[0]), &words(&load))?;
    let messages_per_second = report.messages_per_second;
    let gigabytes =
        report.megabytes_per_second / messages_per_second * report.messages_total as f64 / 1e3;
    let cpu_seconds_per_gb = (cpu_time()? - before).as_secs_f64() / gigabytes;
    let latency = report.latency.ok_or("the load generator reports no latency")?;
    println!(
        "  brokers {ids:?}: {messages_per_second:.0} messages/s, {cpu_seconds_per_gb:.2} CPU s/GB, \
         p50 {:.0} µs, p99 {:.0} µs",
        latency.p50_us, latency.p99_us
    );
    Ok(Run { messages_per_second, cpu_seconds_per_gb, latency })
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
