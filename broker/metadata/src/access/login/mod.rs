//! The server's side of a SASL login (KIP-43, KIP-152, KIP-368). The listeners of brokers and of
//! controllers run the same [`ServerLogin`] for each connection.
//!
//! ```text
//! ApiVersions (optional) ─► SaslHandshake ─► the mechanism's messages ─► requests
//!                                 ▲                                         │
//!                                 └─── re-authentication, if the session has a lifetime
//! ```
//!
//! The caller asks [`ServerLogin::admits`] for each frame. An admitted frame goes to its API's
//! handler, and every other frame goes to [`ServerLogin::advance`].
//!
//! Invariants:
//! - Before the login and during a re-authentication, no request but ApiVersions is admitted.
//! - A connection never changes its principal or its mechanism, and gets one attempt to log in.
//! - A [`LoginEvent`] names users, but never contains a password or a token.

mod bearer;
mod exchange;
mod plain;
mod scram;

use std::collections::BTreeMap;
use std::sync::Arc;

use ringlog_wire::api::api_versions::{self, ApiVersionsResponse};
use ringlog_wire::api::sasl_authenticate::{
    self, SaslAuthenticateRequest, SaslAuthenticateResponse,
};
use ringlog_wire::api::sasl_handshake::{self, SaslHandshakeRequest, SaslHandshakeResponse};
use ringlog_wire::api::{self, Api};
use ringlog_wire::header::{self, RequestHeader, RequestPrefix};
use ringlog_wire::message::Message;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::{ErrorCode, frame};

use self::exchange::{AuthenticatedIdentity, LoginRefusal, SaslProgress};
pub use self::exchange::{ListenerCredentials, LoginContext};
use super::Principal;

/// The shortest time between two re-authentications of a connection, in milliseconds, as in Kafka.
const REAUTHENTICATION_INTERVAL_MS_MIN: i64 = 1000;
/// The most ApiVersions requests before a login. A client needs two if its first version is not
/// served. Without a limit, a stranger could pile up megabytes of responses by not reading them.
const VERSION_REQUESTS_MAX: u8 = 8;

/// How the clients of one listener log in.
#[derive(Clone, Debug)]
pub struct LoginSettings {
    /// The listener's name, for log lines.
    pub listener: String,
    /// `sasl.enabled.mechanisms`; not empty.
    pub mechanisms: Vec<SaslMechanism>,
    /// `connections.max.reauth.ms` for each mechanism for which it is above 0.
    pub lifetimes_ms: BTreeMap<SaslMechanism, i64>,
    /// `sasl.server.max.receive.size`: the largest frame before the login, in bytes.
    pub frame_bytes_max: u32,
    /// `connection.failed.authentication.delay.ms`. It is the same for all listeners.
    pub failure_delay_ms: i64,
    /// How long a login or a re-authentication may take, in milliseconds.
    pub login_ms_max: i64,
    /// What the configuration says about who may log in.
    pub credentials: ListenerCredentials,
}

/// Something that the caller logs and counts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LoginEvent {
    /// The client has logged in. Its requests now have this principal.
    LoggedIn(Principal),
    /// The client has re-authenticated.
    Renewed,
    /// The login has failed for this reason.
    Failed(String),
    /// A re-authentication has failed for this reason.
    RenewalFailed(String),
    /// The client with this principal has sent a request after the end of its session.
    SessionExpired(Principal),
}

/// What the caller does about a frame that was not admitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LoginOutcome {
    /// The whole frame to send. It is empty if the client gets nothing.
    pub response: Vec<u8>,
    /// Whether the connection ends. The caller then reads no more, waits for
    /// [`LoginSettings::failure_delay_ms`], sends the reply and closes the connection.
    pub closes: bool,
    /// What to log and count.
    pub event: Option<LoginEvent>,
}

/// Which message of its mechanism the client sends next.
#[derive(Debug)]
enum ExpectedSaslMessage {
    First,
    ScramProof(Box<scram::ScramChallenge>),
    /// The confirmation that an OAUTHBEARER client has read the refusal of its token.
    Confirmation,
}

#[derive(Debug)]
enum LoginState {
    /// The client may send ApiVersions or SaslHandshake. It has sent this many of the former.
    Connected(u8),
    /// The client must send SaslHandshake.
    KnowsVersions,
    /// The client sends its mechanism's messages. After a SaslHandshake v0 they are bare: they have
    /// a length, but no request around them.
    Exchanging { mechanism: SaslMechanism, are_bare: bool, expected: ExpectedSaslMessage },
    /// The client sends requests.
    LoggedIn,
    /// The connection is about to be closed.
    Ended,
}

/// The result of the last successful login. The times are on the steady clock.
#[derive(Debug)]
struct SaslSession {
    mechanism: SaslMechanism,
    principal: Principal,
    ends_ms: Option<i64>,
    renewable_from_ms: i64,
}

/// The login of one connection.
#[derive(Debug)]
pub struct ServerLogin {
    settings: Arc<LoginSettings>,
    state: LoginState,
    session: Option<SaslSession>,
    /// When [`ServerLogin::check_time`] first saw the login that is in progress.
    waiting_since_ms: Option<i64>,
}

impl ServerLogin {
    /// The login of a connection that has just been accepted.
    pub fn new(settings: Arc<LoginSettings>) -> ServerLogin {
        ServerLogin {
            settings,
            state: LoginState::Connected(0),
            session: None,
            waiting_since_ms: None,
        }
    }

    /// The settings of the connection's listener.
    pub fn settings(&self) -> &LoginSettings {
        &self.settings
    }

    /// Whether the client has logged in, and is not re-authenticating.
    pub fn is_complete(&self) -> bool {
        matches!(self.state, LoginState::LoggedIn)
    }

    /// The client's name, if it has logged in as a SCRAM user.
    pub fn scram_user(&self) -> Option<&str> {
        let SaslSession { mechanism, principal, .. } = self.session.as_ref()?;
        (matches!(mechanism, SaslMechanism::Scram(_)) && !principal.is_token)
            .then_some(&*principal.name)
    }

    /// The size limit for the next frame in bytes, until the login is complete.
    pub fn frame_bytes_max(&self) -> Option<u32> {
        (!self.is_complete()).then_some(self.settings.frame_bytes_max)
    }

    /// Whether `frame`, without its size, goes to its API's handler. Call [`ServerLogin::served`]
    /// when the handler has taken it.
    pub fn admits(&self, now_ms: i64, frame: &[u8]) -> bool {
        let key = header::parse_prefix(frame).ok().map(|prefix| prefix.key);
        match (&self.state, &self.session) {
            (LoginState::Connected(_), _) => key == Some(api_versions::API.key),
            (LoginState::LoggedIn, Some(SaslSession { ends_ms: None, .. })) => true,
            (
                LoginState::LoggedIn,
                Some(SaslSession { ends_ms: Some(ends_ms), renewable_from_ms, .. }),
            ) => {
                let renews = key == Some(sasl_handshake::API.key) && now_ms >= *renewable_from_ms;
                now_ms < *ends_ms && !renews
            }
            _ => false,
        }
    }

    /// Notes that an admitted frame has been handled. A client may repeat ApiVersions only if its
    /// version was not served, and only a few times.
    pub fn served(&mut self, frame: &[u8]) {
        let LoginState::Connected(requests) = &mut self.state else { return };
        *requests += 1;
        if *requests == VERSION_REQUESTS_MAX
            || header::parse_prefix(frame).is_ok_and(|it| api_versions::API.serves(it.version))
        {
            self.state = LoginState::KnowsVersions;
        }
    }

    /// Handles a frame, without its size, that [`ServerLogin::admits`] has not admitted.
    pub fn advance(&mut self, context: &mut LoginContext<'_>, frame: &[u8]) -> LoginOutcome {
        let prefix = header::parse_prefix(frame).ok();
        let is_handshake = prefix.is_some_and(|it| it.key == sasl_handshake::API.key);
        match (std::mem::replace(&mut self.state, LoginState::Ended), &self.session) {
            (LoginState::Ended, _) => LoginOutcome { closes: true, ..LoginOutcome::default() },
            (LoginState::Exchanging { mechanism, are_bare: true, expected }, _) => {
                self.exchange(context, mechanism, expected, None, frame)
            }
            (LoginState::Exchanging { mechanism, expected, .. }, _) => {
                match read::<SaslAuthenticateRequest>(&sasl_authenticate::API, frame) {
                    Some(request) => {
                        self.exchange(context, mechanism, expected, prefix, &request.auth_bytes)
                    }
                    None => self.fail(
                        prefix.map(illegal_state).unwrap_or_default(),
                        format!("expected SaslAuthenticate, found {}", describe(prefix)),
                    ),
                }
            }
            (LoginState::LoggedIn, Some(session))
                if !is_handshake || context.now_ms < session.renewable_from_ms =>
            {
                let event = Some(LoginEvent::SessionExpired(session.principal.clone()));
                LoginOutcome { response: Vec::new(), closes: true, event }
            }
            _ => match prefix.zip(read(&sasl_handshake::API, frame)) {
                Some((prefix, request)) => self.handshake(prefix, &request),
                None => {
                    let why = format!(
                        "expected SaslHandshake, found {}. Check the client's security.protocol",
                        describe(prefix)
                    );
                    self.fail(Vec::new(), why)
                }
            },
        }
    }

    /// Returns a failure if the login takes too long. The caller then closes the connection at
    /// once. Call this about once a second while the connection's input is being read.
    pub fn check_time(&mut self, now_ms: i64) -> Option<LoginEvent> {
        if matches!(self.state, LoginState::LoggedIn | LoginState::Ended) {
            return None;
        }
        let limit_ms = self.settings.login_ms_max;
        if now_ms - *self.waiting_since_ms.get_or_insert(now_ms) < limit_ms {
            return None;
        }
        self.state = LoginState::Ended;
        Some(self.failure(format!("the client has not logged in within {limit_ms} ms")))
    }

    fn handshake(&mut self, prefix: RequestPrefix, request: &SaslHandshakeRequest) -> LoginOutcome {
        let offered = &self.settings.mechanisms;
        let response = |error_code| {
            let mechanisms = offered.iter().map(SaslMechanism::to_string).collect();
            respond(&sasl_handshake::API, prefix, &SaslHandshakeResponse { error_code, mechanisms })
        };
        let Some(mechanism) =
            SaslMechanism::named(&request.mechanism).filter(|it| offered.contains(it))
        else {
            let requested = exchange::quoted(&request.mechanism);
            let why = format!("the mechanism {requested} is not in sasl.enabled.mechanisms");
            return self.fail(response(ErrorCode::UnsupportedSaslMechanism), why);
        };
        let are_bare = prefix.version == 0;
        let expected = ExpectedSaslMessage::First;
        self.state = LoginState::Exchanging { mechanism, are_bare, expected };
        LoginOutcome { response: response(ErrorCode::None), ..LoginOutcome::default() }
    }

    /// Handles one message of the mechanism. `request` is `None` if the message is bare.
    fn exchange(
        &mut self,
        context: &mut LoginContext<'_>,
        mechanism: SaslMechanism,
        expected: ExpectedSaslMessage,
        request: Option<RequestPrefix>,
        message: &[u8],
    ) -> LoginOutcome {
        let encode = |auth_bytes: Vec<u8>, session_lifetime_ms| match request {
            None => framed(|out| out.extend(auth_bytes)),
            Some(prefix) => {
                let empty = SaslAuthenticateResponse::default();
                let response =
                    SaslAuthenticateResponse { auth_bytes, session_lifetime_ms, ..empty };
                respond(&sasl_authenticate::API, prefix, &response)
            }
        };
        let refuse = |text| request.map(|it| authentication_failed(it, text)).unwrap_or_default();
        let credentials = &self.settings.credentials;
        let progress = match (mechanism, expected) {
            _ if self.session.as_ref().is_some_and(|it| it.mechanism != mechanism) => {
                Err(LoginRefusal::public("A re-authentication cannot change the SASL mechanism"))
            }
            (_, ExpectedSaslMessage::Confirmation) => {
                return LoginOutcome {
                    response: refuse(bearer::REFUSAL.into()),
                    closes: true,
                    event: None,
                };
            }
            (_, ExpectedSaslMessage::ScramProof(challenge)) => challenge.check(context, message),
            (SaslMechanism::Plain, ExpectedSaslMessage::First) => {
                plain::check(credentials, message)
            }
            (SaslMechanism::Scram(hash), ExpectedSaslMessage::First) => {
                scram::begin(credentials, context, hash, message).map(|(challenge, bytes)| {
                    let are_bare = request.is_none();
                    let expected = ExpectedSaslMessage::ScramProof(challenge);
                    self.state = LoginState::Exchanging { mechanism, are_bare, expected };
                    SaslProgress::Challenge(bytes)
                })
            }
            (SaslMechanism::OAuthBearer, ExpectedSaslMessage::First) => {
                bearer::check(credentials, context.wall_time, message)
            }
        };
        let refusal = match progress {
            Ok(SaslProgress::Challenge(bytes)) => {
                return LoginOutcome { response: encode(bytes, 0), ..LoginOutcome::default() };
            }
            Ok(SaslProgress::TokenRefused(why)) => {
                let are_bare = request.is_none();
                let expected = ExpectedSaslMessage::Confirmation;
                self.state = LoginState::Exchanging { mechanism, are_bare, expected };
                let event = Some(self.failure(format!("{mechanism}: {why}")));
                return LoginOutcome {
                    response: encode(bearer::REFUSAL.into(), 0),
                    closes: false,
                    event,
                };
            }
            Ok(SaslProgress::Done(identity, bytes)) => {
                match self.begin(context, mechanism, identity) {
                    Ok((event, lifetime_ms)) => {
                        let response = encode(bytes, lifetime_ms);
                        return LoginOutcome { response, closes: false, event: Some(event) };
                    }
                    Err(refusal) => refusal,
                }
            }
            Err(refusal) => refusal,
        };
        self.fail(refuse(refusal.for_client), format!("{mechanism}: {}", refusal.for_log))
    }

    /// Begins a session. Also returns its lifetime in milliseconds, which is 0 if it has no end.
    fn begin(
        &mut self,
        context: &LoginContext<'_>,
        mechanism: SaslMechanism,
        AuthenticatedIdentity { principal, expires_ms }: AuthenticatedIdentity,
    ) -> Result<(LoginEvent, i64), LoginRefusal> {
        let (event, renewable_from_ms) = match &self.session {
            None => (LoginEvent::LoggedIn(principal.clone()), context.now_ms),
            Some(session) if session.principal == principal => {
                (LoginEvent::Renewed, context.now_ms + REAUTHENTICATION_INTERVAL_MS_MIN)
            }
            Some(_) => {
                return Err(LoginRefusal::public(
                    "A re-authentication cannot change the principal",
                ));
            }
        };
        let of_token =
            expires_ms.map(|at_ms| at_ms.saturating_sub(context.wall_time.millis()).max(1));
        let configured = self.settings.lifetimes_ms.get(&mechanism).copied();
        let lifetime_ms = of_token.into_iter().chain(configured).min();
        let ends_ms = lifetime_ms.map(|it| context.now_ms.saturating_add(it));
        // A session that is shorter than the interval must still be renewable before it ends.
        let halfway_ms = lifetime_ms.map_or(i64::MAX, |it| context.now_ms.saturating_add(it / 2));
        let renewable_from_ms = renewable_from_ms.min(halfway_ms);
        self.session = Some(SaslSession { mechanism, principal, ends_ms, renewable_from_ms });
        self.state = LoginState::LoggedIn;
        self.waiting_since_ms = None;
        Ok((event, lifetime_ms.unwrap_or(0)))
    }

    fn failure(&self, why: String) -> LoginEvent {
        if self.session.is_some() {
            LoginEvent::RenewalFailed(why)
        } else {
            LoginEvent::Failed(why)
        }
    }

    fn fail(&self, response: Vec<u8>, why: String) -> LoginOutcome {
        LoginOutcome { response, closes: true, event: Some(self.failure(why)) }
    }
}

/// Decodes `frame` if it is a well-formed request of `api`.
fn read<Q: Message>(api: &Api, frame: &[u8]) -> Option<Q> {
    header::parse_prefix(frame).ok().filter(|it| it.key == api.key && api.serves(it.version))?;
    let (header, body) = RequestHeader::parse(api, frame).ok()?;
    Q::read(header.version, body).ok()
}

/// Names an unexpected frame in a log line.
fn describe(prefix: Option<RequestPrefix>) -> String {
    match prefix.and_then(|it| Some((api::find(it.key)?.name, it.version))) {
        Some((name, version)) => format!("{name} v{version}"),
        None => "bytes that are not a request".into(),
    }
}

fn framed(write: impl FnOnce(&mut Vec<u8>)) -> Vec<u8> {
    let mut out = Vec::new();
    let start = frame::begin(&mut out);
    write(&mut out);
    frame::end(&mut out, start, 0);
    out
}

fn respond(api: &Api, to: RequestPrefix, response: &impl Message) -> Vec<u8> {
    let (header, length) = header::response_header_bytes(api, to.version, to.correlation_id);
    framed(|out| {
        out.extend(&header[..length]);
        response.write(to.version, out);
    })
}

fn authentication_failed(to: RequestPrefix, message: String) -> Vec<u8> {
    let response = SaslAuthenticateResponse {
        error_code: ErrorCode::SaslAuthenticationFailed,
        error_message: Some(message),
        ..Default::default()
    };
    respond(&sasl_authenticate::API, to, &response)
}

/// The response to a request that interrupts a login. Only the requests that belong to a login get
/// one, because the body of any other request would have to be decoded before the login.
fn illegal_state(to: RequestPrefix) -> Vec<u8> {
    let error_code = ErrorCode::IllegalSaslState;
    match api::find(to.key).filter(|api| api.serves(to.version)) {
        Some(api) if *api == sasl_handshake::API => {
            respond(api, to, &SaslHandshakeResponse { error_code, mechanisms: Vec::new() })
        }
        Some(api) if *api == api_versions::API => {
            respond(api, to, &ApiVersionsResponse { error_code, ..Default::default() })
        }
        _ => Vec::new(),
    }
}
