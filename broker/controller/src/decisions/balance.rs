//! Carries out the plans that move replicas: those that an operator asks for, and with
//! [`balance::RATE`] those for a new broker or a nearly full disk.
//!
//! ```text
//! PLAN or PENDING is set ──► the brokers report ──► a round is planned, in small steps
//!          ▲                                                       │
//!          └── unless it was the last ◄── its moves run under THROTTLE
//! ```
//!
//! Invariants:
//! - The settings in the metadata log are the only state that must survive. A new controller waits
//!   for the running moves, and plans again. That finds nothing if the task is done.
//! - [`balance::THROTTLE`] is written before the moves and removed after them, and the task is
//!   removed last. So whichever records survive a failover, no move is unthrottled and no task is
//!   lost.
//! - No round is planned unless the brokers can reach each other at their advertised addresses.
//! - A round does not wait for replicas that are out of sync, because those on a full disk stay so
//!   until it has run. No move ends with fewer in-sync replicas than its partition needs.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_metadata::cluster::balance::{self, BalancingJob, BalancingTask};
use ringlog_metadata::image::{NO_LEADER, RESOURCE_BROKER, RESOURCE_TOPIC};
use ringlog_metadata::topic_config::{ConfigSources, MIN_INSYNC_REPLICAS};
use ringlog_metadata::{
    MetadataError, MetadataImage, PartitionImage, TopicImage, TopicPartition, features, tiering,
};
use ringlog_wire::ErrorCode;
use ringlog_wire::api::alter_partition_reassignments::ReassignablePartition;
use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage, UnreachedBroker};
use ringlog_wire::api::elect_leaders::TopicPartitions;
use ringlog_wire::api::list_partition_reassignments::PlanStatus;
use ringlog_wire::records::{ConfigRecord, MetadataRecord};

use super::alter::{AlterConfigOp, ConfigChanges, ResourceChange};
use super::balancer::{BalancingObstacle, BalancingPhase, BalancingStatus, ClusterBalancer};
use super::elections::PartitionChange;
use super::leaders::PartitionChangeBatch;
use super::machine::{Batches, Controller};
use super::sessions::OperatorNotice;
use crate::plan::{self, NoBroker, PartitionMove, ReassignmentPlanner, ReassignmentRound};

/// How often all partitions are searched for moves, in milliseconds.
const SEARCH_INTERVAL_MS: i64 = 1000;
/// For how many milliseconds no round is planned after a join, a round or an obstacle. Brokers that
/// are started together then share one plan, and the reports show the space that was set free.
const REST_MS: i64 = 10_000;
/// The operator hears of an obstacle when a plan has made no progress for this many milliseconds.
/// A throttle can pause the copying for 11 seconds, and a report takes 5.
const STALLED_MS: i64 = 30_000;
/// For how many milliseconds after a plan a nearly full disk begins no new one. That plan has done
/// what it could, or the operator has cancelled it.
const RELIEF_PAUSE_MS: i64 = 300_000;
/// For how many milliseconds a disk counts as nearly full, or a connection as failing. A broker
/// says so at least every 5 seconds.
const COMPLAINT_MS: i64 = 15_000;
/// How much planning is done at a time, so that the controller stays responsive.
const WORK_PER_STEP: u64 = 4_000_000;
/// The most partitions that change in one round. The rest is planned again afterwards.
const MOVES_MAX: usize = 5000;

/// The record that sets a default of the cluster, or removes it.
fn setting(name: &str, value: Option<String>) -> MetadataRecord {
    MetadataRecord::Config(ConfigRecord {
        resource_type: RESOURCE_BROKER,
        resource_name: String::new(),
        name: name.into(),
        value,
    })
}

fn all_partitions(
    image: &MetadataImage,
) -> impl Iterator<Item = (TopicPartition, &PartitionImage)> {
    image.topics.values().flat_map(|topic| {
        topic.partitions.iter().map(|(&index, it)| (TopicPartition { topic: topic.id, index }, it))
    })
}

/// Checks that the replicas which the operator has chosen are enough for `min.insync.replicas`.
fn check_choice(task: &BalancingTask, sources: ConfigSources<'_>) -> Result<(), String> {
    let Some((name, wanted)) = task.chosen_count() else { return Ok(()) };
    let Some(topic) = sources.image.topic_named(name) else { return Ok(()) };
    let min_isr = sources.min_isr(name, usize::MAX);
    for (index, partition) in &topic.partitions {
        if task.concerns(name, *index, &partition.replicas) {
            let present = partition.replicas.len() - partition.adding.len();
            balance::check_min_isr(name, min_isr, present, wanted)?;
        }
    }
    Ok(())
}

/// What in the metadata keeps a round of `task` from beginning, if anything.
fn obstacle_to(task: &BalancingTask, sources: ConfigSources<'_>) -> Option<BalancingObstacle> {
    let image = sources.image;
    // The setting may have been raised since the plan was accepted.
    if let Err(why) = check_choice(task, sources) {
        return Some(BalancingObstacle::Refused(why));
    }
    let needs_all = matches!(task, BalancingTask::Grow | BalancingTask::Balance { .. });
    if let Some(absent) = image.brokers.values().find(|it| needs_all && !it.is_active()) {
        return Some(BalancingObstacle::Absent(absent.id));
    }
    all_partitions(image).find_map(|(topic_partition, it)| {
        let name = || &image.topics[&topic_partition.topic].name;
        let index = topic_partition.index;
        if it.leader == NO_LEADER && task.demands_change(name(), index, &it.replicas) {
            return Some(BalancingObstacle::NoLeader(format!("{}-{index}", name())));
        }
        it.is_moving().then_some(BalancingObstacle::Moves)
    })
}

/// The moves that are running.
#[derive(Default)]
struct RunningReassignments {
    partitions: usize,
    bytes_copied: i64,
    bytes_left: i64,
    /// The most bytes per second of new records that a broker sends or receives for them.
    growth: i64,
    /// The brokers whose replicas have to get in sync.
    awaited: BTreeSet<i32>,
}

impl RunningReassignments {
    fn measure(image: &MetadataImage, balancer: &ClusterBalancer) -> RunningReassignments {
        let add = |sum: &mut i64, amount: i64| *sum = sum.saturating_add(amount.max(0));
        let mut moving = RunningReassignments::default();
        let mut sent = BTreeMap::new();
        let mut received = BTreeMap::new();
        for (topic_partition, it) in all_partitions(image).filter(|(_, it)| it.is_moving()) {
            moving.partitions += 1;
            let original = balancer.usage(topic_partition, &it.replicas);
            let behind = || it.replicas.iter().filter(|id| !it.isr.contains(id));
            moving.awaited.extend(behind().filter(|id| !it.removing.contains(id)));
            for id in behind().filter(|id| it.adding.contains(id)) {
                let copied = balancer.usage(topic_partition, &[*id]).bytes;
                add(&mut moving.bytes_copied, copied);
                add(&mut moving.bytes_left, original.bytes - copied);
                add(sent.entry(it.leader).or_default(), original.bytes_per_second);
                add(received.entry(*id).or_default(), original.bytes_per_second);
            }
        }
        moving.growth = sent.into_values().chain(received.into_values()).max().unwrap_or(0);
        moving
    }
}

impl Controller {
    /// What the metadata log tells this controller to do.
    fn job(&self) -> Option<BalancingJob> {
        let rate = balance::rate(self.config_sources());
        match balance::planned(self.image()) {
            Some(job) if job.task.is_automatic() => {
                Some(BalancingJob { rate: rate.unwrap_or(job.rate), ..job })
            }
            None if balance::is_pending(self.image()) => {
                Some(BalancingJob { task: BalancingTask::Grow, rate: rate? })
            }
            other => other,
        }
    }

    /// How far the plan has come, if there is one.
    pub fn balancing(&self) -> Option<BalancingStatus> {
        let task = self.job().map(|it| it.task);
        let throttle = balance::throttle(self.image());
        let known = Some(&self.sessions.balancer.status).filter(|it| it.task == task);
        (task.is_some() || throttle.is_some()).then(|| BalancingStatus {
            task,
            throttle,
            ..known.cloned().unwrap_or_default()
        })
    }

    /// The same for the commands.
    pub(super) fn plan_status(&self) -> PlanStatus {
        let balancing = self.balancing();
        let task = balancing.as_ref().map(BalancingStatus::name);
        let it = balancing.unwrap_or_default();
        // An Apache broker neither reports nor obeys the throttle.
        let mut running = self.image().brokers.values().filter(|it| it.is_active());
        PlanStatus {
            takes_plans: running.all(|it| features::has_log_ends(&it.features)),
            task,
            moving_partitions: it.moving_partitions as i32,
            bytes_left: it.bytes_left,
            bytes_per_second: it.throttle.unwrap_or(0),
            problem: it.problem(),
            completed: self.sessions.balancer.completed.as_ref().map(BalancingTask::to_string),
        }
    }

    /// Checks a new value of [`balance::PLAN`]. It may change the rate of an operator's plan, but
    /// not its task.
    pub(super) fn check_job(&self, value: &str) -> Result<(), MetadataError> {
        let running = balance::planned(self.image()).map(|it| it.task);
        let text = match (BalancingJob::parse(value), running) {
            (None, _) => format!(
                "{} is not valid. Use the commands of `ringlog cluster` to set it.",
                balance::PLAN
            ),
            (Some(new), Some(task)) if new.task != task && !task.is_automatic() => format!(
                "The plan `{task}` has not ended. Wait for that, or run `ringlog cluster cancel`."
            ),
            (Some(new), _) => match check_choice(&new.task, self.config_sources()) {
                Ok(()) => return Ok(()),
                Err(why) => why,
            },
        };
        Err(MetadataError::new(ErrorCode::InvalidRequest, text))
    }

    /// Changes one of the [`balance::STATE`] settings, unless it has that value.
    fn store(&mut self, now_ms: i64, name: &str, value: Option<String>, out: &mut Batches) {
        if self.image().cluster_config(name) != value.as_deref() {
            self.append_split(now_ms, vec![setting(name, value)], out);
        }
    }

    /// A broker is about to register for the first time, or has been removed.
    pub(super) fn request_balancing(&mut self, now_ms: i64, out: &mut Batches) {
        if balance::rate(self.config_sources()).is_some() && !self.image().topics.is_empty() {
            self.sessions.balancer.rest_until(now_ms + REST_MS);
            self.store(now_ms, balance::PENDING, Some("true".into()), out);
        }
    }

    /// Takes what a broker's heartbeat says about its disks and partitions.
    pub(super) fn note_usage(
        &mut self,
        now_ms: i64,
        broker: i32,
        usage: &BrokerUsage,
        out: &mut Batches,
    ) {
        let nearly_full = &mut self.sessions.balancer.nearly_full;
        nearly_full.retain(|_, said_ms| now_ms - *said_ms < COMPLAINT_MS);
        nearly_full.extend(usage.is_nearly_full.then_some((broker, now_ms)));
        let failing_links = &mut self.sessions.balancer.failing_links;
        failing_links.retain(|_, said_ms| now_ms - *said_ms < COMPLAINT_MS);
        for peer in &usage.unreached_brokers {
            // Only registered brokers get an entry, which bounds the table.
            if peer.has_failed && self.is_running(peer) {
                let link = (peer.broker_id, peer.broker_epoch, broker);
                self.sessions.balancer.failing_links.insert(link, now_ms);
            }
        }
        if usage.is_present && balance::is_active(self.image()) {
            self.sessions.balancer.note_report(broker, usage);
        } else if usage.is_nearly_full
            && now_ms >= self.sessions.balancer.next_relief_ms
            && self.image().brokers.len() > 1
            && !balance::is_active(self.image())
            && let Some(rate) = balance::rate(self.config_sources())
        {
            let job = BalancingJob { task: BalancingTask::Relieve, rate };
            self.store(now_ms, balance::PLAN, Some(job.to_string()), out);
        }
    }

    /// Whether a broker that another one has not reached still runs in the same broker epoch.
    fn is_running(&self, peer: &UnreachedBroker) -> bool {
        let broker = self.image().brokers.get(&peer.broker_id);
        broker.is_some_and(|broker| broker.is_active() && broker.epoch == peer.broker_epoch)
    }

    /// The running brokers that most of the others cannot reach. A majority is needed, because a
    /// broker with a broken network complains about everybody.
    pub(super) fn unreachable_brokers(&self) -> impl Iterator<Item = i32> {
        let running = self.image().brokers.values().filter(|broker| broker.is_active());
        let others = running.clone().count().saturating_sub(1);
        let links = &self.sessions.balancer.failing_links;
        let complaints =
            |id, epoch| links.range((id, epoch, i32::MIN)..=(id, epoch, i32::MAX)).count();
        running
            .filter(move |broker| 2 * complaints(broker.id, broker.epoch) > others)
            .map(|broker| broker.id)
    }

    /// Two brokers that would have to replicate from each other, and are not known to be able to. A
    /// broker that leaves gets no replica, so a wrong address does not prevent its removal.
    fn unreached_broker(&self, task: &BalancingTask) -> Option<BalancingObstacle> {
        let mut obstacle = None;
        for (&by, report) in &self.sessions.balancer.reports {
            let is_reporter_active = self.image().brokers.get(&by).is_some_and(|by| by.is_active());
            for peer in &report.unreached {
                let UnreachedBroker { broker_id: broker, has_failed, .. } = *peer;
                let has_leaver = task.leaving().is_some_and(|id| id == broker || id == by);
                // A failure tells the operator more than a broker that has yet to be asked.
                let is_news = obstacle.is_none() || has_failed;
                if is_reporter_active && self.is_running(peer) && !has_leaver && is_news {
                    obstacle = Some(BalancingObstacle::Unreached { broker, by, has_failed });
                }
            }
        }
        obstacle
    }

    /// Takes the next step of the plan, if there is one.
    pub(super) fn balance(&mut self, now_ms: i64, out: &mut Batches) {
        if balance::rate(self.config_sources()).is_none() {
            self.store(now_ms, balance::PENDING, None, out);
        }
        let job = self.job();
        let is_throttled = balance::throttle(self.image()).is_some();
        let balancer = &mut self.sessions.balancer;
        let task = job.as_ref().map(|it| it.task.clone());
        if task == Some(BalancingTask::Grow) && balancer.status.task != task {
            // A new controller does not know when the last broker has joined.
            balancer.rest_until(now_ms + REST_MS);
        }
        balancer.turn_to(task, now_ms);
        if job.is_none() && !is_throttled {
            return balancer.reports.clear();
        }
        balancer.next_relief_ms = now_ms + RELIEF_PAUSE_MS;
        let planned = match &mut balancer.phase {
            BalancingPhase::Planning(plan) => {
                balancer.progressed_ms = now_ms;
                plan.advance(WORK_PER_STEP).map(|is_done| is_done.then(|| plan.round())).transpose()
            }
            BalancingPhase::Waiting | BalancingPhase::Moving { .. } => None,
        };
        if now_ms < balancer.next_search_ms && planned.is_none() {
            return;
        }
        balancer.next_search_ms = now_ms + SEARCH_INTERVAL_MS;
        let has_moves = is_throttled || matches!(balancer.phase, BalancingPhase::Moving { .. });
        let step = match job {
            Some(job) if !has_moves => self.prepare_round(now_ms, &job, planned, out),
            job => self.watch_moves(now_ms, job.as_ref(), out),
        };
        let balancer = &mut self.sessions.balancer;
        if let Err(obstacle) = step
            && (now_ms - balancer.progressed_ms >= STALLED_MS || obstacle.needs_operator())
            && balancer.status.obstacle.as_ref() != Some(&obstacle)
        {
            balancer.status.obstacle = Some(obstacle.clone());
            self.sessions.notices.push(OperatorNotice::PlanStalls(obstacle));
        }
    }

    /// Begins to plan when nothing is in the way, and begins the moves once they are `planned`.
    fn prepare_round(
        &mut self,
        now_ms: i64,
        job: &BalancingJob,
        planned: Option<Result<ReassignmentRound, NoBroker>>,
        out: &mut Batches,
    ) -> Result<(), BalancingObstacle> {
        let step = match (obstacle_to(&job.task, self.config_sources()), planned) {
            (Some(obstacle), _) => Err(obstacle),
            (None, Some(Ok(round))) => self.begin_moves(now_ms, job, round, out),
            (None, Some(Err(why))) => Err(self.explain(&why)),
            (None, None) => return self.begin_planning(now_ms, &job.task),
        };
        step.inspect_err(|_| self.sessions.balancer.rest_until(now_ms + REST_MS))
    }

    fn explain(&self, why: &NoBroker) -> BalancingObstacle {
        let image = self.image();
        BalancingObstacle::Refused(match tiering::check_brokers(image, image.brokers.keys()) {
            Err(text) if tiering::is_enabled(image, &why.topic) => format!("{why}. {text}"),
            _ => format!("{why}."),
        })
    }

    fn unreported_broker(&self) -> Option<i32> {
        let mut running = self.image().brokers.values().filter(|it| it.is_active()).map(|it| it.id);
        running.find(|id| !self.sessions.balancer.reports.contains_key(id))
    }

    fn begin_planning(
        &mut self,
        now_ms: i64,
        task: &BalancingTask,
    ) -> Result<(), BalancingObstacle> {
        let image = self.image();
        let balancer = &self.sessions.balancer;
        if now_ms < balancer.rests_until_ms || !matches!(balancer.phase, BalancingPhase::Waiting) {
            return Ok(());
        }
        if let Some(id) = self.unreported_broker() {
            return Err(BalancingObstacle::Unreported(id));
        }
        if let Some(obstacle) = self.unreached_broker(task) {
            return Err(obstacle);
        }
        let brokers = image.brokers.values().map(|it| plan::BrokerModel {
            id: it.id,
            rack: it.rack.clone(),
            is_running: it.is_active(),
            has_bucket: tiering::check_brokers(image, [it.id].iter()).is_ok(),
            disks: balancer.reports.get(&it.id).and_then(|report| report.disks),
        });
        let topics = image.topics_by_name().filter(|it| !it.partitions.is_empty());
        let topics = topics.map(|it| self.topic_to_plan(task, it)).collect();
        let plan = ReassignmentPlanner::new(task, &Vec::from_iter(brokers), topics);
        self.sessions.balancer.phase = BalancingPhase::Planning(Box::new(plan));
        Ok(())
    }

    fn topic_to_plan(&self, task: &BalancingTask, topic: &TopicImage) -> plan::TopicModel {
        // A partition with fewer replicas than its minimum refuses writes while a further replica
        // catches up. Only an operator may accept that.
        let replicas_min = if task.is_automatic() {
            PartitionChange::new(self.config_sources(), topic, 0).min_isr(usize::MAX)
        } else {
            0
        };
        let partitions = topic.partitions.iter().map(|(&index, it)| {
            let topic_partition = TopicPartition { topic: topic.id, index };
            let PartitionUsage { bytes, bytes_per_second, .. } =
                self.sessions.balancer.usage(topic_partition, &it.replicas);
            let is_fixed = it.leader == NO_LEADER || it.replicas.len() < replicas_min;
            let replicas = it.replicas.clone();
            let lagging = replicas.iter().copied().filter(|id| !it.isr.contains(id)).collect();
            plan::PartitionModel { index, replicas, lagging, bytes, bytes_per_second, is_fixed }
        });
        plan::TopicModel {
            name: topic.name.to_string(),
            is_tiered: tiering::is_enabled(self.image(), &topic.name),
            partitions: partitions.collect(),
        }
    }

    /// Writes the moves of a round. Those that are too many, or that the cluster has outdated
    /// during the planning, are left to the next round.
    fn begin_moves(
        &mut self,
        now_ms: i64,
        job: &BalancingJob,
        round: ReassignmentRound,
        out: &mut Batches,
    ) -> Result<(), BalancingObstacle> {
        let image = self.image();
        let mut batch = PartitionChangeBatch::default();
        let mut refusal = None;
        for PartitionMove { topic, index, to, .. } in
            round.moves.iter().filter(|planned| is_still_valid(image, planned)).take(MOVES_MAX)
        {
            let asked =
                ReassignablePartition { partition_index: *index, replicas: Some(to.clone()) };
            if let Err(MetadataError { message: why, .. }) =
                self.plan_move(topic, &asked, true, &mut batch)
            {
                refusal = Some(BalancingObstacle::Refused(format!(
                    "{topic}-{index} cannot be moved. {why}"
                )));
            }
        }
        let partitions = batch.records.len();
        if partitions > 0 {
            self.store(now_ms, balance::THROTTLE, Some(job.rate.to_string()), out);
            self.append_split(now_ms, batch.records, out);
            let task = job.task.clone();
            self.sessions.notices.push(OperatorNotice::MovesBegin { task, partitions });
        } else if let Some(refusal) = refusal {
            return Err(refusal);
        }
        let is_last = round.is_last && partitions == round.moves.len();
        let ReassignmentRound { uneven_partitions, crowded_brokers, .. } = round;
        if is_last && (uneven_partitions > 0 || !crowded_brokers.is_empty()) {
            self.sessions
                .notices
                .push(OperatorNotice::GoalsMissed { uneven_partitions, crowded_brokers });
        }
        self.sessions.balancer.phase = BalancingPhase::Moving { is_last };
        self.watch_moves(now_ms, Some(job), out)
    }

    /// Follows the running moves, and ends the round with the last of them. Without a `job`, they
    /// are what a cancelled plan has left.
    fn watch_moves(
        &mut self,
        now_ms: i64,
        job: Option<&BalancingJob>,
        out: &mut Batches,
    ) -> Result<(), BalancingObstacle> {
        let moving = RunningReassignments::measure(self.image(), &self.sessions.balancer);
        let balancer = &mut self.sessions.balancer;
        let has_progressed = moving.partitions == 0
            || moving.partitions != balancer.status.moving_partitions
            || moving.bytes_copied > balancer.bytes_copied;
        if has_progressed {
            balancer.progressed_ms = now_ms;
            balancer.status.obstacle = None;
        }
        balancer.bytes_copied = moving.bytes_copied;
        balancer.status.moving_partitions = moving.partitions;
        balancer.status.bytes_left = moving.bytes_left;
        if moving.partitions == 0 {
            return self.end_round(now_ms, job.map(|it| &it.task), out);
        }
        if let Some(job) = job
            && self.unreported_broker().is_none()
        {
            // Without the growth, a partition that gets more than the rate would never catch up.
            let wanted = job.rate.saturating_add(moving.growth);
            let is_close = |it: i64| it.abs_diff(wanted) <= job.rate.unsigned_abs() / 10;
            if !balance::throttle(self.image()).is_some_and(is_close) {
                self.store(now_ms, balance::THROTTLE, Some(wanted.to_string()), out);
            }
        }
        if has_progressed { Ok(()) } else { Err(BalancingObstacle::NotCopying(moving.awaited)) }
    }

    fn end_round(
        &mut self,
        now_ms: i64,
        task: Option<&BalancingTask>,
        out: &mut Batches,
    ) -> Result<(), BalancingObstacle> {
        let was_last =
            matches!(self.sessions.balancer.phase, BalancingPhase::Moving { is_last: true });
        self.sessions.balancer.rest_until(now_ms + REST_MS);
        self.store(now_ms, balance::THROTTLE, None, out);
        let Some(task) = task else { return Ok(()) };
        match task {
            BalancingTask::Relieve => {}
            BalancingTask::Move { topic, index, .. } => {
                let asked = TopicPartitions { topic: topic.clone(), partitions: vec![*index] };
                self.elect_preferred_in(now_ms, Some(vec![asked]), out);
            }
            // The preferred leaders have stayed, or their replicas have left and lead no more.
            BalancingTask::Replicate { .. } => {}
            BalancingTask::Balance { .. }
            | BalancingTask::Decommission(_)
            | BalancingTask::Grow => {
                self.elect_preferred_leaders(now_ms, out);
            }
        }
        // Somebody may have cancelled a move, or created a topic.
        let has_replicas =
            |id| all_partitions(self.image()).any(|(_, it)| it.replicas.contains(&id));
        if was_last && !task.leaving().is_some_and(has_replicas) {
            self.complete(now_ms, task, out)?;
        }
        Ok(())
    }

    fn complete(
        &mut self,
        now_ms: i64,
        task: &BalancingTask,
        out: &mut Batches,
    ) -> Result<(), BalancingObstacle> {
        if let BalancingTask::Balance { min_isr: count @ 1.., .. } = *task {
            self.set_min_isr(now_ms, count, out)
                .map_err(|error| BalancingObstacle::Refused(error.message))?;
        }
        let ends_pending = match task {
            BalancingTask::Grow | BalancingTask::Balance { .. } => true,
            // Balancing would fill a running broker again. Its removal asks for it anew.
            BalancingTask::Decommission(id) => {
                self.image().brokers.get(id).is_some_and(|it| !it.fenced)
            }
            BalancingTask::Move { .. }
            | BalancingTask::Replicate { .. }
            | BalancingTask::Relieve => false,
        };
        if ends_pending {
            self.store(now_ms, balance::PENDING, None, out);
        }
        self.store(now_ms, balance::PLAN, None, out);
        self.sessions.balancer.turn_to(None, now_ms);
        self.sessions.balancer.completed = Some(task.clone());
        self.sessions.notices.push(OperatorNotice::PlanCompleted(task.clone()));
        Ok(())
    }

    /// Sets the cluster's default, and the values that internal topics have of their own.
    fn set_min_isr(
        &mut self,
        now_ms: i64,
        count: u16,
        out: &mut Batches,
    ) -> Result<(), MetadataError> {
        let resource = |kind, name: &str| ResourceChange {
            kind,
            name: Ok(name.into()),
            changes: vec![(
                MIN_INSYNC_REPLICAS.into(),
                AlterConfigOp::Set,
                Some(count.to_string()),
            )],
        };
        let logs = balance::OWN_MIN_ISR.iter().filter(|it| self.image().topic_named(it).is_some());
        let logs = logs.map(|name| resource(RESOURCE_TOPIC, name));
        let resources = logs.chain([resource(RESOURCE_BROKER, "")]).collect();
        let changes = ConfigChanges { resources, ..ConfigChanges::default() };
        self.alter_configs(now_ms, &changes, out).into_iter().collect()
    }
}

/// Whether nothing has overtaken a move while its plan was being made.
fn is_still_valid(image: &MetadataImage, planned: &PartitionMove) -> bool {
    let topic = image.topic_named(&planned.topic);
    let Some(partition) = topic.and_then(|topic| topic.partitions.get(&planned.index)) else {
        return false;
    };
    partition.replicas == planned.from
        && planned.added().all(|id| image.brokers.get(&id).is_some_and(|broker| broker.is_active()))
}
