//! Remembers the *setbacks*, which are the plans that have failed or have not helped, and the
//! shards that were busy then.
//!
//! A setback says something about those shards only. If another shard becomes saturated, the node
//! has a new problem, which does not have to wait.

use std::collections::BTreeMap;

use ringlog_ids::ShardId;

use super::time::ShardWork;

/// The wait after the first setback, in measurements.
const WAIT_MIN: u32 = 2;
/// The longest wait, in measurements. A shard is forgotten when it has been calm for longer.
pub(super) const WAIT_MAX: u32 = 32;

/// The setbacks that are not forgotten yet.
#[derive(Debug, Default)]
pub(super) struct SetbackHistory {
    /// The shards that were busy during a setback. Each has the number of measurements since it was
    /// last busy.
    calm_for: BTreeMap<ShardId, u32>,
    last_wait: u32,
}

impl SetbackHistory {
    /// Notes the setback of a plan, with the measurements `before` and `after` its moves. Returns
    /// for how many measurements the next plan has to wait.
    pub fn add(&mut self, before: &[ShardWork], after: &[ShardWork]) -> u32 {
        for (shard, work) in ShardId::enumerate(before).chain(ShardId::enumerate(after)) {
            if work.is_busy() {
                self.calm_for.insert(shard, 0);
            }
        }
        self.last_wait = (2 * self.last_wait).clamp(WAIT_MIN, WAIT_MAX);
        self.last_wait
    }

    /// Forgets the shards that have not been busy for long, and with the last of them the length of
    /// the wait. Call it for each measurement.
    pub fn forget_calm_shards(&mut self, measured: &[ShardWork]) {
        for (shard, calm_for) in &mut self.calm_for {
            *calm_for = if measured[*shard].is_busy() { 0 } else { *calm_for + 1 };
        }
        self.calm_for.retain(|_, calm_for| *calm_for <= WAIT_MAX);
        if self.calm_for.is_empty() {
            self.last_wait = 0;
        }
    }

    /// The wait after the last setback, in measurements. It is 0 if all setbacks are forgotten.
    pub fn last_wait(&self) -> u32 {
        self.last_wait
    }

    /// Whether a shard is saturated that was not busy during any setback.
    pub fn is_new_problem(&self, measured: &[ShardWork]) -> bool {
        ShardId::enumerate(measured)
            .any(|(shard, work)| work.is_saturated() && !self.calm_for.contains_key(&shard))
    }
}
