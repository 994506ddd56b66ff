//! Reports partitions that take no writes: once in the log, and to `/health` and Metadata for as
//! long as it lasts. A log that is reopened and fails again every second is one outage.

use std::collections::BTreeMap;
use std::fmt::Display;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_dirs::blocking::partition_dir;
use ringlog_ids::DirIndex;
use ringlog_metadata::TopicPartition;
use ringlog_metrics::limiter::CommonProblem;
use ringlog_metrics::offline::OfflineCause;
use ringlog_partition::topics::PartitionLocation;
use rustc_hash::FxHashMap;

use crate::context::Context;

/// An outage is over when the partition has not failed for this long. The period covers several
/// attempts to reopen and write the log.
const QUIET_PERIOD: Duration = Duration::from_secs(3);
/// A volume with fewer free bytes than this has no room for the files that reopening a log writes.
const SPACE_BYTES_MIN: u64 = 256 << 10;
/// A disk operation that takes longer is logged.
const SLOW_OPERATION: Duration = Duration::from_secs(1);

/// The outages of one shard.
#[derive(Debug, Default)]
pub struct DiskOutages {
    /// When each offline partition last failed.
    partitions: BTreeMap<TopicPartition, Instant>,
    /// When each cause was last seen.
    causes: FxHashMap<OfflineCause, Instant>,
}

impl DiskOutages {
    /// Notes that `cause` is seen now; true if it was not seen lately.
    fn is_news(&mut self, cause: OfflineCause, now: Instant) -> bool {
        self.causes.insert(cause, now).is_none_or(|last| now > last + QUIET_PERIOD)
    }

    /// Whether the partition is offline.
    pub fn contains(&self, topic_partition: TopicPartition) -> bool {
        self.partitions.contains_key(&topic_partition)
    }

    /// Whether a partition's volume has room for more than a few writes.
    fn has_space(&self, cx: &Context<'_>, topic_partition: TopicPartition) -> bool {
        let free_bytes = |dir: DirIndex| cx.shared.dirs.open[dir].space.metrics().free_bytes;
        cx.shared.dirs.dir_of(topic_partition).is_some_and(|dir| free_bytes(dir) >= SPACE_BYTES_MIN)
    }

    fn dir_of(&self, metadata: &MetadataCache, topic_partition: TopicPartition) -> Option<String> {
        metadata
            .topics
            .with_id(topic_partition.topic)
            .map(|topic| partition_dir(&topic.name.name, topic_partition.index))
    }

    /// A partition's log has failed, or could not be opened.
    pub fn went_offline(
        &mut self,
        cx: &mut Context<'_>,
        topic_partition: TopicPartition,
        cause: OfflineCause,
        error: &dyn Display,
    ) {
        let Some(partition) = self.dir_of(cx.metadata, topic_partition) else { return };
        self.partitions.insert(topic_partition, cx.reactor.now());
        let is_news = self.is_news(cause, cx.reactor.now());
        if cx.metadata.offline.cause(topic_partition.topic, topic_partition.index) == Some(cause) {
            return;
        }
        cx.metadata.offline.set(topic_partition, Some(cause));
        cx.counters.faults.failures += 1;
        // A cause that affects the whole volume is logged for the first partition only.
        let is_own = cause.may_be_loss() || cause == OfflineCause::BadDirectory;
        if is_own || (is_news && cx.reports(CommonProblem::Outage(cause))) {
            tracing::error!(partition, %error, "{}", cause.advice());
        }
    }

    /// The directories of this shard's offline partitions, with the causes.
    pub fn offline_partitions(&self, metadata: &MetadataCache) -> Vec<(OfflineCause, String)> {
        let named = |topic_partition: &TopicPartition| {
            metadata
                .offline
                .cause(topic_partition.topic, topic_partition.index)
                .zip(self.dir_of(metadata, *topic_partition))
        };
        self.partitions.keys().filter_map(named).collect()
    }

    /// Once a tick: logs the slowest disk operation if it was slow, and ends outages that are over.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        if let Some((took, kind)) = cx.counters.slowest_disk_operation.take()
            && took > SLOW_OPERATION
            && cx.reports(CommonProblem::SlowDisk)
        {
            let operation = kind.name();
            let took_ms = took.as_millis() as u64;
            tracing::warn!(operation, took_ms, "slow disk: check its load, or run `ringlog check`");
        }
        if self.partitions.is_empty() {
            return;
        }
        for (topic_partition, failed_at) in self.partitions.clone() {
            let is_over = match cx.metadata.location(topic_partition) {
                Some(PartitionLocation::Leader(log_key) | PartitionLocation::Follower(log_key)) => {
                    let failure = cx.logs.get(log_key).and_then(|it| it.partition().log.failure());
                    if let Some(&failure) = failure {
                        // A flush may have failed after the first error.
                        self.went_offline(
                            cx,
                            topic_partition,
                            OfflineCause::of_failure(&failure),
                            &failure,
                        );
                        continue;
                    }
                    self.has_space(cx, topic_partition)
                        && cx.reactor.now() >= failed_at + QUIET_PERIOD
                }
                Some(PartitionLocation::Opening | PartitionLocation::Failed) => false,
                Some(PartitionLocation::OtherShard(_) | PartitionLocation::NoReplica) | None => {
                    true
                }
            };
            if is_over {
                self.partitions.remove(&topic_partition);
                cx.metadata.offline.set(topic_partition, None);
            }
        }
        if self.partitions.is_empty() {
            tracing::info!(shard = cx.metadata.shard.0, "writing has resumed");
        }
    }
}
