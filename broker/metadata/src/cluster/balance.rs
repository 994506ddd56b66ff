//! The settings in which the controller keeps its plan for moving replicas, and the reports that it
//! gets from the brokers (`broker/docs/operating/balancing.md`).
//!
//! [`PLAN`], [`PENDING`] and [`THROTTLE`] are defaults of the cluster in the metadata log. They are
//! all that a new controller needs to know to go on.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::fmt;

use ringlog_ids::ShardId;
use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage};

use crate::MetadataImage;
use crate::config_value::trim;
use crate::internal_topics::CoordinatorKind;
use crate::topic_config::ConfigSources;

/// The operator's setting: the bytes per second at which each broker copies for the plans that the
/// controller begins by itself, or 0 for never.
pub const RATE: &str = "ringlog.auto.balance.bytes.per.second";
/// Holds a [`BalancingJob`] until it is done. Removing it cancels the moves that have not begun.
pub const PLAN: &str = "ringlog.auto.balance.plan";
/// Is true from the first registration of a broker until the cluster is balanced. It stands for
/// [`BalancingTask::Grow`], which has to wait while there is a [`PLAN`].
pub const PENDING: &str = "ringlog.auto.balance.pending";
/// Is set during the moves. It limits what each broker sends, and what it receives, for the
/// replicas that are being added, in bytes per second.
pub const THROTTLE: &str = "ringlog.auto.balance.throttled.rate";
/// The settings that hold the controller's state.
pub const STATE: [&str; 3] = [PLAN, PENDING, THROTTLE];

/// The internal topics that are created with their own `min.insync.replicas`.
pub const OWN_MIN_ISR: [&str; 2] =
    [CoordinatorKind::Transactions.topic(), CoordinatorKind::Shares.topic()];
/// A disk is *nearly full* if less than this part of it is free. No plan fills it further.
pub const FREE_SHARE_MIN: f64 = 0.1;
/// A disk *lacks room* if less than this part of it is free.
pub const FREE_SHARE_WANTED: f64 = 0.2;
/// A volume that other programs fill still has room while it could take all partitions and this
/// many bytes, which is twice the margin at which a broker refuses producers.
pub const AMPLE_BYTES: i64 = 2 << 30;
/// The replicas that the internal topics should have, as in Kafka's defaults.
const INTERNAL_REPLICAS: usize = 3;
/// The most partitions that a broker reports, so that its heartbeat stays within the limits of a
/// request.
const PARTITIONS_MAX: usize = 100_000;

/// What a plan is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancingTask {
    /// `ringlog cluster balance`.
    Balance {
        /// Each partition gets at least this many replicas.
        replicas: u16,
        /// The cluster's `min.insync.replicas` at the end, or 0 to leave it.
        min_isr: u16,
    },
    /// `ringlog cluster decommission` of this broker.
    Decommission(i32),
    /// `ringlog cluster move` of one partition.
    Move {
        /// The topic's name.
        topic: String,
        /// The partition's index.
        index: i32,
        /// The brokers that are to have it. The first is the preferred leader.
        to: Vec<i32>,
    },
    /// `ringlog cluster replication-factor`.
    Replicate {
        /// The topic's name.
        topic: String,
        /// Each of its partitions gets exactly this many replicas.
        replicas: u16,
    },
    /// Balances the cluster because a broker has joined.
    Grow,
    /// Makes room on the disks that lack it, because one is nearly full.
    Relieve,
}

impl BalancingTask {
    /// Whether the controller begins this task by itself.
    pub fn is_automatic(&self) -> bool {
        matches!(self, BalancingTask::Grow | BalancingTask::Relieve)
    }

    /// The broker that has to give up all its replicas.
    pub fn leaving(&self) -> Option<i32> {
        if let BalancingTask::Decommission(id) = self { Some(*id) } else { None }
    }

    /// The topic for which the operator has chosen the replicas or their number, and that number.
    pub fn chosen_count(&self) -> Option<(&str, usize)> {
        match self {
            BalancingTask::Move { topic, to, .. } => Some((topic, to.len())),
            BalancingTask::Replicate { topic, replicas } => Some((topic, usize::from(*replicas))),
            BalancingTask::Balance { .. }
            | BalancingTask::Decommission(_)
            | BalancingTask::Grow
            | BalancingTask::Relieve => None,
        }
    }

    /// Whether the task may change a partition that has these replicas.
    pub fn concerns(&self, topic: &str, index: i32, replicas: &[i32]) -> bool {
        match self {
            BalancingTask::Decommission(id) => replicas.contains(id),
            BalancingTask::Move { topic: name, index: chosen, .. } => {
                name == topic && *chosen == index
            }
            BalancingTask::Replicate { topic: name, .. } => name == topic,
            BalancingTask::Balance { .. } | BalancingTask::Grow | BalancingTask::Relieve => true,
        }
    }

    /// How many replicas the partitions of a topic must get, as far as there are brokers.
    pub fn replicas_min(&self, topic: &str) -> usize {
        let BalancingTask::Balance { replicas, .. } = *self else { return 0 };
        CoordinatorKind::of_topic(topic).map_or(0, |_| INTERNAL_REPLICAS).max(replicas.into())
    }

    /// Whether the task cannot be done without a change to a partition that has these replicas.
    pub fn demands_change(&self, topic: &str, index: i32, replicas: &[i32]) -> bool {
        self.concerns(topic, index, replicas)
            && match self {
                BalancingTask::Decommission(_) => true,
                BalancingTask::Move { to, .. } => to != replicas,
                BalancingTask::Replicate { replicas: count, .. } => {
                    usize::from(*count) != replicas.len()
                }
                BalancingTask::Balance { .. } | BalancingTask::Grow | BalancingTask::Relieve => {
                    replicas.len() < self.replicas_min(topic)
                }
            }
    }
}

/// Checks that a partition may go from `present` to `wanted` replicas. Brokers would not refuse its
/// writes afterwards. They would acknowledge them with fewer copies than `min_isr` promises.
///
/// # Errors
/// Why it may not, and what to do.
pub fn check_min_isr(
    topic: &str,
    min_isr: usize,
    present: usize,
    wanted: usize,
) -> Result<(), String> {
    if wanted < present && wanted < min_isr {
        return Err(format!(
            "The topic {topic} has min.insync.replicas={min_isr}, so its partitions need at least \
             that many replicas. Lower that setting first."
        ));
    }
    Ok(())
}

impl fmt::Display for BalancingTask {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BalancingTask::Balance { replicas: 0, min_isr: 0 } => write!(out, "balance"),
            BalancingTask::Balance { replicas, min_isr } => {
                write!(out, "balance replicas {replicas} min-isr {min_isr}")
            }
            BalancingTask::Decommission(id) => write!(out, "decommission {id}"),
            BalancingTask::Move { topic, index, to } => {
                let to = Vec::from_iter(to.iter().map(i32::to_string)).join(",");
                write!(out, "move {topic} {index} to {to}")
            }
            BalancingTask::Replicate { topic, replicas } => {
                write!(out, "replication-factor {topic} {replicas}")
            }
            BalancingTask::Grow => write!(out, "grow"),
            BalancingTask::Relieve => write!(out, "relieve"),
        }
    }
}

/// A task and its speed. Its text, such as `decommission 3 at 50000000`, is the value of [`PLAN`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BalancingJob {
    /// What has to be done.
    pub task: BalancingTask,
    /// The bytes per second at which each broker copies, besides the new records.
    pub rate: i64,
}

impl BalancingJob {
    /// Reads a value of [`PLAN`].
    pub fn parse(text: &str) -> Option<BalancingJob> {
        let (task, rate) = trim(text).rsplit_once(" at ")?;
        let task = match Vec::from_iter(task.split(' '))[..] {
            ["balance"] => BalancingTask::Balance { replicas: 0, min_isr: 0 },
            ["balance", "replicas", replicas, "min-isr", min_isr] => BalancingTask::Balance {
                replicas: replicas.parse().ok()?,
                min_isr: min_isr.parse().ok()?,
            },
            ["decommission", id] => BalancingTask::Decommission(id.parse().ok()?),
            ["move", topic, index, "to", to] => BalancingTask::Move {
                topic: topic.into(),
                index: index.parse().ok()?,
                to: to.split(',').map(|id| id.parse().ok()).collect::<Option<_>>()?,
            },
            ["replication-factor", topic, replicas] => BalancingTask::Replicate {
                topic: topic.into(),
                replicas: replicas.parse().ok().filter(|count| *count > 0)?,
            },
            ["relieve"] => BalancingTask::Relieve,
            _ => return None,
        };
        Some(BalancingJob { task, rate: rate.parse().ok().filter(|rate| *rate > 0)? })
    }
}

impl fmt::Display for BalancingJob {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} at {}", self.task, self.rate)
    }
}

/// The value of [`RATE`] for the controller that has these `sources`, unless it is 0.
pub fn rate(sources: ConfigSources<'_>) -> Option<i64> {
    let of_cluster = sources.image.cluster_config(RATE);
    let value = of_cluster.or(sources.statics.get(RATE).map(String::as_str))?;
    trim(value).parse().ok().filter(|rate| *rate > 0)
}

/// The value of [`PLAN`], if it is set.
pub fn planned(image: &MetadataImage) -> Option<BalancingJob> {
    BalancingJob::parse(image.cluster_config(PLAN)?)
}

/// The value of [`PENDING`].
pub fn is_pending(image: &MetadataImage) -> bool {
    image.cluster_config(PENDING).is_some_and(|it| trim(it).eq_ignore_ascii_case("true"))
}

/// The value of [`THROTTLE`], if it is set.
pub fn throttle(image: &MetadataImage) -> Option<i64> {
    trim(image.cluster_config(THROTTLE)?).parse().ok()
}

/// Whether the controller has a plan or its moves, and so needs the brokers' reports.
pub fn is_active(image: &MetadataImage) -> bool {
    planned(image).is_some() || is_pending(image) || throttle(image).is_some()
}

/// One or all of a broker's log directories that take new replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DiskCapacity {
    /// The size of their volumes. It is 0 if the broker takes no new replicas.
    pub total_bytes: i64,
    /// The free space of their volumes.
    pub free_bytes: i64,
}

impl DiskCapacity {
    /// All directories of a broker, or `None` if the size of one is unknown. A plan does not choose
    /// among them, so together they count as full as the fullest.
    pub fn together(dirs: impl Iterator<Item = DiskCapacity>) -> Option<DiskCapacity> {
        let mut total_bytes = 0i64;
        let mut free_share = 1f64;
        for dir in dirs {
            if dir.total_bytes <= 0 {
                return None;
            }
            total_bytes = total_bytes.saturating_add(dir.total_bytes);
            free_share = free_share.min(dir.free_bytes as f64 / dir.total_bytes as f64);
        }
        Some(DiskCapacity { total_bytes, free_bytes: (free_share * total_bytes as f64) as i64 })
    }

    /// Whether less than [`FREE_SHARE_MIN`] is free.
    pub fn is_nearly_full(self) -> bool {
        (self.free_bytes as f64) < FREE_SHARE_MIN * self.total_bytes as f64
    }
}

/// Puts a broker's report together from those of its shards.
#[derive(Debug, Default)]
pub struct LoadReportCollector {
    by_shard: BTreeMap<ShardId, Vec<PartitionUsage>>,
}

impl LoadReportCollector {
    /// Notes the partitions of a shard. Once all `shards` have reported, it returns the report.
    pub fn add(
        &mut self,
        shard: ShardId,
        shards: usize,
        partitions: Vec<PartitionUsage>,
        disks: Option<DiskCapacity>,
    ) -> Option<BrokerUsage> {
        self.by_shard.insert(shard, partitions);
        if self.by_shard.len() < shards {
            return None;
        }
        let all = std::mem::take(&mut self.by_shard).into_values().flatten();
        let mut partitions: Vec<_> = all.filter(|it| it.bytes > 0).collect();
        partitions.sort_by_key(|it| Reverse(it.bytes));
        partitions.truncate(PARTITIONS_MAX);
        Some(BrokerUsage {
            is_present: true,
            total_bytes: disks.map_or(-1, |it| it.total_bytes),
            free_bytes: disks.map_or(-1, |it| it.free_bytes),
            partitions,
            is_nearly_full: disks.is_some_and(DiskCapacity::is_nearly_full),
            ..BrokerUsage::default()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_job_is_read_as_it_was_written_whatever_its_topic_is_called() {
        for topic in ["orders", "at", "to"].map(String::from) {
            let moved = BalancingTask::Move { topic: topic.clone(), index: 7, to: vec![3, 1] };
            for task in [moved, BalancingTask::Replicate { topic, replicas: 2 }] {
                let job = BalancingJob { task, rate: 5 };
                assert_eq!(BalancingJob::parse(&job.to_string()), Some(job));
            }
        }
        for text in ["move t 0 to  at 5", "move t 0 to 1,x at 5", "replication-factor t 0 at 5"] {
            assert_eq!(BalancingJob::parse(text), None, "{text}");
        }
    }

    #[test]
    fn an_empty_disk_does_not_hide_a_full_one() {
        let disk = |free_bytes| DiskCapacity { total_bytes: 1000, free_bytes };
        let both = DiskCapacity::together([disk(1000), disk(50)].into_iter());
        assert_eq!(both, Some(DiskCapacity { total_bytes: 2000, free_bytes: 100 }));
    }
}
