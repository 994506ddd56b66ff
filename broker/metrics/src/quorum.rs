//! Measures a controller's part in the KRaft quorum, under the names that Strimzi's rules give to
//! Kafka's `raft-metrics` and `raft-channel-metrics`.

use ringlog_controller::quorum::Quorum;
use ringlog_metadata::image::NO_LEADER;
use ringlog_metadata::{MetadataImage, MetadataPosition};

use crate::text::{MetricKind, PrometheusText, Row};

/// What has passed over the connections that a node has made, since its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkTraffic {
    /// Requests that were sent.
    pub requests: u64,
    /// Responses that were received.
    pub responses: u64,
    /// The bytes of the requests.
    pub bytes_out: u64,
    /// The bytes of the responses.
    pub bytes_in: u64,
}

impl LinkTraffic {
    /// Adds the counts of `other`.
    pub fn add(&mut self, other: LinkTraffic) {
        self.requests += other.requests;
        self.responses += other.responses;
        self.bytes_out += other.bytes_out;
        self.bytes_in += other.bytes_in;
    }
}

/// The figures of a controller that only the metrics need. Counters run from its start.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct QuorumMetrics {
    /// Kafka's word for the node's role, such as `follower`.
    pub state: &'static str,
    /// The node that has this one's vote in the present epoch.
    pub voted: Option<i32>,
    /// The records that it has appended as the leader.
    pub appended: u64,
    /// The records that it has fetched from leaders.
    pub fetched: u64,
    /// How many commits were timed.
    pub commits: u64,
    /// The time from the append to the commit, summed over those, in milliseconds.
    pub commit_ms: u64,
    /// Partitions that it has given a leader which was not in sync.
    pub unclean_elections: u64,
    /// Partitions that have no leader.
    pub offline_partitions: usize,
    /// Partitions that their first replica does not lead.
    pub imbalanced_partitions: usize,
    /// Its requests to other controllers.
    pub traffic: LinkTraffic,
}

/// An uncommitted append whose commit latency is being measured.
struct TimedAppend {
    end_offset: i64,
    at_ms: i64,
}

/// Collects the [`QuorumMetrics`] on the controller's thread.
pub struct QuorumMeter {
    /// What has been measured so far.
    pub metrics: QuorumMetrics,
    end_offset: Option<i64>,
    timed: Option<TimedAppend>,
    /// The position of the metadata at which the partitions were counted.
    counted_at: MetadataPosition,
}

impl Default for QuorumMeter {
    fn default() -> Self {
        Self::new()
    }
}

impl QuorumMeter {
    /// A meter that has seen nothing yet.
    pub fn new() -> QuorumMeter {
        QuorumMeter {
            metrics: QuorumMetrics::default(),
            end_offset: None,
            timed: None,
            counted_at: MetadataPosition::START,
        }
    }

    /// Looks at the quorum. Call it in every turn.
    pub fn observe(&mut self, now_ms: i64, quorum: &Quorum) {
        let it = &mut self.metrics;
        let end = quorum.log().end_offset();
        it.state = quorum.state_name();
        it.voted = quorum.voted();
        let end_before = self.end_offset.unwrap_or(end);
        self.end_offset = Some(end);
        let added = u64::try_from(end - end_before).unwrap_or(0);
        if !quorum.is_leader() {
            it.fetched += added;
            self.timed = None;
            return;
        }
        it.appended += added;
        if self.timed.is_none() && added > 0 {
            self.timed = Some(TimedAppend { end_offset: end, at_ms: now_ms });
        }
        if let Some(timed) = self.timed.take_if(|timed| timed.end_offset <= quorum.high_watermark())
        {
            it.commits += 1;
            it.commit_ms += now_ms.abs_diff(timed.at_ms);
        }
    }

    /// Visits all partitions, if the metadata has changed.
    pub fn count_partitions(&mut self, image: &MetadataImage) {
        if self.counted_at != image.applied {
            self.counted_at = image.applied;
            let all = || image.topics.values().flat_map(|topic| topic.partitions.values());
            self.metrics.offline_partitions = all().filter(|it| it.leader == NO_LEADER).count();
            self.metrics.imbalanced_partitions =
                all().filter(|it| it.replicas.first() != Some(&it.leader)).count();
        }
    }
}

#[rustfmt::skip]
const ROWS: [Row<QuorumMetrics>; 7] = [
    ("kafka_controller_kafkacontroller_offlinepartitionscount", MetricKind::Gauge,
     "Partitions that have no leader.", |it| it.offline_partitions as u64),
    ("kafka_controller_kafkacontroller_preferredreplicaimbalancecount", MetricKind::Gauge,
     "Partitions that their first replica does not lead.", |it| it.imbalanced_partitions as u64),
    ("kafka_controller_controllerstats_uncleanleaderelections_total", MetricKind::Counter,
     "Leaders that this controller has elected although they were not known to be in sync.",
     |it| it.unclean_elections),
    ("kafka_server_raftchannelmetrics_request_total", MetricKind::Counter,
     "Requests that this controller has sent to others.", |it| it.traffic.requests),
    ("kafka_server_raftchannelmetrics_response_total", MetricKind::Counter,
     "Responses that it has got from them.", |it| it.traffic.responses),
    ("kafka_server_raftchannelmetrics_outgoing_byte_total", MetricKind::Counter,
     "The bytes of its requests to other controllers.", |it| it.traffic.bytes_out),
    ("kafka_server_raftchannelmetrics_incoming_byte_total", MetricKind::Counter,
     "The bytes of the responses to those requests.", |it| it.traffic.bytes_in),
];

pub(crate) fn report(text: &mut PrometheusText, it: &QuorumMetrics, leader: Option<i32>) {
    text.sums(&ROWS, std::slice::from_ref(it));
    let help = "Always 1. The label tells this controller's role in the quorum.";
    text.family("kafka_server_raftmetrics_current_state", MetricKind::Gauge, help);
    text.sample(&[("current_state", it.state)], 1);
    let help = "The node id of the quorum's leader, or -1.";
    text.gauge("kafka_server_raftmetrics_current_leader", help, leader.unwrap_or(-1));
    let help = "The node for which this controller has voted in the present epoch, or -1.";
    text.gauge("kafka_server_raftmetrics_current_vote", help, it.voted.unwrap_or(-1));
}
