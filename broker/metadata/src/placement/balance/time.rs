//! Estimates how much of a shard's time a partition takes, on its own shard and on the others.
//!
//! A measurement has two figures for each shard, and neither is enough by itself:
//! - The *busy time* says whether a shard is full, whatever the reason. But it cannot be told apart
//!   by partitions, and it overstates a light load, because a shard then works in small batches.
//! - The counted *work* can be told apart. But a full shard completes less work, so a slow core
//!   seems to have room.
//!
//! So the clock says how full a shard is, and the counts divide that time among its partitions.

use ringlog_ids::ShardId;

use crate::TopicPartition;

/// Below this share of its time, in percent, a shard's clock says only that the shard has room.
/// Such a shard is assumed to manage twice its work.
pub const HALF_IDLE_PERCENT: u32 = 50;
/// A shard counts as busy from this share of its time on. Only a busy shard needs a plan.
pub(super) const BUSY_PERCENT: u32 = 75;
/// From this share on, a shard holds its clients up. It gets no new partitions, and `/health` may
/// warn of it.
pub const SATURATED_PERCENT: u32 = 90;
/// Times are in millionths of a shard's time, so one percent has this many.
pub(super) const TIME_PER_PERCENT: u64 = 10_000;
/// A shard that has not been busy for this many measurements, or 15 minutes, is taken to be as fast
/// as any other again. A shorter time would fill a slow core more often, and a longer one would
/// waste a core that has recovered.
const REMEMBERED_MAX: u32 = 90;

/// What one shard has done in the last measurement. Work has any unit that is the same for all.
#[derive(Clone, Debug, Default)]
pub struct ShardWork {
    /// The share of its time in which the shard has had work, from 0 to 100.
    pub busy_percent: u32,
    /// The work that cannot move, such as that of its connections and its coordinators.
    pub fixed: u64,
    /// The partitions that can move, each with its work, busiest first.
    pub partitions: Vec<(TopicPartition, u64)>,
}

impl ShardWork {
    /// All work of the shard. It is at least 1, because a shard can be busy with uncounted work.
    pub(super) fn total(&self) -> u64 {
        (self.fixed + self.movable()).max(1)
    }

    /// The work of the partitions that can move.
    pub(super) fn movable(&self) -> u64 {
        self.partitions.iter().map(|(_, work)| work).sum()
    }

    pub(super) fn is_busy(&self) -> bool {
        self.busy_percent >= BUSY_PERCENT
    }

    pub(super) fn is_saturated(&self) -> bool {
        self.busy_percent >= SATURATED_PERCENT
    }

    /// The time for one unit of work that this shard has proved.
    fn unit_time(&self) -> f64 {
        let time = u64::from(self.busy_percent.max(HALF_IDLE_PERCENT)) * TIME_PER_PERCENT;
        time as f64 / self.total() as f64
    }
}

/// Turns work into time. It learns from each measurement how fast each shard is.
///
/// If a shard needs more time for a unit of work than others do, its core may be slow, or its
/// partitions may cost more than their counts say. No measurement can tell which. The estimates
/// blame the core, until a move has [refuted](TimeEstimates::refute) that.
#[derive(Debug, Default)]
pub(super) struct TimeEstimates {
    shards: Vec<ShardSpeed>,
}

/// All times here are those of one unit of work.
#[derive(Clone, Debug, Default)]
struct ShardSpeed {
    /// The time that a plan assumes on this shard.
    unit_time: f64,
    /// The time when the shard was last saturated.
    saturated_unit_time: Option<f64>,
    /// The time that the shard's partitions would need even on the fastest core, if a move has
    /// shown that.
    inherent_unit_time: Option<f64>,
    /// For how many measurements in a row the shard has not been busy.
    calm_for: u32,
}

impl TimeEstimates {
    /// Takes in a measurement.
    pub fn update(&mut self, measured: &[ShardWork]) {
        self.shards.resize(measured.len(), ShardSpeed::default());
        let fastest = measured.iter().map(ShardWork::unit_time).fold(f64::INFINITY, f64::min);
        for (speed, work) in self.shards.iter_mut().zip(measured) {
            speed.calm_for = if work.is_busy() { 0 } else { speed.calm_for.saturating_add(1) };
            if speed.calm_for > REMEMBERED_MAX {
                speed.saturated_unit_time = None;
                speed.inherent_unit_time = None;
            }
            if work.is_saturated() {
                speed.saturated_unit_time = Some(work.unit_time());
            }
            speed.unit_time = if work.busy_percent >= HALF_IDLE_PERCENT {
                work.unit_time()
            } else if let Some(remembered) = speed.saturated_unit_time {
                // A slow core that has been relieved must not be filled again.
                remembered.clamp(fastest, work.unit_time())
            } else {
                // Nothing says that this shard is slower than any other.
                fastest
            };
        }
    }

    /// A move from the shard `from` to the shard `to` has not helped. So the core was not to blame,
    /// and the work costs at least as much everywhere as it has cost `before` the move. Without
    /// this rule, a partition that fills every core would go from one to the next for ever.
    pub fn refute(&mut self, before: &[ShardWork], from: ShardId, to: ShardId) {
        for shard in [from, to] {
            self.shards[shard].inherent_unit_time = Some(before[from].unit_time());
        }
    }

    /// The time that `work` would take on the shard `on`. It was measured on the shard `home`.
    pub fn time(&self, work: u64, home: ShardId, on: ShardId) -> u64 {
        let home = &self.shards[home];
        // The work may have become cheaper since the move that has shown its cost.
        let at_least = home.inherent_unit_time.map_or(0.0, |time| time.min(home.unit_time));
        (work as f64 * self.shards[on].unit_time.max(at_least)).round() as u64
    }
}
