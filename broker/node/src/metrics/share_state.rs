//! The metrics of share coordinators, and of this broker's calls to them.

use super::text::{Kind, Text};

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

type Metric = (&'static str, &'static str, fn(&ShareStateCounters) -> u64);

#[rustfmt::skip]
const SUMS: [Metric; 4] = [
    ("ringlog_share_state_calls_total",
     "Calls of this broker to share coordinators, here or on other brokers.", |it| it.calls),
    ("ringlog_share_state_retries_total",
     "Attempts of those calls that failed and were repeated.", |it| it.retries),
    ("ringlog_share_state_unavailable_total",
     "Calls that failed because the share coordinator was unavailable for 10 s.",
     |it| it.unavailable),
    ("ringlog_share_state_pruned_records_total",
     "Records of __share_group_state that the coordinators on this broker have pruned.",
     |it| it.pruned_records),
];

/// Writes the counters of all shards.
pub(super) fn report(text: &mut Text, shards: &[ShareStateCounters]) {
    for (name, help, value) in SUMS {
        text.single(name, Kind::Counter, help, shards.iter().map(value).sum::<u64>());
    }
}
