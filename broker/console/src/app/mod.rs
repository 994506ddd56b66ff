//! The web console: the files in `broker/console/web`, and the JSON API under `/api/` that they
//! use. `broker/docs/starting/console.md` describes it for operators.
//!
//! A request to the API passes the [`guard`], finds its user among the [`sessions`], and then runs
//! one of the [`operations`] as a Kafka client of this cluster ([`clients`]).
//!
//! Invariants:
//! - The console has no rights of its own. It never uses the node's credentials or certificate, and
//!   shows the node's own figures only to a user whom the cluster lets describe it.
//! - A GET request changes nothing.
//! - Every answer of an operation names its gaps, in the header [`GAPS`].

mod assets;
mod clients;
mod history;
mod messages;
mod operations;
mod problem;
mod sessions;

use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use hyper::body::{Bytes, Incoming};
use hyper::header::{COOKIE, HeaderValue, SET_COOKIE};
use hyper::{HeaderMap, Method, Request, StatusCode};
use ringlog_client::{Error, ErrorKind, GapKind, Gaps, NO_CONTROLLER};
use ringlog_config::{Config, ConsoleAccess, ConsoleConfig, HttpListen};
use ringlog_metadata::access::Principal;
use ringlog_metrics::ShardQuery;
use ringlog_metrics::clocks::Clocks;
use ringlog_metrics::limiter::LogLimiter;
use ringlog_metrics::status::SharedStatus;
use ringlog_shard::ShardSender;
use ringlog_shard::panics::contain;
use ringlog_wire::sasl::{SaslMechanism, Secret};
use serde_json::{Value, json};
use tokio::sync::Semaphore;
use tokio::task::spawn_blocking;

use self::clients::{AdminClientPool, RefreshLimiter};
use self::history::MetricsSampler;
use self::operations::{ConsoleCall, NodeInfo};
use self::problem::{ConsoleError, parse};
use self::sessions::{ConsoleSessions, ConsoleUser, LoginForm, RunningRequests};
use crate::audience::Audience;
use crate::body::read_body;
use crate::lock::lock;
use crate::registry::{ConnectionLogin, ConsoleLogin};
use crate::response::{HttpResponse, JSON, build_response};
use crate::shards::{MonitoringEndpoint, MonitoringEndpoints};
use crate::{guard, registry, response};

/// The most threads that wait for Kafka responses.
pub(super) const THREADS_MAX: usize = 4;
/// The most users who connect to the cluster at a time, so that logins do not take all threads.
const LOGINS_MAX: usize = 2;
/// The largest body of a login, in bytes. Tokens have a few kilobytes.
const LOGIN_BYTES_MAX: usize = 32 << 10;
/// The largest body of another request, in bytes. It holds a message of Kafka's default limit.
const BODY_BYTES_MAX: usize = 2 << 20;
/// How often the shards are sampled, and old sessions and connections are ended.
const TICK: Duration = Duration::from_secs(5);

/// The header that says what an answer lacks, with one parameter `gap` for each sentence. It is in
/// the form of a URL's query.
const GAPS: &str = "x-ringlog-gaps";

const HAS_PROXY: &str = "This request has come through a proxy, so other machines may reach the \
                         console. Choose who may use it with --console login or --console open.";
const HAS_HOSTS: &str = "Some ACLs name a host, and they would apply to this broker's address in \
                         place of the browser's. To accept that, start the broker with --console \
                         login (RINGLOG_CONSOLE=login).";

pub(super) struct Console {
    config: ConsoleConfig,
    mechanisms: Vec<SaslMechanism>,
    /// Browsers do not keep cookies apart by port, so the name has the node's id and port.
    cookie_name: String,
    has_tls: bool,
    has_authorizer: bool,
    clocks: Clocks,
    node: NodeInfo,
    endpoints: MonitoringEndpoints,
    registry: Arc<registry::RegistryService>,
    /// The last answer of `/health`, which all tabs share for one [`TICK`].
    health: Mutex<Option<(Instant, Bytes)>>,
    /// Absent if the console is closed.
    clients: Option<AdminClientPool>,
    sessions: Mutex<ConsoleSessions>,
    limiter: RefreshLimiter,
    requests: Mutex<RunningRequests>,
    /// Limits the lines about refusals in one [`TICK`].
    refusal_lines: Mutex<LogLimiter>,
    logins: Arc<Semaphore>,
}

impl Console {
    /// Creates the console, and starts its upkeep on the current runtime.
    pub(super) fn start(
        config: &Config,
        listen: HttpListen,
        clocks: Clocks,
        status: &Arc<SharedStatus>,
        endpoints: &MonitoringEndpoints,
        registry: &Arc<registry::RegistryService>,
        remote: Arc<OnceLock<ShardSender<ShardQuery>>>,
    ) -> Arc<Console> {
        let listener = match config.console.access {
            ConsoleAccess::Open(listener) | ConsoleAccess::Login(listener) => Some(listener),
            ConsoleAccess::Closed(_) | ConsoleAccess::Off => None,
        };
        let logins = listener.and_then(|listener| config.logins.of(listener));
        let console = Arc::new(Console {
            config: config.console.clone(),
            mechanisms: logins.map(|it| it.mechanisms.clone()).unwrap_or_default(),
            cookie_name: format!("ringlog_{}_{}", config.node_id, listen.address.port()),
            has_tls: listen.has_tls,
            has_authorizer: config.authorizer.is_some(),
            clocks,
            node: NodeInfo::new(config, clocks, status),
            endpoints: endpoints.clone(),
            registry: registry.clone(),
            health: Mutex::default(),
            clients: listener.map(|listener| AdminClientPool::new(config, listener, clocks)),
            sessions: Mutex::default(),
            limiter: RefreshLimiter::new(clocks),
            requests: Mutex::default(),
            refusal_lines: Mutex::default(),
            logins: Arc::new(Semaphore::new(LOGINS_MAX)),
        });
        if listener.is_some() {
            tokio::spawn(console.clone().upkeep(remote));
        }
        console
    }

    async fn upkeep(self: Arc<Self>, remote: Arc<OnceLock<ShardSender<ShardQuery>>>) {
        let mut sampler = MetricsSampler::default();
        loop {
            let Some(remote) = remote.get() else {
                tokio::time::sleep(TICK / 10).await;
                continue;
            };
            if let Some(sample) = sampler.sample(remote, self.clocks).await {
                lock(&self.node.history).push(sample);
            }
            self.change_sessions(|sessions, now| sessions.expire(now));
            self.clients.iter().for_each(AdminClientPool::close_old);
            lock(&self.refusal_lines).report();
            self.registry.logins.expire();
            tokio::time::sleep(TICK).await;
        }
    }

    /// Whether `path` belongs to the console.
    pub(super) fn serves(path: &str) -> bool {
        path.starts_with("/api/") || assets::find(path).is_some()
    }

    pub(super) async fn respond(
        self: &Arc<Self>,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> HttpResponse {
        if let Err(why) = guard::check_host(request.headers(), &self.config.hosts) {
            self.node.status.lock().console.refused += 1;
            return response::text(StatusCode::FORBIDDEN, why);
        }
        match assets::find(request.uri().path()) {
            Some((kind, bytes)) if request.method() == Method::GET => {
                build_response(StatusCode::OK, kind, bytes)
            }
            Some(_) => response::text(StatusCode::METHOD_NOT_ALLOWED, "Only GET is served here."),
            None => self.api(request, peer).await.unwrap_or_else(|problem| {
                self.node.status.lock().console.refused += u64::from(problem.is_rejected());
                problem.into()
            }),
        }
    }

    async fn api(
        self: &Arc<Self>,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> Result<HttpResponse, ConsoleError> {
        if !guard::is_from_console(request.headers()) {
            return Err(ConsoleError::other_site());
        }
        let is_post = request.method() == Method::POST;
        let name = request.uri().path().strip_prefix("/api/").unwrap_or_default();
        let access = self.access(request.headers());
        let user = self.user(access, request.headers());
        if user.as_ref().is_some_and(|user| user.principal.is_some()) {
            ConnectionLogin::of(&request).note_session();
        }
        match (name, is_post) {
            ("session", false) => Ok(self.describe_session(access, user.as_deref(), None)),
            ("login", true) => self.log_in(access, request, peer).await,
            ("logout", true) => {
                if let Some(user) = &user {
                    self.end_session(user);
                }
                Ok(self.with_cookie(self.describe_session(access, None, None), "; Max-Age=0"))
            }
            _ => {
                let operation = operations::find(request.method(), name)?;
                self.run(operation, user.ok_or_else(ConsoleError::needs_login)?, request, peer)
                    .await
            }
        }
    }

    /// Who may send a request with these headers now. `--console auto` closes the console where it
    /// would let users bypass a firewall or an ACL.
    fn access(&self, headers: &HeaderMap) -> ConsoleAccess {
        match self.config.access {
            access if !self.config.is_automatic => access,
            ConsoleAccess::Open(_) if guard::is_proxied(headers) => {
                ConsoleAccess::Closed(HAS_PROXY)
            }
            ConsoleAccess::Login(_) if self.has_acls_with_hosts() => {
                ConsoleAccess::Closed(HAS_HOSTS)
            }
            access => access,
        }
    }

    /// Whether the broker enforces an ACL that applies only to some client addresses.
    fn has_acls_with_hosts(&self) -> bool {
        let image = self.node.status.lock().image.clone();
        self.has_authorizer && image.is_some_and(|it| it.acls.has_hosts())
    }

    /// The user who has sent a request with these headers.
    fn user(&self, access: ConsoleAccess, headers: &HeaderMap) -> Option<Arc<ConsoleUser>> {
        match access {
            ConsoleAccess::Open(_) => return Some(Arc::default()),
            ConsoleAccess::Closed(_) | ConsoleAccess::Off => return None,
            ConsoleAccess::Login(_) => {}
        }
        let key = Secret::from(guard::session_key(headers)?);
        let lines = headers.get_all(COOKIE).iter().filter_map(|it| it.to_str().ok());
        let cookies = lines.flat_map(|it| it.split(';')).filter_map(|it| it.trim().split_once('='));
        let mut own = cookies.filter(|(name, _)| *name == self.cookie_name);
        lock(&self.sessions).find(own.next()?.1, (self.clocks.now)()).filter(|user| user.key == key)
    }

    /// Only the answer to a login has the session's `key`.
    fn describe_session(
        &self,
        access: ConsoleAccess,
        user: Option<&ConsoleUser>,
        key: Option<&str>,
    ) -> HttpResponse {
        let (mode, why) = match access {
            ConsoleAccess::Open(_) => ("open", None),
            ConsoleAccess::Closed(why) => ("closed", Some(why)),
            ConsoleAccess::Login(_) | ConsoleAccess::Off => ("login", None),
        };
        let session = json!({
            "mode": mode,
            "why": why,
            "user": user.map(|user| &user.name),
            "key": key,
            "mechanisms": self.mechanisms.iter().map(|it| it.name()).collect::<Vec<_>>(),
            "node_id": self.node.id,
            "version": env!("CARGO_PKG_VERSION"),
        });
        build_response(StatusCode::OK, JSON, session.to_string())
    }

    /// Sets the session's cookie. `value` may be followed by attributes.
    fn with_cookie(&self, mut response: HttpResponse, value: &str) -> HttpResponse {
        let secure = if self.has_tls { "; Secure" } else { "" };
        let cookie = format!("{}={value}; HttpOnly; SameSite=Strict{secure}", self.cookie_name);
        let cookie = HeaderValue::try_from(cookie).expect("a cookie has only letters and digits");
        response.headers_mut().insert(SET_COOKIE, cookie);
        response
    }

    fn change_sessions<T>(&self, change: impl FnOnce(&mut ConsoleSessions, Instant) -> T) -> T {
        let mut sessions = lock(&self.sessions);
        let result = change(&mut sessions, (self.clocks.now)());
        self.node.status.lock().console.sessions = sessions.count();
        result
    }

    fn end_session(&self, user: &ConsoleUser) {
        self.change_sessions(|sessions, _| sessions.end(user));
        if let Some(clients) = &self.clients {
            clients.close(user);
        }
    }

    async fn log_in(
        self: &Arc<Self>,
        access: ConsoleAccess,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> Result<HttpResponse, ConsoleError> {
        let ConsoleAccess::Login(listener) = access else {
            return Err(ConsoleError::invalid("This console has no login."));
        };
        let headers = request.headers().clone();
        let connection = ConnectionLogin::of(&request);
        let form: LoginForm = parse(&read_body(request, LOGIN_BYTES_MAX).await?)?;
        let password = Secret::from(form.password.as_str());
        let claimed = form.into_user(&self.mechanisms)?;
        let credentials = claimed.credentials.clone().ok_or_else(ConsoleError::needs_login)?;
        let login = ConsoleLogin {
            peer,
            headers: &headers,
            connection: &connection,
            user: &claimed.name,
            password: password.expose(),
            credentials,
        };
        let principal = self.registry.logins.console_principal(listener, login).await;
        let principal = principal.map_err(|why| Error::new(ErrorKind::Unavailable, why.message))?;
        if principal.is_none() {
            let why = "The login has failed. Check the name, the password and the mechanism.";
            return Err(Error::new(ErrorKind::LoginFailed, why).into());
        }
        let user = Arc::new(ConsoleUser { principal, ..claimed });
        let permit = self.logins.clone().acquire_owned().await.map_err(|_| ConsoleError::busy())?;
        let console = self.clone();
        let candidate = user.clone();
        let checked = spawn_blocking(move || {
            let _permit = permit;
            console.clients()?.with(&candidate, |_| Ok(()))
        });
        checked.await.map_err(|_| ConsoleError::busy())??;
        tracing::info!(%peer, user = ?user.name, "a user has logged in to the console");
        self.change_sessions(|sessions, now| sessions.begin(user.clone(), now));
        let session =
            self.describe_session(self.config.access, Some(&user), Some(user.key.expose()));
        Ok(self.with_cookie(session, user.token.expose()))
    }

    fn clients(&self) -> Result<&AdminClientPool, ConsoleError> {
        self.clients.as_ref().ok_or_else(ConsoleError::needs_login)
    }

    /// Runs an operation on a thread of low priority.
    async fn run(
        self: &Arc<Self>,
        operation: &'static operations::ConsoleOperation,
        user: Arc<ConsoleUser>,
        request: Request<Incoming>,
        peer: IpAddr,
    ) -> Result<HttpResponse, ConsoleError> {
        let refresh = match guard::is_refresh(request.headers()).then(|| self.limiter.try_begin()) {
            // The page keeps what it shows, and asks again soon.
            Some(None) => return Ok(build_response(StatusCode::NO_CONTENT, JSON, "")),
            refresh => refresh,
        };
        let permit = lock(&self.requests).admit(&user).ok_or_else(ConsoleError::busy)?;
        let query = request.uri().query().unwrap_or_default().to_string();
        let body = read_body(request, BODY_BYTES_MAX).await?;
        let health = if operation.needs_health { self.health().await } else { Value::Null };
        self.node.status.lock().console.requests += 1;
        let console = self.clone();
        let response = spawn_blocking(move || {
            // These last as long as the work, also if the browser has gone.
            let _held = (refresh, permit);
            let node = &console.node;
            let name = user.name.as_str();
            let registry = console.registry.session(user.credentials.as_ref(), peer);
            let call = ConsoleCall {
                query: &query,
                body: &body,
                health,
                node,
                principal: user.principal.as_ref().unwrap_or(&Principal::ANONYMOUS),
                peer,
                registry,
            };
            // A panic also drops the operation's Kafka client, which may be in mid-request.
            let clients = console.clients()?;
            let response = contain(|| {
                clients.with(&user, |admin| {
                    admin.gaps = Gaps::default();
                    let body = (operation.run)(admin, &call)?;
                    if node.status.lock().controller_outage.is_some() {
                        admin.gaps.note(GapKind::Controller, NO_CONTROLLER);
                    }
                    Ok(with_gaps(build_response(StatusCode::OK, JSON, body), &admin.gaps))
                })
            });
            let response = response.unwrap_or_else(|panic| {
                let now = (console.clocks.now)();
                node.status.lock().internal_errors.add_request(now, "console", &panic);
                Err(Error::new(ErrorKind::Other, response::INTERNAL_ERROR).into())
            });
            let has_failed = |kind| response.as_ref().is_err_and(|problem| problem.is(kind));
            if has_failed(ErrorKind::LoginFailed) {
                console.end_session(&user);
            } else if has_failed(ErrorKind::NotAuthorized) && lock(&console.refusal_lines).allow() {
                tracing::warn!(%peer, user = ?name, "access was refused to a user of the console");
            }
            response
        });
        response.await.map_err(|_| ConsoleError::busy())?
    }

    async fn health(&self) -> Value {
        let now = (self.clocks.now)();
        let kept = lock(&self.health).clone().filter(|(at, _)| now < *at + TICK);
        let body = match kept {
            Some((_, body)) => body,
            None => {
                let body =
                    self.endpoints.get(MonitoringEndpoint::Health, Audience::Operator).await.body;
                lock(&self.health).insert((now, body)).1.clone()
            }
        };
        serde_json::from_slice(&body).unwrap_or_default()
    }
}

fn with_gaps(mut response: HttpResponse, gaps: &Gaps) -> HttpResponse {
    if !gaps.is_empty() {
        let mut query = form_urlencoded::Serializer::new(String::new());
        let query = query.extend_pairs(gaps.texts().map(|text| ("gap", text))).finish();
        let value = HeaderValue::try_from(query).expect("a query has only visible characters");
        response.headers_mut().insert(GAPS, value);
    }
    response
}
