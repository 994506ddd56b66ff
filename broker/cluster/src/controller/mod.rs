//! The controller thread. A single node has one too, as the only voter of its quorum.
//!
//! The thread has its own ring, and in a cluster its own listener. It runs a
//! [`ControllerNode`]. The broker of the same process speaks Kafka's protocol with it, like any
//! other broker. So a large decision of the controller never delays the broker's heartbeats, and
//! the broker's side of the protocol is the same for Ringlog's controllers and for Apache Kafka's.
//!
//! | file | what it does |
//! |--|--|
//! | `founding` | Finds or founds the cluster of a node with an empty data directory. |
//! | `inbound`, `requests` | Read requests, and hold responses back until they may be sent. |
//! | `admission`, `connections` | Limit connections and their memory, and keep room for nodes. |
//! | `logins` | Runs the SASL logins of the listener's connections. |
//! | `peers` | Sends this node's requests to the other controllers. |
//! | `probes` | Finds out whether the process of a broker has ended. |
//! | `load`, `store` | Read and write the files of the metadata log. |
//!
//! Invariant: after a failed write the controller takes no further part until it is restarted. The
//! broker of the same process goes on with the other controllers, unless the metadata log has
//! diverged from theirs. A write that only lacks space, inodes or file descriptors is repeated
//! instead, and the quorum treats it like a slow disk.

mod admission;
mod connections;
pub mod founding;
mod inbound;
pub mod load;
pub mod logins;
mod peers;
mod probes;
mod requests;
mod runner;
mod store;

use std::fmt::Display;
use std::io;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use ringlog_config::Config;
use ringlog_controller::decisions::{Controller, ControllerNode, OperatorNotice};
use ringlog_metadata::snapshot::SnapshotId;
use ringlog_metadata::{BrokerImage, MetadataPosition};
use ringlog_metrics::quorum::QuorumMeter;
use ringlog_metrics::status::{ControllerStatus, SharedStatus};
use ringlog_net::own_controller::BrokerMessage;
use ringlog_net::resolver::AddressResolver;
use ringlog_shard::buf::ReadBuf;
use ringlog_shard::fs::is_out_of_descriptors;
use ringlog_shard::{CloseReason, ConnId, Reactor, Service, ShardId};

use self::inbound::ControllerListener;
use self::logins::ControllerLogins;
use self::peers::VoterLinks;
use self::probes::{LivenessProbes, ProbeReason};
use self::requests::ControllerRequests;
pub use self::store::MetadataLogStore;

/// How often the status is refreshed, and a snapshot is considered.
const TICK_MS: i64 = 1000;
/// For how long the quorum may have no leader before `/health` says so.
const LEADERLESS_MS_MAX: i64 = 3000;
/// The problem of a controller that has neither a leader nor a log that names the voters.
const NO_FIRST_LEADER: &str = "This controller has an empty metadata log, and finds no leader. A \
    new quorum needs all of its voters to run once at the same time. If an Apache controller was \
    formatted with --initial-controllers, format this node's directory in the same way. An \
    existing quorum needs a majority of its voters without this node.";
/// For how long a stopping controller stays while brokers are shutting down and need the quorum.
const LINGER_MS_MAX: i64 = 5000;
/// For how long it stays after the last such broker is fenced, so that the broker learns of it. A
/// leader then waits as long again for the voters to confirm its resignation.
const FAREWELL_MS: i64 = 200;

/// A message for the controller thread.
pub enum ControllerMessage {
    /// The helper thread has carried out the quorum's writes.
    Written(io::Result<()>),
    /// The helper thread has written a snapshot, or has found that none is due.
    Snapshotted(Option<(SnapshotId, Arc<[u8]>)>),
    /// A message from the broker or the main thread of this process.
    Broker(BrokerMessage),
}

/// How far a stop has come. The times are the latest at which each phase ends.
#[derive(Clone, Copy)]
enum ControllerStopPhase {
    Lingering { until_ms: i64 },
    HandingOver { until_ms: i64 },
}

#[derive(Default, PartialEq)]
struct LoggedQuorum {
    epoch: i32,
    leader: Option<i32>,
    voters: Vec<i32>,
}

/// The state of the controller thread.
pub struct ControllerThread {
    node: ControllerNode,
    /// Only the helper thread locks it.
    store: Arc<Mutex<MetadataLogStore>>,
    status: Arc<SharedStatus>,
    resolver: AddressResolver,
    requests: ControllerRequests,
    peers: VoterLinks,
    probes: LivenessProbes,
    /// Whether the process has no broker, and so has nothing to do after a failure.
    is_alone: bool,
    is_writing: bool,
    /// Why the last write was interrupted. It is resumed at the next tick.
    interruption: Option<String>,
    is_snapshotting: bool,
    /// The state of the quorum that was last logged.
    logged: LoggedQuorum,
    was_active: bool,
    /// When the quorum last had a leader, and when a broker was last seen shutting down.
    led_ms: i64,
    leaving_ms: i64,
    meter: QuorumMeter,
    /// The position of the metadata that the status shows.
    published: MetadataPosition,
    tick_ms: i64,
    stop: Option<ControllerStopPhase>,
    failure: Option<String>,
}

type ControllerReactor = Reactor<ControllerMessage>;

impl ControllerThread {
    /// A thread that runs `node`. `is_alone` says that the process has no broker.
    pub fn new(
        node: ControllerNode,
        store: MetadataLogStore,
        resolver: AddressResolver,
        status: Arc<SharedStatus>,
        is_alone: bool,
        logins: ControllerLogins,
        config: &Config,
    ) -> Self {
        ControllerThread {
            peers: VoterLinks::new(node.quorum.config().me.id),
            node,
            store: Arc::new(Mutex::new(store)),
            status: Arc::clone(&status),
            resolver,
            requests: ControllerRequests::new(
                ControllerListener::new(config, logins),
                config.authorizer.clone(),
                status,
            ),
            probes: LivenessProbes::default(),
            is_alone,
            is_writing: false,
            interruption: None,
            is_snapshotting: false,
            logged: Default::default(),
            was_active: false,
            led_ms: 0,
            leaving_ms: 0,
            meter: QuorumMeter::new(),
            published: MetadataPosition::START,
            tick_ms: 0,
            stop: None,
            failure: None,
        }
    }

    /// Makes the log and `/health` report ACLs, unless the operator has decided about the
    /// authorizer. In a process with a broker, the broker reports them.
    pub fn with_authorizer_decided(mut self, is_decided: bool) -> Self {
        self.requests.reports_acls = self.is_alone && !is_decided;
        self
    }

    fn fail(&mut self, reactor: &mut ControllerReactor, why: impl Display) {
        if self.failure.is_none() {
            let text = format!(
                "This node's controller has stopped: {why}. Repair the cause, and restart the node."
            );
            tracing::error!("{text}");
            self.failure = Some(text);
            self.tick_ms = 0;
            self.node.quorum.stop(reactor.steady_ms());
            self.requests.close_all(reactor);
            if self.is_alone {
                self.stop = Some(ControllerStopPhase::HandingOver {
                    until_ms: reactor.steady_ms() + FAREWELL_MS,
                });
            }
        }
    }

    fn advance(&mut self, reactor: &mut ControllerReactor) {
        if self.failure.is_none()
            && let Err(why) = self.node.advance(reactor.steady_ms())
        {
            self.fail(reactor, why);
        }
    }

    fn write(&mut self, reactor: &mut ControllerReactor, is_tick: bool) {
        let work = self.node.quorum.take_disk_work();
        if work.is_none() && !(is_tick && self.interruption.is_some() && !self.is_writing) {
            return;
        }
        let store = Arc::clone(&self.store);
        self.is_writing = true;
        reactor.blocking(Box::new(move || {
            let mut store = store.lock().expect("jobs do not panic");
            ControllerMessage::Written(match work {
                Some(work) => store.write(work),
                None => store.resume(),
            })
        }));
    }

    fn written(&mut self, reactor: &mut ControllerReactor, result: io::Result<()>) {
        self.is_writing = false;
        let was_interrupted = self.interruption.take().is_some();
        match result {
            Ok(()) => self.node.quorum.disk_done(reactor.steady_ms()),
            Err(error) if is_out_of_descriptors(&error) || store::is_out_of_space(&error) => {
                if !was_interrupted {
                    tracing::warn!(%error, "the metadata log cannot be written: retrying");
                }
                self.interruption = Some(format!(
                    "This controller cannot write its metadata log: {error}. It goes on by itself \
                     when you have removed the cause."
                ));
            }
            Err(error) => {
                self.fail(reactor, format!("its metadata log cannot be written: {error}"))
            }
        }
    }

    fn told_by_broker(&mut self, reactor: &mut ControllerReactor, message: BrokerMessage) {
        let now_ms = reactor.steady_ms();
        match message {
            BrokerMessage::Connect(pipe) => {
                let conn = reactor.adopt(pipe);
                match self.failure {
                    Some(_) => reactor.abort(conn),
                    None => self.requests.inbound.accept_own(reactor, conn),
                }
            }
            BrokerMessage::ChangePartition(change) => {
                self.node.decide(now_ms, |it, out| it.change_partition(now_ms, *change, out));
            }
            BrokerMessage::Stop => {
                self.stop.get_or_insert(ControllerStopPhase::Lingering {
                    until_ms: now_ms + LINGER_MS_MAX,
                });
            }
        }
    }

    fn consider_snapshot(&mut self, reactor: &mut ControllerReactor) {
        let image = self.node.image();
        if self.is_snapshotting || image.metadata_version().is_none() || image.applied.offset < 0 {
            return;
        }
        let store = Arc::clone(&self.store);
        let image = image.clone();
        let wall_time = reactor.wall_time();
        self.is_snapshotting = true;
        reactor.blocking(Box::new(move || {
            let mut store = store.lock().expect("jobs do not panic");
            store.flush_mark();
            ControllerMessage::Snapshotted(store.snapshot_if_due(wall_time, &image))
        }));
    }

    /// Logs what has changed. Returns whether the status has changed with it.
    fn log_changes(&mut self) -> bool {
        for notice in self.node.take_notices() {
            match notice {
                OperatorNotice::Fenced(broker, why) => {
                    tracing::warn!(broker, why, "fenced a broker")
                }
                OperatorNotice::UncleanElections(partitions) => {
                    self.meter.metrics.unclean_elections += partitions as u64;
                    tracing::warn!(
                        partitions,
                        "elected leaders that are not known to be in sync, so records may be lost"
                    )
                }
                OperatorNotice::LastLeadersReplaced(partitions) => tracing::warn!(
                    partitions,
                    "elected the replicas that have the records which the last leaders had lost"
                ),
                OperatorNotice::ElectionsWait(partitions) => tracing::warn!(
                    partitions,
                    "all in-sync replicas have crashed, and an election could lose records. Start \
                     the other replicas' brokers. If that is impossible or does not help, run \
                     `ringlog cluster force-leaders`"
                ),
                OperatorNotice::Rebalanced(partitions) => {
                    tracing::info!(partitions, "returned partitions to their preferred leaders")
                }
                OperatorNotice::PlanStalls(why) => {
                    tracing::warn!(%why, "the plan makes no progress")
                }
                OperatorNotice::MovesBegin { task, partitions } => {
                    tracing::info!(%task, partitions, "moving partitions for a plan")
                }
                OperatorNotice::GoalsMissed { uneven_partitions, crowded_brokers } => {
                    tracing::warn!(
                        uneven_partitions,
                        ?crowded_brokers,
                        "the plan leaves partitions uneven over the racks, or disks over 80 % full"
                    )
                }
                OperatorNotice::PlanCompleted(task) => {
                    tracing::info!(%task, "the plan is carried out")
                }
            }
        }
        let quorum = &self.node.quorum;
        let is_active = self.node.active().is_some();
        let epoch = quorum.epoch();
        let leader = quorum.leader();
        let voters = quorum.voters().iter().map(|it| it.id).collect();
        let now = LoggedQuorum { epoch, leader, voters };
        if now != self.logged && leader.is_some() {
            let voters = &now.voters;
            tracing::info!(epoch, leader, ?voters, "the controller quorum has a leader");
        }
        let has_changed = std::mem::replace(&mut self.was_active, is_active) != is_active;
        if has_changed && is_active {
            tracing::info!(epoch, "this node is the active controller");
            // If the last leader has crashed, the broker of its process is gone too.
            if let Some((id, heard_ms)) = quorum.last_contact() {
                self.probes.note_contact(id, heard_ms);
                self.probes.locate(Some(id), self.peers.leader_ip);
                self.probes.suspect(&self.node, Some(id), ProbeReason::Disconnected);
            }
        }
        std::mem::replace(&mut self.logged, now) != self.logged || has_changed
    }

    fn problem(&self, now_ms: i64) -> Option<String> {
        let quorum = &self.node.quorum;
        let lost = quorum.has_lost_records().then(|| {
            "This controller's metadata log was damaged. It cannot lead until it has fetched the \
             missing records from a leader. Check the disk. If a majority of the controllers says \
             this, see `ringlog force-quorum`."
                .to_string()
        });
        let leaderless = (now_ms - self.led_ms > LEADERLESS_MS_MAX).then(|| {
            if quorum.voters().is_empty() {
                return NO_FIRST_LEADER.to_string();
            }
            "This controller has no contact with a leader. Check that a majority of the voters is \
             running, and that they can reach each other."
                .to_string()
        });
        let voteless = (!quorum.is_voter() && quorum.has_live_leader()).then(|| {
            "This controller is not a voter. That is normal for some seconds after its first \
             start. If another running node has its id, stop this one. If it was removed, stop it, \
             or let it join again with an empty data directory. A node joins by itself only if its \
             list of voters names it, or with controller.quorum.auto.join.enable=true."
                .to_string()
        });
        self.failure
            .clone()
            .or_else(|| self.interruption.clone())
            .or_else(|| self.requests.unenforced_acls.clone())
            .or(lost)
            .or(leaderless)
            .or_else(|| self.peers.refusal.clone())
            .or(voteless)
    }

    /// Counting the partitions without a leader visits all of them, so only a tick does it.
    fn publish_status(&mut self, now_ms: i64, is_tick: bool) {
        let quorum = &self.node.quorum;
        let image = self.node.image();
        self.published = image.applied;
        self.requests.watch_acls(image);
        // In a process with a broker, the broker does this for all listeners. Until the controller
        // has caught up, the settings that it started with are newer than its image.
        let is_current = self.is_alone && self.node.is_loaded();
        if let Some(tls) = self.requests.inbound.tls.as_ref().filter(|_| is_current) {
            tls.reconfigure(image, quorum.config().me.id);
        }
        if is_tick {
            self.meter.count_partitions(image);
        }
        self.meter.metrics.traffic.add(self.peers.take_traffic());
        let status = ControllerStatus {
            is_alone: self.is_alone,
            is_active: self.was_active,
            is_voter: quorum.is_voter(),
            is_vote_missing: self.failure.is_some() || self.node.is_vote_missing(),
            has_failed: self.failure.is_some(),
            has_diverged: self.failure.is_some() && quorum.has_diverged(),
            is_comparing: self.failure.is_none()
                && !self.node.is_loaded()
                && quorum.commits().last.offset >= 0,
            shared_commit: quorum.shared_commit(),
            voters: quorum.voters().len(),
            epoch: quorum.epoch(),
            leader: quorum.leader(),
            high_watermark: quorum.high_watermark(),
            end_offset: quorum.log().end_offset(),
            fenced_brokers: image.brokers.values().filter(|it| it.fenced).count(),
            active_brokers: image.brokers.values().filter(|it| !it.fenced).count(),
            metrics: self.meter.metrics,
            topics: image.topics.len(),
            partitions: image.partition_count(),
            snapshot_bytes: quorum.snapshot_bytes(),
            refusals: self.requests.audit.refusals(),
            shortages: self.requests.inbound.refusals.metrics(now_ms),
            problem: self.problem(now_ms),
            balancing: self.node.active().and_then(Controller::balancing),
        };
        let is_stuck = |it: &ControllerStatus| it.problem.as_deref() == Some(NO_FIRST_LEADER);
        let is_stuck_now = is_stuck(&status);
        let before = self.status.lock().controller.replace(status);
        if is_stuck_now && !before.as_ref().is_some_and(is_stuck) {
            tracing::warn!("{NO_FIRST_LEADER}");
        }
    }

    /// Advances a stop. Returns when it has to be called again.
    fn continue_stop(&mut self, reactor: &mut ControllerReactor) -> Option<i64> {
        let now_ms = reactor.steady_ms();
        // The broker of this process has left before the stop begins.
        let own_id = self.node.quorum.config().me.id;
        let is_leaving =
            |it: &BrokerImage| it.in_controlled_shutdown && !it.fenced && it.id != own_id;
        if self.node.image().brokers.values().any(is_leaving) && self.node.quorum.has_live_leader()
        {
            self.leaving_ms = now_ms;
        }
        match self.stop? {
            ControllerStopPhase::Lingering { until_ms } => {
                let until_ms = until_ms.min(self.leaving_ms + FAREWELL_MS);
                if now_ms < until_ms {
                    return Some(until_ms);
                }
                self.node.quorum.stop(now_ms);
                self.stop =
                    Some(ControllerStopPhase::HandingOver { until_ms: now_ms + FAREWELL_MS });
                Some(now_ms + 1)
            }
            ControllerStopPhase::HandingOver { until_ms } => {
                let is_told = now_ms >= until_ms || !self.node.quorum.is_handing_over();
                if is_told && !self.is_writing && !self.is_snapshotting {
                    reactor.stop();
                }
                Some(until_ms)
            }
        }
    }
}

impl Service for ControllerThread {
    type Message = ControllerMessage;

    fn start(&mut self, reactor: &mut ControllerReactor) {
        self.led_ms = reactor.steady_ms();
    }

    fn accepted(
        &mut self,
        reactor: &mut ControllerReactor,
        conn: ConnId,
        _: usize,
        peer: SocketAddr,
    ) -> bool {
        if self.failure.is_none() {
            self.requests.inbound.accept(reactor, conn, peer);
        }
        self.failure.is_none()
    }

    fn secured(&mut self, reactor: &mut ControllerReactor, conn: ConnId, subject: Option<&str>) {
        self.requests.inbound.secured(reactor, conn, subject);
    }

    fn connected(&mut self, reactor: &mut ControllerReactor, conn: ConnId) {
        self.probes.connected(reactor, conn);
    }

    fn received(&mut self, reactor: &mut ControllerReactor, conn: ConnId, bytes: &[u8]) {
        if !self.requests.inbound.received(reactor, conn, bytes)
            && let Err(why) = self.peers.received(reactor, &mut self.node.quorum, conn, bytes)
        {
            self.fail(reactor, why);
        }
    }

    fn drained(&mut self, _: &mut ControllerReactor, _: ConnId) {}

    fn closed(&mut self, reactor: &mut ControllerReactor, conn: ConnId, why: CloseReason) {
        self.requests.inbound.log_tls_failure(reactor.steady_ms(), conn, why);
        let is_refused =
            why.error().is_some_and(|it| it.kind() == io::ErrorKind::ConnectionRefused);
        let leader = self.peers.leader_at(conn, &self.node.quorum);
        self.probes.note_end(reactor.steady_ms(), conn, leader, why);
        self.probes.closed(reactor.steady_ms(), &mut self.node, conn, is_refused);
        self.peers.closed(reactor, &mut self.node.quorum, conn, why, is_refused);
        self.probes.suspect(&self.node, self.requests.closed(conn), ProbeReason::Disconnected);
    }

    fn disk_done(
        &mut self,
        _: &mut ControllerReactor,
        _: u64,
        _: io::Result<u32>,
        _: Option<ReadBuf>,
    ) {
    }

    fn message(&mut self, reactor: &mut ControllerReactor, _: ShardId, message: ControllerMessage) {
        match message {
            ControllerMessage::Written(result) => self.written(reactor, result),
            ControllerMessage::Snapshotted(written) => {
                self.is_snapshotting = false;
                if let Some((id, it)) = written {
                    self.node.quorum.snapshot_written(id, it);
                }
            }
            ControllerMessage::Broker(message) => self.told_by_broker(reactor, message),
        }
    }

    fn timer(&mut self, _: &mut ControllerReactor) {}

    fn turn_end(&mut self, reactor: &mut ControllerReactor) {
        let now_ms = reactor.steady_ms();
        // Requests come before timers: a heartbeat that has arrived must prevent the fencing.
        self.requests.serve(reactor, &mut self.node, &mut self.probes);
        self.advance(reactor);
        self.node.quorum.check_invariants();
        let is_working = self.failure.is_none();
        let is_tick = now_ms >= self.tick_ms;
        if is_tick {
            self.tick_ms = now_ms + TICK_MS;
            self.requests.inbound.lines.report();
            self.requests.audit.tick();
            if self.is_alone {
                self.status.tick_audit_log();
            }
            for id in self.node.active().into_iter().flat_map(|it| it.missing_brokers(now_ms)) {
                self.probes.suspect(&self.node, Some(id), ProbeReason::Missing);
            }
        }
        if is_working {
            self.write(reactor, is_tick);
        }
        if is_working && is_tick && self.stop.is_none() {
            let wall_time = reactor.wall_time();
            self.node.decide(now_ms, |it, out| it.remove_expired_tokens(now_ms, wall_time, out));
            self.consider_snapshot(reactor);
        }
        if self.node.quorum.has_live_leader() {
            self.led_ms = now_ms;
        }
        self.meter.observe(now_ms, &self.node.quorum);
        if self.log_changes() || is_tick || self.published != self.node.image().applied {
            self.publish_status(now_ms, is_tick);
            if self.node.is_loaded() {
                self.requests.inbound.follow(reactor, self.node.image());
            }
        }
        // The status is ahead of the responses, so a client finds its change in the metrics.
        self.requests.release(reactor, &self.node);
        self.peers.poll(reactor, &self.resolver, &mut self.node, is_working);
        self.probes.poll(reactor, &self.resolver, &self.node);
        let own =
            [Some(self.tick_ms), self.continue_stop(reactor), self.probes.deadline_ms(now_ms)];
        let times_ms = own.into_iter().flatten().chain(self.node.deadlines_ms());
        let times_ms = times_ms.chain(self.requests.deadlines_ms(now_ms)).filter(|at| *at > now_ms);
        let next =
            times_ms.min().map(|at| reactor.now() + Duration::from_millis((at - now_ms) as u64));
        reactor.wake_at(self.peers.deadlines().filter(|at| *at > reactor.now()).chain(next).min());
    }
}
