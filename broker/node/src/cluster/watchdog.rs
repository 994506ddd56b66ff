//! Finds out whether this broker [can write](Fitness), and if not, which other brokers can.
//!
//! The other brokers are asked directly, with DescribeLogDirs, so this also works under Apache
//! controllers. An Apache broker counts as fit if it answers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ringlog_metadata::Image;
use ringlog_metadata::cluster::fitness::{Fitness, Symptoms};
use ringlog_partition::datadir::RESERVE;
use ringlog_shard::fs::DataDir;
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::Address;
use ringlog_wire::api::describe_log_dirs::{self, DescribeLogDirsRequest, DescribeLogDirsResponse};

use crate::cluster::handle::{Cluster, MembershipCore, MembershipMessage};
use crate::context::TICK;
use crate::peers::link::{Destination, Link};

/// A broker that takes longer to answer does not count as fit.
const TIMEOUT: Duration = Duration::from_secs(2);

/// Another broker that is being asked.
struct Peer {
    link: Link,
    is_fit: bool,
}

/// The fitness of this broker and of the others.
pub struct Watchdog {
    node_id: i32,
    symptoms: Symptoms,
    /// The number under which the disk's probe sends its pulses. The shards have the lower ones.
    probe: usize,
    is_probing: bool,
    pub fitness: Fitness,
    peers: BTreeMap<i32, Peer>,
    /// Whether more partitions may be ready to be handed over before the next tick.
    pub has_news: bool,
}

impl Watchdog {
    pub fn new(node_id: i32, shards: usize) -> Watchdog {
        Watchdog {
            node_id,
            symptoms: Symptoms::new(shards + 1),
            probe: shards,
            is_probing: false,
            fitness: Fitness::Fit,
            peers: BTreeMap::new(),
            has_news: false,
        }
    }

    /// Takes a pulse from a shard or from the probe.
    pub fn pulse(&mut self, source: usize) {
        self.symptoms.pulse(source);
        self.is_probing &= source != self.probe;
    }

    /// Judges this broker, and probes its disk. Call it once a second.
    pub fn tick(
        &mut self,
        core: &mut MembershipCore,
        data: &DataDir,
        image: &Image,
        is_full: bool,
    ) {
        let before = std::mem::replace(&mut self.fitness, self.symptoms.tick(is_full));
        match self.fitness.problem() {
            same if same == before.problem() => {}
            Some(why) => tracing::warn!(
                why,
                "this broker cannot write: it hands its partitions to the replicas that can"
            ),
            None => tracing::info!("this broker can write again"),
        }
        // Without the probe, a broker that has nothing to write would look fit to the others.
        if image.brokers.len() < 2 {
            self.symptoms.pulse(self.probe);
        } else if !std::mem::replace(&mut self.is_probing, true) {
            let (data, probe) = (data.clone(), self.probe);
            core.blocking_unordered(Box::new(move || {
                // Only the time counts. Each log reports its own errors.
                let _ = data.write_at(RESERVE, 0, &[0]).and_then(|()| data.write_back(RESERVE));
                MembershipMessage::Pulse(probe)
            }));
        }
    }

    /// Asks each other broker once a second, for as long as this one cannot write.
    pub fn poll(&mut self, core: &mut MembershipCore, cluster: &Cluster, image: &Image) {
        let asks = self.fitness.problem().is_some();
        if asks {
            let new = || Peer { link: Link::to_broker("fitness", self.node_id), is_fit: false };
            for id in image.brokers.keys().filter(|id| **id != self.node_id) {
                self.peers.entry(*id).or_insert_with(new);
            }
        }
        self.peers.retain(|id, Peer { link, is_fit }| {
            let broker = image.brokers.get(id).filter(|it| asks && it.is_active());
            let endpoint = broker.and_then(|it| it.endpoint(&cluster.settings.listener));
            let address = endpoint.map(|it| Address { host: it.host.clone(), port: it.port });
            link.set_destination(
                core,
                address.map(|at| Destination::node(at, &image.cluster_id, *id)),
            );
            *is_fit &= endpoint.is_some();
            if link.poll(core, &cluster.resolver, endpoint.is_some()) {
                link.send(core, &describe_log_dirs::API, TIMEOUT, |_| {
                    DescribeLogDirsRequest::default()
                });
            }
            asks || !link.is_down()
        });
    }

    /// The other brokers whose last answer was that they can write.
    pub fn fit_brokers(&self) -> BTreeSet<i32> {
        self.peers.iter().filter(|(_, peer)| peer.is_fit).map(|(id, _)| *id).collect()
    }

    /// The links to the other brokers.
    pub fn links(&self) -> impl Iterator<Item = &Link> {
        self.peers.values().map(|peer| &peer.link)
    }

    /// Whether `conn` belongs to one of those links.
    pub fn owns(&self, conn: ConnId) -> bool {
        self.links().any(|link| link.owns(conn))
    }

    /// Takes bytes from another broker.
    pub fn received(&mut self, core: &mut MembershipCore, conn: ConnId, bytes: &[u8]) {
        let Some(peer) = self.peers.values_mut().find(|it| it.link.owns(conn)) else { return };
        let Some(response) = peer.link.received(core, bytes) else { return };
        let answer = peer.link.decode::<_, DescribeLogDirsResponse>(core, &response);
        let is_fit = answer.is_some_and(|it| Fitness::of_code(it.fitness) == Fitness::Fit);
        self.has_news |= is_fit != std::mem::replace(&mut peer.is_fit, is_fit);
        peer.link.pause(core.now() + TICK);
    }

    /// The connection to another broker has ended.
    pub fn closed(&mut self, core: &mut MembershipCore, conn: ConnId, why: CloseReason) {
        if let Some(peer) = self.peers.values_mut().find(|it| it.link.owns(conn)) {
            peer.link.closed(core.now(), why);
            peer.is_fit = false;
        }
    }
}
