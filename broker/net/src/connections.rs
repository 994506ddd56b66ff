//! Connection limits, for the process (`max.connections`) and per address (`max.connections.per.ip`
//! and its overrides).
//!
//! Connections and logs share the process's file descriptors: each shard reserves some for its logs
//! ([`ConnectionQuotas::reserve_descriptors`]), and connections may have the rest.
//!
//! Invariants: all shards share one table, because an address may connect to several. It is used
//! only when a connection opens or closes, and holds only currently connected addresses.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, MutexGuard, PoisonError};

use ringlog_metadata::config_value::{parse_overrides, trim};
use ringlog_metadata::defaults::BrokerDefaults;
use ringlog_metadata::topic_config::ConfigSources;
use ringlog_metrics::DisconnectReason;
use ringlog_metrics::resources::ExhaustedResource;

/// `/health` warns when this percentage of a limit is in use.
const WARNING_PERCENT: usize = 80;

/// The limits on open connections.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// The limit for the whole process.
    pub all: usize,
    /// File descriptors for connections and logs together.
    pub descriptors: usize,
    /// The limit for each client address.
    pub per_address: usize,
    /// Limits that replace `per_address` for specific addresses.
    pub overrides: HashMap<IpAddr, usize>,
}

impl ConnectionLimits {
    /// The configured limits, with this many file descriptors.
    pub fn new(defaults: &BrokerDefaults, descriptors: usize) -> ConnectionLimits {
        ConnectionLimits {
            all: defaults.max_connections as usize,
            descriptors,
            per_address: defaults.max_connections_per_ip as usize,
            overrides: defaults.max_connections_per_ip_overrides.clone(),
        }
    }

    fn of_address(&self, address: IpAddr) -> usize {
        self.overrides.get(&address).copied().unwrap_or(self.per_address)
    }
}

#[derive(Debug, Default)]
struct ConnectionCounts {
    all: usize,
    /// File descriptors that are reserved for logs.
    reserved: usize,
    by_address: HashMap<IpAddr, usize>,
}

/// The file descriptors that each of this many `shards` reserves beyond those of its logs. They
/// cover several readers of one log.
pub fn spare_descriptors(shards: usize) -> usize {
    const OF_ALL_SHARDS: usize = 96;
    const OF_ONE_SHARD_MIN: usize = 6;
    (OF_ALL_SHARDS / shards).max(OF_ONE_SHARD_MIN)
}

/// Counts the open connections of all shards and enforces the limits.
#[derive(Debug)]
pub struct ConnectionQuotas {
    /// The limits that were configured at startup.
    limits: ConnectionLimits,
    /// The current limits, including dynamic changes.
    current: Mutex<ConnectionLimits>,
    counts: Mutex<ConnectionCounts>,
}

impl ConnectionQuotas {
    /// Creates the table with no open connections.
    pub fn new(limits: ConnectionLimits) -> ConnectionQuotas {
        let overrides = limits
            .overrides
            .into_iter()
            .map(|(address, max)| (address.to_canonical(), max))
            .collect();
        let limits = ConnectionLimits { overrides, ..limits };
        ConnectionQuotas { current: Mutex::new(limits.clone()), limits, counts: Mutex::default() }
    }

    /// Applies the dynamic broker settings to new connections; open ones stay.
    pub fn reconfigure(&self, sources: ConfigSources<'_>) {
        let number = |name| trim(sources.dynamic_value(name)?).parse().ok();
        let overrides = sources.dynamic_value("max.connections.per.ip.overrides");
        let overrides = overrides.and_then(|text| parse_overrides(text).ok());
        let next = ConnectionLimits {
            all: number("max.connections").unwrap_or(self.limits.all),
            descriptors: self.limits.descriptors,
            per_address: number("max.connections.per.ip").unwrap_or(self.limits.per_address),
            overrides: overrides.unwrap_or_else(|| self.limits.overrides.clone()),
        };
        *self.current() = next;
    }

    fn current(&self) -> MutexGuard<'_, ConnectionLimits> {
        self.current.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Admits a connection from this address, and counts it until [`ConnectionQuotas::leave`] is
    /// called.
    ///
    /// # Errors
    /// The limit that is reached. The connection is then not counted.
    pub fn enter(&self, address: IpAddr) -> Result<(), DisconnectReason> {
        let address = address.to_canonical();
        let current = self.current();
        let count_max = current.of_address(address);
        let mut counts = self.lock();
        if counts.all >= current.all.min(self.limits.descriptors - counts.reserved) {
            return Err(DisconnectReason::Connections);
        }
        let count = counts.by_address.get(&address).copied().unwrap_or(0);
        if count >= count_max {
            return Err(DisconnectReason::Address);
        }
        counts.all += 1;
        counts.by_address.insert(address, count + 1);
        Ok(())
    }

    /// How many connections the process may have, and the resource that sets this limit.
    pub fn limit(&self) -> (usize, ExhaustedResource) {
        let configured = self.current().all;
        let descriptors = self.limits.descriptors - self.lock().reserved;
        (configured, ExhaustedResource::Connections)
            .min((descriptors, ExhaustedResource::Descriptors))
    }

    /// The warnings of `/health` about limits that are nearly reached. This visits all addresses.
    pub fn warnings(&self) -> Vec<String> {
        let (limit, resource) = self.limit();
        let current = self.current();
        let counts = self.lock();
        let is_near = |count: usize, limit: usize| count * 100 / WARNING_PERCENT >= limit;
        let addresses = || counts.by_address.iter().map(|(address, count)| (*count, *address));
        let mut warnings = Vec::new();
        if is_near(counts.all, limit)
            && let Some((count, address)) = addresses().max()
        {
            let cause = if resource == ExhaustedResource::Descriptors {
                "its file descriptors allow"
            } else {
                "it may have"
            };
            warnings.push(format!(
                "The broker has {} of the {limit} connections that {cause}. The address \
                 {address} has most, with {count}. {}",
                counts.all,
                resource.description().remedy
            ));
        }
        let near = addresses().filter(|(count, it)| is_near(*count, current.of_address(*it)));
        if let Some((count, address)) = near.max() {
            warnings.push(format!(
                "The address {address} has {count} of the {} connections that it may have. {}",
                current.of_address(address),
                ExhaustedResource::AddressConnections.description().remedy
            ));
        }
        warnings
    }

    /// Changes the file descriptors that one of `shards` has reserved for its logs from `held` to
    /// at most `wanted`, and returns the new number. Logs get at most three quarters of all.
    pub fn reserve_descriptors(&self, held: usize, wanted: usize, shards: usize) -> usize {
        let mut counts = self.lock();
        counts.reserved -= held;
        let free = self.limits.descriptors - counts.reserved - counts.all;
        let granted = wanted.min(free).min(self.limits.descriptors / 4 * 3 / shards);
        counts.reserved += granted;
        granted
    }

    /// Stops counting a connection from this address that has closed.
    pub fn leave(&self, address: IpAddr) {
        let address = address.to_canonical();
        let mut counts = self.lock();
        let count = counts.by_address.get(&address).copied().unwrap_or(0);
        assert!(count > 0, "a connection leaves once, after it entered");
        match count {
            1 => counts.by_address.remove(&address),
            _ => counts.by_address.insert(address, count - 1),
        };
        counts.all -= 1;
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionCounts> {
        // No holder of the lock panics after changing the table, so a poisoned table is still
        // consistent.
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    fn connections(all: usize, per_address: usize, overrides: &str) -> ConnectionQuotas {
        let overrides = parse_overrides(overrides).unwrap();
        ConnectionQuotas::new(ConnectionLimits { all, descriptors: 8, per_address, overrides })
    }

    #[test]
    fn each_limit_is_kept_and_what_leaves_makes_room() {
        let table = connections(4, 2, "10.0.0.9:3, ::2:0");
        assert_eq!(table.enter(address("10.0.0.1")), Ok(()));
        assert_eq!(table.enter(address("::ffff:10.0.0.1")), Ok(()), "the same address");
        assert_eq!(table.enter(address("10.0.0.1")), Err(DisconnectReason::Address));
        assert_eq!(table.enter(address("::2")), Err(DisconnectReason::Address), "none at all");
        assert_eq!(table.enter(address("10.0.0.9")), Ok(()));
        assert_eq!(table.enter(address("10.0.0.9")), Ok(()));
        assert_eq!(table.enter(address("10.0.0.9")), Err(DisconnectReason::Connections));
        table.leave(address("10.0.0.1"));
        assert_eq!(table.enter(address("10.0.0.9")), Ok(()), "its own limit is 3");
        for who in ["10.0.0.1", "10.0.0.9", "10.0.0.9", "10.0.0.9"] {
            table.leave(address(who));
        }
        let counts = table.lock();
        assert_eq!((counts.all, counts.by_address.len()), (0, 0), "nothing is left behind");
    }

    #[test]
    fn logs_and_connections_share_the_descriptors() {
        let table = connections(100, 100, "");
        let client = address("10.0.0.1");
        let connect_all = || (0..100).take_while(|_| table.enter(client).is_ok()).count();
        assert_eq!(table.reserve_descriptors(0, 100, 1), 6, "three quarters at most");
        assert_eq!(connect_all(), 2);
        assert_eq!(table.reserve_descriptors(6, 3, 1), 3, "partitions were deleted");
        assert_eq!(connect_all(), 3);
        assert_eq!(table.reserve_descriptors(3, 6, 1), 3, "connections keep theirs");
    }

    #[test]
    fn a_warning_comes_before_each_limit_and_names_the_largest_address() {
        let table = connections(100, 5, "");
        for client in ["10.0.0.2", "10.0.0.1", "10.0.0.1", "10.0.0.1"] {
            table.enter(address(client)).unwrap();
        }
        assert_eq!(table.warnings(), [""; 0]);
        table.reserve_descriptors(0, 3, 1);
        let expected =
            "4 of the 5 connections that its file descriptors allow. The address 10.0.0.1";
        assert!(table.warnings()[0].contains(expected), "{:?}", table.warnings());
        table.enter(address("10.0.0.1")).unwrap();
        assert!(table.warnings()[1].starts_with("The address 10.0.0.1 has 4 of the 5"));
    }

    #[test]
    fn overrides_are_read_or_refused() {
        assert_eq!(parse_overrides(""), Ok(HashMap::new()));
        let found = parse_overrides("127.0.0.1:7,::1:2,[fe80::1]:3").unwrap();
        assert_eq!(found[&address("127.0.0.1")], 7);
        assert_eq!((found[&address("::1")], found[&address("fe80::1")]), (2, 3));
        for bad in ["127.0.0.1", "localhost:3", "127.0.0.1:-1", "127.0.0.1:x", ":5"] {
            assert!(parse_overrides(bad).unwrap_err().to_string().contains("expected"), "{bad}");
        }
    }
}
