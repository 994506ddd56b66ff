//! Sends the same load with Kafka's Java clients and with the load generator, to Ringlog and to
//! Apache Kafka, and compares their batches and latencies.

use std::net::SocketAddr;
use std::time::Duration;

use ringlog_testkit::kafka::Kafka;
use ringlog_testkit::load::Running;
use ringlog_testkit::process::{self, LOAD_CPU, SERVER_CPU, Subprocess};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};
use serde_json::Value;

use super::loadgen;
use crate::broker::{Kind, Setup};
use crate::cluster::harness::words;
use crate::connection::Connection;
use crate::promises::Promises;

/// The seconds in which the JVM compiles Apache Kafka.
const KAFKA_WARM_UP: u32 = 75;
/// The seconds in which the JVM compiles the clients.
const JAVA_WARM_UP: u32 = 15;
/// The seconds for which each side is measured.
const SECONDS: u32 = 15;
/// The optimising compiler and page faults would delay the clients long after the warm-up.
const JAVA: &str = "java -XX:TieredStopAtLevel=1 -Xms1500m -Xmn1g -XX:+AlwaysPreTouch";

/// With so few partitions, batches grow at a rate that a JVM can send from one core.
const KEYED_PARTITIONS: i32 = 12;
// With the workloads' own 16 and 50 producers, Java's threads queue for their one core. Their
// requests then grow, which says nothing about the rules of batching.
const LOW: Load = Load { workload: "keyed", producers: 2, rate: 1_000 };
const HIGH: Load = Load { rate: 10_000, ..LOW };
const STICKY: Load = Load { workload: "sticky", producers: 4, rate: 8_000 };

/// What both clients send. The workload's name is also that of the topic.
#[derive(Clone, Copy)]
struct Load {
    workload: &'static str,
    producers: u32,
    rate: u32,
}

/// Runs the comparisons on both brokers.
pub fn run(workspace: &Workspace, promises: &mut Promises) -> Result<(), Failure> {
    for (name, kind) in [("Ringlog", Kind::Ringlog { shards: 1 }), ("Kafka", Kind::Kafka)] {
        promises.part = name;
        let folder = TemporaryFolder::new(workspace.work(), "java-broker")?;
        let server =
            Setup { cpus: SERVER_CPU, ..Setup::new(workspace, kind, folder.path()) }.start()?;
        let address = server.address;
        Connection::open(address)?.create("keyed", KEYED_PARTITIONS, "")?;
        if kind == Kind::Kafka {
            // More producers send more requests, so the JVM compiles their code sooner.
            run_generator(
                workspace,
                address,
                Load { producers: 8, rate: 4_000, ..LOW },
                KAFKA_WARM_UP,
            )?;
        }
        let high = compare(workspace, address, HIGH, promises)?;
        let low = compare(workspace, address, LOW, promises)?;
        promises.at_least("growth of Java's batches with the rate", high / low, 1.5, "times");
        Connection::open(address)?.create("sticky", 100, "")?;
        compare(workspace, address, STICKY, promises)?;
        server.stop()?;
    }
    Ok(())
}

/// Runs one client after the other, and returns Java's messages per batch.
fn compare(
    workspace: &Workspace,
    address: SocketAddr,
    load: Load,
    promises: &mut Promises,
) -> Result<f64, Failure> {
    let reports =
        [run_java(workspace, address, load)?, run_generator(workspace, address, load, SECONDS)?];
    // A missing figure is not a number, which is within no tolerance.
    let number = |value: &Value| value.as_f64().unwrap_or(f64::NAN);
    let ratio = |a: &str, b: &str| reports.each_ref().map(|it| number(&it[a]) / number(&it[b]));
    let millis = |kind: &str, at: &str| reports.each_ref().map(|it| number(&it[kind][at]) / 1e3);
    let label = |what| format!("{} at {}/s: {what}", load.workload, load.rate);
    // The latencies get more room, because only Java's include the work of a real client.
    for (what, [java, ours], tolerance) in [
        ("messages per batch", ratio("messages", "batches"), Some(25.0)),
        ("batches per request", ratio("batches", "requests"), Some(25.0)),
        ("messages per request", ratio("messages", "requests"), Some(25.0)),
        ("p50 in ms", millis("latency", "p50_us"), Some(30.0)),
        ("p99 in ms", millis("latency", "p99_us"), Some(50.0)),
        ("end-to-end p50 in ms", millis("end_to_end_latency", "p50_us"), None),
        ("end-to-end p99 in ms", millis("end_to_end_latency", "p99_us"), None),
    ] {
        let found = format!("generator {ours:.2}, Java {java:.2}");
        let promise = tolerance.map(|percent| format!("within {percent} % of Java"));
        let is_near = tolerance.is_none_or(|percent| (ours / java - 1.0).abs() * 100.0 <= percent);
        promises.row(&label(what), found, promise.unwrap_or_default(), is_near);
    }
    let busy = number(&reports[0]["own_cpu_seconds"]) / f64::from(SECONDS) * 100.0;
    promises.at_most(&label("Java's use of its core"), busy, 80.0, "%");
    Ok(ratio("messages", "batches")[0])
}

fn run_java(workspace: &Workspace, address: SocketAddr, load: Load) -> Result<Value, Failure> {
    let Load { workload, producers, rate } = load;
    let line = format!("{address} {workload} {producers} {rate} {JAVA_WARM_UP} {SECONDS}");
    let mut command = process::tethered(&LOAD_CPU.to_string());
    command.args(words(JAVA)).args(["-cp", &Kafka::fetch(workspace)?.class_path()]);
    command.arg(workspace.root().join("broker/tests/clients/FixedRate.java")).args(words(&line));
    let folder = TemporaryFolder::new(workspace.work(), "java")?;
    let [output, log] = ["java.out", "java.log"].map(|name| folder.path().join(name));
    let java = Subprocess::spawn("Java", &mut command, &output, &log)?;
    Ok(serde_json::from_str(&java.finish(Duration::from_secs(120))?)?)
}

fn run_generator(
    workspace: &Workspace,
    address: SocketAddr,
    Load { workload, producers, rate }: Load,
    seconds: u32,
) -> Result<Value, Failure> {
    let line = format!(
        "run {workload} --bootstrap-server {address} --topic {workload} --append \
         --producers {producers} \
         --rate {rate} --groups 1 --commit-ms 0 --warmup 2 --duration {seconds} \
         --cpus {LOAD_CPU} --json"
    );
    let report = Running::start(&mut loadgen(workspace, &line))?.finish()?;
    Ok(report.ok_or(format!("`{line}` did not start"))?.raw)
}
