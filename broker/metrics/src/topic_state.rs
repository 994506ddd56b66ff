//! The state of brokers, topics and partitions, under the names of kafka_exporter.
//!
//! That program reports a whole cluster, so its dashboards add the series up.
//!
//! Invariant: each series comes from one broker. A partition's leader reports the partition, and
//! the leader of partition 0 reports the topic. What has no leader falls to [`cluster_reporter`].

use ringlog_metadata::{MetadataImage, PartitionImage, TopicImage, features};

use crate::report::PARTITIONS_MAX;
use crate::snapshot::PartitionMetrics;
use crate::text::{MetricKind, PrometheusText};

/// A partition that this broker reports.
struct ReportedPartition<'a> {
    topic: &'a TopicImage,
    index: i32,
    image: &'a PartitionImage,
    /// `None` if the partition has no leader.
    log: Option<&'a PartitionMetrics>,
}

/// A gauge's name, its help text, and its value for a partition.
type Gauge = (&'static str, &'static str, fn(&ReportedPartition<'_>) -> Option<i64>);

#[rustfmt::skip]
const OF_PARTITIONS: [Gauge; 7] = [
    ("kafka_topic_partition_current_offset", "The high watermark, on the partition's leader.",
     |partition| Some(partition.log?.high_watermark)),
    ("kafka_topic_partition_oldest_offset", "The first offset, on the partition's leader.",
     |partition| Some(partition.log?.start_offset)),
    ("kafka_topic_partition_leader", "The node id of the partition's leader, on that leader.",
     |partition| partition.log.and(Some(partition.image.leader.into()))),
    ("kafka_topic_partition_leader_is_preferred", "1 if the first replica leads, on one broker.",
     |ReportedPartition { image, .. }| Some((*image.replicas.first()? == image.leader).into())),
    ("kafka_topic_partition_replicas", "The partition's replicas, on one broker.",
     |partition| Some(partition.image.replicas.len() as i64)),
    ("kafka_topic_partition_in_sync_replica", "Its replicas that are in sync, on one broker.",
     |partition| Some(partition.image.isr.len() as i64)),
    ("kafka_topic_partition_under_replicated_partition", "1 if a replica is behind, on one broker.",
     |ReportedPartition { image, .. }| Some((image.isr.len() < image.replicas.len()).into())),
];

/// The broker that reports what belongs to no broker: the unfenced Ringlog with the lowest id.
fn cluster_reporter(image: &MetadataImage) -> Option<i32> {
    let mut unfenced = image.brokers.values().filter(|broker| !broker.fenced);
    // An Apache broker lacks this feature, and would report nothing.
    unfenced.find(|broker| features::has_log_ends(&broker.features)).map(|broker| broker.id)
}

/// Writes the series about brokers that the broker `node_id` has to report.
pub(crate) fn report_brokers(
    text: &mut PrometheusText,
    image: &MetadataImage,
    node_id: i32,
    has_controller: bool,
) {
    let help = "The unfenced brokers, on the one with the lowest id. A broker that reaches no \
                controller reports 1.";
    text.family("kafka_brokers", MetricKind::Gauge, help);
    if !has_controller {
        // Without a quorum nobody is fenced, so the metadata goes on listing brokers that have
        // died, and the reporter may be one of them. Each survivor can vouch only for itself.
        text.sample(&[], 1);
    } else if cluster_reporter(image) == Some(node_id) {
        text.sample(&[], image.brokers.values().filter(|broker| !broker.fenced).count());
    }
    let help = "Always 1. The labels have the broker's id and its first advertised address.";
    text.family("kafka_broker_info", MetricKind::Gauge, help);
    let own = image.brokers.get(&node_id).filter(|broker| !broker.fenced);
    if let Some(endpoint) = own.and_then(|broker| broker.endpoints.first()) {
        let address = format!("{}:{}", endpoint.host, endpoint.port);
        text.sample(&[("address", &address), ("id", &node_id.to_string())], 1);
    }
}

/// Writes the series about topics and partitions that the broker `node_id` has to report.
pub(crate) fn report(
    text: &mut PrometheusText,
    image: &MetadataImage,
    node_id: i32,
    replicas: &[&PartitionMetrics],
) {
    let mut reported = Vec::new();
    for log in replicas {
        if let Some(topic) = image.topic(log.topic.id)
            && let Some(image) = topic.partitions.get(&log.index)
            && image.leader == node_id
        {
            reported.push(ReportedPartition { topic, index: log.index, image, log: Some(log) });
        }
    }
    if cluster_reporter(image) == Some(node_id) {
        reported.extend(leaderless(image));
    }
    let help = "The topic's partitions, on the broker that reports its partition 0.";
    text.family("kafka_topic_partitions", MetricKind::Gauge, help);
    for ReportedPartition { topic, .. } in reported.iter().filter(|first| first.index == 0) {
        text.sample(&[("topic", &topic.name)], topic.partitions.len());
    }
    for (name, help, figure) in OF_PARTITIONS {
        text.family(name, MetricKind::Gauge, help);
        for partition in &reported {
            let Some(value) = figure(partition) else { continue };
            let index = partition.index.to_string();
            text.sample(&[("topic", &partition.topic.name), ("partition", &index)], value);
        }
    }
}

/// At most [`PARTITIONS_MAX`] of the partitions that have no leader.
fn leaderless(image: &MetadataImage) -> Vec<ReportedPartition<'_>> {
    let mut found = Vec::new();
    for topic in image.topics_by_name() {
        for (index, image) in &topic.partitions {
            if image.leader < 0 && found.len() < PARTITIONS_MAX {
                found.push(ReportedPartition { topic, index: *index, image, log: None });
            }
        }
    }
    found
}
