//! Finds out whether the process of a broker has ended, so that it need not be waited for.
//!
//! If the machine of a [suspect](ProbeReason) refuses a connection on each of its listeners, the
//! broker is fenced. A wrong verdict costs a failover, but never data.
//!
//! A firewall refuses connections too. But it ends the existing ones with a reset, while the kernel
//! closes those of a dead process in an orderly way, unless they have unread input. So lost
//! connections count only if at least one of them was closed in that way.
//!
//! The broker gets time to object while it still has a connection to this controller. It also does
//! if the address is not one that it has registered or was heard from, because a host name may
//! still lead to a machine that the broker has left.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringlog_controller::decisions::ControllerNode;
use ringlog_net::resolver::{AddressResolver, ConnectOutcome, LOOKUP_POLL};
use ringlog_shard::{CloseReason, ConnId};
use ringlog_wire::Address;
use rustc_hash::FxHashMap;

use super::ControllerReactor;

/// The pause between two attempts. The kernel may keep the port of a killed process open for a
/// moment after it has closed the process's connections.
const RETRY_MS: i64 = 20;
/// After this many attempts, the broker's session timeout decides.
const ATTEMPTS_MAX: usize = 50;
/// A probe also ends after this time, because its address may answer nothing at all.
const SPAN_MAX: Duration = Duration::from_secs(2);
/// How long a broker has to send a heartbeat after refusals that leave a doubt. A running Ringlog
/// broker needs half of this.
const OBJECTION_MS: i64 = 500;
/// For how long an orderly close counts. This covers the election of a new controller.
const CLOSE_COUNTS_MS: i64 = 5000;

/// Why a broker is probed.
#[derive(Clone, Copy, PartialEq)]
pub enum ProbeReason {
    /// Its heartbeat connection has ended, or the quorum has lost the leader in its process.
    Disconnected,
    /// Another process claims its id.
    Replaced,
    /// It has not found this new controller within a session.
    Missing,
}

#[derive(Default)]
struct LivenessProbe {
    broker_epoch: i64,
    addresses: Vec<Address>,
    /// How many of the addresses have refused in a row.
    refused: usize,
    /// Since when all addresses refuse.
    refusing_since_ms: Option<i64>,
    is_address_certain: bool,
    /// Whether more than a lost connection speaks against the broker.
    has_other_cause: bool,
    began: Option<Instant>,
    attempts: usize,
    conn: Option<ConnId>,
    due_ms: i64,
}

#[derive(Default)]
pub struct LivenessProbes {
    by_broker: BTreeMap<i32, LivenessProbe>,
    /// Where each broker's process was last heard from.
    heard_from: BTreeMap<i32, IpAddr>,
    /// The node at the other end of each incoming connection, where that is known.
    senders: FxHashMap<ConnId, i32>,
    /// When each node has last closed a connection in an orderly way, unless it was heard since.
    closed_ms: BTreeMap<i32, i64>,
}

impl LivenessProbes {
    /// Begins to probe a broker, if it has a session at this controller.
    pub fn suspect(&mut self, node: &ControllerNode, broker: Option<i32>, why: ProbeReason) {
        let Some(broker) = node.active().zip(broker).and_then(|(it, id)| it.live_broker(id)) else {
            return;
        };
        let addresses =
            broker.endpoints.iter().map(|it| Address { host: it.host.clone(), port: it.port });
        let broker_epoch = broker.epoch;
        let addresses = addresses.collect();
        let probe = LivenessProbe { broker_epoch, addresses, ..LivenessProbe::default() };
        let probe = self.by_broker.entry(broker.id).or_insert(probe);
        probe.has_other_cause |= why != ProbeReason::Disconnected;
    }

    /// Notes the node that has sent a request on `conn`.
    pub fn identify(&mut self, conn: ConnId, sender: Option<i32>) {
        self.senders.extend(sender.map(|id| (conn, id)));
    }

    /// Notes how a connection has ended. `receiver` is the node to which an outgoing one went.
    pub fn note_end(&mut self, now_ms: i64, conn: ConnId, receiver: Option<i32>, why: CloseReason) {
        let peer = self.senders.remove(&conn).or(receiver);
        self.closed_ms.retain(|_, at_ms| now_ms - *at_ms < CLOSE_COUNTS_MS);
        self.closed_ms.extend(peer.filter(|_| why == CloseReason::Peer).map(|id| (id, now_ms)));
    }

    /// Notes the address from which a broker's process was heard.
    pub fn locate(&mut self, broker: Option<i32>, ip: Option<IpAddr>) {
        self.heard_from.extend(broker.zip(ip));
    }

    /// A node was alive at `heard_ms`, so the connections that it has closed before prove nothing.
    pub fn note_contact(&mut self, id: i32, heard_ms: i64) {
        self.closed_ms.retain(|it, at_ms| *it != id || *at_ms >= heard_ms);
    }

    /// A broker has sent a heartbeat, so it is alive.
    pub fn acquit(&mut self, broker: Option<i32>) {
        let Some(id) = broker else { return };
        self.closed_ms.remove(&id);
        if let Some(probe) = self.by_broker.get_mut(&id) {
            probe.attempts = ATTEMPTS_MAX;
        }
    }

    pub fn deadline_ms(&self, now_ms: i64) -> Option<i64> {
        self.by_broker.values().map(|probe| probe.due_ms).filter(|at| *at > now_ms).min()
    }

    /// Ends the probes that are no longer needed, and starts the attempts that are due.
    pub fn poll(
        &mut self,
        reactor: &mut ControllerReactor,
        resolver: &AddressResolver,
        node: &ControllerNode,
    ) {
        self.by_broker.retain(|id, probe| {
            let began = *probe.began.get_or_insert(reactor.now());
            let is_needed = probe.is_needed(node, *id) && reactor.now() < began + SPAN_MAX;
            let Some(address) = probe.addresses.get(probe.refused).filter(|_| is_needed) else {
                if let Some(conn) = probe.conn {
                    reactor.abort(conn);
                }
                return false;
            };
            if probe.conn.is_none() && probe.due_ms <= reactor.steady_ms() {
                match resolver.connect(reactor, address, began, 0) {
                    ConnectOutcome::Begun(conn, socket) => {
                        probe.conn = Some(conn);
                        probe.is_address_certain |= address.host.parse::<IpAddr>().is_ok()
                            || socket.is_some_and(|it| self.heard_from.get(id) == Some(&it.ip()));
                    }
                    ConnectOutcome::Resolving => {
                        probe.due_ms = reactor.steady_ms() + LOOKUP_POLL.as_millis() as i64;
                        return true;
                    }
                    ConnectOutcome::Failed => {}
                }
                probe.attempts += usize::from(probe.refused == 0);
                probe.due_ms = reactor.steady_ms() + RETRY_MS;
            }
            true
        });
    }

    fn owner(&mut self, conn: ConnId) -> Option<(i32, &mut LivenessProbe)> {
        self.by_broker.iter_mut().find(|(_, it)| it.conn == Some(conn)).map(|(id, it)| (*id, it))
    }

    /// A connection was established. If it is a probe, it has done its job.
    pub fn connected(&mut self, reactor: &mut ControllerReactor, conn: ConnId) {
        if self.owner(conn).is_some() {
            reactor.abort(conn);
        }
    }

    /// A connection has ended.
    pub fn closed(
        &mut self,
        now_ms: i64,
        node: &mut ControllerNode,
        conn: ConnId,
        is_refused: bool,
    ) {
        let Some((id, probe)) = self.owner(conn) else { return };
        probe.conn = None;
        if !is_refused || !probe.is_needed(node, id) {
            probe.refused = 0;
            probe.refusing_since_ms = None;
            return;
        }
        probe.refused = (probe.refused + 1) % probe.addresses.len();
        if probe.refused > 0 {
            probe.due_ms = 0;
            return;
        }
        let could_object = now_ms - *probe.refusing_since_ms.get_or_insert(now_ms) >= OBJECTION_MS;
        let LivenessProbe { is_address_certain, has_other_cause, .. } = *probe;
        let is_in_doubt = !is_address_certain || self.senders.values().any(|it| *it == id);
        let has_cause = has_other_cause || self.closed_ms.contains_key(&id);
        if has_cause && (could_object || !is_in_doubt) {
            node.decide(now_ms, |it, out| it.end_session(now_ms, id, "its process has ended", out));
        }
    }
}

impl LivenessProbe {
    fn is_needed(&self, node: &ControllerNode, id: i32) -> bool {
        let broker = node.active().and_then(|controller| controller.live_broker(id));
        self.attempts < ATTEMPTS_MAX && broker.is_some_and(|it| it.epoch == self.broker_epoch)
    }
}
