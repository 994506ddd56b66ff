//! A broker's life at the controller: registration, heartbeats, fencing and controlled shutdown
//! (`broker/KRAFT.md` C4 to C7).
//!
//! Invariant: a broker's partitions get other leaders before the record that fences it or registers
//! it again. So a broker that sees itself fenced knows that it leads nothing.

use ringlog_metadata::features::UNREGISTER_CONTROLLERS_FROM;
use ringlog_metadata::features::{CONTROLLERS_FROM, CORDONS_FROM, DIRECTORIES_FROM};
use ringlog_metadata::image::{ControllerImage, FeatureRange, RECOVERING};
use ringlog_metadata::{BrokerImage, Endpoint, MetadataImage, features, ids, snapshot};
use ringlog_wire::api::broker_heartbeat::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ringlog_wire::api::broker_registration::{BrokerRegistrationRequest, Feature, Listener};
use ringlog_wire::api::controller_registration::ControllerRegistrationRequest;
use ringlog_wire::records::{
    BrokerRegistrationChangeRecord, MetadataRecord, UnregisterBrokerRecord,
    UnregisterControllerRecord,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::elections::{self, LeavingBroker};
use super::machine::{Batches, Controller};
use super::sessions::{BrokerSession, OperatorNotice};

/// Kafka's default for `broker.session.timeout.ms`, which allows for garbage collection.
const SESSION_MS: i64 = 9000;
/// The session of a broker with [`features::FAST_HEARTBEATS`]: 8 missed heartbeats.
const FAST_SESSION_MS: i64 = 2000;
/// A controller that hears nobody for this long may be cut off. Voters fetch twice in this time,
/// and no session can have expired yet.
pub(super) const CUT_OFF_MS: i64 = FAST_SESSION_MS / 2;
/// How often [`Controller::check_sessions`] should run.
pub(super) const CHECK_INTERVAL_MS: i64 = 100;
/// The least time that a broker gets to reach a controller that is new or has been paused.
const GRACE_MS: i64 = 500;
/// The most log directories of a broker.
const DIRECTORIES_MAX: usize = 256;

impl Controller {
    /// Begins the sessions of a new controller, which the brokers have yet to find. If the previous
    /// controller was also a broker, its session counts from `last_contact`: a machine that has
    /// fallen silent is not given twice.
    pub(crate) fn inherit_sessions(&mut self, now_ms: i64, last_contact: Option<(i32, i64)>) {
        let session = |broker: &BrokerImage| {
            let silent_since =
                last_contact.filter(|(id, _)| *id == broker.id && self.is_fast(broker));
            let earliest_ms = now_ms + GRACE_MS - FAST_SESSION_MS;
            let heard_ms = silent_since.map_or(now_ms, |(_, at)| at.max(earliest_ms));
            (
                broker.id,
                BrokerSession {
                    is_excused: silent_since.is_none(),
                    ..BrokerSession::new(heard_ms)
                },
            )
        };
        let unfenced = self.image().brokers.values().filter(|broker| !broker.fenced);
        self.sessions.by_broker = unfenced.map(session).collect();
        self.sessions.checked_ms = now_ms;
        self.sessions.rebalanced_ms = now_ms;
    }

    fn configured_session_ms(&self) -> Option<i64> {
        self.settings.statics.get("broker.session.timeout.ms")?.trim().parse().ok()
    }

    fn is_fast(&self, broker: &BrokerImage) -> bool {
        features::has_fast_heartbeats(&broker.features)
            && self.image().controllers.contains_key(&self.node.id)
            && self.configured_session_ms().is_none()
            && !broker.in_controlled_shutdown
    }

    /// Whether this broker runs in the controller's own process. It is alive for as long as the
    /// controller is, so its session never expires.
    fn is_own(&self, id: i32, incarnation: Uuid) -> bool {
        id == self.node.id && ids::is_same_process(incarnation, self.node.incarnation)
    }

    /// The sessions that can expire, with their brokers.
    pub(super) fn remote_sessions(&self) -> impl Iterator<Item = (&BrokerImage, &BrokerSession)> {
        let sessions = self.sessions.by_broker.iter();
        let known = sessions.filter_map(|(id, it)| Some((self.image().brokers.get(id)?, it)));
        known.filter(|(broker, _)| !self.is_own(broker.id, broker.incarnation))
    }

    /// Gives all brokers the longer session, because this controller may be cut off from them.
    pub(super) fn excuse_silence(&mut self) {
        for session in self.sessions.by_broker.values_mut() {
            session.is_excused = true;
        }
    }

    /// The brokers that should have found this new controller by now. They may have ended together
    /// with the previous one.
    pub fn missing_brokers(&self, now_ms: i64) -> impl Iterator<Item = i32> {
        let missing = self.remote_sessions().filter(move |(broker, it)| {
            let is_unheard = it.metadata_offset < 0;
            self.is_fast(broker) && is_unheard && now_ms - it.heard_ms >= FAST_SESSION_MS
        });
        missing.map(|(broker, _)| broker.id)
    }

    /// Fences the brokers whose sessions have expired.
    pub(crate) fn check_sessions(&mut self, now_ms: i64, out: &mut Batches) {
        // Heartbeats that arrived while this process was not running have not been read yet.
        let gap_ms = now_ms - std::mem::replace(&mut self.sessions.checked_ms, now_ms);
        let paused_ms = if gap_ms > GRACE_MS { gap_ms } else { 0 };
        let committed = self.committed_end;
        for session in self.sessions.by_broker.values_mut() {
            let is_waiting = session.waits_below > committed;
            session.heard_ms =
                if is_waiting { now_ms } else { now_ms.min(session.heard_ms + paused_ms) };
        }
        // Other brokers send a heartbeat only once in a fast session.
        let is_silent = |(broker, session): (&BrokerImage, &BrokerSession)| {
            let interval_ms = if self.is_fast(broker) { 0 } else { FAST_SESSION_MS };
            now_ms - session.heard_ms >= CUT_OFF_MS + interval_ms
        };
        if self.remote_sessions().all(is_silent) {
            self.excuse_silence();
        }
        let has_expired = |(broker, session): &(&BrokerImage, &BrokerSession)| {
            let is_fast = self.is_fast(broker) && !session.is_excused;
            let default_ms = if is_fast { FAST_SESSION_MS } else { SESSION_MS };
            now_ms - session.heard_ms >= self.configured_session_ms().unwrap_or(default_ms)
        };
        let expired = self.remote_sessions().filter(has_expired);
        for id in expired.map(|(broker, _)| broker.id).collect::<Vec<_>>() {
            self.end_session(now_ms, id, "its heartbeats have stopped", out);
        }
    }

    /// The registration of a broker that has a session.
    pub fn live_broker(&self, id: i32) -> Option<&BrokerImage> {
        self.image().brokers.get(&id).filter(|_| self.sessions.by_broker.contains_key(&id))
    }

    /// Fences a broker, and lets its next process register at once. `why` is for the log.
    pub fn end_session(&mut self, now_ms: i64, id: i32, why: &'static str, out: &mut Batches) {
        self.sessions.by_broker.remove(&id);
        if self.image().brokers.get(&id).is_some_and(|broker| !broker.fenced) {
            self.sessions.notices.push(OperatorNotice::Fenced(id, why));
            self.fence(now_ms, id, out);
        }
    }

    fn fence(&mut self, now_ms: i64, id: i32, out: &mut Batches) {
        let mut records = self.settled(Some(LeavingBroker::cleanly(id)));
        records.push(BrokerRegistrationChangeRecord { fenced: 1, ..self.change_of(id) }.into());
        self.append_split(now_ms, records, out);
    }

    fn change_of(&self, broker_id: i32) -> BrokerRegistrationChangeRecord {
        let broker_epoch = self.image().brokers[&broker_id].epoch;
        BrokerRegistrationChangeRecord { broker_id, broker_epoch, ..Default::default() }
    }

    /// See [`elections::settle`].
    fn settled(&mut self, leaving: Option<LeavingBroker<'_>>) -> Vec<MetadataRecord> {
        let records = elections::settle(self.config_sources(), leaving);
        let is_unclean = |record: &&MetadataRecord| match record {
            MetadataRecord::PartitionChange(it) => it.leader_recovery_state == RECOVERING,
            _ => false,
        };
        let count = records.iter().filter(is_unclean).count();
        if count > 0 {
            self.sessions.notices.push(OperatorNotice::UncleanElections(count));
        }
        records
    }

    /// Brings all partitions into line with the state of the brokers.
    pub fn settle(&mut self, now_ms: i64, out: &mut Batches) {
        let records = self.settled(None);
        self.append_split(now_ms, records, out);
    }

    /// Registers a broker, and returns its broker epoch.
    ///
    /// # Errors
    /// Kafka's code; see `broker/KRAFT.md` C4 and C5.
    pub fn register_broker(
        &mut self,
        now_ms: i64,
        request: BrokerRegistrationRequest,
        out: &mut Batches,
    ) -> Result<i64, ErrorCode> {
        let image = self.image();
        let id = request.broker_id;
        if *image.cluster_id != request.cluster_id {
            return Err(ErrorCode::InconsistentClusterId);
        }
        let previous = image.brokers.get(&id);
        let amended = previous.filter(|it| it.incarnation == request.incarnation_id);
        // This process has locked the node's data directory, so the node's last process has ended.
        let is_successor = self.is_own(id, request.incarnation_id);
        if amended.is_none() && !is_successor && self.live_broker(id).is_some() {
            return Err(ErrorCode::DuplicateBrokerRegistration);
        }
        let has_directories = image.written_version() >= DIRECTORIES_FROM;
        let mut broker = BrokerImage {
            id,
            epoch: amended.map_or(-1, |it| it.epoch),
            incarnation: request.incarnation_id,
            endpoints: endpoints(request.listeners),
            features: ranges(request.features),
            rack: request.rack,
            fenced: amended.is_none_or(|it| it.fenced),
            in_controlled_shutdown: amended.is_some_and(|it| it.in_controlled_shutdown),
            directories: if has_directories { request.log_dirs } else { Vec::new() },
            cordoned_directories: amended.and_then(|it| it.cordoned_directories.clone()),
            is_migrating_zk_broker: request.is_migrating_zk_broker,
        };
        check_registration(image, &broker)?;
        if amended.is_none() {
            let is_unclean = previous.is_none_or(|it| it.epoch != request.previous_broker_epoch);
            if previous.is_none() {
                self.request_balancing(now_ms, out);
            }
            if is_unclean {
                self.note_last_pairs(id);
            }
            let records = self.settled(Some(LeavingBroker {
                id,
                is_unclean,
                directories: &broker.directories,
            }));
            self.append_split(now_ms, records, out);
            broker.epoch = self.next_offset();
            self.sessions.by_broker.remove(&id);
        }
        self.append_atomic(now_ms, vec![snapshot::broker(&broker)], out)
            .map_err(|_| ErrorCode::InvalidRegistration)?;
        Ok(broker.epoch)
    }

    /// Takes a heartbeat. Also returns whether the response has to wait for the records so far.
    ///
    /// # Errors
    /// STALE_BROKER_EPOCH if the broker has to register again.
    pub fn heartbeat(
        &mut self,
        now_ms: i64,
        request: &BrokerHeartbeatRequest,
        out: &mut Batches,
    ) -> Result<(BrokerHeartbeatResponse, bool), ErrorCode> {
        let id = request.broker_id;
        let before = self.next_offset();
        let broker = self.registration(id, request.broker_epoch)?;
        let is_fenced = broker.fenced;
        let is_leaving = broker.in_controlled_shutdown;
        // The broker epoch is the offset of the registration's batch.
        let is_caught_up = request.current_metadata_offset >= broker.epoch;
        let session = self.sessions.by_broker.entry(id).or_insert(BrokerSession::new(now_ms));
        session.heard_ms = now_ms;
        session.metadata_offset = request.current_metadata_offset;
        session.is_excused = false;
        self.sessions.scram_users.entry(id).or_default().clone_from(&request.scram_user);
        self.update_directories(now_ms, request, out);
        let wants_to_leave = request.want_shut_down || is_leaving;
        let should_shut_down = match (is_fenced, wants_to_leave) {
            (true, true) => request.want_shut_down,
            (false, true) => self.continue_shutdown(now_ms, id, out),
            (true, false) if is_caught_up && !request.want_fence => {
                let unfence = BrokerRegistrationChangeRecord { fenced: -1, ..self.change_of(id) };
                self.append_split(now_ms, vec![unfence.into()], out);
                self.settle(now_ms, out);
                false
            }
            (false, false) if request.want_fence => {
                self.fence(now_ms, id, out);
                false
            }
            (_, false) => false,
        };
        self.compare_logs(now_ms, request, out);
        self.note_usage(now_ms, id, &request.usage, out);
        let end = self.next_offset();
        let is_fenced = self.image().brokers[&id].fenced;
        let waits = end > before || should_shut_down;
        if should_shut_down {
            // The broker's next process need not wait for this session to expire.
            self.sessions.by_broker.remove(&id);
        } else if let Some(session) = self.sessions.by_broker.get_mut(&id).filter(|_| waits) {
            session.waits_below = end;
        }
        let response = BrokerHeartbeatResponse {
            is_caught_up,
            is_fenced,
            should_shut_down,
            ..Default::default()
        };
        Ok((response, waits))
    }

    /// Moves a broker's leaderships away. Returns true, and fences the broker, once every active
    /// broker knows the new leaders.
    fn continue_shutdown(&mut self, now_ms: i64, id: i32, out: &mut Batches) -> bool {
        if !self.image().brokers[&id].in_controlled_shutdown {
            let change = self.change_of(id);
            let begin = BrokerRegistrationChangeRecord { in_controlled_shutdown: 1, ..change };
            self.append_split(now_ms, vec![begin.into()], out);
            self.settle(now_ms, out);
        }
        let last = self.next_offset() - 1;
        let session = self.sessions.by_broker.get_mut(&id).expect("it has just sent a heartbeat");
        let is_first = session.shutdown_offset.is_none();
        let offset = *session.shutdown_offset.get_or_insert(last);
        let is_active = |id| self.image().brokers.get(id).is_some_and(BrokerImage::is_active);
        let mut others = self.sessions.by_broker.iter().filter(|(id, _)| is_active(*id));
        let is_known = !is_first && others.all(|(_, session)| session.metadata_offset >= offset);
        if is_known {
            self.fence(now_ms, id, out);
        }
        is_known
    }

    /// Records the log directories that a heartbeat reports as failed or cordoned (KIP-858).
    fn update_directories(&mut self, now_ms: i64, it: &BrokerHeartbeatRequest, out: &mut Batches) {
        let broker = &self.image().brokers[&it.broker_id];
        let mut change = self.change_of(it.broker_id);
        let own = |wanted: &dyn Fn(&Uuid) -> bool| -> Vec<Uuid> {
            broker.directories.iter().copied().filter(|id| wanted(id)).collect()
        };
        let online = own(&|id| !it.offline_log_dirs.contains(id));
        let has_lost_one = online.len() < broker.directories.len();
        if has_lost_one {
            change.log_dirs = online;
        }
        let cordoned = it.cordoned_log_dirs.as_ref().map(|dirs| own(&|id| dirs.contains(id)));
        if self.image().written_version() >= CORDONS_FROM && cordoned != broker.cordoned_directories
        {
            change.cordoned_log_dirs = cordoned;
        }
        if change != self.change_of(it.broker_id) {
            self.append_split(now_ms, vec![change.into()], out);
        }
        if has_lost_one {
            self.settle(now_ms, out);
        }
    }

    /// Removes a broker's registration.
    ///
    /// # Errors
    /// BROKER_ID_NOT_REGISTERED.
    pub fn unregister_broker(
        &mut self,
        now_ms: i64,
        id: i32,
        out: &mut Batches,
    ) -> Result<(), ErrorCode> {
        let broker_epoch =
            self.image().brokers.get(&id).ok_or(ErrorCode::BrokerIdNotRegistered)?.epoch;
        // As in Kafka, the broker stays in the ELRs. Its next registration counts as unclean.
        let mut records = self.settled(Some(LeavingBroker::cleanly(id)));
        records.push(UnregisterBrokerRecord { broker_id: id, broker_epoch }.into());
        self.append_split(now_ms, records, out);
        self.sessions.by_broker.remove(&id);
        self.request_balancing(now_ms, out);
        Ok(())
    }

    /// Removes a controller's registration, so that its feature ranges no longer limit upgrades.
    ///
    /// # Errors
    /// INVALID_REQUEST if it `is_voter` (KAFKA-20865), UNSUPPORTED_VERSION if the metadata version
    /// has no such record, and CONTROLLER_ID_NOT_REGISTERED.
    pub fn unregister_controller(
        &mut self,
        now_ms: i64,
        controller_id: i32,
        is_voter: bool,
        out: &mut Batches,
    ) -> Result<(), ErrorCode> {
        if is_voter {
            return Err(ErrorCode::InvalidRequest);
        } else if self.image().written_version() < UNREGISTER_CONTROLLERS_FROM {
            return Err(ErrorCode::UnsupportedVersion);
        } else if !self.image().controllers.contains_key(&controller_id) {
            return Err(ErrorCode::ControllerIdNotRegistered);
        }
        self.append_split(now_ms, vec![UnregisterControllerRecord { controller_id }.into()], out);
        Ok(())
    }

    /// Registers a controller (KIP-919).
    ///
    /// # Errors
    /// UNSUPPORTED_VERSION if the metadata version has no such record, and INVALID_REGISTRATION if
    /// the registration is too large.
    pub fn register_controller(
        &mut self,
        now_ms: i64,
        request: ControllerRegistrationRequest,
        out: &mut Batches,
    ) -> Result<(), ErrorCode> {
        if self.image().written_version() < CONTROLLERS_FROM {
            return Err(ErrorCode::UnsupportedVersion);
        }
        let controller = ControllerImage {
            id: request.controller_id,
            incarnation: request.incarnation_id,
            endpoints: endpoints(request.listeners),
            features: ranges(request.features),
            zk_migration_ready: request.zk_migration_ready,
        };
        if self.image().controllers.get(&controller.id) == Some(&controller) {
            return Ok(());
        }
        let records = vec![snapshot::controller(&controller)];
        self.append_atomic(now_ms, records, out).map_err(|_| ErrorCode::InvalidRegistration)
    }
}

fn check_registration(image: &MetadataImage, broker: &BrokerImage) -> Result<(), ErrorCode> {
    if broker.is_migrating_zk_broker {
        return Err(ErrorCode::BrokerIdNotRegistered);
    }
    let mut directories = broker.directories.clone();
    directories.sort_unstable();
    directories.dedup();
    let mut others = image.brokers.values().filter(|other| other.id != broker.id);
    if broker.id < 0
        || directories.len() > DIRECTORIES_MAX
        || directories.is_empty() && image.written_version() >= DIRECTORIES_FROM
        || directories.len() < broker.directories.len()
        || directories.iter().any(ids::is_reserved)
        || others.any(|it| it.directories.iter().any(|id| directories.binary_search(id).is_ok()))
    {
        return Err(ErrorCode::InvalidRegistration);
    }
    // Such a broker would take writes to the mirrors' topics.
    if !features::has_mirrors(&broker.features) && !image.mirrors().is_empty() {
        return Err(ErrorCode::UnsupportedVersion);
    }
    let supports = |(name, level): (&String, &i16)| {
        broker.features.iter().any(|it| it.name == *name && (it.min..=it.max).contains(level))
    };
    image.features.iter().all(supports).then_some(()).ok_or(ErrorCode::UnsupportedVersion)
}

fn endpoints(listeners: Vec<Listener>) -> Vec<Endpoint> {
    let endpoint = |Listener { name, host, port, security_protocol }| Endpoint {
        name,
        host,
        port,
        security_protocol,
    };
    listeners.into_iter().map(endpoint).collect()
}

fn ranges(features: Vec<Feature>) -> Vec<FeatureRange> {
    let range = |it: Feature| FeatureRange {
        name: it.name,
        min: it.min_supported_version,
        max: it.max_supported_version,
    };
    features.into_iter().map(range).collect()
}
