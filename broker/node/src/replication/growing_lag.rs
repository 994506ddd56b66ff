//! Warns of a running follower that is out of sync and falls further behind.

use std::collections::BTreeMap;

use ringlog_store::LogSet;

use super::pushing::leader_throttle;
use crate::context::Context;

/// The milliseconds between two measurements.
const INTERVAL_MS: i64 = 10_000;
/// The warning is due when this many measurements in a row have found a larger lag.
const RISES: u32 = 3;

/// What one follower lacks of this shard's partitions.
#[derive(Default)]
struct FollowerLag {
    records: i64,
    rises: u32,
    /// The partition with the largest lag, that lag, and whether this leader throttles it.
    partition: String,
    partition_records: i64,
    is_throttled: bool,
}

/// The lags at the last measurement.
#[derive(Default)]
pub struct GrowingLag {
    by_follower: BTreeMap<i32, FollowerLag>,
    due_ms: i64,
    catch_up_waits: u64,
    /// The warning for `/health`, if one is due.
    pub warning: Option<String>,
}

fn measure(cx: &mut Context<'_>) -> BTreeMap<i32, FollowerLag> {
    let mut by_follower = BTreeMap::<i32, FollowerLag>::new();
    for log_key in cx.logs.in_set(LogSet::UnderReplicated) {
        let Some(partition) = cx.logs.get(log_key).map(|it| it.partition()) else { continue };
        let is_running = |id| cx.metadata.image.brokers.get(&id).is_some_and(|it| it.is_active());
        for follower in
            partition.followers().iter().filter(|it| !it.is_in_sync && is_running(it.id))
        {
            let log = &partition.log;
            let records = log.end_offset() - follower.durable_offset.max(log.log_start_offset());
            let lag = by_follower.entry(follower.id).or_default();
            lag.records += records;
            if records > lag.partition_records {
                lag.partition = log.dir().display().to_string();
                lag.partition_records = records;
                lag.is_throttled = leader_throttle(cx, partition, follower.id).is_some();
            }
        }
    }
    by_follower
}

impl GrowingLag {
    /// Call this once a second.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if cx.reactor.steady_ms() < self.due_ms {
            return;
        }
        self.due_ms = cx.reactor.steady_ms() + INTERVAL_MS;
        let before = std::mem::replace(&mut self.by_follower, measure(cx));
        for (id, lag) in &mut self.by_follower {
            lag.rises =
                before.get(id).filter(|it| it.records < lag.records).map_or(0, |it| it.rises + 1);
        }
        let waits = cx.counters.replication.catch_up_waits;
        let have_pushes_waited = std::mem::replace(&mut self.catch_up_waits, waits) < waits;
        let warning = self.by_follower.iter().find(|(_, lag)| lag.rises >= RISES).map(|(id, lag)| {
            let advice = if lag.is_throttled {
                "That replica is throttled. Raise the replication throttle."
            } else if have_pushes_waited {
                "Pushes have waited for the network. Check its bandwidth and who else uses it, and \
                 look at that broker's /health."
            } else {
                "Look at that broker's /health, its throttle and its network."
            };
            format!("The replicas on broker {id} keep falling behind. The largest lag is {} \
                     records of {}. {advice}", lag.partition_records, lag.partition)
        });
        if let (None, Some(warning)) = (&self.warning, &warning) {
            tracing::warn!("{warning}");
        }
        self.warning = warning;
    }
}
