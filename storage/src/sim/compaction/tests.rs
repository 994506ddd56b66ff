//! Runs the compaction simulator with random seeds, with a crash or fault at every step, and with
//! planted bugs.

use std::panic::catch_unwind;

use super::world::World;
use crate::sim::tests::number;
use crate::sim::{Crash, Fault, FaultPoint};
use crate::{DiskErrorKind, Planted};

fn run(seed: u64, planted: Option<Planted>) -> Option<World> {
    let run = || {
        let mut world = World::new(seed, planted);
        world.run(100 + seed % 300);
        world.finish();
        world
    };
    catch_unwind(run).ok()
}

#[test]
fn seeds() {
    let all = 0..number("RINGLOG_SEEDS").unwrap_or(200);
    let (mut swaps, mut expirations, mut crashes, mut failed) = (0, 0, 0, Vec::new());
    for seed in number("RINGLOG_SEED").map_or(all, |seed| seed..seed + 1) {
        let Some(world) = run(seed, None) else {
            println!("replay: RINGLOG_SEED={seed} cargo test -p ringlog-storage compaction::");
            failed.push(seed);
            assert!(failed.len() < 10, "failed seeds: {failed:?}");
            continue;
        };
        swaps += world.swaps;
        expirations += world.expirations;
        crashes += world.crashes;
    }
    println!("{swaps} swaps, {expirations} deletions by retention, {crashes} crashes");
    assert!(failed.is_empty(), "failed seeds: {failed:?}");
}

#[test]
fn a_crash_and_a_full_disk_at_every_step() {
    const ACTIONS: u64 = 120;
    let (mut swaps, mut runs) = (0, 0);
    for seed in 0..number("RINGLOG_EXHAUST_SEEDS").unwrap_or(2) {
        let calm = || {
            let mut world = World::new(seed, None);
            world.has_chaos = false;
            world
        };
        let mut whole = calm();
        whole.run(ACTIONS);
        swaps += whole.swaps;
        let calls = (0..whole.disk.calls_count()).map(FaultPoint::Call);
        for point in calls.chain((0..whole.disk.ops_count()).map(FaultPoint::Op)) {
            for (fault, crash) in [
                (Fault::Stop, Crash::Power),
                (Fault::Stop, Crash::Process),
                (Fault::Fail(DiskErrorKind::NoSpace), Crash::Process),
            ] {
                let outcome = catch_unwind(|| {
                    let mut world = calm();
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
    assert!(swaps > 0, "the steps include a swap");
}

#[test]
fn planted_bugs_are_found() {
    for bug in [
        Planted::MapAbortedRecords,
        Planted::CleanOpenTransactions,
        Planted::DropUnmappedTombstones,
        Planted::DropProducersLastBatch,
        Planted::DeleteBeforeSwapIsDurable,
        Planted::SwapBeforeMarkersAreFlushed,
    ] {
        let seed = (0..500).find(|&seed| run(seed, Some(bug)).is_none());
        let seed = seed.unwrap_or_else(|| panic!("{bug:?} is not found"));
        assert!(run(seed, None).is_some(), "seed {seed} fails without {bug:?} too");
        println!("{bug:?} found by seed {seed}");
    }
}
