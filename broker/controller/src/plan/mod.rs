//! Plans where the replicas of partitions should be (`broker/docs/operating/balancing.md`).
//!
//! A plan has goals in a fixed order: racks, room on the disks, each topic's replicas, each topic's
//! leaders, and the load. `layout` judges a single change by them. This file searches for changes,
//! topic by topic and in stages, so that the higher goals get the free space first.
//!
//! Invariants:
//! - Once each partition has the replicas that the task demands, every change improves one goal and
//!   worsens no higher one. So the search ends.
//! - The search ends only after its last stage, which tries every kind of change, has found none.
//!   So a second plan is empty.
//! - The moves of a [`ReassignmentRound`] fit on the disks in whichever order they end.

mod layout;
mod measures;
#[cfg(test)]
mod tests;

use std::cmp::Reverse;
use std::fmt;

use ringlog_metadata::cluster::balance::{BalancingTask, DiskCapacity};

use self::layout::{ReplicaLayout, ReplicaSwap, Unplaced};
use self::measures::BalancingGoal;

/// The bytes are no part of the load while all partitions together have fewer than this.
pub const BYTES_MIN: i64 = 100_000_000;
/// With how many other partitions of its topic a partition tries to trade brokers. Trying all would
/// take quadratic time.
const PARTNERS_MAX: usize = 16;

/// A registered broker.
#[derive(Clone, Debug)]
pub struct BrokerModel {
    /// The node id.
    pub id: i32,
    /// The brokers without a rack count as one rack.
    pub rack: Option<String>,
    /// A broker that does not run gets no replicas and no leaderships.
    pub is_running: bool,
    /// Whether it may have replicas of tiered topics.
    pub has_bucket: bool,
    /// Its disks, if their sizes are known.
    pub disks: Option<DiskCapacity>,
}

/// A topic as it is now.
#[derive(Clone, Debug, Default)]
pub struct TopicModel {
    /// The name.
    pub name: String,
    /// Whether its brokers need a bucket.
    pub is_tiered: bool,
    /// The partitions, by ascending index.
    pub partitions: Vec<PartitionModel>,
}

/// A partition as it is now.
#[derive(Clone, Debug, Default)]
pub struct PartitionModel {
    /// The index in its topic.
    pub index: i32,
    /// The brokers that hold it. The first is the preferred leader.
    pub replicas: Vec<i32>,
    /// Those of them that are not in sync. They go first if the partition is to have fewer.
    pub lagging: Vec<i32>,
    /// The size of one replica.
    pub bytes: i64,
    /// What producers write to it.
    pub bytes_per_second: i64,
    /// Whether it has to stay as it is. Its load still counts.
    pub is_fixed: bool,
}

/// A partition that gets other replicas, or another preferred leader.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionMove {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub index: i32,
    /// The present replicas.
    pub from: Vec<i32>,
    /// The new replicas.
    pub to: Vec<i32>,
}

impl PartitionMove {
    /// The brokers that have to copy the partition.
    pub fn added(&self) -> impl Iterator<Item = i32> {
        self.to.iter().copied().filter(|id| !self.from.contains(id))
    }
}

/// Moves that can run at the same time.
#[derive(Debug)]
pub struct ReassignmentRound {
    /// The moves, by topic and index.
    pub moves: Vec<PartitionMove>,
    /// If this is false, further moves need the space that these set free. Plan again afterwards.
    pub is_last: bool,
    /// How many partitions will still be uneven over the racks of the brokers that take replicas.
    pub uneven_partitions: usize,
    /// The brokers that will still lack room.
    pub crowded_brokers: Vec<i32>,
}

/// The task demands a replica that no broker can take.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NoBroker {
    /// The topic's name.
    pub topic: String,
    /// The partition's index.
    pub index: i32,
    /// The broker that the operator has chosen for the replica, if any.
    pub chosen: Option<i32>,
}

impl fmt::Display for NoBroker {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(id) = self.chosen {
            return write!(
                out,
                "{}-{} cannot go to broker {id}, because that broker is stopped or cordoned, or \
                 would have a disk over 90 % full. Choose another broker",
                self.topic, self.index
            );
        }
        write!(
            out,
            "{}-{} needs a further replica, but the running brokers are too few, too full or \
             cordoned. Add a broker first, or start a stopped one",
            self.topic, self.index
        )
    }
}

/// What the search does with each partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PlanningStage {
    /// Gives it the replicas that the task demands.
    Place,
    /// Changes it for this goal.
    Improve(BalancingGoal),
    /// Changes it for any goal, also together with a second partition.
    Finish,
}

fn stages_of(task: &BalancingTask) -> &'static [PlanningStage] {
    use PlanningStage::{Finish, Improve, Place};
    match task {
        BalancingTask::Relieve => &[Improve(BalancingGoal::FreeSpace)],
        BalancingTask::Move { .. } | BalancingTask::Replicate { .. } => &[Place],
        BalancingTask::Decommission(_) => &[Place, Improve(BalancingGoal::Leaders)],
        BalancingTask::Grow | BalancingTask::Balance { .. } => &[
            Place,
            Improve(BalancingGoal::Racks),
            Improve(BalancingGoal::FreeSpace),
            Improve(BalancingGoal::Replicas),
            Improve(BalancingGoal::Leaders),
            Improve(BalancingGoal::Load),
            Finish,
        ],
    }
}

/// The search for one [`ReassignmentRound`].
pub struct ReassignmentPlanner {
    /// In the order of the search.
    topics: Vec<TopicModel>,
    layout: ReplicaLayout,
    /// The present stage, and those after it.
    stages: &'static [PlanningStage],
    /// The position of the next partition in `topics`, and in its topic.
    topic: usize,
    partition: usize,
    /// Whether this pass over the topic has changed something.
    has_topic_changed: bool,
    /// Whether this pass over all topics has changed something.
    has_changed: bool,
}

impl ReassignmentPlanner {
    /// Begins the search.
    pub fn new(
        task: &BalancingTask,
        brokers: &[BrokerModel],
        mut topics: Vec<TopicModel>,
    ) -> ReassignmentPlanner {
        topics.retain(|topic| !topic.partitions.is_empty());
        if task.leaving().is_some() {
            // The largest partitions are the hardest to fit.
            topics.sort_by_cached_key(|it| Reverse(it.partitions.iter().map(|it| it.bytes).max()));
        } else {
            // A new broker then gets a fair sample. If it got the largest partitions first, it
            // would reach its share of the bytes too early, and have to pass them on.
            fastrand::Rng::with_seed(0).shuffle(&mut topics);
        }
        ReassignmentPlanner {
            layout: ReplicaLayout::new(task, brokers, &topics),
            topics,
            stages: stages_of(task),
            topic: 0,
            partition: 0,
            has_topic_changed: false,
            has_changed: false,
        }
    }

    /// Searches to the end.
    ///
    /// # Errors
    /// The task cannot be done.
    pub fn complete(mut self) -> Result<ReassignmentRound, NoBroker> {
        self.advance(u64::MAX).map(|_| self.round())
    }

    /// Searches on, for about `work` comparisons of two brokers. Returns whether the search has
    /// ended.
    ///
    /// # Errors
    /// The task cannot be done.
    pub fn advance(&mut self, work: u64) -> Result<bool, NoBroker> {
        let until = self.layout.work.saturating_add(work);
        while let Some(&stage) = self.stages.first()
            && self.layout.work < until
        {
            match self.topics.get(self.topic) {
                Some(topic) if self.partition < topic.partitions.len() => self.visit(stage)?,
                Some(_) => self.end_topic(stage),
                None => self.end_pass(),
            }
        }
        Ok(self.stages.is_empty())
    }

    fn visit(&mut self, stage: PlanningStage) -> Result<(), NoBroker> {
        let at = self.partition;
        if at == 0 {
            self.layout.select(self.topic);
        }
        self.layout.work += layout::JUDGING_WORK;
        match stage {
            PlanningStage::Place => self.layout.place(at).map_err(|Unplaced { chosen }| {
                let TopicModel { name, partitions, .. } = &self.topics[self.topic];
                NoBroker { topic: name.clone(), index: partitions[at].index, chosen }
            })?,
            PlanningStage::Improve(goal) => self.has_topic_changed |= self.improve(at, goal),
            PlanningStage::Finish => {
                self.has_topic_changed |= self.improve(at, BalancingGoal::Load) || self.trade(at);
            }
        }
        self.partition += 1;
        Ok(())
    }

    fn improve(&mut self, at: usize, goal: BalancingGoal) -> bool {
        let candidates = self.layout.candidates(at, goal);
        self.layout.make_best(&candidates, goal)
    }

    /// Lets a large or busy partition trade brokers with a small or idle one. In a topic that is
    /// spread evenly, nothing else can shift load.
    fn trade(&mut self, at: usize) -> bool {
        let count = self.topics[self.topic].partitions.len();
        let partners = (1..count).step_by(count.div_ceil(PARTNERS_MAX)).map(|it| (at + it) % count);
        let candidates: Vec<ReplicaSwap> =
            partners.flat_map(|partner| self.layout.trades(at, partner)).collect();
        self.layout.make_best(&candidates, BalancingGoal::Load)
    }

    fn end_topic(&mut self, stage: PlanningStage) {
        if std::mem::take(&mut self.has_topic_changed) {
            self.has_changed = true;
            self.partition = 0;
        } else if matches!(
            stage,
            PlanningStage::Improve(BalancingGoal::Leaders) | PlanningStage::Finish
        ) && self.layout.pass_leadership_on()
        {
            self.has_changed = true;
        } else {
            self.topic += 1;
            self.partition = 0;
        }
    }

    fn end_pass(&mut self) {
        self.topic = 0;
        if !std::mem::take(&mut self.has_changed) || self.stages.len() > 1 {
            self.stages = &self.stages[1..];
        }
        // Only what the very last pass could not do is left for another round.
        self.layout.has_postponed &= self.stages.is_empty();
    }

    /// The result, once the search has ended.
    pub fn round(&self) -> ReassignmentRound {
        let mut moves = Vec::new();
        for (at, topic) in self.topics.iter().enumerate() {
            for (it, to) in topic.partitions.iter().zip(self.layout.targets(at)) {
                if to != it.replicas {
                    let topic = topic.name.clone();
                    moves.push(PartitionMove {
                        topic,
                        index: it.index,
                        from: it.replicas.clone(),
                        to,
                    });
                }
            }
        }
        moves.sort_by(|one, other| one.topic.cmp(&other.topic));
        ReassignmentRound {
            moves,
            is_last: !self.layout.has_postponed,
            uneven_partitions: self.layout.uneven_partitions(),
            crowded_brokers: self.layout.crowded_brokers(),
        }
    }
}
