//! The one budget for the work that a shard spreads over several turns.
//!
//! A [`TurnTask`] works in steps. It begins a step only while it has time left, and then spends the
//! step's estimated cost. No clock is read, so a simulation can replay the turns.
//!
//! The tasks that clients wait for share [`TURN_NANOS`] equally, as far as they have worked in this
//! turn or the one before. Housekeeping gets little, because it delays every request.
//!
//! Invariant: each task may begin at least one step in every turn.

/// The time that the busy tasks share in one turn.
const TURN_NANOS: u64 = 8_000_000;
/// The time of one housekeeping task in one turn.
const HOUSEKEEPING_NANOS: u64 = TURN_NANOS / 64;

/// A kind of work that has no bound of its own. Each counts its work in the unit that is named
/// here.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TurnTask {
    /// The cost of requests other than Produce and ordinary fetches.
    Requests,
    /// The bytes of further shares for connections that have used theirs up.
    Rotation,
    /// The bytes that are decompressed or compressed for this shard's clients.
    ClientBatches,
    /// The same for batches from other shards.
    ForwardedBatches,
    /// The same for batches that have waited at their partition.
    QueuedBatches,
    /// Transaction markers.
    Markers,
    /// The groups or transactions of requests that name many.
    CoordinatorCalls,
    /// The requests that coordinators decide on, and the records that those write.
    CoordinatorDecisions,
    /// The responses of a decision that answers many members of a group.
    GroupResponses,
    /// The bytes of state that lists of groups or transactions visit.
    CoordinatorLists,
    /// The bytes of their logs that coordinators replay.
    CoordinatorLoads,
    /// Coordinators that run their timers. After a topic's deletion, all of them sweep.
    CoordinatorTimers,
    /// The topics whose open logs get new settings.
    Reconfigurations,
    /// Housekeeping: partitions whose waiting batches are tried again.
    AppendRetries,
    /// Housekeeping: attempts to take a file descriptor from an idle log.
    HandleEvictions,
    /// Housekeeping: producers that are checked for expiry.
    ProducerExpiry,
    /// Housekeeping: logs that are checked for expired segments.
    Retention,
    /// Housekeeping: tiered replicas that are polled.
    TierPolls,
}

const TASKS: usize = TurnTask::TierPolls as usize + 1;
/// The tasks from this one on are housekeeping.
const FIRST_HOUSEKEEPING: usize = TurnTask::AppendRetries as usize;

impl TurnTask {
    /// The estimated time of one unit, in a bad case.
    const fn unit_nanos(self) -> u64 {
        match self {
            TurnTask::ClientBatches | TurnTask::ForwardedBatches | TurnTask::QueuedBatches => 1,
            TurnTask::Requests => 2,
            TurnTask::Rotation | TurnTask::CoordinatorLists | TurnTask::CoordinatorLoads => 8,
            TurnTask::ProducerExpiry => 125,
            TurnTask::TierPolls => 500,
            TurnTask::AppendRetries => 1_000,
            TurnTask::HandleEvictions | TurnTask::Retention => 2_000,
            TurnTask::Markers | TurnTask::CoordinatorCalls => 4_000,
            // A plain offset takes far less. But a request that crosses shards waits for three
            // turns of its connection's shard, and a flood of commits would make each of them long.
            TurnTask::CoordinatorDecisions => 16_000,
            // Each is a write to a socket, which wakes its client.
            TurnTask::GroupResponses => 32_000,
            // A topic has about 40 settings to look up, and those often miss the CPU's cache.
            TurnTask::Reconfigurations => 32_000,
            TurnTask::CoordinatorTimers => TURN_NANOS / 2,
        }
    }

    /// How many units take a whole turn.
    pub const fn units_per_turn(self) -> usize {
        (TURN_NANOS / self.unit_nanos()) as usize
    }
}

/// What the tasks of one shard have spent.
#[derive(Debug, Default)]
pub struct TurnBudget {
    spent_nanos: [u64; TASKS],
    /// A bit for each task that shares the turn and has worked in it.
    busy: u32,
    /// The same for the previous turn.
    busy_before: u32,
    was_exhausted: bool,
}

impl TurnBudget {
    fn part_nanos(&self, index: usize) -> u64 {
        if index >= FIRST_HOUSEKEEPING {
            return HOUSEKEEPING_NANOS;
        }
        TURN_NANOS / u64::from((self.busy | self.busy_before | 1 << index).count_ones())
    }

    /// How many more units `task` may do in this turn.
    pub fn units_left(&self, task: TurnTask) -> usize {
        let nanos = self.part_nanos(task as usize).saturating_sub(self.spent_nanos[task as usize]);
        nanos.div_ceil(task.unit_nanos()) as usize
    }

    /// Whether `task` has worked in this turn.
    #[inline]
    pub fn has_spent(&self, task: TurnTask) -> bool {
        self.spent_nanos[task as usize] > 0
    }

    /// Whether `task` may begin another step.
    #[inline]
    pub fn has_time(&self, task: TurnTask) -> bool {
        !self.has_spent(task) || self.units_left(task) > 0
    }

    /// Counts a step of `units`, which may overdraw the budget.
    #[inline]
    pub fn spend(&mut self, task: TurnTask, units: usize) {
        self.spent_nanos[task as usize] += units as u64 * task.unit_nanos();
        if units > 0 && (task as usize) < FIRST_HOUSEKEEPING {
            self.busy |= 1 << task as usize;
        }
    }

    /// Counts a step of one unit if `task` has time for it, and returns whether it has.
    pub fn try_spend(&mut self, task: TurnTask) -> bool {
        let has_time = self.has_time(task);
        self.spend(task, usize::from(has_time));
        has_time
    }

    /// Renews the budget for the next turn.
    #[inline]
    pub fn end_turn(&mut self) {
        let is_spent = |index: usize| self.spent_nanos[index] >= self.part_nanos(index);
        let was_exhausted = self.busy != 0 && (0..FIRST_HOUSEKEEPING).any(is_spent);
        *self = TurnBudget { busy_before: self.busy, was_exhausted, ..TurnBudget::default() };
    }

    /// Whether clients may wait only because the last turn had no time for them.
    pub fn was_exhausted(&self) -> bool {
        self.was_exhausted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Lets the tasks work for as long as they may. Returns their steps.
    fn turn<const N: usize>(budget: &mut TurnBudget, tasks: [TurnTask; N]) -> [usize; N] {
        let steps = tasks.map(|task| (0..).take_while(|_| budget.try_spend(task)).count());
        budget.end_turn();
        steps
    }

    #[test]
    fn busy_tasks_share_a_turn_and_a_single_one_gets_all_of_it() {
        let mut budget = TurnBudget::default();
        let both = [TurnTask::Markers, TurnTask::CoordinatorCalls];
        assert_eq!(turn(&mut budget, both), [2000, 1000]);
        assert_eq!(turn(&mut budget, both), [1000, 1000]);
        assert_eq!(turn(&mut budget, [TurnTask::Markers]), [1000]);
        assert_eq!(turn(&mut budget, [TurnTask::Markers]), [2000]);
    }

    #[test]
    fn a_task_that_overdraws_the_budget_starves_no_other() {
        let mut budget = TurnBudget::default();
        budget.spend(TurnTask::Requests, 10 * TurnTask::Requests.units_per_turn());
        let tasks = [TurnTask::Requests, TurnTask::Markers, TurnTask::CoordinatorTimers];
        assert_eq!(turn(&mut budget, tasks), [0, 1000, 1]);
        assert!(budget.was_exhausted() && budget.has_time(TurnTask::Requests));
    }

    #[test]
    fn housekeeping_gets_little_and_does_not_keep_the_shard_awake() {
        let mut budget = TurnBudget::default();
        assert_eq!(turn(&mut budget, [TurnTask::AppendRetries]), [125]);
        assert!(!budget.was_exhausted());
    }
}
