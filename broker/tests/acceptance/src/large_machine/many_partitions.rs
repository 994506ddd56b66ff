//! Measures one shard with many slowly written partitions: its latency, its start after `kill -9`,
//! and its stop. At the end, every acknowledged record must be there.

use std::process::Command;
use std::time::Instant;

use ringlog_testkit::load::{Loadgen, Report, Running};
use ringlog_testkit::process::Server;
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder, eventually, http};

use crate::broker::{Kind, Setup};
use crate::cluster::harness::{require, words};
use crate::promises::Promises;

const LOAD: &str = "produce --json --append --partitions 5000 --rate 5000 --message-bytes 200 \
    --keys uniform:10000000";
/// Kubernetes kills a process that takes more seconds than this to stop.
const GRACE_SECONDS: f64 = 30.0;

/// Runs the part with this many topics.
pub fn measure(workspace: &Workspace, topics: u16, promises: &mut Promises) -> Result<(), Failure> {
    promises.part = "many-partitions";
    let folder = TemporaryFolder::new(workspace.work(), "many-partitions")?;
    let setup = Setup {
        arguments: &["--memory", "4G"],
        ..Setup::new(workspace, Kind::Ringlog { shards: 1 }, folder.path())
    };
    let acks = folder.path().join("acknowledged.txt").display().to_string();
    let common = format!("--topic many --topics {topics} --verify --timeout 300");
    // In this time, most partitions get a record.
    let seconds = 2 * u32::from(topics);
    let produce = |timing: String| -> Result<Report, Failure> {
        let options = format!("{LOAD} {common} {timing} --bootstrap-server {}", setup.address());
        let mut command = Command::new(workspace.binaries().join("ringlog-loadgen"));
        command.args(words(&options)).args(["--ack-log", &acks]);
        Ok(Running::start(&mut command)?.finish()?.ok_or("the producers have failed")?)
    };

    // The first stop gives the logs all their files, which makes later starts and stops slower.
    let server = start(&setup)?;
    let before = produce(format!("--duration {seconds}"))?;
    server.stop()?;
    let server = start(&setup)?;
    let measured = produce(format!("--warmup {seconds} --duration {}", 3 * seconds))?;
    server.kill()?;
    let (server, recovery_seconds) = timed(|| start(&setup))?;
    let after = produce(format!("--duration {seconds}"))?;
    let ((), stop_seconds) = timed(|| server.stop())?;
    require(setup.data().join(".kafka_cleanshutdown").exists(), "the stop was not clean")?;
    let (server, start_seconds) = timed(|| start(&setup))?;

    let check = [words(&common), vec!["--check-acks", &acks]].concat();
    let read = Loadgen::new(workspace.binaries(), None).run("consume", setup.address(), &check)?;
    let acknowledged = before.messages_total + measured.messages_total + after.messages_total;
    promises.exactly("records after all restarts", read.messages_total, acknowledged);
    let p99_ms = measured.latency.ok_or("no latency was measured")?.p99_us / 1000.0;
    promises.of_speed(|promises| {
        promises.at_most("p99 of acknowledgements", p99_ms, 25.0, "ms");
        promises.at_most("start after kill -9", recovery_seconds, GRACE_SECONDS, "s");
        promises.at_most("stop", stop_seconds, GRACE_SECONDS, "s");
        promises.at_most("start after the stop", start_seconds, GRACE_SECONDS, "s");
    });
    server.stop()
}

/// Starts the broker, and waits until it is ready.
fn start(setup: &Setup<'_>) -> Result<Server, Failure> {
    let server = setup.start()?;
    let status = || http::get(setup.http_address(), "/ready");
    eventually(|| require(status()?.0 == 200, "the broker is not ready"))?;
    Ok(server)
}

/// Returns the result of `work`, and the seconds that it took.
fn timed<T>(work: impl FnOnce() -> Result<T, Failure>) -> Result<(T, f64), Failure> {
    let begun = Instant::now();
    Ok((work()?, begun.elapsed().as_secs_f64()))
}
