//! Ends the measurements of a shard's clients and partitions, and leaves their results where
//! DescribeActivity and `/metrics` find them.

use std::sync::Arc;

use ringlog_metrics::activity::{MEASUREMENT_MS, ShardActivity};

use crate::clients::ClientConnections;
use crate::context::Context;
use crate::logs::activity::take_partition_traffic;

/// The use of quotas is measured over this many milliseconds, about as in Kafka.
const QUOTA_MEASUREMENT_MS: i64 = 4 * MEASUREMENT_MS;

/// When the running measurements began, in milliseconds of the steady clock. Each ends at a
/// multiple of its length, so the shards agree on the seconds without a message.
#[derive(Default)]
pub struct ActivityMeter {
    began_ms: i64,
    quotas_began_ms: i64,
}

impl ActivityMeter {
    /// Begins the first measurements.
    pub fn start(cx: &Context<'_>) -> ActivityMeter {
        let now_ms = cx.reactor.steady_ms();
        cx.shared.started_ms.get_or_init(|| now_ms);
        ActivityMeter { began_ms: now_ms, quotas_began_ms: now_ms }
    }

    /// When the running measurement ends.
    pub fn due_ms(&self) -> i64 {
        (self.began_ms / MEASUREMENT_MS + 1) * MEASUREMENT_MS
    }

    /// Ends the measurements that are due.
    pub fn timer(&mut self, cx: &mut Context<'_>, clients: &mut ClientConnections) {
        let now_ms = cx.reactor.steady_ms();
        if now_ms < self.due_ms() {
            return;
        }
        let shard = cx.metadata.shard;
        let length_ms = now_ms - std::mem::replace(&mut self.began_ms, now_ms);
        let (connections, ended) = clients.take_activity(cx);
        let partitions = take_partition_traffic(cx);
        let activity =
            ShardActivity { ended_ms: now_ms, length_ms, connections, ended, partitions };
        // Freeing the old measurement takes time, so it happens after the lock is released.
        let _old = cx.shared.status.lock().activity.shards.insert(shard, Arc::new(activity));
        if now_ms / QUOTA_MEASUREMENT_MS > self.quotas_began_ms / QUOTA_MEASUREMENT_MS {
            let length_ms = now_ms - std::mem::replace(&mut self.quotas_began_ms, now_ms);
            let usage = Arc::new(clients.throttles.take_usage(length_ms));
            let _old = cx.shared.status.lock().activity.quotas.insert(shard, usage);
        }
    }
}
