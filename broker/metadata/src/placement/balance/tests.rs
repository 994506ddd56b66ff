use ringlog_wire::Uuid;

use super::setbacks::WAIT_MAX;
use super::time::{BLAME_MEASUREMENTS, BUSY_PERCENT};
use super::*;

fn partition(index: usize) -> TopicPartition {
    TopicPartition { topic: Uuid::ZERO, index: index as i32 }
}

/// A measurement. Each shard has its busy percentage, its fixed work and that of its partitions.
fn measurement(shards: &[(u32, u64, &[u64])]) -> Vec<ShardWork> {
    let mut indexes = 0..;
    let mut measured = Vec::new();
    for &(busy_percent, fixed, works) in shards {
        let partitions = works.iter().map(|work| (partition(indexes.next().unwrap()), *work));
        measured.push(ShardWork { busy_percent, fixed, partitions: partitions.collect() });
    }
    measured
}

/// The work that each shard has after the first plan for a load that lasts.
fn work_after_plan(shards: &[(u32, u64, &[u64])]) -> Vec<u64> {
    let measured = measurement(shards);
    let mut totals = Vec::from_iter(measured.iter().map(|shard| shard.fixed + shard.movable()));
    let mut estimates = TimeEstimates::default();
    estimates.update(&measured);
    estimates.update(&measured);
    for planned in make_plan(&measured, &estimates).into_iter().flat_map(|plan| plan.moves) {
        let partitions = &measured[planned.from].partitions;
        let (_, work) = partitions.iter().find(|(name, _)| *name == planned.partition).unwrap();
        totals[planned.from] -= work;
        totals[planned.to] += work;
    }
    totals
}

#[test]
fn a_plan_evens_out_the_time() {
    type Case<'a> = (&'a str, &'a [(u32, u64, &'a [u64])], &'a [u64]);
    let cases: &[Case] = &[
        ("one move", &[(100, 0, &[500, 500]), (0, 0, &[])], &[500, 500]),
        ("no shard is busy", &[(BUSY_PERCENT - 1, 0, &[500, 500]), (0, 0, &[])], &[1000, 0]),
        ("too little gain", &[(100, 0, &[500, 420, 80]), (80, 0, &[800])], &[1000, 800]),
        ("a quiet partition", &[(100, 0, &[1000, 1]), (0, 0, &[])], &[1001, 0]),
        ("no counted work", &[(100, 0, &[]), (100, 0, &[])], &[0, 0]),
        ("connections", &[(90, 600, &[300]), (30, 0, &[300])], &[600, 600]),
        ("a swap", &[(96, 0, &[600, 600]), (64, 0, &[400, 400])], &[1000, 1000]),
        ("small partitions", &[(100, 0, &[10; 200]), (0, 0, &[])], &[1030, 970]),
        (
            "the second shard",
            &[(100, 0, &[1000]), (85, 0, &[425, 425]), (0, 0, &[])],
            &[1000, 425, 425],
        ),
        (
            "uncounted work keeps partitions away",
            &[(80, 0, &[400, 400]), (100, 0, &[]), (10, 100, &[])],
            &[400, 0, 500],
        ),
        (
            "a slow core completes the least work, and gives partitions away",
            &[(100, 0, &[100; 4]), (30, 0, &[200; 4]), (30, 0, &[200; 4])],
            &[200, 900, 900],
        ),
        (
            "a small partition leaves a coordinator",
            &[(100, 1000, &[20]), (40, 0, &[400])],
            &[1000, 420],
        ),
    ];
    for (case, shards, expected) in cases {
        assert_eq!(work_after_plan(shards), *expected, "{case}");
    }
}

/// A model of a node. A shard that is asked for too much serves the same share of all its load.
struct Node {
    /// The work that each shard can do.
    capacities: Vec<u64>,
    /// The work of each shard that cannot move.
    fixed: Vec<u64>,
    /// The shard of each partition, and the work that its clients ask for.
    partitions: Vec<(usize, u64)>,
    /// Each count is off by up to this many percent.
    noise_percent: u64,
    random: fastrand::Rng,
    planner: BalancePlanner,
}

impl Node {
    fn new(capacities: Vec<u64>, partitions: Vec<(usize, u64)>) -> Node {
        Node {
            fixed: vec![0; capacities.len()],
            capacities,
            partitions,
            noise_percent: 0,
            random: fastrand::Rng::with_seed(1),
            planner: BalancePlanner::default(),
        }
    }

    fn demand(&self, shard: usize) -> u64 {
        let own = self.partitions.iter().filter(|(owner, _)| *owner == shard);
        self.fixed[shard] + own.map(|(_, work)| work).sum::<u64>()
    }

    fn measure(&mut self) -> Vec<ShardWork> {
        let mut measured = Vec::new();
        for (shard, &capacity) in self.capacities.iter().enumerate() {
            let demand = self.demand(shard);
            let served = |work: u64| work * capacity / demand.max(capacity);
            let mut partitions = Vec::new();
            for (index, &(owner, work)) in self.partitions.iter().enumerate() {
                if owner == shard {
                    let noise = 100 - self.noise_percent..=100 + self.noise_percent;
                    partitions
                        .push((partition(index), served(work) * self.random.u64(noise) / 100));
                }
            }
            partitions.sort_by_key(|(_, work)| std::cmp::Reverse(*work));
            let busy_percent = (served(demand) * 100 / capacity) as u32;
            measured.push(ShardWork { busy_percent, fixed: served(self.fixed[shard]), partitions });
        }
        measured
    }

    /// Lets the planner decide on a measurement, and returns the number of the moves.
    fn decide(&mut self, measured: Vec<ShardWork>) -> usize {
        let BalanceDecision::Move(moves) = self.planner.plan(measured) else { return 0 };
        for (partition, to) in &moves {
            self.partitions[partition.index as usize].0 = to.index();
        }
        moves.len()
    }

    /// Runs for `count` measurements, and returns the number of moves after each.
    fn run(&mut self, count: usize) -> Vec<usize> {
        let mut moves = Vec::new();
        for _ in 0..count {
            let measured = self.measure();
            moves.push(self.decide(measured));
        }
        moves
    }

    /// The smallest share of its demand that a partition gets, in percent.
    fn worst_served(&self) -> u64 {
        let share = |shard: usize| self.capacities[shard] * 100 / self.demand(shard);
        self.partitions.iter().map(|(shard, _)| share(*shard)).fold(100, u64::min)
    }
}

/// `count` equal partitions on each shard, which together ask for 600 units of work.
fn even_load(shards: usize, count: usize) -> Vec<(usize, u64)> {
    (0..shards * count).map(|index| (index % shards, 600 / count as u64)).collect()
}

#[test]
fn a_slow_core_is_relieved_within_a_minute_and_nothing_moves_back() {
    for (shards, count) in [(4, 6), (4, 2), (4, 60), (32, 6), (64, 3)] {
        let mut node = Node::new(vec![1000; shards], even_load(shards, count));
        node.capacities[1] = 333;
        node.noise_percent = 3;
        assert_eq!(node.worst_served(), 55);
        node.run(3);
        assert_eq!(node.worst_served(), 100, "{shards} shards with {count} partitions");
        node.run(2);
        assert_eq!(node.run(80), [0; 80], "{shards} shards with {count} partitions");
    }
}

#[test]
fn a_partition_leaves_again_if_an_idle_core_turns_out_to_be_slow() {
    let mut node = Node::new(vec![1000, 200], vec![(0, 400), (0, 400)]);
    assert_eq!(node.run(5), [1, 0, 0, 1, 0]);
    assert_eq!(node.worst_served(), 100);
    assert_eq!(node.run(500), [0; 500]);
}

#[test]
fn a_partition_that_has_met_two_slow_cores_finds_a_fast_one_in_the_end() {
    let mut node = Node::new(vec![200, 200, 1000, 1000], vec![(0, 400), (2, 400)]);
    node.run(2 * BLAME_MEASUREMENTS as usize);
    assert_eq!(node.worst_served(), 100);
}

#[test]
fn a_shard_that_is_filled_by_small_partitions_gives_some_away() {
    let mut node = Node::new(vec![10_000; 2], vec![(0, 20); 600]);
    node.run(2);
    assert_eq!(node.worst_served(), 100);
}

#[test]
fn the_only_partition_of_a_slow_core_moves_to_an_idle_one() {
    let mut node = Node::new(vec![200, 1000, 1000], vec![(0, 400), (1, 400)]);
    assert_eq!(node.run(3), [0, 1, 0]);
    assert_eq!(node.worst_served(), 100);
}

#[test]
fn partitions_leave_a_busy_coordinator_whenever_they_begin_to_work() {
    let mut node = Node::new(vec![1000; 4], vec![(1, 300), (2, 300)]);
    node.fixed[0] = 5000;
    assert_eq!(node.run(3), [0; 3]);
    for _ in 0..10 {
        node.partitions.push((0, 10));
        assert_eq!(node.run(2), [1, 0], "a rescue is no setback");
        assert_eq!(node.worst_served(), 100);
    }
}

#[test]
fn a_partition_that_fills_every_core_seldom_moves() {
    let mut node = Node::new(vec![1000; 3], vec![(0, 2000), (1, 450)]);
    let mut moves = Vec::new();
    for _ in 0..BLAME_MEASUREMENTS {
        // The other partition's work is cheaper than it is counted, so its core seems to be faster.
        let mut measured = node.measure();
        measured[1].partitions[0].1 *= 2;
        moves.push(node.decide(measured));
    }
    assert_eq!(moves.iter().sum::<usize>(), 1, "{moves:?}");
}

/// Four equally busy topics among 100 quiet ones, on random shards.
#[test]
fn a_skewed_load_is_spread_nearly_as_well_as_possible_and_then_rests() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let count = [8, 32, 64][seed as usize % 3];
        let mut works = vec![20; 100];
        for size in [24, 12, 12, 6] {
            let shares = Vec::from_iter((0..size).map(|_| 10 + seed % 2 * random.u64(..30)));
            works.extend(shares.iter().map(|share| share * 240_000 / shares.iter().sum::<u64>()));
        }
        let mean = works.iter().sum::<u64>() / count as u64;
        let best = works.iter().copied().fold(mean, u64::max);
        // With the best placement, the busiest shard is 80 % busy.
        let partitions = works.iter().map(|work| (random.usize(..count), *work)).collect();
        let mut node = Node::new(vec![best * 5 / 4; count], partitions);
        let moves = node.run(3);
        let busiest = (0..count).map(|shard| node.demand(shard)).max().unwrap();
        assert!(busiest * 10 <= best * 12, "seed {seed}: {busiest} against {best}, {moves:?}");
        assert_eq!(node.run(1), [0], "seed {seed}");
        node.noise_percent = 3;
        assert_eq!(node.run(10), [0; 10], "seed {seed}");
    }
}

/// Shards that share their cores are busy at random, whatever partitions they have.
#[test]
fn the_moves_on_shared_cores_die_down() {
    for shards in [8, 32] {
        let mut node = Node::new(vec![1000; shards], even_load(shards, 6));
        node.noise_percent = 10;
        let mut plans = Vec::new();
        for number in 0..600 {
            let mut measured = node.measure();
            for shard in &mut measured {
                shard.busy_percent = node.random.u32(40..=100);
            }
            if node.decide(measured) > 0 {
                plans.push(number);
            }
        }
        let late = plans.iter().filter(|number| **number >= 100).count();
        assert!(late <= 500_usize.div_ceil(WAIT_MAX as usize), "{shards} shards: {plans:?}");
    }
}

#[test]
fn a_clock_that_varies_by_chance_moves_nothing_unless_a_shard_stays_saturated() {
    let mut node = Node::new(vec![1000; 32], even_load(32, 6));
    for number in 0..100 {
        let mut measured = node.measure();
        for shard in &mut measured {
            shard.busy_percent = node.random.u32(30..SATURATED_PERCENT);
        }
        measured[number % 32].busy_percent = 100;
        assert_eq!(node.decide(measured), 0);
    }
}

/// A saturated shard that could give a partition away, and two idle ones.
fn uneven() -> Vec<ShardWork> {
    measurement(&[(100, 0, &[500, 500]), (0, 0, &[]), (0, 0, &[])])
}

fn idle() -> Vec<ShardWork> {
    vec![ShardWork::default(); 3]
}

/// Shows the planner the same load `count` times. Returns the numbers of those that led to moves.
fn plans_among(planner: &mut BalancePlanner, count: u32) -> Vec<u32> {
    (0..count).filter(|_| matches!(planner.plan(uneven()), BalanceDecision::Move(_))).collect()
}

#[test]
fn each_plan_that_does_not_help_doubles_the_wait() {
    let mut planner = BalancePlanner::default();
    // Each gap is the measurement that judges the plan, and a wait of 2, 4, 8, 16, 32 and 32.
    assert_eq!(plans_among(&mut planner, 101), [0, 3, 8, 17, 34, 67, 100]);
}

#[test]
fn a_failed_move_is_a_setback_even_if_the_load_has_eased() {
    let mut planner = BalancePlanner::default();
    assert_eq!(plans_among(&mut planner, 1), [0]);
    planner.move_failed();
    let expected = BalanceDecision::BackOff { setback: Setback::MoveFailed, measurements: 2 };
    assert_eq!(planner.plan(idle()), expected);
}

#[test]
fn another_shard_that_becomes_saturated_does_not_wait() {
    let mut planner = BalancePlanner::default();
    plans_among(&mut planner, 70);
    let other = measurement(&[(0, 0, &[]), (100, 0, &[500, 500]), (0, 0, &[])]);
    assert!(matches!(planner.plan(other), BalanceDecision::Move(_)));
}

#[test]
fn setbacks_are_forgotten_in_quiet_times() {
    let mut planner = BalancePlanner::default();
    plans_among(&mut planner, 100);
    for _ in 0..=WAIT_MAX {
        assert_eq!(planner.plan(idle()), BalanceDecision::Stay);
    }
    assert_eq!(plans_among(&mut planner, 4), [0, 3]);
}

#[test]
fn a_gain_is_more_work_or_more_spare_time() {
    let shards = |loads: [(u32, u64); 3]| {
        loads.map(|(busy_percent, fixed)| ShardWork { busy_percent, fixed, partitions: Vec::new() })
    };
    let before = shards([(100, 1000), (90, 900), (10, 100)]);
    for (after, expected, case) in [
        ([(100, 1000), (100, 600), (100, 500)], true, "more work is done"),
        ([(100, 1000), (50, 500), (50, 500)], true, "the second shard has time left"),
        ([(100, 1000), (10, 100), (90, 900)], false, "another shard is as busy"),
        ([(97, 1000), (87, 700), (30, 350)], false, "noise"),
    ] {
        assert_eq!(
            are_better_off(&before.each_ref(), &shards(after).each_ref()),
            expected,
            "{case}"
        );
    }
}
