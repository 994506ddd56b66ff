//! Runs the compaction simulator with random seeds, and with a crash or fault at every step.

use std::panic::catch_unwind;

use ringlog_simulation::seeds;

use super::world::World;
use crate::DiskErrorKind;
use crate::sim::{Crash, Fault, FaultPoint};

#[test]
fn seeds() {
    let mut swaps = 0;
    let mut expirations = 0;
    let mut crashes = 0;
    seeds::run(seeds::chosen(50), |seed| {
        let mut world = World::new(seed);
        world.run(100 + seed % 300);
        world.finish();
        swaps += world.swaps;
        expirations += world.expirations;
        crashes += world.crashes;
    });
    println!("{swaps} swaps, {expirations} deletions by retention, {crashes} crashes");
}

#[test]
fn a_crash_and_a_full_disk_at_every_step() {
    const ACTIONS: u64 = 120;
    /// So many consecutive seeds run the same workload, and divide its steps among them.
    const SEEDS_PER_WORKLOAD: usize = 150;
    let calm = |workload| {
        let mut world = World::new(workload);
        world.has_chaos = false;
        world
    };
    let with_swap = |workload| {
        let mut whole = calm(workload);
        whole.run(ACTIONS);
        (whole.swaps > 0).then_some((workload, whole))
    };
    let mut swaps = 0;
    let mut runs = 0;
    for seed in seeds::chosen(8) {
        let mut workloads = (seed / SEEDS_PER_WORKLOAD as u64..).take(100);
        let (workload, whole) = workloads.find_map(with_swap).expect("a workload has a swap");
        swaps += whole.swaps;
        let calls = (0..whole.disk.calls_count()).map(FaultPoint::Call);
        let points = calls.chain((0..whole.disk.ops_count()).map(FaultPoint::Op));
        for point in points.skip(seed as usize % SEEDS_PER_WORKLOAD).step_by(SEEDS_PER_WORKLOAD) {
            for (fault, crash) in [
                (Fault::Stop, Crash::Power),
                (Fault::Stop, Crash::Process),
                (Fault::Fail(DiskErrorKind::NoSpace), Crash::Process),
            ] {
                let outcome = catch_unwind(|| {
                    let mut world = calm(workload);
                    world.crash = crash;
                    world.disk.inject(point, fault);
                    world.run(ACTIONS);
                    world.finish();
                });
                assert!(outcome.is_ok(), "seed {seed}: {fault:?} at {point:?}, {crash:?}");
                runs += 1;
            }
        }
    }
    println!("{runs} runs over {swaps} swaps");
}
