//! Connects to brokers and controllers by their addresses. Host names are resolved without blocking
//! the calling thread.

use std::collections::BTreeMap;
use std::net::{SocketAddr, ToSocketAddrs};
use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use ringlog_shard::tls::ClientTls;
use ringlog_shard::{ConnId, Core, Pipe};
use ringlog_wire::sasl::login::Credentials;

use crate::config::cluster::{Address, ClusterConfig};
use crate::node::own_controller::{BrokerMessage, OwnController};

#[derive(Default)]
struct Entry {
    found: Vec<SocketAddr>,
    is_refreshing: bool,
}

type Cache = Mutex<BTreeMap<Address, Entry>>;

fn lock(cache: &Cache) -> MutexGuard<'_, BTreeMap<Address, Entry>> {
    cache.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The two kinds of listener that a node connects to.
#[derive(Clone, Copy, Debug)]
pub enum Target {
    /// The inter-broker listener of a broker.
    Broker,
    /// The listener of a controller.
    Controller,
}

/// What a listener demands of this node.
pub struct Protection {
    pub tls: Option<ClientTls>,
    pub credentials: Option<Arc<Credentials>>,
}

/// A cache of the addresses of brokers and controllers. A background thread fills it.
pub struct Resolver {
    cache: Arc<Cache>,
    thread: OnceLock<Sender<Address>>,
    own: Option<OwnController>,
    brokers: Protection,
    controllers: Protection,
}

impl Resolver {
    /// `own` is the controller that runs in the same process as this broker.
    pub fn new(config: &ClusterConfig, own: Option<OwnController>) -> Resolver {
        let protection = |tls: &Option<_>, credentials: &Option<_>| Protection {
            tls: tls.clone(),
            credentials: credentials.clone(),
        };
        Resolver {
            cache: Arc::default(),
            thread: OnceLock::new(),
            own,
            brokers: protection(&config.broker_tls, &config.broker_login),
            controllers: protection(&config.controller_tls, &config.controller_login),
        }
    }

    /// What the listener at `address` demands. The process's own controller demands nothing.
    pub fn protection(&self, target: Target, address: &Address) -> &Protection {
        match target {
            _ if self.own_at(address).is_some() => &Protection { tls: None, credentials: None },
            Target::Broker => &self.brokers,
            Target::Controller => &self.controllers,
        }
    }

    fn own_at(&self, address: &Address) -> Option<&OwnController> {
        self.own.as_ref().filter(|own| own.address == *address)
    }

    /// The controller of this process.
    pub fn own_controller(&self) -> Option<&OwnController> {
        self.own.as_ref()
    }

    /// Begins a connection. Returns `None` if the name is not resolved yet, or if no socket can be
    /// opened. `attempt` selects among the addresses of a name.
    pub fn connect<M: Send + 'static>(
        &self,
        core: &mut Core<M>,
        address: &Address,
        attempt: usize,
    ) -> Option<ConnId> {
        let Some(own) = self.own_at(address) else {
            return core.connect(self.resolve(address, attempt)?).ok();
        };
        let [near, far] = Pipe::pair().ok()?;
        (own.post)(BrokerMessage::Connect(far));
        Some(core.adopt(near))
    }

    /// The last known address of a name, if any; each failed `attempt` gets the next of several.
    /// Every call has the name looked up again, so a peer that has moved is found at the retry.
    fn resolve(&self, address: &Address, attempt: usize) -> Option<SocketAddr> {
        if let Ok(ip) = address.host.parse() {
            return Some(SocketAddr::new(ip, address.port));
        }
        let mut cache = lock(&self.cache);
        let entry = cache.entry(address.clone()).or_default();
        if !std::mem::replace(&mut entry.is_refreshing, true) {
            // The thread lives as long as its sender.
            let _ = self.thread.get_or_init(|| self.start()).send(address.clone());
        }
        entry.found.get(attempt % entry.found.len().max(1)).copied()
    }

    fn start(&self) -> Sender<Address> {
        let cache = Arc::clone(&self.cache);
        ringlog_shard::threads::background(move |address: Address| {
            let found = (address.host.as_str(), address.port).to_socket_addrs();
            let mut cache = lock(&cache);
            let entry = cache.entry(address).or_default();
            entry.is_refreshing = false;
            if let Ok(found) = found {
                entry.found = found.collect();
                entry.found.sort_by_key(|it| (it.is_ipv6(), *it));
            }
        })
    }
}
