//! The metrics of share coordinators, and of this broker's calls to them.

use crate::text::{MetricKind, Row};

/// One shard's counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct ShareStateCounters {
    /// Calls that have ended, with a result or an error.
    pub calls: u64,
    /// Attempts that have failed and were repeated.
    pub retries: u64,
    /// Calls that were given up, because no coordinator has served them in time.
    pub unavailable: u64,
    /// Offsets by which this shard's coordinators have moved their log start offsets.
    pub pruned_records: u64,
}

/// The metrics, which are sums over the shards.
#[rustfmt::skip]
pub(crate) const SUMS: [Row<ShareStateCounters>; 4] = [
    ("ringlog_share_state_calls_total", MetricKind::Counter,
     "Calls of this broker to share coordinators, here or on other brokers.", |it| it.calls),
    ("ringlog_share_state_retries_total", MetricKind::Counter,
     "Attempts of those calls that failed and were repeated.", |it| it.retries),
    ("ringlog_share_state_unavailable_total", MetricKind::Counter,
     "Calls that failed because the share coordinator was unavailable for 10 s.",
     |it| it.unavailable),
    ("ringlog_share_state_pruned_records_total", MetricKind::Counter,
     "Records of __share_group_state that the coordinators on this broker have pruned.",
     |it| it.pruned_records),
];
