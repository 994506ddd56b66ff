//! Decides when partitions move to other shards, so that no shard is full while others have time.
//! [`time`] estimates what a partition costs on each shard, and [`steps`] chooses the partitions.
//!
//! A *shard* is a thread with a core of its own. It is *busy* from 75 % of its time on, and
//! *saturated* from 90 %. The planner gets a *measurement* of all shards at regular intervals. The
//! first measurement after a plan's moves says whether they have helped.
//!
//! Each move pauses a partition and empties its cache, so two rules bring the moves to an end:
//! - If a measurement has led to no move, no plan is made until the load changes or a shard is
//!   saturated. Otherwise a plan that is almost worthwhile would sooner or later pass by chance.
//! - After a plan that has failed or has not helped, the planner waits, and twice as long each
//!   time. No move can help if all shards share their cores or one overloaded disk. [`setbacks`]
//!   has the details.

mod setbacks;
mod steps;
mod time;

use std::collections::BTreeSet;

use ringlog_ids::ShardId;

use self::setbacks::SetbackHistory;
use self::steps::{Plan, PlanGoal, WORTHWHILE_PERCENT, make_plan};
use self::time::TimeEstimates;
pub use self::time::{HALF_IDLE_PERCENT, SATURATED_PERCENT, ShardWork};
use crate::TopicPartition;

/// Moves have helped if their shards do this many percent more work, or if the busy ones among them
/// have this many percent of their time back. Noise explains less than that.
const GAIN_PERCENT: u64 = 5;
/// The clock is less steady than the counts, so a change of the busy time must be this many times
/// as large as a change of the work before it counts as a new load.
const CLOCK_NOISE_FACTOR: u64 = 3;

/// What follows from a measurement.
#[derive(Debug, PartialEq, Eq)]
pub enum BalanceDecision {
    /// All partitions stay where they are.
    Stay,
    /// These partitions should move, each to its new shard. There is at least one.
    Move(Vec<(TopicPartition, ShardId)>),
    /// The last plan was a setback, so the next one has to wait.
    BackOff {
        /// What was wrong with the last plan.
        setback: Setback,
        /// The length of the wait, from 2 to 32.
        measurements: u32,
    },
}

/// What was wrong with a plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Setback {
    /// One of its moves was given up.
    MoveFailed,
    /// Its shards are no better off after its moves.
    NoGain,
}

/// Makes the plans of one node.
#[derive(Debug, Default)]
pub struct BalancePlanner {
    state: PlannerState,
    estimates: TimeEstimates,
    setbacks: SetbackHistory,
}

#[derive(Debug, Default)]
enum PlannerState {
    /// The next measurement of a busy node leads to a plan.
    #[default]
    Ready,
    /// This measurement had too little to gain, and so has every one that is like it.
    AtRest(Vec<ShardWork>),
    /// A plan is being carried out.
    Moving(RunningPlan),
    /// The next plan is made after this many measurements, which is at least 1.
    Waiting(u32),
}

#[derive(Debug)]
struct RunningPlan {
    /// The measurement that has led to the plan.
    before: Vec<ShardWork>,
    plan: Plan,
    /// Whether one of its moves was given up.
    has_failed: bool,
}

impl BalancePlanner {
    /// Decides on a measurement, which has an entry for each shard. It must have begun after the
    /// last move.
    pub fn plan(&mut self, measured: Vec<ShardWork>) -> BalanceDecision {
        self.estimates.update(&measured);
        self.setbacks.forget_calm_shards(&measured);
        if let Some(back_off) = self.judge_last_plan(&measured) {
            return back_off;
        }
        match &self.state {
            PlannerState::Waiting(measurements @ 2..)
                if !self.setbacks.is_new_problem(&measured) =>
            {
                self.state = PlannerState::Waiting(measurements - 1);
                return BalanceDecision::Stay;
            }
            PlannerState::AtRest(at_rest) if is_still_at_rest(at_rest, &measured) => {
                return BalanceDecision::Stay;
            }
            // The state stays, because a node that is idle for a moment may come back to the load
            // at which it was at rest.
            PlannerState::AtRest(_) => {}
            PlannerState::Ready | PlannerState::Waiting(_) | PlannerState::Moving(_) => {
                self.state = PlannerState::Ready;
            }
        }
        if !measured.iter().any(ShardWork::is_busy) {
            return BalanceDecision::Stay;
        }
        let Some(plan) = make_plan(&measured, &self.estimates) else {
            self.state = PlannerState::AtRest(measured);
            return BalanceDecision::Stay;
        };
        let moves = plan.moves.iter().map(|planned| (planned.partition, planned.to)).collect();
        self.state =
            PlannerState::Moving(RunningPlan { before: measured, plan, has_failed: false });
        BalanceDecision::Move(moves)
    }

    /// If `measured` is the first measurement after a plan's moves, begins the wait for the next
    /// plan. Returns a decision if the plan was a setback.
    fn judge_last_plan(&mut self, measured: &[ShardWork]) -> Option<BalanceDecision> {
        let PlannerState::Moving(running) = &self.state else { return None };
        let Some(setback) = running.judge(measured) else {
            // Noise can look like a gain, so the wait of the earlier setbacks still applies. The
            // 1 is for this measurement, which `plan` counts off at once.
            self.state = PlannerState::Waiting(self.setbacks.last_wait() + 1);
            return None;
        };
        if setback == Setback::NoGain {
            for planned in &running.plan.moves {
                self.estimates.blame_partitions(&running.before, planned.from, planned.to);
            }
        }
        let measurements = self.setbacks.add(&running.before, measured);
        self.state = PlannerState::Waiting(measurements);
        Some(BalanceDecision::BackOff { setback, measurements })
    }

    /// A move of the last plan was given up. The caller drops the rest of that plan.
    pub fn move_failed(&mut self) {
        if let PlannerState::Moving(running) = &mut self.state {
            running.has_failed = true;
        }
    }
}

impl RunningPlan {
    /// What was wrong with the plan, according to the first measurement `after` its moves.
    fn judge(&self, after: &[ShardWork]) -> Option<Setback> {
        if self.has_failed {
            return Some(Setback::MoveFailed);
        }
        let moves = &self.plan.moves;
        let has_helped = match self.plan.goal {
            PlanGoal::RelieveShard => {
                // On a large node, the noise of the other shards would hide what the plan has
                // gained.
                let ends = moves.iter().flat_map(|planned| [planned.from, planned.to]);
                let shards = BTreeSet::from_iter(ends);
                let before = Vec::from_iter(shards.iter().map(|shard| &self.before[*shard]));
                let after = Vec::from_iter(shards.iter().map(|shard| &after[*shard]));
                are_better_off(&before, &after)
            }
            PlanGoal::RescuePartitions => moves.iter().all(|planned| !after[planned.to].is_busy()),
        };
        if has_helped { None } else { Some(Setback::NoGain) }
    }
}

/// Whether some shards are better off after a plan's moves. Clients that were held back now get
/// more done. If none were held back, the busiest shards have more time left.
fn are_better_off(before: &[&ShardWork], after: &[&ShardWork]) -> bool {
    let work_before: u64 = before.iter().map(|shard| shard.total()).sum();
    let work_after: u64 = after.iter().map(|shard| shard.total()).sum();
    if work_after * 100 >= work_before * (100 + GAIN_PERCENT) {
        return true;
    }
    // Shards are compared by their rank, because it is no gain if another shard is now as busy.
    let busy_shards = before.iter().filter(|shard| shard.is_busy()).count();
    time_of_busiest(after, busy_shards) + GAIN_PERCENT * busy_shards as u64
        <= time_of_busiest(before, busy_shards)
}

/// The sum of the busy times of the `count` busiest shards, in percent of one shard's time.
fn time_of_busiest(shards: &[&ShardWork], count: usize) -> u64 {
    let mut times = Vec::from_iter(shards.iter().map(|shard| u64::from(shard.busy_percent)));
    times.sort_unstable();
    times.iter().rev().take(count).sum()
}

/// Whether a `new` measurement needs no plan, given that an `old` one has needed none.
fn is_still_at_rest(old: &[ShardWork], new: &[ShardWork]) -> bool {
    // Even a small partition that begins to work on a saturated shard has to leave it.
    if new.iter().any(ShardWork::is_saturated) {
        return false;
    }
    let mut pairs = load_profile(old).into_iter().zip(load_profile(new));
    pairs.all(|(old, new)| old.abs_diff(new) < WORTHWHILE_PERCENT)
}

/// The figures by which measurements are compared. Work is in percent of the most that a shard has.
fn load_profile(shards: &[ShardWork]) -> Vec<u64> {
    let most = shards.iter().map(ShardWork::total).fold(1, u64::max);
    let mut figures = Vec::new();
    for shard in shards {
        figures.push(shard.total() * 100 / most);
        figures.push(shard.fixed * 100 / most);
        figures.push(u64::from(shard.busy_percent) / CLOCK_NOISE_FACTOR);
    }
    figures
}

#[cfg(test)]
mod tests;
