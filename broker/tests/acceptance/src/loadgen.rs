//! `cargo acceptance loadgen`: checks the load generator against real nodes, and beside Kafka's
//! Java clients.

use std::process::Command;

use ringlog_testkit::load::Running;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::process;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually};

use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology, require, words};
use crate::promises::Promises;

mod java;

const MESSAGES: &str = "kafka_server_brokertopicmetrics_messagesin_total";

/// The options of `cargo acceptance loadgen`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Only compare with Kafka's Java clients, which needs a quiet machine
    #[arg(long)]
    java: bool,
}

/// Runs the suite.
pub fn run(workspace: &Workspace, arguments: &Arguments) -> Result<(), Failure> {
    let mut promises = Promises::default();
    if arguments.java {
        java::run(workspace, &mut promises)?;
    } else {
        failover(workspace, &mut promises)?;
        compare(workspace)?;
        self_test(workspace)?;
    }
    promises.report(workspace, &Machine::read(workspace)?, "loadgen")
}

fn loadgen(workspace: &Workspace, line: &str) -> Command {
    let mut command = process::tethered("");
    command.arg(workspace.binaries().join("ringlog-loadgen")).args(words(line));
    command
}

/// Kills one of three nodes under producers and groups that use several topics.
fn failover(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "failover";
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let mut cluster = Cluster::start(workspace, &topology, Options::default())?;
    let line = "run fanout --topics 3 --partitions 4 --producers 3 --groups 2 --consumers 2 \
                --rate 300 --messages 3000 --commit-ms 500 --drain 600 --verify --json";
    let running = Running::start(
        loadgen(workspace, line).args(["--bootstrap-server", &cluster.bootstrap()]),
    )?;
    let page = cluster.http_address(1);
    eventually(|| require(Page::scrape(page)?.sum(MESSAGES, &[]) > 200.0, "no load has arrived"))?;
    cluster.kill_broker(1)?;
    let report = running.finish()?.ok_or("the run did not start")?.raw;
    let count = |pointer| report.pointer(pointer).and_then(|it| it.as_u64()).unwrap_or(0);
    promises.exactly("messages verified by both groups", count("/verification/verified"), 6000);
    promises.exactly("end-to-end samples", count("/end_to_end_latency/count"), 6000);
    promises.at_least("connections lost", count("/errors/connection lost") as f64, 3.0, "");
    promises.at_least("commits", count("/offset_commits") as f64, 4.0, "");
    promises.note("the longest wait", format!("{} µs", report["latency"]["max_us"]));
    eventually(|| {
        let is_left = cluster.partitions_at(2)?.iter().any(|it| it.topic.starts_with("loadgen"));
        require(!is_left, "the run has left a topic behind")
    })
}

/// Checks which nodes `compare` starts, and that it leaves only its results.
fn compare(workspace: &Workspace) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "compare")?;
    for (options, is_good, expected) in [
        ("--vary replication=push,fetch --output page", true, "| io-backend "),
        ("--vary replication=push,fetch --nodes 1", false, "needs more than one node"),
        ("--vary default.replication.factor=1,3 --output page/b", true, "factor (1 → 3)"),
        ("--nodes 2 --broker-cpus 0 --output page/c", true, "The nodes shared their CPUs"),
        ("--vary num.io.threads=1,8", false, "num.io.threads has no effect"),
        ("--vary topic-config=preallocate=true,preallocate=false", false, "has no effect"),
        ("--vary group.max.size=5,9", false, "the same settings"),
        ("--vary memory=1G,1024M", false, "the same settings"),
        (
            "--vary log.roll.ms=1000,2000 --with topic-config=segment.ms=5000",
            false,
            "the same settings",
        ),
        ("--vary shards=1,9999", false, "needs as many CPUs"),
        ("--vary sharts=1,2", false, "unexpected argument '--sharts'"),
    ] {
        let line = format!(
            "compare bulk --rounds 1 --rate 1k --duration 1s --with partitions=4 {options}"
        );
        let (was_good, text) =
            process::everything_of(loadgen(workspace, &line).current_dir(folder.path()))?;
        require(was_good == is_good && text.contains(expected), format!("{line}:\n{text}"))?;
    }
    let line = "compare production --rounds 1 --rate 1k --duration 1s --vary tls=off,on \
                --with verify=true --output page/production";
    let text = process::output_of(loadgen(workspace, line).current_dir(folder.path()))?;
    require(text.contains("The runs differed in TLS (false → true)."), text)?;
    let page = std::fs::read_to_string(folder.path().join("page/index.html"))?;
    require(page.contains("3 brokers, 1 topic, 4 partitions, 3 replicas"), "it ran on one node")?;
    require(folder.path().read_dir()?.count() == 1, "compare has left files behind")
}

/// Checks that the self-test uses two directories, and leaves nothing in them.
fn self_test(workspace: &Workspace) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(workspace.work(), "self-test")?;
    let disks = ["a", "b"].map(|name| folder.path().join(name));
    disks.iter().try_for_each(std::fs::create_dir)?;
    let line = "self-test single --duration 1 --data-dir a,b --with fixed-batches=true";
    let (is_good, text) =
        process::everything_of(loadgen(workspace, line).current_dir(folder.path()))?;
    require(is_good && text.contains("writing to b") && text.contains("| ####"), text)?;
    let is_empty = |disk: &std::path::PathBuf| disk.read_dir().is_ok_and(|it| it.count() == 0);
    require(disks.iter().all(is_empty), "the self-test has left files behind")
}
