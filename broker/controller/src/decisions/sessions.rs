//! What the active controller remembers about brokers outside the log. A new controller begins with
//! a fresh session for every broker that is not fenced.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::TopicPartition;
use ringlog_metadata::cluster::balance::BalancingTask;

use super::balancer::{BalancingObstacle, ClusterBalancer};
use super::outage::LogEndReport;

/// Something that the operator should read in the controller's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum OperatorNotice {
    /// The controller has fenced this broker, for this reason.
    Fenced(i32, &'static str),
    /// This many partitions got a leader that may lack committed records.
    UncleanElections(usize),
    /// In this many partitions, another replica had records that the last leader had lost.
    LastLeadersReplaced(usize),
    /// This many partitions stay without a leader, because an election could lose records.
    ElectionsWait(usize),
    /// This many partitions went back to their preferred leaders.
    Rebalanced(usize),
    /// The plan makes no progress.
    PlanStalls(BalancingObstacle),
    /// The controller has begun a round of a plan.
    MovesBegin {
        /// What the plan is for.
        task: BalancingTask,
        /// The partitions that get other replicas or another preferred leader.
        partitions: usize,
    },
    /// The plan leaves its two highest goals unmet.
    GoalsMissed {
        /// How many partitions are uneven over the racks.
        uneven_partitions: usize,
        /// The brokers that lack room.
        crowded_brokers: Vec<i32>,
    },
    /// The plan is carried out.
    PlanCompleted(BalancingTask),
}

/// A broker that has been heard from recently.
#[derive(Clone, Copy, Debug)]
pub(super) struct BrokerSession {
    /// When its last heartbeat arrived.
    pub heard_ms: i64,
    /// The last metadata offset that it has applied.
    pub metadata_offset: i64,
    /// The offset that all active brokers must apply before this broker may end its shutdown.
    pub shutdown_offset: Option<i64>,
    /// The broker's last heartbeat is answered when the records below this offset are committed. It
    /// cannot send another one before then.
    pub waits_below: i64,
    /// Whether the broker's silence may be the controller's fault, because the controller is new or
    /// was cut off. The broker then has Kafka's longer session, until its next heartbeat.
    pub is_excused: bool,
}

impl BrokerSession {
    pub fn new(heard_ms: i64) -> BrokerSession {
        BrokerSession {
            heard_ms,
            metadata_offset: -1,
            shutdown_offset: None,
            waits_below: 0,
            is_excused: false,
        }
    }
}

#[derive(Default)]
pub(super) struct BrokerSessions {
    pub by_broker: BTreeMap<i32, BrokerSession>,
    /// The SCRAM user that each broker has named in its last heartbeat.
    pub scram_users: BTreeMap<i32, String>,
    /// The ends of the logs that have no leader, by broker.
    pub log_ends: BTreeMap<i32, LogEndReport>,
    /// The last two replicas of a partition that had every committed record, from the crash of one
    /// of them until the leader changes the ISR.
    pub last_pairs: BTreeMap<TopicPartition, [i32; 2]>,
    /// The epochs of the brokers that were fenced already when this controller became active.
    pub long_absent: BTreeSet<i64>,
    /// When the sessions were last checked.
    pub checked_ms: i64,
    /// When partitions were last returned to their preferred leaders.
    pub rebalanced_ms: i64,
    pub balancer: ClusterBalancer,
    pub notices: Vec<OperatorNotice>,
}
