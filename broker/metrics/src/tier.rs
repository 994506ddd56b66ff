//! The metrics of tiered replicas. Those that Kafka has too have the names of its JMX exporter.

use ringlog_partition::replica::Partition;
use ringlog_storage::ChunkAllocator;

use crate::text::{MetricKind, Row};

/// One shard's figures. The counters run all the time; the gauges are filled for a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct TierMetrics {
    /// Bytes of records that the bucket has accepted.
    pub uploaded_bytes: u64,
    /// Requests and local reads of tiered replicas that have failed.
    pub errors: u64,
    /// Logs that were replaced with one that continues after the bucket's records.
    pub resumes: u64,
    /// Replicas whose failures have lasted for several seconds.
    pub stalled: u64,
    replicas: u64,
    local_bytes: u64,
    remote_bytes: u64,
    lag_bytes: u64,
    lag_segments: u64,
}

impl TierMetrics {
    /// Adds an open replica to the gauges, if it is tiered.
    pub fn add_replica<M: ChunkAllocator>(&mut self, partition: &Partition<M>) {
        let Some((tier, tiering)) = partition.tier.as_ref().zip(partition.log.config().tiering)
        else {
            return;
        };
        self.replicas += 1;
        self.local_bytes += partition.log.size_bytes();
        if !partition.is_leader() {
            return;
        }
        self.remote_bytes += tier.manifest().map_or(0, |manifest| manifest.bytes());
        if !tiering.is_paused {
            let uploaded = tier.manifest().map_or(0, |manifest| manifest.end_offset);
            let (segments, bytes) = partition.log.sealed_beyond(uploaded);
            self.lag_segments += segments as u64;
            self.lag_bytes += bytes;
        }
    }
}

/// The metrics, which are sums over the shards.
#[rustfmt::skip]
pub(crate) const SUMS: [Row<TierMetrics>; 9] = [
    ("ringlog_tier_replicas", MetricKind::Gauge,
     "Replicas of tiered topics on this broker.", |it| it.replicas),
    ("ringlog_tier_local_bytes", MetricKind::Gauge,
     "Bytes that those replicas have on this broker's disk.", |it| it.local_bytes),
    ("kafka_server_brokertopicmetrics_remotelogsizebytes", MetricKind::Gauge,
     "Bytes that the partitions led here have in the bucket.", |it| it.remote_bytes),
    ("kafka_server_brokertopicmetrics_remotecopylagbytes", MetricKind::Gauge,
     "Bytes of sealed segments that wait for their upload.", |it| it.lag_bytes),
    ("kafka_server_brokertopicmetrics_remotecopylagsegments", MetricKind::Gauge,
     "Sealed segments that wait for their upload.", |it| it.lag_segments),
    ("kafka_server_brokertopicmetrics_remotecopybytes_total", MetricKind::Counter,
     "Bytes of records uploaded to the bucket.", |it| it.uploaded_bytes),
    ("kafka_server_brokertopicmetrics_remotecopyerrors_total", MetricKind::Counter,
     "Failed steps of uploads, of changes to manifests and of deletions.", |it| it.errors),
    ("ringlog_tier_stalled_replicas", MetricKind::Gauge,
     "Tiered replicas whose work with the bucket keeps failing.", |it| it.stalled),
    ("ringlog_tier_resumes_total", MetricKind::Counter,
     "Times that a replica skipped ahead to the end of the bucket's records.", |it| it.resumes),
];
