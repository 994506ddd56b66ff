//! The addresses of a cluster's brokers, and the choice among them.

use std::collections::{BTreeMap, BTreeSet};

use ringlog_wire::Address;

/// The address that a response gives as a host and a port.
pub fn advertised_address(host: &str, port: i32) -> Address {
    Address { host: host.into(), port: port as u16 }
}

/// The configured addresses, and those that the brokers have advertised.
///
/// Invariant: a configured address is never forgotten. So a client finds its cluster again after
/// all brokers that it knew have gone.
#[derive(Clone, Debug, Default)]
pub struct BrokerAddresses<A> {
    bootstrap: Vec<A>,
    advertised: BTreeMap<i32, A>,
    /// The address that has last answered, or the one after the last that has failed.
    preferred: Option<A>,
    failures: usize,
}

impl<A: Clone + Ord> BrokerAddresses<A> {
    /// A cluster of which only the configured addresses are known.
    pub fn new(bootstrap: Vec<A>) -> BrokerAddresses<A> {
        BrokerAddresses { bootstrap, advertised: BTreeMap::new(), preferred: None, failures: 0 }
    }

    /// The advertised addresses by the brokers' ids.
    pub fn advertised(&self) -> &BTreeMap<i32, A> {
        &self.advertised
    }

    /// Takes the brokers of a Metadata response, and forgets the others.
    pub fn replace(&mut self, brokers: impl IntoIterator<Item = (i32, A)>) {
        self.advertised = brokers.into_iter().collect();
    }

    /// Takes some brokers, and keeps the others.
    pub fn extend(&mut self, brokers: impl IntoIterator<Item = (i32, A)>) {
        self.advertised.extend(brokers);
    }

    /// Each address once, in the order in which to try them for a request that any broker answers.
    pub fn candidates(&self) -> Vec<A> {
        let mut seen = BTreeSet::new();
        let all = self.bootstrap.iter().chain(self.advertised.values());
        let mut candidates = Vec::from_iter(all.filter(|address| seen.insert(*address)).cloned());
        let first = candidates.iter().position(|address| Some(address) == self.preferred.as_ref());
        candidates.rotate_left(first.unwrap_or(0));
        candidates
    }

    /// Puts an address first that has answered. So a broker that hangs costs only one timeout.
    pub fn answered(&mut self, address: A) {
        self.preferred = Some(address);
    }

    /// Puts the first candidate last.
    pub fn failed(&mut self) {
        self.preferred = self.candidates().into_iter().nth(1);
        self.failures += 1;
    }

    /// How often all candidates have failed in turn. Each round should try another IP address of
    /// each name.
    pub fn rounds(&self) -> usize {
        self.failures / self.candidates().len().max(1)
    }
}
