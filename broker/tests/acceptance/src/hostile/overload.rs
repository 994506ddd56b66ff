//! Offers 10 times the load that the broker can handle, under a memory limit of 512 MiB.
//!
//! The broker must detect the cgroup's limit by itself. A probe (one small request every 10 ms)
//! measures latency before, during and after the overload. At the end, all acknowledged records are
//! read back and verified.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use ringlog_testkit::Failure;
use ringlog_testkit::load::Running;
use ringlog_testkit::process::Server;

use super::harness::{Harness, MIB, settled_resident};
use super::probe::{self, Overdue, Sample, p99_us};
use crate::broker::Setup;
use crate::cluster::harness::words;

mod group;

use group::Group;

const LIMIT_BYTES: u64 = 512 << 20;
const TIMES: f64 = 10.0;
const PROBE_EVERY: Duration = Duration::from_millis(10);
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// How soon after the overload ends the broker must answer normally again.
const RECOVERY_MAX: Duration = Duration::from_secs(1);
/// Latencies below this many microseconds say nothing about the broker: the good client shares its
/// core with the load, and one tick of the kernel's scheduler is 4,000 microseconds.
const NOISE_US: f64 = 5_000.0;
/// The fraction of its normal maximum throughput that the broker must keep under overload.
const THROUGHPUT_MIN: f64 = 0.5;
const SMALL: [&str; 4] = ["--message-bytes", "100", "--batch-messages", "10"];
const LARGE: [&str; 4] = ["--message-bytes", "1000", "--batch-messages", "500"];

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let setup = harness.setup(&folder, &[], &[]);
    let group = Group::create(LIMIT_BYTES);
    if let Err(why) = &group {
        harness.promises.note("the limit is not enforced", why.to_string());
    }
    let group = group.ok();
    let setup = match &group {
        Some(_) => setup,
        None => Setup { arguments: &["--memory", "128M"], ..setup },
    };
    let start = || setup.start();
    let mut server = match &group {
        Some(group) => group.within(start)?,
        None => start()?,
    };
    let prober = setup.probe(None)?;
    let capacity = capacity(harness, &setup)?;
    harness.create_probe_topic(&setup)?;
    let is_over = AtomicBool::new(false);
    let (samples, end) = thread::scope(|scope| {
        let probe = scope.spawn(|| {
            probe::run(setup.address(), PROBE_EVERY, Overdue::Skip, |_| {
                is_over.load(Ordering::Relaxed)
            })
        });
        let end = storm(harness, &setup, capacity);
        thread::sleep(2 * QUIET_PERIOD);
        is_over.store(true, Ordering::Relaxed);
        let samples = probe.join().map_err(|_| "the probe panicked")?;
        Ok::<_, Failure>((samples, end?))
    })?;
    server.check_alive()?;
    told(harness, &samples, end)?;
    memory(harness, &server, group.as_ref())?;
    for topic in ["small", "large"] {
        check(harness, &setup, topic)?;
    }
    prober.finish(&mut harness.promises)?;
    server.stop()
}

/// Measures the broker's maximum messages per second, with a closed loop of small requests.
fn capacity(harness: &mut Harness<'_>, setup: &Setup<'_>) -> Result<f64, Failure> {
    let common = ["--topic", "capacity", "--producers", "4", "--inflight", "8"];
    let time = ["--duration", "2", "--warmup", "0.5"];
    let arguments = [&common[..], &SMALL, &time].concat();
    let report = harness.loadgen.run("produce", setup.address(), &arguments)?;
    harness.promises.note("closed loop", format!("{:.0} messages/s", report.messages_per_second));
    Ok(report.messages_per_second)
}

/// When the load began and when it ended.
type Span = (Instant, Instant);

/// Runs the overload and waits until it ends.
fn storm(harness: &mut Harness<'_>, setup: &Setup<'_>, capacity: f64) -> Result<Span, Failure> {
    thread::sleep(QUIET_PERIOD);
    let began = Instant::now();
    let rate = (TIMES * capacity).to_string();
    let seconds = harness.pace.overload_seconds.to_string();
    let mut producers = Vec::new();
    for (topic, connections, inflight, sizes) in
        [("small", "256", "64", SMALL), ("large", "32", "8", LARGE)]
    {
        let load = format!(
            "--topic {topic} --producers {connections} --inflight {inflight} --rate {rate} \
             --duration {seconds} --drain 0 --verify --acks all"
        );
        let mut command = harness.loadgen.command("produce", setup.address(), &words(&load));
        command.args(sizes).args(["--ack-log", &ack_log(setup.folder, topic)]);
        producers.push(Running::start(&mut command)?);
    }
    // Add consumers that read old records, which are no longer in memory.
    let mut command = harness.loadgen.command(
        "consume",
        setup.address(),
        &["--topic", "capacity", "--consumers", "4", "--repeat", "--duration", &seconds],
    );
    let readers = Running::start(&mut command)?;
    let mut served = 0.0;
    let mut lost = 0;
    for producer in producers {
        let report = producer.finish()?.ok_or("a producer failed")?;
        served += report.messages_per_second;
        lost += report.reconnections;
    }
    let end = Instant::now();
    let _ = readers.finish()?;
    harness.promises.exactly("connections lost under it", lost, 0);
    harness.promises.note("asked for", format!("{:.0} messages/s, twice", TIMES * capacity));
    harness.promises.of_speed(|promises| {
        promises.at_least(
            "served under it",
            served / capacity,
            THROUGHPUT_MIN,
            "of the closed loop",
        )
    });
    Ok((began, end))
}

fn ack_log(folder: &Path, topic: &str) -> String {
    folder.join(format!("acknowledged-{topic}.txt")).display().to_string()
}

fn told(harness: &mut Harness<'_>, samples: &[Sample], (began, end): Span) -> Result<(), Failure> {
    let between = |from: Instant, to: Instant| -> Vec<Sample> {
        samples.iter().filter(|it| from <= it.due && it.due < to).copied().collect()
    };
    // Skip the probe's first requests, which are slower.
    let before = between(began - QUIET_PERIOD / 2, began);
    let during = between(began, end);
    if !p99_us(&before).is_finite() {
        return Err("the probe failed even before the overload began".into());
    }
    let failed = during.iter().filter(|it| it.latency.is_none()).count();
    harness.promises.note("the probe's p99 before", format!("{:.0} µs", p99_us(&before)));
    harness.promises.note("its p99 under load", format!("{:.0} µs", p99_us(&during)));
    harness.promises.at_most("its requests refused under load", failed as f64, 0.0, "");
    let answered = (during.len() - failed) as f64 / (end - began).as_secs_f64();
    harness
        .promises
        .of_speed(|it| it.at_least("its answers under load", answered, 1.0, "a second"));
    let good = (2.0 * p99_us(&before)).max(NOISE_US);
    let recovered = (0..40).map(|step| end + QUIET_PERIOD * step / 40).find(|&from| {
        let window = between(from, from + QUIET_PERIOD / 2);
        !window.is_empty() && p99_us(&window) <= good
    });
    let after = recovered.map_or(f64::INFINITY, |at| (at - end).as_secs_f64());
    harness.promises.note("its p99 in the second after", {
        format!("{:.0} µs", p99_us(&between(end, end + QUIET_PERIOD / 2)))
    });
    let limit = RECOVERY_MAX.as_secs_f64();
    harness.promises.of_speed(|promises| promises.at_most("recovered after", after, limit, "s"));
    Ok(())
}

fn memory(
    harness: &mut Harness<'_>,
    server: &Server,
    group: Option<&Group>,
) -> Result<(), Failure> {
    harness.promises.at_most(
        "memory after it",
        settled_resident(server)? / MIB,
        LIMIT_BYTES as f64 / MIB,
        "MiB",
    );
    if let Some(peak) = group.and_then(Group::peak_bytes) {
        harness.promises.note("most memory of the group", format!("{:.0} MiB", peak as f64 / MIB));
    }
    Ok(())
}

/// Checks that no acknowledged record is missing.
fn check(harness: &mut Harness<'_>, setup: &Setup<'_>, topic: &str) -> Result<(), Failure> {
    let log = ack_log(setup.folder, topic);
    let arguments = ["--topic", topic, "--verify", "--check-acks", &log];
    let (_, report) = harness.loadgen.run_checked("consume", setup.address(), &arguments)?;
    let verdict = report.verification.unwrap_or_default();
    let count = |name: &str| verdict[name].as_f64().unwrap_or(f64::INFINITY);
    harness.promises.at_least(
        &format!("{topic}: acknowledged"),
        count("acknowledged"),
        1.0,
        "messages",
    );
    for name in ["acknowledged_missing", "lost", "corrupt", "reordered"] {
        let what = format!("{topic}: {}", name.replace('_', " "));
        harness.promises.at_most(&what, count(name), 0.0, "");
    }
    Ok(())
}
