//! Whether a skewed load finds the idle cores.

use std::net::SocketAddr;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_client::{BootstrapServers, BrokerClient};
use ringlog_testkit::load::Running;
use ringlog_testkit::process::{output_of, tethered};
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually};
use ringlog_wire::api::metadata::{self, MetadataRequest, MetadataResponse};
use serde_json::Value;

use super::Broker;
use crate::cluster::harness::{require, words};
use crate::connection::Connection;
use crate::promises::Promises;
use crate::shard_moves::ask_for_shard;

/// The time that the broker gets to balance its shards.
const SETTLING: Duration = Duration::from_secs(120);
/// The load must not fill the disk.
const RETENTION: &[&str] = &[
    "log.retention.bytes=16000000",
    "log.segment.bytes=16000000",
    "log.segment.delete.delay.ms=0",
    "log.retention.check.interval.ms=1000",
    "log.initial.task.delay.ms=0",
];
/// The load generator takes the first four topics, in the order of their names.
const BUSY_TOPICS: [&str; 4] = ["skewed-0", "skewed-1", "skewed-10", "skewed-100"];
pub const MOVES: &str = "ringlog_shard_moves_total";

/// Starts a broker that keeps only its newest records.
pub fn start(
    workspace: &Workspace,
    folder: &TemporaryFolder,
    shards: u16,
) -> Result<Broker, Failure> {
    Broker::start_with(workspace, folder.path(), shards, &[folder.path().join("data")], RETENTION)
}

/// Starts the load generator with these `arguments`.
pub fn run(workspace: &Workspace, broker: SocketAddr, arguments: &str) -> Result<Running, Failure> {
    let mut command = tethered("");
    command.arg(workspace.binaries().join("ringlog-loadgen")).arg("run");
    Running::start(command.args(words(arguments)).args(["--bootstrap-server", &broker.to_string()]))
}

/// Runs `ringlog cluster` with these `arguments`.
fn cluster(workspace: &Workspace, broker: SocketAddr, arguments: &str) -> Result<String, Failure> {
    let mut command = Command::new(workspace.binaries().join("ringlog"));
    command.args(["cluster", "--bootstrap-server", &broker.to_string()]);
    output_of(command.args(words(arguments)))
}

/// What `ringlog cluster shards` says of the last measurement.
struct Load {
    /// The largest share of its time in which a shard has had work.
    busy_percent: f64,
    /// The work of the busiest shard, divided by the mean.
    of_mean: f64,
    /// The same, divided by the work that is left to it if the named partitions are placed anew:
    /// the largest first, each on the shard with the least work. That is at least the mean.
    of_best: f64,
}

fn load(workspace: &Workspace, broker: SocketAddr) -> Result<Load, Failure> {
    let shards: Vec<Value> = serde_json::from_str(&cluster(workspace, broker, "shards --json")?)?;
    let all = |field| shards.iter().filter_map(move |it| it.get(field)?.as_f64());
    let mean = all("work_micros").sum::<f64>() / shards.len() as f64;
    let named = shards.iter().filter_map(|it| it["busiest_partitions"].as_array()).flatten();
    let mut partitions = Vec::from_iter(named.filter_map(|it| it["work_micros"].as_f64()));
    partitions.sort_by(f64::total_cmp);
    let mut placed = Vec::from_iter(all("connections_work_micros"));
    while let Some(work) = partitions.pop() {
        placed.sort_by(f64::total_cmp);
        placed[0] += work;
    }
    let busiest = all("work_micros").fold(0.0, f64::max);
    Ok(Load {
        busy_percent: all("busy_percent").fold(0.0, f64::max),
        of_mean: busiest / mean,
        of_best: busiest / placed.into_iter().fold(mean, f64::max),
    })
}

/// Runs the workload `skewed` until the shards are balanced, and then for `rest` more. Its busy
/// partitions begin on one shard, because a small machine could not make a shard busy otherwise.
pub fn spread(
    workspace: &Workspace,
    shards: u16,
    rest: Duration,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = "skew";
    let folder = TemporaryFolder::new(workspace.work(), "skew")?;
    let broker = start(workspace, &folder, shards)?;
    let address = broker.server.address;
    let seconds = (SETTLING + rest).as_secs() + 120;
    let skewed = format!("skewed --topic skewed --duration {seconds} --keep-free 0");
    let mut running = run(workspace, address, &skewed)?;
    let mut client = BrokerClient::connect(&BootstrapServers::new(&address.to_string()))?;
    for topic in BUSY_TOPICS {
        let partitions = eventually(|| {
            let all = MetadataRequest { topics: None, ..MetadataRequest::default() };
            let topics = client.call::<_, MetadataResponse>(&metadata::API, &all)?.topics;
            let found = topics.into_iter().find(|it| it.name.as_deref() == Some(topic));
            Ok(found.ok_or("a topic is missing")?.partitions.len() as i32)
        })?;
        for index in 0..partitions {
            eventually(|| require(ask_for_shard(&mut client, topic, index, 1)?.is_none(), topic))?;
        }
    }
    let moves = || Ok::<_, Failure>(broker.metrics()?.sum(MOVES, &[]));
    let forced = moves()?;
    let mut watch = |span| {
        let began = Instant::now();
        let mut loads = Vec::new();
        while loads.is_empty() || began.elapsed() < span {
            sleep(Duration::from_secs(5));
            require(!running.is_over()?, "the load has ended")?;
            loads.push(load(workspace, address)?);
        }
        Ok::<_, Failure>(loads)
    };
    let what = |what: &str| format!("{shards} shards: {what}");
    let describe = |it: &Load| format!("{:.2} of the mean, {} % busy", it.of_mean, it.busy_percent);
    let settling = watch(SETTLING)?;
    let worst = settling.iter().max_by(|a, b| a.of_mean.total_cmp(&b.of_mean));
    promises.note(&what("busiest shard at first"), worst.map(describe).unwrap_or_default());
    let (balanced, settled) = (&settling[settling.len() - 1], moves()?);
    promises.note(&what("moves"), (settled - forced).to_string());
    promises.note(&what("busiest shard then"), describe(balanced));
    promises.of_speed(|it| it.at_most(&what("its work"), balanced.of_best, 1.2, "of the best"));
    let busy = watch(rest)?.iter().map(|it| it.busy_percent).fold(0.0, f64::max);
    promises.note(&what("busiest shard later"), format!("up to {busy} % busy"));
    let later = moves()? - settled;
    promises.of_speed(|it| it.at_most(&what("later moves"), later, 0.0, "moves"));
    Ok(())
}

/// Compares the rates of two zstd partitions that begin on one of two shards.
pub fn separate(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "pair";
    let folder = TemporaryFolder::new(workspace.work(), "pair")?;
    let broker = start(workspace, &folder, 2)?;
    let address = broker.server.address;
    Connection::open(address)?.create("pair", 2, "")?;
    for index in 0..2 {
        cluster(workspace, address, &format!("move-to-shard pair {index} 1"))?;
    }
    let load =
        "zstd --topic pair --append --partitions 2 --fixed-batches --duration 60 --keep-free 0";
    let _running = run(workspace, address, load)?;
    let read = || -> Result<_, Failure> {
        let page = broker.metrics()?;
        let messages =
            page.sum("kafka_server_brokertopicmetrics_messagesin_total", &[("topic", "pair")]);
        Ok((page.sum(MOVES, &[]), messages, Instant::now()))
    };
    // The rate of each second, before and after the move.
    let mut rates = [Vec::new(), Vec::new()];
    let first = read()?;
    let mut last = first;
    for _ in 0..50 {
        sleep(Duration::from_secs(1));
        let next = read()?;
        let rate = (next.1 - last.1) / (next.2 - last.2).as_secs_f64();
        rates[usize::from(next.0 > first.0)].push(rate);
        last = next;
    }
    promises.exactly("moves", (last.0 - first.0) as u64, 1);
    // Only the seconds around the move count, because a rented machine's speed drifts.
    rates[0].reverse();
    let median = |it: Vec<f64>| Spread::of(it.into_iter().take(7)).map_or(0.0, |it| it.median);
    let [before, after] = rates.map(median);
    promises.note("messages per second", format!("{before:.0}, then {after:.0}"));
    promises.of_speed(|it| it.at_least("gain", after / before, 1.5, "times"));
    let log = std::fs::read_to_string(&broker.server.log)?;
    let pauses = log.lines().filter_map(|it| it.split_once("pause_ms=")?.1.trim().parse().ok());
    promises.of_speed(|it| it.at_most("longest pause", pauses.fold(0.0, f64::max), 100.0, "ms"));
    Ok(())
}
