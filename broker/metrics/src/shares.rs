//! The metrics of share partitions and share sessions (KIP-932).

use ringlog_coordinators::share::partition::DeliveryCounts;

use crate::text::{MetricKind, PrometheusText, Row};

/// One shard's figures.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareMetrics {
    /// What has become of records since the start.
    pub records: DeliveryCounts,
    /// The share partitions in memory.
    pub partitions: u64,
    /// The offsets between their start offsets and their first undelivered records.
    pub in_flight: u64,
    /// Requests to share coordinators that have failed, since the start.
    pub state_errors: u64,
    /// The broker's share sessions. Only shard 0 counts them.
    pub sessions: u64,
}

#[rustfmt::skip]
const SUMS: [Row<ShareMetrics>; 4] = [
    ("ringlog_share_sessions", MetricKind::Gauge,
     "Share sessions, one for each member that fetches from this broker.", |it| it.sessions),
    ("ringlog_share_partitions", MetricKind::Gauge,
     "Pairs of a share group and a partition that this broker serves.", |it| it.partitions),
    ("ringlog_share_records_in_flight", MetricKind::Gauge,
     "Offsets between the start offsets of share partitions and their first new records.",
     |it| it.in_flight),
    ("ringlog_share_state_errors_total", MetricKind::Counter,
     "Reads and writes of a share partition's state that have failed.", |it| it.state_errors),
];

/// Writes the figures of all shards.
pub(crate) fn report(text: &mut PrometheusText, shards: &[ShareMetrics]) {
    text.sums(&SUMS, shards);
    let help = "Records of share groups by what has happened to them. `expired` means that the \
                lock ran out, and `exhausted` that the record was archived at the delivery limit.";
    text.family("ringlog_share_records_total", MetricKind::Counter, help);
    let mut sample = |event: &str, value: fn(&DeliveryCounts) -> u64| {
        text.sample(&[("event", event)], shards.iter().map(|it| value(&it.records)).sum::<u64>());
    };
    sample("acquired", |it| it.acquired);
    sample("accepted", |it| it.accepted);
    sample("released", |it| it.released);
    sample("rejected", |it| it.rejected);
    sample("renewed", |it| it.renewed);
    sample("expired", |it| it.expired);
    sample("exhausted", |it| it.exhausted);
    sample("dead_lettered", |it| it.dead_lettered);
}
