//! Finds the partitions that should move, so that the shards are about equally busy.
//!
//! A *plan* is made of steps, each of which moves one partition or swaps two. The steps are tried
//! on a draft, in which each shard has its [estimated time](super::time). They go on for as long as
//! one gains anything, but the plan is carried out only if all of them together gain a lot, or if
//! it rescues partitions from a saturated shard.

use std::cmp::Reverse;

use ringlog_ids::ShardId;

use super::time::{BUSY_PERCENT, ShardWork, TIME_PER_PERCENT, TimeEstimates};
use crate::TopicPartition;

/// A plan is worth its moves if it takes this many percent off the time of a busy shard.
pub(super) const WORTHWHILE_PERCENT: u64 = 10;
/// A shard gives nothing away if its time is at most this many percent above the mean.
const TOLERANCE_PERCENT: u64 = 3;
/// A step must take at least 1/500 off a shard's time, so quiet partitions stay.
const STEP_DIVISOR: u64 = 500;
/// Swaps are looked for among this many of each shard's busiest partitions. The search takes the
/// square of this for each pair of shards.
const SWAPPED_MAX: usize = 16;
/// The estimated time from which a shard is busy.
const BUSY_TIME: u64 = BUSY_PERCENT as u64 * TIME_PER_PERCENT;

/// A partition that should change its shard.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct PlannedMove {
    pub partition: TopicPartition,
    pub from: ShardId,
    pub to: ShardId,
}

/// Moves that are worth making.
#[derive(Debug)]
pub(super) struct Plan {
    pub goal: PlanGoal,
    /// There is at least one.
    pub moves: Vec<PlannedMove>,
}

/// Why a plan is worth its moves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PlanGoal {
    /// A busy shard gets much of its time back.
    RelieveShard,
    /// No shard gains much, but partitions leave a saturated shard, and no receiver becomes busy.
    /// The clients of those partitions gain a lot.
    RescuePartitions,
}

/// Returns no plan if the gain would be small.
pub(super) fn make_plan(measured: &[ShardWork], estimates: &TimeEstimates) -> Option<Plan> {
    let mut draft = DraftPlan::new(measured, estimates);
    let times_before = draft.times_in_descending_order();
    while draft.improve() {}
    let moves = draft.moves();
    if relieves_shard(&times_before, &draft.times_in_descending_order()) {
        return Some(Plan { goal: PlanGoal::RelieveShard, moves });
    }
    let leaves_saturated_shard = moves.iter().any(|planned| measured[planned.from].is_saturated());
    // Without this condition, busy shards would pass their partitions around.
    let has_room_for_all = moves.iter().all(|planned| draft.shards[planned.to].time < BUSY_TIME);
    if leaves_saturated_shard && has_room_for_all {
        return Some(Plan { goal: PlanGoal::RescuePartitions, moves });
    }
    None
}

/// Whether a plan relieves a busy shard enough. Both lists have all shards, busiest first.
fn relieves_shard(before: &[u64], after: &[u64]) -> bool {
    // The busiest shard may have one partition that fills it, and the second one may still gain.
    let mut busy_ranks = before.iter().zip(after).filter(|(old, _)| **old >= BUSY_TIME);
    busy_ranks.any(|(old, new)| new * 100 <= old * (100 - WORTHWHILE_PERCENT))
}

/// The shards as they would be after the steps so far.
struct DraftPlan<'a> {
    shards: Vec<DraftShard>,
    estimates: &'a TimeEstimates,
}

struct DraftShard {
    /// The time of its fixed work and of its partitions.
    time: u64,
    /// On a saturated shard: the time of its largest partition at the beginning.
    largest_if_saturated: Option<u64>,
    /// Whether the shard is busy for a reason that its estimated time does not show, such as a slow
    /// core that has not been full yet. Such a shard gets no partitions.
    has_hidden_load: bool,
    /// The partition with the most work comes first.
    partitions: Vec<DraftPartition>,
}

#[derive(Clone, Copy)]
struct DraftPartition {
    name: TopicPartition,
    work: u64,
    /// The shard on which the partition is now, and was measured.
    home: ShardId,
}

/// The shard `from` gives one of its partitions to the shard `to`, and may take one in return. The
/// partitions are positions in [`DraftShard::partitions`].
#[derive(Clone, Copy)]
struct Step {
    from: ShardId,
    to: ShardId,
    given: usize,
    taken: Option<usize>,
}

impl<'a> DraftPlan<'a> {
    fn new(measured: &[ShardWork], estimates: &'a TimeEstimates) -> DraftPlan<'a> {
        let mut shards = Vec::new();
        for (home, shard) in ShardId::enumerate(measured) {
            let mut time = estimates.time(shard.total() - shard.movable(), home, home);
            let mut partitions = Vec::new();
            for &(name, work) in &shard.partitions {
                time += estimates.time(work, home, home);
                partitions.push(DraftPartition { name, work, home });
            }
            let largest = partitions.first().map(|first| estimates.time(first.work, home, home));
            let largest_if_saturated = largest.filter(|_| shard.is_saturated());
            let has_hidden_load = shard.is_busy() && time < BUSY_TIME;
            shards.push(DraftShard { time, largest_if_saturated, has_hidden_load, partitions });
        }
        DraftPlan { shards, estimates }
    }

    fn times_in_descending_order(&self) -> Vec<u64> {
        let mut times = Vec::from_iter(self.shards.iter().map(|shard| shard.time));
        times.sort_by_key(|time| Reverse(*time));
        times
    }

    /// A partition can be in several steps, but it moves only once, to the shard where it ends up.
    fn moves(&self) -> Vec<PlannedMove> {
        let mut moves = Vec::new();
        for (to, shard) in ShardId::enumerate(&self.shards) {
            for partition in shard.partitions.iter().filter(|partition| partition.home != to) {
                moves.push(PlannedMove { partition: partition.name, from: partition.home, to });
            }
        }
        moves
    }

    /// Takes one step from each shard that has too much to do. Returns whether there was any.
    fn improve(&mut self) -> bool {
        let acceptable = self.acceptable_time();
        let mut sources = Vec::from_iter(ShardId::all(self.shards.len()));
        sources.sort_by_key(|from| Reverse(self.shards[*from].time));
        let mut has_changed = false;
        for from in sources {
            // A swap pauses two partitions, so it is chosen only if no single move helps.
            if self.shards[from].time > acceptable
                && let Some(step) = self.best_move(from).or_else(|| self.best_swap(from))
            {
                self.apply(step);
                has_changed = true;
            }
        }
        has_changed
    }

    /// The time up to which a shard gives nothing away: a little more than the mean. If the busiest
    /// shard has over twice that much, hardly anybody waits for the others, and half of its time is
    /// good enough.
    fn acceptable_time(&self) -> u64 {
        let times = self.times_in_descending_order();
        let mean = times.iter().sum::<u64>() / times.len() as u64;
        (mean + mean * TOLERANCE_PERCENT / 100).max(times[0] / 2)
    }

    /// The shards that have less to do than the shard `from`.
    fn targets(&self, from: ShardId) -> impl Iterator<Item = ShardId> {
        let time = self.shards[from].time;
        ShardId::enumerate(&self.shards)
            .filter(move |(_, shard)| shard.time < time && !shard.has_hidden_load)
            .map(|(to, _)| to)
    }

    fn best_move(&self, from: ShardId) -> Option<Step> {
        let mut moves = Vec::new();
        for to in self.targets(from) {
            for given in 0..self.shards[from].partitions.len() {
                moves.push(Step { from, to, given, taken: None });
            }
        }
        self.best_of(moves)
    }

    fn best_swap(&self, from: ShardId) -> Option<Step> {
        let mut swaps = Vec::new();
        for to in self.targets(from) {
            for taken in 0..self.shards[to].partitions.len().min(SWAPPED_MAX) {
                for given in 0..self.shards[from].partitions.len().min(SWAPPED_MAX) {
                    swaps.push(Step { from, to, given, taken: Some(taken) });
                }
            }
        }
        self.best_of(swaps)
    }

    /// Of the steps that help, the one after which the busier of its two shards has the least to
    /// do. Of several such steps, it is the one that leaves least to the less busy shard.
    fn best_of(&self, steps: Vec<Step>) -> Option<Step> {
        let best = steps.into_iter().min_by_key(|step| self.peak_and_low_after(*step))?;
        let (peak, _) = self.peak_and_low_after(best);
        let giver = &self.shards[best.from];
        (peak + giver.gain_min() < giver.time).then_some(best)
    }

    fn peak_and_low_after(&self, step: Step) -> (u64, u64) {
        let (giver, taker) = self.times_after(step);
        (giver.max(taker), giver.min(taker))
    }

    /// The times that a step would leave to the shards `from` and `to`.
    fn times_after(&self, Step { from, to, given, taken }: Step) -> (u64, u64) {
        let given = self.shards[from].partitions[given];
        let mut giver = self.shards[from].time - self.time_on(from, given);
        let mut taker = self.shards[to].time + self.time_on(to, given);
        if let Some(position) = taken {
            let taken = self.shards[to].partitions[position];
            giver += self.time_on(from, taken);
            taker -= self.time_on(to, taken);
        }
        (giver, taker)
    }

    fn time_on(&self, shard: ShardId, partition: DraftPartition) -> u64 {
        self.estimates.time(partition.work, partition.home, shard)
    }

    fn apply(&mut self, step: Step) {
        let Step { from, to, given, taken } = step;
        (self.shards[from].time, self.shards[to].time) = self.times_after(step);
        // Both partitions leave before either arrives, because an arrival shifts the positions.
        let given = self.shards[from].partitions.remove(given);
        if let Some(position) = taken {
            let taken = self.shards[to].partitions.remove(position);
            self.shards[from].insert(taken);
        }
        self.shards[to].insert(given);
    }
}

impl DraftShard {
    /// A step must take more than this off the shard's time.
    fn gain_min(&self) -> u64 {
        let usual = self.time / STEP_DIVISOR;
        // A shard can also be filled by thousands of partitions that are all small.
        self.largest_if_saturated.map_or(usual, |largest| usual.min(largest / 2))
    }

    /// Adds a partition, and keeps the order.
    fn insert(&mut self, partition: DraftPartition) {
        let position = self.partitions.partition_point(|other| other.work > partition.work);
        self.partitions.insert(position, partition);
    }
}
