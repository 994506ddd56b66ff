//! Whether a skewed load finds the idle cores.

use std::net::SocketAddr;
use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::load::Running;
use ringlog_testkit::process::{output_of, tethered};
use ringlog_testkit::table::Spread;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};
use serde_json::Value;

use super::Broker;
use crate::cluster::harness::{require, words};
use crate::connection::Connection;
use crate::promises::Promises;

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
const MOVES: &str = "ringlog_shard_moves_total";

fn start(workspace: &Workspace, folder: &TemporaryFolder, shards: u16) -> Result<Broker, Failure> {
    Broker::start_with(workspace, folder.path(), shards, &[folder.path().join("data")], RETENTION)
}

/// Starts the load generator with these `arguments`.
fn run(workspace: &Workspace, broker: SocketAddr, arguments: &str) -> Result<Running, Failure> {
    let mut command = tethered("");
    command.arg(workspace.binaries().join("ringlog-loadgen")).arg("run");
    Running::start(command.args(words(arguments)).args(["--bootstrap", &broker.to_string()]))
}

/// Runs `ringlog cluster` with these `arguments`.
fn cluster(workspace: &Workspace, broker: SocketAddr, arguments: &str) -> Result<String, Failure> {
    let mut command = Command::new(workspace.binaries().join("ringlog"));
    command.args(["cluster", "--bootstrap-server", &broker.to_string()]);
    output_of(command.args(words(arguments)))
}

/// The work of the busiest shard, divided by the least that any placement could leave it.
fn imbalance(workspace: &Workspace, broker: SocketAddr) -> Result<f64, Failure> {
    let shards: Vec<Value> = serde_json::from_str(&cluster(workspace, broker, "shards --json")?)?;
    let all = |path| shards.iter().filter_map(move |it| it.pointer(path)?.as_f64());
    let mean = all("/work_micros").sum::<f64>() / shards.len() as f64;
    let indivisible =
        all("/busiest_partitions/0/work_micros").chain(all("/connections_work_micros"));
    Ok(all("/work_micros").fold(0.0, f64::max) / indivisible.fold(mean, f64::max))
}

/// Runs the workload `skewed` until the shards are balanced, and then for `rest` more.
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
    let seconds = (SETTLING + rest).as_secs() + 60;
    let mut running =
        run(workspace, address, &format!("skewed --duration {seconds} --keep-free 0"))?;
    let began = Instant::now();
    let mut worst = 0.0;
    while began.elapsed() < SETTLING {
        sleep(Duration::from_secs(5));
        worst = imbalance(workspace, address)?.max(worst);
    }
    let what = |what: &str| format!("{shards} shards: {what}");
    let moves = broker.metrics()?.sum(MOVES, &[]);
    promises.note(&what("busiest shard at first"), format!("{worst:.2} of the best"));
    promises.note(&what("moves"), moves.to_string());
    let balanced = imbalance(workspace, address)?;
    promises.of_speed(|it| it.at_most(&what("busiest shard"), balanced, 1.2, "of the best"));
    sleep(rest);
    require(!running.is_over()?, "the load has ended")?;
    let later = broker.metrics()?.sum(MOVES, &[]) - moves;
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
        let messages = page.sum("kafka_server_brokertopicmetrics_messagesin_total", &[]);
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
    let [before, after] = rates.map(|it| Spread::of(it).map_or(0.0, |it| it.median));
    promises.note("messages per second", format!("{before:.0}, then {after:.0}"));
    promises.of_speed(|it| it.at_least("gain", after / before, 1.5, "times"));
    let log = std::fs::read_to_string(&broker.server.log)?;
    let pauses = log.lines().filter_map(|it| it.split_once("pause_ms=")?.1.trim().parse().ok());
    promises.of_speed(|it| it.at_most("longest pause", pauses.fold(0.0, f64::max), 100.0, "ms"));
    Ok(())
}
