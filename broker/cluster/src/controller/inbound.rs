//! The connections of the controller listener. It cuts their bytes into requests.
//!
//! Invariants: a connection has one request in progress, as in Kafka. Its next request is read only
//! when the last response has left, so a peer that does not read cannot fill the memory.
//! Clients cannot use up the memory, the connections or the turns of the cluster's nodes. A
//! connection is a node's once it begins a request that needs ClusterAction, and has that right.

use std::collections::VecDeque;
use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::rc::Rc;
use std::sync::Arc;

use ringlog_api as api;
use ringlog_api::Request;
use ringlog_config::tls::ListenerTls;
use ringlog_config::{Config, ListenerId};
use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::Principal;
use ringlog_metrics::limiter::LogLimiter;
use ringlog_metrics::refusals::{RefusalCounters, ResponsibleParty};
use ringlog_metrics::resources::ExhaustedResource;
use ringlog_net::fair::{FRAME_COST_BYTES, SHARE_BYTES};
use ringlog_net::input::INPUT_SMALL;
use ringlog_net::session::ClientSession;
use ringlog_shard::{CloseReason, ConnId, Reactor};
use ringlog_wire::api::{Api, api_versions};
use ringlog_wire::header::{self, RequestHeader};
use ringlog_wire::{DecodeError, frame};
use rustc_hash::FxHashSet;

use super::admission::{ConnectionAdmission, is_for_nodes};
use super::connections::ConnectionGroup;
use super::logins::{ControllerLogins, LoginVerdict};

/// The most connections that count as those of nodes. A broker needs 4 or 5, and a controller 3.
const NODE_CONNECTIONS_MAX: usize = 8192;
/// The budget for the unfinished requests of nodes, in bytes.
const NODE_INPUT_BYTES: usize = 128 << 20;
/// The largest request: an envelope with the largest request that brokers forward.
const FRAME_BYTES_MAX: usize = api::forward::REQUEST_BYTES_MAX + (1 << 20);
/// A response of up to this many bytes is always sent.
const OUTPUT_BYTES_GRANTED: usize = 16 << 10;
/// How often connections are checked for being idle, slow or stuck.
const TICK_MS: i64 = 1000;

/// One whole request, without its size.
pub struct RequestFrame {
    pub conn: ConnId,
    pub principal: Principal,
    pub peer: IpAddr,
    pub bytes: Vec<u8>,
}

/// Why a request's header ends its connection.
#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error(transparent)]
    Malformed(#[from] DecodeError),
    #[error("a controller does not serve API key {0}")]
    Key(i16),
    #[error("a controller does not serve {api} v{version}")]
    Version { api: &'static str, version: i16 },
}

/// A request whose header has been read.
pub enum ParsedRequest<'a> {
    Request(Request<'a>),
    /// An ApiVersions request of an unknown version, with the response to it.
    Answered(Vec<u8>),
}

impl RequestFrame {
    /// Reads the header. `find` returns the API of a key, if that API is served.
    ///
    /// # Errors
    /// The header is malformed, or its API or version (ApiVersions aside) is not served.
    pub fn parse(
        &self,
        find: impl Fn(i16) -> Option<&'static Api>,
    ) -> Result<ParsedRequest<'_>, HeaderError> {
        let prefix = header::parse_prefix(&self.bytes)?;
        let api = find(prefix.key).ok_or(HeaderError::Key(prefix.key))?;
        if !api.serves(prefix.version) && *api == api_versions::API {
            return Ok(ParsedRequest::Answered(api::api_versions::unsupported_version(
                prefix.correlation_id,
            )));
        } else if !api.serves(prefix.version) {
            return Err(HeaderError::Version { api: api.name, version: prefix.version });
        }
        let (header, body) = RequestHeader::parse(api, &self.bytes)?;
        Ok(ParsedRequest::Request(Request {
            conn: self.conn,
            listener: ListenerId::default(),
            sequence: 0,
            api,
            version: header.version,
            correlation_id: header.correlation_id,
            principal: &self.principal,
            peer: self.peer,
            client_id: header.client_id,
            body,
        }))
    }
}

/// The controller listener.
pub struct ControllerListener {
    nodes: ConnectionGroup,
    clients: ConnectionGroup,
    admission: ConnectionAdmission,
    /// The connections that have a request in progress or in `rotation`.
    busy: FxHashSet<ConnId>,
    /// The whole requests of clients, as their connections and sizes.
    rotation: VecDeque<(ConnId, usize)>,
    /// `connections.max.idle.ms`.
    idle_ms: i64,
    tick_ms: i64,
    /// The connections of this process's broker. They need no rights, but the clients in their
    /// envelopes do.
    pub trusted: FxHashSet<ConnId>,
    pub lines: LogLimiter,
    pub refusals: RefusalCounters,
    /// Present if the listener has TLS.
    pub tls: Option<Arc<ListenerTls>>,
    pub logins: ControllerLogins,
}

impl ControllerListener {
    pub fn new(config: &Config, logins: ControllerLogins) -> ControllerListener {
        let request_bytes_max = config.defaults.socket_request_max_bytes as usize;
        ControllerListener {
            nodes: ConnectionGroup::new(NODE_INPUT_BYTES, FRAME_BYTES_MAX),
            clients: ConnectionGroup::new(
                config.memory_per_shard as usize / 8,
                request_bytes_max.min(FRAME_BYTES_MAX),
            ),
            admission: ConnectionAdmission::new(config),
            busy: FxHashSet::default(),
            rotation: VecDeque::new(),
            idle_ms: config.defaults.connections_max_idle_ms,
            tick_ms: 0,
            trusted: FxHashSet::default(),
            lines: LogLimiter::default(),
            refusals: RefusalCounters::default(),
            tls: config.controller.as_ref().and_then(|it| it.tls.clone()),
            logins,
        }
    }

    /// Whether a connection is known to come from a broker or controller.
    pub fn is_node(&self, conn: ConnId) -> bool {
        self.nodes.sessions.contains_key(&conn)
    }

    fn group(&self, conn: ConnId) -> &ConnectionGroup {
        if self.is_node(conn) { &self.nodes } else { &self.clients }
    }

    /// Takes a new connection of the listener.
    pub fn accept<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        peer: SocketAddr,
    ) {
        // A listener on `[::]` sees IPv4 clients as `::ffff:a.b.c.d`.
        let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
        if let Some(tls) = &self.tls {
            tls.accept(reactor, conn);
        }
        self.logins.accepted(conn, peer.ip());
        let session = ClientSession::new(peer, ListenerId::default(), reactor.steady_ms());
        self.clients.insert(reactor, conn, session);
        self.count_client(reactor, conn, peer.ip());
    }

    fn count_client<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        peer: IpAddr,
    ) {
        if let Some(displaced) = self.admission.enter(reactor.steady_ms(), conn, peer) {
            self.refuse_over_limit(reactor, displaced);
        }
    }

    /// Takes a connection of this process's broker.
    pub fn accept_own<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, conn: ConnId) {
        let peer = (Ipv4Addr::LOCALHOST, 0).into();
        let session = ClientSession::new(peer, ListenerId::default(), reactor.steady_ms());
        self.nodes.insert(reactor, conn, session);
        self.trusted.insert(conn);
    }

    /// Applies current metadata. A peer that has lost ClusterAction becomes a client again.
    pub fn follow<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, image: &MetadataImage) {
        if !self.admission.follow(image) {
            return;
        }
        let demoted = self.nodes.sessions.iter().filter(|(conn, it)| {
            !self.trusted.contains(*conn)
                && !self.admission.may_be_node(&it.principal, it.peer.ip())
        });
        for (conn, peer) in demoted.map(|(conn, it)| (*conn, it.peer.ip())).collect::<Vec<_>>() {
            let session = self.nodes.remove(conn).expect("it was just listed");
            self.clients.insert(reactor, conn, session);
            self.count_client(reactor, conn, peer);
        }
    }

    /// A TLS handshake has ended. The peer's certificate, if it has one, gives its principal.
    pub fn secured<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        subject: Option<&str>,
    ) {
        let Some((connection, tls)) = self.clients.sessions.get_mut(&conn).zip(self.tls.as_ref())
        else {
            return;
        };
        match tls.principal(subject) {
            Ok(Some(principal)) => connection.principal = Rc::new(principal),
            Ok(None) => {}
            Err(why) => self.refuse(reactor, conn, &why.to_string()),
        }
    }

    /// Logs the end of a connection if TLS has failed on it.
    pub fn log_tls_failure(&mut self, now_ms: i64, conn: ConnId, why: CloseReason) {
        if why.is_unsupported_certificate() {
            self.report(now_ms, conn, ExhaustedResource::FixedLimit, &why);
        }
        if matches!(why, CloseReason::Tls(_)) {
            self.log_close(conn, &why);
        }
    }

    fn log_close(&mut self, conn: ConnId, why: &dyn Display) {
        let peer = self.group(conn).sessions.get(&conn).map(|it| it.peer.ip());
        if let Some(peer) = peer
            && self.lines.allow()
        {
            tracing::warn!(%peer, %why, "closed a connection to the controller");
        }
    }

    /// Buffers bytes. Returns false if `conn` is not one of these connections.
    pub fn received<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        bytes: &[u8],
    ) -> bool {
        let group = if self.is_node(conn) { &mut self.nodes } else { &mut self.clients };
        let Some(session) = group.sessions.get_mut(&conn) else { return false };
        session.keep(bytes);
        session.active_ms = reactor.steady_ms();
        group.input.count(conn, session, session.input_bytes() - bytes.len());
        self.recognize(reactor, conn);
        let stashed = reactor.stashed_bytes();
        if self.is_node(conn) {
            self.nodes.limit(reactor, conn, 0);
        } else {
            self.clients.limit(reactor, conn, stashed);
        }
        true
    }

    /// Moves a connection to the nodes if the start of its request shows that it belongs there.
    fn recognize<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, conn: ConnId) {
        if let Some(session) = self.clients.sessions.get(&conn)
            && let Some(request) = session.input().get(frame::SIZE_BYTES..)
            && header::parse_prefix(request).is_ok_and(|it| is_for_nodes(it.key))
            && self.logins.frame_bytes_max(conn).is_none()
            && self.admission.may_be_node(&session.principal, session.peer.ip())
            && self.nodes.sessions.len() < NODE_CONNECTIONS_MAX
            && let Some(session) = self.clients.remove(conn)
        {
            self.admission.leave(conn, session.peer.ip());
            self.nodes.insert(reactor, conn, session);
        }
    }

    /// The next request of each node, and a turn's share of the clients' requests. Call
    /// [`ControllerListener::respond`] or [`ControllerListener::refuse`] for each.
    pub fn take_frames<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
    ) -> Vec<RequestFrame> {
        self.logins.poll(reactor, &mut self.lines);
        if self.tick_ms <= reactor.steady_ms() {
            self.tick(reactor);
        }
        let mut frames = Vec::new();
        for (conn, size) in self.find_frames(reactor) {
            if self.is_node(conn) {
                frames.extend(self.take_frame(reactor, conn, size))
            } else {
                self.rotation.push_back((conn, size))
            }
        }
        let mut spent = 0;
        while spent < SHARE_BYTES
            && let Some((conn, size)) = self.rotation.pop_front()
        {
            frames.extend(self.take_frame(reactor, conn, size));
            spent += size.max(FRAME_COST_BYTES);
        }
        let stashed = reactor.stashed_bytes();
        self.nodes.resume(reactor, 0);
        self.clients.resume(reactor, stashed);
        self.clients.input.throttle(reactor, self.clients.input_limit(stashed));
        frames
    }

    /// Whether requests wait for the next turn.
    pub fn has_backlog(&self) -> bool {
        !self.rotation.is_empty()
    }

    /// Marks the connections as busy whose next frame can be handled, and returns them with the
    /// frames' sizes. Closes the connections whose frame is not acceptable.
    fn find_frames<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>) -> Vec<(ConnId, usize)> {
        let mut found = Vec::new();
        let mut broken = Vec::new();
        let mut in_the_way = Vec::new();
        for group in [&self.nodes, &self.clients] {
            for (&conn, it) in group.sessions.iter().filter(|(_, it)| it.input_bytes() > 0) {
                let of_login = self.logins.frame_bytes_max(conn);
                let is_in_the_way = it.input_bytes() > INPUT_SMALL && group.input.has_waiting();
                match frame::frame_size(
                    it.input(),
                    of_login.unwrap_or(group.frame_bytes_max) as u32,
                ) {
                    Err(error) => broken.push((conn, error.to_string())),
                    Ok(_) if of_login.is_some() && is_in_the_way => in_the_way.push(conn),
                    Ok(Some(size))
                        if size <= it.input_bytes() && reactor.queued_bytes(conn) == 0 =>
                    {
                        if self.busy.insert(conn) {
                            found.push((conn, size));
                        }
                    }
                    Ok(_) => {}
                }
            }
        }
        for (conn, why) in broken {
            self.refuse(reactor, conn, &why);
        }
        for conn in in_the_way {
            self.refuse_for_memory(reactor, conn, "it has not logged in, and memory is low");
        }
        found
    }

    /// Takes a whole frame. Returns it unless it belongs to the login or is refused.
    fn take_frame<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        size: usize,
    ) -> Option<RequestFrame> {
        let group = if self.is_node(conn) { &mut self.nodes } else { &mut self.clients };
        let (bytes, session) = group.take_frame(reactor, conn, size)?;
        match self.logins.guard(reactor, conn, &bytes, &mut self.lines) {
            LoginVerdict::Admitted => {}
            LoginVerdict::Refused => return None,
            LoginVerdict::Answered(response, principal) => {
                if let Some(principal) = principal {
                    session.principal = Rc::new(principal);
                }
                self.busy.remove(&conn);
                reactor.send(conn, &response);
                return None;
            }
        }
        let principal = Principal::clone(&session.principal);
        let peer = session.peer.ip();
        if self.admission.is_on_trial(conn)
            && !header::parse_prefix(&bytes).is_ok_and(|it| it.key == api_versions::API.key)
            && !self.admission.may_be_node(&principal, peer)
        {
            self.refuse_over_limit(reactor, conn);
            return None;
        }
        Some(RequestFrame { conn, principal, peer, bytes })
    }

    /// Closes the connections that are idle, or that hold what others need.
    fn tick<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>) {
        let now_ms = reactor.steady_ms();
        self.tick_ms = now_ms + TICK_MS;
        let overdue = [self.nodes.overdue(reactor), self.clients.overdue(reactor)].concat();
        for (conn, why) in overdue {
            self.refuse_for_memory(reactor, conn, why);
        }
        for conn in Vec::from_iter(self.admission.overdue(now_ms)) {
            self.refuse_over_limit(reactor, conn);
        }
        for (conn, session) in self.nodes.sessions.iter().chain(&self.clients.sessions) {
            let is_idle = self.idle_ms >= 0 && session.silent_ms(now_ms) > self.idle_ms;
            if is_idle && !self.busy.contains(conn) && !self.trusted.contains(conn) {
                reactor.abort(*conn);
            }
        }
    }

    /// Whether a response of `bytes` fits beside those that are `held` for the same kind of peer.
    pub fn has_capacity_for(
        &self,
        conn: ConnId,
        bytes: usize,
        held: impl FnOnce() -> usize,
    ) -> bool {
        bytes <= OUTPUT_BYTES_GRANTED || held() <= 2 * self.group(conn).budget
    }

    /// Sends the response to the connection's request in progress.
    pub fn respond<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        frame: &[u8],
    ) {
        if !self.has_capacity_for(conn, frame.len(), || self.group(conn).unsent_bytes(reactor)) {
            self.refuse_for_memory(
                reactor,
                conn,
                "too many responses of the controller are unread",
            );
        } else if self.busy.remove(&conn) {
            reactor.send(conn, frame);
        }
    }

    /// Closes a connection because of what its peer has sent.
    pub fn refuse<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        why: &dyn Display,
    ) {
        self.log_close(conn, why);
        self.forget(conn);
        reactor.abort(conn);
    }

    /// Closes a connection that needs more memory than it may have.
    pub fn refuse_for_memory<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        why: &str,
    ) {
        self.refuse_for(reactor, conn, ExhaustedResource::ControllerMemory, why);
    }

    fn refuse_over_limit<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, conn: ConnId) {
        self.refuse_for(
            reactor,
            conn,
            ExhaustedResource::ControllerConnections,
            "it is not a node",
        );
    }

    /// Closes a connection, and [reports](ControllerListener::report) what it has lacked.
    pub fn refuse_for<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        conn: ConnId,
        resource: ExhaustedResource,
        why: &str,
    ) {
        self.report(reactor.steady_ms(), conn, resource, &why);
        self.forget(conn);
        reactor.abort(conn);
    }

    /// Such a refusal is only a warning. Applications do not use this listener, and a node that
    /// cannot reach its controller reports that itself.
    pub fn report(
        &mut self,
        now_ms: i64,
        conn: ConnId,
        resource: ExhaustedResource,
        why: &dyn Display,
    ) {
        if let Some(peer) = self.group(conn).sessions.get(&conn).map(|it| it.peer.ip()) {
            self.refusals.note(
                now_ms,
                resource,
                ResponsibleParty::Client,
                &format_args!("{peer} ({why})"),
            );
        }
    }

    /// Drops the state of a connection that has ended.
    pub fn forget(&mut self, conn: ConnId) {
        self.logins.forget(conn);
        self.busy.remove(&conn);
        self.trusted.remove(&conn);
        self.nodes.remove(conn);
        if let Some(session) = self.clients.remove(conn) {
            self.admission.leave(conn, session.peer.ip());
        }
    }

    pub fn close_all<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>) {
        let all = self.nodes.sessions.keys().chain(self.clients.sessions.keys());
        for conn in all.copied().collect::<Vec<_>>() {
            self.forget(conn);
            reactor.abort(conn);
        }
    }
}
