//! The state of topics and partitions, under the names of kafka_exporter.
//!
//! That program reports a whole cluster, so its dashboards add the series up.
//!
//! Invariant: each series comes from one broker. A partition's leader reports the partition, and
//! the leader of partition 0 reports the topic.

use ringlog_metadata::{MetadataImage, PartitionImage};

use crate::snapshot::PartitionMetrics;
use crate::text::{MetricKind, PrometheusText};

/// A gauge's name, its help text, and its value for a partition.
type Gauge = (&'static str, &'static str, fn(&PartitionMetrics, &PartitionImage) -> i64);

#[rustfmt::skip]
const OF_PARTITIONS: [Gauge; 7] = [
    ("kafka_topic_partition_current_offset", "The high watermark, on the partition's leader.",
     |log, _| log.high_watermark),
    ("kafka_topic_partition_oldest_offset", "The first offset, on the partition's leader.",
     |log, _| log.start_offset),
    ("kafka_topic_partition_leader", "The node id of the partition's leader, on that leader.",
     |_, it| it.leader.into()),
    ("kafka_topic_partition_leader_is_preferred", "1 on the leader if it is the first replica.",
     |_, it| (it.replicas.first() == Some(&it.leader)).into()),
    ("kafka_topic_partition_replicas", "The partition's replicas, on its leader.",
     |_, it| it.replicas.len() as i64),
    ("kafka_topic_partition_in_sync_replica", "Its replicas that are in sync, on its leader.",
     |_, it| it.isr.len() as i64),
    ("kafka_topic_partition_under_replicated_partition", "1 on its leader if a replica is behind.",
     |_, it| (it.isr.len() < it.replicas.len()).into()),
];

/// Writes the series of the broker `node_id`, and of those among its `replicas` that it leads.
pub(crate) fn report(
    text: &mut PrometheusText,
    image: &MetadataImage,
    node_id: i32,
    replicas: &[&PartitionMetrics],
) {
    let help = "Always 1. The labels have the broker's id and its first advertised address.";
    text.family("kafka_broker_info", MetricKind::Gauge, help);
    if let Some(it) = image.brokers.get(&node_id).and_then(|it| it.endpoints.first()) {
        let address = format!("{}:{}", it.host, it.port);
        text.sample(&[("address", &address), ("id", &node_id.to_string())], 1);
    }
    let known =
        replicas.iter().filter_map(|it| Some((*it, image.partition(it.topic.id, it.index)?)));
    let led = Vec::from_iter(known.filter(|(_, partition)| partition.leader == node_id));
    let help = "The topic's partitions, on the leader of its partition 0.";
    text.family("kafka_topic_partitions", MetricKind::Gauge, help);
    for (log, _) in led.iter().filter(|(log, _)| log.index == 0) {
        let count = image.topic(log.topic.id).map_or(0, |it| it.partitions.len());
        text.sample(&[("topic", &log.topic.name)], count);
    }
    for (name, help, value) in OF_PARTITIONS {
        text.family(name, MetricKind::Gauge, help);
        for (log, partition) in &led {
            let labels = [("topic", &*log.topic.name), ("partition", &log.index.to_string())];
            text.sample(&labels, value(log, partition));
        }
    }
}
