//! Measures the [work](crate::context::work) of each shard. Shard 0 has the partitions moved that
//! the [plan](BalancePlanner) names, and saves the placement for the next start.
//!
//! Invariant: all shards measure over the same seconds, and a plan uses only measurements that have
//! begun after the last move.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use ringlog_dirs::blocking::partition_dir;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::placement::balance::{BalancePlanner, ShardWork};
use ringlog_metrics::counters::TrafficCounters;
use ringlog_partition::datadir::SHARDS;
use ringlog_shard::JobQueue;
use ringlog_wire::api::describe_log_dirs::{NamedWork, ShardLoad};

use super::Components;
use crate::context::Context;
use crate::message::JobCompletion;

/// The length of one measurement, in milliseconds.
const MEASUREMENT_MS: i64 = 10_000;
/// A plan considers this many of a shard's busiest partitions.
const CANDIDATES_MAX: usize = 256;
/// The operator sees this many.
const NAMED_MAX: usize = 3;

/// The work of a shard's connections in one measurement, in nanoseconds.
#[derive(Default)]
pub struct ConnectionsWork {
    pub all: u64,
    /// The client of the busiest connection, and that connection's work.
    pub busiest: (String, u64),
}

/// One shard's part in the balancing.
#[derive(Default)]
pub struct ShardBalancer {
    /// The steady clock's milliseconds when the running measurement began.
    began_ms: i64,
    /// The shard's traffic until then.
    traffic: TrafficCounters,
    /// The sum and the number of the samples of the shard's busy time, in percent.
    busy: (u32, u32),
    /// The result of the last measurement.
    pub load: ShardLoad,
    /// Only shard 0 has this, and lends it to a helper thread for each plan.
    pub planner: Option<BalancePlanner>,
    /// On shard 0: the number of the placement's changes that the file has, or is getting.
    saved_changes: u64,
    is_saving: bool,
    has_failed_to_save: bool,
}

impl ShardBalancer {
    /// Begins the first measurement.
    pub fn start(&mut self, cx: &Context<'_>) {
        self.began_ms = cx.reactor.steady_ms();
        self.load.shard = cx.metadata.shard.index() as i32;
        let plans = cx.metadata.shard == ShardId::FIRST && cx.shared.config.balances_shards;
        self.planner = plans.then(BalancePlanner::default);
    }

    /// When the running measurement ends, in milliseconds of the steady clock.
    pub fn due_ms(&self) -> i64 {
        (self.began_ms / MEASUREMENT_MS + 1) * MEASUREMENT_MS
    }

    fn save_placement(&mut self, cx: &mut Context<'_>) {
        let placement = Arc::clone(&cx.shared.cluster.placement);
        let changes = placement.changes();
        if !self.is_saving && std::mem::replace(&mut self.saved_changes, changes) != changes {
            self.is_saving = true;
            let data = cx.shared.dirs.open[DirIndex::FIRST].data.clone();
            cx.spawn(DirIndex::FIRST, JobQueue::Unordered, move || {
                JobCompletion::PlacementSaved(data.replace(SHARDS, placement.render().as_bytes()))
            });
        }
    }

    /// The write of the placement has ended. One that has failed is repeated.
    pub fn placement_saved(&mut self, result: io::Result<()>) {
        self.is_saving = false;
        let has_failed_before = std::mem::replace(&mut self.has_failed_to_save, result.is_err());
        if let Err(error) = result {
            self.saved_changes = 0;
            if !has_failed_before {
                let what = "the shards of the partitions cannot be saved: retrying";
                tracing::warn!(file = SHARDS, %error, "{what}");
            }
        }
    }
}

impl Components {
    /// Ends a measurement, and tells shard 0 its result.
    pub fn measure_work(&mut self, cx: &mut Context<'_>, connections: ConnectionsWork) {
        let now_ms = cx.reactor.steady_ms();
        let began_ms = std::mem::replace(&mut self.balancer.began_ms, now_ms);
        // Nanoseconds in a millisecond are microseconds in a second.
        let rate = |work: u64| work / (now_ms - began_ms) as u64;
        let (busy, samples) = std::mem::take(&mut self.balancer.busy);
        let busy_percent = busy / samples.max(1);

        let mut logs = cx.logs.take_work();
        logs.sort_by_key(|(_, work)| Reverse(*work));
        let all = connections.all + logs.iter().map(|(_, work)| work).sum::<u64>();
        cx.counters.balance.work_micros += all / 1000;
        let busiest = logs.iter().filter_map(|&(key, work)| Some((cx.logs.get(key)?, rate(work))));
        let named = busiest.clone().take(NAMED_MAX).map(|(replica, work)| NamedWork {
            name: partition_dir(&replica.partition.topic.name, replica.partition.index),
            work: work as i64,
        });
        let (name, work) = connections.busiest;
        let traffic = cx.counters.traffic;
        let before = std::mem::replace(&mut self.balancer.traffic, traffic);
        let per_second = |count: u64| rate(1000 * count) as i64;
        self.balancer.load = ShardLoad {
            messages_in: per_second(traffic.messages_in - before.messages_in),
            bytes_in: per_second(traffic.bytes_in - before.bytes_in),
            bytes_out: per_second(traffic.bytes_out - before.bytes_out),
            busy_percent: busy_percent as i32,
            work: rate(all) as i64,
            connections_work: rate(connections.all) as i64,
            partitions: named.collect(),
            connection: NamedWork { name, work: rate(work) as i64 },
            shard: self.balancer.load.shard,
        };

        let candidates = busiest.take(CANDIDATES_MAX).map(|(it, work)| (it.topic_partition, work));
        let movable = candidates.filter(|(it, _)| self.check_movable(cx, *it).is_ok());
        let mut work = ShardWork { busy_percent, fixed: 0, partitions: movable.collect() };
        work.fixed = rate(all) - work.total();
        cx.shared.balance().measured.insert(cx.metadata.shard, (began_ms, work));
    }

    /// Once a tick: samples how busy the shard is. Shard 0 also has a plan made, if every shard has
    /// a new measurement.
    pub fn balance_shards(&mut self, cx: &mut Context<'_>) {
        let (busy, samples) = &mut self.balancer.busy;
        *busy += cx.reactor.busy_percent(cx.metadata.shard);
        *samples += 1;
        let config = &cx.shared.config;
        if cx.metadata.shard != ShardId::FIRST || config.shards == 1 {
            return;
        }
        self.balancer.save_placement(cx);
        if self.handover.is_active(cx) {
            return;
        }
        let mut shared = cx.shared.balance();
        let newest = shared.measured.values().map(|(began_ms, _)| began_ms / MEASUREMENT_MS).max();
        shared.measured.retain(|_, (began_ms, _)| {
            Some(*began_ms / MEASUREMENT_MS) == newest && Some(*began_ms) > self.handover.moved_ms
        });
        if shared.measured.len() == config.shards
            && let Some(mut planner) = self.balancer.planner.take()
        {
            let measured = std::mem::take(&mut shared.measured);
            let shards = Vec::from_iter(measured.into_values().map(|(_, work)| work));
            cx.spawn_unordered(move || {
                JobCompletion::BalancePlanned(planner.plan(shards), planner)
            });
        }
    }
}
