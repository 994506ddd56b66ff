//! The metrics of the records that a shard keeps in the host's spare memory.

use crate::text::{MetricKind, Row};

/// One shard's counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct SpareMemoryCounters {
    /// Bytes of records that were read from spare memory.
    pub served_bytes: u64,
    /// Reads that have gone to the disk because Linux had taken their records.
    pub misses: u64,
}

/// The metrics, which are sums over the shards.
#[rustfmt::skip]
pub(crate) const SUMS: [Row<SpareMemoryCounters>; 2] = [
    ("ringlog_spare_memory_served_bytes_total", MetricKind::Counter,
     "Bytes of records read from spare memory.", |it| it.served_bytes),
    ("ringlog_spare_memory_misses_total", MetricKind::Counter,
     "Reads that have gone to the disk because Linux had taken their spare memory back.",
     |it| it.misses),
];
