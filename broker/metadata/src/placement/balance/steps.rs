//! Finds the partitions that should move, so that the shards have about equal work.
//!
//! A *plan* is made of steps, each of which moves one partition or swaps two. The steps are tried
//! on a copy of the measurement. They go on for as long as one gains anything, but the plan is
//! carried out only if all of them together gain a lot.

use std::cmp::Reverse;

use ringlog_ids::ShardId;

use crate::TopicPartition;

/// A shard counts as busy from this share of its time on, in percent.
pub(super) const BUSY_PERCENT: u32 = 75;
/// From this share on, a shard gets no new partitions, and `/health` may warn of it.
pub const SATURATED_PERCENT: u32 = 90;
/// A plan must lower the work of one of the busier shards by this many percent.
pub(super) const WORTHWHILE_PERCENT: u64 = 10;
/// A shard gives nothing away if it has at most this many percent more work than the mean.
const TOLERANCE_PERCENT: u64 = 3;
/// A step must take at least 1/500 of a shard's work away, so quiet partitions stay.
const STEP_DIVISOR: u64 = 500;
/// Swaps are looked for among this many of each shard's busiest partitions. The search takes the
/// square of this for each pair of shards.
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

    pub(super) fn is_busy(&self) -> bool {
        self.busy_percent >= BUSY_PERCENT
    }

    /// Adds a partition, and keeps the order.
    pub(super) fn insert(&mut self, (partition, work): (TopicPartition, u64)) {
        let position = self.partitions.partition_point(|(_, other)| *other > work);
        self.partitions.insert(position, (partition, work));
    }
}

/// The partitions that should move, each with its new shard. There are none if the gain is small.
pub(super) fn plan_moves(measured: &[ShardWork]) -> Vec<(TopicPartition, ShardId)> {
    let totals = Vec::from_iter(measured.iter().map(ShardWork::total));
    let before = descending(&totals);
    let mut draft = DraftPlan { shards: measured.to_vec(), totals };
    while draft.improve() {}
    if !is_worthwhile(&before, &descending(&draft.totals)) {
        return Vec::new();
    }
    // A partition can be in several steps, but it moves only once, to the shard where it ends up.
    let mut moves = Vec::new();
    for (to, shard) in ShardId::enumerate(&draft.shards) {
        for entry @ (partition, _) in &shard.partitions {
            if !measured[to].partitions.contains(entry) {
                moves.push((*partition, to));
            }
        }
    }
    moves
}

/// Whether a plan gains enough. Both lists have the work of all shards, busiest first.
fn is_worthwhile(before: &[u64], after: &[u64]) -> bool {
    // The busiest shard may have one partition that fills it, and the second one may still gain.
    // Nobody waits for a shard that has at most half the work of the busiest one.
    let mut ranks = before.iter().zip(after).filter(|(old, _)| **old > before[0] / 2);
    ranks.any(|(old, new)| new * 100 <= old * (100 - WORTHWHILE_PERCENT))
}

fn descending(totals: &[u64]) -> Vec<u64> {
    let mut sorted = totals.to_vec();
    sorted.sort_by_key(|total| Reverse(*total));
    sorted
}

/// The shards as they would be after the steps so far.
struct DraftPlan {
    shards: Vec<ShardWork>,
    /// The [total](ShardWork::total) of each shard, which the search asks for very often.
    totals: Vec<u64>,
}

/// The shard `from` gives one of its partitions to the shard `to`, and may take one in return. The
/// partitions are positions in [`ShardWork::partitions`].
#[derive(Clone, Copy)]
struct Step {
    from: usize,
    to: usize,
    given: usize,
    taken: Option<usize>,
}

impl DraftPlan {
    /// Takes one step from each shard that has too much work. Returns whether there was any.
    fn improve(&mut self) -> bool {
        let acceptable = self.acceptable_work();
        let mut sources = Vec::from_iter(0..self.shards.len());
        sources.sort_by_key(|from| Reverse(self.totals[*from]));
        let mut has_changed = false;
        for from in sources {
            // A swap takes two handovers, so it is chosen only if no single move helps.
            if self.totals[from] > acceptable
                && let Some(step) = self.best_move(from).or_else(|| self.best_swap(from))
            {
                self.apply(step);
                has_changed = true;
            }
        }
        has_changed
    }

    /// The work up to which a shard gives nothing away: a little more than the mean, or half of
    /// what the busiest shard has.
    fn acceptable_work(&self) -> u64 {
        let mean = self.totals.iter().sum::<u64>() / self.totals.len() as u64;
        let most = self.totals.iter().copied().fold(0, u64::max);
        (mean + mean * TOLERANCE_PERCENT / 100).max(most / 2)
    }

    /// The shards that may take work from the shard `from`. A shard may be busy for reasons that
    /// its work does not show, such as a neighbour on its core.
    fn targets(&self, from: usize) -> impl Iterator<Item = usize> {
        let busy_percent_max = self.shards[from].busy_percent.max(BUSY_PERCENT);
        (0..self.shards.len()).filter(move |to| self.shards[*to].busy_percent <= busy_percent_max)
    }

    fn best_move(&self, from: usize) -> Option<Step> {
        let to = self.targets(from).min_by_key(|to| self.totals[*to])?;
        let positions = 0..self.shards[from].partitions.len();
        self.best_of(positions.map(|given| Step { from, to, given, taken: None }))
    }

    fn best_swap(&self, from: usize) -> Option<Step> {
        let mut swaps = Vec::new();
        for to in self.targets(from) {
            for taken in 0..self.shards[to].partitions.len().min(SWAPPED_MAX) {
                for given in 0..self.shards[from].partitions.len().min(SWAPPED_MAX) {
                    swaps.push(Step { from, to, given, taken: Some(taken) });
                }
            }
        }
        self.best_of(swaps.into_iter())
    }

    /// Of the steps that help, the one that leaves the least work to the busier of its two shards.
    fn best_of(&self, steps: impl Iterator<Item = Step>) -> Option<Step> {
        let best = steps.min_by_key(|step| self.peak_after(*step))?;
        let total = self.totals[best.from];
        (self.peak_after(best) < total - total / STEP_DIVISOR).then_some(best)
    }

    /// The work that the busier of a step's two shards would have after it.
    fn peak_after(&self, Step { from, to, given, taken }: Step) -> u64 {
        let given_work = self.shards[from].partitions[given].1;
        let taken_work = taken.map_or(0, |position| self.shards[to].partitions[position].1);
        let moved = given_work.saturating_sub(taken_work);
        (self.totals[from] - moved).max(self.totals[to] + moved)
    }

    fn apply(&mut self, Step { from, to, given, taken }: Step) {
        // Both partitions leave before either arrives, because an arrival shifts the positions.
        let given = self.shards[from].partitions.remove(given);
        if let Some(position) = taken {
            let taken = self.shards[to].partitions.remove(position);
            self.shards[from].insert(taken);
        }
        self.shards[to].insert(given);
        self.totals[from] = self.shards[from].total();
        self.totals[to] = self.shards[to].total();
    }
}
