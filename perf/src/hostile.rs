//! `cargo perf hostile`: malicious and overloading clients, alongside well-behaved ones.
//!
//! The broker has core 0 and all load core 1; attackers run at idle priority, so that what a good
//! client sees is the broker's doing and not the attackers' CPU use. Each part starts a broker of
//! its own, prints its rows, and says of each whether the promise was kept; one broken promise
//! fails the run. Where a good client's latency is compared, its records are acknowledged from
//! memory: the stalls of a shared disk would hide the effect.

mod fairness;
mod idle;
mod malformed;
mod mutate;
mod overload;
mod probe;
mod slow;
mod socket;

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use crate::Failure;
use crate::broker::{Brokers, Kind, Setup};
use crate::kafka::Kafka;
use crate::load::Loadgen;
use crate::machine::{Machine, WithoutAutogroups};
use crate::place::Place;
use crate::process::{self, LOAD_CPU, SERVER_CPU, Server, TemporaryFolder};
use crate::promises::Promises;
use probe::Overdue;

const MIB: f64 = 1024.0 * 1024.0;
/// Percentiles below this are told apart by the scheduler only: the good client shares its core
/// with the load, and a tick is 4,000, microseconds.
const NOISE_US: f64 = 5_000.0;
/// In a quick run, which finds what waits for a timeout and no more, microseconds.
const NOISE_QUICK_US: f64 = 100_000.0;
/// Between two requests of the good client.
const GOOD_INTERVAL: Duration = Duration::from_millis(2);

/// Which parts, and how long.
#[derive(clap::Args)]
pub struct Arguments {
    /// About a minute in all, for every change; the numbers are not to be quoted
    #[arg(long)]
    quick: bool,
    /// Parts to run
    #[arg(long, value_delimiter = ',', default_value = "malformed,idle,fairness,overload,slow")]
    parts: Vec<String>,
    /// Malformed frames for each API [default: 1,000,000; quick: 3,000]
    #[arg(long)]
    frames: Option<u64>,
    /// Decides what is malformed
    #[arg(long, default_value_t = 1)]
    seed: u64,
}

/// The durations and counts of one kind of run.
#[derive(Clone, Copy, Debug)]
struct Pace {
    is_quick: bool,
    frames: u64,
    seconds: f64,
    good_runs: usize,
    idle_connections: usize,
    active_connections: usize,
    slow_connections: usize,
    overload_seconds: f64,
}

impl Pace {
    /// The latency below which differences are not the broker's, microseconds.
    fn noise_us(self) -> f64 {
        if self.is_quick { NOISE_QUICK_US } else { NOISE_US }
    }
}

/// What the parts share.
struct Harness<'a> {
    place: &'a Place,
    brokers: Brokers<'a>,
    loadgen: Loadgen,
    pace: Pace,
    seed: u64,
    promises: Promises,
}

/// 99th percentiles of several runs, microseconds, in order.
struct P99s(Vec<f64>);

impl P99s {
    /// # Errors
    /// There is none.
    fn new(mut runs: Vec<f64>) -> Result<Self, Failure> {
        runs.sort_by(f64::total_cmp);
        if runs.is_empty() { Err("no run".into()) } else { Ok(Self(runs)) }
    }

    fn least(&self) -> f64 {
        self.0[0]
    }

    fn median(&self) -> f64 {
        self.0[self.0.len() / 2]
    }
}

impl fmt::Display for P99s {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (least, most) = (self.least(), self.0[self.0.len() - 1]);
        write!(out, "{:.0} µs ({least:.0} to {most:.0})", self.median())
    }
}

type Part = fn(&mut Harness<'_>) -> Result<(), Failure>;

const PARTS: [(&str, Part); 5] = [
    ("malformed", malformed::run),
    ("idle", idle::run),
    ("fairness", fairness::run),
    ("overload", overload::run),
    ("slow", slow::run),
];

/// Runs the parts; an error when a promise was broken.
pub fn run(place: &Place, arguments: &Arguments) -> Result<(), Failure> {
    let pace = pace(arguments);
    let machine = Machine::read(place)?;
    if machine.cores < 2 {
        return Err("expected two cores, one for the broker and one for the load".into());
    }
    socket::allow_many()?;
    process::pin_to(LOAD_CPU)?;
    place.build(&["ringlog-loadgen", "ringlog"])?;
    let _fair = WithoutAutogroups::begin();
    let kafka = Kafka::absent();
    let mut harness = Harness {
        place,
        brokers: Brokers { kafka: &kafka, binaries: place.binaries() },
        loadgen: Loadgen::new(place.binaries(), Some(LOAD_CPU)),
        pace,
        seed: arguments.seed,
        promises: Promises::default(),
    };
    for name in &arguments.parts {
        let part = PARTS.iter().find(|(known, _)| known == name);
        let (name, part) = part.ok_or_else(|| format!("--parts: there is no {name:?}"))?;
        println!("{name}:");
        harness.promises.part = name;
        part(&mut harness).map_err(|failure| format!("{name}: {failure}"))?;
    }
    harness.promises.report(place, &machine, pace.is_quick, "hostile")
}

fn pace(arguments: &Arguments) -> Pace {
    let is_quick = arguments.quick;
    let or = |quick: f64, full: f64| if is_quick { quick } else { full };
    Pace {
        is_quick,
        frames: arguments.frames.unwrap_or(or(3e3, 1e6) as u64),
        seconds: or(3.0, 25.0),
        good_runs: or(3.0, 5.0) as usize,
        idle_connections: or(2e3, 1e4) as usize,
        active_connections: or(1e3, 2e3) as usize,
        slow_connections: or(200.0, 500.0) as usize,
        overload_seconds: or(6.0, 30.0),
    }
}

impl<'a> Harness<'a> {
    fn folder(&self) -> Result<TemporaryFolder, Failure> {
        TemporaryFolder::new(self.place.work(), &format!("hostile-{}", self.promises.part))
    }

    fn setup<'s>(
        &self,
        folder: &'s TemporaryFolder,
        arguments: &'s [&'s str],
        settings: &'s [&'s str],
    ) -> Result<Setup<'s>, Failure> {
        Ok(Setup {
            kind: Kind::Ringlog { shards: 1 },
            folder: folder.path(),
            port: process::free_ports(2)?,
            cpus: SERVER_CPU,
            settings,
            arguments,
        })
    }

    fn create_probe_topic(&self, setup: &Setup<'_>) -> Result<(), Failure> {
        let arguments = ["--topic", probe::TOPIC, "--partitions", "1", "--messages", "1"];
        self.loadgen.run("produce", setup.address(), &arguments).map(drop)
    }

    /// A well-behaved producer's latency, in several runs with a connection each.
    fn good_client(&self, setup: &Setup<'_>) -> Result<P99s, Failure> {
        self.create_probe_topic(setup)?;
        let span = Duration::from_secs_f64(self.pace.seconds / self.pace.good_runs as f64);
        let runs = (0..self.pace.good_runs).map(|_| {
            let end = Instant::now() + span;
            let is_over = |due| due >= end || Instant::now() >= end + span;
            let samples = probe::run(setup.address(), GOOD_INTERVAL, Overdue::Send, is_over);
            match samples.iter().all(|sample| sample.latency.is_some()) {
                true => Ok(probe::p99_us(&samples)),
                false => Err("a request of the good client failed".into()),
            }
        });
        P99s::new(runs.collect::<Result<_, Failure>>()?)
    }

    /// The 99th percentile of a good client's latency under attack, which may be at most twice what
    /// it is alone. The median run counts. In a quick run the best one does: its machine may stand
    /// still for a tenth of a second now and then, and a wait for a timeout shows in every run.
    fn compare_p99(&mut self, what: &str, alone: &P99s, beside: &P99s) {
        let limit = (2.0 * alone.median()).max(self.pace.noise_us());
        let (judged, promise) = match self.pace.is_quick {
            true => (beside.least(), format!("≤ {limit:.0} µs in the best run")),
            false => (beside.median(), format!("≤ {limit:.0} µs")),
        };
        self.promises.row(what, beside.to_string(), promise, judged <= limit);
        self.promises.note(&format!("{what}, alone"), alone.to_string());
    }
}

/// Resident memory, once what is being taken down is gone.
fn settled_resident(server: &Server) -> Result<f64, Failure> {
    sleep(Duration::from_millis(500));
    Ok(server.resident_bytes()? as f64)
}
