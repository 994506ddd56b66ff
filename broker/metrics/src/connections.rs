//! The metrics of clients' connections, by listener and by the software that they name (KIP-511).

use std::collections::BTreeMap;

use crate::snapshot::{ListenerMetrics, ShardMetrics};
use crate::text::{MetricKind, PrometheusText};

/// The sums of all shards for each listener.
pub(crate) fn by_listener<'a>(
    shards: impl Iterator<Item = &'a ShardMetrics>,
) -> BTreeMap<String, ListenerMetrics> {
    let mut sums = BTreeMap::<String, ListenerMetrics>::new();
    for (name, metrics) in shards.flat_map(|shard| &shard.connections.by_listener) {
        let sum = sums.entry(name.clone()).or_default();
        sum.opened += metrics.opened;
        sum.closed += metrics.closed;
    }
    sums
}

/// Writes the open connections. Each shard comes with its label.
pub(crate) fn report(text: &mut PrometheusText, shards: &[(&str, &ShardMetrics)]) {
    let help = "Connections, by the shard that serves them and by their client's software.";
    text.family("kafka_server_socketservermetrics_connections", MetricKind::Gauge, help);
    for (shard, metrics) in shards {
        for ((name, version), count) in &metrics.connections.by_software {
            let software =
                [("client_software_name", &**name), ("client_software_version", version)];
            text.sample(&[&[("networkprocessor", *shard)], &software[..]].concat(), count);
        }
    }
    let help = "Connections, by listener.";
    text.family("kafka_server_socketservermetrics_connection_count", MetricKind::Untyped, help);
    for (name, it) in by_listener(shards.iter().map(|(_, metrics)| *metrics)) {
        text.sample(&[("listener", &name)], it.opened - it.closed);
    }
}
