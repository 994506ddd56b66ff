//! An outgoing connection to a broker or controller: it connects on demand, negotiates API
//! versions, logs in, and has one request in flight. It can also become a stream, on which its
//! owner sends requests without responses and reads the arriving bytes itself.
//!
//! Invariant: a request ends either in [`OutgoingLink::received`] or in [`OutgoingLink::closed`].
//! Timeouts and malformed responses close the connection, so its owner handles every failure in one
//! place.

use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ringlog_api::MetadataCache;
use ringlog_metrics::quorum::LinkTraffic;
use ringlog_shard::{CloseReason, ConnId, Reactor};
use ringlog_wire::api::Api;
use ringlog_wire::api::api_versions::{self, ApiVersion, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::{self, ClientLogin, ClientLoginStep, SaslCredentials};
use ringlog_wire::{Address, ErrorCode, client, frame, header};

use crate::resolver::{
    AddressResolver, ConnectOutcome, LOOKUP_POLL, ListenerSecurity, TargetListener,
};

/// How long connecting and ApiVersions may take: enough for one lost packet to be sent again.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// How often a link checks that its connection leads to the right place. This is also how long the
/// peer's machine has to accept a connection: the kernel would repeat its first packet only then,
/// and a new attempt may find a new address.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// A peer that has proved who it is may be silent for this long before its name is checked.
const SILENCE_TRUSTED: Duration = Duration::from_secs(3);

/// The backoff after the first failure, and the longest backoff. Each further failure doubles it.
const BACKOFF_MIN: Duration = Duration::from_millis(10);
const BACKOFF_MAX: Duration = Duration::from_millis(500);

/// The largest response accepted, in bytes. It allows for the largest possible batch, which a
/// leader always sends whole, plus the rest of the fetch.
const RESPONSE_BYTES_MAX: u32 = 2 * frame::FRAME_BYTES_MAX;

/// The backoff after `failures` consecutive failures.
pub fn backoff(failures: u32) -> Duration {
    (BACKOFF_MIN * (1 << failures.min(16))).min(BACKOFF_MAX)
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
    pub api: &'static Api,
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

/// Why a peer's bytes are not the awaited response.
#[derive(Debug, thiserror::Error)]
enum BadResponse {
    #[error("it sent bytes that were not asked for")]
    Unasked,
    #[error("it does not speak Kafka's protocol, or it expects TLS")]
    OtherProtocol,
    #[error("it sent something other than the response to {api}")]
    Mismatch { api: &'static str },
}

enum LinkState {
    Down,
    Idle,
    /// A request is in flight. It fails if nothing arrives by `deadline`; each arrival extends the
    /// deadline.
    Waiting {
        api: &'static Api,
        version: i16,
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

/// How far the connection has come with its SASL login.
enum LoginPhase {
    /// The listener needs no login, or the login holds for as long as the connection.
    Open,
    /// The login begins when the peer has answered ApiVersions.
    Due(Arc<SaslCredentials>),
    LoggingIn(Arc<SaslCredentials>, ClientLogin),
    /// The peer ends the session soon after this time (KIP-368).
    Until(Arc<SaslCredentials>, Instant),
}

/// An outgoing connection to one broker or controller.
pub struct OutgoingLink {
    client_id: String,
    target: TargetListener,
    session: LoginPhase,
    destination: Option<LinkDestination>,
    /// Since when the link waits for a lookup.
    resolving_since: Option<Instant>,
    conn: Option<ConnId>,
    /// Where the last connection went.
    socket: Option<SocketAddr>,
    /// Whether the peer has named its node id. Apache Kafka and older Ringlogs do not.
    is_identified: bool,
    /// When [`OutgoingLink::check_place`] is due.
    check_at: Option<Instant>,
    state: LinkState,
    versions: Vec<ApiVersion>,
    correlation_id: i32,
    input: Vec<u8>,
    failures: u32,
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
        OutgoingLink::new(TargetListener::Broker, purpose, node_id)
    }

    /// Like [`OutgoingLink::to_broker`], but for the listener of a controller.
    pub fn to_controller(purpose: &str, node_id: i32) -> OutgoingLink {
        OutgoingLink::new(TargetListener::Controller, purpose, node_id)
    }

    /// A link to a broker of another cluster, whose logs and quotas see this `client_id`.
    pub fn as_client(client_id: &str) -> OutgoingLink {
        OutgoingLink { client_id: client_id.into(), ..OutgoingLink::to_broker("", -1) }
    }

    fn new(target: TargetListener, purpose: &str, node_id: i32) -> OutgoingLink {
        OutgoingLink {
            client_id: format!("ringlog-{node_id}-{purpose}"),
            target,
            session: LoginPhase::Open,
            destination: None,
            resolving_since: None,
            conn: None,
            socket: None,
            is_identified: false,
            check_at: None,
            state: LinkState::Down,
            versions: Vec::new(),
            correlation_id: 0,
            input: Vec::new(),
            failures: 0,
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
        self.failures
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
            LinkState::Waiting { api, deadline, .. } if deadline <= reactor.now() => {
                self.abort(reactor, Some(format!("no response to {}", api.name)));
            }
            LinkState::Streaming { deadline, timeout } if deadline <= reactor.now() => {
                self.abort(reactor, Some(format!("it has sent nothing for {timeout:?}")));
            }
            _ if !has_work => self.resolving_since = None,
            _ if self.paused_until.is_some_and(|until| reactor.now() < until) => {}
            LinkState::Down => self.connect(reactor, resolver),
            LinkState::Idle if self.is_lapsing(reactor.now()) => self.log_in(reactor),
            // A stream has no room for a login, so its owner starts a new one.
            LinkState::Streaming { .. } if self.is_lapsing(reactor.now()) => {
                self.abort(reactor, None)
            }
            LinkState::Idle | LinkState::Streaming { .. } => return true,
            LinkState::Waiting { .. } | LinkState::Closing(_) => {}
        }
        false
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
        let is_in_doubt = match self.state {
            LinkState::Waiting { timeout, deadline, .. }
            | LinkState::Streaming { timeout, deadline } => {
                !self.is_identified || deadline + SILENCE_TRUSTED <= reactor.now() + timeout
            }
            LinkState::Idle => !self.is_identified && has_work,
            LinkState::Down | LinkState::Closing(_) => false,
        };
        if is_in_doubt && resolver.has_moved(&to.address, socket, reactor.now()) {
            self.abort(reactor, Some(format!("its name no longer leads to {socket}")));
        }
    }

    fn connect<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>, resolver: &AddressResolver) {
        let Some(LinkDestination { address, socket, cluster_id, .. }) = &self.destination else {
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
        self.is_identified = false;
        self.check_at = Some(reactor.now() + CHECK_INTERVAL);
        let ListenerSecurity { tls, credentials } = resolver.protection(self.target, address);
        if let Some(tls) = tls {
            reactor.start_tls(conn, tls, &address.host);
        }
        self.session = credentials.clone().map_or(LoginPhase::Open, LoginPhase::Due);
        // Every peer answers version 0. Every node of a KRaft cluster answers version 3, which has
        // tagged fields.
        let api_key = api_versions::API.key;
        let max_version = if cluster_id.is_some() { 3 } else { 0 };
        self.versions = vec![ApiVersion { api_key, min_version: 0, max_version }];
        let request = ApiVersionsRequest {
            client_software_name: "ringlog".into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            expected_cluster_id: cluster_id.clone().unwrap_or_default(),
        };
        self.send(reactor, &api_versions::API, CONNECT_TIMEOUT, |_| request);
    }

    /// Takes the response to ApiVersions, which may show that the wrong node has answered.
    fn greeted<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        response: ApiVersionsResponse,
    ) {
        let ApiVersionsResponse { error_code, api_keys, node_id, .. } = response;
        let expected = self.destination.as_ref().and_then(|it| it.node_id);
        self.versions = api_keys;
        self.is_identified = node_id >= 0;
        if error_code == ErrorCode::InconsistentClusterId {
            self.abort(reactor, Some("a node of another cluster answers at its address".into()));
        } else if self.is_identified && expected.is_some_and(|id| id != node_id) {
            self.abort(reactor, Some(format!("node {node_id} answers at its address")));
        } else {
            self.log_in(reactor);
        }
    }

    fn is_lapsing(&self, now: Instant) -> bool {
        matches!(self.session, LoginPhase::Until(_, renewal) if renewal <= now)
    }

    /// Begins the first login of the connection, or a further one. It does nothing if none is due.
    fn log_in<M: Send + 'static>(&mut self, reactor: &mut Reactor<M>) {
        let (LoginPhase::Due(credentials) | LoginPhase::Until(credentials, _)) = &self.session
        else {
            return;
        };
        let mut nonce = login::Nonce::default();
        ringlog_shard::fs::random(&mut nonce).expect("the kernel's random source works");
        let (login, step) = ClientLogin::begin(credentials, nonce);
        self.take_step(reactor, Arc::clone(credentials), login, step);
    }

    fn take_step<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        credentials: Arc<SaslCredentials>,
        login: ClientLogin,
        step: ClientLoginStep,
    ) {
        self.session = match step {
            ClientLoginStep::Call(api, body) => {
                let version = login::VERSION;
                let timeout = CONNECT_TIMEOUT;
                self.post_as(reactor, api, version, |out| out.extend(body));
                self.state =
                    LinkState::Waiting { api, version, timeout, deadline: reactor.now() + timeout };
                LoginPhase::LoggingIn(credentials, login)
            }
            ClientLoginStep::Done(lifetime) => {
                let renewal = lifetime.and_then(|it| reactor.now().checked_add(it / 4 * 3));
                renewal.map_or(LoginPhase::Open, |at| LoginPhase::Until(credentials, at))
            }
        };
    }

    fn back_off(&mut self, now: Instant) {
        self.paused_until = self.paused_until.max(Some(now + backoff(self.failures)));
        self.failures = self.failures.saturating_add(1);
        self.attempt += 1;
    }

    /// The newest version of `api` that both sides speak.
    pub fn version(&self, api: &Api) -> Option<i16> {
        let theirs = self.versions.iter().find(|theirs| theirs.api_key == api.key)?;
        Some(theirs.max_version.min(api.max)).filter(|it| *it >= theirs.min_version.max(api.min))
    }

    /// Sends the request that `make` builds for the negotiated version, after
    /// [`OutgoingLink::poll`] has allowed it.
    pub fn send<M: Send + 'static, R: Message>(
        &mut self,
        reactor: &mut Reactor<M>,
        api: &'static Api,
        timeout: Duration,
        make: impl FnOnce(i16) -> R,
    ) {
        let Some(version) = self.version(api).filter(|_| self.conn.is_some()) else {
            return self.abort(reactor, Some(format!("it does not serve {}", api.name)));
        };
        self.post(reactor, api, |out| make(version).write(version, out));
        self.state =
            LinkState::Waiting { api, version, timeout, deadline: reactor.now() + timeout };
    }

    /// Sends a request without waiting for a response, after [`OutgoingLink::poll`] has allowed it.
    /// Nothing is sent unless the peer serves `api`.
    pub fn post<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        api: &Api,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        if let Some(version) = self.version(api) {
            self.post_as(reactor, api, version, body);
        }
    }

    fn post_as<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        api: &Api,
        version: i16,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        let Some(conn) = self.conn else { return };
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let client_id = Some(&*self.client_id);
        let request = client::encode_request(api, version, self.correlation_id, client_id, body);
        self.traffic.requests += 1;
        self.traffic.bytes_out += request.len() as u64;
        reactor.send(conn, &request);
    }

    /// Turns an idle connection into a stream, which fails if the peer is silent for `timeout`. The
    /// owner then calls [`OutgoingLink::heard`] in place of [`OutgoingLink::received`].
    pub fn begin_streaming(&mut self, now: Instant, timeout: Duration) {
        self.state = LinkState::Streaming { timeout, deadline: now + timeout };
    }

    /// Notes that bytes have arrived, and whether they have completed a valid message.
    pub fn heard(&mut self, now: Instant, is_valid: bool) {
        if let LinkState::Waiting { timeout, deadline, .. }
        | LinkState::Streaming { timeout, deadline } = &mut self.state
        {
            *deadline = now + *timeout;
        }
        if is_valid {
            self.failures = 0;
        }
    }

    /// Takes bytes of its connection. Returns the response once it is whole.
    pub fn received<M: Send + 'static>(
        &mut self,
        reactor: &mut Reactor<M>,
        bytes: &[u8],
    ) -> Option<ResponseFrame> {
        let response = self.assemble(reactor.now(), bytes).unwrap_or_else(|why| {
            self.abort(reactor, Some(why.to_string()));
            None
        })?;
        self.state = LinkState::Idle;
        self.traffic.responses += 1;
        self.traffic.bytes_in += response.frame.len() as u64;
        if response.api.key == api_versions::API.key {
            let response = self.decode(reactor, &response)?;
            self.greeted(reactor, response);
            return None;
        }
        match std::mem::replace(&mut self.session, LoginPhase::Open) {
            LoginPhase::LoggingIn(credentials, mut login) => {
                match login.advance(response.body()) {
                    Ok(step) => self.take_step(reactor, credentials, login, step),
                    Err(why) => self.abort(reactor, Some(why.to_string())),
                }
                return None;
            }
            session => self.session = session,
        }
        self.failures = 0;
        Some(response)
    }

    fn assemble(
        &mut self,
        now: Instant,
        bytes: &[u8],
    ) -> Result<Option<ResponseFrame>, BadResponse> {
        let LinkState::Waiting { api, version, timeout, ref mut deadline } = self.state else {
            return Err(BadResponse::Unasked);
        };
        *deadline = now + timeout;
        self.input.extend_from_slice(bytes);
        let size = frame::frame_size(&self.input, RESPONSE_BYTES_MAX)
            .map_err(|_| BadResponse::OtherProtocol)?;
        let Some(size) = size.filter(|size| *size <= self.input.len()) else { return Ok(None) };
        let frame = std::mem::take(&mut self.input);
        match header::parse_response(api, version, &frame[frame::SIZE_BYTES..]) {
            Ok((id, body)) if id == self.correlation_id && size == frame.len() => {
                let body_at = size - body.len();
                Ok(Some(ResponseFrame { api, version, frame, body_at }))
            }
            _ => Err(BadResponse::Mismatch { api: api.name }),
        }
    }

    /// The connection, and what has arrived of the response if one to `api` is awaited.
    pub fn arriving(&mut self, api: &Api) -> Option<(ConnId, &mut Vec<u8>)> {
        let is_awaited =
            matches!(self.state, LinkState::Waiting { api: sent, .. } if sent.key == api.key);
        Some((self.conn.filter(|_| is_awaited)?, &mut self.input))
    }

    /// Decodes a response. A malformed one closes the connection. So does NOT_CONTROLLER: one name
    /// may lead to several controllers.
    pub fn decode<M: Send + 'static, R: Message>(
        &mut self,
        reactor: &mut Reactor<M>,
        response: &ResponseFrame,
    ) -> Option<R> {
        let why = |error| Some(format!("malformed {} response: {error}", response.api.name));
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
        self.input = response.frame;
        self.input.clear();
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
        self.input = Vec::new();
        let fault = match std::mem::replace(&mut self.state, LinkState::Down) {
            LinkState::Closing(fault) => fault?,
            _ => why.error().map_or("it closed the connection".into(), |error| error.to_string()),
        };
        self.back_off(now);
        Some(fault)
    }
}
