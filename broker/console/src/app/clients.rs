//! The console's Kafka connections, and the pace at which pages may refresh themselves.
//!
//! Invariant: a connection serves only the session whose credentials it has logged in with.

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use ringlog_client::{Admin, BootstrapServers, Error, ErrorKind};
use ringlog_config::tls::ListenerTls;
use ringlog_config::{Config, ListenerId};
use ringlog_metrics::clocks::Clocks;
use ringlog_shard::tls::ClientTls;

use super::problem::ConsoleError;
use super::sessions::ConsoleUser;
use crate::lock::lock;

/// The most clients that are kept between requests. Each has a connection to each broker.
const IDLE_CLIENTS_MAX: usize = 4;
/// How long a client is used. Its successor logs in again, so a changed password or an expired
/// token ends a session within this time.
const CLIENT_AGE_MAX: Duration = Duration::from_secs(60);
/// The longest time that a Kafka request may take, with its retries.
const TIMEOUT: Duration = Duration::from_secs(8);
/// After a refresh, the next one has to wait this many times as long as the refresh took.
const REST_FACTOR: u32 = 19;
const REST_MIN: Duration = Duration::from_millis(100);
const REST_MAX: Duration = Duration::from_secs(3);

struct UserClient {
    user: Arc<ConsoleUser>,
    admin: Admin,
    connected: Instant,
}

/// Connects users to the cluster through one of this broker's listeners.
pub(super) struct AdminClientPool {
    bootstrap: BootstrapServers,
    tls: Option<Arc<ListenerTls>>,
    clocks: Clocks,
    idle: Mutex<Vec<UserClient>>,
}

impl AdminClientPool {
    pub fn new(config: &Config, listener: ListenerId, clocks: Clocks) -> AdminClientPool {
        let listener = config.listener(listener);
        let ip = match listener.address.ip() {
            IpAddr::V4(ip) if ip.is_unspecified() => Ipv4Addr::LOCALHOST.into(),
            IpAddr::V6(ip) if ip.is_unspecified() => Ipv6Addr::LOCALHOST.into(),
            ip => ip,
        };
        // In a container, the advertised address often works only from outside.
        let advertised = listener.advertised.to_string();
        let bootstrap = BootstrapServers::new(&advertised)
            .with_shortcut(advertised, SocketAddr::new(ip, listener.address.port()))
            .with_timeout(TIMEOUT)
            .with_client_id(ringlog_wire::mirror::CONSOLE_CLIENT_ID);
        let tls = config.tls.of(&listener.name).cloned();
        AdminClientPool { bootstrap, tls, clocks, idle: Mutex::default() }
    }

    /// Calls `work` with a client that has logged in as `user`. This blocks.
    ///
    /// # Errors
    /// A new client cannot connect, or `work` fails.
    pub fn with<T>(
        &self,
        user: &Arc<ConsoleUser>,
        work: impl FnOnce(&mut Admin) -> Result<T, ConsoleError>,
    ) -> Result<T, ConsoleError> {
        self.close_old();
        let kept = {
            let mut idle = lock(&self.idle);
            idle.iter().position(|it| it.user.token == user.token).map(|at| idle.remove(at))
        };
        let mut client = kept.map_or_else(|| self.connect(user), Ok)?;
        let result = work(&mut client.admin);
        let mut idle = lock(&self.idle);
        idle.insert(0, client);
        idle.truncate(IDLE_CLIENTS_MAX);
        result
    }

    fn connect(&self, user: &Arc<ConsoleUser>) -> Result<UserClient, Error> {
        let tls = self.tls.as_ref().map(|it| ClientTls::without_certificate(&it.state().material));
        let tls =
            tls.transpose().map_err(|error| Error::new(ErrorKind::CannotConnect, error.why))?;
        let bootstrap = self.bootstrap.clone().with_tls(tls);
        let admin = Admin::connect(&bootstrap.with_credentials(user.credentials.clone()));
        let admin = admin.map_err(|error| match error.kind {
            ErrorKind::CannotConnect => {
                let why = error.reason;
                Error::new(error.kind, format!("The broker does not serve its clients: {why}."))
            }
            _ => error,
        })?;
        Ok(UserClient { user: user.clone(), admin, connected: (self.clocks.now)() })
    }

    pub fn close(&self, user: &ConsoleUser) {
        lock(&self.idle).retain(|it| it.user.token != user.token);
    }

    /// Closes the clients that are too old. So a console that nobody uses has no connection.
    pub fn close_old(&self) {
        let now = (self.clocks.now)();
        lock(&self.idle).retain(|it| now < it.connected + CLIENT_AGE_MAX);
    }
}

/// Lets one page refresh itself at a time, with a rest in between. So all open tabs together keep
/// the cluster busy for a small share of the time, however many they are.
#[derive(Clone)]
pub(super) struct RefreshLimiter {
    /// When the next refresh may begin.
    next: Arc<Mutex<Instant>>,
    clocks: Clocks,
}

/// A refresh that runs. The rest begins when this is dropped.
pub(super) struct RefreshPermit {
    limiter: RefreshLimiter,
    begun: Instant,
}

impl RefreshLimiter {
    pub fn new(clocks: Clocks) -> RefreshLimiter {
        RefreshLimiter { next: Arc::new(Mutex::new((clocks.now)())), clocks }
    }

    pub fn try_begin(&self) -> Option<RefreshPermit> {
        let begun = (self.clocks.now)();
        let mut next = lock(&self.next);
        (*next <= begun).then(|| {
            // A refresh that waits for a silent broker holds the others up for no longer than this.
            *next = begun + REST_MAX;
            RefreshPermit { limiter: self.clone(), begun }
        })
    }
}

impl Drop for RefreshPermit {
    fn drop(&mut self) {
        let now = (self.limiter.clocks.now)();
        *lock(&self.limiter.next) =
            now + ((now - self.begun) * REST_FACTOR).clamp(REST_MIN, REST_MAX);
    }
}
