//! Finds out who has sent an HTTP request.
//!
//! Invariant: a client gets only a principal that it could also get at one of the Kafka listeners.

use std::collections::HashMap;
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use hyper::HeaderMap;
use hyper::header::AUTHORIZATION;
use ringlog_config::tls::ListenerTls;
use ringlog_config::{Config, HttpListen, Listener, ListenerId, random_uuid};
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
use ringlog_wire::sasl::scram::ScramHash;

use super::node::NodeContext;
use super::threads::{RequestOwner, ThreadPool};
use crate::attempts::{LoginAttempts, TOO_MANY_LOGINS, source};
use crate::certificates::Chain;
use crate::guard;
use crate::lock::lock;

/// How long a login is trusted without a new check, which takes milliseconds. A changed password
/// works for this much longer.
const TRUSTED: Duration = Duration::from_secs(10);
/// For this long, repeating the same wrong password does not count as another guess. Otherwise one
/// misconfigured application would lock out all others that log in as the same user.
const REFUSAL_KEPT: Duration = Duration::from_secs(60);
/// The most checks that are remembered. Each takes about 300 bytes.
const CHECKED_MAX: usize = 16 << 10;

const NO_LISTENER: &str = "The schema registry is closed, because it would be more open than the \
                           broker. It needs a listener for clients that is bound to the address of \
                           --http-listen, and has TLS only if --http-listen begins with https://.";
const NO_CERTIFICATE: &str = "The client certificate is missing or wrong. Connect with HTTPS and \
                              without a proxy, and show one that a Kafka listener accepts.";

/// A Kafka listener that the clients of the HTTP port could reach too.
struct ReachableListener {
    tls: Option<Arc<ListenerTls>>,
    login: Option<Arc<LoginSettings>>,
}

/// The listeners that count at an HTTP port that is bound to `ip`.
fn reachable(config: &Config, ip: IpAddr, is_encrypted: bool) -> Arc<[ReachableListener]> {
    let is_secured = |it: &Listener| it.protocol.has_sasl() || it.protocol.has_tls();
    // In a secured cluster, often only a firewall protects the listener between brokers.
    let has_private = config.listeners.len() > 1 && config.listeners.iter().any(is_secured);
    let mut found = Vec::new();
    for (id, listener) in (0..).map(ListenerId).zip(&config.listeners) {
        let bound = listener.address.ip().to_canonical();
        let is_reachable = ip.is_loopback()
            || ip == bound
            || bound.is_unspecified() && (bound.is_ipv6() || ip.is_ipv4());
        let is_private = has_private && listener.name == config.cluster.listener;
        let tls = config.tls.of(&listener.name).cloned();
        if is_reachable && !is_private && (is_encrypted || tls.is_none()) {
            found.push(ReachableListener { tls, login: config.logins.of(id).cloned() });
        }
    }
    found.into()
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
    source: IpAddr,
    /// Where the header is tried. A login at one listener says nothing about another.
    listeners: Vec<String>,
    digest: Vec<u8>,
}

/// The result of checking credentials.
pub(super) struct CheckedCredentials {
    /// Absent if the credentials are wrong.
    pub principal: Option<Principal>,
    until: Instant,
}

pub(super) struct RegistryLogins {
    node: Arc<NodeContext>,
    direct: Arc<[ReachableListener]>,
    /// For requests through a proxy, which may come from anywhere.
    proxied: Arc<[ReachableListener]>,
    threads: ThreadPool,
    checked: Mutex<HashMap<PresentedCredentials, CheckedCredentials>>,
    attempts: Mutex<LoginAttempts>,
    lines: Mutex<LogLimiter>,
}

impl RegistryLogins {
    pub fn new(node: Arc<NodeContext>, listen: HttpListen) -> io::Result<RegistryLogins> {
        let ip = listen.address.ip().to_canonical();
        let is_encrypted = listen.has_tls || ip.is_loopback();
        let proxy_ip = if ip.is_loopback() { Ipv4Addr::UNSPECIFIED.into() } else { ip };
        Ok(RegistryLogins {
            direct: reachable(&node.config, ip, is_encrypted),
            proxied: reachable(&node.config, proxy_ip, is_encrypted),
            node,
            threads: ThreadPool::new("registry-login", 2)?,
            checked: Mutex::default(),
            attempts: Mutex::default(),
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
            return Err(Error::new(RegistryErrorCode::Forbidden, NO_LISTENER));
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
    ) -> Result<Principal, Error> {
        let offer = self.offer(headers, peer, chain).await?;
        let header = match headers.get(AUTHORIZATION) {
            Some(header) if !offer.logins.is_empty() => header.to_str().unwrap_or_default(),
            _ => return offer.without_login(),
        };
        let digest = ScramHash::Sha256.digest(header.as_bytes());
        let listeners = offer.logins.iter().map(|it| it.listener.to_string()).collect();
        let user = basic_login(header).map_or_else(|| header.to_owned(), |(user, _)| user);
        let claim = PresentedCredentials { source: source(peer), listeners, digest };
        if let Some(principal) = self.trusted(&claim, &user)? {
            return Ok(principal);
        }
        // An address has one check at a time, so clients that start together need only the first.
        let _share = self.threads.share(RequestOwner::Address(claim.source)).await;
        if let Some(principal) = self.trusted(&claim, &user)? {
            return Ok(principal);
        }
        let image = self.node.image()?;
        let is_guess = !lock(&self.checked).contains_key(&claim);
        if is_guess && !lock(&self.attempts).try_begin(peer, &user, (self.node.clocks.now)()) {
            return Err(Error::new(RegistryErrorCode::TooManyLogins, TOO_MANY_LOGINS));
        }
        let node = self.node.clone();
        let logins = offer.logins;
        let header = header.to_owned();
        let checked = self.threads.run(move || Ok(check(&node, &image, &logins, &header))).await?;
        let principal = checked.principal.clone();
        if is_guess && principal.is_some() {
            lock(&self.attempts).succeeded(peer, &user);
        }
        self.record(claim, checked, peer);
        principal.ok_or_else(unauthorized)
    }

    fn trusted(
        &self,
        claim: &PresentedCredentials,
        user: &str,
    ) -> Result<Option<Principal>, Error> {
        // This comes first, or the remembered logins would tell which further guess is right.
        if lock(&self.attempts).are_used_up(claim.source, user) {
            return Err(Error::new(RegistryErrorCode::TooManyLogins, TOO_MANY_LOGINS));
        }
        let now = (self.node.clocks.now)();
        let checked = lock(&self.checked);
        Ok(checked.get(claim).filter(|it| now < it.until).and_then(|it| it.principal.clone()))
    }

    fn record(&self, claim: PresentedCredentials, checked: CheckedCredentials, peer: IpAddr) {
        let event = match &checked.principal {
            Some(principal) => LoginEvent::LoggedIn(principal.clone()),
            None => LoginEvent::Failed("no enabled mechanism accepts the credentials".into()),
        };
        record_login(&event, "schema registry", peer, &self.node.status, &mut lock(&self.lines));
        let mut all = lock(&self.checked);
        if all.len() < CHECKED_MAX {
            all.insert(claim, checked);
        }
    }

    /// Forgets old logins and failures.
    pub fn expire(&self) {
        let now = (self.node.clocks.now)();
        lock(&self.checked).retain(|_, it| now < it.until);
        lock(&self.attempts).expire(now);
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
) -> CheckedCredentials {
    let accepted = logins.iter().find_map(|settings| {
        let mut candidates = settings.mechanisms.iter().filter_map(|it| credentials(header, *it));
        candidates.find_map(|it| log_in(node, image, settings, &Arc::new(it)))
    });
    accepted.unwrap_or(CheckedCredentials {
        principal: None,
        until: (node.clocks.now)() + REFUSAL_KEPT,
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
            return Some(CheckedCredentials { principal: Some(principal), until });
        }
    }
    None
}
