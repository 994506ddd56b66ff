//! Which of the other running brokers this broker can reach at their advertised addresses.
//!
//! A broker registers over its own connection to the controller, so it can run for days with an
//! address that nobody can connect to. The [retention check](super::retention_check) asks every
//! broker that starts, so its connections show such a broker before it has a replica.
//!
//! Invariant: a finding belongs to one broker epoch, so a restart with a better address ends it.

use std::collections::BTreeMap;

use ringlog_wire::Address;
use ringlog_wire::api::broker_heartbeat::UnreachedBroker;

use crate::{BrokerImage, MetadataImage};

/// For how many milliseconds the connections to a broker must fail before the operator hears of it.
/// This is longer than the controller takes to fence a broker that has died.
const REPORTED_AFTER_MS: i64 = 10_000;
/// The same for a broker that has answered before. Its address is right, so a short silence more
/// likely means that a catch-up fills a narrow link than that a firewall has closed.
const KNOWN_REPORTED_AFTER_MS: i64 = 60_000;

/// A running broker to which this broker cannot connect.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnreachableBroker {
    /// Its node id.
    pub id: i32,
    /// What it advertises for the listener between brokers, if it has that listener.
    pub address: Option<Address>,
    /// What has happened to the last connection.
    pub why: String,
}

#[derive(Debug)]
enum Contact {
    Answered,
    Failing { reported_from_ms: i64, why: String },
}

/// The outcome of this broker's last connection to each other broker.
#[derive(Debug)]
pub struct Reachability {
    node_id: i32,
    /// By node id, with the broker epoch to which the outcome belongs.
    contacts: BTreeMap<i32, (i64, Contact)>,
}

impl Reachability {
    /// What broker `node_id` knows at its start.
    pub fn new(node_id: i32) -> Reachability {
        Reachability { node_id, contacts: BTreeMap::new() }
    }

    /// A broker has answered a request.
    pub fn answered(&mut self, broker: i32, epoch: i64) {
        self.contacts.insert(broker, (epoch, Contact::Answered));
    }

    /// A connection to a broker has failed.
    pub fn failed(&mut self, now_ms: i64, broker: i32, epoch: i64, why: String) {
        let reported_from_ms = match self.contacts.get(&broker).filter(|(known, _)| *known == epoch)
        {
            Some((_, Contact::Failing { reported_from_ms, .. })) => *reported_from_ms,
            Some((_, Contact::Answered)) => now_ms + KNOWN_REPORTED_AFTER_MS,
            None => now_ms + REPORTED_AFTER_MS,
        };
        self.contacts.insert(broker, (epoch, Contact::Failing { reported_from_ms, why }));
    }

    /// Forgets the answers so far, because all brokers are asked again.
    pub fn forget_answers(&mut self) {
        self.contacts.retain(|_, (_, contact)| matches!(contact, Contact::Failing { .. }));
    }

    /// Forgets the failures of brokers that are not running, which explains them.
    pub fn follow(&mut self, image: &MetadataImage) {
        self.contacts.retain(|id, (epoch, contact)| {
            let broker = image.brokers.get(id).filter(|broker| broker.epoch == *epoch);
            broker.is_some_and(|broker| broker.is_active() || matches!(contact, Contact::Answered))
        });
    }

    /// The other running brokers, each with the outcome of the last connection if there was one.
    fn peers<'a>(
        &'a self,
        image: &'a MetadataImage,
    ) -> impl Iterator<Item = (&'a BrokerImage, Option<&'a Contact>)> {
        let peers =
            image.brokers.values().filter(|peer| peer.id != self.node_id && peer.is_active());
        peers.map(|peer| {
            let known = self.contacts.get(&peer.id).filter(|(epoch, _)| *epoch == peer.epoch);
            (peer, known.map(|(_, contact)| contact))
        })
    }

    /// The ids of this broker, and of the running brokers that have answered it.
    pub fn reached(&self, image: &MetadataImage) -> Vec<i32> {
        let answered =
            self.peers(image).filter(|(_, last)| matches!(last, Some(Contact::Answered)));
        answered.map(|(peer, _)| peer.id).chain([self.node_id]).collect()
    }

    /// The running brokers that are not known to answer, for the controller.
    pub fn unreached(&self, image: &MetadataImage) -> Vec<UnreachedBroker> {
        let mut unreached = Vec::new();
        for (peer, contact) in self.peers(image) {
            let has_failed = match contact {
                Some(Contact::Answered) => continue,
                Some(Contact::Failing { .. }) => true,
                None => false,
            };
            unreached.push(UnreachedBroker {
                broker_id: peer.id,
                broker_epoch: peer.epoch,
                has_failed,
            });
        }
        unreached
    }

    /// The running brokers that have been unreachable for long enough to tell the operator.
    /// `listener` is the name of the listener between brokers.
    pub fn unreachable(
        &self,
        now_ms: i64,
        image: &MetadataImage,
        listener: &str,
    ) -> Vec<UnreachableBroker> {
        let mut unreachable = Vec::new();
        for (peer, contact) in self.peers(image) {
            if let Some(Contact::Failing { reported_from_ms, why }) = contact
                && now_ms >= *reported_from_ms
            {
                let address = peer.endpoint(listener);
                let address = address.map(|end| Address { host: end.host.clone(), port: end.port });
                unreachable.push(UnreachableBroker { id: peer.id, address, why: why.clone() });
            }
        }
        unreachable
    }
}

impl UnreachableBroker {
    /// What is wrong and what to do, in sentences that are the same on all brokers that cannot
    /// reach it for the same reason.
    pub fn problem(&self) -> String {
        let UnreachableBroker { id, address, why } = self;
        let at = address.as_ref().map(|address| format!(" at {address}")).unwrap_or_default();
        format!(
            "Broker {id} runs, but cannot be reached{at}: {why}. Its partitions cannot be \
             replicated. Check the address that broker {id} advertises, its certificate, and the \
             firewalls of both machines."
        )
    }
}
