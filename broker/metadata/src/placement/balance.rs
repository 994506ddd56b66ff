//! Decides which partitions move to other shards, so that the shards have about equal work.
//!
//! A plan is made of steps, each of which moves one partition or swaps two. It goes on for as long
//! as a step gains anything, but it is carried out only if it gains a lot. Once a measurement has
//! led to no move, no plan is made until the load changes. So noise cannot tip a close decision.

use std::cmp::Reverse;

use ringlog_ids::ShardId;

use crate::TopicPartition;

/// A shard counts as busy from this share of its time on, in percent.
const BUSY_PERCENT: u32 = 75;
/// From this share on, a shard gets no new partitions, and `/health` may warn of it.
pub const SATURATED_PERCENT: u32 = 90;
/// A plan must lower the work of one of the busier shards by this many percent.
const WORTHWHILE_PERCENT: u64 = 10;
/// A shard gives nothing away if it has at most this many percent more work than the mean.
const TOLERANCE_PERCENT: u64 = 3;
/// A step must take at least 1/500 of a shard's work away, so quiet partitions stay.
const STEP_DIVISOR: u64 = 500;
/// Swaps are looked for among this many of each shard's busiest partitions.
const SWAPPED_MAX: usize = 16;

/// What one shard has done in the last measurement. Work has any unit that is the same for all.
#[derive(Clone, Debug, Default)]
pub struct ShardWork {
    /// The share of its time in which the shard has had work, from 0 to 100.
    pub busy_percent: u32,
    /// The work that cannot move, such as that of its connections.
    pub fixed: u64,
    /// The partitions that can move, each with its work, busiest first.
    pub partitions: Vec<(TopicPartition, u64)>,
}

impl ShardWork {
    /// All work of the shard.
    pub fn total(&self) -> u64 {
        self.fixed + self.partitions.iter().map(|(_, work)| work).sum::<u64>()
    }

    fn insert(&mut self, partition: (TopicPartition, u64)) {
        let at = self.partitions.partition_point(|(_, work)| *work > partition.1);
        self.partitions.insert(at, partition);
    }
}

/// Makes the plans of one node.
#[derive(Debug, Default)]
pub struct BalancePlanner {
    /// The last measurement of a busy node, if that had too little to gain.
    at_rest: Vec<ShardWork>,
}

impl BalancePlanner {
    /// The partitions that should move, each with its new shard. `measured` has an entry for each
    /// shard. The result is empty if no shard is busy, or if there is little to gain.
    pub fn plan(&mut self, measured: Vec<ShardWork>) -> Vec<(TopicPartition, ShardId)> {
        let is_busy = measured.iter().any(|it| it.busy_percent >= BUSY_PERCENT);
        if !is_busy || is_alike(&self.at_rest, &measured) {
            return Vec::new();
        }
        let moves = plan(&measured);
        self.at_rest = if moves.is_empty() { measured } else { Vec::new() };
        moves
    }
}

/// Whether two measurements differ by little more than a common factor.
fn is_alike(old: &[ShardWork], new: &[ShardWork]) -> bool {
    let percents = |shards: &[ShardWork]| {
        let most = shards.iter().map(ShardWork::total).fold(1, u64::max);
        // The clock is less steady than the counts.
        let of = |it: &ShardWork| {
            [it.total() * 100 / most, it.fixed * 100 / most, u64::from(it.busy_percent / 3)]
        };
        Vec::from_iter(shards.iter().flat_map(of))
    };
    let is_close = |(old, new): (u64, u64)| old.abs_diff(new) < WORTHWHILE_PERCENT;
    old.len() == new.len() && percents(old).into_iter().zip(percents(new)).all(is_close)
}

fn plan(measured: &[ShardWork]) -> Vec<(TopicPartition, ShardId)> {
    let mut shards = measured.to_vec();
    let mut totals = Vec::from_iter(shards.iter().map(ShardWork::total));
    let before = descending(&totals);
    let mean = totals.iter().sum::<u64>() / totals.len() as u64;
    let mut has_changed = true;
    while std::mem::take(&mut has_changed) {
        let enough = (mean + mean * TOLERANCE_PERCENT / 100).max(descending(&totals)[0] / 2);
        let mut sources = Vec::from_iter(0..shards.len());
        sources.sort_by_key(|from| Reverse(totals[*from]));
        for from in sources {
            if totals[from] > enough
                && let Some(Step { to, given, taken }) = best_step(&shards, &totals, from)
            {
                let given = shards[from].partitions.remove(given);
                if let Some(taken) = taken.map(|at| shards[to].partitions.remove(at)) {
                    shards[from].insert(taken);
                }
                shards[to].insert(given);
                (totals[from], totals[to]) = (shards[from].total(), shards[to].total());
                has_changed = true;
            }
        }
    }
    // The busiest shard may have one partition that fills it, and the second one may still gain.
    let ranks = before.iter().zip(descending(&totals)).filter(|(old, _)| **old > before[0] / 2);
    if !ranks.into_iter().any(|(old, new)| new * 100 <= old * (100 - WORTHWHILE_PERCENT)) {
        return Vec::new();
    }
    let arrivals = ShardId::enumerate(&shards).flat_map(|(to, shard)| {
        let new = shard.partitions.iter().filter(move |it| !measured[to].partitions.contains(it));
        new.map(move |(partition, _)| (*partition, to))
    });
    arrivals.collect()
}

fn descending(totals: &[u64]) -> Vec<u64> {
    let mut sorted = totals.to_vec();
    sorted.sort_by_key(|it| Reverse(*it));
    sorted
}

/// A shard gives one of its partitions to the shard `to`, and may take one in return. The
/// partitions are positions in [`ShardWork::partitions`].
struct Step {
    to: usize,
    given: usize,
    taken: Option<usize>,
}

/// The step from the shard `from` that leaves the least work to the busier of its two shards. A
/// swap is chosen only if no single move helps.
fn best_step(shards: &[ShardWork], totals: &[u64], from: usize) -> Option<Step> {
    let source = &shards[from];
    // A shard may be busy for reasons that its work does not show, such as a neighbour on its core.
    let has_time = |to: &usize| shards[*to].busy_percent <= source.busy_percent.max(BUSY_PERCENT);
    let targets = || (0..shards.len()).filter(has_time);
    let peak = |step: &Step| {
        let taken = step.taken.map_or(0, |at| shards[step.to].partitions[at].1);
        let moved = source.partitions[step.given].1.saturating_sub(taken);
        (totals[from] - moved).max(totals[step.to] + moved)
    };
    let helps = |step: &Step| peak(step) < totals[from] - totals[from] / STEP_DIVISOR;

    let idlest = targets().min_by_key(|to| totals[*to])?;
    let moves = (0..source.partitions.len()).map(|given| Step { to: idlest, given, taken: None });
    moves.filter(helps).min_by_key(peak).or_else(|| {
        let busiest = |shard: usize| 0..shards[shard].partitions.len().min(SWAPPED_MAX);
        let offers = targets().flat_map(|to| busiest(to).map(move |taken| (to, Some(taken))));
        let swaps = offers
            .flat_map(|(to, taken)| busiest(from).map(move |given| Step { to, given, taken }));
        swaps.filter(helps).min_by_key(peak)
    })
}

#[cfg(test)]
mod tests {
    use ringlog_wire::Uuid;

    use super::*;

    /// Busy shards, each with its fixed work and that of its partitions.
    fn busy<const N: usize>(shards: [(u64, &[u64]); N]) -> Vec<ShardWork> {
        let mut indexes = 0..;
        let mut numbered = |work: &u64| {
            (TopicPartition { topic: Uuid::ZERO, index: indexes.next().unwrap() }, *work)
        };
        let shard = |(fixed, works): (u64, &[u64])| {
            let partitions = works.iter().map(&mut numbered).collect();
            ShardWork { busy_percent: 100, fixed, partitions }
        };
        shards.map(shard).into()
    }

    /// Carries a plan out, and returns the number of its moves.
    fn balance(planner: &mut BalancePlanner, shards: &mut [ShardWork]) -> usize {
        let moves = planner.plan(shards.to_vec());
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
        assert_eq!(planner.plan(busy([(0, &[500]), (0, &[500])])), []);
        assert_eq!(planner.plan(shards.clone()).len(), 1, "the load has changed");
        shards.iter_mut().for_each(|it| it.busy_percent = BUSY_PERCENT - 1);
        assert_eq!(planner.plan(shards), []);
        assert_eq!(plan(&busy([(0, &[500, 420, 80]), (0, &[800])])), []);
        assert_eq!(plan(&busy([(0, &[1000, 1]), (0, &[]), (0, &[100, 100])])), []);
        assert_eq!(plan(&busy([(0, &[]), (0, &[])])), []);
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
            let mut planner = BalancePlanner::default();
            assert!((0..3).any(|_| balance(&mut planner, &mut shards) == 0), "seed {seed}");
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
}
