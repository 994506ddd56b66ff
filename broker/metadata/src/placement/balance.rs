//! Decides when partitions move to other shards, so that the shards have about equal work.
//! [`steps`] finds out which partitions should move.
//!
//! The planner gets a *measurement* of all shards at regular intervals. The first measurement after
//! a plan's moves says whether they have helped.
//!
//! Each move pauses a partition and empties its cache, so two rules bring the moves to an end:
//! - If a measurement has led to no move, no plan is made until the load changes. So noise cannot
//!   tip a close decision.
//! - After a plan that has failed or has not helped, the planner waits, and twice as long each
//!   time. No move can help if all shards share one CPU quota or one full volume.

mod steps;

use ringlog_ids::ShardId;

pub use self::steps::{SATURATED_PERCENT, ShardWork};
use self::steps::{WORTHWHILE_PERCENT, plan_moves};
use crate::TopicPartition;

/// The wait after the first setback, in measurements.
const WAIT_MIN: u32 = 2;
/// The longest wait, in measurements. A shard that a move could really relieve waits this long too.
const WAIT_MAX: u32 = 32;
/// Moves have helped if the node does this many percent more work, or if its busy shards have this
/// many percent of their time back. Noise explains less than that.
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
    /// The node is no better off after its moves.
    NoGain,
}

/// Makes the plans of one node.
#[derive(Debug, Default)]
pub struct BalancePlanner {
    state: PlannerState,
    /// The length of the last wait, in measurements. It shrinks by one with each measurement that
    /// needs no move. A plan that helps does not shorten it, because noise can look like a gain.
    last_wait: u32,
}

#[derive(Debug, Default)]
enum PlannerState {
    /// The next measurement of a busy node leads to a plan.
    #[default]
    Ready,
    /// This measurement had too little to gain, and so has every one that is like it.
    AtRest(Vec<ShardWork>),
    /// The plan for this measurement is being carried out.
    Moving(Vec<ShardWork>),
    /// A move of the last plan was given up.
    Failed,
    /// The next plan is made after this many measurements, which is at least 1.
    Waiting(u32),
}

impl BalancePlanner {
    /// Decides on a measurement, which has an entry for each shard. It must have begun after the
    /// last move.
    pub fn plan(&mut self, measured: Vec<ShardWork>) -> BalanceDecision {
        match &self.state {
            PlannerState::Failed => return self.back_off(Setback::MoveFailed),
            PlannerState::Moving(before) if !has_helped(before, &measured) => {
                return self.back_off(Setback::NoGain);
            }
            PlannerState::Waiting(measurements @ 2..) => {
                self.state = PlannerState::Waiting(measurements - 1);
                return BalanceDecision::Stay;
            }
            PlannerState::AtRest(at_rest) if is_alike(at_rest, &measured) => return self.rest(),
            // A node that is idle for a moment may come back to the load at which it was at rest.
            PlannerState::AtRest(_) => {}
            PlannerState::Ready | PlannerState::Moving(_) | PlannerState::Waiting(_) => {
                self.state = PlannerState::Ready;
            }
        }
        if !measured.iter().any(ShardWork::is_busy) {
            return self.rest();
        }
        let moves = plan_moves(&measured);
        if moves.is_empty() {
            self.state = PlannerState::AtRest(measured);
            return self.rest();
        }
        self.state = PlannerState::Moving(measured);
        BalanceDecision::Move(moves)
    }

    /// A move of the last plan was given up. The caller drops the rest of that plan.
    pub fn move_failed(&mut self) {
        self.state = PlannerState::Failed;
    }

    fn rest(&mut self) -> BalanceDecision {
        self.last_wait = self.last_wait.saturating_sub(1);
        BalanceDecision::Stay
    }

    fn back_off(&mut self, setback: Setback) -> BalanceDecision {
        self.last_wait = (2 * self.last_wait).clamp(WAIT_MIN, WAIT_MAX);
        self.state = PlannerState::Waiting(self.last_wait);
        BalanceDecision::BackOff { setback, measurements: self.last_wait }
    }
}

/// Whether the node is better off after a plan's moves. Clients that were held back now get more
/// done. If none were held back, the busiest shards have more time left.
fn has_helped(before: &[ShardWork], after: &[ShardWork]) -> bool {
    let work_before: u64 = before.iter().map(ShardWork::total).sum();
    let work_after: u64 = after.iter().map(ShardWork::total).sum();
    if work_after * 100 >= work_before * (100 + GAIN_PERCENT) {
        return true;
    }
    // Shards are compared by their rank, because it is no gain if another shard is now as busy.
    let busy_shards = before.iter().filter(|shard| shard.is_busy()).count();
    time_of_busiest(after, busy_shards) + GAIN_PERCENT * busy_shards as u64
        <= time_of_busiest(before, busy_shards)
}

/// The sum of the busy times of the `count` busiest shards, in percent of one shard's time.
fn time_of_busiest(shards: &[ShardWork], count: usize) -> u64 {
    let mut times = Vec::from_iter(shards.iter().map(|shard| u64::from(shard.busy_percent)));
    times.sort_unstable();
    times.iter().rev().take(count).sum()
}

/// Whether two measurements differ by little more than a common factor.
fn is_alike(old: &[ShardWork], new: &[ShardWork]) -> bool {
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
