//! The second names of some metrics. The JMX exporter has no names of its own: its rules make them,
//! and Strimzi's rules differ from Confluent's. Strimzi's metrics reporter has a third set of
//! names. Ringlog serves those that their dashboards and alerts ask for.

use crate::text::PrometheusText;

/// Each name that Ringlog uses in its own dashboard, and another name for the same samples.
#[rustfmt::skip]
const SECOND_NAMES: &[(&str, &str)] = &[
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
    ("kafka_controller_controllerstats_uncleanleaderelections_total",
     "kafka_controller_controllerstats_uncleanleaderelectionspersec_total"),
    ("kafka_network_socketserver_networkprocessoravgidle_percent",
     "kafka_network_socketserver_networkprocessoravgidlepercent"),
    ("kafka_network_socketserver_networkprocessoravgidle_percent",
     "kafka_server_kafkarequesthandlerpool_requesthandleravgidle_percent"),
    ("kafka_server_brokertopicmetrics_bytesin_total",
     "kafka_server_brokertopicmetrics_bytesinpersec_total"),
    ("kafka_server_brokertopicmetrics_bytesout_total",
     "kafka_server_brokertopicmetrics_bytesoutpersec_total"),
    ("kafka_server_brokertopicmetrics_failedfetchrequests_total",
     "kafka_server_brokertopicmetrics_failedfetchrequestspersec_total"),
    ("kafka_server_brokertopicmetrics_failedproducerequests_total",
     "kafka_server_brokertopicmetrics_failedproducerequestspersec_total"),
    ("kafka_server_brokertopicmetrics_messagesin_total",
     "kafka_server_brokertopicmetrics_messagesinpersec_total"),
    ("kafka_server_brokertopicmetrics_totalfetchrequests_total",
     "kafka_server_brokertopicmetrics_totalfetchrequestspersec_total"),
    ("kafka_server_brokertopicmetrics_totalproducerequests_total",
     "kafka_server_brokertopicmetrics_totalproducerequestspersec_total"),
    ("kafka_server_raft_current_epoch", "kafka_server_raft_metrics_current_epoch"),
    ("kafka_server_raft_high_watermark", "kafka_server_raft_metrics_high_watermark"),
    ("kafka_server_raft_log_end_offset", "kafka_server_raft_metrics_log_end_offset"),
    ("kafka_server_raftchannelmetrics_incoming_byte_total",
     "kafka_server_raft_channel_metrics_incoming_byte"),
    ("kafka_server_raftchannelmetrics_outgoing_byte_total",
     "kafka_server_raft_channel_metrics_outgoing_byte"),
    ("kafka_server_raftchannelmetrics_request_total", "kafka_server_raft_channel_metrics_request"),
    ("kafka_server_raftchannelmetrics_response_total",
     "kafka_server_raft_channel_metrics_response"),
    ("kafka_server_raftmetrics_append_records_rate",
     "kafka_server_raft_metrics_append_records_rate"),
    ("kafka_server_raftmetrics_commit_latency_avg", "kafka_server_raft_metrics_commit_latency_avg"),
    ("kafka_server_raftmetrics_current_leader", "kafka_server_raft_metrics_current_leader"),
    ("kafka_server_raftmetrics_current_state", "kafka_server_raft_metrics_current_state_info"),
    ("kafka_server_raftmetrics_current_vote", "kafka_server_raft_metrics_current_vote"),
    ("kafka_server_raftmetrics_fetch_records_rate", "kafka_server_raft_metrics_fetch_records_rate"),
];

/// Repeats the families that `text` has under their second names.
pub(crate) fn repeat(text: &mut PrometheusText) {
    for (original, name) in SECOND_NAMES {
        text.repeat(original, name);
    }
}
