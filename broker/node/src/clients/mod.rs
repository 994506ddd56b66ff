//! The client connections of a shard. [`frames`] turns bytes into requests,
//! [`ringlog_net::session`] sends replies in request order, and [`input`], [`waiting`] and
//! [`ringlog_net::fair`] apply backpressure. [`pacing`] and [`output`] bound the time of costly
//! requests and the memory of unread responses. [`throttles`] enforces quotas.

mod activity;
mod census;
mod direct_receive;
mod frames;
pub mod input;
mod logins;
mod observer;
mod output;
mod pacing;
mod quota_usage;
mod throttles;
mod waiting;

use std::collections::VecDeque;
use std::net::{Ipv4Addr, SocketAddr};
use std::rc::Rc;

use ringlog_config::{Config, ListenerId};
use ringlog_ids::ShardId;
use ringlog_metadata::access::Principal;
use ringlog_metadata::fair_share::FairShare;
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::activity::EndedTraffic;
use ringlog_metrics::refusals::ResponsibleParty;
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_metrics::snapshot::ConnectionMetrics;
use ringlog_metrics::waits::WaitingRequests;
use ringlog_net::input::RequestMemory;
use ringlog_net::session::{ClientSession, StallReason};
use ringlog_shard::buf::{ReceiveChunk, Slice};
use ringlog_shard::{CloseReason, ConnId, Pipe};
use ringlog_wire::api::produce;
use rustc_hash::FxHashMap;

use self::census::ListenerCounters;
use self::logins::ClientLogins;
use self::observer::RequestObserver;
use self::output::UnreadResponses;
use self::pacing::HeavyRequests;
use self::throttles::QuotaThrottles;
use self::waiting::WaitQueues;
use crate::components::Components;
use crate::components::balancer::ConnectionsWork;
use crate::context::{Context, work};

/// The connections of one shard.
#[derive(Default)]
pub struct ClientConnections {
    sessions: FxHashMap<ConnId, ClientSession<Slice>>,
    lines: WaitQueues,
    /// Connections that have more to handle than their share of a turn.
    rotation: VecDeque<ConnId>,
    /// The number of the shard's turn.
    turn: u64,
    input: RequestMemory,
    logins: ClientLogins,
    heavy: HeavyRequests,
    census: ListenerCounters,
    output: UnreadResponses,
    /// The work of the connections that have ended since [`ClientConnections::take_work`].
    closed_work: u64,
    /// What connections have carried before they closed or changed their client id.
    ended_traffic: EndedTraffic,
    /// Measures what the clients get.
    pub observer: RequestObserver,
    /// The quotas of the connections.
    pub throttles: QuotaThrottles,
    /// Whether requests are read. Until then, new connections wait.
    is_ready: bool,
}

fn take_work(config: &Config, session: &mut ClientSession<Slice>) -> u64 {
    let traffic = std::mem::take(&mut session.traffic);
    let has_tls = config.tls.of(&config.listener(session.listener).name).is_some();
    work::of_connection(traffic, has_tls)
}

impl ClientConnections {
    /// The metrics of the connections. This visits all of them.
    pub fn metrics(&self, config: &Config) -> ConnectionMetrics {
        self.census.metrics(config, self.sessions.values().map(|it| it.software.as_deref()))
    }

    /// Takes a new connection in, unless a limit is reached; says whether it did.
    pub fn accepted(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnId,
        listener: ListenerId,
        peer: SocketAddr,
    ) -> bool {
        // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        let entered = if cx.metadata.stopping {
            Err(DisconnectReason::Stopping)
        } else {
            cx.shared.connections.enter(peer.ip())
        };
        let entered = entered.and_then(|()| {
            let admitted = self.throttles.admit(cx, conn, listener, peer.ip());
            admitted.inspect_err(|_| cx.shared.connections.leave(peer.ip()))
        });
        if let Err(why) = entered {
            self.count_rejected(cx, peer, why);
            return false;
        }
        self.census.of(listener).opened += 1;
        self.sessions.insert(conn, ClientSession::new(peer, listener, cx.reactor.steady_ms()));
        if self.throttles.is_throttled(conn) {
            self.stall(cx, conn, StallReason::Admission);
        } else {
            self.open(cx, conn);
        }
        true
    }

    /// Serves a connection from another thread of this process. It counts as one of the first
    /// listener, but has no TLS and no login, and the limits on connections do not apply to it.
    pub fn adopt(&mut self, cx: &mut Context<'_>, pipe: Pipe) {
        if !self.is_ready || cx.metadata.stopping {
            return;
        }
        let listener = ListenerId(0);
        let peer = SocketAddr::from((Ipv4Addr::LOCALHOST, 0));
        let mut session = ClientSession::new(peer, listener, cx.reactor.steady_ms());
        session.principal = Rc::new(Principal::OWN_NODE);
        self.census.of(listener).opened += 1;
        self.sessions.insert(cx.reactor.adopt(pipe), session);
    }

    /// Begins to serve a connection that the rate of new connections has admitted.
    fn open(&mut self, cx: &mut Context<'_>, conn: ConnId) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let config = &cx.shared.config;
        if let Some(tls) = config.tls.of(&config.listener(session.listener).name) {
            tls.accept(cx.reactor, conn);
        }
        self.logins.accepted(cx, conn, session.listener, session.peer);
        let has_waited = session.stalled.take().is_some();
        if !self.is_ready {
            self.stall(cx, conn, StallReason::Start);
        } else if has_waited && !cx.metadata.stopping {
            cx.reactor.resume(conn);
        }
    }

    /// A TLS handshake has ended. The client's certificate, if it has one, gives its principal.
    pub fn secured(&mut self, cx: &mut Context<'_>, conn: ConnId, subject: Option<&str>) {
        let Some(session) = self.sessions.get_mut(&conn) else { return };
        let config = &cx.shared.config;
        let tls = config.tls.of(&config.listener(session.listener).name);
        match tls.expect("its listener has TLS").principal(subject) {
            Ok(Some(principal)) => session.principal = Rc::new(principal),
            Ok(None) => {}
            Err(why) => self.abort_connection(cx, conn, &why.to_string()),
        }
    }

    /// Begins to read requests, because the broker is unfenced.
    pub fn begin_serving(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        self.is_ready = true;
        for conn in self.connections().collect::<Vec<_>>() {
            self.unstall(cx, components, conn);
        }
    }

    /// Lets the connections go on whose throttle time is over.
    pub fn end_throttles(&mut self, cx: &mut Context<'_>, components: &mut Components) {
        while let Some(conn) = self.throttles.pop_ended(cx.reactor.now()) {
            match self.sessions.get(&conn).and_then(|session| session.stalled) {
                Some(StallReason::Throttle) => self.unstall(cx, components, conn),
                Some(StallReason::Admission) => self.open(cx, conn),
                _ => {}
            }
        }
    }

    /// Counts and logs a rejected connection.
    fn count_rejected(&mut self, cx: &mut Context<'_>, peer: SocketAddr, why: DisconnectReason) {
        cx.counters.refused(why);
        let (resource, fault) = match why {
            DisconnectReason::Connections => {
                (cx.shared.connections.limit().1, ResponsibleParty::Broker)
            }
            DisconnectReason::Address => {
                (ExhaustedResource::AddressConnections, ResponsibleParty::Client)
            }
            DisconnectReason::Rate => (ExhaustedResource::ConnectionRate, ResponsibleParty::Broker),
            DisconnectReason::AddressRate => {
                (ExhaustedResource::ConnectionRate, ResponsibleParty::Client)
            }
            DisconnectReason::Stopping
            | DisconnectReason::Protocol
            | DisconnectReason::UnackedFailed => {
                return tracing::debug!(%peer, why = why.name(), "connection refused");
            }
        };
        cx.refused(resource, fault, &peer.ip());
    }

    /// Bytes have arrived.
    pub fn received(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        bytes: &[u8],
    ) {
        let before = self.input_of(conn);
        self.on_bytes(cx, components, conn, bytes);
        self.input_changed(cx, conn, before);
    }

    /// Records have arrived in memory that their log can keep.
    pub fn chunk_received(
        &mut self,
        cx: &mut Context<'_>,
        components: &mut Components,
        conn: ConnId,
        receive_chunk: ReceiveChunk,
    ) {
        let before = self.input_of(conn);
        self.on_chunk_received(cx, components, conn, receive_chunk);
        self.input_changed(cx, conn, before);
    }

    /// A connection has ended.
    pub fn closed(&mut self, cx: &mut Context<'_>, conn: ConnId, why: CloseReason) {
        if let Some(mut session) = self.sessions.remove(&conn) {
            if *session.principal != Principal::OWN_NODE {
                cx.shared.connections.leave(session.peer.ip());
            }
            cx.counters.connections_closed.all += 1;
            self.closed_work += take_work(&cx.shared.config, &mut session);
            session.activity.throttled_ms = self.throttles.take_paused_ms(conn, cx.reactor.now());
            activity::end_identity(&mut self.ended_traffic, &mut session);
            self.census.of(session.listener).closed += 1;
            self.input.left(conn, &mut session);
            cx.readers.closed(conn);
            if why.is_unsupported_certificate() {
                let whom = format_args!("{} ({why})", session.peer.ip());
                cx.refused(ExhaustedResource::FixedLimit, ResponsibleParty::Client, &whom);
            }
            if matches!(why, CloseReason::Tls(_)) && cx.log_limiter.allow() {
                tracing::warn!(peer = %session.peer, why = why.to_string(), "connection refused");
            }
            self.logins.closed(conn);
            self.throttles.closed(conn);
            tracing::debug!(peer = %session.peer, ?why, "connection closed");
        }
    }

    /// Once a tick: closes connections that are idle, or that hold memory which others need.
    pub fn tick(&mut self, cx: &mut Context<'_>) {
        for conn in self.heavy.end_all() {
            self.rotation.push_back(conn);
        }
        self.close_overdue_logins(cx);
        self.review_output(cx);
        self.close_idle_connections(cx);
        self.close_slow_writers(cx);
        if cx.metadata.shard == ShardId::FIRST {
            cx.shared.buckets().sweep(cx.reactor.steady_ms());
        }
    }

    /// Whether a connection waits for something that sends no signal when it becomes free.
    pub fn has_lines(&self) -> bool {
        !self.lines.by_cause.is_empty() || !self.input.awaited_as_fast().is_empty()
    }

    /// What the connections wait for.
    pub fn waits(&self, cx: &Context<'_>) -> Vec<WaitingRequests> {
        let now = cx.reactor.now();
        let input = self.input.waits(now, &self.sessions);
        self.lines
            .waits(now)
            .chain(input)
            .chain(self.output.waits(now))
            .chain(cx.readers.waits(now))
            .collect()
    }

    /// The client whose unanswered requests other than Produce have most bytes.
    pub fn largest_caller(&self) -> Option<String> {
        let mut by_client = FairShare::default();
        for session in self.sessions.values() {
            let calls = session.unanswered().filter(|it| it.key != produce::API.key);
            by_client.add(&session.client(), calls.map(|it| it.bytes as usize).sum());
        }
        by_client.largest().map(|(client, _)| client.to_string())
    }

    /// The [work] of the connections since the last call.
    pub fn take_work(&mut self, config: &Config) -> ConnectionsWork {
        let mut all = std::mem::take(&mut self.closed_work);
        let works = self.sessions.values_mut().map(|it| (take_work(config, it), it));
        let busiest = works.inspect(|(work, _)| all += work).max_by_key(|(work, _)| *work);
        let busiest = busiest.map(|(work, session)| (session.client().to_string(), work));
        ConnectionsWork { all, busiest: busiest.unwrap_or_default() }
    }

    /// Whether a connection has requests for the next turn.
    pub fn has_backlog(&self) -> bool {
        !self.rotation.is_empty()
    }

    /// Once a tick: reports the requests that fail or are late.
    pub fn observe(&mut self, cx: &mut Context<'_>, components: &Components) {
        let unanswered = self.sessions.values().flat_map(ClientSession::unanswered);
        self.observer.tick(cx, unanswered, components.fetches.oldest_deadline());
    }

    /// All connections.
    pub fn connections(&self) -> impl Iterator<Item = ConnId> {
        self.sessions.keys().copied()
    }

    /// How many connections are held back by backpressure.
    pub fn stalled_count(&self) -> usize {
        use StallReason::{Admission, HeavyRequest, Throttle, Turn, TurnBudget};
        let stalls = self.sessions.values().filter_map(|session| session.stalled);
        stalls
            .filter(|it| !matches!(it, Turn | TurnBudget | HeavyRequest | Throttle | Admission))
            .count()
    }

    /// How many requests wait for their replies.
    pub fn requests_in_flight(&self) -> usize {
        self.sessions.values().map(ClientSession::inflight).sum()
    }
}
