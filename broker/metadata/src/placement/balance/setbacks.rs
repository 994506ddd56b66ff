//! Remembers the plans that have failed or have not helped, and the shards that were busy then.
//!
//! A setback says something about those shards only. If another shard becomes saturated, the node
//! has a new problem, which does not have to wait.

use std::collections::BTreeMap;

use ringlog_ids::ShardId;

use super::time::ShardWork;

/// The wait after the first setback, in measurements.
const WAIT_MIN: u32 = 2;
/// The longest wait, in measurements. A shard's setback is forgotten when the shard has not been
/// busy for this long.
pub(super) const WAIT_MAX: u32 = 32;

/// The setbacks that are not forgotten yet.
#[derive(Debug, Default)]
pub(super) struct SetbackHistory {
    /// The shards that were busy during a setback. Each has the number of measurements since it was
    /// last busy.
    calm_for: BTreeMap<ShardId, u32>,
    /// The length of the last wait, in measurements. A plan that helps does not shorten it, because
    /// noise can look like a gain.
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

    /// Forgets the setbacks of the shards that have been calm for long. Call it for each
    /// measurement.
    pub fn age(&mut self, measured: &[ShardWork]) {
        for (shard, calm_for) in &mut self.calm_for {
            *calm_for = if measured[*shard].is_busy() { 0 } else { *calm_for + 1 };
        }
        self.calm_for.retain(|_, calm_for| *calm_for <= WAIT_MAX);
        if self.calm_for.is_empty() {
            self.last_wait = 0;
        }
    }

    /// Whether each shard that is saturated now has had a setback.
    pub fn explains(&self, measured: &[ShardWork]) -> bool {
        ShardId::enumerate(measured)
            .all(|(shard, work)| !work.is_saturated() || self.calm_for.contains_key(&shard))
    }
}
