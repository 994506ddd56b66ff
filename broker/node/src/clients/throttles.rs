//! Enforces quotas on a shard's connections. The rules are in [`ringlog_metadata::quota`].
//!
//! Invariants: while the cluster has no quota, no connection has a meter and nothing is measured.
//! A connection looks its buckets up under a lock only for its first request, and when its client
//! id or the quotas have changed. A throttled connection is not read, and its buffered requests
//! wait too (KIP-219).

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::fetch::FetchQuotaGrant;
use ringlog_api::table::{ForwardingMode, ListenerKind};
use ringlog_api::{EncodedResponse, MetadataCache, Request, table};
use ringlog_config::ListenerId;
use ringlog_metadata::access::{AclOperation, Principal, Resource};
use ringlog_metadata::broker_config::CREATION_RATE;
use ringlog_metadata::quota::{
    ClientQuotas, QuotaEntity, QuotaLimit, QuotaMeter, QuotaType, ThrottleTime,
};
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::quotas::QuotaUsage;
use ringlog_shard::ConnId;
use ringlog_shard::buf::Slice;
use ringlog_wire::api::{self, Api};
use ringlog_wire::{Reader, link, throttle};
use rustc_hash::FxHashMap;

use super::quota_usage::{ConnectionPauses, ConnectionUse};
use crate::context::Context;

/// The longest time for which a new connection waits for [`CREATION_RATE`], in milliseconds. Java
/// clients give up after 10 s, so a longer queue would hold only abandoned connections.
const ADMISSION_WAIT_MS_MAX: i64 = 10_000;

/// A request whose response has to be counted or changed.
#[derive(Clone, Copy, Debug)]
struct MeteredRequest {
    sequence: u64,
    api: &'static Api,
    version: i16,
    throttle: Option<ThrottleTime>,
}

/// The quotas of one connection.
#[derive(Debug)]
struct MeteredConnection {
    /// The table, the user and the client id for which `meter` was made.
    quotas: Arc<ClientQuotas>,
    user: String,
    client_id: String,
    meter: QuotaMeter,
    /// These are among the connection's requests in flight, which bounds their number.
    pending: Vec<MeteredRequest>,
    /// Whether the log has said that this connection is throttled.
    is_logged: bool,
    used: ConnectionUse,
}

impl MeteredConnection {
    fn report(&mut self, usage: &mut QuotaUsage) {
        self.used.report(usage, &self.quotas, &self.user, &self.client_id);
    }

    /// Makes the meter fit `quotas` and the client. Returns whether its quotas have changed.
    fn update(
        &mut self,
        cx: &Context<'_>,
        usage: &mut QuotaUsage,
        quotas: &Arc<ClientQuotas>,
        user: &str,
        client_id: &str,
    ) -> bool {
        if Arc::ptr_eq(&self.quotas, quotas) && self.user == user && self.client_id == client_id {
            return false;
        }
        self.report(usage);
        self.quotas = Arc::clone(quotas);
        self.user = user.into();
        self.client_id = client_id.into();
        let meter =
            QuotaMeter::new(quotas, user, client_id, |limit| cx.shared.buckets().get(limit));
        let has_changed = !meter.has_same_quotas(&self.meter);
        if has_changed {
            self.meter = meter;
        }
        has_changed
    }
}

/// A request that counts against quotas, from [`QuotaThrottles::begin`] to [`QuotaThrottles::end`].
#[derive(Clone, Copy, Debug)]
pub struct QuotaMeasurement {
    /// What the request may read, if it is a fetch.
    pub grant: FetchQuotaGrant,
    throttle: Option<ThrottleTime>,
    /// When the shard began to work on the request, if the client's time is limited.
    begun: Option<Instant>,
}

/// The meters of a shard's connections, and the connections that are throttled.
#[derive(Debug, Default)]
pub struct QuotaThrottles {
    /// The cluster's quotas, or `None` if it has none.
    quotas: Option<Arc<ClientQuotas>>,
    connections: FxHashMap<ConnId, MeteredConnection>,
    /// When each throttled connection may go on. `by_time` has the same entries.
    until: FxHashMap<ConnId, Instant>,
    by_time: BTreeSet<(Instant, ConnId)>,
    /// The open connections that have ever been throttled.
    pauses: FxHashMap<ConnId, ConnectionPauses>,
    /// The use of the quotas, as far as the connections have reported it.
    usage: QuotaUsage,
}

impl QuotaThrottles {
    /// Takes the quotas of the shard's metadata. A throttled connection whose own quotas have
    /// changed goes on at once.
    pub fn follow_metadata(&mut self, cx: &Context<'_>) {
        let quotas = &cx.metadata.image.quotas;
        if self.quotas.as_ref().map_or(quotas.is_empty(), |known| Arc::ptr_eq(known, quotas)) {
            return;
        }
        self.quotas = (!quotas.is_empty()).then(|| Arc::clone(quotas));
        for (_, conn) in self.by_time.clone() {
            let Some(metered) = self.connections.get_mut(&conn) else { continue };
            let user = metered.user.clone();
            let client_id = metered.client_id.clone();
            if metered.update(cx, &mut self.usage, quotas, &user, &client_id) {
                for pending in &mut metered.pending {
                    pending.throttle = None;
                }
                self.set_deadline(conn, cx.reactor.now());
                self.pauses.entry(conn).and_modify(|pauses| pauses.release(cx.reactor.now()));
            }
        }
        if self.quotas.is_none() {
            self.connections.clear();
        }
    }

    /// Counts a new connection against the limits on the rate of connections. The connection may
    /// be throttled afterwards.
    ///
    /// # Errors
    /// The limit for which the connection has to be closed.
    pub fn admit(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        listener: ListenerId,
        address: IpAddr,
    ) -> Result<(), DisconnectReason> {
        let now_ms = cx.reactor.steady_ms();
        let record = |limit, wait_ms_max| {
            cx.shared.buckets().get(limit).record_within(now_ms, 1, wait_ms_max)
        };
        if let Some(limit) = self.quotas.as_ref().and_then(|quotas| quotas.of_address(address)) {
            record(limit, 0).ok_or(DisconnectReason::AddressRate)?;
        }
        let mut wait_ms = 0;
        for limit in creation_limits(cx.metadata, listener) {
            wait_ms =
                record(limit, ADMISSION_WAIT_MS_MAX).ok_or(DisconnectReason::Rate)?.max(wait_ms);
        }
        if let Some(throttle) = ThrottleTime::of(QuotaType::Connections, wait_ms) {
            cx.counters.throttled(throttle);
            self.hold(cx, conn, throttle);
        }
        Ok(())
    }

    /// Counts a request of `bytes` before it is handled. Returns `None` if no quota applies to it.
    #[inline]
    pub fn begin(
        &mut self,
        cx: &Context<'_>,
        request: &Request<'_>,
        bytes: usize,
    ) -> Option<QuotaMeasurement> {
        let quotas = self.quotas.as_ref()?;
        let user = &*request.principal.name;
        let client_id = request.client_id.unwrap_or_default();
        let metered = self.connections.entry(request.conn).or_insert_with(|| MeteredConnection {
            quotas: Arc::clone(quotas),
            user: user.into(),
            client_id: client_id.into(),
            meter: QuotaMeter::new(quotas, user, client_id, |limit| cx.shared.buckets().get(limit)),
            pending: Vec::new(),
            is_logged: false,
            used: ConnectionUse::default(),
        });
        metered.update(cx, &mut self.usage, quotas, user, client_id);
        let meter = &mut metered.meter;
        let now_ms = cx.reactor.steady_ms();
        let is_limited = !meter.is_unlimited() || is_forwarded(request.api);
        if !is_limited || is_exempt(cx.metadata, request) {
            return None;
        }
        let (throttle, grant) = match *request.api {
            api::produce::API => {
                metered.used.add(QuotaType::Produce, bytes as u64);
                (meter.produced(now_ms, bytes), FetchQuotaGrant::ALL)
            }
            api::fetch::API | api::share_fetch::API => {
                let admitted = meter.admit_fetch(now_ms);
                (
                    admitted.err(),
                    admitted.map_or(FetchQuotaGrant::Throttled, FetchQuotaGrant::Bytes),
                )
            }
            _ => (None, FetchQuotaGrant::ALL),
        };
        let is_timed = meter.limits_time() && !is_unacknowledged(request);
        let begun = is_timed.then(|| cx.reactor.read_clock());
        Some(QuotaMeasurement { grant, throttle, begun })
    }

    /// Counts the time that the request took. Returns whether its connection is throttled now.
    pub fn end(
        &mut self,
        cx: &Context<'_>,
        request: &Request<'_>,
        measured: QuotaMeasurement,
    ) -> bool {
        let &Request { conn, sequence, api, version, .. } = request;
        let Some(metered) = self.connections.get_mut(&conn) else { return false };
        let took = measured.begun.map(|begun| cx.reactor.read_clock().duration_since(begun));
        let mut throttle = measured.throttle;
        if let Some(took) = took {
            metered.used.add(QuotaType::Request, took.as_nanos() as u64);
            let for_time = metered.meter.worked(cx.reactor.steady_ms(), took.as_nanos() as u64);
            // A fetch was judged before it read, so its time counts only for later requests.
            if !is_fetch(api) {
                throttle = throttle.max(for_time);
            }
        }
        if throttle.is_some() || is_fetch(api) || is_forwarded(api) {
            metered.pending.push(MeteredRequest { sequence, api, version, throttle });
        }
        if let Some(throttle) = throttle {
            self.hold(cx, conn, throttle);
        }
        throttle.is_some()
    }

    /// Counts the reply to request `sequence`, and writes the throttle time into it. The throttle
    /// time runs from now. `response` is `None` for a request that gets no response.
    #[inline]
    pub fn before_response(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        sequence: u64,
        response: Option<&mut EncodedResponse<Slice>>,
    ) {
        let Some(metered) = self.connections.get_mut(&conn) else { return };
        let Some(at) = metered.pending.iter().position(|it| it.sequence == sequence) else {
            return;
        };
        let MeteredRequest { api, version, mut throttle, .. } = metered.pending.swap_remove(at);
        if let Some(response) = response {
            if is_fetch(api) && throttle.is_none() {
                metered.used.add(QuotaType::Fetch, response.size() as u64);
                return metered.meter.fetched(cx.reactor.steady_ms(), response.size());
            }
            if let Some(field) = throttle::field(api, version, &mut response.bytes) {
                // Only a controller's response has a throttle time already.
                let by_controller = i32::from_be_bytes(*field).into();
                throttle = throttle.max(ThrottleTime::of(QuotaType::Mutations, by_controller));
                *field = throttle.map_or(0, |throttle| throttle.ms).to_be_bytes();
            }
        }
        let Some(throttle) = throttle else { return };
        cx.counters.throttled(throttle);
        metered.used.add_throttle(throttle);
        let is_first = !metered.is_logged;
        metered.is_logged = true;
        if is_first && cx.log_limiter.allow() {
            let cut = |name: &str| name.chars().take(200).collect::<String>();
            let user = cut(&metered.user);
            let client_id = cut(&metered.client_id);
            let quota = throttle.quota.name();
            let throttle_ms = throttle.ms;
            tracing::info!(user, client_id, quota, throttle_ms, "a client is over its quota");
        }
        self.hold(cx, conn, throttle);
    }

    /// Throttles `conn` from now on, unless it is already throttled for longer.
    fn hold(&mut self, cx: &Context<'_>, conn: ConnId, throttle: ThrottleTime) {
        let now = cx.reactor.now();
        let until = now + Duration::from_millis(throttle.ms.unsigned_abs().into());
        if self.until.get(&conn).is_none_or(|before| *before < until) {
            self.set_deadline(conn, until);
            let pauses = self.pauses.entry(conn);
            let pauses = pauses.or_insert_with(|| ConnectionPauses::new(now, throttle.quota));
            pauses.pause(now, until, throttle.quota);
        }
    }

    fn set_deadline(&mut self, conn: ConnId, until: Instant) {
        if let Some(before) = self.until.insert(conn, until) {
            self.by_time.remove(&(before, conn));
        }
        self.by_time.insert((until, conn));
    }

    /// Whether the requests of `conn` have to wait.
    #[inline]
    pub fn is_throttled(&self, conn: ConnId) -> bool {
        self.until.contains_key(&conn)
    }

    /// The number of throttled connections.
    pub fn count(&self) -> usize {
        self.until.len()
    }

    /// For how many milliseconds quotas have paused `conn` since the last call.
    pub fn take_paused_ms(&mut self, conn: ConnId, now: Instant) -> u64 {
        self.pauses.get_mut(&conn).map_or(0, |pauses| pauses.take_ms(now))
    }

    /// The quota that has paused `conn` lately.
    pub fn recent_quota(&self, conn: ConnId, now: Instant) -> Option<QuotaType> {
        self.pauses.get(&conn)?.recent_quota(now)
    }

    /// The use of the quotas since the last call, which was `length_ms` ago.
    pub fn take_usage(&mut self, length_ms: i64) -> QuotaUsage {
        for metered in self.connections.values_mut() {
            metered.report(&mut self.usage);
        }
        QuotaUsage { length_ms, ..std::mem::take(&mut self.usage) }
    }

    /// When the next throttle ends.
    pub fn deadline(&self) -> Option<Instant> {
        self.by_time.first().map(|(until, _)| *until)
    }

    /// Ends one throttle whose time is over, and returns its connection.
    pub fn pop_ended(&mut self, now: Instant) -> Option<ConnId> {
        if self.deadline()? > now {
            return None;
        }
        let (_, conn) = self.by_time.pop_first()?;
        self.until.remove(&conn);
        Some(conn)
    }

    /// Forgets a connection that has ended. Its use stays in the buckets.
    pub fn closed(&mut self, conn: ConnId) {
        if let Some(mut metered) = self.connections.remove(&conn) {
            metered.report(&mut self.usage);
        }
        self.pauses.remove(&conn);
        if let Some(until) = self.until.remove(&conn) {
            self.by_time.remove(&(until, conn));
        }
    }
}

/// The limits that [`CREATION_RATE`] puts on a listener: its own, and the broker's. As in Kafka,
/// the broker's limit spares the inter-broker listener, unless that is the only one.
fn creation_limits(
    metadata: &MetadataCache,
    listener: ListenerId,
) -> impl Iterator<Item = QuotaLimit> {
    let name = metadata.config.listener(listener).name.to_lowercase();
    let own = format!("listener.name.{name}.{CREATION_RATE}");
    let is_spared = is_inter_broker(metadata, listener) && metadata.config.listeners.len() > 1;
    let limit = |setting: &str| {
        let rate: i32 = metadata.config_sources().broker_value(setting)?.trim().parse().ok()?;
        // With a rate of 0, Kafka still accepts one connection per second.
        let entity = QuotaEntity::new([(setting, None)]);
        (rate < i32::MAX)
            .then(|| QuotaLimit::new(QuotaType::Connections, entity, rate.max(1).into()))
    };
    [limit(&own), limit(CREATION_RATE).filter(|_| !is_spared)].into_iter().flatten()
}

fn is_inter_broker(metadata: &MetadataCache, listener: ListenerId) -> bool {
    metadata.config.listener(listener).name == metadata.config.cluster.listener
}

/// Whether the size of a response counts against the quota on fetched bytes.
fn is_fetch(api: &Api) -> bool {
    matches!(*api, api::fetch::API | api::share_fetch::API)
}

/// Whether the controller may answer the request, and so may throttle it.
fn is_forwarded(api: &Api) -> bool {
    table::find(ListenerKind::Broker, api.key)
        .is_some_and(|it| it.forwarding == ForwardingMode::Always)
}

/// Whether a request is a Produce with acks = 0, whose time Kafka does not count.
fn is_unacknowledged(request: &Request<'_>) -> bool {
    let mut body = Reader::new(request.body);
    let is_flexible = request.api.is_flexible(request.version);
    *request.api == api::produce::API
        && body.any_string_or_null(is_flexible).is_ok()
        && body.i16().is_ok_and(|acks| acks == 0)
}

/// Whether no quota applies to a request, because it precedes a login or comes from a broker.
fn is_exempt(metadata: &MetadataCache, request: &Request<'_>) -> bool {
    // Ringlog calls itself `ringlog-NODE-PURPOSE`, and Apache's replica fetchers `broker-NODE-…`.
    let is_named_as_broker = || {
        let mut words = request.client_id.unwrap_or_default().split('-');
        matches!(words.next(), Some("ringlog" | "broker"))
            && words.next().and_then(|id| id.parse::<i32>().ok()).is_some_and(|id| {
                id != metadata.config.node_id && metadata.image.brokers.contains_key(&id)
            })
            && is_inter_broker(metadata, request.listener)
    };
    let claims_to_be_broker = match *request.api {
        // Unauthenticated clients must not use up a quota that all clients need to log in.
        api::api_versions::API
            if *request.principal == Principal::ANONYMOUS
                && metadata.config.logins.of(request.listener).is_some() =>
        {
            return true;
        }
        link::API | api::write_txn_markers::API => true,
        api::add_partitions_to_txn::API => request.version >= 4,
        // A broker that repairs a replica fetches as a consumer, but names the cluster, which no
        // consumer does. The client id must not count here, because any consumer can set it.
        api::fetch::API => {
            api::fetch::RequestView::parse(request.version, request.body).is_ok_and(|view| {
                view.replica_id() >= 0 || view.cluster_id() == Some(&*metadata.image.cluster_id)
            })
        }
        api::api_versions::API
        | api::list_offsets::API
        | api::offset_for_leader_epoch::API
        | api::describe_configs::API => is_named_as_broker(),
        _ => false,
    };
    claims_to_be_broker
        && metadata.policy().guard(request).allows(AclOperation::ClusterAction, Resource::CLUSTER)
}
