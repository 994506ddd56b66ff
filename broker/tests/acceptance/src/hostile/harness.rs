//! What the parts of `cargo acceptance hostile` share: a broker's setup, and the well-behaved
//! client.

use std::fmt;
use std::thread::sleep;
use std::time::{Duration, Instant};

use ringlog_testkit::load::Loadgen;
use ringlog_testkit::process::{SERVER_CPU, Server};
use ringlog_testkit::workspace::Workspace;
use ringlog_testkit::{Failure, TemporaryFolder};

use super::probe::{self, Overdue};
use crate::broker::{Kind, Setup};
use crate::promises::Promises;

pub const MIB: f64 = 1024.0 * 1024.0;
/// The interval between two requests of the well-behaved client.
const GOOD_INTERVAL: Duration = Duration::from_millis(2);

/// The durations and counts of one kind of run.
#[derive(Clone, Copy, Debug)]
pub struct Pace {
    pub frames: u64,
    pub failed_logins: u64,
    pub seconds: f64,
    pub good_runs: usize,
    pub idle_connections: usize,
    pub active_connections: usize,
    pub slow_connections: usize,
    pub overload_seconds: f64,
}

/// What the parts share.
pub struct Harness<'a> {
    pub workspace: &'a Workspace,
    pub loadgen: Loadgen,
    pub pace: Pace,
    pub seed: u64,
    pub promises: Promises,
}

/// The p99 latencies of several runs, in microseconds, sorted.
pub struct P99s(Vec<f64>);

impl P99s {
    /// Sorts the values. Fails if `runs` is empty.
    pub fn new(mut runs: Vec<f64>) -> Result<Self, Failure> {
        runs.sort_by(f64::total_cmp);
        if runs.is_empty() { Err("no run".into()) } else { Ok(Self(runs)) }
    }

    pub fn least(&self) -> f64 {
        self.0[0]
    }

    pub fn median(&self) -> f64 {
        self.0[self.0.len() / 2]
    }
}

impl fmt::Display for P99s {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let least = self.least();
        let most = self.0[self.0.len() - 1];
        write!(out, "{:.0} µs ({least:.0} to {most:.0})", self.median())
    }
}

impl<'a> Harness<'a> {
    pub fn folder(&self) -> Result<TemporaryFolder, Failure> {
        TemporaryFolder::new(self.workspace.work(), &format!("hostile-{}", self.promises.part))
    }

    pub fn setup<'s>(
        &self,
        folder: &'s TemporaryFolder,
        arguments: &'s [&'s str],
        settings: &'s [&'s str],
    ) -> Setup<'s>
    where
        'a: 's,
    {
        Setup {
            cpus: SERVER_CPU,
            settings,
            arguments,
            ..Setup::new(self.workspace, Kind::Ringlog { shards: 1 }, folder.path())
        }
    }

    pub fn create_probe_topic(&self, setup: &Setup<'_>) -> Result<(), Failure> {
        let arguments = ["--topic", probe::TOPIC, "--partitions", "1", "--messages", "1"];
        self.loadgen.run("produce", setup.address(), &arguments).map(drop)
    }

    /// Measures a well-behaved producer's latency in several runs, each on a new connection.
    pub fn good_client(&self, setup: &Setup<'_>) -> Result<P99s, Failure> {
        self.create_probe_topic(setup)?;
        let runs = (0..self.pace.good_runs).map(|_| self.good_run(setup));
        P99s::new(runs.collect::<Result<_, Failure>>()?)
    }

    /// How long one run of the well-behaved producer takes.
    pub fn good_span(&self) -> Duration {
        Duration::from_secs_f64(self.pace.seconds / self.pace.good_runs as f64)
    }

    /// The p99 of one such run, in microseconds. The probe's topic must exist.
    pub fn good_run(&self, setup: &Setup<'_>) -> Result<f64, Failure> {
        let span = self.good_span();
        let end = Instant::now() + span;
        let is_over = |due| due >= end || Instant::now() >= end + span;
        let samples = probe::run(setup.address(), GOOD_INTERVAL, Overdue::Send, is_over);
        if samples.iter().all(|sample| sample.latency.is_some()) {
            Ok(probe::p99_us(&samples))
        } else {
            Err("a request of the good client failed".into())
        }
    }

    /// Reports the well-behaved client's p99 with and without an attack.
    pub fn compare_p99(&mut self, what: &str, alone: &P99s, beside: &P99s) {
        self.promises.note(what, beside.to_string());
        self.promises.note(&format!("{what}, alone"), alone.to_string());
    }
}

/// The broker's resident memory in bytes, after a pause in which it can free closed connections.
pub fn settled_resident(server: &Server) -> Result<f64, Failure> {
    sleep(Duration::from_millis(500));
    Ok(server.task().resident_bytes()? as f64)
}
