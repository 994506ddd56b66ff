//! Measures what producers and consumers have done with each partition, and how fast its log grows.
//!
//! Invariant: a measurement visits only the logs that have had work, so idle ones cost nothing. It
//! must therefore end before the balancer takes that list.

use ringlog_metadata::TopicPartition;
use ringlog_metrics::activity::{MEASUREMENT_MS, Traffic};
use ringlog_store::LocalReplica;
use ringlog_wire::api::describe_log_dirs::ReplicaGrowth;

use crate::context::Context;

/// The milliseconds from the broker's start to the end of the last measurement. All shards agree
/// on that, so a log's growth stays right when it moves to another shard.
fn measured_uptime_ms(cx: &Context<'_>) -> i64 {
    let now_ms = cx.reactor.steady_ms();
    now_ms - now_ms % MEASUREMENT_MS - cx.shared.started_ms.get().expect("this shard has started")
}

/// Ends a measurement. Returns the traffic of the active partitions since the last one.
pub fn take_partition_traffic(cx: &mut Context<'_>) -> Vec<(TopicPartition, Traffic)> {
    let uptime_ms = measured_uptime_ms(cx);
    let mut partitions = Vec::from_iter(std::mem::take(&mut cx.counters.partition_traffic));
    for log_key in cx.logs.working().to_vec() {
        let Some(replica) = cx.logs.get_mut(log_key) else { continue };
        let partition = replica.topic_partition();
        let assigned = cx.metadata.image.partition(partition.topic, partition.index);
        let is_in_sync = assigned.is_some_and(|it| it.isr.contains(&cx.shared.config.node_id));
        replica.sample_growth(uptime_ms, is_in_sync);
        let appended = replica.take_appended();
        if appended != Traffic::default() {
            partitions.push((partition, appended));
        }
    }
    partitions
}

/// How the size of a replica will change.
pub fn growth_of(cx: &Context<'_>, replica: &LocalReplica) -> ReplicaGrowth {
    let bytes_per_second = replica.growth().bytes_per_second(measured_uptime_ms(cx));
    replica.partition().log.growth(cx.reactor.wall_time(), bytes_per_second)
}
