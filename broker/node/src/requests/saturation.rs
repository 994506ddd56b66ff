//! Notices when this shard is saturated while another one idles, and finds its busiest partitions.
//! Partitions do not move between shards, so only the operator can help.

use std::cmp::Reverse;

use ringlog_dirs::blocking::partition_dir;
use ringlog_partition::slab::LogKey;
use ringlog_shard::ShardId;
use rustc_hash::FxHashMap;

use crate::context::Context;

/// A shard counts as saturated from this share of busy time on, in percent.
const SATURATED_PERCENT: u32 = 90;
/// A shard counts as idle below this share of busy time, in percent.
const IDLE_PERCENT: u32 = 50;
/// The imbalance is reported when it has lasted this many ticks.
const TICKS_MIN: u32 = 5;
/// How many partitions are named.
const PARTITIONS_NAMED: usize = 3;

/// Whether a shard has too little time left to take further partitions.
pub fn is_saturated(cx: &Context<'_>, shard: ShardId) -> bool {
    cx.reactor.busy_percent(shard) >= SATURATED_PERCENT
}

/// The imbalance of one shard. It costs nothing while there is none.
#[derive(Default)]
pub struct ShardSaturation {
    ticks: u32,
    /// The end offset of each log at the last tick.
    ends: FxHashMap<LogKey, i64>,
    busiest: Vec<(String, i64)>,
}

impl ShardSaturation {
    /// Once a second.
    pub fn tick(&mut self, cx: &Context<'_>) {
        let is_idle = |shard| cx.reactor.busy_percent(shard) < IDLE_PERCENT;
        if !is_saturated(cx, cx.metadata.shard) || !ShardId::all(cx.reactor.shards()).any(is_idle) {
            *self = ShardSaturation::default();
            return;
        }
        let end = |log_key| Some((log_key, cx.logs.get(log_key)?.partition.log.end_offset()));
        let before = std::mem::replace(&mut self.ends, cx.logs.keys().filter_map(end).collect());
        let growth = |(log_key, end): (&LogKey, &i64)| Some((*log_key, end - before.get(log_key)?));
        let mut grown: Vec<_> = self.ends.iter().filter_map(growth).filter(|it| it.1 > 0).collect();
        grown.sort_by_key(|(_, records)| Reverse(*records));
        let named = |(log_key, records)| {
            let partition = &cx.logs.get(log_key)?.partition;
            Some((partition_dir(&partition.topic.name, partition.index), records))
        };
        self.busiest = grown.into_iter().take(PARTITIONS_NAMED).filter_map(named).collect();
        self.ticks += 1;
    }

    /// The partitions that got the most records in the last second, with those numbers. It is
    /// `None` unless the imbalance has lasted for a while.
    pub fn busiest_partitions(&self) -> Option<Vec<(String, i64)>> {
        (self.ticks >= TICKS_MIN).then(|| self.busiest.clone())
    }
}
