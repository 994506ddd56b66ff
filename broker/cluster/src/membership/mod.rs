//! The broker's membership thread. It handles all communication with the controllers.
//!
//! The thread has its own ring and starts before the shards, so heartbeats continue while logs
//! are being opened and while every shard is busy. It passes metadata to the shards as deltas.

mod forwarding;
pub mod handle;
mod quorum;
mod requests;
mod retention_checker;
mod watchdog;

use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::{Duration, Instant};

use ringlog_api::outcome::ForwardFailure;
use ringlog_dirs::log_dirs::LogDirs;
use ringlog_metadata::cluster::admission::{JoiningBroker, NotAdmitted};
use ringlog_metadata::cluster::balance::{self, DiskCapacity, LoadReportCollector};
use ringlog_metadata::cluster::directories::{DirAssignmentTracker, is_cordoned};
use ringlog_metadata::cluster::membership::{
    BrokerLifecycle, BrokerPhase, LifecycleRequest, RegistrationError,
};
use ringlog_metadata::cluster::observer::ObserverError;
use ringlog_metadata::cluster::retention_check::RetentionReports;
use ringlog_metadata::cluster::write_health::WriteHealth;
use ringlog_metadata::cluster::{admission, availability};
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metadata::{DeltaQueue, MetadataDelta, MetadataImage, TopicPartition, no_effect};
use ringlog_metrics::change_log::log_brokers;
use ringlog_metrics::offline::{OfflineCause, OfflinePartitions};
use ringlog_metrics::status::{ControllerStatus, SharedStatus};
use ringlog_net::link::OutgoingLink;
use ringlog_net::own_controller::BrokerMessage;
use ringlog_shard::buf::ReadBuf;
use ringlog_shard::fs::DataDir;
use ringlog_shard::{CloseReason, ConnId, Service, ShardId, ShardSender};
use ringlog_wire::api::broker_heartbeat::{BrokerUsage, PartitionUsage};
use ringlog_wire::api::broker_registration::BrokerRegistrationResponse;
use ringlog_wire::api::{broker_heartbeat, broker_registration};
use ringlog_wire::{ErrorCode, Uuid};

use self::forwarding::ForwardingManager;
use self::quorum::{MetadataFetcher, OWN_CONTROLLER_POLL};
use self::requests::ControllerChannel;
use self::retention_checker::RetentionChecker;
use self::watchdog::WriteHealthWatchdog;
use crate::membership::handle::{
    ClusterHandle, ClusterNotice, MembershipMessage, MembershipReactor, TICK,
};

/// How long a shutdown waits for the controller. If heartbeats do not get through, the broker is
/// fenced by then.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(15);

/// Why the broker has to stop.
#[derive(Debug, thiserror::Error)]
pub enum MembershipError {
    /// It cannot follow the metadata log.
    #[error(transparent)]
    Observer(#[from] ObserverError),
    /// The metadata shows that it must not join.
    #[error(transparent)]
    Admission(#[from] NotAdmitted),
    /// It cannot get or keep its registration.
    #[error(transparent)]
    Registration(#[from] RegistrationError),
    /// This node's controller has failed, and reports this problem in the node's status.
    #[error("{0}")]
    OwnController(String),
    /// A shard has sent [`MembershipMessage::Fail`] with this reason.
    #[error("{0}")]
    Shard(String),
}

/// What the membership thread is started with.
#[derive(Clone)]
pub struct MembershipStart {
    /// What the thread shares with the shards.
    pub cluster: Arc<ClusterHandle>,
    /// The broker's id.
    pub node_id: i32,
    /// The number of shards.
    pub shards: usize,
    /// The id of the directory that has the broker's metadata.
    pub directory: Uuid,
    /// The ids of the log directories.
    pub log_dirs: Vec<Uuid>,
    /// The broker's static settings.
    pub statics: BTreeMap<String, String>,
    /// The cluster's id. If it is `None`, the controllers are asked for it.
    pub cluster_id: Option<String>,
    /// The status in which the thread records whether a controller can be reached.
    pub status: Arc<SharedStatus>,
    /// The directory that has the broker's metadata.
    pub data: DataDir,
    /// What decides whether the broker may register. `None` once that has been decided.
    pub applicant: Option<Arc<JoiningBroker>>,
    /// Whether the thread only reports that decision, with the image, and never registers.
    pub is_dry_run: bool,
    /// What other brokers have told about their settings in earlier runs.
    pub retention_reports: RetentionReports,
    /// Whether a controller may have this broker's node id, because the node has or had both roles.
    pub is_controller: bool,
    /// Whether the broker has `--remote-storage`.
    pub has_bucket: bool,
    /// Gets the image by which the logs are to be opened, and why the broker has to stop.
    pub reports: Sender<Result<Arc<MetadataImage>, MembershipError>>,
}

/// The running shards.
struct RunningShards {
    remote: ShardSender<ClusterNotice>,
    offline: Arc<OfflinePartitions>,
    dirs: Arc<LogDirs>,
    /// Present until the shards serve clients.
    on_ready: Option<Box<dyn FnOnce() + Send>>,
    /// The offset of the first image with which the broker may serve clients.
    serving_offset: Option<i64>,
    /// Whether the shards were told to stop. They get no more metadata.
    are_stopping: bool,
    usage: LoadReportCollector,
}

impl RunningShards {
    /// The log directories that take new replicas.
    fn disks(&self, membership: &BrokerLifecycle) -> Option<DiskCapacity> {
        let cordoned = membership.cordoned.as_deref().unwrap_or_default();
        let open = self.dirs.open.iter().filter(|it| !it.is_down() && !cordoned.contains(&it.id));
        DiskCapacity::together(open.map(|dir| dir.space.metrics()).map(|it| DiskCapacity {
            total_bytes: it.total_bytes as i64,
            free_bytes: it.free_bytes as i64,
        }))
    }

    fn broadcast(&self, notice: impl Fn() -> ClusterNotice) {
        for it in ShardId::all(self.remote.shards()) {
            self.remote.post(it, notice());
        }
    }

    fn stop(&mut self) {
        if !self.are_stopping {
            self.are_stopping = true;
            self.broadcast(|| ClusterNotice::Stop);
        }
    }

    /// Lets the shards serve clients once they have applied an `image` with which the broker
    /// `may_serve`.
    fn begin_serving(&mut self, image: &MetadataImage, may_serve: bool, applied_offset: i64) {
        self.serving_offset = self.serving_offset.or(may_serve.then_some(image.applied.offset));
        if self.serving_offset.is_some_and(|offset| offset <= applied_offset)
            && !self.are_stopping
            && let Some(on_ready) = self.on_ready.take()
        {
            // In this order, a client that a shard has served finds the HTTP port ready too.
            on_ready();
            self.broadcast(|| ClusterNotice::Ready);
        }
    }
}

/// The state of the thread that talks to the controllers.
pub struct MembershipThread {
    start: MembershipStart,
    quorum: MetadataFetcher,
    membership: BrokerLifecycle,
    heartbeats: OutgoingLink,
    /// The error of the last registration, so that each is logged once.
    last_refusal: ErrorCode,
    requests: ControllerChannel,
    forwarding: ForwardingManager,
    directories: DirAssignmentTracker,
    retention_checker: RetentionChecker,
    watchdog: WriteHealthWatchdog,
    /// The newest committed metadata.
    image: Arc<MetadataImage>,
    /// The deltas since the image with which the logs were opened.
    deltas: Option<DeltaQueue>,
    /// The next delta for the shards.
    unsent: Option<Arc<MetadataDelta>>,
    shards: Option<RunningShards>,
    /// Messages from shards that arrived before [`MembershipMessage::Serve`].
    early: Vec<MembershipMessage>,
    next_tick: Option<Instant>,
    stop_at: Option<Instant>,
    failure: Option<MembershipError>,
}

impl MembershipThread {
    /// Builds a thread that will register the broker through `membership`.
    pub fn new(start: MembershipStart, membership: BrokerLifecycle) -> MembershipThread {
        let MembershipStart { node_id, directory, has_bucket, .. } = start;
        let controllers = start.cluster.settings.controllers.clone();
        let cluster_id = start.cluster_id.as_deref();
        let status = Arc::clone(&start.status);
        let mut quorum = MetadataFetcher::new(
            controllers,
            cluster_id,
            node_id,
            directory,
            start.is_controller,
            status,
        );
        quorum.own = start.cluster.resolver.own_controller().map(|own| own.address.clone());
        MembershipThread {
            quorum,
            retention_checker: RetentionChecker::new(
                node_id,
                start.data.clone(),
                start.retention_reports.clone(),
            ),
            watchdog: WriteHealthWatchdog::new(node_id, start.shards, start.log_dirs.len()),
            directories: DirAssignmentTracker::new(node_id, start.log_dirs.clone(), has_bucket),
            start,
            membership,
            heartbeats: OutgoingLink::to_controller("heartbeats", node_id),
            last_refusal: ErrorCode::None,
            requests: ControllerChannel::new(node_id),
            forwarding: ForwardingManager::new(node_id),
            image: Arc::new(MetadataImage::new("")),
            deltas: None,
            unsent: None,
            shards: None,
            early: Vec::new(),
            next_tick: None,
            stop_at: None,
            failure: None,
        }
    }

    fn links(&mut self) -> [&mut OutgoingLink; 3] {
        [&mut self.heartbeats, &mut self.requests.link, &mut self.forwarding.link]
    }

    /// The last metadata offset that every shard has applied.
    fn applied_offset(&self) -> i64 {
        self.deltas.as_ref().map_or(self.image.applied.offset, DeltaQueue::applied_offset)
    }

    fn metadata_received(
        &mut self,
        reactor: &mut MembershipReactor,
        bytes: &[u8],
    ) -> Result<(), MembershipError> {
        let delta = self.quorum.received(reactor, bytes)?;
        let active = self.quorum.reached.clone();
        for link in self.links() {
            link.set_destination(reactor, active.clone());
        }
        let Some(delta) = delta else { return Ok(()) };
        self.image = Arc::clone(&delta.new);
        // A changed setting may be a cordon.
        self.watchdog.has_news |=
            self.watchdog.has_problem() || !delta.changed_configs().is_empty();
        // Do not log the old changes that a starting broker catches up with.
        if self.deltas.is_some() {
            log_brokers(&delta, self.start.node_id, self.stop_at.is_some());
            for line in no_effect::warnings(&delta) {
                tracing::warn!("{line}");
            }
        }
        for (topic, indexes) in delta.changed_topics() {
            for &index in indexes {
                self.directories.watch(TopicPartition { topic: topic.id, index });
            }
        }
        if let Some(next) = self.deltas.as_mut().and_then(|deltas| deltas.publish(delta)) {
            self.unsent = Some(next);
        }
        Ok(())
    }

    /// Decides whether the broker may register, as soon as it has the current metadata.
    fn check_admission(&mut self) -> Result<(), MembershipError> {
        let Some(applicant) = self.start.applicant.take_if(|_| self.quorum.is_caught_up()) else {
            return Ok(());
        };
        admission::check(&self.image, &applicant)?;
        if self.start.is_dry_run {
            let _ = self.start.reports.send(Ok(Arc::clone(&self.image)));
        }
        Ok(())
    }

    fn heartbeat_received(
        &mut self,
        reactor: &mut MembershipReactor,
        bytes: &[u8],
    ) -> Result<(), MembershipError> {
        let Some(response) = self.heartbeats.received(reactor, bytes) else { return Ok(()) };
        if response.api == broker_heartbeat::API {
            let refusals = &mut self.requests.refusals;
            if let Some(response) = refusals.decode(&mut self.heartbeats, reactor, &response) {
                self.membership.heartbeat_answered(response);
            }
            return Ok(());
        }
        let response = self.heartbeats.decode::<_, BrokerRegistrationResponse>(reactor, &response);
        let Some(response) = response else { return Ok(()) };
        if let Some(last_broker_epoch) = self.membership.unvouched_epoch(&self.image)
            && response.error_code.is_none()
            && self.image.brokers.len() > 1
        {
            tracing::warn!(
                last_broker_epoch,
                "this broker did not stop cleanly, or its data directory was restored or \
                 replaced: its replicas have to catch up before they may lead"
            );
        }
        self.membership.registered(reactor.steady_ms(), &self.image, &response)?;
        match (std::mem::replace(&mut self.last_refusal, response.error_code), response.error_code)
        {
            (_, ErrorCode::None) => {
                tracing::info!(broker_epoch = response.broker_epoch, "registered")
            }
            (before, code) if before == code => {}
            (_, ErrorCode::DuplicateBrokerRegistration) => tracing::warn!(
                node_id = self.start.node_id,
                "the controller still has a session for this node id: retrying. After a restart \
                 that session ends within broker.session.timeout.ms (9 s by default)"
            ),
            (_, code) => tracing::warn!(%code, "the controller refuses the registration: retrying"),
        }
        Ok(())
    }

    /// Sends the registration or heartbeat that is due. Returns when the next one is.
    fn poll_membership(&mut self, reactor: &mut MembershipReactor) -> Instant {
        let now_ms = reactor.steady_ms();
        let applied = self.applied_offset();
        let wait_ms = (self.membership.due_ms(&self.image, applied) - now_ms).max(0);
        // Registering needs current metadata, so wait until the metadata log is caught up.
        let is_informed = self.membership.epoch().is_some() || self.quorum.is_caught_up();
        let is_informed = is_informed && !self.start.is_dry_run;
        // The logs must not be opened by metadata that this node's controller is about to refuse.
        let doubts = |it: &ControllerStatus| it.is_comparing || it.has_diverged;
        if is_informed
            && self.membership.epoch().is_none()
            && self.start.status.lock().controller.as_ref().is_some_and(doubts)
        {
            return reactor.now() + OWN_CONTROLLER_POLL;
        }
        let link = &mut self.heartbeats;
        let timeout = self.membership.timeout(&self.image);
        if link.poll(reactor, &self.start.cluster.resolver, wait_ms == 0 && is_informed) {
            match self.membership.request(now_ms, &self.image, applied) {
                LifecycleRequest::Register(it) => {
                    link.send(reactor, &broker_registration::API, timeout, |_| it)
                }
                LifecycleRequest::Heartbeat(it) => {
                    link.send(reactor, &broker_heartbeat::API, timeout, |_| it)
                }
            }
        }
        reactor.now() + Duration::from_millis(wait_ms as u64)
    }

    /// Ends the wait of a broker with a new address when the time is up, or when clients would fail
    /// without this broker.
    fn check_new_address(&mut self, now: Instant) {
        let MembershipStart { status, statics, node_id, .. } = &self.start;
        status.lock().expire(now);
        if !self.membership.awaits_dns {
            return;
        }
        let sources = ConfigSources { image: &self.image, statics, node_id: *node_id };
        if status.lock().new_address.is_none() {
            tracing::info!("DNS caches have this node's address by now: it takes partitions");
            self.membership.awaits_dns = false;
        } else if !availability::is_dispensable(sources) {
            tracing::info!("the cluster needs this broker: it does not wait for DNS caches");
            self.membership.awaits_dns = false;
        }
    }

    /// Finds the replicas that this broker has to give up or may take back.
    fn poll_replicas(&mut self, reactor: &mut MembershipReactor, is_tick: bool) {
        let Some(shards) = &self.shards else { return };
        let image = &self.image;
        let start = &self.start;
        let watchdog = &mut self.watchdog;
        if !std::mem::take(&mut watchdog.has_news) && !is_tick {
            return;
        }
        let offline = shards.offline.all();
        if is_tick && shards.on_ready.is_none() && !shards.are_stopping {
            let full = offline.iter().filter(|(_, cause)| **cause == OfflineCause::DiskFull);
            let full = full
                .filter_map(|(topic_partition, _)| shards.dirs.dir_of(*topic_partition))
                .collect();
            watchdog.tick(reactor, &shards.dirs, image, &full);
            shards.offline.set_write_health(watchdog.write_health());
            let disconnected = watchdog.disconnect_clients(&shards.remote, image);
            let mut status = start.status.lock();
            status.write_health = watchdog.write_health();
            status.disconnected_from_stuck += disconnected as u64;
        }
        let sources = ConfigSources { image, statics: &start.statics, node_id: start.node_id };
        let cordoned = shards.dirs.open.iter().filter(|dir| is_cordoned(sources, &dir.path));
        self.membership.cordoned = Some(cordoned.map(|dir| dir.id).collect());
        let write_health = watchdog.write_health();
        let fit_brokers = watchdog.fit_brokers();
        *start.cluster.stalled_image() = write_health.is_down().then(|| Arc::clone(image));
        // Clients and new partitions avoid a fenced broker, but it can lead nothing. That is no
        // loss if its disk has failed.
        let mut partitions = image.topics.values().flat_map(|topic| topic.partitions.values());
        self.membership.stands_aside = write_health.is_down()
            && (self.membership.stands_aside || !fit_brokers.is_empty())
            && (write_health == WriteHealth::Failed
                || !partitions.any(|it| it.isr.contains(&start.node_id)));
        self.directories.set_write_health(
            reactor.steady_ms(),
            image,
            watchdog.of_dirs(),
            fit_brokers,
        );
        for topic_partition in offline.keys() {
            self.directories.watch(*topic_partition);
        }
        let is_offline = |topic_partition| offline.contains_key(&topic_partition);
        let dir_of = |topic_partition| shards.dirs.dir_of(topic_partition);
        self.requests.directories =
            self.directories.missing(reactor.steady_ms(), sources, is_offline, dir_of);
    }

    /// Takes a shard's part of the report for a controller that balances the cluster.
    fn measured(&mut self, shard: ShardId, partitions: Vec<PartitionUsage>) {
        let Some(shards) = &mut self.shards else { return };
        let disks = shards.disks(&self.membership);
        if let Some(report) = shards.usage.add(shard, self.start.shards, partitions, disks) {
            let unreached_brokers = self.retention_checker.reachability.unreached(&self.image);
            self.membership.usage = Some(BrokerUsage { unreached_brokers, ..report });
        }
    }

    /// Tells `/health`, `ringlog cluster status` and the log which brokers this one can reach.
    fn report_reachability(&self, now_ms: i64) {
        let listener = &self.start.cluster.settings.listener;
        let reachability = &self.retention_checker.reachability;
        let brokers = reachability.unreachable(now_ms, &self.image, listener);
        let mut status = self.start.status.lock();
        status.reached_brokers = reachability.reached(&self.image);
        let before = std::mem::replace(&mut status.unreachable_brokers, brokers.clone());
        drop(status);
        for broker in brokers {
            if before.iter().all(|known| known.id != broker.id) {
                tracing::warn!("{}", broker.problem());
            }
        }
    }

    /// The part of a turn that needs the shards.
    fn poll_serving(&mut self, reactor: &mut MembershipReactor, is_tick: bool) {
        if is_tick {
            self.report_reachability(reactor.steady_ms());
        }
        let applied_offset = self.applied_offset();
        let outage = self.outage();
        let (Some(shards), cluster) = (&mut self.shards, &self.start.cluster) else { return };
        cluster.set_broker_epoch(self.membership.epoch());
        if is_tick && !balance::is_active(&self.image) {
            shards.usage = LoadReportCollector::default();
            let is_nearly_full =
                shards.disks(&self.membership).is_some_and(DiskCapacity::is_nearly_full);
            let mut unreached_brokers = self.retention_checker.reachability.unreached(&self.image);
            // Only a plan waits for brokers that have yet to be asked.
            unreached_brokers.retain(|broker| broker.has_failed);
            self.membership.usage =
                Some(BrokerUsage { is_nearly_full, unreached_brokers, ..BrokerUsage::default() });
        }
        if let Some(delta) = self.unsent.take()
            && !shards.are_stopping
        {
            shards.broadcast(|| ClusterNotice::Delta(Arc::clone(&delta)));
        }
        if let Some(holds) = self.retention_checker.poll(reactor, cluster, &self.image, is_tick) {
            shards.broadcast(|| ClusterNotice::Holds(Arc::clone(&holds)));
        }
        // A client that finds a broker which awaits the DNS must learn of the other brokers.
        let may_serve = self.membership.is_unfenced(&self.image) || self.membership.awaits_dns;
        shards.begin_serving(&self.image, may_serve, applied_offset);
        if let Some(epoch) = self.membership.epoch() {
            self.requests.poll(reactor, &cluster.resolver, self.start.node_id, epoch);
        }
        self.forwarding.expire(reactor, &shards.remote, outage.clone());
        // A cordon takes effect only when a heartbeat has told the controller its directories.
        let awaits_cordon = self.membership.changed_cordons(&self.image).is_some();
        let effective_offset = if awaits_cordon { -1 } else { applied_offset };
        self.forwarding.release(reactor.now(), &shards.remote, effective_offset);
        self.forwarding.poll(reactor, &cluster.resolver, outage.is_none());
    }

    /// Why the broker has no active controller, if it has none.
    fn outage(&self) -> Option<ForwardFailure> {
        let status = self.start.status.lock();
        let has_failed = status.final_failure().map(|_| ForwardFailure::ControllerFailed);
        has_failed.or(status.controller_outage.as_ref().map(|_| ForwardFailure::NoController))
    }

    /// Fails if the broker is still starting, and no controller will ever unfence it. Also fails if
    /// the metadata log of this node's controller has diverged.
    fn check_own_controller(&self) -> Result<(), MembershipError> {
        let is_starting = self.shards.as_ref().is_none_or(|shards| shards.on_ready.is_some());
        let status = self.start.status.lock();
        let diverged = status.controller.as_ref().filter(|it| it.has_diverged);
        let failure = diverged.and_then(|it| it.problem.as_deref());
        failure
            .or(status.final_failure().filter(|_| is_starting))
            .map_or(Ok(()), |why| Err(MembershipError::OwnController(why.to_string())))
    }

    /// Whether the broker is to stop now.
    fn is_over(&self, now: Instant) -> bool {
        // When a whole cluster is stopped, the last nodes have no quorum left to ask.
        let is_last = || self.start.is_controller && self.outage().is_some();
        let is_late = self.stop_at.is_some_and(|at| at <= now || is_last());
        let are_stopping = self.shards.as_ref().is_some_and(|shards| shards.are_stopping);
        if is_late && !are_stopping {
            tracing::warn!(
                "the controller has not moved this broker's partitions: stopping anyway"
            );
        }
        let is_applied = are_stopping || self.applied_offset() >= self.image.applied.offset;
        is_late || (self.membership.may_stop(&self.image) && is_applied)
    }

    /// Begins a controlled shutdown.
    fn shut_down(&mut self, now: Instant) {
        self.membership.shut_down();
        self.stop_at.get_or_insert(now + SHUTDOWN_TIMEOUT);
        // Without a successor, nothing is gained by resigning first. The shards stop as leaders, so
        // the writes in flight are still acknowledged.
        if !self.membership.has_successor(&self.image) {
            self.shards.iter_mut().for_each(RunningShards::stop);
        }
    }
}

impl Service for MembershipThread {
    type Message = MembershipMessage;

    fn start(&mut self, _: &mut MembershipReactor) {}

    fn accepted(&mut self, _: &mut MembershipReactor, _: ConnId, _: usize, _: SocketAddr) -> bool {
        false
    }

    fn received(&mut self, reactor: &mut MembershipReactor, conn: ConnId, bytes: &[u8]) {
        match &self.shards {
            _ if self.failure.is_some() => {}
            _ if self.quorum.link.owns(conn) => {
                self.failure = self.metadata_received(reactor, bytes).err()
            }
            _ if self.heartbeats.owns(conn) => {
                self.failure = self.heartbeat_received(reactor, bytes).err()
            }
            _ if self.retention_checker.link.owns(conn) => {
                self.retention_checker.received(reactor, bytes)
            }
            _ if self.watchdog.owns(conn) => self.watchdog.received(reactor, conn, bytes),
            Some(shards) if self.requests.link.owns(conn) => self.requests.received(
                reactor,
                &shards.remote,
                &self.start.cluster.placement,
                bytes,
            ),
            Some(shards) => self.forwarding.received(reactor, &shards.remote, bytes),
            None => {}
        }
    }

    fn drained(&mut self, _: &mut MembershipReactor, _: ConnId) {}

    fn closed(&mut self, reactor: &mut MembershipReactor, conn: ConnId, why: CloseReason) {
        if self.retention_checker.link.owns(conn) {
            return self.retention_checker.closed(reactor, why);
        }
        if self.watchdog.owns(conn) {
            return self.watchdog.closed(reactor, conn, why);
        }
        // What was in flight on the other links is still queued, and is sent again.
        let link = self.links().into_iter().find(|link| link.owns(conn));
        match link {
            Some(link) => drop(link.closed(reactor.now(), why)),
            None => self.quorum.closed(reactor, why),
        }
    }

    fn disk_done(
        &mut self,
        _: &mut MembershipReactor,
        _: u64,
        _: io::Result<u32>,
        _: Option<ReadBuf>,
    ) {
    }

    fn message(&mut self, reactor: &mut MembershipReactor, _: ShardId, message: MembershipMessage) {
        match (message, &self.shards) {
            (
                MembershipMessage::Serve { shards: remote, offline, dirs, is_intact, on_ready },
                _,
            ) => {
                // Nobody may hand partitions to this broker before it has been judged.
                offline.set_write_health(WriteHealth::Doubtful);
                let on_ready = Some(on_ready);
                let shards = RunningShards {
                    remote,
                    offline,
                    dirs,
                    on_ready,
                    serving_offset: None,
                    are_stopping: false,
                    usage: LoadReportCollector::default(),
                };
                self.shards = Some(shards);
                self.next_tick = None;
                self.membership.awaits_dns = self.start.status.lock().new_address.is_some();
                if self.membership.loaded(is_intact) {
                    tracing::warn!(
                        "records are missing from this broker's logs: its replicas have to catch \
                         up before they may lead"
                    );
                    self.heartbeats.abort(reactor, None);
                }
                for it in std::mem::take(&mut self.early) {
                    self.message(reactor, reactor.shard(), it);
                }
            }
            (message, None) => self.early.push(message),
            (MembershipMessage::DeltaApplied, _) => {
                self.unsent = self.deltas.as_mut().and_then(DeltaQueue::shard_applied);
            }
            (MembershipMessage::Probed(dir, writes), _) => self.watchdog.probed(dir, writes),
            (MembershipMessage::Pulse { shard, thread, writes }, _) => {
                self.watchdog.pulse(shard, thread, &writes)
            }
            (MembershipMessage::ProbeFailed(dir, error), Some(shards)) => {
                self.watchdog.probe_failed(&shards.dirs, dir, &error)
            }
            (MembershipMessage::Moved(topic_partition), _) => {
                self.directories.watch(topic_partition)
            }
            (MembershipMessage::ChangeIsr(topic_partition, change), _) => {
                self.requests.isr_changes.propose(topic_partition, change)
            }
            (MembershipMessage::LogEnd(end), _) => self.membership.note_log_end(end),
            (MembershipMessage::Usage { shard, partitions }, _) => self.measured(shard, partitions),
            (MembershipMessage::WantProducerIds(shard), _) => {
                self.requests.wanting_ids.push_back(shard)
            }
            (MembershipMessage::Forward(request), Some(shards)) => {
                let is_remote = self.quorum.active != self.quorum.own;
                self.forwarding.push(reactor.now(), &shards.remote, request, is_remote)
            }
            (MembershipMessage::RetentionReportsSaved(result), _) => {
                self.retention_checker.saved(result)
            }
            (MembershipMessage::Fail(why), _) => {
                self.failure.get_or_insert(MembershipError::Shard(why));
            }
            (MembershipMessage::Stop, _) => self.shut_down(reactor.now()),
        }
    }

    fn timer(&mut self, _: &mut MembershipReactor) {}

    fn turn_end(&mut self, reactor: &mut MembershipReactor) {
        let now = reactor.now();
        if self.failure.is_none() {
            let admitted = self.check_own_controller().and_then(|()| self.check_admission());
            self.failure = admitted.and_then(|()| Ok(self.membership.observe(&self.image)?)).err();
        }
        if self.failure.is_some() || self.is_over(now) {
            // Shards that are being started have to be stopped too.
            if self.deltas.is_some() == self.shards.is_some() {
                if let Some(why) = self.failure.take() {
                    let _ = self.start.reports.send(Err(why));
                }
                self.shards.iter_mut().for_each(RunningShards::stop);
                self.start.cluster.tell_own_controller(BrokerMessage::Stop);
                reactor.stop();
            }
            return;
        }
        if self.membership.phase() == BrokerPhase::Loading && self.deltas.is_none() {
            self.deltas = Some(DeltaQueue::new(self.start.shards, self.image.applied.offset));
            let _ = self.start.reports.send(Ok(Arc::clone(&self.image)));
        }
        let is_tick = self.next_tick.is_none_or(|at| at <= now);
        if is_tick {
            self.next_tick = Some(now + TICK);
            self.check_new_address(now);
            if let Some(deltas) = &mut self.deltas {
                deltas.free_unused_images();
            }
        }
        self.quorum.poll(reactor, &self.start.cluster.resolver);
        self.poll_replicas(reactor, is_tick);
        self.watchdog.poll(reactor, &self.start.cluster, &self.image);
        self.poll_serving(reactor, is_tick);
        let own = [Some(self.poll_membership(reactor)), self.quorum.deadline(), self.next_tick];
        let own = own
            .into_iter()
            .chain([self.retention_checker.link.deadline(), self.forwarding.deadline()]);
        let deadlines = self.links().map(|link| link.deadline()).into_iter().chain(own);
        let deadlines = deadlines.chain(self.watchdog.links().map(OutgoingLink::deadline));
        reactor.wake_at(deadlines.flatten().filter(|at| *at > now).min());
    }
}
