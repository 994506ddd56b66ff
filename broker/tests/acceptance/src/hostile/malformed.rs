//! Sends malformed frames of every API and version while a well-behaved client runs.
//!
//! Each attacker has one connection. It sends a bad frame, followed by a valid ApiVersions request
//! as a probe. The broker may either answer the probe or close the connection. It must not crash,
//! grow in memory, or delay the well-behaved client.

use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread;
use std::time::Duration;

use anyhow::anyhow;
use fastrand::Rng;
use ringlog_testkit::{Failure, process};

use super::harness::{Harness, MIB, settled_resident};
use super::mutate::{Bad, Seeds, mutate, seeds};
use super::socket;
use crate::raw;

const ATTACKERS: u64 = 16;
/// How long an attacker waits for a response. A timeout is no failure, since a Fetch may wait.
const RESPONSE_TIMEOUT: Duration = Duration::from_millis(50);
/// The probe's correlation id. It tells the probe's response from that to the mutated frame.
const PROBE: i32 = 0x7ead_beef;
/// The limit on the growth of the broker's resident memory during the attack.
const GROWTH_BYTES_MAX: f64 = 16.0 * MIB;

/// Counts of how the broker reacted to the bad frames.
#[derive(Default)]
struct Outcomes {
    answered: AtomicU64,
    refused: AtomicU64,
    silent: AtomicU64,
    unreachable: AtomicU64,
}

pub fn run(harness: &mut Harness<'_>) -> Result<(), Failure> {
    let seeds = seeds(harness.workspace.root())?;
    let folder = harness.folder()?;
    let settings = ["auto.create.topics.enable=false"];
    // With a small node id, a mutation would soon be a valid request to unregister this broker.
    let arguments = ["--memory", "64M", "--node-id", "710876695"];
    let setup = harness.setup(&folder, &arguments, &settings);
    let mut server = setup.start()?;
    let prober = setup.probe(None)?;
    let outcomes = Outcomes::default();
    // Warm up before measuring memory: produce enough to fill the broker's record cache, and send
    // every API, so that all one-time allocations have happened.
    harness.loadgen.run("produce", setup.address(), &["--topic", "warm", "--duration", "5"])?;
    attack(&seeds, setup.address(), 200, &outcomes, harness.seed, || Ok(()))?;
    let alone = harness.good_client(&setup)?;
    let before = settled_resident(&server)?;
    let mut beside = None;
    attack(&seeds, setup.address(), harness.pace.frames, &outcomes, !harness.seed, || {
        beside = Some(harness.good_client(&setup)?);
        Ok(())
    })?;
    let after = settled_resident(&server)?;
    server.check_alive()?;
    let log = server.log_text();
    prober.finish(&mut harness.promises)?;
    server.stop()?;
    let count = |counter: &AtomicU64| counter.load(Ordering::Relaxed);
    let sent = count(&outcomes.answered) + count(&outcomes.refused) + count(&outcomes.silent);
    harness.promises.note("APIs", seeds.len().to_string());
    let wanted = (harness.pace.frames * seeds.len() as u64) as f64;
    harness.promises.at_least("malformed frames", sent as f64, wanted, "");
    harness.promises.note("answered with an error", count(&outcomes.answered).to_string());
    harness.promises.note("connection closed", count(&outcomes.refused).to_string());
    harness.promises.note("no answer due", count(&outcomes.silent).to_string());
    harness.promises.at_most(
        "connections not accepted",
        count(&outcomes.unreachable) as f64,
        0.0,
        "",
    );
    harness.promises.at_most("panics in the log", log.matches("panicked").count() as f64, 0.0, "");
    harness.promises.at_most(
        "memory grown by",
        (after - before) / MIB,
        GROWTH_BYTES_MAX / MIB,
        "MiB",
    );
    harness.promises.note("memory", format!("{:.1} MiB", after / MIB));
    harness.compare_p99("good client's p99", &alone, &beside.ok_or("the good client never ran")?);
    Ok(())
}

/// Sends at least `frames` bad frames of each API, and continues until `meanwhile` returns.
fn attack(
    seeds: &Seeds,
    address: SocketAddr,
    frames: u64,
    outcomes: &Outcomes,
    seed: u64,
    meanwhile: impl FnOnce() -> Result<(), Failure>,
) -> Result<(), Failure> {
    let is_over = AtomicBool::new(false);
    thread::scope(|scope| {
        let attackers: Vec<_> = (0..ATTACKERS)
            .map(|index| {
                let is_over = &is_over;
                let random = Rng::with_seed(seed.wrapping_add(index));
                scope.spawn(move || {
                    process::yield_to_others().map_err(|failure| anyhow!("{failure}"))?;
                    let mut attacker = Attacker { address, stream: None, outcomes, random };
                    let mut round = 0;
                    while round * ATTACKERS < frames || !is_over.load(Ordering::Relaxed) {
                        attacker.round(seeds);
                        round += 1;
                    }
                    anyhow::Ok(())
                })
            })
            .collect();
        let outcome = meanwhile();
        is_over.store(true, Ordering::Relaxed);
        for attacker in attackers {
            attacker.join().map_err(|_| "an attacker panicked")??;
        }
        outcome
    })
}

struct Attacker<'a> {
    address: SocketAddr,
    stream: Option<TcpStream>,
    outcomes: &'a Outcomes,
    random: Rng,
}

impl Attacker<'_> {
    /// Sends one bad frame of each API.
    fn round(&mut self, seeds: &BTreeMap<i16, Vec<Vec<u8>>>) {
        for seeds in seeds.values() {
            let seed = &seeds[self.random.usize(..seeds.len())];
            let bad = mutate(seed, &mut self.random);
            let Some(stream) = self.connected() else {
                self.outcomes.unreachable.fetch_add(1, Ordering::Relaxed);
                thread::sleep(RESPONSE_TIMEOUT);
                continue;
            };
            let outcome = match send(&stream, &bad) {
                Outcome::Answered => {
                    self.stream = Some(stream);
                    &self.outcomes.answered
                }
                Outcome::Refused => &self.outcomes.refused,
                Outcome::Silent => &self.outcomes.silent,
            };
            outcome.fetch_add(1, Ordering::Relaxed);
        }
    }

    fn connected(&mut self) -> Option<TcpStream> {
        self.stream.take().or_else(|| {
            let stream = socket::connect(self.address).ok()?;
            stream.set_read_timeout(Some(RESPONSE_TIMEOUT)).ok()?;
            Some(stream)
        })
    }
}

enum Outcome {
    Answered,
    Refused,
    Silent,
}

fn send(mut stream: &TcpStream, bad: &Bad) -> Outcome {
    let probe = if bad.whole { raw::api_versions(PROBE) } else { Vec::new() };
    if stream.write_all(&[&bad.bytes[..], &probe].concat()).is_err() {
        return Outcome::Refused;
    }
    // After a frame with a wrong size, close our side, so the broker does not wait for more bytes.
    if !bad.whole && stream.shutdown(Shutdown::Write).is_err() {
        return Outcome::Refused;
    }
    let mut answer = [0; 4];
    loop {
        let mut size = [0; 4];
        if let Err(error) =
            stream.read_exact(&mut size).and_then(|()| stream.read_exact(&mut answer))
        {
            let is_late = matches!(
                error.kind(),
                std::io::ErrorKind::WouldBlock | std::io::ErrorKind::TimedOut
            );
            return if is_late { Outcome::Silent } else { Outcome::Refused };
        }
        let left = u64::from(u32::from_be_bytes(size)).saturating_sub(4);
        if std::io::copy(&mut stream.take(left), &mut std::io::sink()).is_err() {
            return Outcome::Refused;
        }
        if i32::from_be_bytes(answer) == PROBE {
            return Outcome::Answered;
        }
    }
}
