//! `cargo acceptance loadgen`: checks the load generator against real nodes, and beside Kafka's
//! Java clients.

use std::net::SocketAddr;
use std::process::Command;
use std::time::Duration;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::load::Running;
use ringlog_testkit::machine::Machine;
use ringlog_testkit::metrics::Page;
use ringlog_testkit::place::Place;
use ringlog_testkit::process::{self, LOAD_CPU, SERVER_CPU, Subprocess};
use ringlog_testkit::{Failure, TemporaryFolder, eventually, free_ports};

use crate::broker::{self, Setup};
use crate::cluster::harness::{Cluster, Kind, Options, Quorum, Topology, require, words};
use crate::connection::Connection;
use crate::promises::Promises;

const MESSAGES: &str = "kafka_server_brokertopicmetrics_messagesin_total";
/// The seconds in which the JVM compiles the clients.
const JAVA_WARM_UP: u64 = 30;
/// The seconds for which each side is measured.
const SECONDS: u64 = 10;

/// The options of `cargo acceptance loadgen`.
#[derive(clap::Args)]
pub struct Arguments {
    /// Only compare with Kafka's Java clients, which needs a quiet machine
    #[arg(long)]
    java: bool,
}

/// Runs the suite.
pub fn run(place: &Place, arguments: &Arguments) -> Result<(), Failure> {
    let mut promises = Promises::default();
    if arguments.java {
        // With the workloads' own 16 and 50 producers, Java's threads queue for their one core.
        // Their requests then grow, which says nothing about the rules of batching.
        beside_java(place, "sticky", 4, 8_000, &mut promises)?;
        beside_java(place, "keyed", 4, 4_000, &mut promises)?;
    } else {
        failover(place, &mut promises)?;
        compare(place)?;
        self_test(place)?;
    }
    promises.report(place, &Machine::read(place)?, "loadgen")
}

fn loadgen(place: &Place, line: &str) -> Command {
    let mut command = process::tethered("");
    command.arg(place.binaries().join("ringlog-loadgen")).args(words(line));
    command
}

/// Kills one of three nodes under producers and groups that use several topics.
fn failover(place: &Place, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "failover";
    let topology = Topology { quorum: Quorum::Combined, ..Topology::of(&[Kind::Ringlog; 3]) };
    let mut cluster = Cluster::start(place, &topology, Options::default())?;
    let line = "run fanout --topics 3 --partitions 4 --producers 3 --groups 2 --consumers 2 \
                --rate 300 --messages 3000 --commit-ms 500 --drain 600 --verify --json";
    let running = Running::start(loadgen(place, line).args(["--bootstrap", &cluster.bootstrap()]))?;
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
fn compare(place: &Place) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(place.work(), "compare")?;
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
            process::everything_of(loadgen(place, &line).current_dir(folder.path()))?;
        require(was_good == is_good && text.contains(expected), format!("{line}:\n{text}"))?;
    }
    let line = "compare production --rounds 1 --rate 1k --duration 1s --vary tls=off,on \
                --with verify=true --output page/production";
    let text = process::output_of(loadgen(place, line).current_dir(folder.path()))?;
    require(text.contains("The runs differed in TLS (false → true)."), text)?;
    let page = std::fs::read_to_string(folder.path().join("page/index.html"))?;
    require(page.contains("3 brokers, 1 topic, 4 partitions, 3 replicas"), "it ran on one node")?;
    require(folder.path().read_dir()?.count() == 1, "compare has left files behind")
}

/// Checks that the self-test uses two directories, and leaves nothing in them.
fn self_test(place: &Place) -> Result<(), Failure> {
    let folder = TemporaryFolder::new(place.work(), "self-test")?;
    let disks = ["a", "b"].map(|name| folder.path().join(name));
    disks.iter().try_for_each(std::fs::create_dir)?;
    let line = "self-test single --duration 1 --data-dir a,b --with fixed-batches=true";
    let (is_good, text) = process::everything_of(loadgen(place, line).current_dir(folder.path()))?;
    require(is_good && text.contains("writing to b") && text.contains("| ####"), text)?;
    let is_empty = |disk: &std::path::PathBuf| disk.read_dir().is_ok_and(|it| it.count() == 0);
    require(disks.iter().all(is_empty), "the self-test has left files behind")
}

/// Runs `load`, and returns how many messages the broker has seen per request and per batch.
fn sizes<T>(
    page: SocketAddr,
    load: impl FnOnce() -> Result<T, Failure>,
) -> Result<([f64; 2], T), Failure> {
    let before = Page::scrape(page)?;
    let result = load()?;
    let after = Page::scrape(page)?;
    let grown = |count: &dyn Fn(&Page) -> f64| count(&after) - count(&before);
    let requests = "kafka_network_requestmetrics_requests_total";
    let requests = grown(&|page| page.sum(requests, &[("request", "Produce")]));
    // The series without a label counts all topics, also those that have been deleted.
    let of_all_topics = |name| grown(&|page| page.get(name, &[]).unwrap_or(0.0));
    let batches = of_all_topics("kafka_server_brokertopicmetrics_totalproducerequests_total");
    Ok(([requests, batches].map(|count| of_all_topics(MESSAGES) / count), result))
}

fn beside_java(
    place: &Place,
    workload: &'static str,
    producers: u32,
    rate: u32,
    promises: &mut Promises,
) -> Result<(), Failure> {
    promises.part = workload;
    let folder = TemporaryFolder::new(place.work(), "java")?;
    let page = free_ports(1);
    let setup = Setup::new(place, broker::Kind::Ringlog { shards: 1 }, folder.path());
    let arguments = &["--http-listen", &page.to_string()];
    let server = Setup { cpus: SERVER_CPU, arguments, ..setup }.start()?;
    let address = server.address;
    Connection::open(address)?.create(workload, 100, "")?;
    let source = place.root().join("broker/tests/clients/FixedRate.java");
    let mut command = process::tethered(&LOAD_CPU.to_string());
    command.args(["java", "-Xmn1g", "-cp", &Kafka::fetch(place)?.class_path()]).arg(source);
    command
        .args(words(&format!("{address} {workload} {producers} {rate} {JAVA_WARM_UP} {SECONDS}")));
    let [output, log] = ["java.out", "java.log"].map(|name| folder.path().join(name));
    let mut java = Subprocess::spawn("Java", &mut command, &output, &log)?;
    java.wait_for(Duration::from_millis(50), || {
        require(std::fs::read_to_string(&output)?.contains("The warm-up is over"), "not warm")
    })?;
    let (theirs, text) = sizes(page, || java.finish(Duration::from_secs(120)))?;
    let line = format!(
        "run {workload} --bootstrap {address} --producers {producers} --rate {rate} --groups 1 \
         --commit-ms 0 --warmup 1 --duration {SECONDS} --cpus {LOAD_CPU}"
    );
    let (ours, report) = sizes(page, || process::output_of(&mut loadgen(place, &line)))?;
    for (unit, ours, theirs) in [("request", ours[0], theirs[0]), ("batch", ours[1], theirs[1])] {
        let found = format!("{ours:.2}, and Java {theirs:.2}");
        let is_near = (ours / theirs - 1.0).abs() <= 0.25;
        promises.row(&format!("messages per {unit}"), found, "within 25 %".into(), is_near);
    }
    let latencies = text.lines().chain(report.lines()).filter_map(|it| it.split_once(" latency: "));
    for (what, found) in latencies {
        promises.note(what, found.into());
    }
    server.stop()
}
