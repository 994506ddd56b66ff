use ringlog_wire::Uuid;

use super::steps::BUSY_PERCENT;
use super::*;

/// Busy shards, each with its fixed work and that of its partitions.
fn busy<const N: usize>(shards: [(u64, &[u64]); N]) -> Vec<ShardWork> {
    let mut indexes = 0..;
    let mut numbered =
        |work: &u64| (TopicPartition { topic: Uuid::ZERO, index: indexes.next().unwrap() }, *work);
    let shard = |(fixed, works): (u64, &[u64])| {
        let partitions = works.iter().map(&mut numbered).collect();
        ShardWork { busy_percent: 100, fixed, partitions }
    };
    shards.map(shard).into()
}

/// Carries a plan out, and returns the number of its moves.
fn balance(planner: &mut BalancePlanner, shards: &mut [ShardWork]) -> usize {
    let BalanceDecision::Move(moves) = planner.plan(shards.to_vec()) else { return 0 };
    for (partition, to) in &moves {
        let mut all = shards.iter_mut().map(|it| &mut it.partitions);
        let found = all.find_map(|it| it.extract_if(.., |it| it.0 == *partition).next());
        shards[*to].insert(found.unwrap());
    }
    moves.len()
}

fn totals_after(mut shards: Vec<ShardWork>) -> Vec<u64> {
    balance(&mut BalancePlanner::default(), &mut shards);
    shards.iter().map(ShardWork::total).collect()
}

#[test]
fn nothing_moves_unless_a_shard_is_busy_and_gains_enough() {
    let mut shards = busy([(0, &[500, 500]), (0, &[])]);
    let mut planner = BalancePlanner::default();
    assert_eq!(planner.plan(busy([(0, &[500]), (0, &[500])])), BalanceDecision::Stay);
    assert_eq!(balance(&mut planner, &mut shards.clone()), 1, "the load has changed");
    shards.iter_mut().for_each(|it| it.busy_percent = BUSY_PERCENT - 1);
    assert_eq!(planner.plan(shards), BalanceDecision::Stay);
    assert_eq!(plan_moves(&busy([(0, &[500, 420, 80]), (0, &[800])])), []);
    assert_eq!(plan_moves(&busy([(0, &[1000, 1]), (0, &[]), (0, &[100, 100])])), []);
    assert_eq!(plan_moves(&busy([(0, &[]), (0, &[])])), []);
}

#[test]
fn connections_and_hidden_work_keep_partitions_away() {
    assert_eq!(totals_after(busy([(600, &[300]), (0, &[300])])), [600, 600]);
    let mut shards = busy([(0, &[400, 400]), (0, &[]), (100, &[])]);
    (shards[0].busy_percent, shards[2].busy_percent) = (80, 10);
    assert_eq!(totals_after(shards), [400, 0, 500]);
}

#[test]
fn swaps_small_partitions_and_the_second_shard_count_too() {
    assert_eq!(totals_after(busy([(0, &[600, 600]), (0, &[400, 400])])), [1000, 1000]);
    assert_eq!(totals_after(busy([(0, &[10; 200]), (0, &[])])), [1030, 970]);
    let beside_a_full_one = busy([(0, &[1000]), (0, &[450, 450]), (0, &[])]);
    assert_eq!(totals_after(beside_a_full_one), [1000, 450, 450]);
}

/// Four equally busy topics among 100 quiet ones, on random shards. Each measurement is off by
/// up to 3 percent.
#[test]
fn a_skewed_load_is_spread_nearly_as_well_as_possible_and_then_rests() {
    for seed in 0..60 {
        let mut random = fastrand::Rng::with_seed(seed);
        let count = [8, 32, 64][seed as usize % 3];
        let mut works = vec![20; 100];
        for size in [24, 12, 12, 6] {
            let shares = Vec::from_iter((0..size).map(|_| 10 + seed % 2 * random.u64(..30)));
            works.extend(shares.iter().map(|it| it * 240_000 / shares.iter().sum::<u64>()));
        }
        let mut shards = vec![ShardWork { busy_percent: 90, ..Default::default() }; count];
        for (index, work) in (0..).zip(&works) {
            let partition = TopicPartition { topic: Uuid::ZERO, index };
            shards[random.usize(..count)].insert((partition, *work));
        }
        // The busy times here do not fall, so the planner also has to sit out a wait.
        let mut planner = BalancePlanner::default();
        let moves = Vec::from_iter((0..12).map(|_| balance(&mut planner, &mut shards)));
        assert!(moves.iter().filter(|count| **count > 0).count() <= 2, "seed {seed}: {moves:?}");
        let mean = works.iter().sum::<u64>() / count as u64;
        let bound = works.iter().copied().fold(mean, u64::max);
        let busiest = shards.iter().map(ShardWork::total).max().unwrap();
        assert!(busiest * 10 <= bound * 12, "seed {seed}: {busiest} against {bound}");
        for _ in 0..10 {
            for (partition, work) in shards.iter_mut().flat_map(|it| &mut it.partitions) {
                *work = works[partition.index as usize] * random.u64(97..=103) / 100;
            }
            assert_eq!(balance(&mut planner, &mut shards), 0, "seed {seed}");
        }
    }
}

/// Two full shards, of which the first could give a partition away.
fn uneven() -> Vec<ShardWork> {
    busy([(0, &[500, 500]), (0, &[])])
}

/// Shows the planner the same load `count` times. Returns the numbers of those that led to moves.
fn plans_among(planner: &mut BalancePlanner, count: u32) -> Vec<u32> {
    (0..count).filter(|_| matches!(planner.plan(uneven()), BalanceDecision::Move(_))).collect()
}

#[test]
fn moves_that_do_not_help_die_down() {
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
    assert_eq!(planner.plan(vec![ShardWork::default(); 2]), expected);
}

#[test]
fn setbacks_are_forgotten_in_quiet_times() {
    let mut planner = BalancePlanner::default();
    plans_among(&mut planner, 100);
    for _ in 0..WAIT_MAX {
        assert_eq!(planner.plan(vec![ShardWork::default(); 2]), BalanceDecision::Stay);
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
        assert_eq!(has_helped(&before, &shards(after)), expected, "{case}");
    }
}
