//! A broker's registration and heartbeats (`broker/KRAFT.md` C2 and C4 to C7).
//!
//! ```text
//! Starting ──fenced, caught up──► Loading ──logs open──► Running ──► ShuttingDown
//! ```
//!
//! Invariants:
//! - A broker opens its logs only once the metadata shows it fenced. So it never leads twice in one
//!   leader epoch, and after a crash its partitions get other leaders as soon as it is restarted.
//! - A broker claims its previous epoch, and thereby stays an eligible leader (KIP-966), only after
//!   a clean stop. After any other stop nothing in its directory can prove that the directory is
//!   complete: an older copy of the same files looks the same. The broker also withdraws the claim
//!   before it is unfenced if opening the logs shows that records are missing.

use std::collections::BTreeMap;
use std::time::Duration;

use ringlog_wire::api::broker_heartbeat::{
    BrokerHeartbeatRequest, BrokerHeartbeatResponse, BrokerUsage, LogEnd,
};
use ringlog_wire::api::broker_registration::{
    BrokerRegistrationRequest, BrokerRegistrationResponse,
};
use ringlog_wire::{ErrorCode, Uuid};

use super::outage;
use crate::{BrokerImage, MetadataImage, features, ids};

/// The interval between requests, in milliseconds, while this or another broker waits for a state
/// change.
const HURRIED_INTERVAL_MS: i64 = 25;

/// The interval between heartbeats, in milliseconds, under [`features::FAST_HEARTBEATS`].
const FAST_INTERVAL_MS: i64 = 250;

/// How many milliseconds a response may take before the request is repeated on a new connection.
/// Each value leaves time for that within the controllers' session timeout of 9 or 2 seconds
/// (KAFKA-14392).
const TIMEOUT_MS: u64 = 3000;
const FAST_TIMEOUT_MS: u64 = 1000;

/// The pause after a refused request, in milliseconds.
const RETRY_MS: i64 = 250;

/// How many milliseconds a starting broker waits for another session with its id to end. This is
/// Kafka's `initial.broker.registration.timeout.ms`, which is several times the controllers'
/// session timeout.
const DUPLICATE_WAIT_MS: i64 = 60_000;

/// The phase of a broker's lifecycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum BrokerPhase {
    /// The broker registers and catches up with the metadata.
    Starting,
    /// The broker opens its logs.
    Loading,
    /// The broker asks to be unfenced, and serves clients.
    Running,
    /// The broker waits for its leaderships to move to other brokers.
    ShuttingDown,
}

/// A request for the active controller.
#[derive(Debug, PartialEq)]
pub enum LifecycleRequest {
    /// BrokerRegistration.
    Register(BrokerRegistrationRequest),
    /// BrokerHeartbeat.
    Heartbeat(BrokerHeartbeatRequest),
}

/// Why the broker cannot be a member of this cluster.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub enum RegistrationError {
    /// The controller has refused the registration, and a retry would not help.
    #[error("the controller refuses this broker: {0}")]
    Refused(String),
    /// Another process has this broker's id.
    #[error(
        "node id {id} is in use by another broker{}",
        .address.as_ref().map_or(String::new(), |address| format!(" at {address}"))
    )]
    IdInUse {
        /// The node id.
        id: i32,
        /// The host and port of the other process, if the metadata has them.
        address: Option<String>,
    },
}

/// The state of a broker's registration and heartbeats.
pub struct BrokerLifecycle {
    registration: BrokerRegistrationRequest,
    interval_ms: i64,
    phase: BrokerPhase,
    epoch: Option<i64>,
    /// The metadata version at the last registration. The broker registers again when the version
    /// changes, because a newer version may store more fields.
    registered_at_version: Option<i16>,
    last_heartbeat: BrokerHeartbeatResponse,
    reported_offset: i64,
    sent_ms: i64,
    was_refused: bool,
    /// The phase in which the last heartbeat was sent.
    reported_phase: BrokerPhase,
    /// How many heartbeats that asked for the shutdown were accepted.
    shutdown_heartbeats: u32,
    duplicate_since_ms: Option<i64>,
    /// The ends of this broker's logs whose partitions have no leader.
    log_ends: BTreeMap<(Uuid, i32), LogEnd>,
    /// Whether the running broker asks to be fenced, because it cannot serve.
    pub stands_aside: bool,
    /// Whether the broker stays fenced after its start, because others may not find it yet.
    pub awaits_dns: bool,
    /// The SCRAM user as whom the broker logs in to other brokers. The controller protects it.
    pub scram_user: Option<String>,
    /// The ids of the registered log directories that are absent.
    pub offline_dirs: Vec<Uuid>,
    /// The ids of the cordoned log directories, once the broker knows them (KIP-1066).
    pub cordoned: Option<Vec<Uuid>>,
    /// A report for the [balancing](super::balance) controller. The next heartbeat takes it along.
    pub usage: Option<BrokerUsage>,
}

impl BrokerLifecycle {
    /// A broker that is not registered yet. `interval_ms` is `broker.heartbeat.interval.ms`.
    pub fn new(registration: BrokerRegistrationRequest, interval_ms: i64) -> BrokerLifecycle {
        BrokerLifecycle {
            registration,
            interval_ms,
            phase: BrokerPhase::Starting,
            epoch: None,
            registered_at_version: None,
            last_heartbeat: BrokerHeartbeatResponse::default(),
            reported_offset: -1,
            sent_ms: 0,
            was_refused: false,
            reported_phase: BrokerPhase::Starting,
            shutdown_heartbeats: 0,
            duplicate_since_ms: None,
            log_ends: BTreeMap::new(),
            stands_aside: false,
            awaits_dns: false,
            scram_user: None,
            offline_dirs: Vec::new(),
            cordoned: None,
            usage: None,
        }
    }

    /// The phase.
    pub fn phase(&self) -> BrokerPhase {
        self.phase
    }

    /// The broker epoch, while the broker is registered.
    pub fn epoch(&self) -> Option<i64> {
        self.epoch
    }

    /// The incarnation id with which the broker registers.
    fn incarnation(&self) -> Uuid {
        self.registration.incarnation_id
    }

    /// This process's registration, once the image has it.
    fn own<'a>(&self, image: &'a MetadataImage) -> Option<&'a BrokerImage> {
        image.brokers.get(&self.registration.broker_id).filter(|it| Some(it.epoch) == self.epoch)
    }

    /// Whether `image` shows this process as an unfenced broker.
    pub fn is_unfenced(&self, image: &MetadataImage) -> bool {
        self.own(image).is_some_and(|it| !it.fenced)
    }

    fn wants_fence(&self) -> bool {
        self.phase < BrokerPhase::Running || self.stands_aside || self.awaits_dns
    }

    /// When the next request is due. `applied` is the last metadata offset on all shards.
    pub fn due_ms(&self, image: &MetadataImage, applied: i64) -> i64 {
        // Another broker's controlled shutdown ends only when all brokers have reported its offset.
        let is_leaving = |it: &BrokerImage| it.in_controlled_shutdown && !it.fenced;
        let is_awaited = applied > self.reported_offset && image.brokers.values().any(is_leaving);
        let is_awaited = is_awaited || self.changed_cordons(image).is_some();
        let is_settled = match self.phase {
            BrokerPhase::Starting => false,
            // The first heartbeat moves the leaderships and the second fences the broker. In
            // between, it redirects its clients: librdkafka can hang in a transaction if its group
            // coordinator vanishes from the metadata without having answered NOT_COORDINATOR.
            // Each heartbeat after the grant writes a record, which the stop has to wait for.
            BrokerPhase::ShuttingDown => {
                self.shutdown_heartbeats == 1 && self.has_successor(image)
                    || self.last_heartbeat.should_shut_down
            }
            BrokerPhase::Loading => true,
            BrokerPhase::Running => {
                self.last_heartbeat.is_fenced == self.wants_fence() && !is_awaited
            }
        };
        let has_caught_up = self.epoch.is_some_and(|it| self.reported_offset < it && it <= applied);
        let has_news = has_caught_up || self.phase > self.reported_phase.max(BrokerPhase::Loading);
        self.sent_ms
            + match (self.was_refused, is_settled) {
                (true, _) => RETRY_MS,
                _ if has_news => 0,
                (false, true) if self.is_fast(image) => FAST_INTERVAL_MS,
                (false, true) => self.interval_ms,
                (false, false) => HURRIED_INTERVAL_MS,
            }
    }

    /// Whether another broker is there to take over this one's partitions and clients.
    pub fn has_successor(&self, image: &MetadataImage) -> bool {
        image.brokers.values().any(|it| it.id != self.registration.broker_id && !it.fenced)
    }

    /// Whether a controller may expect frequent heartbeats. During a shutdown none does, and the
    /// controller of this broker's own process never does.
    fn is_fast(&self, image: &MetadataImage) -> bool {
        let mut others =
            image.controllers.values().filter(|it| it.id != self.registration.broker_id);
        self.phase != BrokerPhase::ShuttingDown
            && self.registration.features.iter().any(|it| it.name == features::FAST_HEARTBEATS)
            && others.any(|it| features::has_fast_heartbeats(&it.features))
    }

    /// How long the response to the next request may take.
    pub fn timeout(&self, image: &MetadataImage) -> Duration {
        let is_fast = self.is_fast(image) && self.is_unfenced(image);
        Duration::from_millis(if is_fast { FAST_TIMEOUT_MS } else { TIMEOUT_MS })
    }

    /// Makes the request that is due. One is in flight at a time.
    pub fn request(
        &mut self,
        now_ms: i64,
        image: &MetadataImage,
        applied: i64,
    ) -> LifecycleRequest {
        // A request that gets no response is retried after the same pause as a refused request.
        self.sent_ms = now_ms;
        self.was_refused = true;
        let epoch = self.epoch.filter(|_| self.registered_at_version == image.metadata_version());
        let Some(broker_epoch) = epoch else {
            let cluster_id = image.cluster_id.to_string();
            return LifecycleRequest::Register(BrokerRegistrationRequest {
                cluster_id,
                ..self.registration.clone()
            });
        };
        self.reported_offset = applied;
        self.reported_phase = self.phase;
        LifecycleRequest::Heartbeat(BrokerHeartbeatRequest {
            broker_id: self.registration.broker_id,
            broker_epoch,
            current_metadata_offset: applied,
            want_fence: self.wants_fence(),
            want_shut_down: self.phase == BrokerPhase::ShuttingDown,
            log_ends: self.wanted_log_ends(image),
            scram_user: self.scram_user.clone().unwrap_or_default(),
            offline_log_dirs: self.offline_dirs.clone(),
            cordoned_log_dirs: self.changed_cordons(image),
            usage: self.usage.take().unwrap_or_default(),
        })
    }

    /// The cordoned directories, if the controller has recorded others.
    pub fn changed_cordons(&self, image: &MetadataImage) -> Option<Vec<Uuid>> {
        let own = image.brokers.get(&self.registration.broker_id)?;
        let recorded = own.cordoned_directories.as_deref().unwrap_or_default();
        let is_supported = image.metadata_version() >= Some(crate::features::CORDONS_FROM);
        let is_recorded = |ids: &[Uuid]| {
            ids.len() == recorded.len() && ids.iter().all(|id| recorded.contains(id))
        };
        self.cordoned.clone().filter(|ids| is_supported && !is_recorded(ids))
    }

    /// Notes where a log ends whose partition has no leader. The log does not change until the
    /// partition has a new leader epoch.
    pub fn note_log_end(&mut self, end: LogEnd) {
        self.log_ends.insert((end.topic_id, end.partition_index), end);
    }

    /// The log ends that the controller needs for an election. Outdated ones are forgotten.
    fn wanted_log_ends(&mut self, image: &MetadataImage) -> Vec<LogEnd> {
        let partition = |end: &LogEnd| image.partition(end.topic_id, end.partition_index);
        self.log_ends
            .retain(|_, end| partition(end).is_some_and(|it| it.leader_epoch == end.leader_epoch));
        let is_wanted = |end: &&LogEnd| {
            partition(end).is_some_and(|it| outage::leader_to_compare(image, it).is_some())
        };
        self.log_ends.values().filter(is_wanted).cloned().collect()
    }

    /// Before the first registration, returns this node's last broker epoch if the data directory
    /// shows no clean shutdown in that epoch. The controllers then treat the shutdown as unclean
    /// (KIP-966).
    pub fn unvouched_epoch(&self, image: &MetadataImage) -> Option<i64> {
        let last = image.brokers.get(&self.registration.broker_id)?;
        let is_earlier = self.epoch.is_none() && last.incarnation != self.incarnation();
        (is_earlier && last.epoch != self.registration.previous_broker_epoch).then_some(last.epoch)
    }

    /// Takes the response to a registration.
    ///
    /// # Errors
    /// Why the broker cannot be a member of this cluster, for the operator.
    pub fn registered(
        &mut self,
        now_ms: i64,
        image: &MetadataImage,
        response: &BrokerRegistrationResponse,
    ) -> Result<(), RegistrationError> {
        let refusal = match response.error_code {
            ErrorCode::None => {
                self.epoch = Some(response.broker_epoch);
                self.registered_at_version = image.metadata_version();
                self.was_refused = false;
                self.duplicate_since_ms = None;
                return Ok(());
            }
            ErrorCode::DuplicateBrokerRegistration => return self.duplicate(now_ms, image),
            ErrorCode::UnsupportedVersion => &features::unsupported(image)
                .unwrap_or("it does not support the cluster's feature levels".into()),
            ErrorCode::InconsistentClusterId => "it belongs to another cluster",
            ErrorCode::InvalidRegistration => "its data directory is a copy of another broker's",
            ErrorCode::ClusterAuthorizationFailed => {
                "its principal lacks ClusterAction. Add it to super.users on the controllers"
            }
            _ => return Ok(()),
        };
        Err(RegistrationError::Refused(refusal.into()))
    }

    /// Another incarnation has a session under this broker's id.
    fn duplicate(&mut self, now_ms: i64, image: &MetadataImage) -> Result<(), RegistrationError> {
        let holder = image.brokers.get(&self.registration.broker_id);
        match now_ms - *self.duplicate_since_ms.get_or_insert(now_ms) {
            ..DUPLICATE_WAIT_MS => Ok(()),
            _ => Err(self.id_in_use(holder)),
        }
    }

    fn id_in_use(&self, holder: Option<&BrokerImage>) -> RegistrationError {
        let endpoint = holder.and_then(|it| it.endpoints.first());
        let address = endpoint.map(|it| format!("{}:{}", it.host, it.port));
        RegistrationError::IdInUse { id: self.registration.broker_id, address }
    }

    /// Takes the response to a heartbeat.
    pub fn heartbeat_answered(&mut self, response: BrokerHeartbeatResponse) {
        match response.error_code {
            _ if self.epoch.is_none() => {}
            ErrorCode::None => {
                self.last_heartbeat = response;
                self.was_refused = false;
                self.shutdown_heartbeats +=
                    u32::from(self.reported_phase == BrokerPhase::ShuttingDown);
            }
            ErrorCode::StaleBrokerEpoch | ErrorCode::BrokerIdNotRegistered => {
                self.register_again(self.incarnation(), None);
            }
            _ => {}
        }
    }

    fn register_again(&mut self, incarnation: Uuid, previous_epoch: Option<i64>) {
        self.registration.incarnation_id = incarnation;
        self.registration.previous_broker_epoch = previous_epoch.unwrap_or(-1);
        self.epoch = None;
        self.last_heartbeat = BrokerHeartbeatResponse::default();
    }

    /// Compares the registration with the newest image.
    ///
    /// # Errors
    /// Another process has taken this broker's id.
    pub fn observe(&mut self, image: &MetadataImage) -> Result<(), RegistrationError> {
        let holder = image.brokers.get(&self.registration.broker_id);
        let is_newer = |it: &BrokerImage| self.epoch.is_some_and(|epoch| it.epoch > epoch);
        if holder.is_some_and(|it| is_newer(it) && it.incarnation != self.incarnation()) {
            if self.phase != BrokerPhase::Starting {
                return Err(self.id_in_use(holder));
            }
            // There is no session before the first heartbeat, so the controller accepts a late
            // registration from a dead predecessor. If the other process is alive, the next attempt
            // is refused as a duplicate.
            self.register_again(self.incarnation(), None);
        }
        let Some(own) = self.own(image) else { return Ok(()) };
        if own.in_controlled_shutdown && self.phase != BrokerPhase::ShuttingDown {
            // The predecessor's request to shut down has arrived late.
            self.register_again(ids::next_incarnation(self.incarnation()), self.epoch);
        } else if self.phase == BrokerPhase::Starting
            && own.fenced
            && self.last_heartbeat.is_caught_up
        {
            self.phase = BrokerPhase::Loading;
        }
        Ok(())
    }

    /// Records that the logs are open. `is_intact` is false if any log lacks records that it was
    /// known to have. Returns whether the registration was withdrawn, in which case the request in
    /// flight must be abandoned.
    pub fn loaded(&mut self, is_intact: bool) -> bool {
        self.phase = self.phase.max(BrokerPhase::Running);
        let withdraws = !is_intact && self.registration.previous_broker_epoch >= 0;
        if withdraws {
            self.register_again(ids::next_incarnation(self.incarnation()), None);
        }
        withdraws
    }

    /// Begins a controlled shutdown.
    pub fn shut_down(&mut self) {
        self.phase = BrokerPhase::ShuttingDown;
    }

    /// Whether the controlled shutdown is over, and `image` has the new leaders.
    pub fn may_stop(&self, image: &MetadataImage) -> bool {
        let is_granted = self.epoch.is_none() || self.last_heartbeat.should_shut_down;
        self.phase == BrokerPhase::ShuttingDown
            && is_granted
            && self.own(image).is_none_or(|it| it.fenced)
    }
}
