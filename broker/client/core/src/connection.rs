//! The client's side of one connection.
//!
//! ```text
//! open ──► Greeting ──► LoggingIn ──► Ready ──► (the login is about to lapse) ──► LoggingIn ...
//!              └── without a login ─────▲
//! ```
//!
//! Invariants:
//! - Responses come in the order of their requests. Anything else is a [`Failure`], after which the
//!   owner has to close the connection.
//! - No secret is sent before the peer has turned out to be the expected node.
//! - A login begins only when no other request is in flight.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{fmt, io};

use ringlog_wire::api::Api;
use ringlog_wire::api::api_versions::{self, ApiVersionsRequest, ApiVersionsResponse};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::login::{self, ClientLogin, ClientLoginStep, SaslCredentials};
use ringlog_wire::{ErrorCode, client, header, throttle};

use crate::failure::Failure;

/// The longest pause that a broker's quota can demand. This is a request's timeout in Kafka.
pub const THROTTLE_MAX: Duration = Duration::from_secs(30);
/// A broker that has this version of ApiVersions answers a throttled client at once, and expects it
/// to pause. An older one has already delayed its response.
const CLIENT_PAUSES_SINCE: i16 = 2;
/// The part of a login's lifetime after which it is renewed.
const RENEWAL_AT: f64 = 0.75;

/// What a connection logs in with.
#[derive(Clone, Debug)]
pub struct Login {
    /// The user's secret.
    pub credentials: Arc<SaslCredentials>,
    /// Fills its argument from a cryptographically secure source.
    pub random: fn(&mut [u8]) -> io::Result<()>,
}

/// How a connection begins.
#[derive(Clone, Debug, Default)]
pub struct Greeting {
    /// The client id, by which brokers apply quotas.
    pub client_id: String,
    /// The name of the program, for the broker's metrics.
    pub software: &'static str,
    /// The version of ApiVersions to try first. Every broker answers version 0. Features and the
    /// ids of the cluster and the node need version 3.
    pub version: i16,
    /// The cluster that the peer has to belong to.
    pub cluster_id: Option<String>,
    /// The node that has to answer, if the peer tells its id.
    pub node_id: Option<i32>,
    /// Present if the listener demands a login.
    pub login: Option<Login>,
}

/// A request that waits for its response.
#[derive(Clone, Copy, Debug)]
pub struct SentRequest {
    /// Its API.
    pub api: Api,
    /// Its version.
    pub version: i16,
    /// When it was queued.
    pub at: Instant,
    correlation_id: i32,
}

/// Whether a connection takes a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// It does.
    Ready,
    /// The greeting or a login has to end first. Ask again after the next response.
    Busy,
    /// The broker has asked for a pause until this time.
    Throttled(Instant),
}

/// What a frame has turned out to be.
#[derive(Debug)]
pub enum Received<'a> {
    /// The response to one of the owner's requests, without its header.
    Response(SentRequest, &'a [u8]),
    /// A step of the greeting or of a login. The next step may be in the output.
    Handshake,
}

enum Phase {
    Greeting,
    LoggingIn(Box<ClientLogin>),
    /// The peer ends the session soon after `renew_at`.
    Ready {
        renew_at: Option<Instant>,
    },
}

/// One connection, without its socket. Methods with a parameter `out` append the bytes that the
/// owner has to send.
pub struct ClientConnection {
    greeting: Greeting,
    phase: Phase,
    peer: ApiVersionsResponse,
    correlation_id: i32,
    in_flight: VecDeque<SentRequest>,
    must_pause: bool,
    throttled_until: Option<Instant>,
}

impl fmt::Debug for ClientConnection {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A login in progress holds secrets.
        out.debug_struct("ClientConnection").field("in_flight", &self.in_flight).finish()
    }
}

impl ClientConnection {
    /// Begins a connection.
    pub fn open(greeting: Greeting, now: Instant, out: &mut Vec<u8>) -> ClientConnection {
        let version = greeting.version;
        let mut connection = ClientConnection {
            greeting,
            phase: Phase::Greeting,
            peer: ApiVersionsResponse::default(),
            correlation_id: 0,
            in_flight: VecDeque::new(),
            must_pause: false,
            throttled_until: None,
        };
        connection.ask_versions(now, version, out);
        connection
    }

    /// Says whether a request may be sent now. It renews the login if that is due.
    #[inline]
    pub fn poll(&mut self, now: Instant, out: &mut Vec<u8>) -> Readiness {
        if self.is_in_handshake() {
            return Readiness::Busy;
        }
        // A broker reads nothing from a throttled client, so a login would only time out.
        if let Some(until) = self.throttled_until.filter(|until| now < *until) {
            return Readiness::Throttled(until);
        }
        if !self.is_login_due(now) {
            return Readiness::Ready;
        }
        if self.in_flight.is_empty() {
            self.log_in(now, out);
        }
        Readiness::Busy
    }

    /// Queues a request whose body `body` writes, after [`ClientConnection::poll`] has allowed it.
    #[inline]
    pub fn send(
        &mut self,
        now: Instant,
        api: &Api,
        version: i16,
        out: &mut Vec<u8>,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        self.post(api, version, out, body);
        let correlation_id = self.correlation_id;
        self.in_flight.push_back(SentRequest { api: *api, version, at: now, correlation_id });
    }

    /// Like [`ClientConnection::send`], for a request that gets no response.
    #[inline]
    pub fn post(
        &mut self,
        api: &Api,
        version: i16,
        out: &mut Vec<u8>,
        body: impl FnOnce(&mut Vec<u8>),
    ) {
        self.correlation_id = self.correlation_id.wrapping_add(1) & i32::MAX;
        let client_id = Some(self.greeting.client_id.as_str());
        client::encode_request_into(api, version, self.correlation_id, client_id, out, body);
    }

    /// Forgets the owner's requests in flight, because they have `acks=0`.
    pub fn expect_no_responses(&mut self) {
        if !self.is_in_handshake() {
            self.in_flight.clear();
        }
    }

    /// Takes a frame without its size. For a Fetch response that is read as it arrives, the part up
    /// to the throttle time is enough.
    ///
    /// # Errors
    /// The frame is not the awaited response, or it ends the greeting or the login with a refusal.
    #[inline]
    pub fn receive<'a>(
        &mut self,
        now: Instant,
        frame: &'a [u8],
        out: &mut Vec<u8>,
    ) -> Result<Received<'a>, Failure> {
        let sent = self.in_flight.pop_front().ok_or(Failure::Unasked)?;
        let body = match header::parse_response(&sent.api, sent.version, frame) {
            Ok((id, body)) if id == sent.correlation_id => body,
            _ => return Err(Failure::Mismatch(sent.api.name)),
        };
        match &mut self.phase {
            Phase::Ready { .. } => {
                self.note_throttle(now, &sent, body);
                return Ok(Received::Response(sent, body));
            }
            Phase::Greeting => self.greeted(now, sent.version, body, out)?,
            Phase::LoggingIn(login) => match login.advance(body)? {
                ClientLoginStep::Call(api, body) => self.send_login_step(now, api, &body, out),
                ClientLoginStep::Done(lifetime) => {
                    let renew_at =
                        lifetime.and_then(|lifetime| now.checked_add(lifetime.mul_f64(RENEWAL_AT)));
                    self.phase = Phase::Ready { renew_at };
                }
            },
        }
        Ok(Received::Handshake)
    }

    /// The oldest request in flight, which may belong to the greeting or to a login.
    pub fn awaited(&self) -> Option<&SentRequest> {
        self.in_flight.front()
    }

    /// Whether the greeting or a login is under way.
    #[inline]
    pub fn is_in_handshake(&self) -> bool {
        !matches!(self.phase, Phase::Ready { .. })
    }

    /// Whether the login has to be renewed before another request is sent.
    pub fn is_login_due(&self, now: Instant) -> bool {
        matches!(self.phase, Phase::Ready { renew_at: Some(at) } if at <= now)
    }

    /// The newest version of `api` that both sides support.
    pub fn version(&self, api: &Api) -> Option<i16> {
        let served = self.served(api)?;
        api.versions().rev().find(|version| served.contains(version))
    }

    /// The level of a feature that is in force in the cluster, or 0 if the broker has named none.
    pub fn feature(&self, name: &str) -> i16 {
        let found = self.peer.finalized_features.iter().find(|feature| feature.name == name);
        found.map_or(0, |feature| feature.max_version_level)
    }

    /// Whether the peer has told its node id. Apache Kafka does not.
    pub fn is_identified(&self) -> bool {
        self.peer.node_id >= 0
    }

    fn served(&self, api: &Api) -> Option<RangeInclusive<i16>> {
        let entry = self.peer.api_keys.iter().find(|entry| entry.api_key == api.key)?;
        Some(entry.min_version..=entry.max_version)
    }

    fn ask_versions(&mut self, now: Instant, version: i16, out: &mut Vec<u8>) {
        let request = ApiVersionsRequest {
            client_software_name: self.greeting.software.into(),
            client_software_version: env!("CARGO_PKG_VERSION").into(),
            expected_cluster_id: self.greeting.cluster_id.clone().unwrap_or_default(),
        };
        self.send(now, &api_versions::API, version, out, |out| request.write(version, out));
    }

    fn greeted(
        &mut self,
        now: Instant,
        version: i16,
        body: &[u8],
        out: &mut Vec<u8>,
    ) -> Result<(), Failure> {
        let api = &api_versions::API;
        // A broker that does not know this version answers in version 0 and lists its own.
        let is_too_new = body.starts_with(&ErrorCode::UnsupportedVersion.code().to_be_bytes());
        self.peer = ApiVersionsResponse::read(if is_too_new { 0 } else { version }, body)
            .map_err(|error| Failure::Malformed(api.name, error))?;
        let newest = self.served(api).map_or(0, |served| *served.end());
        if is_too_new && version > 0 {
            self.ask_versions(now, newest.clamp(0, version - 1), out);
            return Ok(());
        }
        match self.peer.error_code {
            ErrorCode::None => {}
            ErrorCode::InconsistentClusterId => return Err(Failure::OtherCluster),
            code => return Err(Failure::Refused(code)),
        }
        if self.is_identified() && self.greeting.node_id.is_some_and(|id| id != self.peer.node_id) {
            return Err(Failure::OtherNode(self.peer.node_id));
        }
        self.must_pause = newest >= CLIENT_PAUSES_SINCE;
        self.log_in(now, out);
        Ok(())
    }

    /// Begins a login, if the listener demands one.
    fn log_in(&mut self, now: Instant, out: &mut Vec<u8>) {
        let Some(Login { credentials, random }) = &self.greeting.login else {
            self.phase = Phase::Ready { renew_at: None };
            return;
        };
        let mut nonce = login::Nonce::default();
        random(&mut nonce).expect("the kernel's random source works");
        let (login, ClientLoginStep::Call(api, body)) = ClientLogin::begin(credentials, nonce)
        else {
            unreachable!("a login begins with a request")
        };
        self.phase = Phase::LoggingIn(Box::new(login));
        self.send_login_step(now, api, &body, out);
    }

    fn send_login_step(&mut self, now: Instant, api: &Api, body: &[u8], out: &mut Vec<u8>) {
        self.send(now, api, login::VERSION, out, |out| out.extend(body));
    }

    fn note_throttle(&mut self, now: Instant, sent: &SentRequest, body: &[u8]) {
        let pause = throttle::time(&sent.api, sent.version, body);
        if self.must_pause && !pause.is_zero() {
            self.throttled_until = self.throttled_until.max(Some(now + pause.min(THROTTLE_MAX)));
        }
    }
}
