//! Estimates how much of a shard's time a partition takes, on its own shard and on the others.
//!
//! A measurement has two figures for each shard, and neither is enough by itself:
//! - The *busy time* says whether a shard is full, whatever the reason. But it cannot be told apart
//!   by partitions. It overstates a light load, because a shard then works in small batches, and it
//!   varies by chance where shards share their cores.
//! - The *work* is estimated from counts of requests and bytes, so it can be told apart. But a full
//!   shard completes less work, so a slow core seems to have room.
//!
//! So the clock says which shard is full, and the counts divide its time among its partitions. A
//! shard counts as full when it is saturated in two measurements in a row. The shards that have not
//! been full are taken to be equally fast, so the counts alone compare them.

use ringlog_ids::ShardId;

use crate::TopicPartition;

/// Below this share of its time, in percent, a shard's clock says only that the shard has room.
/// The estimates round its busy time up to this share.
pub const HALF_IDLE_PERCENT: u32 = 50;
/// A shard counts as busy from this share of its time on. Only a busy shard needs a plan.
pub(super) const BUSY_PERCENT: u32 = 75;
/// From this share on, a shard holds its clients up. Newly created partitions avoid it, and
/// `/health` may warn of it.
pub const SATURATED_PERCENT: u32 = 90;
/// Times are in millionths of a shard's time, so one percent has this many.
pub(super) const TIME_PER_PERCENT: u64 = 10_000;
/// For how many measurements a slow core is remembered, which makes 15 minutes. With fewer, it
/// would be filled again more often. With more, a core that has recovered would stay unused.
const SLOW_CORE_MEASUREMENTS: u32 = 90;
/// For how many measurements the partitions get the blame after a move that has not helped. That
/// must end, because the move may only have led from one slow core to another.
pub(super) const BLAME_MEASUREMENTS: u32 = 60;

const _: () =
    assert!(BLAME_MEASUREMENTS < SLOW_CORE_MEASUREMENTS, "the next move tries a third core");

/// What one shard has done in the last measurement. Work has any unit that is the same for all.
#[derive(Clone, Debug, Default)]
pub struct ShardWork {
    /// The share of its time in which the shard has had work, from 0 to 100.
    pub busy_percent: u32,
    /// The work that cannot move, such as that of its connections, its coordinators, and the
    /// partitions that have to stay or are too small to be listed.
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

    /// The most time that one unit of work takes on this shard. A half idle shard may need less.
    fn unit_time(&self) -> f64 {
        let time = u64::from(self.busy_percent.max(HALF_IDLE_PERCENT)) * TIME_PER_PERCENT;
        time as f64 / self.total() as f64
    }
}

/// Turns work into time. It learns from each measurement how fast each shard is.
///
/// If a shard needs more time for a unit of work than others do, its core may be slow, or its
/// partitions may cost more than their counts say. No measurement can tell which. The estimates
/// blame the core, until a move [shows otherwise](TimeEstimates::blame_partitions).
#[derive(Debug, Default)]
pub(super) struct TimeEstimates {
    shards: Vec<ShardSpeed>,
}

/// All times here are those of one unit of work.
#[derive(Clone, Debug, Default)]
struct ShardSpeed {
    /// The time that a plan assumes on this shard.
    unit_time: f64,
    /// Whether the shard was saturated in the last measurement.
    was_saturated: bool,
    /// The time when the shard was last full.
    when_full: RememberedTime,
    /// The time that the shard's partitions would need even on the fastest core, if a move has
    /// shown that.
    on_any_core: RememberedTime,
}

/// A time that is forgotten after some measurements.
#[derive(Clone, Copy, Debug, Default)]
struct RememberedTime {
    time: f64,
    measurements_left: u32,
}

impl RememberedTime {
    fn new(time: f64, measurements: u32) -> RememberedTime {
        RememberedTime { time, measurements_left: measurements }
    }

    fn get(self) -> Option<f64> {
        (self.measurements_left > 0).then_some(self.time)
    }

    fn grow_older(&mut self) {
        self.measurements_left = self.measurements_left.saturating_sub(1);
    }
}

impl TimeEstimates {
    /// Takes in a measurement.
    pub fn update(&mut self, measured: &[ShardWork]) {
        self.shards.resize(measured.len(), ShardSpeed::default());
        let fastest = measured.iter().map(ShardWork::unit_time).fold(f64::INFINITY, f64::min);
        for (speed, work) in self.shards.iter_mut().zip(measured) {
            speed.when_full.grow_older();
            speed.on_any_core.grow_older();
            if work.is_saturated() && speed.was_saturated {
                speed.when_full = RememberedTime::new(work.unit_time(), SLOW_CORE_MEASUREMENTS);
            }
            speed.was_saturated = work.is_saturated();
            speed.unit_time = match speed.when_full.get() {
                // This also keeps a slow core from being filled again after it has been relieved.
                // But if it does more work now than it did then, it has recovered.
                Some(remembered) => remembered.clamp(fastest, work.unit_time()),
                None => fastest,
            };
        }
    }

    /// A move from the shard `from` to the shard `to` has not helped, so the core was not to blame.
    /// For a while, the partitions of both shards are assumed to cost everywhere what they have
    /// cost on `from`. Otherwise a partition that fills every core would keep going from one to the
    /// next.
    pub fn blame_partitions(&mut self, before: &[ShardWork], from: ShardId, to: ShardId) {
        for shard in [from, to] {
            self.shards[shard].on_any_core =
                RememberedTime::new(before[from].unit_time(), BLAME_MEASUREMENTS);
        }
    }

    /// The time that `work` would take on the shard `on`. It was measured on the shard `home`.
    pub fn time(&self, work: u64, home: ShardId, on: ShardId) -> u64 {
        let home = &self.shards[home];
        // The work may have become cheaper since the move that has shown its cost.
        let at_least = home.on_any_core.get().map_or(0.0, |time| time.min(home.unit_time));
        (work as f64 * self.shards[on].unit_time.max(at_least)).round() as u64
    }
}
