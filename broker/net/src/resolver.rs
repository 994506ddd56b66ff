//! Connects to brokers and controllers by their addresses. Host names are resolved without blocking
//! the calling thread.
//!
//! Invariant: a connection uses the result of a recent lookup. Only while the name service fails or
//! is slow does it use the last known address, so that the cluster outlives that service.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlog_config::cluster::ClusterConfig;
use ringlog_shard::tls::ClientTls;
use ringlog_shard::{ConnId, Pipe, Reactor};
use ringlog_wire::Address;
use ringlog_wire::sasl::login::SaslCredentials;

use crate::own_controller::{BrokerMessage, OwnController};

/// For how long after its start a lookup serves new connections, and so how long they wait for it.
/// It is a small part of a broker's session of 2 seconds.
const LOOKUP_SPAN: Duration = Duration::from_millis(200);

/// How soon to call again after [`ConnectOutcome::Resolving`].
pub const LOOKUP_POLL: Duration = Duration::from_millis(2);

#[derive(Default)]
struct DnsEntry {
    /// The result of the last lookup that has succeeded.
    found: Vec<SocketAddr>,
    /// When the last lookup began.
    began: Option<Instant>,
    is_running: bool,
}

/// The outcome of [`AddressResolver::connect`].
pub enum ConnectOutcome {
    /// The connection has begun. One to this process's controller has no socket address.
    Begun(ConnId, Option<SocketAddr>),
    /// The name is being looked up.
    Resolving,
    /// The name has no address, or no socket can be opened.
    Failed,
}

impl ConnectOutcome {
    /// Begins a connection without a lookup.
    pub fn to<M: Send + 'static>(reactor: &mut Reactor<M>, socket: SocketAddr) -> ConnectOutcome {
        reactor
            .connect(socket)
            .map_or(ConnectOutcome::Failed, |conn| ConnectOutcome::Begun(conn, Some(socket)))
    }
}

type Cache = Mutex<BTreeMap<Address, DnsEntry>>;

fn lock(cache: &Cache) -> MutexGuard<'_, BTreeMap<Address, DnsEntry>> {
    cache.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The two kinds of listener that a node connects to.
#[derive(Clone, Copy, Debug)]
pub enum TargetListener {
    /// The inter-broker listener of a broker.
    Broker,
    /// The listener of a controller.
    Controller,
}

/// What a listener demands of this node.
#[derive(Clone, Default)]
pub struct ListenerSecurity {
    /// Present if the connection uses TLS.
    pub tls: Option<ClientTls>,
    /// Present if the connection logs in with SASL.
    pub credentials: Option<Arc<SaslCredentials>>,
}

/// A cache of the addresses of brokers and controllers. Background threads fill it.
pub struct AddressResolver {
    cache: Arc<Cache>,
    own: Option<OwnController>,
    brokers: ListenerSecurity,
    controllers: ListenerSecurity,
}

impl AddressResolver {
    /// `own` is the controller that runs in the same process as this broker.
    pub fn new(config: &ClusterConfig, own: Option<OwnController>) -> AddressResolver {
        let protection = |tls: &Option<_>, credentials: &Option<_>| ListenerSecurity {
            tls: tls.clone(),
            credentials: credentials.clone(),
        };
        AddressResolver {
            cache: Arc::default(),
            own,
            brokers: protection(&config.broker_tls, &config.broker_login),
            controllers: protection(&config.controller_tls, &config.controller_login),
        }
    }

    /// A resolver for the brokers of another cluster, which demand this `security`.
    pub fn for_other_cluster(security: ListenerSecurity) -> AddressResolver {
        let controllers = ListenerSecurity::default();
        AddressResolver { cache: Arc::default(), own: None, brokers: security, controllers }
    }

    /// What the listener at `address` demands. The process's own controller demands nothing.
    pub fn protection(&self, target: TargetListener, address: &Address) -> &ListenerSecurity {
        match target {
            _ if self.own_at(address).is_some() => {
                &ListenerSecurity { tls: None, credentials: None }
            }
            TargetListener::Broker => &self.brokers,
            TargetListener::Controller => &self.controllers,
        }
    }

    fn own_at(&self, address: &Address) -> Option<&OwnController> {
        self.own.as_ref().filter(|own| own.address == *address)
    }

    /// The controller of this process.
    pub fn own_controller(&self) -> Option<&OwnController> {
        self.own.as_ref()
    }

    /// Begins a connection that the caller has wanted `since` this time. `attempt` selects among
    /// the addresses of a name.
    pub fn connect<M: Send + 'static>(
        &self,
        reactor: &mut Reactor<M>,
        address: &Address,
        since: Instant,
        attempt: usize,
    ) -> ConnectOutcome {
        if let Some(own) = self.own_at(address) {
            let Ok([near, far]) = Pipe::pair() else { return ConnectOutcome::Failed };
            (own.post)(BrokerMessage::Connect(far));
            return ConnectOutcome::Begun(reactor.adopt(near), None);
        }
        match self.resolve(address, since, reactor.now()) {
            (_, true) => ConnectOutcome::Resolving,
            (found, false) if found.is_empty() => ConnectOutcome::Failed,
            (found, false) => ConnectOutcome::to(reactor, found[attempt % found.len()]),
        }
    }

    /// Whether the name's last lookup no longer had `socket`. It also starts the next lookup.
    pub fn has_moved(&self, address: &Address, socket: SocketAddr, now: Instant) -> bool {
        !self.resolve(address, now, now).0.contains(&socket)
    }

    /// Starts a lookup, unless the last one was recent at the time `since`. Returns the last known
    /// addresses, and whether newer ones are worth waiting for.
    fn resolve(&self, address: &Address, since: Instant, now: Instant) -> (Vec<SocketAddr>, bool) {
        if let Ok(ip) = address.host.parse() {
            return (vec![SocketAddr::new(ip, address.port)], false);
        }
        let is_recent = |entry: &DnsEntry, at| entry.began.is_some_and(|it| it + LOOKUP_SPAN > at);
        let mut cache = lock(&self.cache);
        let entry = cache.entry(address.clone()).or_default();
        if !entry.is_running && !is_recent(entry, since) {
            entry.began = Some(now);
            entry.is_running = self.look_up(address.clone()).is_ok();
        }
        (entry.found.clone(), entry.is_running && is_recent(entry, now))
    }

    fn look_up(&self, address: Address) -> std::io::Result<()> {
        let cache = Arc::clone(&self.cache);
        ringlog_shard::net::look_up(address.host.clone(), address.port, move |mut found| {
            found.sort_by_key(|it| (it.is_ipv6(), *it));
            let mut cache = lock(&cache);
            let entry = cache.entry(address).or_default();
            entry.is_running = false;
            if !found.is_empty() {
                entry.found = found;
            }
        })
    }
}
