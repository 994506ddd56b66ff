//! The second names of some metrics. The JMX exporter has no names of its own: its rules make them,
//! and Strimzi's rules differ from Confluent's. Ringlog serves both, so that the dashboards and the
//! alerts of either work.

use crate::text::PrometheusText;

/// Each name that Ringlog uses in its own dashboard, and another name for the same samples.
#[rustfmt::skip]
const SECOND_NAMES: [(&str, &str); 12] = [
    ("kafka_controller_controllerstats_uncleanleaderelections_total",
     "kafka_controller_controllerstats_uncleanleaderelectionspersec"),
    ("kafka_network_requestmetrics_errors_total", "kafka_network_requestmetrics_errorspersec"),
    ("kafka_server_brokertopicmetrics_bytesin_total",
     "kafka_server_brokertopicmetrics_bytesinpersec"),
    ("kafka_server_brokertopicmetrics_bytesout_total",
     "kafka_server_brokertopicmetrics_bytesoutpersec"),
    ("kafka_server_brokertopicmetrics_messagesin_total",
     "kafka_server_brokertopicmetrics_messagesinpersec"),
    ("kafka_server_raft_current_epoch", "kafka_server_raftmetrics_current_epoch"),
    ("kafka_server_raft_high_watermark", "kafka_server_raftmetrics_high_watermark"),
    ("kafka_server_raft_log_end_offset", "kafka_server_raftmetrics_log_end_offset"),
    ("kafka_server_raft_number_of_voters", "kafka_server_raftmetrics_number_of_voters"),
    ("kafka_server_replicamanager_isrexpands_total",
     "kafka_server_replicamanager_isrexpandspersec"),
    ("kafka_server_replicamanager_isrshrinks_total",
     "kafka_server_replicamanager_isrshrinkspersec"),
    ("kafka_server_socketservermetrics_connection_count",
     "kafka_server_socket_server_metrics_connection_count"),
];

/// Repeats the families that `text` has under their second names.
pub(crate) fn repeat(text: &mut PrometheusText) {
    for (original, name) in SECOND_NAMES {
        text.repeat(original, name);
    }
}
