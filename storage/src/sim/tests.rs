//! Runs the log simulator with random seeds, and with a crash or fault at every step.

use std::panic::catch_unwind;

use ringlog_simulation::seeds;

use super::world::{Plan, SimulationCounts, World};
use super::{Crash, Fault, FaultPoint, SimDisk, SimMemory};
use crate::ops::DiskErrorKind;
use crate::{Disk, Log, LogConfig, RecoveryHint};

fn run(plan: &Plan) -> SimulationCounts {
    World::run(plan.clone()).unwrap_or_else(|error| panic!("{error}"))
}

#[test]
fn seeds() {
    let mut total = SimulationCounts::default();
    seeds::run(seeds::chosen(100), |seed| total.add(&run(&Plan::random(seed))));
    println!("{total:?}");
}

/// The same seed gives the same run, to the last op.
#[test]
fn runs_replay() {
    for seed in seeds::fraction(3, 30) {
        let plan = Plan::random(seed);
        assert_eq!(format!("{:?}", run(&plan)), format!("{:?}", run(&plan)), "seed {seed}");
    }
}

/// A workload without random crashes or faults, for the exhaustive runs.
fn calm(seed: u64) -> Plan {
    Plan { actions: 60, chaos: false, ..Plan::random(seed) }
}

fn exhaust(points: impl Fn(&SimulationCounts) -> Vec<(FaultPoint, Fault, Crash)>) {
    let mut total = SimulationCounts::default();
    let chosen = seeds::fraction(1, 75);
    seeds::run(chosen.clone(), |seed| {
        for (point, fault, crash) in points(&run(&calm(seed))) {
            let plan = Plan { fault: Some((point, fault)), crash, ..calm(seed) };
            total.add(&catch_unwind(|| run(&plan)).unwrap_or_else(|_| panic!("{plan:?}")));
        }
    });
    println!("{total:?}");
    assert!(chosen.count() < 4 || total.expired > 0, "retention was not among the steps");
}

fn all_points(whole: &SimulationCounts) -> Vec<FaultPoint> {
    let ops = (0..whole.ops).map(FaultPoint::Op);
    ops.chain((0..whole.calls).map(FaultPoint::Call)).collect()
}

#[test]
fn a_crash_at_every_step() {
    exhaust(|whole| {
        let both = [Crash::Process, Crash::Power];
        let points = all_points(whole).into_iter();
        points.flat_map(|at| both.map(|crash| (at, Fault::Stop, crash))).collect()
    });
}

#[test]
fn a_fault_at_every_step() {
    exhaust(|whole| {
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
        let mut disk = SimDisk::new(seed);
        let dir = std::path::Path::new("t-0");
        disk.create_dir(dir).unwrap();
        let config = LogConfig::default();
        let id = ringlog_wire::Uuid([7; 16]);
        Log::<SimMemory>::open(&mut disk, "t-0", config, RecoveryHint::default(), id).unwrap();
        disk.crash(Crash::Power);
        assert!(disk.list(dir).is_ok());
    }
}
