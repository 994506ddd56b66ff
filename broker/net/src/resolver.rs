//! Connects to brokers and controllers by their addresses. Host names are resolved without blocking
//! the calling thread, by the rules of [`NameLookup`].

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use ringlog_client_core::{LOOKUP_SPAN, NameLookup, Resolution};
use ringlog_config::cluster::ClusterConfig;
use ringlog_shard::tls::ClientTls;
use ringlog_shard::{ConnId, Pipe, Reactor};
use ringlog_wire::Address;
use ringlog_wire::sasl::login::SaslCredentials;

use crate::own_controller::{BrokerMessage, OwnController};

/// How long a connection to another cluster waits for its name's first lookup. This is the default
/// of `socket.connection.setup.timeout.ms` in Kafka's clients.
const CLIENT_PATIENCE: Duration = Duration::from_secs(10);

/// How soon to call again after [`ConnectOutcome::Resolving`].
pub const LOOKUP_POLL: Duration = Duration::from_millis(2);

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

type Cache = Mutex<BTreeMap<Address, NameLookup>>;

fn lock(cache: &Cache) -> MutexGuard<'_, BTreeMap<Address, NameLookup>> {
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
    /// How long a connection waits for a name that has never had an address.
    patience: Duration,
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
            // A node has other controllers to try meanwhile, and its next attempt gets the answer.
            patience: LOOKUP_SPAN,
            own,
            brokers: protection(&config.broker_tls, &config.broker_login),
            controllers: protection(&config.controller_tls, &config.controller_login),
        }
    }

    /// A resolver for the brokers of another cluster.
    pub fn for_other_cluster() -> AddressResolver {
        AddressResolver {
            cache: Arc::default(),
            patience: CLIENT_PATIENCE,
            own: None,
            brokers: ListenerSecurity::default(),
            controllers: ListenerSecurity::default(),
        }
    }

    /// Sets what the brokers demand of the next connections.
    pub fn set_security(&mut self, brokers: ListenerSecurity) {
        self.brokers = brokers;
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
        if let Ok(ip) = address.host.parse() {
            return ConnectOutcome::to(reactor, SocketAddr::new(ip, address.port));
        }
        let now = reactor.now();
        let resolution =
            self.look_up(address, since, now)[address].resolve(now, attempt, self.patience);
        match resolution {
            Resolution::Found(socket) => ConnectOutcome::to(reactor, socket),
            Resolution::Pending => ConnectOutcome::Resolving,
            Resolution::Unknown => ConnectOutcome::Failed,
        }
    }

    /// Whether the name's last lookup no longer had `socket`. It also starts the next lookup.
    pub fn has_moved(&self, address: &Address, socket: SocketAddr, now: Instant) -> bool {
        match address.host.parse() {
            Ok(ip) => socket != SocketAddr::new(ip, address.port),
            Err(_) => !self.look_up(address, now, now)[address].leads_to(socket),
        }
    }

    /// Starts a lookup if one is due. The returned cache has an entry for `address`.
    fn look_up(
        &self,
        address: &Address,
        since: Instant,
        now: Instant,
    ) -> MutexGuard<'_, BTreeMap<Address, NameLookup>> {
        let mut cache = lock(&self.cache);
        let lookup = cache.entry(address.clone()).or_default();
        if lookup.begin_if_due(since, now) {
            let (shared, key) = (Arc::clone(&self.cache), address.clone());
            let done = move |found| lock(&shared).entry(key).or_default().finished(found);
            if ringlog_shard::net::look_up(address.host.clone(), address.port, done).is_err() {
                lookup.finished(Vec::new());
            }
        }
        cache
    }
}
