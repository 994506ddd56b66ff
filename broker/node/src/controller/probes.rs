//! Finds out whether the process of a broker has ended, so that it need not be waited for.
//!
//! A broker becomes a suspect when its heartbeat connection closes, or when another process claims
//! its id. If its machine then refuses a connection on each of its listeners, it is fenced at once.
//! A wrong verdict costs a failover, but never data.
//!
//! A host name may still lead to a machine that the broker has left. So a refusal counts at once
//! only at an address that the broker has registered or was heard from.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use ringlog_controller::decisions::ControllerNode;
use ringlog_shard::ConnId;
use ringlog_wire::Address;

use super::ControllerCore;
use crate::{Dialed, LOOKUP_POLL, Resolver};

/// The pause between two attempts. The kernel may keep the port of a killed process open for a
/// moment after it has closed the process's connections.
const RETRY_MS: i64 = 20;
/// After this many attempts, the broker's session timeout decides.
const ATTEMPTS_MAX: usize = 50;
/// A probe also ends after this time, because its address may answer nothing at all.
const SPAN_MAX: Duration = Duration::from_secs(2);
/// How long a broker has to send a heartbeat after refusals at an address that may be outdated. A
/// running Ringlog broker needs half of this.
const OBJECTION_MS: i64 = 500;

#[derive(Default)]
struct Probe {
    broker_epoch: i64,
    addresses: Vec<Address>,
    /// How many of the addresses have refused in a row.
    refused: usize,
    /// Whether refusals at all addresses fence the broker.
    is_conclusive: bool,
    began: Option<Instant>,
    attempts: usize,
    conn: Option<ConnId>,
    due_ms: i64,
}

#[derive(Default)]
pub struct Probes {
    by_broker: BTreeMap<i32, Probe>,
    /// Where each broker's process was last heard from.
    heard_from: BTreeMap<i32, IpAddr>,
}

impl Probes {
    /// Begins to probe a broker, if it has a session at this controller.
    pub fn suspect(&mut self, node: &ControllerNode, broker: Option<i32>) {
        let Some(broker) = node.active().zip(broker).and_then(|(it, id)| it.live_broker(id)) else {
            return;
        };
        let addresses =
            broker.endpoints.iter().map(|it| Address { host: it.host.clone(), port: it.port });
        let (broker_epoch, addresses) = (broker.epoch, addresses.collect());
        let probe = Probe { broker_epoch, addresses, ..Probe::default() };
        self.by_broker.entry(broker.id).or_insert(probe);
    }

    /// Notes the address from which a broker's process was heard.
    pub fn locate(&mut self, broker: Option<i32>, ip: Option<IpAddr>) {
        self.heard_from.extend(broker.zip(ip));
    }

    /// A broker has sent a heartbeat, so it is alive.
    pub fn acquit(&mut self, broker: Option<i32>) {
        if let Some(probe) = broker.and_then(|id| self.by_broker.get_mut(&id)) {
            probe.attempts = ATTEMPTS_MAX;
        }
    }

    pub fn deadline_ms(&self, now_ms: i64) -> Option<i64> {
        self.by_broker.values().map(|probe| probe.due_ms).filter(|at| *at > now_ms).min()
    }

    /// Ends the probes that are no longer needed, and starts the attempts that are due.
    pub fn poll(&mut self, core: &mut ControllerCore, resolver: &Resolver, node: &ControllerNode) {
        self.by_broker.retain(|id, probe| {
            let began = *probe.began.get_or_insert(core.now());
            let is_needed = probe.is_needed(node, *id) && core.now() < began + SPAN_MAX;
            let Some(address) = probe.addresses.get(probe.refused).filter(|_| is_needed) else {
                probe.conn.into_iter().for_each(|conn| core.abort(conn));
                return false;
            };
            if probe.conn.is_none() && probe.due_ms <= core.steady_ms() {
                match resolver.connect(core, address, began, 0) {
                    Dialed::Begun(conn, socket) => {
                        probe.conn = Some(conn);
                        probe.is_conclusive |= address.host.parse::<IpAddr>().is_ok()
                            || socket.is_some_and(|it| self.heard_from.get(id) == Some(&it.ip()));
                    }
                    Dialed::Resolving => {
                        probe.due_ms = core.steady_ms() + LOOKUP_POLL.as_millis() as i64;
                        return true;
                    }
                    Dialed::Failed => {}
                }
                (probe.attempts, probe.due_ms) = (probe.attempts + 1, core.steady_ms() + RETRY_MS);
            }
            true
        });
    }

    fn owner(&mut self, conn: ConnId) -> Option<(i32, &mut Probe)> {
        self.by_broker.iter_mut().find(|(_, it)| it.conn == Some(conn)).map(|(id, it)| (*id, it))
    }

    /// A connection was established. If it is a probe, it has done its job.
    pub fn connected(&mut self, core: &mut ControllerCore, conn: ConnId) {
        if self.owner(conn).is_some() {
            core.abort(conn);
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
        (probe.refused, probe.due_ms) =
            if is_refused { (probe.refused + 1, 0) } else { (0, probe.due_ms) };
        if probe.refused < probe.addresses.len() || !probe.is_needed(node, id) {
            return;
        }
        if probe.is_conclusive {
            node.decide(now_ms, |it, out| it.end_session(now_ms, id, "its process has ended", out));
        } else {
            (probe.is_conclusive, probe.refused, probe.due_ms) = (true, 0, now_ms + OBJECTION_MS);
        }
    }
}

impl Probe {
    fn is_needed(&self, node: &ControllerNode, id: i32) -> bool {
        let broker = node.active().and_then(|controller| controller.live_broker(id));
        self.attempts < ATTEMPTS_MAX && broker.is_some_and(|it| it.epoch == self.broker_epoch)
    }
}
