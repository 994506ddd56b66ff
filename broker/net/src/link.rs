//! An outgoing connection to a broker or controller, which runs a [`ClientConnection`] on the ring.
//! It connects on demand, and has one request in flight. It can also become a stream, on which its
//! owner sends requests without responses and reads the arriving bytes itself.
//!
//! Invariant: a request ends either in [`OutgoingLink::received`] or in [`OutgoingLink::closed`].
//! Timeouts and malformed responses close the connection, so its owner handles every failure in one
//! place.

use std::net::SocketAddr;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_client_core::{
    Backoff, ClientConnection, Failure, FrameBuffer, Greeting, Login, Readiness, Received, Retries,
};
use ringlog_metrics::quorum::LinkTraffic;
use ringlog_shard::{CloseReason, ConnId, Reactor};
use ringlog_wire::api::Api;
use ringlog_wire::message::Message;
use ringlog_wire::{Address, ErrorCode, frame};

use crate::resolver::{
    AddressResolver, ConnectOutcome, LOOKUP_POLL, ListenerSecurity, TargetListener,
};

/// How long each step of the greeting and of a login may take. The first is enough for one lost
/// packet to be sent again. It grows after a timeout (KIP-601), because no connection could ever
/// begin on a link whose queue is longer.
const HANDSHAKE_TIMEOUT: Backoff =
    Backoff { first: Duration::from_secs(3), longest: Duration::from_secs(12) };

/// How often a link checks that its connection leads to the right place. This is also how long the
/// peer's machine has to accept a connection: the kernel would repeat its first packet only then,
/// and a new attempt may find a new address.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer that has proved who it is may be silent for this long before its name is checked.
const SILENCE_TRUSTED: Duration = Duration::from_secs(3);

/// The pauses of a node's requests to others. A failover waits for them, so they are shorter than
/// those of Kafka's clients.
const BACKOFF: Backoff =
    Backoff { first: Duration::from_millis(10), longest: Duration::from_millis(500) };

/// The largest response accepted, in bytes. It allows for the largest possible batch, which a
/// leader always sends whole, plus the rest of the fetch.
const RESPONSE_BYTES_MAX: u32 = 2 * frame::FRAME_BYTES_MAX;

/// The backoff after `failures` consecutive failures.
pub fn backoff(failures: u32) -> Duration {
    BACKOFF.after(failures)
}

/// Where a link connects, and who has to answer there. Addresses pass from one node to another, and
/// the name service may lag behind.
#[derive(Clone, PartialEq)]
pub struct LinkDestination {
    address: Address,
    /// If present, the link uses this in place of a lookup.
    socket: Option<SocketAddr>,
    cluster_id: Option<String>,
    node_id: Option<i32>,
}

impl LinkDestination {
    /// The node `id` of this cluster.
    pub fn node(address: Address, cluster_id: &str, id: i32) -> LinkDestination {
        LinkDestination {
            address,
            socket: None,
            cluster_id: Some(cluster_id.into()),
            node_id: Some(id),
        }
    }

    /// The broker `id`, unless it is fenced or unknown.
    pub fn broker(metadata: &MetadataCache, id: i32) -> Option<LinkDestination> {
        Some(LinkDestination::node(metadata.address_of(id)?, &metadata.image.cluster_id, id))
    }
}

/// A whole response.
pub struct ResponseFrame {
    /// The API of the request that it answers.
    pub api: Api,
    /// The version of that request.
    pub version: i16,
    frame: Vec<u8>,
    body_at: usize,
}

impl ResponseFrame {
    /// What follows the header.
    pub fn body(&self) -> &[u8] {
        &self.frame[self.body_at..]
    }
}

enum LinkState {
    Down,
    Idle,
    /// A request is in flight. It fails if nothing arrives by `deadline`; each arrival extends the
    /// deadline.
    Waiting {
        timeout: Duration,
        deadline: Instant,
    },
    /// The connection is a stream. It fails if nothing arrives by `deadline`.
    Streaming {
        timeout: Duration,
        deadline: Instant,
    },
    /// This side is closing the connection. The text describes the peer's fault, if there was one.
    Closing(Option<String>),
}

/// An outgoing connection to one broker or controller.
pub struct OutgoingLink {
    client_id: String,
    target: TargetListener,
    destination: Option<LinkDestination>,
    /// Since when the link waits for a lookup.
    resolving_since: Option<Instant>,
    conn: Option<ConnId>,
    /// The protocol's state on the last connection.
    protocol: Option<ClientConnection>,
    /// Where the last connection went.
    socket: Option<SocketAddr>,
    /// When [`OutgoingLink::check_place`] is due.
    check_at: Option<Instant>,
    state: LinkState,
    input: FrameBuffer,
    retries: Retries,
    /// How many handshakes have timed out since this destination has last answered a request.
    slow_handshakes: u32,
    /// Selects among the addresses that the host name resolves to. Each failed connection
    /// increments it.
    pub attempt: usize,
    paused_until: Option<Instant>,
    /// What has passed over the link, since its owner last took these counts.
    pub traffic: LinkTraffic,
}

impl OutgoingLink {
    /// A link to a broker, without an address so far. The peer's logs show `purpose` and `node_id`
    /// as its client id.
    pub fn to_broker(purpose: &str, node_id: i32) -> OutgoingLink {
        OutgoingLink::new(TargetListener::Broker, format!("ringlog-{node_id}-{purpose}"))
    }

    /// Like [`OutgoingLink::to_broker`], but for the listener of a controller.
    pub fn to_controller(purpose: &str, node_id: i32) -> OutgoingLink {
        OutgoingLink::new(TargetListener::Controller, format!("ringlog-{node_id}-{purpose}"))
    }

    /// A link to a broker of another cluster, whose logs and quotas see this `client_id`.
    pub fn as_client(client_id: &str) -> OutgoingLink {
        OutgoingLink::new(TargetListener::Broker, client_id.into())
    }

    fn new(target: TargetListener, client_id: String) -> OutgoingLink {
        OutgoingLink {
            retries: Retries::new(BACKOFF, &client_id),
            client_id,
            target,
            destination: None,
            resolving_since: None,
            conn: None,
            protocol: None,
            socket: None,
            check_at: None,
            state: LinkState::Down,
            input: FrameBuffer::new(RESPONSE_BYTES_MAX),
            slow_handshakes: 0,
            attempt: 0,
            paused_until: None,
            traffic: LinkTraffic::default(),
        }
    }

    /// The node whose link has this client id, if it is the id of a link.
    pub fn node_of(client_id: &str) -> Option<i32> {
        client_id.strip_prefix("ringlog-")?.split_once('-')?.0.parse().ok()
    }

    /// The peer's address.
    pub fn address(&self) -> Option<&Address> {
        self.destination.as_ref().map(|it| &it.address)
    }

    /// Where the last connection went, unless that was this process's controller.
    pub fn socket(&self) -> Option<SocketAddr> {
        self.socket
    }

    /// The destination with which other links reach the very node that has answered on this one.
    pub fn reached(&self, cluster_id: &str) -> Option<LinkDestination> {
        let socket = self.socket;
        let cluster_id = Some(cluster_id.into());
        Some(LinkDestination { socket, cluster_id, ..self.destination.clone()? })
    }

    /// Like [`OutgoingLink::set_destination`], for an owner that finds out by itself who has
    /// answered.
    pub fn set_address<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        address: Option<Address>,
    ) {
        let anyone =
            |address| LinkDestination { address, socket: None, cluster_id: None, node_id: None };
        self.set_destination(reactor, address.map(anyone));
    }

    /// Sets or clears the destination. A change closes the current connection.
    pub fn set_destination<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        to: Option<LinkDestination>,
    ) {
        if self.destination != to {
            self.destination = to;
            self.slow_handshakes = 0;
            self.paused_until = None;
            self.resolving_since = None;
            self.abort(reactor, None);
        }
    }

    /// Whether `conn` is its connection.
    pub fn owns(&self, conn: ConnId) -> bool {
        self.conn == Some(conn)
    }

    /// Whether it has no connection and is not making one.
    pub fn is_down(&self) -> bool {
        self.conn.is_none() && self.resolving_since.is_none()
    }

    /// How many connections have failed since the last response.
    pub fn failures(&self) -> u32 {
        self.retries.failures()
    }

    /// Sends nothing before `until`.
    pub fn pause(&mut self, until: Instant) {
        self.paused_until = Some(until);
    }

    /// When [`OutgoingLink::poll`] may do something that it cannot do now. It may lie in the past.
    pub fn deadline(&self) -> Option<Instant> {
        match self.state {
            LinkState::Waiting { deadline, .. } | LinkState::Streaming { deadline, .. } => {
                Some(self.check_at.map_or(deadline, |at| at.min(deadline)))
            }
            _ => self.paused_until,
        }
    }

    /// Fails the request in flight if it has timed out, and connects if there is work. Returns
    /// whether there is work and a request can be sent.
    pub fn poll<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        resolver: &AddressResolver,
        has_work: bool,
    ) -> bool {
        if self.check_at.take_if(|at| *at <= reactor.now()).is_some() {
            self.check_place(reactor, resolver, has_work);
        }
        match self.state {
            LinkState::Waiting { deadline, .. } if deadline <= reactor.now() => {
                let is_handshake = self.protocol.as_ref().is_some_and(|it| it.is_in_handshake());
                self.slow_handshakes = self.slow_handshakes.saturating_add(is_handshake.into());
                let api = self.awaited().map_or("a request", |api| api.name);
                self.abort(reactor, Some(format!("no response to {api}")));
            }
            LinkState::Streaming { deadline, timeout } if deadline <= reactor.now() => {
                self.abort(reactor, Some(format!("it has sent nothing for {timeout:?}")));
            }
            _ if !has_work => self.resolving_since = None,
            _ if self.paused_until.is_some_and(|until| reactor.now() < until) => {}
            LinkState::Down => self.connect(reactor, resolver),
            LinkState::Idle => return self.poll_idle(reactor),
            // A stream has no room for a login, so its owner starts a new one.
            LinkState::Streaming { .. } if self.is_login_due(reactor.now()) => {
                self.abort(reactor, None)
            }
            LinkState::Streaming { .. } => return true,
            LinkState::Waiting { .. } | LinkState::Closing(_) => {}
        }
        false
    }

    fn poll_idle<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>) -> bool {
        let protocol = self.protocol.as_mut().expect("an idle link has a connection");
        let mut out = Vec::new();
        match protocol.poll(reactor.now(), &mut out) {
            Readiness::Ready => return true,
            Readiness::Busy => self.transmit_handshake(reactor, &out),
            Readiness::Throttled(until) => self.pause(until),
        }
        false
    }

    fn is_login_due(&self, now: Instant) -> bool {
        self.protocol.as_ref().is_some_and(|protocol| protocol.is_login_due(now))
    }

    /// The API of the request in flight.
    fn awaited(&self) -> Option<Api> {
        let is_waiting = matches!(self.state, LinkState::Waiting { .. });
        Some(self.protocol.as_ref().filter(|_| is_waiting)?.awaited()?.api)
    }

    /// Closes a connection that nobody accepts. Also closes one to a certain node whose name has
    /// moved elsewhere, unless that node is known to answer on it.
    fn check_place<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        resolver: &AddressResolver,
        has_work: bool,
    ) {
        let (Some(conn), Some(socket), Some(to)) = (self.conn, self.socket, &self.destination)
        else {
            return;
        };
        if reactor.is_connecting(conn) {
            return self.abort(reactor, Some(format!("{socket} does not answer")));
        } else if to.node_id.is_none() {
            return;
        }
        self.check_at = Some(reactor.now() + CHECK_INTERVAL);
        let is_identified = self.protocol.as_ref().is_some_and(ClientConnection::is_identified);
        let is_in_doubt = match self.state {
            LinkState::Waiting { timeout, deadline }
            | LinkState::Streaming { timeout, deadline } => {
                !is_identified || deadline + SILENCE_TRUSTED <= reactor.now() + timeout
            }
            LinkState::Idle => !is_identified && has_work,
            LinkState::Down | LinkState::Closing(_) => false,
        };
        if is_in_doubt && resolver.has_moved(&to.address, socket, reactor.now()) {
            self.abort(reactor, Some(format!("its name no longer leads to {socket}")));
        }
    }

    fn connect<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, resolver: &AddressResolver) {
        let Some(LinkDestination { address, socket, cluster_id, node_id }) = &self.destination
        else {
            return;
        };
        let since = self.resolving_since.take().unwrap_or(reactor.now());
        let dialed = match socket {
            Some(socket) => ConnectOutcome::to(reactor, *socket),
            None => resolver.connect(reactor, address, since, self.attempt),
        };
        let (conn, socket) = match dialed {
            ConnectOutcome::Begun(conn, socket) => (conn, socket),
            ConnectOutcome::Resolving => {
                self.resolving_since = Some(since);
                return self.pause(reactor.now() + LOOKUP_POLL);
            }
            ConnectOutcome::Failed => return self.back_off(reactor.now()),
        };
        self.conn = Some(conn);
        self.socket = socket;
        self.check_at = Some(reactor.now() + CHECK_INTERVAL);
        let ListenerSecurity { tls, credentials } = resolver.protection(self.target, address);
        if let Some(tls) = tls {
            reactor.start_tls(conn, tls, &address.host);
        }
        let random = ringlog_shard::fs::random;
        let greeting = Greeting {
            client_id: self.client_id.clone(),
            software: "ringlog",
            // Every node of a KRaft cluster answers version 3.
            version: if cluster_id.is_some() { 3 } else { 0 },
            cluster_id: cluster_id.clone(),
            node_id: *node_id,
            login: credentials.clone().map(|credentials| Login { credentials, random }),
        };
        let mut out = Vec::new();
        self.protocol = Some(ClientConnection::open(greeting, reactor.now(), &mut out));
        self.transmit_handshake(reactor, &out);
    }

    fn back_off(&mut self, now: Instant) {
        self.paused_until = self.paused_until.max(Some(now + self.retries.failed()));
        self.attempt += 1;
    }

    /// The newest version of `api` that both sides speak.
    pub fn version(&self, api: &Api) -> Option<i16> {
        self.protocol.as_ref()?.version(api)
    }

    /// Sends the request that `make` builds for the negotiated version, after
    /// [`OutgoingLink::poll`] has allowed it.
    pub fn send<M: Send + 'static, R: Message>(
        &mut self,
        reactor: &mut Reactor<M>,
        api: &Api,
        timeout: Duration,
        make: impl FnOnce(i16) -> R,
    ) {
        let (Some(version), Some(protocol)) = (self.version(api), &mut self.protocol) else {
            return self.abort(reactor, Some(format!("it does not serve {}", api.name)));
        };
        let mut out = Vec::new();
        protocol
            .send(reactor.now(), api, version, &mut out, |out| make(version).write(version, out));
        self.transmit(reactor, &out, timeout);
    }

    /// Sends a request without waiting for a response, after [`OutgoingLink::poll`] has allowed it.
    /// Nothing is sent unless the peer serves `api`.
    pub fn post<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        api: &Api,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        if let (Some(version), Some(protocol)) = (self.version(api), &mut self.protocol) {
            let mut out = Vec::new();
            protocol.post(api, version, &mut out, body);
            self.write(reactor, &out);
        }
    }

    fn transmit_handshake<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, request: &[u8]) {
        self.transmit(reactor, request, HANDSHAKE_TIMEOUT.after(self.slow_handshakes));
    }

    /// Sends a request whose response has to begin within `timeout`.
    fn transmit<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        request: &[u8],
        timeout: Duration,
    ) {
        if self.conn.is_some() {
            self.write(reactor, request);
            self.state = LinkState::Waiting { timeout, deadline: reactor.now() + timeout };
        }
    }

    fn write<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, request: &[u8]) {
        let Some(conn) = self.conn else { return };
        self.traffic.requests += 1;
        self.traffic.bytes_out += request.len() as u64;
        reactor.send(conn, request);
    }

    /// Turns an idle connection into a stream, which fails if the peer is silent for `timeout`. The
    /// owner then calls [`OutgoingLink::heard`] in place of [`OutgoingLink::received`].
    pub fn begin_streaming(&mut self, now: Instant, timeout: Duration) {
        self.state = LinkState::Streaming { timeout, deadline: now + timeout };
    }

    /// Notes that bytes have arrived, and whether they have completed a valid message.
    pub fn heard(&mut self, now: Instant, is_valid: bool) {
        if let LinkState::Waiting { timeout, deadline }
        | LinkState::Streaming { timeout, deadline } = &mut self.state
        {
            *deadline = now + *timeout;
        }
        if is_valid {
            self.retries.succeeded();
        }
    }

    /// Takes bytes of its connection. Returns the response once it is whole.
    pub fn received<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        bytes: &[u8],
    ) -> Option<ResponseFrame> {
        self.assemble(reactor, bytes).unwrap_or_else(|failure| {
            self.abort(reactor, Some(failure.to_string()));
            None
        })
    }

    fn assemble<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        bytes: &[u8],
    ) -> Result<Option<ResponseFrame>, Failure> {
        let (LinkState::Waiting { timeout, deadline }, Some(protocol)) =
            (&mut self.state, &mut self.protocol)
        else {
            return Err(Failure::Unasked);
        };
        *deadline = reactor.now() + *timeout;
        self.input.extend(bytes);
        let Some(frame) = self.input.take_frame()? else { return Ok(None) };
        if !self.input.is_empty() {
            return Err(Failure::Unasked);
        }
        self.state = LinkState::Idle;
        self.traffic.responses += 1;
        self.traffic.bytes_in += frame.len() as u64;
        let mut out = Vec::new();
        match protocol.receive(reactor.now(), &frame[frame::SIZE_BYTES..], &mut out)? {
            Received::Response(sent, body) => {
                self.retries.succeeded();
                self.slow_handshakes = 0;
                let body_at = frame.len() - body.len();
                return Ok(Some(ResponseFrame {
                    api: sent.api,
                    version: sent.version,
                    frame,
                    body_at,
                }));
            }
            Received::Handshake if out.is_empty() => {}
            Received::Handshake => self.transmit_handshake(reactor, &out),
        }
        Ok(None)
    }

    /// The connection, and what has arrived of the response if one to `api` is awaited.
    pub fn arriving(&mut self, api: &Api) -> Option<(ConnId, &mut Vec<u8>)> {
        let is_awaited = self.awaited().is_some_and(|awaited| awaited.key == api.key);
        Some((self.conn.filter(|_| is_awaited)?, self.input.arrived()))
    }

    /// Decodes a response. A malformed one closes the connection. So does NOT_CONTROLLER: one name
    /// may lead to several controllers.
    pub fn decode<M: Send + 'static, R: Message>(
        &mut self,
        reactor: &mut Reactor<M>,
        response: &ResponseFrame,
    ) -> Option<R> {
        let why = |error| Some(Failure::Malformed(response.api.name, error).to_string());
        let decoded = R::read(response.version, response.body())
            .map_err(|error| self.abort(reactor, why(error)))
            .ok()?;
        if decoded.errors().contains(&ErrorCode::NotController) {
            self.abort(reactor, Some("it is not the active controller".into()));
        }
        Some(decoded)
    }

    /// The bytes of memory that the link holds for responses.
    pub fn buffer_bytes(&self) -> usize {
        self.input.capacity()
    }

    /// Keeps a response's memory for the next one.
    pub fn recycle(&mut self, response: ResponseFrame) {
        self.input.recycle(response.frame);
    }

    /// Closes the connection. `fault` says what the peer did wrong, if anything.
    pub fn abort<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, fault: Option<String>) {
        if let Some(conn) = self.conn {
            // A request must not arrive after its repetition on the next connection. A late marker
            // of transaction version 1 would end its producer's next transaction.
            reactor.revoke(conn);
            self.state = LinkState::Closing(fault);
        }
    }

    /// Its connection has ended. Returns what went wrong, if anything did.
    pub fn closed(&mut self, now: Instant, why: CloseReason) -> Option<String> {
        self.conn = None;
        self.input = FrameBuffer::new(RESPONSE_BYTES_MAX);
        let fault = match std::mem::replace(&mut self.state, LinkState::Down) {
            LinkState::Closing(fault) => fault?,
            _ => why.error().map_or("it closed the connection".into(), |error| error.to_string()),
        };
        self.back_off(now);
        Some(fault)
    }
}
