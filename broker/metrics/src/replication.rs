//! The metrics of leaders and followers, under the names of Kafka's JMX exporter.

use ringlog_partition::replica::Partition;
use ringlog_storage::ChunkAllocator;

use crate::snapshot::{PartitionMetrics, ReplicaCounts};
use crate::text::{MetricKind, PrometheusText, Row};

/// One shard's figures. The counters run all the time; the gauges are filled for a snapshot.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplicationMetrics {
    /// Bytes of records fetched from leaders.
    pub bytes_in: u64,
    /// Bytes of records sent to followers.
    pub bytes_out: u64,
    /// The part of `bytes_out` that was pushed over peer links.
    pub bytes_pushed: u64,
    /// The pushes that have had to wait for a follower's catch-up window.
    pub catch_up_waits: u64,
    /// The peer links that are open to leaders now.
    pub links: u64,
    /// Connections to leaders that have failed while they had partitions.
    pub connection_failures: u64,
    /// Times that records from a leader arrived with a wrong checksum.
    pub damaged_transfers: u64,
    /// Damaged places in segments that were repaired.
    pub repairs: u64,
    /// Attempts at such a repair that have failed.
    pub repairs_failed: u64,
    /// Times that a follower's fetch or stream has looked at a partition led here.
    pub partition_reads: u64,
    /// Times that the ISR of a partition led here became smaller.
    pub isr_shrinks: u64,
    /// Times that the ISR of a partition led here became larger.
    pub isr_expands: u64,
    /// Proposals for an ISR that the controller has refused.
    pub isr_refusals: u64,
    /// Partitions of the cluster that have no leader; shard 0 counts them.
    pub leaderless: u64,
    /// The partitions that this shard leads.
    pub leaders: u64,
    under_replicated: u64,
    under_min_isr: u64,
    at_min_isr: u64,
    lag_max: u64,
}

impl ReplicationMetrics {
    /// Adds an open replica to the gauges.
    pub fn add<M: ChunkAllocator>(&mut self, partition: &Partition<M>) {
        self.leaders += u64::from(partition.is_leader());
        self.under_replicated += u64::from(partition.followers().iter().any(|it| !it.is_in_sync));
        self.under_min_isr += u64::from(partition.is_under_min_isr());
        self.at_min_isr += u64::from(ReplicaCounts::of(partition).is_some_and(|it| it.is_at_min()));
        self.lag_max = self.lag_max.max(partition.follower_lag());
    }
}

impl ReplicaCounts {
    /// The counts of a partition, if this broker leads it.
    pub fn of<M: ChunkAllocator>(partition: &Partition<M>) -> Option<ReplicaCounts> {
        let all = 1 + partition.followers().len();
        let in_sync = 1 + partition.followers().iter().filter(|it| it.is_in_sync).count();
        let needed = partition.rules.min_isr.min(all);
        partition.is_leader().then_some(ReplicaCounts { all, in_sync, needed })
    }

    fn is_at_min(&self) -> bool {
        self.in_sync == self.needed
    }
}

/// The metrics of each replica. As in Kafka, they are 0 on a follower.
#[rustfmt::skip]
const OF_PARTITIONS: [Row<ReplicaCounts>; 4] = [
    ("kafka_cluster_partition_replicascount", MetricKind::Gauge,
     "The partition's replicas, on its leader.", |it| it.all as u64),
    ("kafka_cluster_partition_insyncreplicascount", MetricKind::Gauge,
     "Its replicas that are in sync, on its leader.", |it| it.in_sync as u64),
    ("kafka_cluster_partition_atminisr", MetricKind::Gauge,
     "1 on its leader if exactly min.insync.replicas are in sync.", |it| it.is_at_min().into()),
    ("kafka_cluster_partition_underminisr", MetricKind::Gauge,
     "1 on its leader if fewer are in sync.", |it| (it.in_sync < it.needed).into()),
];

/// Writes the metrics of these replicas.
pub(crate) fn report_each(text: &mut PrometheusText, partitions: &[&PartitionMetrics]) {
    for (name, kind, help, figure) in OF_PARTITIONS {
        text.family(name, kind, help);
        for it in partitions {
            let labels = [("topic", &*it.topic.name), ("partition", &it.index.to_string())];
            text.sample(&labels, it.replicas.as_ref().map_or(0, figure));
        }
    }
}

/// The metrics that are sums over the shards.
#[rustfmt::skip]
const SUMS: [Row<ReplicationMetrics>; 18] = [
    ("kafka_server_replicamanager_leadercount", MetricKind::Gauge,
     "Partitions led here.", |it| it.leaders),
    ("kafka_server_replicamanager_underreplicatedpartitions", MetricKind::Gauge,
     "Partitions led here with fewer replicas in sync than they have.", |it| it.under_replicated),
    ("kafka_server_replicamanager_underminisrpartitioncount", MetricKind::Gauge,
     "Partitions led here with fewer in sync than min.insync.replicas.", |it| it.under_min_isr),
    ("kafka_server_replicamanager_atminisrpartitioncount", MetricKind::Gauge,
     "Partitions led here with exactly min.insync.replicas in sync.", |it| it.at_min_isr),
    ("ringlog_cluster_offline_partitions", MetricKind::Gauge,
     "Partitions of the cluster without a leader.", |it| it.leaderless),
    ("kafka_server_replicamanager_isrshrinks_total", MetricKind::Counter,
     "Times that a partition led here lost an in-sync replica.", |it| it.isr_shrinks),
    ("kafka_server_replicamanager_isrexpands_total", MetricKind::Counter,
     "Times that a partition led here gained an in-sync replica.", |it| it.isr_expands),
    ("kafka_server_replicamanager_failedisrupdates_total", MetricKind::Counter,
     "Changes of in-sync replicas that the controller refused.", |it| it.isr_refusals),
    ("kafka_server_brokertopicmetrics_replicationbytesin_total", MetricKind::Counter,
     "Bytes of records fetched from leaders.", |it| it.bytes_in),
    ("kafka_server_brokertopicmetrics_replicationbytesout_total", MetricKind::Counter,
     "Bytes of records sent to followers.", |it| it.bytes_out),
    ("ringlog_replication_partition_reads_total", MetricKind::Counter,
     "Partition reads for followers, including repeats while a fetch waits.",
     |it| it.partition_reads),
    ("ringlog_replication_pushed_bytes_total", MetricKind::Counter,
     "Bytes of records sent to followers over peer links.", |it| it.bytes_pushed),
    ("ringlog_replication_catch_up_waits_total", MetricKind::Counter,
     "Pushes to replicas that are not in sync, which waited to keep the network's queue short.",
     |it| it.catch_up_waits),
    ("ringlog_replication_links", MetricKind::Gauge,
     "Peer links that are open from this broker to leaders.", |it| it.links),
    ("ringlog_replication_connection_failures_total", MetricKind::Counter,
     "Times that a connection to a leader broke, stalled or carried invalid bytes.",
     |it| it.connection_failures),
    ("ringlog_replication_damaged_transfers_total", MetricKind::Counter,
     "Times that records from a leader arrived with a wrong checksum and were refused.",
     |it| it.damaged_transfers),
    ("ringlog_repairs_total", MetricKind::Counter,
     "Damaged places in segments that were repaired from another replica.", |it| it.repairs),
    ("ringlog_repairs_failed_total", MetricKind::Counter,
     "Attempts to repair a damaged segment that failed.", |it| it.repairs_failed),
];

/// Writes the figures of all shards.
pub(crate) fn report(text: &mut PrometheusText, shards: &[ReplicationMetrics]) {
    text.sums(&SUMS, shards);
    let help = "The most records by which a follower here is behind its leader's high watermark.";
    let lag = shards.iter().map(|it| it.lag_max).max().unwrap_or(0);
    text.family("kafka_server_replicafetchermanager_maxlag", MetricKind::Gauge, help);
    text.sample(&[("clientid", "Replica")], lag);
}
