//! The settings through which a controller that balances the cluster by itself directs the brokers,
//! and the reports that it gets from them (`broker/docs/balancing.md`).
//!
//! [`PENDING`] and [`THROTTLE`] are defaults of the cluster in the metadata log. They are all that
//! a new controller needs to know to go on.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage};

use crate::Image;
use crate::config_value::trim;
use crate::topic_config::ConfigSources;

/// The operator's setting: the bytes per second at which each broker copies, or 0 for never.
pub const RATE: &str = "ringlog.auto.balance.bytes.per.second";
/// Is true from the first registration of a broker until the last moves begin.
pub const PENDING: &str = "ringlog.auto.balance.pending";
/// Is set during the moves. It limits what each broker sends, and what it receives, for the
/// replicas that are being added, in bytes per second.
pub const THROTTLE: &str = "ringlog.auto.balance.throttled.rate";

/// The most partitions that a broker reports, so that its heartbeat stays within the limits of a
/// request.
const PARTITIONS_MAX: usize = 100_000;

/// The value of [`RATE`] for the controller that has these `sources`, unless it is 0.
pub fn rate(sources: ConfigSources<'_>) -> Option<i64> {
    let of_cluster = sources.image.cluster_config(RATE);
    let value = of_cluster.or(sources.statics.get(RATE).map(String::as_str))?;
    trim(value).parse().ok().filter(|rate| *rate > 0)
}

/// The value of [`PENDING`].
pub fn is_pending(image: &Image) -> bool {
    image.cluster_config(PENDING).is_some_and(|it| trim(it).eq_ignore_ascii_case("true"))
}

/// The value of [`THROTTLE`], if it is set.
pub fn throttle(image: &Image) -> Option<i64> {
    trim(image.cluster_config(THROTTLE)?).parse().ok()
}

/// Puts a broker's report together from those of its shards.
#[derive(Debug, Default)]
pub struct Collector {
    by_shard: BTreeMap<usize, Vec<PartitionUsage>>,
}

impl Collector {
    /// Notes the partitions that a shard leads. Once all `shards` have reported, it returns the
    /// report. `disks` are the total and the free bytes of the directories that take new replicas.
    pub fn add(
        &mut self,
        (shard, shards): (usize, usize),
        partitions: Vec<PartitionUsage>,
        mut disks: impl Iterator<Item = (u64, u64)>,
    ) -> Option<BrokerUsage> {
        self.by_shard.insert(shard, partitions);
        if self.by_shard.len() < shards {
            return None;
        }
        let all = std::mem::take(&mut self.by_shard).into_values().flatten();
        let mut partitions: Vec<_> = all.filter(|it| it.bytes > 0).collect();
        partitions.sort_by_key(|it| Reverse(it.bytes));
        partitions.truncate(PARTITIONS_MAX);
        let sums = disks.try_fold((0i64, 0i64), |(totals, frees), (total, free)| {
            let add = i64::saturating_add_unsigned;
            (total > 0).then(|| (add(totals, total), add(frees, free)))
        });
        let (total_bytes, free_bytes) = sums.unwrap_or((-1, -1));
        Some(BrokerUsage { is_present: true, total_bytes, free_bytes, partitions })
    }
}
