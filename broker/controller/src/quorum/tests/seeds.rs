//! Random histories of 1 to 5 controllers: crashes, slow and damaged disks, pauses, network cuts,
//! snapshots and changes of the voters. `RINGLOG_SEEDS` sets their number, and `RINGLOG_SEED`
//! replays one.

use ringlog_simulation::seeds;

use super::world::{STEP_MS, World};
use crate::quorum::VoterChange;

const FAULTY_MS: i64 = 40_000;

/// Whether every node runs, is a voter or has never been one, and has the same whole log.
fn is_whole(world: &World) -> bool {
    let Some(leader) = world.leader().map(|id| world.quorum(id)) else { return false };
    let is_current = |key| world.nodes.iter().any(|node| node.key == key);
    let end = leader.log().end_offset();
    leader.voters().iter().all(|voter| is_current(voter.key()))
        && world.running().filter(|it| it.high_watermark() == end && !it.has_lost_records()).count()
            == world.nodes.len()
}

/// Does what an operator's tools, or a node with a new disk, would ask of the leader.
fn change_voters(world: &mut World, id: i32, may_remove: bool) {
    let Some(leader) = world.leader() else { return };
    let target = if world.random.bool() { id } else { leader };
    let is_removal = world.random.u8(..3) == 0;
    let change = if may_remove && is_removal {
        VoterChange::Remove(world.node(target).key)
    } else {
        VoterChange::Replace(world.node(id).as_voter())
    };
    // Most attempts are refused, because they change nothing or come too early.
    let _ = world.change(leader, change);
}

fn strike(world: &mut World, is_damaged: &mut bool) {
    let count = world.nodes.len() as i32;
    let now_ms = world.now_ms;
    let anyone = world.random.i32(1..=count);
    let leading = world.running().filter(|it| it.is_leader()).map(|it| it.config().me.id).last();
    let id = leading.filter(|_| world.random.bool()).unwrap_or(anyone);
    let span_ms = world.random.i64(0..4000);
    let has_spare_voter = world.leader().is_some_and(|it| world.quorum(it).voters().len() >= 3);
    match world.random.u8(..16) {
        0..=1 => world.kill(id),
        2 => {
            world.kill(id);
            world.start(id);
        }
        3 => (1..=count).for_each(|id| world.kill(id)),
        4..=5 => world.isolate(id, span_ms),
        6 => drop(world.cuts.insert((id, anyone), now_ms + span_ms)),
        7 => world.node(id).paused_until_ms = now_ms + span_ms,
        8..=9 => world.node(id).disk_ms = [0, 0, 30, 200, 700][world.random.usize(..5)],
        10 => world.node(anyone).snapshot(),
        11..=12 => change_voters(world, anyone, !*is_damaged),
        13 if has_spare_voter && !*is_damaged && is_whole(world) => {
            *is_damaged = true;
            world.wipe(id);
        }
        // Any number of logs may lose their ends, as long as one copy of each record is left.
        14..=15 if has_spare_voter && !*is_damaged && Some(anyone) != leading => {
            *is_damaged = true;
            let offset = world.node(anyone).disk.stored.log.end_offset() - world.random.i64(1..20);
            world.damage(anyone, offset);
            world.start(anyone);
            if let Some(id) = leading {
                world.kill(id);
            }
        }
        _ => {}
    }
}

fn simulate(seed: u64) {
    let mut random = fastrand::Rng::with_seed(!seed);
    let nodes = [1, 2, 3, 3, 3, 3, 4, 5, 5][random.usize(..9)];
    let voters = if random.u8(..4) == 0 { random.usize(1..=nodes) } else { nodes };
    let nodes = nodes as i32;
    let mut is_damaged = false;
    let mut world = World::new(seed, nodes, voters);
    world.delay_ms_max = [0, 10, 40, 150][random.usize(..4)];
    let [fault_ms, restart_ms, append_ms] =
        [[150, 400, 1500], [100, 500, 2000], [50, 300, 2000]].map(|it| it[random.usize(..3)]);
    let deposes_new_leaders = random.u8(..3) == 0;
    let mut newest_epoch = 0;
    while world.now_ms < FAULTY_MS {
        // Leaders that nobody hears from leave logs that diverge in several epochs.
        let elected = world.running().find(|it| it.is_leader() && it.epoch() > newest_epoch);
        if let Some((id, epoch)) = elected.map(|it| (it.config().me.id, it.epoch())) {
            newest_epoch = epoch;
            if deposes_new_leaders && random.u8(..3) > 0 {
                world.isolate(id, random.i64(1000..4000));
            }
        }
        let mut every = |span_ms: i64| random.i64(0..span_ms) < STEP_MS;
        if every(fault_ms) {
            is_damaged &= !is_whole(&world);
            strike(&mut world, &mut is_damaged);
        }
        for id in 1..=nodes {
            if every(restart_ms) {
                world.start(id);
            }
            if every(append_ms) {
                world.append(id);
            }
        }
        world.step();
    }
    for id in 1..=nodes {
        world.start(id);
        world.node(id).disk_ms = 0;
    }
    world.commit_one();
    world.run_until(60_000, "all nodes are voters with the same log", |world| {
        for id in 1..=nodes {
            change_voters(world, id, false);
        }
        is_whole(world) && world.running().all(|it| it.is_voter())
    });
}

#[test]
fn simulated_quorums_violate_no_invariant() {
    seeds::run(seeds::chosen(20), simulate);
}
