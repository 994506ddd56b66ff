//! Finds out who has sent an HTTP request.
//!
//! As at the Kafka port, a failure is answered after `connection.failed.authentication.delay.ms`.
//! [`super::attempts`] uses that delay to bound the guesses at a password.
//!
//! Invariants: a client gets only a principal that it could also get at one of the Kafka listeners.
//! A right login may have to wait, and is never refused.

use std::collections::HashMap;
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use ringlog_config::tls::ListenerTls;
use ringlog_config::{Config, ListenerId, REGISTRY_CLOSED, random_uuid};
use ringlog_ids::WallTime;
use ringlog_metadata::MetadataImage;
use ringlog_metadata::access::Principal;
use ringlog_metadata::access::login::{LoginContext, LoginEvent, LoginSettings, ServerLogin};
use ringlog_metadata::access::tokens::TokenKeys;
use ringlog_metrics::limiter::LogLimiter;
use ringlog_metrics::login_events::record_login;
use ringlog_registry::{Error, RegistryErrorCode};
use ringlog_wire::client::encode_request;
use ringlog_wire::frame::SIZE_BYTES;
use ringlog_wire::header::parse_response;
use ringlog_wire::sasl::SaslMechanism;
use ringlog_wire::sasl::login::{self as client, SaslCredentials, VERSION};

use super::attempts::{ConnectionLogin, LoginAttempt, LoginAttempts, LoginClaim};
use super::node::NodeContext;
use super::threads::{RequestOwner, ThreadPool};
use crate::certificates::Chain;
use crate::guard::{self, source};
use crate::lock::lock;

/// How long a login is trusted without a new check, which takes milliseconds. A changed password
/// works for this much longer.
const TRUSTED: Duration = Duration::from_secs(10);
/// The most checks that are remembered. Each takes about 300 bytes.
const CHECKED_MAX: usize = 16 << 10;

/// What the log calls the registry in place of a listener's name.
const REGISTRY: &str = "schema registry";
const NO_CERTIFICATE: &str = "The client certificate is missing or wrong. Connect with HTTPS and \
                              without a proxy, and show one that a Kafka listener accepts.";

/// A Kafka listener that the clients of the HTTP port could reach too.
struct ReachableListener {
    tls: Option<Arc<ListenerTls>>,
    login: Option<Arc<LoginSettings>>,
}

fn reachable(config: &Config, listeners: &[ListenerId]) -> Arc<[ReachableListener]> {
    let describe = |&id: &ListenerId| ReachableListener {
        tls: config.tls.of(&config.listener(id).name).cloned(),
        login: config.logins.of(id).cloned(),
    };
    listeners.iter().map(describe).collect()
}

/// What the Kafka listeners offer to one client.
#[derive(Default)]
struct OfferedMechanisms {
    is_anonymous: bool,
    /// The principal that the client's certificate gives without a login.
    certified: Option<Principal>,
    logins: Vec<Arc<LoginSettings>>,
}

impl OfferedMechanisms {
    /// A certificate that a listener refuses counts as none there, as the client could omit it.
    fn new(listeners: &[ReachableListener], chain: &Chain) -> OfferedMechanisms {
        let mut offer = OfferedMechanisms::default();
        for ReachableListener { tls, login } in listeners {
            if let Some(tls) = tls {
                let material = tls.state().material;
                match material.accepted_subject(chain).map(|it| tls.principal(Some(&it))) {
                    Some(Ok(principal)) => offer.certified = offer.certified.or(principal),
                    _ if material.requires_certificates() => continue,
                    _ => {}
                }
            }
            match login {
                Some(settings) => offer.logins.push(settings.clone()),
                None => offer.is_anonymous = offer.certified.is_none(),
            }
        }
        offer
    }

    /// The principal of a client that does not log in.
    fn without_login(self) -> Result<Principal, Error> {
        match self.certified {
            Some(principal) => Ok(principal),
            None if self.is_anonymous => Ok(Principal::ANONYMOUS),
            None if self.logins.is_empty() => {
                Err(Error::new(RegistryErrorCode::Forbidden, NO_CERTIFICATE))
            }
            None => Err(unauthorized()),
        }
    }
}

/// An `Authorization` header from one address.
#[derive(PartialEq, Eq, Hash)]
struct PresentedCredentials {
    claim: LoginClaim,
    /// Where the header is tried. A login at one listener says nothing about another.
    listeners: Vec<String>,
}

/// A login that has succeeded.
#[derive(Clone)]
pub(super) struct CheckedCredentials {
    pub principal: Principal,
    until: Instant,
}

/// A login to the console.
pub(crate) struct ConsoleLogin<'a> {
    pub peer: IpAddr,
    pub headers: &'a HeaderMap,
    pub connection: &'a ConnectionLogin,
    /// The name that the user claims.
    pub user: &'a str,
    /// The password or the token.
    pub password: &'a str,
    pub credentials: Arc<SaslCredentials>,
}

pub(crate) struct HttpLogins {
    node: Arc<NodeContext>,
    direct: Arc<[ReachableListener]>,
    /// For requests through a proxy, which may come from anywhere.
    proxied: Arc<[ReachableListener]>,
    threads: ThreadPool,
    checked: Mutex<HashMap<PresentedCredentials, CheckedCredentials>>,
    attempts: LoginAttempts,
    lines: Mutex<LogLimiter>,
}

impl HttpLogins {
    pub(super) fn new(node: Arc<NodeContext>) -> io::Result<HttpLogins> {
        let listeners = &node.config.console.registry_listeners;
        Ok(HttpLogins {
            direct: reachable(&node.config, &listeners.direct),
            proxied: reachable(&node.config, &listeners.proxied),
            node,
            threads: ThreadPool::new("registry-login", 2)?,
            checked: Mutex::default(),
            attempts: LoginAttempts::default(),
            lines: Mutex::default(),
        })
    }

    pub fn tls_listeners(&self) -> impl Iterator<Item = &ListenerTls> {
        self.direct.iter().filter_map(|it| it.tls.as_deref())
    }

    async fn offer(
        &self,
        headers: &HeaderMap,
        peer: IpAddr,
        chain: Chain,
    ) -> Result<OfferedMechanisms, Error> {
        let is_proxied = guard::is_proxied(headers);
        let listeners = if is_proxied { &self.proxied } else { &self.direct }.clone();
        if listeners.is_empty() {
            return Err(Error::new(RegistryErrorCode::Forbidden, REGISTRY_CLOSED));
        }
        // A proxy's certificate says nothing about its clients.
        if is_proxied || chain.is_empty() {
            return Ok(OfferedMechanisms::new(&listeners, &Chain::default()));
        }
        let _share = self.threads.share(RequestOwner::Address(source(peer))).await;
        self.threads.run(move || Ok(OfferedMechanisms::new(&listeners, &chain))).await
    }

    /// The principal of the client at `peer` that has sent these headers and certificates.
    pub async fn principal(
        &self,
        headers: &HeaderMap,
        peer: IpAddr,
        chain: Chain,
        connection: ConnectionLogin,
    ) -> Result<Principal, Error> {
        let offer = self.offer(headers, peer, chain).await?;
        let header = match headers.get(AUTHORIZATION) {
            Some(header) if !offer.logins.is_empty() => header.to_str().unwrap_or_default(),
            _ => return offer.without_login(),
        };
        // A token names no user that could be guessed at, so it stands for itself.
        let user = basic_login(header).map_or_else(|| header.to_owned(), |(user, _)| user);
        let claim = LoginClaim::new(peer, &user, header);
        let listeners = offer.logins.iter().map(|it| it.listener.to_string()).collect();
        let presented = PresentedCredentials { claim: claim.clone(), listeners };
        // This comes first, or the remembered logins would tell at once which guess is right.
        let attempt = self.attempts.begin(claim, headers, &connection, &offer.logins[0]).await;
        let principal = self.verify(presented, offer.logins, header.to_owned(), peer).await?;
        self.end_attempt(attempt, principal, REGISTRY, peer).await.ok_or_else(unauthorized)
    }

    /// The principal that an `Authorization` header gives, unless it is wrong.
    async fn verify(
        &self,
        presented: PresentedCredentials,
        logins: Vec<Arc<LoginSettings>>,
        header: String,
        peer: IpAddr,
    ) -> Result<Option<Principal>, Error> {
        if let Some(principal) = self.trusted(&presented) {
            return Ok(Some(principal));
        }
        // An address has one check at a time, so clients that start together need only the first.
        let _share = self.threads.share(RequestOwner::Address(source(peer))).await;
        if let Some(principal) = self.trusted(&presented) {
            return Ok(Some(principal));
        }
        let image = self.node.image()?;
        let node = self.node.clone();
        let checked = self.threads.run(move || Ok(check(&node, &image, &logins, &header))).await?;
        let Some(checked) = checked else { return Ok(None) };
        self.record(&LoginEvent::LoggedIn(checked.principal.clone()), REGISTRY, peer);
        let mut all = lock(&self.checked);
        if all.len() < CHECKED_MAX {
            all.insert(presented, checked.clone());
        }
        Ok(Some(checked.principal))
    }

    /// The principal that `listener` gives to the `user` who logs in to the console with this
    /// `request`, or `None` if it does not accept the credentials.
    pub async fn console_principal(
        &self,
        listener: ListenerId,
        request: ConsoleLogin<'_>,
    ) -> Result<Option<Principal>, Error> {
        let ConsoleLogin { peer, headers, connection, user, password, credentials } = request;
        let Some(settings) = self.node.config.logins.of(listener).cloned() else {
            return Ok(None);
        };
        let claim = LoginClaim::new(peer, user, password);
        let attempt = self.attempts.begin(claim, headers, connection, &settings).await;
        let share = self.threads.share(RequestOwner::Address(source(peer))).await;
        let image = self.node.image()?;
        let node = self.node.clone();
        let checked =
            self.threads.run(move || Ok(log_in(&node, &image, &settings, &credentials))).await?;
        drop(share);
        let principal = checked.map(|checked| checked.principal);
        Ok(self.end_attempt(attempt, principal, "console", peer).await)
    }

    fn trusted(&self, presented: &PresentedCredentials) -> Option<Principal> {
        let now = (self.node.clocks.now)();
        let checked = lock(&self.checked);
        checked.get(presented).filter(|it| now < it.until).map(|it| it.principal.clone())
    }

    /// Passes the `outcome` of an attempt on. A failure is reported, and held back for its delay.
    async fn end_attempt(
        &self,
        attempt: LoginAttempt<'_>,
        outcome: Option<Principal>,
        service: &str,
        peer: IpAddr,
    ) -> Option<Principal> {
        if outcome.is_some() {
            attempt.succeed();
        } else {
            let event = LoginEvent::Failed("no enabled mechanism accepts the credentials".into());
            self.record(&event, service, peer);
            self.node.status.lock().http_login_failures.add((self.node.clocks.now)(), peer);
            attempt.fail().await;
        }
        outcome
    }

    fn record(&self, event: &LoginEvent, service: &str, peer: IpAddr) {
        record_login(event, service, peer, &self.node.status, &mut lock(&self.lines));
    }

    /// Forgets old logins.
    pub fn expire(&self) {
        let now = (self.node.clocks.now)();
        lock(&self.checked).retain(|_, it| now < it.until);
        lock(&self.lines).report();
    }
}

pub(super) fn unauthorized() -> Error {
    let why = "The login is missing or wrong. Send the name and the password of a Kafka user \
               (Basic), or an OAuth token (Bearer).";
    Error::new(RegistryErrorCode::Unauthorized, why)
}

/// Tries an `Authorization` header with each mechanism of each listener.
fn check(
    node: &NodeContext,
    image: &MetadataImage,
    logins: &[Arc<LoginSettings>],
    header: &str,
) -> Option<CheckedCredentials> {
    logins.iter().find_map(|settings| {
        let mut candidates = settings.mechanisms.iter().filter_map(|it| credentials(header, *it));
        candidates.find_map(|it| log_in(node, image, settings, &Arc::new(it)))
    })
}

/// The credentials in an `Authorization` header, if its scheme suits `mechanism`.
fn credentials(header: &str, mechanism: SaslMechanism) -> Option<SaslCredentials> {
    Some(match mechanism {
        SaslMechanism::OAuthBearer => SaslCredentials::of_token(value_of(header, "Bearer")?.into()),
        SaslMechanism::Plain | SaslMechanism::Scram(_) => {
            let (user, password) = basic_login(header)?;
            SaslCredentials::of_password(mechanism, &user, password.into())
        }
    })
}

/// The user and the password in an `Authorization` header.
fn basic_login(header: &str) -> Option<(String, String)> {
    let text = String::from_utf8(STANDARD.decode(value_of(header, "Basic")?).ok()?).ok()?;
    text.split_once(':').map(|(user, password)| (user.into(), password.into()))
}

fn value_of<'a>(header: &'a str, scheme: &str) -> Option<&'a str> {
    let (given, value) = header.split_once(' ')?;
    given.eq_ignore_ascii_case(scheme).then_some(value.trim())
}

/// Runs both sides of a listener's SASL login in memory. Returns `None` if the login fails.
pub(super) fn log_in(
    node: &NodeContext,
    image: &MetadataImage,
    settings: &Arc<LoginSettings>,
    credentials: &Arc<SaslCredentials>,
) -> Option<CheckedCredentials> {
    let begun = (node.clocks.now)();
    let mut context = LoginContext {
        now_ms: 0,
        wall_time: WallTime::from_millis((node.clocks.wall_ms)()),
        security: &image.security,
        cluster_id: &image.cluster_id,
        token_keys: &mut TokenKeys::default(),
        random: random_uuid,
    };
    let mut server = ServerLogin::new(settings.clone());
    // Nobody sees this exchange, so the client's nonce need not be random.
    let (mut client, mut step) = client::ClientLogin::begin(credentials, client::Nonce::default());
    while let client::ClientLoginStep::Call(api, body) = step {
        let request = encode_request(api, VERSION, 0, None, |out| out.extend(body));
        let outcome = server.advance(&mut context, &request[SIZE_BYTES..]);
        let (_, response) =
            parse_response(api, VERSION, outcome.response.get(SIZE_BYTES..)?).ok()?;
        step = client.advance(response).ok()?;
        if let client::ClientLoginStep::Done(lifetime) = &step
            && let Some(LoginEvent::LoggedIn(principal)) = outcome.event
        {
            let until = begun + lifetime.unwrap_or(TRUSTED).min(TRUSTED);
            return Some(CheckedCredentials { principal, until });
        }
    }
    None
}
