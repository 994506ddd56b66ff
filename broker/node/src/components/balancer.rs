//! Measures how busy each shard is and [with what](crate::context::work), and moves partitions from
//! the busy shards to the others.
//!
//! ```text
//! every shard:  measure_work ──► the shared table of measurements
//! shard 0:      balance_shards ──► BalancePlanner, on a helper thread ──► planned ──► handovers
//! ```
//!
//! Shard 0 also saves the *placement*, which is the shard of each partition, for the next start.
//!
//! Work is in estimated nanoseconds, of which only the proportions matter.
//!
//! Invariant: all shards measure over the same seconds, and a plan uses only measurements that have
//! begun after the last move.

use std::cmp::Reverse;
use std::io;
use std::sync::Arc;

use ringlog_dirs::blocking::partition_dir;
use ringlog_ids::{DirIndex, ShardId};
use ringlog_metadata::names;
use ringlog_metadata::placement::balance::{BalanceDecision, BalancePlanner, Setback, ShardWork};
use ringlog_metrics::counters::TrafficCounters;
use ringlog_metrics::snapshot::CoordinatorsLoad;
use ringlog_partition::datadir::SHARDS;
use ringlog_partition::slab::LogKey;
use ringlog_shard::JobQueue;
use ringlog_wire::api::describe_log_dirs::{NamedWork, ShardLoad};

use super::Components;
use super::handover::MoveOrigin;
use crate::context::{Context, LogStore};
use crate::message::JobCompletion;

/// The length of one measurement, in milliseconds. Each ends at a multiple of this on the steady
/// clock, so the shards agree on the seconds without a message.
const MEASUREMENT_MS: i64 = 10_000;
/// A plan considers this many of a shard's busiest partitions. The others count as fixed work.
const CANDIDATES_MAX: usize = 256;
/// `ringlog cluster shards` and `/health` name this many of a shard's busiest partitions.
const NAMED_MAX: usize = 3;

/// The work of a shard's connections in one measurement, in nanoseconds.
#[derive(Default)]
pub struct ConnectionsWork {
    pub all: u64,
    /// The client of the busiest connection, and that connection's work.
    pub busiest: (String, u64),
}

/// What a shard has done in a measurement that has just ended.
struct Measurement {
    length_ms: u64,
    /// The mean share of its time in which the shard was not asleep, from 0 to 100.
    busy_percent: u32,
    /// The work of each log in nanoseconds, busiest first.
    logs: Vec<(LogKey, u64)>,
    connections: ConnectionsWork,
}

impl Measurement {
    /// The work of all logs and connections, in nanoseconds.
    fn total(&self) -> u64 {
        self.connections.all + self.logs.iter().map(|(_, work)| work).sum::<u64>()
    }

    /// The work of the coordinators' logs, in nanoseconds.
    fn coordinators(&self, logs: &LogStore) -> u64 {
        let mut sum = 0;
        for &(log_key, work) in &self.logs {
            if let Some(replica) = logs.get(log_key)
                && names::is_internal(&replica.partition().topic.name)
            {
                sum += work;
            }
        }
        sum
    }

    /// Turns nanoseconds of work into microseconds of work per second.
    fn rate(&self, work: u64) -> u64 {
        work / self.length_ms
    }

    fn per_second(&self, count: u64) -> i64 {
        (1000 * count / self.length_ms) as i64
    }
}

/// One shard's part in the balancing.
#[derive(Default)]
pub struct ShardBalancer {
    /// The steady clock's milliseconds when the running measurement began.
    began_ms: i64,
    /// The shard's traffic until then.
    traffic: TrafficCounters,
    /// The sum of the samples of the shard's busy time since then, in percent.
    busy_percent_sum: u32,
    busy_samples: u32,
    /// The result of the last measurement, as the operator sees it.
    pub load: ShardLoad,
    /// The coordinators' part of that measurement.
    pub coordinators_load: CoordinatorsLoad,
    /// Shard 0 has this if balancing is on, and lends it to a helper thread for each plan.
    planner: Option<BalancePlanner>,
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
        if cx.metadata.shard == ShardId::FIRST && cx.shared.config.balances_shards {
            self.planner = Some(BalancePlanner::default());
        }
    }

    /// When the running measurement ends, in milliseconds of the steady clock.
    pub fn due_ms(&self) -> i64 {
        (self.began_ms / MEASUREMENT_MS + 1) * MEASUREMENT_MS
    }

    /// A move that the planner had asked for was given up.
    pub(super) fn move_failed(&mut self) {
        // The planner has come back with its plan, and is not lent again before the plan has ended.
        if let Some(planner) = &mut self.planner {
            planner.move_failed();
        }
    }

    /// Ends the running measurement, and begins the next one.
    fn end_measurement(
        &mut self,
        cx: &mut Context<'_>,
        connections: ConnectionsWork,
    ) -> Measurement {
        let now_ms = cx.reactor.steady_ms();
        let length_ms = (now_ms - self.began_ms) as u64;
        let busy_percent = self.busy_percent_sum / self.busy_samples.max(1);
        self.began_ms = now_ms;
        self.busy_percent_sum = 0;
        self.busy_samples = 0;

        let mut logs = cx.logs.take_work();
        logs.sort_by_key(|(_, work)| Reverse(*work));
        Measurement { length_ms, busy_percent, logs, connections }
    }

    /// Puts a measurement into [`Self::load`].
    fn publish(&mut self, cx: &Context<'_>, measurement: &Measurement) {
        let mut partitions = Vec::new();
        for &(log_key, work) in measurement.logs.iter().take(NAMED_MAX) {
            let Some(replica) = cx.logs.get(log_key) else { continue };
            let name = partition_dir(&replica.partition().topic.name, replica.partition().index);
            partitions.push(NamedWork { name, work: measurement.rate(work) as i64 });
        }
        let (client, work) = &measurement.connections.busiest;
        let traffic = cx.counters.traffic;
        self.load = ShardLoad {
            messages_in: measurement.per_second(traffic.messages_in - self.traffic.messages_in),
            bytes_in: measurement.per_second(traffic.bytes_in - self.traffic.bytes_in),
            bytes_out: measurement.per_second(traffic.bytes_out - self.traffic.bytes_out),
            busy_percent: measurement.busy_percent as i32,
            work: measurement.rate(measurement.total()) as i64,
            connections_work: measurement.rate(measurement.connections.all) as i64,
            partitions,
            connection: NamedWork { name: client.clone(), work: measurement.rate(*work) as i64 },
            shard: self.load.shard,
        };
        self.traffic = traffic;
    }

    /// Has a helper thread write the placement, if that has changed.
    fn save_placement(&mut self, cx: &mut Context<'_>) {
        let placement = Arc::clone(&cx.shared.cluster.placement);
        let changes = placement.changes();
        // With two writes at a time, the older placement could replace the newer one.
        if self.is_saving || self.saved_changes == changes {
            return;
        }
        self.saved_changes = changes;
        self.is_saving = true;
        let data = cx.shared.dirs.open[DirIndex::FIRST].data.clone();
        cx.spawn(DirIndex::FIRST, JobQueue::Unordered, move || {
            JobCompletion::PlacementSaved(data.replace(SHARDS, placement.render().as_bytes()))
        });
    }

    /// The write of the placement has ended. One that has failed is repeated.
    pub fn placement_saved(&mut self, result: io::Result<()>) {
        self.is_saving = false;
        if let Err(error) = &result {
            // Nothing counts as saved, so the next tick writes the file again.
            self.saved_changes = 0;
            if !self.has_failed_to_save {
                let what = "the shards of the partitions cannot be saved: retrying";
                tracing::warn!(file = SHARDS, %error, "{what}");
            }
        }
        self.has_failed_to_save = result.is_err();
    }
}

impl Components {
    /// Ends a measurement, and leaves its result where shard 0 finds it.
    pub fn measure_work(&mut self, cx: &mut Context<'_>, connections: ConnectionsWork) {
        let began_ms = self.balancer.began_ms;
        let measurement = self.balancer.end_measurement(cx, connections);
        cx.counters.balance.work_micros += measurement.total() / 1000;
        self.balancer.publish(cx, &measurement);
        self.balancer.coordinators_load = CoordinatorsLoad {
            work: measurement.rate(measurement.coordinators(cx.logs)) as i64,
            busiest_group: self.coordinators.busiest_group.take(),
        };
        let work = self.work_for_planner(cx, &measurement);
        cx.shared.balance().measured.insert(cx.metadata.shard, (began_ms, work));
    }

    /// Divides a shard's work into that of the partitions which can move, and the rest.
    fn work_for_planner(&self, cx: &Context<'_>, measurement: &Measurement) -> ShardWork {
        let mut partitions = Vec::new();
        let mut fixed = measurement.rate(measurement.total());
        for &(log_key, work) in measurement.logs.iter().take(CANDIDATES_MAX) {
            if let Some(replica) = cx.logs.get(log_key)
                && self.check_movable(cx, replica.topic_partition()).is_ok()
            {
                partitions.push((replica.topic_partition(), measurement.rate(work)));
                fixed -= measurement.rate(work);
            }
        }
        ShardWork { busy_percent: measurement.busy_percent, fixed, partitions }
    }

    /// Once a second: samples how busy the shard is. Shard 0 also saves the placement, and has a
    /// plan made if every shard has a new measurement.
    pub fn balance_shards(&mut self, cx: &mut Context<'_>) {
        self.balancer.busy_percent_sum += cx.reactor.busy_percent(cx.metadata.shard);
        self.balancer.busy_samples += 1;
        if cx.metadata.shard != ShardId::FIRST || cx.shared.config.shards == 1 {
            return;
        }
        self.balancer.save_placement(cx);
        if !self.handover.is_active(cx.metadata)
            && let Some(measured) = self.take_measurements(cx)
            // A CPU limit stops all shards together, so their clocks say nothing about any one of
            // them, and no move can give them more time.
            && !cx.shared.status.lock().cpu_limit.is_throttled
            && let Some(mut planner) = self.balancer.planner.take()
        {
            // The search can take long with many shards, and shard 0 has clients to serve.
            cx.spawn_unordered(move || {
                JobCompletion::BalancePlanned(planner.plan(measured), planner)
            });
        }
    }

    /// The work of all shards in their order, once each has a measurement that a plan may use.
    fn take_measurements(&self, cx: &Context<'_>) -> Option<Vec<ShardWork>> {
        let mut shared = cx.shared.balance();
        let newest_ms = shared.measured.values().map(|(began_ms, _)| *began_ms).max()?;
        shared.measured.retain(|_, (began_ms, _)| {
            // A shard that has stood still can be late with an earlier measurement.
            let is_newest = *began_ms / MEASUREMENT_MS == newest_ms / MEASUREMENT_MS;
            // A partition that has moved during a measurement is counted only in part.
            is_newest && self.handover.moved_ms.is_none_or(|moved_ms| *began_ms > moved_ms)
        });
        if shared.measured.len() < cx.shared.config.shards {
            return None;
        }
        let measured = std::mem::take(&mut shared.measured);
        Some(measured.into_values().map(|(_, work)| work).collect())
    }

    /// A helper thread has decided on a measurement, and gives the planner back.
    pub(super) fn planned(&mut self, decision: BalanceDecision, planner: BalancePlanner) {
        self.balancer.planner = Some(planner);
        match decision {
            BalanceDecision::Stay => {}
            BalanceDecision::Move(moves) => self.handover.request(moves, MoveOrigin::Balancer),
            BalanceDecision::BackOff { setback, measurements } => {
                let why = match setback {
                    Setback::MoveFailed => "a move was given up",
                    Setback::NoGain => "the last moves have not helped",
                };
                let wait_s = i64::from(measurements) * MEASUREMENT_MS / 1000;
                tracing::info!(wait_s, why, "the balancing of the shards pauses");
            }
        }
    }
}
