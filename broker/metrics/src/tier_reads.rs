//! The metrics of reads from the bucket. Those that Kafka has too have the names of its JMX
//! exporter.

use crate::text::{MetricKind, Row};

/// One shard's counters.
#[derive(Clone, Copy, Debug, Default)]
pub struct TierReadCounters {
    /// Bytes of records from the bucket that were sent to consumers and followers.
    pub served_bytes: u64,
    /// Bytes of records that were downloaded and verified.
    pub downloaded_bytes: u64,
    /// Downloads of indexes and chunks that have begun.
    pub requests: u64,
    /// Those that have failed or have found damage.
    pub errors: u64,
}

/// The metrics, which are sums over the shards.
#[rustfmt::skip]
pub(crate) const SUMS: [Row<TierReadCounters>; 4] = [
    ("kafka_server_brokertopicmetrics_remotefetchbytes_total", MetricKind::Counter,
     "Bytes of records from the bucket sent to consumers and followers.", |it| it.served_bytes),
    ("kafka_server_brokertopicmetrics_remotefetchrequests_total", MetricKind::Counter,
     "Downloads of indexes and chunks from the bucket.", |it| it.requests),
    ("kafka_server_brokertopicmetrics_remotefetcherrors_total", MetricKind::Counter,
     "Downloads that have failed, or have found a missing or damaged object.", |it| it.errors),
    ("ringlog_tier_downloaded_bytes_total", MetricKind::Counter,
     "Bytes of records downloaded from the bucket.", |it| it.downloaded_bytes),
];
