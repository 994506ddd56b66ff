//! The well-behaved client's p99 beside a throttled client, and during a flood of TLS handshakes.
//!
//! Each figure comes from alternating pairs of runs, without and with the neighbour.

use std::io::Read;
use std::net::SocketAddr;
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, sleep};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use ringlog_loadgen::net::control::read_security;
use ringlog_testkit::load::Running;
use ringlog_testkit::table::median;
use ringlog_testkit::{Failure, process};

use super::harness::{Harness, P99s};
use super::socket;
use crate::authority::Authority;
use crate::broker::{Kind, Setup};

/// The throttled client's quota, in millions of bytes per second.
const QUOTA_MB: f64 = 10.0;
/// The connections of a flood that are open at once.
const FLOODERS: usize = 8;
const BROKER: [&str; 2] = ["--memory", "512M"];

/// Measures the pairs. `beside` measures one p99 with the neighbour, and also returns the
/// neighbour's rate. Returns the median of those rates.
fn compare(
    harness: &mut Harness<'_>,
    setup: &Setup<'_>,
    what: &str,
    beside: impl Fn(&Harness<'_>) -> Result<(f64, f64), Failure>,
) -> Result<f64, Failure> {
    harness.create_probe_topic(setup)?;
    let mut alone = Vec::new();
    let mut disturbed = Vec::new();
    let mut rates = Vec::new();
    for _ in 0..harness.pace.good_runs {
        alone.push(harness.good_run(setup)?);
        let (p99, rate) = beside(harness)?;
        disturbed.push(p99);
        rates.push(rate);
    }
    let ratios: Vec<f64> = disturbed.iter().zip(&alone).map(|(it, alone)| it / alone).collect();
    let ratio = median(&ratios).ok_or("no run")?;
    let promises = &mut harness.promises;
    promises.note(&format!("{what}: p99 alone"), P99s::new(alone)?.to_string());
    promises.note(&format!("{what}: p99 beside it"), P99s::new(disturbed)?.to_string());
    promises.note(&format!("{what}: ratio"), format!("{ratio:.2}"));
    Ok(median(&rates).ok_or("no run")?)
}

/// A producer that would write as fast as it can has a quota, on a broker with two shards.
pub fn throttled(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let setup = harness.setup(&folder, &BROKER, &[]);
    let setup = Setup { kind: Kind::Ringlog { shards: 2 }, cpus: "0,1", ..setup };
    let server = setup.start()?;
    let prober = setup.probe(None)?;
    let mut quota = Command::new(harness.workspace.binaries().join("ringlog"));
    quota.args(["quota", "set", "--bootstrap-server", &setup.address().to_string()]);
    quota.args(["--client", ringlog_loadgen::net::control::CLIENT_ID]);
    process::output_of(quota.arg(format!("producer_byte_rate={}", QUOTA_MB * 1e6)))?;
    let rate = compare(harness, &setup, "a throttled producer", |harness| {
        // The producer uses up its burst during the warm-up, which is 15 s in a full run.
        let warm_up = harness.pace.seconds * 0.6;
        let span = harness.good_span().as_secs_f64();
        let arguments = format!("--topic throttled --warmup {warm_up} --duration {span}");
        let arguments: Vec<&str> = arguments.split(' ').collect();
        let command = harness.loadgen.command("produce", setup.address(), &arguments);
        let producer = Running::start(&mut process::at_idle_priority(&command))?;
        sleep(Duration::from_secs_f64(warm_up));
        let p99 = harness.good_run(&setup)?;
        Ok((p99, producer.finish()?.ok_or("the producer failed")?.megabytes_per_second))
    })?;
    harness.promises.of_speed(|promises| {
        promises.at_least("the producer's rate", rate, 0.9 * QUOTA_MB, "MB/s");
        promises.at_most("the producer's rate", rate, 1.1 * QUOTA_MB, "MB/s");
    });
    prober.finish(&mut harness.promises)?;
    server.stop()
}

/// Strangers make handshakes on a second listener. The broker's helper shares the shard's core.
pub fn handshakes(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let folder = harness.folder()?;
    let authority = Authority::new(harness.workspace.work(), "secrets")?;
    authority.issue("node", "IP:127.0.0.1")?;
    let setup = harness.setup(&folder, &BROKER, &[]);
    let secured = SocketAddr::new(setup.address().ip(), setup.port + 1);
    let listeners = format!("listeners=PLAINTEXT://{},SSL://{secured}", setup.address());
    let store = format!("ssl.keystore.location={}", authority.file("node.pem"));
    let setup = Setup { settings: &[&listeners, &store], ..setup };
    let server = setup.start()?;
    let prober = setup.probe(None)?;
    let client =
        format!("security.protocol=SSL\nssl.truststore.location={}", authority.file("ca.pem"));
    let tls = read_security(&authority.write("client", &client)?)?.tls.ok_or("no TLS")?;
    let mut hello = Vec::new();
    tls.connection("127.0.0.1")?.write_tls(&mut hello)?;
    let whole = || {
        tls.connection("127.0.0.1")?.complete_io(&mut socket::connect(secured)?)?;
        Ok(())
    };
    // A repeated first message costs the attacker nothing, and the broker a signature.
    let abandoned = || {
        let mut stream = socket::connect(secured)?;
        std::io::Write::write_all(&mut stream, &hello)?;
        Ok(stream.read_exact(&mut [0])?)
    };
    let floods: [(&str, &Attack<'_>); 2] =
        [("whole handshakes", &whole), ("abandoned handshakes", &abandoned)];
    for (what, attack) in floods {
        let rate = compare(harness, &setup, what, |it| flooded(attack, || it.good_run(&setup)))?;
        harness.promises.note(&format!("{what}: rate"), format!("{rate:.0} a second"));
    }
    prober.finish(&mut harness.promises)?;
    server.stop()
}

type Attack<'a> = dyn Fn() -> Result<(), Failure> + Sync + 'a;

/// Measures while [`FLOODERS`] threads repeat an attack. Also returns the attacks per second.
fn flooded(
    attack: &Attack<'_>,
    measure: impl FnOnce() -> Result<f64, Failure>,
) -> Result<(f64, f64), Failure> {
    let is_over = AtomicBool::new(false);
    let begun = Instant::now();
    let flood = || -> Result<u64, Failure> {
        process::yield_to_others()?;
        let mut count = 0;
        while !is_over.load(Ordering::Relaxed) {
            attack()?;
            count += 1;
        }
        Ok(count)
    };
    thread::scope(|scope| {
        let begin = |_| scope.spawn(|| flood().map_err(|failure| anyhow!("{failure}")));
        let flooders: Vec<_> = (0..FLOODERS).map(begin).collect();
        // The threads first run a program to lower their priority.
        sleep(Duration::from_millis(200));
        let measured = measure();
        is_over.store(true, Ordering::Relaxed);
        let counts = flooders.into_iter().map(|it| it.join().expect("no thread panicked"));
        let count = counts.sum::<anyhow::Result<u64>>()?;
        Ok((measured?, count as f64 / begun.elapsed().as_secs_f64()))
    })
}
