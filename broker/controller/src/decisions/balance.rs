//! Balances the cluster when a broker joins, if [`balance::RATE`] is set.
//!
//! ```text
//! a new broker ──► PENDING: the brokers report their usage ──► a plan, in small steps
//!              ──► THROTTLE: the moves run ──► preferred leaders are elected ──► done
//! ```
//!
//! Invariants:
//! - The two settings in the metadata log are the only state that must survive. A new controller
//!   collects the reports and makes the plan again.
//! - [`balance::THROTTLE`] is written before the moves, and [`balance::PENDING`] is removed after
//!   them. So whichever records survive a failover, no move is unthrottled and no join is lost.
//! - The moves begin only while all brokers run, all replicas are in sync, and no other move is in
//!   progress.

use std::collections::BTreeMap;
use std::fmt;

use ringlog_metadata::cluster::balance;
use ringlog_metadata::image::RESOURCE_BROKER;
use ringlog_metadata::{Image, PartitionImage, TopicPartition};
use ringlog_wire::api::alter_partition_reassignments::ReassignablePartition;
use ringlog_wire::api::broker_heartbeat::BrokerUsage;
use ringlog_wire::records::{ConfigRecord, MetadataRecord};

use super::elections::PartitionChange;
use super::leaders::Batch;
use super::machine::{Batches, Controller};
use super::sessions::Notice;
use crate::plan::{Disks, Plan, Usage};

/// How often all partitions are searched for moves, in milliseconds.
const SEARCH_INTERVAL_MS: i64 = 1000;
/// For how many milliseconds the cluster must be at rest before it is planned. Brokers that are
/// started together then share one plan.
const REST_MS: i64 = 10_000;
/// The operator hears of an obstacle when it has lasted this many milliseconds.
const PATIENCE_MS: i64 = 30_000;
/// The planning compares about this many pairs of a partition and a broker at a time, so that the
/// controller stays responsive.
const PAIRS_PER_STEP: usize = 500_000;
/// The most partitions that change in one round. If a plan has more, the balancing stays pending,
/// and the rest is planned again afterwards.
const MOVES_MAX: usize = 5000;

/// Why a balancing cannot begin. Its text says what the operator can do.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Obstacle {
    /// This broker is fenced, or is shutting down.
    Absent(i32),
    /// Partitions are being moved.
    Moves,
    /// This broker has a replica that is not in sync.
    Behind(i32),
    /// This broker has not reported its usage.
    Unreported(i32),
}

impl fmt::Display for Obstacle {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Obstacle::Absent(id) => write!(
                out,
                "Broker {id} is not running. Start it, or run `ringlog cluster decommission {id}`."
            ),
            Obstacle::Moves => write!(out, "Other moves of partitions have to end first."),
            Obstacle::Behind(id) => write!(
                out,
                "Broker {id} has replicas that are not in sync. If that lasts, see its /health."
            ),
            Obstacle::Unreported(id) => write!(
                out,
                "Broker {id} does not report the sizes of its partitions. If it is Apache Kafka or \
                 an older Ringlog, run `ringlog cluster balance`."
            ),
        }
    }
}

/// How far a balancing has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Balancing {
    /// The controller collects reports, or makes its plan.
    Prepares,
    /// The controller has been waiting for a while.
    Waits(Obstacle),
    /// This many partitions are still being moved.
    Moves(usize),
}

impl Balancing {
    /// What the controller has been waiting for, if anything.
    pub fn obstacle(self) -> Option<Obstacle> {
        if let Balancing::Waits(obstacle) = self { Some(obstacle) } else { None }
    }
}

/// What the active controller remembers about a balancing.
#[derive(Default)]
pub(super) struct Balancer {
    state: Option<Balancing>,
    /// When the balancing became pending, or the controller became active.
    began_ms: i64,
    /// When the last broker joined, or the cluster was last seen not to be at rest.
    disturbed_ms: i64,
    /// When the partitions are next searched for moves.
    next_search_ms: i64,
    /// The last report of each broker since the last disturbance.
    reports: BTreeMap<i32, BrokerUsage>,
    draft: Option<Draft>,
}

/// A plan that is being made.
struct Draft {
    plan: Plan,
    /// The partitions of the plan, each with its partition epoch at the beginning.
    partitions: Vec<(TopicPartition, i32)>,
    usage: Usage,
}

impl Balancer {
    /// Takes the report in a broker's heartbeat, if it has one and it is wanted.
    pub fn note_usage(&mut self, broker: i32, usage: &BrokerUsage) {
        if usage.is_present && self.state.is_some() {
            self.reports.insert(broker, usage.clone());
        }
    }

    /// Forgets what is known about the cluster, because it is changing.
    fn disturb(&mut self, now_ms: i64) {
        (self.disturbed_ms, self.draft) = (now_ms, None);
        self.reports.clear();
    }

    /// Puts the reports into the order of `partitions`.
    fn usage(&self, partitions: &[(TopicPartition, i32)]) -> Usage {
        let reported = self.reports.values().flat_map(|report| &report.partitions);
        let reported: BTreeMap<_, _> =
            reported.map(|it| ((it.topic_id, it.partition_index), it)).collect();
        let figures = |(of, _): &(TopicPartition, i32)| match reported.get(&(of.topic, of.index)) {
            Some(it) => (it.bytes.max(0) as f64, it.bytes_per_second.max(0) as f64),
            None => (0.0, 0.0),
        };
        let (bytes, traffic) = partitions.iter().map(figures).unzip();
        let known = self.reports.iter().filter(|(_, report)| report.total_bytes >= 0);
        let disks = known.map(|(id, it)| {
            (*id, Disks { total_bytes: it.total_bytes as f64, free_bytes: it.free_bytes as f64 })
        });
        Usage { bytes, traffic, disks: disks.collect() }
    }
}

/// The record that sets a default of the cluster, or removes it.
fn setting(name: &str, value: Option<String>) -> MetadataRecord {
    let (resource_type, resource_name) = (RESOURCE_BROKER, String::new());
    MetadataRecord::Config(ConfigRecord { resource_type, resource_name, name: name.into(), value })
}

fn all_partitions(image: &Image) -> impl Iterator<Item = &PartitionImage> {
    image.topics.values().flat_map(|topic| topic.partitions.values())
}

fn is_moving(partition: &PartitionImage) -> bool {
    !partition.adding.is_empty() || !partition.removing.is_empty()
}

/// What keeps the cluster from being at rest, if anything.
fn disturbance(image: &Image) -> Option<Obstacle> {
    let absent = image.brokers.values().find(|it| !it.is_active());
    absent.map(|it| Obstacle::Absent(it.id)).or_else(|| {
        all_partitions(image).find_map(|it| match is_moving(it) {
            true => Some(Obstacle::Moves),
            false => {
                it.replicas.iter().find(|id| !it.isr.contains(id)).copied().map(Obstacle::Behind)
            }
        })
    })
}

impl Controller {
    /// How far the balancing has come, if there is one.
    pub fn balancing(&self) -> Option<Balancing> {
        self.sessions.balancer.state
    }

    /// A broker is about to register for the first time.
    pub(super) fn request_balancing(&mut self, now_ms: i64, out: &mut Batches) {
        if balance::rate(self.config_sources()).is_some() && !self.image().topics.is_empty() {
            self.sessions.balancer.disturb(now_ms);
            self.append_split(now_ms, vec![setting(balance::PENDING, Some("true".into()))], out);
        }
    }

    /// Takes the next step of a balancing, if there is one.
    pub(super) fn balance(&mut self, now_ms: i64, out: &mut Batches) {
        let rate = balance::rate(self.config_sources());
        if rate.is_none() && balance::is_pending(self.image()) {
            self.append_split(now_ms, vec![setting(balance::PENDING, None)], out);
        }
        let is_pending = balance::is_pending(self.image());
        let is_throttled = balance::throttle(self.image()).is_some();
        let (brokers, balancer) = (self.image().brokers.len(), &mut self.sessions.balancer);
        if !is_pending && !is_throttled {
            *balancer = Balancer::default();
            return;
        }
        if balancer.state.is_none() || is_throttled {
            balancer.began_ms = now_ms;
            balancer.disturb(now_ms);
        }
        let visits = PAIRS_PER_STEP / brokers.max(1) + 1;
        let is_planned = balancer.draft.as_mut().is_some_and(|draft| draft.plan.spread(visits));
        if now_ms < balancer.next_search_ms && !is_planned {
            return;
        }
        balancer.next_search_ms = now_ms + SEARCH_INTERVAL_MS;
        match (is_throttled, rate) {
            (false, Some(rate)) => self.prepare_moves(now_ms, (rate, is_planned), out),
            _ => self.watch_moves(now_ms, out),
        }
    }

    /// Ends the balancing when its last move has ended.
    fn watch_moves(&mut self, now_ms: i64, out: &mut Batches) {
        let moves = all_partitions(self.image()).filter(|it| is_moving(it)).count();
        self.sessions.balancer.state = Some(Balancing::Moves(moves));
        if moves == 0 {
            self.elect_preferred_leaders(now_ms, out);
            self.append_split(now_ms, vec![setting(balance::THROTTLE, None)], out);
            self.sessions.notices.push(Notice::Balanced);
        }
    }

    /// Begins the plan when nothing is in the way, and the moves when the plan is complete.
    fn prepare_moves(&mut self, now_ms: i64, (rate, is_planned): (i64, bool), out: &mut Batches) {
        let (image, balancer) = (self.staged.staged(), &mut self.sessions.balancer);
        let disturbance = disturbance(image);
        if disturbance.is_some() {
            balancer.disturb(now_ms);
        }
        let is_at_rest = now_ms - balancer.disturbed_ms >= REST_MS;
        let unreported = image.brokers.keys().find(|id| !balancer.reports.contains_key(id));
        let unreported = unreported.filter(|_| is_at_rest).map(|id| Obstacle::Unreported(*id));
        let obstacle = disturbance.or(unreported);

        let lasting = obstacle.filter(|_| now_ms - balancer.began_ms >= PATIENCE_MS);
        let state = lasting.map_or(Balancing::Prepares, Balancing::Waits);
        if balancer.state.replace(state) != Some(state) {
            self.sessions.notices.extend(lasting.map(Notice::BalancingWaits));
        }
        if obstacle.is_some() || !is_at_rest {
            return;
        }
        match balancer.draft.take() {
            Some(draft) if is_planned => self.begin_moves(now_ms, draft, rate, out),
            draft => self.sessions.balancer.draft = draft.or_else(|| Some(self.draft())),
        }
    }

    /// Begins a plan for the present cluster.
    fn draft(&self) -> Draft {
        let image = self.image();
        let (mut partitions, mut replicas, mut is_fixed) = (Vec::new(), Vec::new(), Vec::new());
        for topic in image.topics.values().filter(|topic| !topic.partitions.is_empty()) {
            let min_isr = PartitionChange::new(self.config_sources(), topic, 0).min_isr(usize::MAX);
            for (&index, it) in &topic.partitions {
                partitions.push((TopicPartition { topic: topic.id, index }, it.partition_epoch));
                replicas.push(it.replicas.clone());
                // A partition with fewer replicas than its minimum would refuse writes while a
                // further replica catches up.
                is_fixed.push(it.replicas.len() < min_isr);
            }
        }
        let racks = image.brokers.values().map(|it| (it.id, it.rack.clone())).collect();
        let usage = self.sessions.balancer.usage(&partitions);
        let mut plan = Plan::new(replicas, racks, &usage);
        plan.fix(|at| is_fixed[at]);
        Draft { plan, partitions, usage }
    }

    /// Writes the moves of a complete plan. It leaves out the partitions that have changed since
    /// the plan was begun, and the moves that would be refused to an operator too.
    fn begin_moves(&mut self, now_ms: i64, draft: Draft, rate: i64, out: &mut Batches) {
        let Draft { plan, partitions, usage } = draft;
        let (mut batch, mut bytes) = (Batch::default(), 0.0);
        // The new records that each broker has to send, and to receive, for the moves.
        let (mut sent, mut received) = (BTreeMap::<i32, f64>::new(), BTreeMap::<i32, f64>::new());
        let mut moves = plan.into_moves().into_iter();
        while batch.records.len() < MOVES_MAX
            && let Some((at, target)) = moves.next()
        {
            let (TopicPartition { topic, index }, epoch) = partitions[at];
            let Some(topic) = self.image().topic(topic) else { continue };
            let PartitionImage { replicas, leader, partition_epoch, .. } =
                &topic.partitions[&index];
            let asked =
                ReassignablePartition { partition_index: index, replicas: Some(target.clone()) };
            if *partition_epoch != epoch
                || self.plan_move(&topic.name, &asked, false, &mut batch).is_err()
            {
                continue;
            }
            for added in target.into_iter().filter(|id| !replicas.contains(id)) {
                bytes += usage.bytes[at];
                *sent.entry(*leader).or_default() += usage.traffic[at];
                *received.entry(added).or_default() += usage.traffic[at];
            }
        }
        // Without this allowance, a partition that grows faster than `rate` would never catch up.
        let growth = sent.into_values().chain(received.into_values()).fold(0.0, f64::max);
        let bytes_per_second = rate.saturating_add(growth as i64);
        let (partitions, bytes) = (batch.records.len(), bytes as u64);
        self.sessions.notices.push(Notice::BalancingBegins { partitions, bytes, bytes_per_second });
        let mut records = vec![setting(balance::THROTTLE, Some(bytes_per_second.to_string()))];
        records.append(&mut batch.records);
        records.extend(moves.next().is_none().then(|| setting(balance::PENDING, None)));
        self.append_split(now_ms, records, out);
    }
}
