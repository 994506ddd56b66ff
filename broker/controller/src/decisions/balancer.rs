//! What the active controller remembers about its plan outside the metadata log, and what it tells
//! the operator about it. The decisions are in [`super::balance`].

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::balance::{BalancingTask, DiskCapacity};
use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage, UnreachedBroker};

use crate::plan::ReassignmentPlanner;

/// Why a plan makes no progress. Its text says what the operator can do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BalancingObstacle {
    /// This broker is fenced, or is shutting down.
    Absent(i32),
    /// Somebody else moves partitions.
    Moves,
    /// This partition has to be copied, but has no leader.
    NoLeader(String),
    /// This broker has not reported its usage.
    Unreported(i32),
    /// A running broker has not answered another one at its advertised address.
    Unreached {
        /// The broker that has not answered.
        broker: i32,
        /// The broker that says so.
        by: i32,
        /// Whether a connection has failed. Otherwise the first one has yet to be made.
        has_failed: bool,
    },
    /// The task cannot be done in this cluster, as these sentences explain.
    Refused(String),
    /// The moves wait for these brokers.
    NotCopying(BTreeSet<i32>),
}

impl BalancingObstacle {
    /// Whether waiting is unlikely to help, so that the operator should hear of it at once.
    pub(super) fn needs_operator(&self) -> bool {
        matches!(
            self,
            BalancingObstacle::Refused(_) | BalancingObstacle::Unreached { has_failed: true, .. }
        )
    }
}

impl fmt::Display for BalancingObstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BalancingObstacle::Absent(id) => write!(
                out,
                "Broker {id} is not running. Start it, or cancel the plan and decommission it."
            ),
            BalancingObstacle::Moves => write!(out, "Other moves of partitions have to end first."),
            BalancingObstacle::NoLeader(name) => {
                write!(out, "{name} has no leader, so it cannot be copied. Start its brokers.")
            }
            BalancingObstacle::Unreported(id) => write!(
                out,
                "Broker {id} does not report the sizes of its partitions. It may be Apache Kafka \
                 or an older Ringlog."
            ),
            BalancingObstacle::Unreached { broker, by, .. } => write!(
                out,
                "Broker {by} cannot reach broker {broker}, so no replica is moved. Check the \
                 address that broker {broker} advertises, and the firewalls of both machines."
            ),
            BalancingObstacle::Refused(why) => out.write_str(why),
            BalancingObstacle::NotCopying(ids) => write!(
                out,
                "Nothing is being copied. The moves wait for these brokers: {}. Start them, or see \
                 their /health.",
                Vec::from_iter(ids.iter().map(i32::to_string)).join(", ")
            ),
        }
    }
}

/// How far a plan has come.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BalancingStatus {
    /// What the plan is for, or `None` if it was cancelled and its moves still run.
    pub task: Option<BalancingTask>,
    /// How many partitions are being moved. It is 0 while a round is prepared.
    pub moving_partitions: usize,
    /// What those moves still have to copy.
    pub bytes_left: i64,
    /// The bytes per second that each broker may send and receive for them.
    pub throttle: Option<i64>,
    /// Why the plan has made no progress for a while.
    pub obstacle: Option<BalancingObstacle>,
}

impl BalancingStatus {
    /// What the operator knows the plan by.
    pub fn name(&self) -> String {
        self.task.as_ref().map_or("cancelled".into(), BalancingTask::to_string)
    }

    /// The warning about a plan that makes no progress.
    pub fn problem(&self) -> Option<String> {
        let why = self.obstacle.as_ref()?;
        Some(format!("The plan `{}` makes no progress. {why}", self.name()))
    }
}

/// How far the present round has come.
#[derive(Default)]
pub(super) enum BalancingPhase {
    /// It waits for reports, for an obstacle to go, or for the moves of an earlier plan.
    #[default]
    Waiting,
    Planning(Box<ReassignmentPlanner>),
    Moving {
        is_last: bool,
    },
}

/// What a broker has last reported.
pub(super) struct BrokerLoadReport {
    pub disks: Option<DiskCapacity>,
    /// The running brokers that have not answered it.
    pub unreached: Vec<UnreachedBroker>,
    partitions: BTreeMap<TopicPartition, PartitionUsage>,
}

#[derive(Default)]
pub(super) struct ClusterBalancer {
    pub status: BalancingStatus,
    pub phase: BalancingPhase,
    /// By broker.
    pub reports: BTreeMap<i32, BrokerLoadReport>,
    /// The brokers that have a nearly full disk, each with the time at which it has last said so.
    pub nearly_full: BTreeMap<i32, i64>,
    /// When a broker has last said that its connections to another one fail. The key has the other
    /// broker's id and broker epoch, and then the id of the broker that has said so.
    pub failing_links: BTreeMap<(i32, i64, i32), i64>,
    /// The size of the new replicas at the last search.
    pub bytes_copied: i64,
    /// When the plan last made progress.
    pub progressed_ms: i64,
    /// No round is planned before this time.
    pub rests_until_ms: i64,
    /// When the partitions are next searched for moves.
    pub next_search_ms: i64,
    /// A nearly full disk begins no plan before this time.
    pub next_relief_ms: i64,
    /// The last task that was done to its end. A command tells that from a cancellation by this.
    pub completed: Option<BalancingTask>,
}

impl ClusterBalancer {
    /// Begins anew if the metadata log has another task than before.
    pub fn turn_to(&mut self, task: Option<BalancingTask>, now_ms: i64) {
        if self.status.task != task {
            self.completed.take_if(|it| Some(&*it) == task.as_ref());
            self.status = BalancingStatus { task, ..BalancingStatus::default() };
            self.phase = BalancingPhase::Waiting;
            self.progressed_ms = now_ms;
            self.next_search_ms = now_ms;
        }
    }

    /// Forgets the round and the reports, because the cluster is changing.
    pub fn rest_until(&mut self, until_ms: i64) {
        self.rests_until_ms = until_ms;
        self.phase = BalancingPhase::Waiting;
        self.reports.clear();
    }

    pub fn note_report(&mut self, broker: i32, usage: &BrokerUsage) {
        let BrokerUsage { total_bytes, free_bytes, .. } = *usage;
        let disks = (total_bytes >= 0).then_some(DiskCapacity { total_bytes, free_bytes });
        let keyed = |it: &PartitionUsage| {
            (TopicPartition { topic: it.topic_id, index: it.partition_index }, it.clone())
        };
        let partitions = usage.partitions.iter().map(keyed).collect();
        let unreached = usage.unreached_brokers.clone();
        self.reports.insert(broker, BrokerLoadReport { disks, unreached, partitions });
    }

    /// The highest figures that these brokers have reported for a partition, or 0.
    pub fn usage(&self, topic_partition: TopicPartition, brokers: &[i32]) -> PartitionUsage {
        let mut usage = PartitionUsage::default();
        for it in
            brokers.iter().filter_map(|id| self.reports.get(id)?.partitions.get(&topic_partition))
        {
            usage.bytes = usage.bytes.max(it.bytes);
            usage.bytes_per_second = usage.bytes_per_second.max(it.bytes_per_second);
        }
        usage
    }
}
