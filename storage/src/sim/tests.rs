//! Runs the log simulator with random seeds, and with a crash or fault at every step.

use std::panic::{AssertUnwindSafe, catch_unwind};

use super::world::{Figures, Outcome, Plan, World};
use super::{Crash, Fault, FaultPoint, SimDisk, SimMemory};
use crate::ops::DiskErrorKind;
use crate::{Disk, Log, LogConfig, RecoveryHint};

/// The number of seeds that a plain `cargo test` runs.
const SEEDS_DEFAULT: u64 = 300;

pub(super) fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Runs a plan, and converts a panic in the log into an error.
fn run(plan: &Plan) -> Outcome<Figures> {
    let plan = plan.clone();
    catch_unwind(AssertUnwindSafe(|| World::run(plan))).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().cloned();
        let text = text.or(panic.downcast_ref::<&str>().map(|text| (*text).to_owned()));
        Err(format!("panic: {}", text.unwrap_or_default()))
    })
}

fn report(what: &str, figures: &Figures, runs: u64, started: std::time::Duration) {
    let Figures {
        batches,
        duplicates,
        markers,
        reads,
        opens,
        crashes,
        faults,
        ops,
        calls,
        expired,
    } = figures;
    println!(
        "{what}: {runs} runs in {:.1} s: {batches} batches, {duplicates} duplicates, \
         {markers} markers, {reads} reads, {opens} opens, {crashes} crashes, {faults} faults, \
         {ops} ops, {calls} calls, {expired} segments expired",
        started.as_secs_f64()
    );
}

/// Returns the process's CPU time for the report, because tests may not read the system clock.
fn cpu_time() -> std::time::Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    let fields = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: u64 = fields.skip(11).take(2).filter_map(|field| field.parse::<u64>().ok()).sum();
    std::time::Duration::from_millis(ticks * 10)
}

#[test]
fn seeds() {
    let started = cpu_time();
    let seeds = match number("RINGLOG_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..number("RINGLOG_SEEDS").unwrap_or(SEEDS_DEFAULT),
    };
    let runs = seeds.end - seeds.start;
    let mut total = Figures::default();
    let mut failed = Vec::new();
    for seed in seeds {
        match run(&Plan::random(seed)) {
            Ok(figures) => total.add(&figures),
            Err(error) => {
                println!(
                    "FAILED {error}   replay: RINGLOG_SEED={seed} \
                     cargo test -p ringlog-storage sim::tests::seeds"
                );
                failed.push(seed);
                if failed.len() >= 20 {
                    break;
                }
            }
        }
    }
    report("seeds", &total, runs, cpu_time() - started);
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

/// The same seed gives the same run, to the last op.
#[test]
fn runs_replay() {
    for seed in 0..10 {
        let plan = Plan::random(seed);
        assert_eq!(format!("{:?}", run(&plan)), format!("{:?}", run(&plan)), "seed {seed}");
    }
}

/// A workload without random crashes or faults, for the exhaustive runs.
fn calm(seed: u64) -> Plan {
    Plan { actions: 60, chaos: false, ..Plan::random(seed) }
}

fn exhaust(what: &str, points: impl Fn(&Figures) -> Vec<(FaultPoint, Fault, Crash)>) {
    let started = cpu_time();
    let mut total = Figures::default();
    let mut runs = 0;
    for seed in 0..number("RINGLOG_EXHAUST_SEEDS").unwrap_or(4) {
        let whole = run(&calm(seed)).unwrap_or_else(|error| panic!("seed {seed}: {error}"));
        for (point, fault, crash) in points(&whole) {
            let plan = Plan { fault: Some((point, fault)), crash, ..calm(seed) };
            runs += 1;
            match run(&plan) {
                Ok(figures) => total.add(&figures),
                Err(error) => panic!("{what}: {error}   replay: {plan:?}"),
            }
        }
    }
    report(what, &total, runs, cpu_time() - started);
    assert!(total.expired > 0, "retention was not among the steps");
}

fn all_points(whole: &Figures) -> Vec<FaultPoint> {
    let ops = (0..whole.ops).map(FaultPoint::Op);
    ops.chain((0..whole.calls).map(FaultPoint::Call)).collect()
}

#[test]
fn a_crash_at_every_step() {
    exhaust("a crash at every step", |whole| {
        let both = [Crash::Process, Crash::Power];
        let points = all_points(whole).into_iter();
        points.flat_map(|at| both.map(|crash| (at, Fault::Stop, crash))).collect()
    });
}

#[test]
fn a_fault_at_every_step() {
    exhaust("a fault at every step", |whole| {
        let both = [Crash::Process, Crash::Power];
        let kinds = [DiskErrorKind::Io, DiskErrorKind::NoSpace];
        let points = all_points(whole).into_iter();
        points
            .flat_map(|at| kinds.map(|kind| (at, Fault::Fail(kind))))
            .flat_map(|(at, fault)| both.map(|crash| (at, fault, crash)))
            .collect()
    });
}

#[test]
fn a_directory_that_an_interrupted_opening_left_is_made_durable() {
    for seed in 0..20 {
        let (mut disk, dir) = (SimDisk::new(seed), std::path::Path::new("t-0"));
        disk.create_dir(dir).unwrap();
        let (config, id) = (LogConfig::default(), ringlog_wire::Uuid([7; 16]));
        Log::<SimMemory>::open(&mut disk, "t-0", config, RecoveryHint::default(), id).unwrap();
        disk.crash(Crash::Power);
        assert!(disk.list(dir).is_ok());
    }
}
